//! Converts the templates that consist of `steps`, and what they share with a `dag`.

use serde_json::{Map, Value, json};

use super::{
    Refusal, call, condition,
    document::{At, named},
    loops::is_loop,
    scope::{Called, File, Outputs, Scope},
    template::{Body, Converter, number},
    text::bare,
};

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
        let width = template.get("parallelism").map(|most| number(&scope, &most)).transpose()?;
        let pace = Pace { width, stops_at_failure: template.is_true("failFast") };
        let mut steps = match template.get("dag") {
            Some(dag) => self.dag(&dag, &mut scope, pace)?,
            None => self.sequence(template, &mut scope, pace)?,
        };
        let is_chain = steps.windows(2).all(|pair| pair[1]["needs"].as_array().is_some_and(|needs| needs.contains(&pair[0]["id"])));
        let has_loop = steps.iter().any(|step| step.get("for_each").or_else(|| step.get("repeat")).is_some());
        let goes_on = steps.iter().any(|step| step.get("continue_on_error").is_some()) || template.value["dag"]["failFast"] == false;
        if let Some(at) = template.get("failFast").filter(|_| pace.stops_at_failure && (goes_on || (has_loop && width > Some(1)))) {
            let message = "`failFast` of a template can't be converted with loops of several items at a time, or with steps that may fail";
            return Err(at.refusal(message, "remove it, and consider `on_step_failure: cancel`"));
        }
        if let Some(most) = template.get("parallelism").filter(|_| !is_chain && (has_loop || width < Some(steps.len() as u64))) {
            return Err(most
                .refusal("`parallelism` of a template can only limit one loop at a time", "give the steps a `Limit` with `concurrency`"));
        }
        steps.iter_mut().for_each(|step| *step = in_reading_order(step.take()));
        Ok(Body { steps, outputs: self.outputs(template, &scope)? })
    }

    /// The steps of each list begin when all of the list before have ended.
    fn sequence(&mut self, template: &At<'d>, scope: &mut Scope<'_>, pace: Pace) -> Result<Vec<Value>, Refusal> {
        let (mut steps, mut before) = (Vec::new(), Vec::new());
        for parallel in template.list("steps") {
            let mut ends = Vec::new();
            for step in parallel.elements() {
                step.only(OF_STEP)?;
                let mut converted = self.step(&step, scope, pace, false)?;
                ends.extend(converted.iter().map(|step| step["id"].clone()));
                if !before.is_empty() {
                    converted[0]["needs"] = before.clone().into();
                }
                steps.extend(converted);
            }
            before = if ends.is_empty() { before } else { ends };
        }
        Ok(steps)
    }

    /// A step, and after it its exit handler if it has one. `is_watched` is true if later steps ask for its failure.
    pub(super) fn step(&mut self, step: &At<'d>, scope: &mut Scope<'_>, pace: Pace, is_watched: bool) -> Result<Vec<Value>, Refusal> {
        let template = self.definitions.target(step)?;
        let is_loop = is_loop(step);
        let Body { mut steps, outputs } =
            if is_loop { self.for_each(step, &template, scope, pace)? } else { self.call(&template, step, scope, &step.name())? };
        let when = step.get("when").filter(|_| !is_loop);
        if let Some(when) = &when {
            steps[0]["if"] = bare(&condition::when(when, scope)?).into();
        }
        step.get("continueOn").iter().try_for_each(|rules| rules.only("failed error"))?;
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
        let defaults = template.list("outputs.parameters").into_iter().filter_map(default).collect();
        scope.called.insert(step.name(), Called { id: id.clone(), outputs, defaults, may_be_skipped: when.is_some(), may_fail });

        step.get("hooks").iter().try_for_each(|hooks| only_exit(hooks))?;
        let (handler, caller) = match (step.get("hooks").and_then(|hooks| hooks.get("exit")), step.get("onExit")) {
            (None, None) => return Ok(steps),
            (Some(at), _) | (None, Some(at)) if is_loop => {
                return Err(at.refusal("an exit handler of a loop can't be converted", "move it into a template"));
            }
            (Some(hook), _) => (self.definitions.target(&hook)?, hook),
            (None, Some(name)) => (named(step.document, &name)?, name),
        };
        let mut scope = scope.clone();
        scope.called.entry(step.name()).and_modify(|called| called.may_fail = true);
        let mut after = self.call(&handler, &caller, &scope, &format!("{}-exit", step.name()))?.steps.remove(0);
        (after["needs"], after["run_on"]) = (json!([id]), json!("always"));
        after["if"] = format!("steps.{id}.status in ['succeeded', 'failed']").into();
        steps.push(after);
        Ok(steps)
    }

    fn outputs(&mut self, template: &At<'d>, scope: &Scope<'_>) -> Result<Outputs, Refusal> {
        let mut outputs = Outputs::new();
        for parameter in template.list("outputs.parameters") {
            parameter.only("name value valueFrom description globalName")?;
            self.leave_out(&parameter, "description globalName");
            let value = match parameter.get("valueFrom") {
                None => scope.text(&parameter.need("value")?)?.expression(),
                Some(from) => {
                    from.only("parameter expression default")?;
                    let mut scope = scope.clone();
                    for called in scope.called.values_mut().filter(|_| from.get("default").is_some()) {
                        called.defaults =
                            called.outputs.keys().filter_map(|key| Some((key.clone(), from.get("default")?.text()))).collect();
                    }
                    match from.get("expression") {
                        Some(source) => condition::text_of_expression(&source.text(), &scope, &source)?,
                        None => scope.text(&from.need("parameter")?)?.expression(),
                    }
                }
            };
            outputs.insert(format!("parameters.{}", parameter.name()), value);
        }
        for artifact in template.list("outputs.artifacts") {
            let File::Stored(file) = call::file(&artifact, scope)? else {
                return Err(artifact.refusal("a file that is `raw` or has a `subPath` can't be an output", "let a step write it"));
            };
            outputs.insert(format!("artifacts.{}", artifact.name()), file);
        }
        Ok(outputs)
    }
}

/// Refuses all hooks except for one that runs at every end.
pub(super) fn only_exit(hooks: &At<'_>) -> Result<(), Refusal> {
    let hint = "use `finally`, a step with `run_on`, or a Notifier";
    hooks.only("exit").map_err(|other| Box::new(quorus_language::Diagnostic { hint: hint.to_owned(), ..*other }))?;
    hooks.get("exit").iter().try_for_each(|exit| exit.only("template templateRef arguments"))
}

/// A step whose fields say first when it runs.
pub(super) fn in_reading_order(step: Value) -> Value {
    let Value::Object(fields) = step else { return step };
    let mut fields: Vec<_> = fields.into_iter().collect();
    fields.sort_by_key(|(name, _)| ["id", "needs", "run_on", "if"].iter().position(|first| first == name).unwrap_or(usize::MAX));
    Value::Object(Map::from_iter(fields))
}
