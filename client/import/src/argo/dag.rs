//! Converts a `dag`.
//!
//! Most tasks only get `needs`. If a task can run although an earlier one has failed, that failure is handled, the tasks after it get their
//! `depends` as an `if`, and a last step fails if Argo would fail the DAG.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{
    Refusal,
    document::At,
    graph::{OF_STEP, Pace},
    loops::is_loop,
    scope::Scope,
    template::Converter,
    text::{bare, quoted},
};

/// The size of the longest expression.
const CONDITION_BYTES_MAX: usize = 4_096;

/// A task after its conversion.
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
    /// True if it has `continueOn`.
    continues: bool,
    /// An expression that is true if it has failed, or was left out after a failure. `None` if no such failure is handled.
    ends_in_failure: Option<String>,
}

impl<'d> Converter<'_, 'd> {
    pub(super) fn dag(&mut self, dag: &At<'d>, scope: &mut Scope<'_>, pace: Pace) -> Result<Vec<Value>, Refusal> {
        dag.only("tasks target failFast")?;
        self.needs.fail_fast.insert(dag.value["failFast"] != false);
        let target = dag.get("target").map(|target| scope.text(&target)).transpose()?.unwrap_or_default();
        let mut ordered = in_order(dag)?;
        if let Some(fixed) = target.fixed().filter(|fixed| !fixed.trim().is_empty()) {
            if let Some(unknown) = fixed.split_whitespace().find(|name| ordered.iter().all(|task| task.name() != *name)) {
                return Err(dag.need("target")?.refusal(format!("there is no task `{unknown}`"), "name tasks of this DAG"));
            }
            let all = ordered.clone();
            ordered.retain(|task| fixed.split_whitespace().any(|name| with_later(task, &all).contains(name)));
        }
        let omitted: BTreeMap<String, _> = ordered.iter().map(|task| (task.name(), omitted_after_failure(task, &ordered))).collect();
        let has_conditions = ordered.iter().any(|task| depends(task).contains(['|', '!', '.']));
        let (mut tasks, mut steps) = (BTreeMap::<String, Task>::new(), Vec::new());
        for at in &ordered {
            at.only(&format!("{OF_STEP} depends dependencies"))?;
            let (source, name, continues) = (depends(at), at.name(), at.value["continueOn"]["failed"] == true);
            if let Some(rules) = at.get("continueOn").filter(|rules| rules.is_true("error") && !continues) {
                return Err(rules.refusal("Quorus does not tell errors from failures", "add `failed: true`"));
            }
            let later = with_later(at, &ordered);
            let is_watched = !continues && later.len() > omitted[&name].len() + 1;
            // The outputs of a task that may fail are there for the tasks that its failure leaves out.
            let mut own = scope.clone();
            own.called.iter_mut().for_each(|(earlier, called)| called.may_fail &= !omitted[earlier].contains(&name));
            let mut converted = self.step(at, &mut own, pace, is_watched)?;
            scope.called.extend(own.called.remove_entry(&name));
            let after: BTreeSet<String> = names(&source).map(str::to_owned).collect();
            let is_plain = !source.contains(['|', '!', '.']) && after.iter().all(|name| !tasks[name].is_special);
            // Only `if` needs it, so a DAG of plain tasks can have any size.
            let is_reached = if has_conditions { reached(&source, &tasks, at)? } else { String::new() };
            if !after.is_empty() {
                converted[0]["needs"] = after.iter().flat_map(|name| tasks[name].ends.clone()).collect();
            }
            let condition = match (target.fixed(), is_plain) {
                (Some(_), true) => None,
                (Some(_), false) => Some(is_reached.clone()),
                (None, true) => {
                    let later: Vec<String> = later.iter().map(|name| quoted(name)).collect();
                    Some(format!("{0} == '' || {0}.split(' ').exists(name, name in [{1}])", target.expression(), later.join(", ")))
                }
                (None, false) => {
                    return Err(at.refusal("with a computed `target`, `depends` can have only `&&`", "write the target itself"));
                }
            };
            if let Some(condition) = condition {
                converted[0]["if"] =
                    converted[0]["if"].as_str().map_or(condition.clone(), |when| format!("({condition}) && ({when})")).into();
                scope.called.entry(name.clone()).and_modify(|called| called.may_be_skipped = true);
            }
            if !is_plain {
                converted[0]["run_on"] = "always".into();
            }
            let ends: Vec<String> = converted.iter().filter_map(|step| Some(step["id"].as_str()?.to_owned())).collect();
            let ends_in_failure = ends_in_failure(&ends[0], is_watched, after.iter().map(|name| &tasks[name]));
            if is_reached.len().max(ends_in_failure.as_ref().map_or(0, String::len)) > CONDITION_BYTES_MAX {
                return Err(
                    at.refusal("the conditions before this task are too long for an expression", "move a part of the DAG into a template")
                );
            }
            let task = Task {
                id: ends[0].clone(),
                ends,
                after: after.into_iter().collect(),
                is_reached,
                has_when: at.get("when").is_some() && !is_loop(at),
                is_special: !is_plain || is_watched,
                continues,
                ends_in_failure,
            };
            tasks.insert(name, task);
            steps.extend(converted);
        }
        // In Argo, a failure that a `depends` allows still fails the DAG if no task ran after it.
        let last = tasks.iter().filter(|(name, _)| tasks.values().all(|other| !other.after.contains(name)));
        let unanswered: Vec<&str> = last.clone().filter_map(|(_, task)| task.ends_in_failure.as_deref()).collect();
        if !unanswered.is_empty() {
            let needs: Vec<&String> = last.flat_map(|(_, task)| &task.ends).collect();
            let fail = json!({"message": "a task has failed, and no task ran after it"});
            steps.push(
                json!({"id": scope.unit.new_id("check"), "needs": needs, "run_on": "always", "if": unanswered.join(" || "), "fail": fail}),
            );
        }
        Ok(steps)
    }
}

