//! Detects missing runs: firings that should have started a run and did not.
//!
//! An alarm is raised when a schedule begins to miss runs, and ended when it starts one again. The state of the
//! schedule records whether it misses runs, so a new leader does not repeat the alarm.
//!
//! A run that is missing during maintenance is muted: it is marked, but raises no alarm. So the first missing run after
//! the maintenance raises one.

use quorus_engine::Timestamp;
use quorus_node_base::observe::names;
use quorus_node_request::{
    definitions::{schedule::Definition, timing::rfc3339},
    wire::from_proto,
};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::ScheduleKey;
use quorus_proto::{
    log::{DecideFirings, Firing, FiringCause, FiringStatus, NoticeCause, NoticeSubject, StoredSchedule},
    v1::Schedule,
};
use quorus_text::shell_word;
use serde_json::json;

use super::decide::reason;
use crate::notifiers::{Alarm, known_facts, raise};

/// Marks the missing runs of a decision, and raises or ends the alarm. Must be called before the decision is
/// recorded: if this leader dies in between, the next one makes the same decision and repeats the alarm. Returns
/// false if the alarm could not be stored; then the decision must not be recorded yet.
pub(super) async fn note(
    context: &ServiceContext,
    key: &ScheduleKey,
    schedule: &Schedule,
    definition: &Definition,
    state: &StoredSchedule,
    decision: &mut DecideFirings,
) -> bool {
    for firing in decision.updates.iter_mut().chain(&mut decision.firings).filter(|firing| is_missing(definition, firing)) {
        firing.missing = true;
        metrics::counter!(names::SCHEDULE_MISSING).increment(firing.count);
        if let Some(maintenance) = muted_by(context, key, definition, firing) {
            metrics::counter!(names::NOTIFICATIONS_MUTED, "event" => "missing").increment(firing.count);
            tracing::warn!(namespace = key.namespace, schedule = key.name, event = "missing", maintenance, "maintenance mutes a notice");
            firing.muted_by = maintenance;
        }
    }
    let Some(firing) = turn(state, decision) else { return true };
    let alarm = Alarm {
        cause: NoticeCause::Missing,
        over: !firing.missing,
        time: context.clock.now(),
        about: vec![json!({"namespace": key.namespace, "workflow": definition.run.workflow, "labels": definition.run.labels})],
        subject: subject(key, schedule, definition, firing),
    };
    match raise(context, &alarm).await {
        Ok(()) => true,
        Err(status) => {
            tracing::debug!(schedule = key.name, %status, "the alarm about missing runs can't be stored yet");
            false
        }
    }
}

/// The name of the maintenance that mutes a missing run. It is under way now, or it was at the first and the last nominal
/// time of the firing, which may be found only after an outage.
fn muted_by(context: &ServiceContext, key: &ScheduleKey, definition: &Definition, firing: &Firing) -> Option<String> {
    let book = context.system.objectives();
    let at = |time: Timestamp| book.muted_by(&key.namespace, &definition.run.workflow, time);
    let first = from_proto::time(firing.scheduled_at.as_ref()?);
    let last = firing.skipped_until.as_ref().map_or(first, from_proto::time);
    at(context.clock.now()).or_else(|| at(first).and(at(last))).map(str::to_owned)
}

/// True if the firing should have started a run and did not. This only applies to firings by the clock. If a run is
/// skipped because an earlier one is active, the schedule works as defined, and nothing is missing. But if the
/// schedule has an `expect`, a skipped run counts as missing, too.
fn is_missing(definition: &Definition, firing: &Firing) -> bool {
    firing.cause() == FiringCause::Time
        && match firing.status() {
            FiringStatus::Failed => true,
            FiringStatus::Skipped => match firing.reason.as_str() {
                reason::MISSED => true,
                reason::OVERLAP | reason::BUFFER_FULL => definition.expect.is_some(),
                _ => false,
            },
            _ => false,
        }
}

