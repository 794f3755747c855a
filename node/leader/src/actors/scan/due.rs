//! A scan of the timers that are due: which of them fire now, and which have to wait a moment
//! longer.
//!
//! A timer can be due and still have to wait: its command was sent a moment ago, or the worker of
//! its attempt may still reconnect. So a scan also bounds how many timers it looks at, and the next
//! scan continues after them. However many timers wait, they delay no timer after them.

use std::time::Duration;

use quorus_node_state::store::{StoreError, Timer, TimerEntry};

/// Maximum number of timers that one scan returns to be fired. The next scan returns the rest.
const FIRED_AT_ONCE: usize = 500;
/// Maximum number of timers that one scan looks at.
const LOOKED_AT_ONCE: usize = 2_000;
/// Maximum number of timers that are read from the index at a time.
pub(in crate::actors) const PAGE: usize = 500;

/// The timer after which the next scan begins; `None` to begin with the first timer.
#[derive(Debug, Default)]
pub(in crate::actors) struct Cursor(Option<Timer>);

/// The result of a scan of the due timers.
#[derive(Debug)]
pub(in crate::actors) struct DueScan {
    /// Timers to fire now, earliest first.
    pub(in crate::actors) due: Vec<TimerEntry>,
    /// The shortest time that one of the waiting timers still has to wait.
    pub(in crate::actors) next: Option<Duration>,
    /// Whether the scan reached the last due timer.
    pub(in crate::actors) end: ScanEnd,
    /// True if the scan began with the first timer.
    pub(in crate::actors) is_from_start: bool,
}

/// Whether a scan of the due timers reached the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::actors) enum ScanEnd {
    /// The scan stopped at a limit. More timers may be due after it.
    More,
    /// The scan reached the last due timer, but had started in the middle.
    Last,
    /// The scan looked at all due timers.
    All,
}

impl Cursor {
    /// Scans the due timers. `page` returns at most [`PAGE`] of them after the given timer, in
    /// order. `waits` returns how long a timer still has to wait, or `None` if it fires now.
    pub(in crate::actors) fn scan(
        &mut self,
        mut page: impl FnMut(Option<&Timer>) -> Result<Vec<TimerEntry>, StoreError>,
        mut waits: impl FnMut(&Timer) -> Option<Duration>,
    ) -> Result<DueScan, StoreError> {
        let is_from_start = self.0.is_none();
        let mut scan =
            DueScan { due: Vec::new(), next: None, end: if is_from_start { ScanEnd::All } else { ScanEnd::Last }, is_from_start };
        let mut looked_at = 0;
        loop {
            let entries = page(self.0.as_ref())?;
            let is_last = entries.len() < PAGE;
            for entry in entries {
                if scan.due.len() == FIRED_AT_ONCE || looked_at == LOOKED_AT_ONCE {
                    scan.end = ScanEnd::More;
                    return Ok(scan);
                }
                looked_at += 1;
                self.0 = Some(entry.timer.clone());
                match waits(&entry.timer) {
                    Some(left) => scan.next = Some(scan.next.map_or(left, |next| next.min(left))),
                    None => scan.due.push(entry),
                }
            }
            if is_last {
                self.0 = None;
                return Ok(scan);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::{RunUid, TimerKind, Timestamp};

    use super::*;

    fn timers(count: usize) -> Vec<TimerEntry> {
        let timer = |index| Timer { due: Timestamp(index), uid: RunUid(1), kind: TimerKind::Due, step: None };
        (0..i64::try_from(count).unwrap())
            .map(|index| TimerEntry { timer: timer(index), namespace: "n".to_owned(), run_id: "r".to_owned() })
            .collect()
    }

    fn page(all: &[TimerEntry], after: Option<&Timer>) -> Vec<TimerEntry> {
        all.iter().filter(|entry| after.is_none_or(|after| entry.timer > *after)).take(PAGE).cloned().collect()
    }

    #[test]
    fn thousands_of_timers_that_have_to_wait_hold_up_none_behind_them() {
        let all = timers(10_001);
        let mut cursor = Cursor::default();
        let mut scans = 0;
        loop {
            scans += 1;
            let waits = |timer: &Timer| (timer.due.0 < 10_000).then(|| Duration::from_secs(5));
            let scan = cursor.scan(|after| Ok(page(&all, after)), waits).unwrap();
            assert!(scan.next.is_none_or(|next| next == Duration::from_secs(5)));
            if scan.end != ScanEnd::More {
                assert_eq!((scan.end, scan.due.len()), (ScanEnd::Last, 1));
                break;
            }
        }
        assert_eq!(scans, 6, "each scan looks at a bounded number");
        let again = cursor.scan(|after| Ok(page(&all, after)), |_| None).unwrap();
        assert_eq!(again.due[0].timer, all[0].timer, "and then from the start");
    }

    #[test]
    fn a_flood_of_due_timers_is_fired_in_order_over_several_scans() {
        let mut all = timers(1_201);
        let mut cursor = Cursor::default();
        let mut fired = Vec::new();
        for expected in [500, 500, 201] {
            let scan = cursor.scan(|after| Ok(page(&all, after)), |_| None).unwrap();
            assert_eq!(scan.due.len(), expected);
            all.retain(|entry| !scan.due.iter().any(|due| due.timer == entry.timer));
            fired.extend(scan.due.into_iter().map(|entry| entry.timer.due.0));
        }
        assert_eq!(fired, (0..1_201).collect::<Vec<_>>());
    }
}
