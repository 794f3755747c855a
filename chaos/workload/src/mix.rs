//! The settings from which random workflows and runs are drawn.

/// How often each kind of step is drawn, relative to the others. 0 leaves a kind out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weights {
    /// `task` steps.
    pub task: u32,
    /// `wait` steps.
    pub wait: u32,
    /// `set` steps, which compute a value.
    pub set: u32,
    /// `signal` steps whose signal the driver sends.
    pub signal: u32,
    /// `signal` steps whose signal is never sent, so that they time out.
    pub silence: u32,
    /// `approval` steps. The cluster must accept unverified approvals.
    pub approval: u32,
    /// `group` steps.
    pub group: u32,
    /// `for_each` steps.
    pub for_each: u32,
    /// `repeat` steps.
    pub repeat: u32,
    /// `workflow` steps, which start a child run.
    pub child: u32,
    /// `fail` steps.
    pub fail: u32,
}

/// The settings of a workload. Ranges include both ends. Fractions are from 0 to 1.
#[derive(Clone, Debug, PartialEq)]
pub struct Mix {
    /// Number of workflows that clients start.
    pub workflows: u32,
    /// Number of workflows that are only started as children.
    pub children: u32,
    /// Number of steps in a scope.
    pub steps: (u64, u64),
    /// How deep containers are nested.
    pub depth: u32,
    /// How often each kind of step is drawn.
    pub weights: Weights,
    /// Duration of an attempt, in milliseconds.
    pub task_ms: (u64, u64),
    /// Duration of a normal wait, in milliseconds.
    pub wait_ms: (u64, u64),
    /// Duration of a long wait, in milliseconds.
    pub long_wait_ms: (u64, u64),
    /// Fraction of the waits that are long.
    pub long_waits: f64,
    /// Fraction of the tasks whose first attempts fail before one succeeds.
    pub transient_failures: f64,
    /// Fraction of the tasks that never succeed.
    pub final_failures: f64,
    /// Fraction of the failing steps whose failure the workflow handles.
    pub handled: f64,
    /// Fraction of the tasks that have a compensation.
    pub compensated: f64,
    /// Fraction of the compensations that never succeed.
    pub broken_compensations: f64,
    /// Number of items of a `for_each` step.
    pub items: (u64, u64),
    /// Number of iterations of a `repeat` step.
    pub iterations: (u64, u64),
    /// Fraction of the workflows that limit how many of their runs are active.
    pub bounded: f64,
    /// Fraction of the workflows that stop for an operator after a failure, instead of
    /// compensating.
    pub held: f64,
    /// Fraction of the workflows that have `finally` steps.
    pub finally: f64,
    /// Fraction of the runs that are cancelled.
    pub cancels: f64,
    /// Fraction of the runs that are terminated.
    pub terminates: f64,
    /// Fraction of the runs that are paused and resumed.
    pub pauses: f64,
    /// Fraction of the tasks that a policy denies. With 0, the workload has no policies.
    pub denied: f64,
    /// True for workflows with templates, races, carried values and computed timeouts.
    pub newer: bool,
    /// The most [steps](crate::cost::Cost) that a run has on average. With it, no run takes longer than a minute.
    pub mean_steps_max: Option<u64>,
}

impl Mix {
    /// The default: all kinds of steps, of moderate size.
    pub fn normal() -> Self {
        Self {
            workflows: 16,
            children: 4,
            steps: (3, 8),
            depth: 2,
            weights: Weights {
                task: 60,
                wait: 8,
                set: 5,
                signal: 4,
                silence: 1,
                approval: 2,
                group: 6,
                for_each: 6,
                repeat: 4,
                child: 4,
                fail: 1,
            },
            task_ms: (0, 150),
            wait_ms: (20, 500),
            long_wait_ms: (5_000, 20_000),
            long_waits: 0.1,
            transient_failures: 0.15,
            final_failures: 0.02,
            handled: 0.4,
            compensated: 0.4,
            broken_compensations: 0.01,
            items: (2, 12),
            iterations: (1, 4),
            bounded: 0.15,
            held: 0.05,
            finally: 0.3,
            cancels: 0.04,
            terminates: 0.02,
            pauses: 0.04,
            denied: 0.0,
            newer: false,
            mean_steps_max: None,
        }
    }

    /// Small workflows with short steps, for many runs in little time.
    pub fn small() -> Self {
        Self {
            workflows: 8,
            children: 2,
            steps: (2, 4),
            depth: 1,
            task_ms: (0, 30),
            wait_ms: (10, 100),
            long_waits: 0.0,
            items: (2, 4),
            iterations: (1, 2),
            ..Self::normal()
        }
    }

    /// Deep workflows with many steps.
    pub fn heavy() -> Self {
        Self {
            workflows: 24,
            children: 6,
            steps: (6, 20),
            depth: 3,
            // With more failures, hardly any run of this size would succeed.
            final_failures: 0.003,
            weights: Weights { fail: 0, ..Self::normal().weights },
            task_ms: (0, 400),
            long_waits: 0.25,
            long_wait_ms: (10_000, 60_000),
            items: (4, 40),
            iterations: (2, 8),
            ..Self::normal()
        }
    }

    /// The settings with this name on the command line.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "small" => Some(Self { mean_steps_max: Some(15), ..Self::small() }),
            "default" => Some(Self { mean_steps_max: Some(40), ..Self::normal() }),
            "heavy" => Some(Self::heavy()),
            _ => None,
        }
    }
}
