use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};

use super::*;

fn step(id: &str, kind: &str, parent: &str) -> PlannedStep {
    PlannedStep { step: id.into(), kind: kind.into(), parent: parent.into(), role: "body".into(), ..PlannedStep::default() }
}

/// A group with a guard and a loop in it, whose step has a compensation. And a step in `finally`.
fn rollout() -> Vec<PlannedStep> {
    vec![
        step("build", "set", ""),
        PlannedStep { needs: vec!["build".into()], ..step("canary", "group", "") },
        PlannedStep { role: "guard".into(), of: "canary".into(), ..step("canary:guard", "gate", "") },
        step("hosts", "for_each", "canary"),
        PlannedStep { compensation: "patch:compensate".into(), ..step("patch", "http", "hosts") },
        PlannedStep { role: "compensation".into(), of: "patch".into(), ..step("patch:compensate", "http", "hosts") },
        PlannedStep { role: "finally".into(), ..step("report", "http", "") },
    ]
}

fn state(path: &str, status: StepStatus) -> StepState {
    StepState { step: path.into(), status: status.into(), ready_at: Some(Default::default()), ..StepState::default() }
}

fn item(position: usize, status: StepStatus) -> StepState {
    let (kind, parent, item_name) = ("item".into(), "hosts".into(), format!("<host>-{position}"));
    StepState { kind, parent, item_name, ..state(&format!("hosts[{position}]"), status) }
}

fn hosts(succeeded: u32, failed: u32) -> StepState {
    let scope = v1::ScopeCounts { total: succeeded + failed, started: succeeded + failed, succeeded, failed, ..Default::default() };
    StepState { scope: Some(scope), ..state("hosts", StepStatus::Succeeded) }
}

fn drawn(plan: &[PlannedStep], shown: &v1::Run, query: &str) -> String {
    let (params, outline) = (Params::parse(query), Outline::new(plan));
    let mut progress = Progress::new(shown, &outline, &[]);
    progress.contents.insert("hosts", Content::Items((0..=items::IN_BOX_MAX).map(|at| item(at, StepStatus::Succeeded)).collect()));
    run(&params, &progress, &Opened::new(&params, &outline)).into_string()
}

