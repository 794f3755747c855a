//! The field `match` of notifiers and limits: a condition that selects runs.

use std::sync::Arc;

use quorus_engine::{Formula, RunInfo};
use serde_json::{Value, json};

/// The members of `run` in the condition. Other ones are mistakes: the condition would hold for no run.
const RUN_MEMBERS: &[&str] = &["id", "labels", "namespace", "uid", "workflow"];

/// Compiles the condition.
///
/// # Errors
/// Returns the first mistake in it.
pub fn compile_match(source: &str) -> Result<Formula, String> {
    Formula::compile_for(source, "run", RUN_MEMBERS).map_err(|problems| {
        let Some(problem) = problems.first() else { return "is not a condition".to_owned() };
        let hint = problem.hint.as_ref().map(|hint| format!(": {hint}")).unwrap_or_default();
        format!("{}{hint}", problem.message)
    })
}

/// True if the expression gives a value that is neither true nor false, as `run.labels.team` does. It is tried with a run
/// that has each word of its source as a label.
pub(crate) fn is_no_condition(expression: &Formula, source: &str) -> bool {
    let words = source.split(|character: char| !(character.is_alphanumeric() || character == '_'));
    let labels = words.map(|word| (word.to_owned(), String::new())).collect();
    expression.evaluate(&[matched_run(&RunInfo { labels, ..RunInfo::default() })]).is_ok_and(|value| !value.is_boolean())
}

/// The value of `run` in the condition.
pub fn matched_run(info: &RunInfo) -> Arc<Value> {
    Arc::new(json!({
        "id": info.run_id,
        "uid": info.uid.to_string(),
        "workflow": info.workflow,
        "namespace": info.namespace,
        "labels": info.labels,
    }))
}
