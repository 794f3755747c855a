//! Defines the success rate and the duration of runs. All pages, reports, baselines and metrics use these definitions.
//!
//! A run counts with its first end, so a repair changes no figure for the better.

use std::time::Duration;

use prost_types::Timestamp;
use quorus_proto::v1::{Firing, FiringStatus, ListRunsRequest, Run, RunStatus};

use crate::between;

/// How much the clocks of two nodes may differ, in seconds.
const CLOCK_MARGIN: i64 = 60;

/// How a run counts for the success rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It succeeded, and had not failed before.
    Good,
    /// It failed, and succeeded after a repair. This is no success.
    Repaired,
    /// It failed, was terminated or needs attention, and has not succeeded since.
    Bad,
}

impl Outcome {
    /// The outcome of a run that nobody has repaired. `None` if it is active, or was cancelled without a failure.
    pub fn of_status(status: RunStatus, has_failure: bool) -> Option<Self> {
        match status {
            RunStatus::Cancelled if has_failure => Some(Self::Bad),
            RunStatus::Succeeded => Some(Self::Good),
            RunStatus::Failed | RunStatus::Terminated | RunStatus::NeedsAttention => Some(Self::Bad),
            _ => None,
        }
    }

    /// `None` if the run does not count.
    pub fn of(run: &Run) -> Option<Self> {
        let had_failed = run.repairs.iter().any(|repair| !repair.failure_type.is_empty());
        match run.status() {
            _ if !is_whole_run(run) => None,
            RunStatus::Succeeded if had_failed => Some(Self::Repaired),
            _ if had_failed => Some(Self::Bad),
            status => Self::of_status(status, run.failure.is_some()),
        }
    }
}

/// True if the run executes one failed item of its parent again.
pub fn is_redrive(run: &Run) -> bool {
    run.parent.is_some() && run.run_id.strip_prefix("redrive-") == Some(run.run_uid.as_str())
}

/// The label with the name of the trigger for which a run fetches events.
pub const POLL_LABEL: &str = "quorus.poll";
/// The condition of a filter that leaves out polls. A poll shows in the runs that its events start, and its trigger says if it fails.
pub const WITHOUT_POLLS: &str = "!label.quorus.poll";

/// True unless it is a dry run or a redrive, which execute only a part of their workflow.
pub fn is_whole_run(run: &Run) -> bool {
    !run.dry_run && !is_redrive(run)
}

/// How long a run took, if it counts for durations: it has succeeded without any repair, so it has not waited for one.
pub fn counted_duration(run: &Run) -> Option<Duration> {
    let counts = Outcome::of(run) == Some(Outcome::Good) && !run.repaired;
    counts.then(|| between(run.started_at.as_ref(), run.ended_at.as_ref()).unwrap_or_default())
}

/// The outcomes and durations of some runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Results {
    pub good: u64,
    pub repaired: u64,
    pub bad: u64,
    durations: Vec<Duration>,
}

impl Results {
    pub fn of<'r>(runs: impl IntoIterator<Item = &'r Run>) -> Self {
        let mut results = Self::default();
        for run in runs {
            results.add(run);
        }
        results
    }

    pub fn add(&mut self, run: &Run) {
        match Outcome::of(run) {
            Some(Outcome::Good) => self.good += 1,
            Some(Outcome::Repaired) => self.repaired += 1,
            Some(Outcome::Bad) => self.bad += 1,
            None => {}
        }
        self.durations.extend(counted_duration(run));
    }

    /// The number of runs that have an outcome.
    pub fn counted(&self) -> u64 {
        self.good + self.repaired + self.bad
    }

    /// The success rate, from 0 to 1.
    pub fn success(&self) -> Option<f64> {
        (self.counted() > 0).then(|| self.good as f64 / self.counted() as f64)
    }

    /// The success rate as a percentage. It is rounded down, so that 100% means all runs.
    pub fn success_text(&self) -> Option<String> {
        let tenths = (self.good * 1000).checked_div(self.counted())?;
        Some(format!("{}%", tenths as f64 / 10.0))
    }

    /// Such as `31 repaired`. `None` if no run was.
    pub fn repaired_text(&self) -> Option<String> {
        (self.repaired > 0).then(|| format!("{} repaired", self.repaired))
    }

    /// The shortest duration that this percentage of the counted durations did not exceed.
    pub fn duration(&self, percent: usize) -> Option<Duration> {
        let place = (self.durations.len() * percent).div_ceil(100).checked_sub(1)?;
        Some(*self.durations.clone().select_nth_unstable(place).1)
    }
}

