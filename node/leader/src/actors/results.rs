//! Measures the results of runs for the indicators of workflows, and counts them for objectives.
//!
//! Only the first end of a run counts. A run that needs attention counts as ended badly, because it does not continue
//! by itself. So a run that people had to repair stays bad. Child runs don't count, because they are parts of their
//! parents.
//!
//! A change that ended well fails afterwards if somebody says within a day that it caused an incident.

use quorus_engine::{Event, EventKind, Millis, RunHead, RunInfo, RunStatus, Timestamp};
use quorus_node_base::observe::names;
use quorus_node_request::{labels, wire::to_proto};
use quorus_node_state::{
    limits::Meter,
    slo::{RunResult, is_change},
    system::SloBook,
};
use quorus_text::results::Outcome;

/// How long after its end a change can fail because of an incident.
const INCIDENT_WITHIN: Millis = Millis(24 * 60 * 60 * 1000);

/// The first end of a run.
#[derive(Debug, PartialEq)]
pub(super) struct FirstEnd {
    result: RunResult,
    /// The time since the start of the run. `None` unless it has succeeded without a repair.
    took: Option<Millis>,
    /// The label of the workflow in metrics.
    workflow: String,
    /// The result as a change, which is bad if the run caused an incident. `None` if the run is no change.
    as_change: Option<RunResult>,
    /// The time from the begin of the alert that started the run to the end of the run. `None` if no alert started
    /// it, or if it did not succeed.
    remedied_after: Option<Millis>,
    /// The labels of the objectives that the run counts for, with the result for each.
    slos: Vec<(String, RunResult)>,
}

/// Returns the result of a run if `event` is its first end. `before` is the head of the run before the event.
pub(super) fn first_result(info: &RunInfo, before: &RunHead, event: &Event) -> Option<RunResult> {
    let ended_before = before.status.is_final() || before.generation > 0 || before.attentions > 0;
    if ended_before || info.parent.is_some() || info.dry_run {
        return None;
    }
    match &event.kind {
        EventKind::AttentionRequested { .. } => Some(RunResult::Bad),
        EventKind::RunEnded { status, .. } => match Outcome::of_status(to_proto::run_status(*status), before.failure.is_some())? {
            Outcome::Good => Some(RunResult::Good),
            Outcome::Repaired | Outcome::Bad => Some(RunResult::Bad),
        },
        _ => None,
    }
}

/// True if `event` is the first to say that a change caused an incident, although it had counted as good. `before` is
/// the head of the run before the event.
pub(super) fn fails_change(info: &RunInfo, before: &RunHead, event: &Event) -> bool {
    if before.caused_incident || !matches!(event.kind, EventKind::RunAnnotated { incident: true, .. }) {
        return false;
    }
    let was_good = before.status == RunStatus::Succeeded && before.generation == 0 && before.attentions == 0;
    let is_in_time = before.ended_at.is_some_and(|ended| between(ended, event.time) <= INCIDENT_WITHIN);
    is_change(info) && !info.dry_run && was_good && is_in_time
}

impl FirstEnd {
    /// Describes the first end of a run, at the time `ended`. `before` is the head of the run before its end. Adds one
    /// run to the meters of its objectives, in `meters`.
    pub(super) fn of(
        info: &RunInfo,
        before: &RunHead,
        (result, ended): (RunResult, Timestamp),
        book: &SloBook,
        meters: &mut Vec<(Meter, f64)>,
    ) -> Self {
        let took = between(before.started_at, ended);
        let mut slos = Vec::new();
        let mut objectives = book.of_workflow(&info.namespace, &info.workflow).peekable();
        let counts = objectives.peek().is_some() && !book.in_maintenance(&info.namespace, &info.workflow, ended);
        for (key, slo) in objectives.filter(|_| counts) {
            let result = result.under(&slo.objective, took);
            meters.push((key.meter(&slo.objective, result, ended), 1.0));
            slos.push((key.label(), result));
        }
        let alerted = info.labels.get(labels::ALERT).filter(|_| result == RunResult::Good).and_then(|text| alert_time(text));
        Self {
            result,
            took: (result == RunResult::Good && before.repairs.is_empty()).then_some(took),
            workflow: book.workflow_label(&info.namespace, &info.workflow),
            as_change: is_change(info).then_some(if before.caused_incident { RunResult::Bad } else { result }),
            remedied_after: alerted.map(|alerted| between(alerted, ended)),
            slos,
        }
    }

    /// Updates the metrics. Must be called after the end of the run was applied.
    pub(super) fn measure(&self) {
        let result = self.result.name();
        metrics::counter!(names::WORKFLOW_RESULTS, "workflow" => self.workflow.clone(), "result" => result).increment(1);
        if let Some(took) = self.took {
            metrics::histogram!(names::RUN_DURATION, "workflow" => self.workflow.clone()).record(seconds(took));
        }
        if let Some(result) = self.as_change {
            metrics::counter!(names::CHANGES, "result" => result.name()).increment(1);
        }
        if let Some(after) = self.remedied_after {
            metrics::histogram!(names::REMEDIATION, "workflow" => self.workflow.clone()).record(seconds(after));
        }
        for (slo, result) in &self.slos {
            let workflow = self.workflow.clone();
            metrics::counter!(names::SLO_RUNS, "slo" => slo.clone(), "workflow" => workflow, "result" => result.name()).increment(1);
        }
    }
}

