//! Archives one group, on its leader: new log records every few seconds, and a copy of the state when one is
//! due.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use quorus_engine::Timestamp;
use quorus_node_base::observe::names;
use quorus_node_state::{
    archive::{
        Archive, ClusterFile, CopyName, LogName, Mark, OriginName,
        files::encode_log,
        layout::{mark_at, time_of},
    },
    store::mark,
    system::{Backup, SYSTEM_GROUP},
};

use quorus_raft::{Entry, Group, History, Index, ShardId};
use quorus_rules::Backoff;
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::{
    BackupError, Parts, copy, expiry, mark_of,
    parents::SplitState,
    resume::{self, Found, Known},
};

/// How often the archiver looks for new records.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// New records are written after this time at the latest.
const WRITE_EVERY: Duration = Duration::from_secs(5);
/// New records are written at once when they have this many bytes. This is also the approximate size limit of
/// a file.
const FILE_BYTES: usize = 4 << 20;
/// The archive is listed again after this time for each request that the last list took.
const LIST_EVERY: Duration = Duration::from_secs(60);
/// How many names an object storage lists in one answer.
const NAMES_PER_REQUEST: usize = 1_000;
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
    backoff: Backoff,
    /// The shards whose lag was shown last.
    shown: Range<ShardId>,
    /// Since when the changes of a group without a complete copy are missing. A split may have made it long after the
    /// backup began.
    new_since: Option<Timestamp>,
}

/// The progress of the group's backup.
struct Place {
    /// The first index that is not archived. `None` if the archive needs a new copy of the state first.
    next: Option<Index>,
    /// The number of shards that the group had at least before `next`.
    shard_count: u32,
    /// The highest backup mark that is archived.
    mark: Mark,
    /// The backup mark of a complete copy after which all records until `next` are archived. Later marks can be restored.
    base: Option<Mark>,
    /// True if the group had no complete copy when the archive was listed.
    is_new: bool,
    /// The latest backup copy that is complete or being written.
    copy: Option<CopyName>,
    /// The task that writes a backup copy, or removes expired files.
    job: Option<Job>,
    /// When log records were last written to the archive.
    written: Option<Instant>,
    /// When all of this is read from the archive again.
    list_again: Instant,
}

enum Job {
    Copy(CopyName, AbortOnDropHandle<Result<(), BackupError>>),
    Expiry(AbortOnDropHandle<Result<(), BackupError>>),
}

impl Drop for Archiver {
    fn drop(&mut self) {
        self.parts.progress.ended(self.group.id());
        set_lag(self.shown.clone(), 0);
    }
}

impl Archiver {
    pub(super) fn new(group: Group, backup: Backup, parts: Parts, copies: Arc<Semaphore>) -> Self {
        Self { group, backup, parts, copies, backoff: Backoff::new(AGAIN_MIN, AGAIN_MAX), shown: 0..0, new_since: None }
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
        let archive = self.parts.storages.open(&self.backup.to)?;
        if self.group.id() == SYSTEM_GROUP {
            archive.check_unmixed(&self.owner(&archive).await?).await?;
        }
        let mut known = Known::default();
        loop {
            let mut place = self.find_place(&archive, &mut known).await?;
            let copy = place.copy;
            self.succeeded();
            // Files may get lost. The archiver then continues before the gap, and so writes them again.
            while place.job.is_some() || Instant::now() < place.list_again {
                match self.go_on(&archive, &mut place).await {
                    Ok(()) => tokio::time::sleep(LOOK_EVERY).await,
                    Err(error) if error.is_wrong_archive() => return Err(error),
                    Err(error) => self.failed(&error).await,
                }
            }
            if place.copy != copy {
                // Files expire with each copy, also those of the parents.
                known.split = None;
            }
        }
    }

    async fn failed(&mut self, error: &BackupError) {
        let group = self.group.id();
        let pause = self.backoff.failed();
        tracing::warn!(group, %error, again_in = ?pause, "this group can't be backed up now; trying again");
        metrics::counter!(names::BACKUP_FAILURES).increment(1);
        self.parts.progress.change(group, |progress| {
            progress.error = Some(error.to_string());
            if error.is_wrong_archive() {
                progress.first = None;
            }
        });
        self.show_lag();
        tokio::time::sleep(pause).await;
    }

    fn succeeded(&mut self) {
        self.backoff.reset();
        self.parts.progress.change(self.group.id(), |progress| progress.error = None);
    }

