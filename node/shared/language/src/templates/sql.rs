//! Warns of traps in the `sql` of the shipped templates for databases.

use quorus_engine::Problem;
use serde_json::Value;

use super::fixed::{expressions, is_literal};

/// `template` is the full name of a shipped template, and `path` that of the step that uses it.
pub(crate) fn warnings(path: &str, template: &str, with: &Value) -> Vec<Problem> {
    let (is_postgres, is_sqlite) = (matches!(template, "quorus/postgres-query" | "quorus/postgres-execute"), template == "quorus/sqlite");
    let Some(sql) = with["sql"].as_str().filter(|_| is_postgres || is_sqlite || template == "quorus/sql") else { return Vec::new() };
    let mut found = Vec::new();
    let mut warn = |code, message: String, hint: String| {
        found.push(Problem::error(format!("{path}.with.sql"), code, message).with_hint(hint).as_warning());
    };
    if let Some((_, source)) = expressions(sql).find(|(_, source)| !is_constant(source)) {
        let placeholder = if is_postgres { ":'value'" } else { ":value" };
        let hint = format!("hand it over as data: with `parameters: {{value: \"${{{source}}}\"}}`, write {placeholder}");
        warn("value-as-code", format!("the database reads the value of `${{{source}}}` as code"), hint);
    }
    let (code, parameters) = (code_of(sql, is_postgres), &with["parameters"]);
    if is_postgres && let Some(name) = names(&code).find(|name| parameters.is_string() || !is_literal(&parameters[name])) {
        let hint = format!("write :'{name}', or use `quorus/sql`, which binds `:{name}`");
        warn("value-as-code", format!("in this template, the database reads the value of `:{name}` as code"), hint);
    }
    if is_sqlite && let Some(name) = names(&code).find(|name| !parameters.is_string() && parameters.get(name).is_none()) {
        warn("missing-parameter", format!("`parameters` has no `{name}`, so `:{name}` is null"), "add it, or correct the name".into());
    }
    let mut statements = code.split(';').map(|statement| statement.trim().to_ascii_lowercase()).filter(|statement| !statement.is_empty());
    let ends = |statement: String| {
        matches!(statement.split_whitespace().collect::<Vec<_>>()[..], ["commit" | "rollback"] | ["commit" | "rollback", _])
    };
    if (is_postgres || is_sqlite) && statements.any(ends) && statements.next().is_some() {
        let message = "`sql` ends the transaction before its last statement, so a failure can leave a part of the changes";
        warn("own-transaction", message.into(), "remove `begin` and `commit`, or use a step for each transaction".into());
    }
    found
}

/// The author has written the value of `constants.NAME`.
fn is_constant(source: &str) -> bool {
    source.strip_prefix("constants.").is_some_and(|name| name.chars().all(|c| is_part(c) || c == '.'))
}

fn is_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The text with a space in place of each comment, quoted part, cast and expression. It is exact enough for a warning.
fn code_of(sql: &str, has_dollar_quotes: bool) -> String {
    let (mut code, mut rest) = (String::new(), sql);
    while let Some(first) = rest.chars().next() {
        let tag = rest.strip_prefix('$').filter(|_| has_dollar_quotes).map(|after| after.trim_start_matches(is_part));
        let tag = tag.and_then(|after| after.strip_prefix('$')).map(|after| &rest[..rest.len() - after.len()]);
        let pairs = [("${", "}"), ("--", "\n"), ("/*", "*/"), ("'", "'"), ("\"", "\""), ("::", "")];
        match pairs.into_iter().chain(tag.map(|tag| (tag, tag))).find(|(open, _)| rest.starts_with(open)) {
            Some((open, close)) => {
                rest = rest[open.len()..].split_once(close).map_or("", |(_, after)| after);
                code.push(' ');
            }
            None => {
                rest = &rest[first.len_utf8()..];
                code.push(first);
            }
        }
    }
    code
}

/// The name of each `:name`.
fn names(code: &str) -> impl Iterator<Item = &str> {
    let names = code.split(':').skip(1).filter_map(|after| after.split(|c| !is_part(c)).next());
    names.filter(|name| name.starts_with(|c: char| c.is_ascii_alphabetic()))
}
