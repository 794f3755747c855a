//! When the driver checks each schedule. No operation visits the schedules that only wait.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorus_engine::Timestamp;
use quorus_node_state::system::ScheduleKey;

/// The schedules that are to be checked. One that is not here is checked only after the next change.
#[derive(Default)]
pub(super) struct Agenda {
    waiting: BTreeSet<(Timestamp, ScheduleKey)>,
    /// The schedules whose time has come, by namespace.
    due: BTreeMap<String, VecDeque<ScheduleKey>>,
    /// The namespace that had the last turn.
    served: String,
    /// The schedules that are being checked. True if one may have changed since its check began.
    at_work: BTreeMap<ScheduleKey, bool>,
}

impl Agenda {
    /// Makes all of these schedules due, and forgets the others.
    pub(super) fn check_all(&mut self, keys: Vec<ScheduleKey>) {
        (self.waiting, self.due) = Default::default();
        for key in keys {
            match self.at_work.get_mut(&key) {
                Some(has_changed) => *has_changed = true,
                None => self.make_due(key),
            }
        }
    }

    /// Takes a schedule to check now. Namespaces take turns.
    pub(super) fn begin(&mut self, now: Timestamp) -> Option<ScheduleKey> {
        while self.next_time().is_some_and(|time| time <= now) {
            let (_, key) = self.waiting.pop_first()?;
            self.make_due(key);
        }
        let later = self.due.range(self.served.clone()..).map(|(namespace, _)| namespace).find(|namespace| **namespace != self.served);
        self.served = later.or_else(|| self.due.keys().next())?.clone();
        let keys = self.due.get_mut(&self.served)?;
        let key = keys.pop_front()?;
        if keys.is_empty() {
            self.due.remove(&self.served);
        }
        self.at_work.insert(key.clone(), false);
        Some(key)
    }

    /// Records the end of a check, and the time of the next one.
    pub(super) fn end(&mut self, key: ScheduleKey, next: Option<Timestamp>) {
        match self.at_work.remove(&key) {
            Some(true) => self.make_due(key),
            Some(false) => self.waiting.extend(next.map(|time| (time, key))),
            None => {}
        }
    }

    /// Forgets the checks that are under way, and repeats them at this time.
    pub(super) fn repeat_checks(&mut self, time: Timestamp) {
        self.waiting.extend(std::mem::take(&mut self.at_work).into_keys().map(|key| (time, key)));
    }

    /// When the next schedule becomes due.
    pub(super) fn next_time(&self) -> Option<Timestamp> {
        self.waiting.first().map(|(time, _)| *time)
    }

    fn make_due(&mut self, key: ScheduleKey) {
        self.due.entry(key.namespace.clone()).or_default().push_back(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> ScheduleKey {
        let (namespace, name) = text.split_once('/').unwrap();
        ScheduleKey { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    fn begun(agenda: &mut Agenda, now: i64) -> Vec<ScheduleKey> {
        std::iter::from_fn(|| agenda.begin(Timestamp(now))).collect()
    }

    #[test]
    fn namespaces_take_turns() {
        let mut agenda = Agenda::default();
        agenda.check_all(["a/1", "a/2", "a/3", "b/1", "c/1", "c/2"].map(key).into());
        assert_eq!(begun(&mut agenda, 0), ["a/1", "b/1", "c/1", "a/2", "c/2", "a/3"].map(key));
    }

    #[test]
    fn a_schedule_is_checked_at_its_time_and_again_if_it_has_changed_during_a_check() {
        let mut agenda = Agenda::default();
        agenda.check_all(["a/1", "a/2"].map(key).into());
        assert_eq!(begun(&mut agenda, 0).len(), 2);
        agenda.end(key("a/1"), Some(Timestamp(10)));
        agenda.end(key("a/2"), None);
        assert_eq!((begun(&mut agenda, 9), agenda.next_time()), (vec![], Some(Timestamp(10))));
        assert_eq!(begun(&mut agenda, 10), [key("a/1")]);

        agenda.check_all(["a/1", "a/2"].map(key).into());
        assert_eq!(begun(&mut agenda, 10), [key("a/2")], "no schedule has two checks at a time");
        agenda.end(key("a/1"), None);
        assert_eq!(begun(&mut agenda, 10), [key("a/1")]);
        agenda.repeat_checks(Timestamp(20));
        assert_eq!(begun(&mut agenda, 20).len(), 2);
    }
}
