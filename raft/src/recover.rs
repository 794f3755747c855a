//! Lets one replica of a group go on alone after the others were lost for ever.
//!
//! Everything here works on the disk of a process that is stopped. [`stored`] says what a replica has, so
//! that the caller can compare the replicas that are left, and choose the one with the latest log.
//! [`lead_alone`] then appends a membership to that log, in which the replica is the only voter. A
//! replica uses the last membership in its log, committed or not. So at its next start it elects
//! itself, and commits everything that is in its log.
//!
//! Invariant: the replica keeps its id, its entries and its state, and its term only rises.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{ControlFlow, Range},
};

use bytes::Bytes;
use openraft::EntryPayload;

use crate::{
    Entry, Error, GroupId, Index, NodeId, ReplicaId, ShardId, Term, applied_state,
    disk::{Batch, Disk, Order, Table, View},
    log_holds_state,
    store::{
        codec::{self, Malformed},
        finish_installation,
        keys::{self, Meta},
        shards::Shards,
    },
    stored_shards,
    types::{LogId, Membership, RaftEntry, ReplicaLocation, StoredMembership, Vote, log_id},
};

/// What the disk of a stopped process has of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredReplica {
    /// Id of the replica.
    pub replica: ReplicaId,
    /// The term in which the replica last voted or followed; 0 if it never did.
    pub term: Term,
    /// Term and index of the last entry; `None` if the replica has no data yet.
    pub last: Option<(Term, Index)>,
    /// Index of the last applied entry; `None` if none was applied.
    pub applied: Option<Index>,
    /// The voters according to the last membership in the log. During a change there are two sets, and
    /// a leader needs a majority of each.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// The node of each replica in that membership.
    pub nodes: BTreeMap<ReplicaId, NodeId>,
    /// True if the replica has applied another entry than its leader had. Such a replica does not stand
    /// for election.
    pub differs: bool,
    /// The shards that the state has.
    pub shards: Range<ShardId>,
    /// The first shards of the new groups of splits that are in the log, and not applied yet.
    pub splits: BTreeSet<ShardId>,
}

/// What is on the disk, in the types of openraft.
struct Found {
    replica: ReplicaId,
    vote: Option<Vote>,
    last: Option<LogId>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// False if the log has to go on after the state, because it lacks the last applied entry.
    log_holds_state: bool,
}

