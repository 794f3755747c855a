//! Tracks the groups that this node can't lead although it has a replica.
//!
//! A leader that can't read its replica reports it here, and gives its leadership away
//! (`supervisor`). If any other read meets damaged data, all replicas are read to find those that have it. The other nodes learn of this from the answers to their probes. They
//! don't give the leadership back ([`crate::balance`]) until this node has read all of the replica
//! again. The same applies to a replica whose group stops again and again, until it has run for a
//! while without stopping. A replica that stays in this state is damaged, and is replaced
//! ([`crate::members`]). While the node's disk is almost full or slow, the node should lead
//! no shard at all. The same holds while it does not get the changes of group 0.
//!
//! Nothing of this is stored: after a restart, a replica counts as readable until a read fails.
//!
//! Invariant: a replica that could not be read leads again only after all of it was read, or if no other node
//! can lead the shard.

use std::{
    collections::BTreeMap,
    ops::{ControlFlow, Range},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorus_node_base::{observe::Check, tasks::Restartable};
use quorus_node_request::routing::RunKey;
use quorus_node_state::{
    store::{ShardStore, StoreError},
    system::SYSTEM_GROUP,
};
use quorus_proto::peer::{DataCondition, FailingCopy};
use quorus_raft::{
    Group, GroupId, ShardId,
    disk::{Disk, DiskError, Order, Table},
    stored_shards,
};
use quorus_tasks::Tasks;
use quorus_text::shard_names;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// Pause between two checks for changes.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Pause before an unreadable replica is read again. It doubles after each failure, up to the
/// maximum.
const PROOF_AFTER: Duration = Duration::from_secs(5);
const PROOF_AFTER_MAX: Duration = Duration::from_secs(600);
/// A replica counts as damaged once the pause has become this long. By then, two further attempts to read it have
/// failed. A single read can fail for a temporary reason.
const DAMAGED_PAUSE: Duration = Duration::from_secs(20);
/// A replica is damaged if its group has stopped again and again for this long.
const DAMAGED_AFTER: Duration = Duration::from_secs(60);
/// After this many rows, other tasks may run.
const ROWS_AT_ONCE: usize = 1000;
/// The damaged runs of an unreadable replica are logged again after this time.
const NAME_AGAIN: Duration = Duration::from_secs(3600);
/// Pause between two reads of the search for them.
const NAME_PAUSE: Duration = Duration::from_millis(10);

/// The groups that this node can't lead. Cheap to clone.
#[derive(Clone, Default)]
pub struct Fitness {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    groups: BTreeMap<GroupId, Group>,
    unreadable: BTreeMap<GroupId, Unreadable>,
    /// Since when groups have stopped again and again.
    failing: BTreeMap<GroupId, Instant>,
    /// The revision of group 0 at which this node has stopped, although a shard needs a later one.
    outdated_at: Option<u64>,
    disk: DiskCondition,
    /// See [`crate::upkeep`].
    data: DataCondition,
}

/// How well the disk of a node works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCondition {
    /// Its free bytes, if they are known.
    pub free_bytes: Option<u64>,
    /// True if the node starts no runs for lack of room.
    pub is_low: bool,
    /// How long the disk has let the node wait lately.
    pub delay: Duration,
    /// True if a call has not returned for a second or longer.
    pub hangs: bool,
    /// True if the node should lead nothing: the disk is almost full, or was much slower than another one lately.
    pub is_unfit: bool,
}

impl DiskCondition {
    /// People are told of a delay from this one on.
    const TOLD_FROM: Duration = Duration::from_millis(50);

    /// Says that the disk is slow or hangs, if it is or does.
    pub fn slowness(&self) -> Option<String> {
        match self.delay {
            delay if self.hangs => Some(format!("the disk hangs: a call has not returned for {} s", delay.as_secs())),
            delay if delay >= Self::TOLD_FROM => Some(format!("the disk is slow: its calls take {} ms", delay.as_millis())),
            _ => None,
        }
    }
}

/// A replica that could not be read.
#[derive(Clone)]
struct Unreadable {
    why: String,
    /// The run that could not be read; `None` if another part of the replica could not be read.
    run: Option<RunKey>,
    pause: Duration,
    proof_at: Instant,
    /// True if no other node has taken the leadership when it was offered.
    is_kept: bool,
}

impl Fitness {
    /// Adds a replica that was opened on this node.
    pub fn opened(&self, group: Group) {
        if group.is_failing() {
            self.lost(group.id(), "it could not be opened, and the log of the node says why".to_owned(), None);
        }
        self.inner.lock().groups.insert(group.id(), group);
    }

