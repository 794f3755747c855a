//! The formats of stored data, by number.

use std::fmt;

/// A format of stored data. Each format has everything that the older ones have.
/// `docs/operate/upgrade.md` says which release has brought each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Format(u32);

impl Format {
    /// The format of the first release, whose programs know of no other format.
    pub const V1: Self = Self(1);
    /// Since this format, records name their format, and the rule for unverified approvals can be
    /// changed.
    pub const V2: Self = Self(2);
    /// Since this format, nodes can be added, drained, removed and replaced, the cluster can be backed
    /// up, and the state of shards is written without the disk's write-ahead log.
    pub const V3: Self = Self(3);
    /// Since this format, definitions can have the fields and functions of version 0.3.0.
    pub const V4: Self = Self(4);
    /// Since this format, definitions can be applied in commits, and teams can be kept apart by strict rules and quotas.
    pub const V5: Self = Self(5);
    /// Since this format, each kind of step can be executed at most once.
    pub const V6: Self = Self(6);
    /// The format of version 0.6.0.
    pub const V7: Self = Self(7);
    /// The newest format that this program can read. It can read all older ones, too.
    pub const NEWEST: Self = Self::V7;
    /// The format of the release before. Older formats are read, but never served.
    pub const OLDEST_SERVED: Self = Self::V6;

    /// The format with this number. 0 means the first format, because old programs send no number.
    pub fn from_number(number: u32) -> Self {
        Self(number.max(1))
    }

    /// The number of the format.
    pub fn number(self) -> u32 {
        self.0
    }

    /// True if a node does its work while this format is active.
    pub fn is_served(self) -> bool {
        self >= Self::OLDEST_SERVED
    }

    /// The format to activate after this one. `None` if this is the newest.
    pub fn next(self) -> Option<Self> {
        [Self::OLDEST_SERVED, Self::NEWEST].into_iter().find(|next| self < *next)
    }

    /// All formats that this program can read.
    pub fn readable() -> impl Iterator<Item = Self> {
        (1..=Self::NEWEST.0).map(Self)
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::V1
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "format {}", self.0)
    }
}

/// The newest format that all nodes can read. `nodes` has the formats that each node reports; the
/// first release reports none.
pub fn common<'a>(nodes: impl IntoIterator<Item = &'a [u32]> + Clone) -> Format {
    let by_all = |format: &Format| nodes.clone().into_iter().all(|reads| reads.contains(&format.0));
    Format::readable().filter(by_all).last().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_begins_with_what_all_founders_read() {
        assert_eq!(common([&[1, 2, 3, 4, 5, 6, 7][..]]), Format::NEWEST);
        assert_eq!(common([&[1, 2][..], &[1, 2, 3]]), Format::V2);
        assert_eq!(common([&[1, 2][..], &[]]), Format::V1, "a founder that says nothing reads the first one");
    }

    #[test]
    fn an_old_format_is_followed_by_the_oldest_served_one() {
        let next = [Format::V1, Format::V5, Format::V6, Format::V7].map(Format::next);
        assert_eq!(next, [Some(Format::V6), Some(Format::V6), Some(Format::V7), None]);
    }
}
