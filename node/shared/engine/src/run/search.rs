//! Computes the values that a run is found by.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use super::{Draft, View, documents::Document};
use crate::expr::{Root, Scope};
use crate::payload::REDACTED;
use crate::plan::SearchValue;
use crate::{ENCRYPTED_MARKER, EventKind, StepStatus, Timestamp, has_write_only, redact};

const VALUE_CHARS_MAX: usize = 200;

impl Draft<'_> {
    /// Records the search values that have changed because the step with this index has ended. Without a step, the run has started.
    pub(crate) fn set_search_values(&mut self, ended: Option<usize>) {
        let plan = self.run.plan();
        let (mut values, mut problems) = (BTreeMap::new(), BTreeMap::new());
        for value in plan.search.iter().filter(|value| ended.map_or(value.steps.is_empty(), |ended| value.steps.contains(&ended))) {
            let mut statuses =
                value.steps.iter().map(|step| self.step(&plan.steps[*step].id).map(|state| state.status).unwrap_or_default());
            if !statuses.clone().all(StepStatus::is_final) {
                continue;
            }
            let text = self.search_value(value).unwrap_or_else(|why| {
                // It is no mistake that a step which did not succeed has no output.
                if statuses.all(|status| status == StepStatus::Succeeded) {
                    problems.insert(value.name.clone(), why);
                }
                String::new()
            });
            if self.head().search.get(&value.name).map_or("", String::as_str) != text {
                values.insert(value.name.clone(), text);
            }
        }
        if !values.is_empty() || !problems.is_empty() {
            self.push(EventKind::SearchValuesSet { values, problems });
        }
    }

    /// The text of a value, or why it can't be searched.
    fn search_value(&self, value: &SearchValue) -> Result<String, String> {
        self.begin_step();
        let text = match value.template.render(&WithoutWriteOnly(self.view_of_run())).map_err(|error| error.to_string())? {
            Value::Null => String::new(),
            Value::String(text) => text.trim().to_owned(),
            Value::Array(_) | Value::Object(_) => return Err("it is a list or a mapping, and not a text or a number".to_owned()),
            other => other.to_string(),
        };
        if text.contains(ENCRYPTED_MARKER) {
            Err("it is encrypted".to_owned())
        } else if text.contains(REDACTED) {
            Err("it is a part of the input with `writeOnly`".to_owned())
        } else if text.chars().nth(VALUE_CHARS_MAX).is_some() {
            Err(format!("it has more than {VALUE_CHARS_MAX} characters"))
        } else {
            Ok(text)
        }
    }
}

/// Hides the `writeOnly` parts of the input. A search would let people guess them.
pub(crate) struct WithoutWriteOnly<'v, 'd>(pub(crate) View<'v, 'd>);

impl Scope for WithoutWriteOnly<'_, '_> {
    fn document(&self, root: Root) -> Document {
        let mut document = self.0.document(root)?;
        if let Some(schema) = self.0.draft.run.plan().input_schema.as_ref().filter(|schema| root == Root::Input && has_write_only(schema)) {
            redact(schema, Arc::make_mut(&mut document));
        }
        Ok(document)
    }

    fn now(&self) -> Timestamp {
        self.0.now()
    }

    fn started_at(&self) -> Timestamp {
        self.0.started_at()
    }

    fn spend(&self, rounds: f64) -> Result<(), String> {
        self.0.spend(rounds)
    }

    fn refuses_cut(&self, output: Root, flag: &'static str) -> bool {
        self.0.refuses_cut(output, flag)
    }
}
