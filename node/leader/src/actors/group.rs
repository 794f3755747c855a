//! What the supervisors of a group's shards share in one term.

use quorus_raft::{Group, Term};

use super::{
    LeaderContext,
    pauses::{PauseTask, Pauses},
    proposer::Proposer,
};

/// This node's leadership of a group in one term.
pub struct LedGroup {
    pub(crate) group: Group,
    pub(crate) term: Term,
    pub(super) proposer: Proposer,
    pub(super) pauses: Pauses,
    _pause_task: PauseTask,
}

impl LedGroup {
    /// Starts the tasks of a leadership. This node has won the election.
    pub(crate) fn start(group: Group, term: Term, context: &LeaderContext) -> Self {
        let (pauses, pause_task) = Pauses::start(context.system.clone(), context.port.clone());
        Self { proposer: Proposer::start(group.clone(), term, context.system.clone()), group, term, pauses, _pause_task: pause_task }
    }
}
