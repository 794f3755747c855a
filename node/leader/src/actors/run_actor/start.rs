//! Starts a run: settles conflicts with earlier runs of the same id, then decides the start.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use quorus_engine::{Command, Judge as _, PolicySubject, Rejection, Run, RunInfo, RunStatus, RunUid, Verdicts};
use quorus_node_state::store::LoadedRun;
use quorus_proto::log;
use ractor::ActorProcessingErr;

use super::{
    BYTES_MAX, RunState,
    turn::{Batch, Turn},
};
use crate::{
    actors::policies::LeaderJudge,
    dispatch::CreditDraw,
    mailboxes::{Answer, OnConflict, OnReuse, Refusal, StartAsk},
};

/// A started run with more steps is not copied for the caller: the copy would keep this thread busy.
const COPIED_STEPS_MAX: usize = 64;

/// Whether a new run can have the requested run id.
enum RunIdState {
    /// The new run can have the id. `replaces` is the run that has it now, and that has ended or has to be ended.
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
        let replaces = match self.run_id_state(start) {
            Ok(RunIdState::Free { replaces }) => replaces,
            Ok(RunIdState::TakenBy(uid)) => return existing(uid),
            Err(refusal) => return Ok(Err(refusal)),
        };
        let (run, command) = (Run::new(RunInfo::clone(info), plan), command(start));
        // A start that is denied must not end an existing run, either. A run that is buried does nothing, so it is not judged.
        let verdicts = if matches!(command, Command::Bury(_)) { Ok(Verdicts::default()) } else { self.judge_start(&run) };
        match verdicts.and_then(|verdicts| self.end_active_run(start, turn, draw).map(|()| verdicts)) {
            Ok(verdicts) => turn.of_start = Some(verdicts),
            Err(refusal) => return Ok(Err(refusal)),
        }
        // An erasure may delete the definition at any time. A start after other batches must not be refused for that, because
        // they would be applied without their effects.
        if !turn.batches.is_empty() || !self.with.led.has_definition(&self.with.store, &info.digest)? {
            let digest = Bytes::copy_from_slice(&info.digest);
            turn.definition = Some(log::StoredDefinition { digest, workflow: start.definition.clone(), shard_offset: 0 });
            // End the turn here: it has room for one definition.
            turn.bytes = BYTES_MAX;
        }
        self.run = Some(run);
        turn.batches.push(Batch::new(info.uid, 0, replaces));
        let started = self.command(&command, turn, draw);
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

    /// Returns the verdicts of the policies about a run that is not started yet, or their denial.
    fn judge_start(&self, run: &Run) -> Result<Verdicts, Refusal> {
        let (book, subject) = (self.with.context.system.policies(), PolicySubject::Start { run });
        let judge = || LeaderJudge { book: &book, of_start: None }.judge(&subject, self.with.context.clock.now());
        // As in a decision, a bug that one run triggers must not end the other runs of the shard.
        let verdicts =
            catch_unwind(AssertUnwindSafe(judge)).map_err(|_| Refusal::Broken("a policy panicked; see the node's log".to_owned()))?;
        match verdicts.denial(&subject) {
            Some(denial) => Err(Rejection::PolicyDenied(Box::new(denial)).into()),
            None => Ok(verdicts),
        }
    }

    /// Whether the request lets a new run have the run id. Changes nothing.
    fn run_id_state(&self, start: &StartAsk) -> Result<RunIdState, Refusal> {
        let Some(run) = &self.run else { return Ok(RunIdState::Free { replaces: None }) };
        // No policy lets a dry run end a real run or stand for one, or the other way round.
        if run.info().dry_run != start.info.dry_run {
            return Err(Rejection::RunExists.into());
        }
        let (uid, status) = (run.info().uid, run.head().status);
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
            OnConflict::Reject => Err(Rejection::RunExists.into()),
            OnConflict::UseExisting => Ok(RunIdState::TakenBy(uid)),
            OnConflict::TerminateExisting | OnConflict::CancelExisting => Ok(RunIdState::Free { replaces: Some(uid) }),
        }
    }

    /// Ends the active run that has the run id, if there is one, in the way that the request asks for.
    fn end_active_run(&mut self, start: &StartAsk, turn: &mut Turn, draw: &mut CreditDraw<'_>) -> Result<(), Refusal> {
        if self.run.as_ref().is_none_or(|run| run.head().status.is_final()) {
            return Ok(());
        }
        let principal = start.info.principal.clone();
        match start.on_conflict {
            OnConflict::Reject | OnConflict::UseExisting => return Err(Rejection::RunExists.into()),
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
        Ok(())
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
