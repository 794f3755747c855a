//! Work that is there whenever a fault of a game day comes.
//!
//! The tasks of random workflows take milliseconds, so a fault may interrupt none. Steady runs overlap each other, and go on
//! until the faults are over. Long runs have tasks of three leases, whose leases several leaders must renew.
//!
//! The tasks of such a run are parallel. Workers get tasks in turn, so each has one if there are enough.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{
    model::{Definition, Kind, Step, Work},
    oracle::Known,
    plan::{Catalogue, Planned},
    runs::RunPlan,
};

/// The time between two steady runs. Their tasks take twice as long.
const EVERY_MS: u64 = 2_000;

/// The steady runs of a workload.
#[derive(Clone, Debug)]
pub struct Steady {
    workflow: String,
    /// The number of the first run.
    first: u64,
    /// Ends the starts.
    until: CancellationToken,
}

impl Steady {
    /// Adds the two workflows with `tasks` tasks each. If the starts of `runs` take two leases, also adds long runs,
    /// one after the other.
    pub fn add(
        catalogue: &mut Catalogue,
        runs: &mut Vec<RunPlan>,
        seed: u64,
        queue: &str,
        tasks: u64,
        lease_ms: u64,
        until: CancellationToken,
    ) -> anyhow::Result<Self> {
        let (steady, long) = (format!("chaos-{seed:x}-steady"), format!("chaos-{seed:x}-long"));
        for (name, ms, effects) in [(&steady, 2 * EVERY_MS, 1), (&long, 3 * lease_ms, 8)] {
            let step = |number| Step::plain(format!("task{number}"), Kind::Task(Work { ms, effects, ..Work::default() }));
            let definition =
                Definition { name: name.clone(), steps: (1..=tasks).map(step).collect(), variants: 1, ..Definition::default() };
            catalogue.workflows.push(Planned::new(definition, queue, &Known::new())?);
        }
        let last_ms = runs.iter().map(|run| run.at_ms).max().unwrap_or(0);
        for at_ms in (0..).map(|round| round * 3 * lease_ms).take_while(|at_ms| at_ms + 2 * lease_ms <= last_ms) {
            runs.push(RunPlan { at_ms, ..plan(&long, runs.len() as u64) });
        }
        Ok(Self { workflow: steady, first: runs.len() as u64, until })
    }

    /// Calls `start` for each run when it is due.
    pub(super) async fn start_each(&self, mut start: impl FnMut(RunPlan)) {
        for number in self.first.. {
            start(plan(&self.workflow, number));
            if tokio::time::timeout(Duration::from_millis(EVERY_MS), self.until.cancelled()).await.is_ok() {
                return;
            }
        }
    }
}

fn plan(workflow: &str, number: u64) -> RunPlan {
    let run_id = format!("{workflow}-{number}");
    RunPlan { number, request_id: run_id.clone(), run_id, workflow: workflow.to_owned(), variant: 0, at_ms: 0, acts: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_tasks_follow_each_other_and_outlast_the_other_starts_by_one_lease_at_most() {
        let begins = |last_ms| {
            let mut runs = vec![RunPlan { at_ms: last_ms, ..plan("w", 0) }];
            Steady::add(&mut Catalogue::default(), &mut runs, 1, "q", 3, 30_000, CancellationToken::new()).unwrap();
            runs[1..].iter().map(|run| run.at_ms).collect::<Vec<_>>()
        };
        assert_eq!([59_000, 60_000, 200_000].map(begins), [vec![], vec![0], vec![0, 90_000]]);
    }
}
