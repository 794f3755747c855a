//! Counts what happened in the history of a run. Nodes do so for lists, and `quorus report` for exports.

use std::collections::BTreeSet;

use quorus_engine::{OutcomeKind, PolicyVerdict};
use quorus_proto::v1::{EventType, HistoryEvent, PolicyViolation, RunCounts, StepStatus};
use serde_json::Value;

/// Counts the events of one run, which it gets in their order.
#[derive(Debug, Default)]
pub struct EventCounter {
    /// The counts so far.
    pub counts: RunCounts,
    /// The `for_each` steps that have started. The iterations of a `repeat` look like items, but are none.
    with_items: BTreeSet<String>,
    /// The step that a policy has just denied. Several policies can deny a step, and then it ends once.
    denied: Option<String>,
}

impl EventCounter {
    /// Counts an event.
    pub fn add(&mut self, event: &HistoryEvent) {
        match event.r#type() {
            // Only a `for_each` starts with a value: its list.
            EventType::ScopeStarted if event.payload.is_some() => {
                self.with_items.insert(event.step.clone());
            }
            EventType::StepEnded if event.step_status() == StepStatus::Succeeded => {
                let container = event.step.strip_suffix(']').and_then(|step| step.rsplit_once('['));
                self.counts.items += u64::from(container.is_some_and(|(container, _)| self.with_items.contains(container)));
            }
            EventType::PolicyViolated if event.violation.as_ref().is_some_and(|violation| violation.verdict == PolicyVerdict::Denied) => {
                self.denied = Some(event.step.clone());
            }
            EventType::StepEnded => self.counts.denied_steps += u64::from(self.denied.take_if(|step| *step == event.step).is_some()),
            EventType::AttemptEnded
                if matches!(OutcomeKind::from_name(&event.outcome), Some(OutcomeKind::Abandoned | OutcomeKind::Released)) =>
            {
                self.counts.preemptions += 1
            }
            EventType::Repaired => self.counts.repairs += 1,
            _ => {}
        }
    }

    /// Counts an event as an export has it.
    pub fn add_exported(&mut self, event: &Value) {
        let text = |field: &str| event[field].as_str().unwrap_or_default();
        let kind = EventType::from_str_name(&format!("EVENT_TYPE_{}", text("type").to_uppercase()));
        let status = StepStatus::from_str_name(&format!("STEP_STATUS_{}", text("step_status").to_uppercase()));
        let verdict = event["violation"]["verdict"].as_str();
        self.add(&HistoryEvent {
            violation: verdict.map(|verdict| PolicyViolation { verdict: verdict.to_owned(), ..PolicyViolation::default() }),
            r#type: kind.unwrap_or_default().into(),
            step: text("step").to_owned(),
            step_status: status.unwrap_or_default().into(),
            outcome: text("outcome").to_owned(),
            payload: event.get("payload").map(|_| Default::default()),
            ..HistoryEvent::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::Payload;

    use super::*;

    #[test]
    fn events_are_counted_alike_in_a_history_and_in_its_export() {
        let event = |kind: EventType, step: &str| HistoryEvent { r#type: kind.into(), step: step.to_owned(), ..HistoryEvent::default() };
        let ended = |step, status: StepStatus| HistoryEvent { step_status: status.into(), ..event(EventType::StepEnded, step) };
        let attempt = |outcome: &str| HistoryEvent { outcome: outcome.to_owned(), ..event(EventType::AttemptEnded, "all[0].scan") };
        let violated = |step, verdict: &str| {
            let violation = Some(PolicyViolation { verdict: verdict.to_owned(), ..PolicyViolation::default() });
            HistoryEvent { violation, ..event(EventType::PolicyViolated, step) }
        };
        let list = Payload { data: "[1, 2, 3]".into(), encoding: "json".to_owned() };
        let events = [
            HistoryEvent { payload: Some(list), ..event(EventType::ScopeStarted, "all") },
            event(EventType::ScopeStarted, "poll"),
            attempt("abandoned"),
            attempt("released"),
            attempt("failed"),
            attempt("abandoned"),
            attempt("succeeded"),
            ended("all[0].scan", StepStatus::Succeeded),
            ended("all[0]", StepStatus::Succeeded),
            violated("all[1].scan", "denied"),
            violated("all[1].scan", "denied"),
            ended("all[1].scan", StepStatus::Failed),
            ended("all[1]", StepStatus::Failed),
            violated("poll[0].ask", "violated"),
            ended("poll[0].ask", StepStatus::Failed),
            ended("all[2]", StepStatus::Succeeded),
            ended("poll[0]", StepStatus::Succeeded),
            ended("all", StepStatus::Succeeded),
            event(EventType::Repaired, ""),
        ];
        let (mut direct, mut exported) = (EventCounter::default(), EventCounter::default());
        for event in &events {
            direct.add(event);
            exported.add_exported(&quorus_language::render::value(event));
        }
        let expected = RunCounts { items: 2, preemptions: 3, repairs: 1, denied_steps: 1 };
        assert_eq!((direct.counts, exported.counts), (expected, expected));
    }
}
