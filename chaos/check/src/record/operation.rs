//! The requests of clients with their answers.

use serde::{Deserialize, Serialize};

use super::Prediction;

/// A request of a client, from sending it to what the client knows about its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Unique within an experiment, in the order of the invocations.
    pub id: u64,
    /// Name of the client. A client has one request at a time. After [`Ending::Info`] its name is
    /// not used again, because the request may still take effect.
    pub client: String,
    /// The request that the client sent.
    pub call: Call,
    /// When the client sent the request, in microseconds.
    pub invoked_us: u64,
    /// When the client learned the outcome; None while it waits.
    pub ended_us: Option<u64>,
    /// The outcome that the client learned. None while it waits, which counts as [`Ending::Info`].
    pub ending: Option<Ending>,
}

/// A request. Sending it again under the same request id belongs to the same operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Call {
    /// Starts a run.
    Start {
        /// Id of the run.
        run_id: String,
        /// The request id, which makes the start idempotent.
        request_id: String,
        /// Name of the [`crate::record::Shape`].
        workflow: String,
        /// [`quorus_sdk::content_digest`] of the input.
        input_sha256: String,
        /// True if the request was sent more than once.
        retried: bool,
    },
    /// Sends a signal.
    Signal {
        /// Id of the run.
        run_id: String,
        /// Name of the signal.
        signal: String,
        /// The signal's id, which makes sending it idempotent.
        signal_id: String,
    },
    /// Approves or rejects a step.
    Approve {
        /// Id of the run.
        run_id: String,
        /// Id of the step.
        step: String,
        /// The person who approves or rejects.
        subject: String,
        /// True to approve, false to reject.
        approve: bool,
    },
    /// Cancels a run.
    Cancel {
        /// Id of the run.
        run_id: String,
    },
    /// Terminates a run.
    Terminate {
        /// Id of the run.
        run_id: String,
    },
    /// Pauses a run.
    Pause {
        /// Id of the run.
        run_id: String,
    },
    /// Resumes a run.
    Resume {
        /// Id of the run.
        run_id: String,
    },
    /// Repairs or migrates a run. The request has a request id.
    Repair {
        /// Id of the run.
        run_id: String,
        /// `retry`, `restart`, `skip`, `compensate` or `migrate`.
        repair: String,
        /// The step of a restart or a skip; otherwise empty.
        step: String,
        /// The reason of the request. It is unique within the run, so it identifies the repair in the history.
        reason: String,
        /// What the run comes to after this repair. It replaces the earlier prediction.
        then: Prediction,
    },
    /// Adds a remark to a run. The request has a request id.
    Annotate {
        /// Id of the run.
        run_id: String,
        /// The remark, which is unique within the run.
        text: String,
    },
    /// Starts a run that executes a failed item again. The answer is about that run.
    Redrive {
        /// Id of the run that has the item.
        run_id: String,
        /// Path of the item.
        step: String,
    },
    /// Takes a failed item off the list of dead letters.
    Discard {
        /// Id of the run that has the item.
        run_id: String,
        /// The reason of the request, which is unique within the run.
        reason: String,
    },
    /// Removes an ended run.
    Purge {
        /// Id of the run.
        run_id: String,
    },
    /// Reads a run.
    Get {
        /// Id of the run.
        run_id: String,
        /// True if the client accepts a stale answer.
        stale: bool,
    },
    /// Reads a run with `max_staleness`.
    GetRecent {
        /// The id of the run.
        run_id: String,
        /// The answer must have all that was committed this long before the call.
        max_staleness_ms: u64,
    },
    /// Sends an outcome of an attempt late or again, by a worker that misbehaves on purpose.
    Complete {
        /// Uid of the run.
        run_uid: String,
        /// Path of the step.
        step: String,
        /// Number of the attempt.
        attempt: u32,
        /// Fencing token of the attempt.
        token: u64,
        /// True if the same outcome was sent and acknowledged before.
        repeated: bool,
        /// True if the lease had expired before.
        late: bool,
    },
}

/// The outcome of a request as far as the client knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Ending {
    /// The request was carried out.
    Ok(Answer),
    /// The request was definitely refused, and had no effect.
    Fail {
        /// The reason code of the refusal.
        reason: String,
    },
    /// The outcome is not known, for example after a timeout or a broken connection. The request
    /// may have taken effect, or may do so later.
    Info {
        /// What the client observed.
        what: String,
    },
}

/// The answer to a request that was carried out. Fields that the request does not return are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Uid of the run, which is never reused.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub run_uid: String,
    /// Status of the run in the answer, as `RUN_STATUS_…`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// Number of events in the run's history.
    #[serde(default)]
    pub sequence: u64,
    /// Shard of the run.
    #[serde(default)]
    pub shard: u32,
    /// Only for a completion: whether it was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<bool>,
}

impl Call {
    /// The kind of the request in one word. Each kind of repair has its own.
    pub fn kind(&self) -> &str {
        match self {
            Self::Start { .. } => "start",
            Self::Signal { .. } => "signal",
            Self::Approve { .. } => "approve",
            Self::Cancel { .. } => "cancel",
            Self::Terminate { .. } => "terminate",
            Self::Pause { .. } => "pause",
            Self::Resume { .. } => "resume",
            Self::Annotate { .. } => "annotate",
            Self::Redrive { .. } => "redrive",
            Self::Discard { .. } => "discard",
            Self::Purge { .. } => "purge",
            Self::Get { .. } | Self::GetRecent { .. } => "get",
            Self::Complete { .. } => "complete",
            Self::Repair { repair, .. } => repair,
        }
    }

    /// The run that the request names: its id, or its uid if the caller only knows that.
    pub fn run(&self) -> &str {
        match self {
            Self::Start { run_id, .. }
            | Self::Signal { run_id, .. }
            | Self::Approve { run_id, .. }
            | Self::Cancel { run_id }
            | Self::Terminate { run_id }
            | Self::Pause { run_id }
            | Self::Resume { run_id }
            | Self::Repair { run_id, .. }
            | Self::Annotate { run_id, .. }
            | Self::Redrive { run_id, .. }
            | Self::Discard { run_id, .. }
            | Self::Purge { run_id }
            | Self::Get { run_id, .. }
            | Self::GetRecent { run_id, .. } => run_id,
            Self::Complete { run_uid, .. } => run_uid,
        }
    }
}
