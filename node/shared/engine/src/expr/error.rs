//! Errors of evaluations.

use super::functions::with_written_names;
use crate::{Failure, failure_type};

/// The reason why there is no document, if a dry run has not executed the step that makes it.
pub(crate) const NOT_IN_DRY_RUN: &str = "only a real run has this value";

/// Why an expression has no value. The step that needs the value fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvaluationError {
    /// The expression could not be evaluated.
    #[error("`{source_text}`: {reason}")]
    Expression {
        /// Source of the expression, shortened.
        source_text: String,
        /// What went wrong. Contains no values.
        reason: String,
    },
    /// The value would be larger than a payload may be.
    #[error("the value would be larger than 2 MiB")]
    TooLarge,
}

impl EvaluationError {
    pub(crate) fn new(source: &str, reason: impl Into<String>) -> Self {
        let mut source_text: String = source.chars().take(80).collect();
        if source_text.len() < source.len() {
            source_text.push_str("...");
        }
        Self::Expression { source_text, reason: reason.into() }
    }

    /// Why a document is missing that this field should have computed.
    pub(crate) fn reason_in(self, field: &str) -> String {
        match self {
            Self::Expression { reason, .. } if reason == NOT_IN_DRY_RUN => reason,
            other => format!("{field}: {other}"),
        }
    }

    /// Converts the error to the failure of a step or run. It is not retried, because the inputs of
    /// an evaluation are recorded and don't change.
    pub(crate) fn into_failure(self, what: &str) -> Failure {
        let kind = match self {
            Self::Expression { ref reason, .. } if reason == NOT_IN_DRY_RUN => failure_type::DRY_RUN_STOPPED,
            Self::Expression { .. } => failure_type::EXPRESSION,
            Self::TooLarge => failure_type::INPUT_TOO_LARGE,
        };
        Failure { kind: kind.to_owned(), message: format!("{what}: {self}"), non_retryable: true, nothing_done: true, ..Failure::default() }
    }
}

/// Describes an error with names and types only. Values are left out, since they may be large or
/// private, and maps have no stable order.
pub(super) fn describe(error: &cel::ExecutionError) -> String {
    use cel::ExecutionError as E;
    match error {
        E::NoSuchKey(key) => format!("no such key `{}`", short(key)),
        E::NoSuchOverload(error) => with_written_names(error.to_string()),
        E::UndeclaredReference(name) => format!("`{name}` does not exist"),
        E::UnexpectedType { want, .. } => format!("expected {want}"),
        E::UnsupportedBinaryOperator(operator, left, right) => {
            format!("`{operator}` can't take {} and {}", left.type_of(), right.type_of())
        }
        E::IndexOutOfBounds(_) => "the index is out of bounds".to_owned(),
        E::DivisionByZero(_) | E::RemainderByZero(_) => "division by zero".to_owned(),
        E::Overflow(operator, ..) => format!("integer overflow in `{operator}`"),
        // The library's message shows a character of the text.
        E::FunctionError { function, .. } if function == "base64.decode" => format!("{function}: the text is not in base64"),
        E::FunctionError { function, message } => format!("{}: {}", with_written_names(function.clone()), short(message)),
        E::InvalidArgumentCount { expected, actual } => format!("expected {expected} arguments, got {actual}"),
        E::ValuesNotComparable(left, right) => format!("{} can't be compared with {}", left.type_of(), right.type_of()),
        E::DuplicateKey(_) => "a map has the same key twice".to_owned(),
        _ => "it can't be evaluated".to_owned(),
    }
}

fn short(text: &str) -> String {
    match text.char_indices().nth(120) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
