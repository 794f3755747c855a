//! Expressions: CEL in conditions and in `${...}`, and the templates that contain them.
//!
//! Expressions are compiled once, when a plan is made. The compiler checks names and replaces every
//! path such as `input.a.b` or `steps.x.output.y` by a variable, so that an evaluation converts
//! only the parts of the documents that it reads. The following rules make the same state give the
//! same value on every node, where CEL leaves that open:
//!
//! - JSON integers that fit into 64 bits are ints, other numbers are doubles. Arithmetic between an
//!   int and a double uses doubles. int / int is an error, because it would silently drop the
//!   remainder.
//! - A comprehension over a map visits its keys in sorted order. Maps become JSON with sorted keys.
//! - `has(a.b.c)` is false if the value or anything on the way to it is missing or null. Reading a
//!   missing path is an error.
//! - The cost of an evaluation is limited before it starts (`cost`), or while it runs if it calls
//!   an extension of CEL (`meter`). So is the size of the result.
//! - Error messages show types and names, but never values.
//! - An encrypted value can only be passed on unchanged (`encrypted`).
//! - An output of a command that was cut can only be read if the workflow allows it (`incomplete`).
//!
//! An expression that is only a path copies the JSON value unchanged. Even there, integers beyond
//! 64 bits are doubles, because documents are parsed that way.

mod check;
mod command;
mod constants;
mod convert;
mod cost;
mod duration;
mod encrypted;
mod env;
mod error;
mod expression;
mod formula;
mod functions;
mod hints;
mod incomplete;
mod meter;
mod path;
mod placed;
mod reading;
mod render;
mod schema;
mod secret;
mod template;
mod time;
mod typed;

pub(crate) use check::{Flaw, StepReference, Steps};
pub(crate) use command::hidden_failures;
pub use command::{JSON_VALUE_SUFFIX, VALUE_VARIABLE, with_values_in_place};
pub(crate) use constants::{Constants, shared};
pub(crate) use cost::{BYTES_PER_ROUND, ROUNDS_MAX};
pub use duration::{DurationError, parse_duration};
pub(crate) use duration::{format_timestamp, parse_millis, parse_timestamp};
pub use encrypted::ENCRYPTED_MARKER;
pub use error::EvaluationError;
pub(crate) use error::NOT_IN_DRY_RUN;
pub(crate) use expression::{Expression, ParseCache, Scope};
pub use formula::{Formula, FormulaTemplate, GateCondition, ResponseValue};
#[cfg(test)]
pub(crate) use functions::table;
pub use incomplete::INCOMPLETE_MEMBER;
pub(crate) use path::Root;
pub(crate) use placed::Syntax;
pub use placed::{UrlFault, UrlPart, UrlValue, build_url, url_encoded};
pub(crate) use reading::{Reading, SELF_FIELDS};
pub(crate) use render::as_text;
pub use secret::SecretReferences;
pub(crate) use secret::with_secrets_named;
pub(crate) use template::{Found, Located, Template};
pub(crate) use typed::{Condition, Type, Variables};
