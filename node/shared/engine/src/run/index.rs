//! Derived state of a run that each decision needs: which entries are open, which steps are ready,
//! what a compensation would have to undo.
//!
//! The index can be rebuilt from the stored entries at any time. After each event only the part
//! around the event's step is updated, so the cost does not depend on the number of entries. An
//! entry is found by its scope and its position in that scope. When a scope ends, only the entries
//! that may have to be undone stay in the index.
//!
//! The same code updates the index of a run and that of a draft, which is a layer over the run's
//! index. `ready.rs` finds the steps that may start.

mod ready;

use std::ops::Bound;

use super::instance::{self, Instance, ScopeId};
use super::layered::Layered;
use super::sizes::Sizes;
use super::states::States;
use crate::{Event, EventKind, Payload, PlannedKind, SignalKey, SignalState, StepId, StepState, StepStatus};

/// Key of an entry in the index: its scope, and its position in that scope.
pub(crate) type EntryKey = (ScopeId, u32);

/// Counters of a scope whose steps or items are being executed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// Number of steps in the scope's body that have ended.
    pub(crate) ended: u32,
    /// Number of items that have an entry. Items start in order, so this is also the position of
    /// the next one.
    pub(crate) next: u32,
    /// Items that were started and have not ended. `sleeping` counts those of them that wait for
    /// their start time.
    pub(crate) open: u32,
    pub(crate) sleeping: u32,
    /// Items that succeeded, and items that ended otherwise. An item that is undoing its work after
    /// a failure already counts as failed.
    pub(crate) succeeded: u32,
    pub(crate) failed: u32,
    /// Steps of the body and items that failed, and whose failure nothing has handled.
    pub(crate) unhandled: u32,
}

/// Derived state of a run. The module comment explains how it is kept.
#[derive(Debug, Default)]
pub(crate) struct Index<'a> {
    /// Counters per scope: of the run itself, and of each container or item with the status
    /// `Running`.
    pub(crate) tallies: Layered<'a, ScopeId, Tally>,
    /// For each step with at least one finished dependency: how many are still unfinished.
    missing: Layered<'a, EntryKey, u32>,
    /// Steps and items that may start now.
    pub(crate) ready: Layered<'a, EntryKey, ()>,
    /// Entries that were started and have not ended, and ended scopes that are being undone.
    pub(crate) open: Layered<'a, EntryKey, ()>,
    /// Items that a repair reset, so that they have to start again.
    again: Layered<'a, EntryKey, ()>,
    /// Entries that a compensation would have to undo. The key is the scope and the sequence number
    /// of the entry's end, the value is the position.
    pub(crate) undo: Layered<'a, (ScopeId, u64), u32>,
    /// Steps that wait for a signal, ordered by signal name and then by plan order.
    pub(crate) awaiting: Layered<'a, (String, u32, StepId), ()>,
    /// Signals that no step has taken yet.
    pub(crate) unread: Layered<'a, SignalKey, Sizes>,
    pub(crate) signal_ids: Layered<'a, String, ()>,
    /// Steps that are past a point of no return, whatever generation their entries are from.
    pub(crate) bound: Layered<'a, StepId, ()>,
    /// What the entries hold, whatever generation they are from.
    pub(crate) sizes: Sizes,
}

/// The part of an entry's state that the index depends on. An entry from an earlier generation has
/// the default value, as if there were no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EntrySummary {
    exists: bool,
    started: bool,
    open: bool,
    sleeping: bool,
    runs_scope: bool,
    ended: Option<StepStatus>,
    /// The scope has failed, but is still undoing its work, so that its end is not recorded yet.
    failing: bool,
    is_unhandled: bool,
    undo: u64,
    /// Names of the signals that the entry waits for.
    awaits: Vec<String>,
    /// Also set for an entry from an earlier generation.
    sizes: Sizes,
}

