//! Turns events into state. The rules are frozen: they wrote the data on disk, and every replica
//! applies them both in normal operation and in recovery.
//!
//! Invariants: fold reads only the event and the state that it changes. It changes the head, at
//! most one step, and the signals that the event names. It never fails by itself; an error comes from the store
//! behind [`StateMut`]. It keeps the invariants that `state.rs` lists. If the meaning of an event
//! changes, it becomes a new event kind; its fold never changes. If an event kind gets a new field,
//! an event without it has the old meaning.
//!
//! Between two events of one decision a step may be in an intermediate state, for example with an
//! ended attempt whose consequence is in the next event. Nobody can see that, because a decision is
//! folded as a whole or not at all.

mod function;
mod run;
mod scope;
mod step;

use crate::{ChildState, Event, EventKind, Migrated, RunHead, SignalKey, SignalState, Spent, StepId, StepState, StepStatus};

/// Write access to the stored state of one run: a [`crate::Run`] in memory, or a write batch over a
/// store.
pub trait StateMut {
    /// Error of the store. [`std::convert::Infallible`] in memory.
    type Error;

    /// The head of the run. The caller creates an empty one before the first event.
    fn head(&mut self) -> Result<&mut RunHead, Self::Error>;

    /// The entry of a step. Creates an empty entry if there is none.
    fn step(&mut self, id: &StepId) -> Result<&mut StepState, Self::Error>;

    /// The entry of a signal. Creates an empty entry if there is none.
    fn signal(&mut self, key: &SignalKey) -> Result<&mut SignalState, Self::Error>;
}

