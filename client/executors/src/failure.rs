//! The failure of a command: what the command says about it in a file, or else the line of stderr that names its cause.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::process::ExitStatusExt,
    path::Path,
    process::ExitStatus,
};

use quorus_sdk::{Output, TaskContext, TaskError};
use quorus_secrets::{Cut, decode_text};
use serde::Deserialize;

use super::{capture::Capture, script::STOPPED_AT};

/// The variable with the file in which a command can name its failure.
pub(super) const VARIABLE: &str = "QUORUS_FAILURE";
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// Longest line of stderr in an error message, in characters. The details have more of stderr.
const MESSAGE_LINE_MAX: usize = 300;
/// How many lines from the end a cause may be. An earlier error has probably not ended the command.
const CAUSE_LINES_MAX: usize = 8;
/// Words by which programs mark an error, in lower case.
const MARKS: [&str; 9] =
    ["error:", "error[", "error near ", "error at ", "error from ", "error occurred", "fatal:", "exception:", "panic:"];
/// Words with which a last line names a cause, although it has no mark.
const CAUSES: [&str; 8] = ["no such ", "not found", "denied", "refused", "timed out", "cannot ", "can't ", "no space"];
const TRACEBACK: &str = "Traceback (most recent call last)";
/// How lines begin that only add to an error.
const ADDITIONS: [&str; 8] = ["hint:", "note:", "detail:", "context:", "usage:", "try '", "see '", "run '"];

/// What a command has written to the file in [`VARIABLE`].
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    r#type: Option<String>,
    message: Option<String>,
    retryable: Option<bool>,
    #[serde(default)]
    nothing_done: bool,
}

impl Named {
    /// A file that can't be used is only logged, because it must not hide that the command has failed.
    pub(super) fn read(context: &TaskContext, path: &Path) -> Self {
        Self::parse(path).inspect_err(|why| context.log(format!("${VARIABLE} is not used: {why}"))).unwrap_or_default()
    }

    fn parse(path: &Path) -> Result<Self, String> {
        let mut bytes = Vec::new();
        // To open a pipe would block.
        if path.is_file() {
            let read = |file: File| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
            File::open(path).and_then(read).map_err(|error: io::Error| error.to_string())?;
        }
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
        }
        let text = decode_text(&bytes).map_err(|why| why.to_string())?;
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        // The parser's own message may quote a value, which may be encrypted.
        let named: Self = serde_json::from_str(&text).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            format!("expected a JSON object with `type`, `message`, `retryable` or `nothing_done` (line {line}, column {column})")
        })?;
        let is_type = |name: &String| {
            let has_word =
                (1..=128).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
            has_word && !name.starts_with("Quorus")
        };
        if !named.r#type.iter().all(is_type) {
            return Err("`type` takes up to 128 letters, digits, `_`, `.` and `-`, and must not begin with `Quorus`".to_owned());
        }
        Ok(named)
    }
}