    /// Removes a replica that was deleted from this node.
    pub fn closed(&self, shard: GroupId) {
        let mut inner = self.inner.lock();
        inner.groups.remove(&shard);
        inner.unreadable.remove(&shard);
        inner.failing.remove(&shard);
    }

    /// Records that the replica of a shard could not be read.
    pub fn lost(&self, shard: GroupId, why: String, run: Option<RunKey>) {
        let mut inner = self.inner.lock();
        let pause = inner.unreadable.get(&shard).map_or(PROOF_AFTER, |known| known.pause);
        let is_kept = inner.unreadable.get(&shard).is_some_and(|known| known.is_kept);
        inner.unreadable.insert(shard, Unreadable { why, run, pause, proof_at: Instant::now() + pause, is_kept });
    }

    /// Records that no other node has taken over a group whose replica can't be read here.
    pub fn keep(&self, group: GroupId) {
        if let Some(known) = self.inner.lock().unreadable.get_mut(&group) {
            known.is_kept = true;
        }
    }

    /// True if this node has to lead a group although it can't read all of its replica.
    pub fn is_kept(&self, group: GroupId) -> bool {
        self.inner.lock().unreadable.get(&group).is_some_and(|known| known.is_kept)
    }

    /// True if the replica of a shard could not be read, until all of it was read again.
    pub fn is_unreadable(&self, shard: GroupId) -> bool {
        self.inner.lock().unreadable.contains_key(&shard)
    }

    /// Records that a shard needs changes of group 0 which this node does not get. It has stopped at this revision.
    pub fn set_outdated(&self, revision: u64) {
        self.inner.lock().outdated_at = Some(revision);
    }

    /// True if this node is still outdated, now that it has this revision.
    pub(crate) fn stays_outdated(&self, revision: u64) -> bool {
        let mut inner = self.inner.lock();
        inner.outdated_at.take_if(|at| *at != revision);
        inner.outdated_at.is_some()
    }

    /// Records how well the disk works.
    pub fn set_disk(&self, disk: DiskCondition) {
        self.inner.lock().disk = disk;
    }

    /// How well the disk works.
    pub fn disk(&self) -> DiskCondition {
        self.inner.lock().disk
    }

    /// What this node knows about the stored data.
    pub fn data(&self) -> DataCondition {
        let unfit = self.unfit();
        let mut data = self.inner.lock().data.clone();
        data.verified_groups.retain(|group| !unfit.contains_key(group));
        data
    }

    pub(crate) fn set_verified(&self, groups: Vec<GroupId>) {
        self.inner.lock().data.verified_groups = groups;
    }

    pub(crate) fn set_failing_copies(&self, copies: Vec<FailingCopy>) {
        self.inner.lock().data.failing_copies = copies;
    }

    pub(crate) fn set_own_data_damaged(&self, is_damaged: bool) {
        self.inner.lock().data.own_data_damaged = is_damaged;
    }

    /// The groups that this node can't lead, with the reasons.
    pub fn unfit(&self) -> BTreeMap<GroupId, String> {
        let inner = self.inner.lock();
        let failing = inner.groups.iter().filter(|(_, group)| group.is_failing());
        let failing = failing.map(|(shard, _)| (*shard, "its replica stops again and again".to_owned()));
        let unreadable =
            inner.unreadable.iter().map(|(shard, unreadable)| (*shard, format!("its replica can't be read: {}", unreadable.why)));
        let outdated = inner.groups.keys().filter(|group| inner.outdated_at.is_some() && **group != SYSTEM_GROUP);
        let outdated = outdated.map(|shard| (*shard, "it lacks changes of group 0, and does not get them".to_owned()));
        outdated.chain(failing).chain(unreadable).collect()
    }

    /// The groups whose replica on this node is damaged, and has to be replaced. A group is listed here later than in
    /// [`Self::unfit`], because an unreadable replica can become readable again.
    pub fn damaged(&self) -> Vec<GroupId> {
        let inner = self.inner.lock();
        let unreadable = inner.unreadable.iter().filter(|(_, known)| known.pause >= DAMAGED_PAUSE).map(|(shard, _)| *shard);
        let failing = inner.failing.iter().filter(|(_, since)| since.elapsed() >= DAMAGED_AFTER).map(|(shard, _)| *shard);
        unreadable.chain(failing).collect()
    }

