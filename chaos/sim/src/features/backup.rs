//! Simulates an operator who begins a backup, and watches its status during the faults. Each time that the status calls
//! restorable is noted together with the files of that moment. `restore` then holds the backup to it.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_node_state::archive::{Mark, Storages};
use quorus_sdk::{Client, Options, v1};

use super::{keys, restore, secure, storage};
use crate::{
    load::work,
    plan,
    scene::Scene,
    story::{self, Story},
};

/// Name of the host of this operator.
pub(crate) const HOST: &str = "backup";
/// The place of the backup.
pub(crate) const URL: &str = "s3://simulated";
/// Log entries that a node keeps at least after a snapshot. With fewer, most would be purged before they are archived.
/// With so many, that happens only during faults.
pub(crate) const KEEP_LOGS_MIN: u64 = 100;

/// Time between two copies: the shortest that a cluster accepts.
const COPY_EVERY: prost_types::Duration = prost_types::Duration { seconds: 60, nanos: 0 };
/// Timeout of a single try.
const TRY_WITHIN: Duration = Duration::from_secs(4);
/// Pause between two requests.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The times that the status has shown, the oldest first. Global, since a process has only one simulated world.
static SHOWN: Mutex<Vec<Shown>> = Mutex::new(Vec::new());

/// A time that the status of the backup has called restorable.
#[derive(Clone)]
pub(crate) struct Shown {
    /// The time, as a mark of the backup.
    pub(crate) mark: Mark,
    /// When the status first showed it, in simulated microseconds.
    pub(crate) at_us: u64,
    /// The files that the storage had then.
    pub(crate) files: Storages,
}

/// All times that the status has shown as the newest restorable one, the oldest first.
pub(crate) fn shown() -> Vec<Shown> {
    SHOWN.lock().clone()
}

/// Begins the backup, and watches it. In a restored cluster, it releases the cluster and repeats lost starts instead. Never returns.
pub(crate) async fn run(scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let client = Client::new(Options { endpoints: scene.endpoints(0), try_timeout: TRY_WITHIN, ..secure::client_options() })?;
    if restore::has_begun() {
        work::insist(&format!("{HOST}: release"), &story, || client.release_cluster(v1::ReleaseClusterRequest::default())).await;
        return keys::send(&client, &story).await;
    }
    // A clock that jumps ahead lets files expire early.
    let jumps = scene.faults.iter().any(|fault| fault.what.kind() == plan::CLOCK_JUMP);
    let keep = (!jumps && Rng::for_purpose(scene.seed, "backup").percent(50)).then_some(COPY_EVERY);
    let request = v1::StartBackupRequest { to: URL.to_owned(), copy_every: Some(COPY_EVERY), keep, principal: None };
    work::insist(&format!("{HOST}: start"), &story, || client.start_backup(request.clone())).await;
    let (again, told) = (client.clone(), story.clone());
    tokio::task::spawn_local(async move {
        told.until_fault().await;
        work::insist(&format!("{HOST}: repeated start"), &told, || again.start_backup(request.clone())).await;
    });
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let Some(until) = client.backup_status().await.ok().and_then(|status| status.restorable_until) else { continue };
        let mark = quorus_proto::time::millis(until).cast_unsigned();
        let mut shown = SHOWN.lock();
        if shown.last().is_none_or(|last| last.mark < mark) {
            shown.push(Shown { mark, at_us: story::now_us(), files: storage::snapshot() });
        }
    }
}
