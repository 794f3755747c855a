//! Mistakes and warnings about a definition.

use std::fmt;

/// A mistake in a definition, or a warning about something that is valid but probably not intended.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Path of the affected part in the YAML form, such as `spec.steps[2].needs[0]`.
    pub path: String,
    /// Byte offset in the text at `path`, if that is an expression or a template.
    pub offset: Option<usize>,
    /// Stable code for programs, such as `unknown-step`.
    pub code: &'static str,
    /// What is wrong, for people.
    pub message: String,
    /// How to repair the problem, for people.
    pub hint: Option<Hint>,
    /// True if the definition can be used nevertheless.
    pub warning: bool,
}

impl Problem {
    /// Creates an error.
    pub fn error(path: impl Into<String>, code: &'static str, message: impl Into<String>) -> Self {
        Self { path: path.into(), offset: None, code, message: message.into(), hint: None, warning: false }
    }

    /// Adds a hint how to repair the problem.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<Hint>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds the byte offset in the text.
    #[must_use]
    pub fn at(mut self, offset: Option<usize>) -> Self {
        self.offset = offset;
        self
    }

    /// Turns the error into a warning.
    #[must_use]
    pub fn as_warning(mut self) -> Self {
        self.warning = true;
        self
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.message)?;
        if let Some(hint) = &self.hint {
            write!(f, " ({hint})")?;
        }
        Ok(())
    }
}

/// How to repair a problem, for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hint {
    /// The words of the hint.
    pub text: String,
    /// True if it only names the word that was probably meant.
    pub is_correction: bool,
}

impl Hint {
    pub(crate) fn meant(word: &str) -> Self {
        Self { text: format!("did you mean `{word}`?"), is_correction: true }
    }
}

impl<T: Into<String>> From<T> for Hint {
    fn from(text: T) -> Self {
        Self { text: text.into(), is_correction: false }
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::ops::Deref for Hint {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

/// Maximum number of names that are compared, which limits the cost of a long list of mistakes.
const CANDIDATES_MAX: usize = 1_000;
/// Longer names get no suggestion, because a comparison costs the product of both lengths.
pub const COMPARED_BYTES_MAX: usize = 256;

/// Suggests the candidate that was probably meant, if one differs only by a few characters.
pub(crate) fn did_you_mean<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<Hint> {
    let allowed = 1 + word.chars().count() / 4;
    candidates
        .into_iter()
        .take(CANDIDATES_MAX)
        .filter(|candidate| word.len() <= COMPARED_BYTES_MAX && candidate.len().abs_diff(word.len()) <= allowed)
        .map(|candidate| (strsim::osa_distance(word, candidate), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, candidate)| Hint::meant(candidate))
}
