//! Recorded seeds, each of which reaches a situation that is easy to get wrong.
//! `quorus-chaos sim --regressions` runs them.

use anyhow::Context as _;

use super::command::Args;

/// One seed per line: the seed, the simulated minutes, the features or `-`, and a text for people. `#` begins a comment.
const LIST: &str = include_str!("regressions.txt");

/// The arguments for each listed seed. Everything else is taken from `args`.
///
/// # Errors
///
/// If the list can't be parsed.
pub(super) fn wanted(args: &Args) -> anyhow::Result<Vec<Args>> {
    let lines = LIST.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| {
            let mut words = line.split_ascii_whitespace();
            let (seed, minutes) = words.next().zip(words.next()).with_context(|| format!("a seed without minutes: `{line}`"))?;
            let features = words.next().with_context(|| format!("a seed without features: `{line}`"))?;
            let features = features.trim_start_matches('-').parse().map_err(anyhow::Error::msg)?;
            Ok(args.of_seed(seed.parse()?, minutes.parse()?).with(features))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn every_line_can_be_played() {
        let args = Line::parse_from(["sim", "--regressions"]).args;
        let wanted = wanted(&args).unwrap();
        let listed = LIST.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_digit())).count();
        assert_eq!(wanted.len(), listed);
        assert!(Line::try_parse_from(["sim", "--regressions", "--seed", "3"]).is_err());
    }
}