impl EntrySummary {
    pub(crate) fn of(states: &impl States, instance: &Instance<'_>) -> Self {
        let Some(state) = states.current(instance) else {
            return Self { sizes: states.entry(&instance.id).map(Sizes::of).unwrap_or_default(), ..Self::default() };
        };
        let is_final = state.status.is_final();
        // The step was reset and will start again, but may still have earlier work to undo.
        let pends = state.status == StepStatus::Pending;
        let phase = state.scope.as_ref().map(|scope| scope.phase);
        let unwinds = is_final && phase == Some(crate::Phase::Compensating);
        Self {
            exists: true,
            sizes: Sizes::of(state),
            started: state.status != StepStatus::Pending,
            open: state.status.is_open() || unwinds,
            sleeping: state.status == StepStatus::Waiting,
            runs_scope: state.status == StepStatus::Running && state.scope.is_some(),
            ended: is_final.then_some(state.status),
            is_unhandled: state.status == StepStatus::Failed && !state.handled,
            failing: !is_final && matches!(phase, Some(crate::Phase::Compensating | crate::Phase::Compensated)),
            undo: if (is_final || pends) && state.end_seq > 0 && !states.is_undone(&instance.id, state) { state.end_seq } else { 0 },
            awaits: match &instance.step.kind {
                PlannedKind::Signal(signal) if state.status == StepStatus::Awaiting => vec![signal.name.clone()],
                _ => state.suspension().map(|wait| wait.signals.clone()).unwrap_or_default(),
            },
        }
    }
}

impl Index<'static> {
    /// Builds the index from all stored entries.
    pub(crate) fn build<'e>(
        states: &impl States,
        entries: impl Iterator<Item = (&'e StepId, &'e StepState)>,
        signals: impl Iterator<Item = (&'e SignalKey, &'e SignalState)>,
    ) -> Self {
        let mut index = Self::default();
        let mut scopes = vec![None];
        for (id, state) in entries {
            if state.no_return {
                index.bound.insert(id.clone(), ());
            }
            let Some(instance) = Instance::of(states.plan(), id) else { continue };
            let summary = EntrySummary::of(states, &instance);
            let place = (instance.scope.clone(), instance.position());
            index.place(&instance, &place, &EntrySummary::default(), &summary);
            if summary.runs_scope {
                scopes.push(Some(id.clone()));
            }
        }
        for scope in scopes {
            index.build_scope(states, &scope);
        }
        for (key, signal) in signals {
            index.signal_ids.insert(signal.id.clone(), ());

            if signal.consumed_by.is_none() {
                index.add_unread(key.clone(), signal.payload.as_ref());
            }
        }
        index
    }

    /// An empty layer over this index, for a draft.
    pub(crate) fn draft(&self) -> Index<'_> {
        Index {
            tallies: self.tallies.draft(),
            missing: self.missing.draft(),
            ready: self.ready.draft(),
            open: self.open.draft(),
            again: self.again.draft(),
            undo: self.undo.draft(),
            awaiting: self.awaiting.draft(),
            unread: self.unread.draft(),
            signal_ids: self.signal_ids.draft(),
            bound: self.bound.draft(),
            sizes: self.sizes,
        }
    }

    /// The changes of a draft, without the index below it.
    pub(crate) fn detached(draft: Index<'_>) -> Self {
        Self {
            tallies: Layered::detached(draft.tallies),
            missing: Layered::detached(draft.missing),
            ready: Layered::detached(draft.ready),
            open: Layered::detached(draft.open),
            again: Layered::detached(draft.again),
            undo: Layered::detached(draft.undo),
            awaiting: Layered::detached(draft.awaiting),
            unread: Layered::detached(draft.unread),
            signal_ids: Layered::detached(draft.signal_ids),
            bound: Layered::detached(draft.bound),
            sizes: draft.sizes,
        }
    }

    /// Makes the changes of a detached draft in this index.
    pub(crate) fn merge(&mut self, draft: Self) {
        self.tallies.merge(draft.tallies);
        self.missing.merge(draft.missing);
        self.ready.merge(draft.ready);
        self.open.merge(draft.open);
        self.again.merge(draft.again);
        self.undo.merge(draft.undo);
        self.awaiting.merge(draft.awaiting);
        self.unread.merge(draft.unread);
        self.signal_ids.merge(draft.signal_ids);
        self.bound.merge(draft.bound);
        self.sizes = draft.sizes;
    }

    /// Number of entries, without those for received signals and points of no return.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        let places = [&self.ready, &self.open, &self.again].map(Layered::len);
        self.tallies.len() + self.missing.len() + self.undo.len() + self.awaiting.len() + places.into_iter().sum::<usize>()
    }

    /// All maps of the index, so that tests can compare two of them.
    #[cfg(test)]
    pub(crate) fn entries(&self) -> impl PartialEq + std::fmt::Debug {
        (
            self.tallies.entries(),
            self.missing.entries(),
            self.ready.entries(),
            self.open.entries(),
            (self.again.entries(), self.undo.entries()),
            self.awaiting.entries(),
            self.unread.entries(),
            self.signal_ids.entries(),
            self.bound.entries(),
            self.sizes,
        )
    }
}

