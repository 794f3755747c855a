//! Several waits at once: a function names all that are open, and gets the ends of those that are over.
//!
//! Invariant: a signal is handed over alone. So the function can drop a `receive` that has lost a race before it takes one.

use std::collections::BTreeSet;

use super::journal::lacks_room;
use crate::{
    AttemptRef, JournalEntry, JournalKind, JournalState, OPEN_WAITS_MAX, OpenWaits, Rejection, SignalKey, Suspension, Timestamp, WaitTime,
    decide::Decider,
    run::{Instance, States},
};

/// A wait that is over.
struct Over {
    /// The time of its cause.
    since: Timestamp,
    entry: JournalEntry,
    signal: Option<SignalKey>,
}

/// Ends the waits that are over, while the attempt goes on. If a new attempt could not begin, or if something is wrong with the
/// waits, nothing happens: the worker then suspends the function.
pub(in crate::decide) fn poll(
    decider: &mut Decider<'_, '_, '_>,
    attempt: &AttemptRef,
    offset: u32,
    waits: &OpenWaits,
) -> Result<(), Rejection> {
    let (instance, state) = decider.live(attempt)?;
    let empty = JournalState::default();
    let journal = state.journal.as_deref().unwrap_or(&empty);
    let is_right = journal.length == offset && decider.objection_to_waits(journal, waits).is_none();
    let has_room = lacks_room(journal, &[JournalEntry::default()]).is_none();
    if is_right && has_room && decider.held_child(&instance).is_none() && decider.may_go_on(&instance) && decider.spent(&instance).is_none()
    {
        decider.end_waits(&instance, waits);
    }
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    /// False if the function must not begin anything now.
    pub(super) fn may_go_on(&self, instance: &Instance<'d>) -> bool {
        let is_stopping = self.draft.current(instance).is_none_or(|state| state.stop_deadline().is_some() || state.is_closing());
        let is_tidying = self.journal_of(instance).is_some_and(|journal| journal.is_tidying);
        !(is_stopping || is_tidying || self.is_dry_run() || self.draft.head().paused_by.is_some() || self.is_held_back(instance))
    }

    /// The suspension for several waits. Its own fields let timers, signals and people treat it like one wait.
    pub(super) fn summed_up(&self, journal: &JournalState, journal_length: u32, mut several: OpenWaits) -> Suspension {
        let now = self.context.now;
        for wait in &mut several.waits {
            wait.time = wait.time.map(|time| WaitTime::Until(time.at(now)));
            wait.entry.started_at = Some(now);
        }
        let time = several.waits.iter().filter_map(|wait| Some(wait.time?.at(now))).min().map(WaitTime::Until);
        let signals = BTreeSet::from_iter(several.waits.iter().flat_map(|wait| wait.signals.clone())).into_iter().collect();
        let child = || journal.children.iter().map(|child| &child.entry).find(|entry| several.children.contains(&entry.begin));
        let first = several.waits.first().map(|wait| &wait.entry).or_else(child);
        let entry = first.map(|first| JournalEntry { value: None, failure: None, ..first.clone() }).unwrap_or_default();
        Suspension { journal_length, entry, time, signals, several: Some(several), ..Suspension::default() }
    }

    pub(super) fn objection_to_waits(&self, journal: &JournalState, several: &OpenWaits) -> Option<String> {
        let known: BTreeSet<u32> = journal.children.iter().map(|child| child.entry.begin).filter(|begin| *begin > 0).collect();
        let is_empty = several.waits.is_empty() && several.children.is_empty();
        if is_empty || several.waits.iter().any(|wait| wait.time.is_none() && wait.signals.is_empty()) {
            Some("it names no time, signal or child run".to_owned())
        } else if several.waits.len().max(several.children.len()) > OPEN_WAITS_MAX {
            Some(format!("a function has at most {OPEN_WAITS_MAX} open waits"))
        } else if let Some(position) = several.children.iter().find(|position| !known.contains(position)) {
            Some(format!("entry {position} of the journal has begun no child run that is open"))
        } else {
            several.waits.iter().find_map(|wait| self.objection_to_signals(&wait.signals))
        }
    }

    /// Queues a function that is suspended with several waits, if one of them is over.
    pub(super) fn wake_if_over(&mut self, instance: &Instance<'d>) {
        let several = self.draft.current(instance).and_then(|state| state.suspension()?.several.clone());
        if several.is_some_and(|several| self.end_waits(instance, &several)) {
            self.queue_function(instance);
        }
    }

    /// Appends the ends of waits, in the order of their causes. Returns false if none is over.
    fn end_waits(&mut self, instance: &Instance<'d>, several: &OpenWaits) -> bool {
        let mut over = self.over(instance, several);
        // A signal that comes at the last moment is in time.
        over.sort_by_key(|over| (over.since, over.signal.is_none()));
        let mut has_ended = false;
        for Over { entry, signal, .. } in over {
            if has_ended && (signal.is_some() || self.is_too_large()) {
                break;
            }
            if let Some(signal) = signal {
                self.end_with_signal(instance, entry, &signal);
                return true;
            }
            self.journal(instance, entry);
            has_ended = true;
        }
        has_ended
    }

    /// The waits that are over. Of the signals, only the oldest counts. All entries end now, by which a worker knows that they came together.
    fn over(&self, instance: &Instance<'d>, several: &OpenWaits) -> Vec<Over> {
        let now = self.context.now;
        let ended = |entry: &JournalEntry| JournalEntry {
            kind: JournalKind::Wait,
            started_at: entry.started_at.or(Some(now)),
            ended_at: Some(now),
            ..entry.clone()
        };
        let times = several.waits.iter().filter_map(|wait| {
            let since = wait.time.map(|time| time.at(now)).filter(|time| *time <= now)?;
            Some(Over { since, entry: ended(&wait.entry).timed_out(&wait.signals), signal: None })
        });
        let awaited: BTreeSet<u32> = several.children.iter().copied().collect();
        let children = self.draft.current(instance).map_or(&[][..], |state| state.function_children());
        let children = children.iter().filter(|child| child.ended().is_some() && awaited.contains(&child.entry.begin));
        let children = children.map(|child| Over { since: child.entry.ended_at.unwrap_or(now), entry: ended(&child.entry), signal: None });
        let signals =
            several.waits.iter().flat_map(|wait| wait.signals.iter().filter_map(move |name| Some((self.unread(name).next()?, wait))));
        let signal = signals.min_by_key(|(key, _)| key.seq).map(|(key, wait)| Over {
            // The clock of an earlier leader may have been ahead.
            since: self.draft.signal(key).map_or(now, |signal| signal.received_at.min(now)),
            entry: ended(&wait.entry),
            signal: Some(key.clone()),
        });
        times.chain(children).chain(signal).collect()
    }
}
