//! What the faults did to the runs: how many were hit, failed or repeated a step, and the longest pause.
//!
//! These are facts, not verdicts. They come from the histories, the faults and, if there are any, the calls of clients, the probes and the ledgers.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus, StepStatus};

use crate::{
    causes::RECOVERY_US,
    joined::{Attempt, Joined, RunView, StepView, Window},
    path,
    record::{Evidence, Fault},
    standing,
    testimony::{due_ms, signed},
};

/// What the faults did to the runs. Steps are named as `workflow/step`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Impact {
    /// Number of all runs.
    pub runs: u64,
    /// Runs that were in progress during a fault. For a fault of a worker: those of which it had an attempt.
    pub hit: u64,
    /// Numbers of runs by their last status, such as `succeeded`.
    pub statuses: BTreeMap<String, u64>,
    /// The runs that failed or need attention: the id of each, and its failure.
    pub failed: Vec<(String, String)>,
    /// Ids of the runs that have not ended, and need no attention.
    pub open: Vec<String>,
    /// The runs that were cancelled or terminated: the id of each, and that status.
    pub stopped: Vec<(String, &'static str)>,
    /// The items that failed in runs that succeeded all the same: the id of the run, and the item.
    pub failed_items: Vec<(String, String)>,
    /// Runs that repeated a step.
    pub repeated: u64,
    /// The repeated steps, each with its number of runs.
    pub repeated_steps: BTreeMap<String, u64>,
    /// The compensated steps, each with its number of runs.
    pub compensated_steps: BTreeMap<String, u64>,
    /// The longest pause during a fault, or shortly after one.
    pub pause: Option<Pause>,
}

/// A time in which a step or a client had to wait for the cluster or for a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pause {
    /// Its length, without the part before the fault.
    pub us: u64,
    /// Who waited for what.
    pub what: String,
}

impl Impact {
    /// Counts what the faults did to the runs of an experiment.
    pub fn of(evidence: &Evidence) -> Self {
        Self::of_joined(&Joined::new(evidence))
    }

    pub(crate) fn of_joined(joined: &Joined<'_>) -> Self {
        let mut impact = Self::default();
        let repeated_by_runs = repeated_by_later_runs(joined);
        for run in joined.runs.values() {
            impact.add_outcome(run);
            impact.hit += u64::from(joined.windows.iter().any(|window| is_hit(joined, run, window)));
            impact.add_steps(joined, run, &repeated_by_runs);
            // Steps of a paused run wait for a person.
            if run.of_type(EventType::RunPaused).next().is_none() {
                for (step, view) in &run.steps {
                    for (period, what) in waits(joined, view) {
                        impact.add_pause(joined, period, || format!("step {step} of run {} {what}", run.record.run_id));
                    }
                }
            }
        }
        for call in &joined.evidence.operations {
            let period = (signed(call.invoked_us), signed(call.ended_us.unwrap_or(call.invoked_us)));
            impact.add_pause(joined, period, || format!("a client waited for the answer to a call ({})", call.call.kind()));
        }
        if joined.evidence.setup.own_runs.is_some() {
            for probe in &joined.evidence.probes {
                let period = (signed(probe.sent_us), signed(probe.ended_us));
                impact.add_pause(joined, period, || "a read waited for the answer of the cluster".to_owned());
            }
        }
        impact
    }

