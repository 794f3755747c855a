//! The interface that tells the rest of the node which runs have new events.

use quorus_engine::{RunStatus, RunUid};
use quorus_raft::{GroupId, Index};

/// A run that has new events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunChange {
    /// Uid of the run that has changed.
    pub uid: RunUid,
    /// Sequence of the first new event.
    pub first_seq: u64,
    /// Sequence of the last new event.
    pub last_seq: u64,
    /// Final status of the run; `None` if it has not ended.
    pub final_status: Option<RunStatus>,
}

/// Receives the applied changes once they can be read, and knows which runs are watched. Its methods are called while
/// entries are applied, so they must return quickly and must not block.
pub trait AppliedSink: Send + 'static {
    /// Called after the entries up to `index` were applied. `changes` has the runs with new events
    /// since the last call, in order.
    fn applied(&mut self, group: GroupId, index: Index, changes: Vec<RunChange>);

    /// Called when the whole state was replaced, by a snapshot or because the group was opened
    /// again. Changes may have been skipped, so everything has to be read again.
    fn restored(&mut self, group: GroupId);

    /// Returns the number of the first event of a run that a watcher on this node waits for. `u64::MAX` means that
    /// only the end of the run is awaited, and `None` that the run has no watchers. Changes without watchers may be
    /// applied slightly later.
    fn awaited(&self, _uid: RunUid) -> Option<u64> {
        None
    }
}

/// A sink that ignores all changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoSink;

impl AppliedSink for NoSink {
    fn applied(&mut self, _group: GroupId, _index: Index, _changes: Vec<RunChange>) {}

    fn restored(&mut self, _group: GroupId) {}
}
