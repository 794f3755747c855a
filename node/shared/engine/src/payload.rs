//! Payloads, which are values that belong to users; principals; and failures.

use bytes::Bytes;

use crate::Millis;

mod redact;
pub(crate) mod stored_message;

pub use quorus_rules::PayloadFault;
pub use redact::{REDACTED, has_write_only, redact, without_write_only};
pub use stored_message::{denying_policies, failed_step, is_timeout, message_of_child, why_stopped_at, with_failed_step};

/// A value that belongs to users, such as an input or an output. Expressions can read it only if
/// its encoding is `json`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Payload {
    /// Bytes of the value.
    pub data: Bytes,
    /// Encoding of the bytes. Empty means `json`.
    pub encoding: String,
}

impl Payload {
    /// Maximum size of a payload in bytes. A larger output fails its step with
    /// `QuorusOutputTooLarge`.
    pub const BYTES_MAX: usize = quorus_rules::PAYLOAD_BYTES_MAX;

    /// Serializes a JSON value.
    pub fn json(value: &serde_json::Value) -> Self {
        Self { data: value.to_string().into(), encoding: String::new() }
    }

    /// True if expressions can read the value.
    pub fn is_json(&self) -> bool {
        quorus_rules::is_json(&self.encoding)
    }
}

/// The person or service that asks for a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    /// Name of the person or service.
    pub subject: String,
    /// Roles that the issuer confirms.
    pub roles: Vec<String>,
    /// Who issued the identity. Empty if nobody did.
    pub issuer: String,
    /// True only if this cluster has checked the identity itself.
    pub verified: bool,
    /// If a trigger acts for this owner: the verified sender of the event, as `ISSUER:SUBJECT`. Since format 5.
    pub poster: String,
}

impl Principal {
    /// The sender of the event for which a trigger acts.
    pub fn poster(&self) -> Option<Self> {
        let (issuer, subject) = self.poster.split_once(':')?;
        Some(Self { subject: subject.to_owned(), issuer: issuer.to_owned(), verified: true, ..Self::default() })
    }

    /// True if both may be the same person. Only a verified identity tells people with the same name
    /// apart: anybody else could name another issuer to count twice.
    pub fn may_be(&self, other: &Self) -> bool {
        let told_apart = self.verified && other.verified && self.issuer != other.issuer;
        self.subject == other.subject && !told_apart
    }
}

/// Why an attempt, a step or a run failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// Type of the failure, for programs. Types that start with `Quorus` are reserved, see
    /// [`failure_type`].
    pub kind: String,
    /// Description of the failure, for people.
    pub message: String,
    /// More data about the failure, for programs.
    pub details: Option<Payload>,
    /// True if another attempt would fail, too.
    pub non_retryable: bool,
    /// True if the attempt changed nothing in the outside world.
    pub nothing_done: bool,
    /// Minimum delay before the next attempt.
    pub retry_after: Option<Millis>,
}

