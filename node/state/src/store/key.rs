//! The encoding of keys: `[group u32][family u8][parts...]`, compared as bytes.
//!
//! The group comes first, so that a snapshot of a group is the range of one prefix. Numbers are
//! big-endian, times have their sign bit flipped, and text ends with a zero byte (the bytes 0 and 1
//! inside it are escaped). So keys sort in the order of their parts, and two different lists of
//! parts never give the same key. Only the last part may be written without such an end.

use bytes::Bytes;
use data_encoding::HEXLOWER;
use quorus_engine::{RunUid, StepId, Timestamp};
use quorus_raft::GroupId;

use super::StoreError;

/// The family of a key: what its value is. The letters are on disk: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Family {
    /// The leadership whose records are accepted.
    Epoch = b'E',
    /// Maps a run id to the uid of its newest run.
    Id = b'N',
    /// The part of a run that never changes.
    Info = b'R',
    /// The part of a run that each decision changes.
    Head = b'h',
    /// Inputs and outputs of runs.
    Payload = b'P',
    /// The states of steps.
    Step = b'S',
    /// The events of runs.
    History = b'H',
    /// Index of timers by due time.
    Timer = b'T',
    /// Index of runs with queued or leased steps.
    Open = b'O',
    /// Outbox index: runs and steps that still have something to deliver.
    Owed = b'X',
    /// Index of steps that wait for a signal or for an approval.
    Awaiting = b'A',
    /// Index of dead letters: runs and items that need attention from a person.
    DeadLetter = b'B',
    /// Dead letters that an operator discarded.
    Discarded = b'b',
    /// Signals that runs received.
    Signal = b'G',
    /// The list of all runs, newest first.
    List = b'I',
    /// Index of runs that have not ended, newest first.
    OpenRun = b'a',
    /// Index of the runs of each workflow, newest first.
    WorkflowRun = b'J',
    /// Index of ended runs by the time of their removal.
    Expiry = b'Z',
    /// For each workflow, when its removed runs had started. Since format 4.
    Removed = b'd',
    /// For each namespace, the bytes of its runs. Since format 5.
    StoredBytes = b'y',
    /// Requests that started or changed runs.
    Request = b'Q',
    /// Index of these requests, oldest first.
    RequestAge = b'q',
    /// Workflow definitions by their digest.
    Definition = b'D',
    /// Usage of budgets that runs share, and runs that count for objectives. Group 0 has the totals of all
    /// shards.
    Meter = b'U',
    /// The highest mark of a backup that the state includes.
    Mark = b'M',
    /// Notices: messages about runs that must be sent to receivers of notifiers.
    Notice = b'n',
    /// Group 0: the nodes of the cluster and its settings.
    Cluster = b'C',
    /// Group 0: names of workflows.
    Workflow = b'L',
    /// Group 0: versions of workflows.
    WorkflowVersion = b'W',
    /// Group 0: index of the last applied log entry. Shards: such an index that their leaders must know, since format 6.
    Revision = b'V',
    /// Group 0: schedules.
    Schedule = b'K',
    /// Group 0: firings of schedules.
    Firing = b'Y',
    /// Group 0: triggers.
    Trigger = b'j',
    /// Group 0: concurrency keys that are in use.
    SlotKey = b'k',
    /// Group 0: the runs that hold a concurrency slot of a key or wait for one.
    SlotPlace = b'e',
    /// Group 0: the request of a run for a concurrency slot, and its status.
    SlotClaim = b'c',
    /// Group 0: ended requests for concurrency slots, oldest first.
    SlotEnded = b'z',
    /// Group 0: rules for secrets: where they are, and who may use them.
    Secret = b's',
    /// Group 0: access rules: keys, grants, issuers and revocations.
    Access = b'g',
    /// Group 0: objectives, maintenance and overrides.
    Objective = b'i',
    /// Group 0: resources that the whole cluster shares, such as notifiers.
    Resource = b'x',
    /// Group 0: what is kept for audits: who changed definitions, access and the cluster, and hashes of the
    /// nodes' audit logs.
    Audit = b'v',
    /// Group 0: the backup of the cluster.
    Backup = b'u',
    /// Group 0: limits.
    Limit = b'l',
    /// Group 0: paused queues.
    PausedQueue = b'p',
    /// Group 0: drained workers.
    DrainedWorker = b'w',
    /// Group 0: paused workflows.
    PausedWorkflow = b'o',
    /// Group 0: runs that wait because their workflow is paused, by workflow, in the order of their
    /// starts.
    ParkedRun = b'f',
    /// Group 0: when the buckets of rates are full again. Since format 4.
    RateBucket = b't',
    /// Breakers that are not closed.
    Breaker = b'9',
    /// Group 0: the backup from which the cluster was restored, and the steps that are in doubt.
    Restored = b'r',
    /// The members of sets. Since format 5.
    Set = b'm',
    /// For each namespace, the last change of its definitions. Since format 5.
    LastChange = b'F',
    /// Templates, in group 0.
    Template = b'1',
    /// Index of runs by id, parent, label and search value. Since format 5.
    Search = b'2',
    /// Which runs that index has. Since format 5.
    SearchCoverage = b'3',
    /// The search for unused definitions. Since format 6.
    DefinitionSweep = b'4',
    /// Group 0: the latest tries of repeated calls. Since format 6.
    Tries = b'5',
}

