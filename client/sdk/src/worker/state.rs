//! What a worker keeps in a folder, so that it is the same worker after a restart.
//!
//! Nodes deliver a task again to the incarnation that holds its lease. So a worker with a state executes an attempt again
//! after a restart. That is right only for functions that find what they had begun, as those for containers do.
//!
//! Invariant: only one process at a time has an incarnation. The folder is locked, and a copy on another machine is not used.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

const FILE: &str = "worker.json";

/// The locked folder of a worker.
#[derive(Debug)]
pub struct WorkerState {
    folder: PathBuf,
    /// What the last process has saved, if it ran since this machine was started.
    saved: Option<Saved>,
    _lock: File,
}

#[derive(Debug, Serialize, Deserialize)]
struct Saved {
    machine: String,
    name: String,
    incarnation: String,
    restarts: u32,
}

impl WorkerState {
    /// Makes the folder if it is missing, and locks it. `None` if another worker has it.
    pub fn open(folder: &Path) -> io::Result<Option<Self>> {
        let folder = std::path::absolute(folder)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let lock = File::create(folder.join("lock"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        // Without the file the worker is a new one, which costs its attempts and nothing else.
        let saved = fs::read(folder.join(FILE)).ok().and_then(|bytes| serde_json::from_slice::<Saved>(&bytes).ok());
        Ok(Some(Self { folder, saved: saved.filter(|saved| saved.machine == machine()), _lock: lock }))
    }

    /// The folder, as an absolute path.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The name that the worker had before its restart.
    pub fn name(&self) -> Option<&str> {
        self.saved.as_ref().map(|saved| saved.name.as_str())
    }

    /// Saves a start under this name. Returns the incarnation to use, and a number that is above those of all its sessions so far.
    pub(super) fn start(&self, name: &str, new_incarnation: String) -> io::Result<(String, u64)> {
        let (incarnation, restarts) = match self.saved.as_ref().filter(|saved| saved.name == name) {
            Some(saved) => (saved.incarnation.clone(), saved.restarts.saturating_add(1)),
            None => (new_incarnation, 0),
        };
        let saved = Saved { machine: machine(), name: name.to_owned(), incarnation, restarts };
        quorus_secrets::replace_file(&self.folder.join(FILE), &serde_json::to_vec(&saved)?, 0o600)?;
        Ok((saved.incarnation, u64::from(restarts) << 32))
    }
}

/// Names this machine until it is started again.
fn machine() -> String {
    ["/proc/sys/kernel/hostname", "/proc/sys/kernel/random/boot_id"].map(|path| fs::read_to_string(path).unwrap_or_default()).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_with_a_state_keeps_its_incarnation_and_its_sessions_rise() {
        let folder = tempfile::tempdir().unwrap();
        let start = |name, new: &str| WorkerState::open(folder.path()).unwrap().unwrap().start(name, new.to_owned()).unwrap();
        assert_eq!(start("w", "a"), ("a".to_owned(), 0));
        assert_eq!(start("w", "b"), ("a".to_owned(), 1 << 32));
        assert_eq!(start("other", "c"), ("c".to_owned(), 0));

        let copy = json_of_another_machine(&fs::read(folder.path().join(FILE)).unwrap());
        fs::write(folder.path().join(FILE), copy).unwrap();
        assert_eq!(start("other", "d"), ("d".to_owned(), 0));

        let _first = WorkerState::open(folder.path()).unwrap().unwrap();
        assert!(WorkerState::open(folder.path()).unwrap().is_none());
    }

    fn json_of_another_machine(json: &[u8]) -> Vec<u8> {
        serde_json::to_vec(&Saved { machine: "elsewhere".to_owned(), ..serde_json::from_slice(json).unwrap() }).unwrap()
    }
}
