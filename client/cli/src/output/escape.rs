//! Keeps texts of users from forging or reordering what the command line prints.
//!
//! `term.rs` applies [`controls`] to everything that it writes. It can't know which line breaks belong to a value. So
//! code that puts a value into a line uses [`first_line`] or [`continued`].

use std::{borrow::Cow, fmt::Write as _};

const ESCAPE: char = '\u{1b}';
/// Ends all colours.
const RESET: &str = "\u{1b}[0m";

/// Writes control characters and direction marks as escapes such as `\u202e`. Line feeds, tabs and colours stay. Other
/// commands for the terminal, such as moves of the cursor, are removed.
///
/// JSON keeps its value: it has these characters only within strings, and the escapes are those of JSON.
pub(crate) fn controls(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let command = terminal_command(rest);
        match command {
            Some(command) if is_colour(command) => shown.push_str(command),
            Some(_) => {}
            None if c == '\r' => shown.push_str("\\r"),
            None if is_control(c) => {
                let _ = write!(shown, "\\u{:04x}", u32::from(c));
            }
            None => shown.push(c),
        }
        rest = &rest[command.map_or(c.len_utf8(), str::len)..];
    }
    Cow::Owned(shown)
}

/// The first line of a text, for a cell of a table. An ellipsis says that there are more.
pub(crate) fn first_line(text: &str) -> String {
    let mut lines = text.lines();
    let first = line(lines.next().unwrap_or_default()).replace('\t', "\\t");
    if lines.all(str::is_empty) { first } else { format!("{first} …") }
}

/// A text whose later lines begin with `prefix`, so that they can't be taken for lines of the command.
pub(crate) fn continued(text: &str, prefix: &str) -> String {
    text.lines().map(line).collect::<Vec<_>>().join(&format!("\n{prefix}"))
}

/// A line whose colours end with it.
fn line(text: &str) -> String {
    let text = controls(text);
    match text.rfind(ESCAPE) {
        Some(last) if !text[last..].starts_with(RESET) => format!("{text}{RESET}"),
        _ => text.into_owned(),
    }
}

fn is_control(c: char) -> bool {
    let is_direction = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_separator = matches!(c, '\u{2028}' | '\u{2029}');
    (c.is_control() && !matches!(c, '\n' | '\t')) || is_direction || is_separator
}

/// The control sequence of ECMA-48 with which the text begins.
fn terminal_command(text: &str) -> Option<&str> {
    let last = text.strip_prefix("\u{1b}[")?.trim_start_matches(|c| matches!(c, ' '..='?'));
    last.starts_with(|c| matches!(c, '@'..='~')).then(|| &text[..=text.len() - last.len()])
}

fn is_colour(command: &str) -> bool {
    command[2..].strip_suffix('m').is_some_and(|codes| codes.bytes().all(|byte| matches!(byte, b'0'..=b';')))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_colours_reach_the_terminal() {
        for (text, shown) in [
            ("a\u{9b}2Jb\u{85}", "a\\u009b2Jb\\u0085"),
            ("a\u{202e}b\u{2066}\u{2028}", "a\\u202eb\\u2066\\u2028"),
            ("ok\rfailed\u{8}", "ok\\rfailed\\u0008"),
            ("\u{1b}[1A\u{1b}[2Kforged\u{1b}[>4;2m", "forged"),
            ("\u{1b}]0;title\nnext\u{1b}[", "\\u001b]0;title\nnext\\u001b["),
        ] {
            assert_eq!(controls(text), shown);
        }
        let harmless = "\u{1b}[1;32mPASS\u{1b}[0m\tgrüße שלום 👨\u{200d}👩\n";
        assert_eq!(controls(harmless), harmless);
    }

    #[test]
    fn json_keeps_its_value() {
        let value = json!({"k\u{202e}": "\\\u{9b}\u{7f}\r\n\u{1b}[2J\u{2028}"});
        let shown = controls(&format!("{value:#}")).into_owned();
        assert!(shown.is_ascii(), "{shown}");
        assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), value);
    }

    #[test]
    fn a_value_stays_in_its_place() {
        assert_eq!(continued("a\r\nb\n", "  | "), "a\n  | b");
        assert_eq!(continued("\u{1b}[8ma\nb", "| "), "\u{1b}[8ma\u{1b}[0m\n| b");
        assert_eq!(["a\tb\nc", "a\n", ""].map(first_line), ["a\\tb …", "a", ""]);
    }
}
