//! Exports the histories of runs to files before the runs are removed.
//!
//! A history is written to `<folder>/<namespace>/<run id>-<uid>.jsonl`, in the format of
//! [`quorus_text::export`]. The file is written under a temporary name, synced and then renamed, so
//! a file with its final name is complete. If the removal of a run is repeated, its file is written
//! again.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

use quorus_engine::RunUid;
use quorus_node_request::wire::{history_event, to_proto};
use quorus_node_state::store::{LoadedRun, ShardStore, StoreError};
use quorus_raft::disk::create_private_folder;
use quorus_text::export;

/// Maximum number of events that are read from the store at a time.
const EVENTS_AT_ONCE: usize = 500;

/// Writes the histories of runs to a folder.
#[derive(Debug)]
pub struct Exporter {
    folder: PathBuf,
}

impl Exporter {
    /// Creates an exporter. The folder is created with the first export.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// Writes the history of a run to a file, or does nothing if there is no such run. Blocks the
    /// thread, since it syncs the file.
    ///
    /// # Errors
    /// The outer error if the run can't be read, the inner error if the file can't be written.
    pub fn export(&self, store: &ShardStore, uid: RunUid) -> Result<io::Result<()>, StoreError> {
        let Some(run) = store.load_run(uid)? else { return Ok(Ok(())) };
        let folder = self.folder.join(file_name(&run.info.namespace));
        let name = format!("{}-{uid}.jsonl", file_name(&run.info.run_id));
        let unfinished = folder.join(format!(".{name}.unfinished"));
        let mut file = match create_folder(&self.folder, &folder).and_then(|()| File::create(&unfinished)) {
            Ok(file) => BufWriter::new(file),
            Err(error) => return Ok(Err(error)),
        };
        match write(&mut file, store, &run) {
            Ok(()) => Ok(file
                .into_inner()
                .map_err(io::IntoInnerError::into_error)
                .and_then(|file| finish(&file, &unfinished, &folder.join(name)))),
            Err(WriteError::Store(error)) => Err(error),
            Err(WriteError::Io(error)) => Ok(Err(error)),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn write(file: &mut impl Write, store: &ShardStore, run: &LoadedRun) -> Result<(), WriteError> {
    let mut wire = to_proto::run_summary(store.group(), &run.info, &run.head);
    wire.input = Some(to_proto::payload(&run.info.input));
    wire.output = run.head.output.as_ref().map(to_proto::payload);
    wire.unread = to_proto::unread(&run.signals);
    file.write_all(export::run_line(&wire).as_bytes())?;
    let mut next = 1;
    loop {
        let events = store.history(run.info.uid, next, EVENTS_AT_ONCE)?;
        for (sequence, event) in &events {
            file.write_all(export::event_line(&wire.run_uid, &history_event::event(*sequence, event)).as_bytes())?;
            next = sequence + 1;
        }
        if events.len() < EVENTS_AT_ONCE {
            break;
        }
    }
    file.write_all(export::end_line(&wire).as_bytes())?;
    Ok(())
}

/// Creates a folder inside of `root` that is missing, and syncs every folder that got a new entry by
/// that: a power loss would take the folder away, and the synced files in it. Only its owner can enter
/// a new `root`.
fn create_folder(root: &Path, folder: &Path) -> io::Result<()> {
    let missing = folder.ancestors().take_while(|ancestor| !ancestor.as_os_str().is_empty() && !ancestor.is_dir()).count();
    create_private_folder(root)?;
    fs::create_dir_all(folder)?;
    for parent in folder.ancestors().skip(1).take(missing) {
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

/// Syncs the file, gives it its final name, and syncs its folder.
fn finish(file: &File, unfinished: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    fs::rename(unfinished, path)?;
    match path.parent() {
        Some(folder) => File::open(folder)?.sync_all(),
        None => Ok(()),
    }
}

/// Turns a namespace or a run id into a file name. They hold only letters, digits, `.`, `_`, `-`
/// and `:`, so only a dot at the beginning has to be escaped.
fn file_name(name: &str) -> String {
    match name.strip_prefix('.') {
        Some(rest) => format!("%2E{rest}"),
        None => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn folders_are_created_at_any_depth_and_once() {
        let root = tempfile::tempdir().unwrap();
        let (exports, folder) = (root.path().join("a"), root.path().join("a/b/c"));
        for _ in 0..2 {
            create_folder(&exports, &folder).unwrap();
            assert!(folder.is_dir());
        }
        assert_eq!(fs::metadata(exports).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn no_name_leaves_the_folder() {
        assert_eq!(file_name(".."), "%2E.");
        assert_eq!(file_name("."), "%2E");
        assert_eq!(file_name("run-1.a:b"), "run-1.a:b");
    }
}
