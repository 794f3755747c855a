//! When a shard that keeps removing runs looks for the next ones.
//!
//! Much of the cost of a removal is the same for ten runs as for a hundred: the scans, and the deleted ranges that later reads have
//! to check. So such a shard lets expired runs gather. The shards take turns, so that live runs wait for one of them at most.

use std::time::Duration;

use quorus_engine::Timestamp;
use quorus_raft::ShardId;

/// Each shard has one turn in this many milliseconds.
const ROUND_MS: i64 = 15_000;

/// True if a run has been kept for so long that one more round would hardly matter.
pub(super) fn could_wait(ended_at: Timestamp, now: Timestamp) -> bool {
    now.0.saturating_sub(ended_at.0) >= 4 * ROUND_MS
}

/// The time until the shard's first turn that is at least `shortest` away.
pub(super) fn pause(shard: ShardId, now: Timestamp, shortest: Duration) -> Duration {
    // Reversed bits spread any range of shards over the round.
    let turn = (i64::from(shard.reverse_bits()) * ROUND_MS) >> ShardId::BITS;
    let earliest = now.0.saturating_add(shortest.as_millis().try_into().unwrap_or(i64::MAX));
    shortest + Duration::from_millis(turn.saturating_sub(earliest).rem_euclid(ROUND_MS).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_123);
    const SHORTEST: Duration = Duration::from_secs(4);

    #[test]
    fn the_turns_of_a_group_are_spread_over_the_round() {
        for shards in [1..5, 1..65, 22..43, 1..257] {
            let mut pauses: Vec<_> = shards.clone().map(|shard| pause(shard, NOW, SHORTEST).as_millis()).collect();
            pauses.sort_unstable();
            assert!(pauses.iter().all(|pause| (4_000..19_000).contains(pause)), "{pauses:?}");
            // Two shards can be as close as a quarter of the mean distance.
            assert!(pauses.windows(2).all(|pair| pair[1] - pair[0] >= 15_000 / (4 * shards.len() as u128)), "{pauses:?}");
        }
    }

    #[test]
    fn a_shard_keeps_its_turn_however_long_a_removal_takes() {
        let next = |now: i64| now + pause(7, Timestamp(now), SHORTEST).as_millis() as i64;
        let turn = next(NOW.0);
        // A timer may also end before the clock has reached its time.
        assert_eq!([-3, 0, 900, 11_000].map(|took| next(turn + took) - turn), [15_000; 4]);
    }

    #[test]
    fn runs_with_a_retention_of_seconds_do_not_gather() {
        assert_eq!([-5, 1_000, 59_999, 60_000].map(|kept| could_wait(Timestamp(NOW.0 - kept), NOW)), [false, false, false, true]);
    }
}
