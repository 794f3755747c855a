//! Command lines: those that messages and pages suggest, and those that steps have executed.

use quorus_engine::SECRET_MARKER;
use quorus_language::DEFAULT_NAMESPACE;
use serde_json::Value;

/// A text as one word of a shell command, in quotes if a shell would interpret it.
pub fn shell_word(text: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(text);
    quoted.expect("only NUL can be refused").into_owned()
}

/// The option that a suggested command needs for a namespace, such as ` -n shop`. Empty for the default namespace, which an
/// empty name stands for, too.
pub fn namespace_option(namespace: &str) -> String {
    if matches!(namespace, "" | DEFAULT_NAMESPACE) { String::new() } else { format!(" -n {}", shell_word(namespace)) }
}

/// The command in the input of a step, as one would type it. `shown` converts each of its texts. `None` if there is none.
pub fn command_line(input: &Value, shown: impl Fn(&str) -> String) -> Option<String> {
    let word = |word: &Value| shell_word(&word.as_str().map_or_else(|| word.to_string(), &shown));
    match &input["command"] {
        Value::String(script) => Some(shown(script.trim_end())),
        Value::Array(words) => Some(words.iter().map(word).collect::<Vec<_>>().join(" ")),
        _ => None,
    }
}

/// A text of a step's input, with its secrets written as in definitions.
pub fn with_secret_names(text: &str) -> String {
    with_secrets(text, |name| format!("${{secrets.{name}}}"))
}

/// A text of a step's input, with `***` for each secret.
pub fn with_secrets_masked(text: &str) -> String {
    with_secrets(text, |_| "***".to_owned())
}

/// Replaces the markers of secrets. Their values are never in the state of a run.
fn with_secrets(text: &str, shown: fn(&str) -> String) -> String {
    let mut parts = text.split(SECRET_MARKER);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.map(|part| part.split_once("}}").unwrap_or(("", part))).fold(first, |text, (name, rest)| text + &shown(name) + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_same_words() {
        let words = ["release-7", "a=b", "hosts[12]", "order #7", "$(id)", "it's", ""].map(shell_word);
        assert_eq!(words, ["release-7", "'a=b'", "'hosts[12]'", "'order #7'", "'$(id)'", "\"it's\"", "''"]);
    }

    #[test]
    fn commands_for_the_default_namespace_need_no_option() {
        assert_eq!(["default", "", "shop"].map(namespace_option), ["", "", " -n shop"]);
    }
}
