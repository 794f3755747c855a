//! Baselines of made-up runs, whose durations come from a seeded generator.

use std::sync::LazyLock;

use quorus_engine::{RunHead, RunInfo, RunStatus};

use super::*;

/// `load` and `index` run side by side. The longest path is `extract`, `load`, `publish`.
const ETL: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: etl}
spec:
  steps:
    - {id: publish, needs: [load, index], task: {type: t}}
    - {id: extract, task: {type: t}}
    - {id: load, needs: [extract], task: {type: t}}
    - {id: index, needs: [extract], task: {type: t}}
";

const NESTED: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: nested}
spec:
  steps:
    - id: prepare
      group:
        steps:
          - {id: ask, approval: {approvers: [ops]}}
          - {id: soak, needs: [ask], wait: {for: 10s}}
    - id: hosts
      needs: [prepare]
      for_each:
        in: ${[1, 2]}
        steps:
          - {id: scan, task: {type: t}}
    - {id: rare, needs: [hosts], if: input.rare, task: {type: t}, compensate: {task: {type: t}}}
  finally:
    - {id: tidy, task: {type: t}}
";

static ETL_PLAN: LazyLock<Plan> = LazyLock::new(|| plan(ETL));

fn plan(text: &str) -> Plan {
    quorus_language::check(&quorus_language::load(text, "test.yaml").unwrap().workflow).0.unwrap()
}

struct Random(u64);

impl Random {
    /// A number from 0 to 1.
    fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 11) as f64 / (1u64 << 53) as f64
    }

    /// A log-normal duration, as real ones often are. Two in three are within 15% of the median.
    fn around(&mut self, median: f64) -> i64 {
        let normal = (0..12).map(|_| self.uniform()).sum::<f64>() - 6.0;
        (median * (0.15 * normal).exp()) as i64
    }
}

/// When each step of a run of [`ETL`] is ready and when it ends, in plan order. The run starts at 0, and takes about 2 s.
#[derive(Clone, Copy)]
struct Course([(i64, i64); 4]);

impl Course {
    fn new(random: &mut Random) -> Self {
        let extracted = random.around(500.0);
        let (loaded, indexed) = (extracted + random.around(1_200.0), extracted + random.around(600.0));
        let ready = loaded.max(indexed);
        Self([(ready, ready + random.around(300.0)), (0, extracted), (extracted, loaded), (extracted, indexed)])
    }

    fn end(self) -> i64 {
        self.0[0].1
    }

    fn ids() -> [StepId; 4] {
        ["publish", "extract", "load", "index"].map(StepId::from)
    }

    /// The state of the run at a time before its end.
    fn at(self, now: i64) -> LoadedRun {
        let mut run = running();
        for (id, (ready, end)) in Self::ids().into_iter().zip(self.0).filter(|(_, (ready, _))| *ready <= now) {
            let (status, end) = if end <= now { (StepStatus::Succeeded, Some(end)) } else { (StepStatus::Leased, None) };
            run.steps.insert(id, state(status, ready, end));
        }
        run
    }
}

fn running() -> LoadedRun {
    LoadedRun { info: RunInfo::default(), head: RunHead::default(), steps: BTreeMap::new(), signals: BTreeMap::new() }
}

fn state(status: StepStatus, ready: i64, end: Option<i64>) -> Box<StepState> {
    Box::new(StepState { status, ready_at: Some(Timestamp(ready)), ended_at: end.map(Timestamp), ..StepState::default() })
}

/// What is usual after these runs, of which the last 50 count.
fn learned(courses: &[Course]) -> UsualDurations {
    let courses = &courses[courses.len().saturating_sub(50)..];
    let times = |course: &Course| course.0.map(|(ready, end)| StepTime::Took(Millis((end - ready).unsigned_abs()))).to_vec();
    let run = Usual::of(courses.iter().map(|course| Millis(course.end().unsigned_abs())).collect()).unwrap();
    UsualDurations::new(run, &Course::ids(), &courses.iter().map(times).collect::<Vec<_>>())
}

fn courses(seed: u64, count: usize) -> Vec<Course> {
    let mut random = Random(seed);
    (0..count).map(|_| Course::new(&mut random)).collect()
}

fn expected_end(baseline: &v1::Baseline) -> Option<i64> {
    baseline.expected_end.as_ref().map(|end| from_proto::time(end).0)
}