impl Index<'_> {
    /// Updates the index after an event was folded into the entries. `before` is the event's step
    /// with its summary from before the event.
    pub(crate) fn follow(&mut self, states: &impl States, event: &Event, seq: u64, before: Option<(Instance<'_>, EntrySummary)>) {
        if let Some((instance, before)) = before {
            self.follow_step(states, &instance, &before);
        }
        match &event.kind {
            // The index of a new run has its ready steps already.
            EventKind::RunStarted(_) => {}
            EventKind::RunFailing { .. }
            | EventKind::RunCancelRequested { .. }
            | EventKind::RunEnded { .. }
            | EventKind::SlotRequested { .. }
            | EventKind::SlotGranted
            | EventKind::PhaseChanged { scope: None, .. } => self.find_ready(states, &None),
            EventKind::PhaseChanged { scope: Some(step), .. } => self.find_ready(states, &Some(step.clone())),
            // The steps of `finally` and `on_attention` start again in the new generation.
            EventKind::RunReopened { .. } | EventKind::AttentionRequested { .. } => self.build_scope(states, &None),
            EventKind::StepReopened { step, .. } => {
                self.bound.remove(step);
                self.forget_below(states, step);
            }
            EventKind::ScopeRetried { step, .. } => self.forget_below(states, step),
            EventKind::NoReturnBound { step } => self.bound.insert(step.clone(), ()),
            EventKind::NoReturnLifted { step } => self.bound.remove(step),
            EventKind::SignalReceived { name, id, payload, .. } => {
                self.signal_ids.insert(id.clone(), ());
                self.add_unread(SignalKey { name: name.as_str().into(), seq }, payload.as_ref());
            }
            EventKind::SignalConsumed { signal, .. } => {
                self.sizes.replace(self.unread.get(signal).copied().unwrap_or_default(), Sizes::default());
                self.unread.remove(signal);
            }
            EventKind::FunctionChanged { change, .. } => change.forgotten().iter().for_each(|(_, id)| self.signal_ids.remove(id)),
            EventKind::StepQueued { .. }
            | EventKind::StepLeased { .. }
            | EventKind::StepCheckpointed { .. }
            | EventKind::StepJournaled { .. }
            | EventKind::AttemptEnded { .. }
            | EventKind::StepWaiting { .. }
            | EventKind::StepCancelRequested { .. }
            | EventKind::StepEnded { .. }
            | EventKind::ScopeStarted { .. }
            | EventKind::ScopeReopened { .. }
            | EventKind::StepAwaiting { .. }
            | EventKind::ApprovalRecorded { .. }
            | EventKind::ChildRequested { .. }
            | EventKind::ChildStarted { .. }
            | EventKind::ChildCancelRequested { .. }
            | EventKind::ChildCompensationRequested { .. }
            | EventKind::ChildEnded { .. }
            | EventKind::ParentNotified
            | EventKind::SlotReleased
            | EventKind::RunPaused { .. }
            | EventKind::RunResumed { .. }
            | EventKind::Repaired { .. }
            | EventKind::RunMigrated { .. }
            | EventKind::RunAnnotated { .. }
            | EventKind::PoolChanged { .. }
            | EventKind::UsageReported { .. }
            | EventKind::BudgetExceeded { .. }
            | EventKind::BudgetRaised { .. }
            | EventKind::PolicyViolated { .. }
            | EventKind::SearchValuesSet { .. }
            | EventKind::RunLate => {}
        }
    }

    fn follow_step(&mut self, states: &impl States, instance: &Instance<'_>, before: &EntrySummary) {
        let after = EntrySummary::of(states, instance);
        if *before == after {
            return;
        }
        let scope = &instance.scope;
        let place = (scope.clone(), instance.position());
        self.place(instance, &place, before, &after);
        if instance.undoes {
            self.follow_undone(states, instance);
        }
        if let Some(tally) = self.tallies.get(scope).copied() {
            self.tallies.insert(scope.clone(), count(tally, instance, before, &after));
            if instance.item.is_some() {
                toggle(&mut self.again, &place, before.exists && !before.started, after.exists && !after.started);
            }
            if instance.item.is_none() && before.ended.is_some() != after.ended.is_some() {
                self.settle_dependents(states, instance, after.ended.is_some());
            }
            self.find_if_ready(states, instance, &place, &after);
        }
        match (before.runs_scope, after.runs_scope) {
            (false, true) => self.build_scope(states, &Some(instance.id.clone())),
            (true, false) => self.drop_scope(&Some(instance.id.clone())),
            (true, true) | (false, false) => {}
        }
        if instance.item.is_some() {
            self.find_next_item(states, scope);
        }
    }

    fn add_unread(&mut self, key: SignalKey, payload: Option<&Payload>) {
        let sizes = Sizes::of_signal(payload);
        self.sizes.replace(Sizes::default(), sizes);
        self.unread.insert(key, sizes);
    }

    fn place(&mut self, instance: &Instance<'_>, place: &EntryKey, before: &EntrySummary, after: &EntrySummary) {
        toggle(&mut self.open, place, before.open, after.open);
        self.sizes.replace(before.sizes, after.sizes);
        if before.undo != after.undo {
            self.undo.remove(&(place.0.clone(), before.undo));
            if after.undo > 0 {
                self.undo.insert((place.0.clone(), after.undo), place.1);
            }
        }
        if before.awaits != after.awaits {
            let key = |name: &String| (name.clone(), place.1, instance.id.clone());
            for name in &before.awaits {
                self.awaiting.remove(&key(name));
            }
            for name in &after.awaits {
                self.awaiting.insert(key(name), ());
            }
        }
    }

    /// Updates whether a step still has to be undone, after the entry of its compensation changed.
    fn follow_undone(&mut self, states: &impl States, instance: &Instance<'_>) {
        let Some(step) = instance.id.undoes().and_then(|id| Instance::of(states.plan(), &id)) else { return };
        let Some(state) = states.current(&step).filter(|state| state.end_seq > 0) else { return };
        let key = (step.scope.clone(), state.end_seq);
        if states.is_undone(&step.id, state) {
            self.undo.remove(&key);
        } else {
            self.undo.insert(key, step.position());
        }
    }

    /// Counts the entries of a scope and finds the steps in it that are ready.
    fn build_scope(&mut self, states: &impl States, scope: &ScopeId) {
        let plan = states.plan();
        remove_scope(&mut self.missing, scope);
        let mut tally = Tally::default();
        let container = scope.as_ref().and_then(|id| Instance::of(plan, id));
        match &container {
            Some(container) if container.has_items() => {
                while let Some(item) = Instance::of(plan, &container.id.item(tally.next)) {
                    let summary = EntrySummary::of(states, &item);
                    if !summary.exists {
                        break;
                    }
                    if !summary.started {
                        self.again.insert((scope.clone(), tally.next), ());
                    }
                    tally = count(tally, &item, &EntrySummary::default(), &summary);
                }
            }
            _ => {
                let own = container.as_ref().map(|container| container.step.body.as_slice());
                let lists = [own.unwrap_or(&plan.body), &plan.finally, &plan.on_attention];
                let lists = if own.is_some() { &lists[..1] } else { &lists[..] };
                for step in lists.iter().copied().flatten().map(|&index| &plan.steps[index]) {
                    let Some(instance) = Instance::of(plan, &instance::in_scope(scope, step)) else { continue };
                    let summary = EntrySummary::of(states, &instance);
                    tally = count(tally, &instance, &EntrySummary::default(), &summary);
                    if summary.ended.is_some() {
                        for &dependent in &step.dependents {
                            let step = &plan.steps[dependent];
                            self.count_need((scope.clone(), instance::position(step)), step, true);
                        }
                    }
                }
            }
        }
        self.tallies.insert(scope.clone(), tally);
        self.find_ready(states, scope);
    }

    fn drop_scope(&mut self, scope: &ScopeId) {
        self.tallies.remove(scope);
        remove_scope(&mut self.missing, scope);
        remove_scope(&mut self.ready, scope);
        remove_scope(&mut self.again, scope);
    }

    /// Removes everything inside of a container from the undo order. The container has a new
    /// generation, so the entries in it are outdated.
    fn forget_below(&mut self, states: &impl States, step: &StepId) {
        let plan = states.plan();
        let mut scopes: Vec<_> = Instance::of(plan, step).into_iter().collect();
        while let Some(container) = scopes.pop() {
            if container.has_items() {
                let items = (0..).map(|position| container.id.item(position)).take_while(|item| states.entry(item).is_some());
                scopes.extend(items.filter_map(|item| Instance::of(plan, &item)));
            }
            let scope = Some(container.id.clone());
            if !container.has_items() {
                let inner = container.step.body.iter().map(|&index| &plan.steps[index]).filter(|step| step.kind.is_container());
                scopes.extend(inner.filter_map(|step| Instance::of(plan, &instance::in_scope(&scope, step))));
            }
            let ends = self.undo.from(Bound::Included(&(scope.clone(), 0)));
            let gone: Vec<_> = ends.take_while(|((of, _), _)| *of == scope).map(|(key, _)| key.clone()).collect();
            for key in gone {
                self.undo.remove(&key);
            }
        }
    }

    /// True if the scope has an entry that was started and has not ended, or one that is being
    /// undone.
    pub(crate) fn has_open(&self, scope: &ScopeId) -> bool {
        self.open_in(scope).next().is_some()
    }

    /// Positions of the open entries of a scope, in plan order.
    pub(crate) fn open_in(&self, scope: &ScopeId) -> impl Iterator<Item = u32> {
        self.open
            .from(Bound::Included(&(scope.clone(), 0)))
            .take_while(move |((of, _), ())| of == scope)
            .map(|((_, position), ())| *position)
    }

    /// Position of the first item that has to start again after a repair.
    pub(crate) fn first_again(&self, scope: &ScopeId) -> Option<u32> {
        let next = self.again.from(Bound::Included(&(scope.clone(), 0))).next();
        next.filter(|((of, _), ())| of == scope).map(|((_, position), ())| *position)
    }

    /// True if a step or an item of the scope may start now.
    pub(crate) fn has_ready(&self, scope: &ScopeId) -> bool {
        self.ready.from(Bound::Included(&(scope.clone(), 0))).next().is_some_and(|((of, _), ())| of == scope)
    }

    /// Positions of the entries of a scope that may have to be undone. The entry that ended last
    /// comes first.
    pub(crate) fn undo_in(&self, scope: &ScopeId) -> impl Iterator<Item = u32> {
        let scope = scope.clone();
        self.undo.before(&(scope.clone(), u64::MAX)).take_while(move |((of, _), _)| *of == scope).map(|(_, position)| *position)
    }
}

