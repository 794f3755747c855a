//! Parses the text of a filter.
//!
//! ```text
//! filter     = { condition }                                   separated by spaces; all must hold
//! condition  = text-field ("=" | "!=") value { "," value }     id, workflow, parent, error, label.NAME, search.NAME; any of the values
//!            | ["!"] ("label." | "search.") NAME               has the label or the search value, whatever it is
//!            | "status" ("=" | "!=") name { "," name }         running, failed, needs_attention, ...; open, ended
//!            | "late" ("=" | "!=") ("true" | "false")             was not done when it was expected to be
//!            | "blocked" ("=" | "!=") ("true" | "false")          a function waits for other code
//!            | "repaired" ("=" | "!=") ("true" | "false")
//!            | "over_budget" ("=" | "!=") ("true" | "false")
//!            | "uid" ("=" | "!=") uid { "," uid }                32 hexadecimal digits each
//!            | "version" comparison number
//!            | "dry_run" ("=" | "!=") ("true" | "false")
//!            | ("started" | "ended") ("<" | "<=" | ">" | ">=") time
//!            | quoted | anything else without spaces           a text of the run contains this
//! value      = word ["*"] | quoted ["*"]                       a star at the end: begins with
//! time       = duration (that long ago) | date | RFC 3339 | "@" milliseconds since 1970
//! ```
//!
//! Quotes are `"`, with `\"` and `\\` inside. An error tells the column of the mistake.

use std::{collections::BTreeSet, str::FromStr};

use quorus_engine::{RunStatus, RunUid, Timestamp};

use super::{Comparison, Condition, Pattern, RunFilter, Word, text::status_name};
use crate::codec;

/// Maximum number of conditions in a filter. This limits what a request can cost.
const CONDITIONS_MAX: usize = 64;
/// Maximum number of values in one condition.
const VALUES_MAX: usize = 1_000;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// All fields, for error messages.
const FIELDS: [&str; 16] = [
    "id",
    "workflow",
    "version",
    "status",
    "label.NAME",
    "search.NAME",
    "started",
    "ended",
    "late",
    "blocked",
    "parent",
    "error",
    "dry_run",
    "repaired",
    "over_budget",
    "uid",
];

/// A mistake in the text of a filter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("column {column}: {message}")]
pub struct FilterError {
    /// Column of the mistake, from 1, in characters.
    pub column: usize,
    /// What is wrong, and what to write instead.
    pub message: String,
}

/// Parses a filter. A duration such as `2h` means that long before `now`.
///
/// # Errors
/// The first mistake in the text.
pub fn parse(namespace: &str, text: &str, now: Timestamp) -> Result<RunFilter, FilterError> {
    let mut reader = Reader { text, at: 0 };
    let mut filter = RunFilter::all(namespace);
    loop {
        reader.skip_spaces();
        if reader.rest().is_empty() {
            return Ok(filter);
        }
        if filter.conditions.len() == CONDITIONS_MAX {
            return Err(reader.error(reader.at, format!("a filter has at most {CONDITIONS_MAX} conditions")));
        }
        filter.conditions.push(reader.condition(now)?);
    }
}

impl RunFilter {
    /// The filter `status=open`: the runs of a namespace that have not ended.
    pub fn open(namespace: &str) -> Self {
        let any = known_statuses().filter(|status| !status.is_final()).collect();
        Self { namespace: namespace.to_owned(), conditions: vec![Condition::Status { negated: false, any }] }
    }
}

struct Reader<'a> {
    text: &'a str,
    /// Position of the parser in `text`, in bytes.
    at: usize,
}

/// A value in the text of a filter. `star` is true if a `*` follows it.
struct Value {
    text: String,
    begin: usize,
    star: bool,
}