    /// Checks that the archive is the one of this cluster. If it is empty, this node may see another folder than the
    /// others, for example because a disk is not mounted.
    async fn owner(&self, archive: &Archive) -> Result<ClusterFile, BackupError> {
        let url = || archive.url().to_owned();
        let Some(cluster) = self.parts.system.cluster() else { return Err(BackupError::NoQuorum) };
        let Some(found) = archive.cluster().await? else { return Err(BackupError::Empty { url: url() }) };
        if found.cluster_id != cluster.cluster_id {
            return Err(BackupError::OtherCluster { url: url(), found });
        }
        Ok(found)
    }

    /// Finds out from the archive how far the group is archived.
    async fn find_place(&mut self, archive: &Archive, known: &mut Known) -> Result<Place, BackupError> {
        self.owner(archive).await?;
        if let Some(by) = archive.superseded().await? {
            return Err(BackupError::Superseded { url: archive.url().to_owned(), by });
        }
        let found = resume::find(archive, &self.group, mark_at(self.backup.since), known).await?;
        let Found { end, restorable, gaps, base, reach, unlisted_shards, is_new, first_mark, names } = found;
        if is_new {
            self.new_since.get_or_insert(time_of(first_mark.unwrap_or(self.parts.system.marks().highest())));
        }
        self.parts.progress.change(self.group.id(), |progress| {
            progress.first = restorable.map(|range| range.first);
            progress.last = restorable.map_or(0, |range| range.last);
            (progress.gaps, progress.base, progress.reach, progress.unlisted_shards) = (gaps, base, reach, unlisted_shards);
        });
        let pages = u32::try_from(names / NAMES_PER_REQUEST + 1).unwrap_or(u32::MAX);
        let list_every = if known.split == Some(SplitState::Awaited) { WRITE_EVERY } else { LIST_EVERY };
        Ok(Place {
            next: end.map(|end| end.next),
            shard_count: end.map_or(0, |end| end.shard_count),
            mark: end.map_or(0, |end| end.mark),
            base: end.map(|end| end.base),
            is_new,
            copy: end.map(|end| end.copy),
            job: None,
            written: None,
            list_again: Instant::now() + list_every * pages,
        })
    }

