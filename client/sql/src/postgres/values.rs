//! Writes and reads the texts in which PostgreSQL takes and gives values.

use std::error::Error;

use bytes::BytesMut;
use serde_json::Value;
use tokio_postgres::types::{Format, IsNull, Kind, ToSql, Type, to_sql_checked};

use crate::{cell::Cell, script::integer};

/// A parameter, which the server converts to the type that its place needs.
#[derive(Debug)]
pub(super) struct Bound<'v>(pub(super) &'v Value);

impl ToSql for Bound<'_> {
    fn to_sql(&self, wanted: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        if self.0.is_null() {
            return Ok(IsNull::Yes);
        }
        out.extend_from_slice(text(self.0, wanted).as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}

/// The type that the value would have if it stood in the statement.
pub(super) fn literal_type(value: &Value) -> Type {
    match value {
        Value::Bool(_) => Type::BOOL,
        Value::Number(number) => {
            number.as_i64().map_or(Type::NUMERIC, |int| if i32::try_from(int).is_ok() { Type::INT4 } else { Type::INT8 })
        }
        _ => Type::UNKNOWN,
    }
}

fn is_json(of: &Type) -> bool {
    matches!(*of, Type::JSON | Type::JSONB)
}

fn text(value: &Value, wanted: &Type) -> String {
    match (value, wanted.kind()) {
        (_, Kind::Domain(base)) => text(value, base),
        (Value::String(text), _) => text.clone(),
        (Value::Array(elements), Kind::Array(of)) => {
            let element = |element: &Value| match element {
                Value::Null => "NULL".to_owned(),
                Value::Array(_) if !is_json(of) => text(element, wanted),
                _ => format!("\"{}\"", text(element, of).replace('\\', "\\\\").replace('"', "\\\"")),
            };
            format!("{{{}}}", elements.iter().map(element).collect::<Vec<_>>().join(","))
        }
        _ => integer(value).map_or_else(|| value.to_string(), |number| number.to_string()),
    }
}

pub(super) fn cell(of: &Type, text: Option<&str>) -> Result<Cell, String> {
    let Some(text) = text else { return Ok(Cell::Null) };
    Ok(match (of, of.kind()) {
        (_, Kind::Domain(base)) => return cell(base, Some(text)),
        (&Type::BOOL, _) => Cell::Bool(text == "t"),
        (&Type::INT2 | &Type::INT4 | &Type::INT8 | &Type::OID | &Type::FLOAT4 | &Type::FLOAT8 | &Type::NUMERIC, _) => {
            Cell::Number(text.into())
        }
        (&Type::BYTEA, _) => Cell::Text(text.trim_start_matches("\\x").into()),
        (&Type::TIMESTAMP | &Type::TIMESTAMPTZ, _) => Cell::Text(timestamp(text)),
        _ if is_json(of) => Cell::Json(text.into()),
        // Boxes have another separator, and an array with its own bounds begins with `[`.
        (_, Kind::Array(element)) if text.starts_with('{') && *element != Type::BOX => Cell::Json(array(element, text)?),
        _ => Cell::Text(text.into()),
    })
}

/// The form of RFC 3339. `infinity` and times before the year 1 stay as they are.
fn timestamp(text: &str) -> String {
    let Some((date, time)) = text.split_once(' ').filter(|(_, time)| !time.contains(' ')) else { return text.to_owned() };
    match time.rfind(['+', '-']).map(|at| time.split_at(at)) {
        Some((clock, "+00")) => format!("{date}T{clock}Z"),
        Some((_, offset)) if !offset.contains(':') => format!("{date}T{time}:00"),
        _ => format!("{date}T{time}"),
    }
}

/// The JSON of an array such as `{{1,NULL},{"a b",c}}`.
fn array(of: &Type, text: &str) -> Result<String, String> {
    let (mut json, mut chars) = (String::new(), text.chars().peekable());
    while let Some(first) = chars.next() {
        let mut element = String::new();
        match first {
            '{' => json.push('['),
            '}' => json.push(']'),
            ',' => json.push(','),
            '"' => {
                while let Some(c) = chars.next().filter(|c| *c != '"') {
                    element.extend(if c == '\\' { chars.next() } else { Some(c) });
                }
                json += &cell(of, Some(&element))?.into_value()?.to_string();
            }
            _ => {
                element.push(first);
                element.extend(std::iter::from_fn(|| chars.next_if(|c| !matches!(c, ',' | '}'))));
                json += &cell(of, Some(&*element).filter(|text| *text != "NULL"))?.into_value()?.to_string();
            }
        }
    }
    Ok(json)
}
