//! The names of the files in an archive, and what can be restored from a set of names.
//!
//! Indexes and marks in names have 20 digits, so that the names sort like the numbers.
//!
//! Names say how many shards the group had, and that number never rises. So the groups
//! at a mark are a chain: group 1, the group that begins after its shards, and so on.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use quorus_engine::Timestamp;
use quorus_node_request::definitions::timing::rfc3339;
use quorus_raft::{GroupId, Index, ShardId};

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

/// The end of a name, which has the number of shards. It is empty for one shard, as in all archives before format 4.
fn suffix(shard_count: u32) -> String {
    if shard_count > 1 { format!("-{shard_count}") } else { String::new() }
}

/// Splits a name into its numbers, and the number of shards that may follow them.
fn numbers<const N: usize>(name: &str) -> Option<([u64; N], u32)> {
    let (mut parts, mut numbers) = (name.splitn(N + 1, '-'), [0; N]);
    for place in &mut numbers {
        *place = number(parts.next()?)?;
    }
    let shard_count = parts.next().map_or(Some(1), |count| count.parse().ok().filter(|count| *count > 1))?;
    Some((numbers, shard_count))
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
    /// The group had at least so many shards at the last index.
    pub shard_count: u32,
}

impl LogName {
    /// The name of the file.
    pub fn path(&self, group: GroupId) -> String {
        let Self { first, last, mark, shard_count } = self;
        format!("{group}/log/{first:020}-{last:020}-{mark:020}{}", suffix(*shard_count))
    }

    fn parse(name: &str) -> Option<Self> {
        let ([first, last, mark], shard_count) = numbers(name)?;
        (first <= last).then_some(Self { first, last, mark, shard_count })
    }
}

/// A copy of a group's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyName {
    /// The last log entry that the state includes.
    pub index: Index,
    /// The highest backup mark that the state includes.
    pub mark: Mark,
    /// The number of shards whose rows the copy has.
    pub shard_count: u32,
}

impl CopyName {
    /// The shards whose rows the copy has.
    pub fn shards(&self, group: GroupId) -> Range<ShardId> {
        group..group.saturating_add(self.shard_count)
    }

    /// The folder of the copy.
    pub fn folder(&self, group: GroupId) -> String {
        let Self { index, mark, shard_count } = self;
        format!("{group}/copy/{index:020}-{mark:020}{}", suffix(*shard_count))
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
        let ([index, mark], shard_count) = numbers(name)?;
        Some(Self { index, mark, shard_count })
    }
}

/// An empty file that says which split has made a group. Marks before the group's first copy are restored from the files of its
/// parent up to the split, and from its own log files after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OriginName {
    /// The group that was split.
    pub parent: GroupId,
    /// The index of the split. The log of the new group begins after it.
    pub index: Index,
    /// The number of shards that the new group got.
    pub shard_count: u32,
}

impl OriginName {
    /// The folder in which a group has this file.
    pub fn folder(group: GroupId) -> String {
        format!("{group}/origin")
    }

    /// The name of the file.
    pub fn path(&self, group: GroupId) -> String {
        format!("{}/{}-{:020}{}", Self::folder(group), self.parent, self.index, suffix(self.shard_count))
    }

    /// The state at the split, as if it were a copy that serves all marks.
    pub fn as_copy(&self) -> CopyName {
        CopyName { index: self.index, mark: 0, shard_count: self.shard_count }
    }

