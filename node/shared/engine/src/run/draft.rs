//! The state that decisions are made on: the run as it is applied, plus the changes of the events
//! that were decided but not applied yet.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Bound;
use std::sync::Arc;

use serde_json::Value;

use super::documents::{self, Document, Part};
use super::index::{EntryKey, EntrySummary, Index};
use super::instance::{Instance, ScopeId};
use super::states::States;
use super::{Run, View};
use crate::EvaluationError;
use crate::expr::{BYTES_PER_ROUND, ROUNDS_MAX};
use crate::{Event, EventKind, Plan, RunHead, SignalKey, SignalState, StateMut, StepEntries, StepId, StepState, Timestamp, fold};

/// Layer over a run that holds the events decided so far and their effect on the state. Copies only
/// the entries that an event changes.
pub(crate) struct Draft<'a> {
    pub(crate) run: &'a Run,
    /// Time of the current decision.
    pub(crate) now: Timestamp,
    changed: Changed<'a>,
    pub(crate) index: Index<'a>,
    /// Scopes with changes that have not been reviewed yet: the scope may now complete, fail or
    /// start something.
    touched: BTreeSet<ScopeId>,
    events: Vec<Event>,
    /// Estimated size of the events in bytes.
    bytes: usize,
    parsed: RefCell<BTreeMap<(StepId, Part), Document>>,
    /// Cost of the evaluated expressions in rounds (upper estimate): for the whole draft in
    /// `rounds`, for the step that is being started in `rounds_of_step`.
    rounds: Cell<f64>,
    rounds_of_step: Cell<f64>,
}

/// The state of a run after a decision that is not applied yet. [`Run::take_over`] applies it.
#[derive(Debug)]
pub struct NextState {
    pub(super) head: RunHead,
    /// The entries that the decision has changed.
    pub(super) steps: StepEntries,
    pub(super) signals: BTreeMap<SignalKey, SignalState>,
    /// The changes of the index.
    pub(super) index: Index<'static>,
}

struct Changed<'a> {
    run: &'a Run,
    head: RunHead,
    steps: StepEntries,
    signals: BTreeMap<SignalKey, SignalState>,
}

impl StateMut for Changed<'_> {
    type Error = Infallible;

    fn head(&mut self) -> Result<&mut RunHead, Infallible> {
        Ok(&mut self.head)
    }

    fn step(&mut self, id: &StepId) -> Result<&mut StepState, Infallible> {
        let run = self.run;
        Ok(self.steps.entry(id.clone()).or_insert_with(|| Box::new(run.step(id).cloned().unwrap_or_default())))
    }

    fn signal(&mut self, key: &SignalKey) -> Result<&mut SignalState, Infallible> {
        let run = self.run;
        Ok(self.signals.entry(key.clone()).or_insert_with(|| run.signal(key).cloned().unwrap_or_default()))
    }
}

impl States for Changed<'_> {
    fn plan(&self) -> &Plan {
        self.run.plan()
    }

    fn head(&self) -> &RunHead {
        &self.head
    }

    fn entry(&self, id: &StepId) -> Option<&StepState> {
        self.steps.get(id).map(|state| &**state).or_else(|| self.run.step(id))
    }
}

impl States for Draft<'_> {
    fn plan(&self) -> &Plan {
        self.run.plan()
    }

    fn head(&self) -> &RunHead {
        &self.changed.head
    }

    fn entry(&self, id: &StepId) -> Option<&StepState> {
        self.changed.entry(id)
    }
}

impl<'a> Draft<'a> {
    pub(crate) fn new(run: &'a Run) -> Self {
        Self {
            run,
            now: Timestamp::default(),
            changed: Changed { run, head: run.head().clone(), steps: BTreeMap::new(), signals: BTreeMap::new() },
            index: run.index.draft(),
            touched: BTreeSet::new(),
            events: Vec::new(),
            bytes: 0,
            parsed: RefCell::default(),
            rounds: Cell::new(0.0),
            rounds_of_step: Cell::new(0.0),
        }
    }

