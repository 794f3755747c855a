//! Reads rows of many runs with a few scans.
//!
//! Runs that a node starts after one another have neighbouring uids, and usually expire together. One scan for all of them costs
//! about as much as a few single reads, each of which has to ask every file that is not merged.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quorus_engine::RunUid;
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyReader, KeyWriter},
    reader::Reader,
    unless_damaged,
};

/// The least number of neighbouring runs that are read or deleted as a range.
pub(crate) const RUNS_MIN: usize = 8;

/// A scan gives up after this number of rows for each wanted run, because most rows then belong to other runs.
const ROWS_FOR_EACH: usize = 3;

/// The keys of a family for the runs from `first` to `last`.
pub(crate) fn between(group: GroupId, family: Family, first: RunUid, last: RunUid) -> (Bytes, Bytes) {
    let of = |uid| KeyWriter::new(group, family, 16).uid(uid);
    (of(first).finish(), of(last).range().1)
}

/// Returns the value of each run's first row in a family whose keys begin with the uid, or `None` if it has no row. `uids` must be
/// sorted. Runs for which a scan does not pay, or meets damaged data, are left out of the result.
pub(crate) fn first_rows(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    family: Family,
    uids: &[RunUid],
) -> Result<BTreeMap<RunUid, Option<Bytes>>, StoreError> {
    let mut all = BTreeMap::new();
    for near in uids.chunk_by(|uid, next| uid.is_near(*next)).filter(|near| near.len() >= RUNS_MIN) {
        let [first, .., last] = near else { continue };
        let mut rows: BTreeMap<_, _> = near.iter().map(|uid| (*uid, None)).collect();
        let mut left = ROWS_FOR_EACH * near.len();
        let scanned = reader.visit(&between(group, family, *first, *last), |key, value| {
            let uid = KeyReader::new(key)?.uid()?;
            if let Some(row) = rows.get_mut(&uid) {
                row.get_or_insert_with(|| Bytes::copy_from_slice(value));
            }
            left -= 1;
            if left > 0 {
                return Ok(ControlFlow::Continue(()));
            }
            rows.retain(|wanted, _| *wanted <= uid);
            Ok(ControlFlow::Break(()))
        });
        if unless_damaged(scanned)?.is_some() {
            all.extend(rows);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{head, testing::disk_with};

    fn uid(number: u32) -> RunUid {
        RunUid::counted(number, 0)
    }

    fn read(stored: impl Iterator<Item = u32>, wanted: impl Iterator<Item = u32>) -> Vec<(RunUid, bool)> {
        let disk = disk_with(stored.map(|number| (head::key(1, uid(number)), Bytes::new())).collect::<Vec<_>>());
        let rows = first_rows(&*disk, 1, Family::Head, &wanted.map(uid).collect::<Vec<_>>()).unwrap();
        rows.into_iter().map(|(uid, row)| (uid, row.is_some())).collect()
    }

    #[test]
    fn a_run_is_reported_without_a_row_only_if_the_scan_has_passed_it() {
        assert_eq!(read((0..20).step_by(2), 1..9), (1..9).map(|number| (uid(number), number % 2 == 0)).collect::<Vec<_>>());
        assert_eq!(read(0..100, (0..80).step_by(10)), [0, 10, 20].map(|number| (uid(number), true)), "most rows are of other runs");
        assert_eq!(read(0..100, 0..7), [], "too few");
    }
}
