//! Finds the position of a value in the text by its path, such as `spec.steps[2].needs[0]`.

use std::collections::BTreeMap;

use crate::{
    diagnostics::span::Span,
    document::{
        node::{Node, Scalar, Value},
        parse::locate,
    },
};

/// The positions of all parts of a definition in its text.
#[derive(Clone, Debug, Default)]
pub struct SourceMap {
    places: BTreeMap<String, Position>,
}

/// The positions of a value and its key.
#[derive(Clone, Debug)]
struct Position {
    key: Option<Span>,
    value: Span,
    /// The scalar, if the value is one. It is needed to find a position inside of its text.
    scalar: Option<Scalar>,
    /// True for a list or mapping. Its key is underlined, because its first line would be only a
    /// part of it.
    collection: bool,
}

impl SourceMap {
    pub(crate) fn insert(&mut self, path: &str, key: Option<Span>, node: &Node) {
        let scalar = match &node.value {
            Value::Scalar(scalar) => Some(scalar.clone()),
            _ => None,
        };
        let collection = matches!(node.value, Value::List(_) | Value::Map(_));
        self.places.insert(path.to_owned(), Position { key, value: node.span, scalar, collection });
    }

    /// Position of the value with exactly this path.
    pub fn value(&self, path: &str) -> Option<Span> {
        self.places.get(path).map(|place| place.value)
    }

    /// Position of the key with exactly this path. `None` for items of lists.
    pub fn key(&self, path: &str) -> Option<Span> {
        self.places.get(path).and_then(|place| place.key)
    }

    /// The best position to show for a problem at `path`. With a byte `offset` this is the word at
    /// that offset in the text of the value. Otherwise it is the value itself. If the path was not
    /// written, it is the nearest part around it.
    pub fn find(&self, text: &str, path: &str, offset: Option<usize>) -> Option<Span> {
        let mut path = path;
        let mut exact = true;
        loop {
            if let Some(place) = self.places.get(path) {
                let inside = offset.filter(|_| exact).zip(place.scalar.as_ref());
                let inside = inside.and_then(|(offset, scalar)| locate(text, place.value, scalar, offset));
                return Some(match inside {
                    Some(start) => word(text, start),
                    None => self.shown(path, place),
                });
            }
            exact = false;
            path = parent(path)?;
        }
    }

    /// Position that stands for a value. For a step this is its id, for a dependency its step, for
    /// other lists and mappings the key.
    fn shown(&self, path: &str, place: &Position) -> Span {
        if !place.collection {
            return place.value;
        }
        let name = ["id", "step"].iter().find_map(|name| self.value(&format!("{path}.{name}")));
        name.or(place.key).unwrap_or(place.value)
    }
}

/// The word that an offset refers to. For expressions, the offset may be that of the dot before a
/// name or the parenthesis after a function.
fn word(text: &str, at: usize) -> Span {
    let part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let (before, after) = (text.get(..at).unwrap_or_default(), text.get(at..).unwrap_or_default());
    let start = match after.chars().next() {
        Some('.') => at + 1,
        Some('(') => at - (before.len() - before.trim_end_matches(part).len()),
        _ => at,
    };
    let rest = text.get(start..).unwrap_or_default();
    let length = rest.len() - rest.trim_start_matches(part).len();
    Span::new(start, start + length.max(1))
}

/// The path without its last part. `None` for the empty path, which is the whole document.
fn parent(path: &str) -> Option<&str> {
    if path.is_empty() {
        return None;
    }
    Some(path.rfind(['.', '[']).map_or("", |end| &path[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_stands_for_the_word_around_it() {
        let text = "a.outptu + foo(1) ?";
        assert_eq!(word(text, 1), Span::new(2, 8));
        assert_eq!(word(text, text.find('(').unwrap()), Span::new(11, 14));
        assert_eq!(word(text, 0), Span::new(0, 1));
        assert_eq!(word(text, text.len() - 1), Span::new(18, 19));
    }

    #[test]
    fn paths_lose_their_last_part() {
        assert_eq!(parent("spec.steps[2].needs[0]"), Some("spec.steps[2].needs"));
        assert_eq!(parent("spec.steps[2]"), Some("spec.steps"));
        assert_eq!(parent("spec"), Some(""));
        assert_eq!(parent(""), None);
    }
}
