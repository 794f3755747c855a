//! The names of the files in an archive, and what can be restored from a set of names.
//!
//! Numbers in names have 20 digits, so that the names sort like the numbers. Only the number of a
//! group, and that of a part, is written without leading zeros.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::Timestamp;
use quorus_node_request::definitions::timing::rfc3339;
use quorus_raft::{GroupId, Index};

/// A backup mark: a point to which the whole cluster can be restored. The number is the time at which the mark was
/// committed, in milliseconds since 1970. Each mark is higher than all earlier ones. 0 stands for the time before the
/// first mark.
pub type Mark = u64;

/// The time at which a backup mark was set.
pub fn time_of(mark: Mark) -> Timestamp {
    Timestamp(i64::try_from(mark).unwrap_or(i64::MAX))
}

/// The highest backup mark that can have been committed until this time.
pub fn mark_at(time: Timestamp) -> Mark {
    Mark::try_from(time.0).unwrap_or(0)
}

/// The id of group 0. [`crate::system`] depends on this module, so its constant can't be used here.
pub(super) const SYSTEM_GROUP: GroupId = 0;
/// Names the cluster that the archive belongs to: see [`super::ClusterFile`].
pub const CLUSTER: &str = "cluster.json";
/// This file is written by a restore into another cluster: see [`super::SupersededFile`].
pub const SUPERSEDED: &str = "superseded.json";
/// The folder with a file of each cluster that is beginning its backup: see [`super::Archive::begin`].
pub const CLAIMS: &str = "claims";
/// The last file of a backup copy. Without it, the copy does not count.
const DONE: &str = "done.json";

/// The folder with the files of a group.
pub fn folder(group: GroupId) -> String {
    group.to_string()
}

/// A number in the name of a file. No index and no backup mark needs the highest bit, so the next number always exists.
fn number(text: &str) -> Option<u64> {
    u64::try_from(text.parse::<i64>().ok()?).ok()
}

/// A file with log records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogName {
    /// The first index that the file covers.
    pub first: Index,
    /// The last index that the file covers. Indexes without a record are missing in the file.
    pub last: Index,
    /// The highest backup mark in the file or before it.
    pub mark: Mark,
}

impl LogName {
    /// The name of the file.
    pub fn path(&self, group: GroupId) -> String {
        let Self { first, last, mark } = self;
        format!("{group}/log/{first:020}-{last:020}-{mark:020}")
    }

    fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.split('-').map(number);
        let (first, last, mark) = (numbers.next()??, numbers.next()??, numbers.next()??);
        (numbers.next().is_none() && first <= last).then_some(Self { first, last, mark })
    }
}

/// A copy of a group's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyName {
    /// The last log entry that the state includes.
    pub index: Index,
    /// The highest backup mark that the state includes.
    pub mark: Mark,
}

impl CopyName {
    /// The folder of the copy.
    pub fn folder(&self, group: GroupId) -> String {
        let Self { index, mark } = self;
        format!("{group}/copy/{index:020}-{mark:020}")
    }

    /// The name of a part of the backup copy. The first part has the number 0.
    pub fn part(&self, group: GroupId, part: usize) -> String {
        format!("{}/part-{part}", self.folder(group))
    }

    /// The name of the file that is written last: see [`super::CopyFile`].
    pub fn done(&self, group: GroupId) -> String {
        format!("{}/{DONE}", self.folder(group))
    }

    fn parse(name: &str) -> Option<Self> {
        let (index, mark) = name.split_once('-')?;
        Some(Self { index: number(index)?, mark: number(mark)? })
    }
}

/// A range in which every backup mark can be restored. Both ends are included. Not every number in it is a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkRange {
    /// The lowest backup mark of the range.
    pub first: Mark,
    /// The highest backup mark of the range.
    pub last: Mark,
}

/// The files that are needed to restore a group to a backup mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePlan {
    /// The backup copy that the restore begins with.
    pub copy: CopyName,
    /// The log files to apply after the backup copy, in order. They may overlap: skip records that an earlier file or
    /// the copy has included.
    pub logs: Vec<LogName>,
}

/// The files of a Raft group in the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFiles {
    /// The files with log records.
    pub logs: BTreeSet<LogName>,
    /// The complete backup copies.
    pub copies: BTreeSet<CopyName>,
    /// Backup copies that are not complete: they are being written, or were given up.
    pub begun: BTreeSet<CopyName>,
}

