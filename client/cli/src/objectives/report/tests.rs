//! Tests of the figures and notes of a report, and of exports as its source.

use quorus_sdk::v1::{EventType, HistoryEvent, Run, RunCounts, RunStatus};
use quorus_text::export::{end_line, event_line, run_line};
use quorus_views::report::MANUAL_MINUTES;
use serde_json::json;

use super::*;

const DAY: i64 = 86_400_000;
/// From 1970-01-15 to 1970-01-22. The previous period begins with day 7.
const WEEK: Period = Period { since: 14 * DAY, until: 21 * DAY };

/// A run of the team that took `seconds` and used `usd`.
fn ran(team: &str, started: i64, status: RunStatus, seconds: i64, usd: f64) -> Run {
    Run {
        namespace: "default".to_owned(),
        run_uid: format!("{team}-{started}"),
        workflow: "train".to_owned(),
        status: status.into(),
        sequence: 2,
        started_at: Some(timestamp(started)),
        ended_at: (status != RunStatus::Running).then(|| timestamp(started + seconds * 1000)),
        labels: [("team".to_owned(), team.to_owned())].into_iter().filter(|_| !team.is_empty()).collect(),
        usage: [("usd".to_owned(), usd)].into(),
        counts: Some(RunCounts::default()),
        ..Run::default()
    }
}

fn labelled(mut run: Run, name: &str, value: &str) -> Run {
    run.labels.insert(name.to_owned(), value.to_owned());
    run
}

fn report_of(runs: &[Run]) -> Report {
    let mut report = Report::new(By::parse("label.team").unwrap(), WEEK);
    runs.iter().for_each(|run| report.add(run));
    report
}

fn two_weeks() -> Vec<Run> {
    let counts = Some(RunCounts { items: 400, preemptions: 3, repairs: 1, denied_steps: 2 });
    vec![
        labelled(Run { counts, ..ran("a", 14 * DAY, RunStatus::Succeeded, 10, 1.0) }, MANUAL_MINUTES, "90"),
        ran("a", 15 * DAY, RunStatus::Succeeded, 30, 2.0),
        labelled(ran("a", 16 * DAY, RunStatus::Failed, 99, 0.5), MANUAL_MINUTES, "90"),
        ran("a", 17 * DAY, RunStatus::Running, 0, 0.5),
        ran("a", 14 * DAY - 1, RunStatus::Succeeded, 20, 8.0),
        ran("", 7 * DAY, RunStatus::Cancelled, 1, 0.25),
        // These count nowhere.
        ran("a", 7 * DAY - 1, RunStatus::Succeeded, 1, 100.0),
        ran("a", 21 * DAY, RunStatus::Succeeded, 1, 100.0),
        Run { dry_run: true, ..ran("a", 18 * DAY, RunStatus::Succeeded, 1, 100.0) },
    ]
}

#[test]
fn a_report_has_each_figure_beside_that_of_the_period_before() {
    let expected = "\
Runs started from 1970-01-15 00:00:00Z to 1970-01-22 00:00:00Z
In brackets: from 1970-01-08 00:00:00Z to 1970-01-15 00:00:00Z

TEAM     RUNS   OPEN   SUCCESS       P50            P95            PREEMPTIONS  REPAIRS  DENIED STEPS  TIME SAVED
a        4 (1)  1 (-)  66.6% (100%)  10.0s (20.0s)  30.0s (20.0s)  3 (0)        1 (0)    2 (0)         1.5h (-)
(none)   0 (1)  -      -             -              -              0 (0)        0 (0)    0 (0)         -
(total)  4 (2)  1 (-)  66.6% (100%)  10.0s (20.0s)  30.0s (20.0s)  3 (0)        1 (0)    2 (0)         1.5h (-)

TEAM     UNIT  USAGE     PER RUN   PER ITEM
a        usd   4 (8)     1 (8)     0.0025 (-)
(none)   usd   0 (0.25)  - (0.25)  -
(total)  usd   4 (8.25)  1 (4.12)  0.0025 (-)

Note: a note
";
    let report = report_of(&two_weeks());
    assert_eq!(view::text(&report, &["a note".to_owned()]), expected);

    let value = view::value(&report, &[]);
    assert_eq!([&value["groups"][0]["name"], &value["groups"][1]["name"]], [&json!(null), &json!("a")]);
    let current = json!({
        "runs": 4, "ended": 3, "succeeded": 2, "repaired": 0, "success": 2.0 / 3.0, "p50_seconds": 10.0, "p95_seconds": 30.0,
        "items": 400, "preemptions": 3, "repairs": 1, "denied_steps": 2, "minutes_saved": 90.0,
        "usage": {"usd": 4.0}, "usage_per_run": {"usd": 1.0}, "usage_per_item": {"usd": 0.0025},
    });
    assert_eq!(value["total"]["current"], current);
    assert!(view::text(&report_of(&[]), &[]).ends_with("\nThere are no runs in these periods.\n"));
}

