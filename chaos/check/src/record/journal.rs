//! What durable functions and tasks with checkpoints have seen in their workers.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One thing that the code of a task did or got.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Noted {
    /// Uid of the run.
    pub run_uid: String,
    /// Path of the step.
    pub step: String,
    /// Fencing token of the attempt.
    pub token: u64,
    /// When it happened.
    pub at_us: u64,
    /// What happened.
    pub note: Note,
}

/// Each text is the name of a call, which no other call of its function has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Note {
    /// The code of a step has begun. The step has an undo.
    Began(String),
    /// The function has come to a wait of so many milliseconds.
    Waits(String, u64),
    /// A call has returned this value.
    Returned(String, Value),
    /// The undo of a step was executed.
    Undid(String),
    /// A checkpoint with this number was acknowledged. The numbers rise.
    Checkpointed(u64),
    /// An attempt has begun with this checkpoint; 0 if it has none.
    Resumed(u64),
}
