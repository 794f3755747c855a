//! Counts of what an experiment did and observed.
//!
//! | name | counts |
//! |---|---|
//! | `operations`, `operations.<call>`, `operations.<call>.<ok, fail or info>` | calls of clients |
//! | `failed_calls` | calls that got no answer, or were refused although nothing in their run forbade them |
//! | `faults`, `faults.on_leader`, `faults.<kind>`, `faults.<kind>.on_leader` | faults that hit work, and those of them that hit the leader of a shard |
//! | `faults.idle`, `faults.<kind>.idle` | faults that hit no work: no attempt was open while they were in force or, for faults of workers, none of these workers. They count nowhere else |
//! | `runs`, `runs.<status>`, `steps`, `attempts`, `attempts.<outcome>` | recorded runs, steps and attempts |
//! | `runs.hit`, `runs.repeated`, `items.failed`, `pause_ms` | only for a team's own runs: see [`crate::Impact`]. `pause_ms` needs a fault, and probes of the cluster. There, `runs.failed` includes runs that need attention, and any run in progress is work |
//! | `executions` | attempts that workers began |
//! | `lease_expiries` | attempts that were abandoned because their worker was lost |
//! | `stale_completions_refused` | late outcomes that were refused |
//! | `repeated_completions` | outcomes that were sent again, and accepted |
//! | `leader_changes_with_open_leases` | faults on a leader of a shard in which a run had an open lease |
//! | `compensations`, `compensations_under_fault` | steps that were compensated, and compensations executed while a fault was in force |
//! | `retries`, `timers`, `signals`, `approvals`, `children`, `repairs` | events of these kinds in the histories |
//! | `snapshot_installs`, `membership_changes`, `power_losses` | faults whose kind names them |
//! | `faults.<kind>.slowest_ms` | how long the slowest one took, for faults that are over when they are done, such as `drain` |
//! | `faults.<kind>.step_rate_percent` | for the same faults: attempts that workers began per second while the fault was in force, as a percentage of the rate without any fault |
//! | `faults.<kind>.<figure>` | a figure that `fault --measure` measured; the worst one if there are several |
//! | `<name>.<figure>` | the same for figures of `bench NAME` |
//! | `<name>.no` | 1 if an answer of `probe --figure NAME` was no, otherwise 0 |
//!
//! `expects` in the setup uses the same names. There, `faults.` may be left out before the kind of a fault, and `I7`
//! means the number of facts that the checker of I7 examined. The module `demand` explains prefixes such as `max.`.

use std::collections::BTreeMap;

use quorus_proto::v1::EventType;
use quorus_sdk::LedgerEvent;

use super::{
    impact::{self, Impact},
    invariants::i14_power_loss,
    joined::{Joined, Window},
    path, standing,
    testimony::signed,
};
use crate::record::{Call, Ending, FaultPhase, Operation};

/// The counts, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct Coverage(pub BTreeMap<String, u64>);

/// Names that are always present, so that a count of zero is visible.
const ALWAYS: [&str; 25] = [
    "operations",
    "failed_calls",
    "faults",
    "faults.on_leader",
    "runs",
    "steps",
    "attempts",
    "executions",
    "lease_expiries",
    "stale_completions_refused",
    "repeated_completions",
    "leader_changes_with_open_leases",
    "compensations",
    "compensations_under_fault",
    "retries",
    "timers",
    "signals",
    "approvals",
    "children",
    "repairs",
    "snapshot_installs",
    "membership_changes",
    "power_losses",
    "operations.ok",
    "operations.info",
];

/// Those of them that are counted from the calls of clients, or from ledgers.
const NEED_A_WORKLOAD: [&str; 8] = [
    "operations",
    "operations.ok",
    "operations.info",
    "failed_calls",
    "executions",
    "stale_completions_refused",
    "repeated_completions",
    "compensations_under_fault",
];

