use std::collections::BTreeSet;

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
    let mut progress = Progress::new(shown, &outline, BTreeSet::new());
    progress.contents.insert("hosts", Content::Items((0..=items::IN_BOX_MAX).map(|at| item(at, StepStatus::Succeeded)).collect()));
    run(&params, &progress, &Opened::new(&params, &outline)).into_string()
}

fn boxes(text: &str) -> Vec<&str> {
    text.split("data-box=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

#[test]
fn a_definition_shows_all_steps_and_only_needs_are_edges() {
    let text = plan(&Params::default(), &rollout()).into_string();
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

#[test]
fn a_loop_is_undone_when_no_effect_of_its_items_remains() {
    let is_undone = |status: RunStatus, remaining: &[&str]| {
        let (undone, compensation) = (remaining.iter().map(|path| (*path).to_owned()).collect(), CompensationState::Completed.into());
        let run = v1::Run { status: status.into(), compensation, undone, steps: vec![hosts(2, 0)], ..v1::Run::default() };
        drawn(&rollout(), &run, "id=r").contains("2 undone")
    };
    assert!(is_undone(RunStatus::Failed, &["build"]));
    assert!(!is_undone(RunStatus::Failed, &["build", "hosts[1].patch"]));
    assert!(!is_undone(RunStatus::Succeeded, &[]));
}

#[test]
fn containers_are_not_green_while_they_are_undone_or_when_a_part_was() {
    let shown = |status: RunStatus, remaining: &[&str], listed: &[StepState]| {
        let canary = StepState { step: "canary".into(), ..hosts(1, 0) };
        let run = v1::Run {
            status: status.into(),
            compensation: CompensationState::Running.into(),
            undone: remaining.iter().map(|path| (*path).to_owned()).collect(),
            steps: [canary, hosts(2, 0)].iter().chain(listed).cloned().collect(),
            ..v1::Run::default()
        };
        let text = drawn(&rollout(), &run, "id=r&open=hosts");
        assert!(!text.contains("good"), "{text}");
        let after =
            |begin: &str| text.split(begin).skip(1).filter_map(|rest| rest.split(['<', '"']).next()).take(2).collect::<Vec<_>>().join(", ");
        // The group and the loop, and then the two items.
        [after("<em>"), after("-0): "), after("-1): ")].join("; ")
    };
    assert_eq!(shown(RunStatus::Compensating, &[], &[]), "in rollback, in rollback; in rollback; in rollback");
    let active = [state("hosts[1].patch:compensate", StepStatus::Leased)];
    assert_eq!(shown(RunStatus::Compensating, &[], &active), "being undone, being undone; in rollback; in rollback");
    assert_eq!(shown(RunStatus::NeedsAttention, &["hosts[0].patch"], &[]), "not fully undone, partly undone; not fully undone; undone");
    let all = shown(RunStatus::Terminated, &["hosts[0].patch", "hosts[1].patch"], &[]);
    assert_eq!(all, "not fully undone, not fully undone; not fully undone; not fully undone");
}

#[test]
fn a_group_is_undone_with_its_steps() {
    let undoable = |id: &str| PlannedStep { compensation: format!("{id}:compensate"), ..step(id, "http", "hosts") };
    let plan = [step("hosts", "group", ""), undoable("a"), undoable("b")];
    let words = |status: RunStatus, compensated: &[&'static str], remaining: &[&str]| {
        let steps = vec![hosts(2, 0), state("a", StepStatus::Succeeded), state("b", StepStatus::Succeeded)];
        let (undone, compensation) = (remaining.iter().map(|path| (*path).to_owned()).collect(), CompensationState::Running.into());
        let run = v1::Run { status: status.into(), compensation, undone, steps, ..v1::Run::default() };
        Progress::new(&run, &Outline::new(&plan), compensated.iter().copied().collect()).look(&run.steps[0]).words
    };
    assert_eq!(words(RunStatus::Compensating, &[], &[]), "succeeded");
    assert_eq!(words(RunStatus::Compensating, &["b"], &[]), "in rollback");
    assert_eq!(words(RunStatus::Compensating, &["a", "b"], &[]), "undone");
    assert_eq!(words(RunStatus::NeedsAttention, &["b"], &["a"]), "partly undone");
}

#[test]
fn a_step_tells_what_became_of_its_compensation() {
    let words = |status, compensation: CompensationState, is_undone| {
        progress::Look::of(&StepState { compensation: compensation.into(), ..state("a", status) }, is_undone).words
    };
    assert_eq!(words(StepStatus::Succeeded, CompensationState::Running, false), "being undone");
    assert_eq!(words(StepStatus::Succeeded, CompensationState::Incomplete, false), "not undone");
    assert_eq!(words(StepStatus::Succeeded, CompensationState::Completed, false), "succeeded", "the compensation was skipped");
    assert_eq!(words(StepStatus::Failed, CompensationState::Completed, true), "failed, undone");
}
