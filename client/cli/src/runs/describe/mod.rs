//! Shows a run with all of its details, for people.

pub(crate) mod compare;

use std::fmt::Write;

use quorus_engine::{KindName, UNITS_MAX, failed_step};
use quorus_sdk::{
    Client,
    v1::{CompensationState, Decision, GetWorkflowRequest, PlannedStep, Run, RunBudget, RunStatus, StepState, StepStatus},
};
use quorus_text::{approvals, person, step_kind, tree};
use quorus_views::states::{self, Items, Rollback, Settled};

use super::{family, lifecycle_view};
use crate::output::{
    escape, table,
    text::{self, age, between, cut, failure, now, painted, payload, run_style, span, step_style, time, usage},
};

/// Longest value that is shown, in characters.
const VALUE_MAX: usize = 200;

/// Reads what is needed beside the run, and describes it. `with_usage` adds what its descendants have used.
pub(crate) async fn read(client: &Client, run: &Run, with_usage: bool) -> String {
    let mut run = run.clone();
    states::mark_repairs(&mut run);
    let mut with_children = String::new();
    if with_usage && family::has_children(client, &run).await {
        with_children = match family::descendants(client, &run).await {
            Ok(descendants) if descendants.iter().all(|child| child.usage.is_empty()) => String::new(),
            Ok(descendants) => usage(&family::total(&run, &descendants)),
            Err(failure) => format!("not known: {}", failure.message()),
        };
    }
    described(&run, &plan(client, &run).await, with_children)
}

/// The steps of the plan if the states of the run depend on them, and if its workflow can be read. Otherwise none.
async fn plan(client: &Client, run: &Run) -> Vec<PlannedStep> {
    if !states::needs_plan(run) {
        return Vec::new();
    }
    let request = GetWorkflowRequest { namespace: run.namespace.clone(), name: run.workflow.clone(), version: run.workflow_version };
    let workflow = client.get_workflow(request).await.ok().and_then(|version| version.workflow);
    let plan = workflow.and_then(|workflow| quorus_language::check(&states::workflow_of_run(run, workflow)).0);
    plan.iter().flat_map(|plan| plan.steps.iter().map(|step| quorus_language::planned_step(plan, step))).collect()
}

/// The state of a run that has its steps, with its colour.
fn state(run: &Run) -> String {
    painted(run_style(run.status()), &states::of_run(run, run.steps.iter().any(states::asks_people)))
}

/// The state of a step or an item, with its colour.
pub(super) fn step_state(step: &StepState, rollback: Rollback) -> String {
    let looks_like = match (step.status(), Settled::of(step)) {
        (StepStatus::Failed, Some(Settled::Redriven)) => StepStatus::Succeeded,
        (StepStatus::Failed, Some(_)) => StepStatus::Skipped,
        (StepStatus::Succeeded, _) if rollback != Rollback::None => StepStatus::Cancelled,
        (StepStatus::Cancelled, _) if !states::has_begun(step) => StepStatus::Pending,
        (status, _) => status,
    };
    painted(step_style(looks_like), &states::of_step(step, rollback))
}

/// Names the run that has redriven an item, or is to. Empty if there is none.
pub(super) fn redrive(item: &StepState) -> String {
    match item.repair.as_deref().filter(|repair| item.kind == KindName::Item && !repair.redrive_run_id.is_empty()) {
        Some(repair) if repair.redriven => format!("by run {}", repair.redrive_run_id),
        Some(repair) => format!("run {} has not succeeded", repair.redrive_run_id),
        None => String::new(),
    }
}