/// The tasks of a DAG, each after those that it depends on.
fn in_order<'d>(dag: &At<'d>) -> Result<Vec<At<'d>>, Refusal> {
    let (mut waiting, mut ordered, mut done) = (dag.list("tasks"), Vec::new(), BTreeSet::new());
    while !waiting.is_empty() {
        let Some(next) = waiting.iter().position(|task| names(&depends(task)).all(|name| done.contains(name))) else {
            return Err(waiting[0].refusal("the task depends on itself, or on a task that does not exist", "correct its dependencies"));
        };
        let task = waiting.remove(next);
        if !done.insert(task.name()) {
            return Err(task.refusal("another task has the same name", "rename one of them"));
        }
        ordered.push(task);
    }
    Ok(ordered)
}

/// The names of a task and of all that depend on it, directly or through others.
fn with_later(task: &At<'_>, ordered: &[At<'_>]) -> BTreeSet<String> {
    let mut found = BTreeSet::from([task.name()]);
    for other in ordered {
        if names(&depends(other)).any(|name| found.contains(name)) {
            found.insert(other.name());
        }
    }
    found
}

/// The names of the tasks that surely don't run if this one fails.
fn omitted_after_failure(failed: &At<'_>, ordered: &[At<'_>]) -> BTreeSet<String> {
    let (mut omitted, own) = (BTreeSet::new(), failed.name());
    for task in ordered {
        let known = |term: &str| match term.split_once('.').unwrap_or((term, "")) {
            (name, "") if name == own => Some(failed.value["continueOn"]["failed"] == true),
            (name, "Failed" | "Errored") if name == own => None,
            (name, _) if name == own => Some(false),
            (name, end) => omitted.contains(name).then_some(end == "Omitted"),
        };
        if truth(&spaced(&depends(task)), known) == Some(false) {
            omitted.insert(task.name());
        }
    }
    omitted
}

/// The value of a `depends` of which only some terms are known. `None` if it depends on the others.
fn truth(spaced: &str, known: impl Fn(&str) -> Option<bool>) -> Option<bool> {
    /// With false as -1, unknown as 0 and true as 1, "and" is the least value, and "or" the greatest.
    #[derive(Clone, Copy)]
    struct Level {
        any: i8,
        all: i8,
        sign: i8,
    }
    const EMPTY: Level = Level { any: -1, all: 1, sign: 1 };
    let (mut level, mut outer) = (EMPTY, Vec::new());
    for token in spaced.split_whitespace() {
        match token {
            "&&" => {}
            "||" => level = Level { any: level.any.max(level.all), ..EMPTY },
            "!" => level.sign = -level.sign,
            "(" => outer.push(std::mem::replace(&mut level, EMPTY)),
            _ => {
                let value = match token {
                    ")" => level.any.max(std::mem::replace(&mut level, outer.pop()?).all),
                    term => known(term).map_or(0, |holds| if holds { 1 } else { -1 }),
                };
                (level.all, level.sign) = (level.all.min(level.sign * value), 1);
            }
        }
    }
    Some(level.any.max(level.all)).filter(|value| *value != 0).map(|value| value > 0)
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
fn reached(source: &str, tasks: &BTreeMap<String, Task>, at: &At<'_>) -> Result<String, Refusal> {
    let term = |term: &str| {
        let (name, end) = term.split_once('.').unwrap_or((term, ""));
        let Some(Task { id, is_reached, has_when, continues, .. }) = tasks.get(name) else { return Ok(term.to_owned()) };
        let is = |status: &str| format!("steps.{id}.status == '{status}'");
        // Quorus has one status for a task whose `when` is false and for one that Argo omits.
        let skipped = if is_reached.is_empty() { is("skipped") } else { format!("({} && ({is_reached}))", is("skipped")) };
        Ok(match end {
            "" if *continues => format!("({} || {} || {skipped})", is("succeeded"), is("failed")),
            "Errored" if !source.contains(&format!("{name}.Failed")) => {
                return Err(at.refusal("Quorus does not tell errors from failures", &format!("ask for `{name}.Failed`, too")));
            }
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

fn ends_in_failure<'t>(id: &str, is_watched: bool, after: impl Iterator<Item = &'t Task>) -> Option<String> {
    let before: Vec<&str> = after.filter_map(|task| task.ends_in_failure.as_deref()).collect();
    let own = is_watched.then(|| format!("steps.{id}.status == 'failed'"));
    let inherited = (!before.is_empty()).then(|| format!("steps.{id}.status == 'skipped' && ({})", before.join(" || ")));
    Some(own.into_iter().chain(inherited).collect::<Vec<_>>().join(" || ")).filter(|any| !any.is_empty())
}
