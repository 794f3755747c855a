//! The durable timers of a shard, ordered by due time.
//!
//! `[group]'T'[due][uid][kind u8][step]` -> the namespace of the run, or nothing if the run was started before format 6. So a leader
//! finds the timers of one namespace among millions of another without reading their runs.
//!
//! Each timer belongs to a field of a run or step that holds its due time (see [`TimerKind`]). It is written and deleted together
//! with this field, so the index always equals the state.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{RunUid, StepId, TimerKind, Timestamp};
use quorus_raft::GroupId;

use crate::{
    codec::CodecError,
    store::{
        StoreError, info,
        key::{Family, KeyReader, KeyWriter, prefix_end},
        reader::Reader,
        unless_damaged,
    },
};

/// A durable timer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timer {
    /// When the timer fires, in wall-clock time.
    pub due: Timestamp,
    /// Uid of the run.
    pub uid: RunUid,
    /// What happens when the timer fires.
    pub kind: TimerKind,
    /// Id of the step; `None` for a timer of the run itself.
    pub step: Option<StepId>,
}

/// A timer, with the namespace of its run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerEntry {
    /// The timer: its due time, kind, run and step.
    pub timer: Timer,
    /// Namespace of the run.
    pub namespace: String,
}

pub(crate) fn key(group: GroupId, timer: &Timer) -> Bytes {
    let step = timer.step.as_ref().map_or("", StepId::as_str);
    KeyWriter::new(group, Family::Timer, 25 + step.len())
        .time(timer.due)
        .uid(timer.uid)
        .byte(kind_to_byte(timer.kind))
        .last(step.as_bytes())
        .finish()
}

pub(crate) fn parse(key: &[u8]) -> Result<Timer, StoreError> {
    let mut reader = KeyReader::new(key)?;
    let due = reader.time()?;
    let uid = reader.uid()?;
    let kind = kind_from_byte(reader.byte()?)?;
    Ok(Timer { due, uid, kind, step: reader.last_step()? })
}

/// Returns at most `limit` timers following `after` that are due at `until` or earlier. Their namespaces may be empty.
fn page(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    after: Option<&Timer>,
    until: Timestamp,
    limit: usize,
) -> Result<Vec<TimerEntry>, StoreError> {
    let from = match after {
        // A key followed by a zero byte is the smallest key after it.
        Some(timer) => [key(group, timer).as_ref(), &[0]].concat().into(),
        None => KeyWriter::new(group, Family::Timer, 0).finish(),
    };
    let end = prefix_end(&KeyWriter::new(group, Family::Timer, 8).time(until).finish());
    let mut timers = Vec::new();
    if limit == 0 || from >= end {
        return Ok(timers);
    }
    reader.visit(&(from, end), |key, value| {
        timers.push(TimerEntry { timer: parse(key)?, namespace: std::str::from_utf8(value).unwrap_or_default().to_owned() });
        Ok(if timers.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(timers)
}

/// Returns the first timer that is due later than `time`, and not later than `until`.
pub(crate) fn first_after(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    time: Timestamp,
    until: Timestamp,
) -> Result<Option<Timer>, StoreError> {
    let [from, end] = [time, until].map(|time| prefix_end(&KeyWriter::new(group, Family::Timer, 8).time(time).finish()));
    let mut first = None;
    if from < end {
        reader.visit(&(from, end), |key, _| {
            first = Some(parse(key)?);
            Ok(ControlFlow::Break(()))
        })?;
    }
    Ok(first)
}

/// Like [`page`], with all namespaces. A timer is left out if its namespace has to be read from a damaged run.
pub(crate) fn entries(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    after: Option<&Timer>,
    until: Timestamp,
    limit: usize,
) -> Result<Vec<TimerEntry>, StoreError> {
    let mut timers = page(reader, group, after, until, limit)?;
    let mut entries = Vec::with_capacity(timers.len());
    loop {
        let mut left_out = None;
        for mut entry in timers {
            if entry.namespace.is_empty() {
                let Some(info) = unless_damaged(info::get(reader, group, entry.timer.uid))? else {
                    log_damage(group, &entry.timer);
                    left_out = Some(entry.timer);
                    break;
                };
                entry.namespace = info.ok_or(StoreError::Missing { what: "info", uid: entry.timer.uid })?.namespace;
            }
            entries.push(entry);
        }
        // Callers take a short page for the last one.
        let Some(left_out) = left_out else { return Ok(entries) };
        timers = page(reader, group, Some(&left_out), until, limit - entries.len())?;
    }
}

/// The id of a timer's run. `None` if the run is damaged, or was removed since the timer was read.
pub(crate) fn run_id(reader: &(impl Reader + ?Sized), group: GroupId, timer: &Timer) -> Result<Option<String>, StoreError> {
    let info = unless_damaged(info::get(reader, group, timer.uid))?;
    if info.is_none() {
        log_damage(group, timer);
    }
    Ok(info.flatten().map(|info| info.run_id))
}

fn log_damage(shard: GroupId, timer: &Timer) {
    tracing::error!(shard, uid = %timer.uid, "a timer of a damaged run waits until a good replica leads");
}

/// Returns the number that stands for a kind of timer in keys. It is on disk: never change one.
fn kind_to_byte(kind: TimerKind) -> u8 {
    match kind {
        TimerKind::RunTimeout => 1,
        TimerKind::Due => 2,
        TimerKind::StepTimeout => 3,
        TimerKind::CancelGrace => 4,
        TimerKind::CompensationTimeout => 5,
        TimerKind::SlotTimeout => 6,
        TimerKind::Late => 7,
    }
}

fn kind_from_byte(byte: u8) -> Result<TimerKind, StoreError> {
    match byte {
        1 => Ok(TimerKind::RunTimeout),
        2 => Ok(TimerKind::Due),
        3 => Ok(TimerKind::StepTimeout),
        4 => Ok(TimerKind::CancelGrace),
        5 => Ok(TimerKind::CompensationTimeout),
        6 => Ok(TimerKind::SlotTimeout),
        7 => Ok(TimerKind::Late),
        _ => Err(CodecError::UnknownValue { what: "timer kind", value: byte.into() }.into()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn timer() -> impl Strategy<Value = Timer> {
        use TimerKind::*;
        let kind = prop::sample::select(vec![RunTimeout, Due, StepTimeout, CancelGrace, CompensationTimeout, SlotTimeout, Late]);
        (any::<i64>(), any::<u128>(), kind, proptest::option::of("[a-z][a-z0-9_]{0,5}")).prop_map(|(due, uid, kind, step)| Timer {
            due: Timestamp(due),
            uid: RunUid(uid),
            kind,
            step: step.map(|id| StepId(id.into())),
        })
    }

    proptest! {
        #[test]
        fn timer_survives_its_key(timer in timer()) {
            prop_assert_eq!(parse(&key(9, &timer)).unwrap(), timer);
        }

        #[test]
        fn keys_are_in_the_order_of_timers(a in timer(), b in timer()) {
            prop_assert_eq!(key(9, &a).cmp(&key(9, &b)), a.cmp(&b));
        }
    }
}