    /// The state after the events of this draft.
    pub(crate) fn into_next_state(self) -> NextState {
        let Changed { run: _, head, steps, signals } = self.changed;
        NextState { head, steps, signals, index: Index::detached(self.index) }
    }

    /// Adds an event and folds it at once, so that the next decision sees the state after it.
    pub(crate) fn push(&mut self, kind: EventKind) {
        self.bytes += kind.bytes();
        let event = Event { time: self.now, kind };
        let instance = event.step().and_then(|id| Instance::of(self.run.plan(), id));
        let before = instance.map(|instance| {
            let summary = EntrySummary::of(&self.changed, &instance);
            (instance, summary)
        });
        let Ok(()) = fold(&mut self.changed, &event);
        if let Some((instance, _)) = &before {
            for part in [Part::Output, Part::Items] {
                self.parsed.get_mut().remove(&(instance.id.clone(), part));
            }
            self.touched.insert(instance.scope.clone());
            if instance.step.kind.is_container() {
                self.touched.insert(Some(instance.id.clone()));
            }
            if let Some(undone) = instance.id.undoes() {
                self.touched.insert(Some(undone));
            }
        } else {
            self.touched.insert(None);
        }
        self.index.follow(&self.changed, &event, self.changed.head.seq, before);
        self.events.push(event);
    }

    pub(crate) fn head(&self) -> &RunHead {
        &self.changed.head
    }

    /// The entry of a step, if the step was started. The entry may be from an earlier generation.
    pub(crate) fn step(&self, id: &StepId) -> Option<&StepState> {
        self.entry(id)
    }

    /// SHA-256 of the definition that the run currently executes: after a migration, that of the
    /// new version.
    pub(crate) fn digest(&self) -> [u8; 32] {
        self.head().migrated.as_ref().map_or(self.run.info().digest, |migrated| migrated.digest)
    }

    /// The entry of a received signal.
    pub(crate) fn signal(&self, key: &SignalKey) -> Option<&SignalState> {
        self.changed.signals.get(key).or_else(|| self.run.signal(key))
    }

    /// What the expressions of this step can read.
    pub(crate) fn view(&self, instance: &Instance<'_>) -> View<'_, 'a> {
        let within = if instance.item.is_some() { Some(instance.id.clone()) } else { instance.within() };
        View { draft: self, within, undoes: instance.id.undoes(), given: None, now: self.now }
    }

    /// What the expressions of the workflow itself can read, such as `output` and
    /// `concurrency.key`.
    pub(crate) fn view_of_run(&self) -> View<'_, 'a> {
        View { draft: self, within: None, undoes: None, given: None, now: self.now }
    }

    /// The next step that may start. Steps of inner scopes come first, and within a scope the plan
    /// order counts, so that work in progress is finished before new work starts.
    pub(crate) fn next_ready(&self) -> Option<EntryKey> {
        let (scope, _) = self.index.ready.last()?;
        self.index.ready.from(Bound::Included(&(scope.clone(), 0))).next().map(|(place, ())| place.clone())
    }

    /// Removes and returns the next scope that has to be reviewed.
    pub(crate) fn take_touched(&mut self) -> Option<ScopeId> {
        // Review inner scopes first: their end is a change for the scope around them.
        self.touched.pop_last()
    }

    /// Marks a scope for review although no event changed it.
    pub(crate) fn touch(&mut self, scope: ScopeId) {
        self.touched.insert(scope);
    }

    pub(crate) fn has_any_open(&self) -> bool {
        self.index.open.first().is_some()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// True if the expressions of this draft have used up the cost limit of a single step. The rest
    /// is then left to the next decision.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.rounds.get() >= ROUNDS_MAX
    }

    /// Resets the cost of expressions per step: each step has its own limit.
    pub(crate) fn begin_step(&self) {
        self.rounds_of_step.set(0.0);
    }

