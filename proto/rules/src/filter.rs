//! How texts are written in a filter of runs.

/// A value, in quotes if it needs them.
pub fn word(text: &str) -> String {
    quoted_unless(text, |c| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | ':' | '/' | '@' | '+'))
}

/// The name of a label, in quotes if it needs them.
pub fn label_name(text: &str) -> String {
    quoted_unless(text, |c| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | '/'))
}

/// A text in quotes, unless it has characters and all are `plain`.
pub fn quoted_unless(text: &str, plain: impl Fn(char) -> bool) -> String {
    let is_plain = !text.is_empty() && text.chars().all(plain);
    if is_plain { text.to_owned() } else { format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")) }
}