    fn note_failing(&self) {
        let mut inner = self.inner.lock();
        let Inner { groups, failing, .. } = &mut *inner;
        failing.retain(|shard, _| groups.get(shard).is_some_and(Group::is_failing));
        for (shard, _) in groups.iter().filter(|(_, group)| group.is_failing()) {
            failing.entry(*shard).or_insert_with(Instant::now);
        }
    }

    /// Reports changes, and reads unreadable replicas again, until `stop` is cancelled.
    pub fn start(&self, disk: Arc<dyn Disk>, check: Check, tasks: &Tasks, stop: CancellationToken) {
        let state = (self.clone(), disk.damage_found(), disk, check);
        tasks.restartable(Restartable::Fitness, &stop, state, |(fitness, found, disk, check)| {
            Box::pin(async move {
                tokio::join!(
                    fitness.tell(check),
                    fitness.prove(disk),
                    fitness.name_runs(disk),
                    fitness.find_damage(&**disk, found.clone())
                );
            })
        });
    }

    /// Finds the replicas with the damage that a read has met. Requests and backups would otherwise fail again and again, because
    /// only actors report what they can't read.
    async fn find_damage(&self, disk: &dyn Disk, found: Option<watch::Receiver<()>>) {
        let Some(mut found) = found else { return };
        while found.changed().await.is_ok() {
            let groups: Vec<GroupId> = self.inner.lock().groups.keys().copied().filter(|group| *group != SYSTEM_GROUP).collect();
            for group in groups {
                if !self.is_unreadable(group)
                    && let Err(error) = read_state(disk, group).await
                {
                    self.lost(group, error.to_string(), None);
                }
            }
            tokio::time::sleep(PROOF_AFTER_MAX).await;
        }
    }

    /// Logs the damaged runs of unreadable replicas. If no good replica exists, an operator has to remove them.
    async fn name_runs(&self, disk: &Arc<dyn Disk>) {
        let mut named: BTreeMap<GroupId, Instant> = BTreeMap::new();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            named.retain(|group, at| at.elapsed() < NAME_AGAIN && self.is_unreadable(*group));
            let due = self.inner.lock().unreadable.keys().copied().find(|group| !named.contains_key(group));
            let Some(group) = due else { continue };
            let shards = self.inner.lock().groups.get(&group).map_or(group..group + 1, Group::shards);
            for shard in shards {
                if let Err(error) = self.name_runs_of(group, &ShardStore::new(disk.clone(), shard)).await {
                    tracing::error!(shard, ?error, "the search for damaged runs has failed");
                }
            }
            tracing::info!(group, "the search for damaged runs has ended");
            named.insert(group, Instant::now());
        }
    }

    async fn name_runs_of(&self, group: GroupId, store: &ShardStore) -> Result<(), StoreError> {
        let mut from = None;
        while self.is_unreadable(group) {
            let (damaged, next) = store.damaged_runs(from)?;
            for error in damaged {
                tracing::error!(shard = store.group(), %error, "found a damaged run");
            }
            if next.is_none() {
                break;
            }
            from = next;
            tokio::time::sleep(NAME_PAUSE).await;
        }
        Ok(())
    }

    async fn tell(&self, check: &Check) {
        check.pass();
        let mut told = BTreeMap::new();
        loop {
            self.note_failing();
            let unfit = self.unfit();
            if unfit != told {
                for group in told.keys().filter(|group| !unfit.contains_key(group)) {
                    tracing::info!(group, "this node can lead the group again");
                }
                for (group, why) in unfit.iter().filter(|(group, _)| !told.contains_key(group)) {
                    tracing::error!(group, why, "this node can't lead the group; the other nodes with a replica have to");
                }
                match self.warning(&unfit) {
                    Some(warning) => check.warn(warning),
                    None => check.pass(),
                }
                told = unfit;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn prove(&self, disk: &Arc<dyn Disk>) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let now = Instant::now();
            let due =
                self.inner.lock().unreadable.iter().find(|(_, known)| known.proof_at <= now).map(|(shard, known)| (*shard, known.clone()));
            let Some((shard, known)) = due else { continue };
            let proof = read_all(disk, shard, known.run.as_ref()).await;
            let mut inner = self.inner.lock();
            match proof {
                Ok(()) => {
                    inner.unreadable.remove(&shard);
                }
                Err(error) => {
                    tracing::debug!(group = shard, %error, "the replica still can't be read");
                    // The replica may have been deleted in the meantime.
                    if let Some(known) = inner.unreadable.get_mut(&shard) {
                        known.pause = PROOF_AFTER_MAX.min(known.pause * 2);
                        known.proof_at = Instant::now() + known.pause;
                    }
                }
            }
        }
    }

    fn warning(&self, unfit: &BTreeMap<GroupId, String>) -> Option<String> {
        let shards = |group: GroupId| shard_names(self.inner.lock().groups.get(&group).map_or(group..group + 1, Group::shards));
        let each: Vec<_> = unfit.iter().map(|(group, why)| format!("this node can't lead {}: {why}", shards(*group))).collect();
        (!each.is_empty()).then(|| each.join("; "))
    }
}

