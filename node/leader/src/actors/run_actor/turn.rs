//! The decisions of one turn of a run actor, until they are replicated.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorus_engine::{Event, EventKind, RunUid, StepId, Token};
use quorus_node_base::{crash_point, crash_point::CrashPoint};
use quorus_node_request::routing::RunKey;
use quorus_node_state::{changes::Changes, codec, limits::Meter, store::RequestDigest};
use quorus_proto::log;

use crate::{actors::results::FirstEnd, mailboxes::SessionKey, traces::Traced};

/// The decisions that a run actor has made so far in this turn.
#[derive(Default)]
pub(super) struct Turn {
    /// One batch for each run that the turn changed: usually one, two when a start replaces a run.
    pub(super) batches: Vec<Batch>,
    pub(super) definition: Option<log::StoredDefinition>,
    pub(super) redeliveries: Vec<(StepId, Token, SessionKey)>,
    pub(super) bytes: usize,
    /// True if the turn has decided [`quorus_engine::Command::Advance`].
    pub(super) has_advanced: bool,
    /// The verdicts of the policies about the start that is decided next.
    pub(super) of_start: Option<quorus_engine::Verdicts>,
}

impl Turn {
    /// The batch for the next decision about a run that has this sequence.
    pub(super) fn batch_of(&mut self, uid: RunUid, seq: u64) -> &mut Batch {
        if self.batches.last().is_none_or(|batch| batch.uid != uid) {
            self.batches.push(Batch::new(uid, seq, None));
        }
        let last = self.batches.len() - 1;
        &mut self.batches[last]
    }

    /// Returns true if the turn ends a run. Its client may wait for that on another node. A run that is watched on this
    /// node does not count: a second watcher elsewhere learns of the end up to 20 ms later.
    pub(super) fn ends_run(&self, watched: &Changes) -> bool {
        let ends = |batch: &&Batch| batch.events.iter().any(|event| matches!(event.kind, EventKind::RunEnded { .. }));
        self.batches.iter().filter(ends).any(|batch| !watched.is_watched(batch.uid))
    }

    /// Tests kill the node here, between two stages of a step.
    pub(super) fn crash_point(&self, at_lease: CrashPoint, at_outcome: CrashPoint) {
        for event in self.batches.iter().flat_map(|batch| &batch.events) {
            match &event.kind {
                EventKind::StepLeased { .. } => crash_point::reached(at_lease),
                EventKind::AttemptEnded { .. } => crash_point::reached(at_outcome),
                _ => {}
            }
        }
    }
}

/// Events that the turn decided for one run.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) uid: RunUid,
    pub(super) expected_seq: u64,
    pub(super) replaces: Option<RunUid>,
    /// Set if the head of the run is damaged.
    pub(super) history_bytes: Option<u64>,
    pub(super) events: Vec<Event>,
    /// The same events in their stored encoding, which is also the one that is replicated.
    encoded: Vec<Bytes>,
    /// The data of their large inputs and outputs.
    values: Vec<Bytes>,
    /// Request ids of the changes that these events carry out, each with the digest of its content.
    pub(super) requests: BTreeMap<String, RequestDigest>,
    /// When one of them was decided that changed nothing.
    pub(super) request_time_ms: Option<i64>,
    /// The usage that the events add to shared budgets, and the runs that they add to the counts of objectives.
    pub(super) usage: Vec<(Meter, f64)>,
    /// The notices for receivers of notifiers that the events lead to.
    pub(super) notices: Vec<log::Notice>,
    /// The first end of the run, if it is among the events.
    pub(super) first_end: Option<FirstEnd>,
    /// True if the events say that the run, a change that had ended well, caused an incident.
    pub(super) fails_change: bool,
    /// Spans that end with the events.
    pub(super) traced: Vec<Traced>,
}

impl Batch {
    pub(super) fn new(uid: RunUid, expected_seq: u64, replaces: Option<RunUid>) -> Self {
        Self { uid, expected_seq, replaces, ..Self::default() }
    }

    /// Encodes events. Returns how many bytes that adds to the record.
    pub(super) fn encode(&mut self, events: &[Event]) -> usize {
        let before = (self.encoded.len(), self.values.len());
        for event in events {
            self.encoded.push(codec::encode_event_of(event, &mut self.values));
        }
        self.encoded[before.0..].iter().chain(&self.values[before.1..]).map(Bytes::len).sum()
    }

    /// Converts the batch to the form that is replicated. Takes the encoded events and the
    /// notices out of the batch, since only the record needs them.
    pub(super) fn record(&mut self, key: &RunKey) -> log::RunBatch {
        let digest = |(id, digest): (&String, &RequestDigest)| (id.clone(), Bytes::copy_from_slice(digest));
        let names_run = self.expected_seq == 0 || !self.requests.is_empty();
        let name = |name: &str| if names_run { name.to_owned() } else { String::new() };
        log::RunBatch {
            namespace: name(&key.namespace),
            run_id: name(&key.run_id),
            run_uid: Bytes::copy_from_slice(&self.uid.to_bytes()),
            expected_seq: self.expected_seq,
            events: std::mem::take(&mut self.encoded),
            values: std::mem::take(&mut self.values),
            replaces_uid: self.replaces.map(|uid| Bytes::copy_from_slice(&uid.to_bytes())).unwrap_or_default(),
            request_ids: self.requests.keys().cloned().collect(),
            request_digests: self.requests.iter().map(digest).collect(),
            usage: self.usage.iter().map(|(meter, amount)| meter.to_proto(*amount)).collect(),
            notices: std::mem::take(&mut self.notices),
            history_bytes: self.history_bytes,
            request_time_ms: self.request_time_ms,
            // The proposer sets it.
            shard_offset: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_requests_asked_for_is_recorded() {
        let mut batch = Batch::new(RunUid(7), 3, None);
        batch.requests.insert("approve".to_owned(), [9; 16]);
        let key = RunKey::new("n", "r");
        let record = batch.record(&key);
        assert_eq!(record.request_ids, ["approve"]);
        assert_eq!(record.request_digests["approve"], [9; 16].as_slice());
    }

    #[test]
    fn a_large_output_is_a_value() {
        let output = Some(quorus_engine::Payload { data: vec![b'1'; 5_000].into(), encoding: String::new() });
        let (status, reason) = (quorus_engine::RunStatus::Succeeded, String::new());
        let kind = EventKind::RunEnded { status, output, failure: None, principal: None, reason, unknown_result: false };
        let mut batch = Batch::new(RunUid(7), 3, None);
        assert!(batch.encode(&[Event { time: quorus_engine::Timestamp(1), kind }]) > 5_000);
        assert_eq!(batch.record(&RunKey::new("n", "r")).values.len(), 1);
    }

    #[test]
    fn from_format_3_on_a_run_is_named_only_where_replicas_need_it() {
        let key = RunKey::new("n", "r");
        let names = |batch: &mut Batch| {
            let log::RunBatch { namespace, run_id, .. } = batch.record(&key);
            (namespace, run_id)
        };
        let (named, unnamed) = (("n".to_owned(), "r".to_owned()), (String::new(), String::new()));
        let mut batch = Batch::new(RunUid(7), 3, None);
        assert_eq!(names(&mut batch), unnamed);
        batch.requests.insert("approve".to_owned(), [9; 16]);
        assert_eq!(names(&mut batch), named, "its request ids are stored under the run's name");
        assert_eq!(names(&mut Batch::new(RunUid(7), 0, None)), named, "a start");
    }
}
