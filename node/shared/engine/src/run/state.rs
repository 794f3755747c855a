//! [`Run`]: the stored state of a run, plus the index that is derived from it.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc};

use super::documents::Documents;
use super::draft::NextState;
use super::index::{EntrySummary, Index};
use super::instance::{self, Instance, ScopeId};
use super::states::States;
use crate::{
    Event, EventKind, Plan, PlannedStep, RunHead, RunInfo, RunStatus, SignalKey, SignalState, StateMut, StepEntries, StepId, StepState,
    StepStatus, fold,
};

/// The working state of one run on the leader. The module comment explains how it is kept.
#[derive(Debug)]
pub struct Run {
    info: Arc<RunInfo>,
    plan: Arc<Plan>,
    stored: Stored,
    pub(super) index: Index<'static>,
    pub(super) documents: Documents,
}

/// The stored state of a run: its head, and the entries of its steps and signals.
#[derive(Debug, Default)]
struct Stored {
    head: RunHead,
    steps: StepEntries,
    signals: BTreeMap<SignalKey, SignalState>,
}

impl StateMut for Stored {
    type Error = Infallible;

    fn head(&mut self) -> Result<&mut RunHead, Infallible> {
        Ok(&mut self.head)
    }

    fn step(&mut self, id: &StepId) -> Result<&mut StepState, Infallible> {
        Ok(self.steps.entry(id.clone()).or_default())
    }

    fn signal(&mut self, key: &SignalKey) -> Result<&mut SignalState, Infallible> {
        Ok(self.signals.entry(key.clone()).or_default())
    }
}

/// The stored state together with the plan, which is needed to interpret it.
struct StoredView<'a> {
    plan: &'a Plan,
    stored: &'a Stored,
}

impl States for StoredView<'_> {
    fn plan(&self) -> &Plan {
        self.plan
    }

    fn head(&self) -> &RunHead {
        &self.stored.head
    }

    fn entry(&self, id: &StepId) -> Option<&StepState> {
        self.stored.steps.get(id).map(|state| &**state)
    }
}

impl Run {
    /// A run before its first event. The only valid commands for it are [`crate::Command::Start`]
    /// and [`crate::Command::Redrive`].
    pub fn new(info: RunInfo, plan: Arc<Plan>) -> Self {
        Self::load(info, RunHead::default(), BTreeMap::new(), BTreeMap::new(), plan)
    }

    /// Loads a run from its stored state. `plan` must be that of [`RunHead::migrated`], if the run
    /// was migrated.
    pub fn load(info: RunInfo, head: RunHead, steps: StepEntries, signals: BTreeMap<SignalKey, SignalState>, plan: Arc<Plan>) -> Self {
        let stored = Stored { head, steps, signals };
        let index = Index::build(
            &StoredView { plan: &plan, stored: &stored },
            stored.steps.iter().map(|(id, state)| (id, &**state)),
            stored.signals.iter(),
        );
        Self { info: Arc::new(info), plan, stored, index, documents: Documents::default() }
    }

    /// Replaces the plan, after [`crate::EventKind::RunMigrated`] was applied.
    pub fn replan(self, plan: Arc<Plan>) -> Self {
        let Stored { head, steps, signals } = self.stored;
        Self::load((*self.info).clone(), head, steps, signals, plan)
    }

    /// Folds an event into the state and updates the derived index. The cost grows only with the
    /// number of steps that depend on the event's step.
    pub fn apply(&mut self, event: &Event) {
        let plan = self.plan.clone();
        let before = event.step().and_then(|id| Instance::of(&plan, id)).map(|instance| {
            let summary = EntrySummary::of(&StoredView { plan: &plan, stored: &self.stored }, &instance);
            (instance, summary)
        });
        let Ok(()) = fold(&mut self.stored, event);
        self.forget_outdated(event);
        self.index.follow(&StoredView { plan: &plan, stored: &self.stored }, event, self.stored.head.seq, before);
    }

    /// Applies the events of a decision at once. `next` is the state that this decision led to, so the events are not
    /// folded again. The result is the same as that of [`Run::apply`] for each event.
    pub fn take_over(&mut self, next: NextState, events: &[Event]) {
        self.stored.head = next.head;
        self.stored.steps.extend(next.steps);
        self.stored.signals.extend(next.signals);
        events.iter().for_each(|event| self.forget_outdated(event));
        self.index.merge(next.index);
    }

    /// Replaces the info at the start of the run, and drops forgotten signals and the cached documents that the event changes.
    fn forget_outdated(&mut self, event: &Event) {
        if let EventKind::RunStarted(info) = &event.kind {
            self.info = Arc::new((**info).clone());
            self.documents = Documents::default();
        }
        if let EventKind::FunctionChanged { change, .. } = &event.kind {
            change.forgotten().iter().for_each(|(key, _)| drop(self.stored.signals.remove(key)));
        }
        if let Some(id) = event.step() {
            self.documents.forget(id);
        }
    }

    /// The part of the run that never changes after its start.
    pub fn info(&self) -> &RunInfo {
        &self.info
    }

    /// The parameters of the template in which a step is written. `None` outside of templates, and if they can't be evaluated.
    pub fn parameters_around(&self, id: &StepId) -> Option<Arc<serde_json::Value>> {
        let group = super::instance::ancestors(&self.plan, self.plan.planned(id)?).find(|group| group.parameters().is_some())?;
        let instance = Instance::of(&self.plan, &super::instance::seen_from(&self.plan, id.within().as_ref(), group))?;
        super::Draft::new(self).parameters(&instance).ok()
    }