    fn parse(name: &str) -> Option<Self> {
        let ([parent, index], shard_count) = numbers(name)?;
        Some(Self { parent: parent.try_into().ok()?, index, shard_count })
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
    /// The backup copy that the restore begins with. It is one of the first ancestor, if there are ancestors.
    pub copy: CopyName,
    /// The groups that had the shards between that copy and this group, the earliest first.
    pub ancestors: Vec<Ancestor>,
    /// The log files to apply after the backup copy, in order. They may overlap: skip records that an earlier file or
    /// the copy has included.
    pub logs: Vec<LogName>,
    /// The number of shards that are restored. The copy and the records may have more.
    pub shard_count: u32,
}

/// A group that had the shards of another one before a split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ancestor {
    /// Its id.
    pub group: GroupId,
    /// Its log files, in order.
    pub logs: Vec<LogName>,
    /// The index of the split. Its later records are not needed.
    pub split: Index,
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
    /// The split that has made the group, if its log is archived from there on.
    pub origin: Option<OriginName>,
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
                [of, "origin", name] if of == folder => files.origin = OriginName::parse(name),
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
        self.plan_from(*self.copies.iter().filter(|copy| copy.mark < mark).max()?, mark)
    }

    fn plan_from(&self, copy: CopyName, mark: Mark) -> Option<RestorePlan> {
        let mut logs = Vec::new();
        for log in self.after(copy) {
            logs.push(log);
            if log.mark >= mark {
                // Each file that reaches the mark has a number that the group had at the mark, or a lower one.
                let known = self.logs.iter().filter(|log| log.mark >= mark).map(|log| log.shard_count).max()?;
                return Some(RestorePlan { copy, ancestors: Vec::new(), logs, shard_count: known.min(copy.shard_count) });
            }
        }
        None
    }

    /// For each number of shards that the group had, the highest backup mark at which it is known to have had them.
    pub fn reach(&self) -> BTreeMap<u32, Mark> {
        let mut reach = BTreeMap::new();
        for log in &self.logs {
            let highest = reach.entry(log.shard_count).or_insert(log.mark);
            *highest = log.mark.max(*highest);
        }
        reach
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
        self.restorable_with(None)
    }

    /// The same if the state at the split is known, for the marks after `origin`.
    pub fn restorable_with(&self, origin: Option<Mark>) -> Vec<MarkRange> {
        let at_split = self.origin.zip(origin).map(|(origin, mark)| CopyName { mark, ..origin.as_copy() });
        let of_copy = |copy: CopyName| MarkRange { first: copy.mark + 1, last: self.after(copy).map(|log| log.mark).max().unwrap_or(0) };
        united(self.copies.iter().copied().chain(at_split).map(of_copy).collect())
    }

    /// Lets a range begin with a backup mark that is in the name of a file. The times between a copy and the next mark can't
    /// be restored, so only such a range may be shown to people.
    pub fn shown(&self, range: MarkRange) -> MarkRange {
        let marks = self.logs.iter().map(|log| log.mark).filter(|mark| *mark >= range.first);
        MarkRange { first: marks.fold(range.last, Mark::min), ..range }
    }
}

/// Sorts the names of an archive's files by Raft group: group 0, and each shard, because each can be the first one of a group.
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

/// The ranges of backup marks to which group 0 and all shards can be restored, lowest first. `groups` is from [`by_group`].
pub fn restorable(groups: &BTreeMap<GroupId, GroupFiles>) -> Vec<MarkRange> {
    let Some(last) = groups.keys().last() else { return Vec::new() };
    // The marks to which all shards from the key on can be restored.
    let mut from = BTreeMap::from([(last + 1, vec![MarkRange { first: 0, last: Mark::MAX }])]);
    for (group, files) in groups.iter().rev() {
        let (own, mut ranges) = (files.restorable_with(until_split(groups, *group).map(|(copy, _)| copy.mark)), Vec::new());
        for (shard_count, last) in files.reach() {
            let rest = from.get(&group.saturating_add(shard_count)).cloned().unwrap_or_default();
            ranges.extend(common([own.clone(), vec![MarkRange { first: 0, last }], rest]));
        }
        from.insert(*group, united(ranges));
    }
    from.remove(&SYSTEM_GROUP).unwrap_or_default()
}

/// The groups that the cluster is restored from at a backup mark, and what each of them needs. `groups` is from [`by_group`].
///
/// # Errors
/// The first group that lacks something.
pub fn plans(groups: &BTreeMap<GroupId, GroupFiles>, mark: Mark) -> Result<BTreeMap<GroupId, RestorePlan>, GroupId> {
    let (mut plans, mut group) = (BTreeMap::new(), SYSTEM_GROUP);
    while let Some(files) = groups.get(&group) {
        let fits = |plan: &RestorePlan| groups.contains_key(&group.saturating_add(plan.shard_count - 1));
        let inherited = || {
            let (copy, ancestors) = until_split(groups, group).filter(|(copy, _)| copy.mark < mark)?;
            Some(RestorePlan { copy, ancestors, ..files.plan_from(files.origin?.as_copy(), mark)? })
        };
        let plan = files
            .plan(mark)
            .or_else(inherited)
            .filter(|plan| fits(plan) && (group != SYSTEM_GROUP || plan.shard_count == 1))
            .ok_or(group)?;
        let next = group + plan.shard_count;
        plans.insert(group, plan);
        group = next;
    }
    Ok(plans)
}

