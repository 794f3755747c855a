//! Sorts and joins the evidence once, so that each invariant's checker stays simple.
//!
//! Runs are keyed by uid. The events of a run are grouped by step, with attempts and generations.
//! The workers' ledger lines are grouped by the same keys. Building this takes O(n log n), and
//! everything borrows from the evidence.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use quorus_proto::v1::{EventType, HistoryEvent};
use quorus_sdk::{LedgerEntry, LedgerEvent};

use super::{
    coverage::Coverage,
    path::{self, Plan},
    testimony::{self, Clock, signed},
    verdict::Testimony,
};
use crate::record::{Answer, Call, Ending, Evidence, Fault, FaultPhase, Operation, RecordedRun, Replica, StepShape};

/// Margin for scheduling delays on a machine that is under faults.
const QUANTUM_US: i64 = 250_000;

/// Suffix in the names of the nodes' built-in workers, which execute `http`, `gate` and `emit`
/// steps. They write a ledger only in a simulation.
const BUILTIN_WORKER: &str = "/builtin";

/// The kinds of faults that are over at once, and have no record of their end.
const MOMENTARY: [&str; 5] = ["restart", "reset", "half-close", "start", "resume"];

/// All evidence, sorted and joined.
pub(super) struct Joined<'e> {
    pub(super) evidence: &'e Evidence,
    pub(super) clock: Clock,
    /// Runs by uid, with the removed ones. The others are taken from the replica of their shard with the highest applied index.
    pub(super) runs: BTreeMap<&'e str, RunView<'e>>,
    /// Uids by run id; several runs can have had the same id.
    pub(super) uids: BTreeMap<&'e str, Vec<&'e str>>,
    /// Replicas by shard, in descending order of the applied index. Without group 0.
    pub(super) shards: BTreeMap<u32, Vec<&'e Replica>>,
    /// What workers executed, by run uid and step, in the order in which it began.
    pub(super) executed: BTreeMap<(&'e str, &'e str), Vec<Execution<'e>>>,
    /// Operations by the run that they name (an id or a uid), in the order of invocation.
    pub(super) operations: BTreeMap<&'e str, Vec<&'e Operation>>,
    /// The faults that took effect, each with the time for which it was in force.
    pub(super) windows: Vec<Window<'e>>,
    coverage: OnceCell<Coverage>,
}

/// A run with its events grouped by step.
pub(super) struct RunView<'e> {
    pub(super) record: &'e RecordedRun,
    pub(super) shard: u32,
    /// The shape of the run's workflow, if the evidence has one.
    pub(super) plan: Option<Rc<Plan<'e>>>,
    pub(super) steps: BTreeMap<&'e str, StepView<'e>>,
}

/// Events and attempts of a step, an item or a compensation.
#[derive(Default)]
pub(super) struct StepView<'e> {
    /// Events in the order of the history, each with the generation that it belongs to.
    pub(super) events: Vec<(u32, &'e HistoryEvent)>,
    /// Attempts in the order of their grants.
    pub(super) attempts: Vec<Attempt<'e>>,
}

/// A granted attempt: its lease event and, if it has ended, its end event.
pub(super) struct Attempt<'e> {
    pub(super) generation: u32,
    pub(super) leased: &'e HistoryEvent,
    pub(super) ended: Option<&'e HistoryEvent>,
}

/// What a worker wrote in its ledger about one attempt.
pub(super) struct Execution<'e> {
    pub(super) attempt: u32,
    pub(super) token: u64,
    pub(super) worker: &'e str,
    pub(super) begin: Option<&'e LedgerEntry>,
    pub(super) effects: Vec<&'e LedgerEntry>,
    pub(super) end: Option<&'e LedgerEntry>,
}

/// A fault and the time for which it was in force.
pub(super) struct Window<'e> {
    pub(super) fault: &'e Fault,
    pub(super) from_us: i64,
    /// `i64::MAX` if the evidence does not say that the fault was healed.
    pub(super) to_us: i64,
}

