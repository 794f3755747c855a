//! The effect of events on what the entry of a step knows of its durable function.

use super::StateMut;
use crate::{
    ChildNews, ChildState, FunctionChange, FunctionChild, JournalEntry, JournalKind, JournalState, Outcome, SignalState, StepId, StepState,
    StepStatus, Timestamp,
};

/// Changes a step, and keeps [`crate::RunHead::blocked`] right.
pub(super) fn counting_blocked<S: StateMut>(state: &mut S, step: &StepId, change: impl FnOnce(&mut StepState)) -> Result<(), S::Error> {
    let of_step = state.step(step)?;
    let before = of_step.is_blocked();
    change(of_step);
    let after = of_step.is_blocked();
    if before != after {
        let head = state.head()?;
        head.blocked = (head.blocked + u32::from(after)).saturating_sub(u32::from(before));
    }
    Ok(())
}

pub(super) fn journaled(state: &mut StepState, seq: u64, attempt: u32, entry: &JournalEntry) {
    let journal = state.journal.get_or_insert_default();
    journal.length += 1;
    journal.bytes += entry.bytes();
    journal.timed_out = (!entry.missed_signals.is_empty()).then(|| (journal.last, entry.clone()));
    (journal.last, journal.attempt) = (seq, attempt);
    journal.repairable |= entry.repairable;
    journal.tidies_up |= entry.tidies_up;
    let is_polled = entry.kind == JournalKind::Wait && state.lease.is_some();
    journal.polled = if is_polled { journal.polled + 1 } else { 0 };
    if entry.repairable {
        (state.failures, state.preemptions, state.pool_preemptions) = (0, 0, 0);
    }
    // A blocked attempt may have begun its call, but it has not ended it.
    if entry.kind != JournalKind::Begin {
        journal.blocked = 0;
    }
    match entry.kind {
        JournalKind::Step | JournalKind::Cancel | JournalKind::Patch | JournalKind::Retry => {}
        JournalKind::Publish => drop(journal.published.insert(entry.name.clone(), seq)),
        JournalKind::Begin if entry.child.is_empty() => {}
        JournalKind::Begin => {
            let entry = JournalEntry { kind: JournalKind::Wait, begin: journal.length, ..entry.clone() };
            journal.children.push(FunctionChild { seq, entry, run: None });
        }
        JournalKind::Wait => {
            journal.waits += 1;
            journal.joined_waits += u32::from(journal.wait.take().is_none());
            journal.children.retain(|child| entry.begin == 0 || child.entry.begin != entry.begin);
            if !is_polled {
                (state.status, state.due, state.child, state.failure) = (StepStatus::Pending, None, None, None);
            }
        }
        JournalKind::Stop => (journal.is_tidying, state.child) = (true, None),
    }
}

pub(super) fn attempt_ended(state: &mut StepState, outcome: &Outcome) {
    match outcome {
        Outcome::Blocked(_) => state.journal.get_or_insert_default().blocked += 1,
        Outcome::Continued(next) => {
            let journal = state.journal.get_or_insert_default();
            (journal.length, journal.bytes, journal.last, journal.blocked, journal.timed_out) = (0, 0, 0, 0, None);
            journal.waits = journal.waits.saturating_add(1);
            journal.round += 1;
            journal.input.clone_from(&next.input);
            journal.repairable |= next.repairable;
            journal.tidies_up |= next.tidies_up;
            disown_children(journal);
        }
        Outcome::Suspended(wait) => {
            let journal = state.journal.get_or_insert_default();
            journal.repairable |= wait.entry.repairable;
            journal.tidies_up |= wait.entry.tidies_up;
            // The last wait is open again, so its entry leaves the journal.
            let is_reopened = !wait.signals.is_empty() && wait.journal_length.checked_add(1) == Some(journal.length);
            if let Some((before, _)) = journal.timed_out.take_if(|_| is_reopened) {
                (journal.length, journal.last, journal.polled) = (wait.journal_length, before, 0);
            }
            journal.blocked = 0;
        }
        Outcome::Succeeded(_) | Outcome::Failed(_) => state.journal.iter_mut().for_each(|journal| journal.blocked = 0),
        // These say nothing about the code.
        Outcome::TimedOut(_) | Outcome::Abandoned(_) | Outcome::Released(_) | Outcome::Cancelled { .. } => {}
    }
}

pub(super) fn ended(state: &mut StepState) {
    if let Some(journal) = &mut state.journal {
        (journal.blocked, journal.closing) = (0, None);
        disown_children(journal);
    }
}

/// What a new generation keeps of a journal: the child runs whose cancellation is still owed.
pub(super) fn rest_to_cancel(journal: Box<JournalState>) -> Option<Box<JournalState>> {
    (!journal.children.is_empty()).then(|| Box::new(JournalState { children: journal.children, ..JournalState::default() }))
}

fn disown_children(journal: &mut JournalState) {
    journal.children.retain(|child| child.open_run().is_some());
    journal.children.iter_mut().for_each(|child| child.entry.begin = 0);
}

pub(super) fn changed<S: StateMut>(state: &mut S, step: &StepId, time: Timestamp, change: &FunctionChange) -> Result<(), S::Error> {
    match change {
        FunctionChange::Child { seq, uid, run_id, news, name: _ } => {
            let run = ChildState { uid: *uid, run_id: run_id.clone(), ..ChildState::default() };
            child_changed(state.step(step)?, time, *seq, run, news);
        }
        FunctionChange::Closing(end) => counting_blocked(state, step, |state| {
            let journal = state.journal.get_or_insert_default();
            (journal.closing, journal.wait, journal.blocked) = (Some(end.clone()), None, 0);
            state.status = StepStatus::Awaiting;
            (state.due, state.step_deadline, state.schedule_deadline) = (None, None, None);
        })?,
        FunctionChange::SignalsForgotten(signals) => {
            for (key, _) in signals {
                *state.signal(key)? = SignalState::default();
            }
        }
    }
    Ok(())
}

fn child_changed(state: &mut StepState, time: Timestamp, seq: u64, run: ChildState, news: &ChildNews) {
    let children = &mut state.journal.get_or_insert_default().children;
    let Ok(position) = children.binary_search_by_key(&seq, |child| child.seq) else { return };
    let FunctionChild { entry, run: known, .. } = &mut children[position];
    let run = known.get_or_insert_with(|| ChildState { workflow: std::mem::take(&mut entry.child), ..run });
    match news {
        ChildNews::Requested => entry.value = None,
        ChildNews::Started => run.started = true,
        ChildNews::CancelRequested(reason) => run.cancel = Some(reason.clone()),
        ChildNews::Ended { status, output, failure, unknown_result } => {
            run.ended = Some(*status);
            entry.child_run_id.clone_from(&run.run_id);
            (entry.value, entry.failure, entry.ended_at) = (output.clone(), failure.clone(), Some(time));
            state.unknown_result |= unknown_result;
            if entry.begin == 0 {
                children.remove(position);
            }
        }
    }
}
