//! Checks what must hold after every decision, and for the whole history of a run.

use std::collections::{BTreeMap, BTreeSet};

use super::world::{Replica, World};
use crate::{Command, EventKind, Owed, Phase, PlannedKind, Run, RunStatus, StepId, StepState, StepStatus, Token, fold};

pub(super) fn check(world: &World) {
    let run = &world.run;
    assert_eq!(run.head(), &world.replica.head, "fold and the working state agree");
    assert_eq!(run.steps(), &world.replica.steps, "fold and the working state agree");
    assert_eq!(run.signals(), &world.replica.signals, "fold and the working state agree");
    assert_eq!(run.head().seq, world.events.len() as u64);

    let loaded = Run::load(run.info().clone(), run.head().clone(), run.steps().clone(), run.signals().clone(), run.plan().clone());
    assert!(
        loaded.derived() == run.derived(),
        "what follows from the state can be rebuilt:\n{:#?}\n{:#?}",
        loaded.derived(),
        run.derived()
    );

    let ended = run.steps().iter().filter(|(id, state)| id.is_plain() && state.status.is_final()).count();
    assert_eq!(run.head().steps_ended as usize, ended);
    let unread = run.signals().values().filter(|signal| signal.consumed_by.is_none()).count();
    assert_eq!(run.head().signals_unread as usize, unread);
    let bound = run.steps().values().filter(|state| state.no_return).count();
    assert_eq!(run.head().no_return as usize, bound);
    assert_eq!(run.head().blocked as usize, run.steps().values().filter(|state| state.is_blocked()).count());
    for (id, state) in run.steps() {
        entry(run, id, state);
    }
    wakers(run);
    if run.has_backlog() {
        let (advanced, _) = world.decide(&Command::Advance, &mut world.pool.clone()).unwrap();
        assert!(!advanced.events.is_empty(), "a backlog can be started: {:?}", run.head().status);
    }
}

fn entry(run: &Run, id: &StepId, state: &StepState) {
    assert_eq!(state.lease.is_some(), state.status == StepStatus::Leased, "{id}: {state:?}");
    let has_timeout = state.suspension().is_some_and(|wait| wait.time.is_some());
    let sleeps = has_timeout || matches!(state.status, StepStatus::Waiting | StepStatus::BackingOff);
    assert_eq!(state.due.is_some(), sleeps, "{id}: {state:?}");
    assert!(state.suspension().is_none() || matches!(state.status, StepStatus::Waiting | StepStatus::Awaiting | StepStatus::Running));
    assert!(state.failures <= state.attempt && state.checkpoint_attempt <= state.attempt, "{id}: {state:?}");
    assert!(run.planned(id).is_some(), "{id} is in the plan");
    if state.status.is_final() {
        assert_eq!(state.timers().count(), 0, "{id}: {state:?}");
        assert!(state.ended_at.is_some(), "{id}: {state:?}");
        let is_cancelled = |child: &crate::FunctionChild| child.open_run().is_some_and(|run| run.cancel.is_some());
        assert!(state.function_children().iter().all(is_cancelled), "{id} has left a child run: {state:?}");
        if state.end_seq == 0 {
            // A repair may need the items, or the first carried value, again.
            let has_items = matches!(run.planned(id).unwrap().kind, PlannedKind::ForEach(_) | PlannedKind::Repeat(_));
            assert!((has_items || state.input.is_none()) && state.checkpoint.is_none(), "{id}: {state:?}");
        }
    }
}

