//! Puts texts of users into Markdown as code. So they can't add a heading, an entry of a list, a link, an image, HTML
//! or a mention of somebody.

use crate::output::escape;

/// A text as code within a line. Its line breaks are shown as `\n`.
pub(super) fn code(text: &str) -> String {
    let text = plain(text.trim()).replace('\n', "\\n");
    let fence = "`".repeat(backticks(&text) + 1);
    // Readers remove one space at each end. It keeps a backtick of the text apart from the fence.
    let space = if text.is_empty() || text.starts_with('`') || text.ends_with('`') { " " } else { "" };
    format!("{fence}{space}{text}{space}{fence}")
}

/// Lines as a block of code.
pub(super) fn block(language: &str, text: &str) -> String {
    let text = plain(text);
    let fence = "`".repeat(backticks(&text).max(2) + 1);
    format!("{fence}{language}\n{}\n{fence}\n", text.trim_end_matches('\n'))
}

/// A text without colours, and with escapes for control characters.
fn plain(text: &str) -> String {
    anstream::adapter::strip_str(&escape::controls(text)).to_string()
}

/// The length of the longest row of backticks.
fn backticks(text: &str) -> usize {
    text.split(|c| c != '`').map(str::len).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_can_not_end_its_code() {
        assert_eq!(code("a\n## b\r<img> @all"), "`a\\n## b\\r<img> @all`");
        assert_eq!(code("`a`` [b](c)`"), "``` `a`` [b](c)` ```");
        assert_eq!(code(""), "`  `");
        assert_eq!(block("text", "a\n```\n# b\n"), "````text\na\n```\n# b\n````\n");
        assert_eq!(block("text", "``\u{1b}[0m`"), "````text\n```\n````\n", "the backticks are counted without the colour");
    }
}