/// The failure types that are reserved for Quorus.
pub mod failure_type {
    /// An attempt exceeded its `attempt_timeout`.
    pub const ATTEMPT_TIMEOUT: &str = "QuorusAttemptTimeout";
    /// An attempt sent no sign of progress within its `heartbeat_timeout`.
    pub const HEARTBEAT_TIMEOUT: &str = "QuorusHeartbeatTimeout";
    /// A limit that is set to `fail` had no free permit.
    pub const LIMIT_EXCEEDED: &str = "QuorusLimitExceeded";
    /// A step names a limit that is not for its namespace.
    pub const LIMIT_NOT_ALLOWED: &str = "QuorusLimitNotAllowed";
    /// The budget of the workflow is used up, and is set to `fail`.
    pub const BUDGET_EXCEEDED: &str = "QuorusBudgetExceeded";
    /// No worker took the task within `schedule_timeout`.
    pub const SCHEDULE_TIMEOUT: &str = "QuorusScheduleTimeout";
    /// A step exceeded its `timeout`.
    pub const STEP_TIMEOUT: &str = "QuorusStepTimeout";
    /// A run exceeded its `timeout`.
    pub const RUN_TIMEOUT: &str = "QuorusRunTimeout";
    /// The worker of the attempt was lost.
    pub const ABANDONED: &str = "QuorusAbandoned";
    /// The worker of a task with `on_crash: fail` was lost, or gave the task back.
    pub const INTERRUPTED: &str = "QuorusInterrupted";
    /// The node that executed an `http` step with `on_crash: fail` was lost.
    pub const HTTP_INTERRUPTED: &str = "QuorusHttpInterrupted";
    /// Workers were lost or gave the task back too often.
    pub const PREEMPTION_LIMIT: &str = "QuorusPreemptionLimit";
    /// A dry run needs a value that only a real run has. It does not fail because of that.
    pub const DRY_RUN_STOPPED: &str = "QuorusDryRunStopped";
    /// An expression could not be evaluated.
    pub const EXPRESSION: &str = "QuorusExpression";
    /// An output is larger than a payload may be.
    pub const OUTPUT_TOO_LARGE: &str = "QuorusOutputTooLarge";
    /// An output can't be stored unchanged: it claims to be JSON but is not, or has an integer that
    /// would be rounded.
    pub const INVALID_OUTPUT: &str = "QuorusInvalidOutput";
    /// The evaluated `with` of a step is larger than a payload may be.
    pub const INPUT_TOO_LARGE: &str = "QuorusInputTooLarge";
    /// The values of a run would be larger together than the node allows.
    pub const RUN_TOO_LARGE: &str = "QuorusRunTooLarge";
    /// A worker stopped an attempt without being asked to.
    pub const CANCELLED: &str = "QuorusCancelled";
    /// A secret is not available on the worker that executes the attempt.
    pub const SECRET_UNAVAILABLE: &str = "QuorusSecretUnavailable";
    /// A person rejected an approval.
    pub const REJECTED: &str = "QuorusRejected";
    /// The value of `in` of a `for_each` is not a list.
    pub const NOT_A_LIST: &str = "QuorusNotAList";
    /// A `repeat` reached its maximum number of iterations before its condition held.
    pub const ITERATION_LIMIT: &str = "QuorusIterationLimit";
    /// All steps of a race have ended, and none has succeeded.
    pub const NO_WINNER: &str = "QuorusNoWinner";
    /// A durable function asked for a wait that is not possible.
    pub const INVALID_WAIT: &str = "QuorusInvalidWait";
    /// A child run did not succeed.
    pub const CHILD_FAILED: &str = "QuorusChildFailed";
    /// A child run could not be started.
    pub const CHILD_REFUSED: &str = "QuorusChildRefused";
    /// A policy denied a step, or the start of a child run.
    pub const POLICY_DENIED: &str = "QuorusPolicyDenied";
    /// The run got no slot for its concurrency key.
    pub const CONCURRENCY: &str = "QuorusConcurrency";
    /// The compensations of a run exceeded `compensation_timeout`.
    pub const COMPENSATION_TIMEOUT: &str = "QuorusCompensationTimeout";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_verified_issuers_tell_people_with_one_name_apart() {
        let ann =
            |issuer: &str, verified| Principal { subject: "ann".to_owned(), issuer: issuer.to_owned(), verified, ..Principal::default() };
        assert!(!ann("one", true).may_be(&ann("two", true)));
        for other in [ann("one", true), ann("two", false), ann("", false)] {
            assert!(ann("one", true).may_be(&other) && other.may_be(&ann("one", true)), "{other:?}");
        }
        let bob = Principal { subject: "bob".to_owned(), ..ann("one", true) };
        assert!(!bob.may_be(&ann("one", true)));
    }

    #[test]
    fn the_step_that_failed_is_found_in_the_failure_of_its_run() {
        let failure = Failure { message: "it can't: no disk".to_owned(), ..Failure::default() };
        let of_run = ["hosts[1].deploy", "hosts[1]", "hosts"].iter().fold(failure, |failure, step| failure.of_step(&(*step).into()));
        assert_eq!(of_run.message, "step hosts failed: step hosts[1] failed: step hosts[1].deploy failed: it can't: no disk");
        assert_eq!(failed_step(&of_run.message), Some(("hosts[1].deploy".into(), "it can't: no disk")));
        assert!(
            with_failed_step(&of_run.message, |step| format!("{step} (db)"))
                .ends_with("step hosts[1].deploy (db) failed: it can't: no disk")
        );
        for message in ["", "the run took longer than 1h", "step in the wrong direction failed: no"] {
            assert_eq!(failed_step(message), None, "{message}");
        }
    }
}
