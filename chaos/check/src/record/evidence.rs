//! The complete evidence of an experiment.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::time::millis;
use quorus_sdk::LedgerEntry;

use super::{Fault, Figure, Operation, Probe, RecordedRun, Replica, Shape};

/// Prefixes of the names of workflows whose runs are not part of the evidence, because their starts are not recorded.
/// These runs measure a cluster, or fill it with data. The second prefix is that of `quorus bench`.
const UNRECORDED: [&str; 2] = ["unrecorded-", "bench-"];

/// True if the runs of a workflow are not part of the evidence.
pub fn is_unrecorded(workflow: &str) -> bool {
    UNRECORDED.iter().any(|prefix| workflow.starts_with(prefix))
}

/// The complete evidence of an experiment.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// Settings of the experiment and of the cluster.
    pub setup: Setup,
    /// Structure and predicted outcome of the workflows, by name.
    pub shapes: BTreeMap<String, Shape>,
    /// Requests of clients with their answers, by id.
    pub operations: Vec<Operation>,
    /// Ledger lines of the workers, in the order of time.
    pub ledger: Vec<LedgerEntry>,
    /// Faults that were injected, in the order of time.
    pub faults: Vec<Fault>,
    /// What was measured while faults were in force.
    pub figures: Vec<Figure>,
    /// Whether the shards answered while faults were in force.
    pub probes: Vec<Probe>,
    /// The exported state of every replica of every shard, after healing.
    pub replicas: Vec<Replica>,
    /// Removed runs, and what else became of stored data.
    pub stored: super::Stored,
    /// What durable functions and tasks with checkpoints have seen, in the order of time.
    pub journals: Vec<super::journal::Noted>,
    /// Processes and background tasks that ended by themselves.
    pub ends: super::Ends,
    /// Schedules, triggers and limits.
    pub automation: super::Automation,
    /// The requests of nodes to other systems, and the last check of all nodes.
    pub services: super::Services,
    /// Errors of the test runner itself. If there are any, the verdict is never valid.
    pub harness_errors: Vec<String>,
}

/// Settings of an experiment and of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Setup {
    /// Title of the experiment.
    pub title: String,
    /// Seed of all random choices.
    pub seed: u64,
    /// Commit of the programs under test; empty if it is not known.
    pub commit: String,
    /// True if the cluster was simulated.
    pub simulated: bool,
    /// Duration of a lease.
    pub lease_ms: u64,
    /// Largest allowed difference between two nodes' clocks.
    pub clock_bound_ms: u64,
    /// How many starts the nodes process concurrently, by their configuration; 0 if it is not
    /// known.
    #[serde(default)]
    pub starts_at_once: u64,
    /// How many changes of the clients one node processes concurrently; 0 if it is not known.
    #[serde(default)]
    pub changes_at_one_node: u64,
    /// The name that faults have for each node, by its id. Only needed where that is not `node-ID`.
    #[serde(default)]
    pub hosts: BTreeMap<u64, String>,
    /// A task's input states the number of its `effects`. If it only states a duration `ms`, the task has one effect for each
    /// period of this length that it begins. 0 if there are no such tasks.
    #[serde(default)]
    pub effect_each_ms: u64,
    /// When healing began: no fault is in force after that.
    pub healed_us: u64,
    /// When the replicas were exported.
    pub exported_us: u64,
    /// Wall time, in milliseconds since 1970, at microsecond 0 of the monotonic clock.
    pub wall_at_zero_ms: i64,
    /// True if the programs were built with `--release`. Only then are their speeds judged.
    #[serde(default)]
    pub release_build: bool,
    /// The time after healing in which the experiment wants all runs to end; 0 if it names none.
    #[serde(default)]
    pub end_within_us: u64,
    /// The files of evidence that a game day has written. If one is missing later, nothing is proven.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
    /// Their sizes in bytes. If one is shorter later, nothing is proven either.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sizes: BTreeMap<String, u64>,
    /// The counts that the experiment demands, by name. The module `check::demand` explains the names.
    pub expects: BTreeMap<String, u64>,
    /// True if the cluster was there before the experiment, so that others may start runs in it.
    #[serde(default)]
    pub shared: bool,
    /// Set if a team's own runs are judged instead of a workload. Their histories are then stored as replicas of node 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_runs: Option<OwnRuns>,
}

/// Which of a team's own runs are judged, and what the team knows about them.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct OwnRuns {
    /// The namespace of the runs.
    pub namespace: String,
    /// The filter that selects them; empty for all.
    pub filter: String,
    /// The steps that do no harm if they are executed twice, as `step` or `workflow/step`.
    pub safe_to_repeat: Vec<String>,
    /// When the game day began to watch them.
    pub began_us: u64,
}

impl OwnRuns {
    /// Says which runs are selected.
    pub fn in_words(&self) -> String {
        match self.filter.as_str() {
            "" => format!("all of the namespace {}", self.namespace),
            filter => format!("those of the namespace {} that match `{filter}`", self.namespace),
        }
    }

