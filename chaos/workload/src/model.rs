//! The generator's model of a workflow. From it come the definition, the shape and the predicted
//! outcome.
//!
//! The model covers only the parts of the workflow language whose outcome can be predicted. In a
//! list of steps, each step needs only earlier ones.

/// A generated workflow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definition {
    /// Name of the workflow.
    pub name: String,
    /// The steps of the workflow.
    pub steps: Vec<Step>,
    /// The `finally` steps.
    pub finally: Vec<Step>,
    /// How many runs of this workflow may be active at the same time; None for no limit.
    pub active_max: Option<u32>,
    /// True if a failed run stops for an operator instead of compensating.
    pub hold: bool,
    /// Number of different inputs. An input is `{"variant": n}` with `n` below this number, which
    /// is at least 1.
    pub variants: u32,
    /// Id of the step whose status is the output of the run.
    pub output_of: Option<String>,
    /// True if timeouts are computed, and a `repeat` counts in a value that it carries.
    pub computes: bool,
}

/// A generated step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Id of the step, unique in the workflow.
    pub id: String,
    /// The steps that this one needs; they come earlier in the same list.
    pub needs: Vec<Need>,
    /// The step only runs if the run has this variant, by an `if` condition.
    pub only_variant: Option<u32>,
    /// After which outcomes of its needs the step runs. No step needs one that is not
    /// [`RunOn::Success`].
    pub run_on: RunOn,
    /// True if the workflow continues after a failure of this step.
    pub continue_on_error: bool,
    /// The retry policy. None for the language's default of 3 attempts.
    pub retry: Option<Retry>,
    /// The compensation; only tasks have one.
    pub undo: Option<Undo>,
    /// The kind of the step, with its settings.
    pub kind: Kind,
}

/// A dependency on an earlier step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// Id of the needed step.
    pub step: String,
    /// The accepted outcomes of the needed step. Empty for the short form, which has the language's
    /// default.
    pub accept: Vec<Accept>,
}

/// An accepted outcome of a needed step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accept {
    /// The step succeeded.
    Succeeded,
    /// The step failed, and the workflow continued.
    Failed,
    /// The step was skipped.
    Skipped,
}

/// After which outcomes of its needs a step runs (`run_on` in the language).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunOn {
    /// All needed steps have an accepted outcome.
    #[default]
    Success,
    /// A needed step failed.
    Failure,
    /// All needed steps ended.
    Always,
}

/// A retry policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// Number of attempts, including the first.
    pub max_attempts: u32,
    /// Pause before the second attempt, in milliseconds.
    pub initial_ms: u64,
    /// True if each pause is twice as long as the previous one.
    pub doubled: bool,
    /// True if a pause is a random time between 0 and its full length.
    pub jitter: bool,
}

/// The compensation of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undo {
    /// What the compensation does.
    pub work: Work,
    /// Retry policy of the compensation.
    pub retry: Retry,
}

/// The kind of a step, with its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A worker executes a task.
    Task(Work),
    /// The run waits for some time.
    Wait {
        /// Duration in milliseconds.
        ms: u64,
    },
    /// A value is computed.
    Set,
    /// The run waits for a signal with the step's id as its name. The driver sends it.
    Signal,
    /// The run waits for a signal that is never sent, until the step times out.
    Silence {
        /// Timeout in milliseconds.
        timeout_ms: u64,
    },
    /// The run waits for an approval. The driver decides.
    Approval {
        /// True if the driver approves, false if it rejects.
        approve: bool,
    },
    /// A group of steps.
    Group(Vec<Step>),
    /// A group whose steps are those of a template. Their ids begin with its id and `-`.
    Use(Vec<Step>),
    /// A group whose first successful step wins. Only the first of these steps can succeed.
    Race(Vec<Step>),
    /// Steps that are executed for each item.
    ForEach {
        /// The items of the loop.
        items: Vec<Item>,
        /// How many items are processed concurrently.
        max_parallel: u32,
        /// How many items may fail before the step fails.
        max_failures: u32,
        /// The steps for each item.
        steps: Vec<Step>,
    },
    /// Steps that are repeated until a condition holds.
    Repeat {
        /// The iteration after which the condition holds.
        wanted: u32,
        /// The largest number of iterations. The step fails if the condition does not hold by then.
        most: u32,
        /// The steps of each iteration.
        steps: Vec<Step>,
    },
    /// A child run of another workflow in the same catalogue.
    Child {
        /// Name of the workflow.
        workflow: String,
        /// Variant of the child's input.
        variant: u32,
    },
    /// The step always fails.
    Fail,
}

