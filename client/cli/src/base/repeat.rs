//! Creates a command that repeats a request whose outcome is unknown.

use quorus_sdk::{Error, exit_code};

use super::failure::Failure;
use crate::output::text::shell_word;

/// Converts the error of a request that has an id. If the request may have been carried out, the
/// failure shows a command that finds out: the same command with the same id.
pub(crate) fn unclear(error: Error, flag: &str, id: &str) -> Failure {
    let has_no_answer = matches!(error.exit_code(), exit_code::UNAVAILABLE | exit_code::TIMED_OUT) && !error.is_unsent();
    let is_unclear = has_no_answer || error.reason() == "RUN_ENDING";
    let failure = Failure::from(error);
    if is_unclear { failure.repeat_command(command(std::env::args(), flag, id)) } else { failure }
}

/// The command line of this process with the id added, in a form that can be pasted into a shell.
fn command(arguments: impl Iterator<Item = String>, flag: &str, id: &str) -> String {
    let mut words: Vec<String> = arguments.collect();
    let is_given = words.iter().any(|word| word == flag || word.starts_with(&format!("{flag}=")));
    if !is_given {
        words.extend([flag.to_owned(), id.to_owned()]);
    }
    words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(words: &[&str]) -> String {
        command(words.iter().map(|word| (*word).to_owned()), "--request-id", "4f2a")
    }

    #[test]
    fn a_shell_reads_the_same_arguments() {
        let words = ["quorus", "start", "release", "--input", r#"{"who": "it's me"}"#, "-l", "a=b", ""];
        assert_eq!(said(&words), r#"quorus start release --input "{\"who\": \"it's me\"}" -l 'a=b' '' --request-id 4f2a"#);
    }

    #[test]
    fn an_id_that_was_given_stays() {
        assert_eq!(said(&["quorus", "start", "x", "--request-id=mine"]), "quorus start x '--request-id=mine'");
        assert_eq!(said(&["quorus", "start", "x", "--request-id", "mine"]), "quorus start x --request-id mine");
    }
}