/// The result of a command that has ended. `err` is the stream with its messages.
pub(super) fn verdict(context: &TaskContext, status: ExitStatus, err: &Capture, named: Named, output: Output) -> Result<Output, TaskError> {
    let (kind, mut what) = match (status.code(), status.signal()) {
        (Some(0), _) => return Ok(output),
        (Some(code), _) => ("ExitCode", format!("exit code {code}")),
        (None, signal) => ("Signal", format!("killed by signal {}", signal.unwrap_or_default())),
    };
    // A command usually says the same in the file as on stderr.
    if !context.encrypts("stderr") {
        let text = context.without_decrypted(context.without_secrets(&err.text(), err.truncated().then_some(Cut::Start)));
        // A trap for the exit may write further lines.
        let stopped =
            text.split_once(STOPPED_AT).and_then(|(before, rest)| Some((before, rest.lines().next()?.trim().parse::<u32>().ok()?)));
        if let Some((_, line)) = stopped {
            what = format!("{what} at line {line}");
        }
        if let Some(line) = cause(stopped.map_or(&text, |(before, _)| before)) {
            what = format!("{what}: {}", quorus_rules::cut(line, MESSAGE_LINE_MAX));
        }
        what = named.message.filter(|message| !message.trim().is_empty()).unwrap_or(what);
    }
    let mut error = TaskError::failed(named.r#type.as_deref().unwrap_or(kind), what).details(output);
    if named.retryable == Some(false) {
        error = error.non_retryable();
    }
    Err(if named.nothing_done { error.nothing_done() } else { error })
}

/// The line that tells best why a program has failed. After its error, a program often prints advice, a stack or the place.
fn cause(text: &str) -> Option<&str> {
    let has_words = |line: &&str| line.contains(char::is_alphanumeric);
    let has = |line: &str, words: &[&str]| {
        let line = line.to_lowercase();
        words.iter().any(|word| line.contains(word))
    };
    let is_marked = |line: &str| has(line, &MARKS) || ["ERROR", "FATAL", "[ERROR]", "E: "].iter().any(|mark| line.starts_with(mark));
    let is_addition = |line: &str| {
        line.starts_with([' ', '\t'])
            || line.ends_with("due to previous errors")
            || ADDITIONS.iter().any(|start| line.to_lowercase().starts_with(start))
    };
    // A progress bar draws its line again after a carriage return.
    let from_end = || text.rsplit(['\n', '\r']).filter(has_words);
    let lines: Vec<&str> = from_end().filter(|line| !is_addition(line)).take(CAUSE_LINES_MAX).collect();
    let Some(last) = lines.first() else { return from_end().next().map(str::trim) };
    // An exception of Python can have any name.
    if let Some(pair) = lines
        .windows(2)
        .take_while(|pair| pair[1].starts_with(TRACEBACK) || !is_marked(pair[0]))
        .find(|pair| pair[1].starts_with(TRACEBACK))
    {
        return Some(pair[0].trim());
    }
    let marked = lines.iter().position(|line| is_marked(line)).filter(|at| *at == 0 || !has(last, &CAUSES));
    // Of several errors in a row, the later ones follow from the first.
    let first = marked.and_then(|at| lines[at..].iter().take_while(|line| is_marked(line)).last());
    Some(first.unwrap_or(last).trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_found_before_what_follows_it() {
        for (before, expected, after) in [
            ("", "psql:<stdin>:1: ERROR:  relation \"x\" does not exist", "LINE 1: select * from x\n                      ^"),
            ("", "Parse error near line 2: no such column: y", "  select y from t;\n         ^--- error here"),
            (
                "Cloning into 'a'...",
                "fatal: '/a' does not appear to be a git repository",
                "fatal: Could not read from remote repository.\n\nPlease make sure you have the correct access rights\nand the repository exists.",
            ),
            ("KeyError: 'a'\n\nDuring handling\n\nTraceback (most recent call last):\n  File \"x\", line 1", "ValueError: b", ""),
            ("ERROR:root:harmless\nTraceback (most recent call last):\n  File \"x\", line 1", "AssertionError", ""),
            ("Traceback (most recent call last):\n  File \"x\", line 1\nKeyError: 'a'\nwent on", "fatal: no disk", ""),
            ("", "tar: a: Cannot open: Permission denied", "tar: Exiting with failure status due to previous errors"),
            ("throw e;\n^", "Error: no disk", "    at a (b.js:1:1)\n    at c (d.js:1:1)\n\nNode.js v20.19.0"),
            ("", "ls: invalid option -- 'y'", "Try 'ls --help' for more information."),
            ("error: tolerated", "sh: 3: cd: can't cd to /a", ""),
            ("error: long ago\n1\n2\n3\n4\n5\n6\n7", "disk full", "\n"),
        ] {
            assert_eq!(cause(&format!("{before}\n{expected}\n{after}")), Some(expected));
        }
        assert_eq!([cause(" \n^\n"), cause("  indented\n")], [None, Some("indented")]);
    }
}
