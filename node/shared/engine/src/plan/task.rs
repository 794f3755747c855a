//! Planned tasks, and the retry policies of steps.

use std::collections::BTreeMap;

use crate::Millis;
use crate::expr::{SecretReferences, Template};

use super::BuiltIn;
use super::route::{PlannedRoute, Route};

/// The type of tasks that run a command. `quorus worker exec` executes them.
pub(super) const COMMAND_TASK: &str = "exec";
/// The type of tasks that run a command in a container. `quorus worker container` and `quorus worker pod` execute them.
pub(super) const CONTAINER_TASK: &str = "quorus.container";

/// Maximum number of a worker's slots that a task takes.
pub const SLOTS_MAX: u32 = 1_000;

/// A planned task, with defaults filled in.
#[derive(Debug)]
pub struct PlannedTask {
    /// Name under which workers register the function that is executed.
    pub task_type: String,
    /// Queue in which the task waits. If there are pools, that of the first one. Queues and selectors are as written here, with
    /// their expressions.
    pub queue: String,
    /// Priority from 1 to 5.
    pub priority: u8,
    /// What happens after a failed attempt.
    pub retry: RetryPolicy,
    /// Time limit of one attempt, from its lease to its end.
    pub attempt_timeout: Millis,
    /// How long the task may wait for a worker.
    pub schedule_timeout: Millis,
    /// The longest time between two signs of life from the worker's code.
    pub heartbeat_timeout: Option<Millis>,
    /// How long an attempt may take to stop, if the step says so. See [`PlannedTask::grace`].
    pub cancel_grace: Option<Millis>,
    /// Labels that a worker must have to get the task.
    pub selectors: BTreeMap<String, String>,
    /// Worker pools that are tried one after another. Empty for a task with a single queue.
    pub pools: Vec<PlannedPool>,
    /// How many of a worker's slots the task takes, from 1 to [`SLOTS_MAX`].
    pub slots: u32,
    /// The workflows that a durable function may start as child runs.
    pub children: Vec<String>,
    /// True for `on_crash: fail`.
    pub fail_on_crash: bool,
    /// Set if nodes execute the task themselves.
    pub builtin: Option<BuiltIn>,
    /// True for gates, and for requests such as GET. They leave nothing that could be undone.
    pub only_reads: bool,
    /// The workflow that the signal of an `emit` step starts, as it is written. Empty for other tasks.
    pub(crate) starts: String,
    /// The secrets that `with` refers to. No other markers are replaced.
    pub secrets: SecretReferences,
    pub(crate) with: Option<Template>,
    /// Set if a queue or a selector has an expression.
    pub(crate) route: Option<Box<PlannedRoute>>,
}

impl PlannedTask {
    /// True if a queue or a selector has an expression. Each generation of the step then has a [`Route`].
    pub fn is_routed(&self) -> bool {
        self.route.is_some()
    }

    /// The queue of the task, or that of each pool. Without a `route`, they are as written.
    pub fn queues<'t>(&'t self, route: Option<&'t Route>) -> impl Iterator<Item = &'t str> {
        (0..self.pools.len().max(1)).map(move |pool| self.queue_of_pool(pool, route))
    }

    /// The queue of the pool at this position.
    pub(crate) fn queue_of_pool<'t>(&'t self, pool: usize, route: Option<&'t Route>) -> &'t str {
        route.and_then(|route| route.queues.get(pool)).or(self.pools.get(pool).map(|pool| &pool.queue)).unwrap_or(&self.queue)
    }

    /// The labels that a worker must have. Without a `route`, they are as written.
    pub fn selectors<'t>(&'t self, route: Option<&'t Route>) -> &'t BTreeMap<String, String> {
        route.map_or(&self.selectors, |route| &route.selectors)
    }

    /// The time that an attempt gets to stop for any cause. `None` for a function without a `cancel_grace`: it gets the
    /// cluster's `default` only when it is cancelled.
    pub fn assured_grace(&self, default: Millis) -> Option<Millis> {
        self.cancel_grace.or(matches!(self.task_type.as_str(), COMMAND_TASK | CONTAINER_TASK).then_some(default))
    }

    /// The time that an attempt gets to stop after a timeout or a cancellation.
    pub fn grace(&self, default: Millis, has_timed_out: bool) -> Millis {
        self.assured_grace(default).unwrap_or(if has_timed_out { Millis(0) } else { default })
    }

    /// True if a first attempt that times out is followed by another one.
    pub(crate) fn repeats_timeouts(&self) -> bool {
        let is_timeout = |kind: &String| [crate::failure_type::ATTEMPT_TIMEOUT, "QuorusHttpTimeout"].contains(&kind.as_str());
        !self.fail_on_crash && self.retry.max_attempts > 1 && !self.retry.non_retryable.iter().any(is_timeout)
    }

    /// True if an attempt must have stopped before its run goes on, because that run or its parent may undo something.
    pub fn is_awaited(&self, plan: &super::Plan, is_child_run: bool) -> bool {
        !self.only_reads && (plan.cleans_up || is_child_run)
    }
}

/// A worker pool: one of the queues in which a task is tried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedPool {
    /// Queue of the pool.
    pub queue: String,
    /// Number of preemptions after which the task moves to the next pool. In the last pool the step
    /// fails.
    pub max_preemptions: u32,
    /// How long the task waits for a worker. Then it moves to the next pool. In the last pool the
    /// step fails.
    pub max_wait: Millis,
    /// The task moves to the next pool when no more than this is left of the step's timeout.
    pub move_when_remaining: Option<Millis>,
}

/// A retry policy, with defaults filled in.
#[derive(Clone, Debug, PartialEq)]
pub struct RetryPolicy {
    /// Maximum number of attempts, including the first. At least 1.
    pub max_attempts: u32,
    /// Delay before the second attempt.
    pub initial_interval: Millis,
    /// Factor by which the delay grows with each attempt. At least 1.
    pub backoff_coefficient: f64,
    /// Maximum delay between two attempts.
    pub max_interval: Millis,
    /// True to wait a random time between zero and the computed delay.
    pub jitter: bool,
    /// Failure types that are not retried.
    pub non_retryable: Vec<String>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            max_attempts: 3,
            initial_interval: Millis(1_000),
            backoff_coefficient: 2.0,
            max_interval: Millis(60_000),
            jitter: true,
            non_retryable: Vec::new(),
        }
    }
}
