//! Splits a group in place: its later shards become a new group, and no row moves.
//!
//! 1. The leader stops to lead these shards, and proposes the split as an entry of its log.
//! 2. Each replica that applies the entry flushes its state. Then one logged batch lowers its own end, and stores a replica of
//!    the new group: with the same id, the same members, and a log that begins after the entry.
//! 3. The node opens that replica ([`crate::Host::split_off`]). The new group elects a leader.
//!
//! A replica that misses the entry gets a snapshot without these shards, and deletes their rows. Its node then opens an empty
//! replica of the new group, which gets a snapshot, too.
//!
//! Invariants:
//! - A replica whose log has the split applies it before it installs a later snapshot ([`apply_if_logged`]). So a majority
//!   has the state of the new group, although that group has not committed anything yet.
//! - The caller changes no members of the two groups and splits neither of them, until the new one has committed an entry.
//! - The terms of the new group are later than the term of the split.

use std::{ops::Range, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    Error, Group, GroupId, Index, ProposeError, ReadError, ReplicaId, ShardId, Term,
    disk::{Batch, Disk, DiskError, Table},
    group::GroupInner,
    store::{
        codec,
        keys::{self, Meta},
        shards::Shards,
    },
    types::{AppendRequest, LogId, Raft, Record, StoredMembership, Vote},
};

/// The replica that the first vote of a new group names. No replica has this id.
const NOBODY: ReplicaId = 0;

/// How long a read waits until this node has opened the group that got its shard.
const OPENS_WITHIN: Duration = Duration::from_secs(1);
/// Pause between two checks whether it has.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// The shards of an open replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupShards {
    /// The shards that its state has.
    pub stored: Range<ShardId>,
    /// The shards that it may lead. They are fewer than `stored` once it has proposed a split.
    pub led: Range<ShardId>,
}

/// The split that has made a group. The indexes of the group's log go on from those of its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The group that was split.
    pub parent: GroupId,
    /// The index of the split in the log of the parent.
    pub index: Index,
    /// The number after that of the last shard that the new group got.
    pub end: ShardId,
}

impl Origin {
    fn encode(self) -> Vec<u8> {
        [&self.parent.to_be_bytes()[..], &self.index.to_be_bytes(), &self.end.to_be_bytes()].concat()
    }

    fn decode(stored: &[u8]) -> Option<Self> {
        let (parent, rest) = stored.split_first_chunk()?;
        let (index, end) = rest.split_first_chunk()?;
        Some(Self {
            parent: GroupId::from_be_bytes(*parent),
            index: Index::from_be_bytes(*index),
            end: ShardId::from_be_bytes(end.try_into().ok()?),
        })
    }
}

impl Group {
    /// The shards that the state of this replica has.
    pub fn shards(&self) -> Range<ShardId> {
        self.inner().state().shards().borrow().stored.clone()
    }

    /// The split that has made this replica. `None` if it was made in another way.
    ///
    /// # Errors
    /// If the disk can't be read.
    pub fn origin(&self) -> Result<Option<Origin>, Error> {
        let group = self.id();
        let stored = self.inner().host().disk().get(Table::Meta, &keys::meta(group, Meta::Origin));
        Ok(stored.map_err(|source| Error::Disk { group, source })?.and_then(|stored| Origin::decode(&stored)))
    }

    /// Watches the shards of this replica.
    pub fn watch_shards(&self) -> watch::Receiver<GroupShards> {
        self.inner().state().shards().subscribe()
    }

    /// False if the shard belongs to another group, or is about to. Then this replica must not act as its leader.
    pub fn may_lead(&self, shard: ShardId) -> bool {
        self.inner().state().shards().borrow().led.contains(&shard)
    }

