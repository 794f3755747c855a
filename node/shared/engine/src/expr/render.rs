//! Evaluates templates, within the size that a payload may have.

use serde_json::{Map, Value};

use super::encrypted::mentions;
use super::error::EvaluationError;
use super::expression::{Expression, Scope};
use super::placed;
use super::secret::{is_secret_name, secret_marker};
use super::template::{Piece, Template};
use crate::{Payload, SECRET_MARKER};

impl Template {
    /// Evaluates the template. Fails if the result is larger than a payload may be.
    pub(crate) fn render(&self, scope: &dyn Scope) -> Result<Value, EvaluationError> {
        let mut budget = Payload::BYTES_MAX;
        self.render_within(scope, &mut budget)
    }

    /// Like [`Self::render`], but returns the JSON text. The values that members and elements pass on are not copied first.
    pub(crate) fn render_payload(&self, scope: &dyn Scope) -> Result<Payload, EvaluationError> {
        let (mut text, mut budget) = (Vec::new(), Payload::BYTES_MAX);
        self.write_within(scope, &mut budget, &mut text)?;
        text.shrink_to_fit();
        Ok(Payload { data: text.into(), encoding: String::new() })
    }

    fn write_within(&self, scope: &dyn Scope, budget: &mut usize, text: &mut Vec<u8>) -> Result<(), EvaluationError> {
        let write_value = |value: &Value, budget: &mut usize, text: &mut Vec<u8>| {
            let bytes = size(value);
            spend(budget, bytes)?;
            text.reserve(bytes);
            write_json(value, text)
        };
        match self {
            Self::Literal(value) => write_value(value, budget, text),
            Self::Value(expression) => expression.with_value(scope, |value| {
                refuse_secret_marker(expression, &value)?;
                write_value(&value, budget, text)
            })?,
            Self::Text(_) | Self::Placed(..) | Self::Command(_) => write_json(&self.render_within(scope, budget)?, text),
            Self::Array(elements) => {
                text.push(b'[');
                for (index, element) in elements.iter().enumerate() {
                    text.extend((index > 0).then_some(b','));
                    element.write_within(scope, budget, text)?;
                }
                text.push(b']');
                Ok(())
            }
            Self::Object(members) => {
                text.push(b'{');
                for (index, (key, member)) in members.iter().enumerate() {
                    spend(budget, key.len() + 3)?;
                    text.extend((index > 0).then_some(b','));
                    write_json(&Value::from(key.as_str()), text)?;
                    text.push(b':');
                    member.write_within(scope, budget, text)?;
                }
                text.push(b'}');
                Ok(())
            }
        }
    }

    pub(super) fn render_within(&self, scope: &dyn Scope, budget: &mut usize) -> Result<Value, EvaluationError> {
        match self {
            Self::Literal(value) => spend(budget, size(value)).map(|()| value.clone()),
            Self::Value(expression) => {
                let value = evaluate(expression, scope)?;
                spend(budget, size(&value)).map(|()| value)
            }
            Self::Text(pieces) => {
                let text = render_text(pieces, scope, *budget)?;
                spend(budget, text.len() + 2).map(|()| Value::String(text))
            }
            Self::Placed(syntax, pieces) => placed::render(*syntax, pieces, scope, budget),
            Self::Array(elements) => {
                elements.iter().map(|element| element.render_within(scope, budget)).collect::<Result<_, _>>().map(Value::Array)
            }
            Self::Object(members) => {
                let mut object = Map::new();
                for (key, member) in members {
                    spend(budget, key.len() + 3)?;
                    object.insert(key.clone(), member.render_within(scope, budget)?);
                }
                Ok(Value::Object(object))
            }
            Self::Command(command) => command.render(scope, budget),
        }
    }
}

fn render_text(pieces: &[Piece], scope: &dyn Scope, budget: usize) -> Result<String, EvaluationError> {
    let mut text = String::new();
    let mut markers = 0;
    for piece in pieces {
        match piece {
            Piece::Literal(literal) => {
                text.push_str(literal);
                markers += literal.matches(SECRET_MARKER).count();
            }
            Piece::Secret(name) => {
                text.push_str(&secret_marker(&secret_name(name, scope)?));
                markers += 1;
            }
            Piece::Value(expression) => text.push_str(&as_text(evaluate(expression, scope)?)),
        }
        if text.len() > budget {
            return Err(EvaluationError::TooLarge);
        }
    }
    // Several values could form a reference to a secret together, although none of them contains
    // one.
    if text.matches(SECRET_MARKER).count() > markers {
        return Err(EvaluationError::new("${...}", SMUGGLED));
    }
    Ok(text)
}

/// Converts a value for insertion into a text: a text is unchanged, any other value becomes JSON.
pub(crate) fn as_text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        value @ (Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_)) => value.to_string(),
    }
}

pub(super) const SMUGGLED: &str = "the value holds a reference to a secret; write `${secrets.<name>}` instead";

pub(super) fn secret_name(expression: &Expression, scope: &dyn Scope) -> Result<String, EvaluationError> {
    match expression.evaluate(scope)? {
        Value::String(name) if is_secret_name(&name) => Ok(name),
        _ => Err(EvaluationError::new(expression.source(), "not the name of a secret: letters, digits, `_`, `-` and `.`, at most 128")),
    }
}

/// Evaluates an expression and refuses a result that contains the marker of a secret. Only the
/// definition may decide where secrets are inserted.
pub(super) fn evaluate(expression: &Expression, scope: &dyn Scope) -> Result<Value, EvaluationError> {
    let value = expression.evaluate(scope)?;
    refuse_secret_marker(expression, &value).map(|()| value)
}

fn refuse_secret_marker(expression: &Expression, value: &Value) -> Result<(), EvaluationError> {
    if mentions(value, SECRET_MARKER) { Err(EvaluationError::new(expression.source(), SMUGGLED)) } else { Ok(()) }
}

fn write_json(value: &Value, text: &mut Vec<u8>) -> Result<(), EvaluationError> {
    serde_json::to_writer(text, value).map_err(|error| EvaluationError::new("${...}", error.to_string()))
}

pub(super) fn spend(budget: &mut usize, bytes: usize) -> Result<(), EvaluationError> {
    *budget = budget.checked_sub(bytes).ok_or(EvaluationError::TooLarge)?;
    Ok(())
}

/// Estimated size of the JSON text in bytes. Never more than the actual size.
fn size(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) => 4,
        Value::Number(_) => 1,
        Value::String(text) => text.len() + 2,
        Value::Array(elements) => 2 + elements.iter().map(size).sum::<usize>(),
        Value::Object(members) => 2 + members.iter().map(|(key, member)| key.len() + 3 + size(member)).sum::<usize>(),
    }
}