/// The names that a game day counts for a team's own runs on any cluster.
pub const OF_OWN_RUNS: [&str; 27] = [
    "runs",
    "runs.hit",
    "runs.succeeded",
    "runs.failed",
    "runs.needs_attention",
    "runs.cancelled",
    "runs.terminated",
    "runs.repeated",
    "items.failed",
    "pause_ms",
    "faults",
    "faults.own",
    "faults.idle",
    "steps",
    "attempts",
    "attempts.succeeded",
    "attempts.failed",
    "attempts.timed_out",
    "attempts.abandoned",
    "lease_expiries",
    "retries",
    "compensations",
    "timers",
    "signals",
    "approvals",
    "children",
    "repairs",
];

/// The kinds of faults that end by themselves once the cluster has carried them out.
const UNTIL_DONE: [&str; 5] = ["join", "drain", "remove", "replace", "wipe"];

/// Reasons of refusals that only say that the run has ended or gone on meanwhile.
const RUN_WENT_ON: [&str; 4] = ["RUN_ENDED", "RUN_PAUSED", "STEP_NOT_WAITING", "ALREADY_DECIDED"];

const SECOND_US: i64 = 1_000_000;

impl Coverage {
    pub(super) fn of(joined: &Joined<'_>) -> Self {
        let mut coverage = Self(ALWAYS.into_iter().map(|name| (name.to_owned(), 0)).collect());
        coverage.operations(joined);
        coverage.faults(joined);
        coverage.durations(joined);
        coverage.step_rates(joined);
        coverage.figures(joined);
        coverage.runs(joined);
        coverage.executions(joined);
        if joined.evidence.setup.own_runs.is_some() {
            coverage.own_runs(joined);
        }
        coverage
    }

    /// The count for a name of the table or for a kind of fault; 0 if there is none.
    pub fn get(&self, name: &str) -> u64 {
        self.find(name).unwrap_or(0)
    }

    /// The count for a name of the table or for a kind of fault; None if nothing was counted under this name.
    pub fn find(&self, name: &str) -> Option<u64> {
        self.0.get(name).or_else(|| self.0.get(&format!("faults.{name}"))).copied()
    }

    fn add(&mut self, name: impl Into<String>, count: u64) {
        *self.0.entry(name.into()).or_default() += count;
    }

    fn own_runs(&mut self, joined: &Joined<'_>) {
        // A limit must not hold because nobody has counted.
        self.0.retain(|name, _| !NEED_A_WORKLOAD.contains(&name.as_str()));
        OF_OWN_RUNS.into_iter().filter(|name| *name != "pause_ms").for_each(|name| self.add(name, 0));
        let impact = Impact::of_joined(joined);
        if !joined.windows.is_empty() && joined.evidence.probes.iter().any(|probe| probe.answered) {
            self.add("pause_ms", impact.pause.as_ref().map_or(0, |pause| pause.us / 1000));
        }
        let counts = [
            ("runs.hit", impact.hit),
            ("runs.failed", impact.failed.len() as u64),
            ("runs.repeated", impact.repeated),
            ("items.failed", impact.failed_items.len() as u64),
        ];
        self.0.extend(counts.map(|(name, count)| (name.to_owned(), count)));
    }

    fn operations(&mut self, joined: &Joined<'_>) {
        for operation in &joined.evidence.operations {
            let call = operation.call.kind();
            let ending = match operation.ending {
                Some(Ending::Ok(_)) => "ok",
                Some(Ending::Fail { .. }) => "fail",
                Some(Ending::Info { .. }) | None => "info",
            };
            for name in [
                "operations".to_owned(),
                format!("operations.{ending}"),
                format!("operations.{call}"),
                format!("operations.{call}.{ending}"),
            ] {
                self.add(name, 1);
            }
            self.add("failed_calls", u64::from(has_failed(operation)));
            if let Call::Complete { repeated, late, .. } = operation.call {
                let accepted = operation.answer().map(|answer| answer.accepted.unwrap_or(true)).or(operation.refusal().map(|_| false));
                self.add("stale_completions_refused", u64::from(late && accepted == Some(false)));
                self.add("repeated_completions", u64::from(repeated && accepted == Some(true)));
            }
        }
    }

