//! Conditions over variables whose types are known, as policies have them. [`types`] finds mistakes before the first
//! evaluation.
//!
//! The same condition is evaluated for each step of all runs, mostly with the same few values. So a condition remembers
//! its latest results.
//!
//! Invariant: a remembered result and its cost are those of an evaluation with equal values, so remembering never
//! changes a decision.

mod types;

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::{Arc, PoisonError, RwLock};

use serde_json::Value;

pub(crate) use self::types::Type;
use super::EvaluationError;
use super::expression::{Expression, Scope};
use super::formula::NoSteps;
use super::path::{Root, Segment};
use super::reading::Reading;
use crate::{Timestamp, plan::Problem};

/// Number of results that a condition remembers.
const REMEMBERED_MAX: usize = 16;
/// A result is remembered only if the values that were read have at most about this size.
const REMEMBERED_BYTES_MAX: usize = 2048;

/// The values of the variables of a condition.
pub(crate) trait Variables {
    /// The value of the variable at this position. The error says why it has none.
    fn get(&self, position: usize) -> &Result<Arc<Value>, String>;
    /// The value of `now`.
    fn now(&self) -> Timestamp;
}

/// A compiled condition.
#[derive(Debug)]
pub(crate) struct Condition {
    expression: Expression,
    /// The latest result comes first.
    remembered: RwLock<VecDeque<Remembered>>,
}

#[derive(Debug)]
struct Remembered {
    /// The value at each path that the expression reads.
    values: Vec<Option<Value>>,
    holds: bool,
    rounds: f64,
}

impl Condition {
    /// Compiles a condition that may read `now` and these variables. The path of the problems is empty.
    pub(crate) fn compile(source: &str, variables: &[(&'static str, Type)]) -> Result<Self, Vec<Problem>> {
        let named: Vec<_> = variables.iter().map(|(name, _)| (*name, None)).collect();
        let reading = Reading { base: true, named: &named, ..Reading::default() };
        let (expression, mut flaws) = match Expression::compile(source, &NoSteps(None), &reading) {
            Ok((expression, noted)) => (Some(expression), noted.warnings),
            Err(flaws) => (None, flaws),
        };
        // The check of types needs a source that has a bounded length and depth.
        if flaws.iter().all(|flaw| !matches!(flaw.code, "expression-too-long" | "expression-too-deep")) {
            let of_types = types::check(source, variables);
            // Its hints name the variables that are really there.
            if of_types.iter().any(|flaw| flaw.code == "unknown-root") {
                flaws.retain(|flaw| !matches!(flaw.code, "unknown-root" | "unknown-field"));
            }
            let is_costly = flaws.iter().any(|flaw| flaw.code == "too-costly");
            flaws.extend(of_types.into_iter().filter(|flaw| !(is_costly && flaw.code == "too-costly")));
        }
        match expression {
            Some(expression) if flaws.is_empty() => Ok(Self { expression, remembered: RwLock::default() }),
            // What is a warning in a workflow would be a violation each time here.
            _ => Err(flaws.into_iter().map(|flaw| Problem { warning: false, ..flaw.into_problem(String::new()) }).collect()),
        }
    }

    /// What the condition reads: the position of a variable, and one of its members. `None` stands for all members.
    pub(crate) fn reads(&self) -> impl Iterator<Item = (usize, Option<&str>)> {
        self.expression.paths().filter_map(|(path, _)| match (path.root, path.segments.first()) {
            (Root::Named(position), Some(Segment::Key(member))) => Some((position, Some(member.as_str()))),
            (Root::Named(position), _) => Some((position, None)),
            _ => None,
        })
    }

    /// Evaluates the condition, and adds its cost to `rounds`.
    pub(crate) fn holds(&self, variables: &dyn Variables, rounds: &mut f64) -> Result<bool, EvaluationError> {
        let values = self.small_values(variables);
        if let Some(values) = &values {
            let remembered = self.remembered.read().unwrap_or_else(PoisonError::into_inner);
            if let Some(known) = remembered.iter().find(|known| known.values.iter().map(Option::as_ref).eq(values.iter().copied())) {
                *rounds += known.rounds;
                return Ok(known.holds);
            }
        }
        let evaluation = Evaluation { variables, rounds: Cell::new(0.0) };
        let result = self.expression.evaluate_bool(&evaluation);
        *rounds += evaluation.rounds.get();
        let holds = result?;
        if let Some(values) = values {
            let values = values.into_iter().map(|value| value.cloned()).collect();
            let mut remembered = self.remembered.write().unwrap_or_else(PoisonError::into_inner);
            remembered.truncate(REMEMBERED_MAX - 1);
            remembered.push_front(Remembered { values, holds, rounds: evaluation.rounds.get() });
        }
        Ok(holds)
    }

    /// The values that the condition reads. `None` if they are large, or if the result depends on more than them.
    fn small_values<'v>(&self, variables: &'v dyn Variables) -> Option<Vec<Option<&'v Value>>> {
        let mut room = REMEMBERED_BYTES_MAX;
        let mut values = Vec::new();
        for (path, _) in self.expression.paths() {
            let Root::Named(position) = path.root else { return None };
            let document: &'v Value = variables.get(position).as_ref().ok()?;
            let value = path.find(document);
            match value {
                Some(value) => take_room(value, &mut room)?,
                None if path.meets_encrypted(document, true) => return None,
                None => {}
            }
            values.push(value);
        }
        Some(values)
    }
}

/// Subtracts the size of a value from `room`. `None` if it does not fit, or has a double: 0.0 and -0.0 are equal, but can
/// give different results.
fn take_room(value: &Value, room: &mut usize) -> Option<()> {
    *room = room.checked_sub(32 + value.as_str().map_or(0, str::len))?;
    match value {
        Value::Number(number) if number.is_f64() => None,
        Value::Array(elements) => elements.iter().try_for_each(|element| take_room(element, room)),
        Value::Object(members) => members.iter().try_for_each(|(key, member)| {
            *room = room.checked_sub(key.len())?;
            take_room(member, room)
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Some(()),
    }
}

struct Evaluation<'v> {
    variables: &'v dyn Variables,
    rounds: Cell<f64>,
}

impl Scope for Evaluation<'_> {
    fn document(&self, root: Root) -> Result<Arc<Value>, String> {
        match root {
            Root::Named(position) => self.variables.get(position).clone(),
            // The evaluation takes the time from `now`, not from this document.
            Root::Now => Ok(Arc::new(Value::Null)),
            _ => Err("it is not available here".to_owned()),
        }
    }

    fn now(&self) -> Timestamp {
        self.variables.now()
    }

    fn started_at(&self) -> Timestamp {
        Timestamp::default()
    }

    /// A single expression is limited by its own cost check.
    fn spend(&self, rounds: f64) -> Result<(), String> {
        self.rounds.set(self.rounds.get() + rounds);
        Ok(())
    }
}
