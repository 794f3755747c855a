//! The tree of a YAML or JSON document, with the position of every key and value.
//!
//! This module knows nothing about workflows. Scalars keep their original text, so that a message
//! about `name: 1.10` can repeat it and does not show `1.1`.

use std::collections::BTreeMap;

use crate::diagnostics::span::Span;

/// A value with its position.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) span: Span,
    pub(crate) value: Value,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Scalar(Scalar),
    List(Vec<Node>),
    Map(Vec<Entry>),
    /// A part that could not be read. Its error is already reported.
    Broken,
}

/// A key with its value. A mapping may contain the same key several times; its reader must handle
/// that.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) key: Key,
    pub(crate) value: Node,
}

#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) text: String,
    pub(crate) span: Span,
}

/// A single value: a text, a number, a bool or null.
#[derive(Clone, Debug)]
pub(crate) struct Scalar {
    /// The text after escapes and folding are resolved.
    pub(crate) text: String,
    pub(crate) kind: Literal,
    pub(crate) layout: Layout,
}

/// How the text of a scalar is laid out in the source. This is needed to find a position inside of
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// The source contains the text unchanged, from this byte on.
    Verbatim(usize),
    /// A block after `|`: the source contains each line unchanged, but indented.
    Block,
    /// The text has escapes or is folded, so only the scalar as a whole has a position.
    Altered,
}

/// The type and value of a scalar.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Literal {
    Null,
    Bool(bool),
    /// 128 bits hold every signed and unsigned 64-bit integer.
    Int(i128),
    Float(f64),
    Text,
}

impl Node {
    /// The length of the keys above each value, added up. `above` is that of this one.
    pub(crate) fn path_bytes(&self, above: usize) -> usize {
        above
            + match &self.value {
                Value::List(items) => items.iter().map(|item| item.path_bytes(above)).sum::<usize>(),
                Value::Map(entries) => entries.iter().map(|entry| entry.value.path_bytes(above + entry.key.text.len())).sum(),
                Value::Scalar(_) | Value::Broken => 0,
            }
    }

    /// Number of nodes in this tree.
    pub(crate) fn size(&self) -> usize {
        match &self.value {
            Value::Scalar(_) | Value::Broken => 1,
            Value::List(items) => 1 + items.iter().map(Node::size).sum::<usize>(),
            Value::Map(entries) => 1 + entries.iter().map(|entry| 1 + entry.value.size()).sum::<usize>(),
        }
    }

    /// Length of all keys and scalars in this tree, in bytes.
    pub(crate) fn text_bytes(&self) -> usize {
        match &self.value {
            Value::Broken => 0,
            Value::Scalar(scalar) => scalar.text.len(),
            Value::List(items) => items.iter().map(Node::text_bytes).sum(),
            Value::Map(entries) => entries.iter().map(|entry| entry.key.text.len() + entry.value.text_bytes()).sum(),
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(&self.value, Value::Scalar(Scalar { kind: Literal::Null, .. }))
    }

    /// Describes the value in words, for messages such as "found a list".
    pub(crate) fn describe(&self) -> String {
        match &self.value {
            Value::List(_) => "a list".into(),
            Value::Map(_) => "a mapping".into(),
            Value::Broken => "something unreadable".into(),
            Value::Scalar(scalar) => match scalar.kind {
                Literal::Null => "nothing".into(),
                Literal::Bool(_) => format!("the boolean `{}`", scalar.text),
                Literal::Int(_) | Literal::Float(_) => format!("the number `{}`", scalar.text),
                Literal::Text if scalar.text.chars().count() <= 40 => format!("the text {:?}", scalar.text),
                Literal::Text => "a text".into(),
            },
        }
    }
}

/// Splits entries into the first one of each key, and repeated ones with the position of the first.
pub(crate) fn unique(entries: &[Entry]) -> (Vec<&Entry>, Vec<(&Entry, Span)>) {
    let mut seen: BTreeMap<&str, Span> = BTreeMap::new();
    let (mut firsts, mut repeats) = (Vec::new(), Vec::new());
    for entry in entries {
        match seen.get(entry.key.text.as_str()) {
            Some(first) => repeats.push((entry, *first)),
            None => {
                seen.insert(&entry.key.text, entry.key.span);
                firsts.push(entry);
            }
        }
    }
    (firsts, repeats)
}
