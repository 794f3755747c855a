//! The proposer of a group: puts the decisions of many runs, of all its shards, into one record, and appends record
//! after record to the Raft log.
//!
//! There is no timer that waits for a fuller record. While [`RECORDS_MAX`] records are being
//! replicated, new decisions queue up and form the next record.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use quorus_node_base::{observe::handles::RECORD_BATCHES, tasks::Vital};
use quorus_node_state::{
    replica::{BatchAnswer, RecordAnswer},
    system::SystemStore,
};
use quorus_proto::log;
use quorus_raft::{Group, ProposeError, ShardId};
use quorus_tasks::Tasks;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Maximum number of records that are replicated at a time. While one record is synced to disk, the
/// next one is sent. More of them would make records smaller, not faster, and every record costs
/// each replica about the same: a limit of 4 gives a tenth fewer steps per second than 2, with 1,024
/// runs on two cores.
const RECORDS_MAX: usize = 2;
/// Maximum number of proposals that are taken from the queue at a time, and so of those in one
/// record.
const BATCHES_MAX: usize = 512;
/// A record takes no further proposal once its events and their values have this many bytes.
const BYTES_MAX: usize = 1024 * 1024;

/// Decisions that one run actor made in one turn: either all of them are applied, or the run actor
/// decides again.
pub(crate) struct Proposal {
    /// The decisions in their order. Usually one; two when a start replaces a run.
    pub batches: Vec<log::RunBatch>,
    /// The workflow definition to store, if the shard may not have it yet.
    pub definition: Option<log::StoredDefinition>,
    /// True if one of the decisions ends its run.
    pub ends_run: bool,
    /// Receives true if all batches of the proposal were applied, and false if one was stale.
    pub done: oneshot::Sender<Result<bool, ProposeError>>,
}

/// Sends decisions to the proposer of a group. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    first_shard: ShardId,
    proposals: mpsc::UnboundedSender<Proposal>,
}

impl Proposer {
    /// Starts the proposer of a leadership. It ends when the last handle is dropped.
    pub(crate) fn start(group: Group, term: u64, system: SystemStore, tasks: &Tasks) -> Self {
        let (proposals, receiver) = mpsc::unbounded_channel();
        let first_shard = group.id();
        let done = CancellationToken::new();
        tasks.vital_graceful(Vital::Proposer, &done, run(group, term, system, receiver, done.clone()));
        Self { first_shard, proposals }
    }

    /// Proposes decisions, and waits until this node has applied them. `ends_run` says whether one of
    /// them ends its run. Returns false if one was stale.
    pub(crate) async fn propose(
        &self,
        shard: ShardId,
        mut batches: Vec<log::RunBatch>,
        definition: Option<log::StoredDefinition>,
        ends_run: bool,
    ) -> Result<bool, ProposeError> {
        let shard_offset = shard - self.first_shard;
        batches.iter_mut().for_each(|batch| batch.shard_offset = shard_offset);
        let definition = definition.map(|definition| log::StoredDefinition { shard_offset, ..definition });
        let (done, answer) = oneshot::channel();
        // This channel is unbounded but stays short: each run actor has at most one proposal under
        // way.
        self.proposals.send(Proposal { batches, definition, ends_run, done }).map_err(|_| ProposeError::Stopped)?;
        answer.await.unwrap_or(Err(ProposeError::OutcomeUnknown))
    }
}