fn described(run: &Run, plan: &[PlannedStep], used_with_children: String) -> String {
    let duration = between(run.started_at.as_ref(), Some(&run.ended_at.unwrap_or_else(now))).map(span).unwrap_or_default();
    let started_by = run.started_by.as_ref().map(|principal| {
        let poster = if principal.poster.is_empty() { String::new() } else { format!(", for an event of {}", principal.poster) };
        format!("{}{poster}", person(Some(principal)))
    });
    let search: Vec<_> = run.search.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let labels: Vec<_> = run.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let mut text = table::facts([
        ("Run", run.run_id.clone()),
        ("Uid", run.run_uid.clone()),
        ("Namespace", run.namespace.clone()),
        ("Workflow", format!("{}, version {}", run.workflow, run.workflow_version)),
        ("Status", state(run)),
        ("Dry run", if run.dry_run { "only steps that change nothing are executed" } else { "" }.to_owned()),
        ("Paused", run.paused_by.as_ref().filter(|_| run.paused).map(decision).unwrap_or_default()),
        ("Used", used(run)),
        ("Used with children", used_with_children),
        ("Budget", run.budget.as_ref().map(of_budget).unwrap_or_default()),
        (
            if run.dry_run && run.status() == RunStatus::Succeeded { "Stopped" } else { "Failure" },
            quorus_text::named_failure(run.failure.as_ref(), &run.steps),
        ),
        ("Stopped by", run.stopped_by.as_ref().map(decision).unwrap_or_default()),
        ("Compensation", compensation(run).to_owned()),
        ("Not undone", quorus_text::not_undone(run)),
        ("Started", format!("{} ({} ago)", time(run.started_at.as_ref()), age(run.started_at.as_ref()))),
        ("Expected by", expected(run)),
        ("Ended", time(run.ended_at.as_ref())),
        ("Duration", duration),
        ("Started by", started_by.unwrap_or_default()),
        ("Parent", run.parent.as_ref().map(|parent| format!("{}, step {}", parent.run_id, parent.step)).unwrap_or_default()),
        ("Unread signals", lifecycle_view::unread(run)),
        ("Labels", labels.join(", ")),
        ("Search", search.join(", ")),
        ("Shard", run.shard.to_string()),
        ("Trace", run.traceparent.clone()),
        ("Input", run.input.as_ref().map(|input| payload(input, VALUE_MAX)).unwrap_or_default()),
        ("Output", run.output.as_ref().map(|output| payload(output, VALUE_MAX)).unwrap_or_default()),
        ("Steps", quorus_text::steps_ended(run)),
    ]);
    let rollbacks = states::rollbacks(run, plan, &[]);
    let row = |(depth, state): (usize, &StepState)| step(run, depth, state, rollbacks.get(&state.step).copied().unwrap_or_default());
    let rows = tree::ordered(&run.steps).into_iter().map(row);
    let steps = table::table(["STEP", "KIND", "STATUS", "ATTEMPT", "DURATION", "DETAIL"], rows);
    let _ = write!(text, "\n{steps}");
    if run.item_steps_left_out > 0 {
        let _ = writeln!(text, "and {} more entries of items; `quorus runs items` lists all items of a loop", run.item_steps_left_out);
    }
    text.push_str(&commands(run));
    text
}

/// A compensation is also complete if it has skipped steps, or if steps have none.
fn compensation(run: &Run) -> &'static str {
    match run.compensation() {
        CompensationState::Completed if !run.undone.is_empty() => "ended, but effects may remain",
        state => lifecycle_view::compensation(state),
    }
}

/// The commands that steps have executed. Empty if there are none.
fn commands(run: &Run) -> String {
    let steps = || run.steps.iter().filter(|step| !step.command.is_empty());
    let name = |step: &StepState| escape::first_line(&text::named(&step.step, &step.item_name));
    let Some(width) = steps().map(|step| name(step).chars().count()).max() else { return String::new() };
    let mut text = "\nCommands:\n".to_owned();
    for step in steps() {
        for (index, line) in step.command.lines().enumerate() {
            let line = escape::continued(line, "");
            let _ = writeln!(text, "  {:width$} | {line}", if index == 0 { name(step) } else { String::new() });
        }
    }
    text
}

/// What the run has used. Says so if further units would not be counted.
fn used(run: &Run) -> String {
    let used = usage(&run.usage);
    if run.usage.len() < UNITS_MAX {
        used
    } else {
        format!("{used} (a run counts {UNITS_MAX} units; further ones are left out, unless they have a budget or a price)")
    }
}

fn step(run: &Run, depth: usize, step: &StepState, rollback: Rollback) -> [String; 6] {
    let until = step.ended_at.unwrap_or_else(now);
    let duration = between(step.started_at.or(step.ready_at).as_ref(), Some(&until)).map(span).unwrap_or_default();
    let attempt = if step.attempt == 0 { String::new() } else { step.attempt.to_string() };
    let status = step_state(step, rollback);
    let name = format!("{}{}", "  ".repeat(depth), tree::label(step));
    [name, step_kind(run, step).to_owned(), status, attempt, duration, detail(run, step)]
}

/// By when the run should be done, and whether it is late.
fn expected(run: &Run) -> String {
    let by = time(run.expected_by.as_ref());
    match &run.late_since {
        Some(since) if by.is_empty() => format!("late since {}", time(Some(since))),
        Some(since) => format!("{by}, late since {}", time(Some(since))),
        None => by,
    }
}

fn of_budget(budget: &RunBudget) -> String {
    let hint = if budget.exceeded { "; nothing more begins until `quorus runs resume --raise-budget`" } else { "" };
    format!("{}{hint}", text::budget(budget))
}

fn decision(decision: &Decision) -> String {
    let by = decision.principal.as_ref().map(|principal| principal.subject.as_str()).unwrap_or_default();
    if decision.reason.is_empty() { by.to_owned() } else { format!("{by}: {}", decision.reason) }
}

