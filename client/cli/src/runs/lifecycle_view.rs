//! Texts about the state of runs, for people.

use quorus_sdk::v1::{CompensationState, ExplainRunResponse, LastLines, PendingApproval, Run, UnreadSignals, WaitingReason};
use quorus_text::person;
use quorus_views::states;

use crate::output::{
    escape, table,
    text::{age, brief, named, painted, run_style, step_style, time},
};

/// Longest description of an approval in a table, in characters.
const DESCRIPTION_MAX: usize = 200;

/// Progress of a run's compensation. Empty if the run has none.
pub(crate) fn compensation(state: CompensationState) -> &'static str {
    match state {
        CompensationState::Unspecified => "",
        CompensationState::Running => "running",
        CompensationState::Completed => "completed",
        CompensationState::Incomplete => "incomplete",
    }
}

/// The signals that no step has received: the number for each name, and the age of the oldest.
pub(crate) fn unread(run: &Run) -> String {
    let of_name = |unread: &UnreadSignals| format!("{} ({}, the first {} ago)", unread.name, unread.count, age(unread.since.as_ref()));
    run.unread.iter().map(of_name).collect::<Vec<_>>().join(", ")
}

/// What a run and its steps wait for.
pub(crate) fn why(answer: &ExplainRunResponse) -> String {
    let run = answer.run.clone().unwrap_or_default();
    let asks_people =
        answer.waiting.iter().any(|waiting| states::step_status(waiting.status(), &waiting.kind) == states::WAITS_FOR_APPROVAL);
    let status = painted(run_style(run.status()), &states::of_run(&run, asks_people));
    let mut text = format!("run {} of {}: {status}\n", run.run_id, run.workflow);
    for reason in &answer.run_reasons {
        text.push_str(&format!("  {}\n", escape::continued(reason, "    | ")));
    }
    if let Some(since) = &run.late_since {
        text.push_str(&format!("  late since {}\n", time(Some(since))));
    }
    if !run.unread.is_empty() {
        text.push_str(&format!("  signals that no step has taken: {}\n", unread(&run)));
    }
    text.extend(answer.last_lines.iter().map(last_lines));
    text.push_str(&super::comparison_view::comparison(&run, answer));
    if answer.waiting.is_empty() {
        return text;
    }
    let row = |waiting: &WaitingReason| {
        let until = waiting.until.as_ref().map(|until| time(Some(until))).unwrap_or_default();
        let status = painted(step_style(waiting.status()), &states::step_status(waiting.status(), &waiting.kind));
        let since = waiting.since.as_ref().map(|since| age(Some(since))).unwrap_or_default();
        let reason = match waiting.description.as_str() {
            "" => waiting.reason.clone(),
            description => format!("{}: {}", waiting.reason, brief(description, DESCRIPTION_MAX)),
        };
        [named(&waiting.step, &waiting.item_name), waiting.kind.clone(), status, since, reason, until]
    };
    text.push('\n');
    text.push_str(&table::table(["STEP", "KIND", "STATUS", "SINCE", "WAITS FOR", "UNTIL"], answer.waiting.iter().map(row)));
    if answer.waiting_left_out > 0 {
        text.push_str(&format!("and {} more; `quorus runs items` lists the items of a loop\n", answer.waiting_left_out));
    }
    text
}

/// What a failed command wrote last. Each line names its stream.
fn last_lines(last: &LastLines) -> String {
    let mut text = format!("\nlast lines of step {}, attempt {}:\n", named(&last.step, &last.item_name), last.attempt);
    for (stream, lines) in [("stdout", &last.stdout), ("stderr", &last.stderr)] {
        text.extend(lines.iter().map(|line| format!("  {stream} | {}\n", escape::continued(line, ""))));
    }
    text
}

/// A table of approval steps that are waiting.
pub(crate) fn approvals(approvals: &[PendingApproval]) -> String {
    let row = |pending: &PendingApproval| {
        let step = pending.step.clone().unwrap_or_default();
        let approval = step.approval.unwrap_or_default();
        let given = approval.decisions.iter().filter(|decision| decision.approved).count();
        let by: Vec<_> = approval.decisions.iter().map(|decision| person(decision.principal.as_ref())).collect();
        [
            pending.run_id.clone(),
            pending.workflow.clone(),
            named(&step.step, &step.item_name),
            approval.approvers.join(", "),
            format!("{given}/{}", approval.required),
            by.join(", "),
            age(step.ready_at.as_ref()),
            time(step.due_at.as_ref()),
            brief(format!("{} {}", approval.description, approval.values).trim(), DESCRIPTION_MAX),
        ]
    };
    table::table(["RUN", "WORKFLOW", "STEP", "APPROVERS", "GIVEN", "BY", "AGE", "UNTIL", "DESCRIPTION"], approvals.iter().map(row))
}

#[cfg(test)]
mod tests {
    use quorus_sdk::v1::{ApprovalState, Decision, Principal, RunStatus, StepState, StepStatus};

    use super::*;

    fn plain(text: &str) -> String {
        anstream::adapter::strip_str(text).to_string()
    }

    #[test]
    fn why_names_what_the_run_and_each_step_wait_for() {
        let answer = ExplainRunResponse {
            run: Some(Run { run_id: "r".into(), workflow: "release".into(), status: RunStatus::Running as i32, ..Run::default() }),
            run_reasons: vec!["paused by ada".into()],
            waiting: vec![WaitingReason {
                step: "sign_off".into(),
                kind: "approval".into(),
                status: StepStatus::Waiting as i32,
                reason: "1 more approval by release_managers".into(),
                description: "Release\n1.2?".into(),
                ..WaitingReason::default()
            }],
            ..ExplainRunResponse::default()
        };
        let text = plain(&why(&answer));
        assert!(text.starts_with("run r of release: running\n  paused by ada\n"), "{text}");
        assert!(text.contains("sign_off") && text.contains("1 more approval by release_managers: Release 1.2?"), "{text}");
    }

    #[test]
    fn an_approval_shows_who_has_decided() {
        let decision = |subject: &str| Decision {
            principal: Some(Principal { subject: subject.into(), ..Principal::default() }),
            approved: true,
            ..Decision::default()
        };
        let approval = ApprovalState { approvers: vec!["ops".into()], required: 2, decisions: vec![decision("ada")], ..Default::default() };
        let step = StepState { step: "sign_off".into(), approval: Some(approval), ..StepState::default() };
        let text = plain(&approvals(&[PendingApproval { run_id: "r".into(), step: Some(step), ..PendingApproval::default() }]));
        assert!(text.contains("1/2") && text.contains("ada"), "{text}");
    }
}
