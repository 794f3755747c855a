//! Converts a `dag`.
//!
//! Most tasks only get `needs`. If a task can run although an earlier one has failed, that failure is handled, the tasks after it get their
//! `depends` as an `if`, and a last step fails if Argo would fail the DAG.

mod order;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

pub(super) use self::order::Positions;
use self::order::{Order, depends, names, spaced};
use super::{
    Refusal,
    document::At,
    expression::BYTES_MAX,
    graph::{OF_STEP, Pace},
    hooks,
    loops::is_loop,
    scope::Scope,
    template::Converter,
    text::{bare, quoted},
};

/// The most tasks of a DAG with a computed `target`. The `if` of each one lists the later ones.
const TARGETS_MAX: usize = 1_000;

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
        dag.allow("tasks target failFast");
        self.needs.fail_fast.insert(dag.value["failFast"] != false);
        let target = dag.get("target").map(|target| scope.text(&target)).transpose()?.unwrap_or_default();
        let mut order = Order::new(dag.list("tasks"))?;
        match target.fixed() {
            Some(fixed) if !fixed.trim().is_empty() => {
                let unknown = |name| dag.refusal(format!("the `target` names `{name}`, which is no task"), "name tasks of this DAG");
                order = Order::new(order.up_to(fixed.split_whitespace()).map_err(unknown)?)?;
            }
            None if order.tasks.len() > TARGETS_MAX => {
                return Err(
                    dag.refusal(format!("with a computed `target`, a DAG has at most {TARGETS_MAX} tasks"), "write the target itself")
                );
            }
            _ => {}
        }
        let has_conditions = order.tasks.iter().any(|task| depends(task).contains(['|', '!', '.']));
        let (mut tasks, mut steps) = (BTreeMap::<String, Task>::new(), Vec::new());
        for (position, at) in order.tasks.iter().enumerate() {
            at.allow(&format!("{OF_STEP} depends dependencies"));
            let (source, name, continues) = (depends(at), at.name(), at.value["continueOn"]["failed"] == true);
            if let Some(rules) = at.get("continueOn").filter(|rules| rules.is_true("error") && !continues) {
                rules.refuse("Quorus does not tell errors from failures", "add `failed: true`");
            }
            let is_watched = !continues && order.outlived.contains(position);
            scope.not_failed = order.omitted_by[position].clone();
            let mut converted = self.step(at, scope, pace, is_watched);
            scope.not_failed = Default::default();
            let after: BTreeSet<String> = names(&source).map(str::to_owned).collect();
            let is_plain = !source.contains(['|', '!', '.']) && after.iter().all(|name| !tasks[name].is_special);
            // Only `if` needs it, so a DAG of plain tasks can have any size.
            let is_reached = if has_conditions { at.pass(reached(&source, &tasks, at)) } else { String::new() };
            if !after.is_empty() {
                converted[0]["needs"] = after.iter().flat_map(|name| tasks[name].ends.clone()).collect();
            }
            let condition = match (target.fixed(), is_plain) {
                (Some(_), true) => None,
                (Some(_), false) => Some(is_reached.clone()),
                (None, true) => {
                    let later: Vec<String> = order.with_later(position).map(quoted).collect();
                    Some(format!("{0} == '' || {0}.split(' ').exists(name, name in [{1}])", target.expression(), later.join(", ")))
                }
                (None, false) => {
                    return Err(at.refusal("with a computed `target`, `depends` can have only `&&`", "write the target itself"));
                }
            };
            if let Some(condition) = condition {
                converted[0]["if"] =
                    converted[0]["if"].as_str().map_or(condition.clone(), |when| format!("({condition}) && ({when})")).into();
                scope.change(&name, |called| called.may_be_skipped = true);
            }
            if !is_plain {
                converted[0]["run_on"] = "always".into();
            }
            hooks::begin_together(&mut converted);
            let ends: Vec<String> = converted.iter().filter_map(|step| Some(step["id"].as_str()?.to_owned())).collect();
            let ends_in_failure = ends_in_failure(&ends[0], is_watched, after.iter().map(|name| &tasks[name]));
            if is_reached.len().max(ends_in_failure.as_ref().map_or(0, String::len)) > BYTES_MAX {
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
        let needed: BTreeSet<&String> = tasks.values().flat_map(|task| &task.after).collect();
        let last = tasks.iter().filter(|(name, _)| !needed.contains(name));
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
    let (mut terms, mut bytes) = (Vec::new(), 0);
    for token in spaced(source).split_whitespace() {
        terms.push(term(token)?);
        bytes += terms.last().map_or(0, String::len);
        // The caller refuses a result of this size.
        if bytes > 2 * BYTES_MAX {
            break;
        }
    }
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
