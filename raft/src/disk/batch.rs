//! A set of changes that is written at once: all of them or none.

use bytes::Bytes;

use super::Table;

/// One change of a [`Batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Sets a key.
    Put(Table, Bytes, Bytes),
    /// Removes a key.
    Delete(Table, Bytes),
    /// Removes a key that was set only once, see [`Batch::delete_single`].
    DeleteSingle(Table, Bytes),
    /// Removes the keys from the first (included) to the second (excluded).
    DeleteRange(Table, Bytes, Bytes),
}

/// A set of changes that is written at once: all of them or none. If two changes concern the same
/// key, the later one wins.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    ops: Vec<Op>,
    bytes: usize,
    freed: u64,
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key.
    pub fn put(&mut self, table: Table, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let (key, value) = (key.into(), value.into());
        self.bytes += key.len() + value.len();
        self.ops.push(Op::Put(table, key, value));
    }

    /// Removes a key.
    pub fn delete(&mut self, table: Table, key: impl Into<Bytes>) {
        let key = key.into();
        self.bytes += key.len();
        self.ops.push(Op::Delete(table, key));
    }

    /// Removes a key that was set exactly once. The deletion and the value then cancel each other out
    /// when they are flushed or merged. An ordinary deletion stays until it reaches the lowest level, and each scan has to pass it.
    ///
    /// An older value can come back if the key was set twice in a row, or if [`Self::delete`] has ever removed it.
    pub fn delete_single(&mut self, table: Table, key: impl Into<Bytes>) {
        let key = key.into();
        self.bytes += key.len();
        self.ops.push(Op::DeleteSingle(table, key));
    }

    /// Removes the keys from `from` (included) to `to` (excluded).
    pub fn delete_range(&mut self, table: Table, from: impl Into<Bytes>, to: impl Into<Bytes>) {
        let (from, to) = (from.into(), to.into());
        self.bytes += from.len() + to.len();
        self.ops.push(Op::DeleteRange(table, from, to));
    }

    /// Tells the disk that the deletions remove about this many bytes of the state. It uses that to decide when to free their room.
    pub fn frees(&mut self, bytes: u64) {
        self.freed += bytes;
    }

    /// The sum of the calls of [`Self::frees`].
    pub fn freed_bytes(&self) -> u64 {
        self.freed
    }

    /// Adds the changes of another batch after those of this one.
    pub fn extend(&mut self, other: Batch) {
        self.bytes += other.bytes;
        self.freed += other.freed;
        if self.ops.is_empty() {
            self.ops = other.ops;
        } else {
            self.ops.extend(other.ops);
        }
    }

    /// True if the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Total length of all keys and values, in bytes.
    pub fn len_bytes(&self) -> usize {
        self.bytes
    }

    /// The changes, in the order in which they were added.
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }
}
