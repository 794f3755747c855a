//! An index of ended runs, ordered by the time at which they are removed.
//!
//! - `[group]'Z'[0][end + retention of the definition][uid]` -> nothing, for runs whose workflow
//!   definition sets a retention time.
//! - `[group]'Z'[1][end][uid]` -> nothing, for the other runs. They use the retention time of the
//!   cluster, which may change at any time.
//!
//! Written when the run ends, deleted when the run is removed or reopened. So each ended run has
//! exactly one key.

use std::ops::{ControlFlow, RangeInclusive};

use bytes::Bytes;
use quorus_engine::{Millis, RunUid, Timestamp};
use quorus_raft::GroupId;

use crate::store::{
    StoreError,
    key::{Family, KeyReader, KeyWriter, prefix_end},
    reader::Reader,
};

/// Class of the runs whose workflow definition sets a retention time. The number is on disk.
const OWN: u8 = 0;
/// Class of the runs that use the retention time of the cluster. The number is on disk.
const DEFAULT: u8 = 1;

/// An ended run whose retention time is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expired {
    /// Uid of the run.
    pub uid: RunUid,
    place: Bytes,
}

/// A page of runs whose retention time is over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryPage {
    /// First the runs with a retention time of their own, then the others; within each class, the
    /// earliest due first.
    pub runs: Vec<Expired>,
    /// True if there are more such runs after this page.
    pub more: bool,
}

pub(crate) fn key(group: GroupId, ended_at: Timestamp, retention: Option<Millis>, uid: RunUid) -> Bytes {
    let (class, time) = match retention {
        Some(retention) => (OWN, ended_at.plus(retention)),
        None => (DEFAULT, ended_at),
    };
    KeyWriter::new(group, Family::Expiry, 25).byte(class).time(time).uid(uid).finish()
}

/// Returns at most `limit` runs whose retention time ends within `times`, following `after`.
/// `default` is the retention time of the cluster.
pub(crate) fn due(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    times: RangeInclusive<Timestamp>,
    default: Millis,
    after: Option<&Expired>,
    limit: usize,
) -> Result<ExpiryPage, StoreError> {
    let mut page = ExpiryPage::default();
    for (class, retention) in [(OWN, Millis(0)), (DEFAULT, default)] {
        let [since, until] = [times.start(), times.end()].map(|time| Timestamp(time.0.saturating_sub_unsigned(retention.0)));
        let begin = |class| KeyWriter::new(group, Family::Expiry, 9).byte(class);
        let mut from = begin(class).time(since).finish();
        if let Some(after) = after {
            // A key followed by a zero byte is the smallest key after it.
            from = from.max([after.place.as_ref(), &[0]].concat().into());
        }
        let end = prefix_end(&begin(class).time(until).finish());
        if from >= end || page.more {
            continue;
        }
        reader.visit(&(from, end), |key, _| {
            if page.runs.len() == limit {
                page.more = true;
                return Ok(ControlFlow::Break(()));
            }
            let mut parts = KeyReader::new(key)?;
            parts.byte()?;
            parts.time()?;
            let uid = parts.uid()?;
            parts.end()?;
            page.runs.push(Expired { uid, place: Bytes::copy_from_slice(key) });
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::testing::disk_with;

    #[test]
    fn what_is_due_comes_in_pages_and_nothing_else_does() {
        let row =
            |uid: u128, ended: i64, retention: Option<u64>| (key(3, Timestamp(ended), retention.map(Millis), RunUid(uid)), Bytes::new());
        let disk = disk_with([
            row(1, 100, Some(50)),
            row(2, 90, Some(1_000)),
            row(3, 0, Some(200)),
            row(4, 0, None),
            row(5, 100, None),
            row(6, 101, None),
            (key(4, Timestamp(0), None, RunUid(7)), Bytes::new()),
        ]);
        let mut uids = Vec::new();
        let mut after = None;
        loop {
            let page = due(&*disk, 3, Timestamp(i64::MIN)..=Timestamp(200), Millis(100), after.as_ref(), 2).unwrap();
            uids.extend(page.runs.iter().map(|run| run.uid.0));
            after = page.runs.last().cloned().or(after);
            if !page.more {
                break;
            }
        }
        assert_eq!(uids, [1, 3, 4, 5]);
    }
}