/// The copy and the log files that give the state with which a split has made a group. `None` if something is missing.
pub fn until_split(groups: &BTreeMap<GroupId, GroupFiles>, group: GroupId) -> Option<(CopyName, Vec<Ancestor>)> {
    let origin = groups.get(&group)?.origin.filter(|origin| (1..group).contains(&origin.parent))?;
    let parent = groups.get(&origin.parent)?;
    let (base, (copy, mut ancestors)) = match parent.copies.iter().rfind(|copy| copy.index < origin.index) {
        Some(copy) => (*copy, (*copy, Vec::new())),
        None => (parent.origin?.as_copy(), until_split(groups, origin.parent)?),
    };
    let logs: Vec<LogName> = parent.after(base).take_while(|log| log.first < origin.index).collect();
    let is_complete = logs.last().map_or(base.index, |log| log.last) + 1 >= origin.index;
    ancestors.push(Ancestor { group: origin.parent, logs, split: origin.index });
    is_complete.then_some((copy, ancestors))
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

/// Sorts ranges, combines those that touch each other, and leaves out empty ones.
fn united(mut ranges: Vec<MarkRange>) -> Vec<MarkRange> {
    ranges.retain(|range| range.first <= range.last);
    ranges.sort_by_key(|range| range.first);
    ranges.dedup_by(|range, before| {
        let touches = range.first <= before.last.saturating_add(1);
        if touches {
            before.last = before.last.max(range.last);
        }
        touches
    });
    ranges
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
        LogName { first, last, mark, shard_count: 1 }
    }

    fn files(copies: &[(Index, Mark)], logs: &[LogName]) -> GroupFiles {
        let copies = copies.iter().map(|(index, mark)| CopyName { index: *index, mark: *mark, shard_count: 1 }).collect();
        GroupFiles { origin: None, logs: logs.iter().copied().collect(), copies, begun: BTreeSet::new() }
    }

    #[test]
    fn names_are_read_as_they_were_written() {
        let (log, copy) = (log(1, 20, 3), CopyName { index: 7, mark: 2, shard_count: 1 });
        assert_eq!(log.path(4), "4/log/00000000000000000001-00000000000000000020-00000000000000000003");
        assert_eq!(copy.done(4), "4/copy/00000000000000000007-00000000000000000002/done.json");
        let begun = CopyName { index: 9, mark: 3, shard_count: 1 };
        let names = [log.path(4), log.path(40), copy.part(4, 0), copy.done(4), begun.part(4, 11), CLUSTER.to_owned(), "4/log/x".to_owned()];
        let found = GroupFiles::of(4, names.iter().map(String::as_str));
        assert_eq!(found, GroupFiles { origin: None, logs: [log].into(), copies: [copy].into(), begun: [begun].into() });
    }

    #[test]
    fn a_name_with_the_highest_number_is_not_of_the_archive() {
        let copies = [CopyName { index: u64::MAX, mark: 1, shard_count: 1 }, CopyName { index: 1, mark: u64::MAX, shard_count: 1 }];
        let names = [log(1, u64::MAX, 3).path(0), copies[0].done(0), copies[1].done(0)];
        let found = GroupFiles::of(0, names.iter().map(String::as_str));
        assert_eq!((found.restorable(), found.gap()), (Vec::new(), None));
        assert_eq!(found, GroupFiles::default());
    }

    #[test]
    fn a_plan_begins_with_the_latest_copy_below_the_mark_and_has_no_gap() {
        let logs = [log(1, 10, 5), log(5, 15, 6), log(11, 20, 7), log(21, 30, 8), log(40, 50, 9)];
        let files = files(&[(0, 0), (12, 5)], &logs);
        assert_eq!(
            files.plan(5),
            Some(RestorePlan {
                ancestors: Vec::new(),
                copy: CopyName { index: 0, mark: 0, shard_count: 1 },
                logs: vec![logs[0]],
                shard_count: 1
            })
        );
        let plan = files.plan(8).unwrap();
        assert_eq!((plan.copy.index, plan.logs), (12, vec![logs[2], logs[3]]));
        assert_eq!(files.plan(9), None, "the records from 31 to 39 are missing");
        assert_eq!(files.restorable(), [MarkRange { first: 1, last: 8 }]);
        assert_eq!(files.gap(), Some((31, 39)));
    }

    #[test]
    fn names_have_the_number_of_shards_if_there_are_several() {
        let (log, copy) = (LogName { shard_count: 16, ..log(1, 20, 3) }, CopyName { index: 7, mark: 2, shard_count: 64 });
        assert_eq!(log.path(1), "1/log/00000000000000000001-00000000000000000020-00000000000000000003-16");
        assert_eq!(copy.done(1), "1/copy/00000000000000000007-00000000000000000002-64/done.json");
        let names = [&log.path(1), &copy.done(1), "1/log/1-2-3-0", "1/log/1-2-3-1", "1/log/1-2-3-4-5", "1/copy/1-2-/done.json"];
        assert_eq!(GroupFiles::of(1, names), GroupFiles { origin: None, logs: [log].into(), copies: [copy].into(), begun: [].into() });
    }

    /// A cluster with 8 shards. Group 1 has all of them until mark 20, and gives half of them to group 5 at index 25.
    fn split(of_new_group: GroupFiles) -> BTreeMap<GroupId, GroupFiles> {
        let mut groups = by_group(8, &[]);
        let logs = [LogName { shard_count: 8, ..log(1, 20, 20) }, LogName { shard_count: 4, ..log(21, 40, 50) }];
        let old = GroupFiles {
            origin: None,
            copies: [CopyName { index: 0, mark: 0, shard_count: 8 }].into(),
            logs: logs.into(),
            begun: [].into(),
        };
        groups.extend([(0, files(&[(0, 0)], &[log(1, 9, 50)])), (1, old), (5, of_new_group)]);
        groups
    }

    /// The files of that group 5, whose copy includes this mark.
    fn new_group(mark: Mark) -> GroupFiles {
        let logs = [LogName { shard_count: 4, ..log(28, 30, 50) }].into();
        GroupFiles { origin: None, copies: [CopyName { index: 27, mark, shard_count: 4 }].into(), logs, begun: [].into() }
    }

    fn chain(groups: &BTreeMap<GroupId, GroupFiles>, mark: Mark) -> Result<Vec<(GroupId, u32)>, GroupId> {
        Ok(plans(groups, mark)?.into_iter().map(|(group, plan)| (group, plan.shard_count)).collect())
    }

    #[test]
    fn a_mark_is_restored_from_the_groups_that_had_the_shards_then() {
        let mut groups = split(new_group(20));
        assert_eq!(restorable(&groups), [MarkRange { first: 1, last: 50 }]);
        assert_eq!(chain(&groups, 20), Ok(vec![(0, 1), (1, 8)]));
        assert_eq!(chain(&groups, 21), Ok(vec![(0, 1), (1, 4), (5, 4)]));
        // After the split, another leader writes the first records again.
        groups.get_mut(&1).unwrap().logs.insert(LogName { shard_count: 4, ..log(1, 22, 20) });
        assert_eq!(chain(&groups, 20), Ok(vec![(0, 1), (1, 8)]));
    }

    #[test]
    fn without_its_origin_a_new_group_begins_with_its_first_copy() {
        let late = split(new_group(30));
        assert_eq!(restorable(&late), [MarkRange { first: 1, last: 20 }, MarkRange { first: 31, last: 50 }]);
        assert_eq!(chain(&late, 30), Err(5));
        let without_copy = split(GroupFiles { copies: [].into(), ..new_group(20) });
        assert_eq!(restorable(&without_copy), [MarkRange { first: 1, last: 20 }]);
    }

    #[test]
    fn marks_before_the_first_copy_of_a_new_group_come_from_the_files_of_its_ancestors() {
        let origin = OriginName { parent: 1, index: 25, shard_count: 4 };
        assert_eq!(GroupFiles::of(5, [origin.path(5).as_str()]).origin, Some(origin));
        let logs = [LogName { shard_count: 4, ..log(26, 27, 30) }, LogName { shard_count: 2, ..log(28, 30, 50) }].into();
        let mut groups = split(GroupFiles { origin: Some(origin), logs, ..GroupFiles::default() });
        // Group 5 is split, too, before it has a copy.
        let origin = Some(OriginName { parent: 5, index: 28, shard_count: 2 });
        groups.insert(7, GroupFiles { origin, logs: [LogName { shard_count: 2, ..log(29, 33, 50) }].into(), ..GroupFiles::default() });
        assert_eq!(restorable(&groups), [MarkRange { first: 1, last: 50 }]);
        assert_eq!(chain(&groups, 30), Ok(vec![(0, 1), (1, 4), (5, 4)]));
        let ancestors = plans(&groups, 50).unwrap().remove(&7).unwrap().ancestors;
        assert_eq!(ancestors.iter().map(|one| (one.group, one.logs.len(), one.split)).collect::<Vec<_>>(), [(1, 2, 25), (5, 1, 28)]);

        let old = groups.get_mut(&1).unwrap();
        old.logs.pop_first();
        old.copies.insert(CopyName { index: 26, mark: 20, shard_count: 4 });
        assert_eq!((restorable(&groups), chain(&groups, 30)), (Vec::new(), Err(5)), "records before the split are missing");
    }

    #[test]
    fn a_group_with_more_shards_than_its_cluster_is_not_restored() {
        let mut groups = split(new_group(20));
        groups.remove(&8);
        assert_eq!((restorable(&groups), chain(&groups, 20), chain(&groups, 50)), (Vec::new(), Err(1), Err(5)));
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