/// An item of a [`Kind::ForEach`]. It decides how the task with [`Work::by_item`] behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Item {
    /// Number of attempts that fail before one succeeds.
    pub fail_attempts: u32,
    /// True if no attempt succeeds.
    pub fail_for_good: bool,
}

/// What a task does. The worker reads the same settings from the task's input, see
/// [`super::tasks`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Duration of an attempt, in milliseconds.
    pub ms: u64,
    /// Number of attempts that fail first, with a failure that allows a retry.
    pub fail_attempts: u32,
    /// True if the attempt after those fails without allowing a retry.
    pub fail_for_good: bool,
    /// True if failing attempts report that they changed nothing.
    pub nothing_done: bool,
    /// True if the worker releases the task in the first attempt.
    pub release: bool,
    /// True if the worker saves a checkpoint half-way.
    pub checkpoint: bool,
    /// Number of effects that the worker records.
    pub effects: u32,
    /// Id of an earlier task whose output becomes a part of the input.
    pub from: Option<String>,
    /// True if the item decides how often the task fails, instead of `fail_attempts` and
    /// `fail_for_good`.
    pub by_item: bool,
    /// True if the input violates an enforced policy. That denies a step, but not a compensation.
    pub forbidden: bool,
}

impl Retry {
    /// The language's default policy.
    pub const DEFAULT: Self = Self { max_attempts: 3, initial_ms: 1000, doubled: true, jitter: true };
    /// A single attempt.
    pub const NEVER: Self = Self { max_attempts: 1, initial_ms: 100, doubled: false, jitter: false };
}

impl Kind {
    /// The name of the kind in the workflow language.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Task(_) => "task",
            Self::Wait { .. } => "wait",
            Self::Set => "set",
            Self::Signal | Self::Silence { .. } => "signal",
            Self::Approval { .. } => "approval",
            Self::Group(_) | Self::Use(_) | Self::Race(_) => "group",
            Self::ForEach { .. } => "for_each",
            Self::Repeat { .. } => "repeat",
            Self::Child { .. } => "workflow",
            Self::Fail => "fail",
        }
    }

    /// The steps inside a container. True if they are executed for items or iterations.
    pub fn inside(&self) -> Option<(&[Step], bool)> {
        match self {
            Self::Group(steps) | Self::Use(steps) | Self::Race(steps) => Some((steps, false)),
            Self::ForEach { steps, .. } | Self::Repeat { steps, .. } => Some((steps, true)),
            _ => None,
        }
    }
}

impl Step {
    /// A step without needs, conditions, retries or a compensation.
    pub fn plain(id: String, kind: Kind) -> Self {
        Self { id, needs: Vec::new(), only_variant: None, run_on: RunOn::Success, continue_on_error: false, retry: None, undo: None, kind }
    }
    /// The step's retry policy, or the default.
    pub fn policy(&self) -> Retry {
        self.retry.unwrap_or(Retry::DEFAULT)
    }
}

impl Definition {
    /// All steps of the workflow except `finally`, each with the largest number of its instances.
    /// The steps of a container follow their container.
    pub fn walk(&self) -> Vec<(&Step, u32)> {
        fn add<'a>(steps: &'a [Step], times: u32, all: &mut Vec<(&'a Step, u32)>) {
            for step in steps {
                all.push((step, times));
                let inner = match &step.kind {
                    Kind::ForEach { items, .. } => u32::try_from(items.len()).unwrap_or(u32::MAX),
                    Kind::Repeat { wanted, most, .. } => *wanted.min(most),
                    _ => 1,
                };
                let rounds = if step.kind.inside().is_some() { step.retry.map_or(1, |policy| policy.max_attempts) } else { 1 };
                let inner = inner.saturating_mul(rounds);
                if let Some((inside, _)) = step.kind.inside() {
                    add(inside, times.saturating_mul(inner), all);
                }
            }
        }
        let mut all = Vec::new();
        add(&self.steps, 1, &mut all);
        all
    }

    /// The names of the signals that the driver sends, each with how often.
    pub fn signals(&self) -> Vec<(String, u32)> {
        self.walk().into_iter().filter(|(step, _)| step.kind == Kind::Signal).map(|(step, times)| (step.id.clone(), times)).collect()
    }

    /// The driver's decision on an approval; None if the step is not one.
    pub fn approval(&self, id: &str) -> Option<bool> {
        self.walk().into_iter().find_map(|(step, _)| match step.kind {
            Kind::Approval { approve } if step.id == id => Some(approve),
            _ => None,
        })
    }
}
