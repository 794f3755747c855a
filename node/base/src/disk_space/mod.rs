//! How much room the disk with the data folder has left, and what the node still does with it.
//!
//! RocksDB stops working after a write has failed for lack of room. And runs can only be removed while nodes run,
//! because removing them is a replicated change, too. So a node stops in time ([`level`]), and keeps room in
//! [`reserve`] that lets it start again on a full disk.
//!
//! Invariant: a full disk never keeps the node from removing, cancelling or finishing runs, as long
//! as there is any room to write that down.

mod level;
mod reserve;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

pub use level::Level;
use parking_lot::Mutex;
pub use quorus_raft::disk::Space;
use quorus_raft::disk::space_of;
use tokio_util::sync::CancellationToken;

use self::{
    level::Outlook,
    reserve::{RESERVE_BYTES, Reserve},
};
use crate::{
    crash_point,
    observe::{Readiness, names},
};

/// Name of the readiness check for the room on the disk.
pub const CHECK: &str = "disk";
/// Pause between two checks of the disk.
pub const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Advice in errors about a full disk.
const REMEDY: &str = "remove ended runs with `quorus runs purge`, shorten `retention`, or enlarge the disk";

/// The error of a node that has stopped because its disk is full.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct DiskFull(String);

/// The room on the disk with the data folder. Cheap to clone.
#[derive(Clone)]
pub struct DiskSpace {
    /// `None` if the room is unlimited.
    inner: Option<Arc<Inner>>,
}

struct Inner {
    /// False for a simulated disk.
    is_measured: bool,
    node: AtomicU64,
    folder: PathBuf,
    reserve: Reserve,
    last: Mutex<Last>,
}

/// The result of the last check.
#[derive(Clone, Copy, Default)]
struct Last {
    /// `None` if the file system could not be asked.
    space: Option<Space>,
    outlook: Outlook,
}

impl DiskSpace {
    /// A disk that never gets full, for simulations.
    pub fn unlimited() -> Self {
        Self { inner: None }
    }

    /// Looks at the disk of a data folder before the database is opened. If the disk is full,
    /// deletes the reserve. If there is still too little room, waits for more, because a process
    /// that ends would only be started again. Returns `None` if `stop` is cancelled in the
    /// meantime.
    pub async fn open(node: u64, folder: &Path, readiness: &Readiness, stop: &CancellationToken) -> Option<Self> {
        let inner = Inner {
            is_measured: true,
            node: AtomicU64::new(node),
            folder: folder.to_owned(),
            reserve: Reserve::new(folder),
            last: Mutex::default(),
        };
        let mut waits = false;
        while !inner.can_open() {
            let why = format!("the database can't be opened on a full disk: {}. Delete other files, or enlarge the disk", inner.text());
            if !waits {
                tracing::error!("{why}");
                waits = true;
            }
            readiness.check(CHECK).wait_for(why);
            tokio::select! {
                () = tokio::time::sleep(LOOK_EVERY) => {}
                () = stop.cancelled() => return None,
            }
        }
        if waits {
            readiness.check(CHECK).pass();
        }
        Some(Self { inner: Some(Arc::new(inner)) })
    }

    /// For tests: a disk with 3 GiB of 100 GiB free, as node 7 has seen it.
    pub fn almost_full() -> Self {
        let space = Self::simulated(7);
        space.simulate(3);
        space
    }

    /// A disk of 100 GiB that is never measured. [`Self::simulate`] sets its room.
    pub fn simulated(node: u64) -> Self {
        let folder = Path::new("/data");
        let inner = Inner {
            is_measured: false,
            node: AtomicU64::new(node),
            folder: folder.into(),
            reserve: Reserve::new(folder),
            last: Mutex::default(),
        };
        Self { inner: Some(Arc::new(inner)) }
    }

    /// Sets the free part of a simulated disk.
    pub fn simulate(&self, free_percent: u64) {
        if let Some(inner) = &self.inner {
            let space = Space { free: free_percent << 30, total: 100 << 30 };
            *inner.last.lock() = Last { space: Some(space), outlook: Outlook::at_start(space) };
        }
    }

    /// Sets the number of the node, for errors. A node may know it only after it has opened its database.
    pub fn set_node(&self, node: u64) {
        if let Some(inner) = &self.inner {
            inner.node.store(node, Ordering::Relaxed);
        }
    }

    /// True if [`Self::look`] asks a file system.
    pub fn is_measured(&self) -> bool {
        self.inner.as_ref().is_some_and(|inner| inner.is_measured)
    }

