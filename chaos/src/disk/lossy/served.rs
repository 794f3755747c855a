//! Starts a process that serves a simulated disk under the data folder of a node.
//!
//! **Invariant:** that process ends with the one that started it, and its watchdog then unmounts
//! the disk.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::process::Process;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use super::control::{Order, order};

/// How long mounting a disk may take, also on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Path of the socket that takes orders for a node's disk.
pub fn socket_of(folder: &Path, id: u64) -> PathBuf {
    folder.join(format!("disk-{id}.sock"))
}

/// The folder at which a node's disk is mounted: the node's data folder.
pub fn place_of(folder: &Path, id: u64) -> PathBuf {
    folder.join(format!("node-{id}"))
}

/// Mounts a disk for a node, and waits until it takes orders.
pub async fn mount(folder: &Path, id: u64) -> anyhow::Result<Process> {
    let socket = socket_of(folder, id);
    let mut command = Command::new(std::env::current_exe().context("finding this program")?);
    command.args(["disk", "mount", "--backing"]).arg(folder.join(format!("backing-{id}")));
    command.arg("--at").arg(place_of(folder, id)).arg("--control").arg(&socket);
    // An earlier disk may have left its socket behind.
    let _ = fs::remove_file(&socket);
    let log = folder.join(format!("disk-{id}.log"));
    let mut process = Process::start(&format!("disk {id}"), command, &log)?;
    let deadline = Instant::now() + PATIENCE;
    while order(&socket, &Order::Show).is_err() {
        process.must_live().with_context(|| fs::read_to_string(&log).unwrap_or_default().trim().to_owned())?;
        if Instant::now() > deadline {
            bail!("disk {id} is not mounted after {} s; see {}", PATIENCE.as_secs(), log.display());
        }
        sleep(LOOK_AGAIN).await;
    }
    Ok(process)
}
