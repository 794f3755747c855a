//! Prints a JSON value as YAML in block style. Short lists of simple values are printed on one
//! line.
//!
//! A text is left unquoted only if it certainly reads back as the same text, also in YAML 1.1.
//! All others are quoted as in JSON, which is valid YAML.

use std::fmt::Write as _;

use serde_json::{Map, Number, Value};

use crate::document::{node::Literal, scalar};

/// Maximum length of a list on one line, in characters.
const LINE_MAX: usize = 100;

pub(super) fn print(value: &Value) -> String {
    let mut text = String::new();
    match value {
        Value::Object(map) if !map.is_empty() => entries(&mut text, map, 0),
        Value::Array(items) if !items.is_empty() => list(&mut text, items, 0),
        _ => {
            text.push_str(&leaf(value));
            text.push('\n');
        }
    }
    text
}

fn entries(text: &mut String, map: &Map<String, Value>, indent: usize) {
    for (index, (key, value)) in map.iter().enumerate() {
        if index > 0 {
            pad(text, indent);
        }
        entry(text, key, value, indent);
    }
}

/// Prints a key and its value. The text already ends at the column of the key.
fn entry(text: &mut String, key: &str, value: &Value, indent: usize) {
    // The parser accepts keys of up to 1,024 characters. Longer ones need a question mark before
    // them.
    let key = scalar_text(key);
    if key.chars().count() > 500 {
        let _ = write!(text, "? {key}\n{:indent$}:", "");
    } else {
        let _ = write!(text, "{key}:");
    }
    match value {
        Value::Object(map) if !map.is_empty() => {
            text.push('\n');
            pad(text, indent + 2);
            entries(text, map, indent + 2);
        }
        Value::Array(items) if !items.is_empty() && one_line(items).is_none() => {
            text.push('\n');
            pad(text, indent + 2);
            list(text, items, indent + 2);
        }
        Value::String(string) if is_block(string) => block(text, string, indent + 2),
        _ => {
            let _ = writeln!(text, " {}", leaf(value));
        }
    }
}

fn list(text: &mut String, items: &[Value], indent: usize) {
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            pad(text, indent);
        }
        if let Some(string) = item.as_str().filter(|string| is_block(string)) {
            text.push('-');
            block(text, string, indent + 2);
            continue;
        }
        text.push_str("- ");
        match item {
            Value::Object(map) if !map.is_empty() => entries(text, map, indent + 2),
            Value::Array(items) if !items.is_empty() && one_line(items).is_none() => list(text, items, indent + 2),
            _ => {
                let _ = writeln!(text, "{}", leaf(item));
            }
        }
    }
}

fn pad(text: &mut String, indent: usize) {
    let _ = write!(text, "{:indent$}", "");
}

/// Prints a value on one line.
fn leaf(value: &Value) -> String {
    match value {
        Value::String(string) => scalar_text(string),
        Value::Array(items) => one_line(items).unwrap_or_else(|| "[]".into()),
        Value::Object(_) => "{}".into(),
        Value::Number(number) => number_text(number),
        _ => value.to_string(),
    }
}

/// YAML 1.1 reads `1e20` as a text. It needs a point, and a sign before the exponent.
fn number_text(number: &Number) -> String {
    let text = number.to_string();
    let Some((digits, exponent)) = text.split_once('e') else { return text };
    let point = if digits.contains('.') { "" } else { ".0" };
    let sign = if exponent.starts_with(['+', '-']) { "" } else { "+" };
    format!("{digits}{point}e{sign}{exponent}")
}

fn one_line(items: &[Value]) -> Option<String> {
    let simple = |item: &Value| !matches!(item, Value::Array(_) | Value::Object(_)) && !item.as_str().is_some_and(is_block);
    if !items.iter().all(simple) {
        return None;
    }
    let line = format!("[{}]", items.iter().map(leaf).collect::<Vec<_>>().join(", "));
    (line.chars().count() <= LINE_MAX).then_some(line)
}

