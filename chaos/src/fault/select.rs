//! Selectors of targets: `2`, `1,3`, `leader`, `leader:5`, `follower:5`, `leader-of-run:ID`,
//! `leader-of-moving`, `random`, `random:2`, `minority`, `region:eu`, `region-of-leaders`, `all`.

use std::{collections::BTreeMap, str::FromStr};

use anyhow::{Context as _, bail};
use quorus_chaos_base::random::Rng;

/// All forms of a selector, for help texts.
pub const EXAMPLES: &str = "2, 1,3, leader, leader:5, follower:5, leader-of-run:ID, leader-of-moving, random, random:2, minority, \
                            region:eu, region-of-leaders, all";

/// The text of [`Selector::LeaderOfMoving`].
pub const LEADER_OF_MOVING: &str = "leader-of-moving";

/// The text of [`Selector::RegionOfLeaders`].
pub const REGION_OF_LEADERS: &str = "region-of-leaders";

/// A selector of nodes or workers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// The targets with these numbers.
    These(Vec<u64>),
    /// The leader of this shard, or of a random shard if there is no number.
    Leader(Option<u32>),
    /// A random node that does not lead this shard.
    Follower(u32),
    /// The leader of the shard to which a run belongs.
    LeaderOfRun(String),
    /// The leader of a random shard of which a replica moves to another node.
    LeaderOfMoving,
    /// This many random targets.
    Random(usize),
    /// A random minority: as many nodes as can fail while a majority is left.
    Minority,
    /// The nodes of this region.
    Region(String),
    /// The nodes of the region that leads the most shards.
    RegionOfLeaders,
    /// All targets.
    All,
}

/// The possible targets, with the leaders as far as they are known.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// The numbers of all possible targets.
    pub all: Vec<u64>,
    /// The known leaders, by shard.
    pub leaders: BTreeMap<u32, u64>,
    /// The shard of the run that the selector names.
    pub shard_of_run: Option<u32>,
    /// Shards of which a replica moves to another node.
    pub moving: Vec<u32>,
    /// The nodes of each region; empty without regions.
    pub regions: BTreeMap<String, Vec<u64>>,
}

impl FromStr for Selector {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (word, rest) = text.split_once(':').map_or((text, None), |(word, rest)| (word, Some(rest)));
        let number = |rest: &str| rest.parse::<u32>().with_context(|| format!("`{rest}` in `{text}` is no number"));
        Ok(match (word, rest) {
            ("all", None) => Self::All,
            ("minority", None) => Self::Minority,
            ("random", None) => Self::Random(1),
            ("random", Some(count)) => Self::Random(usize::try_from(number(count)?)?),
            ("region", Some(region)) if !region.is_empty() => Self::Region(region.to_owned()),
            (REGION_OF_LEADERS, None) => Self::RegionOfLeaders,
            ("leader", None) => Self::Leader(None),
            ("leader", Some(shard)) => Self::Leader(Some(number(shard)?)),
            ("follower", Some(shard)) => Self::Follower(number(shard)?),
            (LEADER_OF_MOVING, None) => Self::LeaderOfMoving,
            ("leader-of-run", Some(run)) if !run.is_empty() => Self::LeaderOfRun(run.to_owned()),
            _ => {
                let numbers = text.split(',').map(|one| one.trim().trim_start_matches("node-").trim_start_matches("worker-").parse());
                Self::These(numbers.collect::<Result<_, _>>().map_err(|_| anyhow::anyhow!("`{text}` is no target; write {EXAMPLES}"))?)
            }
        })
    }
}

