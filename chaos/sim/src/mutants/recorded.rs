//! The recorded seeds that catch the mutants. They are tried first, which saves most of the time.
//!
//! Each line of `seeds.txt` has a mutant, a seed and the simulated minutes. Features may follow, in place of those that the seed
//! draws; `-` means none. With few features a seed is quick, and a change of the others does not move it. After a change of the
//! product or of the simulation, a seed may no longer catch its mutant. The table then says so,
//! other seeds are searched, and `--record` writes a new file.

use anyhow::{Context as _, bail};
use quorus_mutants::Mutant;

use crate::features::Features;

/// A seed that catches a mutant.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Recorded {
    pub(super) mutant: Mutant,
    pub(super) seed: u64,
    pub(super) minutes: f64,
    /// `None` for those that the seed draws.
    pub(super) features: Option<Features>,
}

/// All recorded seeds.
pub(super) fn all() -> anyhow::Result<Vec<Recorded>> {
    include_str!("seeds.txt").lines().map(|line| read(line).with_context(|| format!("chaos/sim/src/mutants/seeds.txt: {line:?}"))).collect()
}

fn read(line: &str) -> anyhow::Result<Recorded> {
    let (name, seed, minutes, features) = match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, seed, minutes] => (name, seed, minutes, None),
        [name, seed, minutes, "-"] => (name, seed, minutes, Some("")),
        [name, seed, minutes, features] => (name, seed, minutes, Some(features)),
        _ => bail!("expected a mutant, a seed, minutes, and perhaps features"),
    };
    let features = features.map(str::parse::<Features>).transpose().map_err(anyhow::Error::msg)?;
    let mutant = Mutant::named(name).context("there is no such mutant")?;
    Ok(Recorded { mutant, seed: seed.parse()?, minutes: minutes.parse()?, features })
}

/// A recorded seed as a line of the file.
pub(super) fn line(recorded: &Recorded) -> String {
    let features = match recorded.features.as_ref().map(Features::to_string) {
        None => String::new(),
        Some(names) if names.is_empty() => " -".to_owned(),
        Some(names) => format!(" {names}"),
    };
    format!("{} {} {}{features}\n", recorded.mutant.name(), recorded.seed, recorded.minutes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_has_its_own_features_or_none_or_named_ones() {
        for text in ["no-fsync 3 1\n", "no-fsync 3 1 -\n", "no-fsync 3 0.5 backup\n"] {
            assert_eq!(line(&read(text).unwrap()), text);
        }
        assert!(read("no-fsync 3 1 no-such-feature").is_err());
    }

    #[test]
    fn every_recorded_seed_is_of_another_mutant_and_is_written_as_it_is_read() {
        let all = all().unwrap();
        assert_eq!(all.iter().map(|recorded| recorded.mutant).collect::<BTreeSet<_>>().len(), all.len());
        for recorded in all {
            assert_eq!(read(&line(&recorded)).unwrap(), recorded);
        }
    }
}
