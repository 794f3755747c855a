//! Converts the state of a step.

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Lease, Millis, RecordedOutcome, StepState, TimedOutAttempt, Timestamp, Token};
use quorus_node_request::wire::SameName;
use quorus_proto::log;

use super::{
    CodecError, decode, failure_from_proto,
    lifecycle::{approval_from_proto, approval_to_proto, child_from_proto, child_to_proto, scope_from_proto, scope_to_proto},
    outcome_kind_from_proto, payload_from_proto, skip_cause_from_proto, skip_cause_to_proto, step_status_from_proto, step_status_to_proto,
    usage::{step_usage_from_proto, step_usage_to_proto},
    value::{ValueAt, failure_into_proto, payload_into_proto, worker_into_proto},
    worker_from_proto,
};

/// The run's values that are the data of a step's input and output. `None` means that the step has the data itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepValues {
    /// The value for the input.
    pub input: Option<ValueAt>,
    /// The value for the output.
    pub output: Option<ValueAt>,
}

/// Encodes the state of a step. Takes the state by value, so that the texts of a step that is not needed any more are
/// not copied.
pub fn encode_step(step: StepState, values: StepValues) -> Bytes {
    to_proto(step, values).encode_to_vec().into()
}

/// Encodes the state of a step that is still needed. The texts that each waiting or executing task has move into the
/// message and back, so they are not copied.
pub(crate) fn encode_kept_step(step: &mut StepState, values: StepValues) -> Bytes {
    let (queue, worker, input) = (std::mem::take(&mut step.queue), step.worker.take(), step.input.take());
    let (worker, input) = (worker.map(worker_into_proto), input.map(payload_into_proto));
    let message = log::StepState { queue, worker, input, ..to_proto(step.clone(), values) };
    let bytes = message.encode_to_vec().into();
    step.queue = message.queue;
    step.worker = message.worker.map(worker_from_proto);
    step.input = message.input.map(payload_from_proto);
    bytes
}

fn to_proto(step: StepState, values: StepValues) -> log::StepState {
    let ((input_value, input_chunk), (output_value, output_chunk)) = (ValueAt::to_fields(values.input), ValueAt::to_fields(values.output));
    log::StepState {
        status: step_status_to_proto(step.status).into(),
        generation: step.generation,
        attempt: step.attempt,
        failures: step.failures,
        preemptions: step.preemptions,
        in_doubt: step.in_doubt,
        ready_at_ms: step.ready_at.map(|time| time.0),
        started_at_ms: step.started_at.map(|time| time.0),
        ended_at_ms: step.ended_at.map(|time| time.0),
        queue: step.queue,
        route: step.route.as_deref().map(route_to_proto),
        priority: step.priority.into(),
        input: step.input.map(payload_into_proto),
        lease: step.lease.as_ref().map(lease_to_proto),
        worker: step.worker.map(worker_into_proto),
        checkpoint: step.checkpoint.map(payload_into_proto),
        due_ms: step.due.map(|time| time.0),
        step_deadline_ms: step.step_deadline.map(|time| time.0),
        schedule_deadline_ms: step.schedule_deadline.map(|time| time.0),
        cancel_deadline_ms: step.cancel_deadline.map(|time| time.0),
        output: step.output.map(payload_into_proto),
        failure: step.failure.map(failure_into_proto),
        skip: skip_cause_to_proto(step.skip).into(),
        checkpoint_attempt: step.checkpoint_attempt,
        outcomes: step.outcomes.iter().map(recorded_outcome_to_proto).collect(),
        handled: step.handled,
        epoch: step.epoch,
        end_seq: step.end_seq,
        scope: step.scope.as_ref().map(scope_to_proto),
        child: step.child.as_deref().map(child_to_proto),
        approvals: step.approvals.iter().map(approval_to_proto).collect(),
        no_return: step.no_return,
        unknown_result: step.unknown_result,
        pool: step.pool,
        pool_preemptions: step.pool_preemptions,
        restores: step.restores,
        kept_generations: step.kept_generations,
        usage: step.usage.as_deref().map(step_usage_to_proto),
        journal: step.journal.map(|journal| Box::new(super::journal::state_to_proto(*journal))),
        input_value,
        output_value,
        input_chunk,
        output_chunk,
    }
}

pub(super) fn route_to_proto(route: &quorus_engine::Route) -> Box<log::Route> {
    Box::new(log::Route { queues: route.queues.clone(), selectors: route.selectors.clone() })
}

pub(super) fn route_from_proto(log::Route { queues, selectors }: log::Route) -> Box<quorus_engine::Route> {
    Box::new(quorus_engine::Route { queues, selectors })
}

