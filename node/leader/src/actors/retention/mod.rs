//! Removes ended runs when their retention time is over, and counts dead letters for the metrics.
//!
//! The leader regularly looks for such runs in an index that is ordered by time. It exports the
//! history of each run to a file, if an export folder is configured, and proposes a small record
//! that removes the runs on every replica. A run stays if it has changed meanwhile, or if its
//! outbox is not empty. A run also stays if its export fails, which a metric counts. A child run
//! stays while it may be compensated, see [`children`].
//!
//! With each look, the leader also adds some runs to the search index, until that has all.

mod children;
mod turns;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use quorus_engine::Millis;
use quorus_node_base::{clock::Clock, observe::names};
use quorus_node_state::{
    replica::{BatchAnswer, RecordAnswer},
    store::{Coverage, RemovableRun, ShardStore, StoreError, Unindexed},
};
use quorus_proto::log;
use quorus_raft::ProposeError;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::{PlanCache, RunMessages, dead_letter, export::Exporter, scan::ScanStart};
use crate::mailboxes::LedShard;

/// How often a leader looks for runs whose retention time is over.
const LOOK: Duration = Duration::from_secs(1);
/// A group with more shards than this makes its pauses longer in proportion. So its shards together propose no more
/// records than this many do.
const SHARDS_AT_FULL_PACE: usize = 16;
/// The shortest pause between two counts of the dead letters.
const MEASURED_EVERY: Duration = Duration::from_secs(10);
/// With many dead letters, that pause is this long for each of them.
const MEASURE_PAUSE: Duration = Duration::from_millis(10);
/// Runs that one record removes: a few thousand keys, which take some milliseconds to write.
const REMOVED_AT_ONCE: usize = 100;
/// Runs that one look adds to the search index. All shards of a group together add 4,000 in a second.
const INDEXED_AT_ONCE: usize = 250;
/// Pause between two log records that remove runs, so that other work gets time in between.
const PAUSE: Duration = Duration::from_millis(20);
/// Pause after a failed export: a problem with the folder, such as a full disk, seldom ends within
/// a second.
const EXPORT_AGAIN: Duration = Duration::from_secs(10);

/// If many runs stay for that reason, the pause is this long for each of them, because each round reads them again.
const EXPORT_PAUSE: Duration = Duration::from_millis(10);
/// Exports that may fail for one namespace in one round. More failures mean that its folder has a problem, not a single run,
/// so the round skips its other runs.
const FAILURES_MAX: usize = 10;

/// How long ended runs are kept, and where their histories are exported to.
#[derive(Clone)]
pub struct Retention {
    /// Retention time of runs whose workflow definition sets none.
    pub default: Millis,
    /// Exports histories before their runs are removed; `None` if no folder is configured.
    pub export: Option<Arc<Exporter>>,
}

