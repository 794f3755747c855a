//! Storage for everything that a node keeps: three ordered tables with one write-ahead log.
//!
//! A batch is written as a whole or not at all. Batches become durable in the order in which they
//! were written: a synced batch makes all earlier ones durable, and a crash keeps a prefix of them.
//!
//! Batches that are written without the log ([`Durability::Unlogged`]) are an exception. They become
//! durable when the disk flushes its tables to files, which it does now and then, and in the same
//! order. So a crash keeps everything up to a flush, and after it only the logged batches.
//!
//! [`RocksDisk`] is for production. [`MemoryDisk`] is for simulations, and loses in a simulated crash
//! what a real disk could lose.

mod batch;
mod calls;
mod folder;
mod memory;
mod needed;
mod pace;
mod rocks;
pub mod scrub;
mod space;

use std::{ops::ControlFlow, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::watch;

pub use batch::{Batch, Op};
pub use folder::create_private_folder;
pub use memory::MemoryDisk;
pub use needed::NeededRows;
pub use rocks::{RocksDisk, RocksOptions};
pub use space::{Space, space_of};

/// A table of the disk. Keys are ordered by their bytes, and begin with the group id as 4
/// big-endian bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Log entries. They are written and purged in order, and live for a short time.
    Log,
    /// Votes, applied indexes and similar values of a replica. They are few and small, and are
    /// overwritten often.
    Meta,
    /// The state of the groups.
    State,
}

impl Table {
    /// All tables, in the order of their column families.
    pub const ALL: [Table; 3] = [Table::Log, Table::Meta, Table::State];
}

/// What a write waits for before it returns, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// The write returns when the batch is readable. The batch is not in the write-ahead log, so even
    /// a crash of the process can lose it. All rows of the batch must be in [`Table::State`], because
    /// each table is flushed at another time.
    Unlogged,
    /// The write returns when the batch is readable. The batch survives a crash of the process. It
    /// survives a loss of power only if a later batch was synced.
    Buffered,
    /// The write returns when this batch and all earlier ones would survive a loss of power, except
    /// for unlogged ones.
    Synced,
    /// The write returns when everything that was written is in files, unlogged batches included. This
    /// can take a second.
    Flushed,
}

/// Direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Ascending keys.
    Forward,
    /// Descending keys.
    Reverse,
}

/// Callback for each key and value of a scan. It ends the scan by returning `Break`.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Is told several times a second what [`Disk::erase`] does, in words for people. It ends the erasure by returning a reason.
pub type Report<'a> = &'a mut dyn FnMut(&str) -> Result<(), String>;

