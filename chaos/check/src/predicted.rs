//! Which prediction holds for which part of a history, and what may make a run deviate from it.

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus, StepStatus};
use quorus_sdk::content_digest;

use crate::{
    joined::{Joined, RunView},
    record::{Call, Prediction},
};

/// The events from the start of a run, or from a repair, until the next repair.
pub(super) struct Part<'e> {
    pub(super) events: &'e [HistoryEvent],
    /// The whole history up to the end of this part.
    pub(super) so_far: &'e [HistoryEvent],
    pub(super) prediction: Option<&'e Prediction>,
}

/// The parts of a history, in their order.
pub(super) fn parts<'e>(joined: &Joined<'e>, run: &RunView<'e>) -> Vec<Part<'e>> {
    let (history, mut end) = (&run.record.events, 0);
    let part = |events: &'e [HistoryEvent]| {
        let of_repair = |call: &'e Call| match call {
            Call::Repair { reason, then, .. } if *reason == events[0].reason => Some(then),
            _ => None,
        };
        let prediction = if end == 0 { of_start(run) } else { joined.calls_on(run).find_map(of_repair) };
        end += events.len();
        Part { events, so_far: &history[..end], prediction }
    };
    history.chunk_by(|_, next| next.r#type() != EventType::Repaired).map(part).collect()
}

fn of_start<'e>(run: &RunView<'e>) -> Option<&'e Prediction> {
    let predictions = &run.plan.as_ref()?.shape.predictions;
    let payload = run.started()?.payload.as_ref();
    let by_text = payload.and_then(|payload| std::str::from_utf8(&payload.data).ok()).and_then(|text| predictions.get(text));
    by_text.or_else(|| predictions.get(&content_digest(payload))).or_else(|| predictions.get(""))
}

fn is_result(event: &HistoryEvent) -> bool {
    matches!(event.r#type(), EventType::RunEnded | EventType::AttentionRequested)
}

impl<'e> Part<'e> {
    /// The first end of the run in this part, or its first request for attention.
    pub(super) fn result(&self) -> Option<&'e HistoryEvent> {
        self.events.iter().find(|event| is_result(event))
    }

    /// The last end of a step until the end of this part.
    pub(super) fn end_of(&self, run: &RunView<'e>, step: &str) -> Option<&'e HistoryEvent> {
        let ends = run.steps.get(step)?.of_type(EventType::StepEnded).map(|(_, end)| end);
        ends.take_while(|end| end.sequence <= self.so_far.len() as u64).last()
    }

    /// The first event that no prediction can foresee, as its sequence and a cause. It excuses nothing that happened before it.
    pub(super) fn disturbance(&self, run: &RunView<'e>) -> Option<(u64, &'static str)> {
        // An active run can be repaired while an earlier disturbance still takes its course.
        let before = &self.so_far[..self.so_far.len() - self.events.len()];
        let events = &self.so_far[before.iter().rposition(is_result).map_or(0, |at| at + 1)..];
        let is_compensated = self.events[0].repair == "compensate";
        let mut foreseen: Vec<&str> = Vec::new();
        for (at, event) in events.iter().enumerate() {
            if event.r#type() == EventType::RunCancelRequested && !is_compensated {
                return Some((event.sequence, "the run was cancelled"));
            }
            if event.r#type() == EventType::RunEnded && event.run_status() == RunStatus::Terminated {
                // The same decision has ended the open steps, before this event.
                let first = events[..at].iter().rev().take_while(|earlier| earlier.time == event.time).last().unwrap_or(event);
                return Some((first.sequence, "the run was terminated"));
            }
            let failure = event.failure.as_ref().map_or("", |failure| failure.r#type.as_str());
            let Some(cause) = cause_of(failure) else { continue };
            let predicted = self.prediction.and_then(|prediction| prediction.steps.get(&event.step));
            let has_recovered = || self.end_of(run, &event.step).is_some_and(|end| end.step_status() == StepStatus::Succeeded);
            match run.planned(&event.step).map(|planned| planned.kind.as_str()) {
                // A signal that nobody sends is to time out, and so is a child with such a signal.
                Some("signal" | "workflow") if predicted.is_some_and(|status| status == StepStatus::Failed.as_str_name()) => {
                    foreseen.push(failure)
                }
                None | Some("group" | "for_each" | "repeat") if foreseen.contains(&failure) => {}
                _ if event.r#type() == EventType::AttemptEnded && has_recovered() => {}
                _ => return Some((event.sequence, cause)),
            }
        }
        None
    }
}

/// The cause behind a type of failure that depends on faults or on other runs. Other invariants judge these failures themselves.
fn cause_of(failure: &str) -> Option<&'static str> {
    Some(match failure.strip_prefix("Quorus")? {
        "AttemptTimeout" | "HeartbeatTimeout" | "ScheduleTimeout" | "StepTimeout" | "RunTimeout" => "a timeout passed",
        "PreemptionLimit" | "Interrupted" | "HttpInterrupted" => "a step failed because its worker was lost",
        "HttpTimeout" | "HttpConnection" => "a service did not answer",
        "Concurrency" | "LimitExceeded" => "a key or a limit was taken",
        "ChildFailed" => "a child was stopped",
        _ => return None,
    })
}
