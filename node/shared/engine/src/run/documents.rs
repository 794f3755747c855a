//! The documents that expressions read. Each is parsed at most once while the run's state is in
//! memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use serde_json::{Value, json};

use crate::{Payload, RunHead, RunInfo, RunStatus, SkipCause, StepId, StepState, StepStatus, Timestamp, expr::format_timestamp};

/// A parsed JSON document, or the reason why it can't be parsed.
pub(crate) type Document = Result<Arc<Value>, String>;

/// The parts of a step's state that are cached as parsed documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// The output that the step returned.
    Output,
    /// The list of items of a `for_each`, the first carried value of a `repeat`, or the parameters of a template.
    Items,
}

/// Cached item lists of containers that are themselves inside of items. About as many such
/// containers are executed at a time.
const NESTED_MAX: usize = 16;

/// Cache of parsed documents.
///
/// Invariant: an entry depends only on recorded facts that don't change while it is cached, so the
/// cache never changes a decision. Documents of steps that exist once in the run are all cached. Of
/// the steps inside of items, only the item lists of at most [`NESTED_MAX`] containers are cached,
/// since each of their items reads them. So memory does not grow with the number of items.
#[derive(Debug, Default)]
pub(crate) struct Documents {
    input: OnceLock<Document>,
    run: OnceLock<Arc<Value>>,
    parts: Mutex<BTreeMap<(StepId, Part), Document>>,
    nested: Mutex<BTreeMap<StepId, Document>>,
}

impl Documents {
    pub(super) fn input(&self, info: &RunInfo) -> Document {
        self.input.get_or_init(|| parse(&info.input, "the run's input")).clone()
    }

    pub(super) fn run(&self, info: &RunInfo, started_at: Timestamp) -> Document {
        let document = self.run.get_or_init(|| {
            Arc::new(json!({
                "id": info.run_id,
                "uid": info.uid.to_string(),
                "workflow": info.workflow,
                "namespace": info.namespace,
                "labels": info.labels,
                "depth": info.depth(),
                "dry_run": info.dry_run,
                "started_at": format_timestamp(started_at),
            }))
        });
        Ok(document.clone())
    }

    /// The cached document, if there is one.
    pub(super) fn known(&self, id: &StepId, part: Part) -> Option<Document> {
        match part {
            _ if id.is_plain() => locked(&self.parts).get(&(id.clone(), part)).cloned(),
            Part::Items => locked(&self.nested).get(id).cloned(),
            Part::Output => None,
        }
    }

    /// Caches a document that was parsed from a recorded entry.
    pub(super) fn keep(&self, id: &StepId, part: Part, document: &Document) {
        if id.is_plain() {
            locked(&self.parts).insert((id.clone(), part), document.clone());
        } else if part == Part::Items {
            let mut nested = locked(&self.nested);
            if nested.len() >= NESTED_MAX {
                // Evict the first item's list: items begin in order, so the first one usually ends
                // first.
                nested.pop_first();
            }
            nested.insert(id.clone(), document.clone());
        }
    }

    /// Drops the cached documents of a step whose entry is about to change.
    pub(super) fn forget(&mut self, id: &StepId) {
        let parts = self.parts.get_mut().unwrap_or_else(PoisonError::into_inner);
        parts.remove(&(id.clone(), Part::Output));
        parts.remove(&(id.clone(), Part::Items));
        self.nested.get_mut().unwrap_or_else(PoisonError::into_inner).remove(id);
    }
}

fn locked<T>(cache: &Mutex<T>) -> MutexGuard<'_, T> {
    cache.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The value of `steps.<id>.output`. Null unless the step succeeded or an operator skipped it.
pub(super) fn output(state: &StepState) -> Document {
    match &state.output {
        Some(payload) if state.status == StepStatus::Succeeded || state.skip == Some(SkipCause::Operator) => {
            parse(payload, "the output of the step")
        }
        _ => Ok(Arc::new(Value::Null)),
    }
}

