//! All metrics of the node: name, kind, unit and meaning.
//!
//! Names follow the conventions of Prometheus: base units, the unit as suffix, `_total` for
//! counters. Metrics named `quorus_raft_*` are described where they are recorded, in the crate
//! `quorus-raft`.
//!
//! Invariant: a label has few values. Run ids, step ids and other values that users choose without
//! limit are never labels. The names of queues are, because operators choose them, and there are
//! few.

/// Constant 1; label `version`.
pub const BUILD_INFO: &str = "quorus_build_info";
/// Runs that this node has accepted as leader.
pub const RUNS_STARTED: &str = "quorus_runs_started_total";
/// Runs that have ended; label `status`.
pub const RUNS_ENDED: &str = "quorus_runs_ended_total";
/// Runs that became late.
pub const RUNS_LATE: &str = "quorus_runs_late_total";
/// Starts that were refused because the namespace has used up its quota of open runs.
pub const QUOTA_REFUSALS: &str = "quorus_quota_refusals_total";
/// Ended runs that this node has removed as leader.
pub const RUNS_PURGED: &str = "quorus_runs_purged_total";
/// Histories that could not be exported; their runs are kept for another try.
pub const EXPORT_FAILURES: &str = "quorus_export_failures_total";
/// Keys and values that the scrub has read.
pub const SCRUB_BYTES: &str = "quorus_scrub_bytes_total";
/// Reads of the scrub that have failed.
pub const SCRUB_FAILURES: &str = "quorus_scrub_failures_total";
/// When the last scrub has ended.
pub const SCRUB_COMPLETED: &str = "quorus_scrub_completed_timestamp_seconds";
/// Runs that need attention and items that failed for good; label `shard`.
pub const DEAD_LETTERS: &str = "quorus_dead_letters";
/// Age of the oldest dead letter; label `shard`.
pub const DEAD_LETTERS_OLDEST: &str = "quorus_dead_letters_oldest_seconds";
/// First ends of runs without a parent; labels `workflow`, `result`.
pub const WORKFLOW_RESULTS: &str = "quorus_workflow_results_total";
/// Duration of a run that succeeded without a repair; label `workflow`.
pub const RUN_DURATION: &str = "quorus_run_duration_seconds";
/// Time from the beginning of an alert to the success of the run that it started; label `workflow`.
pub const REMEDIATION: &str = "quorus_remediation_seconds";
/// Time from when a step with the label `sli: provisioning` is ready until it ends; label `workflow`.
pub const PROVISIONING: &str = "quorus_provisioning_seconds";
/// Ended steps with the label `sli: drift`; labels `workflow`, `result`.
pub const DRIFT_CHECKS: &str = "quorus_drift_checks_total";
/// First ends of runs with the label `change`; label `result`.
pub const CHANGES: &str = "quorus_changes_total";
/// Changes that counted as good, and caused an incident within a day after their end.
pub const CHANGE_INCIDENTS: &str = "quorus_change_incidents_total";
/// Verdicts of policies; labels `policy`, `verdict`.
pub const POLICY_DECISIONS: &str = "quorus_policy_decisions_total";
/// Messages that page people; label `workflow`.
pub const PAGES: &str = "quorus_pages_total";
/// Runs that count for an objective; labels `slo`, `workflow`, `result`.
pub const SLO_RUNS: &str = "quorus_slo_runs_total";
/// The share of runs that must be good for an objective; label `slo`.
pub const SLO_OBJECTIVE: &str = "quorus_slo_objective";
/// The remaining share of an objective's error budget; label `slo`.
pub const SLO_BUDGET_LEFT: &str = "quorus_slo_budget_left";
/// 1 while a workflow is in maintenance, else 0; label `workflow`.
pub const MAINTENANCE: &str = "quorus_maintenance";
/// Steps that have ended; labels `status`, `kind`.
pub const STEPS_ENDED: &str = "quorus_steps_ended_total";
/// Attempts that have ended; label `outcome`.
pub const ATTEMPTS: &str = "quorus_attempts_total";
/// Attempts that followed a failed one.
pub const RETRIES: &str = "quorus_retries_total";
/// Attempts that a step has had when it ends.
pub const STEP_ATTEMPTS: &str = "quorus_step_attempts";
/// Time from when a step is ready until it ends.
pub const STEP_DURATION: &str = "quorus_step_duration_seconds";
/// Time from when a task is ready until it is leased.
pub const SCHEDULE_TO_START: &str = "quorus_schedule_to_start_seconds";
/// How long after its due time a timer fired.
pub const TIMER_DELAY: &str = "quorus_timer_delay_seconds";
/// Tasks that wait for a worker; label `queue`.
pub const QUEUE_DEPTH: &str = "quorus_task_queue_depth";
/// Leases that workers hold on shards that this node leads.
pub const LEASES: &str = "quorus_leases";
/// Workers with a stream to this node.
pub const WORKERS: &str = "quorus_workers";
/// Slots that the workers of this node offer; label `queue`.
pub const SLOTS_OFFERED: &str = "quorus_worker_slots_offered";
/// Slots that the tasks of these workers take; label `queue`.
pub const SLOTS_USED: &str = "quorus_worker_slots_used";
/// gRPC calls answered; labels `method`, `code`.
pub const RPC_REQUESTS: &str = "quorus_rpc_requests_total";
/// Time from the arrival of a gRPC call to the head of its response; label `method`.
pub const RPC_DURATION: &str = "quorus_rpc_duration_seconds";
/// Decisions in one log record.
pub const RECORD_BATCHES: &str = "quorus_record_batches";
/// The active format of stored data.
pub const FORMAT: &str = "quorus_cluster_format";
/// Number of schedules on the node that fires them; 0 on other nodes.
pub const SCHEDULES: &str = "quorus_schedules";
/// Times of schedules that were started, skipped or failed; label `outcome`.
pub const SCHEDULE_FIRINGS: &str = "quorus_schedule_firings_total";
/// Time from when a schedule is due until its run starts.
pub const SCHEDULE_DELAY: &str = "quorus_schedule_delay_seconds";
/// Posts to triggers; label `outcome`.
pub const TRIGGER_EVENTS: &str = "quorus_trigger_events_total";
/// Events in posts to triggers that were not accepted; label `reason`.
pub const TRIGGER_FAILURES: &str = "quorus_trigger_failures_total";
/// Nominal times of schedules that should have started a run, and did not.
pub const SCHEDULE_MISSING: &str = "quorus_schedule_missing_total";
/// Messages of notifiers; label `result`.
pub const NOTIFICATIONS: &str = "quorus_notifications_total";
/// Events that notifiers did not report because of maintenance; label `event`.
pub const NOTIFICATIONS_MUTED: &str = "quorus_notifications_muted_total";
/// Delay of the backup; label `shard`, with the first shard of a group.
pub const BACKUP_LAG: &str = "quorus_backup_lag_seconds";
/// Log records that this node has written to the backup.
pub const BACKUP_BYTES: &str = "quorus_backup_bytes_total";
/// Failed attempts to write a backup.
pub const BACKUP_FAILURES: &str = "quorus_backup_failures_total";
/// Lines of the audit log; label `verdict`.
pub const AUDIT_LINES: &str = "quorus_audit_lines_total";
/// Lines of the audit log that could not be written.
pub const AUDIT_LOST: &str = "quorus_audit_lines_lost_total";
/// Spans of runs that the receiver of traces has accepted.
pub const SPANS_SENT: &str = "quorus_trace_spans_total";
/// Spans of runs that were dropped.
pub const SPANS_LOST: &str = "quorus_trace_spans_lost_total";
/// Run actors in memory.
pub const RUN_ACTORS: &str = "quorus_run_actors";
/// Free space on the disk with the data folder.
pub const DISK_FREE: &str = "quorus_disk_free_bytes";
/// How long the disk has let the node wait lately.
pub const DISK_DELAY: &str = "quorus_disk_delay_seconds";
/// Nodes that are alive, but that this one can't call.
pub const UNREACHABLE_NODES: &str = "quorus_unreachable_nodes";
/// 1 if the cluster would go on after the loss of a region or zone, else 0; labels `region`, `zone`.
pub const SURVIVES_LOSS: &str = "quorus_cluster_survives_loss";
/// 1 for the first of exactly two regions, which should have all majorities, else 0; label `region`.
pub const MAJORITY_REGION: &str = "quorus_cluster_majority_region";
/// Panics and early returns of background tasks.
pub const BACKGROUND_FAILURES: &str = "quorus_background_task_failures_total";
/// Kinds of background tasks that keep failing.
pub const BACKGROUND_FAILING: &str = "quorus_background_tasks_failing";
/// CPU time of the process.
pub const PROCESS_CPU: &str = "process_cpu_seconds_total";
/// Memory of the process.
pub const PROCESS_RESIDENT: &str = "process_resident_memory_bytes";
/// Open files and sockets of the process.
pub const PROCESS_OPEN_FDS: &str = "process_open_fds";
/// When the process started.
pub const PROCESS_START_TIME: &str = "process_start_time_seconds";

