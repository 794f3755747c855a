//! Finds out from the archive how far a group is archived, and which of its times can be restored.

use std::collections::BTreeMap;

use quorus_node_state::archive::{Archive, ArchiveError, CopyName, GroupFiles, LogName, Mark, MarkRange, OriginName, layout};
use quorus_raft::{Group, History, Index};

use super::{
    BackupError,
    lost_parts::PartCounts,
    marker::MARK_EVERY,
    parents::{self, SplitState},
};

/// What an archiver has read beside the names of its own files. It is read only once.
#[derive(Default)]
pub(super) struct Known {
    parts: PartCounts,
    /// `None` if it was not read, or if the archive has no origin of the group.
    pub(super) split: Option<SplitState>,
}

/// What the archive has of a group.
pub(super) struct Found {
    /// Where to continue. `None` if the archive needs a new copy of the state first.
    pub(super) end: Option<End>,
    /// The oldest and the newest time that can be restored. There may be gaps between them.
    pub(super) restorable: Option<MarkRange>,
    /// The gaps between the listed files: for each, the marks before and after it that can be restored.
    pub(super) gaps: Vec<(Mark, Mark)>,
    /// The backup mark of the copy that the oldest time is restored from.
    pub(super) base: Mark,
    /// See [`GroupFiles::reach`].
    pub(super) reach: BTreeMap<u32, Mark>,
    /// The number of shards in the oldest copy, if its records were not listed. Otherwise 0.
    pub(super) unlisted_shards: u32,
    /// True if the group has no complete copy.
    pub(super) is_new: bool,
    /// The lowest backup mark in the name of a listed log file.
    pub(super) first_mark: Option<Mark>,
    /// How many names were listed.
    pub(super) names: usize,
}

/// The end of the records that follow a complete copy without a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct End {
    /// The first index that is not archived.
    pub(super) next: Index,
    /// The highest backup mark before it.
    pub(super) mark: Mark,
    /// The backup mark of the copy that the records follow.
    pub(super) base: Mark,
    /// The latest complete copy.
    pub(super) copy: CopyName,
    /// The number of shards that the group had at least before `next`.
    pub(super) shard_count: u32,
    /// The file with the last records.
    file: Option<LogName>,
}

/// Reads the names of the latest files of a group that this node leads. `since` is the beginning of the backup.
pub(super) async fn find(archive: &Archive, group: &Group, since: Mark, known: &mut Known) -> Result<Found, BackupError> {
    // After a read barrier, this replica has applied everything that an earlier leader could archive.
    group.read_barrier().await.map_err(|_| BackupError::NoQuorum)?;
    let folder = layout::folder(group.id());
    let mut names = archive.list(&format!("{folder}/copy"), None).await?;
    known.parts.check(archive, group.id(), &mut names).await?;
    let copies = GroupFiles::of(group.id(), names.iter().map(String::as_str)).copies;
    // The first file after a backup copy may begin before it, but not before the previous copy.
    let from = copies.iter().rev().nth(2).map(|copy| format!("{folder}/log/{:020}", copy.index));
    names.extend(archive.list(&format!("{folder}/log"), from.as_deref()).await?);
    if !copies.is_empty() && group.id() > 1 {
        names.extend(archive.list(&OriginName::folder(group.id()), None).await?);
    }
    let files = GroupFiles::of(group.id(), names.iter().map(String::as_str));
    let mut listed = names.len();
    if let Some(origin) = files.origin.filter(|_| matches!(known.split, None | Some(SplitState::Awaited))) {
        let (state, of_parents) = parents::split_state(archive, group.id(), origin).await?;
        (known.split, listed) = (Some(state), listed + of_parents);
    }
    let origin = files.origin.filter(|_| known.split == Some(SplitState::Archived)).map(|origin| origin.as_copy().mark);
    let is_in_log = |index| matches!(group.history(index, 1), Ok(History::Records { .. }));
    let unlisted = files.copies.first().filter(|_| from.is_some());
    let found = Found {
        end: end(&files, origin, since, is_in_log),
        restorable: restorable(&files, origin, from.is_none()),
        gaps: gaps(&files, origin),
        base: unlisted
            .map(|copy| origin.unwrap_or(copy.mark))
            .or_else(|| Some(files.restorable_with(origin).first()?.first - 1))
            .unwrap_or(0),
        reach: files.reach(),
        unlisted_shards: unlisted.map_or(0, |copy| copy.shard_count),
        is_new: files.copies.is_empty(),
        first_mark: files.logs.first().map(|log| log.mark),
        names: listed,
    };
    let Some(last) = found.end else { return Ok(found) };
    match must_continue(archive, group, last).await {
        Err(BackupError::Archive(error @ ArchiveError::Damaged { .. })) => {
            tracing::warn!(group = group.id(), %error, "the last file of the backup is damaged; the backup continues with a copy after it");
            let at_copy = end(&files, origin, since, |_| false).filter(|end| end.file.is_none());
            Ok(Found { end: at_copy, restorable: None, ..found })
        }
        checked => checked.map(|()| found),
    }
}

