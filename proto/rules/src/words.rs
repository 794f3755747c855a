//! Parts of messages for people.

/// Cuts a text to `max` characters, with an ellipsis at the end.
pub fn cut(text: &str, max: usize) -> String {
    if text.len() <= max || text.chars().nth(max).is_none() {
        text.to_owned()
    } else {
        text.chars().take(max.saturating_sub(1)).chain(['…']).collect()
    }
}

/// A field and what is wrong with it, unless it is `ok`.
pub fn violation(ok: bool, field: &str, what: &str) -> Option<(String, String)> {
    (!ok).then(|| (field.to_owned(), what.to_owned()))
}

/// A number with a noun, for example `1 step` or `2 steps`.
pub fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
