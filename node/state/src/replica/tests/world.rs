//! A model of a leader: decides random commands with the engine, and keeps the records that it
//! would propose together with the expected answers.

mod language;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use proptest::prelude::*;
use quorus_engine::{
    ApprovalsBehind, AttemptRef, BudgetPer, Command, Context, Credits, Definition, Event, EventKind, Failure, Kind, Millis, Outcome,
    Payload, Plan, Principal, RetryDefinition, Run, RunInfo, RunUid, StepDefinition, StepId, StepStatus, TaskDefinition, Timestamp, Wait,
    WorkerId, decide, plan,
};
use quorus_proto::log;
use quorus_raft::Entry;
use serde_json::json;

use super::shard::entry;
use crate::{
    codec::{encode_event, encode_event_of},
    limits::{LimitRef, Meter, MeterOwner},
    replica::{BatchAnswer, RecordAnswer},
};

pub(super) const NAMESPACE: &str = "ns";

/// One random choice of the property test. Its meaning depends on the current state of the world.
#[derive(Clone, Debug)]
pub(super) struct Op {
    kind: u8,
    pick: u16,
    variant: u8,
    millis: i64,
}

pub(super) fn ops(count: usize) -> impl Strategy<Value = Vec<Op>> {
    let op = (0u8..67, any::<u16>(), any::<u8>(), 0i64..4_000);
    proptest::collection::vec(op.prop_map(|(kind, pick, variant, millis)| Op { kind, pick, variant, millis }), 1..count)
}

pub(super) struct World {
    now: Timestamp,
    term: u64,
    plans: Vec<Arc<Plan>>,
    pub(super) runs: BTreeMap<RunUid, Run>,
    /// The newest run of each run id.
    pub(super) ids: BTreeMap<String, RunUid>,
    /// Runs that were removed.
    pub(super) purged: Vec<RunUid>,
    pending: log::Record,
    pending_answers: Vec<BatchAnswer>,
    sent: Vec<log::RunBatch>,
    pub(super) entries: Vec<Entry>,
    pub(super) answers: Vec<RecordAnswer>,
}

/// Offers a worker's credit for some leases and none for others.
struct SomeCredits(u8);

impl Credits for SomeCredits {
    fn take(
        &mut self,
        _: &str,
        _: Option<&quorus_engine::Route>,
        _: &quorus_engine::PlannedStep,
        _: &quorus_engine::PlannedTask,
        _: &quorus_engine::RunInfo,
    ) -> Option<WorkerId> {
        self.0 = self.0.rotate_left(1);
        (self.0 & 1 == 1).then(worker)
    }
}

/// Finds a violation that denies nothing, if it is true.
struct SomeViolations(bool);

impl quorus_engine::Judge for SomeViolations {
    fn judge(&self, _subject: &quorus_engine::PolicySubject<'_>, _now: Timestamp) -> quorus_engine::Verdicts {
        quorus_engine::Verdicts { violations: self.0.then(Default::default).into_iter().collect(), ..Default::default() }
    }
}

impl World {
    /// Builds the world that a sequence of choices leads to.
    pub(super) fn of(ops: &[Op]) -> Self {
        let mut world = Self {
            now: Timestamp(1_700_000_000_000),
            term: 0,
            plans: definitions()
                .into_iter()
                .map(|definition| Arc::new(plan(&searched(definition)).unwrap()))
                .chain(language::plans())
                .collect(),
            runs: BTreeMap::new(),
            ids: BTreeMap::new(),
            purged: Vec::new(),
            pending: log::Record::default(),
            pending_answers: Vec::new(),
            sent: Vec::new(),
            entries: Vec::new(),
            answers: Vec::new(),
        };
        world.open_epoch();
        for op in ops {
            world.choose(op);
            if op.variant.is_multiple_of(3) {
                world.flush();
            }
        }
        world.flush();
        world
    }

