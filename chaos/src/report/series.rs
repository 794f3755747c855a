//! Reduces any number of operations to the limited data of the timeline.
//!
//! Invariants: every operation is counted in exactly one bucket, by the time of its end, or of its
//! invocation if it has no end. The points are a sample that always includes the slowest operations
//! of each bucket.

use std::collections::BTreeMap;

use quorus_check::record::{Ending, Evidence, Fault, FaultPhase, Operation};
use serde::Serialize;

/// Approximate number of buckets.
const BUCKETS: u64 = 120;
/// Approximate limit for the number of points.
const POINTS_MAX: usize = 2_400;
/// The number of gaps in the report.
const GAPS_MAX: usize = 5;

/// The outcome of a request, as the timeline shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum End {
    /// The request succeeded.
    Ok,
    /// The request was refused.
    Fail,
    /// The outcome is not known.
    Info,
}

/// The requests that ended in a period of time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Bucket {
    /// Begin of the period.
    pub from_us: u64,
    /// Number of requests that succeeded.
    pub ok: u64,
    /// Number of refused requests.
    pub fail: u64,
    /// Number of requests with an unknown outcome.
    pub info: u64,
    /// Median duration of the requests that succeeded.
    pub p50_us: u64,
    /// 99th percentile of the duration of the requests that succeeded.
    pub p99_us: u64,
    /// Duration of the slowest request that succeeded.
    pub max_us: u64,
    /// Number of attempts that workers began.
    pub begun: u64,
}

/// One request as a point in the timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Point {
    /// When the request ended.
    pub at_us: u64,
    /// Duration of the request.
    pub took_us: u64,
    /// Outcome of the request.
    pub end: End,
}

/// A period in which no request succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// End of the last successful request before the gap.
    pub from_us: u64,
    /// End of the first successful request after it.
    pub to_us: u64,
    /// The faults that were in force during the gap or up to a second before.
    pub during: Vec<String>,
}

/// A fault with its begin and end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Band {
    /// Id of the fault.
    pub id: u64,
    /// Kind of the fault.
    pub kind: String,
    /// Targets of the fault.
    pub targets: Vec<String>,
    /// When the fault began.
    pub from_us: u64,
    /// When the fault ended; None if no end was recorded.
    pub to_us: Option<u64>,
    /// Whether the fault took effect: `in force`, `skipped` or `indeterminate`.
    pub state: String,
    /// The shards that its targets led.
    pub led_shards: Vec<u32>,
    /// Parameters and observations.
    pub note: String,
}

impl Band {
    /// Its kind or, for an own fault, the name of its action.
    pub fn name(&self) -> &str {
        if self.kind == Fault::OWN { &self.note } else { &self.kind }
    }

    /// The shards that its targets led, such as `0, 33–64`.
    pub fn led(&self) -> String {
        let range = |shards: &[u32]| match shards {
            [first, .., last] => format!("{first}–{last}"),
            _ => shards.iter().map(u32::to_string).collect(),
        };
        self.led_shards.chunk_by(|one, next| one + 1 == *next).map(range).collect::<Vec<_>>().join(", ")
    }
}

/// The data of the timeline.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Series {
    /// Time of the first event.
    pub from_us: u64,
    /// Time of the last event.
    pub to_us: u64,
    /// Length of a bucket.
    pub bucket_us: u64,
    /// All buckets without gaps, in the order of time.
    pub buckets: Vec<Bucket>,
    /// A sample of the requests, in the order of time.
    pub points: Vec<Point>,
    /// The longest gaps, in descending order of length.
    pub gaps: Vec<Gap>,
    /// The faults, in the order of their begin.
    pub bands: Vec<Band>,
    /// Number of all requests, also of those that are not drawn as points.
    pub operations: usize,
}

