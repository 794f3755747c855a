//! Creates the spans of runs again from their stored history, because the previous leader may have died before it
//! sent them.

use std::{collections::BTreeMap, convert::Infallible};

use opentelemetry_proto::tonic::trace::v1::Span;
use quorus_engine::{
    Event, EventKind, Millis, RunHead, RunInfo, RunUid, SignalKey, SignalState, StateMut, StepId, StepState, Timestamp, fold,
};
use quorus_node_state::{
    codec,
    codec::CodecError,
    store::{ShardStore, StoreError},
};
use quorus_raft::{Group, History, Index, ShardId};

use super::{
    context::{RunTrace, Sampling},
    span,
};

/// The largest number of events in a read, and their largest total size.
const EVENTS_AT_ONCE: usize = 500;
const BYTES_AT_ONCE: usize = 1024 * 1024;
/// The number of records at the end of the log that are searched for runs that have just ended.
const RECORDS_MAX: Index = 5_000;
/// The longest time that a leader may have had unsent spans in memory when it died.
const UNSENT: Millis = Millis(5_000);

/// Why the latest records of a shard can't be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error("the log can't be read")]
    Log(#[from] quorus_raft::Error),
    #[error("a record can't be read")]
    Record(#[from] CodecError),
}

/// Reads the history of a run, and creates its spans page by page.
pub(super) struct StoredRun {
    store: ShardStore,
    info: RunInfo,
    trace: RunTrace,
    past: Past,
    next: u64,
}

impl StoredRun {
    /// Returns `None` if the run was removed, or if sampling leaves it out.
    pub(super) fn open(store: ShardStore, uid: RunUid, sampling: Sampling) -> Result<Option<Self>, StoreError> {
        let Some(run) = store.run_summary(uid)? else { return Ok(None) };
        let trace = RunTrace::of(&run.info, sampling);
        Ok(trace.is_sampled().then(|| Self { store, info: run.info, trace, past: Past::default(), next: 1 }))
    }

    /// Adds the spans of the next events. Returns false if there are no more events.
    pub(super) fn read_on(&mut self, spans: &mut Vec<Span>) -> Result<bool, StoreError> {
        let events = self.store.history_within(self.info.uid, self.next, EVENTS_AT_ONCE, BYTES_AT_ONCE)?;
        for (sequence, event) in &events {
            spans.extend(self.past.span(&self.trace, &self.info, event));
            self.next = sequence + 1;
        }
        Ok(!events.is_empty())
    }
}

/// The state of a run after a prefix of its history, without payloads.
#[derive(Default)]
struct Past {
    head: RunHead,
    steps: BTreeMap<StepId, Box<StepState>>,
    signal: SignalState,
}

impl StateMut for Past {
    type Error = Infallible;

    fn head(&mut self) -> Result<&mut RunHead, Infallible> {
        Ok(&mut self.head)
    }

    fn step(&mut self, id: &StepId) -> Result<&mut StepState, Infallible> {
        Ok(self.steps.entry(id.clone()).or_default())
    }

    fn signal(&mut self, _key: &SignalKey) -> Result<&mut SignalState, Infallible> {
        // No span depends on a signal.
        Ok(&mut self.signal)
    }
}

impl Past {
    /// Returns the span that ends with an event, and folds the event.
    fn span(&mut self, trace: &RunTrace, info: &RunInfo, event: &Event) -> Option<Span> {
        let state = event.step().and_then(|id| self.steps.get(id));
        let span = span::of_event(trace, info, &self.head, state.map(|state| &**state), event);
        let Ok(()) = fold(self, event);
        if let Some(state) = event.step().and_then(|id| self.steps.get_mut(id)) {
            (state.input, state.output, state.checkpoint) = (None, None, None);
        }
        span
    }
}

/// Returns the runs that ended shortly before the record `opened`, as far as the log still has them. Blocks the
/// thread.
pub(super) fn ended_lately(group: &Group, opened: Index) -> Result<Vec<(ShardId, RunUid)>, RecordError> {
    let mut back = RECORDS_MAX;
    // A log that was truncated recently has fewer records.
    while back > 0 && group.history(opened.saturating_sub(back).max(1), 1)? == History::Purged {
        back /= 2;
    }
    let mut from = opened.saturating_sub(back).max(1);
    let (mut ended, mut latest) = (Vec::new(), Timestamp(0));
    while from < opened {
        let History::Records { records, next, .. } = group.history(from, BYTES_AT_ONCE)? else { break };
        if next == from {
            break;
        }
        from = next;
        for entry in records {
            for batch in codec::decode_record(entry.record)?.batches {
                for event in batch.events {
                    let event = codec::decode_event_of(event, &batch.values)?;
                    latest = latest.max(event.time);
                    if matches!(event.kind, EventKind::RunEnded { .. }) {
                        ended.extend(RunUid::from_bytes(&batch.run_uid).map(|uid| (event.time, (group.id() + batch.shard_offset, uid))));
                    }
                }
            }
        }
    }
    ended.retain(|(time, (shard, _))| *time >= latest.minus(UNSENT) && group.may_lead(*shard));
    Ok(ended.into_iter().map(|(_, run)| run).collect())
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use quorus_engine::{
        Definition, Failure, Kind, Outcome, Run, RunStatus, StepDefinition, StepStatus, TaskDefinition, Token, Wait, WorkerId, plan,
    };

    use super::*;

    fn leased(step: &str, attempt: u32) -> EventKind {
        EventKind::StepLeased {
            step: step.into(),
            route: None,
            attempt,
            token: Token(u64::from(attempt)),
            worker: WorkerId { name: "w".into(), incarnation: "i".into() },
            queue: "default".into(),
            priority: 3,
            lease: Millis(40_000),
            input: None,
            step_deadline: None,
            attempt_deadline: None,
        }
    }

    fn attempt_ended(step: &str, attempt: u32, outcome: Outcome) -> EventKind {
        EventKind::AttemptEnded { step: step.into(), attempt, outcome, retry_at: None, in_doubt: false }
    }

    fn step_ended(step: &str) -> EventKind {
        EventKind::StepEnded {
            step: step.into(),
            status: StepStatus::Succeeded,
            output: None,
            failure: None,
            skip: None,
            handled: false,
            undo: false,
            keeps_items: false,
        }
    }

    #[test]
    fn the_history_of_a_run_gives_the_spans_that_its_leader_sent_and_they_are_one_tree() {
        let info = RunInfo { uid: RunUid(7), workflow: "release".into(), ..RunInfo::default() };
        let failure = Failure { kind: "Broken".into(), message: "no space".into(), ..Failure::default() };
        let events = [
            EventKind::RunStarted(Box::new(info.clone())),
            leased("build", 1),
            attempt_ended("build", 1, Outcome::Failed(failure)),
            leased("build", 2),
            attempt_ended("build", 2, Outcome::Succeeded(None)),
            step_ended("build"),
            EventKind::StepWaiting { step: "nap".into(), until: Timestamp(700), step_deadline: None },
            step_ended("nap"),
            EventKind::RunEnded {
                status: RunStatus::Succeeded,
                output: None,
                failure: None,
                principal: None,
                reason: String::new(),
                unknown_result: false,
            },
        ];
        let events = (1..).zip(events).map(|(number, kind)| Event { time: Timestamp(100 * number), kind });

        let step = |id: &str, kind: Kind| StepDefinition { id: id.to_owned(), kind: Some(kind), ..StepDefinition::default() };
        let task = Kind::Task(TaskDefinition { task_type: "t".into(), ..TaskDefinition::default() });
        let steps = vec![step("build", task), step("nap", Kind::Wait(Wait::For(Millis(1))))];
        let plan = plan(&Definition { name: "release".into(), steps, ..Definition::default() }).unwrap();
        let (mut run, mut past) = (Run::new(info.clone(), Arc::new(plan)), Past::default());
        let trace = RunTrace::of(&info, Sampling(1_000_000));
        let (mut sent, mut repeated) = (Vec::new(), Vec::new());
        for event in events {
            let state = event.step().and_then(|step| run.step(step));
            sent.extend(span::of_event(&trace, run.info(), run.head(), state, &event));
            run.apply(&event);
            repeated.extend(past.span(&trace, &info, &event));
        }
        assert_eq!(sent, repeated);

        let millis = |nanos: u64| nanos / 1_000_000;
        let named: Vec<_> =
            sent.iter().map(|span| (span.name.as_str(), millis(span.start_time_unix_nano), millis(span.end_time_unix_nano))).collect();
        let expected = [("release started", 100, 100), ("build", 200, 300), ("build", 400, 500), ("nap", 700, 800), ("release", 100, 900)];
        assert_eq!(named, expected);
        assert!(sent[0].parent_span_id.is_empty());
        assert!(sent[1..].iter().all(|span| span.parent_span_id == sent[0].span_id));
        assert_eq!(sent.iter().map(|span| &span.span_id).collect::<BTreeSet<_>>().len(), sent.len());
        let problems: Vec<_> = sent.iter().filter_map(|span| Some(span.status.as_ref()?.message.as_str())).collect();
        assert_eq!(problems, ["no space"]);
    }
}
