//! The rules of concurrency slots. Every replica applies them by itself, so they never change.
//!
//! - At most `limit` runs hold a key. Later runs wait in a queue, first come, first served.
//! - The limit of a key is that of the newest version of the workflow that has asked for the key while it is in use.
//! - A run has at most one slot or place in a queue, and a repeated request changes nothing. Only
//!   the run itself releases its slot.
//! - A claim that was released or refused is remembered for an hour. Otherwise a request that was
//!   delayed could take a slot that no run would ever release. No request is delayed for an hour.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Millis, RunUid, Timestamp};
use quorus_proto::log;

use super::{
    SlotAnswer, SlotConflict, SlotKey, SlotRun, SlotStanding, SlotStatus, SlotUse,
    codec::{claim_from_proto, claim_to_proto},
    news::SlotGranted,
    parked,
};
use crate::{
    codec::{self, CodecError},
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
    system::{SYSTEM_GROUP, overlay::Overlay},
};

/// How long a claim to a concurrency key is remembered after its end.
const REMEMBERED_FOR: Millis = Millis(60 * 60 * 1000);
/// Maximum number of ended claims to concurrency keys that one command deletes. This is more than one command ends, so
/// that they don't pile up.
const FORGOTTEN_AT_ONCE: usize = 4;
/// Maximum number of runs that an answer names as the ones to replace.
pub(super) const REPLACED_MAX: usize = 100;

const HOLDS: u8 = 0;
const WAITS: u8 = 1;

/// The stored claim of a run to a concurrency key.
#[derive(Clone)]
pub(super) struct Claim {
    pub(super) key: SlotKey,
    pub(super) run: SlotRun,
    pub(super) status: SlotStatus,
    pub(super) place: u64,
    /// How many runs may hold the concurrency key, according to the run's request.
    pub(super) limit: u32,
    /// The version of the workflow that the limit is from. 0 before format 4.
    pub(super) version: u64,
    /// What to do with the run if no concurrency slot is free.
    pub(super) on_conflict: SlotConflict,
    /// When the run was started, if it had not begun when it asked.
    pub(super) begins: Option<Timestamp>,
    /// True if the run is a change.
    pub(super) change: bool,
}

/// Carries out [`super::FlowCommand::AcquireSlot`]. `wanted` is the claim that the run makes.
pub(super) fn acquire(
    overlay: &mut Overlay<'_>,
    time: Timestamp,
    wanted: Claim,
    granted: &mut Vec<SlotGranted>,
) -> Result<SlotAnswer, StoreError> {
    forget(overlay, time)?;
    let (uid, on_conflict) = (wanted.run.uid, wanted.on_conflict);
    if let Some(mut known) = claim(overlay, uid)? {
        if wanted.run.claim < known.run.claim {
            return Ok(only(SlotStatus::Released));
        }
        if known.status.is_live() && known.key == wanted.key {
            // The latest request counts: a repaired run waits for a concurrency slot, even if its first request would
            // have been refused.
            (known.run.claim, known.limit, known.on_conflict) = (wanted.run.claim, wanted.limit, wanted.on_conflict);
            (known.version, known.change) = (wanted.version, wanted.change);
            put_claim(overlay, &known);
            if known.status == SlotStatus::Parked {
                parked::holds_back(overlay, time, &known, granted)?;
            } else {
                set_limit(overlay, &wanted, time, granted)?;
            }
            // Read the claim again: the run may have got its concurrency slot by the changes above.
            let known = claim(overlay, uid)?.unwrap_or(known);
            return answer(overlay, &known, on_conflict);
        }
        if wanted.run.claim == known.run.claim {
            return Ok(only(known.status));
        }
        if known.status.is_live() {
            leave(overlay, &known, time, granted)?;
        } else {
            overlay.delete(ended_key(known.run.since, uid));
        }
    }
    if wanted.begins.is_some() && parked::holds_back(overlay, time, &wanted, granted)? {
        parked::park(overlay, time, wanted);
        return Ok(only(SlotStatus::Parked));
    }
    let claim = enter(overlay, time, wanted, granted)?;
    answer(overlay, &claim, on_conflict)
}

