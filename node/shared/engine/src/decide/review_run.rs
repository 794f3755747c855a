//! Reviews the run itself after something in it changed: decides its next phase, and how it ends.

use super::{Decider, activate::output};
use crate::run::{Instance, States};
use crate::{AttentionCause, EventKind, Failure, OnFailure, Payload, Phase, RunOn, RunStatus, StepId};

impl Decider<'_, '_, '_> {
    pub(super) fn review_run(&mut self) {
        let head = self.draft.head();
        match head.status {
            RunStatus::Running | RunStatus::Failing | RunStatus::Cancelling | RunStatus::Compensating => {}
            RunStatus::Queued
            | RunStatus::NeedsAttention
            | RunStatus::Succeeded
            | RunStatus::Failed
            | RunStatus::Cancelled
            | RunStatus::Terminated => return,
        }
        let is_still = !self.draft.index.has_open(&None);
        // Also true if the run was cancelled after the failure.
        let has_failed = head.failure.is_some();
        let phase = head.phase();
        match phase {
            Phase::Forward if self.fails_late(&None) => {}
            Phase::Forward => self.review_run_forward(),
            // The run was reopened after its end, but was denied a slot. So it ends again without
            // doing anything.
            Phase::Compensating | Phase::Compensated | Phase::Finally | Phase::Rewinding if self.has_no_slot() => self.finish(),
            Phase::Stopping if is_still && has_failed && self.run_is_observed() => self.enter_run(Phase::Observing),
            Phase::Stopping if is_still => self.turn_back(),
            Phase::Observing if is_still && !self.draft.index.has_ready(&None) => self.turn_back(),
            Phase::Compensating => self.unwind(&None),
            Phase::Compensated => self.come_to_the_end(),
            Phase::Finally => {
                let plan = self.draft.run.plan();
                if plan.finally.iter().all(|&index| self.has_ended(&plan.steps[index].id)) {
                    self.finish();
                }
            }
            Phase::Rewinding => self.rewind(),
            Phase::Stopping | Phase::Observing | Phase::Closing => {}
        }
    }

    pub(super) fn enter_run(&mut self, phase: Phase) {
        let deadline = match phase {
            Phase::Compensating => self.compensation_deadline(),
            // Rewinding is over. The run's timeout starts from now.
            Phase::Forward => self.forward_deadline(),
            _ => None,
        };
        self.push(EventKind::PhaseChanged { scope: None, phase, failure: None, deadline });
    }

    fn run_is_observed(&self) -> bool {
        let plan = self.draft.run.plan();
        plan.body.iter().any(|&index| plan.steps[index].run_on != RunOn::Success)
    }

    fn has_ended(&self, id: &StepId) -> bool {
        let instance = Instance::of(self.draft.run.plan(), id);
        instance.and_then(|instance| self.draft.current(&instance)).is_some_and(|state| state.status.is_final())
    }

    fn review_run_forward(&mut self) {
        let ended = self.draft.index.tallies.get(&None).map_or(0, |tally| tally.ended);
        if (ended as usize) < self.draft.run.plan().body.len() || self.draft.head().seq == 0 {
            return;
        }
        self.draft.begin_step();
        match self.run_output() {
            Err(failure) if self.draft.run.plan().finally.is_empty() && self.draft.index.undo_in(&None).next().is_none() => {
                self.end_run(RunStatus::Failed, None, Some(failure));
            }
            Err(failure) => self.fail_run(failure),
            Ok(_) => self.come_to_the_end(),
        }
    }

    /// Everything that was executing has stopped. Decides whether the run undoes its work, is held
    /// for attention, or keeps its work and ends.
    pub(super) fn turn_back(&mut self) {
        let head = self.draft.head();
        let cancelled = head.cancelled_by.is_some();
        if self.has_no_slot() {
            return self.finish();
        }
        if !cancelled && self.draft.run.plan().on_failure == OnFailure::Hold && !self.is_dry_run() {
            let failure = head.failure.clone();
            return self.ask_for_attention(AttentionCause::Hold, None, failure);
        }
        if !cancelled || head.cancel_compensates {
            if head.no_return > 0 {
                return self.point_of_no_return(&None);
            }
            if self.draft.index.undo_in(&None).next().is_some() {
                return self.enter_run(Phase::Compensating);
            }
        }
        self.come_to_the_end();
    }

    /// Executes `finally`, or ends the run if it has none.
    pub(super) fn come_to_the_end(&mut self) {
        if self.draft.run.plan().finally.is_empty() { self.finish() } else { self.enter_run(Phase::Finally) }
    }

    fn finish(&mut self) {
        // Stop the steps that the run does not wait for, such as those of `on_attention`.
        if self.draft.index.has_open(&None) {
            return self.stop_steps(&None, "the run has ended");
        }
        let head = self.draft.head();
        if head.cancelled_by.is_some() {
            return self.end_run(RunStatus::Cancelled, None, None);
        }
        if head.failure.is_some() {
            return self.end_run(RunStatus::Failed, None, None);
        }
        match self.run_output() {
            Ok(output) => self.end_run(RunStatus::Succeeded, output, self.stop_of_run()),
            Err(failure) => self.end_run(RunStatus::Failed, None, Some(failure)),
        }
    }

    fn run_output(&self) -> Result<Option<Payload>, Failure> {
        let Some(template) = &self.draft.run.plan().output else { return Ok(None) };
        let value = template.render(&self.draft.view_of_run());
        if matches!(value, Err(crate::EvaluationError::TooLarge)) {
            return Err(Failure {
                kind: crate::failure_type::OUTPUT_TOO_LARGE.to_owned(),
                message: "the run's output is larger than 2 MiB".to_owned(),
                ..Failure::default()
            });
        }
        output(value, "output").map(Some).or_else(|failure| if self.is_unknown(&failure) { Ok(None) } else { Err(failure) })
    }

    fn end_run(&mut self, status: RunStatus, output: Option<Payload>, failure: Option<Failure>) {
        let unknown_result = self.reports_unknown_result();
        self.push(EventKind::RunEnded { status, output, failure, principal: None, reason: String::new(), unknown_result });
    }
}