/// The evaluated list of a `for_each`, which is stored as the input of its step.
pub(super) fn items(state: &StepState) -> Document {
    state.input.as_ref().map_or_else(|| Ok(Arc::new(Value::Null)), |payload| parse(payload, "the list of items"))
}

/// Where the value is that a `repeat` carries into the iteration with this number.
pub(super) fn carrier(repeat: StepId, iteration: u32) -> (StepId, Part) {
    iteration.checked_sub(1).map_or_else(|| (repeat.clone(), Part::Items), |before| (repeat.item(before), Part::Output))
}

/// The value of `steps.<id>.error`. Null unless the step failed.
pub(super) fn error(state: &StepState) -> Value {
    match &state.failure {
        Some(failure) if state.status == StepStatus::Failed => json!({"type": failure.kind, "message": failure.message}),
        _ => Value::Null,
    }
}

/// A failure with its details. These are null if there are none, or if they are no JSON.
pub(crate) fn detailed_failure(failure: &crate::Failure) -> Value {
    let details = failure.details.as_ref().and_then(|details| parse(details, "the details").ok()).unwrap_or_default();
    json!({"type": failure.kind, "message": failure.message, "details": *details})
}

/// The value of `run.status`. While `finally` is executed, this is the status that the run is going
/// to end with.
pub(super) fn run_status(head: &RunHead) -> &'static str {
    match head.status {
        RunStatus::NeedsAttention => "needs_attention",
        RunStatus::Terminated => "terminated",
        _ if head.cancelled_by.is_some() => "cancelled",
        _ if head.failure.is_some() => "failed",
        _ => "succeeded",
    }
}

/// The value of `run.error`. What the run needs attention for comes before the failure of the run.
pub(super) fn run_error(head: &RunHead) -> Value {
    let failure = head.attention.as_ref().and_then(|attention| attention.failure.as_ref()).or(head.failure.as_ref());
    failure.map_or(Value::Null, |failure| json!({"type": failure.kind, "message": failure.message}))
}

/// The value of `self` in a compensation: input, output, checkpoint, state and item of the step
/// that it undoes.
pub(super) fn undone(state: &StepState, item: Document) -> Document {
    let part = |payload: &Option<Payload>, what: &str| match payload {
        Some(payload) => parse(payload, what).map(|value| (*value).clone()),
        None => Ok(Value::Null),
    };
    Ok(Arc::new(json!({
        "with": part(&state.input, "what the step was given")?,
        "output": (*output(state)?).clone(),
        "checkpoint": part(&state.checkpoint, "the checkpoint of the step")?,
        "state": state.status.name(),
        "item": (*item?).clone(),
    })))
}

pub(super) fn parse(payload: &Payload, what: &str) -> Document {
    if !payload.is_json() {
        return Err(format!("{what} has the encoding `{}`; expressions read only json", payload.encoding));
    }
    if payload.data.is_empty() {
        return Ok(Arc::new(Value::Null));
    }
    serde_json::from_slice(&payload.data).map(Arc::new).map_err(|error| format!("{what} is not JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_inside_of_items_are_kept_until_they_change_and_never_more_than_some() {
        let mut documents = Documents::default();
        let list = |item: usize| StepId::from(format!("all[{item:03}].inner").as_str());
        for item in 0..100 {
            documents.keep(&list(item), Part::Items, &Ok(Arc::new(json!([item]))));
            documents.keep(&list(item), Part::Output, &Ok(Arc::new(json!(1))));
        }
        assert_eq!(documents.known(&list(99), Part::Items), Some(Ok(Arc::new(json!([99])))));
        assert_eq!(documents.known(&list(99), Part::Output), None);
        assert_eq!((0..100).filter(|item| documents.known(&list(*item), Part::Items).is_some()).count(), NESTED_MAX);
        documents.forget(&list(99));
        assert_eq!(documents.known(&list(99), Part::Items), None);
    }
}
