//! The host: opens, finds and stops the groups of one process.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use quorus_proto::peer::raft_service_server::RaftServiceServer;
use quorus_tasks::Tasks;
use tokio::{runtime::Handle, sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    DiskDelay, Error, Fatal, Group, GroupId, Index, KeptHistory, NodeId, Options, Peers, ReplicaId, ShardId, SplitOff, StateMachine, Taker,
    disk::{Batch, Disk, Durability, Table},
    group::{GroupInner, agreement, early_purge, supervisor},
    leadership::relief::Takers,
    network::{Endpoint, Links, MESSAGE_BYTES_MAX, contact::Neighbours, pulse},
    shared::Shared,
    store::{
        StateShared, keys, older,
        writer::{Alarm, Writer},
    },
    stored_shards,
    tasks::{Restartable, Vital},
    threads::spawning_on,
};

/// Interval at which the groups' gauges are updated.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(5);
/// If the gauges were not updated for this long, the runtime of the caller hangs.
const HANGS_AFTER: Duration = Duration::from_secs(15);

/// Configuration of a replica that runs on this node.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// Id of the group.
    pub group: GroupId,
    /// Id of the replica on this node.
    pub replica: ReplicaId,
    /// Number of the shards of a new replica, at least 1. Ignored if the replica exists.
    pub shard_count: u32,
    /// Voters of a new group, and the nodes that they are on. Ignored if the group exists.
    pub members: BTreeMap<ReplicaId, NodeId>,
    /// Creates the group with these members if it does not exist. Every node of the group may set
    /// this, if all of them give the same members. A replica that joins an existing group must not.
    pub initialize: bool,
}

/// All groups of one process. Cheap to clone.
#[derive(Clone)]
pub struct Host {
    inner: Arc<HostInner>,
}

impl Host {
    /// A host without groups. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the options are not valid, or the writer's thread can't be started.
    pub fn new(options: Options, disk: Arc<dyn Disk>, peers: Arc<Peers>) -> Result<Self, Error> {
        let config_error = |reason: String| Error::Config { group: 0, reason };
        let raft_config = supervisor::raft_config(&options).map_err(|error| config_error(error.to_string()))?;
        let alarm = Alarm::new();
        let writer = Writer::start(Arc::clone(&disk), options.writer, alarm, &options.tasks)
            .map_err(|error: io::Error| config_error(format!("cannot start the writer: {error}")))?;
        let links = Arc::new(Links::new(options.node_id, options.cluster_id.clone(), options.election_max, peers));
        let shared = Arc::new(Shared::new(options, raft_config, disk, writer, links));
        let inner = Arc::new(HostInner {
            shared,
            groups: RwLock::default(),
            opening: Mutex::default(),
            checked_nodes: Mutex::default(),
            observed: Mutex::new(Instant::now()),
            neighbours: Mutex::default(),
            takers: OnceLock::new(),
            supervisors: TaskTracker::new(),
        });
        start_tasks(&inner);
        Ok(Self { inner })
    }

    /// Starts the background tasks of this node.
    pub fn tasks(&self) -> &Tasks {
        &self.inner.shared.options().tasks
    }

    /// The gRPC service that the node must add to its router. Calls for groups that are not open
    /// yet are refused, and the caller repeats them.
    ///
    /// The router's listener must set `TCP_NODELAY` on accepted connections, with
    /// `TcpIncoming::with_nodelay`; otherwise some answers wait for 40 ms. The builder's
    /// `tcp_nodelay` has no effect on `serve_with_incoming`. The HTTP/2 windows should be as large
    /// as the callers': 4 MiB for a stream, 8 MiB for a connection.
    pub fn services(&self) -> RaftServiceServer<Endpoint> {
        RaftServiceServer::new(Endpoint::new(Arc::clone(&self.inner)))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The runtime that should serve the lanes of other nodes, if the groups have one of their own. See
    /// [`crate::LANE_HEADER_LIST_SIZE`].
    pub fn runtime(&self) -> Option<&Handle> {
        self.inner.shared.options().runtime.as_ref()
    }

    /// Opens a replica: the one on disk if there is one, otherwise a new one.
    ///
    /// # Errors
    /// If the group is already open, its configuration is not valid, or its stored data are
    /// damaged.
    pub fn open(&self, config: GroupConfig, machine: Box<dyn StateMachine>) -> BoxFuture<'_, Result<Group, Error>> {
        // An `async fn` would compile all of openraft again in each crate that awaits it.
        Box::pin(spawning_on(self.runtime(), self.start(config, machine, false)))
    }