/// Checks that nothing is orphaned: an active run waits for something, and each open step has
/// something that will wake it.
fn wakers(run: &Run) {
    let status = run.head().status;
    if status.is_final() {
        assert_eq!(run.open_steps().count(), 0, "an ended run has nothing open");
        assert_eq!(run.head().timers().count(), 0);
        return;
    }
    match status {
        RunStatus::Queued => assert!(run.head().owes().any(|owed| owed == Owed::AcquireSlot)),
        // The run waits for people.
        RunStatus::NeedsAttention => assert!(run.head().attention.is_some()),
        _ => assert!(run.open_steps().count() > 0, "a run that goes on waits for something: {:?}\n{:#?}", run.head(), run.derived()),
    }
    for (id, state) in run.open_steps() {
        match state.status {
            StepStatus::Queued => assert!(state.schedule_deadline.is_some(), "{id}"),
            StepStatus::Leased => {
                let lease = state.lease.as_ref().unwrap();
                assert!(lease.attempt_deadline.is_some() && lease.duration.0 > 0, "{id}");
            }
            StepStatus::Waiting | StepStatus::BackingOff => assert!(state.due.is_some(), "{id}"),
            StepStatus::Awaiting => {
                let receives = state.suspension().is_some_and(|wait| !wait.signals.is_empty());
                assert!(
                    receives
                        || state.function_children().iter().any(|child| child.ended().is_none())
                        || state.restores > 0
                        || matches!(run.planned(id).unwrap().kind, PlannedKind::Signal(_) | PlannedKind::Approval(_)),
                    "{id}"
                );
            }
            StepStatus::Running if state.child.is_some() => {
                let child = state.child.as_ref().unwrap();
                assert!(child.ended.is_none() && (child.started || state.owes().is_some()), "{id}: {child:?}");
            }
            // For a container, an entry inside of it or its compensation must be open.
            StepStatus::Running => {
                let inside = run.open_steps().any(|(other, _)| is_inside(run, other, id) || other.undoes().as_ref() == Some(id));
                assert!(
                    inside || run.has_backlog() || status == RunStatus::NeedsAttention,
                    "{id} waits for something in it: {state:?}\n{:#?}",
                    run.derived()
                );
            }
            StepStatus::Succeeded | StepStatus::Failed | StepStatus::Cancelled | StepStatus::Skipped => {
                assert!(state.scope.is_some(), "{id} is being undone");
            }
            StepStatus::Pending => panic!("{id} is not open"),
        }
    }
}

/// True if an entry is the container or item itself, or is anywhere inside of it.
fn is_inside(run: &Run, id: &StepId, container: &StepId) -> bool {
    let around = std::iter::successors(Some(id.clone()), |id| crate::run::Instance::of(run.plan(), id).and_then(|instance| instance.scope));
    around.into_iter().any(|id| id == *container)
}

/// All direct and indirect dependencies of a step, and those of the containers around it.
fn upstream(run: &Run, id: &StepId) -> BTreeSet<StepId> {
    let plan = run.plan();
    let mut found = BTreeSet::new();
    let mut next = crate::run::Instance::of(plan, id);
    while let Some(instance) = next {
        // Items have no dependencies and no dependents.
        let mut needs: Vec<_> = if instance.item.is_none() { instance.step.needs.iter().collect() } else { Vec::new() };
        while let Some(need) = needs.pop().map(|need| &plan.steps[need.index]) {
            if found.insert(crate::run::in_scope(&instance.scope, need)) {
                needs.extend(&need.needs);
            }
        }
        next = instance.scope.as_ref().and_then(|scope| crate::run::Instance::of(plan, scope));
    }
    found
}