    /// Looks at the disk, and makes the reserve if there is room for it. Blocks as long as the file
    /// system does.
    pub fn look(&self) {
        if let Some(inner) = &self.inner {
            inner.look();
        }
    }

    /// The free space at the last check, in bytes. `None` if it is unlimited or unknown.
    pub fn free_bytes(&self) -> Option<u64> {
        self.inner.as_ref()?.last.lock().space.map(|space| space.free)
    }

    /// How much room there was at the last check.
    pub fn level(&self) -> Level {
        self.inner.as_ref().map_or(Level::Ample, |inner| inner.last.lock().outlook.level)
    }

    /// Why no new runs are started, and what to do; `None` if they are.
    pub fn refusal(&self) -> Option<String> {
        let inner = self.inner.as_ref().filter(|_| self.level() >= Level::Low)?;
        Some(format!("no new runs are started, because the disk is almost full: {}. To make room, {REMEDY}", inner.text()))
    }

    /// Fails if there was too little room for the node to run at the last check.
    ///
    /// # Errors
    /// The reason for the node's stop.
    pub fn check(&self) -> Result<(), DiskFull> {
        let Some(inner) = &self.inner else { return Ok(()) };
        let last = *inner.last.lock();
        let must_stop = last.space.is_some_and(|space| last.outlook.must_stop(space));
        if !must_stop {
            return Ok(());
        }
        Err(DiskFull(format!("the disk is full: {}. The node stops before a write fails. Start it again, then {REMEDY}", inner.text())))
    }
}

impl Inner {
    /// Describes how much room the disk of this node has, for errors.
    fn text(&self) -> String {
        let space = self.last.lock().space.map_or_else(|| "an unknown amount free".to_owned(), |space| space.to_string());
        format!("node {} has {space} in {}", self.node.load(Ordering::Relaxed), self.folder.display())
    }

    fn can_open(&self) -> bool {
        let mut space = self.measure();
        let mut outlook = space.map(Outlook::at_start).unwrap_or_default();
        if space.is_some_and(|space| Level::of(space) == Level::Exhausted) {
            match self.reserve.release() {
                Ok(true) => {
                    tracing::warn!("the disk is full; the reserve was deleted, so that the node can start. To make more room, {REMEDY}");
                    space = self.measure();
                    outlook = space.map_or(outlook, |space| outlook.after(space));
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "the disk is full, and the reserve can't be deleted"),
            }
        }
        *self.last.lock() = Last { space, outlook };
        space.is_none_or(level::can_open)
    }

    fn look(&self) {
        let Some(space) = self.measure() else { return };
        metrics::gauge!(names::DISK_FREE).set(space.free as f64);
        let outlook = self.last.lock().outlook.after(space);
        *self.last.lock() = Last { space: Some(space), outlook };
        if outlook.level == Level::Ample
            && level::can_spare(space, RESERVE_BYTES)
            && let Err(error) = self.reserve.make()
        {
            tracing::debug!(%error, "no room can be kept in reserve");
        }
    }

    fn measure(&self) -> Option<Space> {
        if let Some(free) = crash_point::pretended_free_bytes() {
            return Some(Space { free, total: 100 << 30 });
        }
        // Before its first start, a node has no data folder yet.
        let folder = self.folder.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("."));
        match space_of(folder) {
            Ok(space) => Some(space),
            Err(error) => {
                tracing::debug!(%error, folder = %folder.display(), "it is unknown how much room the disk has");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_node() {
        let space = DiskSpace::almost_full();
        space.set_node(3);
        assert!(space.refusal().unwrap().contains("node 3 has"));
    }

    #[test]
    fn a_folder_that_does_not_exist_yet_has_the_room_of_its_disk() {
        let folder = tempfile::tempdir().unwrap();
        let space = space_of(folder.path()).unwrap();
        assert!(space.total >= space.free && space.total > 0, "{space}");
        let inner = Inner {
            node: AtomicU64::new(7),
            folder: folder.path().join("new/data"),
            reserve: Reserve::new(folder.path()),
            last: Mutex::default(),
            is_measured: true,
        };
        assert_eq!(inner.measure().unwrap().total, space.total);
    }

    #[test]
    fn a_refusal_says_where_there_is_how_much_room_and_what_to_do() {
        let disk = DiskSpace::almost_full();
        let refusal = disk.refusal().unwrap();
        for part in ["node 7 has 3.0 GiB of 100.0 GiB free in /data", "quorus runs purge", "retention"] {
            assert!(refusal.contains(part), "{refusal}");
        }
        assert!(disk.check().is_ok());
        assert_eq!(DiskSpace::unlimited().refusal(), None);
    }
}
