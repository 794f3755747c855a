//! Requests to a run actor, and their answers.
//!
//! Invariants: every request is answered exactly once. If a request is dropped, because the
//! leadership was lost or the process stops, it answers [`Refusal::OutcomeUnknown`] by itself,
//! since its events may still commit. An answer to a caller outside the leadership is sent only
//! after its decision was applied, or after a quorum has confirmed the leadership (see
//! [`super::LedShard::answer`]).

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorus_engine::{Command, EventKind, Rejection, RunInfo, RunUid, StepId, Token};
use quorus_node_request::admission::Permit;
use quorus_node_state::store::{LoadedRun, RequestDigest};

use super::{ReservedCredit, SessionKey};

/// A request to a run actor.
pub struct Request {
    /// If set, the request is refused unless the current run has this uid.
    pub uid: Option<RunUid>,
    /// The action that the run actor should carry out.
    pub ask: Ask,
    /// Capacity of a worker for one task, reserved for a `Lease` command.
    pub credit: Option<ReservedCredit>,
    /// Receives the answer to the request.
    pub reply: Reply,
    /// Permit of the API for this request. It is released with the answer.
    pub permit: Option<Permit>,
}

/// A decided request and its answer, which is not sent yet.
pub struct Decided {
    /// The request that was decided.
    pub request: Request,
    /// The answer to the request.
    pub answer: Result<Answer, Refusal>,
}

impl Decided {
    /// Sends the answer and releases the permit of the request.
    pub fn send(self) {
        self.request.reply.send(self.answer);
    }
}

/// The actions that a request can ask a run actor for.
pub enum Ask {
    /// Start a run, after conflicts with earlier runs of the same key are settled.
    Start(Box<StartAsk>),
    /// Start a run and terminate it at once. A later start with the same request id then finds an
    /// ended run and starts nothing.
    Bury(Box<StartAsk>),
    /// Carry out a command on the current run.
    Command(Command),
    /// Carry out a command at most once, although the client may repeat the request.
    Change {
        /// The request id, together with the method: see [`quorus_node_state::store::id_of_change`].
        request_id: String,
        /// Digest of the request's content. A request with the same id and another digest is
        /// refused.
        digest: RequestDigest,
        /// The command for the run.
        command: Command,
    },
    /// Push the task of a lease again. The worker has reconnected with a new session and does not
    /// have the task.
    Redeliver {
        /// The step that the worker has leased.
        step: StepId,
        /// Fencing token of the lease.
        token: Token,
        /// The new session of the worker.
        session: SessionKey,
    },
}

/// A request to start a run.
pub struct StartAsk {
    /// The run to start.
    pub info: RunInfo,
    /// The encoded workflow definition. Its digest is in `info`.
    pub definition: Bytes,
    /// What to do if a run of this key is active.
    pub on_conflict: OnConflict,
    /// What to do if the last run of this key has ended.
    pub on_reuse: OnReuse,
    /// This list is only filled if the run repeats an item of another run: the ends of the steps that came before the
    /// item there, see [`Command::Redrive`].
    pub ended: Vec<EventKind>,
    /// Receives the started run. `None` if the caller does not need it.
    pub started: Option<StartedSlot>,
}

/// Receives a run from the actor that has started it, so that the caller need not read it from the disk. The content
/// only counts if the answer to the request says that the run is new. Runs with many steps are left out.
pub type StartedSlot = Arc<Mutex<Option<Box<LoadedRun>>>>;

/// What a start does if a run with the same key is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// Refuse the start.
    Reject,
    /// Answer with the active run, and start no other one.
    UseExisting,
    /// Terminate the active run, then start.
    TerminateExisting,
    /// Cancel the active run and refuse the start until it has ended. The client has to repeat the
    /// request.
    CancelExisting,
}

/// What a start does if the last run with the same key has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnReuse {
    /// Start the new run.
    Allow,
    /// Start the new run, unless the last one succeeded.
    AllowIfFailed,
    /// Refuse the start.
    Reject,
}

/// The answer to a request that was carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The run that the request started or changed.
    pub uid: RunUid,
    /// True if an earlier copy of this request already started or changed the run.
    pub existing: bool,
}

/// Why a request was not carried out.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Refusal {
    /// The engine rejected the command. The same command on the same state is always rejected.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// This node does not lead the shard of the run.
    #[error("this node does not lead shard {shard}")]
    NotLeader {
        /// The shard of the run.
        shard: u32,
    },
    /// The leadership ended before the outcome was known: the request may have been carried out.
    #[error("the outcome is unknown, since the shard's leadership changed in the middle; ask again with the same request id")]
    OutcomeUnknown,
    /// The active run with this id is being cancelled to make room, and has not ended yet.
    #[error("the run with this id is being cancelled to make room for this one; ask again with the same request id")]
    Ending,
    /// A repair could undo something while a part of the terminated run is still executed.
    #[error("the run was terminated, and can't be undone or repaired until {0}")]
    StillExecuted(String),
    /// An earlier request with the same id had another content.
    #[error("the request id belongs to another request, which asked for something else; this one changed nothing. Use an id of its own")]
    RequestIdReused,
    /// The sender can't be told apart from a person who has decided the approval, or who is excluded from it.
    #[error(
        "you may be the same person as {issuer}:{subject}, who has decided this step or has started the run. Your access rules have the \
         same issuer, but another `subject_claim`. Log in with `quorus login --issuer {issuer}`, or let a cluster-admin give both the same claim"
    )]
    MayBeSamePerson {
        /// The other person.
        subject: String,
        /// The access rules that have accepted the other person.
        issuer: String,
    },
    /// The stored run can't be read, or its workflow definition can't be used.
    #[error("the run's stored state can't be used: {0}")]
    Broken(String),
}

type Callback = Box<dyn FnOnce(Result<Answer, Refusal>) + Send>;

/// Receives the answer to a request. If it is dropped without an answer, it sends
/// [`Refusal::OutcomeUnknown`].
pub struct Reply {
    callback: Option<Callback>,
    within: bool,
}

impl Reply {
    /// Calls `callback` with the answer. For callers outside the leadership: clients, workers and
    /// other shards.
    pub fn new(callback: impl FnOnce(Result<Answer, Refusal>) + Send + 'static) -> Self {
        Self { callback: Some(Box::new(callback)), within: false }
    }

    /// Calls `callback` with the answer. For actors of the same leadership: they stop with it, so a
    /// stale answer does no harm and needs no confirmation by a quorum.
    pub fn within(callback: impl FnOnce(Result<Answer, Refusal>) + Send + 'static) -> Self {
        Self { callback: Some(Box::new(callback)), within: true }
    }

    /// Creates a reply that discards the answer.
    pub fn nobody() -> Self {
        Self { callback: None, within: true }
    }

    /// Returns true if the answer goes to a caller outside the leadership.
    pub(crate) fn is_external(&self) -> bool {
        !self.within
    }

    /// Sends the answer to the caller.
    pub fn send(mut self, answer: Result<Answer, Refusal>) {
        if let Some(callback) = self.callback.take() {
            callback(answer);
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if let Some(callback) = self.callback.take() {
            callback(Err(Refusal::OutcomeUnknown));
        }
    }
}