    /// True if this `workflow/step` is safe to repeat.
    pub fn may_repeat(&self, step: &str) -> bool {
        self.safe_to_repeat.iter().any(|safe| safe == step || step.split_once('/').is_some_and(|(_, step)| step == safe))
    }
}

impl Evidence {
    /// Uids of runs that do not belong to this experiment, for example in a cluster that was used
    /// before. These are runs that began before the first operation (with a margin for clock
    /// differences) and that no operation names, runs that are not recorded ([`is_unrecorded`]), and all their descendants.
    /// In a [shared](Setup::shared) cluster, also the runs of workflows that the experiment does not know.
    pub fn strangers(&self) -> BTreeSet<&str> {
        let Some(first_us) = self.operations.iter().map(|operation| operation.invoked_us).min() else { return BTreeSet::new() };
        let bound_ms = i64::try_from(self.setup.clock_bound_ms).unwrap_or(i64::MAX / 2);
        let began_ms = self.setup.wall_at_zero_ms.saturating_add(i64::try_from(first_us / 1000).unwrap_or(i64::MAX / 2)) - bound_ms;
        let runs = || self.replicas.iter().flat_map(|replica| &replica.runs);
        let own: BTreeSet<&str> = self.operations.iter().map(|operation| operation.call.run()).collect();
        let is_stranger = |run: &&RecordedRun| {
            let earlier = run.events.first().and_then(|event| event.time).is_some_and(|time| millis(time) < began_ms);
            let is_foreign = self.setup.shared && run.parent_uid.is_empty() && !self.shapes.contains_key(&run.workflow);
            ((earlier || is_foreign) && !own.contains(run.run_id.as_str()) && !self.automation.starts(&run.workflow))
                || is_unrecorded(&run.workflow)
        };
        let mut strangers: BTreeSet<&str> = runs().filter(is_stranger).map(|run| run.run_uid.as_str()).collect();
        loop {
            let of_them = |run: &&RecordedRun| strangers.contains(run.parent_uid.as_str()) && !strangers.contains(run.run_uid.as_str());
            let more: Vec<&str> = runs().filter(of_them).map(|run| run.run_uid.as_str()).collect();
            if more.is_empty() {
                return strangers;
            }
            strangers.extend(more);
        }
    }

    /// The history of each run, by uid. It is taken from the replica of its shard with the highest
    /// applied index; I13 compares the other replicas with that one. Without [`Self::strangers`].
    pub fn histories(&self) -> BTreeMap<&str, &RecordedRun> {
        let mut best: BTreeMap<u32, &Replica> = BTreeMap::new();
        for replica in self.replicas.iter().filter(|replica| replica.shard > 0) {
            let known = best.entry(replica.shard).or_insert(replica);
            if replica.index > known.index {
                *known = replica;
            }
        }
        let strangers = self.strangers();
        let removed = self.stored.removed.iter().map(|removed| &removed.run);
        let runs = removed.chain(best.values().flat_map(|replica| &replica.runs)).filter(|run| !strangers.contains(run.run_uid.as_str()));
        runs.map(|run| (run.run_uid.as_str(), run)).collect()
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::HistoryEvent;

    use super::*;
    use crate::record::Call;

    #[test]
    fn runs_from_before_the_experiment_and_their_children_are_strangers() {
        let run = |uid: &str, parent: &str, ms: i64| {
            let time = quorus_proto::time::timestamp(ms);
            let events = vec![HistoryEvent { sequence: 1, time: Some(time), ..HistoryEvent::default() }];
            RecordedRun { run_id: uid.to_owned(), run_uid: uid.to_owned(), parent_uid: parent.to_owned(), events, ..RecordedRun::default() }
        };
        let measures = RecordedRun { workflow: "unrecorded-probe".to_owned(), ..run("probe", "", 70_000) };
        let runs = vec![run("old", "", 10_000), run("child", "old", 70_000), run("near", "", 59_700), run("own", "", 10_000), measures];
        let call = Call::Get { run_id: "own".to_owned(), stale: false };
        let first = Operation { id: 1, client: "c".to_owned(), call, invoked_us: 20_000_000, ended_us: None, ending: None };
        let evidence = Evidence {
            setup: Setup { clock_bound_ms: 500, wall_at_zero_ms: 40_000, ..Setup::default() },
            operations: vec![first],
            replicas: vec![Replica { shard: 1, index: 1, runs, ..Replica::default() }],
            ..Evidence::default()
        };
        assert_eq!(evidence.strangers(), BTreeSet::from(["old", "child", "probe"]));
        assert_eq!(evidence.histories().into_keys().collect::<Vec<_>>(), ["near", "own"]);
        let mut shared = evidence.clone();
        shared.setup.shared = true;
        assert_eq!(shared.histories().into_keys().collect::<Vec<_>>(), ["own"], "others have started `near`");
        shared.shapes.insert(String::new(), Shape::default());
        assert!(shared.histories().contains_key("near"), "nobody else starts the workflows of the experiment");
        assert!(is_unrecorded("bench-chain-10") && !is_unrecorded("workbench"));
        assert!(Evidence { operations: Vec::new(), ..evidence }.strangers().is_empty(), "nobody knows when it began");
    }
}
