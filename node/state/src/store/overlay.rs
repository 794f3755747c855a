//! Changes of one apply call that are not on disk yet. Later commands of the call read them as if
//! they were.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use parking_lot::Mutex;
use quorus_raft::disk::{Batch, Disk, Table};

use super::{StoreError, reader::Reader};

/// The number of ranges that [`Gaps`] remembers.
const GAPS_MAX: usize = 256;

/// Ranges in which the disk has no key: the beginnings of earlier scans.
///
/// Queues lose their keys at the front, and the database keeps deleted keys for hours. Each scan would pass all of them again.
/// All writes to these ranges must go through overlays that have the gaps.
#[derive(Default)]
pub(crate) struct Gaps(Mutex<BTreeMap<Bytes, Bytes>>);

impl Gaps {
    /// The end of the gap that begins at `from`.
    fn end(&self, from: &Bytes) -> Bytes {
        self.0.lock().get(from).unwrap_or(from).clone()
    }

    fn remember(&self, from: &Bytes, end: Bytes) {
        let mut gaps = self.0.lock();
        if gaps.len() >= GAPS_MAX && !gaps.contains_key(from) {
            gaps.clear();
        }
        gaps.insert(from.clone(), end);
    }

    /// Shortens the gaps into which one of the changes puts a key.
    fn shorten(&self, changed: &BTreeMap<Bytes, Option<Bytes>>) {
        for (from, end) in self.0.lock().iter_mut() {
            if let Some((key, _)) = changed.range::<Bytes, _>(from..&*end).find(|(_, value)| value.is_some()) {
                *end = key.clone();
            }
        }
    }
}

/// Changed keys over the state table of a disk. It holds whole encoded values, which suits state
/// that rarely changes.
pub(crate) struct Overlay<'a> {
    disk: &'a dyn Disk,
    /// New values by key; `None` if the key is deleted.
    changed: BTreeMap<Bytes, Option<Bytes>>,
    gaps: Option<&'a mut Gaps>,
}

impl<'a> Overlay<'a> {
    pub(crate) fn new(disk: &'a dyn Disk) -> Self {
        Self { disk, changed: BTreeMap::new(), gaps: None }
    }

    /// Like [`Self::new`], but scans skip the gaps, and find new ones.
    pub(crate) fn with_gaps(disk: &'a dyn Disk, gaps: &'a mut Gaps) -> Self {
        Self { gaps: Some(gaps), ..Self::new(disk) }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self.changed.get(key) {
            Some(value) => Ok(value.clone()),
            None => self.disk.read(key),
        }
    }

    /// True if it is known without a read that a range has no key.
    pub(crate) fn is_known_empty(&self, range: &(Bytes, Bytes)) -> bool {
        self.gaps.as_ref().is_some_and(|gaps| gaps.end(&range.0) >= range.1)
            && self.changed.range::<Bytes, _>(&range.0..&range.1).all(|(_, value)| value.is_none())
    }

    pub(crate) fn put(&mut self, key: Bytes, value: Bytes) {
        self.changed.insert(key, Some(value));
    }

    pub(crate) fn delete(&mut self, key: Bytes) {
        self.changed.insert(key, None);
    }

    pub(crate) fn write(self, batch: &mut Batch) {
        if let Some(gaps) = &self.gaps {
            gaps.shorten(&self.changed);
        }
        for (key, value) in self.changed {
            match value {
                Some(value) => batch.put(Table::State, key, value),
                None => batch.delete(Table::State, key),
            }
        }
    }
}

impl Reader for Overlay<'_> {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.get(key)
    }

    /// Visits the changed keys and those on disk, merged in order.
    fn visit(
        &self,
        range: &(Bytes, Bytes),
        mut visitor: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StoreError>,
    ) -> Result<(), StoreError> {
        let mut changed = self.changed.range(range.0.clone()..range.1.clone()).peekable();
        let mut stopped = false;
        let from = self.gaps.as_ref().map_or_else(|| range.0.clone(), |gaps| gaps.end(&range.0));
        let mut first = None;
        self.disk.visit(&(from.clone().min(range.1.clone()), range.1.clone()), |key, value| {
            first.get_or_insert_with(|| Bytes::copy_from_slice(key));
            while let Some((new, new_value)) = changed.next_if(|(new, _)| new.as_ref() < key) {
                if let Some(new_value) = new_value
                    && visitor(new, new_value)?.is_break()
                {
                    stopped = true;
                    return Ok(ControlFlow::Break(()));
                }
            }
            let flow = match changed.next_if(|(new, _)| new.as_ref() == key) {
                Some((_, None)) => ControlFlow::Continue(()),
                Some((_, Some(new_value))) => visitor(key, new_value)?,
                None => visitor(key, value)?,
            };
            stopped = flow.is_break();
            Ok(flow)
        })?;
        if let Some(gaps) = &self.gaps {
            gaps.remember(&range.0, first.unwrap_or_else(|| from.max(range.1.clone())));
        }
        if stopped {
            return Ok(());
        }
        for (key, value) in changed {
            if let Some(value) = value
                && visitor(key, value)?.is_break()
            {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        /// Each step is a put, a deletion, a scan, or the end of an apply call.
        #[test]
        fn gaps_change_no_scan(steps in proptest::collection::vec((0u8..4, 0u8..12, 0u8..12), 0..80)) {
            let (disk, mut gaps, mut expected) = (quorus_raft::disk::MemoryDisk::new(), Gaps::default(), std::collections::BTreeSet::new());
            for call in steps.split(|(kind, ..)| *kind == 3) {
                let mut overlay = Overlay::with_gaps(&disk, &mut gaps);
                for &(kind, one, other) in call {
                    let key = |byte: u8| Bytes::from(vec![byte]);
                    if kind == 0 {
                        overlay.put(key(one), Bytes::new());
                        expected.insert(one);
                    } else if kind == 1 {
                        overlay.delete(key(one));
                        expected.remove(&one);
                    } else {
                        let (from, end, mut found) = (one % 2, other.max(1), Vec::new());
                        let visit = |key: &[u8], _: &[u8]| {
                            found.push(key[0]);
                            Ok(if found.len() < 2 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
                        };
                        overlay.visit(&(key(from), key(end)), visit).unwrap();
                        proptest::prop_assert_eq!(found, expected.range(from..end).take(2).copied().collect::<Vec<_>>());
                    }
                }
                let mut batch = Batch::new();
                overlay.write(&mut batch);
                disk.write(batch, quorus_raft::disk::Durability::Buffered).unwrap();
            }
        }
    }
}
