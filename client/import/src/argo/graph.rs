//! Converts the templates that consist of `steps`, and what they share with a `dag`.

use std::{collections::BTreeSet, rc::Rc};

use serde_json::{Map, Value, json};

use super::{
    Refusal, call, container,
    document::{At, steps_of},
    expression, hooks,
    loops::is_loop,
    scope::{Called, File, Outputs, Scope},
    template::{Body, Converter, number},
    text::bare,
};

/// The most steps of a workflow.
const STEPS_MAX: usize = 10_000;
/// More `needs` don't fit into the text of a definition.
const NEEDS_MAX: usize = 300_000;

pub(super) const OF_STEP: &str = "name template templateRef inline arguments when withItems withParam withSequence continueOn hooks onExit";

/// The failures that are errors in Argo: the command has not begun, or its outputs are not there.
const ERRORS: [&str; 4] = ["ContainerNotStarted", "ContainerLost", "OutputMissing", "InvalidResult"];

/// The `parallelism` and the `failFast` of a template.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    pub(super) width: Option<u64>,
    pub(super) stops_at_failure: bool,
}

impl<'d> Converter<'_, 'd> {
    pub(super) fn graph(&mut self, template: &At<'d>, mut scope: Scope<'_>) -> Result<Body, Refusal> {
        if steps_of(template).len() > STEPS_MAX {
            return Err(
                template.refusal(format!("a workflow has at most {STEPS_MAX} steps"), "use a loop for steps that differ only in values")
            );
        }
        let width = template.pass(template.get("parallelism").map(|most| number(&scope, &most)).transpose());
        let pace = Pace { width, stops_at_failure: template.is_true("failFast") };
        let mut steps = match template.get("dag") {
            Some(dag) => self.dag(&dag, &mut scope, pace)?,
            None => self.sequence(template, &mut scope, pace)?,
        };
        let chains = chains(&steps);
        let has_loop = steps.iter().any(|step| step.get("for_each").or_else(|| step.get("repeat")).is_some());
        let goes_on = steps.iter().any(|step| step.get("continue_on_error").is_some()) || template.value["dag"]["failFast"] == false;
        if let Some(at) = template.get("failFast").filter(|_| pace.stops_at_failure && (goes_on || (has_loop && width > Some(1)))) {
            let message = "`failFast` of a template can't be converted with loops of several items at a time, or with steps that may fail";
            at.refuse(message, "remove it, and consider `on_step_failure: cancel`");
        }
        if let Some(most) = template.get("parallelism").filter(|_| width.is_some() && chains > 1 && (has_loop || width < Some(chains))) {
            most.refuse("`parallelism` of a template can only limit one loop at a time", "give the steps a `Limit` with `concurrency`");
        }
        steps.iter_mut().for_each(|step| *step = in_reading_order(step.take()));
        Ok(Body { steps, outputs: self.outputs(template, &scope) })
    }

    /// The steps of each list begin when all of the list before have ended.
    fn sequence(&mut self, template: &At<'d>, scope: &mut Scope<'_>, pace: Pace) -> Result<Vec<Value>, Refusal> {
        let (mut steps, mut before, mut needs) = (Vec::new(), Vec::new(), 0);
        for parallel in template.list("steps") {
            let mut ends = Vec::new();
            for step in parallel.elements() {
                needs += before.len();
                if needs > NEEDS_MAX {
                    return Err(step.refusal("too many steps wait for too many others", "move each list of parallel steps into a template"));
                }
                step.allow(OF_STEP);
                let mut converted = self.step(&step, scope, pace, false);
                ends.extend(converted.iter().map(|step| step["id"].clone()));
                if !before.is_empty() {
                    converted[0]["needs"] = before.clone().into();
                }
                hooks::begin_together(&mut converted);
                steps.extend(converted);
            }
            before = if ends.is_empty() { before } else { ends };
        }
        Ok(steps)
    }

    /// A step, and after it those of its hooks. `is_watched` is true if later steps ask for its failure.
    pub(super) fn step(&mut self, step: &At<'d>, scope: &mut Scope<'_>, pace: Pace, is_watched: bool) -> Vec<Value> {
        let (template, is_loop) = (step.pass(self.definitions.target(step).map(Some)), is_loop(step));
        let body = template.as_ref().and_then(|template| {
            let body = if is_loop { self.for_each(step, template, scope, pace) } else { self.call(template, step, scope, &step.name()) };
            step.pass(body.map(Some))
        });
        let is_refused = body.is_none();
        let Body { mut steps, outputs } =
            body.unwrap_or_else(|| Body { steps: vec![json!({"id": scope.unit.new_id(&step.name())})], outputs: Outputs::new() });
        let when = step.get("when").filter(|_| !is_loop);
        if let Some(when) = &when {
            steps[0]["if"] = bare(&when.pass(expression::when(when, scope))).into();
        }
        step.get("continueOn").iter().for_each(|rules| rules.allow("failed error"));
        if is_watched || step.value["continueOn"]["failed"] == true {
            steps[0]["continue_on_error"] = true.into();
        } else if let Some(rules) = step.get("continueOn").filter(|rules| rules.is_true("error")) {
            self.note(&rules, "Quorus does not tell errors from failures, so `continue_on_error` lists the types that are errors in Argo");
            steps[0]["continue_on_error"] = json!(ERRORS);
        }
        let may_fail = steps[0].get("continue_on_error").is_some();
        let id = steps[0]["id"].as_str().unwrap_or_default().to_owned();
        let default =
            |parameter: At<'_>| Some((format!("parameters.{}", parameter.name()), parameter.get("valueFrom")?.get("default")?.text()));
        let called = Called {
            id: id.clone(),
            outputs,
            defaults: template.iter().flat_map(|template| template.list("outputs.parameters")).filter_map(default).collect(),
            may_be_skipped: when.is_some(),
            // Its hooks also run after a failure.
            may_fail: true,
            in_details: template.filter(|_| !is_loop).and_then(|template| container::outputs_in_details(&template)),
            position: scope.called.len(),
            is_refused,
        };
        Rc::make_mut(&mut scope.called).insert(step.name(), called);
        steps.extend(step.pass(self.hooks_of_step(step, &id, scope)));
        scope.change(&step.name(), |called| called.may_fail = may_fail);
        steps
    }

    fn outputs(&mut self, template: &At<'d>, scope: &Scope<'_>) -> Outputs {
        let mut outputs = Outputs::new();
        for parameter in template.list("outputs.parameters") {
            parameter.allow("name value valueFrom description globalName");
            self.leave_out(&parameter, "description globalName");
            outputs.insert(format!("parameters.{}", parameter.name()), parameter.pass(output(&parameter, scope)));
        }
        for artifact in template.list("outputs.artifacts") {
            let file = call::file(&artifact, scope).and_then(|file| match file {
                File::Stored(file) => Ok(file),
                _ => Err(artifact.refusal("a file with `raw`, an address or a `subPath` can't be an output", "let a step write it")),
            });
            outputs.insert(format!("artifacts.{}", artifact.name()), artifact.pass(file));
        }
        outputs
    }
}

