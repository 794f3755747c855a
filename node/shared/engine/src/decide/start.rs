//! Start: records the run and starts all steps that are ready. If runs with the same concurrency
//! key are limited, or the workflow may be paused, it requests a slot instead.

use super::Decider;
use crate::{EventKind, OnConflict, PolicySubject, Rejection, RunInfo, UNBOUNDED_KEY};

pub(super) fn start(decider: &mut Decider<'_, '_, '_>, info: &RunInfo, ended: &[EventKind]) -> Result<(), Rejection> {
    let subject = PolicySubject::Start { run: decider.draft.run };
    let verdicts = decider.context.policies.judge(&subject, decider.context.now);
    if let Some(denial) = verdicts.denial(&subject) {
        return Err(Rejection::PolicyDenied(Box::new(denial)));
    }
    record(decider, info)?;
    decider.record_violations(None, verdicts.violations);
    decider.draft.set_search_values(None);
    let plan = decider.draft.run.plan().clone();
    for end in ended.iter().filter(|end| matches!(end, EventKind::StepEnded { .. })) {
        decider.push(end.clone());
    }
    if info.dry_run {
        // A dry run takes no slot, but shows that a real run would have no key.
        if let Some(Err(failure)) = plan.concurrency.as_ref().map(|concurrency| decider.concurrency_key(concurrency)) {
            decider.push(EventKind::RunFailing { failure });
        }
    } else if let Some(concurrency) = &plan.concurrency {
        let deadline = concurrency.max_wait.map(|wait| decider.context.now.plus(wait));
        decider.request_slot(concurrency, concurrency.on_conflict, deadline);
    } else if decider.context.parks {
        let (key, limit) = (UNBOUNDED_KEY.to_owned(), u32::MAX);
        decider.push(EventKind::SlotRequested { key, limit, on_conflict: OnConflict::Queue, deadline: None });
    }
    decider.settle();
    Ok(())
}

/// No step begins. A step that began would request a child run, which would have to be buried in turn.
pub(super) fn bury(decider: &mut Decider<'_, '_, '_>, info: &RunInfo) -> Result<(), Rejection> {
    record(decider, info)?;
    super::terminate::terminate(decider, &info.principal, "cancelled before it was started")
}

fn record(decider: &mut Decider<'_, '_, '_>, info: &RunInfo) -> Result<(), Rejection> {
    if decider.draft.head().seq > 0 {
        return Err(Rejection::RunExists);
    }
    let plan = decider.draft.run.plan();
    let mut info = Box::new(info.clone());
    info.steps_total = crate::run::steps_total(plan);
    info.deadline = info.deadline.or_else(|| plan.timeout.map(|timeout| decider.context.now.plus(timeout)));
    info.expected_by = info.expected_by.filter(|_| !info.dry_run);
    decider.push(EventKind::RunStarted(info));
    Ok(())
}
