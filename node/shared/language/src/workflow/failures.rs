//! Warns of what a step says about failures, if that can't have its effect.

use quorus_engine::Problem;
use quorus_proto::v1::{ForEachStep, RunOn, Step, step::Kind};

use crate::language::schema::closest;

/// The types of the cluster's own failures, without `Quorus`. The rules of `errors` never see the first [`UNREPORTED`] ones.
const TYPES: [&str; 46] = [
    "AttemptTimeout",
    "HeartbeatTimeout",
    "ScheduleTimeout",
    "StepTimeout",
    "RunTimeout",
    "CompensationTimeout",
    "Abandoned",
    "Interrupted",
    "PreemptionLimit",
    "Cancelled",
    "LimitExceeded",
    "BudgetExceeded",
    "Concurrency",
    "DryRunStopped",
    "Expression",
    "InputTooLarge",
    "OutputTooLarge",
    "RunTooLarge",
    "InvalidOutput",
    "LimitNotAllowed",
    "SecretUnavailable",
    "Rejected",
    "NotAList",
    "IterationLimit",
    "NoWinner",
    "ChildFailed",
    "ChildRefused",
    "InvalidWait",
    "PolicyDenied",
    "HttpStatus",
    "HttpBody",
    "HttpLogin",
    "HttpTimeout",
    "HttpConnection",
    "HttpUnable",
    "HttpInterrupted",
    "AddressRefused",
    "InvalidRequest",
    "EmitRefused",
    "SignalRefused",
    "GateFailed",
    "GateNoData",
    "GateUnavailable",
    "GuardBreached",
    "UnknownTaskType",
    "Panic",
];
const UNREPORTED: usize = 10;
/// The members of the details of a failed command or `http` step. Those of streams begin with `stdout` or `stderr`.
const DETAILS: [&str; 16] = [
    "exit_code",
    "signal",
    "json",
    "duration_ms",
    "files",
    "results",
    "log",
    "incomplete",
    "stdout",
    "stderr",
    "status",
    "headers",
    "body",
    "body_encoding",
    "hidden_headers",
    "aws_error",
];

pub(super) fn warnings(path: &str, step: &Step) -> Vec<Problem> {
    let mut found = Vec::new();
    let handled = step.continue_on_error.iter().flat_map(|handled| &handled.types).map(|name| ("continue_on_error", name));
    for (field, name) in handled.chain(step.retry.iter().flat_map(|retry| &retry.non_retryable).map(|name| ("retry.non_retryable", name))) {
        if let Some(own) = name.strip_prefix("Quorus").filter(|own| !TYPES.contains(own)) {
            let meant = closest(own, TYPES).into_iter().chain(TYPES.into_iter().filter(|known| known.contains(own)));
            let meant: Vec<_> = meant.map(|known| format!("`Quorus{known}`")).collect();
            let hint = if meant.is_empty() {
                "`quorus runs why` shows the type of a failure".to_owned()
            } else {
                format!("did you mean {}?", meant.join(" or "))
            };
            found.push(
                Problem::error(format!("{path}.{field}"), "unknown-value", format!("no failure has the type `{name}`")).with_hint(hint),
            );
        }
    }
    let has_known_details = match &step.kind {
        Some(Kind::Task(task)) => matches!(task.r#type.as_str(), "exec" | "quorus.container"),
        kind => matches!(kind, Some(Kind::Http(_))),
    };
    for (index, rule) in step.errors.iter().enumerate() {
        if let Some((why, hint)) = never_matches(&rule.r#if, has_known_details) {
            found.push(
                Problem::error(format!("{path}.errors[{index}].if"), "no-effect", format!("this never matches: {why}")).with_hint(hint),
            );
        }
    }
    found.into_iter().map(Problem::as_warning).collect()
}

/// The reason, and the remedy.
fn never_matches(condition: &str, has_known_details: bool) -> Option<(String, String)> {
    let is_named =
        |own: &&&str| ['\'', '"'].iter().any(|quote| condition.replace(' ', "").contains(&format!("=={quote}Quorus{own}{quote}")));
    if let Some(own) = TYPES[..UNREPORTED].iter().find(is_named) {
        let hint = "name it in `retry.non_retryable` or `continue_on_error`";
        return Some((format!("rules see only what an attempt reports, and not `Quorus{own}`"), hint.to_owned()));
    }
    condition.split("error.details.").skip(1).filter(|_| has_known_details).find_map(|rest| {
        let (member, after) = rest.split_at(rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len()));
        if matches!(member, "exit_code" | "status") && after.trim_start().strip_prefix("==")?.trim_start().starts_with(['\'', '"']) {
            return Some((format!("`{member}` is a number"), "leave out the quotes".to_owned()));
        }
        let is_known = member.is_empty()
            || after.starts_with('(')
            || DETAILS.contains(&member)
            || member.starts_with("stdout_")
            || member.starts_with("stderr_");
        let hint = closest(member, DETAILS)
            .map_or("they have the members of the step's output".to_owned(), |meant| format!("did you mean `{meant}`?"));
        (!is_known).then(|| (format!("the details have no `{member}`"), hint))
    })
}

/// For a loop in which the failure of one item cancels the others.
pub(super) fn cancelled_cleanup(path: &str, each: &ForEachStep) -> Option<Problem> {
    let is_exposed = each.max_parallel != 1 && each.steps.iter().all(|step| step.compensate.is_none());
    let (index, step) =
        each.steps.iter().enumerate().find(|(_, step)| is_exposed && step.run_on() == RunOn::Always && super::order::may_act(step))?;
    let message = format!("if another item fails, this one is cancelled, and `{}` does not run in spite of `run_on: always`", step.id);
    let hint = "give the step that it undoes a `compensate`, which also runs after a cancellation";
    Some(Problem::error(format!("{path}.for_each.steps[{index}].run_on"), "cancelled-cleanup", message).with_hint(hint).as_warning())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_types_are_those_of_the_manual() {
        let rows = include_str!("../../../../../docs/language/failure-types.md").lines().filter_map(|line| line.strip_prefix("| `Quorus"));
        assert_eq!(rows.filter_map(|row| row.split('`').next()).collect::<Vec<_>>(), super::TYPES);
    }
}