    /// Gives the shards from `at` on to a new group with this number. Returns when this replica has applied that.
    ///
    /// This replica never leads these shards again, even if the call fails. So some leader has to repeat it until it
    /// succeeds. A repetition changes nothing.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn split(&self, term: Term, at: ShardId) -> Result<(), ProposeError> {
        if at > self.id() {
            self.inner().state().shards().send_modify(|shards| shards.led.end = shards.led.end.min(at));
        }
        self.queue(term, Record::split(term, at)).await?.applied().await.map(drop)
    }

    /// The group that has the shard of this handle now, if a split gave it away and this node has opened the new group. See
    /// [`crate::Host::group_of`].
    pub fn successor(&self) -> Option<Self> {
        let (shard, host) = self.followed().filter(|_| self.has_lost_shard())?;
        host.upgrade()?.group_of(*shard).filter(|group| !group.has_lost_shard())
    }

    /// True if this handle follows a shard that its replica does not have any more.
    pub(crate) fn has_lost_shard(&self) -> bool {
        self.followed().is_some_and(|(shard, _)| !self.shards().contains(shard))
    }

    /// Waits a moment for [`Self::successor`].
    pub(crate) async fn await_successor(&self) -> Result<Self, ReadError> {
        let found = async {
            loop {
                if let Some(group) = self.successor() {
                    return group;
                }
                sleep(LOOK_AGAIN).await;
            }
        };
        timeout(OPENS_WITHIN, found).await.map_err(|_| ReadError::Stopped)
    }
}

/// Adds to a batch what the entry `split` changes for a replica with these shards: its end, and the replica of the group `at`.
pub(crate) fn divide(
    disk: &dyn Disk,
    shards: Range<ShardId>,
    at: GroupId,
    split: LogId,
    members: &StoredMembership,
    batch: &mut Batch,
) -> Result<(), DiskError> {
    Shards { end: at, split: Some(split) }.write(shards.start, batch);
    Shards { end: shards.end, split: None }.write(at, batch);
    batch.put(Table::Meta, keys::meta(at, Meta::Origin), Origin { parent: shards.start, index: split.index, end: shards.end }.encode());
    // If the rows differ from those of the leader, the new replica must not lead either.
    for inherited in [Meta::Replica, Meta::Differs] {
        if let Some(value) = disk.get(Table::Meta, &keys::meta(shards.start, inherited))? {
            batch.put(Table::Meta, keys::meta(at, inherited), value);
        }
    }
    let members = StoredMembership::new(Some(split), members.membership().clone());
    batch.put(Table::Meta, keys::meta(at, Meta::Applied), codec::encode_applied(Some(split), &members));
    batch.put(Table::Meta, keys::meta(at, Meta::Purged), codec::encode_log_id(split));
    batch.put(Table::Meta, keys::meta(at, Meta::Vote), codec::encode_vote(&Vote::new(split.leader_id.term, NOBODY)));
    Ok(())
}

/// True if this is the vote that [`divide`] has written: the replica has neither voted nor followed a leader.
pub(crate) fn is_first_vote(vote: &Vote) -> bool {
    vote.leader_id.term > 0 && vote.leader_id.voted_for == NOBODY
}

/// Applies the log up to a committed split, if the log has that entry. `vote` is that of the leader, which has sent a snapshot
/// from after the split.
///
/// # Errors
/// If the entry is there, and was not applied in time. Then the snapshot must not be installed.
pub(crate) async fn apply_if_logged(group: &Arc<GroupInner>, raft: &Raft, vote: Vote, split: LogId) -> Result<(), String> {
    // The leader could have sent this heartbeat itself.
    let heartbeat = AppendRequest { vote, prev_log_id: Some(split), entries: Vec::new(), leader_commit: Some(split) };
    match raft.append_entries(heartbeat).await.map_err(|error| error.to_string())? {
        Err(_) => Ok(()),
        Ok(_) => {
            let (handle, patience) = (Group::new(Arc::clone(group)), group.host().options().snapshot_timeout);
            let applied = timeout(patience, handle.wait_applied(split.index)).await;
            applied.map_err(|_| "the split before the snapshot is not applied yet".to_owned())?.map_err(|error| error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        GroupConfig,
        disk::{Durability, MemoryDisk},
        testing::{GROUP, Records, host, only_voter},
    };

    #[tokio::test]
    async fn a_replica_that_differs_from_its_leader_makes_one_that_differs_too() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let host = host(&disk);
        let old = host.open(GroupConfig { shard_count: 2, ..only_voter() }, Box::new(Records)).await.unwrap();
        let term = old.leadership().wait_for(|leadership| leadership.here).await.unwrap().term;
        let mut batch = Batch::new();
        batch.put(Table::Meta, keys::meta(GROUP, Meta::Differs), 1_u64.to_be_bytes().to_vec());
        disk.write(batch, Durability::Synced).unwrap();
        old.split(term, GROUP + 1).await.unwrap();
        let new = host.open(GroupConfig { group: GROUP + 1, ..only_voter() }, Box::new(Records)).await.unwrap();
        assert_eq!(new.differs_at(), Some(1));
        host.shutdown().await;
    }
}