    fn choose(&mut self, op: &Op) {
        self.now = Timestamp(self.now.0 + op.millis);
        match op.kind {
            0..=3 => self.start(op),
            4..=6 => self.on_step(op, StepStatus::Queued, |step, _, _| Command::Lease { step, worker: worker() }),
            7..=11 => self.on_step(op, StepStatus::Leased, |_, attempt, variant| Command::Complete { attempt, outcome: outcome(variant) }),
            12 => self.on_step(op, StepStatus::Leased, |_, attempt, _| Command::Checkpoint { attempt, checkpoint: payload(3) }),
            13 => self.on_step(op, StepStatus::Leased, |_, attempt, _| Command::Abandon { attempt, reason: "lost".into() }),
            14 => self.on_step(op, StepStatus::Leased, |_, attempt, _| Command::AttemptTimeout { attempt }),
            15..=18 => self.fire_timer(op),
            19 => self.on_run(
                op,
                Command::Cancel { principal: Principal::default(), reason: "enough".into(), compensate: !op.variant.is_multiple_of(3) },
            ),
            20 if op.variant.is_multiple_of(2) => {
                self.on_run(op, Command::Terminate { principal: Principal::default(), reason: "now".into() })
            }
            21 => self.resend(op),
            22 => {
                self.flush();
                self.open_epoch();
            }
            23 if op.variant.is_multiple_of(4) => self.now = Timestamp(self.now.0 + 8 * 24 * 3600 * 1000),
            23 => self.index(op),
            64.. => self.purge(op),
            _ => self.live(op),
        }
    }

    fn start(&mut self, op: &Op) {
        let run_id = format!("run-{}", op.pick % 4);
        let held_by = self.ids.get(&run_id).copied();
        if held_by.is_some_and(|uid| !self.runs[&uid].head().status.is_final()) {
            return;
        }
        // The workflow with many steps is rare, since it costs as much as all others together.
        let kind = if op.variant == 255 { 3 } else { [0, 1, 2, 4, 5, 6][usize::from(op.variant) % 6] };
        let plan = self.plans[kind].clone();
        // Mix the bits, so that the order of uids differs from the order of starts.
        let uid = RunUid(
            ((self.runs.len() + self.purged.len()) as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_0c83_u128) & (u128::MAX >> 8),
        );
        let info = RunInfo {
            namespace: NAMESPACE.into(),
            run_id: run_id.clone(),
            uid,
            workflow: format!("workflow-{kind}"),
            version: 1,
            digest: [kind as u8; 32],
            input: if op.variant.is_multiple_of(2) { payload(op.variant.into()) } else { Payload::default() },
            request_id: if op.pick.is_multiple_of(3) { String::new() } else { format!("req-{}", op.pick % 5) },
            steps_total: plan.steps.len() as u32,
            deadline: Some(self.now.plus(Millis(60_000))),
            expected_by: op.pick.is_multiple_of(3).then(|| self.now.plus(Millis(3_000))),
            timers_have_namespace: self.entries.len().is_multiple_of(2),
            ..RunInfo::default()
        };
        let info = language::with_language(info, op);
        self.pending.definitions.push(log::StoredDefinition {
            digest: Bytes::copy_from_slice(&info.digest),
            workflow: Bytes::copy_from_slice(format!("definition {kind}").as_bytes()),
            shard_offset: 0,
        });
        self.runs.insert(uid, Run::new(info.clone(), plan));
        self.ids.insert(run_id, uid);
        self.command(uid, Command::Start(Box::new(info)), op, held_by);
    }

    fn on_step(&mut self, op: &Op, status: StepStatus, command: impl Fn(StepId, AttemptRef, u8) -> Command) {
        let steps: Vec<(RunUid, StepId, AttemptRef)> = self
            .runs
            .iter()
            .flat_map(|(uid, run)| run.steps().iter().map(move |(id, state)| (uid, id, state)))
            .filter(|(_, _, state)| state.status == status)
            .map(|(uid, id, state)| {
                let token = state.lease.as_ref().map(|lease| lease.token).unwrap_or_default();
                (*uid, id.clone(), AttemptRef { step: id.clone(), attempt: state.attempt, token })
            })
            .collect();
        if let Some((uid, step, attempt)) = pick(steps, op) {
            self.command(uid, command(step, attempt, op.variant), op, None);
        }
    }

