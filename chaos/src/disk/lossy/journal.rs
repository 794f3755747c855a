//! Records the unsynced changes of one file, so that each can be undone, and applied again
//! completely or in part.
//!
//! The backing file always has the content that processes see. A loss of power undoes all changes
//! that are not durable, from the last to the first, and then applies those again that are kept.
//! Appending costs one copy of the written bytes; overwriting also reads the old bytes.
//!
//! **Invariant:** undoing all changes restores the content at the last sync.

use std::{fs::File, io, os::unix::fs::FileExt};

use quorus_chaos_base::random::Rng;

use super::keep::Keep;

/// The size in bytes that a disk writes atomically.
const SECTOR: u64 = 512;
/// The largest number of recorded changes. Above it, the oldest ones count as written to the disk,
/// as a kernel writes them after some time. This limits the memory for a file that is never synced.
const CHANGES_MAX: usize = 4096;

/// A recorded change of a file.
#[derive(Debug)]
struct Change {
    /// The volume's logical time of the change.
    at: u64,
    size_before: u64,
    /// True if a sync covered the change. It is still recorded because an earlier change was not
    /// covered.
    durable: bool,
    /// True if a sync that should have covered the change failed. The change then never becomes
    /// durable.
    doomed: bool,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// `old` is the overwritten content. It is shorter than `new` if the file grew.
    Write { offset: u64, old: Vec<u8>, new: Vec<u8> },
    /// `tail` is the content that was cut off.
    Resize { to: u64, tail: Vec<u8> },
}

/// The changes of a file since its last sync.
#[derive(Debug, Default)]
pub(super) struct Journal {
    changes: Vec<Change>,
}

impl Journal {
    /// Writes data and records the change. `size` is the present size of the file; returns the new
    /// size.
    pub(super) fn write(&mut self, at: u64, file: &File, size: u64, offset: u64, data: &[u8]) -> io::Result<u64> {
        let end = offset + data.len() as u64;
        let old = read_range(file, offset.min(size), end.min(size))?;
        file.write_all_at(data, offset)?;
        self.push(Change { at, size_before: size, durable: false, doomed: false, kind: Kind::Write { offset, old, new: data.to_vec() } });
        Ok(size.max(end))
    }

    /// Truncates or extends the file, and records the change.
    pub(super) fn resize(&mut self, at: u64, file: &File, size: u64, to: u64) -> io::Result<()> {
        let tail = read_range(file, to.min(size), size)?;
        file.set_len(to)?;
        self.push(Change { at, size_before: size, durable: false, doomed: false, kind: Kind::Resize { to, tail } });
        Ok(())
    }

    fn push(&mut self, change: Change) {
        self.changes.push(change);
        if self.changes.len() > CHANGES_MAX && self.changes.first().is_some_and(|oldest| !oldest.doomed) {
            self.changes.drain(..self.changes.iter().take(CHANGES_MAX / 2).take_while(|change| !change.doomed).count());
        }
    }

    /// Marks the changes up to the logical time `until` as durable, after a successful sync.
    pub(super) fn sync(&mut self, until: u64) {
        for change in self.changes.iter_mut().filter(|change| change.at <= until && !change.doomed) {
            change.durable = true;
        }
        let durable = self.changes.iter().take_while(|change| change.durable).count();
        self.changes.drain(..durable);
    }

    /// Marks all unsynced changes as lost, after a failed sync. As in Linux, their pages then count
    /// as clean, so no later sync writes them.
    pub(super) fn doom(&mut self) {
        for change in self.changes.iter_mut().filter(|change| !change.durable) {
            change.doomed = true;
        }
    }

    /// True if a loss of power would change nothing.
    pub(super) fn is_clean(&self) -> bool {
        self.changes.is_empty()
    }

    /// Brings the file to the state after a loss of power. Returns how many changes were lost or
    /// torn.
    pub(super) fn lose(&mut self, file: &File, keep: Keep, torn: bool, chance: &mut Rng) -> io::Result<u64> {
        let changes = std::mem::take(&mut self.changes);
        for change in changes.iter().rev() {
            match &change.kind {
                Kind::Write { offset, old, .. } => {
                    file.write_all_at(old, (*offset).min(change.size_before))?;
                    file.set_len(change.size_before)?;
                }
                Kind::Resize { to, tail } => {
                    file.set_len(change.size_before)?;
                    file.write_all_at(tail, (*to).min(change.size_before))?;
                }
            }
        }
        let mut lost = 0;
        let pending = changes.iter().filter(|change| !change.durable).count();
        let mut choice = keep.choose(pending, chance);
        for change in &changes {
            if change.durable || (choice.next(chance) && !change.doomed) {
                change.make(file, None)?;
                continue;
            }
            lost += 1;
            // The disk was writing this change when the power failed.
            if torn && !change.doomed && choice.tears(chance) {
                change.make(file, Some(chance))?;
            }
        }
        Ok(lost)
    }
}

impl Change {
    /// Applies the change again or, with a random `part`, only its first sectors.
    fn make(&self, file: &File, part: Option<&mut Rng>) -> io::Result<()> {
        match (&self.kind, part) {
            (Kind::Write { offset, new, .. }, None) => file.write_all_at(new, *offset),
            (Kind::Write { offset, new, .. }, Some(chance)) => {
                let (first, last) = (offset / SECTOR, (offset + new.len() as u64).div_ceil(SECTOR));
                let end = (first + chance.below(last - first + 1)) * SECTOR;
                let kept = usize::try_from(end.saturating_sub(*offset)).unwrap_or(usize::MAX).min(new.len());
                if kept == 0 { Ok(()) } else { file.write_all_at(&new[..kept], *offset) }
            }
            (Kind::Resize { to, .. }, None) => file.set_len(*to),
            (Kind::Resize { .. }, Some(_)) => Ok(()),
        }
    }
}

fn read_range(file: &File, from: u64, to: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(to - from).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, from)?;
    Ok(bytes)
}