impl<'e> Joined<'e> {
    /// Sorts and joins the evidence.
    pub(super) fn new(evidence: &'e Evidence) -> Self {
        let setup = &evidence.setup;
        let slack_us = i64::try_from(setup.clock_bound_ms).unwrap_or(i64::MAX / 2000) * 1000 + QUANTUM_US;
        let clock = Clock { wall_at_zero_ms: setup.wall_at_zero_ms, slack_us };
        let mut shards: BTreeMap<u32, Vec<&Replica>> = BTreeMap::new();
        for replica in evidence.replicas.iter().filter(|replica| replica.shard > 0) {
            shards.entry(replica.shard).or_default().push(replica);
        }
        for replicas in shards.values_mut() {
            // The sort is stable: with equal indexes the first replica stays first, as in
            // `Evidence::histories`.
            replicas.sort_by_key(|replica| std::cmp::Reverse(replica.index));
        }
        let plans: BTreeMap<&str, Rc<Plan<'_>>> =
            evidence.shapes.values().map(|shape| (shape.workflow.as_str(), Rc::new(Plan::new(shape)))).collect();
        let strangers = evidence.strangers();
        let mut runs = BTreeMap::new();
        let mut uids: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let kept =
            shards.values().filter_map(|replicas| replicas.first().copied()).flat_map(|best| best.runs.iter().map(|run| (best.shard, run)));
        let removed = evidence.stored.removed.iter().map(|removed| (removed.shard, &removed.run));
        for (shard, record) in removed.chain(kept).filter(|(_, record)| !strangers.contains(record.run_uid.as_str())) {
            let view = RunView {
                record,
                shard,
                plan: plans.get(record.workflow.as_str()).filter(|_| !record.is_redrive()).cloned(),
                steps: steps_of(record),
            };
            if runs.insert(record.run_uid.as_str(), view).is_none() {
                uids.entry(&record.run_id).or_default().push(&record.run_uid);
            }
        }
        let mut operations: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
        for operation in &evidence.operations {
            operations.entry(operation.call.run()).or_default().push(operation);
        }
        for operations in operations.values_mut() {
            operations.sort_by_key(|operation| (operation.invoked_us, operation.id));
        }
        let (executed, windows) = (executions(&evidence.ledger, &strangers), windows(&evidence.faults));
        Self { evidence, clock, runs, uids, shards, executed, operations, windows, coverage: OnceCell::new() }
    }

    /// The counts of coverage, computed at the first call.
    pub(super) fn coverage(&self) -> &Coverage {
        self.coverage.get_or_init(|| Coverage::of(self))
    }

    /// What workers executed of a step, in the order in which it began.
    pub(super) fn executions(&self, uid: &'e str, step: &'e str) -> &[Execution<'e>] {
        self.executed.get(&(uid, step)).map_or(&[], Vec::as_slice)
    }