impl Reader<'_> {
    fn condition(&mut self, now: Timestamp) -> Result<Condition, FilterError> {
        let begin = self.at;
        let without = self.take("!");
        let field_at = self.at;
        let field = self.field();
        let has_comparison = ["=", "!=", "<", ">"].iter().any(|sign| self.rest().starts_with(sign));
        if let Some((kind @ ("label" | "search"), name)) = field.split_once('.') {
            return self.named(kind, name, without, field_at);
        }
        // Errors have signs such as `->` and `<nil>`. A `=` without a field is rather a condition with spaces in it.
        let is_field = field.starts_with(char::is_alphabetic) || (field.is_empty() && self.rest().starts_with(['=', '!']));
        let is_condition = (has_comparison && is_field) || (without && !field.is_empty());
        if !is_condition {
            self.at = begin;
            return self.searched_word().map(|text| Condition::Word(Word::new(&text)));
        }
        if without {
            return Err(self.error(begin, "`!` stands before `label.NAME` and `search.NAME` only; write for example status!=failed"));
        }
        let Some((comparison, operator_at)) = self.comparison().filter(|_| FIELDS.contains(&field.as_str())) else {
            return Err(self.error(field_at, unknown_field(&field)));
        };
        match field.as_str() {
            "status" => {
                let negated = self.equality(comparison, operator_at, "status")?;
                let mut any = BTreeSet::new();
                for word in self.words()? {
                    any.extend(self.statuses(&word)?);
                }
                Ok(Condition::Status { negated, any })
            }
            "blocked" => Ok(Condition::Blocked(self.flag(comparison, operator_at, "blocked")?)),
            "late" => Ok(Condition::Late(self.flag(comparison, operator_at, "late")?)),
            "repaired" => Ok(Condition::Repaired(self.flag(comparison, operator_at, "repaired")?)),
            "over_budget" => Ok(Condition::OverBudget(self.flag(comparison, operator_at, "over_budget")?)),
            "uid" => {
                let negated = self.equality(comparison, operator_at, "uid")?;
                let mut any = BTreeSet::new();
                for word in self.words()? {
                    let uid = u128::from_str_radix(&word.text, 16).ok().filter(|_| word.text.len() == 32 && !word.star);
                    any.insert(RunUid(uid.ok_or_else(|| self.error(word.begin, "a uid has 32 hexadecimal digits"))?));
                }
                Ok(Condition::Uid { negated, any })
            }
            "version" => {
                let word = self.single()?;
                let version = word.text.parse().map_err(|_| self.error(word.begin, "a version is a whole number"))?;
                Ok(Condition::Version(comparison, version))
            }
            "dry_run" => Ok(Condition::DryRun(self.flag(comparison, operator_at, "dry_run")?)),
            "started" | "ended" => {
                if matches!(comparison, Comparison::Equal | Comparison::NotEqual) {
                    return Err(self.error(operator_at, format!("`{field}` takes <, <=, > or >=; write for example {field}>2h")));
                }
                let word = self.single()?;
                let time = time(&word.text, now).ok_or_else(|| {
                    self.error(word.begin, "not a time; write a duration ago such as 2h, a date, or a time such as 2026-11-24T20:00:00Z")
                })?;
                let is_last_day = comparison == Comparison::LessOrEqual && quorus_language::calendar_day(&word.text).is_some();
                let time = if is_last_day { Timestamp(time.0 + DAY_MS - 1) } else { time };
                Ok(if field == "started" { Condition::Started(comparison, time) } else { Condition::Ended(comparison, time) })
            }
            text_field => {
                let negated = self.equality(comparison, operator_at, text_field)?;
                let any = self.patterns()?;
                Ok(match text_field {
                    "id" => Condition::RunId { negated, any },
                    "workflow" => Condition::Workflow { negated, any },
                    "parent" => Condition::Parent { negated, any },
                    _ => Condition::ErrorType { negated, any },
                })
            }
        }
    }

    /// Reads the rest of a condition for a label or a search value.
    fn named(&mut self, kind: &str, name: &str, without: bool, field_at: usize) -> Result<Condition, FilterError> {
        let (what, example) = if kind == "label" { ("a label", "label.team") } else { ("a search value", "search.customer") };
        let name = if name.is_empty() && self.rest().starts_with('"') { self.quoted()? } else { name.to_owned() };
        if name.is_empty() {
            return Err(self.error(field_at, format!("{what} needs a name; write for example {example}=north")));
        }
        let (negated, any) = match self.comparison() {
            None => (without, Vec::new()),
            Some((_, at)) if without => {
                return Err(self.error(at, format!("`!{kind}.NAME` takes no value; write for example {example}!=north")));
            }
            Some((comparison, at)) => (self.equality(comparison, at, what)?, self.patterns()?),
        };
        Ok(if kind == "label" { Condition::Label { name, negated, any } } else { Condition::SearchValue { name, negated, any } })
    }

    /// Reads a phrase in quotes, or all up to the next space.
    fn searched_word(&mut self) -> Result<String, FilterError> {
        let begin = self.at;
        let text = if self.rest().starts_with('"') {
            let text = self.quoted()?;
            // In a pasted error, a sign such as `:` may follow the quotes.
            self.while_chars(|c| c.is_ascii_punctuation() && c != '"');
            text
        } else {
            let word = self.while_chars(|c| !c.is_whitespace());
            Some(word.trim_matches('*')).filter(|text| !text.is_empty()).unwrap_or(&word).to_owned()
        };
        // It would select every run, for example for a change of many runs.
        if text.is_empty() { Err(self.error(begin, "the quotes are empty; write the words to search between them")) } else { Ok(text) }
    }

    /// The status with this name, or all statuses that the word stands for.
    fn statuses(&self, word: &Value) -> Result<Vec<RunStatus>, FilterError> {
        match word.text.as_str() {
            "open" => return Ok(known_statuses().filter(|status| !status.is_final()).collect()),
            "ended" => return Ok(known_statuses().filter(|status| status.is_final()).collect()),
            _ => {}
        }
        known_statuses().find(|status| status_name(*status) == word.text).map(|status| vec![status]).ok_or_else(|| {
            let known: Vec<String> = known_statuses().map(status_name).chain(["open".to_owned(), "ended".to_owned()]).collect();
            let hint = similar(&word.text, known.iter().map(String::as_str));
            self.error(word.begin, format!("`{}` is not a status{hint}; there are {}", word.text, known.join(", ")))
        })
    }

    fn field(&mut self) -> String {
        self.while_chars(|c| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | '/'))
    }

    fn comparison(&mut self) -> Option<(Comparison, usize)> {
        let at = self.at;
        let operators = [
            ("!=", Comparison::NotEqual),
            ("<=", Comparison::LessOrEqual),
            (">=", Comparison::GreaterOrEqual),
            ("=", Comparison::Equal),
            ("<", Comparison::Less),
            (">", Comparison::Greater),
        ];
        operators.into_iter().find(|(text, _)| self.take(text)).map(|(_, comparison)| (comparison, at))
    }

    fn equality(&self, comparison: Comparison, at: usize, what: &str) -> Result<bool, FilterError> {
        match comparison {
            Comparison::Equal => Ok(false),
            Comparison::NotEqual => Ok(true),
            Comparison::Less | Comparison::LessOrEqual | Comparison::Greater | Comparison::GreaterOrEqual => {
                Err(self.error(at, format!("{what} takes = or !=")))
            }
        }
    }

    /// Reads the value of a field that is true or false.
    fn flag(&mut self, comparison: Comparison, at: usize, field: &str) -> Result<bool, FilterError> {
        let negated = self.equality(comparison, at, field)?;
        let word = self.single()?;
        let value: bool = word.text.parse().map_err(|_| self.error(word.begin, format!("write {field}=true or {field}=false")))?;
        Ok(value != negated)
    }

    fn patterns(&mut self) -> Result<Vec<Pattern>, FilterError> {
        let pattern = |word: Value| if word.star { Pattern::Prefix(word.text) } else { Pattern::Exact(word.text) };
        Ok(self.words()?.into_iter().map(pattern).collect())
    }

    /// Reads one value, which must not end with `*`.
    fn single(&mut self) -> Result<Value, FilterError> {
        let word = self.word()?;
        if word.star { Err(self.error(word.begin, "only texts can be matched by how they begin")) } else { Ok(word) }
    }

    fn words(&mut self) -> Result<Vec<Value>, FilterError> {
        let mut words = vec![self.word()?];
        while self.take(",") {
            if words.len() == VALUES_MAX {
                return Err(self.error(self.at, format!("a condition has at most {VALUES_MAX} values")));
            }
            words.push(self.word()?);
        }
        Ok(words)
    }

    fn word(&mut self) -> Result<Value, FilterError> {
        let begin = self.at;
        let quoted = self.rest().starts_with('"');
        let text = if quoted {
            self.quoted()?
        } else {
            self.while_chars(|c| !c.is_whitespace() && !matches!(c, ',' | '"' | '*' | '=' | '<' | '>' | '!'))
        };
        let star = self.take("*");
        if let Some(next) = self.rest().chars().next().filter(|next| !next.is_whitespace() && *next != ',') {
            return Err(self.error(self.at, format!("`{next}` is not expected here; put values with such characters in quotes")));
        }
        if text.is_empty() && !quoted && !star {
            return Err(self.error(begin, "a value is missing; write \"\" for the empty one"));
        }
        Ok(Value { text, begin, star })
    }

    fn quoted(&mut self) -> Result<String, FilterError> {
        let begin = self.at;
        self.take("\"");
        let mut text = String::new();
        let mut chars = self.rest().char_indices();
        while let Some((offset, c)) = chars.next() {
            match c {
                '"' => {
                    self.at += offset + 1;
                    return Ok(text);
                }
                '\\' => match chars.next() {
                    Some((_, escaped)) => text.push(escaped),
                    None => break,
                },
                c => text.push(c),
            }
        }
        Err(self.error(begin, "the quote is not closed"))
    }

    fn while_chars(&mut self, keep: impl Fn(char) -> bool) -> String {
        let rest = self.rest();
        let end = rest.find(|c: char| !keep(c)).unwrap_or(rest.len());
        let text = rest[..end].to_owned();
        self.at += end;
        text
    }

    fn take(&mut self, text: &str) -> bool {
        let found = self.rest().starts_with(text);
        if found {
            self.at += text.len();
        }
        found
    }

    fn skip_spaces(&mut self) {
        self.while_chars(char::is_whitespace);
    }

    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    fn error(&self, at: usize, message: impl Into<String>) -> FilterError {
        FilterError { column: self.text[..at].chars().count() + 1, message: message.into() }
    }
}

