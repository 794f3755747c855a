//! Finds the events of one step in the history of a run. Only they have the input and the earlier attempts of a step,
//! and the steps in an item that have succeeded.

use prost_types::Timestamp;
use quorus_engine::StepId;
use quorus_proto::v1::{self, EventType, HistoryEvent, Payload, StepState, StepStatus};
use tonic::Status;

use super::Subject;
use crate::{graph::is_loop, visitor::Visitor};

/// The number of events in a request, which is the maximum of the API.
const PAGE: u64 = 1000;
/// The largest number of pages that are searched for the events of a step.
const PAGES: usize = 5;

/// The events of a step, and of the steps in it if it is an item.
#[derive(Debug, Default)]
pub(super) struct Trace {
    pub(super) events: Vec<HistoryEvent>,
    /// True if the search has ended before the step's last event.
    pub(super) is_partial: bool,
}

/// An attempt of a step.
#[derive(Debug)]
pub(super) struct Attempt<'t> {
    pub(super) leased: &'t HistoryEvent,
    pub(super) ended: Option<&'t HistoryEvent>,
}

impl Trace {
    /// Reads the events of a step. Of a long history, only the part is read in which the step was active.
    pub(super) async fn read(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run, step: &StepState) -> Result<Self, Status> {
        let mut trace = Self::default();
        let Some(ready_at) = step.ready_at else { return Ok(trace) };
        let page = async |from: u64, size: u64| subject.history(visitor, &from.to_string(), size as u32).await.map(|answer| answer.events);
        // The API can't select the events of a step. But events are in the order of their times, so bisection finds them.
        let (mut from, mut until) = (1, run.sequence);
        while until.saturating_sub(from) > PAGE {
            let middle = from.midpoint(until);
            let is_earlier = page(middle, 1).await?.first().is_some_and(|event| order(event.time) < order(Some(ready_at)));
            (from, until) = if is_earlier { (middle, until) } else { (from, middle) };
        }
        let inside = format!("{}.", step.step);
        for _ in 0..PAGES {
            let events = page(from, PAGE).await?;
            let Some(last) = events.last() else { return Ok(trace) };
            let is_past = last.sequence >= run.sequence || (step.ended_at.is_some() && order(last.time) > order(step.ended_at));
            from = last.sequence + 1;
            trace.events.extend(events.into_iter().filter(|event| event.step == step.step || event.step.starts_with(&inside)));
            // Of a loop, only the first event is needed. The events of its items would fill many pages.
            if is_past || (is_loop(&step.kind) && !trace.events.is_empty()) {
                return Ok(trace);
            }
        }
        Ok(Self { is_partial: true, ..trace })
    }

    fn of<'t>(&'t self, step: &str) -> impl DoubleEndedIterator<Item = &'t HistoryEvent> {
        self.events.iter().filter(move |event| event.step == step)
    }

    /// The input with which a step was executed last.
    pub(super) fn input(&self, step: &str) -> Option<&Payload> {
        let begins = |event: &&HistoryEvent| {
            matches!(event.r#type(), EventType::StepQueued | EventType::StepLeased | EventType::ScopeStarted | EventType::ChildRequested)
        };
        self.of(step).rev().filter(begins).find_map(|event| event.payload.as_ref())
    }

    /// The attempts of a step, oldest first.
    pub(super) fn attempts(&self, step: &str) -> Vec<Attempt<'_>> {
        let mut attempts: Vec<Attempt<'_>> = Vec::new();
        for event in self.of(step) {
            match (event.r#type(), attempts.last_mut()) {
                (EventType::StepLeased, _) => attempts.push(Attempt { leased: event, ended: None }),
                (EventType::AttemptEnded | EventType::StepEnded, Some(last)) => drop(last.ended.get_or_insert(event)),
                _ => {}
            }
        }
        attempts
    }

    /// The steps in an item as their events describe them, in the order in which they began.
    pub(super) fn steps_in(&self, item: &StepState) -> Vec<StepState> {
        let mut steps: Vec<StepState> = Vec::new();
        let is_inside = |event: &&HistoryEvent| {
            let id = StepId::from(event.step.as_str());
            id.as_item().is_none() && id.within().is_some_and(|within| within.as_str() == item.step)
        };
        // The events before the last begin of the item are about its earlier generations.
        let begin = self.events.iter().rposition(|event| event.step == item.step && event.r#type() == EventType::ScopeStarted);
        for event in self.events[begin.unwrap_or_default()..].iter().filter(is_inside) {
            if event.r#type() == EventType::StepReopened {
                let undo = StepId::from(event.step.as_str()).compensation();
                steps.retain(|step| step.step != event.step && step.step != undo.as_str());
            }
            let position = steps.iter().position(|step| step.step == event.step).unwrap_or_else(|| {
                let (step, parent, item_name) = (event.step.clone(), item.step.clone(), item.item_name.clone());
                steps.push(StepState { step, parent, item_name, ready_at: event.time, ..StepState::default() });
                steps.len() - 1
            });
            apply(&mut steps[position], event);
        }
        steps
    }
}