/// The kind of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A number that only rises, except when the process restarts.
    Counter,
    /// A number that rises and falls.
    Gauge,
    /// Counts values by size.
    Histogram,
}

/// The description of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// The name of the metric.
    pub name: &'static str,
    /// The kind of the metric.
    pub kind: Kind,
    /// The help text of the metric, one sentence.
    pub help: &'static str,
}

const fn row(name: &'static str, kind: Kind, help: &'static str) -> Description {
    Description { name, kind, help }
}

/// The descriptions of all metrics of the node, in the order of the documentation.
pub const DESCRIPTIONS: &[Description] = &[
    row(BUILD_INFO, Kind::Gauge, "Constant 1, labelled with the version"),
    row(RUNS_STARTED, Kind::Counter, "Runs accepted by shards that this node leads"),
    row(RUNS_ENDED, Kind::Counter, "Runs ended on shards that this node leads, by status"),
    row(RUNS_LATE, Kind::Counter, "Runs that became late, on shards that this node leads"),
    row(QUOTA_REFUSALS, Kind::Counter, "Starts refused by this node because the namespace has used up its quota of open runs"),
    row(RUNS_PURGED, Kind::Counter, "Ended runs removed, by retention or by request, on shards that this node leads"),
    row(EXPORT_FAILURES, Kind::Counter, "Histories that could not be written; their runs are kept and tried again"),
    row(SCRUB_BYTES, Kind::Counter, "Keys and values that this node has read to find damage"),
    row(SCRUB_FAILURES, Kind::Counter, "Reads that have failed while this node looked for damage"),
    row(SCRUB_COMPLETED, Kind::Gauge, "When this node last finished reading all of its data, as Unix time; 0 if it never has"),
    row(DEAD_LETTERS, Kind::Gauge, "Runs that need attention and items that failed for good, by shard, on its leader; at most 10,000"),
    row(DEAD_LETTERS_OLDEST, Kind::Gauge, "Seconds since the oldest of them is one, by shard; 0 if there is none"),
    row(WORKFLOW_RESULTS, Kind::Counter, "Runs without a parent by their first end, by workflow and result: good or bad"),
    row(RUN_DURATION, Kind::Histogram, "Seconds of runs without a parent that succeeded without a repair, by workflow"),
    row(REMEDIATION, Kind::Histogram, "Seconds from the beginning of an alert to the success of the run that it started, by workflow"),
    row(PROVISIONING, Kind::Histogram, "Seconds from the readiness to the end of steps with the label sli=provisioning, by workflow"),
    row(DRIFT_CHECKS, Kind::Counter, "Ended steps with the label sli=drift, by workflow and result: in_sync, drift or failed"),
    row(CHANGES, Kind::Counter, "Runs with the label change by their first end, by result: good or bad"),
    row(CHANGE_INCIDENTS, Kind::Counter, "Changes that counted as good, and caused an incident within a day after their end"),
    row(PAGES, Kind::Counter, "Messages that page people, to PagerDuty and to attention_url, by workflow"),
    row(POLICY_DECISIONS, Kind::Counter, "Verdicts by policy and verdict: allowed, violated, denied, excepted or overridden"),
    row(SLO_RUNS, Kind::Counter, "Runs that count for an objective, by objective, workflow and result: good or bad"),
    row(SLO_OBJECTIVE, Kind::Gauge, "The share of runs that must be good, by objective"),
    row(SLO_BUDGET_LEFT, Kind::Gauge, "The remaining share of the error budget, by objective, as this node knows it"),
    row(MAINTENANCE, Kind::Gauge, "Whether a workflow that an objective names is in maintenance: 1 or 0"),
    row(STEPS_ENDED, Kind::Counter, "Steps ended on shards that this node leads, by status and kind"),
    row(ATTEMPTS, Kind::Counter, "Attempts ended on shards that this node leads, by outcome"),
    row(RETRIES, Kind::Counter, "Attempts that followed a failed one, on shards that this node leads"),
    row(STEP_ATTEMPTS, Kind::Histogram, "Attempts that a step has had when it ends; steps without an attempt are left out"),
    row(STEP_DURATION, Kind::Histogram, "Seconds from a step's readiness to its end, retries and waits included"),
    row(SCHEDULE_TO_START, Kind::Histogram, "Seconds from a task's readiness to its lease: how long it waited for a worker"),
    row(TIMER_DELAY, Kind::Histogram, "Seconds from the due time of a wait, retry or timeout until its run was woken"),
    row(QUEUE_DEPTH, Kind::Gauge, "Tasks that wait for a worker on shards that this node leads, by queue"),
    row(LEASES, Kind::Gauge, "Leases held by workers on shards that this node leads"),
    row(WORKERS, Kind::Gauge, "Workers whose streams end at this node"),
    row(SLOTS_OFFERED, Kind::Gauge, "Slots of the workers at this node that are not drained, by each queue that they serve"),
    row(SLOTS_USED, Kind::Gauge, "Slots that tasks take of the workers at this node, by each queue that they serve"),
    row(RPC_REQUESTS, Kind::Counter, "gRPC calls answered, by method and code"),
    row(RPC_DURATION, Kind::Histogram, "Seconds from a gRPC call's arrival to the head of its answer, by method"),
    row(RECORD_BATCHES, Kind::Histogram, "Decisions that shared one record of a group's log, on its leader"),
    row(FORMAT, Kind::Gauge, "The active format of stored data"),
    row(SCHEDULES, Kind::Gauge, "Schedules, on the node that fires them; 0 on the others"),
    row(SCHEDULE_FIRINGS, Kind::Counter, "Nominal times of schedules, by outcome: started, skipped or failed"),
    row(SCHEDULE_DELAY, Kind::Histogram, "Seconds from the time at which a schedule was due to the start of its run"),
    row(TRIGGER_EVENTS, Kind::Counter, "Posts to triggers of this node, by outcome"),
    row(TRIGGER_FAILURES, Kind::Counter, "Events in such posts that could not be mapped, or whose start or signal was refused, by reason"),
    row(SCHEDULE_MISSING, Kind::Counter, "Firings of schedules that should have started a run and did not"),
    row(NOTIFICATIONS, Kind::Counter, "Tries to send a message of a notifier, by result: sent, failed or dropped"),
    row(
        NOTIFICATIONS_MUTED,
        Kind::Counter,
        "Events that notifiers did not report because of maintenance, by event: failed, late or missing",
    ),
    row(BACKUP_LAG, Kind::Gauge, "Seconds since all of a group was in the backup, by its first shard, on its leader; 0 on others"),
    row(BACKUP_BYTES, Kind::Counter, "Bytes of log records written to the backup, without copies of the state"),
    row(BACKUP_FAILURES, Kind::Counter, "Failed attempts to write the backup of a group"),
    row(AUDIT_LINES, Kind::Counter, "Calls written into the audit log of this node, by verdict: ok, denied, failed or unknown"),
    row(AUDIT_LOST, Kind::Counter, "Lines of the audit log that could not be written and are lost"),
    row(SPANS_SENT, Kind::Counter, "Spans of runs that the receiver of traces accepted from this node"),
    row(SPANS_LOST, Kind::Counter, "Spans of runs that were dropped, because the receiver of traces refused them or was too slow"),
    row(RUN_ACTORS, Kind::Gauge, "Run actors in memory; idle ones are passivated"),
    row(DISK_FREE, Kind::Gauge, "Free bytes on the disk with the data folder"),
    row(DISK_DELAY, Kind::Gauge, "Duration of the calls that make up the slowest second of the disk's recent work"),
    row(UNREACHABLE_NODES, Kind::Gauge, "Other nodes that are alive, but do not answer the calls of this one"),
    row(SURVIVES_LOSS, Kind::Gauge, "Whether each group would keep a majority after the loss of the region or zone"),
    row(MAJORITY_REGION, Kind::Gauge, "Whether the region is the first of exactly two, which should have all majorities"),
    row(BACKGROUND_FAILURES, Kind::Counter, "Panics and early returns of the background tasks of this node"),
    row(BACKGROUND_FAILING, Kind::Gauge, "Kinds of background tasks that have failed at least 3 times in the last 10 minutes"),
    row(PROCESS_CPU, Kind::Counter, "Seconds of CPU time, user and system"),
    row(PROCESS_RESIDENT, Kind::Gauge, "Bytes of resident memory"),
    row(PROCESS_OPEN_FDS, Kind::Gauge, "Open file descriptors"),
    row(PROCESS_START_TIME, Kind::Gauge, "Seconds since the epoch at which the process started"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_follow_the_conventions_and_are_unique() {
        let mut seen = BTreeSet::new();
        for Description { name, kind, help } in DESCRIPTIONS {
            assert!(seen.insert(name), "{name} is described twice");
            assert!(name.starts_with("quorus_") || name.starts_with("process_"), "{name} has no known prefix");
            assert_eq!(*kind == Kind::Counter, name.ends_with("_total"), "{name}: _total is for counters, and all of them");
            let unit = ["_seconds", "_bytes", "_batches", "_attempts"].iter().any(|unit| name.ends_with(unit));
            assert!(*kind != Kind::Histogram || unit, "{name}: a histogram without its unit");
            assert!(!help.ends_with('.') && help.starts_with(|first: char| first.is_uppercase() || first == 'g'), "{name}: {help}");
        }
    }

    #[test]
    fn no_metric_is_recorded_under_a_literal() {
        let mut folders = vec![std::path::PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() && !path.ends_with("tests") {
                    folders.push(path);
                } else if path.extension().is_some_and(|end| end == "rs") {
                    let text = std::fs::read_to_string(&path).unwrap();
                    for call in ["counter!(", "gauge!(", "histogram!("] {
                        assert!(!text.contains(&format!("metrics::{call}\"")), "{}: take the name from observe::names", path.display());
                    }
                }
            }
        }
    }

    #[test]
    fn every_metric_is_in_the_operators_handbook() {
        let handbook = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/metrics.md")).unwrap();
        for Description { name, .. } in DESCRIPTIONS {
            assert!(handbook.contains(&format!("`{name}`")), "docs/operate/metrics.md lacks {name}");
        }
    }
}
