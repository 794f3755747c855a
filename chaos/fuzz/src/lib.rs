//! Fuzz targets for the parsers that we wrote. `make fuzz` runs them with libFuzzer, and `make test` on their seeds.
//!
//! - `targets`: one file for each kind of input, with what must hold for any input.
//! - `seeds`: finds first inputs in the examples, the manual and the tests.
//!
//! Invariants: a target reads no clock and uses no network, so a finding can be repeated from its input alone.

#![expect(clippy::unwrap_used, reason = "a panic is how a target reports a finding")]

mod seeds;
mod targets;

use std::{fs, io, path::Path};

use quorus_engine::Timestamp;

pub use targets::TARGETS;

/// The time that all targets take for the present.
const NOW: Timestamp = Timestamp(1_800_000_000_000);

/// A kind of input, and the parsers that read it.
pub struct Target {
    /// The name for `make fuzz ONLY=NAME`.
    pub name: &'static str,
    /// Gives an input to the parsers, and panics if one of them breaks a rule. Returns true if the input was valid.
    pub check: fn(&[u8]) -> bool,
    /// The inputs that the fuzzer begins with.
    seeds: fn() -> Vec<Vec<u8>>,
    /// Words of the syntax, which the fuzzer inserts into inputs.
    words: fn() -> Vec<String>,
}

impl Target {
    /// Writes what libFuzzer begins with into a folder: `seeds/` and `dictionary`.
    ///
    /// # Errors
    /// If the folder can't be written.
    pub fn prepare(&self, folder: &Path) -> io::Result<()> {
        let seeds = folder.join("seeds");
        if seeds.exists() {
            fs::remove_dir_all(&seeds)?;
        }
        fs::create_dir_all(&seeds)?;
        for (number, seed) in (self.seeds)().iter().enumerate() {
            fs::write(seeds.join(number.to_string()), seed)?;
        }
        fs::write(folder.join("dictionary"), (self.words)().iter().map(|word| dictionary_line(word)).collect::<String>())
    }
}

/// A word in the syntax of libFuzzer's dictionaries, which has no `\n` and no `\t`.
fn dictionary_line(word: &str) -> String {
    let escaped = |byte: u8| match byte {
        b' '..=b'~' if byte != b'"' && byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    format!("\"{}\"\n", word.bytes().map(escaped).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many seeds of a target the test runs, evenly spread. The fuzzer runs all.
    const SEEDS_TRIED: usize = 40;

    #[test]
    fn each_fuzz_target_passes_its_seeds_and_some_of_them_are_valid() {
        for target in &TARGETS {
            let seeds = (target.seeds)();
            let tried = seeds.iter().step_by(seeds.len().div_ceil(SEEDS_TRIED).max(1));
            let valid = tried.filter(|seed| (target.check)(seed)).count();
            assert!(valid > 0, "none of the {} seeds of `{}` is valid: have its examples moved?", seeds.len(), target.name);
            let words = (target.words)();
            assert!(!words.is_empty() && words.iter().all(|word| !word.is_empty()), "{}", target.name);
        }
    }

    #[test]
    fn a_dictionary_escapes_what_libfuzzer_would_misread() {
        assert_eq!(dictionary_line("a \"\\\nä"), "\"a \\x22\\x5c\\x0a\\xc3\\xa4\"\n");
    }
}