/// Parses a time in the format of Alertmanager.
pub fn alert_time(text: &str) -> Option<Timestamp> {
    let time: prost_types::Timestamp = text.parse().ok()?;
    // Alertmanager writes a missing time as a time in the year 1.
    (time.seconds > 0).then(|| Timestamp(quorus_proto::time::millis(time)))
}

fn between(from: Timestamp, to: Timestamp) -> Millis {
    Millis(u64::try_from(to.0.saturating_sub(from.0)).unwrap_or(0))
}

fn seconds(duration: Millis) -> f64 {
    duration.0 as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use quorus_engine::{AttentionCause, Parent, Principal};

    use super::*;

    fn ended(status: RunStatus) -> Event {
        let kind =
            EventKind::RunEnded { status, output: None, failure: None, principal: None, reason: String::new(), unknown_result: false };
        Event { time: Timestamp(61_000), kind }
    }

    #[test]
    fn the_first_end_counts_and_none_after_it() {
        let info = RunInfo::default();
        let first = |before: &RunHead, event: &Event| first_result(&info, before, event);
        let running = RunHead { status: RunStatus::Running, ..RunHead::default() };
        assert_eq!(first(&running, &ended(RunStatus::Succeeded)), Some(RunResult::Good));
        assert_eq!(first(&running, &ended(RunStatus::Failed)), Some(RunResult::Bad));
        assert_eq!(first(&running, &ended(RunStatus::Terminated)), Some(RunResult::Bad));
        assert_eq!(first(&running, &ended(RunStatus::Cancelled)), None);
        let held = EventKind::AttentionRequested { cause: AttentionCause::Hold, step: None, failure: None, amends: false };
        assert_eq!(first(&running, &Event { time: Timestamp(1), kind: held.clone() }), Some(RunResult::Bad));

        let repaired = RunHead { generation: 1, ..running.clone() };
        assert_eq!(first(&repaired, &ended(RunStatus::Succeeded)), None, "it had failed before");
        let given_up = RunHead { attentions: 1, status: RunStatus::NeedsAttention, ..running.clone() };
        assert_eq!(first(&given_up, &ended(RunStatus::Terminated)), None, "it was counted when it began to wait");
        let child = RunInfo { parent: Some(Parent::default()), ..RunInfo::default() };
        assert_eq!(first_result(&child, &running, &ended(RunStatus::Failed)), None);
        let dry_run = RunInfo { dry_run: true, ..RunInfo::default() };
        assert_eq!(first_result(&dry_run, &running, &ended(RunStatus::Failed)), None);
    }

    #[test]
    fn a_change_fails_once_if_it_causes_an_incident() {
        let change = RunInfo { labels: [("change".to_owned(), String::new())].into(), ..RunInfo::default() };
        let noted = |time, incident| Event {
            time: Timestamp(time),
            kind: EventKind::RunAnnotated { principal: Principal::default(), text: "a".into(), incident, kind: None },
        };
        let ended = RunHead { status: RunStatus::Succeeded, ended_at: Some(Timestamp(5_000)), ..RunHead::default() };
        let day = 24 * 60 * 60 * 1000;
        assert!(fails_change(&change, &ended, &noted(5_000 + day, true)));
        assert!(!fails_change(&change, &ended, &noted(5_001 + day, true)), "it is too late");
        assert!(!fails_change(&change, &ended, &noted(6_000, false)), "it is another note");
        assert!(!fails_change(&RunInfo::default(), &ended, &noted(6_000, true)), "the run is no change");
        let counted_before = [
            RunHead { caused_incident: true, ..ended.clone() },
            RunHead { status: RunStatus::Failed, ..ended.clone() },
            RunHead { generation: 1, ..ended },
        ];
        for before in counted_before {
            assert!(!fails_change(&change, &before, &noted(6_000, true)), "{before:?}");
        }

        let end = |before: &RunHead| {
            FirstEnd::of(&change, before, (RunResult::Good, Timestamp(9_000)), &SloBook::default(), &mut Vec::new()).as_change
        };
        assert_eq!(end(&RunHead::default()), Some(RunResult::Good));
        assert_eq!(end(&RunHead { caused_incident: true, ..RunHead::default() }), Some(RunResult::Bad));
    }

    #[test]
    fn a_run_remedies_the_alert_that_started_it() {
        let info = RunInfo { labels: [(labels::ALERT.to_owned(), "1970-01-01T01:00:01+01:00".to_owned())].into(), ..RunInfo::default() };
        let before = RunHead { started_at: Timestamp(31_000), ..RunHead::default() };
        let end = |result| FirstEnd::of(&info, &before, (result, Timestamp(61_000)), &SloBook::default(), &mut Vec::new());
        let good = end(RunResult::Good);
        assert_eq!((good.took, good.remedied_after, good.workflow.as_str()), (Some(Millis(30_000)), Some(Millis(60_000)), "other"));
        assert_eq!(end(RunResult::Bad).took, None, "only successes have a duration");
        assert_eq!(end(RunResult::Bad).remedied_after, None);
        assert_eq!(alert_time("0001-01-01T00:00:00Z"), None);
        assert_eq!(alert_time("soon"), None);
    }
}
