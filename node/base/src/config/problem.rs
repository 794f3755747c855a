//! The origin of a setting's value, and mistakes in the configuration.

use std::{fmt, path::PathBuf};

use thiserror::Error;

/// Where the value of a setting comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The value is the default. The note says on which other settings the default depends, if any.
    Default(Option<String>),
    /// A file and a line, counted from 1.
    File(PathBuf, usize),
    /// The name of an environment variable.
    Env(String),
    /// The name of a command-line flag, without the dashes.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default(None) => f.write_str("default"),
            Self::Default(Some(note)) => write!(f, "default ({note})"),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Env(name) => write!(f, "env {name}"),
            Self::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

/// A mistake in the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Where the wrong setting was written.
    pub origin: Origin,
    /// What is wrong, and what to write instead.
    pub message: String,
}

impl Problem {
    pub fn new(origin: Origin, message: impl Into<String>) -> Self {
        Self { origin, message: message.into() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.origin, self.message)
    }
}

/// All mistakes in a configuration.
#[derive(Debug, Error)]
pub struct Invalid(pub Vec<Problem>);

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(problems) = self;
        match problems.len() {
            1 => write!(f, "the configuration has a problem")?,
            n => write!(f, "the configuration has {n} problems")?,
        }
        problems.iter().try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

/// Suggests the known word that is most similar to an unknown one. Empty if none is similar.
pub(crate) fn did_you_mean<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    // 0.8 allows for one or two typos in a short word. With a lower value, suggestions confuse more
    // than they help.
    const SIMILARITY_MIN: f64 = 0.8;
    let best = known
        .into_iter()
        .map(|candidate| (strsim::jaro_winkler(word, candidate), candidate))
        .max_by(|(left, _), (right, _)| left.total_cmp(right));
    match best {
        Some((similarity, candidate)) if similarity >= SIMILARITY_MIN => format!("; did you mean '{candidate}'?"),
        _ => String::new(),
    }
}
