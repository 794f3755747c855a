//! Reads the log when a replica is opened, and detects lost data.
//!
//! Only the end of the log is read before the group starts, so that a start takes the same time for any
//! length of the log. [`super::LogStore::read_older`] reads the rest later.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::{StoreError, log::read_entry, tail::Tail};
use crate::{
    GroupId, Index,
    disk::{Disk, Order, Table},
    store::keys,
    types::{LogId, RaftEntry},
};

/// Finds the bounds of the log, and reads its end: the entries that the cache keeps, and those after
/// `applied`, which the state does not include yet.
pub(super) fn load_end(group: GroupId, disk: &dyn Disk, applied: Option<LogId>, tail: &mut Tail) -> Result<(), StoreError> {
    let Some(first) = outermost(group, disk, tail.first, Order::Forward)? else { return Ok(()) };
    let Some(last) = outermost(group, disk, tail.first, Order::Reverse)? else { return Ok(()) };
    if tail.purged.is_some() && first.index != tail.first {
        return Err(StoreError::Corrupt(format!("the log has a hole: it begins with entry {} instead of {}", first.index, tail.first)));
    }
    tail.found_on_disk(first.index, last);
    read_back(group, disk, tail.first..tail.next, &mut |entry| {
        let is_applied = applied.is_some_and(|applied| entry.log_id.index <= applied.index);
        if is_applied && !tail.has_room(&entry) {
            return ControlFlow::Break(());
        }
        tail.push_front(entry);
        ControlFlow::Continue(())
    })
}

/// The first or the last entry on disk, of those from `from` on.
fn outermost(group: GroupId, disk: &dyn Disk, from: Index, order: Order) -> Result<Option<LogId>, StoreError> {
    let mut found = None;
    disk.scan(Table::Log, &keys::log(group, from), &keys::log(group, Index::MAX), order, &mut |key, value| {
        found = Some(read_entry(key, Bytes::copy_from_slice(value)).map(|entry| entry.log_id));
        ControlFlow::Break(())
    })?;
    found.transpose()
}

/// Reads the entries of a range from disk, the last one first, until `visit` breaks. Returns an error if one of
/// them is missing.
pub(super) fn read_back(
    group: GroupId,
    disk: &dyn Disk,
    range: Range<Index>,
    visit: &mut dyn FnMut(RaftEntry) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let (mut next, mut later) = (range.end, None::<LogId>);
    let mut visited = Ok(ControlFlow::Continue(()));
    disk.scan(Table::Log, &keys::log(group, range.start), &keys::log(group, range.end), Order::Reverse, &mut |key, value| {
        visited = read_entry(key, Bytes::copy_from_slice(value)).and_then(|entry| {
            let id = entry.log_id;
            if id.index + 1 != next {
                return Err(hole_before(next));
            }
            if later.is_some_and(|later| later.leader_id < id.leader_id) {
                return Err(StoreError::Corrupt(format!("terms fall in the log after entry {}", id.index)));
            }
            (next, later) = (id.index, Some(id));
            Ok(visit(entry))
        });
        match &visited {
            Ok(next) => *next,
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    if visited? == ControlFlow::Continue(()) && next > range.start { Err(hole_before(next)) } else { Ok(()) }
}

fn hole_before(index: Index) -> StoreError {
    StoreError::Corrupt(format!("the log has a hole before entry {index}"))
}

/// Returns an error if the vote or the committed index proves that synced entries were lost.
pub(super) fn check(tail: &Tail) -> Result<(), StoreError> {
    let term = tail.vote.map_or(0, |vote| vote.leader_id.term);
    if let Some(last) = tail.last
        && last.leader_id.term > term
    {
        return Err(StoreError::Corrupt(format!("the last entry {last} is of a later term than the vote, {term}")));
    }
    if let Some(committed) = tail.committed
        && tail.last.is_none_or(|last| last.index < committed.index)
    {
        let last = tail.last.map_or_else(|| "nothing".to_owned(), |last| last.to_string());
        return Err(StoreError::Corrupt(format!("the log ends at {last}, but {committed} was committed")));
    }
    Ok(())
}