#[test]
fn a_baseline_needs_ten_runs_and_one_outlier_in_twenty_does_not_change_it() {
    let of = |millis: Vec<u64>| Usual::of(millis.into_iter().map(Millis).collect()).map(|usual| (usual.median.0, usual.p95.0));
    assert_eq!((of(vec![]), of((1..=9).collect())), (None, None));
    assert_eq!(of((1..=10).rev().collect()), Some((5, 10)));
    assert_eq!(of((1..=19).chain([1_000_000]).collect()), Some((10, 19)));
    assert_eq!(of((1..=50).collect()), Some((25, 48)));
}

#[test]
fn after_twenty_runs_of_two_seconds_a_hanging_one_is_late_within_ten() {
    for seed in 0..20 {
        let courses = courses(seed, 21);
        let usual = learned(&courses[..20]);
        assert!(times_usual(usual.run.p95, 2.0) < Millis(10_000), "seed {seed}: {:?}", usual.run);

        let mut hanging = courses[20];
        hanging.0[2].1 = i64::MAX;
        hanging.0[0].0 = i64::MAX;
        let baseline = usual.compare(&ETL_PLAN, &hanging.at(10_000), Timestamp(10_000));
        let unusual: Vec<_> = baseline.steps.iter().filter(|step| step.unusually_long).map(|step| step.step.as_str()).collect();
        assert!(baseline.unusually_long && unusual == ["load"], "seed {seed}: {baseline:?}");
        assert_eq!((baseline.expected_end, baseline.end_unknown.as_str()), (None, "step load takes unusually long"));
    }
}

#[test]
fn of_two_hundred_steady_runs_at_most_two_are_late_and_nine_in_ten_end_as_expected() {
    for seed in 0..10 {
        let courses = courses(seed, 210);
        let (mut late, mut close_at_start, mut close_midway) = (0, 0, 0);
        for (count, course) in courses.iter().enumerate().skip(10) {
            let usual = learned(&courses[..count]);
            late += usize::from(course.end().unsigned_abs() > times_usual(usual.run.p95, 2.0).0);
            let is_close = |now: i64| {
                let expected = expected_end(&usual.compare(&ETL_PLAN, &course.at(now), Timestamp(now))).unwrap();
                usize::from((expected - course.end()).abs() * 4 <= course.end())
            };
            close_at_start += is_close(0);
            close_midway += is_close(course.end() / 2);
        }
        assert!(late <= 2 && close_at_start >= 180 && close_midway >= 180, "seed {seed}: {late}, {close_at_start}, {close_midway}");
    }
}

#[test]
fn the_expected_end_follows_the_longest_path_that_is_left() {
    let steady = Course([(1_700, 2_000), (0, 500), (500, 1_700), (500, 1_100)]);
    let usual = learned(&[steady; 10]);
    let end = |run: &LoadedRun, now| expected_end(&usual.compare(&ETL_PLAN, run, Timestamp(now)));
    assert_eq!([0, 600, 1_800].map(|now| end(&steady.at(now), now)), [Some(2_000); 3]);
    let slow = Course([(2_600, 2_900), (0, 1_400), (1_400, 2_600), (1_400, 2_000)]);
    assert_eq!(end(&slow.at(1_000), 1_000), Some(2_500), "a step beyond its usual duration is taken to end now");
    assert_eq!(end(&slow.at(1_500), 1_500), Some(2_900));

    let mut run = steady.at(600);
    let load = run.steps.get_mut(&StepId::from("load")).unwrap();
    (load.status, load.due) = (StepStatus::BackingOff, Some(Timestamp(5_000)));
    assert_eq!(end(&run, 600), Some(6_500), "the next attempt takes the whole time again");
    run.head.paused_by = Some(Default::default());
    assert_eq!(usual.compare(&ETL_PLAN, &run, Timestamp(600)).end_unknown, "the run is paused");

    (run.head.status, run.head.ended_at) = (RunStatus::Terminated, Some(Timestamp(700)));
    let ended = usual.compare(&ETL_PLAN, &run, Timestamp(1_000_000));
    assert!(!ended.unusually_long && ended.expected_end.is_none() && ended.end_unknown.is_empty(), "{ended:?}");
}