    /// What the worker of an attempt wrote about it. If it was executed twice, the first time.
    pub(super) fn execution(&self, run: &RunView<'e>, attempt: &Attempt<'e>) -> Option<&Execution<'e>> {
        self.executions(run.uid(), &attempt.leased.step).iter().find(|execution| execution.token == attempt.leased.token)
    }

    /// Operations that succeeded, with their answers.
    pub(super) fn done(&self) -> impl Iterator<Item = (&'e Operation, &'e Answer)> {
        self.evidence.operations.iter().filter_map(|operation| Some((operation, operation.answer()?)))
    }

    /// The runs that an operation may concern: the run that its answer names, else all runs with
    /// its run id.
    pub(super) fn about(&self, operation: &'e Operation) -> Vec<&RunView<'e>> {
        let named = operation.answer().map(|answer| answer.run_uid.as_str()).filter(|uid| !uid.is_empty());
        if let Some(uid) = named {
            return self.runs.get(uid).into_iter().collect();
        }
        let run = operation.call.run();
        if let Some(run) = self.runs.get(run) {
            return vec![run];
        }
        self.uids.get(run).into_iter().flatten().filter_map(|uid| self.runs.get(uid)).collect()
    }

    /// The name that faults have for a worker or, if it is a built-in one, for its node.
    pub(super) fn host_of<'w>(&self, worker: &'w str) -> &'w str
    where
        'e: 'w,
    {
        let name = worker.split_once('/').map_or(worker, |(name, _)| name);
        let node = name.strip_prefix("node-").and_then(|id| id.parse::<u64>().ok());
        node.and_then(|id| self.evidence.setup.hosts.get(&id)).map_or(name, String::as_str)
    }

    /// True if a fault hit the worker itself, and not only nodes, between the two times.
    pub(super) fn worker_was_hit(&self, worker: &str, from_us: i64, to_us: i64) -> bool {
        self.windows.iter().any(|window| window.hits(self.host_of(worker)) && window.overlaps(from_us, to_us))
    }

    /// True if the worker misbehaves on purpose, or was frozen around this execution. One that is only cut off must stop by
    /// its own clock.
    pub(super) fn cannot_stop(&self, work: &Execution<'_>) -> bool {
        let mut pauses = self.windows.iter().filter(|window| window.fault.kind == "worker-pause" && window.hits(work.worker));
        work.worker.contains(crate::record::MISBEHAVING_PREFIX)
            || pauses.any(|pause| pause.overlaps(work.begun_us() - self.clock.slack_us, work.last_deed_us()))
    }

    /// Up to eight faults that were in force between the two times, with their begin and their end.
    pub(super) fn faults_between(&self, from_us: i64, to_us: i64) -> Vec<Testimony> {
        let within = self.windows.iter().filter(|window| window.overlaps(from_us, to_us));
        let ids: BTreeSet<u64> = within.take(8).map(|window| window.fault.id).collect();
        let lines = self.evidence.faults.iter().filter(|fault| ids.contains(&fault.id));
        lines.map(testimony::fault).collect()
    }

    /// The lease duration that the cluster was configured with.
    pub(super) fn lease_us(&self) -> i64 {
        i64::try_from(self.evidence.setup.lease_ms).unwrap_or(i64::MAX / 2000) * 1000
    }

    /// How long a lease lives after a renewal: a third longer than the setting.
    pub(super) fn granted_lease_us(&self) -> i64 {
        self.lease_us() / 3 * 4
    }
}

impl Window<'_> {
    /// When the fault ended. One without an end is a single event, such as a restart.
    pub(super) fn last_us(&self) -> i64 {
        if self.to_us == i64::MAX { self.from_us } else { self.to_us }
    }

    /// True if the fault was in force at some time between the two.
    pub(super) fn overlaps(&self, from_us: i64, to_us: i64) -> bool {
        self.from_us <= to_us && from_us <= self.to_us
    }

    /// True if the fault hits this node or worker. A fault of `worker-1` also hits `worker-1-late`, which shares its process.
    pub(super) fn hits(&self, name: &str) -> bool {
        self.fault
            .targets
            .iter()
            .filter_map(|target| name.strip_prefix(target.as_str()))
            .any(|rest| rest.is_empty() || rest.starts_with(['/', '-']))
    }
}

impl<'e> RunView<'e> {
    pub(super) fn uid(&self) -> &'e str {
        &self.record.run_uid
    }

    /// Id and uid, as counterexamples name the run.
    pub(super) fn name(&self) -> String {
        format!("{} ({})", self.record.run_id, self.record.run_uid)
    }

    /// Events of one type, in the order of the history.
    pub(super) fn of_type(&self, kind: EventType) -> impl Iterator<Item = &'e HistoryEvent> {
        self.record.events.iter().filter(move |event| event.r#type() == kind)
    }

    /// The start event; None if the history does not begin with it.
    pub(super) fn started(&self) -> Option<&'e HistoryEvent> {
        self.record.events.first().filter(|event| event.r#type() == EventType::RunStarted)
    }

    /// The step of the workflow's shape that a path belongs to.
    pub(super) fn planned(&self, path: &str) -> Option<&'e StepShape> {
        self.plan.as_ref()?.step(path)
    }

    /// The scope that contains a step, an item or a container; empty for the run itself.
    pub(super) fn scope(&self, path: &str) -> String {
        path::scope(self.plan.as_deref(), path)
    }
}

