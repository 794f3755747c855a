//! One value of a row. No number is rounded: one that JSON's integers and doubles can't hold becomes a text.

use std::borrow::Cow;

use data_encoding::HEXLOWER;
use serde_json::{Number, Value};

#[derive(Debug)]
pub(crate) enum Cell {
    Null,
    Bool(bool),
    /// As the database writes it, `NaN` included.
    Number(String),
    Text(String),
    /// The text of a JSON value.
    Json(String),
}

impl Cell {
    pub(crate) fn bytes(bytes: &[u8]) -> Self {
        Self::Text(HEXLOWER.encode(bytes))
    }

    pub(crate) fn text(bytes: &[u8]) -> Result<Self, String> {
        str::from_utf8(bytes).map(|text| Self::Text(text.to_owned())).map_err(|_| "its text is not UTF-8; select it with `hex`".to_owned())
    }

    pub(crate) fn into_value(self) -> Result<Value, String> {
        Ok(match self {
            Self::Null => Value::Null,
            Self::Bool(value) => value.into(),
            Self::Number(digits) => exact(&digits).map_or(Value::String(digits), Value::Number),
            Self::Text(text) => text.into(),
            Self::Json(text) => serde_json::from_str(&quote_inexact(&text))
                .map_err(|error| format!("its JSON can't be read: {error}; cast it to a text"))?,
        })
    }

    /// The field of RFC 4180. Null is empty, and an empty text has quotes.
    pub(crate) fn csv(&self) -> Cow<'_, str> {
        match self {
            Self::Null => "".into(),
            Self::Bool(value) => value.to_string().into(),
            Self::Text(text) | Self::Json(text) if text.is_empty() || text.contains([',', '"', '\r', '\n']) => {
                format!("\"{}\"", text.replace('"', "\"\"")).into()
            }
            Self::Number(text) | Self::Text(text) | Self::Json(text) => text.into(),
        }
    }
}

/// The number, if it is written with the same digits again.
fn exact(digits: &str) -> Option<Number> {
    let number: Number = serde_json::from_str(digits).ok()?;
    let is_integer = !digits.contains(['.', 'e', 'E']);
    let is_same = if is_integer && digits != "-0" { !number.is_f64() } else { significant(&number.to_string()) == significant(digits) };
    is_same.then_some(number)
}

fn significant(number: &str) -> String {
    number.split(['e', 'E']).next().unwrap_or_default().replace(['-', '.'], "").trim_matches('0').to_owned()
}

fn quote_inexact(json: &str) -> String {
    let (mut quoted, mut rest, mut is_in_text) = (String::with_capacity(json.len()), json, false);
    while let Some(first) = rest.chars().next() {
        let is_number = !is_in_text && matches!(first, '-' | '0'..='9');
        let length = match first {
            _ if is_number => rest.find(|c| !matches!(c, '-' | '+' | '.' | 'e' | 'E' | '0'..='9')).unwrap_or(rest.len()),
            '\\' => rest.chars().take(2).map(char::len_utf8).sum(),
            _ => first.len_utf8(),
        };
        is_in_text ^= first == '"';
        let (piece, after) = rest.split_at(length);
        let quote = if is_number && exact(piece).is_none() { "\"" } else { "" };
        quoted.extend([quote, piece, quote]);
        rest = after;
    }
    quoted
}