impl Series {
    /// Computes the data of the timeline.
    pub fn of(evidence: &Evidence) -> Self {
        let bands = bands(evidence);
        let times = evidence.operations.iter().flat_map(|operation| [Some(operation.invoked_us), operation.ended_us]).flatten();
        let times = times.chain(evidence.ledger.iter().map(|entry| entry.mono_us).filter(|at| *at > 0));
        let times = times.chain(bands.iter().flat_map(|band| [Some(band.from_us), band.to_us]).flatten());
        let times = times.chain(evidence.setup.own_runs.iter().flat_map(|own| [own.began_us, evidence.setup.exported_us]));
        let (from_us, to_us) = times.fold((u64::MAX, 0), |(from, to), at| (from.min(at), to.max(at)));
        if from_us > to_us {
            return Self::default();
        }
        let bucket_us = nice((to_us - from_us) / BUCKETS);
        let count = usize::try_from((to_us - from_us) / bucket_us).unwrap_or(0) + 1;
        let mut buckets: Vec<Bucket> =
            (0..count).map(|at| Bucket { from_us: from_us + at as u64 * bucket_us, ..Bucket::default() }).collect();
        let index = |at: u64| usize::try_from(at.saturating_sub(from_us) / bucket_us).unwrap_or(0).min(count - 1);
        let mut points: BTreeMap<usize, Vec<Point>> = BTreeMap::new();
        for operation in &evidence.operations {
            let end = end_of(operation);
            let at = operation.ended_us.unwrap_or(operation.invoked_us);
            let bucket = &mut buckets[index(at)];
            match end {
                End::Ok => bucket.ok += 1,
                End::Fail => bucket.fail += 1,
                End::Info => bucket.info += 1,
            }
            points.entry(index(at)).or_default().push(Point { at_us: at, took_us: at.saturating_sub(operation.invoked_us), end });
        }
        for entry in evidence.ledger.iter().filter(|entry| entry.event == quorus_sdk::LedgerEvent::Begin && entry.mono_us > 0) {
            buckets[index(entry.mono_us)].begun += 1;
        }
        for (at, points) in &mut points {
            points.sort_by_key(|point| point.took_us);
            let done: Vec<u64> = points.iter().filter(|point| point.end == End::Ok).map(|point| point.took_us).collect();
            let bucket = &mut buckets[*at];
            (bucket.p50_us, bucket.p99_us) = (quantile(&done, 50), quantile(&done, 99));
            bucket.max_us = done.last().copied().unwrap_or(0);
        }
        Self {
            from_us,
            to_us,
            bucket_us,
            buckets,
            points: sample(points.into_values().collect()),
            gaps: gaps(evidence, &bands),
            bands,
            operations: evidence.operations.len(),
        }
    }
}

fn end_of(operation: &Operation) -> End {
    match operation.ending {
        Some(Ending::Ok(_)) => End::Ok,
        Some(Ending::Fail { .. }) => End::Fail,
        Some(Ending::Info { .. }) | None => End::Info,
    }
}

/// The next value of the form 1, 2 or 5 times a power of ten that is at least `us` and at least 0.1
/// s.
fn nice(us: u64) -> u64 {
    let mut step = 100_000;
    loop {
        for factor in [1, 2, 5] {
            if step * factor >= us {
                return step * factor;
            }
        }
        step *= 10;
    }
}

/// The value at a percentile, by rank; 0 if there are no values.
fn quantile(sorted: &[u64], percent: usize) -> u64 {
    let rank = (sorted.len() * percent).div_ceil(100).max(1) - 1;
    sorted.get(rank).copied().unwrap_or(0)
}

/// Selects an equal number of points from each bucket: the slowest ones, and every n-th of the
/// others.
fn sample(buckets: Vec<Vec<Point>>) -> Vec<Point> {
    let room = POINTS_MAX / buckets.len().max(1);
    let mut points: Vec<Point> = Vec::new();
    for bucket in buckets {
        let keep_slowest = room.div_ceil(4);
        let split = bucket.len().saturating_sub(keep_slowest);
        let (others, slowest) = bucket.split_at(split);
        let every = others.len().div_ceil(room.saturating_sub(keep_slowest).max(1)).max(1);
        points.extend(others.iter().step_by(every).chain(slowest));
    }
    points.sort_by_key(|point| (point.at_us, point.took_us));
    points
}

fn gaps(evidence: &Evidence, bands: &[Band]) -> Vec<Gap> {
    let done = evidence.operations.iter().filter(|operation| end_of(operation) == End::Ok);
    let mut ends: Vec<u64> = done.filter_map(|operation| operation.ended_us).collect();
    ends.sort_unstable();
    let mut gaps: Vec<(u64, u64)> = ends.windows(2).filter_map(|pair| Some((*pair.first()?, *pair.get(1)?))).collect();
    gaps.sort_by_key(|(from, to)| std::cmp::Reverse(to - from));
    gaps.truncate(GAPS_MAX);
    let during = |from: u64, to: u64| {
        let near = |band: &&Band| band.from_us <= to && band.to_us.unwrap_or(band.from_us) + 1_000_000 >= from;
        bands.iter().filter(near).map(|band| format!("{} of {}", band.kind, band.targets.join(", "))).collect()
    };
    gaps.into_iter().map(|(from_us, to_us)| Gap { from_us, to_us, during: during(from_us, to_us) }).collect()
}