    /// Like [`Self::open`]. But if the replica can't be started because its stored data are damaged, it is open all the
    /// same. It counts as failing ([`Group::is_failing`]) and is started again and again, so that its node can go on with the
    /// other groups.
    ///
    /// # Errors
    /// If the group is already open, its configuration is not valid, or the disk fails.
    pub fn open_even_if_damaged(&self, config: GroupConfig, machine: Box<dyn StateMachine>) -> BoxFuture<'_, Result<Group, Error>> {
        Box::pin(spawning_on(self.runtime(), self.start(config, machine, true)))
    }

    async fn start(&self, config: GroupConfig, machine: Box<dyn StateMachine>, even_if_damaged: bool) -> Result<Group, Error> {
        let group = config.group;
        if config.shard_count == 0 || group.saturating_add(config.shard_count - 1) > keys::GROUP_MAX {
            return Err(Error::Config { group, reason: format!("a group needs a shard, and ids are at most {}", keys::GROUP_MAX) });
        }
        if config.initialize && !config.members.contains_key(&config.replica) {
            return Err(Error::Config { group, reason: "this replica is not among its members".to_owned() });
        }
        let _opening = Opening::begin(&self.inner, group)?;
        let shared = &self.inner.shared;
        let is_new = shared.bind_replica(&config).await?;
        // A new replica has granted no lease, so it may vote at once.
        let votes_from = if is_new { shared.started() } else { shared.started() + shared.options().election_max };
        let shards = stored_shards(&*shared.disk().view(), group).map_err(|source| Error::Disk { group, source })?;
        let (disk, alarm) = (Arc::clone(shared.disk()), shared.writer().alarm().clone());
        let state = StateShared::new(shards, disk, alarm, machine, shared.split_off.clone());
        let differs = agreement::load(shared.disk().as_ref(), group).map_err(|source| Error::Disk { group, source })?;
        let inner = Arc::new(GroupInner::new(config, Arc::clone(shared), state, votes_from, differs));
        let raft = match supervisor::start(&inner).await {
            Ok(raft) => Some(raft),
            Err(error) if even_if_damaged && !shared.writer().alarm().raised() => {
                tracing::error!(%error, "cannot open the group");
                inner.note_failure();
                None
            }
            Err(error) => return Err(error),
        };
        inner.set_raft(raft.clone());
        self.inner.groups.write().insert(group, Arc::clone(&inner));
        self.inner.forget_split(group);
        let (supervised, done) = (Arc::clone(&inner), inner.stop.child_token());
        let supervisor = self.tasks().vital_graceful(
            Vital::RaftSupervisor,
            &done.clone(),
            self.inner.supervisors.track_future(async move {
                supervisor::run(Arc::clone(&supervised), raft).await;
                if supervised.host().writer().alarm().raised() {
                    done.cancel();
                }
            }),
        );
        *inner.supervisor.lock() = Some(supervisor);
        Ok(Group::new(inner))
    }

    /// The id of the replica of a group that is stored on this node; `None` if there is none.
    ///
    /// # Errors
    /// If the disk can't be read.
    pub fn stored_replica(&self, group: GroupId) -> Result<Option<ReplicaId>, Error> {
        self.inner.shared.stored_replica(group)
    }

    /// Stops a replica, and deletes everything that it has stored: state, log and votes. The group
    /// must have removed the replica before, because a replica that forgets its votes and its log may
    /// not take part under its id any more.
    ///
    /// # Errors
    /// If the group is being opened, or the disk fails.
    pub async fn destroy(&self, group: GroupId) -> Result<(), Error> {
        let open = self.inner.groups.write().remove(&group);
        if let Some(open) = open {
            open.stop.cancel();
            let supervisor = open.supervisor.lock().take();
            if let Some(supervisor) = supervisor {
                // It fails only if the task panicked, and then it has ended, too.
                supervisor.await.ok();
            }
            open.state().close().await;
        }
        let _opening = Opening::begin(&self.inner, group)?;
        let shared = &self.inner.shared;
        let mut batch = Batch::new();
        let shards = stored_shards(&*shared.disk().view(), group).map_err(|source| Error::Disk { group, source })?;
        // Without a replica, the rows with the number of the group may be those of another one.
        if matches!(shared.stored_replica(group), Ok(None)) {
            return Ok(());
        }
        self.inner.forget_split(group);
        batch.delete_range(Table::State, keys::state(shards.start), keys::state(shards.end));
        for of in [keys::applied(group), keys::staging(group)] {
            batch.delete_range(Table::State, keys::state(of), keys::state_end(of));
        }
        for table in [Table::Log, Table::Meta] {
            batch.delete_range(table, keys::state(group), keys::state_end(group));
        }
        // The writer has this batch after everything that the group has queued.
        let written = shared.writer().write(batch, Durability::Synced).await;
        written.map_err(|error| Error::Stopped { group, reason: error.to_string() })
    }

    /// A group that is open on this node.
    pub fn group(&self, group: GroupId) -> Option<Group> {
        self.inner.find(group).map(Group::new)
    }

    /// The open group that has a shard on this node. The handle follows the shard through splits: see
    /// [`Group::read_barrier`] and [`Group::successor`].
    pub fn group_of(&self, shard: ShardId) -> Option<Group> {
        self.inner.group_of(shard)
    }

    /// Watches the replicas that splits have stored. The node has to open or delete each of them.
    pub fn split_off(&self) -> watch::Receiver<SplitOff> {
        self.inner.shared.split_off.subscribe()
    }

    /// All groups that are open on this node.
    pub fn groups(&self) -> Vec<Group> {
        self.inner.groups().into_iter().map(Group::new).collect()
    }

    /// The groups that this node leads and keeps failing to send a snapshot of, each with the node that waits for it.
    pub fn failing_copies(&self) -> Vec<(GroupId, NodeId)> {
        let lags = |group: Group, node| group.status().replicas.iter().any(|replica| replica.node == node && replica.lag > 0);
        let failing = self.inner.shared.sending.failing().into_iter();
        failing.filter(|(group, node)| self.group(*group).is_some_and(|group| lags(group, *node))).collect()
    }

    /// Becomes `Some` when a write failed. The process must exit then.
    pub fn fatal(&self) -> watch::Receiver<Option<Fatal>> {
        self.inner.shared.writer().alarm().subscribe()
    }

    /// How long the disk has let its callers wait lately.
    pub fn disk_delay(&self) -> DiskDelay {
        self.inner.disk_delay()
    }

    /// Says which nodes may take over while the disk of this one is slow. Until this is called, all may. The function must
    /// not wait for the disk.
    pub fn judge_takers(&self, takers: impl Fn(GroupId, NodeId) -> Taker + Send + Sync + 'static) {
        self.inner.takers.get_or_init(|| Arc::new(takers));
    }

    /// As long as the result exists, the logs stay as long as [`Options`] allow, for callers of [`Group::history`]. Otherwise
    /// an entry may be purged as soon as all replicas have it.
    pub fn keep_history(&self) -> KeptHistory {
        KeptHistory { _count: Arc::clone(&self.inner.shared.history_readers) }
    }

    /// Writes a batch without a sync, and does not wait for the disk. A failure is reported by [`Self::fatal`].
    pub fn write_later(&self, batch: Batch) {
        self.inner.shared.writer().queue_unsynced(batch);
    }

    pub(crate) fn inner(&self) -> &HostInner {
        &self.inner
    }

    /// Stops all groups, and waits until all queued writes are on disk. The caller should transfer
    /// leaderships first.
    pub async fn shutdown(&self) {
        self.inner.shared.stopping().cancel();
        self.inner.supervisors.close();
        self.inner.supervisors.wait().await;
        self.inner.shared.links().close();
        self.inner.groups.write().clear();
        // The writer finishes this empty write after everything that was queued earlier. It flushes
        // unlogged state, so that the next start need not apply the log again. If it fails, the alarm
        // has the reason.
        let _failed = self.inner.shared.writer().write(Batch::new(), Durability::Flushed).await;
    }
}