/// The firing with which the schedule begins or stops to miss runs. `None` if nothing changes.
fn turn<'d>(state: &StoredSchedule, decision: &'d DecideFirings) -> Option<&'d Firing> {
    let counts = |firing: &&Firing| (firing.missing && firing.muted_by.is_empty()) || firing.status() == FiringStatus::Started;
    decision.updates.iter().chain(&decision.firings).rfind(counts).filter(|firing| firing.missing != (state.missing > 0))
}

fn subject(key: &ScheduleKey, schedule: &Schedule, definition: &Definition, firing: &Firing) -> NoticeSubject {
    let metadata = schedule.metadata.clone().unwrap_or_default();
    let nominal = firing.scheduled_at.as_ref().map(from_proto::time).unwrap_or_default();
    let facts = [
        ("namespace", key.namespace.clone()),
        ("schedule", key.name.clone()),
        ("workflow", definition.run.workflow.clone()),
        ("scheduled_at", rfc3339(nominal)),
        ("owner", metadata.owner),
        ("runbook", metadata.runbook),
        ("command", format!("quorus schedules firings {} -n {}", shell_word(&key.name), shell_word(&key.namespace))),
    ];
    NoticeSubject {
        key: format!("schedule/{}/{}", key.namespace, key.name),
        title: format!("Schedule {}/{} did not start a run", key.namespace, key.name),
        reason: if firing.message.is_empty() { firing.reason.clone() } else { firing.message.clone() },
        facts: known_facts(facts),
        link: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_request::definitions::schedule;

    use super::*;

    fn definition(more: &str) -> Definition {
        let yaml =
            format!("api_version: quorus/v1\nkind: Schedule\nmetadata: {{name: s}}\nspec: {{every: 1m, run: {{workflow: w}}{more}}}\n");
        schedule::compile(&quorus_language::read_resource(&yaml, "s.yaml", schedule::KIND).unwrap()).unwrap()
    }

    fn firing(status: FiringStatus, reason: &str) -> Firing {
        Firing { status: status.into(), reason: reason.to_owned(), cause: FiringCause::Time.into(), ..Firing::default() }
    }

    #[test]
    fn only_expected_runs_count_as_missing() {
        let (plain, expects) = (definition(""), definition(", expect: {within: 10m}"));
        for (status, why, of_plain, of_expecting) in [
            (FiringStatus::Failed, "WORKFLOW_NOT_FOUND", true, true),
            (FiringStatus::Skipped, reason::MISSED, true, true),
            (FiringStatus::Skipped, reason::OVERLAP, false, true),
            (FiringStatus::Skipped, reason::PAUSED, false, false),
            (FiringStatus::Started, "", false, false),
        ] {
            let firing = firing(status, why);
            assert_eq!((is_missing(&plain, &firing), is_missing(&expects, &firing)), (of_plain, of_expecting), "{why}");
        }
        let asked = Firing { cause: FiringCause::Manual.into(), ..firing(FiringStatus::Failed, "") };
        assert!(!is_missing(&plain, &asked), "who asked for it sees what became of it");
    }

    #[test]
    fn an_alarm_begins_with_the_first_missing_run_and_ends_with_a_start() {
        let missing = || Firing { missing: true, ..firing(FiringStatus::Failed, "") };
        let started = || firing(FiringStatus::Started, "");
        let told = |missing_since: u64, firings: Vec<Firing>| {
            let state = StoredSchedule { missing: missing_since, ..StoredSchedule::default() };
            turn(&state, &DecideFirings { firings, ..DecideFirings::default() }).map(|firing| firing.missing)
        };
        assert_eq!(told(0, vec![started()]), None);
        assert_eq!(told(0, vec![missing()]), Some(true));
        assert_eq!(told(0, vec![Firing { muted_by: "patches".to_owned(), ..missing() }]), None);
        assert_eq!(told(3, vec![missing()]), None, "it was told with firing 3");
        assert_eq!(told(3, vec![firing(FiringStatus::Starting, "")]), None);
        assert_eq!(told(3, vec![started()]), Some(false));
    }
}