    /// The input of the run as JSON, or why it is none.
    pub(crate) fn parsed_input(&self) -> super::documents::Document {
        self.documents.input(&self.info)
    }

    /// The part of the run that changes with its events: status, phase, timers and so on.
    pub fn head(&self) -> &RunHead {
        &self.stored.head
    }

    /// The plan that the run executes.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// SHA-256 of the definition that the run currently executes: after a migration, that of the
    /// new version.
    pub fn digest(&self) -> [u8; 32] {
        self.head().migrated.as_ref().map_or(self.info.digest, |migrated| migrated.digest)
    }

    /// The entries of all steps that were started, including those from earlier generations.
    pub fn steps(&self) -> &StepEntries {
        &self.stored.steps
    }

    /// True if no attempt of this step may start now. Either the run is paused, or the step is
    /// ordinary work and the run needs attention or has used up its budget.
    pub fn holds_back(&self, id: &StepId) -> bool {
        let head = self.head();
        let holds_forward = head.status == RunStatus::NeedsAttention || head.spent.is_some();
        head.paused_by.is_some() || holds_forward && instance::goes_forward(&self.plan, id)
    }

    /// The entry of a step, if the step was started.
    pub fn step(&self, id: &StepId) -> Option<&StepState> {
        self.stored.steps.get(id).map(|state| &**state)
    }

    /// The planned step of an entry. For an item, this is its container.
    pub fn planned(&self, id: &StepId) -> Option<&PlannedStep> {
        Instance::of(&self.plan, id).map(|instance| instance.step)
    }

    /// True if the entry belongs to the current generation of its scope. Other entries are left
    /// over from before a retry or repair.
    pub fn is_current(&self, id: &StepId) -> bool {
        Instance::of(&self.plan, id).is_some_and(|instance| self.stored_view().current(&instance).is_some())
    }

    /// The entry of `step` that an expression inside of `item` reads. Where both are in the same
    /// container, it is the entry in the same item.
    pub fn seen_by_item(&self, item: &StepId, step: &StepId) -> Option<&StepState> {
        let id = instance::seen_from(&self.plan, Some(item), self.plan.step(step)?);
        self.step(&id).filter(|_| self.is_current(&id))
    }

    /// The entry of a received signal.
    pub fn signal(&self, key: &SignalKey) -> Option<&SignalState> {
        self.stored.signals.get(key)
    }

    /// The signals that the run received, ordered by name and then by arrival.
    pub fn signals(&self) -> &BTreeMap<SignalKey, SignalState> {
        &self.stored.signals
    }

    /// The status of a step as users see it. A step that was never started is pending, or cancelled
    /// once the run has ended.
    pub fn step_status(&self, id: &StepId) -> StepStatus {
        match self.step(id) {
            Some(state) if state.status != StepStatus::Pending && self.is_current(id) => state.status,
            _ if self.head().status.is_final() => StepStatus::Cancelled,
            _ => StepStatus::Pending,
        }
    }

    /// All entries that were started and have not ended, including containers and items. Ordered by
    /// scope, then by plan order.
    pub fn open_steps(&self) -> impl Iterator<Item = (&StepId, &StepState)> {
        self.index.open.from(std::ops::Bound::Unbounded).filter_map(|((scope, position), ())| {
            let id = instance::entry_at(&self.plan, scope, *position)?;
            self.stored.steps.get_key_value(&id).map(|(id, state)| (id, &**state))
        })
    }

    /// Number of items that a running container has started, and how they ended. `None` if the
    /// container is not running.
    pub fn progress(&self, id: &StepId) -> Option<Progress> {
        let tally = self.index.tallies.get(&Some(id.clone()))?;
        Some(Progress { started: tally.next, succeeded: tally.succeeded, failed: tally.failed })
    }

    /// The steps that a compensation of the run would undo, in that order: the step that ended last
    /// comes first. Only steps that did their work, or may have, and that have a compensation are
    /// listed. A container stands for everything in it.
    pub fn undone_last_first(&self) -> Vec<StepId> {
        let scope: ScopeId = None;
        self.index.undo_in(&scope).filter_map(|position| instance::entry_at(&self.plan, &scope, position)).collect()
    }

    /// True if steps are ready that no decision has started yet, because a fan-out was too large
    /// for one decision. Every decision starts more of them; [`crate::Command::Advance`] does
    /// nothing else. Such a run always has an open step, too, so its recorded waker brings the run
    /// back after a change of leader.
    ///
    /// Ready steps that wait for the run's slot, for people, or for room, are no backlog: no decision would start them.
    pub fn has_backlog(&self) -> bool {
        let status = self.head().status;
        if self.head().seq == 0 || status.is_final() || status == RunStatus::Queued {
            return false;
        }
        self.index
            .first_with_room(&self.stored_view(), |instance| status != RunStatus::NeedsAttention || !instance.goes_forward())
            .is_some()
    }

    fn stored_view(&self) -> StoredView<'_> {
        StoredView { plan: &self.plan, stored: &self.stored }
    }

    /// Number of entries in the derived index.
    #[cfg(test)]
    pub(crate) fn remembered(&self) -> usize {
        self.index.len()
    }

    /// The derived index, so that tests can compare it with that of a rebuilt run.
    #[cfg(test)]
    pub(crate) fn derived(&self) -> impl PartialEq + std::fmt::Debug {
        self.index.entries()
    }
}

/// Progress of a `for_each` or `repeat`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of items that were started.
    pub started: u32,
    /// Number of items that succeeded.
    pub succeeded: u32,
    /// Number of items that ended otherwise, or are undoing their work after a failure.
    pub failed: u32,
}