    fn on_run(&mut self, op: &Op, command: Command) {
        let runs: Vec<_> = self.runs.iter().filter(|(_, run)| !run.head().status.is_final()).map(|(uid, _)| *uid).collect();
        if let Some(uid) = pick(runs, op) {
            self.command(uid, command, op, None);
        }
    }

    fn fire_timer(&mut self, op: &Op) {
        let mut timers = Vec::new();
        for (uid, run) in &self.runs {
            timers.extend(run.head().timers().map(|(kind, due)| (due, *uid, kind, None)));
            for (id, state) in run.steps() {
                timers.extend(state.timers().map(|(kind, due)| (due, *uid, kind, Some(id.clone()))));
            }
        }
        timers.sort();
        timers.truncate(3);
        if let Some((due, uid, kind, step)) = pick(timers, op) {
            self.now = self.now.max(due);
            self.command(uid, Command::FireTimer { step, kind, due }, op, None);
        }
    }

    /// Decides a command, and adds the decision to the current record.
    fn command(&mut self, uid: RunUid, command: Command, op: &Op, replaces: Option<RunUid>) {
        let Some(run) = self.runs.get_mut(&uid) else { return };
        let expected_seq = run.head().seq;
        let mut context = Context {
            now: self.now,
            seed: op.pick.into(),
            lease: Millis(30_000),
            cancel_grace: Millis(10_000),
            run_bytes_max: usize::MAX,
            allow_unverified: true,
            parks: false,
            used_by_all: 0.0,
            behind: &ApprovalsBehind::new(),
            era: 0,
            restores: 0,
            last_lines: &|_, _| None,
            refuses_child: &|_, _| None,
            is_cost: &|_| false,
            policies: &SomeViolations(op.variant.is_multiple_of(5)),
            credits: &mut SomeCredits(op.variant),
        };
        let Ok(decision) = decide(run, &command, &mut context) else { return };
        if decision.events.is_empty() {
            return;
        }
        quorus_engine::apply(run, &decision.events);
        let request_ids = if op.kind >= 24 && op.pick.is_multiple_of(2) { vec![format!("change-{}", op.pick % 7)] } else { Vec::new() };
        // As leaders do: a decision contains the name of the run only if replicas need it.
        let names_run = expected_seq == 0 || !request_ids.is_empty() || op.pick.is_multiple_of(3);
        let RunInfo { namespace, run_id, .. } = if names_run { run.info().clone() } else { RunInfo::default() };
        // A run that is older than format 5 has events of both kinds.
        let (mut values, has_values) = (Vec::new(), !op.pick.is_multiple_of(5));
        let encode = |event| if has_values { encode_event_of(event, &mut values) } else { encode_event(event) };
        let batch = log::RunBatch {
            namespace,
            run_id,
            run_uid: Bytes::copy_from_slice(&uid.to_bytes()),
            expected_seq,
            events: decision.events.iter().map(encode).collect(),
            values,
            replaces_uid: replaces.map(|uid| Bytes::copy_from_slice(&uid.to_bytes())).unwrap_or_default(),
            request_ids,
            usage: decision.events.iter().filter_map(|event| metered(op, event)).collect(),
            ..log::RunBatch::default()
        };
        self.sent.push(batch.clone());
        self.pending.batches.push(batch);
        self.pending_answers.push(BatchAnswer::Applied);
        self.replan(uid, op, &decision.events);
    }

