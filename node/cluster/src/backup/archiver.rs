//! Archives one group, on its leader: new log records every few seconds, and a copy of the state when one is
//! due.

use std::{sync::Arc, time::Duration};

use quorus_node_base::observe::names;
use quorus_node_state::{
    archive::{Archive, CopyName, GroupFiles, LogName, Mark, files::encode_log, layout, layout::mark_at},
    store::mark,
    system::Backup,
};
use quorus_raft::{Entry, Group, History, Index};
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::{BackupError, Parts, copy, expiry, mark_of};

/// How often the archiver looks for new records.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// New records are written after this time at the latest.
const WRITE_EVERY: Duration = Duration::from_secs(5);
/// New records are written at once when they have this many bytes. This is also the approximate size limit of
/// a file.
const FILE_BYTES: usize = 4 << 20;
/// Pause after a failure. It doubles after each further one, up to the maximum.
const AGAIN_MIN: Duration = Duration::from_secs(1);
const AGAIN_MAX: Duration = Duration::from_secs(60);

/// Archives a group while this node leads it, in one term.
pub(super) struct Archiver {
    group: Group,
    backup: Backup,
    parts: Parts,
    /// Permits for backup copies, of which all groups of this node share one.
    copies: Arc<Semaphore>,
    pause: Duration,
}

/// The progress of the group's backup.
#[derive(Default)]
struct Place {
    /// The first index that is not archived. `None` if the archive needs a new copy of the state first.
    next: Option<Index>,
    /// The highest backup mark that is archived.
    mark: Mark,
    /// The latest backup copy that is complete or being written.
    copy: Option<CopyName>,
    /// The task that writes a backup copy, or removes expired files.
    job: Option<Job>,
    /// When log records were last written to the archive.
    written: Option<Instant>,
}

enum Job {
    Copy(CopyName, AbortOnDropHandle<Result<(), BackupError>>),
    Expiry(AbortOnDropHandle<Result<(), BackupError>>),
}

impl Drop for Archiver {
    fn drop(&mut self) {
        self.parts.progress.ended(self.group.id());
    }
}

impl Archiver {
    pub(super) fn new(group: Group, backup: Backup, parts: Parts, copies: Arc<Semaphore>) -> Self {
        Self { group, backup, parts, copies, pause: AGAIN_MIN }
    }

    /// Archives the group until the future is dropped.
    pub(super) async fn run(mut self) {
        loop {
            let Err(error) = self.work().await else { return };
            self.failed(&error).await;
        }
    }

    /// Opens the archive, and continues after its last record. Returns only errors that concern the whole
    /// archive. After others it tries again.
    async fn work(&mut self) -> Result<(), BackupError> {
        let archive = Archive::open(&self.backup.to)?;
        self.check(&archive).await?;
        let mut place = self.find_place(&archive).await?;
        self.succeeded();
        loop {
            match self.go_on(&archive, &mut place).await {
                Ok(()) => tokio::time::sleep(LOOK_EVERY).await,
                Err(error) => self.failed(&error).await,
            }
        }
    }

    async fn failed(&mut self, error: &BackupError) {
        let group = self.group.id();
        tracing::warn!(group, %error, again_in = ?self.pause, "this group can't be backed up now; trying again");
        metrics::counter!(names::BACKUP_FAILURES).increment(1);
        self.parts.progress.change(group, |progress| progress.error = Some(error.to_string()));
        self.show_lag();
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(AGAIN_MAX);
    }

    fn succeeded(&mut self) {
        self.pause = AGAIN_MIN;
        self.parts.progress.change(self.group.id(), |progress| progress.error = None);
    }

    /// Checks that the archive is the one of this cluster. If it is empty, this node may see another folder than the
    /// others, for example because a disk is not mounted.
    async fn check(&self, archive: &Archive) -> Result<(), BackupError> {
        let url = || archive.url().to_owned();
        let Some(cluster) = self.parts.system.cluster() else { return Err(BackupError::NoQuorum) };
        let Some(found) = archive.cluster().await? else { return Err(BackupError::Empty { url: url() }) };
        if found.cluster_id != cluster.cluster_id {
            return Err(BackupError::OtherCluster { url: url(), found });
        }
        if let Some(by) = archive.superseded().await? {
            return Err(BackupError::Superseded { url: url(), by });
        }
        Ok(())
    }

