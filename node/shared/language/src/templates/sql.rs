//! Warns of expressions in the `sql` of `quorus/sql`, whose values the database reads as code.

use quorus_engine::Problem;
use serde_json::Value;

use super::fixed::expressions;

/// `template` is the full name of a template, and `path` that of the step that uses it.
pub(crate) fn warning(path: &str, template: &str, with: &Value) -> Option<Problem> {
    let sql = with["sql"].as_str().filter(|_| template == "quorus/sql")?;
    let (_, source) = expressions(sql).find(|(_, source)| !is_constant(source))?;
    let message = format!("the database reads the value of `${{{source}}}` as code");
    let hint = format!("hand it over as data: with `parameters: {{value: \"${{{source}}}\"}}`, write :value");
    Some(Problem::error(format!("{path}.with.sql"), "value-as-code", message).with_hint(hint).as_warning())
}

/// The author has written the value of `constants.NAME`.
fn is_constant(source: &str) -> bool {
    source.strip_prefix("constants.").is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.')))
}