    fn faults(&mut self, joined: &Joined<'_>) {
        let leases = leases(joined);
        for window in joined.windows.iter().filter(|window| window.fault.phase == FaultPhase::Installed) {
            let fault = window.fault;
            let hits_work = match joined.evidence.setup.own_runs {
                Some(_) => joined.runs.values().any(|run| impact::is_hit(joined, run, window)),
                None => leases.iter().any(|lease| lease.is_hit_by(window)),
            };
            if !hits_work {
                self.add("faults.idle", 1);
                self.add(format!("faults.{}.idle", fault.kind), 1);
                continue;
            }
            let on_leader = !fault.led_shards.is_empty();
            self.add("faults", 1);
            self.add(format!("faults.{}", fault.kind), 1);
            self.add("faults.on_leader", u64::from(on_leader));
            self.add(format!("faults.{}.on_leader", fault.kind), u64::from(on_leader));
            let at = signed(fault.at_us);
            let held = |lease: &Lease<'_>| lease.from_us <= at && at < lease.to_us && fault.led_shards.contains(&lease.shard);
            self.add("leader_changes_with_open_leases", u64::from(leases.iter().any(held)));
            let says = |words: &[&str]| u64::from(words.iter().any(|word| fault.kind.contains(word)));
            self.add("snapshot_installs", says(&["snapshot"]));
            self.add("membership_changes", says(&["member", "join", "leave", "remove", "replace", "wipe"]));
            self.add("power_losses", u64::from(i14_power_loss::is_power_loss(fault)));
        }
    }

    /// For each of these kinds, how long the slowest fault took.
    fn durations(&mut self, joined: &Joined<'_>) {
        for window in joined.windows.iter().filter(|window| UNTIL_DONE.contains(&window.fault.kind.as_str())) {
            let took_ms = u64::try_from(window.to_us.saturating_sub(window.from_us) / 1000).unwrap_or(0);
            let slowest = self.0.entry(format!("faults.{}.slowest_ms", window.fault.kind)).or_default();
            *slowest = took_ms.max(*slowest);
        }
    }

    /// Computes `faults.<kind>.step_rate_percent`. Only the time between the first and the last start of a run
    /// counts.
    fn step_rates(&mut self, joined: &Joined<'_>) {
        let starts = || joined.starts().map(|start| signed(start.operation.invoked_us) / SECOND_US);
        let Some((first, last)) = starts().min().zip(starts().max()) else { return };
        let mut begun: BTreeMap<i64, u64> = BTreeMap::new();
        for entry in joined.evidence.ledger.iter().filter(|entry| entry.event == LedgerEvent::Begin) {
            *begun.entry(signed(entry.mono_us) / SECOND_US).or_default() += 1;
        }
        let is_in = |second: i64, window: &Window<'_>| window.from_us < (second + 1) * SECOND_US && second * SECOND_US < window.to_us;
        // Returns how many seconds `wanted` selects, and how many attempts began in them.
        let count = |wanted: &dyn Fn(i64) -> bool| {
            let seconds = (first + 1..last).filter(|second| wanted(*second));
            seconds.fold((0, 0), |(time, attempts), second| (time + 1, attempts + begun.get(&second).copied().unwrap_or(0)))
        };
        let (calm, usual): (u64, u64) = count(&|second| !joined.windows.iter().any(|window| is_in(second, window)));
        for kind in UNTIL_DONE {
            let (time, attempts) = count(&|second| joined.windows.iter().any(|window| window.fault.kind == kind && is_in(second, window)));
            if time > 0 && usual > 0 {
                self.0.insert(format!("faults.{kind}.step_rate_percent"), 100 * attempts * calm / (time * usual));
            }
        }
    }

    fn figures(&mut self, joined: &Joined<'_>) {
        let is_fault = |kind: &str| joined.evidence.faults.iter().any(|fault| fault.kind == kind);
        for figure in &joined.evidence.figures {
            let of_fault = figure.name.split_once('.').is_some_and(|(kind, _)| is_fault(kind));
            let name = if of_fault { format!("faults.{}", figure.name) } else { figure.name.clone() };
            let worst = self.0.entry(name).or_insert(figure.value);
            let is_rate = ["_per_second", "_percent"].iter().any(|unit| figure.name.ends_with(unit));
            *worst = if is_rate { figure.value.min(*worst) } else { figure.value.max(*worst) };
        }
    }

