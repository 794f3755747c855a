//! Benchmarks of the engine as a pure library: planning, deciding, applying events and encoding
//! them, without storage, replication and network.

#![allow(missing_docs, reason = "the macros of criterion make an undocumented function")]

use std::{hint::black_box, sync::Arc};

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use quorus_engine::{
    ApprovalsBehind, AttemptRef, Command, Context, Credits, Decision, Definition, Event, Kind, Millis, Outcome, Plan, Run, RunInfo,
    RunStatus, StepDefinition, StepStatus, TaskDefinition, Timestamp, WorkerId, apply, decide, plan,
};
use quorus_node_state::codec::{decode_event, encode_event};

const STEPS: usize = 10;

/// Credits of a worker that always has room, so that one decision both schedules a step and leases
/// it.
struct Room(WorkerId);

impl Credits for Room {
    fn take(
        &mut self,
        _: &str,
        _: Option<&quorus_engine::Route>,
        _: &quorus_engine::PlannedStep,
        _: &quorus_engine::PlannedTask,
        _: &quorus_engine::RunInfo,
    ) -> Option<WorkerId> {
        Some(self.0.clone())
    }
}

fn chain() -> Definition {
    let step = |index: usize| StepDefinition {
        id: format!("s{index}"),
        needs: index.checked_sub(1).map(|before| format!("s{before}").into()).into_iter().collect(),
        kind: Some(Kind::Task(TaskDefinition { task_type: "bench".to_owned(), queue: "bench".to_owned(), ..TaskDefinition::default() })),
        ..StepDefinition::default()
    };
    Definition { name: "chain".to_owned(), steps: (0..STEPS).map(step).collect(), ..Definition::default() }
}

/// Lets the engine decide on a command for a run. None if the engine refuses the command.
fn next(run: &Run, command: &Command) -> Option<Decision> {
    let mut room = Room(WorkerId { name: "w".to_owned(), incarnation: "w-1".to_owned() });
    let mut context = Context {
        now: Timestamp(1),
        seed: 0,
        lease: Millis(30_000),
        cancel_grace: Millis(1),
        run_bytes_max: usize::MAX,
        allow_unverified: false,
        parks: false,
        used_by_all: 0.0,
        behind: &ApprovalsBehind::new(),
        era: 0,
        restores: 0,
        last_lines: &|_, _| None,
        refuses_child: &|_, _| None,
        is_cost: &|_| false,
        policies: &quorus_engine::NoPolicies,
        credits: &mut room,
    };
    decide(run, command, &mut context).ok()
}

/// A run after some of its steps, the next command for it, and all of its events so far.
struct Progress {
    run: Run,
    command: Command,
    events: Vec<Event>,
}

/// Executes a run until `steps` of its steps have ended. None if the engine refuses a command.
fn follow(plan: &Arc<Plan>, steps: usize) -> Option<Progress> {
    let info = RunInfo::default();
    let mut run = Run::new(info.clone(), plan.clone());
    let (mut command, mut events) = (Command::Start(Box::new(info)), Vec::new());
    for _ in 0..=steps {
        let decision = next(&run, &command)?;
        apply(&mut run, &decision.events);
        events.extend(decision.events);
        let leased = run.open_steps().find(|(_, state)| state.status == StepStatus::Leased);
        if let Some((step, state)) = leased {
            let attempt = AttemptRef { step: step.clone(), attempt: 1, token: state.lease.as_ref()?.token };
            command = Command::Complete { attempt, outcome: Outcome::Succeeded(None) };
        }
    }
    Some(Progress { run, command, events })
}

fn engine(criterion: &mut Criterion) {
    let definition = chain();
    let mut group = criterion.benchmark_group("chain of 10");
    group.bench_function("plan", |bencher| bencher.iter(|| plan(black_box(&definition))));
    // All benchmarks below use this plan.
    let plan = Arc::new(plan(&definition).expect("a chain is a plan"));
    let half = follow(&plan, STEPS / 2).expect("a chain goes on");
    group.bench_function("decide: a step ends, the next one is leased", |bencher| {
        bencher.iter(|| next(black_box(&half.run), black_box(&half.command)));
    });
    let whole = follow(&plan, STEPS).expect("a chain ends");
    assert_eq!(whole.run.head().status, RunStatus::Succeeded);
    group.throughput(Throughput::Elements(STEPS as u64));
    group.bench_function("fold: the whole history", |bencher| {
        bencher.iter(|| {
            let mut run = Run::new(RunInfo::default(), plan.clone());
            apply(&mut run, black_box(&whole.events));
            run
        });
    });
    group.bench_function("codec: events to bytes", |bencher| {
        bencher.iter(|| black_box(&whole.events).iter().map(encode_event).map(|bytes| bytes.len()).sum::<usize>());
    });
    let encoded: Vec<_> = whole.events.iter().map(encode_event).collect();
    group.bench_function("codec: bytes to events", |bencher| {
        bencher.iter(|| black_box(&encoded).iter().cloned().map(decode_event).filter(Result::is_ok).count());
    });
    group.finish();
}

criterion_group!(benches, engine);
criterion_main!(benches);
