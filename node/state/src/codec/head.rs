//! Converts the head of a run: the small part of its state that each decision changes.
//!
//! Invariant: the stored head says only whether the run has an output. The output has a key of its
//! own (`store::payload`), because it is written once, while the head is written with every
//! decision.

use bytes::Bytes;
use prost::Message;
use quorus_engine::{RunHead, StepId, Timestamp};
use quorus_node_request::wire::SameName;
use quorus_proto::log;

use super::{
    CodecError, decode, failure_from_proto, failure_to_proto,
    lifecycle::{
        attention_from_proto, attention_to_proto, compensation_from_proto, migrated_from_proto, migrated_to_proto, optional_step,
        parent_from_proto, parent_to_proto, phase_from_proto, slot_from_proto, slot_to_proto,
    },
    principal_from_proto, principal_to_proto,
    repairs::{recorded_repair_from_proto, recorded_repair_to_proto},
    run_status_from_proto, run_status_to_proto,
    usage::{spent_from_proto, spent_to_proto},
};

/// Values that are stored with the head of a run, but that the engine does not have in its `RunHead`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeadNotes {
    /// True if the run has an output. It is stored apart from the output, so that a head that was
    /// read without its output keeps this information.
    pub has_output: bool,
    /// Number of queued and leased steps of the run; `None` if an older version wrote the head and did not count them.
    pub steps_open: Option<u32>,
    /// Bytes of the history; `None` if the run was started before format 5.
    pub history_bytes: Option<u64>,
    /// True if the search index has the run.
    pub indexed: bool,
    /// Number of the run's values, see `store::payload`.
    pub values: u32,
}

/// Encodes the head of a run without the output.
pub fn encode_head(head: &RunHead, notes: HeadNotes) -> Bytes {
    log::RunHead {
        status: run_status_to_proto(head.status).into(),
        seq: head.seq,
        started_at_ms: head.started_at.0,
        deadline_ms: head.deadline.map(|time| time.0),
        ended_at_ms: head.ended_at.map(|time| time.0),
        steps_ended: head.steps_ended,
        failure: head.failure.as_ref().map(failure_to_proto),
        cancelled_by: head
            .cancelled_by
            .as_ref()
            .map(|(principal, reason)| log::Cancellation { principal: Some(principal_to_proto(principal)), reason: reason.clone() }),
        has_output: notes.has_output,
        phase: head.phase.to_proto().into(),
        generation: head.generation,
        attentions: head.attentions,
        attention: head.attention.as_ref().map(attention_to_proto),
        paused_by: head
            .paused_by
            .as_ref()
            .map(|(principal, reason)| log::Pause { principal: Some(principal_to_proto(principal)), reason: reason.clone() }),
        cancel_compensates: head.cancel_compensates,
        compensation: head.compensation.to_proto().into(),
        compensation_deadline_ms: head.compensation_deadline.map(|time| time.0),
        rewinds_to: head.rewinds_to.as_ref().map(StepId::to_string).unwrap_or_default(),
        no_return: head.no_return,
        unknown_result: head.unknown_result,
        signals_unread: head.signals_unread,
        slot: head.slot.as_ref().map(slot_to_proto),
        parent: head.parent.as_ref().map(parent_to_proto),
        notify: head.notify.as_ref().map(StepId::to_string).unwrap_or_default(),
        parent_notified: head.parent_notified,
        migrated: head.migrated.as_ref().map(migrated_to_proto),
        usage: head.usage.clone(),
        budget_raised: head.budget_raised,
        spent: head.spent.as_ref().map(spent_to_proto),
        steps_open: notes.steps_open,
        history_bytes: notes.history_bytes,
        indexed: notes.indexed,
        values: notes.values,
        search: head.search.clone(),
        expected_by_ms: head.expected_by.map(|time| time.0),
        blocked: head.blocked,
        keeps_journals: head.keeps_journals,
        late_since_ms: head.late_since.map(|time| time.0),
        caused_incident: head.caused_incident,
        repairs: head.repairs.iter().map(recorded_repair_to_proto).collect(),
    }
    .encode_to_vec()
    .into()
}

/// Decodes the head of a run. Its output is empty: if there is one, the caller reads it from its own key.
pub fn decode_head(bytes: Bytes) -> Result<(RunHead, HeadNotes), CodecError> {
    let proto: log::RunHead = decode("run head", bytes)?;
    let head = RunHead {
        status: run_status_from_proto(proto.status)?,
        seq: proto.seq,
        started_at: Timestamp(proto.started_at_ms),
        deadline: proto.deadline_ms.map(Timestamp),
        ended_at: proto.ended_at_ms.map(Timestamp),
        steps_ended: proto.steps_ended,
        failure: proto.failure.map(failure_from_proto),
        cancelled_by: proto
            .cancelled_by
            .map(|cancellation| (cancellation.principal.map(principal_from_proto).unwrap_or_default(), cancellation.reason)),
        output: None,
        phase: phase_from_proto(proto.phase)?,
        generation: proto.generation,
        attentions: proto.attentions,
        attention: proto.attention.map(attention_from_proto).transpose()?,
        paused_by: proto.paused_by.map(|pause| (pause.principal.map(principal_from_proto).unwrap_or_default(), pause.reason)),
        cancel_compensates: proto.cancel_compensates,
        compensation: compensation_from_proto(proto.compensation)?,
        compensation_deadline: proto.compensation_deadline_ms.map(Timestamp),
        rewinds_to: optional_step(&proto.rewinds_to),
        no_return: proto.no_return,
        unknown_result: proto.unknown_result,
        signals_unread: proto.signals_unread,
        slot: proto.slot.map(slot_from_proto).transpose()?,
        parent: proto.parent.map(parent_from_proto).transpose()?,
        notify: optional_step(&proto.notify),
        parent_notified: proto.parent_notified,
        migrated: proto.migrated.as_ref().map(migrated_from_proto).transpose()?,
        usage: proto.usage,
        budget_raised: proto.budget_raised,
        spent: proto.spent.map(spent_from_proto),
        expected_by: proto.expected_by_ms.map(Timestamp),
        blocked: proto.blocked,
        keeps_journals: proto.keeps_journals,
        late_since: proto.late_since_ms.map(Timestamp),
        caused_incident: proto.caused_incident,
        search: proto.search,
        repairs: proto.repairs.into_iter().map(recorded_repair_from_proto).collect::<Result<_, _>>()?,
    };
    Ok((
        head,
        HeadNotes {
            has_output: proto.has_output,
            steps_open: proto.steps_open,
            history_bytes: proto.history_bytes,
            indexed: proto.indexed,
            values: proto.values,
        },
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec::arbitrary;

    proptest! {
        #[test]
        fn head_survives_the_state_except_for_its_output(head in arbitrary::run_head(), steps_open: Option<u32>) {
            let notes = HeadNotes { has_output: head.output.is_some(), steps_open, history_bytes: steps_open.map(u64::from), indexed: steps_open.is_some(), values: steps_open.unwrap_or(0) };
            let (decoded, noted) = decode_head(encode_head(&head, notes)).unwrap();
            prop_assert_eq!(noted, notes);
            prop_assert_eq!(decoded, RunHead { output: None, ..head });
        }
    }
}
