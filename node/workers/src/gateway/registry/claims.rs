//! Leases that a worker says it holds, and that no leader has confirmed yet.
//!
//! The name of a lease proves nothing: it can be made up from the history of a run. So log lines of such
//! a lease wait until its leader has renewed it. Otherwise a worker could write into the log of others.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorus_proto::v1::LogLine;

/// Bytes of lines that wait in one worker's session. Beyond that, the oldest lines of the lease with the most are dropped.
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
        self.bytes += lines.iter().map(bytes_of).sum::<usize>();
        waiting.extend(lines);
        while self.bytes > BYTES_MAX
            && let Some(most) = self.waiting.values_mut().max_by_key(|lines| lines.len())
        {
            let half = most.len().div_ceil(2);
            self.bytes -= most.drain(..half).map(|line| bytes_of(&line)).sum::<usize>();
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

    fn lines(number: u32) -> Vec<LogLine> {
        (1..=number).map(|number| LogLine { text: "x".repeat(1000), number, ..LogLine::default() }).collect()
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
            let kept = claims.remove(&lease);
            assert!((400..=1048).contains(&kept.len()), "{}", kept.len());
            assert_eq!(kept.last().map(|line| line.number), Some(2000), "the end is kept");
        }
    }
}
