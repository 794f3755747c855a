//! Checks that no node uses a data folder. Files are only damaged or removed under a stopped node:
//! a running node would read its caches, not the files.

use std::{fs::File, path::Path};

use anyhow::{Context as _, bail};
use rustix::process::{FlockType, fcntl_getlk};

/// Fails if a node has the folder open. RocksDB holds a lock while the database is open.
pub(super) fn must_be_stopped(data_dir: &Path) -> anyhow::Result<()> {
    let path = data_dir.join("db").join("LOCK");
    let file = match File::options().read(true).write(true).open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).with_context(|| format!("opening {}", path.display())),
    };
    let held = fcntl_getlk(&file, &FlockType::WriteLock.into()).context("asking which process holds the lock")?;
    if held.is_some() {
        bail!("a node has {} open; stop it first", data_dir.display());
    }
    Ok(())
}