/// The most useful detail of a step in its current status.
fn detail(run: &Run, step: &StepState) -> String {
    let (remains, redrive) = (run.undone.contains(&step.step), redrive(step));
    let due = step.due_at.as_ref().map(|due| format!("until {}", time(Some(due)))).unwrap_or_default();
    // The containers between this one and the cause would leave no room for the cause.
    let inner = step.failure.as_ref().and_then(|own| Some((&own.r#type, failed_step(&own.message)?)));
    let failure = match inner {
        Some((kind, (cause, message))) => format!("{kind}: step {cause} failed: {message}"),
        None => failure(step.failure.as_ref()),
    };
    let mut text = match step.status() {
        StepStatus::Leased => format!("on {}", step.worker),
        StepStatus::Waiting | StepStatus::Awaiting | StepStatus::Running => waits_for(step, due),
        StepStatus::BackingOff => format!("{due}; {failure}"),
        StepStatus::Skipped => format!("because of {}", step.skip_cause),
        StepStatus::Succeeded => step.output.as_ref().map(|output| payload(output, 80)).unwrap_or_default(),
        _ if !redrive.is_empty() => format!("{redrive}; {failure}"),
        _ => failure,
    };
    let mut add = |more: String| {
        if !more.is_empty() {
            text = if text.is_empty() { more } else { format!("{text}; {more}") };
        }
    };
    add(scope(run, step));
    match step.compensation() {
        CompensationState::Unspecified => {}
        CompensationState::Completed if step.kind == KindName::Item => add("rolled back".to_owned()),
        CompensationState::Completed if remains => add("compensation skipped".to_owned()),
        state => add(format!("compensation {}", lifecycle_view::compensation(state))),
    }
    if step.generation > 0 {
        add(format!("generation {}", step.generation));
    }
    if step.in_doubt {
        add("in doubt".to_owned());
    }
    if !step.usage.is_empty() {
        add(format!("used {}", usage(&step.usage)));
    }
    // A long failure must not hide the doubt.
    if step.in_doubt && text.chars().count() > 120 { format!("in doubt; {}", cut(&text, 110)) } else { cut(&text, 120) }
}

/// What a waiting step waits for.
fn waits_for(step: &StepState, due: String) -> String {
    if let Some(approval) = &step.approval {
        let question =
            if approval.description.is_empty() { String::new() } else { format!(": {}", text::brief(&approval.description, VALUE_MAX)) };
        return format!("{}{question}", approvals(approval));
    }
    let children = step.journal.as_ref().map_or(0, |journal| journal.children_count);
    match (&step.child, step.signal.as_str()) {
        (None, "") if children > 0 => format!("{} {due}", text::plural(children as usize, "child run")).trim_end().to_owned(),
        (Some(child), _) if child.status() == RunStatus::Unspecified => {
            format!("child {} has not started; it may wait for a quota", child.run_id)
        }
        (Some(child), _) => format!("child {} is {}", child.run_id, states::run_status(child.status())),
        (None, "") if step.status() == StepStatus::Awaiting && step.in_doubt => "waits for a person, see `quorus runs why`".to_owned(),
        (None, "") => due,
        (None, signal) => match &step.journal {
            Some(journal) => format!("signal {} {due}", journal.signals.join(" or ")).trim_end().to_owned(),
            None => format!("signal {signal}"),
        },
    }
}

/// Number of finished items or steps in a container.
fn scope(run: &Run, step: &StepState) -> String {
    let Some(counts) = &step.scope else { return String::new() };
    if counts.total == 0 {
        return String::new();
    }
    let items = Items::of(run, step);
    let failed = if items.failed == 0 { String::new() } else { format!(", {} failed", items.failed) };
    let settled = if items.failed == counts.failed { String::new() } else { format!(", {}", items.settled()) };
    format!("{}/{} done{failed}{settled}", counts.succeeded, counts.total)
}

#[cfg(test)]
mod tests {
    use quorus_sdk::v1::{Failure, RunParent};

    use super::*;

    fn run(run: &Run) -> String {
        described(run, &[], String::new())
    }

    #[test]
    fn a_compensation_that_was_skipped_is_not_called_completed() {
        let compensation = CompensationState::Completed.into();
        let deploy = StepState { step: "deploy".into(), status: StepStatus::Failed.into(), compensation, ..StepState::default() };
        let text = run(&Run { compensation, undone: vec!["deploy".into()], steps: vec![deploy], ..Run::default() });
        assert!(text.contains("compensation skipped") && !text.contains("completed"), "{text}");
    }

    #[test]
    fn an_outer_loop_shows_the_cause() {
        let message = "step a[1] failed: step a[1].b failed: step a[1].b[0] failed: step a[1].b[0].c failed: no space".to_owned();
        let failure = Some(Failure { r#type: "ExitCode".into(), message, ..Failure::default() });
        let outer = StepState { status: StepStatus::Failed.into(), failure, ..StepState::default() };
        assert_eq!(detail(&Run::default(), &outer), "ExitCode: step a[1].b[0].c failed: no space");
    }

    #[test]
    fn the_steps_that_a_redrive_has_copied_are_not_called_fail() {
        let fail =
            |step: &str, parent: &str| StepState { step: step.into(), parent: parent.into(), kind: "fail".into(), ..Default::default() };
        let kinds = |started_by: &str| {
            let parent = Some(RunParent { step: started_by.into(), ..RunParent::default() });
            let text = run(&Run { parent, steps: vec![fail("rules", ""), fail("hosts[0].stop", "hosts[0]")], ..Run::default() });
            [" copied ", " fail "].map(|kind| text.matches(kind).count())
        };
        assert_eq!([kinds("hosts[3]"), kinds("hosts[3].child")], [[1, 1], [0, 2]]);
    }
}