    fn runs(&mut self, joined: &Joined<'_>) {
        for run in joined.runs.values() {
            self.add("runs", 1);
            if let Some(status) = standing::statuses(&run.record.events).last() {
                self.add(format!("runs.{}", status.as_str_name().trim_start_matches("RUN_STATUS_").to_lowercase()), 1);
            }
            for event in &run.record.events {
                let name = match event.r#type() {
                    EventType::StepWaiting | EventType::ScopeRetried => "timers",
                    EventType::SignalReceived => "signals",
                    EventType::ApprovalRecorded => "approvals",
                    EventType::ChildStarted => "children",
                    EventType::Repaired => "repairs",
                    _ => continue,
                };
                self.add(name, 1);
            }
            for (step, view) in &run.steps {
                self.add("steps", 1);
                self.add("compensations", u64::from(path::undoes(step).is_some() && view.of_type(EventType::StepEnded).next().is_some()));
                for attempt in &view.attempts {
                    self.add("attempts", 1);
                    let outcome = attempt.outcome();
                    if !outcome.is_empty() {
                        self.add(format!("attempts.{outcome}"), 1);
                    }
                    self.add("lease_expiries", u64::from(outcome == "abandoned"));
                    self.add("retries", u64::from(attempt.ended.is_some_and(|ended| ended.due_at.is_some())));
                    // The worker reported an outcome, but the history records the attempt as lost
                    // or timed out.
                    let late = matches!(outcome, "abandoned" | "timed_out").then(|| {
                        let execution = joined.executions(run.uid(), step).iter().find(|known| known.token == attempt.leased.token);
                        execution
                            .and_then(|execution| execution.end)
                            .is_some_and(|end| matches!(end.outcome.as_str(), "succeeded" | "failed"))
                    });
                    self.add("stale_completions_refused", u64::from(late == Some(true)));
                }
            }
        }
    }

    fn executions(&mut self, joined: &Joined<'_>) {
        for ((_, step), executions) in &joined.executed {
            for execution in executions {
                self.add("executions", 1);
                let (from, to) = (execution.begun_us(), execution.lines().map(|line| signed(line.mono_us)).max().unwrap_or(0));
                let under_fault =
                    path::undoes(step).is_some() && joined.windows.iter().any(|window| window.from_us <= to && from <= window.to_us);
                self.add("compensations_under_fault", u64::from(under_fault));
            }
        }
    }
}

/// True for a call that got no answer, or that was refused although nothing in its run forbade it.
fn has_failed(operation: &Operation) -> bool {
    match operation.refusal() {
        // These calls come from workers that break the protocol on purpose.
        Some(_) if matches!(operation.call, Call::Complete { .. }) => false,
        Some(reason) => !RUN_WENT_ON.contains(&reason),
        None => operation.answer().is_none(),
    }
}

/// The period in which a worker held an attempt.
struct Lease<'e> {
    shard: u32,
    worker: &'e str,
    from_us: i64,
    to_us: i64,
}

impl Lease<'_> {
    fn is_hit_by(&self, window: &Window<'_>) -> bool {
        let is_concerned = !window.fault.kind.starts_with("worker-") || window.fault.targets.iter().any(|target| target == self.worker);
        is_concerned && self.from_us <= window.last_us() && window.from_us < self.to_us
    }
}

fn leases<'e>(joined: &Joined<'e>) -> Vec<Lease<'e>> {
    let mut leases = Vec::new();
    for run in joined.runs.values() {
        for attempt in run.steps.values().flat_map(|view| &view.attempts) {
            leases.push(Lease {
                shard: run.shard,
                worker: attempt.leased.worker.split('/').next().unwrap_or_default(),
                from_us: joined.clock.at_us(attempt.leased),
                to_us: attempt.ended.map_or(i64::MAX, |ended| joined.clock.at_us(ended)),
            });
        }
    }
    leases
}