/// Writes a key part by part.
pub struct KeyWriter(Vec<u8>);

impl KeyWriter {
    /// Starts a key. `capacity` is the expected size of the parts in bytes.
    pub fn new(group: GroupId, family: Family, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(5 + capacity);
        bytes.extend_from_slice(&group.to_be_bytes());
        bytes.push(family as u8);
        Self(bytes)
    }

    pub fn uid(mut self, uid: RunUid) -> Self {
        self.0.extend_from_slice(&uid.to_bytes());
        self
    }

    pub fn byte(mut self, value: u8) -> Self {
        self.0.push(value);
        self
    }

    pub fn number(mut self, value: u64) -> Self {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// Appends a time, so that earlier times sort first.
    pub fn time(self, time: Timestamp) -> Self {
        self.number(ordered(time))
    }

    /// Appends a time, so that later times sort first.
    pub(crate) fn time_reversed(self, time: Timestamp) -> Self {
        self.number(!ordered(time))
    }

    /// Appends text that another part may follow.
    pub fn text(self, text: &str) -> Self {
        self.text_prefix(text).byte(0)
    }

    /// Appends the beginning of a text, for a range of keys.
    pub(crate) fn text_prefix(mut self, text: &str) -> Self {
        for &byte in text.as_bytes() {
            match byte {
                0 | 1 => self.0.extend_from_slice(&[1, byte + 1]),
                _ => self.0.push(byte),
            }
        }
        self
    }

    /// Appends the last part, as raw bytes.
    pub fn last(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub fn finish(self) -> Bytes {
        self.0.into()
    }

    /// Returns the range of all keys that start with the parts written so far.
    pub fn range(self) -> (Bytes, Bytes) {
        let end = prefix_end(&self.0);
        (self.0.into(), end)
    }
}

/// Reads a key part by part.
pub struct KeyReader<'a> {
    key: &'a [u8],
    rest: &'a [u8],
}

impl<'a> KeyReader<'a> {
    /// Skips the group and the family, which the caller knows from the range that it scanned.
    pub fn new(key: &'a [u8]) -> Result<Self, StoreError> {
        let rest = key.get(5..).ok_or_else(|| malformed(key))?;
        Ok(Self { key, rest })
    }

    /// Skips all but the last `count` bytes.
    pub(crate) fn last_bytes(self, count: usize) -> Self {
        Self { rest: &self.rest[self.rest.len().saturating_sub(count)..], ..self }
    }

    pub fn uid(&mut self) -> Result<RunUid, StoreError> {
        Ok(RunUid(u128::from_be_bytes(self.take()?)))
    }

    pub fn byte(&mut self) -> Result<u8, StoreError> {
        let [byte] = self.take()?;
        Ok(byte)
    }

    pub fn number(&mut self) -> Result<u64, StoreError> {
        Ok(u64::from_be_bytes(self.take()?))
    }

    pub fn digest(&mut self) -> Result<[u8; 32], StoreError> {
        self.take()
    }

    pub fn time(&mut self) -> Result<Timestamp, StoreError> {
        Ok(unordered(self.number()?))
    }