/// The open groups, and the resources that they share. A group knows the shared resources, but not
/// the other groups.
#[derive(quorus_macros::SendSync)]
pub(crate) struct HostInner {
    shared: Arc<Shared>,
    groups: RwLock<BTreeMap<GroupId, Arc<GroupInner>>>,
    /// Groups that are being opened. A second attempt to open one of them is refused.
    opening: Mutex<BTreeSet<GroupId>>,
    /// Nodes that closed a connection, and are now being checked by [`crate::leadership::succession`].
    checked_nodes: Mutex<BTreeSet<NodeId>>,
    /// When [`observe`] last ran, which is a task of the caller's runtime.
    observed: Mutex<Instant>,
    pub(crate) neighbours: Mutex<Neighbours>,
    pub(crate) takers: OnceLock<Takers>,
    supervisors: TaskTracker,
}

/// Marks a node as being checked, until it is dropped.
pub(crate) struct NodeCheck<'a> {
    host: &'a HostInner,
    node: NodeId,
}

impl Drop for NodeCheck<'_> {
    fn drop(&mut self) {
        self.host.checked_nodes.lock().remove(&self.node);
    }
}

/// Marks a group as being opened, until it is dropped.
struct Opening<'a> {
    host: &'a HostInner,
    group: GroupId,
}