#[test]
fn groups_loops_skipped_steps_and_people_in_the_expected_end() {
    let plan = plan(NESTED);
    let steps = measured_steps(&plan);
    assert_eq!(steps.iter().map(StepId::as_str).collect::<Vec<_>>(), ["prepare", "ask", "soak", "hosts", "rare", "tidy"]);
    let took = |millis| StepTime::Took(Millis(millis));
    let row = vec![took(70_000), took(60_000), took(10_000), took(3_000), StepTime::Skipped, took(100)];
    let usual = UsualDurations::new(Usual::of(vec![Millis(73_100); 10]).unwrap(), &steps, &vec![row; 10]);
    let compare = |run: &LoadedRun| usual.compare(&plan, run, Timestamp(5_000));

    let mut run = running();
    run.steps.insert("prepare".into(), state(StepStatus::Running, 0, None));
    run.steps.insert("ask".into(), state(StepStatus::Awaiting, 0, None));
    assert_eq!(compare(&run).end_unknown, "step ask waits for people");

    run.steps.insert("ask".into(), state(StepStatus::Succeeded, 0, Some(2_000)));
    run.steps.insert("soak".into(), Box::new(StepState { due: Some(Timestamp(12_000)), ..*state(StepStatus::Waiting, 2_000, None) }));
    assert_eq!(expected_end(&compare(&run)), Some(15_100), "the quick approval counts, and `rare` is usually skipped");

    run.steps.insert("rare".into(), state(StepStatus::Leased, 4_000, None));
    assert_eq!(compare(&run).end_unknown, "step rare has no usual duration");
}

#[test]
fn the_earliest_end_counts_the_steps_after_one_that_hangs() {
    let usual = learned(&[Course([(1_700, 2_000), (0, 500), (500, 1_700), (500, 1_100)]); 10]);
    let hanging = Course([(i64::MAX, i64::MAX), (0, i64::MAX), (i64::MAX, i64::MAX), (i64::MAX, i64::MAX)]);
    assert_eq!([0, 60_000].map(|now| usual.earliest_end(&ETL_PLAN, &hanging.at(now), Timestamp(now)).0), [2_000, 61_500]);
}

#[test]
fn a_timeout_follows_only_first_attempts_that_succeeded() {
    let plan = plan(&ETL.replace("{id: extract,", "{id: extract, attempt_timeout_times_usual: 3,"));
    let limit = |runs: &[(usize, u32, u64)]| {
        let time = |attempts, ms| vec![StepTime::with_attempts(StepStatus::Succeeded, Some(Millis(3_600_000)), attempts, Some(Millis(ms)))];
        let times: Vec<_> = runs.iter().flat_map(|(count, attempts, ms)| vec![time(*attempts, *ms); *count]).collect();
        let usual = UsualDurations::new(Usual::of(vec![Millis(1); 10]).unwrap(), &["extract".into()], &times);
        usual.attempt_timeouts(&plan).get("extract").map(|limit| limit.0)
    };
    assert_eq!(limit(&[(10, 1, 4_000), (20, 2, 90_000)]), Some(12_000), "neither waits for a worker nor retries count");
    assert_eq!(limit(&[(10, 1, 20)]), Some(5_000));
    assert_eq!(limit(&[(9, 1, 4_000), (41, 2, 90_000)]), None, "too few");
    assert_eq!(limit(&[(3, 2, 90_000), (47, 1, 4_000)]), None, "the step has become slower, and is measured anew");
    assert_eq!(limit(&[(3, 1, 50_000), (3, 2, 90_000), (44, 1, 4_000)]), Some(150_000));
}

#[test]
fn the_earliest_end_leaves_out_what_may_be_skipped_and_waits_that_are_computed() {
    let usual = learned(&[Course([(1_700, 2_000), (0, 500), (500, 1_700), (500, 1_100)]); 10]);
    let end = |load: &str| {
        let plan = plan(&ETL.replace("{id: load, needs: [extract], task: {type: t}}", &format!("{{id: load, needs: [extract], {load}}}")));
        usual.earliest_end(&plan, &running(), Timestamp(0)).0
    };
    assert_eq!(["if: input.go, task: {type: t}", "wait: {for: '${input.time}'}", "wait: {for: 9s}"].map(end), [1_400, 1_400, 9_800]);
}