    /// Finds out how far an earlier leader has archived the group.
    async fn find_place(&self, archive: &Archive) -> Result<Place, BackupError> {
        let group = self.group.id();
        // After a read barrier, this replica has applied everything that an earlier leader could archive.
        self.group.read_barrier().await.map_err(|_| BackupError::NoQuorum)?;
        let folder = layout::folder(group);
        let mut names = archive.list(&format!("{folder}/copy"), None).await?;
        let copies = GroupFiles::of(group, names.iter().map(String::as_str)).copies;
        let since = mark_at(self.backup.since);
        // A backup copy from before this backup began can't be continued: records since then may have no marks.
        let Some(copy) = copies.last().copied().filter(|copy| copy.mark > since) else { return Ok(Place::default()) };
        // The first file after a backup copy may begin before it, but not before the previous copy.
        let previous = copies.iter().rev().nth(1).copied();
        let from = copies.iter().rev().nth(2).map(|copy| format!("{folder}/log/{:020}", copy.index));
        names.extend(archive.list(&format!("{folder}/log"), from.as_deref()).await?);
        let files = GroupFiles::of(group, names.iter().map(String::as_str));
        // An earlier leader may have made the backup copy before it wrote the records that lead to it.
        let before_copy = || Some(files.after(previous?).last()?).filter(|log| self.has_records_after(*log));
        let last = files.after(copy).last().or_else(before_copy);
        if let Some(last) = last {
            self.must_continue(archive, last).await?;
        }
        let (next, mark) = last.map_or((copy.index + 1, copy.mark), |last| (last.last + 1, last.mark));
        self.parts.progress.change(group, |progress| {
            progress.first = copies.first().map(|copy| copy.mark);
            progress.last = mark;
        });
        Ok(Place { next: Some(next), mark, copy: Some(copy), ..Place::default() })
    }

    /// True if the records after a file have not been purged.
    fn has_records_after(&self, log: LogName) -> bool {
        matches!(self.group.history(log.last + 1, 1), Ok(History::Records { .. }))
    }

    /// Returns an error if the log of the group has other records than a file, or ends before it.
    async fn must_continue(&self, archive: &Archive, log: LogName) -> Result<(), BackupError> {
        let lost = || BackupError::LostRecords { url: archive.url().to_owned() };
        if log.last > *self.group.applied().borrow() {
            return Err(lost());
        }
        let records = archive.log(self.group.id(), log).await?;
        let Some(archived) = records.last() else { return Ok(()) };
        // If the log entry was purged, nothing can be compared.
        match self.group.history(archived.index, 1)? {
            History::Records { records, .. } if records.first() != Some(archived) => Err(lost()),
            _ => Ok(()),
        }
    }

    /// Writes the log records and backup copies that are due.
    async fn go_on(&mut self, archive: &Archive, place: &mut Place) -> Result<(), BackupError> {
        self.end_job(archive, place).await?;
        if place.job.is_none() && self.copy_is_due(place) {
            self.begin_copy(archive, place)?;
        }
        while self.write_records(archive, place).await? {}
        self.show_lag();
        Ok(())
    }

    /// Takes the result of a job that has ended.
    async fn end_job(&mut self, archive: &Archive, place: &mut Place) -> Result<(), BackupError> {
        let has_ended = |job: &mut Job| match job {
            Job::Copy(_, task) | Job::Expiry(task) => task.is_finished(),
        };
        match place.job.take_if(has_ended) {
            None => return Ok(()),
            Some(Job::Expiry(task)) => task.await??,
            Some(Job::Copy(copy, task)) => {
                let group = self.group.id();
                let copied = task.await.map_err(BackupError::from).flatten();
                self.parts.progress.change(group, |progress| progress.copying = false);
                if let Err(error) = copied {
                    // The records after the backup copy are archived, but can't be restored without one.
                    place.copy = None;
                    return Err(error);
                }
                self.parts.progress.change(group, |progress| {
                    progress.first.get_or_insert(copy.mark);
                });
                let kept = u64::try_from(self.backup.keep.as_millis()).unwrap_or(u64::MAX);
                let oldest = self.now().saturating_sub(kept);
                let archive = archive.clone();
                let task = tokio::spawn(async move { expiry::remove(&archive, group, oldest).await });
                place.job = Some(Job::Expiry(AbortOnDropHandle::new(task)));
            }
        }
        self.succeeded();
        Ok(())
    }

