//! Leases that a worker says it holds, and that no leader has confirmed yet.
//!
//! The name of a lease proves nothing: it can be made up from the history of a run. So log lines of such
//! a lease wait until its leader has renewed it. Otherwise a worker could write into the log of others.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorus_proto::v1::LogLine;

/// Bytes of lines that wait in one worker's session. Further lines are dropped.
const BYTES_MAX: usize = 1024 * 1024;

/// The unconfirmed leases of a worker's session, with the log lines that came for them.
#[derive(Default)]
pub(super) struct Claims {
    waiting: BTreeMap<Bytes, Vec<LogLine>>,
    bytes: usize,
}

impl Claims {
    /// Adds a lease that the worker names first.
    pub(super) fn add(&mut self, lease: Bytes) {
        self.waiting.entry(lease).or_default();
    }

    /// Returns the log lines if a leader has confirmed the lease. Keeps them otherwise.
    pub(super) fn pass(&mut self, lease: &Bytes, lines: Vec<LogLine>) -> Vec<LogLine> {
        let Some(waiting) = self.waiting.get_mut(lease) else { return lines };
        for line in lines {
            let bytes = bytes_of(&line);
            if self.bytes + bytes <= BYTES_MAX {
                self.bytes += bytes;
                waiting.push(line);
            }
        }
        Vec::new()
    }

    /// Removes a lease that is confirmed or over. Returns its lines.
    pub(super) fn remove(&mut self, lease: &Bytes) -> Vec<LogLine> {
        let lines = self.waiting.remove(lease).unwrap_or_default();
        self.bytes -= lines.iter().map(bytes_of).sum::<usize>();
        lines
    }
}

fn bytes_of(line: &LogLine) -> usize {
    size_of::<LogLine>() + line.stream.len() + line.text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(number: usize) -> Vec<LogLine> {
        vec![LogLine { text: "x".repeat(1000), ..LogLine::default() }; number]
    }

    #[test]
    fn lines_wait_for_the_leader_in_bounded_room() {
        let (mut claims, lease) = (Claims::default(), Bytes::from_static(b"l"));
        claims.add(lease.clone());
        assert!(claims.pass(&lease, lines(2)).is_empty());
        assert_eq!(claims.remove(&lease).len(), 2);
        assert_eq!(claims.pass(&lease, lines(3)).len(), 3, "a confirmed lease");
        for _ in 0..2 {
            claims.add(lease.clone());
            assert!(claims.pass(&lease, lines(2000)).is_empty());
            let kept = claims.remove(&lease).len();
            assert!((500..=1048).contains(&kept), "{kept}");
        }
    }
}
