//! Decides what a node still does with the room that its disk has left.

use quorus_raft::disk::Space;

/// A node that was started on a full disk stops if less than this is free, in bytes, because its next write could
/// fail.
const LAST_BYTES: u64 = 16 << 20;
/// A database needs this many bytes to open. It is more than [`LAST_BYTES`], so that a node does
/// not stop as soon as it has started.
const OPENS_WITH_BYTES: u64 = 32 << 20;

/// The levels from the worst to the best, each with its two limits. A level is reached when the
/// free space is below both: below a share of the disk, in percent, and below a number of bytes.
/// Without the second limit, a large disk would count as full while it has room for years.
const LIMITS: [(Level, u64, u64); 3] = [(Level::Exhausted, 2, 1 << 30), (Level::VeryLow, 5, 5 << 30), (Level::Low, 10, 10 << 30)];

/// How much room a disk has left, from the best level to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The disk has enough free space.
    #[default]
    Ample,
    /// The disk has little free space, so no new runs are started.
    Low,
    /// The node also leads no shard that another node can lead.
    VeryLow,
    /// The node stops before a write fails.
    Exhausted,
}

impl Level {
    /// The level of a disk that is measured for the first time.
    pub fn of(space: Space) -> Self {
        let reached = LIMITS.iter().find(|(_, percent, bytes)| space.free < *bytes && space.free < space.total / 100 * percent);
        reached.map_or(Self::Ample, |(level, ..)| *level)
    }

    /// The level after the room was measured again. To leave a level, the disk needs a fifth more room than the
    /// level's limit. Otherwise the level would change all the time near a limit.
    #[must_use]
    pub fn after(self, space: Space) -> Self {
        let cautious = Self::of(Space { free: space.free - space.free / 6, ..space });
        Self::of(space).max(self.min(cautious))
    }
}

/// True if the disk has ample room even without `bytes` more.
pub(super) fn can_spare(space: Space, bytes: u64) -> bool {
    Level::Low.after(Space { free: space.free.saturating_sub(bytes), ..space }) == Level::Ample
}

/// What a node remembers about its disk between two checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Outlook {
    /// How much free space the disk has.
    pub(super) level: Level,
    /// True if the disk was exhausted when the node was started, and has had no more room since then. Such a node keeps
    /// running, because runs can only be removed while nodes run.
    pub(super) started_full: bool,
}

impl Outlook {
    /// Creates the state when the node starts.
    pub(super) fn at_start(space: Space) -> Self {
        let level = Level::of(space);
        Self { level, started_full: level == Level::Exhausted }
    }

    /// Returns the state after another measurement.
    #[must_use]
    pub(super) fn after(self, space: Space) -> Self {
        let level = self.level.after(space);
        Self { level, started_full: self.started_full && level == Level::Exhausted }
    }

    /// True if the node has to stop now.
    pub(super) fn must_stop(self, space: Space) -> bool {
        self.level == Level::Exhausted && (!self.started_full || space.free < LAST_BYTES)
    }
}

/// True if there is enough room to open the database.
pub(super) fn can_open(space: Space) -> bool {
    Level::of(space) < Level::Exhausted || space.free >= OPENS_WITH_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// A disk of 100 GiB with this much free space.
    fn free(gib: f64) -> Space {
        Space { free: (gib * GIB as f64) as u64, total: 100 * GIB }
    }

    #[test]
    fn a_level_needs_a_small_share_and_few_bytes() {
        let levels = [50.0, 9.9, 4.9, 0.9].map(|gib| Level::of(free(gib)));
        assert_eq!(levels, [Level::Ample, Level::Low, Level::VeryLow, Level::Exhausted]);
        assert_eq!(Level::of(Space { free: 20 * GIB, total: 10_000 * GIB }), Level::Ample, "0.2 %, but room for long");
        assert_eq!(Level::of(Space { free: GIB / 2, total: GIB }), Level::Ample, "half a GiB, but half of the disk");
        assert_eq!(Level::of(Space { free: 0, total: 0 }), Level::Ample, "the file system does not say");
    }

    #[test]
    fn a_level_is_reached_at_once_and_left_with_a_fifth_more() {
        assert_eq!(Level::Ample.after(free(4.9)), Level::VeryLow);
        assert_eq!(Level::VeryLow.after(free(5.5)), Level::VeryLow);
        assert_eq!(Level::VeryLow.after(free(6.1)), Level::Low);
        assert_eq!(Level::Low.after(free(11.0)), Level::Low);
        assert_eq!(Level::Exhausted.after(free(12.1)), Level::Ample);
    }

    #[test]
    fn a_node_stops_once_and_then_runs_on_a_full_disk_until_nothing_is_left() {
        let (full, last) = (free(0.5), free(0.01));
        let running = Outlook::at_start(free(50.0)).after(full);
        assert!(running.must_stop(full));
        let again = Outlook::at_start(full);
        assert!(can_open(full) && !again.must_stop(full) && !again.after(full).must_stop(full));
        assert!(again.after(last).must_stop(last));
        assert!(!can_open(last), "it waits for room, and does not stop again and again");
        let recovered = again.after(free(50.0));
        assert!(recovered.after(full).must_stop(full), "a node that had room again stops in order again");
    }

    #[test]
    fn the_reserve_never_makes_a_disk_low() {
        assert!(can_spare(free(50.0), GIB));
        assert!(!can_spare(free(12.5), GIB));
        assert!(!can_spare(Space { free: 1 << 20, total: 512 << 20 }, 64 << 20));
    }
}
