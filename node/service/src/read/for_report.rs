//! What a list of runs has in addition if it is for a report: the counts of each run, and which runs were removed.
//!
//! Counts come from the histories at the time of the request. So runs store nothing for them, and runs of older versions
//! have them, too.

use std::collections::BTreeMap;

use quorus_engine::RunUid;
use quorus_node_request::wire::{errors, from_proto, history_event, to_proto};
use quorus_node_state::{
    query::RunFilter,
    store::{RemovedRuns, ShardStore},
};
use quorus_proto::v1;
use quorus_text::EventCounter;
use tonic::Status;

/// Events that are read at once, and their bytes. Other tasks of the thread run in between.
const EVENTS_AT_ONCE: usize = 1_000;
const BYTES_AT_ONCE: usize = 4 * 1024 * 1024;

/// A page ends with the run at which this many events were read for it.
pub(super) const EVENTS_OF_PAGE: u64 = 100_000;

/// Counts the events of a run up to the sequence `last`.
pub(super) async fn counts(store: &ShardStore, uid: RunUid, last: u64) -> Result<v1::RunCounts, Status> {
    let mut counter = EventCounter::default();
    let mut next = 1;
    while next <= last {
        let events = store.history_within(uid, next, EVENTS_AT_ONCE, BYTES_AT_ONCE).map_err(|error| errors::internal(&error))?;
        // There are no events if the run was removed meanwhile.
        let Some((read, _)) = events.last() else { break };
        next = read + 1;
        for (sequence, event) in events.iter().filter(|(sequence, _)| *sequence <= last) {
            counter.add(&history_event::event(*sequence, event));
        }
        tokio::task::yield_now().await;
    }
    Ok(counter.counts)
}

/// The removed runs of several shards, by workflow.
#[derive(Default)]
pub(super) struct Removed(BTreeMap<String, RemovedRuns>);

impl Removed {
    pub(super) fn add_shard(&mut self, store: &ShardStore, filter: &RunFilter) -> Result<(), Status> {
        for (workflow, runs) in store.removed_runs(filter).map_err(|error| errors::internal(&error))? {
            self.add(workflow, runs);
        }
        Ok(())
    }

    /// Adds what another node has answered.
    pub(super) fn add_answer(&mut self, removed: Vec<v1::RemovedRuns>) {
        for v1::RemovedRuns { workflow, first_started_at, last_started_at } in removed {
            let [first, last] = [first_started_at, last_started_at].map(|time| from_proto::time(&time.unwrap_or_default()));
            self.add(workflow, RemovedRuns { first, last });
        }
    }

    fn add(&mut self, workflow: String, runs: RemovedRuns) {
        self.0.entry(workflow).and_modify(|known| *known = known.with(runs)).or_insert(runs);
    }

    pub(super) fn into_proto(self) -> Vec<v1::RemovedRuns> {
        let wire = |(workflow, runs): (String, RemovedRuns)| v1::RemovedRuns {
            workflow,
            first_started_at: Some(to_proto::time(runs.first)),
            last_started_at: Some(to_proto::time(runs.last)),
        };
        self.0.into_iter().map(wire).collect()
    }
}
