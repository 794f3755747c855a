//! Changes of one apply call that are not on disk yet. Later commands of the call read them as if
//! they were.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quorus_raft::disk::{Batch, Disk, Table};

use super::{StoreError, reader::Reader};

/// Changed keys over the state table of a disk. It holds whole encoded values, which suits state
/// that rarely changes.
pub(crate) struct Overlay<'a> {
    disk: &'a dyn Disk,
    /// New values by key; `None` if the key is deleted.
    changed: BTreeMap<Bytes, Option<Bytes>>,
}

impl<'a> Overlay<'a> {
    pub(crate) fn new(disk: &'a dyn Disk) -> Self {
        Self { disk, changed: BTreeMap::new() }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self.changed.get(key) {
            Some(value) => Ok(value.clone()),
            None => self.disk.read(key),
        }
    }

    pub(crate) fn put(&mut self, key: Bytes, value: Bytes) {
        self.changed.insert(key, Some(value));
    }

    pub(crate) fn delete(&mut self, key: Bytes) {
        self.changed.insert(key, None);
    }

    pub(crate) fn write(self, batch: &mut Batch) {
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
        self.disk.visit(range, |key, value| {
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