impl<'e> StepView<'e> {
    /// Events of one type, each with its generation.
    pub(super) fn of_type(&self, kind: EventType) -> impl Iterator<Item = (u32, &'e HistoryEvent)> {
        self.events.iter().copied().filter(move |(_, event)| event.r#type() == kind)
    }

    /// The last event that asked an attempt to stop. A timeout can follow the request of a cancellation.
    pub(super) fn request_to_stop(&self, attempt: &Attempt<'_>) -> Option<&'e HistoryEvent> {
        let live = attempt.leased.sequence..attempt.ended.map_or(u64::MAX, |ended| ended.sequence);
        self.of_type(EventType::StepCancelRequested).map(|(_, event)| event).filter(|event| live.contains(&event.sequence)).last()
    }
}

impl Attempt<'_> {
    /// True if a node's built-in worker executed the attempt.
    pub(super) fn is_builtin(&self) -> bool {
        self.leased.worker.ends_with(BUILTIN_WORKER)
    }

    /// The recorded outcome, such as `succeeded`; empty while the attempt has not ended.
    pub(super) fn outcome(&self) -> &str {
        self.ended.map_or("", |ended| ended.outcome.as_str())
    }
}

impl<'e> Execution<'e> {
    /// All ledger lines of the execution: begin, effects, end.
    pub(super) fn lines(&self) -> impl Iterator<Item = &'e LedgerEntry> {
        self.begin.into_iter().chain(self.effects.iter().copied()).chain(self.end)
    }

    pub(super) fn testimony(&self) -> impl Iterator<Item = Testimony> {
        self.lines().map(testimony::ledger)
    }

    /// The outcome that the worker wrote; empty if it wrote none.
    pub(super) fn outcome(&self) -> &'e str {
        self.end.map_or("", |end| &end.outcome)
    }

    /// Time of the first ledger line.
    pub(super) fn begun_us(&self) -> i64 {
        self.lines().map(|line| signed(line.mono_us)).min().unwrap_or(0)
    }

    /// Time of the last ledger line that shows work. An end which only says that the lease was lost
    /// does not count.
    pub(super) fn last_deed_us(&self) -> i64 {
        let deed = |line: &&LedgerEntry| line.event != LedgerEvent::End || matches!(line.outcome.as_str(), "succeeded" | "failed");
        self.lines().filter(deed).map(|line| signed(line.mono_us)).max().unwrap_or(0)
    }
}

impl Operation {
    /// The answer, if the operation succeeded.
    pub(super) fn answer(&self) -> Option<&Answer> {
        match &self.ending {
            Some(Ending::Ok(answer)) => Some(answer),
            _ => None,
        }
    }

    /// The reason, if the operation was definitely refused.
    pub(super) fn refusal(&self) -> Option<&str> {
        match &self.ending {
            Some(Ending::Fail { reason }) => Some(reason),
            _ => None,
        }
    }

    /// True unless the operation was definitely refused.
    pub(super) fn may_have_been_done(&self) -> bool {
        self.refusal().is_none()
    }

    /// When the client got its answer; `i64::MAX` if it got none.
    pub(super) fn acked_us(&self) -> i64 {
        signed(self.ended_us.unwrap_or(u64::MAX))
    }
}

/// Groups the events of a run by step, and builds the attempts of each step.
fn steps_of(record: &RecordedRun) -> BTreeMap<&str, StepView<'_>> {
    let mut steps: BTreeMap<&str, StepView<'_>> = BTreeMap::new();
    let mut generations: BTreeMap<&str, u32> = BTreeMap::new();
    for event in record.events.iter().filter(|event| !event.step.is_empty()) {
        let generation = generations.entry(event.step.as_str()).or_default();
        // Retrying or reopening a container begins a new generation, as reopening a step does.
        if matches!(event.r#type(), EventType::StepReopened | EventType::ScopeReopened | EventType::ScopeRetried) {
            *generation += 1;
        }
        let view = steps.entry(event.step.as_str()).or_default();
        view.events.push((*generation, event));
        match event.r#type() {
            EventType::StepLeased => view.attempts.push(Attempt { generation: *generation, leased: event, ended: None }),
            EventType::AttemptEnded => {
                let open = |attempt: &&mut Attempt<'_>| attempt.leased.attempt == event.attempt && attempt.ended.is_none();
                if let Some(attempt) = view.attempts.iter_mut().rev().find(open) {
                    attempt.ended = Some(event);
                }
            }
            _ => {}
        }
    }
    steps
}

