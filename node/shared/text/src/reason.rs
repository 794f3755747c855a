//! Builds a sentence about a run together with its parts, so that no program has to take the sentence apart.

use quorus_proto::v1::{RunReason, RunReasonKind};

use super::named;

/// A sentence about a run as a whole.
#[derive(Clone, Debug, PartialEq)]
pub struct Reason {
    /// The sentence, for people.
    pub sentence: String,
    /// Its parts, for programs.
    pub parts: RunReason,
}

impl Reason {
    /// A sentence that is only a statement.
    pub fn new(kind: RunReasonKind, statement: impl Into<String>) -> Self {
        let statement = statement.into();
        Self { sentence: statement.clone(), parts: RunReason { kind: kind.into(), statement, ..RunReason::default() } }
    }

    /// A statement of no special kind.
    pub fn other(statement: impl Into<String>) -> Self {
        Self::new(RunReasonKind::Unspecified, statement)
    }

    /// Makes a step the subject of the statement.
    #[must_use]
    pub fn of_step(self, step: &str, item_name: String) -> Self {
        let sentence = format!("step {} {}", named(step, &item_name), self.sentence);
        Self { sentence, parts: RunReason { step: step.to_owned(), item_name, ..self.parts } }
    }

    /// Adds advice after the punctuation `mark`: a command, and what it does.
    #[must_use]
    pub fn advising(self, mark: char, command: impl Into<String>, effect: &str) -> Self {
        let command = command.into();
        Self { sentence: format!("{}{mark} `{command}` {effect}", self.sentence), parts: RunReason { command, ..self.parts } }
    }
}
