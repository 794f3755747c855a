//! The optional features of a simulated run. The seed chooses them, unless the command line names them.
//!
//! - `formats`: some clusters begin with the format of the release before.
//! - `members`: how the members of the cluster change in some seeds. `changes` carries that out, with an
//!   `operator` who calls the API. `settled` judges where the replicas are in the end.
//! - `splits`: the feature in which groups are split while nodes die, and the checks of which replica has which shards.
//! - `regions` and `addresses`: the features that put hosts into regions and that change the addresses
//!   of nodes, each with its faults and checks.
//! - `backup`: the feature in which the cluster is backed up to a `storage` that has faults of its own. In the end,
//!   `restore` makes new clusters from it, and `keys` repeats lost starts.
//! - `sickness`: the feature in which nodes are sick but alive. `minority`: the one in which a node stays broken.
//! - `restarts`: the feature in which background tasks end during the faults.
//! - `secure`: the feature that gives the cluster certificates and keys, with an `admin` who changes them under faults.
//!
//! The features that add a load are in [`crate::activities`].
//!
//! Invariant: a feature draws from streams of random numbers of its own, so a seed without it is not
//! affected.

pub(crate) mod addresses;
pub(crate) mod admin;
pub(crate) mod backup;
pub(crate) mod changes;
pub(crate) mod formats;
pub(crate) mod keys;
pub(crate) mod members;
pub(crate) mod minority;
pub(crate) mod operator;
pub(crate) mod regions;
pub(crate) mod restarts;
pub(crate) mod restore;
pub(crate) mod secure;
pub(crate) mod settled;
pub(crate) mod sickness;
pub(crate) mod splits;
pub(crate) mod storage;

use std::{collections::BTreeSet, fmt, str::FromStr};

use quorus_chaos_base::random::Rng;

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
    /// Clients apply versions of one set of definitions.
    Sets,
    /// The seed has random workflows with templates and races, and triggers.
    Triggers,
    /// Durable functions record steps and wait.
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
    /// Nodes join, leave, lose their disks and are replaced.
    Members,
    /// One node stays broken when the faults are healed.
    Minority,
    /// Runs have `http`, `gate` and `emit` steps.
    Services,
    /// Notifiers report on runs.
    Notifiers,
    /// Schedules start runs.
    Schedules,
    /// Tasks need permits of limits.
    Limits,
    /// Runs have concurrency keys.
    Keys,
    /// Failed runs are repaired.
    Repairs,
    /// Runs move to newer versions of their workflows.
    Migration,
    /// Tasks last several leases.
    LongTasks,
    /// Runs expire or are purged.
    Retention,
    /// Inputs and outputs are large.
    LargeValues,
    /// Runs have values to search for.
    Search,
    /// An operator makes the changing calls that no other feature has.
    Operations,
    /// Workers send outcomes late or repeatedly.
    Misbehaving,
    /// Clients watch a run through all faults.
    Watches,
    /// Calls are sent once, just before faults.
    SingleTries,
}

/// Each feature with its name, and the percentage of the seeds that have it. Those that add faults or take long are rarer.
const ALL: [(Feature, &str, u64); 33] = [
    (Feature::Regions, "regions", 35),
    (Feature::Addresses, "addresses", 35),
    (Feature::Backup, "backup", 35),
    (Feature::Secure, "secure", 35),
    (Feature::Policies, "policies", 50),
    (Feature::Splits, "splits", 30),
    (Feature::Sick, "sick", 35),
    (Feature::Sets, "sets", 50),
    (Feature::Triggers, "triggers", 50),
    (Feature::Functions, "functions", 50),
    (Feature::EarlyPurges, "early-purges", 50),
    (Feature::Restarts, "restarts", 50),
    (Feature::Once, "once", 50),
    (Feature::Stops, "stops", 50),
    (Feature::Doubts, "doubts", 50),
    (Feature::Pruning, "pruning", 50),
    (Feature::Members, "members", 30),
    (Feature::Minority, "minority", 35),
    (Feature::Services, "services", 50),
    (Feature::Notifiers, "notifiers", 50),
    (Feature::Schedules, "schedules", 50),
    (Feature::Limits, "limits", 50),
    (Feature::Keys, "keys", 50),
    (Feature::Repairs, "repairs", 50),
    (Feature::Migration, "migration", 50),
    (Feature::LongTasks, "long-tasks", 50),
    (Feature::Retention, "retention", 50),
    (Feature::LargeValues, "large-values", 50),
    (Feature::Search, "search", 50),
    (Feature::Operations, "operations", 50),
    (Feature::Misbehaving, "misbehaving", 50),
    (Feature::Watches, "watches", 50),
    (Feature::SingleTries, "single-tries", 50),
];

impl Feature {
    /// The name on the command line.
    pub(super) fn name(self) -> &'static str {
        ALL.into_iter().find(|(feature, ..)| *feature == self).map_or("", |(_, name, _)| name)
    }
}

/// The features of a run. As text, their names with commas between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Features(BTreeSet<Feature>);

impl Features {
    /// The features that a seed chooses. It draws each by itself, so a new feature leaves the others as they are.
    pub(super) fn of_seed(seed: u64) -> Self {
        let chosen = ALL.into_iter().filter(|(_, name, percent)| Rng::for_purpose(seed, &format!("with {name}")).percent(*percent));
        Self(chosen.map(|(feature, ..)| feature).collect())
    }

    /// All features.
    pub(super) fn all() -> Self {
        Self(ALL.into_iter().map(|(feature, ..)| feature).collect())
    }

    /// The names of the features.
    pub(super) fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|feature| feature.name()).collect()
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
        f.write_str(&self.names().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pair_of_features_meets_in_the_seeds_of_ci() {
        let drawn: Vec<Features> = (1..=30).map(Features::of_seed).collect();
        for (one, ..) in ALL {
            for (other, ..) in ALL.into_iter().filter(|(other, ..)| *other != one) {
                assert!(drawn.iter().any(|seed| seed.has(one) && seed.has(other)), "{one:?} and {other:?}");
            }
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
