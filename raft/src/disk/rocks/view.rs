//! Reads the database as it was at one moment.

use std::{mem::ManuallyDrop, sync::Arc};

use bytes::Bytes;
use rocksdb::{BoundColumnFamily, DB, Snapshot};

use super::{Names, family, options::bounds, reads::Reads};
use crate::disk::{DiskError, Order, Table, View, Visit};

/// A RocksDB snapshot that keeps its database open.
pub(super) struct RocksView {
    /// Borrows from `db`, so it must be dropped first. `drop` does that.
    snapshot: ManuallyDrop<Snapshot<'static>>,
    db: Arc<DB>,
    names: Names,
    reads: Arc<Reads>,
}

#[expect(unsafe_code, reason = "a snapshot that owns its database; the crate only offers one that borrows it")]
impl RocksView {
    pub(super) fn new(db: &Arc<DB>, names: &Names, reads: &Arc<Reads>) -> Self {
        let snapshot = db.snapshot();
        // SAFETY: the snapshot refers to the DB inside the Arc, whose address is stable and which `db` keeps alive until after the snapshot is
        // dropped in `drop`; the lifetime is not visible outside this type.
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        Self { snapshot: ManuallyDrop::new(snapshot), db: Arc::clone(db), names: Arc::clone(names), reads: Arc::clone(reads) }
    }
}

impl RocksView {
    fn family(&self, table: Table) -> Result<Arc<BoundColumnFamily<'_>>, DiskError> {
        family(&self.db, &self.names[table as usize])
    }
}

#[expect(unsafe_code, reason = "see `RocksView::new`")]
impl Drop for RocksView {
    fn drop(&mut self) {
        // SAFETY: dropped once, here, while `db` is still alive.
        unsafe { ManuallyDrop::drop(&mut self.snapshot) };
    }
}

impl View for RocksView {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let family = self.family(table)?;
        let value =
            self.reads.calls.during(|| self.snapshot.get_cf(&family, key)).map_err(|error| self.reads.failed(&self.db, "get", &error))?;
        Ok(value.map(Bytes::from))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
        let rows = self.snapshot.raw_iterator_cf_opt(&self.family(table)?, bounds(from, to, order));
        self.reads.walk(&self.db, rows, order, visit)
    }
}
