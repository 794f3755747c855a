//! Programs that execute text as code: shells, builtins such as `eval`, and interpreters.

use std::collections::BTreeSet;

use super::Unit;

/// A word of a command, without its quotes.
#[derive(Debug, Default)]
pub(super) struct Word {
    /// The text, with [`VALUE`] in place of each value.
    pub(super) text: String,
    /// The numbers of the values in the word.
    pub(super) values: Vec<usize>,
}

impl Word {
    /// A word of a command that runs without a shell, so it has no quotes.
    pub(super) fn new(units: &[Unit]) -> Self {
        let mut word = Self::default();
        for unit in units {
            match unit {
                Unit::Char(c) => word.text.push(*c),
                Unit::Value(value) => {
                    word.text.push(VALUE);
                    word.values.push(*value);
                }
            }
        }
        word
    }
}

/// Placeholder for a value in the text of a word.
pub(super) const VALUE: char = '\u{fffc}';

/// Interpreters, and the letter of their option that is followed by code.
const INTERPRETERS: [(&str, char); 13] = [
    ("ash", 'c'),
    ("bash", 'c'),
    ("dash", 'c'),
    ("ksh", 'c'),
    ("node", 'e'),
    ("perl", 'e'),
    ("php", 'r'),
    ("python", 'c'),
    ("python3", 'c'),
    ("ruby", 'e'),
    ("sh", 'c'),
    ("su", 'c'),
    ("zsh", 'c'),
];

/// Options of ssh that take a value.
const SSH_OPTIONS: &str = "BbcDEeFIiJLlmOoPpQRSWw";

/// Operators of `[[` that evaluate both sides as arithmetic.
const COMPARISONS: [&str; 6] = ["-eq", "-ne", "-lt", "-le", "-gt", "-ge"];

/// The values in a simple command that its program executes as code, with the program's name.
pub(super) fn code(words: &[Word]) -> Vec<(usize, &'static str)> {
    let values = |words: &[Word], program| words.iter().flat_map(|word| &word.values).map(|value| (*value, program)).collect::<Vec<_>>();
    match words {
        [first, rest @ ..] if first.text == "eval" => return values(rest, "eval"),
        [first, action, ..] if first.text == "trap" => return values(std::slice::from_ref(action), "trap"),
        _ => {}
    }
    for (index, word) in words.iter().enumerate() {
        let after = &words[index + 1..];
        if name(word) == "ssh" {
            return values(remote(after), "ssh");
        }
        if let Some((program, letter)) = interpreter(word) {
            return argument(after, program, letter).map_or_else(Vec::new, |code| values(std::slice::from_ref(code), program));
        }
    }
    Vec::new()
}

/// The program of a simple command that executes its standard input as code, if there is one.
pub(super) fn reads_input(mut words: &[Word]) -> Option<&'static str> {
    let mut is_remote = false;
    loop {
        let index = words.iter().position(|word| name(word) == "ssh" || interpreter(word).is_some())?;
        let after = &words[index + 1..];
        let Some((program, letter)) = interpreter(&words[index]) else {
            (is_remote, words) = (true, remote(after));
            if words.is_empty() {
                return Some("ssh");
            }
            continue;
        };
        let has_file = operand(after).is_some_and(|at| after[..at].iter().all(|word| word.text != "-s"));
        let is_fed = argument(after, program, letter).is_none() && !has_file;
        return is_fed.then_some(if is_remote { "ssh" } else { program });
    }
}

/// The values in a simple command that the shell evaluates as arithmetic.
pub(super) fn numbers(words: &[Word]) -> BTreeSet<usize> {
    let found: Vec<&Word> = match words {
        [first, rest @ ..] if first.text == "let" => rest.iter().collect(),
        [first, ..] if first.text == "[[" => {
            let sides = words.windows(3).filter(|three| COMPARISONS.contains(&three[1].text.as_str()));
            sides.flat_map(|three| [&three[0], &three[2]]).collect()
        }
        _ => Vec::new(),
    };
    found.into_iter().flat_map(|word| &word.values).copied().collect()
}

fn name(word: &Word) -> &str {
    word.text.rsplit('/').next().unwrap_or_default()
}

fn interpreter(word: &Word) -> Option<(&'static str, char)> {
    let name = name(word);
    INTERPRETERS.iter().find(|(known, _)| *known == name).copied()
}

/// The code that follows an option with this letter.
fn argument<'w>(words: &'w [Word], program: &str, letter: char) -> Option<&'w Word> {
    // `su` takes options after its operand. For the other programs, later options belong to the
    // script that they run.
    let end = operand(words).filter(|_| program != "su").unwrap_or(words.len());
    let is_option = |word: &Word| word.text.starts_with('-') && !word.text.starts_with("--") && word.text.contains(letter);
    let option = words[..end].iter().position(is_option)?;
    words[option + 1..].iter().find(|word| !word.text.starts_with(['-', '+']))
}

/// Index of the first word that is neither an option nor the value of `-o`.
fn operand(words: &[Word]) -> Option<usize> {
    let mut takes_value = false;
    words.iter().position(|word| {
        let is_option = word.text.starts_with(['-', '+']);
        let is_operand = !is_option && !takes_value;
        takes_value = is_option && !word.text.starts_with("--") && word.text.ends_with(['o', 'O']);
        is_operand
    })
}

/// The words that ssh passes to the shell on the remote host.
fn remote(words: &[Word]) -> &[Word] {
    let mut at = 0;
    while let Some(word) = words.get(at).filter(|word| word.text.starts_with('-')) {
        at += if word.text.len() == 2 && word.text.ends_with(|letter| SSH_OPTIONS.contains(letter)) { 2 } else { 1 };
    }
    words.get(at + 1..).unwrap_or_default()
}