/// Groups the ledger lines into executions. A second `begin` of the same attempt makes a second
/// execution.
fn executions<'e>(ledger: &'e [LedgerEntry], strangers: &BTreeSet<&str>) -> BTreeMap<(&'e str, &'e str), Vec<Execution<'e>>> {
    let mut lines: Vec<&LedgerEntry> = ledger.iter().filter(|line| !strangers.contains(line.run_uid.as_str())).collect();
    lines.sort_by_key(|line| line.mono_us);
    let mut executed: BTreeMap<(&str, &str), Vec<Execution<'_>>> = BTreeMap::new();
    for line in lines {
        let of_step = executed.entry((&line.run_uid, &line.step)).or_default();
        let same =
            |known: &&mut Execution<'_>| known.attempt == line.attempt && known.token == line.token && is_by(&line.worker, known.worker);
        let known = of_step.iter_mut().rev().find(same).filter(|known| match line.event {
            LedgerEvent::Begin => false,
            LedgerEvent::Effect => true,
            LedgerEvent::End => known.end.is_none(),
        });
        let execution = match known {
            Some(known) => known,
            None => {
                let (attempt, token, worker) = (line.attempt, line.token, line.worker.as_str());
                of_step.push(Execution { attempt, token, worker, begin: None, effects: Vec::new(), end: None });
                let Some(new) = of_step.last_mut() else { continue };
                new
            }
        };
        match line.event {
            LedgerEvent::Begin => execution.begin = Some(line),
            LedgerEvent::Effect => execution.effects.push(line),
            LedgerEvent::End => execution.end = Some(line),
        }
    }
    executed
}

/// True if `worker` wrote the line. Lines that the task itself writes have the worker's name
/// without its incarnation.
fn is_by(line: &str, worker: &str) -> bool {
    line == worker || worker.split_once('/').is_some_and(|(name, _)| name == line)
}

/// Pairs each fault that took effect with the time at which it was healed.
fn windows(faults: &[Fault]) -> Vec<Window<'_>> {
    let ends: BTreeMap<u64, i64> =
        faults.iter().filter(|fault| fault.phase == FaultPhase::Healed).map(|fault| (fault.id, signed(fault.at_us))).collect();
    let begun = faults.iter().filter(|fault| matches!(fault.phase, FaultPhase::Installed | FaultPhase::Indeterminate));
    let end = |fault: &Fault| if MOMENTARY.contains(&fault.kind.as_str()) { signed(fault.at_us) } else { i64::MAX };
    begun
        .map(|fault| Window { fault, from_us: signed(fault.at_us), to_us: ends.get(&fault.id).copied().unwrap_or_else(|| end(fault)) })
        .collect()
}

/// A start operation with the fields of its call.
pub(super) struct Start<'e> {
    pub(super) operation: &'e Operation,
    pub(super) run_id: &'e str,
    pub(super) request_id: &'e str,
    pub(super) workflow: &'e str,
    pub(super) input_sha256: &'e str,
}

impl<'e> Joined<'e> {
    /// All start operations.
    pub(super) fn starts(&self) -> impl Iterator<Item = Start<'e>> {
        self.evidence.operations.iter().filter_map(|operation| match &operation.call {
            Call::Start { run_id, request_id, workflow, input_sha256, .. } => {
                Some(Start { operation, run_id, request_id, workflow, input_sha256 })
            }
            _ => None,
        })
    }
}
