//! Removes containers whose lease ends, also if their worker was killed or is frozen. It runs in a process of its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{task::JoinHandle, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{super::folder::Folder, Engine, EngineSettings, Pull};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Pause after a removal has failed.
const TRY_AGAIN: Duration = Duration::from_secs(5);

/// Watches the deadlines in the `state` of a worker. Once the worker has ended, this ends with the last container that it had.
pub async fn guard(program: PathBuf, state: &Path, worker_ended: CancellationToken) {
    let engine = Arc::new(Engine::new(EngineSettings { program, pull: Pull::Never, options: Vec::new() }));
    let mut removals: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
    let mut left: Option<BTreeSet<String>> = None;
    loop {
        let has_ended = worker_ended.is_cancelled();
        let mut folders = Folder::all(state);
        if has_ended {
            // Later containers have the guard of the next worker.
            let left = left.get_or_insert_with(|| folders.iter().map(Folder::name).collect());
            folders.retain(|folder| left.contains(&folder.name()));
            if folders.is_empty() {
                return;
            }
        }
        removals.retain(|_, removal| !removal.is_finished());
        for folder in folders.into_iter().filter(Folder::is_expired) {
            removals.entry(folder.name()).or_insert_with(|| tokio::spawn(remove(Arc::clone(&engine), folder)));
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn remove(engine: Arc<Engine>, folder: Folder) {
    let container = folder.name();
    match engine.remove(&container).await {
        Ok(()) => {
            info!(container, "the guard has removed a container whose lease was not renewed");
            folder.remove();
        }
        Err(error) => {
            warn!(container, error, "the guard can't remove a container whose lease was not renewed, and tries again");
            sleep(TRY_AGAIN).await;
        }
    }
}
