//! The recorded seeds that catch the mutants. They are tried first, which saves most of the time.
//!
//! Each line of `seeds.txt` has a mutant, a seed and the simulated minutes. After a change of the
//! product or of the simulation, a seed may no longer catch its mutant. The table then says so,
//! other seeds are searched, and `--record` writes a new file.

use anyhow::{Context as _, bail};
use quorus_mutants::Mutant;

/// A seed that catches a mutant.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Recorded {
    pub(super) mutant: Mutant,
    pub(super) seed: u64,
    pub(super) minutes: f64,
}

/// All recorded seeds.
pub(super) fn all() -> anyhow::Result<Vec<Recorded>> {
    include_str!("seeds.txt").lines().map(|line| read(line).with_context(|| format!("chaos/sim/src/mutants/seeds.txt: {line:?}"))).collect()
}

fn read(line: &str) -> anyhow::Result<Recorded> {
    let [name, seed, minutes] = line.split_whitespace().collect::<Vec<_>>()[..] else { bail!("expected a mutant, a seed and minutes") };
    let mutant = Mutant::named(name).context("there is no such mutant")?;
    Ok(Recorded { mutant, seed: seed.parse()?, minutes: minutes.parse()? })
}

/// A recorded seed as a line of the file.
pub(super) fn line(recorded: &Recorded) -> String {
    format!("{} {} {}\n", recorded.mutant.name(), recorded.seed, recorded.minutes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_recorded_seed_is_of_another_mutant_and_is_written_as_it_is_read() {
        let all = all().unwrap();
        assert_eq!(all.iter().map(|recorded| recorded.mutant).collect::<BTreeSet<_>>().len(), all.len());
        for recorded in all {
            assert_eq!(read(&line(&recorded)).unwrap(), recorded);
        }
    }
}
