//! The sequences that set colours in a terminal. The message of a failure often has some, because it is a line of a
//! command's output.

/// A text without its colours. Other control sequences stay.
pub fn without_colours(text: &str) -> String {
    let mut pieces = text.split('\x1b');
    let first = pieces.next().unwrap_or_default();
    let later = pieces.flat_map(|piece| after_colour(piece).map_or(["\x1b", piece], |rest| ["", rest]));
    std::iter::once(first).chain(later).collect()
}

/// Takes the text after an escape character, and returns what follows the colour that it begins with. `None` if it begins
/// with none. The sequence may be incomplete, if the text was cut in it.
pub fn after_colour(text: &str) -> Option<&str> {
    // `tput sgr0` also resets the character set, and `grep` clears the rest of the line.
    let rest = text.strip_prefix('[').map(|rest| rest.trim_start_matches(|c| matches!(c, '0'..=';')));
    let after = rest.and_then(|rest| rest.strip_prefix(['m', 'K'])).or(text.strip_prefix("(B"));
    after.or(Some(rest.unwrap_or(text)).filter(|rest| matches!(*rest, "" | "…")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_are_removed_also_if_they_were_cut() {
        assert_eq!(without_colours("\x1b[1;31m\x1b[Kerror\x1b(B\x1b[m: full"), "error: full");
        assert_eq!(["a\x1b[3…", "a\x1b…", "a\x1b[2Jb"].map(without_colours), ["a…", "a…", "a\x1b[2Jb"]);
    }
}