/// How many of these steps run at once, at most. Each step continues a chain that ends with a step which it needs, or begins one.
fn chains(steps: &[Value]) -> u64 {
    let mut ends = BTreeSet::new();
    for step in steps {
        let mut needs = step["needs"].as_array().into_iter().flatten().filter_map(Value::as_str);
        needs.any(|need| ends.remove(need));
        ends.extend(step["id"].as_str());
    }
    ends.len() as u64
}

/// The value of an output parameter of steps or a DAG.
fn output(parameter: &At<'_>, scope: &Scope<'_>) -> Result<String, Refusal> {
    let Some(from) = parameter.get("valueFrom") else { return Ok(scope.text(&parameter.need("value")?)?.expression()) };
    from.only("parameter expression default")?;
    let mut scope = scope.clone();
    scope.forced_default = from.get("default").map(|default| default.text());
    match from.get("expression") {
        Some(source) => expression::text(&source.text(), &scope, &source),
        None => Ok(scope.text(&from.need("parameter")?)?.expression()),
    }
}

/// A step whose fields say first when it runs.
pub(super) fn in_reading_order(step: Value) -> Value {
    let Value::Object(fields) = step else { return step };
    let mut fields: Vec<_> = fields.into_iter().collect();
    fields.sort_by_key(|(name, _)| ["id", "needs", "run_on", "if"].iter().position(|first| first == name).unwrap_or(usize::MAX));
    Value::Object(Map::from_iter(fields))
}
