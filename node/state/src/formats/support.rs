//! Which formats this node can read, and for how long it has been able to read the newest one. This
//! is stored in its data folder, and sent to other nodes in the answers to probes.
//!
//! The time continues after a restart. It begins again after a longer gap, because an older program
//! may have run in the meantime, and an operator who went back to it once may want to do so again.
//! The time is not stored in group 0, because older programs would drop it there.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_engine::Timestamp;
use quorus_node_base::{clock::Clock, crash_point, folder::identity};
use quorus_proto::peer::ProbeResponse;
use quorus_raft::disk::{Batch, Disk, DiskError, Durability, Table};

use super::Format;

/// The key of the record in the data folder.
const KEY: &str = "reads_format";
/// How often the record is updated while the node runs.
const NOTED_EVERY: Duration = Duration::from_secs(10 * 60);
/// If there was a longer gap than this between two updates, the waiting time begins again.
const GAP: Duration = Duration::from_secs(60 * 60);

/// The formats that a node can read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Support {
    /// The numbers of the formats. Empty means the first format only.
    pub formats: Vec<u32>,
    /// How long the node has been able to read the newest of these formats.
    pub newest_for: Duration,
}

impl Support {
    /// Reads the formats from the answer to a probe.
    pub fn of(answer: &ProbeResponse) -> Self {
        Self { formats: answer.formats.clone(), newest_for: Duration::from_millis(answer.reads_newest_for_ms) }
    }

    /// True if the node can read a format.
    pub fn reads(&self, format: Format) -> bool {
        self.formats.contains(&format.number())
    }
}

/// The formats that this node can read. Cheap to clone.
#[derive(Clone)]
pub struct OwnSupport {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    noted: Arc<Mutex<SupportRecord>>,
}

/// The stored record: the newest format that the program can read, since when, and the time of the
/// last update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SupportRecord {
    newest: Format,
    since: Timestamp,
    last: Timestamp,
}

impl SupportRecord {
    /// The record of a program that reads `newest` and runs at the time `now`. `stored` is the
    /// previous record.
    fn at(stored: Option<Self>, newest: Format, now: Timestamp) -> Self {
        let goes_on = stored.filter(|stored| stored.newest == newest && stored.last.until(now) < GAP);
        Self { newest, since: goes_on.map_or(now, |stored| stored.since.min(now)), last: now }
    }

    fn encode(self) -> String {
        format!("{} {} {}", self.newest.number(), self.since.0, self.last.0)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut numbers = std::str::from_utf8(bytes).ok()?.split(' ').map(str::parse::<i64>);
        let mut next = || numbers.next()?.ok();
        let (newest, since, last) = (next()?, next()?, next()?);
        Some(Self { newest: Format::from_number(newest.try_into().ok()?), since: Timestamp(since), last: Timestamp(last) })
    }
}

impl OwnSupport {
    /// Reads the record in the data folder, and updates it for this program.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn open(disk: Arc<dyn Disk>, clock: Arc<dyn Clock>) -> Result<Self, DiskError> {
        let stored = disk.get(Table::Meta, &identity::key(KEY))?.and_then(|bytes| SupportRecord::decode(&bytes));
        let noted = SupportRecord::at(stored, Format::NEWEST, clock.now());
        write(&*disk, noted)?;
        Ok(Self { disk, clock, noted: Arc::new(Mutex::new(noted)) })
    }

    /// The formats that this node can read now.
    pub fn now(&self) -> Support {
        let newest = if crash_point::hides_newest_format() { Format::OLDEST_SERVED } else { Format::NEWEST };
        let newest_for = self.noted.lock().since.until(self.clock.now());
        Support { formats: (1..=newest.number()).collect(), newest_for }
    }

    /// Updates the record if [`NOTED_EVERY`] has passed.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn note(&self) -> Result<(), DiskError> {
        let now = self.clock.now();
        let mut noted = self.noted.lock();
        if noted.last.until(now) >= NOTED_EVERY {
            noted.last = now;
            write(&*self.disk, *noted)?;
        }
        Ok(())
    }
}

fn write(disk: &dyn Disk, noted: SupportRecord) -> Result<(), DiskError> {
    let mut batch = Batch::new();
    batch.put(Table::Meta, identity::key(KEY), noted.encode());
    // A power failure can lose this update. Then a restart counts from an older one.
    disk.write(batch, Durability::Buffered)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    #[test]
    fn the_time_counts_over_restarts_and_anew_after_a_longer_silence() {
        let first = SupportRecord::at(None, Format::V2, Timestamp(0));
        let restarted = SupportRecord::at(Some(first), Format::V2, Timestamp(59 * MINUTE));
        assert_eq!((restarted.since, restarted.last), (Timestamp(0), Timestamp(59 * MINUTE)));
        let after_silence = SupportRecord::at(Some(restarted), Format::V2, Timestamp(120 * MINUTE));
        assert_eq!(after_silence.since, Timestamp(120 * MINUTE), "an older program may have run meanwhile");
        let newer = SupportRecord::at(Some(restarted), Format::from_number(3), Timestamp(60 * MINUTE));
        assert_eq!(newer.since, Timestamp(60 * MINUTE), "it reads a newer one since now");
        let clock_set_back = SupportRecord::at(Some(restarted), Format::V2, Timestamp(-MINUTE));
        assert_eq!(clock_set_back.since, Timestamp(-MINUTE), "never in the future");
    }

    #[test]
    fn what_is_stored_is_read_again() {
        let noted = SupportRecord { newest: Format::V2, since: Timestamp(1_700_000_000_000), last: Timestamp(1_700_000_600_000) };
        assert_eq!(noted.encode(), "2 1700000000000 1700000600000");
        assert_eq!(SupportRecord::decode(noted.encode().as_bytes()), Some(noted));
        assert_eq!(SupportRecord::decode(b"2 x 3"), None);
        assert_eq!(SupportRecord::decode(b"2 1"), None);
    }
}
