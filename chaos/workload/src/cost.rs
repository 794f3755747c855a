//! Computes the most work that an undisturbed run causes, with its retries, compensations and children.

use std::iter::Sum;

use super::{
    model::{Definition, Kind, Retry, Step, Work},
    pace,
    plan::Catalogue,
};

/// The work of one run, or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The number of steps. A task counts once for each attempt.
    pub steps: u64,
    /// The number of attempts.
    pub attempts: u64,
    /// The sum of their durations, in milliseconds.
    pub work_ms: u64,
}

impl Cost {
    const STEP: Self = Self { steps: 1, attempts: 0, work_ms: 0 };

    /// The cost of a run. The catalogue must have the workflows of its children.
    pub fn of(definition: &Definition, catalogue: &Catalogue) -> Self {
        let steps = definition.walk().into_iter().chain(definition.finally.iter().map(|step| (step, 1)));
        steps.map(|(step, times)| Self::of_step(step, catalogue).times(times)).sum()
    }

    fn of_step(step: &Step, catalogue: &Catalogue) -> Self {
        let parts = match &step.kind {
            Kind::Task(work) => {
                [Some(Self::of_work(work, step.policy())), step.undo.as_ref().map(|undo| Self::of_work(&undo.work, undo.retry))]
            }
            Kind::Child { workflow, .. } => {
                let child = catalogue.get(workflow).map(|child| Self::of(&child.definition, catalogue));
                [Some(Self::STEP), child.map(|cost| cost.times(step.policy().max_attempts))]
            }
            _ => return Self::STEP,
        };
        parts.into_iter().flatten().sum()
    }

    fn of_work(work: &Work, policy: Retry) -> Self {
        Self { steps: 1, attempts: 1, work_ms: work.ms }.times(pace::attempts(work, policy))
    }

    fn times(self, times: u32) -> Self {
        let times = u64::from(times);
        Self { steps: self.steps * times, attempts: self.attempts * times, work_ms: self.work_ms * times }
    }
}

impl Sum for Cost {
    fn sum<I: Iterator<Item = Self>>(costs: I) -> Self {
        costs.fold(Self::default(), |a, b| Self {
            steps: a.steps + b.steps,
            attempts: a.attempts + b.attempts,
            work_ms: a.work_ms + b.work_ms,
        })
    }
}