impl<'a> Opening<'a> {
    fn begin(host: &'a HostInner, group: GroupId) -> Result<Self, Error> {
        let first = host.opening.lock().insert(group);
        if !first {
            return Err(Error::AlreadyOpen { group });
        }
        let opening = Self { host, group };
        if host.groups.read().contains_key(&group) { Err(Error::AlreadyOpen { group }) } else { Ok(opening) }
    }
}

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        self.host.opening.lock().remove(&self.group);
    }
}

impl HostInner {
    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) fn find(&self, group: GroupId) -> Option<Arc<GroupInner>> {
        self.groups.read().get(&group).cloned()
    }

    pub(crate) fn group_of(self: &Arc<Self>, shard: ShardId) -> Option<Group> {
        let is_split_off = || self.shared.split_off.borrow().iter().any(|(group, end)| (*group..*end).contains(&shard));
        let groups = self.groups.read();
        let (_, inner) = groups.range(..=shard).next_back()?;
        let is_here = inner.state().shards().borrow().stored.contains(&shard);
        (is_here || is_split_off()).then(|| Group::following(Arc::clone(inner), shard, Arc::downgrade(self)))
    }

    fn forget_split(&self, group: GroupId) {
        self.shared.split_off.send_if_modified(|groups| groups.remove(&group).is_some());
    }

    pub(crate) fn groups(&self) -> Vec<Arc<GroupInner>> {
        self.groups.read().values().cloned().collect()
    }

    pub(crate) fn disk_delay(&self) -> DiskDelay {
        let writer = self.shared.writer();
        writer.meter().look([writer.syncing(), self.shared.disk().oldest_call()])
    }

    /// True if the runtime of the caller has run no task for a long time, while that of the groups still does.
    pub(crate) fn caller_hangs(&self) -> bool {
        self.shared.options().runtime.is_some() && self.observed.lock().elapsed() > HANGS_AFTER
    }

    /// Starts the check of a node that closed a connection. `None` if such a check is running
    /// already.
    pub(crate) fn begin_check(&self, node: NodeId) -> Option<NodeCheck<'_>> {
        self.checked_nodes.lock().insert(node).then(|| NodeCheck { host: self, node })
    }
}

