//! The optional features of a simulated run. The seed chooses them, unless the command line names them.
//!
//! - `formats`: some clusters begin with the first format of stored data.
//! - `members`: how the members of the cluster change in some seeds. `changes` carries that out, with an
//!   `operator` who calls the API. `settled` judges where the replicas are in the end.
//! - `splits`: the feature in which groups are split while nodes die, and the checks of which replica has which shards.
//! - `regions` and `addresses`: the features that put hosts into regions and that change the addresses
//!   of nodes, each with its faults and checks.
//! - `backup`: the feature in which the cluster is backed up to a `storage` that has faults of its own. In the end,
//!   `restore` makes new clusters from it, and `keys` repeats lost starts.
//! - `sickness`: the feature in which nodes are sick but alive, and the check that a healthy majority makes progress.
//! - `sets`: the feature in which leaders die while sets of definitions are applied, and the check that none is applied by half.
//! - `triggers`: the feature in which leaders die while triggers poll and follow runs, and the check that each event has one run.
//! - `functions`: the feature in which leaders and the worker die while durable functions record steps and wait.
//! - `once`: the feature in which tasks of the load have `on_crash: fail`, and their workers die or are cut off. With the feature
//!   `doubts`, such tasks are stopped in child runs that have a `retry`, and in runs whose steps are then skipped.
//! - `pruning`: the feature in which sets are pruned across namespaces during the faults.
//! - `stops`: the feature in which attempts of the load are ended from outside, are slow to stop, and are undone.
//! - `early-purges`: logs are purged after each flush of the state, as under a heavy load, and by `erasures`.
//! - `restarts`: the feature in which background tasks end during the faults.
//! - `secure`: the feature that gives the cluster certificates and keys, with an `admin` who changes them under faults.
//!
//! Invariant: a feature draws from streams of random numbers of its own, so a seed without it is not
//! affected.

pub(crate) mod addresses;
pub(crate) mod admin;
pub(crate) mod backup;
pub(crate) mod changes;
pub(crate) mod erasures;
pub(crate) mod formats;
pub(crate) mod functions;
pub(crate) mod keys;
pub(crate) mod members;
pub(crate) mod once;
pub(crate) mod operator;
pub(crate) mod pruning;
pub(crate) mod regions;
pub(crate) mod restarts;
pub(crate) mod restore;
pub(crate) mod secure;
pub(crate) mod sets;
pub(crate) mod settled;
pub(crate) mod sickness;
pub(crate) mod splits;
pub(crate) mod stops;
pub(crate) mod storage;
pub(crate) mod triggers;

use std::{collections::BTreeSet, fmt, str::FromStr};

use super::layout;

/// Something that only some seeds have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    /// The nodes are in regions.
    Regions,
    /// The addresses of nodes change.
    Addresses,
    /// The cluster has a backup, and is restored from it.
    Backup,
    /// Connections are encrypted, and callers need keys.
    Secure,
    /// The seed has random workflows, and a policy denies some of their steps.
    Policies,
    /// Nodes join a cluster whose groups have several shards, and nodes die while these are split.
    Splits,
    /// Disks are slow, hang or are almost full, and links carry one way. A healthy majority must make progress.
    Sick,
    /// Two clients apply versions of one set of definitions, while they and the leader of group 0 die.
    Sets,
    /// The seed has random workflows with templates and races, and triggers that poll and follow runs while leaders die.
    Triggers,
    /// Durable functions record steps and wait, while leaders and their worker die.
    Functions,
    /// Entries that all replicas have are purged after each flush of the state.
    EarlyPurges,
    /// Background tasks of nodes end, and are started again.
    Restarts,
    /// Tasks of the load have `on_crash: fail`.
    Once,
    /// Attempts of the load are ended from outside, are slow to stop, and are undone.
    Stops,
    /// Tasks with `on_crash: fail` have unknown results, under the retry of a parent and under skips.
    Doubts,
    /// Sets are pruned across namespaces.
    Pruning,
}