    fn now(&self) -> Mark {
        mark_at(self.parts.clock.now())
    }

    fn copy_is_due(&self, place: &Place) -> bool {
        let age = |copy: CopyName| Duration::from_millis(self.now().saturating_sub(copy.mark));
        place.next.is_none() || place.copy.is_none_or(|copy| age(copy) >= self.backup.copy_every)
    }

    /// Begins to copy the state as it is now, unless another copy is being written on this node.
    fn begin_copy(&mut self, archive: &Archive, place: &mut Place) -> Result<(), BackupError> {
        let Ok(permit) = self.copies.clone().try_acquire_owned() else { return Ok(()) };
        let group = self.group.id();
        let state = self.group.copy_state()?;
        let copy = CopyName { index: state.index(), mark: mark::get(state.view(), group)? };
        if copy.mark <= mark_at(self.backup.since) {
            // The cluster has no mark since the backup began. The first one is committed soon, and the backup copy can
            // begin then.
            return Ok(());
        }
        if place.next.is_none() {
            (place.next, place.mark) = (Some(copy.index + 1), copy.mark);
        }
        place.copy = Some(copy);
        self.parts.progress.change(group, |progress| progress.copying = true);
        let (archive, time) = (archive.clone(), self.parts.clock.now());
        let task = tokio::spawn(async move {
            let _permit = permit;
            copy::upload(&archive, group, copy, state, time).await
        });
        place.job = Some(Job::Copy(copy, AbortOnDropHandle::new(task)));
        Ok(())
    }

    /// Writes a file with new records, if it is time. Returns true if there may be more.
    async fn write_records(&mut self, archive: &Archive, place: &mut Place) -> Result<bool, BackupError> {
        let Some(first) = place.next else { return Ok(false) };
        let is_full = self.group.log_bytes_since(first) >= FILE_BYTES as u64;
        if !is_full && place.written.is_some_and(|written| written.elapsed() < WRITE_EVERY) {
            return Ok(false);
        }
        let (records, next) = match self.group.history(first, FILE_BYTES)? {
            History::Records { records, next } => (records, next),
            History::Purged => {
                tracing::warn!(group = self.group.id(), "records were purged before they were archived; a new copy follows");
                (place.next, place.copy, place.job) = (None, None, None);
                self.parts.progress.change(self.group.id(), |progress| progress.copying = false);
                return Ok(false);
            }
        };
        place.written = Some(Instant::now());
        let group = self.group.id();
        if !records.is_empty() {
            let mark = self.highest_mark(&records)?.max(place.mark);
            let file = encode_log(&records);
            metrics::counter!(names::BACKUP_BYTES).increment(file.len() as u64);
            // An earlier leader may have written the same file.
            archive.create(&LogName { first, last: next - 1, mark }.path(group), file).await?;
            (place.next, place.mark) = (Some(next), mark);
            self.succeeded();
        }
        let is_complete = next > *self.group.applied().borrow();
        let now = self.parts.clock.now();
        self.parts.progress.change(group, |progress| {
            progress.last = place.mark;
            if is_complete {
                progress.complete_at = Some(now);
            }
        });
        Ok(!is_complete)
    }

    fn highest_mark(&self, records: &[Entry]) -> Result<Mark, BackupError> {
        let group = self.group.id();
        records.iter().try_fold(0, |highest, entry| Ok(mark_of(group, entry)?.max(highest)))
    }

    /// Shows how old the archive of the group is.
    fn show_lag(&self) {
        let group = self.group.id();
        let complete_at = self.parts.progress.groups().get(&group).and_then(|progress| progress.complete_at);
        let since = complete_at.unwrap_or(self.backup.since);
        let lag = self.parts.clock.now().0.saturating_sub(since.0).max(0);
        metrics::gauge!(names::BACKUP_LAG, "shard" => group.to_string()).set(lag as f64 / 1000.0);
    }
}