/// Gives a concurrency slot to a run that has no place yet, puts it into the queue, or refuses it.
pub(super) fn enter(
    overlay: &mut Overlay<'_>,
    time: Timestamp,
    wanted: Claim,
    granted: &mut Vec<SlotGranted>,
) -> Result<Claim, StoreError> {
    if wanted.version > 0 {
        // A higher limit first serves the runs that wait, so that this run is not refused while there is room.
        set_limit(overlay, &wanted, time, granted)?;
    }
    let mut record = key_record(overlay, &wanted.key)?.unwrap_or_default();
    take_limit(&mut record, &wanted);
    let room = record.held < u64::from(record.limit) && record.waiting == 0;
    let status = match wanted.on_conflict {
        _ if room => SlotStatus::Held,
        SlotConflict::Reject => SlotStatus::Refused,
        SlotConflict::Queue | SlotConflict::Replace => SlotStatus::Waiting,
    };
    let claim = Claim { run: SlotRun { since: time, ..wanted.run }, status, place: record.next_place, ..wanted };
    let (key, uid) = (&claim.key, claim.run.uid);
    match status {
        SlotStatus::Held => {
            record.held += 1;
            record.next_place += 1;
            overlay.put(place_key(key, HOLDS, claim.place), uid_bytes(uid));
        }
        SlotStatus::Waiting => {
            record.waiting += 1;
            record.next_place += 1;
            overlay.put(place_key(key, WAITS, claim.place), uid_bytes(uid));
        }
        SlotStatus::Refused | SlotStatus::Released | SlotStatus::Parked => overlay.put(ended_key(time, uid), Bytes::new()),
    }
    put_key_record(overlay, key, &record);
    put_claim(overlay, &claim);
    // The request may have raised the limit, so that waiting runs get a concurrency slot, too.
    fill(overlay, key, time, granted)?;
    Ok(self::claim(overlay, uid)?.unwrap_or(claim))
}

pub(super) fn release(
    overlay: &mut Overlay<'_>,
    time: Timestamp,
    uid: RunUid,
    number: u64,
    granted: &mut Vec<SlotGranted>,
) -> Result<SlotAnswer, StoreError> {
    forget(overlay, time)?;
    let known = claim(overlay, uid)?;
    let key = match &known {
        Some(known) if known.run.claim > number => return Ok(only(known.status)),
        Some(known) if known.status.is_live() => {
            leave(overlay, known, time, granted)?;
            known.key.clone()
        }
        Some(known) => {
            overlay.delete(ended_key(known.run.since, uid));
            known.key.clone()
        }
        None => SlotKey::default(),
    };
    let run = known.map(|known| known.run).unwrap_or(SlotRun { uid, run_id: String::new(), shard: 0, claim: number, since: time });
    let run = SlotRun { claim: number, since: time, ..run };
    let (status, on_conflict) = (SlotStatus::Released, SlotConflict::Queue);
    put_claim(overlay, &Claim { key, run, status, place: 0, limit: 0, version: 0, on_conflict, begins: None, change: false });
    overlay.put(ended_key(time, uid), Bytes::new());
    Ok(only(SlotStatus::Released))
}

fn only(status: SlotStatus) -> SlotAnswer {
    SlotAnswer { status, replaces: Vec::new() }
}

fn answer(overlay: &Overlay<'_>, claim: &Claim, on_conflict: SlotConflict) -> Result<SlotAnswer, StoreError> {
    let mut answer = only(claim.status);
    if on_conflict == SlotConflict::Replace && claim.status == SlotStatus::Waiting {
        answer.replaces = replaced_by(overlay, claim, REPLACED_MAX)?;
    }
    Ok(answer)
}

/// The runs that a waiting run replaces, oldest first; at most `most`. These are all runs that came before it, except
/// for the last `limit - 1`, which can hold the key at the same time.
fn replaced_by(reader: &(impl Reader + ?Sized), new: &Claim, most: usize) -> Result<Vec<SlotRun>, StoreError> {
    let limit = key_record(reader, &new.key)?.unwrap_or_default().limit.max(1);
    let mut before = Vec::new();
    for kind in [HOLDS, WAITS] {
        visit_line(reader, &new.key, kind, |place, uid| {
            if kind == WAITS && place >= new.place {
                return ControlFlow::Break(());
            }
            before.push(uid);
            ControlFlow::Continue(())
        })?;
    }
    let stay = usize::try_from(limit - 1).unwrap_or(usize::MAX);
    before.truncate(before.len().saturating_sub(stay).min(most));
    let mut replaced = Vec::with_capacity(before.len());
    for uid in before {
        replaced.extend(claim(reader, uid)?.map(|claim| claim.run));
    }
    Ok(replaced)
}