/// Each feature with its name and two numbers. A seed has the feature if it leaves the second number when
/// it is divided by the first. Features whose first numbers have no common divisor occur in all combinations.
const ALL: [(Feature, &str, u64, u64); 16] = [
    // Seeds 16, 23, 30, 37 and so on.
    (Feature::Regions, "regions", 7, 2),
    // Seeds 14, 22, 30, 38 and so on.
    (Feature::Addresses, "addresses", 8, 6),
    // Seeds 17, 28, 39 and so on.
    (Feature::Backup, "backup", 11, 6),
    // Seeds 18, 31, 44 and so on.
    (Feature::Secure, "secure", 13, 5),
    // Seeds 16, 21, 26, 31, 36 and so on.
    (Feature::Policies, "policies", 5, 1),
    // Most of the seeds whose members change, see `layout`.
    (Feature::Splits, "splits", 3, 1),
    // Seeds 20, 37, 71 and so on.
    (Feature::Sick, "sick", 17, 3),
    // Seeds 19, 38, 57 and so on.
    (Feature::Sets, "sets", 19, 0),
    // Seeds 27, 50, 73 and so on.
    (Feature::Triggers, "triggers", 23, 4),
    // Seeds 33, 62, 91 and so on.
    (Feature::Functions, "functions", 29, 4),
    // Seeds 35, 66, 97 and so on.
    (Feature::EarlyPurges, "early-purges", 31, 4),
    // Seeds 24, 65 and so on.
    (Feature::Restarts, "restarts", 41, 24),
    // Seeds 32, 69, 106 and so on.
    (Feature::Once, "once", 37, 32),
    // Seeds 29, 76, 123 and so on.
    (Feature::Stops, "stops", 47, 29),
    // Seeds 18, 27, 36 and so on.
    (Feature::Doubts, "doubts", 9, 0),
    // Seeds 16, 25, 34 and so on.
    (Feature::Pruning, "pruning", 9, 7),
];

/// The seeds up to this one have no features. Most planted bugs and tests use them.
const PLAIN_UP_TO: u64 = 13;
/// Later seeds that are recorded for other situations, in `regressions.txt`, for planted bugs and in tests.
/// They have no features, either.
pub(super) const RECORDED: [u64; 22] =
    [15, 54, 64, 78, 101, 110, 115, 124, 190, 213, 271, 321, 325, 331, 338, 413, 853, 877, 1136, 1169, 1717, 770_033];

/// The features of a run. As text, their names with commas between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Features(BTreeSet<Feature>);

impl Features {
    /// The features that a seed chooses.
    pub(super) fn of_seed(seed: u64) -> Self {
        if seed <= PLAIN_UP_TO || RECORDED.contains(&seed) {
            return Self::default();
        }
        let chosen = ALL.into_iter().filter(|(_, _, every, rest)| seed % every == *rest).map(|(feature, ..)| feature);
        Self(chosen.filter(|feature| *feature != Feature::Splits || layout::wants_splits(seed)).collect())
    }

    /// True if the run has this feature.
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    /// What `seen:` counts: 1 for each feature that the run has, and 0 for the others.
    pub(super) fn seen(&self) -> impl Iterator<Item = (String, u64)> {
        ALL.into_iter().map(|(feature, name, ..)| (format!("with.{name}"), u64::from(self.has(feature))))
    }
}

impl FromStr for Features {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = |part: &str| match ALL.into_iter().find(|(_, name, ..)| *name == part) {
            Some((feature, ..)) => Ok(feature),
            None => Err(format!("`{part}` is no feature; there are: {}", ALL.map(|(_, name, ..)| name).join(", "))),
        };
        text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(named).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = ALL.into_iter().filter(|(feature, ..)| self.has(*feature)).map(|(_, name, ..)| name).collect();
        f.write_str(&names.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_forty_seeds_have_each_feature() {
        for (feature, name, ..) in ALL {
            assert!((1..=40).any(|seed| Features::of_seed(seed).has(feature)), "{name}");
        }
    }

    #[test]
    fn the_seeds_of_regressions_have_no_features() {
        let seeds = include_str!("../regressions.txt").lines().filter_map(|line| line.split(' ').next()?.parse::<u64>().ok());
        for seed in seeds {
            assert_eq!(Features::of_seed(seed), Features::default(), "seed {seed}");
        }
    }

    #[test]
    fn features_are_read_as_they_are_written() {
        let both: Features = "addresses, regions".parse().unwrap();
        assert!(both.has(Feature::Regions) && both.has(Feature::Addresses));
        assert_eq!(both.to_string(), "regions,addresses");
        assert_eq!("".parse(), Ok(Features::default()));
        assert!("region".parse::<Features>().unwrap_err().starts_with("`region` is no feature; there are: regions, addresses"));
    }
}
