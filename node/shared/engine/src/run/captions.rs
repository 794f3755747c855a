//! Texts that tell people what an entry of a run is about: the name of an item, and the description of an approval.
//!
//! They follow from the plan and from values that the run has recorded, and are made when somebody reads them.
//! No decision depends on them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use quorus_rules::cut;
use serde_json::Value;

use super::documents::{self, Document, Documents};
use super::instance;
use super::view::first_index;
use crate::expr::{ROUNDS_MAX, Root, Scope, as_text, format_timestamp};
use crate::payload::REDACTED;
use crate::{ENCRYPTED_MARKER, Plan, PlannedForEach, PlannedKind, RunHead, RunInfo, StepId, StepState, StepStatus, Timestamp};

/// The members that name an item if its `for_each` has no `item_name`. The first one that fits counts.
const NAMING_MEMBERS: [&str; 5] = ["name", "host", "hostname", "id", "title"];
/// The longest name of an item, in characters.
const NAME_CHARS_MAX: usize = 100;
/// The longest description, in characters. A step with its description must fit into the smallest response.
const DESCRIPTION_CHARS_MAX: usize = 10_000;
/// What the expressions of all captions may cost together, in rounds.
const ROUNDS_OF_ALL: f64 = 10.0 * ROUNDS_MAX;

/// What the reader of captions may see.
#[derive(Debug, Default)]
pub struct Audience {
    /// True if items have no names.
    pub hides_names: bool,
    /// True if descriptions are shown as they are written.
    pub hides_values: bool,
    /// The input of the run without its write-only values, if it has any.
    pub redacted_input: Option<Arc<Value>>,
}

/// Makes the captions of one run. Each list and output is parsed once, so keep it for all entries of a response.
pub struct Captions<'r> {
    plan: &'r Plan,
    info: &'r RunInfo,
    head: &'r RunHead,
    entry: &'r dyn Fn(&StepId) -> Option<StepState>,
    audience: Audience,
    documents: Documents,
    lists: RefCell<BTreeMap<StepId, Option<List>>>,
    outputs: RefCell<BTreeMap<StepId, Document>>,
    rounds: Cell<f64>,
}

/// The items of a `for_each`, as people may see them.
#[derive(Clone)]
struct List {
    items: Arc<Value>,
    /// Set if the step was begun again at this time. Before, it may have had other items.
    since: Option<Timestamp>,
}

impl<'r> Captions<'r> {
    /// `entry` finds the entry of a step of the run.
    pub fn new(
        plan: &'r Plan,
        info: &'r RunInfo,
        head: &'r RunHead,
        entry: &'r dyn Fn(&StepId) -> Option<StepState>,
        audience: Audience,
    ) -> Self {
        let (documents, lists, outputs, rounds) = Default::default();
        Self { plan, info, head, entry, audience, documents, lists, outputs, rounds }
    }

    /// The name of the item that an entry is or is in. The names of nested items are joined, the outermost first. Empty
    /// if there is none.
    pub fn item_name(&self, step: &str) -> String {
        self.item_name_at(step, Timestamp(i64::MAX))
    }

    /// Like [`Self::item_name`], for something that happened at this time. An item of an earlier list has no name.
    pub fn item_name_at(&self, step: &str, time: Timestamp) -> String {
        let items = step.match_indices(']').filter(|_| !self.audience.hides_names).map(|(end, _)| StepId::from(&step[..=end]));
        items.filter_map(|item| self.own_name(item, time)).collect::<Vec<_>>().join(" / ")
    }

    /// The description of an approval. Its expressions have the values of the time at which the step became ready.
    /// Empty for other steps.
    pub fn description(&self, step: &str) -> String {
        let id = StepId::from(step);
        let Some(description) = self.plan.planned(&id).and_then(|step| step.description.as_deref()) else { return String::new() };
        let ready_at = (self.entry)(&id).and_then(|state| state.ready_at).filter(|_| !self.audience.hides_values);
        let rendered = description.template.as_ref().zip(ready_at);
        let text = match rendered.map(|(template, now)| template.render(&Reader { captions: self, within: id.within(), now })) {
            None => description.text.clone(),
            Some(Ok(value)) => without_encrypted(&as_text(value)),
            Some(Err(error)) => format!("{} (its values can't be shown: {error})", description.text),
        };
        cut(&text, DESCRIPTION_CHARS_MAX)
    }