/// Why runs could not be removed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    /// The disk failed, or holds data that this version can't read.
    #[error("the runs can't be read")]
    Store(#[from] StoreError),
    /// The history can't be written to its file.
    #[error("the history can't be exported: {0}")]
    Export(#[from] std::io::Error),
    /// The record was refused, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl Retention {
    /// Exports the history of a run, if a folder is configured. Returns the part of a record that
    /// removes the run. If the run has changed since `run` was read, its sequence no longer matches, and it stays.
    pub async fn prepare(&self, store: &ShardStore, run: &RemovableRun) -> Result<log::PurgeRun, RemoveError> {
        let purge = run.removal();
        if let Some(exporter) = self.export.clone() {
            let (store, uid) = (store.clone(), run.uid);
            let written = match tokio::task::spawn_blocking(move || exporter.export(&store, uid)).await {
                Ok(Err(error)) if error.is_damage() => {
                    Err(std::io::Error::other("the run is damaged; if no node has a good copy, remove it while `export_dir` is not set"))
                }
                Ok(written) => written?,
                Err(error) => Err(std::io::Error::other(error)),
            };
            written.inspect_err(|_| metrics::counter!(names::EXPORT_FAILURES).increment(1))?;
        }
        Ok(purge)
    }

    /// Proposes to remove ended runs, and waits until this node has applied the record. Returns one
    /// answer for each run.
    pub async fn remove(&self, led: &LedShard, purges: Vec<log::PurgeRun>) -> Result<Vec<BatchAnswer>, RemoveError> {
        if purges.is_empty() {
            return Ok(Vec::new());
        }
        match led.propose(log::Record { purges, ..log::Record::default() }).await? {
            Some(RecordAnswer::Batches(answers)) => {
                let removed = answers.iter().filter(|answer| **answer == BatchAnswer::Applied).count();
                metrics::counter!(names::RUNS_PURGED).increment(removed as u64);
                Ok(answers)
            }
            Some(RecordAnswer::Epoch { .. }) | None => Err(ProposeError::OutcomeUnknown.into()),
        }
    }
}

/// The actor that removes ended runs of a shard.
pub(crate) struct Purger;

/// Tells the actor to look for runs whose retention time is over.
pub(crate) struct LookForExpired;

/// The state of the actor that removes ended runs.
pub(crate) struct PurgerState {
    pub led: LedShard,
    pub store: ShardStore,
    pub clock: Arc<dyn Clock>,
    pub retention: Retention,
    pub plans: PlanCache,
    pub messages: Arc<dyn RunMessages>,
    /// The time that is left until the dead letters are counted again.
    pub measure_in: Duration,
    /// Where the search for runs that the search index lacks goes on.
    pub unindexed_from: Option<Bytes>,
    pub(super) expired_from: ScanStart,
}

impl Drop for PurgerState {
    fn drop(&mut self) {
        // This node no longer leads the shard. The new leader reports its dead letters.
        dead_letter::set_metrics(self.led.shard, 0, Duration::ZERO);
    }
}

impl Actor for Purger {
    type Msg = LookForExpired;
    type State = PurgerState;
    type Arguments = PurgerState;

    async fn pre_start(&self, myself: ActorRef<LookForExpired>, with: PurgerState) -> Result<PurgerState, ActorProcessingErr> {
        // The shards of a group take turns.
        myself.send_after(LOOK * (1 + with.led.shard % with.slowdown()), || LookForExpired);
        Ok(with)
    }

    async fn handle(
        &self,
        myself: ActorRef<LookForExpired>,
        _look: LookForExpired,
        state: &mut PurgerState,
    ) -> Result<(), ActorProcessingErr> {
        let look = LOOK * state.slowdown();
        if state.measure_in.is_zero() {
            // The disk reports damage by itself. It must not keep this actor from removing the damaged run.
            let letters = match dead_letter::measure(&state.store, &state.plans, state.clock.now()) {
                Err(error) if error.is_damage() => 0,
                letters => letters?,
            };
            state.measure_in = MEASURED_EVERY.max(MEASURE_PAUSE * u32::try_from(letters).unwrap_or(u32::MAX));
        }
        match state.index().await {
            Err(RemoveError::Store(error)) if !error.is_damage() => return Err(error.into()),
            Err(error) => tracing::debug!(shard = state.led.shard, %error, "runs could not be indexed; the next look tries again"),
            Ok(()) => {}
        }
        let again = match state.purge().await {
            // Longer pauses would delay the search index.
            Ok(Purged { kept: 0, may_gather: true }) if state.unindexed_from.is_none() => {
                turns::pause(state.led.shard, state.clock.now(), look)
            }
            Ok(Purged { kept: 0, .. }) => look,
            Ok(Purged { kept, .. }) => EXPORT_AGAIN.max(EXPORT_PAUSE * u32::try_from(kept).unwrap_or(u32::MAX)),
            Err(RemoveError::Store(error)) if !error.is_damage() => return Err(error.into()),
            Err(error) => {
                tracing::debug!(shard = state.led.shard, %error, "expired runs could not be removed; the next look tries again");
                look
            }
        };
        state.measure_in = state.measure_in.saturating_sub(again);
        myself.send_after(again, || LookForExpired);
        Ok(())
    }
}

/// The result of one look for expired runs.
struct Purged {
    /// How many runs stay because their export failed.
    kept: usize,
    /// True if there were runs to remove, and all of them could have waited, see [`turns`].
    may_gather: bool,
}

impl PurgerState {
    /// The factor by which the pauses of this shard are longer, because its group has many shards.
    fn slowdown(&self) -> u32 {
        u32::try_from(self.led.group.shards().len().div_ceil(SHARDS_AT_FULL_PACE)).unwrap_or(1).max(1)
    }

    /// Adds the next runs to the search index, unless it has all.
    async fn index(&mut self) -> Result<(), RemoveError> {
        let coverage = self.store.search_coverage()?;
        if coverage == Coverage::AllRuns {
            return Ok(());
        }
        let record = |runs| log::Record { index_runs: Some(runs), ..log::Record::default() };
        if coverage == Coverage::NoRuns {
            // After this record, no run starts without the index. So the search below misses none.
            self.led.propose(record(log::IndexRuns::default())).await?;
        }
        let Unindexed { runs, next } = self.store.unindexed_runs(self.unindexed_from.clone(), INDEXED_AT_ONCE)?;
        for uid in &runs {
            // The record would stop a replica that can't read the head of one of its runs.
            self.store.run_summary(*uid)?;
        }
        if !runs.is_empty() || next.is_none() {
            let run_uids = runs.iter().map(|uid| Bytes::copy_from_slice(&uid.to_bytes())).collect();
            self.led.propose(record(log::IndexRuns { run_uids, is_last: next.is_none() })).await?;
        }
        if next.is_none() && (self.unindexed_from.is_some() || !runs.is_empty()) {
            tracing::info!(shard = self.led.shard, "the search index has all runs");
        }
        self.unindexed_from = next;
        Ok(())
    }

    /// Removes all runs whose retention time is over, in several records.
    async fn purge(&mut self) -> Result<Purged, RemoveError> {
        let (since, now) = (self.expired_from.next(), self.clock.now());
        let (mut after, mut latest_end) = (None, None);
        // For each namespace, the runs that stay because of failed exports.
        let mut kept: BTreeMap<String, usize> = BTreeMap::new();
        let namespace_of = |uid| self.store.info_without_input(uid).map(|info| info.map(|info| info.namespace).unwrap_or_default());
        loop {
            let page = self.store.expired_runs(since..=now, self.retention.default, after.as_ref(), REMOVED_AT_ONCE)?;
            let mut purges = Vec::with_capacity(page.runs.len());
            // A run stays as long as it has something to deliver. So don't propose to remove it.
            let runs = self.store.without_deliveries(page.runs.iter().map(|run| run.uid).collect())?;
            let needed = children::needed(&runs, &*self.messages).await;
            for run @ &RemovableRun { uid, ended_at, .. } in runs.iter().filter(|run| !needed.contains(&run.uid)) {
                latest_end = latest_end.max(ended_at);
                if !kept.is_empty()
                    && let Some(count) = kept.get_mut(&namespace_of(uid)?).filter(|count| **count >= FAILURES_MAX)
                {
                    *count += 1;
                    continue;
                }
                match self.retention.prepare(&self.store, run).await {
                    Ok(purge) => purges.push(purge),
                    Err(RemoveError::Export(error)) => {
                        *kept.entry(namespace_of(uid)?).or_default() += 1;
                        tracing::error!(shard = self.led.shard, %uid, %error, "an expired run is kept, since its history can't be exported");
                    }
                    Err(error) => return Err(error),
                }
            }
            self.retention.remove(&self.led, purges).await?;
            let Some(last) = page.runs.into_iter().next_back().filter(|_| page.more) else {
                // Other runs may have to stay for months, so they are left to the rare scans of the whole index.
                if kept.is_empty() {
                    self.expired_from.empty_before(now);
                }
                return Ok(Purged { kept: kept.values().sum(), may_gather: latest_end.is_some_and(|end| turns::could_wait(end, now)) });
            };
            // The next page begins after this run, so runs that could not be removed are not read
            // again.
            after = Some(last);
            tokio::time::sleep(PAUSE * self.slowdown()).await;
        }
    }
}
