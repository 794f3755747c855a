//! Hints for syntax that people know from other tools, such as `input.release-branch`, `input.a and
//! input.b` or `${{ input.a }}`.

use std::ops::Range;

use cel::common::ast::{Expr, IdedExpr, LiteralValue};

use super::check::Flaw;
use crate::plan::{Hint, did_you_mean};

/// Words that are operators in other languages, and the CEL operators for them.
const OPERATORS: [(&str, &str); 6] = [("and", "&&"), ("or", "||"), ("not", "!"), ("is", "=="), ("eq", "=="), ("ne", "!=")];

/// A hint lists at most this many names, of at most this many bytes.
const LISTED_MAX: usize = 20;
const LISTED_BYTES_MAX: usize = 64;

fn listed<'n>(names: impl ExactSizeIterator<Item = &'n str> + Clone) -> Option<String> {
    let is_short = (1..=LISTED_MAX).contains(&names.len()) && names.clone().all(|name| name.len() <= LISTED_BYTES_MAX);
    is_short.then(|| names.collect::<Vec<_>>().join(", "))
}

/// Names the members that a mapping has.
pub(super) fn of_members(members: &serde_json::Map<String, serde_json::Value>) -> Option<Hint> {
    listed(members.keys().map(String::as_str)).map(|names| format!("it has {names}").into())
}

/// What to write for a name that other tools have in their expressions.
pub(super) fn of_root(name: &str) -> Option<Hint> {
    match name {
        "params" | "parameters" | "args" => Some(Hint::meant("input")),
        "tasks" | "outputs" | "needs" | "jobs" => Some("write `steps.<id>.output`".into()),
        "error" | "failure" => Some("write `steps.<id>.error`, or `run.error` in `finally`".into()),
        _ => None,
    }
}

/// Warns of a text in `other` that is none of the `choices` that it is compared with. `is_list` is true after `in`.
pub(super) fn never_equal(choices: &[&str], other: &IdedExpr, is_list: bool) -> Option<Flaw> {
    let compared = match &other.expr {
        Expr::List(list) if is_list => list.elements.as_slice(),
        _ if is_list => &[],
        _ => std::slice::from_ref(other),
    };
    let text = compared.iter().find_map(|node| match &node.expr {
        Expr::Literal(LiteralValue::String(text)) if !choices.contains(&text.inner()) => Some(text.inner()),
        _ => None,
    })?;
    let hint =
        did_you_mean(text, choices.iter().copied()).or_else(|| Some(format!("it is one of {}", listed(choices.iter().copied())?).into()));
    Some(Flaw { offset: None, code: "never-equal", message: format!("the value is never `{text}`"), hint, warning: true })
}

/// Adds hints to unknown names that result from a dash, which CEL reads as a subtraction. Each word
/// with dashes is reported once.
pub(super) fn explain_dashes(source: &str, flaws: &mut Vec<Flaw>) {
    let mut told: Option<Range<usize>> = None;
    flaws.retain_mut(|flaw| {
        let Some(at) = flaw.offset.filter(|_| flaw.code == "unknown-root") else { return true };
        if told.as_ref().is_some_and(|word| word.contains(&at)) {
            return false;
        }
        let Some((word, hint)) = dashed(source, at) else { return true };
        flaw.hint = Some(hint.into());
        told = Some(word);
        true
    });
}

/// Finds keys such as `input.dry-run`. They compile, because CEL reads the difference of
/// `input.dry` and `run`, but that never has a value.
pub(super) fn dashed_run(source: &str) -> Option<Flaw> {
    const END: &str = "-run";
    let found = source.match_indices(END).find(|(at, _)| {
        let (before, after) = (&source[..*at], &source[at + END.len()..]);
        let is_quoted = before.matches(['\'', '"']).count() % 2 == 1;
        !is_quoted
            && !after.starts_with(|c: char| is_part(c) || c == '[')
            && word(source, *at).is_some_and(|word| source[word].contains('.'))
    });
    let (at, _) = found?;
    let (_, hint) = dashed(source, at + 1)?;
    let message = "the dash is read as a subtraction, and nothing can be taken from `run`".to_owned();
    Some(Flaw { offset: Some(at + 1), code: "dashed-key", message, hint: Some(hint.into()), warning: true })
}

/// Guesses what was meant by a source with a syntax error at this byte.
pub(super) fn of_syntax(source: &str, at: usize) -> Option<String> {
    let whole = source.trim();
    if whole.split_once("${").is_some_and(|(before, _)| before.matches(['\'', '"']).count() % 2 == 0) {
        return Some("write it without `${` and `}` here".to_owned());
    }
    if whole.starts_with("{{") {
        return Some(format!("write `{}`, without braces", whole.trim_matches(['{', '}', ' '])));
    }
    if let Some(inner) = whole.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'))
        && !inner.contains(':')
    {
        return Some(format!("write `${{{}}}`, with one pair of braces", inner.trim()));
    }
    let (before, rest) = (source.get(..at)?, source.get(at..)?);
    if let Some(quote) = rest.chars().next().filter(|c| matches!(c, '\'' | '"'))
        && rest[1..].split(quote).next().is_some_and(|text| text.contains(['\n', '\r']))
    {
        return Some("this text has a line break. In double quotes, YAML makes one of `\\n`, so write `\\\\n` there".to_owned());
    }
    if rest.starts_with('=') && !rest.starts_with("==") && !before.ends_with(['=', '!', '<', '>']) {
        return Some("write `==` to compare".to_owned());
    }
    let next = &rest[..rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len())];
    let end = before.trim_end();
    let first = &end[end.trim_end_matches(is_part).len()..];
    if let Some((_, operator)) = OPERATORS.iter().find(|(word, _)| *word == next || *word == first) {
        return Some(format!("write `{operator}`"));
    }
    // Two words after a dot are probably a key with a space.
    let (path, key) = first.rsplit_once('.').filter(|(path, key)| !path.is_empty() && !key.is_empty())?;
    (!next.is_empty() && end.len() < before.len()).then(|| format!("a key with a space is read in brackets: `{path}['{key} {next}']`"))
}

/// The word with dashes at this byte, and a hint how to write it.
fn dashed(source: &str, at: usize) -> Option<(Range<usize>, String)> {
    let range = word(source, at)?;
    let text = &source[range.clone()];
    let mut parts = text.split('.');
    let first = parts.next()?;
    if first.contains('-') {
        // Nothing stands before the word, so it is not a key but probably a text.
        return (at == range.start && first.starts_with(|c: char| c.is_ascii_alphabetic()))
            .then(|| (range, format!("a text stands in quotes: `'{text}'`")));
    }
    if !source[..at].ends_with('-') {
        return None;
    }
    let parts = parts.map(|part| if part.contains('-') { format!("['{part}']") } else { format!(".{part}") });
    let path: String = std::iter::once(first.to_owned()).chain(parts).collect();
    Some((range, format!("a key with a dash is read in brackets: `{path}`")))
}

/// The word around a byte. It consists of letters, digits, `_`, dots, and dashes between them.
fn word(source: &str, at: usize) -> Option<Range<usize>> {
    let is_in = |c: char| is_part(c) || c == '-';
    let (before, after) = (source.get(..at)?, source.get(at..)?);
    let start = before.trim_end_matches(is_in).len();
    let end = at + after.find(|c: char| !is_in(c)).unwrap_or(after.len());
    let text = source[start..end].trim_start_matches('-');
    let start = end - text.len();
    let end = start + text.trim_end_matches(['-', '.']).len();
    (start <= at && at < end).then_some(start..end)
}

fn is_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '.')
}