    /// Removes and returns the events that were added since the last call.
    pub(crate) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Adds the cost of policies. It counts for the decision, but not for the limit of the step's own expressions.
    pub(crate) fn spend_on_policies(&self, rounds: f64) {
        self.rounds.set(self.rounds.get() + rounds);
    }

    pub(super) fn spend(&self, rounds: f64) -> Result<(), String> {
        self.rounds.set(self.rounds.get() + rounds);
        self.rounds_of_step.set(self.rounds_of_step.get() + rounds);
        if self.rounds_of_step.get() > ROUNDS_MAX {
            return Err(format!("the expressions of the step could take more than {ROUNDS_MAX:.0} rounds together"));
        }
        Ok(())
    }

    pub(super) fn spend_parsing(&self, state: &StepState) -> Result<(), String> {
        let payloads = [&state.output, &state.input, &state.checkpoint];
        let bytes: usize = payloads.into_iter().flatten().map(|payload| payload.data.len()).sum();
        self.spend(bytes as f64 / BYTES_PER_ROUND)
    }

    /// A parsed document of a step. Adds the cost of parsing unless the document is cached.
    pub(super) fn document(&self, id: &StepId, part: Part, state: &StepState) -> Document {
        let is_recorded = !self.changed.steps.contains_key(id);
        if is_recorded && let Some(document) = self.run.documents.known(id, part) {
            return document;
        }
        let key = (id.clone(), part);
        if let Some(document) = self.parsed.borrow().get(&key) {
            return document.clone();
        }
        let payload = match part {
            Part::Output => &state.output,
            Part::Items => &state.input,
        };
        self.spend(payload.as_ref().map_or(0.0, |payload| payload.data.len() as f64 / BYTES_PER_ROUND))?;
        let document = match part {
            Part::Output => documents::output(state),
            Part::Items => documents::items(state),
        };
        if is_recorded {
            self.run.documents.keep(id, part, &document);
        }
        self.parsed.borrow_mut().insert(key, document.clone());
        document
    }

    /// What the expressions of a step can read, with the time at which it became ready as `now`.
    pub(crate) fn view_when_ready(&self, instance: &Instance<'_>) -> View<'_, 'a> {
        View { now: self.current(instance).and_then(|state| state.ready_at).unwrap_or(self.now), ..self.view(instance) }
    }

    /// The parameters of a group that uses a template. They are the same each time, because they read only what had ended
    /// when the group started, and have that time as `now`.
    pub(crate) fn parameters(&self, group: &Instance<'_>) -> Result<Arc<Value>, EvaluationError> {
        let Some(parameters) = group.step.parameters() else { return Ok(Arc::default()) };
        let (key, started_at) = ((group.id.clone(), Part::Items), self.current(group).and_then(|state| state.started_at));
        let is_recorded = started_at.is_some() && !self.changed.steps.contains_key(&group.id);
        let known = self.run.documents.known(&group.id, Part::Items).filter(|_| is_recorded);
        if let Some(Ok(known)) = known.or_else(|| self.parsed.borrow().get(&key).cloned()).filter(|_| started_at.is_some()) {
            return Ok(known);
        }
        let value = Arc::new(parameters.evaluate(&View { now: started_at.unwrap_or(self.now), ..self.view(group) })?);
        if is_recorded {
            self.run.documents.keep(&group.id, Part::Items, &Ok(value.clone()));
        }
        self.parsed.borrow_mut().insert(key, Ok(value.clone()));
        Ok(value)
    }

    /// Parses a JSON payload that came with a command.
    pub(crate) fn parse(&self, payload: Option<&crate::Payload>, what: &str) -> Document {
        let Some(payload) = payload else { return Ok(Arc::new(Value::Null)) };
        self.spend(payload.data.len() as f64 / BYTES_PER_ROUND)?;
        documents::parse(payload, what)
    }
}
