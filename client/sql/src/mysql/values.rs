//! Binds parameters for MySQL, and reads the values of its binary protocol.

use std::error::Error;

use serde_json::Value;
use sqlx::{
    Column as _, MySql, Row as _, Type, TypeInfo as _,
    mysql::{MySqlArguments, MySqlRow},
};

use crate::{cell::Cell, script::integer};

type Query<'q> = sqlx::query::Query<'q, MySql, MySqlArguments>;

pub(super) fn bind<'q>(query: Query<'q>, value: &Value) -> Query<'q> {
    match value {
        Value::Null => query.bind(None::<String>),
        Value::Bool(value) => query.bind(*value),
        Value::String(text) => query.bind(text.clone()),
        Value::Number(number) => match (integer(value), number.as_u64()) {
            (Some(whole), _) => query.bind(whole),
            (None, Some(large)) => query.bind(large),
            (None, None) => query.bind(number.as_f64()),
        },
        Value::Array(_) | Value::Object(_) => query.bind(value.to_string()),
    }
}

pub(super) fn cell(row: &MySqlRow, index: usize) -> Result<Cell, Box<dyn Error>> {
    // For an `Option`, the driver would take the date `0000-00-00` for null.
    let Ok(bytes) = row.try_get_unchecked::<&[u8], _>(index) else { return Ok(Cell::Null) };
    let of = row.column(index).type_info();
    Ok(match of.name() {
        // `BOOLEAN` is `TINYINT(1)`, which can hold other numbers.
        "BOOLEAN" | "TINYINT" | "SMALLINT" | "MEDIUMINT" | "INT" | "BIGINT" if !<u64 as Type<MySql>>::compatible(of) => {
            Cell::Number(row.try_get_unchecked::<i64, _>(index)?.to_string())
        }
        name if name.ends_with(" UNSIGNED") || matches!(name, "BOOLEAN" | "YEAR") => Cell::Number(little_endian(bytes).to_string()),
        "BIT" => Cell::Number(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)).to_string()),
        "FLOAT" => Cell::Number(format!("{:?}", row.try_get_unchecked::<f32, _>(index)?)),
        "DOUBLE" => Cell::Number(format!("{:?}", row.try_get_unchecked::<f64, _>(index)?)),
        "DECIMAL" => Cell::Number(str::from_utf8(bytes)?.to_owned()),
        "JSON" => Cell::Json(str::from_utf8(bytes)?.to_owned()),
        "DATE" => Cell::Text(date(bytes)),
        "DATETIME" | "TIMESTAMP" => Cell::Text(format!("{}T{}", date(bytes), clock(0, bytes.get(5..).unwrap_or_default()))),
        "TIME" => {
            let sign = if field(bytes, 1, 1) == 1 { "-" } else { "" };
            Cell::Text(format!("{sign}{}", clock(field(bytes, 2, 4), bytes.get(6..).unwrap_or_default())))
        }
        name if name == "SET" || <str as Type<MySql>>::compatible(of) => Cell::text(bytes)?,
        _ => Cell::bytes(bytes),
    })
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// A part of a date or time. The server leaves out those at the end that are zero.
fn field(bytes: &[u8], at: usize, length: usize) -> u64 {
    bytes.get(at..at + length).map_or(0, little_endian)
}

/// The first byte is the length. No library for dates would take `0000-00-00`.
fn date(bytes: &[u8]) -> String {
    format!("{:04}-{:02}-{:02}", field(bytes, 1, 2), field(bytes, 3, 1), field(bytes, 4, 1))
}

fn clock(days: u64, bytes: &[u8]) -> String {
    let fraction = format!(".{:06}", field(bytes, 3, 4));
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{:02}:{:02}:{:02}{fraction}", days * 24 + field(bytes, 0, 1), field(bytes, 1, 1), field(bytes, 2, 1))
}