/// Starts the tasks that serve all groups.
fn start_tasks(host: &Arc<HostInner>) {
    let options = host.shared.options();
    let (tasks, life) = (&options.tasks, HostLife { host: Arc::downgrade(host), over: host.shared.stopping().child_token() });
    {
        let (_entered, of_pulse, options) = (options.runtime.as_ref().map(Handle::enter), life.clone(), Arc::clone(options));
        tasks.vital(Vital::Heartbeats, &life.over, async move { of_pulse.run(pulse::run(of_pulse.host.clone(), options)).await });
    }
    tasks.restartable(Restartable::RaftObserver, &life.over, life.clone(), |life| Box::pin(life.run(observe(life.host.clone()))));
    tasks.restartable(Restartable::LogReader, &life.over, life.clone(), |life| Box::pin(life.run(older::run(life.host.clone()))));
    if let Some(flushes) = host.shared.disk().state_flushes() {
        tasks.restartable(Restartable::EarlyPurge, &life.over, (life.clone(), flushes), |(life, flushes)| {
            Box::pin(life.run(early_purge::run(life.host.clone(), flushes.clone())))
        });
    }
}

/// The tasks of a host may end when it is stopped or dropped, or when its disk has failed.
#[derive(Clone)]
struct HostLife {
    host: Weak<HostInner>,
    over: CancellationToken,
}

impl HostLife {
    async fn run(&self, work: impl Future<Output = ()>) {
        work.await;
        if self.host.upgrade().is_none_or(|host| host.shared.stopping().is_cancelled() || host.shared.writer().alarm().raised()) {
            self.over.cancel();
        }
    }
}

/// Updates the groups' gauges, until the host is dropped.
async fn observe(host: Weak<HostInner>) {
    loop {
        tokio::time::sleep(OBSERVE_INTERVAL).await;
        let Some(host) = host.upgrade() else { return };
        *host.observed.lock() = Instant::now();
        let groups = host.groups();
        drop(host);
        for group in groups {
            let (label, here) = (group.id().to_string(), group.leadership.borrow().here);
            let status = Group::new(group).status();
            // A leader without a quorum can't know whether it was replaced, so it does not count as
            // one.
            metrics::gauge!("quorus_raft_leader", "group" => label.clone()).set(if here && status.healthy { 1.0 } else { 0.0 });
            #[expect(clippy::cast_precision_loss, reason = "a gauge")]
            let index = |index: Option<Index>| index.unwrap_or(0) as f64;
            metrics::gauge!("quorus_raft_applied_index", "group" => label.clone()).set(index(status.applied));
            metrics::gauge!("quorus_raft_last_log_index", "group" => label.clone()).set(index(status.last_log));
            for replica in status.replicas {
                let node = replica.node.to_string();
                metrics::gauge!("quorus_raft_replication_lag_entries", "group" => label.clone(), "node" => node)
                    .set(index(Some(replica.lag)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use bytes::Bytes;

    use super::*;
    use crate::{
        ApplyError, Entry,
        disk::MemoryDisk,
        testing::{Records, host, only_voter},
    };

    /// A state machine whose state can't be read before it is repaired.
    struct Damaged {
        repaired: Arc<AtomicBool>,
    }

    impl StateMachine for Damaged {
        fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
            Records.apply(entries, batch)
        }

        fn applied(&mut self, _index: Index) {}

        fn restored(&mut self) -> Result<(), ApplyError> {
            if self.repaired.load(Ordering::Relaxed) { Ok(()) } else { Err(ApplyError::new("damaged")) }
        }
    }

    #[tokio::test]
    async fn a_damaged_replica_can_be_open_and_is_started_until_that_succeeds() {
        let (disk, repaired): (Arc<dyn Disk>, _) = (Arc::new(MemoryDisk::new()), Arc::<AtomicBool>::default());
        let host = host(&disk);
        let machine = || Box::new(Damaged { repaired: repaired.clone() });
        assert!(host.open(only_voter(), machine()).await.is_err());
        let group = host.open_even_if_damaged(only_voter(), machine()).await.unwrap();
        assert!(group.is_failing());

        repaired.store(true, Ordering::Relaxed);
        let term = group.leadership().wait_for(|leadership| leadership.here).await.unwrap().term;
        group.propose(term, Bytes::from("one")).await.unwrap();
        host.shutdown().await;
    }
}
