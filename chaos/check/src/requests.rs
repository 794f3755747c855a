//! Who has asked for what: the calls of clients, the requests of parents, and the signals of `emit` steps.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent, StepStatus};
use serde_json::Value;

use crate::{
    joined::{Joined, RunView},
    record::{Call, Operation, RecordedRun},
    testimony::signed,
};

/// The cause of excuses that follow from retention or a purge.
pub(super) const REMOVED: &str = "the run was removed";

/// A signal that one generation of an `emit` step may have sent, because it had an attempt.
pub(super) struct Emitted<'e> {
    pub(super) name: String,
    /// The workflow of the run that the signal starts, if it may start one.
    pub(super) starts: Option<String>,
    /// The end of the step, if it succeeded.
    pub(super) succeeded: Option<&'e HistoryEvent>,
}

impl RecordedRun {
    /// True if the run executes one item of its parent again. It has the name of the parent's workflow, but other steps.
    pub(super) fn is_redrive(&self) -> bool {
        !self.parent_uid.is_empty() && self.run_id.starts_with("redrive-")
    }
}

impl<'e> Joined<'e> {
    /// The operations that name a run by its id or its uid.
    pub(super) fn operations_on(&self, run: &RunView<'_>) -> impl Iterator<Item = &'e Operation> {
        let by = |name: &str| self.operations.get(name).into_iter().flatten().copied();
        by(&run.record.run_id).chain(by(&run.record.run_uid))
    }

    /// The calls on a run that may have taken effect.
    pub(super) fn calls_on(&self, run: &RunView<'_>) -> impl Iterator<Item = &'e Call> {
        self.operations_on(run).filter(|operation| self.may_count(operation)).map(|operation| &operation.call)
    }

    /// False if a refusal proves that the operation had no effect. One after the removal of the run says nothing about
    /// earlier tries.
    pub(super) fn may_count(&self, operation: &Operation) -> bool {
        operation.may_have_been_done() || self.met_removal(operation)
    }

    /// True if the operation was rightly told that its run is gone.
    pub(super) fn met_removal(&self, operation: &Operation) -> bool {
        let mut removals = self.uids.get(operation.call.run()).into_iter().flatten().filter_map(|uid| self.evidence.removed_us(uid));
        matches!(operation.refusal(), Some("RUN_NOT_FOUND" | "RUN_PURGED")) && removals.any(|at| signed(at) <= operation.acked_us())
    }

    pub(super) fn parent_of(&self, run: &RunView<'_>) -> Option<&RunView<'e>> {
        self.runs.get(run.record.parent_uid.as_str())
    }

    /// How many events of this type the parent has about this child.
    pub(super) fn asked_by_parent(&self, child: &RunView<'_>, kind: EventType) -> usize {
        // Most events don't name the child. They are about the one that their step has requested last.
        let mut children: BTreeMap<&str, &str> = BTreeMap::new();
        let mut count = 0;
        for event in self.parent_of(child).into_iter().flat_map(|parent| &parent.record.events) {
            if !event.child_run_uid.is_empty() {
                children.insert(&event.step, &event.child_run_uid);
            }
            count += usize::from(event.r#type() == kind && children.get(event.step.as_str()) == Some(&child.uid()));
        }
        count
    }

    /// The signals of `emit` steps, by the id of the run that they are for.
    pub(super) fn emitted(&self) -> BTreeMap<String, Vec<Emitted<'e>>> {
        let mut emitted: BTreeMap<String, Vec<Emitted<'e>>> = BTreeMap::new();
        for view in self.runs.values().flat_map(|run| run.steps.values()) {
            for (generation, ready) in view.of_type(EventType::StepQueued).chain(view.of_type(EventType::StepLeased)) {
                let was_granted = view.attempts.iter().any(|attempt| attempt.generation == generation && attempt.is_builtin());
                let Some(input) = ready.payload.as_ref().filter(|_| was_granted) else { continue };
                let input: Value = serde_json::from_slice(&input.data).unwrap_or_default();
                let text = |field: &str| input["signal"][field].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
                let Some((run_id, name)) = text("run_id").zip(text("name")) else { continue };
                let mut ends = view.of_type(EventType::StepEnded);
                let succeeded = ends.find(|(of, end)| *of == generation && end.step_status() == StepStatus::Succeeded).map(|(_, end)| end);
                emitted.entry(run_id).or_default().push(Emitted { name, starts: text("workflow"), succeeded });
            }
        }
        emitted
    }

    /// The signals that runs with this id have received, and that neither a client nor a trigger has sent.
    pub(super) fn signals_of_runs(&self, run_id: &str) -> Vec<&'e HistoryEvent> {
        let mut found = Vec::new();
        for run in self.uids.get(run_id).into_iter().flatten().filter_map(|uid| self.runs.get(uid)) {
            found.extend(run.of_type(EventType::SignalReceived).filter(|event| {
                let is_it = |call: &Call| matches!(call, Call::Signal { signal, signal_id, .. } if *signal == event.signal && *signal_id == event.signal_id);
                !event.signal_id.starts_with("trigger:") && !self.calls_on(run).any(is_it)
            }));
        }
        found
    }
}