impl GroupFiles {
    /// Takes the files of a group out of the names in an archive, and ignores all others.
    pub fn of<'a>(group: GroupId, names: impl IntoIterator<Item = &'a str>) -> Self {
        let mut files = Self::default();
        let folder = folder(group);
        for name in names {
            let parts: Vec<&str> = name.split('/').collect();
            match parts[..] {
                [of, "log", name] if of == folder => files.logs.extend(LogName::parse(name)),
                [of, "copy", name, DONE] if of == folder => files.copies.extend(CopyName::parse(name)),
                [of, "copy", name, _] if of == folder => files.begun.extend(CopyName::parse(name)),
                _ => {}
            }
        }
        files.begun.retain(|copy| !files.copies.contains(copy));
        files
    }

    /// What is needed to restore the group to a backup mark. `None` if something is missing.
    pub fn plan(&self, mark: Mark) -> Option<RestorePlan> {
        let copy = *self.copies.iter().filter(|copy| copy.mark < mark).max()?;
        let mut logs = Vec::new();
        for log in self.after(copy) {
            logs.push(log);
            if log.mark >= mark {
                return Some(RestorePlan { copy, logs });
            }
        }
        None
    }

    /// The log files that follow a backup copy without a gap, in order.
    pub fn after(&self, copy: CopyName) -> impl Iterator<Item = LogName> {
        let mut next = copy.index + 1;
        let mut logs = self.logs.iter().copied().peekable();
        std::iter::from_fn(move || {
            // After a change of leaders, files may overlap. The one that reaches furthest is enough.
            let mut best: Option<LogName> = None;
            while let Some(log) = logs.next_if(|log| log.first <= next) {
                if log.last >= next && best.is_none_or(|best| best.last < log.last) {
                    best = Some(log);
                }
            }
            next = best?.last + 1;
            best
        })
    }

    /// The first and the last of the indexes that are missing between the latest backup copy and later log files.
    /// Records after them can't be restored. `None` if none is missing.
    pub fn gap(&self) -> Option<(Index, Index)> {
        let copy = *self.copies.last()?;
        let end = self.after(copy).last().map_or(copy.index, |log| log.last);
        let next = self.logs.iter().find(|log| log.first > end + 1)?;
        Some((end + 1, next.first - 1))
    }

    /// The backup marks that the group can be restored to, lowest first.
    pub fn restorable(&self) -> Vec<MarkRange> {
        let mut ranges: Vec<MarkRange> = Vec::new();
        for copy in &self.copies {
            let last = self.after(*copy).map(|log| log.mark).max().unwrap_or(0);
            let range = MarkRange { first: copy.mark + 1, last };
            if range.last < range.first {
                continue;
            }
            match ranges.last_mut() {
                Some(before) if range.first <= before.last.saturating_add(1) => before.last = before.last.max(range.last),
                _ => ranges.push(range),
            }
        }
        ranges
    }

    /// Lets a range begin with a backup mark that is in the name of a file. The times between a copy and the next mark can't
    /// be restored, so only such a range may be shown to people.
    pub fn shown(&self, range: MarkRange) -> MarkRange {
        let marks = self.logs.iter().map(|log| log.mark).filter(|mark| *mark >= range.first);
        MarkRange { first: marks.fold(range.last, Mark::min), ..range }
    }
}

/// Sorts the names of an archive's files by Raft group: group 0, and each shard.
pub fn by_group(shards: u32, names: &[String]) -> BTreeMap<GroupId, GroupFiles> {
    let mut by_folder: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for name in names {
        by_folder.entry(name.split('/').next().unwrap_or_default()).or_default().push(name);
    }
    let files = |group: GroupId| {
        let names = by_folder.remove(folder(group).as_str()).unwrap_or_default();
        (group, GroupFiles::of(group, names))
    };
    (0..=shards).map(files).collect()
}

/// The ranges of backup marks to which all groups can be restored, lowest first.
pub fn restorable(groups: &BTreeMap<GroupId, GroupFiles>) -> Vec<MarkRange> {
    common(groups.values().map(GroupFiles::restorable))
}

/// The same ranges for people: each time in them can be restored.
pub fn shown(groups: &BTreeMap<GroupId, GroupFiles>) -> Vec<MarkRange> {
    let Some(system) = groups.get(&SYSTEM_GROUP) else { return Vec::new() };
    restorable(groups).into_iter().map(|range| system.shown(range)).collect()
}

