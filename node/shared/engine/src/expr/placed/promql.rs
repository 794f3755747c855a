//! Builds a PromQL query in which no value ends the quotes that it stands in.
//!
//! A backslash in a value keeps its meaning in PromQL, because values are also regular expressions
//! with escapes. A value outside of quotes is a part of the query, and is not changed.

use super::Rendered;
use crate::expr::error::EvaluationError;

/// What the next character of a query belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Code,
    Comment,
    Quoted(char),
    /// After a backslash within these quotes.
    Escaped(char),
}

impl Place {
    fn after(self, c: char) -> Self {
        match (self, c) {
            (Self::Code, '"' | '\'' | '`') => Self::Quoted(c),
            (Self::Code, '#') => Self::Comment,
            (Self::Comment, '\n') => Self::Code,
            (Self::Quoted(quote), _) if c == quote => Self::Code,
            (Self::Quoted(quote @ ('"' | '\'')), '\\') => Self::Escaped(quote),
            (Self::Escaped(quote), _) => Self::Quoted(quote),
            (place, _) => place,
        }
    }
}

pub(super) fn build(pieces: &[Rendered<'_>]) -> Result<String, EvaluationError> {
    let mut query = String::new();
    let mut place = Place::Code;
    for Rendered { text, source } in pieces {
        let (Some(source), Place::Quoted(quote)) = (source, place) else {
            place = text.chars().fold(place, Place::after);
            query.push_str(text);
            continue;
        };
        if quote == '`' && text.contains('`') {
            return Err(EvaluationError::new(source, "the value would end the backticks around it in the query; use double quotes"));
        }
        for c in text.chars() {
            match place.after(c) {
                Place::Code => query.push('\\'),
                next => place = next,
            }
            query.push(c);
        }
        // A backslash at the end of the value would escape the closing quote.
        if place == Place::Escaped(quote) {
            query.push('\\');
            place = Place::Quoted(quote);
        }
    }
    Ok(query)
}