fn count(mut tally: Tally, instance: &Instance<'_>, before: &EntrySummary, after: &EntrySummary) -> Tally {
    let change = |value: &mut u32, before: bool, after: bool| *value = (*value + u32::from(after)).saturating_sub(u32::from(before));
    if instance.item.is_some() {
        // Only a dry run skips items.
        let well = |summary: &EntrySummary| matches!(summary.ended, Some(StepStatus::Succeeded | StepStatus::Skipped));
        change(&mut tally.next, before.exists, after.exists);
        change(&mut tally.open, before.open, after.open);
        change(&mut tally.sleeping, before.sleeping, after.sleeping);
        change(&mut tally.succeeded, well(before), well(after));
        let failed = |summary: &EntrySummary| summary.failing || summary.ended.is_some() && !well(summary);
        change(&mut tally.failed, failed(before), failed(after));
    } else if instance.is_body() {
        change(&mut tally.ended, before.ended.is_some(), after.ended.is_some());
    }
    if instance.item.is_some() || instance.is_body() {
        change(&mut tally.unhandled, before.is_unhandled, after.is_unhandled);
    }
    tally
}

fn toggle(map: &mut Layered<'_, EntryKey, ()>, place: &EntryKey, before: bool, after: bool) {
    match (before, after) {
        (false, true) => map.insert(place.clone(), ()),
        (true, false) => map.remove(place),
        (true, true) | (false, false) => {}
    }
}

fn remove_scope<V>(map: &mut Layered<'_, EntryKey, V>, scope: &ScopeId) {
    let keys: Vec<_> =
        map.from(Bound::Included(&(scope.clone(), 0))).take_while(|((of, _), _)| of == scope).map(|(key, _)| key.clone()).collect();
    for key in keys {
        map.remove(&key);
    }
}