/// What is stored of the replica of a group; `None` if there is none. If the installation of a
/// snapshot was interrupted, it is finished first, as at each start.
///
/// # Errors
/// If the disk fails, or the stored data are damaged.
pub fn stored(disk: &dyn Disk, group: GroupId) -> Result<Option<StoredReplica>, Error> {
    if matches!(applied_state(&*disk.view(), group), Err(Error::Installing { .. })) {
        finish_installation(group, disk).map_err(|error| error.of(group, 0))?;
    }
    let view = disk.view();
    let Some(found) = find(&*view, group)? else { return Ok(None) };
    let differs = view.get(Table::Meta, &keys::meta(group, Meta::Differs)).map_err(|source| Error::Disk { group, source })?;
    let (membership, mut splits) = (found.membership.membership(), BTreeSet::new());
    if found.log_holds_state {
        visit_log(&*view, group, &mut |entry| {
            if found.applied.is_some_and(|applied| entry.log_id.index <= applied.index) {
                return ControlFlow::Break(());
            }
            if let EntryPayload::Normal(record) = entry.payload {
                splits.extend(record.splits_at());
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(Some(StoredReplica {
        replica: found.replica,
        term: found.vote.map_or(0, |vote| vote.leader_id.term),
        last: found.last.map(|last| (last.leader_id.term, last.index)),
        applied: found.applied.map(|applied| applied.index),
        voters: membership.get_joint_config().clone(),
        nodes: membership.nodes().map(|(replica, location)| (*replica, location.node)).collect(),
        differs: differs.is_some(),
        shards: stored_shards(&*view, group).map_err(|source| Error::Disk { group, source })?,
        splits,
    }))
}

fn find(view: &dyn View, group: GroupId) -> Result<Option<Found>, Error> {
    let Some(state) = applied_state(view, group)? else { return Ok(None) };
    let corrupt = |error: Malformed| Error::Corrupt { group, replica: state.replica, reason: error.to_string() };
    let vote = view.get(Table::Meta, &keys::meta(group, Meta::Vote)).map_err(|source| Error::Disk { group, source })?;
    let vote = vote.map(|vote| codec::decode_vote(&vote)).transpose().map_err(corrupt)?;
    let (applied, mut membership) = if state.derived.is_empty() {
        (None, StoredMembership::default())
    } else {
        codec::decode_applied(&state.derived).map_err(corrupt)?
    };
    let log_holds_state = log_holds_state(view, group)?;
    let mut last = None;
    if log_holds_state {
        visit_log(view, group, &mut |entry| {
            if applied.is_some_and(|applied| entry.log_id.index <= applied.index) {
                return ControlFlow::Break(());
            }
            last = last.or(Some(entry.log_id));
            match entry.payload {
                EntryPayload::Membership(latest) => {
                    membership = StoredMembership::new(Some(entry.log_id), latest);
                    ControlFlow::Break(())
                }
                EntryPayload::Blank | EntryPayload::Normal(_) => ControlFlow::Continue(()),
            }
        })?;
    }
    Ok(Some(Found { replica: state.replica, vote, last: last.or(applied), applied, membership, log_holds_state }))
}

/// Visits the entries of a log, the last one first.
fn visit_log(view: &dyn View, group: GroupId, visit: &mut dyn FnMut(RaftEntry) -> ControlFlow<()>) -> Result<(), Error> {
    let mut damaged = false;
    let (from, to) = (keys::log(group, 0), keys::log(group, Index::MAX));
    let scanned = view.scan(Table::Log, &from, &to, Order::Reverse, &mut |key, value| {
        let entry = keys::log_index(key).and_then(|index| codec::decode_entry(index, Bytes::copy_from_slice(value)).ok());
        let Some(entry) = entry else {
            damaged = true;
            return ControlFlow::Break(());
        };
        visit(entry)
    });
    scanned.map_err(|source| Error::Disk { group, source })?;
    if damaged { Err(Error::Corrupt { group, replica: 0, reason: "an entry of the log can't be read".to_owned() }) } else { Ok(()) }
}

/// Visits the records that are in the log of a stored replica, the last one first. Some of them may not
/// be committed. Older ones may have been purged.
///
/// # Errors
/// If the disk fails, or the stored data are damaged.
pub fn visit_records(disk: &dyn Disk, group: GroupId, visit: &mut dyn FnMut(Entry) -> ControlFlow<()>) -> Result<(), Error> {
    let view = disk.view();
    if !log_holds_state(&*view, group)? {
        return Ok(());
    }
    visit_log(&*view, group, &mut |entry| match entry.payload {
        EntryPayload::Normal(record) if record.splits_at().is_none() => {
            visit(Entry { index: entry.log_id.index, term: entry.log_id.leader_id.term, record: record.record() })
        }
        EntryPayload::Normal(_) | EntryPayload::Blank | EntryPayload::Membership(_) => ControlFlow::Continue(()),
    })
}

/// Adds to a batch what makes the stored replica of a group its only voter. `node` is the node of the
/// replica. `term` must be higher than each term that a replica of the group knows: then no other
/// replica can have an entry with the same term and index.
///
/// # Errors
/// If there is no replica, if it knows of a later term, or if the disk fails.
pub fn lead_alone(disk: &dyn Disk, group: GroupId, node: NodeId, term: Term, batch: &mut Batch) -> Result<(), Error> {
    let refused = |reason: &str| Error::Config { group, reason: reason.to_owned() };
    let found = find(&*disk.view(), group)?.ok_or_else(|| refused("no replica is stored here"))?;
    let known = found.vote.map_or(0, |vote| vote.leader_id.term).max(found.last.map_or(0, |last| last.leader_id.term));
    if term <= known {
        return Err(refused("the replica knows of a later term"));
    }
    if let Some(applied) = found.applied.filter(|_| !found.log_holds_state) {
        // Without a log that leads to the state, the next start would drop the whole log, including the entry
        // that is added below. So purge the log up to the applied entry now.
        batch.delete_range(Table::Log, keys::log(group, 0), keys::log(group, Index::MAX));
        batch.put(Table::Meta, keys::meta(group, Meta::Purged), codec::encode_log_id(applied));
    }
    let replica = found.replica;
    let nodes = BTreeMap::from([(replica, ReplicaLocation { node })]);
    let membership = Membership::new(vec![BTreeSet::from([replica])], nodes).map_err(|error| refused(&error.to_string()))?;
    let index = found.last.map_or(0, |last| last.index + 1);
    let entry = RaftEntry { log_id: log_id(term, index), payload: EntryPayload::Membership(membership) };
    batch.put(Table::Log, keys::log(group, index), codec::encode_entry(&entry));
    // A log never has an entry of a later term than the vote.
    batch.put(Table::Meta, keys::meta(group, Meta::Vote), codec::encode_vote(&Vote::new_committed(term, replica)));
    batch.delete(Table::Meta, keys::meta(group, Meta::Differs));
    Ok(())
}

/// Adds to a batch what takes the shards from `end` on away from the stored replica of a group, with their rows. This is for
/// a replica that has missed a split, if other replicas have later data of these shards. The batch must be synced.
///
/// # Errors
/// If the disk fails.
pub fn give_up_shards(disk: &dyn Disk, group: GroupId, end: ShardId, batch: &mut Batch) -> Result<(), Error> {
    let stored = Shards::read(&*disk.view(), group).map_err(|source| Error::Disk { group, source })?;
    if group < end && end < stored.end {
        Shards { end, ..stored }.write(group, batch);
        batch.delete_range(Table::State, keys::state(end), keys::state(stored.end));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
