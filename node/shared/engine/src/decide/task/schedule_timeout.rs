//! ScheduleTimeout: no worker took a task in time. The task moves to its next pool, or fails if it
//! has none. Only a repairable function is queued in the same pool again.

use super::schedule::GenerationStart;
use crate::{
    EventKind, Failure, Rejection, Route, StepId, StepStatus, Timestamp,
    decide::{Decider, reserved},
    failure_type,
    run::{Instance, States},
};

pub(in crate::decide) fn schedule_timeout(decider: &mut Decider<'_, '_, '_>, step: &StepId, deadline: Timestamp) -> Result<(), Rejection> {
    decider.alive()?;
    let instance = decider.instance(step)?;
    let Some(state) = decider.draft.current(&instance) else { return Err(Rejection::StaleTimer) };
    if state.status != StepStatus::Queued || state.schedule_deadline != Some(deadline) {
        return Err(Rejection::StaleTimer);
    }
    if decider.context.now < deadline {
        return Err(Rejection::TimerNotDue(deadline));
    }
    decider.not_paused()?;
    decider.not_taken(&instance);
    decider.settle();
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    pub(in crate::decide) fn not_taken(&mut self, instance: &Instance<'d>) {
        if self.withholds(instance) {
            return;
        }
        let Some((state, task)) = self.draft.current(instance).zip(instance.step.kind.task()) else { return };
        let pool = state.pool + 1;
        if (pool as usize) < task.pools.len() {
            self.push(EventKind::PoolChanged { step: instance.id.clone(), pool });
            return self.schedule(instance, task, GenerationStart::default());
        }
        // Workers that don't start after a deploy can be repaired.
        if self.is_repairable(instance) {
            return self.schedule(instance, task, GenerationStart::default());
        }
        let mut message = format!("no worker took the task from queue `{}` in time", state.queue);
        if !task.selectors.is_empty() {
            message += &format!("; it needs the labels {}", Route::text(task.selectors(state.route.as_deref())));
        }
        let failure = reserved(failure_type::SCHEDULE_TIMEOUT, message);
        self.fail_step(instance, Failure { non_retryable: true, nothing_done: true, ..failure });
    }
}
