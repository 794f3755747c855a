//! Starts a run: settles conflicts with earlier runs of the same id, then decides the start.

use bytes::Bytes;
use quorus_engine::{Command, Rejection, Run, RunInfo, RunStatus, RunUid};
use quorus_node_state::store::LoadedRun;
use quorus_proto::log;
use ractor::ActorProcessingErr;

use super::{
    RunState,
    turn::{Batch, Turn},
};
use crate::{
    dispatch::CreditDraw,
    mailboxes::{Answer, OnConflict, OnReuse, Refusal, StartAsk},
};

/// A started run with more steps is not copied for the caller: the copy would keep this thread busy.
const COPIED_STEPS_MAX: usize = 64;

/// Whether a new run can have the requested run id.
enum RunIdState {
    /// The id is free. `replaces` is the ended run that had it.
    Free { replaces: Option<RunUid> },
    /// The id belongs to this active run, and the request accepts an existing run.
    TakenBy(RunUid),
}

impl RunState {
    /// Starts a run, or answers with the existing run if the request accepts one. `command` makes its first command.
    pub(super) fn start(
        &mut self,
        start: &StartAsk,
        command: fn(&StartAsk) -> Command,
        turn: &mut Turn,
        draw: &mut CreditDraw<'_>,
    ) -> Result<Result<Answer, Refusal>, ActorProcessingErr> {
        let info = &start.info;
        let existing = |uid| Ok(Ok(Answer { uid, existing: true }));
        if let Some(uid) = self.started_before(info)? {
            return existing(uid);
        }
        // Compile the plan first: a definition that does not compile must not end an existing run.
        let plan = match self.with.context.plans.compile(&info.digest, start.definition.clone()) {
            Ok(plan) => plan,
            Err(error) => return Ok(Err(Refusal::Broken(error.to_string()))),
        };
        let replaces = match self.free_run_id(start, turn, draw) {
            Ok(RunIdState::Free { replaces }) => replaces,
            Ok(RunIdState::TakenBy(uid)) => return existing(uid),
            Err(refusal) => return Ok(Err(refusal)),
        };
        if self.with.store.definition(&info.digest)?.is_none() {
            let digest = Bytes::copy_from_slice(&info.digest);
            turn.definition = Some(log::StoredDefinition { digest, workflow: start.definition.clone() });
        }
        self.run = Some(Run::new(RunInfo::clone(info), plan));
        turn.batches.push(Batch::new(info.uid, 0, replaces));
        let started = self.command(&command(start), turn, draw);
        if let (Some(slot), Some(run)) = (&start.started, &self.run) {
            *slot.lock() = (run.steps().len() <= COPIED_STEPS_MAX).then(|| Box::new(copy(run)));
        }
        Ok(started.map(|_| Answer { uid: info.uid, existing: false }))
    }

    /// Returns the run that an earlier copy of the same request started.
    fn started_before(&self, info: &RunInfo) -> Result<Option<RunUid>, ActorProcessingErr> {
        if let Some(run) = self.run.as_ref().filter(|run| run.info().request_id == info.request_id) {
            return Ok(Some(run.info().uid));
        }
        let known = self.with.store.request(&info.namespace, &info.run_id, &info.request_id)?;
        Ok(known.map(|request| request.uid))
    }

    /// Makes the run id free for a new run. Ends the active run that has the id, if the request
    /// allows it.
    fn free_run_id(&mut self, start: &StartAsk, turn: &mut Turn, draw: &mut CreditDraw<'_>) -> Result<RunIdState, Refusal> {
        let Some(run) = &self.run else { return Ok(RunIdState::Free { replaces: None }) };
        // No policy lets a dry run end a real run or stand for one, or the other way round.
        if run.info().dry_run != start.info.dry_run {
            return Err(Rejection::RunExists.into());
        }
        let (uid, status) = (run.info().uid, run.head().status);
        let principal = start.info.principal.clone();
        if status.is_final() {
            let allowed = match start.on_reuse {
                OnReuse::Allow => true,
                OnReuse::AllowIfFailed => status != RunStatus::Succeeded,
                OnReuse::Reject => false,
            };
            if !allowed {
                return Err(Rejection::RunExists.into());
            }
            return Ok(RunIdState::Free { replaces: Some(uid) });
        }
        match start.on_conflict {
            OnConflict::Reject => return Err(Rejection::RunExists.into()),
            OnConflict::UseExisting => return Ok(RunIdState::TakenBy(uid)),
            OnConflict::TerminateExisting => {
                let reason = "replaced by a new run with the same id".to_owned();
                self.command(&Command::Terminate { principal, reason }, turn, draw)?;
            }
            OnConflict::CancelExisting => {
                let reason = "to be replaced by a new run with the same id".to_owned();
                self.command(&Command::Cancel { principal, reason, compensate: true }, turn, draw)?;
                if self.run.as_ref().is_some_and(|run| !run.head().status.is_final()) {
                    return Err(Refusal::Ending);
                }
            }
        }
        Ok(RunIdState::Free { replaces: Some(uid) })
    }
}

/// The command that starts a run.
pub(super) fn command(start: &StartAsk) -> Command {
    let info = Box::new(start.info.clone());
    match start.ended.as_slice() {
        [] => Command::Start(info),
        ended => Command::Redrive { info, ended: ended.to_vec() },
    }
}

fn copy(run: &Run) -> LoadedRun {
    LoadedRun { info: run.info().clone(), head: run.head().clone(), steps: run.steps().clone(), signals: run.signals().clone() }
}
