//! The backup of the cluster: its settings, and the marks that are committed for it.

pub(super) mod hold;
pub(super) mod marks;
pub(super) mod restored;
pub(super) mod timer_shifts;
pub(super) mod withdrawals;

use std::time::Duration;

use prost::Message;
use quorus_engine::{Principal, Timestamp};
use quorus_proto::log::{BackupSettings, SetBackup, StoredBackup};

use super::{SYSTEM_GROUP, overlay::Overlay, replica::AppliedAt};
use crate::{
    archive::Mark,
    codec::{self, principal_from_proto},
    formats::Format,
    store::{
        StoreError,
        key::{Family, KeyWriter},
        mark,
        reader::Reader,
    },
};

/// The backup of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Backup {
    /// URL of the archive.
    pub to: String,
    /// Time between two copies of the state.
    pub copy_every: Duration,
    /// How long the archive is kept.
    pub keep: Duration,
    /// Since when the cluster is backed up to this archive.
    pub since: Timestamp,
    /// Who has last changed the settings.
    pub by: Principal,
}

pub(super) fn key() -> bytes::Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Backup, 0).finish()
}

fn stored(reader: &(impl Reader + ?Sized)) -> Result<Option<StoredBackup>, StoreError> {
    Ok(reader.read(&key())?.map(|bytes| codec::decode("backup", bytes)).transpose()?)
}

/// Reads the backup of the cluster; `None` if it has none.
pub(super) fn get(reader: &(impl Reader + ?Sized)) -> Result<Option<Backup>, StoreError> {
    let Some(StoredBackup { settings, since_ms, by }) = stored(reader)? else { return Ok(None) };
    let BackupSettings { to, copy_every_ms, keep_ms } = settings.unwrap_or_default();
    Ok(Some(Backup {
        to,
        copy_every: Duration::from_millis(copy_every_ms),
        keep: Duration::from_millis(keep_ms),
        since: Timestamp(since_ms),
        by: by.map(principal_from_proto).unwrap_or_default(),
    }))
}

/// Begins, changes or ends the backup. Returns false if nothing had to be changed.
pub(super) fn set(overlay: &mut Overlay<'_>, at: AppliedAt, command: SetBackup) -> Result<bool, StoreError> {
    let known = stored(overlay)?;
    let is_so = known.as_ref().and_then(|known| known.settings.as_ref()) == command.settings.as_ref();
    // Shards can't store backup marks in older formats.
    if at.format < Format::V3 || is_so {
        return Ok(false);
    }
    let Some(settings) = command.settings else {
        overlay.delete(key());
        return Ok(true);
    };
    let goes_on = known.filter(|known| known.settings.as_ref().is_some_and(|known| known.to == settings.to));
    let since_ms = goes_on.map_or(at.time.0, |known| known.since_ms);
    overlay.put(key(), StoredBackup { settings: Some(settings), since_ms, by: command.principal }.encode_to_vec().into());
    Ok(true)
}

/// Commits a mark. Returns false if it is not higher than the last one, or if there is no backup.
pub(super) fn commit_mark(overlay: &mut Overlay<'_>, mark: Mark) -> Result<bool, StoreError> {
    if stored(overlay)?.is_none() || mark <= mark::get(overlay, SYSTEM_GROUP)? {
        return Ok(false);
    }
    overlay.put(mark::key(SYSTEM_GROUP), mark::encode(mark));
    Ok(true)
}

#[cfg(test)]
mod tests {
    use quorus_proto::log::Principal as StoredPrincipal;
    use quorus_raft::disk::{Batch, Disk, Durability, MemoryDisk};

    use super::*;
    use crate::{codec::golden, system::SystemCommand};

    fn at(time: i64, format: Format) -> AppliedAt {
        AppliedAt { index: 1, time: Timestamp(time), format }
    }

    fn command(to: &str) -> SetBackup {
        let settings = BackupSettings { to: to.to_owned(), copy_every_ms: 86_400_000, keep_ms: 2_592_000_000 };
        let principal = StoredPrincipal { subject: "ada".to_owned(), ..StoredPrincipal::default() };
        SetBackup { settings: Some(settings), principal: Some(principal) }
    }

    #[test]
    fn marks_rise_while_there_is_a_backup() {
        let disk = MemoryDisk::new();
        let mut overlay = Overlay::new(&disk);
        assert!(!set(&mut overlay, at(1, Format::V2), command("a")).unwrap(), "format 2 has no marks");
        assert!(!commit_mark(&mut overlay, 5).unwrap(), "there is no backup");
        assert!(set(&mut overlay, at(2, Format::V3), command("a")).unwrap());
        assert!(!set(&mut overlay, at(3, Format::V3), command("a")).unwrap());
        let committed = [5, 5, 4, 6].map(|mark| commit_mark(&mut overlay, mark).unwrap());
        assert_eq!(committed, [true, false, false, true]);
        let mut batch = Batch::new();
        overlay.write(&mut batch);
        disk.write(batch, Durability::Buffered).unwrap();
        let reader: &dyn Disk = &disk;
        let backup = get(reader).unwrap().unwrap();
        assert_eq!((backup.to.as_str(), backup.since, backup.by.subject.as_str()), ("a", Timestamp(2), "ada"));
        assert_eq!(mark::get(reader, SYSTEM_GROUP).unwrap(), 6);

        let mut overlay = Overlay::new(&disk);
        let mut weekly = command("a");
        weekly.settings.as_mut().unwrap().copy_every_ms *= 7;
        assert!(set(&mut overlay, at(9, Format::V3), weekly).unwrap());
        assert_eq!(get(&overlay).unwrap().unwrap().since, Timestamp(2), "the archive goes on");
        assert!(set(&mut overlay, at(10, Format::V3), command("b")).unwrap());
        assert_eq!(get(&overlay).unwrap().unwrap().since, Timestamp(10));
        assert!(set(&mut overlay, at(11, Format::V3), SetBackup::default()).unwrap());
        assert_eq!(get(&overlay).unwrap(), None);
    }

    #[test]
    fn commands_keep_their_bytes() {
        let time = Timestamp(1_700_000_000_123);
        for (name, command) in [
            ("system_set_backup_v1", SystemCommand::SetBackup(command("file:///mnt/backup"))),
            ("system_commit_mark_v1", SystemCommand::CommitMark(1_700_000_000_123)),
        ] {
            let bytes = command.encode(time, Format::V1);
            golden::check(name, &bytes);
            assert_eq!(SystemCommand::decode(bytes).unwrap(), (time, command));
        }
    }
}