async fn run(group: Group, term: u64, system: SystemStore, mut proposals: mpsc::UnboundedReceiver<Proposal>, done: CancellationToken) {
    let mut in_flight = FuturesUnordered::new();
    let mut waiting = Vec::new();
    let mut marks = system.marks().subscribe();
    if system.marks().current() > 0 {
        // The record that opened the epoch may have an older backup mark than the current one, so write a record with
        // the current mark.
        marks.mark_changed();
    }
    loop {
        tokio::select! {
            biased;
            Some(()) = in_flight.next(), if !in_flight.is_empty() => {}
            received = proposals.recv_many(&mut waiting, BATCHES_MAX), if in_flight.len() < RECORDS_MAX => {
                if received == 0 {
                    done.cancel();
                    break;
                }
                // A closed channel means that the run actor was killed together with its
                // leadership. Its decision must not enter the log after a newer epoch, so it is
                // dropped.
                let mut rest = waiting.drain(..).filter(|proposal| !proposal.done.is_closed()).peekable();
                while rest.peek().is_some() {
                    let applied = send(&group, term, &system, next_record(&mut rest)).await;
                    in_flight.push(applied);
                }
            }
            // A group without decisions also needs a record with each new backup mark. Otherwise the cluster could not
            // be restored to the mark.
            Ok(()) = marks.changed(), if in_flight.len() < RECORDS_MAX => {
                if system.marks().current() > 0 {
                    let applied = send(&group, term, &system, Vec::new()).await;
                    in_flight.push(applied);
                }
            }
        }
    }
    while in_flight.next().await.is_some() {}
}

/// Takes proposals until the record has [`BYTES_MAX`] bytes of events.
fn next_record(rest: &mut impl Iterator<Item = Proposal>) -> Vec<Proposal> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    for proposal in rest {
        bytes += proposal.batches.iter().flat_map(|batch| batch.events.iter().chain(&batch.values)).map(Bytes::len).sum::<usize>();
        taken.push(proposal);
        if bytes >= BYTES_MAX {
            break;
        }
    }
    taken
}

/// Appends a record to the log. The returned future completes when this node has applied it.
async fn send(group: &Group, term: u64, system: &SystemStore, proposals: Vec<Proposal>) -> impl Future<Output = ()> + use<> {
    let mut record = log::Record { term, ..log::Record::default() };
    let mut digests = BTreeSet::new();
    let mut waiters = Vec::with_capacity(proposals.len());
    let ends_run = proposals.iter().any(|proposal| proposal.ends_run);
    for proposal in proposals {
        waiters.push((proposal.batches.len(), proposal.done));
        record.batches.extend(proposal.batches);
        record
            .definitions
            .extend(proposal.definition.filter(|definition| digests.insert((definition.shard_offset, definition.digest.clone()))));
    }
    if !record.batches.is_empty() {
        RECORD_BATCHES.record(record.batches.len() as f64);
    }
    let record = system.encode_record(record);
    // Only watchers wait for changes on other nodes. Most of them wait for the end of a run. While others are
    // there, their replica awaits every commit.
    let pending = if ends_run { group.propose_pipelined(term, record).await } else { group.propose_unawaited(term, record).await };
    async move {
        let applied = match pending {
            // The channels of killed run actors are closed: see `run`.
            Ok(pending) => pending.applied_while(|| waiters.iter().all(|(_, done)| !done.is_closed())).await,
            Err(error) => Err(error),
        };
        let answer = match applied.map(|proposed| RecordAnswer::decode(&proposed.answer)) {
            Ok(Some(RecordAnswer::Batches(answers))) => Ok(answers),
            Ok(Some(RecordAnswer::Epoch { .. }) | None) => Err(ProposeError::OutcomeUnknown),
            Err(error) => Err(error),
        };
        let mut place = 0;
        for (batches, done) in waiters {
            let result = match &answer {
                Ok(answers) => answers.get(place..place + batches).ok_or(ProposeError::OutcomeUnknown).and_then(all_applied),
                Err(error) => Err(error.clone()),
            };
            place += batches;
            // If the run actor was killed meanwhile, nothing receives the result of its proposal.
            done.send(result).ok();
        }
    }
}

/// Returns true if all batches of a proposal were applied, and false if the run actor has to decide
/// them again.
fn all_applied(answers: &[BatchAnswer]) -> Result<bool, ProposeError> {
    if answers.contains(&BatchAnswer::StaleTerm) {
        return Err(ProposeError::NotLeader { leader: None });
    }
    if answers.contains(&BatchAnswer::Malformed) {
        tracing::error!("this replica refused a decision as malformed: this is a bug of this version");
    }
    Ok(answers.iter().all(|answer| *answer == BatchAnswer::Applied))
}