    fn add_outcome(&mut self, run: &RunView<'_>) {
        let (id, events) = (run.record.run_id.clone(), &run.record.events);
        let status = standing::statuses(events).last().copied().unwrap_or_default();
        self.runs += 1;
        *self.statuses.entry(status.as_str_name().trim_start_matches("RUN_STATUS_").to_lowercase()).or_default() += 1;
        match status {
            RunStatus::Failed | RunStatus::NeedsAttention => {
                let failed_step =
                    events.iter().rfind(|event| event.r#type() == EventType::StepEnded && event.step_status() == StepStatus::Failed);
                let place = failed_step.map(|event| format!(" in step {}", event.step)).unwrap_or_default();
                let failure = events.iter().rev().find_map(|event| event.failure.as_ref());
                self.failed.push((id, format!("{}{place}", failure.map_or("a failure", |failure| failure.r#type.as_str()))));
            }
            RunStatus::Cancelled => self.stopped.push((id, "cancelled")),
            RunStatus::Terminated => self.stopped.push((id, "terminated")),
            RunStatus::Succeeded => {
                for (item, view) in run.steps.iter().filter(|(step, _)| step.ends_with(']')) {
                    if view.of_type(EventType::StepEnded).last().is_some_and(|(_, end)| end.step_status() == StepStatus::Failed) {
                        self.failed_items.push((id.clone(), (*item).to_owned()));
                    }
                }
            }
            _ => self.open.push(id),
        }
    }

    fn add_steps<'e>(&mut self, joined: &Joined<'e>, run: &RunView<'e>, repeated_by_runs: &BTreeSet<(&str, &str)>) {
        let is_own = joined.evidence.setup.own_runs.is_some();
        let name = |step: &str| format!("{}/{}", run.record.workflow, path::in_shape(step));
        let (mut repeated, mut compensated) = (BTreeSet::new(), BTreeSet::new());
        for (&step, view) in &run.steps {
            // A worker with a mistake can begin one attempt twice, which only its ledger shows.
            let mut tokens = BTreeSet::new();
            let began_twice = joined.executions(run.uid(), step).iter().any(|one| one.begin.is_some() && !tokens.insert(one.token));
            if began_twice
                || repeated_by_runs.contains(&(run.uid(), step))
                || view.attempts.windows(2).any(|pair| may_have_acted(&pair[0], is_own))
            {
                repeated.insert(name(step));
            }
            if view.of_type(EventType::StepEnded).any(|(_, event)| event.step_status() == StepStatus::Succeeded) {
                compensated.extend(path::undoes(step).map(name));
            }
        }
        self.repeated += u64::from(!repeated.is_empty());
        repeated.into_iter().for_each(|step| *self.repeated_steps.entry(step).or_default() += 1);
        compensated.into_iter().for_each(|step| *self.compensated_steps.entry(step).or_default() += 1);
    }

    fn add_pause(&mut self, joined: &Joined<'_>, (from_us, to_us): (i64, i64), what: impl FnOnce() -> String) {
        let near = joined.windows.iter().filter(|window| window.from_us <= to_us && from_us <= window.last_us() + RECOVERY_US);
        let Some(fault_us) = near.map(|window| window.from_us).min() else { return };
        let us = u64::try_from(to_us - from_us.max(fault_us)).unwrap_or(0);
        if us > self.pause.as_ref().map_or(0, |pause| pause.us) {
            self.pause = Some(Pause { us, what: what() });
        }
    }
}

/// True if the run was in progress during the fault or, for a fault of a worker, had an attempt there.
pub(crate) fn is_hit(joined: &Joined<'_>, run: &RunView<'_>, window: &Window<'_>) -> bool {
    let during = |from: &HistoryEvent, to: Option<&HistoryEvent>| {
        joined.clock.at_us(from) <= window.last_us() && to.is_none_or(|to| window.from_us < joined.clock.at_us(to))
    };
    if window.fault.kind.starts_with("worker-") {
        let mut attempts = run.steps.values().flat_map(|view| &view.attempts);
        return attempts.any(|attempt| window.hits(&attempt.leased.worker) && during(attempt.leased, attempt.ended));
    }
    let events = &run.record.events;
    standing::statuses(events).into_iter().enumerate().any(|(position, status)| {
        use RunStatus::{Cancelled, Failed, NeedsAttention, Succeeded, Terminated};
        !matches!(status, Succeeded | Failed | Cancelled | Terminated | NeedsAttention)
            && during(&events[position], events.get(position + 1))
    })
}

/// The steps, each with the uid of its run, that an earlier run for the same work may have executed. A retry or a repair
/// of a parent starts such a run, and so does a redrive. Only for own runs: see [`may_have_acted`].
fn repeated_by_later_runs<'e>(joined: &Joined<'e>) -> BTreeSet<(&'e str, &'e str)> {
    let (mut acted, mut repeated) = (BTreeSet::new(), BTreeSet::new());
    if joined.evidence.setup.own_runs.is_none() {
        return repeated;
    }
    let mut runs: Vec<&RunView<'e>> = joined.runs.values().collect();
    runs.sort_by_key(|run| run.started().map(|started| joined.clock.at_us(started)));
    for run in runs {
        let work = work_of(joined, run);
        for (&step, view) in run.steps.iter().filter(|(_, view)| !view.attempts.is_empty()) {
            let key = (work.clone(), step);
            if acted.contains(&key) {
                repeated.insert((run.uid(), step));
            } else if view.attempts.iter().any(|attempt| may_have_acted(attempt, true)) {
                acted.insert(key);
            }
        }
    }
    repeated
}

/// Names the work of a run: the steps that started it and its ancestors, then the uid of the first known ancestor.
fn work_of<'e>(joined: &Joined<'e>, run: &RunView<'e>) -> Vec<&'e str> {
    let (mut work, mut record) = (Vec::new(), run.record);
    // The bound ends a circle of parents, which only damaged evidence has.
    for _ in 0..joined.runs.len() {
        if record.parent_uid.is_empty() {
            break;
        }
        if !record.is_redrive() {
            work.push(record.parent_step.as_str());
        }
        let Some(parent) = joined.runs.get(record.parent_uid.as_str()) else { break };
        record = parent.record;
    }
    work.push(if record.parent_uid.is_empty() { &record.run_uid } else { &record.parent_uid });
    work
}

/// The longest time of a fault in which a worker held an attempt and reported no outcome. It may have worked, or stood still.
pub(crate) fn longest_silence(joined: &Joined<'_>) -> Option<Pause> {
    let attempts = || joined.runs.values().flat_map(|run| run.steps.values()).flat_map(|view| &view.attempts);
    let mut reports: BTreeMap<&str, BTreeSet<i64>> = BTreeMap::new();
    for attempt in attempts().filter(|attempt| matches!(attempt.outcome(), "succeeded" | "failed")) {
        reports.entry(&attempt.leased.worker).or_default().extend(attempt.ended.map(|ended| joined.clock.at_us(ended)));
    }
    let mut longest: Option<Pause> = None;
    for attempt in attempts() {
        let worker = attempt.leased.worker.as_str();
        for window in joined.windows.iter().filter(|window| window.fault.kind == Fault::OWN || window.hits(joined.host_of(worker))) {
            let mut from_us = joined.clock.at_us(attempt.leased).max(window.from_us);
            // The effect of an own action can last longer than the action.
            let to_us = attempt.ended.map_or(window.last_us(), |ended| joined.clock.at_us(ended));
            if from_us > window.last_us() || from_us >= to_us {
                continue;
            }
            let between = reports.get(worker).map(|times| times.range(from_us..to_us));
            for &at_us in between.into_iter().flatten().chain([&to_us]) {
                let us = u64::try_from(at_us - from_us).unwrap_or(0);
                if us > longest.as_ref().map_or(0, |pause| pause.us) {
                    longest = Some(Pause { us, what: format!("worker {worker} held step {}", attempt.leased.step) });
                }
                from_us = at_us;
            }
        }
    }
    longest
}

/// True if a further attempt repeats what this one may have done. The workload of game days plans failures and timeouts, so
/// only lost attempts count for its runs.
fn may_have_acted(attempt: &Attempt<'_>, is_own: bool) -> bool {
    let did_nothing = attempt.ended.and_then(|ended| ended.failure.as_ref()).is_some_and(|failure| failure.nothing_done);
    match attempt.outcome() {
        "abandoned" => true,
        "suspended" | "continued" => false,
        _ => is_own && !did_nothing,
    }
}

/// The periods in which a step could have gone on, each with what it waited for.
fn waits(joined: &Joined<'_>, view: &StepView<'_>) -> Vec<((i64, i64), &'static str)> {
    let clock = joined.clock;
    let mut waits = Vec::new();
    for pair in view.events.windows(2) {
        let (event, next) = (pair[0].1, pair[1].1);
        match (event.r#type(), due_ms(event)) {
            (EventType::StepQueued, _) => waits.push(((clock.at_us(event), clock.at_us(next)), "waited for a worker")),
            (EventType::StepWaiting | EventType::AttemptEnded, Some(due_ms)) => {
                waits.push((((due_ms - clock.wall_at_zero_ms) * 1000, clock.at_us(next)), "went on later than it was due"));
            }
            _ => {}
        }
    }
    for (position, lost) in view.attempts.iter().enumerate().filter(|(_, attempt)| attempt.outcome() == "abandoned") {
        let Some(end) = view.attempts.get(position + 1).map(|next| next.leased).or(lost.ended) else { continue };
        waits.push(((clock.at_us(lost.leased), clock.at_us(end)), "had lost its worker"));
    }
    waits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Scene, event};

    #[test]
    fn runs_are_counted_by_what_the_faults_did_to_them() {
        let mut scene = Scene::new();
        let before = scene.start("before", "order");
        scene.succeed(&before);
        let (lost, failing, waiting) = (scene.start("lost", "order"), scene.start("failing", "order"), scene.start("waiting", "order"));
        scene.fault("kill", "node-1", 1_000);
        scene.abandon(&lost, "items[1].charge", 30_000);
        scene.task(&lost, "items[1].charge");
        scene.succeed(&lost);
        scene.fail(&failing, "ship", false);
        scene.task(&failing, "charge:compensate");
        scene.end(&failing, RunStatus::Failed);
        scene.push(&waiting, event(EventType::StepAwaiting).step("go"));
        let after = scene.start("after", "order");
        scene.succeed(&after);

        let impact = Impact::of(&scene.evidence());
        assert_eq!((impact.runs, impact.hit, impact.repeated), (5, 3, 1));
        assert_eq!(
            (impact.failed, impact.open),
            (vec![("failing".to_owned(), "Broken in step ship".to_owned())], vec!["waiting".to_owned()])
        );
        assert_eq!(impact.repeated_steps, [("order/items[].charge".to_owned(), 1)].into());
        assert_eq!(impact.compensated_steps, [("order/charge".to_owned(), 1)].into());
        let pause = impact.pause.unwrap();
        assert_eq!((pause.us / 1_000_000, pause.what.as_str()), (30, "step items[1].charge of run lost had lost its worker"));
    }

    #[test]
    fn a_pause_is_the_time_after_the_due_time_and_after_the_begin_of_the_fault() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.push(&run, event(EventType::StepQueued).step("early"));
        scene.push(&run, event(EventType::StepWaiting).step("nap").due_in(61_000));
        scene.pass(60_000);
        scene.fault("pause", "node-1", 5_000);
        scene.pass(2_000);
        scene.task(&run, "early");
        scene.pass(3_000);
        scene.push(&run, event(EventType::StepEnded).step("nap"));
        let pause = Impact::of(&scene.evidence()).pause.unwrap();
        assert_eq!((pause.us / 1_000_000, pause.what.as_str()), (4, "step nap of run r went on later than it was due"));
    }

    #[test]
    fn an_attempt_that_its_worker_begins_twice_is_a_repeated_step() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.task(&run, "a");
        let mut evidence = scene.evidence();
        evidence.ledger.push(evidence.ledger[0].clone());
        assert_eq!(Impact::of(&evidence).repeated, 1);
    }

    #[test]
    fn a_fault_of_a_worker_hits_only_the_runs_of_its_attempts() {
        let mut scene = Scene::new();
        let (busy, _idle) = (scene.start("busy", "w"), scene.start("idle", "w"));
        scene.lease(&busy, "a");
        scene.fault("worker-kill", "worker-1", 1_000);
        assert_eq!(Impact::of(&scene.evidence()).hit, 1);
    }

    #[test]
    fn a_run_is_not_hit_between_its_end_and_its_repair() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.end(&run, RunStatus::Failed);
        scene.pass(1_000);
        scene.fault("own", "pod", 1_000);
        scene.pass(2_000);
        scene.push(&run, event(EventType::RunReopened).phase("running"));
        assert_eq!(Impact::of(&scene.evidence()).hit, 0);
    }
}
