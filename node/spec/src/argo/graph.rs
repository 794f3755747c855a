//! Converts the templates that consist of `steps` or of a `dag`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{
    Refusal, call, condition,
    document::{At, named},
    scope::{Called, File, Outputs, Scope},
    template::{Body, Converter, fixed, number},
    text::bare,
};

const OF_STEP: &str = "name template templateRef inline arguments when withItems withParam withSequence continueOn hooks onExit";

/// A step of Argo after its conversion.
#[derive(Clone, Default)]
struct Task {
    id: String,
    /// The steps that later ones wait for: this one, and its exit handler.
    ends: Vec<String>,
    /// The tasks that it depends on.
    after: Vec<String>,
    /// An expression that is true if its dependencies let it run. Empty without dependencies.
    is_reached: String,
    has_when: bool,
    /// True if `needs` alone can't say when the tasks after it run.
    is_special: bool,
    /// True if a `depends` asks for its failure.
    is_watched: bool,
}

impl<'d> Converter<'_, 'd> {
    pub(super) fn graph(&mut self, template: &At<'d>, mut scope: Scope<'_>) -> Result<Body, Refusal> {
        let width = template.get("parallelism").map(|most| number(&scope, &most)).transpose()?;
        let mut steps = match template.get("dag") {
            Some(dag) => self.dag(&dag, &mut scope, width)?,
            None => self.sequence(template, &mut scope, width)?,
        };
        let is_chain = steps.windows(2).all(|pair| pair[1]["needs"].as_array().is_some_and(|needs| needs.contains(&pair[0]["id"])));
        let has_loop = steps.iter().any(|step| step.get("for_each").is_some());
        if let Some(most) = template.get("parallelism").filter(|_| !is_chain && (has_loop || width < Some(steps.len() as u64))) {
            return Err(most
                .refusal("`parallelism` of a template can only limit one loop at a time", "give the steps a `Limit` with `concurrency`"));
        }
        steps.iter_mut().for_each(|step| *step = in_reading_order(step.take()));
        Ok(Body { steps, outputs: self.outputs(template, &scope)? })
    }

    /// The steps of each list begin when all of the list before have ended.
    fn sequence(&mut self, template: &At<'d>, scope: &mut Scope<'_>, width: Option<u64>) -> Result<Vec<Value>, Refusal> {
        let (mut steps, mut before) = (Vec::new(), Vec::new());
        for parallel in template.list("steps") {
            let mut ends = Vec::new();
            for step in parallel.elements() {
                step.only(OF_STEP)?;
                let mut converted = self.step(&step, scope, width, false)?;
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
    fn step(&mut self, step: &At<'d>, scope: &mut Scope<'_>, width: Option<u64>, is_watched: bool) -> Result<Vec<Value>, Refusal> {
        let template = self.definitions.target(step)?;
        let is_loop = ["withItems", "withParam", "withSequence"].iter().any(|field| step.get(field).is_some());
        let Body { mut steps, outputs } =
            if is_loop { self.for_each(step, &template, scope, width)? } else { self.call(&template, step, scope, &step.name())? };
        let when = step.get("when").filter(|_| !is_loop);
        if let Some(when) = &when {
            steps[0]["if"] = bare(&condition::when(when, scope)?).into();
        }
        step.get("continueOn").iter().try_for_each(|rules| rules.only("failed error"))?;
        let may_fail = is_watched || step.get("continueOn").is_some_and(|rules| rules.is_true("failed"));
        if may_fail {
            steps[0]["continue_on_error"] = true.into();
        } else if let Some(rules) = step.get("continueOn").filter(|rules| rules.is_true("error")) {
            return Err(rules.refusal("Quorus does not tell errors from failures", "list the types of failures in `continue_on_error`"));
        }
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
        if let Some(read) =
            caller.get("arguments").filter(|arguments| arguments.value.to_string().contains(&format!(".{}.outputs.", step.name())))
        {
            return Err(read.refusal(
                "the step may have failed, and then has no outputs in Quorus",
                "keep what the handler needs on the `volume` of the run",
            ));
        }
        let mut after = self.call(&handler, &caller, scope, &format!("{}-exit", step.name()))?.steps.remove(0);
        (after["needs"], after["run_on"]) = (json!([id]), json!("always"));
        after["if"] = format!("steps.{id}.status in ['succeeded', 'failed']").into();
        steps.push(after);
        Ok(steps)
    }

    fn dag(&mut self, dag: &At<'d>, scope: &mut Scope<'_>, width: Option<u64>) -> Result<Vec<Value>, Refusal> {
        dag.only("tasks target failFast")?;
        self.needs.fail_fast.insert(dag.value["failFast"] != false);
        let mut waiting = wanted(dag, scope)?;
        let (mut tasks, mut steps) = (BTreeMap::<String, Task>::new(), Vec::new());
        let all: String = waiting.iter().map(|task| format!(" {} ", spaced(&depends(task)))).collect();
        while !waiting.is_empty() {
            let Some(next) = waiting.iter().position(|task| names(&depends(task)).all(|name| tasks.contains_key(name))) else {
                return Err(waiting[0].refusal("the task depends on itself, or on a task that does not exist", ""));
            };
            let at = waiting.remove(next);
            at.only(&format!("{OF_STEP} depends dependencies"))?;
            let (source, name) = (depends(&at), at.name());
            let is_watched =
                ["Failed", "Errored"].iter().any(|end| all.contains(&format!(" {name}.{end} "))) || all.contains(&format!("! {name}"));
            let mut converted = self.step(&at, scope, width, is_watched)?;
            let after: BTreeSet<String> = names(&source).map(str::to_owned).collect();
            let is_plain = !source.contains(['|', '!', '.']) && after.iter().all(|name| !tasks[name].is_special);
            let is_reached = reached(&source, &tasks, scope, &at)?;
            if !after.is_empty() {
                converted[0]["needs"] = after.iter().flat_map(|name| tasks[name].ends.clone()).collect();
            }
            if !is_plain {
                let condition =
                    converted[0]["if"].as_str().map_or_else(|| is_reached.clone(), |when| format!("({is_reached}) && ({when})"));
                (converted[0]["run_on"], converted[0]["if"]) = (json!("always"), json!(condition));
                scope.called.entry(name.clone()).and_modify(|called| called.may_be_skipped = true);
            }
            let ends: Vec<String> = converted.iter().filter_map(|step| Some(step["id"].as_str()?.to_owned())).collect();
            let (has_when, is_special) = (at.get("when").is_some() && converted[0].get("for_each").is_none(), !is_plain || is_watched);
            tasks.insert(
                name,
                Task { id: ends[0].clone(), ends, after: after.into_iter().collect(), is_reached, has_when, is_special, is_watched },
            );
            steps.extend(converted);
        }
        // In Argo, a failure that a `depends` asks for still fails the DAG if no task ran after it.
        let last = tasks.iter().filter(|(name, _)| tasks.values().all(|other| !other.after.contains(name)));
        let unanswered: Vec<String> = last.clone().filter_map(|(_, task)| ends_in_failure(task, &tasks)).collect();
        if !unanswered.is_empty() {
            let needs: Vec<&String> = last.flat_map(|(_, task)| &task.ends).collect();
            let fail = json!({"message": "a task has failed, and no task ran after it"});
            steps.push(
                json!({"id": scope.unit.new_id("check"), "needs": needs, "run_on": "always", "if": unanswered.join(" || "), "fail": fail}),
            );
        }
        Ok(steps)
    }

    fn outputs(&mut self, template: &At<'d>, scope: &Scope<'_>) -> Result<Outputs, Refusal> {
        let mut outputs = Outputs::new();
        for parameter in template.list("outputs.parameters") {
            parameter.only("name value valueFrom description")?;
            self.leave_out(&parameter, "description");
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
                return Err(artifact.refusal("a `raw` file can't be an output", "let a step write it"));
            };
            outputs.insert(format!("artifacts.{}", artifact.name()), file);
        }
        Ok(outputs)
    }
}

/// Refuses all hooks except for one that runs at every end.
pub(super) fn only_exit(hooks: &At<'_>) -> Result<(), Refusal> {
    let hint = "use `finally`, a step with `run_on`, or a Notifier";
    hooks.only("exit").map_err(|other| Box::new(crate::Diagnostic { hint: hint.to_owned(), ..*other }))?;
    hooks.get("exit").iter().try_for_each(|exit| exit.only("template templateRef arguments"))
}

/// The tasks of a DAG that its `target` needs.
fn wanted<'d>(dag: &At<'d>, scope: &Scope<'_>) -> Result<Vec<At<'d>>, Refusal> {
    let tasks = dag.list("tasks");
    let target = dag.get("target").map(|target| fixed(scope, &target)).transpose()?.unwrap_or_default();
    let mut wanted: BTreeSet<String> = target.split_whitespace().map(str::to_owned).collect();
    for _ in &tasks {
        let sources: Vec<String> = tasks.iter().filter(|task| wanted.contains(&task.name())).map(depends).collect();
        wanted.extend(sources.iter().flat_map(|source| names(source)).map(str::to_owned));
    }
    Ok(tasks.into_iter().filter(|task| wanted.is_empty() || wanted.contains(&task.name())).collect())
}

/// The `depends` of a task, or its `dependencies` in that form.
fn depends(task: &At<'_>) -> String {
    task.get("depends")
        .map_or_else(|| task.list("dependencies").iter().map(At::text).collect::<Vec<_>>().join(" && "), |depends| depends.text())
}

/// A `depends` with a space around each operator.
fn spaced(source: &str) -> String {
    let spaced =
        ["&&", "||", "!", "(", ")"].iter().fold(source.to_owned(), |text, operator| text.replace(operator, &format!(" {operator} ")));
    spaced.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn names(source: &str) -> impl Iterator<Item = &str> {
    source
        .split(|c: char| c.is_whitespace() || "&|!()".contains(c))
        .filter_map(|term| term.split('.').next().filter(|name| !name.is_empty()))
}

/// A `depends` in CEL.
fn reached(source: &str, tasks: &BTreeMap<String, Task>, scope: &Scope<'_>, at: &At<'_>) -> Result<String, Refusal> {
    let term = |term: &str| {
        let (name, end) = term.split_once('.').unwrap_or((term, ""));
        let Some(Task { id, is_reached, has_when, is_watched, .. }) = tasks.get(name) else { return Ok(term.to_owned()) };
        let is = |status: &str| format!("steps.{id}.status == '{status}'");
        // Quorus has one status for a task whose `when` is false and for one that Argo omits.
        let skipped = if is_reached.is_empty() { is("skipped") } else { format!("({} && ({is_reached}))", is("skipped")) };
        Ok(match end {
            "" if scope.called[name].may_fail && !is_watched => format!("({} || {} || {skipped})", is("succeeded"), is("failed")),
            "" if *has_when => format!("({} || {skipped})", is("succeeded")),
            "" | "Succeeded" => format!("({})", is("succeeded")),
            "Failed" | "Errored" => format!("({})", is("failed")),
            "Skipped" if *has_when => format!("({skipped})"),
            "Omitted" if !is_reached.is_empty() => format!("!({is_reached})"),
            "Skipped" | "Omitted" | "Daemoned" => "false".to_owned(),
            _ => {
                return Err(at.refusal(
                    format!("`{term}` can't be converted"),
                    "give the loop `max_failures`, and read its `succeeded` or `failed`",
                ));
            }
        })
    };
    let terms = spaced(source).split_whitespace().map(term).collect::<Result<Vec<_>, _>>()?;
    let is_negated = |index: usize| index > 0 && terms[index - 1] == "!";
    let simple =
        terms.iter().enumerate().map(|(index, term)| if is_negated(index) || term.contains(['|', '&']) { term } else { bare(term) });
    Ok(simple.collect::<Vec<_>>().join(" ").replace("( ", "(").replace(" )", ")").replace("! ", "!"))
}

/// An expression that is true if a task has failed, or was left out after a failure. `None` if no such failure is handled.
fn ends_in_failure(task: &Task, tasks: &BTreeMap<String, Task>) -> Option<String> {
    let before: Vec<String> = task.after.iter().filter_map(|name| ends_in_failure(&tasks[name], tasks)).collect();
    let own = task.is_watched.then(|| format!("steps.{}.status == 'failed'", task.id));
    let inherited = (!before.is_empty()).then(|| format!("(steps.{}.status == 'skipped' && ({}))", task.id, before.join(" || ")));
    Some(own.into_iter().chain(inherited).collect::<Vec<_>>().join(" || ")).filter(|any| !any.is_empty())
}

/// A step whose fields say first when it runs.
pub(super) fn in_reading_order(step: Value) -> Value {
    let Value::Object(fields) = step else { return step };
    let mut fields: Vec<_> = fields.into_iter().collect();
    fields.sort_by_key(|(name, _)| ["id", "needs", "run_on", "if"].iter().position(|first| first == name).unwrap_or(usize::MAX));
    Value::Object(Map::from_iter(fields))
}