/// Tells an operator which times can be restored.
pub fn restorable_times(ranges: &[MarkRange]) -> String {
    if ranges.is_empty() {
        return "the backup is not complete yet: it needs a copy of each shard, and a minute more".to_owned();
    }
    let range = |range: &MarkRange| format!("from {} to {}", rfc3339(time_of(range.first)), rfc3339(time_of(range.last)));
    format!("the backup has the times {}", ranges.iter().map(range).collect::<Vec<_>>().join(", and "))
}

/// Intersects the ranges of backup marks of all groups. `groups` has the ranges of each group.
fn common(groups: impl IntoIterator<Item = Vec<MarkRange>>) -> Vec<MarkRange> {
    let mut groups = groups.into_iter();
    let first = groups.next().unwrap_or_default();
    groups.fold(first, |common, ranges| {
        let pairs = common.iter().flat_map(|a| ranges.iter().map(move |b| (a, b)));
        let both = pairs.map(|(a, b)| MarkRange { first: a.first.max(b.first), last: a.last.min(b.last) });
        both.filter(|range| range.first <= range.last).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(first: Index, last: Index, mark: Mark) -> LogName {
        LogName { first, last, mark }
    }

    fn files(copies: &[(Index, Mark)], logs: &[LogName]) -> GroupFiles {
        let copies = copies.iter().map(|(index, mark)| CopyName { index: *index, mark: *mark }).collect();
        GroupFiles { logs: logs.iter().copied().collect(), copies, begun: BTreeSet::new() }
    }

    #[test]
    fn names_are_read_as_they_were_written() {
        let (log, copy) = (log(1, 20, 3), CopyName { index: 7, mark: 2 });
        assert_eq!(log.path(4), "4/log/00000000000000000001-00000000000000000020-00000000000000000003");
        assert_eq!(copy.done(4), "4/copy/00000000000000000007-00000000000000000002/done.json");
        let begun = CopyName { index: 9, mark: 3 };
        let names = [log.path(4), log.path(40), copy.part(4, 0), copy.done(4), begun.part(4, 11), CLUSTER.to_owned(), "4/log/x".to_owned()];
        let found = GroupFiles::of(4, names.iter().map(String::as_str));
        assert_eq!(found, GroupFiles { logs: [log].into(), copies: [copy].into(), begun: [begun].into() });
    }

    #[test]
    fn a_name_with_the_highest_number_is_not_of_the_archive() {
        let copies = [CopyName { index: u64::MAX, mark: 1 }, CopyName { index: 1, mark: u64::MAX }];
        let names = [log(1, u64::MAX, 3).path(0), copies[0].done(0), copies[1].done(0)];
        let found = GroupFiles::of(0, names.iter().map(String::as_str));
        assert_eq!((found.restorable(), found.gap()), (Vec::new(), None));
        assert_eq!(found, GroupFiles::default());
    }

    #[test]
    fn a_plan_begins_with_the_latest_copy_below_the_mark_and_has_no_gap() {
        let logs = [log(1, 10, 5), log(5, 15, 6), log(11, 20, 7), log(21, 30, 8), log(40, 50, 9)];
        let files = files(&[(0, 0), (12, 5)], &logs);
        assert_eq!(files.plan(5), Some(RestorePlan { copy: CopyName { index: 0, mark: 0 }, logs: vec![logs[0]] }));
        let plan = files.plan(8).unwrap();
        assert_eq!((plan.copy.index, plan.logs), (12, vec![logs[2], logs[3]]));
        assert_eq!(files.plan(9), None, "the records from 31 to 39 are missing");
        assert_eq!(files.restorable(), [MarkRange { first: 1, last: 8 }]);
        assert_eq!(files.gap(), Some((31, 39)));
    }

    #[test]
    fn a_gap_is_no_end() {
        let files = files(&[(0, 0), (39, 9)], &[log(1, 10, 5), log(40, 50, 12)]);
        assert_eq!(files.restorable(), [MarkRange { first: 1, last: 5 }, MarkRange { first: 10, last: 12 }]);
        assert_eq!(files.gap(), None, "the latest copy is after it");
        let other = vec![MarkRange { first: 3, last: 11 }];
        assert_eq!(common([files.restorable(), other]), [MarkRange { first: 3, last: 5 }, MarkRange { first: 10, last: 11 }]);
        assert!(common([]).is_empty());
    }
}
