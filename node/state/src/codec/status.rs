//! Converts statuses and causes between the engine's enums and their stored numbers.

use quorus_engine::{OutcomeKind, RunStatus, SkipCause, StepStatus};
use quorus_node_request::wire::SameName;
use quorus_proto::log;

use super::CodecError;

/// Returns the stored number of a run's status.
pub fn run_status_to_proto(status: RunStatus) -> log::RunStatus {
    status.to_proto()
}

/// Returns the status of a run by its stored number.
pub fn run_status_from_proto(value: i32) -> Result<RunStatus, CodecError> {
    by_number::<log::RunStatus, _>("run status", value)
}

/// Returns the stored number of a step's status.
pub fn step_status_to_proto(status: StepStatus) -> log::StepStatus {
    status.to_proto()
}

/// Returns the status of a step by its stored number.
pub fn step_status_from_proto(value: i32) -> Result<StepStatus, CodecError> {
    by_number::<log::StepStatus, _>("step status", value)
}

/// Returns the stored number for the cause of a skip; 0 if there is none.
pub fn skip_cause_to_proto(cause: Option<SkipCause>) -> log::SkipCause {
    cause.map_or(log::SkipCause::Unspecified, SkipCause::to_proto)
}

/// Returns the cause of a skip by its stored number; `None` for 0.
pub fn skip_cause_from_proto(value: i32) -> Result<Option<SkipCause>, CodecError> {
    let cause = log::SkipCause::try_from(value).map_err(|_| CodecError::UnknownValue { what: "skip cause", value })?;
    Ok(SkipCause::from_proto(cause))
}

/// Returns the kind of outcome by its stored number.
pub fn outcome_kind_from_proto(value: i32) -> Result<OutcomeKind, CodecError> {
    by_number::<log::OutcomeKind, _>("outcome kind", value)
}

/// Returns the value with a stored number. Fails for a number that this version does not know, and for
/// 0 unless that stands for a value.
pub(super) fn by_number<M: TryFrom<i32>, T: SameName<M>>(what: &'static str, value: i32) -> Result<T, CodecError> {
    M::try_from(value).ok().and_then(T::from_proto).ok_or(CodecError::UnknownValue { what, value })
}
