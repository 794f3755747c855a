//! Tests of the timeline, from the events of a run to its drawing.

use quorus_proto::v1::{self, CompensationState, EventType, HistoryEvent, PlannedStep, StepState, StepStatus};

use super::{
    draw,
    tree::{LINES_MAX, Plan, Tree},
    tries::{self, Kind, Try},
};
use crate::{
    chart::timestamp,
    pages::run::{rollback::Rollbacks, testing::partly_undone},
    params::Params,
};

/// A history with times in seconds, and the plan of its run.
#[derive(Default)]
struct Story {
    events: Vec<HistoryEvent>,
    steps: Vec<PlannedStep>,
}

impl Story {
    fn plans(&mut self, step: &str, kind: &str, parent: &str, needs: &[&str]) -> &mut Self {
        let role = if step.contains(':') { "compensation" } else { "body" }.to_owned();
        let needs = needs.iter().map(|need| (*need).to_owned()).collect();
        self.steps.push(PlannedStep { step: step.into(), kind: kind.into(), parent: parent.into(), needs, role, ..Default::default() });
        self
    }

    fn event(&mut self, at: i64, kind: EventType, step: &str) -> &mut HistoryEvent {
        let (sequence, time) = (self.events.len() as u64 + 1, Some(timestamp(at * 1000)));
        self.events.push(HistoryEvent { sequence, time, r#type: kind.into(), step: step.into(), ..HistoryEvent::default() });
        self.events.last_mut().unwrap()
    }

    fn ends(&mut self, at: i64, step: &str, status: StepStatus) -> &mut Self {
        self.event(at, EventType::StepEnded, step).step_status = status.into();
        self
    }

    /// A task with one attempt.
    fn task(&mut self, step: &str, (queued, leased, ended): (i64, i64, i64), status: StepStatus) -> &mut Self {
        self.event(queued, EventType::StepQueued, step);
        self.event(leased, EventType::StepLeased, step);
        self.event(ended, EventType::AttemptEnded, step).outcome = quorus_text::step_status(status);
        self.ends(ended, step, status)
    }

    fn plan(&self) -> Plan<'_> {
        self.steps.iter().map(|step| (step.step.as_str(), step)).collect()
    }

    fn tries(&self) -> Vec<Try> {
        tries::of_history(&self.events, |step| step == "sign_off")
    }

    fn critical(&self) -> (Vec<String>, i64) {
        let (tries, plan) = (self.tries(), self.plan());
        let tree = Tree::new(&tries[0], &plan, 0);
        (tree.critical.iter().map(|row| tree.rows[*row].step.clone()).collect(), tree.working_ms() / 1000)
    }

    fn drawn(&self, params: &str) -> String {
        draw::timeline(&Params::parse(params), &self.tries(), &self.plan(), &[], 999_000).into_string()
    }
}

fn steps_in(text: &str) -> Vec<&str> {
    text.split("data-step=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

fn bars(one: &Try, step: &str) -> Vec<(i64, Kind)> {
    one.rows[one.places[step]].bars.iter().map(|bar| (bar.from_ms / 1000, bar.kind)).collect()
}

#[test]
fn waiting_and_each_attempt_have_bars_of_their_own() {
    let mut story = Story::default();
    story.event(0, EventType::StepQueued, "build");
    story.event(2, EventType::StepLeased, "build").attempt = 1;
    let failed = story.event(3, EventType::AttemptEnded, "build");
    failed.failure = Some(v1::Failure { r#type: "ExitCode".into(), message: "<disk> full".into(), ..Default::default() });
    failed.due_at = Some(timestamp(5000));
    story.task("build", (5, 6, 9), StepStatus::Succeeded).events[4].attempt = 2;
    story.event(9, EventType::StepAwaiting, "sign_off");
    let expected = [(0, Kind::Queued), (2, Kind::Failed), (3, Kind::Waiting), (5, Kind::Queued), (6, Kind::Succeeded)];
    assert_eq!(bars(&story.tries()[0], "build"), expected);
    let text = story.drawn("id=r");
    for part in ["×2", "ExitCode: &lt;disk&gt; full", "waits for approval", "16m30s · waiting for approval", "idle, not to scale"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[test]
fn the_critical_path_follows_the_need_that_ended_last() {
    let mut story = Story::default();
    story.plans("lint", "task", "", &[]).plans("unit", "task", "", &[]).plans("docs", "task", "", &["lint"]);
    story.plans("ship", "group", "", &["lint", "unit"]).plans("push", "task", "ship", &[]).plans("tag", "task", "ship", &[]);
    story.task("lint", (0, 0, 2), StepStatus::Succeeded).task("unit", (0, 3, 8), StepStatus::Succeeded);
    // This step ends in the same moment as `unit`, but nothing needs it.
    story.task("docs", (2, 2, 8), StepStatus::Succeeded).event(8, EventType::ScopeStarted, "ship");
    story.task("tag", (8, 8, 9), StepStatus::Succeeded).task("push", (8, 9, 12), StepStatus::Succeeded);
    story.ends(12, "ship", StepStatus::Succeeded);
    assert_eq!(story.critical(), (vec!["unit".into(), "ship".into(), "push".into()], 8));
    assert!(story.drawn("id=r").contains("8.0s working, 4.0s waiting"));
    story.steps.clear();
    assert!(!story.drawn("id=r").contains("critical"), "without a plan, the path is not guessed");
}

#[test]
fn a_rollback_is_on_the_critical_path_and_its_steps_are_undone() {
    let mut story = Story::default();
    story.plans("migrate", "task", "", &[]).plans("healthy", "task", "", &["migrate"]).plans("report", "task", "", &[]);
    story.plans("migrate:compensate", "task", "", &[]);
    story.task("migrate", (0, 0, 2), StepStatus::Succeeded).task("healthy", (2, 2, 5), StepStatus::Failed);
    story.task("report", (0, 0, 6), StepStatus::Cancelled).task("migrate:compensate", (6, 6, 7), StepStatus::Succeeded);
    assert_eq!(story.critical().0, ["migrate", "healthy", "migrate:compensate"]);
    let tries = story.tries();
    assert_eq!((bars(&tries[0], "migrate")[1].1, bars(&tries[0], "migrate:compensate")[1].1), (Kind::Undone, Kind::Undo));
    assert!(story.drawn("id=r").contains("undo migrate"));
}

#[test]
fn of_200_items_the_failed_ones_have_lines_with_their_names() {
    let mut story = Story::default();
    story.plans("hosts", "for_each", "", &[]).plans("scan", "task", "hosts", &[]).event(0, EventType::ScopeStarted, "hosts");
    for index in 0..200 {
        let (item, status) = (format!("hosts[{index}]"), if index % 60 == 59 { StepStatus::Failed } else { StepStatus::Succeeded });
        story.event(index, EventType::ScopeStarted, &item);
        let end = index + if (10..13).contains(&index) { 9 } else { 2 };
        story.task(&format!("{item}.scan"), (index, index + 1, end), status).ends(end, &item, status);
        story.events.last_mut().unwrap().item_name = format!("<host-{}>", index + 1);
    }
    story.ends(201, "hosts", StepStatus::Succeeded);
    let text = story.drawn("id=r");
    let shown = ["hosts", "hosts[10]", "hosts[11]", "hosts[12]", "hosts[59]", "hosts[119]", "hosts[179]", "hosts[199]"];
    assert_eq!(steps_in(&text), shown, "the slowest, the failed and the last");
    assert!(text.contains("200 items") && text.contains("3 failed") && text.contains("<bdi>&lt;host-60&gt;</bdi>"), "{text}");
    assert_eq!(text.matches("<circle").count(), 3);
    assert!(steps_in(&story.drawn("id=r&step=hosts[70]")).contains(&"hosts[70].scan"), "the selected item is open");

    let settled = |item: &str, repair: v1::ItemRepair| {
        let state =
            |step| StepState { step, status: StepStatus::Failed.into(), repair: Some(Box::new(repair.clone())), ..Default::default() };
        [state(item.to_owned()), state(format!("{item}.scan"))]
    };
    let redriven = settled("hosts[59]", v1::ItemRepair { redriven: true, ..Default::default() });
    let discarded = settled("hosts[119]", v1::ItemRepair { discarded: true, ..Default::default() });
    let mut tries = story.tries();
    tries[0].mark_repairs(&v1::Run { steps: [redriven, discarded].concat(), ..Default::default() });
    let text = draw::timeline(&Params::parse("id=r"), &tries, &story.plan(), &[], 999_000).into_string();
    assert!(text.contains(">1 failed<") && text.contains("1 redriven, 1 discarded"), "{text}");
    assert_eq!((text.matches("<circle").count(), text.matches("<rect class=\"bad\"").count()), (1, 1), "{text}");
    assert_eq!(steps_in(&text), shown, "they keep their lines");
}

#[test]
fn ten_thousand_items_are_drawn_from_their_states_in_a_small_page() {
    let state = |step: String, kind: &str, status: StepStatus, from: i64, to: i64| StepState {
        step,
        kind: kind.into(),
        status: status.into(),
        ready_at: Some(timestamp(from)),
        ended_at: Some(timestamp(to)),
        ..StepState::default()
    };
    let status = |index: i64| if index % 2 == 1 { StepStatus::Failed } else { StepStatus::Succeeded };
    let items = (0..10_000).map(|index| state(format!("all[{index}]"), "item", status(index), index * 10, index * 10 + 90));
    let states: Vec<_> = [state("all".into(), "for_each", StepStatus::Succeeded, 0, 100_080)].into_iter().chain(items).collect();
    let whole = tries::of_states(&v1::Run::default(), &states);
    let text = draw::timeline(&Params::default(), &[whole], &Plan::new(), &[], 0).into_string();
    assert!(text.contains("10000 items") && text.contains("5000 failed") && text.len() < 50_000, "{} bytes", text.len());
}

#[test]
fn a_very_large_plan_keeps_its_failure_and_counts_the_rest() {
    let mut story = Story::default();
    for index in 0..LINES_MAX + 5 {
        story.task(&format!("s{index}"), (0, 0, 1), StepStatus::Succeeded);
    }
    let text = story.task("last", (1, 1, 2), StepStatus::Failed).drawn("id=r");
    assert_eq!((steps_in(&text).len(), steps_in(&text).last()), (LINES_MAX, Some(&"last")));
    assert!(text.contains("6 are left out"));
}

#[test]
fn the_last_try_is_drawn_unless_another_one_is_chosen() {
    let mut story = Story::default();
    story.task("first", (1, 1, 2), StepStatus::Failed).event(2, EventType::RunEnded, "");
    story.event(800, EventType::RunAnnotated, "");
    story.event(900, EventType::Repaired, "").repair = "retry".into();
    story.event(900, EventType::RunReopened, "");
    story.event(901, EventType::StepLeased, "second");
    assert_eq!((steps_in(&story.drawn("id=r")), steps_in(&story.drawn("id=r&try=1"))), (vec!["second"], vec!["first"]));
    let tries = story.tries();
    assert_eq!((tries[0].end_ms(999_000), tries[1].end_ms(999_000), tries[1].cause.as_str()), (2000, 999_000, "retry"));
    assert!(Story::default().drawn("").contains("Nothing has happened"));
}

#[test]
fn a_zoom_draws_only_its_period_and_a_wrong_one_draws_all() {
    let mut story = Story::default();
    story.task("early", (0, 0, 2), StepStatus::Succeeded).task("late", (6, 6, 10), StepStatus::Succeeded);
    let drawn = |zoom: &str| story.drawn(&format!("id=r&zoom={zoom}"));
    let text = drawn("5000-10000");
    assert!(text.matches("<rect").count() == 1 && text.contains(r#"x="20.00%""#) && text.contains("Show all"), "{text}");
    for wrong in ["", "7", "9-3", "a-b", "-5-3", "20000-30000", "99999999999999999999-1"] {
        assert_eq!(drawn(wrong).matches("<rect").count(), 2, "{wrong}");
    }
}

#[test]
fn a_loop_that_was_partly_undone_is_not_green() {
    let (run, plan) = partly_undone();
    let item = |path: &str, compensation: CompensationState| StepState {
        step: path.into(),
        kind: "item".into(),
        compensation: compensation.into(),
        ..run.steps[0].clone()
    };
    let states = [run.steps[0].clone(), item("hosts[0]", CompensationState::Running), item("hosts[1]", CompensationState::Completed)];
    let states = states.map(|state| StepState { ready_at: Some(timestamp(0)), ended_at: Some(timestamp(1000)), ..state });
    let mut whole = tries::of_states(&run, &states);
    whole.roll_back(&Rollbacks::new(&run, &plan, &whole.unlisted()));
    let text = draw::timeline(&Params::default(), &[whole], &Plan::new(), &[], 0).into_string();
    assert_eq!([", not fully undone", ", undone"].map(|words| text.matches(words).count()), [2, 1], "{text}");
}

#[test]
fn a_step_in_an_item_whose_compensation_failed_is_not_green() {
    let mut story = Story::default();
    story.event(0, EventType::ScopeStarted, "hosts[0]");
    story.task("hosts[0].patch", (0, 0, 1), StepStatus::Succeeded).ends(1, "hosts[0]", StepStatus::Succeeded);
    story.event(1, EventType::PhaseChanged, "hosts[0]").phase = "compensating".into();
    let text = story.task("hosts[0].patch:compensate", (1, 1, 2), StepStatus::Failed).drawn("id=r&step=hosts[0].patch");
    assert!(text.contains(", not undone") && text.contains(", not fully undone") && !text.contains("good"), "{text}");
}

#[test]
fn a_step_in_an_item_is_not_undone_after_it_was_executed_again() {
    let mut story = Story::default();
    story.task("hosts[0].patch:compensate", (0, 0, 1), StepStatus::Succeeded).task("hosts[0].patch", (1, 1, 2), StepStatus::Succeeded);
    let mut again = story.tries().remove(0);
    again.roll_back(&Rollbacks::new(&v1::Run::default(), &[], &again.unlisted()));
    assert_eq!(bars(&again, "hosts[0].patch")[1].1, Kind::Succeeded);
}

#[test]
fn a_function_has_lines_for_its_calls_and_its_waits_are_no_retries() {
    let mut story = Story::default();
    let entry = |kind: v1::JournalKind, name: &str, child: &str, (from, to): (i64, i64)| {
        let (started_at, ended_at) = (Some(timestamp(from * 1000)), Some(timestamp(to * 1000)));
        Some(
            v1::JournalEntry {
                kind: kind.into(),
                name: name.into(),
                child_run_id: child.into(),
                started_at,
                ended_at,
                ..Default::default()
            }
            .into(),
        )
    };
    story.plans("main", "task", "", &[]).event(0, EventType::StepLeased, "main").attempt = 1;
    story.event(2, EventType::StepJournaled, "main").journal = entry(v1::JournalKind::Step, "plan", "", (101, 102));
    for child in ["c1", "c2"] {
        let started = story.event(2, EventType::ChildRequested, "main");
        (started.journal, started.child_run_id) = (entry(v1::JournalKind::Begin, "ship", "", (2, 2)), child.into());
    }
    let suspended = story.event(3, EventType::AttemptEnded, "main");
    (suspended.outcome, suspended.journal) = ("suspended".into(), entry(v1::JournalKind::Wait, "bill", "", (3, 3)));
    story.event(3, EventType::ChildRequested, "main").child_run_id = "c3".into();
    let ended = story.event(4, EventType::ChildEnded, "main");
    (ended.child_run_id, ended.run_status) = ("c1".into(), v1::RunStatus::Failed.into());
    story.event(5, EventType::StepJournaled, "main").journal = entry(v1::JournalKind::Wait, "bill", "c3", (3, 5));
    story.event(5, EventType::StepLeased, "main").attempt = 2;
    let tries = story.tries();
    let lanes: Vec<_> =
        tries[0].rows[0].calls.lanes.iter().map(|lane| (lane.name.as_str(), lane.bars[0].from_ms, lane.bars[0].kind)).collect();
    let expected =
        [("plan", 1000, Kind::Succeeded), ("ship", 2000, Kind::Failed), ("ship", 2000, Kind::Running), ("bill", 3000, Kind::Succeeded)];
    assert_eq!(lanes, expected);
    assert_eq!(bars(&tries[0], "main"), [(0, Kind::Succeeded), (3, Kind::Waiting), (5, Kind::Running)]);
    let text = story.drawn("");
    assert!(text.contains("1 failed") && !text.contains("×2"), "{text}");
}
