//! Reads the state of group 0.
//!
//! Answers come from this node's replica, so they can be slightly out of date. A caller needs a
//! read barrier before it says `NOT_FOUND`. Nodes, placements and the revision are needed for every
//! request. So they are kept in memory, and published after each apply.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use quorus_engine::{RunUid, Timestamp};
use quorus_node_base::trust::Security;
use quorus_node_request::{definitions, definitions::schedule::Definition};
use quorus_proto::{
    log::{self, Firing, StoredSchedule, StoredTrigger},
    v1::Schedule,
};
use quorus_raft::{Index, disk::Disk};
use tokio::sync::{broadcast, watch};

use super::TriggerBook;
use super::{
    AccessBook, Backup, ClusterInfo, FlowState, Marks, ResourceBook, SYSTEM_GROUP, ScheduleKey, SchedulePage, SecretBook, SloBook, SlotKey,
    SlotNews, SlotRun, SlotStanding, SlotStatus, SlotUse, TriggerPage, VersionPage, WorkflowPage, WorkflowVersion, access, backup, cluster,
    flow::{self, FlowFeed},
    objectives, owner, resource, revision, schedule, secret, trigger, workflow,
};
use crate::{
    codec,
    codec::CodecError,
    formats::Format,
    limits::{LimitRef, Meter},
    store::{StoreError, mark},
};

/// If the leader has not seen this many changes of schedules yet, it checks all schedules.
const SCHEDULE_CHANGES_MAX: usize = 4_096;

/// Reads the state of group 0. Cheap to clone.
#[derive(Clone, quorus_macros::SendSync)]
pub struct SystemStore {
    disk: Arc<dyn Disk>,
    published: Arc<watch::Sender<SystemView>>,
    /// The same cluster as in `published`, for receivers that are notified only when the cluster has changed.
    cluster: Arc<watch::Sender<Option<Arc<ClusterInfo>>>>,
    /// Names changed schedules, so that the leader that fires them checks them again.
    schedules: broadcast::Sender<Option<ScheduleKey>>,
    secrets: Arc<watch::Sender<Arc<SecretBook>>>,
    access: Arc<watch::Sender<Arc<AccessBook>>>,
    objectives: Arc<watch::Sender<Arc<SloBook>>>,
    resources: Arc<watch::Sender<Arc<ResourceBook>>>,
    triggers: Arc<watch::Sender<Arc<TriggerBook>>>,
    backup: Arc<watch::Sender<Option<Backup>>>,
    workflows: Arc<workflow::WorkflowCache>,
    marks: Marks,
    flow: FlowFeed,
    /// The format of a record in the log that this program can't read. `None` if there is no such record.
    newer_format: Arc<watch::Sender<Option<Format>>>,
}

/// The part of the state that is kept in memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SystemView {
    /// The nodes, shards and settings of the cluster; `None` before bootstrap.
    pub cluster: Option<Arc<ClusterInfo>>,
    /// This node has applied all changes up to this log index.
    pub revision: Index,
}