/// Checks the order of events, that each step ends once, and that tokens rise. This is done once,
/// for the complete history.
pub(super) fn history(world: &World) {
    let mut ended: BTreeMap<StepId, u64> = BTreeMap::new();
    let mut begun: BTreeSet<StepId> = BTreeSet::new();
    let mut doubted: BTreeSet<StepId> = BTreeSet::new();
    let mut last = Token(0);
    let mut run_ended = false;
    let mut undoing = Undoing::default();
    let mut spending = Spending::default();
    for (position, event) in world.events.iter().enumerate() {
        let seq = position as u64 + 1;
        undoing.follow(world, seq, event);
        spending.follow(world, event);
        match &event.kind {
            EventKind::StepReopened { step, in_doubt: true, .. } => {
                ended.remove(step);
                begun.remove(step);
                doubted.insert(step.clone());
                continue;
            }
            // The step and everything in it start a new generation.
            EventKind::StepReopened { step, .. } | EventKind::ScopeRetried { step, .. } => {
                ended.retain(|id, _| !is_inside(&world.run, id, step));
                begun.retain(|id| !is_inside(&world.run, id, step));
                continue;
            }
            EventKind::ScopeReopened { step, .. } => {
                ended.remove(step);
                begun.remove(step);
                continue;
            }
            _ => {}
        }
        match &event.kind {
            EventKind::RunReopened { .. } => run_ended = false,
            EventKind::Repaired { .. }
            | EventKind::RunCancelRequested { .. }
            | EventKind::RunAnnotated { .. }
            | EventKind::BudgetRaised { .. }
            | EventKind::ParentNotified
            | EventKind::SlotReleased
            | EventKind::ChildEnded { .. }
            | EventKind::NoReturnBound { .. } => {}
            EventKind::FunctionChanged { change, .. }
                if matches!(**change, crate::FunctionChange::Child { news: crate::ChildNews::Ended { .. }, .. }) => {}
            _ => assert!(!run_ended, "nothing follows the end of a run: {event:?}"),
        }
        let about_scope = matches!(
            event.kind,
            EventKind::PhaseChanged { .. }
                | EventKind::Repaired { .. }
                | EventKind::AttentionRequested { .. }
                | EventKind::ChildEnded { .. }
                | EventKind::FunctionChanged { .. }
                | EventKind::NoReturnBound { .. }
        );
        if let Some(id) = event.step().filter(|_| !about_scope) {
            assert!(!ended.contains_key(id), "nothing follows the end of step {id}: {event:?}");
            // An operator may skip a step before its dependencies have ended.
            let is_passed = matches!(&event.kind, EventKind::StepEnded { skip: Some(crate::SkipCause::Operator), .. });
            if begun.insert(id.clone()) && !is_passed && id.as_item().is_none() && id.undoes().is_none() {
                for before in upstream(&world.run, id) {
                    assert!(ended.contains_key(&before), "{id} begins before {before} has ended");
                }
            }
            if let Some(undone) = id.undoes().filter(|_| !matches!(event.kind, EventKind::StepEnded { .. })) {
                assert!(
                    ended.contains_key(&undone) || doubted.contains(&undone) || world.run.planned(&undone).unwrap().kind.is_container(),
                    "{id} undoes what has ended"
                );
            }
        }
        match &event.kind {
            EventKind::StepLeased { token, .. } => {
                assert_eq!(token.0, seq);
                assert!(*token > last, "tokens rise");
                last = *token;
            }
            EventKind::StepEnded { step, .. } => assert!(ended.insert(step.clone(), seq).is_none(), "one outcome per step"),
            EventKind::RunEnded { .. } => run_ended = true,
            EventKind::RunStarted(_) => assert_eq!(seq, 1),
            _ => {}
        }
    }
    assert_eq!(spending.total(), world.run.head().usage, "each attempt's last word counts, once");
}

/// Checks that usage is counted once. Also checks that no attempt or child run starts while the run
/// is paused, and only compensations while it is held for its budget.
#[derive(Default)]
struct Spending {
    last: BTreeMap<(StepId, u32, String), f64>,
    is_held: bool,
    is_paused: bool,
}

impl Spending {
    fn follow(&mut self, world: &World, event: &crate::Event) {
        match &event.kind {
            EventKind::UsageReported { step, attempt, usage } => {
                self.last.extend(usage.iter().map(|(unit, amount)| ((step.clone(), *attempt, unit.clone()), *amount)));
            }
            EventKind::BudgetExceeded { used, limit, .. } => {
                assert!(used >= limit);
                self.is_held = true;
            }
            EventKind::RunPaused { .. } => self.is_paused = true,
            EventKind::RunResumed { .. } => (self.is_held, self.is_paused) = (false, false),
            EventKind::RunFailing { .. }
            | EventKind::RunCancelRequested { .. }
            | EventKind::RunReopened { .. }
            | EventKind::PhaseChanged { scope: None, .. } => self.is_held = false,
            EventKind::StepLeased { step, .. }
            | EventKind::ChildRequested { step, .. }
            | EventKind::ChildCompensationRequested { step, .. } => {
                assert!(!self.is_paused, "{step} begins although the run is paused");
                assert!(!self.is_held || !crate::goes_forward(world.run.plan(), step), "{step} begins although the budget is used up");
            }
            _ => {}
        }
    }

    fn total(&self) -> crate::Usage {
        let mut total = crate::Usage::new();
        for ((_, _, unit), amount) in &self.last {
            *total.entry(unit.clone()).or_default() += amount;
        }
        total
    }
}