    /// The values that were given for an approval, as JSON. Empty if there are none, or if they are hidden.
    pub fn values(&self, step: &str) -> String {
        let digest = self.head.migrated.as_ref().map_or(self.info.digest, |migrated| migrated.digest);
        let state = (self.entry)(&StepId::from(step)).filter(|_| !self.audience.hides_values).unwrap_or_default();
        let mut given = state.approvals.iter().rev().filter(|given| given.digest == digest || state.status.is_final());
        given.find_map(|given| given.values.as_ref()).map(|values| String::from_utf8_lossy(&values.data).into_owned()).unwrap_or_default()
    }

    fn own_name(&self, item: StepId, time: Timestamp) -> Option<String> {
        let (container, position) = item.as_item()?;
        let each = self.for_each(&container)?;
        let list = self.list(&container).filter(|list| list.since.is_none_or(|since| since <= time))?;
        let value = list.items.get(position as usize)?;
        let reader = Reader { captions: self, within: Some(item), now: time };
        let chosen = each.item_name.as_ref().and_then(|name| name.0.render(&reader).ok()).filter(|name| !name.is_null());
        let chosen = chosen.map(|name| without_encrypted(&as_text(name)).split_whitespace().collect::<Vec<_>>().join(" "));
        chosen.filter(|name| !name.is_empty()).map(|name| cut(&name, NAME_CHARS_MAX)).or_else(|| obvious_name(value))
    }

    fn for_each(&self, container: &StepId) -> Option<&'r PlannedForEach> {
        match &self.plan.planned(container)?.kind {
            PlannedKind::ForEach(each) => Some(&**each),
            _ => None,
        }
    }

    fn list(&self, container: &StepId) -> Option<List> {
        if let Some(known) = self.lists.borrow().get(container) {
            return known.clone();
        }
        let list = self.read_list(container);
        self.lists.borrow_mut().insert(container.clone(), list.clone());
        list
    }

    fn read_list(&self, container: &StepId) -> Option<List> {
        let state = (self.entry)(container)?;
        let mut items = documents::items(&state).ok()?;
        if self.audience.redacted_input.is_some() {
            // Whatever `in` computes, the parts that come from write-only values differ if it is evaluated without them.
            let reader = Reader { captions: self, within: container.within(), now: state.ready_at? };
            let without = self.for_each(container)?.items.0.render(&reader).unwrap_or_default();
            keep_equal(Arc::make_mut(&mut items), &without);
        }
        Some(List { items, since: state.ready_at.filter(|_| state.generation > 0) })
    }

    fn output(&self, id: StepId) -> Document {
        let read = |id: &StepId| (self.entry)(id).map_or_else(|| Ok(Arc::new(Value::Null)), |state| documents::output(&state));
        self.outputs.borrow_mut().entry(id).or_insert_with_key(read).clone()
    }
}

/// What the expressions of a caption can read.
struct Reader<'c, 'r> {
    captions: &'c Captions<'r>,
    /// Path of the innermost item around the expression.
    within: Option<StepId>,
    now: Timestamp,
}

