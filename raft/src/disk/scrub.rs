//! Reads all rows that replicas need, a piece at a time. The disk verifies the checksums of what it reads.
//!
//! A position is a key and not a file, so it stays valid while files are merged, and after a restart.

use std::ops::ControlFlow;

use super::{Disk, DiskError, NeededRows, Table};
use crate::{GroupId, runtime::blocking};

/// A piece ends after this many bytes or rows.
const PIECE_BYTES: u64 = 256 << 10;
const PIECE_ROWS: u64 = 2048;

/// The first row that was not read yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The tables are read in the order of [`Table::ALL`].
    pub table: Table,
    /// The key in that table.
    pub key: Vec<u8>,
}

/// The result of one read.
#[derive(Debug, Default)]
pub struct Piece {
    /// Length of the keys and values that were read.
    pub bytes: u64,
    /// True if the piece has ended because of its size.
    pub is_full: bool,
    /// The group of the rows. `None` in the table `Meta`.
    pub group: Option<GroupId>,
    /// Why a row could not be read. The other rows of its group in this table are then left out.
    pub error: Option<DiskError>,
    /// `None` after the last piece.
    pub next: Option<Position>,
}

impl Position {
    /// The position before all rows.
    pub const START: Self = Self { table: Table::Log, key: Vec::new() };

    /// Reads the piece that begins here.
    pub fn read(&self, disk: &dyn Disk) -> Piece {
        blocking(|| match NeededRows::on(disk, self.table) {
            Ok(needed) => self.read_of(disk, needed),
            Err(error) => Piece { error: Some(error), ..Piece::default() },
        })
    }

    fn read_of(&self, disk: &dyn Disk, needed: NeededRows) -> Piece {
        let table = self.table;
        let Some((first, end)) = needed.ranges.into_iter().filter(|(_, end)| end[..] > self.key[..]).min() else {
            let error = disk.get_many(table, &needed.keys).err();
            let next = Table::ALL.get(table as usize + 1).map(|table| Self { table: *table, key: Vec::new() });
            return Piece { error, next, ..Piece::default() };
        };
        let group = first.first_chunk().copied().map(GroupId::from_be_bytes);
        let (mut bytes, mut rows, mut rest) = (0, 0, None);
        // The end of a log that is purged faster than it is read would never be reached.
        let is_overtaken = table == Table::Log && self.key.len() == first.len() && self.key[..4] == first[..4] && self.key[..] < first[..];
        let from = if is_overtaken { &end[..] } else { std::cmp::max(&first[..], &self.key[..]) };
        let read = disk.verify(table, from, &end, &mut |key, value| {
            if bytes >= PIECE_BYTES || rows >= PIECE_ROWS {
                rest = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            (bytes, rows) = (bytes + (key.len() + value.len()) as u64, rows + 1);
            ControlFlow::Continue(())
        });
        Piece { bytes, is_full: rest.is_some(), group, error: read.err(), next: Some(Self { table, key: rest.unwrap_or(end.to_vec()) }) }
    }
}