impl SystemStore {
    /// Opens the state of group 0 on a disk.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Self, StoreError> {
        let view = read_view(&*disk)?;
        let flow = FlowFeed::new(FlowState::read(&*disk)?);
        let secrets = Arc::new(watch::Sender::new(Arc::new(secret::read(&*disk)?)));
        let access = Arc::new(watch::Sender::new(Arc::new(access::read(&*disk)?)));
        let objectives = Arc::new(watch::Sender::new(Arc::new(objectives::read(&*disk)?)));
        let resources = Arc::new(watch::Sender::new(Arc::new(resource::read(&*disk, &Arc::default())?)));
        let triggers = Arc::new(watch::Sender::new(Arc::new(TriggerBook::read(&*disk)?)));
        let cluster = Arc::new(watch::Sender::new(view.cluster.clone()));
        let published = Arc::new(watch::Sender::new(view));
        let backup = backup::get(&*disk)?;
        let marks = Marks::default();
        marks.restored(mark::get(&*disk, SYSTEM_GROUP)?, backup.is_some());
        let backup = Arc::new(watch::Sender::new(backup));
        Ok(Self {
            disk,
            published,
            cluster,
            schedules: broadcast::Sender::new(SCHEDULE_CHANGES_MAX),
            secrets,
            access,
            objectives,
            resources,
            triggers,
            backup,
            workflows: Arc::default(),
            marks,
            flow,
            newer_format: Arc::default(),
        })
    }

    /// The current state of group 0 in memory.
    pub fn view(&self) -> SystemView {
        self.published.borrow().clone()
    }

    /// The nodes, shards and settings of the cluster; `None` before bootstrap.
    pub fn cluster(&self) -> Option<Arc<ClusterInfo>> {
        self.published.borrow().cluster.clone()
    }

    /// Watches the nodes, shards and settings of the cluster.
    pub fn watch_cluster(&self) -> watch::Receiver<Option<Arc<ClusterInfo>>> {
        self.cluster.subscribe()
    }

    /// The active format of stored data: the newest one that nodes may write.
    pub fn format(&self) -> Format {
        self.published.borrow().cluster.as_ref().map_or(Format::V1, |cluster| cluster.format)
    }

    /// True if the cluster is in the mode `secure`. Then every caller needs a credential, and a secret can be
    /// used only if its rule names the namespace of the run.
    pub fn is_secure(&self) -> bool {
        self.published.borrow().cluster.as_ref().is_some_and(|cluster| cluster.trust.security == Security::Secure)
    }

    /// True if the strict rules for several teams are on.
    pub fn has_strict_rules(&self) -> bool {
        self.published.borrow().cluster.as_ref().is_some_and(|cluster| cluster.strict_rules)
    }

    /// True if approvals are accepted from people whose identity is not verified.
    pub fn allows_unverified_approvals(&self) -> bool {
        self.published.borrow().cluster.as_ref().is_some_and(|cluster| cluster.allow_unverified_approvals)
    }

    /// Resolves when the log of group 0 reaches a record of a format that this program can't read.
    pub async fn meets_newer_format(&self) -> CodecError {
        let mut newer = self.newer_format.subscribe();
        match newer.wait_for(Option::is_some).await.ok().and_then(|format| *format) {
            Some(format) => CodecError::NewerFormat { format },
            None => std::future::pending().await,
        }
    }

    pub(super) fn note_newer_format(&self, error: &CodecError) {
        if let CodecError::NewerFormat { format } = error {
            self.newer_format.send_replace(Some(*format));
        }
    }

    /// This node has applied all changes up to this log index.
    pub fn revision(&self) -> Index {
        self.published.borrow().revision
    }

    /// Watches the state of group 0 in memory.
    pub fn subscribe(&self) -> watch::Receiver<SystemView> {
        self.published.subscribe()
    }

    /// A version of a workflow; 0 is the latest.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn workflow(&self, namespace: &str, name: &str, version: u64) -> Result<Option<WorkflowVersion>, StoreError> {
        self.workflows.get((namespace, name, version), || workflow::get(&*self.disk.view(), namespace, name, version))
    }

    /// True if a workflow has or had this version; 0 means any version.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn had_workflow(&self, namespace: &str, name: &str, version: u64) -> Result<bool, StoreError> {
        workflow::existed(&*self.disk.view(), namespace, name, version)
    }

    /// At most `limit` workflows whose names come after `after`, by name: the latest version of
    /// each.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn list_workflows(&self, namespace: &str, after: Option<&str>, limit: usize) -> Result<WorkflowPage, StoreError> {
        workflow::page(&*self.disk.view(), namespace, after, limit)
    }

    /// The namespaces that have workflows, schedules or triggers.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn namespaces(&self) -> Result<std::collections::BTreeSet<String>, StoreError> {
        workflow::namespaces(&*self.disk.view())
    }

    /// The state of a schedule.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn schedule(&self, key: &ScheduleKey) -> Result<Option<StoredSchedule>, StoreError> {
        schedule::get(&*self.disk.view(), key)
    }

    /// The names of all schedules.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn schedule_keys(&self) -> Result<Vec<ScheduleKey>, StoreError> {
        schedule::keys(&*self.disk.view())
    }

    /// At most `limit` schedules whose names come after `after`, by name.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn list_schedules(&self, namespace: &str, after: Option<&str>, limit: usize) -> Result<SchedulePage, StoreError> {
        schedule::page(&*self.disk.view(), namespace, after, limit)
    }

    /// A firing of a schedule, by its number.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn firing(&self, key: &ScheduleKey, number: u64) -> Result<Option<Firing>, StoreError> {
        schedule::firing(&*self.disk.view(), key, number)
    }

    /// Calls `visitor` for firings of a schedule with numbers below `before`, the newest first,
    /// until it returns false.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn visit_firings(&self, key: &ScheduleKey, before: u64, visitor: impl FnMut(Firing) -> bool) -> Result<(), StoreError> {
        schedule::visit_firings(&*self.disk.view(), key, before, visitor)
    }

    /// Watches changes of schedules, except for decisions of the leader that fires them. `None` means that any may have changed.
    pub fn watch_schedules(&self) -> broadcast::Receiver<Option<ScheduleKey>> {
        self.schedules.subscribe()
    }

    /// The state of a trigger.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn trigger(&self, namespace: &str, name: &str) -> Result<Option<StoredTrigger>, StoreError> {
        trigger::get(&*self.disk.view(), namespace, name)
    }

    /// At most `limit` triggers whose names come after `after`, by name.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn list_triggers(&self, namespace: &str, after: Option<&str>, limit: usize) -> Result<TriggerPage, StoreError> {
        trigger::page(&*self.disk.view(), namespace, after, limit)
    }

    /// The triggers that follow runs or poll.
    pub fn triggers(&self) -> Arc<TriggerBook> {
        self.triggers.borrow().clone()
    }

    /// Watches the triggers that follow runs or poll.
    pub fn watch_triggers(&self) -> watch::Receiver<Arc<TriggerBook>> {
        self.triggers.subscribe()
    }

    /// Reads the triggers again after a change.
    pub(super) fn publish_triggers(&self) {
        match TriggerBook::read(&*self.disk) {
            Ok(book) => drop(self.triggers.send_replace(Arc::new(book))),
            // Only log the error: when a disk fails, the Raft host stops the node.
            Err(error) => tracing::error!(%error, "the triggers can't be read"),
        }
    }

    /// At most `limit` schedules and triggers without an owner, in the form `schedule NAMESPACE/NAME`.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn unowned(&self, limit: usize) -> Result<Vec<String>, StoreError> {
        owner::unowned(&*self.disk.view(), limit)
    }

    pub(super) fn schedules_changed(&self, key: Option<ScheduleKey>) {
        // Only the leader listens.
        self.schedules.send(key).ok();
    }

    /// Calendars determine the times of schedules, and may hold changes back.
    pub(super) fn calendars_changed(&self) {
        self.schedules_changed(None);
        self.flow.look_again();
    }

    /// The rules for secrets: where their values are, and who may use them.
    pub fn secrets(&self) -> Arc<SecretBook> {
        self.secrets.borrow().clone()
    }

    /// Reads the rules for secrets again after a change.
    pub(super) fn publish_secrets(&self) {
        match secret::read(&*self.disk) {
            Ok(book) => drop(self.secrets.send_replace(Arc::new(book))),
            // Only log the error: when a disk fails, the Raft host stops the node. Until then, the
            // old rules stay in force.
            Err(error) => tracing::error!(%error, "the rules for secrets can't be read"),
        }
    }

    /// The access rules.
    pub fn access(&self) -> Arc<AccessBook> {
        self.access.borrow().clone()
    }

    /// Watches the access rules.
    pub fn watch_access(&self) -> watch::Receiver<Arc<AccessBook>> {
        self.access.subscribe()
    }

    /// Reads the access rules again after a change.
    pub(super) fn publish_access(&self) {
        match access::read(&*self.disk) {
            Ok(book) => drop(self.access.send_replace(Arc::new(book))),
            // Only log the error: when a disk fails, the Raft host stops the node. Until then, the
            // old rules stay in force.
            Err(error) => tracing::error!(%error, "the access rules can't be read"),
        }
    }

    /// All objectives of the cluster, with their definitions.
    pub fn objectives(&self) -> Arc<SloBook> {
        self.objectives.borrow().clone()
    }

    /// Watches the objectives.
    pub fn watch_objectives(&self) -> watch::Receiver<Arc<SloBook>> {
        self.objectives.subscribe()
    }

    /// Reads the objectives again after a change.
    pub(super) fn publish_objectives(&self) {
        match objectives::read(&*self.disk) {
            Ok(book) => drop(self.objectives.send_replace(Arc::new(book))),
            // Only log the error: when a disk fails, the Raft host stops the node. Until then, the
            // old objectives stay in force.
            Err(error) => tracing::error!(%error, "the objectives can't be read"),
        }
        // The new objectives may no longer hold back a parked change.
        self.flow.look_again();
    }

    /// The resources that the whole cluster shares, such as notifiers.
    pub fn resources(&self) -> Arc<ResourceBook> {
        self.resources.borrow().clone()
    }

    /// The policies of the cluster.
    pub fn policies(&self) -> Arc<super::PolicyBook> {
        self.resources.borrow().policies.clone()
    }

    /// Decodes the stored definition of a schedule, and removes the days of its calendars from its times.
    pub fn schedule_definition(&self, definition: Bytes) -> Result<(Schedule, Definition), String> {
        let (schedule, mut definition) = definitions::schedule::decode(definition)?;
        self.leave_out(&mut definition);
        Ok((schedule, definition))
    }

    /// Removes the days of a schedule's calendars from its times.
    pub fn leave_out(&self, definition: &mut Definition) {
        let book = self.resources();
        definition.leave_out(|name| book.calendars.get(name).map(|calendar| calendar.resource.clone()));
    }

    /// Watches the resources that the whole cluster shares.
    pub fn watch_resources(&self) -> watch::Receiver<Arc<ResourceBook>> {
        self.resources.subscribe()
    }

    /// Reads the resources again after a change.
    pub(super) fn publish_resources(&self) {
        match resource::read(&*self.disk, &self.policies()) {
            Ok(book) => drop(self.resources.send_replace(Arc::new(book))),
            // Only log the error: when a disk fails, the Raft host stops the node. Until then, the
            // old resources stay in force.
            Err(error) => tracing::error!(%error, "notifiers, calendars and policies can't be read"),
        }
    }

    /// The backup of the cluster; `None` if there is none.
    pub fn backup(&self) -> Option<Backup> {
        self.backup.borrow().clone()
    }

    /// Watches the backup of the cluster.
    pub fn watch_backup(&self) -> watch::Receiver<Option<Backup>> {
        self.backup.subscribe()
    }

    /// The backup marks that this node knows.
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    /// Encodes a record of a shard in the active format, with the highest backup mark that this node knows.
    pub fn encode_record(&self, record: log::Record) -> Bytes {
        let mark = self.marks.current();
        let remembers_purges = !record.purges.is_empty();
        let counts_bytes = record.batches.iter().any(|batch| batch.expected_seq == 0);
        codec::encode_record(&log::Record { mark, remembers_purges, counts_bytes, ..record }, self.format())
    }

    /// Reads the backup again after a change.
    pub(super) fn publish_backup(&self) {
        match backup::get(&*self.disk) {
            Ok(backup) => {
                self.marks.set_needed(backup.is_some());
                self.backup.send_replace(backup);
            }
            // Only log the error: when a disk fails, the Raft host stops the node.
            Err(error) => tracing::error!(%error, "the settings of the backup can't be read"),
        }
    }

    // --- Flow control.

    /// Limits, paused queues and workflows, and drained workers.
    pub fn flow(&self) -> Arc<FlowState> {
        self.flow.state()
    }

    /// Watches limits, paused queues and workflows, and drained workers.
    pub fn subscribe_flow(&self) -> watch::Receiver<Arc<FlowState>> {
        self.flow.subscribe()
    }

    /// Watches grants of concurrency slots. Earlier grants are read with [`SystemStore::slot_status`].
    /// Subscribe before that read, so that no grant is missed.
    pub fn subscribe_slots(&self) -> broadcast::Receiver<SlotNews> {
        self.flow.subscribe_slots()
    }

    /// The status of the claim to a concurrency key that a run made with this number; `None` if there is none, or if it
    /// ended long ago. This takes the same time for any length of the queue, unlike [`SystemStore::slot_of`].
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn slot_status(&self, uid: RunUid, claim: u64) -> Result<Option<SlotStatus>, StoreError> {
        flow::status(&*self.disk, uid, claim)
    }

    /// The claim of a run to its concurrency key, with its place in the queue; `None` if the run never asked, or if its
    /// claim ended long ago.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn slot_of(&self, uid: RunUid) -> Result<Option<SlotStanding>, StoreError> {
        flow::standing(&*self.disk.view(), uid)
    }

    /// All runs that have to end before a run gets the concurrency slot that it wants with
    /// [`SlotConflict::Replace`](super::SlotConflict::Replace), oldest first. `None` if the run does not wait with a
    /// claim of this number, as far as this node knows.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn slot_replaced(&self, uid: RunUid, claim: u64) -> Result<Option<Vec<SlotRun>>, StoreError> {
        flow::replaced(&*self.disk.view(), uid, claim)
    }

    /// The runs that hold a concurrency key, oldest first; at most `limit`.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn slot_holders(&self, key: &SlotKey, limit: usize) -> Result<Vec<SlotRun>, StoreError> {
        flow::line(&*self.disk.view(), key, false, limit)
    }

    /// The runs that wait for a concurrency key, in the order of the queue; at most `limit`.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn slot_waiters(&self, key: &SlotKey, limit: usize) -> Result<Vec<SlotRun>, StoreError> {
        flow::line(&*self.disk.view(), key, true, limit)
    }

    /// Concurrency keys of a namespace that are in use, after `after`; at most `limit`. If
    /// `workflow` is not empty, only its keys.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn slot_keys(&self, namespace: &str, workflow: &str, after: Option<&SlotKey>, limit: usize) -> Result<Vec<SlotUse>, StoreError> {
        flow::keys(&*self.disk.view(), namespace, workflow, after, limit)
    }

    /// How many runs of a workflow are parked because it is paused, counted up to `most`.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn parked_runs(&self, namespace: &str, workflow: &str, most: usize) -> Result<usize, StoreError> {
        flow::parked_runs(&*self.disk.view(), namespace, workflow, most)
    }

    /// How much all attempts have used of a budget that runs share, as far as the leaders of the
    /// shards have reported it.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn used(&self, meter: &Meter) -> Result<f64, StoreError> {
        flow::used(&*self.disk, meter)
    }

    /// How much is used of a budget of a limit, by key of the limit. `unit` and `until`, its end,
    /// name the budget.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn used_of_limit(&self, until: Timestamp, limit: &str, unit: &str) -> Result<BTreeMap<String, f64>, StoreError> {
        flow::used_of_limit(&*self.disk.view(), until, limit, unit)
    }

    /// The stored buckets of rates with the times at which they are full, and the breakers with the ends of their open times.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn buckets_and_breakers(&self) -> Result<[Vec<(LimitRef, Timestamp)>; 2], StoreError> {
        Ok([flow::rate_buckets(&*self.disk.view())?, flow::open_breakers(&*self.disk.view())?])
    }

    /// Publishes the changes of flow control that one apply call made.
    pub(super) fn publish_flow(&self, changes: flow::Changes) {
        if let Err(error) = self.flow.publish(changes, || FlowState::read(&*self.disk)) {
            // Only log the error: when a disk fails, the Raft host stops the node. Until then, the
            // old state stays in force.
            tracing::error!(%error, "limits and switches can't be read");
        }
    }

    /// At most `limit` versions of a workflow older than `before` (0: all), the newest first.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn list_versions(&self, namespace: &str, name: &str, before: u64, limit: usize) -> Result<VersionPage, StoreError> {
        workflow::versions(&*self.disk.view(), namespace, name, before, limit)
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub(super) fn workflow_cache(&self) -> &workflow::WorkflowCache {
        &self.workflows
    }

    /// Publishes the cluster information, if it was changed, and the new revision.
    pub(super) fn publish(&self, cluster: Option<Arc<ClusterInfo>>, revision: Index) {
        let news = cluster.clone();
        self.published.send_if_modified(|view| {
            let changed = cluster.is_some() || revision > view.revision;
            if let Some(cluster) = cluster {
                view.cluster = Some(cluster);
            }
            view.revision = view.revision.max(revision);
            changed
        });
        if news.is_some() {
            self.cluster.send_replace(news);
        }
    }

    /// Reads everything again after a snapshot has replaced the stored state.
    pub(super) fn reload(&self) -> Result<(), StoreError> {
        self.workflows.after_change();
        self.flow.replaced(FlowState::read(&*self.disk)?);
        self.secrets.send_replace(Arc::new(secret::read(&*self.disk)?));
        self.access.send_replace(Arc::new(access::read(&*self.disk)?));
        self.objectives.send_replace(Arc::new(objectives::read(&*self.disk)?));
        self.triggers.send_replace(Arc::new(TriggerBook::read(&*self.disk)?));
        self.resources.send_replace(Arc::new(resource::read(&*self.disk, &self.policies())?));
        let backup = backup::get(&*self.disk)?;
        self.marks.restored(mark::get(&*self.disk, SYSTEM_GROUP)?, backup.is_some());
        self.backup.send_replace(backup);
        let view = read_view(&*self.disk)?;
        self.published.send_replace(view.clone());
        self.cluster.send_replace(view.cluster);
        self.schedules_changed(None);
        Ok(())
    }
}

fn read_view(disk: &dyn Disk) -> Result<SystemView, StoreError> {
    Ok(SystemView { cluster: cluster::get(disk)?.map(Arc::new), revision: revision::get(disk, SYSTEM_GROUP)? })
}
