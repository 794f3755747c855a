//! Reads all data of this node again and again, and begins the repair of what can't be read.
//!
//! The progress is stored, so that a node that restarts often gets through, too.

use std::time::Duration;

use quorus_node_base::{folder::identity, observe::names};
use quorus_node_state::system::SYSTEM_GROUP;
use quorus_raft::disk::{
    Batch, Disk, Table,
    scrub::{Piece, Position},
};
use tokio::time::{Instant, sleep};

use super::{Upkeep, erasure};

/// The name of the progress among the rows of the node.
const KEY: &str = "scrub";
/// The pause after each 256 KiB, which allows 5 MiB a second.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause in the second half of the time that a scrub has.
const PAUSE_IF_LATE: Duration = Duration::from_millis(5);
const STORE_EVERY: Duration = Duration::from_secs(1);
/// The longest pause between two looks at the clock while no scrub is due.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// The beginning of a key that has no text of users: the shard, and the kind of row.
const NEUTRAL_BYTES: usize = 5;

/// Stored as `[began i64][completed i64]`, and during a scrub also `[table u8][key]`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// When the last scrub began, and when one last ended, in milliseconds since 1970.
    began: i64,
    completed: i64,
    /// `None` between two scrubs.
    next: Option<Position>,
}

impl Progress {
    /// If the row can't be read, a scrub begins, and reports that.
    pub(super) fn load(disk: &dyn Disk) -> Self {
        disk.get(Table::Meta, &identity::key(KEY)).ok().flatten().and_then(|row| Self::decode(&row)).unwrap_or_default()
    }

    /// The key of the position can have a label of a run that is to be erased.
    pub(super) fn forget_key(&mut self, upkeep: &Upkeep) {
        if let Some(next) = &mut self.next {
            next.key.truncate(NEUTRAL_BYTES);
            self.store(upkeep);
        }
    }

    fn store(&self, upkeep: &Upkeep) {
        let mut batch = Batch::new();
        batch.put(Table::Meta, identity::key(KEY), self.encode());
        upkeep.host.write_later(batch);
    }

    fn encode(&self) -> Vec<u8> {
        let next = self.next.as_ref().map(|next| [&[next.table as u8][..], &next.key[..]].concat()).unwrap_or_default();
        [&self.began.to_be_bytes()[..], &self.completed.to_be_bytes()[..], &next[..]].concat()
    }

    fn decode(row: &[u8]) -> Option<Self> {
        let (began, rest) = row.split_first_chunk()?;
        let (completed, rest) = rest.split_first_chunk()?;
        let next = rest.split_first().and_then(|(table, key)| Some(Position { table: *Table::ALL.get(*table as usize)?, key: key.into() }));
        Some(Self { began: i64::from_be_bytes(*began), completed: i64::from_be_bytes(*completed), next })
    }
}

/// Scrubs until the future is dropped.
pub(super) async fn run(upkeep: &Upkeep, progress: &mut Progress) {
    let every = upkeep.scrub_every;
    // A time in the future, from a clock that was wrong, must not delay the next scrub for ever.
    let age = |time: i64| Duration::from_millis(upkeep.clock.now().0.abs_diff(time));
    metrics::counter!(names::SCRUB_FAILURES).increment(0);
    loop {
        metrics::gauge!(names::SCRUB_COMPLETED).set(progress.completed as f64 / 1000.0);
        let is_whole = progress.next.is_none();
        if is_whole {
            while age(progress.began) < every {
                sleep(every.min(LOOK_EVERY)).await;
            }
            (progress.began, progress.next) = (upkeep.clock.now().0, Some(Position::START));
        }
        let (mut store_at, mut has_failed) = (Instant::now(), false);
        while let Some(position) = &progress.next {
            let piece = read(upkeep, position).await;
            has_failed |= piece.error.is_some();
            progress.next = piece.next;
            if piece.is_full {
                if Instant::now() >= store_at {
                    progress.store(upkeep);
                    store_at = Instant::now() + STORE_EVERY;
                }
                let pause = if age(progress.began) < every / 2 { PAUSE } else { PAUSE_IF_LATE };
                sleep(pause * u32::try_from(piece.bytes >> 18).unwrap_or(1).max(1)).await;
            }
        }
        if is_whole && !has_failed {
            upkeep.fitness.set_own_data_damaged(false);
        }
        progress.completed = upkeep.clock.now().0;
        progress.store(upkeep);
    }
}

/// Reads a piece. If that fails, the repair begins.
pub(super) async fn read(upkeep: &Upkeep, position: &Position) -> Piece {
    let (piece, table) = (position.read(&*upkeep.disk), position.table);
    // The runtime may have ended during the read. Then the task must end here, because a timer would panic.
    tokio::task::yield_now().await;
    metrics::counter!(names::SCRUB_BYTES).increment(piece.bytes);
    let Some(error) = &piece.error else { return piece };
    metrics::counter!(names::SCRUB_FAILURES).increment(1);
    tracing::error!(?table, group = piece.group, %error, "the scrub has found data that can't be read; check the disk");
    match (table, piece.group.and_then(|group| upkeep.host.group(group))) {
        // The state includes the entries, and other replicas can get a snapshot of it.
        (Table::Log, Some(group)) => {
            if let Err(error) = erasure::purge_logs(upkeep, &[group], |_| {}).await {
                tracing::error!(error, "the damaged log can't be purged");
            }
        }
        _ if piece.group.is_none_or(|group| group == SYSTEM_GROUP) => upkeep.fitness.set_own_data_damaged(true),
        // Another report would delay the reads that confirm the damage.
        (_, Some(group)) if !upkeep.fitness.is_unreadable(group.id()) => upkeep.fitness.lost(group.id(), error.to_string(), None),
        _ => {}
    }
    piece
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_progress_keeps_its_bytes() {
        let progress = Progress { began: 1, completed: 2, next: Some(Position { table: Table::State, key: vec![7] }) };
        assert_eq!(progress.encode(), [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 2, 7]);
        for progress in [progress, Progress::default(), Progress { next: Some(Position::START), ..Progress::default() }] {
            assert_eq!(Progress::decode(&progress.encode()), Some(progress));
        }
    }
}