/// Parses a time: a duration before `now`, a date, an RFC 3339 time, or `@` and milliseconds since
/// 1970.
fn time(text: &str, now: Timestamp) -> Option<Timestamp> {
    if let Some(millis) = text.strip_prefix('@') {
        return millis.parse().ok().map(Timestamp);
    }
    if let Ok(ago) = quorus_language::parse_duration(text) {
        let millis = ago.seconds.checked_mul(1_000)?.checked_add(i64::from(ago.nanos) / 1_000_000)?;
        return now.0.checked_sub(millis).map(Timestamp);
    }
    let time = prost_types::Timestamp::from_str(text).or_else(|_| prost_types::Timestamp::from_str(&format!("{text}T00:00:00Z"))).ok()?;
    time.seconds.checked_mul(1_000)?.checked_add(i64::from(time.nanos) / 1_000_000).map(Timestamp)
}

fn known_statuses() -> impl Iterator<Item = RunStatus> {
    (1..).map_while(|number| codec::run_status_from_proto(number).ok())
}

fn unknown_field(field: &str) -> String {
    if field.is_empty() {
        return format!(
            "a condition begins with a field, and has no spaces: {}. To search a text with `=`, put it in quotes",
            FIELDS.join(", ")
        );
    }
    let remedy = format!("Write label.{field} for a label, search.{field} for a search value, or quotes around a text to search");
    format!("there is no field `{field}`{}; there are {}. {remedy}", similar(field, FIELDS.into_iter()), FIELDS.join(", "))
}

fn similar<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> String {
    // 0.8 allows for one or two typos in a short word.
    const SIMILARITY_MIN: f64 = 0.8;
    let best = known.map(|known| (strsim::jaro_winkler(word, known), known)).max_by(|a, b| a.0.total_cmp(&b.0));
    best.filter(|(likeness, _)| *likeness >= SIMILARITY_MIN).map(|(_, known)| format!(", did you mean `{known}`?")).unwrap_or_default()
}
