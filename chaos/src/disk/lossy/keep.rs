//! Decides how many unsynced changes survive a loss of power.

use std::str::FromStr;

use quorus_chaos_base::random::Rng;
use serde::{Deserialize, Serialize};

/// Which unsynced changes survive a loss of power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Keep {
    /// None: the cache was never written to the disk.
    Nothing,
    /// The first changes of each file; their number is random.
    Prefix,
    /// Each change with this probability in percent: pages are written in any order, and files get
    /// holes. Of the changes of names the first ones survive, since file systems journal them in
    /// order.
    Scattered(u8),
    /// All, as if only the process had died.
    Everything,
}

impl FromStr for Keep {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "nothing" | "none" => Ok(Self::Nothing),
            "prefix" => Ok(Self::Prefix),
            "everything" | "all" => Ok(Self::Everything),
            percent => match percent.trim_end_matches('%').parse() {
                Ok(percent) if percent <= 100 => Ok(Self::Scattered(percent)),
                _ => Err(format!("`{text}` is not one of nothing, prefix, everything, or a percentage such as 50%")),
            },
        }
    }
}

/// Decides about a sequence of changes, one after the other.
pub(super) struct Choice {
    keep: Keep,
    left: usize,
    torn: bool,
}

impl Keep {
    pub(super) fn choose(self, changes: usize, chance: &mut Rng) -> Choice {
        let left = match self {
            Self::Prefix => chance.index(changes + 1),
            Self::Nothing | Self::Scattered(_) | Self::Everything => 0,
        };
        Choice { keep: self, left, torn: false }
    }

    /// How many changes of names survive. These are always the first ones.
    pub(super) fn names(self, changes: usize, chance: &mut Rng) -> usize {
        match self {
            Self::Nothing => 0,
            Self::Prefix | Self::Scattered(_) => chance.index(changes + 1),
            Self::Everything => changes,
        }
    }
}

impl Choice {
    /// Whether the next change survives.
    pub(super) fn next(&mut self, chance: &mut Rng) -> bool {
        match self.keep {
            Keep::Nothing => false,
            Keep::Everything => true,
            Keep::Scattered(percent) => chance.percent(percent.into()),
            Keep::Prefix => {
                let kept = self.left > 0;
                self.left = self.left.saturating_sub(1);
                kept
            }
        }
    }

    /// Whether the change that did not survive is torn, that is, kept in part. This is the first
    /// one after a prefix, or half of the scattered ones.
    pub(super) fn tears(&mut self, chance: &mut Rng) -> bool {
        match self.keep {
            Keep::Scattered(_) => chance.percent(50),
            _ => !std::mem::replace(&mut self.torn, true),
        }
    }
}