/// Sets how many runs may hold a concurrency key that is in use, and gives free slots to the next runs.
fn set_limit(overlay: &mut Overlay<'_>, wanted: &Claim, time: Timestamp, granted: &mut Vec<SlotGranted>) -> Result<(), StoreError> {
    let Some(mut record) = key_record(overlay, &wanted.key)? else { return Ok(()) };
    if take_limit(&mut record, wanted) {
        put_key_record(overlay, &wanted.key, &record);
        fill(overlay, &wanted.key, time, granted)?;
    }
    Ok(())
}

/// Writes the limit of a request into the record of its key, unless a newer version of the workflow has set the limit.
/// Returns true if the record has changed.
fn take_limit(record: &mut log::StoredSlotKey, wanted: &Claim) -> bool {
    let asked = (wanted.limit.max(1), wanted.version);
    let changes = wanted.version >= record.version && asked != (record.limit, record.version);
    if changes {
        (record.limit, record.version) = asked;
    }
    changes
}

/// Takes the concurrency slot or the place in the queue from a run, and gives free slots to the next runs.
pub(super) fn leave(overlay: &mut Overlay<'_>, known: &Claim, time: Timestamp, granted: &mut Vec<SlotGranted>) -> Result<(), StoreError> {
    if known.status == SlotStatus::Parked {
        parked::leave(overlay, known);
        return Ok(());
    }
    let mut record = key_record(overlay, &known.key)?.unwrap_or_default();
    if known.status == SlotStatus::Held {
        record.held = record.held.saturating_sub(1);
        overlay.delete(place_key(&known.key, HOLDS, known.place));
    } else {
        record.waiting = record.waiting.saturating_sub(1);
        overlay.delete(place_key(&known.key, WAITS, known.place));
    }
    put_key_record(overlay, &known.key, &record);
    fill(overlay, &known.key, time, granted)
}

/// Gives free concurrency slots to the runs that have waited longest.
fn fill(overlay: &mut Overlay<'_>, key: &SlotKey, time: Timestamp, granted: &mut Vec<SlotGranted>) -> Result<(), StoreError> {
    let Some(mut record) = key_record(overlay, key)? else { return Ok(()) };
    while record.held < u64::from(record.limit) && record.waiting > 0 {
        let mut first = None;
        visit_line(overlay, key, WAITS, |place, uid| {
            first = Some((place, uid));
            ControlFlow::Break(())
        })?;
        let Some((place, uid)) = first else { break };
        overlay.delete(place_key(key, WAITS, place));
        record.waiting -= 1;
        let Some(mut claim) = claim(overlay, uid)? else { continue };
        record.held += 1;
        claim.status = SlotStatus::Held;
        claim.place = record.next_place;
        claim.run.since = time;
        record.next_place += 1;
        overlay.put(place_key(key, HOLDS, claim.place), uid_bytes(uid));
        put_claim(overlay, &claim);
        granted.push(SlotGranted { key: key.clone(), run: claim.run });
    }
    put_key_record(overlay, key, &record);
    Ok(())
}