/// The request that finds the run of a firing, whose status is the result of the firing. `None` if it has started no run.
pub fn run_of_firing(namespace: &str, firing: &Firing) -> Option<ListRunsRequest> {
    let moved = |time: Option<Timestamp>, seconds: i64| time.map(|time| Timestamp { seconds: time.seconds + seconds, ..time });
    // The id determines the shard, and the times a short part of its index.
    (firing.status() == FiringStatus::Started).then(|| ListRunsRequest {
        namespace: namespace.to_owned(),
        filter: format!("id={}", firing.run_id),
        started_after: moved(firing.decided_at, -CLOCK_MARGIN),
        started_before: moved(firing.started_at, CLOCK_MARGIN),
        page_size: 1,
        ..ListRunsRequest::default()
    })
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{RunParent, RunRepair};

    use super::*;

    fn ran(status: RunStatus, seconds: i64) -> Run {
        let (started_at, ended_at) = (Some(Timestamp::default()), Some(Timestamp { seconds, nanos: 0 }));
        Run { run_id: "r".into(), run_uid: "a1".into(), status: status.into(), started_at, ended_at, ..Run::default() }
    }

    fn repaired(run: Run, failure_type: &str) -> Run {
        Run { repaired: true, repairs: vec![RunRepair { failure_type: failure_type.into(), ..RunRepair::default() }], ..run }
    }

    #[test]
    fn a_repair_neither_hides_a_failure_nor_spoils_durations() {
        let runs = [
            ran(RunStatus::Succeeded, 1),
            repaired(ran(RunStatus::Succeeded, 414), "Full"),
            repaired(ran(RunStatus::Running, 0), "Full"),
            // It was migrated or restarted, and has never failed.
            repaired(ran(RunStatus::Succeeded, 900), ""),
        ];
        let results = Results::of(&runs);
        assert_eq!((results.good, results.repaired, results.bad, results.duration(95)), (2, 1, 1, Some(Duration::from_secs(1))));
        assert_eq!([results.success_text(), results.repaired_text()].map(Option::unwrap_or_default), ["50%", "1 repaired"]);
    }

    #[test]
    fn held_runs_are_bad_and_cancelled_runs_dry_runs_and_redrives_do_not_count() {
        let (good, parent) = (ran(RunStatus::Succeeded, 1), Some(RunParent::default()));
        let named = Run { run_id: "redrive-a1".into(), ..good.clone() };
        assert_eq!([&named, &ran(RunStatus::NeedsAttention, 0)].map(Outcome::of), [Some(Outcome::Good), Some(Outcome::Bad)]);
        let given_up = Run { failure: Some(quorus_proto::v1::Failure::default()), ..ran(RunStatus::Cancelled, 1) };
        assert_eq!(Outcome::of(&given_up), Some(Outcome::Bad), "to cancel a held run does not hide its failure");
        let others = [ran(RunStatus::Cancelled, 1), ran(RunStatus::Running, 0), Run { dry_run: true, ..good }, Run { parent, ..named }];
        assert_eq!(Results::of(&others), Results::default());
    }

    #[test]
    fn the_success_rate_is_not_rounded_up_to_all() {
        let rate = |good, bad| Results { good, bad, ..Results::default() }.success_text().unwrap_or_default();
        assert_eq!([rate(99_999, 1), rate(3, 1), rate(5, 0), rate(0, 0)], ["99.9%", "75%", "100%", ""]);
    }
}
