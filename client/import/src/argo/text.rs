//! Texts with computed parts, and names.

use std::collections::{BTreeMap, BTreeSet};

use quorus_text::shell_word;
use serde_json::Value;

/// A text of Argo after its `{{...}}` were converted.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Text(pub(super) Vec<Piece>);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Piece {
    Literal(String),
    /// An expression whose value is a text. It can stand before a `.` as it is.
    Computed(String),
    /// What a shell in the pod replaces by the value, such as `$NAME`. A text with such a piece must become a [`Text::shell_word`].
    OfPod(&'static str),
}

impl Text {
    pub(super) fn literal(text: impl Into<String>) -> Self {
        Self(vec![Piece::Literal(text.into())])
    }

    pub(super) fn computed(expression: impl Into<String>) -> Self {
        Self(vec![Piece::Computed(expression.into())])
    }

    pub(super) fn append(&mut self, more: Self) {
        for piece in more.0 {
            match (self.0.last_mut(), piece) {
                (_, Piece::Literal(text)) if text.is_empty() => {}
                (Some(Piece::Literal(last)), Piece::Literal(text)) => last.push_str(&text),
                (_, piece) => self.0.push(piece),
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let bytes = |piece: &Piece| match piece {
            Piece::Literal(text) | Piece::Computed(text) => text.len(),
            Piece::OfPod(text) => text.len(),
        };
        self.0.iter().map(bytes).sum()
    }

    pub(super) fn is_computed(&self) -> bool {
        self.0.iter().any(|piece| matches!(piece, Piece::Computed(_)))
    }

    pub(super) fn needs_shell(&self) -> bool {
        self.0.iter().any(|piece| matches!(piece, Piece::OfPod(_)))
    }

    /// The text as one word in a `command` that is a text.
    pub(super) fn shell_word(&self) -> Self {
        let mut word = Self::literal(if self.bytes() == 0 { "''" } else { "" });
        for piece in &self.0 {
            word.append(match piece {
                Piece::Literal(text) if text.is_empty() => continue,
                Piece::Literal(text) => Self::literal(shell_word(text)),
                Piece::Computed(_) => Self(vec![Piece::Literal("\"".to_owned()), piece.clone(), Piece::Literal("\"".to_owned())]),
                Piece::OfPod(text) => Self::literal(format!("\"{text}\"")),
            });
        }
        word
    }

    /// The text, if nothing of it is computed.
    pub(super) fn fixed(&self) -> Option<String> {
        self.0.iter().map(|piece| if let Piece::Literal(text) = piece { Some(text.as_str()) } else { None }).collect()
    }

    /// The text as a workflow writes it.
    pub(super) fn written(&self) -> Value {
        let mut written = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Literal(text) => written.push_str(&text.replace("${", "$${")),
                Piece::OfPod(text) => written.push_str(text),
                Piece::Computed(expression) => {
                    // A `$` before it would make the expression a text.
                    if written.ends_with('$') {
                        written.push_str("{'$'}");
                    }
                    written.push_str(&embedded(expression));
                }
            }
        }
        written.into()
    }

    /// An expression whose value is the text.
    pub(super) fn expression(&self) -> String {
        let piece = |piece: &Piece| match piece {
            Piece::Literal(text) => quoted(text),
            Piece::Computed(expression) => expression.clone(),
            Piece::OfPod(text) => quoted(text),
        };
        match self.0.as_slice() {
            [] => quoted(""),
            [only] => piece(only),
            several => format!("({})", several.iter().map(piece).collect::<Vec<_>>().join(" + ")),
        }
    }
}

/// An expression as a part of a text.
pub(super) fn embedded(expression: &str) -> String {
    format!("${{{}}}", bare(expression))
}

/// An expression without the brackets around all of it.
pub(super) fn bare(expression: &str) -> &str {
    let Some(inner) = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) else { return expression };
    let (mut depth, mut in_quotes, mut characters) = (0, false, inner.chars());
    while let Some(next) = characters.next() {
        match next {
            '\\' => drop(characters.next()),
            '\'' => in_quotes = !in_quotes,
            '(' if !in_quotes => depth += 1,
            ')' if !in_quotes && depth == 0 => return expression,
            ')' if !in_quotes => depth -= 1,
            _ => {}
        }
    }
    bare(inner)
}

/// A text as a literal of CEL.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'").replace('\n', "\\n").replace('\r', "\\r"))
}

/// A value in which no text is an expression.
pub(super) fn escaped(value: &Value) -> Value {
    quorus_language::foreign::map_texts(value, &|text| text.replace("${", "$${"))
}

/// A name as the id of a step, or as a member that expressions can read after a dot.
pub(super) fn snake(name: &str) -> String {
    let lower = quorus_language::foreign::snake_case(name);
    let words: Vec<&str> = lower.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let name: String = words.join("_").chars().take(56).collect();
    let is_usable = name.starts_with(|c: char| c.is_ascii_lowercase()) && !["in", "true", "false", "null"].contains(&name.as_str());
    if is_usable { name } else { format!("x_{name}") }
}

/// A name as that of a definition or a profile.
pub(super) fn kebab(name: &str) -> String {
    let lower = name.to_lowercase();
    lower.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-")
}

/// Gives out each name once.
#[derive(Default)]
pub(super) struct UniqueNames {
    taken: BTreeSet<String>,
    /// The last number that each wanted name has got.
    numbers: BTreeMap<String, usize>,
}

impl UniqueNames {
    /// The wanted name, or else that name with a number after the separator.
    pub(super) fn take(&mut self, wanted: &str, separator: char) -> String {
        let (number, mut name) = (self.numbers.entry(wanted.to_owned()).or_insert(1), wanted.to_owned());
        while !self.taken.insert(name.clone()) {
            *number += 1;
            name = format!("{wanted}{separator}{number}");
        }
        name
    }

    pub(super) fn give_back(&mut self, name: &str) {
        self.taken.remove(name);
    }
}
