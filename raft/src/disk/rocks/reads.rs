//! What the reads of a database and of its views have in common: the calls in progress, and the handling of damage.

use std::ops::ControlFlow;

use rocksdb::{DB, DBRawIteratorWithThreadMode};
use tokio::sync::watch;

use super::repair;
use crate::disk::{DiskError, Order, Visit, calls::Calls};

#[derive(Default)]
pub(super) struct Reads {
    /// Also has the unsynced writes.
    pub(super) calls: Calls,
    damage_found: watch::Sender<()>,
}

impl Reads {
    /// See [`crate::disk::Disk::damage_found`].
    pub(super) fn damage_found(&self) -> watch::Receiver<()> {
        self.damage_found.subscribe()
    }

    pub(super) fn failed(&self, db: &DB, operation: &'static str, error: &rocksdb::Error) -> DiskError {
        if !repair::is_damage(error) {
            return super::failed(operation, error);
        }
        repair::note(db.path(), error);
        self.damage_found.send_replace(());
        DiskError::Damaged { operation, reason: error.to_string() }
    }

    pub(super) fn walk(
        &self,
        db: &DB,
        mut rows: DBRawIteratorWithThreadMode<'_, DB>,
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), DiskError> {
        // Each move is a call of its own: a long scan or a slow visitor is no fault of the disk.
        self.calls.during(|| match order {
            Order::Forward => rows.seek_to_first(),
            Order::Reverse => rows.seek_to_last(),
        });
        while let Some((key, value)) = rows.item() {
            if visit(key, value) == ControlFlow::Break(()) {
                return Ok(());
            }
            self.calls.during(|| match order {
                Order::Forward => rows.next(),
                Order::Reverse => rows.prev(),
            });
        }
        rows.status().map_err(|error| self.failed(db, "scan", &error))
    }
}
