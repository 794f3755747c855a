//! The state of a replica, as its node exports it for an audit.
//!
//! On disk, an export is the sequence of the received messages, each preceded by its length.
//! [`Replica::from_parts`] and [`Replica::to_parts`] convert between the messages and the replica.
//! An incomplete export is an error, so that it can't be mistaken for a replica that lost data.

use anyhow::{Context as _, bail, ensure};
use quorus_proto::v1::{
    ExportReplicaResponse, HistoryEvent, ReplicaEvents, ReplicaHead, Run, RunParent, RunStatus, export_replica_response::Part,
};

/// How many events a message has when a replica is written.
const EVENTS_MAX: usize = 500;

/// The state of one replica at one applied index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Replica {
    /// Id of the node.
    pub node: u64,
    /// Number of the shard, or 0 for group 0.
    pub shard: u32,
    /// Term of the last applied entry.
    pub term: u64,
    /// Index of the last applied entry.
    pub index: u64,
    /// SHA-256 in hex of all state that the replica derived from its log. Replicas of a shard with
    /// the same index must have the same digest.
    pub digest: String,
    /// All runs of the replica, by uid.
    pub runs: Vec<RecordedRun>,
}

/// A run with its complete history.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecordedRun {
    /// Namespace of the run.
    pub namespace: String,
    /// Id of the run.
    pub run_id: String,
    /// Uid of the run, which is never reused.
    pub run_uid: String,
    /// The workflow's name.
    pub workflow: String,
    /// Uid of the parent run; empty if the run has no parent.
    pub parent_uid: String,
    /// The step of the parent that started it; empty if that is not known.
    pub parent_step: String,
    /// Status of the run, as `RUN_STATUS_…`.
    pub status: String,
    /// The events in their order, from sequence 1.
    pub events: Vec<HistoryEvent>,
}

impl Replica {
    /// Builds a replica from the messages of an export.
    ///
    /// # Errors
    ///
    /// If the export is incomplete, or the messages are not an export.
    pub fn from_parts(parts: impl IntoIterator<Item = anyhow::Result<ExportReplicaResponse>>) -> anyhow::Result<Self> {
        let mut parts = parts.into_iter();
        let first = parts.next().transpose()?.and_then(|part| part.part);
        let Some(Part::Head(head)) = first else { bail!("the export does not begin with its head") };
        let ReplicaHead { node_id: node, shard, term, index, digest, runs: runs_expected, .. } = head;
        let mut replica = Self { node, shard, term, index, digest, runs: Vec::new() };
        // How many events of the current run have not been read yet.
        let mut missing = 0;
        for part in parts {
            match part?.part.context("a part of the export is of an unknown kind")? {
                Part::Head(_) => bail!("the export has two heads"),
                Part::Run(run) => {
                    ensure!(missing == 0, "run {}: {missing} events are missing", replica.last_uid());
                    missing = run.sequence;
                    replica.runs.push(RecordedRun::of(run));
                }
                Part::Events(ReplicaEvents { run_uid, events }) => {
                    let run = replica.runs.last_mut().filter(|run| run.run_uid == run_uid);
                    let run = run.with_context(|| format!("events of run {run_uid} are out of place"))?;
                    for event in events {
                        ensure!(event.sequence == run.events.len() as u64 + 1, "run {run_uid}: event {} is out of place", event.sequence);
                        missing = missing.checked_sub(1).with_context(|| format!("run {run_uid} has more events than it says"))?;
                        run.events.push(event);
                    }
                }
            }
        }
        ensure!(missing == 0, "run {}: {missing} events are missing", replica.last_uid());
        ensure!(replica.runs.len() as u64 == runs_expected, "{} of {runs_expected} runs are there", replica.runs.len());
        Ok(replica)
    }

    /// The messages of an export with the same content.
    pub fn to_parts(&self) -> impl Iterator<Item = ExportReplicaResponse> + use<'_> {
        let Self { node, shard, term, index, digest, runs } = self;
        let head = ReplicaHead {
            node_id: *node,
            shard: *shard,
            term: *term,
            index: *index,
            digest: digest.clone(),
            runs: runs.len() as u64,
            ..ReplicaHead::default()
        };
        let runs = runs.iter().flat_map(|run| {
            let pages = run.events.chunks(EVENTS_MAX).map(|page| ReplicaEvents { run_uid: run.run_uid.clone(), events: page.to_vec() });
            std::iter::once(Part::Run(run.to_wire(*shard))).chain(pages.map(Part::Events))
        });
        std::iter::once(Part::Head(head)).chain(runs).map(|part| ExportReplicaResponse { part: Some(part) })
    }

    fn last_uid(&self) -> &str {
        self.runs.last().map_or("", |run| &run.run_uid)
    }
}

impl RecordedRun {
    /// A run without its events.
    pub fn of(run: Run) -> Self {
        Self {
            status: run.status().as_str_name().to_owned(),
            namespace: run.namespace,
            run_id: run.run_id,
            run_uid: run.run_uid,
            workflow: run.workflow,
            parent_step: run.parent.as_ref().map(|parent| parent.step.clone()).unwrap_or_default(),
            parent_uid: run.parent.map(|parent| parent.run_uid).unwrap_or_default(),
            events: Vec::new(),
        }
    }

    fn to_wire(&self, shard: u32) -> Run {
        let parent = RunParent { run_uid: self.parent_uid.clone(), step: self.parent_step.clone(), ..RunParent::default() };
        Run {
            namespace: self.namespace.clone(),
            run_id: self.run_id.clone(),
            run_uid: self.run_uid.clone(),
            workflow: self.workflow.clone(),
            status: RunStatus::from_str_name(&self.status).unwrap_or_default().into(),
            parent: (!self.parent_uid.is_empty()).then_some(parent),
            sequence: self.events.len() as u64,
            shard,
            ..Run::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica() -> Replica {
        let run = |uid: &str, events: u64| RecordedRun {
            parent_step: "pay".to_owned(),
            namespace: "default".to_owned(),
            run_id: format!("run-{uid}"),
            run_uid: uid.to_owned(),
            workflow: "w".to_owned(),
            parent_uid: "p".to_owned(),
            status: "RUN_STATUS_SUCCEEDED".to_owned(),
            events: (1..=events).map(|sequence| HistoryEvent { sequence, ..HistoryEvent::default() }).collect(),
        };
        Replica { node: 2, shard: 3, term: 4, index: 5, digest: "abc".to_owned(), runs: vec![run("a", 1), run("b", 1_201)] }
    }

    #[test]
    fn an_export_comes_back() {
        let replica = replica();
        assert_eq!(Replica::from_parts(replica.to_parts().map(Ok)).unwrap(), replica);
    }

    #[test]
    fn an_export_that_broke_off_anywhere_is_no_replica() {
        let parts: Vec<_> = replica().to_parts().collect();
        assert_eq!(parts.len(), 1 + 2 + 2 + 3 - 1);
        for length in 0..parts.len() {
            assert!(Replica::from_parts(parts[..length].iter().cloned().map(Ok)).is_err(), "{length} parts");
        }
        for left_out in 0..parts.len() {
            let rest = parts.iter().enumerate().filter(|(place, _)| *place != left_out).map(|(_, part)| Ok(part.clone()));
            assert!(Replica::from_parts(rest).is_err(), "without part {left_out}");
        }
    }
}