/// Decodes the state of a step.
pub fn decode_step(bytes: Bytes) -> Result<(StepState, StepValues), CodecError> {
    let proto: log::StepState = decode("step", bytes)?;
    let state = StepState {
        status: step_status_from_proto(proto.status)?,
        generation: proto.generation,
        attempt: proto.attempt,
        failures: proto.failures,
        preemptions: proto.preemptions,
        in_doubt: proto.in_doubt,
        ready_at: proto.ready_at_ms.map(Timestamp),
        started_at: proto.started_at_ms.map(Timestamp),
        ended_at: proto.ended_at_ms.map(Timestamp),
        queue: proto.queue,
        route: proto.route.map(|route| route_from_proto(*route)),
        priority: priority_from_proto(proto.priority)?,
        input: proto.input.map(payload_from_proto),
        lease: proto.lease.map(lease_from_proto),
        worker: proto.worker.map(worker_from_proto),
        checkpoint: proto.checkpoint.map(payload_from_proto),
        due: proto.due_ms.map(Timestamp),
        step_deadline: proto.step_deadline_ms.map(Timestamp),
        schedule_deadline: proto.schedule_deadline_ms.map(Timestamp),
        cancel_deadline: proto.cancel_deadline_ms.map(Timestamp),
        output: proto.output.map(payload_from_proto),
        failure: proto.failure.map(failure_from_proto),
        skip: skip_cause_from_proto(proto.skip)?,
        checkpoint_attempt: proto.checkpoint_attempt,
        outcomes: proto.outcomes.into_iter().map(recorded_outcome_from_proto).collect::<Result<_, _>>()?,
        handled: proto.handled,
        epoch: proto.epoch,
        end_seq: proto.end_seq,
        scope: proto.scope.map(scope_from_proto).transpose()?,
        child: proto.child.map(child_from_proto).transpose()?.map(Box::new),
        approvals: proto.approvals.into_iter().map(approval_from_proto).collect::<Result<_, _>>()?,
        no_return: proto.no_return,
        unknown_result: proto.unknown_result,
        pool: proto.pool,
        pool_preemptions: proto.pool_preemptions,
        restores: proto.restores,
        kept_generations: proto.kept_generations,
        usage: proto.usage.map(step_usage_from_proto).map(Box::new),
        journal: proto.journal.map(|journal| super::journal::state_from_proto(*journal)).transpose()?.map(Box::new),
    };
    let input = ValueAt::of_fields(proto.input_value, proto.input_chunk);
    Ok((state, StepValues { input, output: ValueAt::of_fields(proto.output_value, proto.output_chunk) }))
}

/// Converts a priority. Every version writes priorities that fit into a byte, so a larger number is
/// an error.
pub(super) fn priority_from_proto(value: u32) -> Result<u8, CodecError> {
    u8::try_from(value).map_err(|_| CodecError::UnknownValue { what: "priority", value: i32::try_from(value).unwrap_or(i32::MAX) })
}

fn lease_to_proto(lease: &Lease) -> log::Lease {
    log::Lease {
        token: lease.token.0,
        leased_at_ms: lease.leased_at.0,
        duration_ms: lease.duration.0,
        attempt_deadline_ms: lease.attempt_deadline.map(|time| time.0),
        timed_out: lease.timed_out.as_ref().map(|timeout| log::TimedOutAttempt {
            r#type: timeout.kind.clone(),
            message: timeout.message.clone(),
            deadline_ms: timeout.deadline.0,
        }),
    }
}

fn lease_from_proto(proto: log::Lease) -> Lease {
    Lease {
        token: Token(proto.token),
        leased_at: Timestamp(proto.leased_at_ms),
        duration: Millis(proto.duration_ms),
        attempt_deadline: proto.attempt_deadline_ms.map(Timestamp),
        timed_out: proto.timed_out.map(|timeout| {
            Box::new(TimedOutAttempt { kind: timeout.r#type, message: timeout.message, deadline: Timestamp(timeout.deadline_ms) })
        }),
    }
}

fn recorded_outcome_to_proto(outcome: &RecordedOutcome) -> log::RecordedOutcome {
    log::RecordedOutcome { attempt: outcome.attempt, token: outcome.token.0, kind: outcome.kind.to_proto().into() }
}

fn recorded_outcome_from_proto(proto: log::RecordedOutcome) -> Result<RecordedOutcome, CodecError> {
    Ok(RecordedOutcome { attempt: proto.attempt, token: Token(proto.token), kind: outcome_kind_from_proto(proto.kind)? })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec::arbitrary;

    fn value() -> impl Strategy<Value = Option<ValueAt>> {
        proptest::option::of(prop_oneof![(1_u32..).prop_map(ValueAt::Row), (1_u64..).prop_map(ValueAt::Chunk)])
    }

    proptest! {
        #[test]
        fn step_survives_the_state(step in arbitrary::step_state(), input in value(), output in value()) {
            let values = StepValues { input, output };
            prop_assert_eq!(decode_step(encode_step(step.clone(), values)).unwrap(), (step, values));
        }

        #[test]
        fn a_step_that_is_still_needed_has_the_same_encoding_and_does_not_change(step in arbitrary::step_state()) {
            let mut kept = step.clone();
            let values = StepValues { input: Some(ValueAt::Row(1)), output: Some(ValueAt::Chunk(2)) };
            prop_assert_eq!(encode_kept_step(&mut kept, values), encode_step(step.clone(), values));
            prop_assert_eq!(kept, step);
        }
    }

    #[test]
    fn a_status_from_the_future_is_an_error() {
        let bytes = log::StepState { status: 77, ..Default::default() }.encode_to_vec();
        assert_eq!(decode_step(bytes.into()), Err(CodecError::UnknownValue { what: "step status", value: 77 }));
    }
}
