//! Ids, positions and times, each as a type of its own so that they can't be confused.

use std::{fmt, sync::Arc};

/// The unique id of a run. It is recorded in the first event and never reused, even if the run id
/// is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunUid(pub u128);

/// The number of bits of the counter at the beginning of a uid. They are seven hex digits, the usual length of a shortened
/// id. So runs that start after one another have different short forms.
const COUNTER_BITS: u32 = 28;
/// Uids whose counters differ by more than this are no neighbours. The shards of a node share one counter.
const NEAR: u128 = 4096;

impl RunUid {
    /// A uid that begins with a counter and is random otherwise. So the rows of runs that start after one another are
    /// neighbours on disk, and can be deleted together.
    pub fn counted(counter: u32, random: u128) -> Self {
        Self((u128::from(counter) << (u128::BITS - COUNTER_BITS)) | (random & (u128::MAX >> COUNTER_BITS)))
    }

    /// True if both runs were probably started by one node, shortly after one another.
    pub fn is_near(self, other: Self) -> bool {
        self.0.abs_diff(other.0) >> (u128::BITS - COUNTER_BITS) < NEAR
    }

    /// Big-endian bytes, so that keys sort in the order of their values.
    pub fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// Returns `None` unless there are exactly 16 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Some(Self(u128::from_be_bytes(bytes.try_into().ok()?)))
    }
}

impl fmt::Display for RunUid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The path of a step in its run.
///
/// At the top level and in groups this is the step's own id (`shift`). Inside of `for_each` and
/// `repeat` the positions of the items come first: `regions[3].deploy`, `a[1].b[2].c`. An item has
/// its own path, `regions[3]`, and so has the compensation of a step,
/// `regions[3].deploy:compensate`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StepId(pub Arc<str>);

/// Suffix that marks the path of a compensation.
const COMPENSATION: &str = ":compensate";

impl StepId {
    /// The path as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The path of the compensation of this step.
    pub fn compensation(&self) -> Self {
        Self(format!("{}{COMPENSATION}", self.0).into())
    }

    /// The path of the step that this compensation undoes. `None` if this is not a compensation.
    pub fn undoes(&self) -> Option<Self> {
        self.0.strip_suffix(COMPENSATION).map(Self::from)
    }

    /// True for a compensation, and for a step inside of one.
    pub fn is_undoing(&self) -> bool {
        self.0.contains(COMPENSATION)
    }

    /// The path of an item of this container.
    pub fn item(&self, position: u32) -> Self {
        Self(format!("{}[{position}]", self.0).into())
    }

    /// Splits the path of an item into its container and its position. `None` if this is not an
    /// item.
    pub fn as_item(&self) -> Option<(Self, u32)> {
        let (container, position) = self.0.strip_suffix(']')?.rsplit_once('[')?;
        Some((Self::from(container), position.parse().ok()?))
    }

    /// The path of the innermost item that contains this step: `a[1].b[2]` for `a[1].b[2].c`.
    pub fn within(&self) -> Option<Self> {
        self.0.rsplit_once('.').map(|(item, _)| Self::from(item))
    }

    /// The id of the step in the plan, without items. The id of a compensation keeps its suffix.
    pub fn planned(&self) -> &str {
        let last = self.0.rsplit_once('.').map_or(&*self.0, |(_, last)| last);
        last.split_once('[').map_or(last, |(id, _)| id)
    }

    /// True if a run has at most one entry for this path. False for items, steps inside of items,
    /// and compensations.
    pub fn is_plain(&self) -> bool {
        !self.0.contains(['[', ':'])
    }
}

impl From<&str> for StepId {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl fmt::Display for StepId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A time of the leader's wall clock, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The time `duration` later, saturating.
    pub fn plus(self, duration: Millis) -> Self {
        Self(self.0.saturating_add(i64::try_from(duration.0).unwrap_or(i64::MAX)))
    }

    /// The duration until `later`; zero if that is earlier.
    pub fn until(self, later: Self) -> std::time::Duration {
        std::time::Duration::from_millis(u64::try_from(later.0.saturating_sub(self.0)).unwrap_or(0))
    }

    /// The time `duration` earlier, saturating.
    pub fn minus(self, duration: Millis) -> Self {
        Self(self.0.saturating_sub(i64::try_from(duration.0).unwrap_or(i64::MAX)))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::expr::format_timestamp(*self))
    }
}

/// A duration in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub u64);

impl Millis {
    /// The whole milliseconds of a duration, saturating.
    pub fn of(duration: std::time::Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

/// In the largest unit that needs no fraction, as in a definition: `90s`, `2h`.
impl std::fmt::Display for Millis {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
        let (size, unit) = units.into_iter().find(|(size, _)| self.0.is_multiple_of(*size)).unwrap_or((1, "ms"));
        write!(f, "{}{unit}", self.0 / size)
    }
}

/// The fencing token of a lease. It rises with every lease of a run, whichever node leads.
///
/// Its lower 40 bits are the sequence number of the event that granted the lease, so no separate
/// counter is needed. The bits above are the era of the cluster: how many times it was restored from
/// a backup. A restored run may grant sequence numbers again that the old cluster had granted already, and
/// the era makes the new tokens higher than all of those.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// Number of bits of a token below the era. Tokens of the first 8,192 eras are below 2^53, so they are exact
/// in programs that know only floating point numbers.
const ERA_SHIFT: u32 = 40;

impl Token {
    /// The token of a lease that the event with this sequence number grants.
    pub fn new(era: u32, seq: u64) -> Self {
        Self(u64::from(era) << ERA_SHIFT | seq)
    }

    /// The era in which the lease was granted.
    pub fn era(self) -> u32 {
        u32::try_from(self.0 >> ERA_SHIFT).unwrap_or(u32::MAX)
    }
}

/// The key of a received signal. Signals with the same name are taken in the order of their keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SignalKey {
    /// Name of the signal.
    pub name: Arc<str>,
    /// Sequence number of the event that recorded the signal.
    pub seq: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_of_a_later_era_are_higher_than_all_earlier_ones() {
        assert_eq!(Token::new(0, 7), Token(7), "nothing changes before the first restore");
        let (last, next) = (Token::new(1, (1 << 40) - 1), Token::new(2, 1));
        assert!(last < next && Token::new(0, 9_000_000) < Token::new(1, 2));
        assert_eq!((Token(7).era(), last.era(), next.era()), (0, 1, 2));
        assert!(Token::new(8_191, (1 << 40) - 1).0 < 1 << 53, "floating point numbers hold it exactly");
    }
}
