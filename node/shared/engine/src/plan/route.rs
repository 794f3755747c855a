//! Where a task is executed: its queues and selectors, which expressions may compute.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Problem;
use super::check_names::word;
use super::expressions::{Compiler, ExpressionPosition};
use crate::{ENCRYPTED_MARKER, expr::Template};

/// Maximum length of a selector. Labels of workers have the same limit.
const SELECTOR_CHARS_MAX: usize = 256;

/// The computed queues and selectors of a task. They hold for all attempts of a generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The queue, or that of each pool. Empty for a step that nodes execute.
    pub queues: Vec<String>,
    /// Labels that the worker or the node must have.
    pub selectors: BTreeMap<String, String>,
}

impl Route {
    /// Selectors as people write them on a command line.
    pub(crate) fn text(selectors: &BTreeMap<String, String>) -> String {
        selectors.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
    }
}

/// The templates of a [`Route`], of which at least one has an expression.
#[derive(Debug)]
pub(crate) struct PlannedRoute {
    queues: Vec<Field>,
    selectors: BTreeMap<String, Field>,
}

#[derive(Debug)]
pub(crate) struct Field {
    /// The path below the step, such as `task.queue`.
    pub(crate) path: String,
    pub(crate) template: Template,
}

impl PlannedRoute {
    /// Evaluates all fields with `render`. `refuse` makes the error for a value that can't stand in its field.
    pub(crate) fn evaluate<E>(&self, render: impl Fn(&Field) -> Result<Value, E>, refuse: impl Fn(String) -> E) -> Result<Route, E> {
        let text = |field: &Field, mistake: fn(&str) -> Option<String>| {
            let text = match render(field)? {
                Value::String(text) if text.contains(ENCRYPTED_MARKER) => {
                    return Err(refuse(format!("{}: the value is encrypted, and nodes can't read it", field.path)));
                }
                Value::String(text) => text,
                value @ (Value::Number(_) | Value::Bool(_)) => value.to_string(),
                Value::Null => return Err(refuse(format!("{}: the value is null, but must be a text", field.path))),
                Value::Array(_) | Value::Object(_) => return Err(refuse(format!("{}: the value is not a plain text", field.path))),
            };
            mistake(&text).map_or(Ok(text), |mistake| Err(refuse(format!("{}: {mistake}", field.path))))
        };
        let selector = |(name, field): (&String, &Field)| Ok((name.clone(), text(field, selector_mistake)?));
        Ok(Route {
            queues: self.queues.iter().map(|field| text(field, queue_mistake)).collect::<Result<_, _>>()?,
            selectors: self.selectors.iter().map(selector).collect::<Result<_, _>>()?,
        })
    }

    /// True if both were compiled from the same texts.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.queues.len() == other.queues.len()
            && self.selectors.keys().eq(other.selectors.keys())
            && self.fields().zip(other.fields()).all(|(one, two)| one.template.is_same_as(&two.template))
    }

    fn fields(&self) -> impl Iterator<Item = &Field> {
        self.queues.iter().chain(self.selectors.values())
    }
}

/// True if a queue or a selector has an expression.
pub(crate) fn is_computed(text: &str) -> bool {
    text.contains("${")
}

// These messages leave the value out, because it may come from a part of the input that readers of the run must not see.
fn queue_mistake(queue: &str) -> Option<String> {
    if queue.starts_with("quorus.") {
        return Some("queues that start with `quorus.` are reserved".to_owned());
    }
    let mut problems = Vec::new();
    word("", "", queue, "", &mut problems);
    let rule = "1 to 128 printable ASCII characters, without spaces or `${`";
    (!problems.is_empty()).then(|| format!("the value can't be the name of a queue, which has {rule}"))
}

fn selector_mistake(value: &str) -> Option<String> {
    (!is_label(value)).then(|| format!("the value can't be a label, which is printable text of 1 to {SELECTOR_CHARS_MAX} characters"))
}

fn is_label(text: &str) -> bool {
    !text.is_empty() && text.len() <= SELECTOR_CHARS_MAX && !text.chars().any(char::is_control)
}

impl Compiler<'_> {
    /// Checks the selectors of a step of this `kind`. Compiles them and the queues, each with its path below the step, if any
    /// has an expression.
    pub(super) fn route(
        &mut self,
        at: &ExpressionPosition,
        kind: &str,
        queues: &[(String, &str)],
        selectors: &BTreeMap<String, String>,
    ) -> Option<Box<PlannedRoute>> {
        let path = |name: &str| format!("{kind}.selectors.{name}");
        for (name, value) in selectors {
            // Tasks of older workflows may have such a name, so it is no error.
            if is_computed(name) {
                let problem = Problem::error(
                    format!("{}.{}", at.path, path(name)),
                    "expression-not-allowed",
                    "only the value of a selector is computed, not its name",
                );
                self.problems.push(problem.as_warning());
            }
            if !is_label(name) || !(is_computed(value) || is_label(value)) {
                let hint = format!("printable text, 1 to {SELECTOR_CHARS_MAX} characters");
                self.error(format!("{}.{}", at.path, path(name)), "invalid-selector", "this can't be a label of a worker", &hint);
            }
        }
        if !queues.iter().any(|(_, queue)| is_computed(queue)) && !selectors.values().any(|value| is_computed(value)) {
            return None;
        }
        let mut field = |path: String, text: &str| Field { template: self.text(at, &format!(".{path}"), text), path };
        Some(Box::new(PlannedRoute {
            queues: queues.iter().map(|(path, queue)| field(path.clone(), queue)).collect(),
            selectors: selectors.iter().map(|(name, value)| (name.clone(), field(path(name), value))).collect(),
        }))
    }
}
