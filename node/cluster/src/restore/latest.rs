//! Reads the latest state of group 0 that a backup has. It tells what was revoked and changed after the restored mark.
//!
//! Damaged and missing files are left out and counted, because they are a reason to restore an earlier time. If the
//! storage does not answer, the restore fails: the next try may find a revocation in the file.

use std::sync::Arc;

use quorus_engine::Timestamp;
use quorus_node_base::causes::with_causes;
use quorus_node_state::{
    archive::{ArchiveError, CopyName, GroupFiles, layout},
    system::{AccessBook, ClusterInfo, SYSTEM_GROUP, SystemCommand, SystemReplica, SystemStore},
};
use quorus_proto::log::StoredChange;
use quorus_raft::{Entry, Index, load::Loader};

use super::{RestoreError, load::Loading};

/// What group 0 knew at the end of the backup.
pub(super) struct Latest {
    pub(super) cluster: Arc<ClusterInfo>,
    pub(super) access: Arc<AccessBook>,
    /// The changes that are kept for audits, from the restored mark on.
    pub(super) changes: Vec<StoredChange>,
    /// The time of the last record that was read.
    pub(super) until: Timestamp,
    /// How many entries of the log could not be read.
    pub(super) missing: u64,
}

/// How far the log of group 0 is read.
struct Reading {
    last: Index,
    until: Timestamp,
    missing: u64,
}

impl Reading {
    /// Takes the entries of a file that covers the indexes from `first` to `last`. Returns those that have to be applied.
    fn take(&mut self, first: Index, last: Index, mut entries: Vec<Entry>) -> Vec<Entry> {
        self.missing += first.saturating_sub(self.last + 1);
        entries.retain(|entry| entry.index > self.last && self.applies(entry));
        self.last = last;
        entries
    }

    fn applies(&mut self, entry: &Entry) -> bool {
        let Ok((time, command)) = SystemCommand::decode(entry.record.clone()) else {
            self.missing += 1;
            return false;
        };
        self.until = self.until.max(time);
        // Other commands may refer to what a missing one has made.
        self.missing == 0 || matches!(command, SystemCommand::ChangeAccess(_) | SystemCommand::ChangeTrust(_))
    }
}

impl<'a> Loading<'a> {
    /// Reads the latest state of group 0 into the disk, where the restored state replaces it later. `restored` is the
    /// index of the last record that belongs to the restored mark.
    pub(super) async fn latest(&self, restored: Index) -> Result<Latest, RestoreError> {
        (self.tell)("reads what was revoked after the wanted time".to_owned());
        let names = self.archive.list(&layout::folder(SYSTEM_GROUP), None).await?;
        let files = GroupFiles::of(SYSTEM_GROUP, names.iter().map(String::as_str));
        let mut begun = None;
        for copy in files.copies.iter().rev() {
            begun = unless_damaged(self.begin_with(*copy).await)?;
            if begun.is_some() {
                break;
            }
        }
        let no_state = || RestoreError::Group { group: SYSTEM_GROUP, reason: "it knows no cluster".to_owned() };
        let (mut loader, system, mut reading) = begun.ok_or_else(no_state)?;
        let mut machine = SystemReplica::new(system.clone());
        for file in &files.logs {
            if file.last <= reading.last {
                continue;
            }
            let read = self.archive.log(SYSTEM_GROUP, *file).await.map_err(RestoreError::from);
            let Some(entries) = unless_damaged(read)? else { continue };
            let entries = reading.take(file.first, file.last, entries);
            if let Err(error) = loader.apply(&mut machine, &entries) {
                tracing::warn!(error = with_causes(&error), "records after the restored time can't be applied");
                reading.missing += entries.len() as u64;
            }
        }
        let end = files.logs.iter().map(|file| file.last).chain(files.copies.iter().map(|copy| copy.index)).max();
        let changes = system.kept_changes(0, usize::MAX)?.into_iter().map(|(_, change)| change);
        Ok(Latest {
            cluster: system.cluster().ok_or_else(no_state)?,
            access: system.access(),
            changes: changes.filter(|change| change.revision > restored).collect(),
            until: reading.until,
            missing: reading.missing + end.unwrap_or(0).saturating_sub(reading.last),
        })
    }

    async fn begin_with(&self, copy: CopyName) -> Result<(Loader<'a>, SystemStore, Reading), RestoreError> {
        let done = self.archive.copy(SYSTEM_GROUP, copy).await?;
        let loader = self.load_copy(SYSTEM_GROUP..SYSTEM_GROUP + 1, copy, &done).await?;
        Ok((loader, SystemStore::open(self.disk.clone())?, Reading { last: copy.index, until: Timestamp(done.time_ms), missing: 0 }))
    }
}

/// `None` if a file can't be used, however often it is read.
fn unless_damaged<T>(read: Result<T, RestoreError>) -> Result<Option<T>, RestoreError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(error @ (RestoreError::Archive(ArchiveError::Store { .. }) | RestoreError::Disk(_) | RestoreError::Raft(_))) => Err(error),
        Err(error) => {
            tracing::warn!(error = with_causes(&error), "a file after the restored time is left out");
            Ok(None)
        }
    }
}