    /// Removes a run if it has ended and its outbox is empty. Sometimes uses an outdated sequence,
    /// which the replica has to refuse.
    fn purge(&mut self, op: &Op) {
        self.flush();
        let Some(uid) = pick(self.runs.keys().copied().collect(), op) else { return };
        let run = &self.runs[&uid];
        let head = run.head();
        let owes = head.owes().next().is_some() || run.steps().values().any(|step| step.owes().is_some());
        let late = op.variant.is_multiple_of(7);
        let expected_seq = if late { head.seq - 1 } else { head.seq };
        let purge = log::PurgeRun { run_uid: Bytes::copy_from_slice(&uid.to_bytes()), expected_seq, counted_bytes: None };
        let gone = head.status.is_final() && !late && !owes;
        let answer = if gone { BatchAnswer::Applied } else { BatchAnswer::StaleSequence };
        // The same purge twice in one record: the second one finds no run.
        let purges = vec![purge.clone(), purge];
        self.push(
            &log::Record { term: self.term, purges, ..log::Record::default() },
            RecordAnswer::Batches(vec![answer, BatchAnswer::StaleSequence]),
        );
        if gone {
            self.runs.remove(&uid);
            self.ids.retain(|_, holder| *holder != uid);
            self.sent.retain(|batch| batch.run_uid.as_ref() != uid.to_bytes());
            self.purged.push(uid);
        }
    }

    /// Adds some runs to the search index, or all of them.
    fn index(&mut self, op: &Op) {
        self.flush();
        let is_last = op.pick.is_multiple_of(2);
        let uids = self.runs.keys().chain(&self.purged).step_by(if is_last { 1 } else { 2 });
        let index_runs = Some(log::IndexRuns { run_uids: uids.map(|uid| Bytes::copy_from_slice(&uid.to_bytes())).collect(), is_last });
        self.push(&log::Record { term: self.term, index_runs, ..log::Record::default() }, RecordAnswer::Batches(Vec::new()));
    }

    /// Proposes a batch again that was already applied, as a faulty leader might.
    fn resend(&mut self, op: &Op) {
        let Some(batch) = pick(self.sent.clone(), op) else { return };
        // The run id of a repeated start can be free again, if the run that had it last was
        // removed.
        let taken = batch.expected_seq == 0 && (self.ids.contains_key(&batch.run_id) || !batch.replaces_uid.is_empty());
        self.pending_answers.push(if taken { BatchAnswer::IdTaken } else { BatchAnswer::StaleSequence });
        self.pending.batches.push(batch);
    }

    fn open_epoch(&mut self) {
        // A late record of an old leader. Its content would be valid in the current term.
        let purges = vec![log::PurgeRun::default()];
        let late = log::Record { term: self.term, batches: vec![log::RunBatch::default()], purges, ..log::Record::default() };
        self.term += 2;
        let epoch = log::OpenEpoch { node_id: self.term % 3, boot_id: "boot".into(), time_ms: self.now.0 };
        self.push(
            &log::Record { term: self.term, open_epoch: Some(epoch), ..log::Record::default() },
            RecordAnswer::Epoch { opened: true },
        );
        self.push(&late, RecordAnswer::Batches(vec![BatchAnswer::StaleTerm; 2]));
    }

    fn flush(&mut self) {
        let record = log::Record { term: self.term, counts_bytes: true, ..std::mem::take(&mut self.pending) };
        let answers = std::mem::take(&mut self.pending_answers);
        if !record.batches.is_empty() {
            self.push(&record, RecordAnswer::Batches(answers));
        }
    }

    fn push(&mut self, record: &log::Record, answer: RecordAnswer) {
        // The log indexes have gaps, as changes of the membership leave them.
        let index = self.entries.len() as u64 * 2 + 1;
        self.entries.push(entry(index, record));
        self.answers.push(answer);
    }
}

/// Gives a workflow search values.
fn searched(mut definition: Definition) -> Definition {
    let first = format!("${{steps['{}'].status}}", definition.steps[0].id);
    definition.search = [("run".into(), "${run.id}".into()), ("first".into(), first)].into();
    definition
}

/// Returns what a usage report adds to a budget that runs share; `None` for other events.
fn metered(op: &Op, event: &Event) -> Option<log::MeteredUsage> {
    let EventKind::UsageReported { usage, .. } = &event.kind else { return None };
    let owner = MeterOwner::Limit(LimitRef { limit: format!("limit-{}", op.pick % 3), key: String::new() });
    let meter = Meter { until: BudgetPer::Hour.ends_after(event.time)?, owner, unit: "usd".into() };
    Some(meter.to_proto(usage.values().sum()))
}

pub(super) fn worker() -> WorkerId {
    WorkerId { name: "w".into(), incarnation: "i".into() }
}

