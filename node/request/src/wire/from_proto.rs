//! Converts what clients and workers send to engine values.

use prost_types::Timestamp as WireTime;
use quorus_engine::{Command, Failure, Millis, Outcome, Payload, Principal, RunStatus, RunUid, StepId, Timestamp};
use quorus_proto::{peer, v1};

use super::SameName;
use crate::caller;

/// Converts a time from its protobuf message.
pub fn time(time: &WireTime) -> Timestamp {
    Timestamp(quorus_proto::time::millis(*time))
}

/// Converts a payload without copying its data.
pub fn payload(payload: v1::Payload) -> Payload {
    Payload { data: payload.data, encoding: payload.encoding }
}

/// Converts a client's principal. Without access rules `verified` is false, because a client can claim anything;
/// with them, the result is the authenticated caller.
pub fn principal(principal: Option<v1::Principal>) -> Principal {
    caller::principal(principal_of_node(principal.unwrap_or_default()))
}

/// Converts a principal that another node sent. `verified` is kept, because nodes trust each other.
pub fn principal_of_node(principal: v1::Principal) -> Principal {
    let v1::Principal { subject, roles, issuer, verified, poster } = principal;
    Principal { subject, roles, issuer, verified, poster }
}

/// Converts the status of a run; `None` for 0, and for a number that this version does not know.
pub fn run_status(status: i32) -> Option<RunStatus> {
    v1::RunStatus::try_from(status).ok().and_then(RunStatus::from_proto)
}

/// Converts a failure. Without a type, it gets the type `Error`.
pub fn failure(failure: v1::Failure) -> Failure {
    let v1::Failure { r#type, message, details, non_retryable, nothing_done, retry_after_ms } = failure;
    let kind = if r#type.is_empty() { "Error".to_owned() } else { r#type };
    let retry_after = (retry_after_ms > 0).then_some(Millis(retry_after_ms));
    Failure { kind, message, details: details.map(payload), non_retryable, nothing_done, retry_after }
}

/// Converts the outcome of an attempt; `None` if the message has none.
pub fn outcome(result: Option<v1::task_outcome::Result>) -> Option<Outcome> {
    use v1::task_outcome::Result;
    Some(match result? {
        Result::Succeeded(output) => {
            let empty = output.data.is_empty() && output.encoding.is_empty();
            Outcome::Succeeded((!empty).then(|| payload(output)))
        }
        Result::Failed(reported) => Outcome::Failed(failure(reported)),
        Result::Cancelled(cancelled) => Outcome::Cancelled { nothing_done: cancelled.nothing_done },
        Result::Released(released) => Outcome::Released(released.checkpoint.map(payload)),
        Result::Suspended(wait) => Outcome::Suspended(Box::new(super::journal::suspension(*wait))),
        Result::Blocked(reported) => Outcome::Blocked(failure(reported)),
        Result::Continued(v1::TaskContinued { input, repairable, tidies_up }) => {
            Outcome::Continued(quorus_engine::NextRound { input: input.map(payload), repairable, tidies_up })
        }
    })
}

/// Converts the end of a child run into the command for its parent. `None` if the run has not ended.
pub fn child_end(step: StepId, child: RunUid, end: peer::ChildEnd) -> Option<Command> {
    let status = run_status(end.status).filter(|status| status.is_final())?;
    let (output, failure) = (end.output.map(payload), end.failure.map(failure));
    Some(Command::ChildEnded { step, child, status, output, failure, no_return: end.no_return, unknown_result: end.unknown_result })
}
