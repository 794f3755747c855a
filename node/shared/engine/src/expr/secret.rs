//! References to secrets: `${secrets.<name>}`, or `${secrets[<expression>]}` for a secret that an
//! earlier step created and named.
//!
//! Invariant: rendered values contain a marker in place of the secret, and only the definition can
//! put a marker there.

use std::{borrow::Cow, collections::BTreeSet};

use super::template::until_closed;
use crate::{Payload, SECRET_MARKER};

/// End of the marker that stands for a secret.
const MARKER_END: &str = "}}";

/// A reference to a secret, from between the braces of `${...}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Secret<'s> {
    /// The definition has the name of the secret.
    Named(&'s str),
    /// An expression returns the name of the secret. `offset` is the expression's position in the
    /// source.
    Computed { name: &'s str, offset: usize },
}

/// The secrets that a task refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretReferences {
    pub(crate) names: BTreeSet<String>,
    /// True if there are also secrets whose names are computed.
    pub(crate) computed: bool,
}

impl SecretReferences {
    pub(crate) fn extend(&mut self, other: Self) {
        self.names.extend(other.names);
        self.computed |= other.computed;
    }

    /// The names of all secrets, sorted. Computed names are read from the rendered input.
    pub fn names(&self, input: Option<&Payload>) -> Vec<String> {
        let mut names = self.names.clone();
        if let Some(text) = input.filter(|_| self.computed).and_then(|input| std::str::from_utf8(&input.data).ok()) {
            let marked = text.split(SECRET_MARKER).skip(1).filter_map(|rest| rest.split_once(MARKER_END));
            names.extend(marked.map(|(name, _)| name.to_owned()));
        }
        names.into_iter().collect()
    }
}

/// The marker that stands for a secret in a rendered value.
pub(super) fn secret_marker(name: &str) -> String {
    format!("{SECRET_MARKER}{name}{MARKER_END}")
}

/// Replaces each marker of a secret by `${secrets.<name>}`. Functions can compute with that text, and no worker resolves it.
pub(crate) fn with_secrets_named(text: &str) -> Cow<'_, str> {
    let Some((first, rest)) = text.split_once(SECRET_MARKER) else { return Cow::Borrowed(text) };
    let named = rest.split(SECRET_MARKER).map(|part| match part.split_once(MARKER_END) {
        Some((name, after)) if is_secret_name(name) => format!("${{secrets.{name}}}{after}"),
        _ => format!("{SECRET_MARKER}{part}"),
    });
    Cow::Owned(std::iter::once(first.to_owned()).chain(named).collect())
}

/// Parses a reference to a secret. `None` if the source is another expression.
pub(super) fn secret(source: &str) -> Option<Secret<'_>> {
    let rest = source.trim_start().strip_prefix("secrets")?;
    let offset = source.len() - rest.len() + 1;
    let rest = rest.trim_end();
    if let Some(name) = rest.strip_prefix('.') {
        return (is_secret_name(name) && !name.contains(['-', '.'])).then_some(Secret::Named(name));
    }
    let inside = rest.strip_prefix('[')?;
    let name = &inside[..until_closed(inside, '[', ']').filter(|end| end + 1 == inside.len())?];
    let quoted = ['\'', '"'].iter().find_map(|quote| name.strip_prefix(*quote)?.strip_suffix(*quote));
    Some(quoted.filter(|name| is_secret_name(name)).map_or(Secret::Computed { name, offset }, Secret::Named))
}

pub(super) fn is_secret_name(name: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    !name.is_empty() && name.len() <= 128 && name.chars().all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_stands_alone() {
        assert_eq!(secret(" secrets.token "), Some(Secret::Named("token")));
        assert_eq!(secret("secrets['db-1']"), Some(Secret::Named("db-1")));
        let source = "secrets[steps.create.output['name']]";
        let name = "steps.create.output['name']";
        assert_eq!(secret(source), Some(Secret::Computed { name, offset: source.find(name).unwrap() }));
        for other in ["secrets.a + secrets.b", "secrets['a'] + secrets['b']", "secretsx", "secrets", "secrets.a.b", "input.secrets.a"] {
            assert_eq!(secret(other), None, "{other}");
        }
    }
}
