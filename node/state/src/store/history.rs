//! The history of a run: all its events.
//!
//! `[group]'H'[uid][sequence u64]` -> `log.HistoryChunk`: the events of one decision, in the
//! encoding of the record. The key has the sequence of the last event. Written once, lives as long
//! as the run is kept. Sequences start at 1 and have no gaps.
//!
//! There is one key for each decision, not for each event, since a decision has about three events
//! and the cost of a write depends on the number of keys. The key has the last sequence, not the
//! first, so that a read which starts in the middle of a chunk finds the chunk by scanning forward.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Event, EventKind, RunUid, StepId};
use quorus_proto::log;
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyReader, KeyWriter},
    payload,
    reader::Reader,
};
use crate::codec::{self, ValueAt};

/// The limit for the events and the value of a chunk that has a value. Each read of the value reads all of them. And for a larger
/// value, a row of its own costs less than one more copy. This is part of the format, because all replicas must store the same.
const WITH_VALUE_BYTES_MAX: usize = 8 << 10;

pub fn key(group: GroupId, uid: RunUid, last_sequence: u64) -> Bytes {
    KeyWriter::new(group, Family::History, 24).uid(uid).number(last_sequence).finish()
}

/// Returns the place of a decision's value if it is stored in the decision's chunk, which saves a row.
pub(crate) fn value_at(decision: &log::RunBatch) -> Option<ValueAt> {
    let [value] = &decision.values[..] else { return None };
    let bytes = value.len() + decision.events.iter().map(Bytes::len).sum::<usize>();
    let last_sequence = decision.expected_seq + decision.events.len() as u64;
    (!value.is_empty() && bytes <= WITH_VALUE_BYTES_MAX).then_some(ValueAt::Chunk(last_sequence))
}

pub(crate) fn encode(mut decision: log::RunBatch, values_before: u32) -> Bytes {
    let value = value_at(&decision).and_then(|_| decision.values.pop()).unwrap_or_default();
    log::HistoryChunk { events: decision.events, values_before, value }.encode_to_vec().into()
}

/// Returns the value in the chunk that ends with this sequence.
pub(super) fn value(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid, sequence: u64) -> Result<Option<Bytes>, StoreError> {
    let Some(row) = reader.read(&key(group, uid, sequence))? else { return Ok(None) };
    Ok(Some(codec::decode::<log::HistoryChunk>("history", row)?.value).filter(|value| !value.is_empty()))
}

/// Returns the range of all keys of a run's history.
pub(crate) fn range(group: GroupId, uid: RunUid) -> (Bytes, Bytes) {
    KeyWriter::new(group, Family::History, 16).uid(uid).range()
}

/// Returns at most `limit` events, beginning with sequence `from`.
pub(crate) fn page(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    uid: RunUid,
    from: u64,
    limit: usize,
) -> Result<Vec<(u64, Event)>, StoreError> {
    page_within(reader, group, uid, from, limit, usize::MAX)
}