/// Deletes some claims to concurrency keys that ended long ago.
fn forget(overlay: &mut Overlay<'_>, now: Timestamp) -> Result<(), StoreError> {
    let until = Timestamp(now.0.saturating_sub(i64::try_from(REMEMBERED_FOR.0).unwrap_or(i64::MAX)));
    let all = KeyWriter::new(SYSTEM_GROUP, Family::SlotEnded, 0).range();
    let young = KeyWriter::new(SYSTEM_GROUP, Family::SlotEnded, 8).time(until).finish();
    if overlay.is_known_empty(&(all.0.clone(), young.clone())) {
        return Ok(());
    }
    let mut old = Vec::new();
    // The scan goes on to the first young claim, so that the next commands know that there is none before it.
    overlay.visit(&all, |key, _| {
        if key >= young.as_ref() {
            return Ok(ControlFlow::Break(()));
        }
        let mut reader = KeyReader::new(key)?;
        reader.time()?;
        old.push((Bytes::copy_from_slice(key), reader.uid()?));
        Ok(if old.len() < FORGOTTEN_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    for (key, uid) in old {
        overlay.delete(key);
        overlay.delete(claim_key(uid));
    }
    Ok(())
}

/// Removes the key from the claim of a run, if the claim has ended. A key can have values of the run's input, which must not
/// outlast the run. Since format 6.
pub(super) fn clear_key_if_ended(overlay: &mut Overlay<'_>, uid: RunUid) -> Result<(), StoreError> {
    let Some(ended) = claim(overlay, uid)?.filter(|claim| !claim.status.is_live()) else { return Ok(()) };
    // The failure of a refused run names the limit of the key.
    let limit = key_record(overlay, &ended.key)?.map_or(ended.limit, |record| record.limit);
    put_claim(overlay, &Claim { key: SlotKey::default(), limit, ..ended });
    Ok(())
}

/// Removes the keys from all ended claims. For the activation of format 6.
pub(in crate::system) fn clear_ended_keys(overlay: &mut Overlay<'_>) -> Result<(), StoreError> {
    let mut uids = Vec::new();
    overlay.visit(&KeyWriter::new(SYSTEM_GROUP, Family::SlotEnded, 0).range(), |key, _| {
        let mut reader = KeyReader::new(key)?;
        reader.time()?;
        uids.push(reader.uid()?);
        Ok(ControlFlow::Continue(()))
    })?;
    uids.into_iter().try_for_each(|uid| clear_key_if_ended(overlay, uid))
}

// --- Reading.

/// The status of the claim that a run made with this number.
pub(in crate::system) fn status(reader: &(impl Reader + ?Sized), uid: RunUid, number: u64) -> Result<Option<SlotStatus>, StoreError> {
    Ok(claim(reader, uid)?.filter(|claim| claim.run.claim == number).map(|claim| claim.status))
}

/// All runs that a waiting run replaces, oldest first. `None` if the run does not wait with a claim of this number.
pub(in crate::system) fn replaced(reader: &(impl Reader + ?Sized), uid: RunUid, number: u64) -> Result<Option<Vec<SlotRun>>, StoreError> {
    let waiting = claim(reader, uid)?.filter(|claim| claim.run.claim == number && claim.status == SlotStatus::Waiting);
    waiting.map(|claim| replaced_by(reader, &claim, usize::MAX)).transpose()
}

/// Reads the claim of a run to a concurrency key, and how many runs are before it in the queue.
pub(in crate::system) fn standing(reader: &(impl Reader + ?Sized), uid: RunUid) -> Result<Option<SlotStanding>, StoreError> {
    let Some(claim) = claim(reader, uid)? else { return Ok(None) };
    let mut ahead = 0;
    if claim.status == SlotStatus::Waiting {
        visit_line(reader, &claim.key, WAITS, |place, _| {
            if place >= claim.place {
                return ControlFlow::Break(());
            }
            ahead += 1;
            ControlFlow::Continue(())
        })?;
    }
    let limit = key_record(reader, &claim.key)?.map_or(claim.limit, |record| record.limit);
    Ok(Some(SlotStanding { key: claim.key, run: claim.run, status: claim.status, ahead, limit }))
}

/// The runs that hold a concurrency key, or those that wait for it, in their order; at most `limit`.
pub(in crate::system) fn line(
    reader: &(impl Reader + ?Sized),
    key: &SlotKey,
    waiting: bool,
    limit: usize,
) -> Result<Vec<SlotRun>, StoreError> {
    let mut uids = Vec::new();
    if limit > 0 {
        visit_line(reader, key, if waiting { WAITS } else { HOLDS }, |_, uid| {
            uids.push(uid);
            if uids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    let mut runs = Vec::with_capacity(uids.len());
    for uid in uids {
        runs.extend(claim(reader, uid)?.map(|claim| claim.run));
    }
    Ok(runs)
}

/// The runs that wait for a concurrency slot of any key of a workflow.
pub(super) fn waiters(reader: &(impl Reader + ?Sized), namespace: &str, workflow: &str) -> Result<Vec<RunUid>, StoreError> {
    let mut keys = Vec::new();
    let range = KeyWriter::new(SYSTEM_GROUP, Family::SlotKey, 64).text(namespace).text(workflow).range();
    reader.visit(&range, |key, _| {
        let mut reader = KeyReader::new(key)?;
        keys.push(SlotKey { namespace: reader.text()?, workflow: reader.text()?, key: reader.last_text()?.to_owned() });
        Ok(ControlFlow::Continue(()))
    })?;
    let mut waiters = Vec::new();
    for key in keys {
        visit_line(reader, &key, WAITS, |_, uid| {
            waiters.push(uid);
            ControlFlow::Continue(())
        })?;
    }
    Ok(waiters)
}

/// Concurrency keys of a namespace that are in use, after `after`; at most `limit`.
pub(in crate::system) fn keys(
    reader: &(impl Reader + ?Sized),
    namespace: &str,
    workflow: &str,
    after: Option<&SlotKey>,
    limit: usize,
) -> Result<Vec<SlotUse>, StoreError> {
    let prefix = KeyWriter::new(SYSTEM_GROUP, Family::SlotKey, 64).text(namespace);
    let (first, end) = if workflow.is_empty() { prefix } else { prefix.text(workflow) }.range();
    let from = after.map_or(first, |after| [slot_key(after).as_ref(), &[0]].concat().into());
    let mut uses = Vec::new();
    if limit == 0 {
        return Ok(uses);
    }
    reader.visit(&(from, end), |key, value| {
        let mut reader = KeyReader::new(key)?;
        let key = SlotKey { namespace: reader.text()?, workflow: reader.text()?, key: reader.last_text()?.to_owned() };
        if key.key == quorus_engine::UNBOUNDED_KEY {
            // Leave out the key of runs without a concurrency limit: no run ever waits for it.
            return Ok(ControlFlow::Continue(()));
        }
        let record: log::StoredSlotKey = codec::decode("concurrency key", Bytes::copy_from_slice(value))?;
        uses.push(SlotUse { key, limit: record.limit, held: record.held, waiting: record.waiting });
        Ok(if uses.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(uses)
}

fn visit_line(
    reader: &(impl Reader + ?Sized),
    key: &SlotKey,
    kind: u8,
    mut visitor: impl FnMut(u64, RunUid) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let range = place_prefix(key).byte(kind).range();
    let parts = range.0.len();
    reader.visit(&range, |key, value| {
        let place = key.get(parts..).and_then(|rest| rest.try_into().ok()).map(u64::from_be_bytes);
        let uid = RunUid::from_bytes(value);
        match place.zip(uid) {
            Some((place, uid)) => Ok(visitor(place, uid)),
            None => Err(CodecError::Length { what: "slot place", expected: 16, actual: value.len() }.into()),
        }
    })
}

pub(super) fn claim(reader: &(impl Reader + ?Sized), uid: RunUid) -> Result<Option<Claim>, StoreError> {
    let bytes = reader.read(&claim_key(uid))?;
    Ok(bytes.map(|bytes| claim_from_proto(uid, codec::decode("slot claim", bytes)?)).transpose()?)
}

pub(super) fn put_claim(overlay: &mut Overlay<'_>, claim: &Claim) {
    overlay.put(claim_key(claim.run.uid), claim_to_proto(claim).encode_to_vec().into());
}

fn key_record(reader: &(impl Reader + ?Sized), key: &SlotKey) -> Result<Option<log::StoredSlotKey>, StoreError> {
    Ok(reader.read(&slot_key(key))?.map(|bytes| codec::decode("concurrency key", bytes)).transpose()?)
}

/// Writes the record of a key. The record of a key without holders and waiting runs is deleted.
fn put_key_record(overlay: &mut Overlay<'_>, key: &SlotKey, record: &log::StoredSlotKey) {
    if record.held == 0 && record.waiting == 0 {
        overlay.delete(slot_key(key));
    } else {
        overlay.put(slot_key(key), record.encode_to_vec().into());
    }
}

fn slot_key(key: &SlotKey) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::SlotKey, 64).text(&key.namespace).text(&key.workflow).last(key.key.as_bytes()).finish()
}

fn place_prefix(key: &SlotKey) -> KeyWriter {
    KeyWriter::new(SYSTEM_GROUP, Family::SlotPlace, 64).text(&key.namespace).text(&key.workflow).text(&key.key)
}

fn place_key(key: &SlotKey, kind: u8, place: u64) -> Bytes {
    place_prefix(key).byte(kind).number(place).finish()
}

fn claim_key(uid: RunUid) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::SlotClaim, 16).uid(uid).finish()
}

fn ended_key(time: Timestamp, uid: RunUid) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::SlotEnded, 24).time(time).uid(uid).finish()
}

fn uid_bytes(uid: RunUid) -> Bytes {
    Bytes::copy_from_slice(&uid.to_bytes())
}
