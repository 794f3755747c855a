//! Chooses the trials of a drill.

use std::{collections::BTreeMap, fmt};

use quorus_engine::{BuiltIn, PlannedKind, Role};

use super::point::{Fault, Kind, Part, Record, Strike, row_of_step};
use crate::{base::Failure, definitions::definition::Resource, trial::setup::Setup};

/// The name under which `--only` and `--skip` know all repetitions of an undo.
const REPEAT_UNDO: &str = "repeat-undo";

/// A step of a definition that executes a task or waits.
#[derive(Clone, Debug)]
pub(super) struct Planned {
    pub(super) row: String,
    pub(super) only_reads: bool,
    /// True for an `http` step that its `retry` repeats after a timeout, even with `on_crash: fail`.
    pub(super) is_retried_call: bool,
    /// False for the steps of `finally` and `on_attention`, whose failures undo nothing.
    pub(super) is_body: bool,
}

/// A run with a fault. If the fault makes further steps run, such as an undo, one of these may be repeated.
#[derive(Clone, Debug)]
pub(super) struct Trial {
    pub(super) first: Strike,
    pub(super) then: Option<Strike>,
}

#[derive(Debug)]
pub(super) struct Selection {
    /// How many points with the same origin are tried.
    pub(super) samples: usize,
    pub(super) only: Vec<String>,
    pub(super) skip: Vec<String>,
}

/// The steps of the started workflow, and of the child runs that its `workflow` steps start.
pub(super) fn planned(setup: &Setup) -> Vec<Planned> {
    let mut steps = Vec::new();
    add_planned(setup, &[&setup.workflow.name], ("", true), &mut steps);
    steps
}

/// Adds the steps of the last of `workflows`. The others have led to it, by the path `run`.
fn add_planned(setup: &Setup, workflows: &[&String], (run, is_body): (&str, bool), steps: &mut Vec<Planned>) {
    let found = setup.resources.iter().find_map(|resource| match resource {
        Resource::Workflow { loaded, .. } if workflows.last() == Some(&&loaded.plan.name) => Some(&loaded.plan.steps),
        _ => None,
    });
    for step in
        found.into_iter().flatten().filter(|step| !matches!(step.role, Role::Compensation { .. } | Role::Undoing | Role::Guard { .. }))
    {
        let (row, is_body) = (row_of_step(run, &step.id), is_body && step.role == Role::Body);
        match &step.kind {
            PlannedKind::Task(task) => {
                let is_retried_call = task.builtin == Some(BuiltIn::Http) && task.retry.max_attempts > 1;
                steps.push(Planned { row, only_reads: step.read_only || task.only_reads, is_retried_call, is_body });
            }
            PlannedKind::Wait(_) | PlannedKind::Signal(_) | PlannedKind::Approval(_) => {
                steps.push(Planned { row, only_reads: true, is_retried_call: false, is_body });
            }
            PlannedKind::Workflow(child) if !workflows.contains(&&child.name) => {
                add_planned(setup, &[workflows, &[&child.name]].concat(), (&format!("{row}/"), is_body), steps);
            }
            _ => {}
        }
    }
}

impl Trial {
    /// The strike that the trial is about.
    pub(super) fn last(&self) -> &Strike {
        self.then.as_ref().unwrap_or(&self.first)
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        let Strike { fault, record: Record { point, .. } } = self.last();
        let kind = if point.is_undo() { REPEAT_UNDO } else { fault.name() };
        [kind.to_owned(), point.row(), point.task_row(), format!("{kind}:{}", point.row()), self.to_string()].iter().any(|own| own == name)
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.first)?;
        self.then.iter().try_for_each(|then| write!(f, "+{then}"))
    }
}

impl Selection {
    /// Refuses a name that is certainly wrong, before anything is executed.
    pub(super) fn check(&self, steps: &[Planned]) -> Result<(), Failure> {
        let kinds: Vec<&str> = Fault::ALL.iter().map(|fault| fault.name()).chain([REPEAT_UNDO]).collect();
        let is_step = |name: &str| steps.iter().any(|step| name.split(['(', '/']).next() == step.row.split('/').next());
        let is_trial = |name: &str| name.split_once(':').is_some_and(|(kind, _)| kinds.contains(&kind));
        match self.only.iter().chain(&self.skip).find(|name| !kinds.contains(&name.as_str()) && !is_step(name) && !is_trial(name)) {
            None => Ok(()),
            Some(name) => {
                let rows: Vec<&str> = steps.iter().map(|step| step.row.as_str()).collect();
                let hint = format!("the faults are {}; the steps are {}", kinds.join(", "), rows.join(", "));
                Err(Failure::usage(format!("--only or --skip: `{name}` is no step, fault or trial")).hint(hint))
            }
        }
    }