/// Folds one event into the state of its run.
pub fn fold<S: StateMut>(state: &mut S, event: &Event) -> Result<(), S::Error> {
    let head = state.head()?;
    head.seq += 1;
    match &event.kind {
        EventKind::RunStarted(info) => run::started(head, event.time, info),
        EventKind::RunFailing { failure } => run::failing(head, failure),
        EventKind::RunCancelRequested { principal, reason, compensate } => run::cancel_requested(head, principal, reason, *compensate),
        EventKind::RunEnded { status, output, failure, principal, reason, unknown_result } => {
            run::ended(head, event.time, *status, output, failure, principal, reason);
            head.unknown_result = *unknown_result;
        }
        EventKind::StepQueued { step, input, route, queue, priority, schedule_deadline, step_deadline } => {
            let state = state.step(step)?;
            step::routed(state, route);
            step::queued(state, event.time, input, queue, *priority, *schedule_deadline, *step_deadline);
        }
        EventKind::StepLeased { step, attempt, token, worker, route, queue, priority, lease, input, step_deadline, attempt_deadline } => {
            let state = state.step(step)?;
            step::routed(state, route);
            step::ready(state, event.time, input, *step_deadline);
            step::leased(state, event.time, *attempt, *token, worker, *lease, *attempt_deadline);
            state.queue.clone_from(queue);
            state.priority = *priority;
        }
        EventKind::StepCheckpointed { step, attempt, checkpoint } => {
            let state = state.step(step)?;
            state.checkpoint = Some(checkpoint.clone());
            state.checkpoint_attempt = *attempt;
        }
        EventKind::StepJournaled { step, attempt, previous: _, entry } => {
            let seq = head.seq;
            function::counting_blocked(state, step, |state| function::journaled(state, seq, *attempt, entry))?;
        }
        EventKind::FunctionChanged { step, change } => function::changed(state, step, event.time, change)?,
        EventKind::AttemptEnded { step, attempt, outcome, retry_at, in_doubt } => {
            function::counting_blocked(state, step, |state| {
                step::attempt_ended(state, *attempt, outcome, *retry_at);
                function::attempt_ended(state, outcome);
                state.in_doubt |= in_doubt;
            })?;
        }
        EventKind::StepWaiting { step, until, step_deadline } => {
            let state = state.step(step)?;
            step::ready(state, event.time, &None, *step_deadline);
            step::waiting(state, *until);
        }
        EventKind::StepCancelRequested { step, deadline, reason: _, timeout: None } => step::cancel_requested(state.step(step)?, *deadline),
        EventKind::StepCancelRequested { step, deadline, reason, timeout: Some(kind) } => {
            step::timed_out(state.step(step)?, kind, reason, *deadline);
        }
        EventKind::StepEnded { step, status, output, failure, skip, handled, undo, keeps_items } => {
            let seq = head.seq;
            function::counting_blocked(state, step, function::ended)?;
            let state_of_step = state.step(step)?;
            let first = !state_of_step.status.is_final();
            let kept = (*undo || *keeps_items).then(|| step::Kept::of(state_of_step, if *undo { seq } else { 0 }));
            step::ended(state_of_step, event.time, *status, output, failure, *skip);
            state_of_step.handled = *handled;
            if let Some(kept) = kept {
                kept.restore(state_of_step);
            }
            if first && step.is_plain() {
                state.head()?.steps_ended += 1;
            }
        }
        EventKind::ScopeStarted { step, attempt, input, total, step_deadline } => {
            let state = state.step(step)?;
            step::ready(state, event.time, input, *step_deadline);
            scope::started(state, event.time, *attempt, *total);
        }
        EventKind::PhaseChanged { scope: None, phase, failure: _, deadline } => run::phase_changed(head, *phase, *deadline),
        EventKind::PhaseChanged { scope: Some(step), phase, failure, deadline: _ } => {
            scope::phase_changed(state.step(step)?, *phase, failure);
        }
        EventKind::ScopeRetried { step, failure, retry_at } => scope::retried(state.step(step)?, failure, *retry_at),
        EventKind::StepReopened { step, generation, epoch, in_doubt, keeps_child, keeps_journal } => {
            let state_of_step = state.step(step)?;
            let (was_final, bound) = (state_of_step.status.is_final(), state_of_step.no_return);
            // A compensation that is tried again must not repeat what it has undone.
            let is_same_undoing = state_of_step.epoch == *epoch && step.undoes().is_some();
            let journal = state_of_step.journal.take();
            let journal = if is_same_undoing || *keeps_journal { journal } else { journal.and_then(function::rest_to_cancel) };
            scope::step_reopened(state_of_step, *generation, *epoch, *in_doubt, *keeps_child, *keeps_journal);
            state_of_step.journal = journal;
            let head = state.head()?;
            head.steps_ended = head.steps_ended.saturating_sub(u32::from(was_final && step.is_plain()));
            head.no_return = head.no_return.saturating_sub(u32::from(bound));
        }
        EventKind::ScopeReopened { step, step_deadline } => {
            let state_of_step = state.step(step)?;
            let was_final = state_of_step.status.is_final();
            scope::reopened(state_of_step, event.time, *step_deadline);
            let head = state.head()?;
            head.steps_ended = head.steps_ended.saturating_sub(u32::from(was_final && step.is_plain()));
        }
        EventKind::StepAwaiting { step, step_deadline, restores } => {
            let state = state.step(step)?;
            step::ready(state, event.time, &None, *step_deadline);
            state.status = StepStatus::Awaiting;
            state.due = None;
            if *restores > 0 {
                (state.restores, state.in_doubt) = (*restores, true);
                (state.step_deadline, state.schedule_deadline) = (None, None);
            }
        }
        EventKind::SignalReceived { name, id, payload, principal, with_start } => {
            head.signals_unread += 1;
            let key = SignalKey { name: name.as_str().into(), seq: head.seq };
            *state.signal(&key)? = SignalState {
                id: id.clone(),
                payload: payload.clone(),
                principal: principal.clone(),
                received_at: event.time,
                consumed_by: None,
                with_start: *with_start,
            };
        }
        EventKind::SignalConsumed { signal, step } => {
            head.signals_unread = head.signals_unread.saturating_sub(1);
            let signal = state.signal(signal)?;
            signal.payload = None;
            signal.consumed_by = Some(step.clone());
        }
        EventKind::ApprovalRecorded { step, approval } => state.step(step)?.approvals.push(approval.clone()),
        EventKind::ChildRequested { step, attempt, child, run_id, workflow, version, again, input, step_deadline } => {
            let state = state.step(step)?;
            step::ready(state, event.time, input, *step_deadline);
            let child = ChildState {
                uid: *child,
                run_id: run_id.clone(),
                workflow: workflow.clone(),
                version: *version,
                again: *again,
                ..ChildState::default()
            };
            scope::child_requested(state, event.time, *attempt, child);
        }
        EventKind::ChildCompensationRequested { step, child, run_id } => {
            let state = state.step(step)?;
            step::ready(state, event.time, &None, None);
            let child = ChildState { uid: *child, run_id: run_id.clone(), compensates: true, ..ChildState::default() };
            scope::child_requested(state, event.time, 1, child);
        }
        EventKind::ChildStarted { step } => scope::with_child(state.step(step)?, |child| child.started = true),
        EventKind::ChildCancelRequested { step, reason } => {
            let state = state.step(step)?;
            state.step_deadline = None;
            scope::with_child(state, |child| child.cancel = Some(reason.clone()));
        }
        EventKind::ChildEnded { step, status, failure, unknown_result } => {
            scope::child_ended(state.step(step)?, *status, failure, *unknown_result)
        }
        EventKind::ParentNotified => head.parent_notified = true,
        EventKind::SlotRequested { key, limit, on_conflict, deadline } => run::slot_requested(head, key, *limit, *on_conflict, *deadline),
        EventKind::SlotGranted => run::slot_granted(head),
        EventKind::SlotReleased => run::slot_released(head),
        EventKind::RunPaused { principal, reason } => head.paused_by = Some((principal.clone(), reason.clone())),
        EventKind::RunResumed { .. } => {
            head.paused_by = None;
            head.spent = None;
        }
        EventKind::NoReturnBound { step } => {
            head.no_return += 1;
            state.step(step)?.no_return = true;
        }
        EventKind::NoReturnLifted { step } => {
            head.no_return = head.no_return.saturating_sub(1);
            state.step(step)?.no_return = false;
        }
        EventKind::AttentionRequested { cause, step, failure, amends } => {
            run::attention_requested(head, event.time, *cause, step, failure, *amends)
        }
        EventKind::Repaired { repair, step, principal, reason, addresses, overrides: _, keeps_journals } => {
            head.keeps_journals = *keeps_journals;
            run::repaired(head, *repair, step);
            if let Some(failure) = addresses {
                crate::repairs::remember(head, event.time, *repair, step, failure, principal, reason);
            }
        }
        EventKind::RunReopened { phase, deadline, notify } => run::reopened(head, *phase, *deadline, notify),
        EventKind::RunMigrated { version, digest, steps_total } => {
            head.migrated = Some(Migrated { version: *version, digest: *digest, steps_total: *steps_total });
        }
        EventKind::RunAnnotated { incident, .. } => head.caused_incident |= *incident,
        EventKind::PoolChanged { step, pool } => {
            let state = state.step(step)?;
            state.pool = *pool;
            state.pool_preemptions = state.preemptions;
        }
        EventKind::UsageReported { step, attempt, usage } => {
            let added = state.step(step)?.usage.get_or_insert_default().report(*attempt, usage);
            let head = state.head()?;
            for (unit, amount) in added {
                *head.usage.entry(unit).or_default() += amount;
            }
        }
        EventKind::BudgetExceeded { unit, used, limit } => {
            head.spent = Some(Spent { unit: unit.clone(), used: *used, limit: *limit, since: event.time });
        }
        EventKind::BudgetRaised { by, .. } => head.budget_raised += by,
        EventKind::SearchValuesSet { values, problems: _ } => {
            head.search.extend(values.clone());
            head.search.retain(|_, value| !value.is_empty());
        }
        EventKind::RunLate => head.late_since = Some(event.time),
        EventKind::PolicyViolated { .. } => {}
    }
    Ok(())
}