/// Like [`page`], but with at most `bytes_max` bytes of events, since payloads can be large.
/// Returns at least one event if there is one.
pub fn page_within(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    uid: RunUid,
    from: u64,
    limit: usize,
    bytes_max: usize,
) -> Result<Vec<(u64, Event)>, StoreError> {
    let (_, end) = range(group, uid);
    let mut events = Vec::new();
    let mut room = bytes_max;
    // Events that follow each other often have the same value.
    let mut last_value = (0, Bytes::new());
    if limit == 0 {
        return Ok(events);
    }
    reader.visit(&(key(group, uid, from), end), |key, value| {
        let (first, chunk) = chunk(key, value)?;
        for (sequence, bytes) in (first..).zip(chunk.events).filter(|(sequence, _)| *sequence >= from) {
            if events.len() == limit {
                return Ok(ControlFlow::Break(()));
            }
            let mut size = bytes.len();
            let event = codec::decode_event_with(bytes, |number| {
                let number = chunk.values_before.saturating_add(number);
                if chunk.value.is_empty() && last_value.0 != number {
                    last_value = (number, payload::value(reader, group, uid, ValueAt::Row(number))?);
                }
                let data = if chunk.value.is_empty() { &last_value.1 } else { &chunk.value };
                size += data.len();
                Ok::<_, StoreError>(data.clone())
            })?;
            if size > room && !events.is_empty() {
                return Ok(ControlFlow::Break(()));
            }
            room = room.saturating_sub(size);
            events.push((sequence, event));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(events)
}

/// Returns entries of a step's journal, newest first, beginning with the event `from`. There are at most `limit`, with at
/// most `bytes_max` bytes, but at least one. There are none if that event is no entry of this journal.
pub(crate) fn journal(
    reader: &(impl Reader + ?Sized),
    (group, uid, of): (GroupId, RunUid, &StepId),
    from: u64,
    limit: usize,
    bytes_max: usize,
) -> Result<Vec<(u64, Event)>, StoreError> {
    let (_, end) = range(group, uid);
    let (mut entries, mut next, mut room) = (Vec::new(), from, bytes_max);
    // The entries of one append are in one chunk, which is read once.
    let mut read = (u64::MAX, Vec::new());
    while next > 0 && entries.len() < limit {
        if next < read.0 {
            reader.visit(&(key(group, uid, next), end.clone()), |key, value| {
                read = chunk(key, value).map(|(first, chunk)| (first, chunk.events))?;
                Ok(ControlFlow::Break(()))
            })?;
        }
        let bytes = next.checked_sub(read.0).and_then(|position| read.1.get(usize::try_from(position).ok()?));
        let Some(bytes) = bytes.filter(|bytes| bytes.len() <= room || entries.is_empty()) else { break };
        room = room.saturating_sub(bytes.len());
        // An event with a value is no entry of a journal, so its data is not needed.
        let event = codec::decode_event_with(bytes.clone(), |_| Ok::<_, StoreError>(Bytes::new()))?;
        let previous = match &event.kind {
            EventKind::StepJournaled { step, previous, .. } if step == of => *previous,
            _ => break,
        };
        entries.push((std::mem::replace(&mut next, previous), event));
    }
    Ok(entries)
}

/// Visits the events of a run in order, with placeholders for their values. Returns the bytes of the chunks that were read to the end.
pub(super) fn visit_without_values(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    uid: RunUid,
    mut placeholder: impl FnMut(ValueAt) -> Bytes,
    mut visitor: impl FnMut(Event) -> ControlFlow<()>,
) -> Result<u64, StoreError> {
    let mut size = 0;
    reader.visit(&range(group, uid), |key, value| {
        let (first, chunk) = chunk(key, value)?;
        let in_chunk = (!chunk.value.is_empty()).then(|| ValueAt::Chunk(first + chunk.events.len() as u64 - 1));
        let at = |number: u32| in_chunk.unwrap_or(ValueAt::Row(chunk.values_before.saturating_add(number)));
        for bytes in &chunk.events {
            if visitor(codec::decode_event_with(bytes.clone(), |number| Ok::<_, StoreError>(placeholder(at(number))))?).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        size += chunk.events.iter().chain([&chunk.value]).map(|part| part.len() as u64).sum::<u64>();
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(size)
}

/// The sequence of the first event of a stored chunk, and the chunk.
fn chunk(key: &[u8], value: &[u8]) -> Result<(u64, log::HistoryChunk), StoreError> {
    let mut key = KeyReader::new(key)?;
    key.uid()?;
    let last = key.number()?;
    key.end()?;
    let chunk: log::HistoryChunk = codec::decode("history", Bytes::copy_from_slice(value))?;
    Ok((last.saturating_sub(chunk.events.len() as u64) + 1, chunk))
}

#[cfg(test)]
mod tests {
    use quorus_engine::{EventKind, Timestamp};

    use super::*;
    use crate::store::testing::disk_with;

    fn encode(events: Vec<Bytes>, values_before: u32) -> Bytes {
        super::encode(log::RunBatch { events, ..Default::default() }, values_before)
    }

    fn event(sequence: u64) -> Event {
        let kind = EventKind::StepCheckpointed { step: "a".into(), attempt: 1, checkpoint: Default::default() };
        Event { time: Timestamp(sequence as i64), kind }
    }

    #[test]
    fn any_page_of_the_history_can_be_read() {
        let chunk = |sequences: std::ops::RangeInclusive<u64>| {
            (key(1, RunUid(7), *sequences.end()), encode(sequences.map(|sequence| codec::encode_event(&event(sequence))).collect(), 0))
        };
        let disk =
            disk_with([chunk(1..=3), chunk(4..=4), chunk(5..=9), (key(1, RunUid(8), 1), encode(vec![codec::encode_event(&event(1))], 0))]);
        for from in 0..12 {
            for limit in 0..12 {
                let expected: Vec<_> = (from.max(1)..=9).take(limit).map(|sequence| (sequence, event(sequence))).collect();
                assert_eq!(page(&*disk, 1, RunUid(7), from, limit).unwrap(), expected, "from {from}, limit {limit}");
            }
        }
    }

    #[test]
    fn a_page_is_bounded_in_bytes_but_never_empty() {
        let events: Vec<Bytes> = (1..=9).map(|sequence| codec::encode_event(&event(sequence))).collect();
        let one = events[0].len();
        let disk =
            disk_with([(key(1, RunUid(7), 4), encode(events[..4].to_vec(), 0)), (key(1, RunUid(7), 9), encode(events[4..].to_vec(), 0))]);
        let sequences = |from, bytes_max| -> Vec<u64> {
            let page = page_within(&*disk, 1, RunUid(7), from, 100, bytes_max).unwrap();
            page.into_iter().map(|(sequence, _)| sequence).collect()
        };
        assert_eq!(sequences(1, 0), [1]);
        assert_eq!(sequences(3, 3 * one), [3, 4, 5]);
        assert_eq!(sequences(1, usize::MAX).len(), 9);
    }

    #[test]
    fn a_chunk_keeps_its_bytes() {
        let events = vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")];
        codec::golden::check("history_chunk_v1", &encode(events.clone(), 0));
        codec::golden::check("history_chunk_v5", &encode(events.clone(), 3));
        let decision = log::RunBatch { events, values: vec![Bytes::from_static(b"value")], ..Default::default() };
        codec::golden::check("history_chunk_with_value_v5", &super::encode(decision, 0));
    }
}
