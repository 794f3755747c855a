//! Stores triggers, which start or signal runs for events.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorus_node_request::definitions::trigger::followed_statuses;
use quorus_proto::log::{ApplyTrigger, ChangeTrigger, StoredPause, StoredTrigger, TriggerChanged, change_trigger::Change};
use quorus_proto::{log::StoredPoll, v1};

use super::{SYSTEM_GROUP, overlay::Overlay, owner::is_taken_over, replica::AppliedAt};
use crate::{
    codec,
    formats::Format,
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// A page of the list of triggers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TriggerPage {
    /// Names and states of the triggers.
    pub triggers: Vec<(String, StoredTrigger)>,
    /// The next page begins after this name; `None` at the end.
    pub next: Option<String>,
}

/// The triggers whose events are not posted. Every node keeps this in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TriggerBook {
    /// The triggers with `after`, by namespace, and by the workflow that they follow.
    pub followers: BTreeMap<String, BTreeMap<String, Vec<Follower>>>,
    /// The namespaces and names of the triggers with `poll`.
    pub polls: BTreeSet<(String, String)>,
}

/// A trigger that follows the runs of a workflow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follower {
    /// The name of the trigger.
    pub name: String,
    /// Its uid.
    pub uid: u64,
    /// The ends that count.
    pub statuses: Vec<v1::RunStatus>,
    /// True if a run has another event when it ends with the same status again.
    pub each_end: bool,
}

impl TriggerBook {
    /// The triggers that follow a workflow.
    pub fn following(&self, namespace: &str, workflow: &str) -> &[Follower] {
        self.followers.get(namespace).and_then(|workflows| workflows.get(workflow)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn read(reader: &(impl Reader + ?Sized)) -> Result<Self, StoreError> {
        let mut book = Self::default();
        reader.visit(&KeyWriter::new(SYSTEM_GROUP, Family::Trigger, 0).range(), |key, row| {
            let mut key = KeyReader::new(key)?;
            let (namespace, name) = (key.text()?, key.last_text()?.to_owned());
            let state: StoredTrigger = codec::decode("trigger", Bytes::copy_from_slice(row))?;
            // A trigger that can't be read has no events.
            let spec = v1::Trigger::decode(state.definition).ok().and_then(|trigger| trigger.spec).unwrap_or_default();
            if let Some(after) = &spec.after {
                let follower =
                    Follower { name: name.clone(), uid: state.uid, statuses: followed_statuses(after), each_end: after.each_end };
                for workflow in after.workflows.iter().collect::<BTreeSet<_>>() {
                    book.followers.entry(namespace.clone()).or_default().entry(workflow.clone()).or_default().push(follower.clone());
                }
            }
            book.polls.extend(spec.poll.map(|_| (namespace, name)));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(book)
    }
}

fn key(namespace: &str, name: &str) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Trigger, namespace.len() + 1 + name.len()).text(namespace).last(name.as_bytes()).finish()
}

/// Creates or changes a trigger. Applying the same definition again can only change the owner.
pub(super) fn apply(overlay: &mut Overlay<'_>, at: AppliedAt, command: ApplyTrigger) -> Result<TriggerChanged, StoreError> {
    let key = key(&command.namespace, &command.name);
    let known = read(overlay, &key)?;
    let existed = known.is_some();
    if let Some(mut state) = known.clone().filter(|state| state.digest == command.digest) {
        // Formats before 3 have no access rules, and so no owners.
        let changed = at.format >= Format::V3 && is_taken_over(state.applied_by.as_ref(), command.principal.as_ref());
        if changed {
            (state.applied_by, state.applied_at_ms) = (command.principal, at.time.0);
            overlay.put(key, state.encode_to_vec().into());
        }
        return Ok(TriggerChanged { state: Some(state), existed, changed });
    }
    let mut state = known.unwrap_or_else(|| StoredTrigger {
        uid: at.index,
        created_by: command.principal.clone(),
        created_at_ms: at.time.0,
        ..StoredTrigger::default()
    });
    state.definition = command.definition;
    state.digest = command.digest;
    state.revision = at.index;
    state.applied_by = command.principal;
    state.applied_at_ms = at.time.0;
    overlay.put(key, state.encode_to_vec().into());
    Ok(TriggerChanged { state: Some(state), existed, changed: true })
}

fn polls(poll: Option<&StoredPoll>) -> u64 {
    poll.map_or(0, |poll| poll.polls)
}

/// Pauses, resumes or deletes a trigger, or records how it gets on.
pub(super) fn change(overlay: &mut Overlay<'_>, at: AppliedAt, command: ChangeTrigger) -> Result<TriggerChanged, StoreError> {
    let key = key(&command.namespace, &command.name);
    let Some(mut state) = read(overlay, &key)? else { return Ok(TriggerChanged::default()) };
    match command.change {
        Some(Change::Delete(_)) => {
            overlay.delete(key);
            return Ok(TriggerChanged { state: None, existed: true, changed: true });
        }
        Some(Change::Pause(pause)) => {
            let since_ms = state.pause.as_ref().map_or(at.time.0, |known| known.since_ms);
            state.pause = Some(StoredPause { since_ms, principal: command.principal, reason: pause.reason });
        }
        Some(Change::Resume(_)) => state.pause = None,
        // An earlier leader may still report a poll that its successor has recorded.
        Some(Change::EndPoll(end)) if end.uid == state.uid && polls(end.poll.as_ref()) == polls(state.poll.as_ref()) + 1 => {
            (state.poll, state.failure) = (end.poll, end.failure);
        }
        Some(Change::NoteFailure(note)) if note.uid == state.uid => state.failure = note.failure,
        Some(Change::EndPoll(_) | Change::NoteFailure(_)) => {
            return Ok(TriggerChanged { state: Some(state), existed: true, changed: false });
        }
        // This can't happen: a command without a change is refused when it is decoded.
        None => {}
    }
    overlay.put(key, state.encode_to_vec().into());
    Ok(TriggerChanged { state: Some(state), existed: true, changed: true })
}

fn read(overlay: &Overlay<'_>, key: &Bytes) -> Result<Option<StoredTrigger>, StoreError> {
    Ok(overlay.get(key)?.map(|bytes| codec::decode("trigger", bytes)).transpose()?)
}

pub(super) fn get(reader: &(impl Reader + ?Sized), namespace: &str, name: &str) -> Result<Option<StoredTrigger>, StoreError> {
    Ok(reader.read(&key(namespace, name))?.map(|bytes| codec::decode("trigger", bytes)).transpose()?)
}

/// Returns at most `limit` triggers whose names come after `after`.
pub(super) fn page(reader: &(impl Reader + ?Sized), namespace: &str, after: Option<&str>, limit: usize) -> Result<TriggerPage, StoreError> {
    let (first, end) = KeyWriter::new(SYSTEM_GROUP, Family::Trigger, namespace.len() + 1).text(namespace).range();
    let from = after.map_or(first, |after| [key(namespace, after).as_ref(), &[0]].concat().into());
    let mut page = TriggerPage::default();
    reader.visit(&(from, end), |key, value| {
        if super::workflow::is_full(&page.triggers, limit, |(_, state)| state.definition.len()) {
            page.next = page.triggers.last().map(|(name, _)| name.clone());
            return Ok(ControlFlow::Break(()));
        }
        let mut key = KeyReader::new(key)?;
        key.text()?;
        page.triggers.push((key.last_text()?.to_owned(), codec::decode("trigger", Bytes::copy_from_slice(value))?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(page)
}