/// True for a text with several lines, which is printed as a block. A block has no escapes, so it can't have the characters that
/// YAML forbids, that some parsers take for line breaks, or that hide or reorder text on a screen.
fn is_block(string: &str) -> bool {
    let needs_escape = |c: char| match c {
        '\n' | '\t' => false,
        '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{61c}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' => true,
        '\u{feff}' | '\u{fffe}' | '\u{ffff}' | '\u{e0000}'..='\u{e007f}' => true,
        _ => c.is_control(),
    };
    string.trim_end().contains('\n') && !string.contains(needs_escape)
}

fn block(text: &mut String, string: &str, indent: usize) {
    let (body, ending) = match string.strip_suffix('\n') {
        Some(body) if body.ends_with('\n') => (body, "+"),
        Some(body) => (body, ""),
        None => (string, "-"),
    };
    // A parser takes the indentation from the first line, unless the header has it.
    let width = if string.trim_start_matches('\n').starts_with([' ', '\t']) { "2" } else { "" };
    let _ = writeln!(text, " |{width}{ending}");
    for line in body.split('\n') {
        pad(text, if line.is_empty() { 0 } else { indent });
        let _ = writeln!(text, "{line}");
    }
}

fn scalar_text(string: &str) -> String {
    if is_plain(string) { string.to_owned() } else { quoted(string) }
}

/// True for a text that reads back as the same text without quotes, at any position.
fn is_plain(string: &str) -> bool {
    let first = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '/' | '.');
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '/' | '.' | '-' | '+' | '@' | '=' | '(' | ')' | ' ');
    string.starts_with(first)
        && !string.ends_with(' ')
        && string.len() <= LINE_MAX
        && string.chars().all(inner)
        && string != "..."
        && scalar::resolve(string) == Literal::Text
        // Quote words that older YAML parsers read as booleans, although this one does not.
        && !matches!(string.to_lowercase().as_str(), "y" | "n" | "yes" | "no" | "on" | "off")
        && !is_number_or_date_in_yaml_1_1(string)
}

/// True for texts such as `0755`, `1_000`, `0b1` and `2027-01-10`.
fn is_number_or_date_in_yaml_1_1(string: &str) -> bool {
    let is_numeric = string.starts_with(|c: char| c.is_ascii_digit() || c == '.')
        && string.matches('.').count() <= 1
        && string.chars().all(|c| c.is_ascii_digit() || "_.+-eE".contains(c));
    (is_numeric && string != ".") || string.starts_with("0b") || string.starts_with("0x")
}

fn quoted(string: &str) -> String {
    let mut text = String::from("\"");
    for c in string.chars() {
        match c {
            '"' => text.push_str("\\\""),
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '\t' => text.push_str("\\t"),
            '\r' => text.push_str("\\r"),
            c if printable(c) => text.push(c),
            c if u32::from(c) <= 0xffff => {
                let _ = write!(text, "\\u{:04x}", u32::from(c));
            }
            c => {
                let _ = write!(text, "\\U{:08x}", u32::from(c));
            }
        }
    }
    text.push('"');
    text
}

fn printable(c: char) -> bool {
    matches!(c, ' '..='~') || (c.is_alphanumeric() && !c.is_control())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn readers_of_yaml_1_1_get_the_same_values() {
        for text in ["0755", "1_000", "0b1", "0x_f", "2027-01-10", "1_0.5", "1_0.e+3", "no"] {
            assert_eq!(print(&json!({text: text})), format!("\"{text}\": \"{text}\"\n"));
        }
        assert_eq!(print(&json!({"a": [1e20, 1e-7, -1.5e300, 0.5, 7]})), "a: [1.0e+20, 1.0e-7, -1.5e+300, 0.5, 7]\n");
        assert_eq!(print(&json!({"a": ["30s", "1.2.3", "10.0.0.1"]})), "a: [30s, 1.2.3, 10.0.0.1]\n");
    }
}