    pub(crate) fn time_reversed(&mut self) -> Result<Timestamp, StoreError> {
        Ok(unordered(!self.number()?))
    }

    pub fn text(&mut self) -> Result<String, StoreError> {
        let mut text = Vec::new();
        let mut bytes = self.rest.iter();
        loop {
            match bytes.next() {
                Some(0) => break,
                Some(1) => match bytes.next() {
                    Some(&escaped @ (1 | 2)) => text.push(escaped - 1),
                    _ => return Err(malformed(self.key)),
                },
                Some(&byte) => text.push(byte),
                None => return Err(malformed(self.key)),
            }
        }
        self.rest = bytes.as_slice();
        String::from_utf8(text).map_err(|_| malformed(self.key))
    }

    /// Returns the rest of the key as text.
    pub(crate) fn last_text(self) -> Result<&'a str, StoreError> {
        std::str::from_utf8(self.rest).map_err(|_| malformed(self.key))
    }

    /// Returns the rest of the key as a step id; `None` if nothing is left.
    pub(crate) fn last_step(self) -> Result<Option<StepId>, StoreError> {
        let text = self.last_text()?;
        Ok((!text.is_empty()).then(|| text.into()))
    }

    /// Returns an error if the key has further parts.
    pub fn end(self) -> Result<(), StoreError> {
        if self.rest.is_empty() { Ok(()) } else { Err(malformed(self.key)) }
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        let (head, rest) = self.rest.split_first_chunk::<N>().ok_or_else(|| malformed(self.key))?;
        self.rest = rest;
        Ok(*head)
    }
}

/// Returns the first key after all keys that start with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    end.into()
}

fn ordered(time: Timestamp) -> u64 {
    (time.0 as u64) ^ (1 << 63)
}

fn unordered(value: u64) -> Timestamp {
    Timestamp((value ^ (1 << 63)) as i64)
}

fn malformed(key: &[u8]) -> StoreError {
    StoreError::Key { key: HEXLOWER.encode(key) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(first: &str, time: i64, reversed: i64, last: &str) -> Bytes {
        KeyWriter::new(7, Family::Timer, 64)
            .text(first)
            .time(Timestamp(time))
            .time_reversed(Timestamp(reversed))
            .last(last.as_bytes())
            .finish()
    }

    proptest! {
        #[test]
        fn parts_come_back_as_they_went_in(first in "[\\x00-\\x03a-zé]{0,6}", time: i64, reversed: i64, last in "[\\x00a-z]{1,4}") {
            let key = key(&first, time, reversed, &last);
            let mut reader = KeyReader::new(&key).unwrap();
            prop_assert_eq!(reader.text().unwrap(), first);
            prop_assert_eq!(reader.time().unwrap(), Timestamp(time));
            prop_assert_eq!(reader.time_reversed().unwrap(), Timestamp(reversed));
            prop_assert_eq!(reader.last_step().unwrap(), Some(StepId(last.into())));
        }

        #[test]
        fn order_of_keys_is_order_of_parts(
            a in ("[\\x00-\\x03ab]{0,4}", any::<i64>(), any::<i64>(), "[ab]{0,2}"),
            b in ("[\\x00-\\x03ab]{0,4}", any::<i64>(), any::<i64>(), "[ab]{0,2}"),
        ) {
            let by_key = key(&a.0, a.1, a.2, &a.3).cmp(&key(&b.0, b.1, b.2, &b.3));
            let by_value = (&a.0, a.1, std::cmp::Reverse(a.2), &a.3).cmp(&(&b.0, b.1, std::cmp::Reverse(b.2), &b.3));
            prop_assert_eq!(by_key, by_value);
        }

        #[test]
        fn damaged_keys_never_panic(key in proptest::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(mut reader) = KeyReader::new(&key) {
                let _ = reader.text();
                let _ = reader.uid();
                let _ = reader.number();
                let _ = reader.last_step();
            }
        }
    }

    #[test]
    fn a_prefix_ends_before_the_next_key_that_does_not_have_it() {
        assert_eq!(prefix_end(&[1, 2]), Bytes::from_static(&[1, 3]));
        assert_eq!(prefix_end(&[1, 0xff, 0xff]), Bytes::from_static(&[2]));
    }
}