fn boxes(text: &str) -> Vec<&str> {
    text.split("data-box=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

#[test]
fn a_definition_shows_all_steps_and_only_needs_are_edges() {
    let text = plan(&rollout()).into_string();
    assert_eq!(boxes(&text), ["build", "canary", "canary:guard", "hosts", "patch", ":finally", "report"]);
    assert_eq!(text.matches("data-needs").count(), 1, "{text}");
    assert_eq!(text.matches("Has a compensation").count(), 1, "{text}");
}

#[test]
fn all_steps_of_a_large_plan_are_drawn() {
    let steps: Vec<_> = (0..1000).map(|number| step(&format!("s{number}"), "set", "")).collect();
    assert_eq!(boxes(&drawn(&steps, &v1::Run::default(), "id=r")).len(), 1000);
}

#[test]
fn the_containers_around_the_selected_step_are_open_unless_they_were_closed() {
    let (plan, run) = (rollout(), v1::Run::default());
    assert_eq!(Outline::new(&plan).around("hosts[7].patch:compensate"), ["hosts[7]", "hosts", "canary"]);
    assert!(!boxes(&drawn(&plan, &run, "id=r")).contains(&"patch"));
    assert!(boxes(&drawn(&plan, &run, "id=r&scope=hosts")).contains(&"patch"));
    let text = drawn(&plan, &run, "id=r&step=hosts[7]");
    assert!(boxes(&text).contains(&"patch") && text.contains("run?id=r&amp;open=canary%2Chosts&amp;step=build"), "{text}");
    let text = drawn(&plan, &run, "id=r&step=hosts[7]&closed=canary");
    assert!(!boxes(&text).contains(&"hosts") && text.contains(r#"data-holds="canary:guard hosts patch""#), "{text}");
}

#[test]
fn a_loop_counts_its_items_and_shows_failed_ones_first() {
    let steps = vec![hosts(9_999, 1), item(7_654, StepStatus::Failed), state("hosts[7654].patch", StepStatus::Failed)];
    let text = drawn(&rollout(), &v1::Run { steps, ..v1::Run::default() }, "id=r&open=hosts");
    assert_eq!(text.matches("graph-item ").count(), items::IN_BOX_MAX);
    let parts = ["graph-box unsure", "9999 succeeded", "1 failed", "&lt;host&gt;-7654", "&lt;host&gt;-0", "items=hosts", "<em>1 failed"];
    let places = parts.map(|part| text.find(part));
    assert!(places.iter().all(Option::is_some) && places.is_sorted() && !text.contains("<host>"), "{places:?} in {text}");
}

fn in_phase(container: StepState, phase: &str) -> StepState {
    StepState { scope: Some(v1::ScopeCounts { phase: phase.into(), ..container.scope.clone().unwrap_or_default() }), ..container }
}

fn undoing(state: StepState, compensation: CompensationState) -> StepState {
    StepState { compensation: compensation.into(), ..state }
}

fn with(status: RunStatus, steps: &[StepState], remaining: &[&str]) -> v1::Run {
    let undone = remaining.iter().map(|path| (*path).to_owned()).collect();
    v1::Run { status: status.into(), steps: steps.into(), undone, ..v1::Run::default() }
}

/// The words for the loop, for its two items, and for the step in each.
fn words(plan: &[PlannedStep], run: &v1::Run, of_items: [CompensationState; 2]) -> String {
    let of_item = |position: usize| {
        [
            undoing(item(position, StepStatus::Succeeded), of_items[position]),
            state(&format!("hosts[{position}].patch"), StepStatus::Succeeded),
        ]
    };
    let (outline, unlisted) = (Outline::new(plan), [of_item(0), of_item(1)].concat());
    let progress = Progress::new(run, &outline, &unlisted);
    let paths = ["hosts", "hosts[0]", "hosts[0].patch", "hosts[1]", "hosts[1].patch"];
    paths.map(|path| progress.look(progress.state(path).unwrap()).words).join(", ")
}

#[test]
fn items_look_undone_whatever_the_status_of_their_run() {
    use CompensationState::{Completed, Unspecified};
    for status in [RunStatus::Running, RunStatus::Succeeded, RunStatus::Compensating, RunStatus::Failed] {
        let run = with(status, &[in_phase(hosts(2, 0), "compensated")], &[]);
        assert_eq!(words(&rollout(), &run, [Completed; 2]), ["undone"; 5].join(", "), "{status:?}");
        let text = drawn(&rollout(), &run, "id=r&open=hosts");
        assert!(text.contains("2 undone") && !text.contains("good"), "{text}");
    }
    let run = with(RunStatus::Compensating, &[in_phase(hosts(2, 0), "compensating")], &[]);
    assert_eq!(words(&rollout(), &run, [Unspecified, Completed]), "being undone, succeeded, succeeded, undone, undone");
    assert!(drawn(&rollout(), &run, "id=r").contains("2 in rollback"), "the count does not say that both are being undone");
}

#[test]
fn a_failed_item_that_is_undone_changes_no_other_item() {
    let running = StepState { status: StepStatus::Running.into(), ..in_phase(hosts(2, 0), "running") };
    let run = with(RunStatus::Running, &[running, state("hosts[2].patch:compensate", StepStatus::Leased)], &[]);
    assert_eq!(words(&rollout(), &run, [CompensationState::Unspecified; 2]), "running, succeeded, succeeded, succeeded, succeeded");
}

#[test]
fn a_failed_compensation_marks_its_step_and_all_around_it() {
    use CompensationState::{Completed, Running, Unspecified};
    let failed = state("hosts[0].patch:compensate", StepStatus::Failed);
    let run = with(RunStatus::NeedsAttention, &[in_phase(hosts(2, 0), "compensating"), failed.clone()], &["hosts[0].patch"]);
    assert_eq!(words(&rollout(), &run, [Running, Completed]), "not fully undone, not fully undone, not undone, undone, undone");
    // A restart from a step in an item leaves the phases of the item and the loop as they are.
    let run = with(RunStatus::NeedsAttention, &[in_phase(hosts(2, 0), "running"), failed], &["hosts[0].patch", "hosts[1].patch"]);
    assert_eq!(words(&rollout(), &run, [Unspecified; 2]), "partly undone, partly undone, not undone, succeeded, succeeded");
}

#[test]
fn nothing_is_called_undone_if_its_compensation_may_have_been_skipped() {
    let mut plan = rollout();
    plan[5].condition = "input.undo".into();
    let of = |status, remaining: &[&str]| {
        words(&plan, &with(status, &[in_phase(hosts(2, 0), "compensated")], remaining), [CompensationState::Completed; 2])
    };
    assert_eq!(of(RunStatus::Running, &[]), ["undone"; 5].join(", "));
    let running = |skipped: &str, skipped_compensations_left_out| {
        let run = with(RunStatus::Running, &[in_phase(hosts(2, 0), "compensated")], &[]);
        let run = v1::Run { skipped_compensations: vec![skipped.to_owned()], skipped_compensations_left_out, ..run };
        words(&plan, &run, [CompensationState::Completed; 2])
    };
    assert_eq!(running("hosts[0].patch", 0), "not fully undone, not fully undone, succeeded, undone, undone");
    assert_eq!(running("hosts[0].patch", 1), "not fully undone, not fully undone, succeeded, rolled back, rolled back");
    assert_eq!(of(RunStatus::Failed, &["hosts[0].patch"]), "not fully undone, not fully undone, succeeded, undone, undone");
}

#[test]
fn a_step_tells_what_became_of_its_compensation() {
    let words = |status, of_undo| {
        let run = with(RunStatus::Failed, &[state("a", status), state("a:compensate", of_undo)], &[]);
        Progress::new(&run, &Outline::new(&[]), &[]).look(&run.steps[0]).words
    };
    assert_eq!(words(StepStatus::Succeeded, StepStatus::Leased), "being undone");
    assert_eq!(words(StepStatus::Succeeded, StepStatus::Failed), "not undone");
    assert_eq!(words(StepStatus::Succeeded, StepStatus::Skipped), "succeeded");
    assert_eq!(words(StepStatus::Failed, StepStatus::Succeeded), "failed, undone");
}
