//! Parts of command lines that messages and pages suggest.

use crate::DEFAULT_NAMESPACE;

/// A text as one word of a shell command, in quotes if a shell would interpret it.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:=,@%+".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The option that a suggested command needs for a namespace, such as ` -n shop`. Empty for the default namespace, which an
/// empty name stands for, too.
pub fn namespace_option(namespace: &str) -> String {
    if matches!(namespace, "" | DEFAULT_NAMESPACE) { String::new() } else { format!(" -n {}", shell_word(namespace)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_same_words() {
        let words = ["release-7", "a=b", "hosts[12]", "order #7", "$(id)", "it's", ""].map(shell_word);
        assert_eq!(words, ["release-7", "a=b", "'hosts[12]'", "'order #7'", "'$(id)'", r"'it'\''s'", "''"]);
    }

    #[test]
    fn commands_for_the_default_namespace_need_no_option() {
        assert_eq!(["default", "", "shop"].map(namespace_option), ["", "", " -n shop"]);
    }
}
