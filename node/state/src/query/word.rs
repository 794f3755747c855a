//! Searches a word in the texts of a run.
//!
//! Invariant: the cost grows with the length of these texts, but not with that of the word.

use super::RunRow;

/// Up to this length, a word is compared at each position of a text, which needs no copy of that.
const SHORT_BYTES: usize = 32;

/// A word or a phrase. Upper and lower case are the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// In lower case.
    text: String,
    /// Its first letter that is no ASCII.
    other_letter: Option<char>,
    pub(super) skips_search_values: bool,
}

impl Word {
    /// The word with this text.
    pub fn new(text: &str) -> Self {
        let text = lower(text);
        Self { other_letter: text.chars().find(|letter| !letter.is_ascii()), text, skips_search_values: false }
    }

    /// Its text, in lower case.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// True if the word is the run's uid, or a part of its id, its workflow, the value of a label, a search value or an error.
    pub(super) fn is_in(&self, row: &RunRow) -> bool {
        let values = row.search.values().filter(|_| !self.skips_search_values);
        let mut texts = [&row.run_id, &row.workflow, &row.errors].into_iter().chain(row.labels.values()).chain(values);
        let contains = |text: &String| {
            if self.other_letter.is_none() {
                self.is_in_bytes(text.as_bytes())
            } else {
                !text.is_ascii() && lower(text).contains(&self.text)
            }
        };
        texts.any(contains) || (self.may_be_uid() && row.uid.to_string() == self.text)
    }

    /// False if the word is certainly in no text of an encoded list entry.
    pub(crate) fn may_be_in(&self, entry: &[u8]) -> bool {
        let Some(letter) = self.other_letter else { return self.is_in_bytes(entry) || self.may_be_uid() };
        entry.utf8_chunks().any(|part| !part.valid().is_ascii() && part.valid().chars().any(|one| is_letter(one, letter)))
    }

    fn is_in_bytes(&self, bytes: &[u8]) -> bool {
        let word = self.text.as_bytes();
        if word.len() > SHORT_BYTES {
            return word.len() <= bytes.len() && String::from_utf8_lossy(bytes).to_ascii_lowercase().contains(&self.text);
        }
        word.is_empty() || bytes.windows(word.len()).any(|part| part[0].to_ascii_lowercase() == word[0] && part.eq_ignore_ascii_case(word))
    }

    fn may_be_uid(&self) -> bool {
        self.text.len() == 32 && self.text.bytes().all(|byte| byte.is_ascii_hexdigit())
    }
}

/// Unlike `str::to_lowercase`, this gives a letter the same form wherever it stands.
fn lower(text: &str) -> String {
    text.chars().flat_map(lower_letters).collect()
}

fn lower_letters(letter: char) -> impl Iterator<Item = char> {
    letter.to_lowercase().map(|letter| if letter == 'ς' { 'σ' } else { letter })
}

/// True if `one` has `wanted`, which is no ASCII, in its lower case.
fn is_letter(one: char, wanted: char) -> bool {
    !one.is_ascii() && lower_letters(one).any(|letter| letter == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_word_is_read_neither_for_each_run_nor_for_each_position() {
        let word = Word::new(&format!("{}b", "a".repeat(500_000)));
        let row = |errors: String| RunRow { errors, ..RunRow::default() };
        assert!((0..100_000).all(|_| !word.may_be_in(b"aab") && !word.is_in(&row("aab".to_owned()))));
        assert!(!word.is_in(&row("A".repeat(1_000_000))));
        let found = format!("ü{}B", "A".repeat(1_000_000));
        assert!(word.may_be_in(&[&[0xff], found.as_bytes()].concat()) && word.is_in(&row(found)));
    }
}