#[test]
fn a_report_says_which_period_lacks_removed_runs() {
    let notes = |first: i64, last: i64| {
        let (first_started_at, last_started_at) = (Some(timestamp(first * DAY)), Some(timestamp(last * DAY)));
        let notes =
            removed_notes(&report_of(&[]), &[v1::RemovedRuns { workflow: "etl".to_owned(), first_started_at, last_started_at }], "");
        notes.iter().map(|note| note.split_once(": ").unwrap().0.to_owned()).collect::<Vec<_>>()
    };
    assert!(notes(1, 6).is_empty() && notes(21, 22).is_empty());
    assert_eq!(notes(1, 7), ["the previous period is incomplete"]);
    assert_eq!(notes(14, 15), ["this period is incomplete"]);
    assert_eq!(notes(1, 15), ["this period is incomplete", "the previous period may be incomplete"]);
}

#[test]
fn a_report_names_what_it_could_not_count() {
    let run = ran("a", 15 * DAY, RunStatus::Succeeded, 1, 1.0);
    assert!(figure_notes(&report_of(std::slice::from_ref(&run))).is_empty());
    let notes = figure_notes(&report_of(&[labelled(run, MANUAL_MINUTES, "1h")]));
    assert!(notes[0].contains("no number from 0 in runs of train"), "{notes:?}");
}

/// The export of a run that was repaired so many times.
fn export(run: &Run, repairs: usize) -> String {
    let repaired = event_line(&run.run_uid, &HistoryEvent { r#type: EventType::Repaired.into(), ..HistoryEvent::default() });
    format!("{}{}{}", run_line(&Run { counts: None, ..run.clone() }), repaired.repeat(repairs), end_line(run))
}

fn read(text: &str) -> Result<Exported, Failure> {
    let mut exported = Exported::new(report_of(&[]).whole());
    exported.read(text.as_bytes(), "`x`").map(|()| exported)
}

#[test]
fn a_report_from_exports_counts_the_newest_whole_copy_of_each_run() {
    let failed = ran("a", 15 * DAY, RunStatus::Failed, 5, 1.0);
    let repaired = Run { sequence: 9, ..ran("a", 15 * DAY, RunStatus::Succeeded, 7, 3.0) };
    let dry = Run { dry_run: true, ..ran("b", 8 * DAY, RunStatus::Running, 0, 1.0) };
    let cut = export(&ran("c", 16 * DAY, RunStatus::Failed, 1, 1.0), 0);
    let copies = [export(&failed, 0), export(&repaired, 1), export(&failed, 0), export(&dry, 0)];
    let exported = read(&format!("{}\n{}", copies.concat(), &cut[..cut.len() - 9])).unwrap();
    let notes = export_notes(&report_of(&[]), &exported);
    assert!(notes[0].ends_with("before 1970-01-09 00:00:00Z") && notes[1].contains("of 1 run is incomplete"), "{notes:?}");
    let counts = Some(RunCounts { repairs: 1, ..RunCounts::default() });
    assert_eq!(exported.into_runs(), [Run { counts, ..repaired }, dry]);
}

#[test]
fn a_report_from_an_export_knows_repairs_and_redrives() {
    let good = |day| labelled(ran("a", day * DAY, RunStatus::Succeeded, day, 1.0), MANUAL_MINUTES, "60");
    let repairs = vec![v1::RunRepair { failure_type: "Full".to_owned(), ..Default::default() }];
    let parent = Some(v1::RunParent { run_id: "fleet".to_owned(), ..Default::default() });
    let redrive = Run { run_id: format!("redrive-{}", good(17).run_uid), parent, ..good(17) };
    let text = [good(15), Run { repaired: true, repairs, ..good(16) }, redrive].map(|run| export(&run, 0)).concat();
    let value = view::value(&report_of(&read(&text).unwrap().into_runs()), &[]);
    let figures = &value["total"]["current"];
    let counted = ["runs", "repaired", "success", "p95_seconds", "minutes_saved"].map(|name| figures[name].to_string());
    assert_eq!((counted.join(" "), &figures["usage"]["usd"]), ("2 1 0.5 15.0 120.0".to_owned(), &json!(3.0)));
}

#[test]
fn a_report_refuses_a_file_that_is_no_export() {
    let whole = export(&ran("a", 15 * DAY, RunStatus::Failed, 5, 1.0), 1);
    let problem = |text: &str| read(text).unwrap_err().text();
    assert!(problem("kind: Workflow\n").starts_with("line 1 of `x` is not that of an export"));
    assert!(problem(&format!("{whole}{{\"run_id\": \"r\"}}\n")).starts_with("line 4 of `x` is not that of an export"));
    assert!(problem(whole.split_once('\n').unwrap().1).starts_with("line 1 of `x` does not follow"));
}

#[test]
fn a_report_from_an_export_keeps_namespaces_apart() {
    let of = |namespace: &str, day| Run { namespace: namespace.to_owned(), ..ran("a", day * DAY, RunStatus::Failed, 1, 1.0) };
    let text = [export(&of("default", 15), 0), export(&of("ml", 16), 0)].concat();
    let groups = |namespace: Option<&str>, team: &str| {
        let label = vec![("team".to_owned(), team.to_owned())];
        let args = Args { since: String::new(), until: None, by: By::Workflow, workflow: Vec::new(), label, file: Vec::new() };
        let mut report = Report::new(By::Workflow, WEEK);
        add_exported(&mut report, read(&text).unwrap(), &args, namespace);
        report.groups.into_keys().flatten().collect::<Vec<_>>()
    };
    assert_eq!(groups(None, "a"), ["ml/train", "train"]);
    assert_eq!(groups(Some("ml"), "a"), ["train"]);
    assert!(groups(None, "b").is_empty());
}