/// Checks that any prefix of the events followed by the others gives the same state as all events,
/// both in memory and in a store.
pub(super) fn prefixes(world: &World) {
    for cut in 0..=world.events.len() {
        let (before, after) = world.events.split_at(cut);
        let mut replica = Replica::default();
        for event in before {
            let Ok(()) = fold(&mut replica, event);
        }
        let stored = replica.clone();
        let mut run = Run::load(world.run.info().clone(), stored.head, stored.steps, stored.signals, world.run.plan().clone());
        for event in after {
            run.apply(event);
            let Ok(()) = fold(&mut replica, event);
        }
        assert_eq!(replica, world.replica);
        assert_eq!((run.head(), run.steps(), run.signals()), (&replica.head, &replica.steps, &replica.signals));
        assert!(run.derived() == world.run.derived(), "cut at {cut}: {:#?}\n{:#?}", run.derived(), world.run.derived());
    }
}

/// Checks that compensations follow the reverse order of the recorded ends, in each scope that
/// undoes one entry at a time.
#[derive(Default)]
struct Undoing {
    /// Entries that a compensation has to undo, by scope and sequence number of their end.
    ends: BTreeMap<(Option<StepId>, u64), StepId>,
    /// True while only a part of the run is being undone, which does not follow that order.
    rewinds: bool,
}

impl Undoing {
    fn follow(&mut self, world: &World, seq: u64, event: &crate::Event) {
        let scope = |id: &StepId| crate::run::Instance::of(world.run.plan(), id).unwrap().scope;
        match &event.kind {
            EventKind::StepEnded { step, undo: true, .. } => {
                self.ends.retain(|_, ended| ended != step);
                self.ends.insert((scope(step), seq), step.clone());
            }
            EventKind::StepEnded { step, status: StepStatus::Succeeded | StepStatus::Skipped, .. } => {
                if let Some(undone) = step.undoes() {
                    self.ends.retain(|_, step| *step != undone);
                }
            }
            // The earlier work keeps its position in the order.
            EventKind::StepReopened { in_doubt: true, .. } => {}
            EventKind::StepReopened { step, .. } | EventKind::ScopeReopened { step, .. } => self.forget(world, step),
            EventKind::ScopeRetried { step, .. } => self.forget(world, step),
            EventKind::PhaseChanged { scope: Some(step), phase: Phase::Compensated, .. } => self.ends.retain(|_, ended| ended != step),
            EventKind::PhaseChanged { scope: Some(step), phase: Phase::Compensating, .. } => self.begin(&scope(step), step, world),
            EventKind::StepQueued { step, input, .. } if input.is_some() || step.undoes().is_some() => {
                if let Some(undone) = step.undoes() {
                    self.begin(&scope(&undone), &undone, world);
                }
            }
            EventKind::RunReopened { phase, .. } => self.rewinds = *phase == Phase::Rewinding,
            EventKind::PhaseChanged { scope: None, phase, .. } => self.rewinds = *phase == Phase::Rewinding,
            _ => {}
        }
    }

    fn begin(&self, scope: &Option<StepId>, step: &StepId, world: &World) {
        let side_by_side = scope.as_ref().and_then(|scope| world.run.planned(scope)).is_some_and(|container| match &container.kind {
            PlannedKind::ForEach(items) => items.compensate_parallel > 1,
            // The losers of a race are undone while its winner stays.
            PlannedKind::Group(group) => group.race,
            _ => false,
        });
        // A scope that undoes its own work has no recorded end yet.
        let Some(((_, end), _)) = self.ends.iter().find(|((of, _), ended)| of == scope && *ended == step) else { return };
        if !side_by_side && !self.rewinds {
            let later: Vec<_> = self.ends.iter().filter(|((of, later), _)| of == scope && later > end).collect();
            assert!(later.is_empty(), "{step} is undone before what ended later: {later:?}");
        }
    }

    /// Removes a step and everything in it, because a new generation starts.
    fn forget(&mut self, world: &World, step: &StepId) {
        self.ends.retain(|_, ended| !is_inside(&world.run, ended, step));
    }
}