/// Changes the state of a step by one of its events.
fn apply(step: &mut StepState, event: &HistoryEvent) {
    if event.step_status() != StepStatus::Unspecified {
        step.status = event.step_status;
    }
    match event.r#type() {
        EventType::StepLeased => {
            (step.attempt, step.worker, step.started_at) = (event.attempt, event.worker.clone(), step.started_at.or(event.time));
        }
        EventType::AttemptEnded if event.step_status() == StepStatus::Succeeded => step.output.clone_from(&event.payload),
        EventType::ScopeStarted if event.total > 0 => "for_each".clone_into(&mut step.kind),
        EventType::PhaseChanged => step.scope = Some(v1::ScopeCounts { phase: event.phase.clone(), ..v1::ScopeCounts::default() }),
        EventType::ScopeRetried | EventType::ScopeReopened => step.scope = None,
        EventType::ChildRequested if event.journal.is_none() => {
            let (run_id, run_uid) = (event.child_run_id.clone(), event.child_run_uid.clone());
            step.child = Some(v1::ChildState { run_id, run_uid, ..v1::ChildState::default() });
        }
        EventType::StepEnded => {
            (step.ended_at, step.failure, step.skip_cause) = (event.time, event.failure.clone(), event.outcome.clone());
            step.output = event.payload.clone().or(step.output.take());
        }
        _ => {}
    }
}

/// A key for comparing times. A missing time comes first.
pub(super) fn order(time: Option<Timestamp>) -> Option<(i64, i32)> {
    time.map(|time| (time.seconds, time.nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(step: &str, kind: EventType, status: StepStatus, payload: &str) -> HistoryEvent {
        let payload = (!payload.is_empty()).then(|| Payload { data: payload.to_owned().into(), encoding: String::new() });
        HistoryEvent { step: step.into(), r#type: kind.into(), step_status: status.into(), payload, ..HistoryEvent::default() }
    }

    #[test]
    fn events_tell_the_input_the_attempts_and_the_output_of_a_step_in_an_item() {
        let scan = "hosts[7].scan";
        let events = vec![
            event("hosts[7]", EventType::ScopeStarted, StepStatus::Running, "\"web-7\""),
            event(scan, EventType::StepQueued, StepStatus::Queued, "1"),
            HistoryEvent { attempt: 1, ..event(scan, EventType::StepLeased, StepStatus::Leased, "") },
            event(scan, EventType::AttemptEnded, StepStatus::Failed, ""),
            HistoryEvent { attempt: 2, ..event(scan, EventType::StepLeased, StepStatus::Leased, "") },
            event(scan, EventType::AttemptEnded, StepStatus::Succeeded, "2"),
            event(scan, EventType::StepEnded, StepStatus::Succeeded, ""),
            event("hosts[7].disks[0].check", EventType::StepQueued, StepStatus::Queued, ""),
        ];
        let trace = Trace { events, is_partial: false };
        assert_eq!(trace.input(scan).unwrap().data, "1");
        let ends: Vec<_> = trace.attempts(scan).iter().map(|attempt| attempt.ended.unwrap().step_status()).collect();
        assert_eq!(ends, [StepStatus::Failed, StepStatus::Succeeded]);
        let steps = trace.steps_in(&StepState { step: "hosts[7]".into(), ..StepState::default() });
        let [step] = &steps[..] else { panic!("{steps:?}") };
        assert_eq!((step.status(), step.attempt, &step.output.as_ref().unwrap().data[..]), (StepStatus::Succeeded, 2, &b"2"[..]));
    }

    #[test]
    fn a_step_that_began_again_has_lost_its_compensation() {
        let ends = |step| event(step, EventType::StepEnded, StepStatus::Succeeded, "");
        let of_step = event("a[0].b", EventType::StepReopened, StepStatus::Pending, "");
        for again in [of_step, event("a[0]", EventType::ScopeStarted, StepStatus::Running, "")] {
            let trace = Trace { events: vec![ends("a[0].b"), ends("a[0].b:compensate"), again, ends("a[0].b")], is_partial: false };
            let steps = trace.steps_in(&StepState { step: "a[0]".into(), ..StepState::default() });
            assert_eq!(steps.iter().map(|step| step.step.as_str()).collect::<Vec<_>>(), ["a[0].b"]);
        }
    }
}
