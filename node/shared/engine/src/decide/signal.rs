//! Signals: stored in order until a step takes them. Each signal is taken at most once.

use std::{ops::Bound, sync::Arc};

use serde_json::{Value, json};

use super::Decider;
use crate::run::{Instance, View};
use crate::{EventKind, Failure, Payload, PlannedKind, PlannedSignal, Principal, Rejection, SIGNALS_UNREAD_MAX, SignalKey, Timestamp};

/// A signal with an id that the run has already received changes nothing.
pub(super) fn signal(
    decider: &mut Decider<'_, '_, '_>,
    name: &str,
    id: &str,
    payload: Option<&Payload>,
    principal: &Principal,
    with_start: bool,
) -> Result<(), Rejection> {
    if decider.draft.index.signal_ids.contains(&id.to_owned()) {
        return Ok(());
    }
    decider.alive()?;
    if !decider.can_keep(payload) {
        return Err(Rejection::RunTooLarge);
    }
    let known = &decider.draft.run.plan().signals;
    if !known.is_empty() && !known.contains_key(name) {
        return Err(Rejection::UnknownSignal(name.to_owned()));
    }
    if decider.draft.head().signals_unread >= SIGNALS_UNREAD_MAX {
        return Err(Rejection::TooManySignals);
    }
    let (name_of, id, payload) = (name.to_owned(), id.to_owned(), payload.cloned());
    decider.push(EventKind::SignalReceived { name: name_of, id, payload, principal: principal.clone(), with_start });
    let key = SignalKey { name: name.into(), seq: decider.draft.head().seq };
    decider.offer(&key);
    decider.settle();
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    /// Gives a new signal to the first step in plan order that waits for it and whose `match` is
    /// true.
    fn offer(&mut self, key: &SignalKey) {
        let first = (key.name.to_string(), 0, "".into());
        let waiting = self.draft.index.awaiting.from(Bound::Included(&first)).map(|(key, ())| key);
        let waiting: Vec<_> = waiting.take_while(|(name, ..)| *name == first.0).map(|(_, _, step)| step.clone()).collect();
        for step in waiting {
            let Some(instance) = Instance::of(self.draft.run.plan(), &step) else { continue };
            let PlannedKind::Signal(signal) = &instance.step.kind else {
                self.receive(&instance, key);
                if self.draft.index.unread.contains(key) {
                    continue;
                }
                return;
            };
            self.draft.begin_step();
            match self.matches(&instance, signal, key) {
                Ok(true) => return self.take(&instance, key),
                Ok(false) => {}
                Err(failure) => self.fail_step(&instance, failure),
            }
        }
    }

    /// Lets a step take the first stored signal that matches, or wait for the next one.
    pub(super) fn await_signal(&mut self, instance: &Instance<'d>, signal: &PlannedSignal, step_deadline: Option<Timestamp>) {
        self.push(EventKind::StepAwaiting { step: instance.id.clone(), step_deadline, restores: 0 });
        if !signal.buffered {
            return;
        }
        let unread: Vec<_> = self.unread(&signal.name).cloned().collect();
        for key in unread {
            match self.matches(instance, signal, &key) {
                Ok(true) => return self.take(instance, &key),
                Ok(false) => {}
                Err(failure) => return self.fail_step(instance, failure),
            }
        }
    }

    /// The signals with this name that no step has taken, oldest first.
    pub(super) fn unread(&self, name: &str) -> impl Iterator<Item = &SignalKey> {
        let first = SignalKey { name: name.into(), seq: 0 };
        self.draft.index.unread.from(Bound::Included(&first)).map(|(key, _)| key).take_while(move |key| key.name == first.name)
    }

    fn take(&mut self, instance: &Instance<'d>, key: &SignalKey) {
        let payload = self.draft.signal(key).and_then(|signal| signal.payload.clone());
        self.push(EventKind::SignalConsumed { signal: key.clone(), step: instance.id.clone() });
        self.succeed(instance, payload);
    }

    fn matches(&self, instance: &Instance<'d>, signal: &PlannedSignal, key: &SignalKey) -> Result<bool, Failure> {
        let Some(condition) = &signal.matches else { return Ok(true) };
        let Some(received) = self.draft.signal(key) else { return Ok(false) };
        // For `match`, a payload that is not JSON is null.
        let payload =
            self.draft.parse(received.payload.as_ref(), "the payload of the signal").map_or(Value::Null, |value| (*value).clone());
        let given = Some(Arc::new(json!({"id": received.id, "name": *key.name, "payload": payload})));
        condition.0.evaluate_bool(&View { given, ..self.draft.view(instance) }).map_err(|error| error.into_failure("signal.match"))
    }
}