/// Where to continue. `is_in_log` tells whether the group still has the records from an index on. Here and below, `origin` is
/// that of [`GroupFiles::restorable_with`].
fn end(files: &GroupFiles, origin: Option<Mark>, since: Mark, is_in_log: impl Fn(Index) -> bool) -> Option<End> {
    let mut copies = files.copies.iter().rev().copied();
    // A backup copy from before this backup began can't be continued: records since then may have no marks.
    let copy = copies.next().filter(|copy| copy.mark > since)?;
    let at =
        |base: CopyName| End { next: base.index + 1, mark: base.mark, base: base.mark, copy, shard_count: base.shard_count, file: None };
    let after = |base: CopyName| {
        let file = files.after(base).last()?;
        Some(End { next: file.last + 1, mark: file.mark, shard_count: file.shard_count, file: Some(file), ..at(base) })
    };
    // An earlier leader may have made the backup copy before it wrote the records that lead to it.
    let mut before_copy = || match copies.next() {
        Some(earlier) => after(earlier),
        None => {
            let split = files.origin?.as_copy();
            Some(End { base: origin.unwrap_or(copy.mark), ..after(split).unwrap_or(at(split)) })
        }
    };
    Some(after(copy).or_else(|| before_copy().filter(|end| is_in_log(end.next))).unwrap_or(at(copy)))
}

/// The oldest and the newest time that can be restored. `has_all` is false if only the latest log files were listed.
fn restorable(files: &GroupFiles, origin: Option<Mark>, has_all: bool) -> Option<MarkRange> {
    let ranges = files.restorable_with(origin);
    let (listed, last) = (files.shown(*ranges.first()?).first, ranges.last()?.last);
    if has_all {
        return Some(MarkRange { first: listed, last });
    }
    // The first mark after the oldest copy is not known, only by when it was due.
    let due = files.copies.first()?.mark + 2 * 1_000 * MARK_EVERY.as_secs();
    Some(MarkRange { first: listed.min(due), last })
}

fn gaps(files: &GroupFiles, origin: Option<Mark>) -> Vec<(Mark, Mark)> {
    files.restorable_with(origin).windows(2).map(|pair| (pair[0].last, files.shown(pair[1]).first)).collect()
}

/// Returns an error if the log of the group has other records than the archive, or ends before it.
async fn must_continue(archive: &Archive, group: &Group, end: End) -> Result<(), BackupError> {
    let lost = || BackupError::LostRecords { url: archive.url().to_owned() };
    if end.copy.index.max(end.next - 1) > *group.applied().borrow() {
        return Err(lost());
    }
    let Some(file) = end.file else { return Ok(()) };
    let records = archive.log(group.id(), file).await?;
    let Some(archived) = records.last() else { return Ok(()) };
    // If the log entry was purged, nothing can be compared.
    match group.history(archived.index, 1)? {
        History::Records { records, .. } if records.first() != Some(archived) => Err(lost()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(copies: &[(Index, Mark)], logs: &[(Index, Index, Mark)]) -> GroupFiles {
        GroupFiles {
            origin: None,
            copies: copies.iter().map(|&(index, mark)| CopyName { index, mark, shard_count: 1 }).collect(),
            logs: logs.iter().map(|&(first, last, mark)| LogName { first, last, mark, shard_count: 1 }).collect(),
            ..GroupFiles::default()
        }
    }

    #[test]
    fn a_lost_file_is_written_again_and_later_times_are_not_promised() {
        let files = files(&[(10, 100)], &[(11, 12, 100), (13, 15, 200), (16, 20, 300), (31, 40, 500)]);
        assert_eq!(end(&files, None, 0, |_| true).map(|end| (end.next, end.mark, end.base)), Some((21, 300, 100)));
        assert_eq!(restorable(&files, None, true), Some(MarkRange { first: 200, last: 300 }));
        assert_eq!(end(&files, None, 100, |_| true), None, "the copy is older than this backup");
    }

    #[test]
    fn the_mark_of_a_copy_needs_the_records_that_lead_to_it() {
        let files = files(&[(10, 100), (30, 400)], &[(11, 20, 200)]);
        assert_eq!(restorable(&files, None, true), Some(MarkRange { first: 200, last: 200 }));
        let place = |is_in_log: bool| end(&files, None, 0, |_| is_in_log).map(|end| (end.next, end.base));
        assert_eq!([place(true), place(false)], [Some((21, 100)), Some((31, 400))]);
    }

    #[test]
    fn marks_before_the_first_copy_of_a_new_group_need_the_state_at_its_split() {
        let origin = Some(OriginName { parent: 1, index: 5, shard_count: 1 });
        let new = |logs: &[_]| GroupFiles { origin, ..files(&[(30, 400)], logs) };
        let (until_copy, beyond) = (new(&[(6, 20, 200)]), new(&[(6, 20, 200), (21, 35, 400), (36, 40, 500)]));
        let place = |origin| end(&until_copy, origin, 0, |_| true).map(|end| (end.next, end.base));
        assert_eq!([place(Some(0)), place(None)], [Some((21, 0)), Some((21, 400))]);
        assert_eq!(restorable(&until_copy, None, true), None);
        assert_eq!([Some(0), None].map(|origin| restorable(&beyond, origin, true).unwrap().first), [200, 500]);
    }

    #[test]
    fn a_gap_ends_with_the_first_mark_after_the_next_copy() {
        let files = files(&[(10, 100), (30, 400)], &[(11, 20, 200), (31, 35, 460), (36, 40, 520)]);
        assert_eq!(gaps(&files, None), [(200, 460)]);
    }

    #[test]
    fn old_copies_count_although_their_records_are_not_listed() {
        let files = files(&[(10, 1_000), (20, 1_000_000), (30, 2_000_000)], &[(19, 35, 2_060_000)]);
        assert_eq!(restorable(&files, None, false), Some(MarkRange { first: 121_000, last: 2_060_000 }));
    }
}
