//! The interface between a group and the owner of its state.

use bytes::Bytes;

use crate::{Index, Term, disk::Batch};

/// A committed record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Index of the record in the log. Indexes rise, but with gaps: membership changes and the
    /// first entry of each leader are not passed to the state machine.
    pub index: Index,
    /// Term of the leader that proposed it.
    pub term: Term,
    /// The record as it was proposed.
    pub record: Bytes,
}

/// Turns the records of a group into state.
///
/// The machine owns its keys in [`crate::disk::Table::State`]. They must start with the number of a shard as
/// 4 big-endian bytes, and the next byte must not be 0xff. The machine changes only the shards that its replica has
/// ([`crate::stored_shards`]), even if a record is about others. Everything
/// that must survive a restart goes into the batch. The group adds the applied index to the batch
/// and writes both at once, unsynced. After a crash the state can be older. Then the group applies the
/// entries after it again.
pub trait StateMachine: Send + 'static {
    /// Applies records to the state, and returns one answer for each entry. The result must be
    /// deterministic: the same on every replica.
    ///
    /// Changes in `batch` are not readable during the call. The group writes the batch before it
    /// calls `apply` again. After an error the group stops. It is then opened again with the state
    /// that was written, and calls `restored`.
    ///
    /// # Errors
    /// Only if this replica can't continue, as after an unknown record or a failed read. A record
    /// that is refused is no error: the refusal is its answer.
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError>;

    /// Returns true if something on this node waits for the changes of a record. A record that is not urgent may be
    /// applied up to a second later, together with others. Proposals, [`crate::Group::wait_applied`] and read barriers
    /// need no answer here, because the group itself knows that they wait. By default, every record is urgent.
    ///
    /// What begins to wait must call [`crate::Group::apply_known`] afterwards, because this method may have been asked
    /// about the record before.
    ///
    /// This method is called in the order of the log, before the record is applied. It is not called if the record is
    /// applied at once for another reason.
    fn is_urgent(&mut self, _entry: &Entry) -> bool {
        true
    }

    /// Returns true if the state may be written without the disk's write-ahead log. This saves most of
    /// the bytes in that log. But after each crash, even of the process alone, the state is older: that of
    /// the last flush, until the group has applied its log again. So it does not suit state that is read
    /// before the group is open. A replica whose state is unlogged stays so, whatever this returns later.
    fn is_unlogged(&self) -> bool {
        false
    }

    /// Called after the batch of the last `apply` was written and is readable. The state now
    /// includes the entry `index`.
    fn applied(&mut self, index: Index);

    /// Called after the state on disk was replaced: by a snapshot, by a split, or because the group was opened
    /// again. The machine must drop its caches. The replica may have fewer shards now.
    ///
    /// # Errors
    /// If the state can't be read.
    fn restored(&mut self) -> Result<(), ApplyError>;
}

/// Why a replica can't apply a record.
#[derive(Debug, thiserror::Error)]
#[error("cannot apply: {message}")]
pub struct ApplyError {
    message: String,
    #[source]
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl ApplyError {
    /// An error without a source.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), source: None }
    }

    /// An error with a source.
    pub fn with_source(message: impl Into<String>, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self { message: message.into(), source: Some(source.into()) }
    }
}

impl From<crate::disk::DiskError> for ApplyError {
    fn from(error: crate::disk::DiskError) -> Self {
        Self::with_source("the disk failed", error)
    }
}