    /// True if one trial was asked for. Its events are shown, and its effects are left for a look.
    pub(super) fn is_single(&self) -> bool {
        matches!(self.only.as_slice(), [name] if name.contains(':'))
    }

    pub(super) fn wants(&self, trial: &Trial) -> bool {
        self.only.contains(&trial.to_string())
            || ((self.only.is_empty() || self.only.iter().any(|name| trial.has_name(name))) && !self.skips(trial))
    }

    fn skips(&self, trial: &Trial) -> bool {
        self.skip.iter().any(|name| trial.has_name(name))
    }

    /// True if the trial is not wanted itself, but a wanted repetition of an undo follows from it.
    pub(super) fn needs(&self, trial: &Trial) -> bool {
        let (own, row) = (format!("{trial}+"), trial.first.record.point.row());
        let is_for_undo =
            |name: &String| name == REPEAT_UNDO || name.strip_prefix(REPEAT_UNDO).is_some_and(|rest| rest == format!(":{row}"));
        self.only
            .iter()
            .any(|name| name.starts_with(&own) || (is_for_undo(name) && trial.first.fault == Fault::Cancel && !self.skips(trial)))
    }

    /// The trials for the records of the clean run, in their order.
    pub(super) fn first_trials(&self, clean: &[Record], steps: &[Planned]) -> Vec<Trial> {
        let mut by_origin = BTreeMap::<_, Vec<&Record>>::new();
        clean.iter().for_each(|record| by_origin.entry(record.point.origin()).or_default().push(record));
        // Items that run side by side end in any order. This is the order of their numbers.
        by_origin.values_mut().for_each(|all| all.sort_by_cached_key(|record| (record.point.to_string().len(), record.point.clone())));
        let mut trials = Vec::new();
        for record in clean {
            let all = &by_origin[&record.point.origin()];
            let is_sample = (0..self.samples).any(|n| all[n * (all.len() - 1) / (self.samples - 1).max(1)].point == record.point);
            for fault in faults(record, steps.iter().find(|step| step.row == record.point.task_row())) {
                let trial = Trial { first: Strike { fault, record: record.clone() }, then: None };
                let name = trial.to_string();
                if is_sample || self.only.iter().any(|only| *only == name || only.starts_with(&format!("{name}+"))) {
                    trials.push(trial);
                }
            }
        }
        trials
    }

    /// A repetition of each step that only a fault has made run. `passed` has the trials that were undone, with their records.
    pub(super) fn further_trials(&self, clean: &[Record], passed: &[(&Trial, &[Record])]) -> Vec<Trial> {
        let mut trials: Vec<([bool; 3], Trial)> = Vec::new();
        for (base, records) in passed {
            let is_new = |record: &&Record| !clean.iter().any(|other| other.point.origin() == record.point.origin());
            // The undo of a step without an effect has nothing to do, so its repetition would prove nothing.
            let is_idle = |record: &Record| base.first.fault == Fault::FailBefore && base.first.record.point.row() == record.point.row();
            for record in records.iter().filter(is_new).filter(|record| !record.is_once && record.kind == Kind::Task && !is_idle(record)) {
                let then = Some(Strike { fault: Fault::Repeat, record: record.clone() });
                let trial = Trial { first: base.first.clone(), then };
                // An undo has most to do after its own step has succeeded.
                let had_effect = records.iter().any(|other| !other.point.is_undo() && other.point.row() == record.point.row());
                let rank = [self.only.contains(&trial.to_string()), had_effect, base.first.fault != Fault::FailBefore];
                match trials.iter_mut().find(|(_, other)| other.last().record.point.origin() == record.point.origin()) {
                    Some(other) if other.0 < rank => *other = (rank, trial),
                    Some(_) => {}
                    None => trials.push((rank, trial)),
                }
            }
        }
        trials.into_iter().map(|(_, trial)| trial).collect()
    }
}

fn faults(record: &Record, step: Option<&Planned>) -> Vec<Fault> {
    let only_reads = step.is_some_and(|step| step.only_reads) && record.changes.is_empty();
    let can_fail = step.is_none_or(|step| step.is_body) && !record.point.is_undo() && !matches!(record.point.part, Part::Checkpoint { .. });
    let has_effect = record.kind == Kind::Task && !only_reads;
    let applies = |fault: &Fault| match fault {
        _ if record.kind == Kind::Wait => *fault == Fault::Cancel && can_fail,
        Fault::Repeat => has_effect && !record.is_once,
        // For the first call of a function, this is the failure before its task.
        Fault::FailBefore => can_fail && (record.point.part == Part::End || record.entries.start > 0),
        Fault::FailAfter | Fault::Cancel => can_fail && has_effect,
    };
    Fault::ALL.into_iter().filter(applies).collect()
}