/// The faults, in the order of their begin.
pub fn bands(evidence: &Evidence) -> Vec<Band> {
    let mut bands: BTreeMap<u64, Band> = BTreeMap::new();
    for fault in &evidence.faults {
        let state = match fault.phase {
            FaultPhase::Installed | FaultPhase::Healed => "in force",
            FaultPhase::Skipped => "skipped",
            FaultPhase::Indeterminate => "indeterminate",
        };
        let band = bands.entry(fault.id).or_insert_with(|| Band {
            id: fault.id,
            kind: fault.kind.clone(),
            targets: fault.targets.clone(),
            from_us: fault.at_us,
            to_us: None,
            state: state.to_owned(),
            led_shards: fault.led_shards.clone(),
            note: fault.note.clone(),
        });
        if fault.phase == FaultPhase::Healed {
            band.to_us = Some(fault.at_us);
            if !fault.note.is_empty() && !band.note.contains(&fault.note) {
                band.note =
                    [band.note.as_str(), fault.note.as_str()].into_iter().filter(|note| !note.is_empty()).collect::<Vec<_>>().join("; ");
            }
        } else if fault.phase == FaultPhase::Indeterminate {
            state.clone_into(&mut band.state);
        }
    }
    let mut bands: Vec<Band> = bands.into_values().collect();
    bands.sort_by_key(|band| (band.from_us, band.id));
    bands
}

#[cfg(test)]
mod tests {
    use quorus_check::record::{Answer, Call};

    use super::*;

    fn operation(id: u64, invoked_us: u64, took_us: Option<u64>, end: End) -> Operation {
        let ending = match end {
            End::Ok => Ending::Ok(Answer::default()),
            End::Fail => Ending::Fail { reason: "NO".into() },
            End::Info => Ending::Info { what: "timeout".into() },
        };
        let call = Call::Get { run_id: "r".into(), stale: false };
        Operation {
            id,
            client: "c".into(),
            call,
            invoked_us,
            ended_us: took_us.map(|took| invoked_us + took),
            ending: took_us.map(|_| ending),
        }
    }

    fn fault(id: u64, phase: FaultPhase, at_us: u64) -> Fault {
        Fault { id, kind: "kill".into(), targets: vec!["node-1".into()], phase, at_us, led_shards: vec![2], note: String::new() }
    }

    #[test]
    fn every_call_is_in_one_bucket_and_an_open_call_is_unknown() {
        let operations = vec![
            operation(1, 1_000_000, Some(10), End::Ok),
            operation(2, 1_000_000, Some(30), End::Ok),
            operation(3, 1_000_000, Some(20), End::Fail),
            operation(4, 13_000_000, None, End::Info),
        ];
        let series = Series::of(&Evidence { operations, ..Evidence::default() });
        assert_eq!((series.from_us, series.to_us, series.bucket_us), (1_000_000, 13_000_000, 100_000));
        let sum = series.buckets.iter().fold((0, 0, 0), |sum, bucket| (sum.0 + bucket.ok, sum.1 + bucket.fail, sum.2 + bucket.info));
        assert_eq!(sum, (2, 1, 1));
        let first = &series.buckets[0];
        assert_eq!((first.p50_us, first.p99_us, first.max_us), (10, 30, 30));
        assert_eq!(series.buckets.len(), 121);
    }

    #[test]
    fn a_large_history_becomes_a_small_sample_that_holds_the_slowest() {
        let operations =
            (0..100_000).map(|id| operation(id, id * 1_000, Some(if id == 77_777 { 9_000_000 } else { 2_000 }), End::Ok)).collect();
        let series = Series::of(&Evidence { operations, ..Evidence::default() });
        assert!(series.points.len() <= POINTS_MAX + BUCKETS as usize, "{}", series.points.len());
        assert!(series.buckets.len() <= 200);
        assert!(series.points.iter().any(|point| point.took_us == 9_000_000));
        assert_eq!(series.operations, 100_000);
    }

    #[test]
    fn gaps_are_between_calls_that_were_done_and_name_the_faults() {
        let operations = vec![
            operation(1, 0, Some(10), End::Ok),
            operation(2, 500_000, Some(10), End::Fail),
            operation(3, 3_000_000, Some(10), End::Ok),
        ];
        let faults = vec![
            fault(1, FaultPhase::Installed, 100_000),
            fault(1, FaultPhase::Healed, 900_000),
            fault(2, FaultPhase::Installed, 9_000_000),
        ];
        let series = Series::of(&Evidence { operations, faults, ..Evidence::default() });
        assert_eq!(series.gaps, [Gap { from_us: 10, to_us: 3_000_010, during: vec!["kill of node-1".into()] }]);
        assert_eq!(
            series.bands.iter().map(|band| (band.from_us, band.to_us)).collect::<Vec<_>>(),
            [(100_000, Some(900_000)), (9_000_000, None)]
        );
    }

    #[test]
    fn of_nothing_there_is_nothing() {
        let series = Series::of(&Evidence::default());
        assert!(series.buckets.is_empty() && series.points.is_empty() && series.gaps.is_empty());
    }
}
