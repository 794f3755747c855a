//! Schedules a task: leases it at once if a worker has room, and queues it otherwise.

use crate::{
    EventKind, Millis, Payload, PlannedPool, PlannedTask, Route, Timestamp, Token, WorkerId,
    decide::Decider,
    run::{Instance, States},
};

/// Values that are recorded only with the first event of a step's generation.
#[derive(Default)]
pub(in crate::decide) struct GenerationStart {
    pub(in crate::decide) input: Option<Payload>,
    pub(in crate::decide) route: Option<Box<Route>>,
    pub(in crate::decide) step_deadline: Option<Timestamp>,
}

impl<'d> Decider<'_, 'd, '_> {
    /// Leases or queues the task, for its first attempt or a retry.
    pub(in crate::decide) fn schedule(&mut self, instance: &Instance<'d>, task: &PlannedTask, first: GenerationStart) {
        // Each task comes here before it is queued or leased.
        let first = if self.is_dry_run() { self.task_of_dry_run(instance, task, first) } else { Some(first) };
        let Some(first) = first else { return };
        let step_deadline = first.step_deadline.or_else(|| self.draft.current(instance)?.step_deadline);
        self.leave_late_pools(instance, task, step_deadline);
        let pool = self.pool_position(instance) as usize;
        let spent = self.spent(instance);
        let waits = self.draft.head().paused_by.is_some() || self.is_held_back(instance) || spent.is_some() || self.may_have_run(instance);
        let waits = waits || self.denies_attempt(instance);
        // Only the queue knows which workers read journals.
        let has_journal = self.draft.current(instance).is_some_and(|state| state.journal.is_some());
        let route = first.route.as_deref().or_else(|| self.draft.current(instance)?.route.as_deref());
        let queue = task.queue_of_pool(pool, route);
        let worker =
            if waits || has_journal { None } else { self.context.credits.take(queue, route, instance.step, task, self.draft.run.info()) };
        match worker {
            Some(worker) => self.lease(instance, task, worker, first),
            None => self.push(EventKind::StepQueued {
                step: instance.id.clone(),
                queue: queue.to_owned(),
                input: first.input,
                route: first.route,
                priority: task.priority,
                schedule_deadline: Some(self.leased_by(instance, task, step_deadline)),
                step_deadline: first.step_deadline,
            }),
        }
        self.withholds(instance);
        if let Some(spent) = spent {
            self.hold_for_budget(spent);
        }
    }

    pub(in crate::decide) fn lease(&mut self, instance: &Instance<'d>, task: &PlannedTask, worker: WorkerId, first: GenerationStart) {
        if self.withholds(instance) {
            return;
        }
        let route = first.route.as_deref().or_else(|| self.draft.current(instance)?.route.as_deref());
        let queue = task.queue_of_pool(self.pool_position(instance) as usize, route).to_owned();
        let attempt = self.draft.current(instance).map_or(0, |state| state.attempt) + 1;
        let token = Token::new(self.context.era, self.draft.head().seq + 1);
        self.push(EventKind::StepLeased {
            step: instance.id.clone(),
            attempt,
            token,
            worker,
            route: first.route,
            queue,
            priority: task.priority,
            lease: self.context.lease,
            input: first.input,
            step_deadline: first.step_deadline,
            attempt_deadline: Some(self.context.now.plus(self.learned_timeout(instance, attempt).unwrap_or(task.attempt_timeout))),
        });
        if instance.step.point_of_no_return {
            self.pass_no_return(instance);
        }
    }

    /// The time limit of an attempt, if the usual duration makes it shorter than `attempt_timeout`. It doubles with each attempt. The
    /// last attempt has no such limit, so a step that has become slower still gets through. Neither has a repaired run.
    pub(in crate::decide) fn learned_timeout(&self, instance: &Instance<'d>, attempt: u32) -> Option<Millis> {
        instance.step.attempt_timeout_times_usual.filter(|_| self.draft.head().generation == 0)?;
        let failures = self.draft.current(instance).map_or(0, |state| state.failures);
        let task = instance.step.kind.task().filter(|task| task.repeats_timeouts() && failures + 1 < task.retry.max_attempts)?;
        let first = self.draft.run.info().learned_timeouts.get(instance.id.as_str())?;
        let limit = Millis(first.0.saturating_mul(2_u64.saturating_pow(attempt.saturating_sub(1))));
        (limit < task.attempt_timeout).then_some(limit)
    }

    /// When the task has waited too long in its queue. It then moves to the next pool or fails.
    fn leased_by(&self, instance: &Instance<'d>, task: &PlannedTask, step_deadline: Option<Timestamp>) -> Timestamp {
        let wait = self.pool(instance, task).map_or(task.schedule_timeout, |pool| pool.max_wait);
        let by = self.context.now.plus(wait);
        self.leaves_pool_at(instance, task, step_deadline).map_or(by, |at| at.min(by))
    }

    /// Skips pools that the task should leave already, because too little time is left until the
    /// step's deadline.
    fn leave_late_pools(&mut self, instance: &Instance<'d>, task: &PlannedTask, step_deadline: Option<Timestamp>) {
        while self.leaves_pool_at(instance, task, step_deadline).is_some_and(|at| at <= self.context.now) {
            let pool = self.pool_position(instance) + 1;
            self.push(EventKind::PoolChanged { step: instance.id.clone(), pool });
        }
    }

    /// When the task should move to the next pool, so that the step can still end by its deadline.
    /// `None` if there is no next pool, no deadline or no `move_when_remaining`.
    fn leaves_pool_at(&self, instance: &Instance<'d>, task: &PlannedTask, step_deadline: Option<Timestamp>) -> Option<Timestamp> {
        task.pools.get(self.pool_position(instance) as usize + 1)?;
        Some(step_deadline?.minus(self.pool(instance, task)?.move_when_remaining?))
    }

    fn pool<'t>(&self, instance: &Instance<'d>, task: &'t PlannedTask) -> Option<&'t PlannedPool> {
        task.pools.get(self.pool_position(instance) as usize)
    }

    fn pool_position(&self, instance: &Instance<'d>) -> u32 {
        self.draft.current(instance).map_or(0, |state| state.pool)
    }
}