/// Reads a whole replica, beginning with the run that could not be read before.
pub(crate) async fn read_all(disk: &Arc<dyn Disk>, group: GroupId, run: Option<&RunKey>) -> Result<(), StoreError> {
    let shards = stored_shards(&*disk.view(), group)?;
    let stores = || shards.clone().map(|shard| ShardStore::new(disk.clone(), shard));
    if let Some(RunKey { namespace, run_id }) = run {
        for store in stores() {
            store.current_uid(namespace, run_id)?.map(|uid| store.load_run(uid)).transpose()?;
        }
    }
    for store in stores() {
        store.read_indexes()?;
        let mut after = None;
        loop {
            after = store.read_runs_after(after)?;
            tokio::task::yield_now().await;
            if after.is_none() {
                break;
            }
        }
    }
    read_shards(&**disk, shards).await.map_err(StoreError::from)
}

/// Reads all rows of a replica's state, without decoding them.
pub(crate) async fn read_state(disk: &dyn Disk, group: GroupId) -> Result<(), DiskError> {
    let shards = stored_shards(&*disk.view(), group)?;
    read_shards(disk, shards).await
}

/// Reads all rows of these shards, without decoding them.
pub async fn read_shards(disk: &dyn Disk, shards: Range<ShardId>) -> Result<(), DiskError> {
    // No row has the bare number of the shard as its key. With that, RocksDB can also read rows of the shard before.
    read_rows(disk, Table::State, &[&shards.start.to_be_bytes()[..], &[0]].concat(), &shards.end.to_be_bytes()).await
}

/// Reads all rows of a table from `from` (included) to `to` (excluded).
pub(crate) async fn read_rows(disk: &dyn Disk, table: Table, from: &[u8], to: &[u8]) -> Result<(), DiskError> {
    let mut next = Some(from.to_vec());
    while let Some(from) = next.take() {
        let mut rows = 0;
        disk.scan(table, &from, to, Order::Forward, &mut |key, _| {
            rows += 1;
            if rows <= ROWS_AT_ONCE {
                return ControlFlow::Continue(());
            }
            next = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
        tokio::task::yield_now().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorus_node_base::observe::Readiness;
    use quorus_raft::disk::{Batch, Durability, MemoryDisk};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_could_not_be_read_is_fit_again_once_all_of_it_can_be() {
        let disk = Arc::new(MemoryDisk::new());
        // The head of a run, with bytes that can't be decoded.
        let key = [&7_u32.to_be_bytes()[..], b"h", &[1; 16]].concat();
        let mut damage = Batch::new();
        damage.put(Table::State, key.clone(), "garbage");
        disk.write(damage, Durability::Synced).unwrap();
        let (fitness, readiness, stop) = (Fitness::default(), Readiness::default(), CancellationToken::new());
        fitness.start(disk.clone(), readiness.check("shards"), &Tasks::default(), stop.clone());
        fitness.lost(7, "damaged".to_owned(), None);
        assert_eq!((fitness.unfit().len(), fitness.damaged()), (1, vec![]), "one failed read does not cost the replica");

        tokio::time::sleep(PROOF_AFTER * 20).await;
        assert!(fitness.is_unreadable(7), "it was read again, and still can't be");
        assert_eq!(fitness.damaged(), [7]);
        assert!(readiness.is_ready());
        assert!(readiness.verdict().to_string().contains("[!] shards this node can't lead shard 7"), "{}", readiness.verdict());

        let mut repair = Batch::new();
        repair.delete(Table::State, key);
        disk.write(repair, Durability::Synced).unwrap();
        tokio::time::sleep(PROOF_AFTER_MAX).await;
        assert_eq!((fitness.unfit(), fitness.damaged()), (BTreeMap::new(), vec![]));
        assert_eq!(readiness.verdict().to_string(), "[+] shards ok\nready\n");
        stop.cancel();
    }
}
