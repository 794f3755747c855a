//! Finds out whether a run would accept a change. The engine decides the command on a copy of the run, and the decision is
//! dropped.

use std::sync::Arc;

use quorus_engine::{
    ApprovalsBehind, Command, Compensation, Context, Millis, NoCredits, Plan, Principal, Rejection, Run, StepId, StepStatus, decide,
};
use quorus_node_request::wire::errors;
use quorus_node_state::store::LoadedRun;
use quorus_proto::v1;
use tonic::Status;

use crate::ServiceContext;

/// A copy of a run, with what the engine needs to decide its commands.
pub(super) struct Trial<'c> {
    context: &'c ServiceContext,
    pub(super) run: Run,
    behind: ApprovalsBehind,
}

impl<'c> Trial<'c> {
    pub(super) fn new(context: &'c ServiceContext, run: LoadedRun, plan: Arc<Plan>) -> Result<Self, Status> {
        let LoadedRun { info, head, steps, signals } = run;
        let run = Run::load(info, head, steps, signals, plan);
        let behind = context.plans.approvals_behind(&context.system, &run).map_err(|error| errors::internal(&error))?;
        Ok(Self { context, run, behind })
    }

    pub(super) fn decide(&self, command: &Command) -> Result<(), Rejection> {
        let system = &self.context.system;
        let book = system.policies();
        let mut inputs = Context {
            now: self.context.clock.now(),
            seed: 0,
            lease: Millis(0),
            cancel_grace: Millis(0),
            run_bytes_max: usize::MAX,
            allow_unverified: system.allows_unverified_approvals(),
            parks: false,
            used_by_all: 0.0,
            behind: &self.behind,
            era: 0,
            restores: system.restores(),
            last_lines: &|_, _| None,
            refuses_child: &|_, _| None,
            is_cost: &|_| false,
            policies: book.policies(),
            credits: &mut NoCredits,
        };
        decide(&self.run, command, &mut inputs).map(drop)
    }

    /// True if the command is accepted, or is refused only for a reason that another person or a raised budget removes.
    fn is_possible(&self, command: &Command) -> bool {
        use Rejection::{BudgetSpent, NotAnApprover, StarterExcluded, Unverified};
        matches!(self.decide(command), Ok(()) | Err(Unverified(_) | NotAnApprover { .. } | StarterExcluded(_) | BudgetSpent(_)))
    }
}

/// The functions that a retry would call again, with the lengths of their journals.
pub fn stopped_functions(run: &LoadedRun) -> impl Iterator<Item = (&StepId, u32)> {
    let is_undoing = run.head.compensation == Compensation::Running;
    run.steps.iter().filter_map(move |(id, state)| {
        let has_stopped = matches!(state.status, StepStatus::Failed | StepStatus::Cancelled) && !state.handled && !id.is_undoing();
        Some((id, state.journal.as_ref().filter(|_| has_stopped && !is_undoing)?.length))
    })
}

/// The repairs that a run, and one of its steps, would accept now. `step` may be empty.
///
/// # Errors
/// If the workflows that its steps start can't be read.
pub fn possible_repairs(context: &ServiceContext, run: LoadedRun, plan: Arc<Plan>, step: &str) -> Result<v1::PossibleRepairs, Status> {
    let has_stopped_function = stopped_functions(&run).next().is_some();
    let trial = Trial::new(context, run, plan)?;
    let (principal, reason) = (Principal::default, String::new);
    let can_retry =
        |keep_journal| trial.is_possible(&Command::Retry { principal: principal(), reason: reason(), raise_budget: 0.0, keep_journal });
    let can_skip = |step: StepId| trial.is_possible(&Command::Skip { step, output: None, principal: principal(), reason: reason() });
    let can_restart = |step: StepId| trial.is_possible(&Command::RestartFrom { step, principal: principal(), reason: reason() });
    let step = (!step.is_empty()).then(|| StepId::from(step));
    Ok(v1::PossibleRepairs {
        retry: can_retry(false),
        keep_journal: has_stopped_function && can_retry(true),
        compensate: trial.is_possible(&Command::Compensate { principal: principal(), reason: reason(), notify: None }),
        restart: step.clone().is_some_and(can_restart),
        skip: step.clone().is_some_and(can_skip),
        skip_compensation: step.is_some_and(|step| step.undoes().is_none() && can_skip(step.compensation())),
    })
}
