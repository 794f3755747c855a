//! Finds the backup marks that can be restored, and the files that each group needs for one of them.

use std::collections::BTreeMap;

use quorus_engine::Timestamp;
use quorus_node_request::definitions::timing::rfc3339;
use quorus_node_state::{
    archive::{
        Archive, GroupFiles, Mark, MarkRange,
        layout::{RestorePlan, by_group, mark_at, plans, restorable, restorable_times, shown, time_of},
    },
    system::SYSTEM_GROUP,
};
use quorus_raft::GroupId;

use super::{RestoreError, read};

/// The files of all groups.
pub(super) struct Files(BTreeMap<GroupId, GroupFiles>);

impl Files {
    /// Sorts the names of an archive by group.
    pub(super) fn of(shards: u32, names: &[String]) -> Self {
        Self(by_group(shards, names))
    }

    /// The backup marks that all groups can be restored to.
    pub(super) fn ranges(&self) -> Vec<MarkRange> {
        restorable(&self.0)
    }

    /// The groups that had the shards at a backup mark, and the files that each of them needs.
    pub(super) fn plan(&self, mark: Mark) -> Result<BTreeMap<GroupId, RestorePlan>, RestoreError> {
        plans(&self.0, mark).map_err(|group| RestoreError::Group { group, reason: "its backup has a gap".to_owned() })
    }
}

/// The latest backup mark that is not later than the wanted time. Without a wanted time, records that can't be restored
/// are an error, because they would be lost without notice.
pub(super) async fn mark(archive: &Archive, files: &Files, wanted: Option<Timestamp>) -> Result<Mark, RestoreError> {
    let no_mark = || RestoreError::Time {
        wanted: wanted.map_or_else(|| "the latest time".to_owned(), rfc3339),
        possible: restorable_times(&shown(&files.0)),
    };
    let mut found: Option<Mark> = None;
    for range in candidates(&files.ranges(), wanted.map(mark_at)) {
        let plan = files.0.get(&SYSTEM_GROUP).and_then(|files| files.plan(range.last)).ok_or_else(no_mark)?;
        // Files are named after the last backup mark in them, and can have others before it.
        let marks = read::marks(archive, &plan).await?;
        found = found.max(marks.into_iter().filter(|mark| (range.first..=range.last).contains(mark)).max());
    }
    let mark = found.ok_or_else(no_mark)?;
    match files.0.iter().find_map(|(group, files)| Some((*group, files.gap()?))) {
        Some((group, (first, last))) if wanted.is_none() => Err(RestoreError::Gap { group, first, last, until: rfc3339(time_of(mark)) }),
        _ => Ok(mark),
    }
}

/// The ranges of backup marks that contain the wanted time, cut off at this time. Without a wanted time, the latest range.
///
/// Times are shown in whole seconds, so a range contains all of its last second. The next range may begin in that second.
fn candidates(ranges: &[MarkRange], wanted: Option<Mark>) -> Vec<MarkRange> {
    let Some(wanted) = wanted else { return ranges.last().copied().into_iter().collect() };
    let containing = ranges.iter().filter(|range| range.first <= wanted && wanted / 1_000 <= range.last / 1_000);
    containing.map(|range| MarkRange { first: range.first, last: range.last.min(wanted) }).collect()
}

#[cfg(test)]
mod tests {
    use quorus_node_state::archive::{CopyName, LogName};

    use super::*;

    /// Group 0 and one shard, each with backup copies and logs.
    fn files(shard_logs: &[LogName]) -> Files {
        let copy = CopyName { index: 0, mark: 0, shard_count: 1 };
        let late = CopyName { index: 15, mark: 2_000, shard_count: 1 };
        let logs =
            [LogName { first: 1, last: 10, mark: 1_000, shard_count: 1 }, LogName { first: 11, last: 20, mark: 3_000, shard_count: 1 }];
        let mut names: Vec<String> = [copy.done(0), copy.done(1), late.done(1)].into();
        names.extend(logs.iter().map(|log| log.path(0)));
        names.extend(shard_logs.iter().map(|log| log.path(1)));
        names.push("cluster.json".to_owned());
        Files::of(1, &names)
    }

    #[test]
    fn each_group_begins_with_its_latest_copy_before_the_mark() {
        let files = files(&[LogName { first: 1, last: 30, mark: 2_500, shard_count: 1 }]);
        assert_eq!(files.ranges(), [MarkRange { first: 1, last: 2_500 }]);
        let copies = |mark| files.plan(mark).unwrap().into_values().map(|plan| plan.copy.index).collect::<Vec<_>>();
        assert_eq!(copies(2_000), [0, 0], "the copy includes records of the mark");
        assert_eq!(copies(2_500), [0, 15]);
        assert!(matches!(files.plan(3_000), Err(RestoreError::Group { group: 1, .. })));
    }

    #[test]
    fn a_time_belongs_to_its_range_or_the_range_is_told() {
        let ranges = [MarkRange { first: 1, last: 1_000 }, MarkRange { first: 5_000, last: 9_000 }];
        assert_eq!(candidates(&ranges, Some(700)), [MarkRange { first: 1, last: 700 }]);
        assert_eq!(candidates(&ranges, None), [ranges[1]]);
        assert_eq!(candidates(&ranges, Some(9_999)), [ranges[1]], "the last second, as it is shown");
        assert!(candidates(&ranges, Some(10_000)).is_empty());
        assert!(candidates(&ranges, Some(4_000)).is_empty(), "between two backups");
        let told = restorable_times(&ranges);
        assert!(told.contains("from 1970-01-01T00:00:05Z to 1970-01-01T00:00:09Z"), "{told}");
        assert!(restorable_times(&files(&[]).ranges()).contains("not complete"));
    }
}
