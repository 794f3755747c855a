//! Reads the part of each log that was left out when the group was opened, see [`LogStore::read_older`].
//!
//! [`crate::store::trim`] needs the sizes of these entries, and an entry that is missing proves that the disk has lost
//! data. One task reads the logs of all groups, one after another and in small parts, so that heartbeats never
//! wait for it. [`Group::read_log`] reads a log at once.
//!
//! A replica that lacks an entry counts as failing, so that the cluster replaces it. The only voter of a group can't be
//! replaced. But its state includes these entries, so it purges them and goes on.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::task::yield_now;

use crate::{
    Error, Group,
    group::GroupInner,
    host::HostInner,
    store::{LogStore, StoreError},
    types::Raft,
};

/// Pause after each part.
const PAUSE: Duration = Duration::from_millis(10);

/// Pause before the next check whether a group was opened.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Reads the logs of all groups that are opened, until the host is dropped.
pub(crate) async fn run(host: Weak<HostInner>) {
    loop {
        let Some(groups) = host.upgrade().map(|host| host.groups()) else { return };
        let mut has_read = false;
        for group in &groups {
            has_read = read_or_stop(group).await;
            if has_read {
                break;
            }
        }
        // Nothing may keep a closed group, and thus the disk, during the pause.
        drop(groups);
        tokio::time::sleep(if has_read { PAUSE } else { LOOK_EVERY }).await;
    }
}

/// Reads a part of a log, and stops the group if an entry is missing. Returns false if there is nothing to read.
async fn read_or_stop(group: &Arc<GroupInner>) -> bool {
    let Some((raft, log)) = core(group) else { return false };
    let error = match read_part(group, &raft, &log).await {
        Ok(has_read) => return has_read,
        Err(error) => error,
    };
    tracing::error!(group = group.id(), replica = group.replica(), %error, "the log is damaged");
    // The supervisor opens the group again, and this task then finds the damage again. So the replica counts as
    // failing.
    *group.log.write() = None;
    quorus_tasks::short("core-shutdown", async move {
        let _ended = raft.shutdown().await;
    });
    false
}

/// The Raft core of a group, and its log. `None` while the core is stopped.
fn core(group: &GroupInner) -> Option<(Raft, LogStore)> {
    group.raft().zip(group.log.read().clone())
}

/// Reads a part of a log. Returns false if there is nothing to read. An entry that is missing is no error for the only
/// voter of a group.
async fn read_part(group: &GroupInner, raft: &Raft, log: &LogStore) -> Result<bool, StoreError> {
    let error = match log.read_older() {
        Ok(has_read) => return Ok(has_read),
        // The log of a group that is being deleted may be gone.
        Err(_) if group.stop.is_cancelled() => return Ok(false),
        Err(error) => error,
    };
    let me = group.replica();
    let is_only_voter = raft.with_raft_state(move |state| state.membership_state.effective().membership().voter_ids().eq([me])).await;
    if !is_only_voter.unwrap_or(false) {
        return Err(error);
    }
    if log.leave_out_older() {
        tracing::error!(
            group = group.id(),
            replica = me,
            %error,
            "the log is damaged, and no other replica can replace this one. It goes on, because its state includes all entries that are lost. \
             Check the disk, and make a backup"
        );
    }
    Ok(false)
}

impl Group {
    /// Reads the part of the log that was left out when the group was opened. For groups whose damaged replicas are not
    /// replaced: without this call, such a replica would be stopped and opened again for ever.
    ///
    /// # Errors
    /// If an entry is missing or can't be read, and this replica is not the only voter.
    pub async fn read_log(&self) -> Result<(), Error> {
        let group = self.inner();
        while !group.stop.is_cancelled() {
            let Some((raft, log)) = core(group) else {
                // The core is being opened again.
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            let has_read = read_part(group, &raft, &log).await.map_err(|error| error.of(group.id(), group.replica()))?;
            if !has_read {
                break;
            }
            yield_now().await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::EntryPayload;

    use super::*;
    use crate::{
        Index,
        disk::{Batch, Disk, Durability, MemoryDisk, Table},
        store::{
            codec,
            keys::{self, Meta},
        },
        testing::{GROUP, open},
        types::{Membership, RaftEntry, Record, ReplicaLocation, StoredMembership, Vote, log_id},
    };

    /// The last record. The cache keeps the last five.
    const LAST: Index = 12;

    /// A disk with the replica 10 of a group. Its log lacks an old entry, which the state includes.
    fn damaged(voters: &[u64]) -> Arc<dyn Disk> {
        let nodes: BTreeMap<u64, ReplicaLocation> =
            voters.iter().map(|replica| (*replica, ReplicaLocation { node: replica / 10 })).collect();
        let membership = Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap();
        let mut batch = Batch::new();
        let mut append = |index: Index, payload| {
            let entry = RaftEntry { log_id: log_id(1, index), payload };
            batch.put(Table::Log, keys::log(GROUP, index), codec::encode_entry(&entry));
        };
        append(0, EntryPayload::Membership(membership.clone()));
        for index in (1..=LAST).filter(|index| *index != 3) {
            append(index, EntryPayload::Normal(Record::new(1, &[0; 100 << 10])));
        }
        let applied = codec::encode_applied(Some(log_id(1, LAST)), &StoredMembership::new(Some(log_id(1, 0)), membership));
        batch.put(Table::Meta, keys::meta(GROUP, Meta::Applied), applied);
        batch.put(Table::Meta, keys::meta(GROUP, Meta::Replica), 10_u64.to_be_bytes().to_vec());
        batch.put(Table::Meta, keys::meta(GROUP, Meta::Vote), codec::encode_vote(&Vote::new_committed(1, 10)));
        let disk = MemoryDisk::new();
        disk.write(batch, Durability::Synced).unwrap();
        Arc::new(disk)
    }

    async fn until(condition: impl Fn() -> bool) {
        while !condition() {
            tokio::time::sleep(PAUSE).await;
        }
    }

    #[tokio::test]
    async fn a_replica_that_lacks_an_old_entry_counts_as_failing_and_is_reported_to_those_who_read_its_log() {
        let (host, group) = open(&damaged(&[10, 20, 30])).await;
        for _ in 0..2 {
            let error = group.read_log().await.unwrap_err();
            assert!(matches!(&error, Error::Corrupt { reason, .. } if reason.contains("hole")), "{error}");
            until(|| group.is_failing()).await;
        }
        host.shutdown().await;
    }

    #[tokio::test]
    async fn the_only_voter_purges_old_entries_if_one_is_missing_and_goes_on() {
        let disk = damaged(&[10]);
        for _ in 0..2 {
            let (host, group) = open(&disk).await;
            group.read_log().await.unwrap();
            let log = group.inner().log.read().clone().unwrap();
            until(|| log.is_measured()).await;
            assert!((4..=LAST).contains(&log.measure(|first, _| first)));
            let term = group.leadership().wait_for(|now| now.here).await.unwrap().term;
            group.propose(term, vec![1_u8].into()).await.unwrap();
            assert!(!group.is_failing());
            host.shutdown().await;
        }
    }
}
