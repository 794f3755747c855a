//! Finds the words, parameters and ends of statements in SQL, and skips what is quoted or a comment.
//!
//! No value is ever put into the text, and each statement is prepared by itself. So if a database reads a text in another way, the
//! result is an error of that database.

use std::ops::Range;

use crate::failure::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    Postgres,
    Mysql,
    Sqlite,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// In lower case.
    Word(String),
    /// `:name`.
    Parameter(String),
    /// A text, a name in quotes, or a comment that MySQL executes.
    Quoted,
    Mark(char),
}

impl Token {
    /// Empty for a token that is no word.
    pub(crate) fn word(&self) -> &str {
        if let Self::Word(word) = self { word } else { "" }
    }
}

pub(crate) type Placed = (Token, Range<usize>);

pub(crate) fn line_at(sql: &str, at: usize) -> usize {
    1 + sql[..at].matches('\n').count()
}

pub(crate) fn is_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii()
}

pub(crate) fn tokens(dialect: Dialect, sql: &str) -> Result<Vec<Placed>, Failure> {
    let (mut found, mut at) = (Vec::<Placed>::new(), 0);
    while let Some(first) = sql[at..].chars().next() {
        let touching = found.last().filter(|(_, range)| range.end == at).map(|(token, _)| token);
        let (token, length) = next(dialect, first, &sql[at..], touching).map_err(|why| Failure::mistake(why).at(line_at(sql, at)))?;
        found.extend(token.map(|token| (token, at..at + length)));
        at += length;
    }
    Ok(found)
}

/// The token at the beginning of `rest`, and its length. `touching` is the token before it, if no space is between them.
fn next(dialect: Dialect, first: char, rest: &str, touching: Option<&Token>) -> Result<(Option<Token>, usize), &'static str> {
    use Dialect::{Mysql, Postgres, Sqlite};
    const POSITIONAL: &str = "parameters have names here: write `:name`, and give its value in `parameters`";

    let after = &rest[first.len_utf8()..];
    let name_length = |text: &str| text.find(|c| !is_part(c)).unwrap_or(text.len());
    let line = || Ok((None, rest.find('\n').unwrap_or(rest.len())));
    let quoted = |length: Option<usize>| Ok((Some(Token::Quoted), length.ok_or("a quote is not closed")?));
    // A colon after one of these is part of a slice or of a label.
    let follows_value = matches!(touching, Some(Token::Word(_) | Token::Parameter(_) | Token::Quoted | Token::Mark(']')));
    match (first, dialect) {
        _ if first.is_ascii_whitespace() || first == '\u{feff}' => Ok((None, first.len_utf8())),
        ('#', Mysql) => line(),
        ('-', _) if after.starts_with('-') && (dialect != Mysql || !after[1..].starts_with(|c: char| c > ' ')) => line(),
        ('/', _) if after.starts_with('*') => {
            let is_executed = dialect == Mysql && (rest.starts_with("/*!") || rest.starts_with("/*M!"));
            Ok((is_executed.then_some(Token::Quoted), comment_length(rest, dialect == Postgres).ok_or("a comment is not closed")?))
        }
        ('\'', Postgres) => quoted(quote_length(rest, touching.is_some_and(|token| token.word() == "e"))),
        ('\'' | '"', _) => quoted(quote_length(rest, dialect == Mysql)),
        ('`', Mysql | Sqlite) => quoted(quote_length(rest, false)),
        ('[', Sqlite) => quoted(rest.find(']').map(|end| end + 1)),
        ('?', Mysql | Sqlite) => Err(POSITIONAL),
        ('$', Postgres) if after.starts_with(|c: char| c.is_ascii_digit()) => Err(POSITIONAL),
        ('$', Postgres) if after[name_length(after)..].starts_with('$') => {
            let tag = &rest[..name_length(after) + 2];
            quoted(rest[tag.len()..].find(tag).map(|length| length + 2 * tag.len()))
        }
        (':', _) if after.starts_with(':') => Ok((Some(Token::Mark(':')), 2)),
        (':', _) if !follows_value && after.starts_with('\'') => Err("write a parameter without quotes, as `:name`"),
        (':', _) if !follows_value && after.starts_with(|c: char| is_part(c) && !c.is_ascii_digit()) => {
            Ok((Some(Token::Parameter(after[..name_length(after)].to_owned())), 1 + name_length(after)))
        }
        _ if is_part(first) => {
            let length = rest.find(|c| !is_part(c) && c != '$').unwrap_or(rest.len());
            Ok((Some(Token::Word(rest[..length].to_ascii_lowercase())), length))
        }
        _ => Ok((Some(Token::Mark(first)), first.len_utf8())),
    }
}

fn quote_length(text: &str, has_escapes: bool) -> Option<usize> {
    let (bytes, mut at) = (text.as_bytes(), 1);
    loop {
        match *bytes.get(at)? {
            b'\\' if has_escapes => at += 2,
            byte if byte != bytes[0] => at += 1,
            _ if bytes.get(at + 1) == Some(&bytes[0]) => at += 2,
            _ => return Some(at + 1),
        }
    }
}

fn comment_length(text: &str, is_nested: bool) -> Option<usize> {
    let (mut depth, mut at) = (1, 2);
    while depth > 0 {
        match text.as_bytes().get(at..at + 2)? {
            b"*/" => (depth, at) = (depth - 1, at + 2),
            b"/*" if is_nested => (depth, at) = (depth + 1, at + 2),
            _ => at += 1,
        }
    }
    Some(at)
}

/// Splits at each `;` that is neither in brackets nor in the body of a trigger or routine.
pub(crate) fn statements(tokens: &[Placed]) -> Vec<&[Placed]> {
    let (mut found, mut start, mut brackets, mut blocks, mut is_routine) = (Vec::new(), 0, 0_usize, 0_usize, false);
    let word = |index: usize| tokens.get(index).map_or("", |(token, _)| token.word());
    for (index, (token, _)) in tokens.iter().enumerate() {
        match token {
            Token::Mark('(') => brackets += 1,
            Token::Mark(')') => brackets = brackets.saturating_sub(1),
            Token::Mark(';') if brackets == 0 && blocks == 0 => {
                found.push(&tokens[start..index]);
                (start, is_routine) = (index + 1, false);
            }
            _ if brackets > 0 || word(start) != "create" || (index > 0 && tokens[index - 1].0 == Token::Mark('.')) => {}
            _ => match token.word() {
                "trigger" | "function" | "procedure" | "event" => is_routine = true,
                "begin" | "case" if is_routine && word(index - 1) != "end" => blocks += 1,
                "end" if !matches!(word(index + 1), "if" | "loop" | "while" | "repeat" | "for") => blocks = blocks.saturating_sub(1),
                _ => {}
            },
        }
    }
    found.push(&tokens[start..]);
    found.retain(|statement| !statement.is_empty());
    found
}