/// A database with three ordered tables and one write-ahead log.
pub trait Disk: Send + Sync + 'static {
    /// Reads the value of a key; `None` if the key does not exist.
    ///
    /// # Errors
    /// If the disk can't be read.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError>;

    /// Reads the values of several keys, in their order. This can be quicker than one by one.
    ///
    /// # Errors
    /// If the disk can't be read.
    fn get_many(&self, table: Table, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, DiskError> {
        keys.iter().map(|key| self.get(table, key)).collect()
    }

    /// Has the same result as [`Self::get_many`]. It can be quicker for keys that are not there, and slower for the others.
    ///
    /// # Errors
    /// If the disk can't be read.
    fn get_unlikely(&self, table: Table, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, DiskError> {
        self.get_many(table, keys)
    }

    /// Visits the keys from `from` (included) to `to` (excluded).
    ///
    /// # Errors
    /// If the disk can't be read.
    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError>;

    /// Like a forward [`Self::scan`], to look for damage: it adds nothing to the cache, and also tries the lookup of single rows.
    ///
    /// # Errors
    /// If the disk can't be read.
    fn verify(&self, table: Table, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), DiskError> {
        self.scan(table, from, to, Order::Forward, visit)
    }

    /// Reads a value that survives every crash that keeps a later logged write. It may be older than the
    /// one that [`Disk::get`] returns, or missing.
    ///
    /// # Errors
    /// If the disk can't be read.
    fn get_durable(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError>;

    /// Writes a batch, as a whole or not at all.
    ///
    /// # Errors
    /// If the write or the sync failed. Then the state of the disk is unknown, and the caller must
    /// not write again.
    fn write(&self, batch: Batch, durability: Durability) -> Result<(), DiskError>;

    /// Adds many new rows to [`Table::State`]. The batch has only puts, with rising keys that don't exist yet. Other than
    /// with [`Disk::write`], the rows are durable when this returns, and earlier batches may not be. It can take as long as
    /// an fsync, and costs less than a write only if the batch has several MiB.
    ///
    /// # Errors
    /// See [`Disk::write`].
    fn load(&self, rows: Batch) -> Result<(), DiskError> {
        self.write(rows, Durability::Buffered)
    }

    /// How long the caller should wait after a batch of this length before it writes state again, so that the disk can
    /// merge its files in time. Votes and log entries never wait.
    fn pause_after(&self, _bytes: usize) -> Duration {
        Duration::ZERO
    }

    /// Changes soon after the disk has flushed [`Table::State`] by itself, if the writers of state call [`Disk::pause_after`]. `None`
    /// if this disk gains nothing from [`Disk::flush_log`].
    fn state_flushes(&self) -> Option<watch::Receiver<()>> {
        None
    }

    /// Flushes [`Table::Log`], and waits for that. Entries that were deleted before are not written. Other writes go on meanwhile.
    ///
    /// # Errors
    /// See [`Disk::write`].
    fn flush_log(&self) -> Result<(), DiskError> {
        Ok(())
    }

    /// Makes all unlogged batches durable. Other writes go on meanwhile.
    ///
    /// # Errors
    /// See [`Disk::write`].
    fn flush_state(&self) -> Result<(), DiskError> {
        self.write(Batch::new(), Durability::Flushed)
    }

    /// Returns when no file has a row that was deleted or overwritten before the call. That can take hours. Other calls go on meanwhile.
    ///
    /// # Errors
    /// If some of these rows may be left.
    fn erase(&self, _report: Report<'_>) -> Result<(), DiskError> {
        Ok(())
    }

    /// A number for the oldest read or unsynced write that is in progress. Each call has another number, so the disk hangs
    /// if the number stays the same. This function never waits for the disk.
    fn oldest_call(&self) -> Option<u64> {
        None
    }

    /// Waits as long as a sync of a simulated disk takes. Only a writer that is a task calls this, because it must not block.
    fn simulated_sync(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// A consistent view of the tables as they are now. Later writes do not change it.
    fn view(&self) -> Box<dyn View>;

    /// Sequence number of the last write that is known to survive a loss of power. It only rises.
    /// If a disk reports less than it did earlier, it is an old copy.
    fn synced(&self) -> u64;

    /// Damaged files that could not be removed when the disk was opened. The disk still works, but slows down with each
    /// write, because it does not merge the files of these tables.
    fn damaged(&self) -> &[DamagedFile] {
        &[]
    }

    /// Notifies the receiver whenever a read of this disk or of a view fails with damaged data. `None` if the disk can't report that.
    fn damage_found(&self) -> Option<watch::Receiver<()>> {
        None
    }

    /// A number that differs between a disk and its copies. For RocksDB it is the time at which the
    /// files were created, in nanoseconds since 1970. `None` if that time is not known.
    fn born(&self) -> Option<u64>;
}

/// A consistent view of the tables at one moment.
pub trait View: Send + Sync + 'static {
    /// Reads the value of a key; `None` if the key did not exist.
    ///
    /// # Errors
    /// If the disk can't be read.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError>;

    /// Visits the keys from `from` (included) to `to` (excluded).
    ///
    /// # Errors
    /// If the disk can't be read.
    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError>;
}

/// A file of the disk with rows that can't be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    /// The path of the file.
    pub path: String,
    /// The table that the rows belong to.
    pub table: Table,
    /// Why the file was not removed.
    pub obstacle: Obstacle,
}

/// Why a damaged file can't be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A replica needs rows that can't be read.
    Needed,
    /// There is too little room for a copy of the table.
    NoRoom {
        /// Size of the table's files, in bytes.
        bytes: u64,
    },
}

/// Why an operation of the disk failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DiskError {
    /// Stored data are damaged, so they can't be read.
    #[error("{operation}: {reason}")]
    Damaged {
        /// The operation that failed.
        operation: &'static str,
        /// The database's own error message, which names the file.
        reason: String,
    },
    /// An operation of the database failed.
    #[error("{operation}: {reason}")]
    Failed {
        /// The operation that failed.
        operation: &'static str,
        /// The database's own error message.
        reason: String,
    },
    /// Writes are missing that were synced earlier. The write-ahead log is damaged before its end.
    #[error("{path}: durable writes are missing (found up to {found}, synced up to {synced}): the write-ahead log is damaged")]
    LostWrites {
        /// The data folder.
        path: String,
        /// Sequence number of the last write that was found.
        found: u64,
        /// Sequence number of the last write that was synced.
        synced: u64,
    },
}
