//! Decides which groups this node archives: those that it leads.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::ManuallyDrop,
    sync::Arc,
    time::Duration,
};

use quorus_node_base::{
    clock::{Clock, bound::ClockBound},
    tasks::Restartable,
};
use quorus_node_state::{
    archive::Storages,
    system::{Backup, SystemPort, SystemStore},
};
use quorus_raft::{GroupId, Host, KeptHistory, Term};
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Progress, archiver::Archiver, marker};

/// Pause between two checks which groups this node leads. A node that stops waits for the archivers of new leaders.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The dependencies of the tasks that write backups. Cheap to clone.
#[derive(Clone)]
pub struct Parts {
    /// The groups with a replica on this node.
    pub host: Host,
    /// This node's replica of group 0, with the settings of the backup.
    pub system: SystemStore,
    /// Sends commands to the leader of group 0.
    pub port: SystemPort,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Tells whether a majority agrees with that clock.
    pub clock_bound: ClockBound,
    /// Opens the archive.
    pub storages: Storages,
    /// The progress of the backups.
    pub progress: Progress,
}

/// Backs the cluster up while its settings ask for that, until `stop` is cancelled. `history` must be from before the groups were
/// opened.
pub fn start(parts: Parts, history: KeptHistory, stop: CancellationToken) {
    // The groups still run while the node stops, and it may lead again after its next start.
    let history = ManuallyDrop::new(parts.system.backup().map(|_| history));
    parts.host.tasks().restartable(Restartable::Backup, &stop, (parts.clone(), history), |(parts, history)| {
        Box::pin(async move {
            let mut backup = parts.system.watch_backup();
            while backup.wait_for(Option::is_some).await.is_ok() {
                // Archivers read the logs, also after an outage of the storage, and on a node that has just become a leader.
                history.get_or_insert_with(|| parts.host.keep_history());
                let Parts { host, system, port, clock, clock_bound, .. } = &*parts;
                tokio::join!(marker::run(host.clone(), system.clone(), port.clone(), clock.clone(), clock_bound), archive_groups(parts));
                **history = None;
            }
        })
    });
}

/// Archives the groups that this node leads, until the backup ends.
async fn archive_groups(parts: &Parts) {
    // One copy at a time, because each of them reads a whole state.
    let copies = Arc::new(Semaphore::new(1));
    let mut running: BTreeMap<GroupId, (Term, Backup, DropGuard)> = BTreeMap::new();
    while let Some(backup) = parts.system.backup() {
        let groups: BTreeMap<_, _> = parts
            .host
            .groups()
            .into_iter()
            .filter_map(|group| {
                let now = *group.leadership().borrow();
                now.here.then(|| (group.id(), (now.term, group)))
            })
            .collect();
        // An archiver that is dropped here is replaced at the next check, when its tasks have ended. After a
        // change of the settings, this happens to the archivers of all groups.
        let known: BTreeSet<GroupId> = running.keys().copied().collect();
        running.retain(|id, (term, with, _)| *with == backup && groups.get(id).is_some_and(|(now, _)| now == term));
        for (id, (term, group)) in groups.into_iter().filter(|(id, _)| !known.contains(id)) {
            let (stop, state) = (CancellationToken::new(), (group, backup.clone(), parts.clone(), copies.clone()));
            parts.host.tasks().restartable(Restartable::Archiver, &stop, state, |(group, backup, parts, copies)| {
                Box::pin(Archiver::new(group.clone(), backup.clone(), parts.clone(), copies.clone()).run())
            });
            running.insert(id, (term, backup.clone(), stop.drop_guard()));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
