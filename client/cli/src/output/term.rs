//! Writes to the terminal: results to stdout, everything else to stderr. Colours are removed if the
//! output does not support them. Control characters are escaped.

use std::io::{self, IsTerminal, Write};

use quorus_language::value_to_yaml;
use serde_json::Value;

use super::escape;
use crate::base::{Failure, Format, Globals};

/// Writes a text to stdout and flushes it.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    let mut stdout = anstream::stdout().lock();
    stdout.write_all(escape::controls(text).as_bytes())?;
    Ok(stdout.flush()?)
}

/// Writes bytes to stdout. A pipe or a file gets them unchanged, and a terminal gets them as text.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    if stdout_is_terminal() { print(&String::from_utf8_lossy(bytes)) } else { write(bytes) }
}

/// Empties the screen, if stdout is a terminal.
pub(crate) fn clear() -> Result<(), Failure> {
    if stdout_is_terminal() { write(b"\x1b[H\x1b[J") } else { Ok(()) }
}

fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes)?;
    Ok(stdout.flush()?)
}

/// Writes a text to stderr. Errors are ignored, because there is no other place to report them.
pub(crate) fn note(text: &str) {
    let _ = anstream::stderr().lock().write_all(escape::controls(text).as_bytes());
}

/// Writes a line to stderr, unless `--quiet` is set.
pub(crate) fn remark(globals: &Globals, text: &str) {
    if !globals.quiet {
        note(&format!("{text}\n"));
    }
}

/// Explains a table without rows. Other formats show an empty list.
pub(crate) fn remark_if_empty<T>(globals: &Globals, rows: &[T], text: &str) {
    if rows.is_empty() && globals.output == Format::Table {
        remark(globals, text);
    }
}

pub(crate) fn stdout_is_terminal() -> bool {
    io::stdout().is_terminal()
}

pub(crate) fn stderr_is_terminal() -> bool {
    io::stderr().is_terminal()
}

/// Prints a result in the format that `--output` asks for. `table` creates the text for people.
pub(crate) fn print_as(globals: &Globals, value: impl FnOnce() -> Value, table: impl FnOnce() -> String) -> Result<(), Failure> {
    match globals.output {
        Format::Table => print(&table()),
        Format::Json => print(&json(&value())),
        Format::Yaml => print(&value_to_yaml(&value())),
    }
}

/// A value as indented JSON, with a line break at the end.
pub(crate) fn json(value: &Value) -> String {
    format!("{value:#}\n")
}

/// Prints each text as a warning.
pub(crate) fn warn(globals: &Globals, warnings: &[String]) {
    for warning in warnings {
        remark(globals, &format!("warning: {warning}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_keeps_its_value() {
        for text in ["a\u{202e}b", "one\u{2066}\ntwo\n", "\u{9b}\u{1b}[2J\r", "\u{1b}[32m"] {
            let value = serde_json::json!({"labels": {text: text}, "list": [text]});
            let shown = escape::controls(&value_to_yaml(&value)).into_owned();
            assert_eq!(serde_saphyr::from_str::<Value>(&shown).unwrap(), value, "{shown}");
        }
    }
}
