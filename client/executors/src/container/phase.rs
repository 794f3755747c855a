//! How far a container or a pod is, and what an attempt does about it.

use std::time::Duration;

use chrono::DateTime;
use quorus_sdk::TaskError;
use serde_json::Value;

use super::job::{Job, mebibytes};

/// A container or a pod that has the name of a job.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Found {
    /// The token of the attempt that it belongs to.
    pub(super) token: u64,
    pub(super) phase: Phase,
    /// True while it is being deleted.
    pub(super) is_leaving: bool,
    /// False for a pod that waits for the scheduler.
    pub(super) has_machine: bool,
    /// For a pod: its uid, and the name of the Secret that has its environment.
    pub(super) secret: Option<(String, String)>,
}

impl Found {
    /// True if it is still at work for an attempt before the one with this token. That attempt may have timed out.
    pub(super) fn may_hang(&self, token: u64) -> bool {
        self.token < token && !self.is_leaving && !matches!(self.phase, Phase::Ended(_))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Phase {
    /// Its worker ended between creating and starting it.
    Unstarted,
    /// It will start, unless this reason lasts. The reason is empty if all goes as usual.
    Waiting(String),
    /// A pod fetches inputs, or stores outputs.
    Copying,
    Running,
    Ended(End),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum End {
    /// The command has ended by itself.
    Exited(Exit),
    /// The command was ended, or has not begun. Then there is no exit.
    Failed(TaskError, Option<Exit>),
    /// The container of a pod that copies files has failed. Its log has the cause.
    CopyFailed { container: &'static str, exit: Option<Exit> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Exit {
    /// -1 if it is unknown.
    pub(super) code: i32,
    pub(super) duration: Duration,
}

impl Exit {
    pub(super) const UNKNOWN: Self = Self { code: -1, duration: Duration::ZERO };

    /// Reads an exit code and two times of RFC 3339.
    pub(super) fn read(code: &Value, started: &Value, finished: &Value) -> Self {
        let time = |value: &Value| DateTime::parse_from_rfc3339(value.as_str()?).ok();
        let duration = time(started).zip(time(finished)).and_then(|(started, finished)| (finished - started).to_std().ok());
        Self { code: code.as_i64().and_then(|code| i32::try_from(code).ok()).unwrap_or(-1), duration: duration.unwrap_or_default() }
    }
}

/// What an attempt does first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Begin {
    Create,
    /// Go on with what was found.
    Adopt,
    /// Remove what was found, and begin again when it is gone.
    Replace,
    /// Do nothing, because a later attempt has begun.
    Yield,
}

impl Begin {
    /// An earlier attempt that has failed may have reported that, so its container is not adopted.
    pub(super) fn with(found: Option<&Found>, token: u64) -> Self {
        let Some(found) = found else { return Self::Create };
        match &found.phase {
            _ if found.token > token => Self::Yield,
            Phase::Unstarted => Self::Replace,
            _ if found.token == token => Self::Adopt,
            _ if found.is_leaving => Self::Replace,
            Phase::Waiting(_) | Phase::Copying | Phase::Running | Phase::Ended(End::Exited(Exit { code: 0, .. })) => Self::Adopt,
            Phase::Ended(_) => Self::Replace,
        }
    }
}

/// Why a call has failed.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Trouble {
    /// A later call may succeed. This one may have been carried out.
    Passing(String),
    /// The attempt ends with this.
    Final(TaskError),
}

impl From<TaskError> for Trouble {
    fn from(error: TaskError) -> Self {
        Self::Final(error)
    }
}

pub(super) fn out_of_memory(job: &Job) -> TaskError {
    let message = match job.memory {
        Some(bytes) => format!("the container was killed, because it needed more than its `memory` of {}", mebibytes(bytes)),
        None => "the container was killed for lack of memory; give the step a `memory`".to_owned(),
    };
    TaskError::failed("OutOfMemory", message)
}

/// It is retried, because the registry may be down.
pub(super) fn image_unavailable(image: &str, why: &str) -> TaskError {
    TaskError::failed("ImageUnavailable", format!("the image {image} is not available: {why}"))
}

/// The failure of a container whose command could not be started, by the message of its runtime.
pub(super) fn not_started(job: &Job, why: &str) -> TaskError {
    let program = job.command.first().or(job.args.first()).map_or_else(|| "the command".to_owned(), |program| format!("`{program}`"));
    let is_of_exec = why.contains("exec: ") || why.contains("executable file");
    let lower = why.to_ascii_lowercase();
    let error = if is_of_exec && (lower.contains("not found") || lower.contains("no such file")) {
        TaskError::failed("CommandNotFound", format!("{program} was not found in the image {}", job.image)).non_retryable()
    } else if is_of_exec && (lower.contains("permission denied") || lower.contains("is a directory")) {
        TaskError::failed("CommandNotExecutable", format!("{program} of the image {} can't be executed", job.image)).non_retryable()
    } else {
        TaskError::failed("ContainerNotStarted", why)
    };
    error.nothing_done()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_adopted_unless_an_earlier_attempt_has_failed_in_it() {
        let exited = |code| Phase::Ended(End::Exited(Exit { code, duration: Duration::ZERO }));
        for (token, phase, is_leaving, expected) in [
            (7, Phase::Running, false, Begin::Adopt),
            (7, exited(1), false, Begin::Adopt),
            (7, Phase::Unstarted, false, Begin::Replace),
            (6, Phase::Running, false, Begin::Adopt),
            (6, exited(0), false, Begin::Adopt),
            (6, exited(1), false, Begin::Replace),
            (6, Phase::Running, true, Begin::Replace),
            (8, exited(1), false, Begin::Yield),
        ] {
            let found = Found { token, phase, is_leaving, has_machine: true, secret: None };
            assert_eq!(Begin::with(Some(&found), 7), expected, "{found:?}");
        }
        assert_eq!(Begin::with(None, 7), Begin::Create);
    }
}