    /// Writes the log records and backup copies that are due.
    async fn go_on(&mut self, archive: &Archive, place: &mut Place) -> Result<(), BackupError> {
        self.end_job(archive, place).await?;
        if place.job.is_none() && self.copy_is_due(place) {
            self.begin_at_split(archive, place).await?;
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
            Some(Job::Expiry(task)) => {
                // The oldest time that can be restored has changed.
                place.list_again = Instant::now();
                task.await??;
            }
            Some(Job::Copy(copy, task)) => {
                let group = self.group.id();
                let copied = task.await.map_err(BackupError::from).flatten();
                self.parts.progress.change(group, |progress| progress.copying = false);
                if let Err(error) = copied {
                    // The records after the backup copy are archived, but can't be restored without one.
                    place.copy = None;
                    return Err(error);
                }
                // After a split, the next list of the archive shows whether earlier marks can be restored, too.
                place.base.get_or_insert(copy.mark);
                let kept = u64::try_from(self.backup.keep.as_millis()).unwrap_or(u64::MAX);
                let oldest = self.now().saturating_sub(kept);
                let archive = archive.clone();
                let task = quorus_tasks::short("backup-expiry", async move { expiry::remove(&archive, group, oldest).await });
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

    /// Lets a group that a split has made during this backup begin where its parent ended. Otherwise the marks before its first
    /// copy would be lost.
    async fn begin_at_split(&self, archive: &Archive, place: &mut Place) -> Result<(), BackupError> {
        let group = self.group.id();
        if !place.is_new || place.next.is_some() {
            return Ok(());
        }
        let Some(origin) = self.group.origin()? else { return Ok(()) };
        let History::Records { records, .. } = self.group.history(origin.index + 1, FILE_BYTES)? else { return Ok(()) };
        if records.first().map(|first| mark_of(group, first)).transpose()?.is_some_and(|mark| mark <= mark_at(self.backup.since)) {
            return Ok(());
        }
        let name = OriginName { parent: origin.parent, index: origin.index, shard_count: origin.end - group };
        copy::write(archive, &name.path(group), Bytes::new()).await?;
        (place.next, place.shard_count) = (Some(origin.index + 1), name.shard_count);
        Ok(())
    }

    /// Begins to copy the state as it is now. While another copy is being written on this node, only a group that can't go on
    /// without one does that: each mark before it would be lost.
    fn begin_copy(&mut self, archive: &Archive, place: &mut Place) -> Result<(), BackupError> {
        if place.next.is_some() && self.copies.available_permits() == 0 {
            return Ok(());
        }
        let group = self.group.id();
        let state = self.group.copy_state()?;
        let copy = CopyName { index: state.index(), mark: mark::get(state.view(), group)?, shard_count: state.shards().end - group };
        if copy.mark <= mark_at(self.backup.since) {
            // The cluster has no mark since the backup began. The first one is committed soon, and the backup copy can
            // begin then.
            return Ok(());
        }
        if place.next.is_none() {
            (place.next, place.mark, place.shard_count) = (Some(copy.index + 1), copy.mark, copy.shard_count);
        }
        place.copy = Some(copy);
        self.parts.progress.change(group, |progress| progress.copying = true);
        let (archive, time, copies) = (archive.clone(), self.parts.clock.now(), self.copies.clone());
        let task = quorus_tasks::short("backup-copy", async move {
            // Nobody closes the semaphore.
            let _permit = copies.acquire().await;
            copy::upload(&archive, group, copy, state, time).await
        });
        place.job = Some(Job::Copy(copy, AbortOnDropHandle::new(task)));
        Ok(())
    }

    /// Writes a file with new records, if it is time. Returns true if there may be more.
    async fn write_records(&mut self, archive: &Archive, place: &mut Place) -> Result<bool, BackupError> {
        let Some(first) = place.next else { return Ok(false) };
        let is_full = self.group.log_bytes_since(first) >= FILE_BYTES as u64;
        // A new mark can be restored once it is archived, and a node that stops waits for that.
        let lacks_mark = self.parts.system.marks().highest() > place.mark;
        if !is_full && !lacks_mark && place.written.is_some_and(|written| written.elapsed() < WRITE_EVERY) {
            return Ok(false);
        }
        let (records, next, split_at) = match self.group.history(first, FILE_BYTES)? {
            History::Records { records, next, split_at } => (records, next, split_at),
            History::Purged => {
                tracing::warn!(group = self.group.id(), "records were purged before they were archived; a new copy follows");
                (place.next, place.base, place.copy, place.job) = (None, None, None, None);
                self.parts.progress.change(self.group.id(), |progress| progress.copying = false);
                return Ok(false);
            }
        };
        place.written = Some(Instant::now());
        let group = self.group.id();
        // The name has the shards at these records, which a later split may have given away. It never has fewer than the
        // group has now: a split at a shard that the group does not have changes nothing.
        let at_records = split_at.map_or(place.shard_count, |at| place.shard_count.min(at.saturating_sub(group)));
        let shard_count = at_records.max(self.group.shards().end - group);
        if !records.is_empty() {
            let mark = self.highest_mark(&records)?.max(place.mark);
            if mark > place.mark {
                // A disk may have been unmounted, or an older version may have given the archive to another cluster.
                self.owner(archive).await?;
            }
            let file = encode_log(&records);
            metrics::counter!(names::BACKUP_BYTES).increment(file.len() as u64);
            copy::write(archive, &LogName { first, last: next - 1, mark, shard_count }.path(group), file).await?;
            (place.next, place.mark, place.shard_count) = (Some(next), mark, shard_count);
            self.succeeded();
        }
        let is_complete = next > *self.group.applied().borrow();
        let now = self.parts.clock.now();
        self.parts.progress.change(group, |progress| {
            if !records.is_empty() {
                progress.reach.insert(shard_count, place.mark);
            }
            // Records that follow no complete copy can't be restored.
            let Some(base) = place.base else { return };
            if place.mark > base {
                if progress.first.is_some() && base > progress.last {
                    progress.gaps.push((progress.last, place.mark));
                }
                if progress.first.is_none() {
                    (progress.first, progress.base) = (Some(place.mark), base);
                }
                progress.last = place.mark;
            }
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
    fn show_lag(&mut self) {
        let group = self.group.id();
        let complete_at = self.parts.progress.groups().get(&group).and_then(|progress| progress.complete_at);
        let since = complete_at.unwrap_or(self.new_since.map_or(self.backup.since, |since| since.max(self.backup.since)));
        let before = std::mem::replace(&mut self.shown, self.group.shards());
        set_lag(self.shown.end..before.end, 0);
        set_lag(self.shown.clone(), self.parts.clock.now().0.saturating_sub(since.0).max(0));
    }
}

fn set_lag(shards: Range<ShardId>, lag_ms: i64) {
    for shard in shards {
        metrics::gauge!(names::BACKUP_LAG, "shard" => shard.to_string()).set(lag_ms as f64 / 1000.0);
    }
}
