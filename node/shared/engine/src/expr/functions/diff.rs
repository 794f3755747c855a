//! `diff(desired, actual)`: finds where a value is not as it should be.
//!
//! Only `desired` says what counts, because services add members of their own, such as ids and times.

use std::fmt::Write as _;

use cel::common::types::{CelList, CelMap, CelOptional, DYN_TYPE};
use cel::common::value::{CowVal, Val};
use cel::{DeclarationError, Env, ExecutionError};
use serde_json::{Number, Value, json};

use super::Outcome;
use crate::expr::convert::{Unrepresentable, to_json, to_owned_cel};
use crate::expr::cost::VALUE_BYTES;
use crate::expr::meter::bytes_of;

pub(super) fn declare(env: &mut Env) -> Result<(), DeclarationError> {
    env.add_overload("diff", "values", vec![DYN_TYPE, DYN_TYPE], diff)?;
    Ok(())
}

fn diff<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let as_json = |position: usize| -> Result<Value, ExecutionError> {
        let value = args.get(position).ok_or(ExecutionError::MissingArgumentOrTarget)?;
        // The meter has limited the size.
        let mut budget = usize::MAX;
        to_json(value.as_ref(), &mut budget).map_err(|why| {
            let reason = match why {
                Unrepresentable::TooLarge => "the value is too large".to_owned(),
                Unrepresentable::Kind(kind) => format!("the value is not JSON ({kind})"),
            };
            ExecutionError::function_error("diff", reason)
        })
    };
    let mut found = Vec::new();
    compare(&as_json(0)?, &as_json(1)?, &mut String::new(), &mut found);
    Ok(CowVal::Owned(to_owned_cel(&Value::Array(found))))
}

/// Adds the differences between two values to `found`. Leaves `path` as it was.
fn compare(desired: &Value, actual: &Value, path: &mut String, found: &mut Vec<Value>) {
    let length = path.len();
    match (desired, actual) {
        (Value::Object(desired), Value::Object(actual)) => {
            for (key, member) in desired {
                push_key(path, key);
                compare(member, actual.get(key).unwrap_or(&Value::Null), path, found);
                path.truncate(length);
            }
        }
        (Value::Array(desired), Value::Array(actual)) if desired.len() == actual.len() => {
            for (index, (desired, actual)) in desired.iter().zip(actual).enumerate() {
                let _ = write!(path, "[{index}]");
                compare(desired, actual, path, found);
                path.truncate(length);
            }
        }
        (Value::Number(desired), Value::Number(actual)) if is_same_number(desired, actual) => {}
        _ if desired == actual => {}
        _ => found.push(json!({"path": path.as_str(), "desired": desired, "actual": actual})),
    }
}

/// Appends a key to a path, as an expression would read it.
fn push_key(path: &mut String, key: &str) {
    let is_name = key.starts_with(|c: char| !c.is_ascii_digit()) && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let dot = if path.is_empty() { "" } else { "." };
    let _ = if is_name { write!(path, "{dot}{key}") } else { write!(path, "[{}]", Value::from(key)) };
}

/// 300 and 300.0 are the same. Two ints are not compared as doubles, which would round them.
fn is_same_number(one: &Number, two: &Number) -> bool {
    if one.is_f64() || two.is_f64() { one.as_f64() == two.as_f64() } else { one == two }
}

/// The cost of a call in bytes, as if everything differed. The arguments are built as JSON, and again in the result.
pub(super) fn cost(args: &[CowVal<'_, '_>]) -> f64 {
    let arguments: f64 = args.iter().map(|value| bytes_of(value.as_ref())).sum();
    2.0 * arguments + args.first().map_or(0.0, |desired| differences_bytes(desired.as_ref(), 0.0))
}

/// The most that the differences in a value take beside the compared values. `path` is the length of the value's path.
fn differences_bytes(desired: &dyn Val, path: f64) -> f64 {
    let inside: f64 = if let Some(map) = desired.downcast_ref::<CelMap>() {
        map.inner().iter().map(|(key, member)| differences_bytes(member.as_ref(), path + bytes_of(key.inner()))).sum()
    } else if let Some(list) = desired.downcast_ref::<CelList>() {
        list.inner().iter().map(|element| differences_bytes(element.as_ref(), path + VALUE_BYTES)).sum()
    } else {
        desired.downcast_ref::<CelOptional>().and_then(CelOptional::inner).map_or(0.0, |inner| differences_bytes(inner, path))
    };
    // A difference is a map with three keys and a path.
    inside.max(5.0 * VALUE_BYTES + path)
}