impl Selector {
    /// Selects the targets; returns their numbers in ascending order.
    pub fn choose(&self, known: &Known, dice: &mut Rng) -> anyhow::Result<Vec<u64>> {
        let leader = |shard: u32| known.leaders.get(&shard).copied().with_context(|| format!("shard {shard} has no known leader"));
        let mut chosen = match self {
            Self::These(these) => {
                if let Some(unknown) = these.iter().find(|one| !known.all.contains(one)) {
                    bail!("there is no number {unknown}; there are {:?}", known.all);
                }
                these.clone()
            }
            Self::Leader(Some(shard)) => vec![leader(*shard)?],
            Self::Leader(None) => {
                // Group 0 has no runs. It is only selected by its
                // number.
                let shards: Vec<u32> = known.leaders.keys().copied().filter(|shard| *shard > 0).collect();
                vec![leader(*dice.pick(&shards).context("no shard has a known leader")?)?]
            }
            Self::Follower(shard) => {
                let leader = leader(*shard)?;
                let others: Vec<u64> = known.all.iter().copied().filter(|one| *one != leader).collect();
                vec![*dice.pick(&others).context("there is no node besides the leader")?]
            }
            Self::LeaderOfRun(run) => vec![leader(known.shard_of_run.with_context(|| format!("the shard of run {run} is not known"))?)?],
            Self::LeaderOfMoving => vec![leader(*dice.pick(&known.moving).context("no replica moves to another node")?)?],
            Self::Random(count) => dice.some(&known.all, *count),
            Self::Minority => dice.some(&known.all, minority(known.all.len())),
            Self::Region(region) => known.regions.get(region).with_context(|| format!("there is no region `{region}`"))?.clone(),
            Self::RegionOfLeaders => {
                let leads = |nodes: &[u64]| known.leaders.values().filter(|leader| nodes.contains(leader)).count();
                known.regions.values().max_by_key(|nodes| leads(nodes)).context("the nodes stand in no regions")?.clone()
            }
            Self::All => known.all.clone(),
        };
        chosen.sort_unstable();
        chosen.dedup();
        if chosen.is_empty() {
            bail!("{self:?} selects none of {:?}", known.all);
        }
        Ok(chosen)
    }
}

/// How many of `count` nodes can fail while a majority is left.
pub fn minority(count: usize) -> usize {
    count.saturating_sub(1) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(text: &str) -> anyhow::Result<Vec<u64>> {
        let known = Known {
            all: vec![1, 2, 3, 4, 5],
            leaders: BTreeMap::from([(0, 1), (7, 3), (8, 4)]),
            shard_of_run: Some(7),
            moving: vec![7],
            regions: BTreeMap::from([("eu".to_owned(), vec![1, 2]), ("us".to_owned(), vec![3, 4]), ("ap".to_owned(), vec![5])]),
        };
        text.parse::<Selector>()?.choose(&known, &mut Rng::new(1))
    }

    #[test]
    fn selectors_find_whom_they_name() {
        assert_eq!(choose("2").unwrap(), [2]);
        assert_eq!(choose("3,node-1,3").unwrap(), [1, 3]);
        assert_eq!(choose("leader:0").unwrap(), [1]);
        assert!([3, 4].contains(&choose("leader").unwrap()[0]), "group 0 is only taken when it is named");
        assert_eq!(choose("region:eu").unwrap(), [1, 2]);
        assert_eq!(choose("region-of-leaders").unwrap(), [3, 4]);
        assert_eq!(choose("leader-of-run:r").unwrap(), [3]);
        assert_eq!(choose("leader-of-moving").unwrap(), [3]);
        assert_eq!(choose("minority").unwrap().len(), 2);
        assert_eq!(choose("random:4").unwrap().len(), 4);
        assert_eq!(choose("all").unwrap(), [1, 2, 3, 4, 5]);
        assert_ne!(choose("follower:7").unwrap(), [3]);
    }

    #[test]
    fn who_is_not_there_is_not_found() {
        for (text, part) in [
            ("6", "no number 6"),
            ("leader:9", "no known leader"),
            ("region:sa", "no region `sa`"),
            ("leader:x", "no number"),
            ("somebody", "is no target"),
            ("", "is no target"),
        ] {
            let error = format!("{:#}", choose(text).unwrap_err());
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn a_minority_leaves_a_majority() {
        assert_eq!([1, 2, 3, 4, 5, 7].map(minority), [0, 0, 1, 1, 2, 3]);
    }
}