fn pick<T>(mut candidates: Vec<T>, op: &Op) -> Option<T> {
    (!candidates.is_empty()).then(|| candidates.swap_remove(usize::from(op.pick) % candidates.len()))
}

/// Payloads are small, or sometimes larger than the cache accepts.
fn payload(size: usize) -> Payload {
    let size = if size.is_multiple_of(7) { 5000 } else { size * 4 };
    Payload::json(&json!({ "data": "x".repeat(size) }))
}

fn outcome(variant: u8) -> Outcome {
    let failure = Failure { kind: "Broken".into(), message: "it broke".into(), details: Some(payload(9)), ..Failure::default() };
    match variant % 8 {
        4 if variant.is_multiple_of(3) => Outcome::Failed(Failure { nothing_done: true, non_retryable: true, ..failure }),
        0..=3 => Outcome::Succeeded(Some(payload(variant.into()))),
        4 | 5 => Outcome::Failed(failure),
        6 if variant.is_multiple_of(3) => {
            let time = Some(quorus_engine::WaitTime::For(Millis(u64::from(variant / 128) * 1_000)));
            Outcome::Suspended(Box::new(quorus_engine::Suspension { time, ..Default::default() }))
        }
        6 => Outcome::Released(Some(payload(5))),
        7 if variant.is_multiple_of(5) => Outcome::Blocked(failure),
        7 if variant.is_multiple_of(7) => Outcome::Continued(quorus_engine::NextRound { input: Some(payload(6)), ..Default::default() }),
        _ => Outcome::Failed(Failure { non_retryable: true, ..failure }),
    }
}

fn definitions() -> Vec<Definition> {
    let chain = vec![
        StepDefinition { with: Some(json!({ "n": "1".repeat(600) })), timeout: Some(Millis(40_000)), ..task("first", &[]) },
        wait("nap", &["first"]),
        StepDefinition { kind: Some(Kind::Set(json!({ "n": 2 }))), ..step("value", &["nap"]) },
        StepDefinition { condition: Some("false".into()), ..task("never", &["first"]) },
        StepDefinition { with: Some(json!("${steps.first.output}")), ..task("last", &["value"]) },
    ];
    let mut fan = vec![task("root", &[])];
    fan.extend((0..5).map(|n| StepDefinition { schedule_timeout: Some(Millis(20_000)), ..task(&format!("leaf{n}"), &["root"]) }));
    fan.push(task("join", &["leaf0", "leaf1", "leaf2", "leaf3", "leaf4"]));
    // This workflow has more steps than the replica's cache remembers for a run.
    let wide = (0..70).map(|n| task(&format!("wide{n}"), &[])).collect();
    let naps = vec![StepDefinition { timeout: Some(Millis(5_000)), ..wait("short", &[]) }, wait("long", &["short"])];
    [("chain", chain), ("fan", fan), ("naps", naps), ("wide", wide)].map(|(name, steps)| definition(name, steps)).into()
}

fn definition(name: &str, steps: Vec<StepDefinition>) -> Definition {
    Definition {
        namespace: NAMESPACE.into(),
        name: name.into(),
        timeout: Some(Millis(60_000)),
        output: Some(json!({ "done": true })),
        steps,
        ..Definition::default()
    }
}

fn step(id: &str, needs: &[&str]) -> StepDefinition {
    StepDefinition { id: id.into(), needs: needs.iter().map(|need| (*need).into()).collect(), ..StepDefinition::default() }
}

fn task(id: &str, needs: &[&str]) -> StepDefinition {
    StepDefinition {
        kind: Some(Kind::Task(TaskDefinition { task_type: "t".into(), queue: "q".into(), ..TaskDefinition::default() })),
        retry: Some(RetryDefinition { max_attempts: 2, initial_interval: Some(Millis(1_000)), ..RetryDefinition::default() }),
        ..step(id, needs)
    }
}

fn wait(id: &str, needs: &[&str]) -> StepDefinition {
    StepDefinition { kind: Some(Kind::Wait(Wait::For(Millis(8_000)))), ..step(id, needs) }
}