impl Scope for Reader<'_, '_> {
    fn document(&self, root: Root) -> Document {
        let Captions { plan, info, head, entry, audience, documents: cached, .. } = self.captions;
        let value = |value: Value| Ok(Arc::new(value));
        let step = |index: usize| instance::seen_from(plan, self.within.as_ref(), &plan.steps[index]);
        let item = |container: usize| {
            instance::item_around(plan, self.within.as_ref(), &plan.steps[container]).ok_or_else(|| "there is no item here".to_owned())
        };
        match root {
            Root::Input => audience.redacted_input.clone().map_or_else(|| cached.input(info), Ok),
            Root::Parameters(group) => {
                let id = step(group);
                let now = entry(&id).and_then(|state| state.started_at).unwrap_or(self.now);
                let (parameters, reader) = (plan.steps[group].parameters(), Reader { captions: self.captions, within: id.within(), now });
                // Without write-only values, the parameters may not fit their schema.
                let evaluated = parameters.map(|parameters| parameters.evaluate(&reader).or_else(|_| parameters.with.render(&reader)));
                value(evaluated.transpose().map_err(|error| error.reason_in("with"))?.unwrap_or_default())
            }
            Root::Carried(_) | Root::CarriedOut(_) if audience.redacted_input.is_some() => value(REDACTED.into()),
            Root::Carried(repeat) | Root::CarriedOut(repeat) => {
                match item(repeat).map(|(id, position)| documents::carrier(id, position))? {
                    (id, documents::Part::Output) => self.captions.output(id),
                    (id, documents::Part::Items) => documents::items(&entry(&id).unwrap_or_default()),
                }
            }
            Root::Run => cached.run(info, head.started_at),
            Root::RunStatus => value(documents::run_status(head).into()),
            Root::RunError => value(documents::run_error(head)),
            Root::Now => value(format_timestamp(self.now).into()),
            Root::Output(index) => self.captions.output(step(index)),
            Root::Status(index) => value(entry(&step(index)).map_or(StepStatus::Pending, |state| state.status).name().into()),
            Root::Error(index) => value(entry(&step(index)).map_or(Value::Null, |state| documents::error(&state))),
            Root::DetailedError(index) => {
                let failed = entry(&step(index)).filter(|state| state.status == StepStatus::Failed);
                value(failed.and_then(|state| state.failure).as_ref().map_or(Value::Null, documents::detailed_failure))
            }
            Root::Item(container) => {
                let (id, position) = item(container)?;
                value(self.captions.list(&id).and_then(|list| list.items.get(position as usize).cloned()).unwrap_or_default())
            }
            Root::Index(container) => value((first_index(info, &plan.steps[container]) + item(container)?.1).into()),
            Root::Constant | Root::Signal | Root::This | Root::Named(_) => Err("it is not available here".to_owned()),
        }
    }

    fn now(&self) -> Timestamp {
        self.now
    }

    fn started_at(&self) -> Timestamp {
        self.captions.head.started_at
    }

    fn refuses_cut(&self, output: Root, flag: &'static str) -> bool {
        let plan = self.captions.plan;
        matches!(output, Root::Output(index) if plan.steps[index].kind.is_command()) && !plan.allowed_cuts.contains(&(output, flag))
    }

    fn spend(&self, rounds: f64) -> Result<(), String> {
        let spent = self.captions.rounds.get() + rounds;
        self.captions.rounds.set(spent);
        if spent > ROUNDS_OF_ALL { Err("the names and descriptions of this run take too long to compute".to_owned()) } else { Ok(()) }
    }
}

/// The name that an item has without `item_name`.
fn obvious_name(item: &Value) -> Option<String> {
    let is_name = |text: &str| {
        let is_hidden = text == REDACTED || text.contains(ENCRYPTED_MARKER);
        !text.is_empty() && text.chars().nth(NAME_CHARS_MAX).is_none() && !text.contains(char::is_control) && !is_hidden
    };
    let name = |value: &Value| match value {
        Value::Number(number) => Some(number.to_string()),
        // Lines of a command's output may end with a line break.
        Value::String(text) => Some(text.trim()).filter(|text| is_name(text)).map(str::to_owned),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    };
    name(item).or_else(|| NAMING_MEMBERS.iter().find_map(|member| name(item.get(member)?)))
}

/// Hides the parts of `value` that `other` does not have at the same place.
fn keep_equal(value: &mut Value, other: &Value) {
    match value {
        Value::Array(elements) => elements.iter_mut().enumerate().for_each(|(index, element)| keep_equal(element, &other[index])),
        Value::Object(members) if other.is_object() => members.iter_mut().for_each(|(key, member)| keep_equal(member, &other[key])),
        _ if *value == *other => {}
        _ => *value = REDACTED.into(),
    }
}

/// Replaces encrypted values, which mean nothing to people.
fn without_encrypted(text: &str) -> String {
    let mut parts = text.split(ENCRYPTED_MARKER);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |shown, part| shown + "[encrypted]" + part.split_once("}}").map_or("", |(_, rest)| rest))
}
