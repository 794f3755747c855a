//! When the driver checks each schedule. No operation visits the schedules that only wait.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorus_engine::Timestamp;
use quorus_node_state::system::ScheduleKey;

/// All schedules, and when each is to be checked.
#[derive(Default)]
pub(super) struct Agenda {
    places: BTreeMap<ScheduleKey, Place>,
    waiting: BTreeSet<(Timestamp, ScheduleKey)>,
    /// The schedules whose time has come, by namespace.
    due: BTreeMap<String, VecDeque<ScheduleKey>>,
    /// The namespace that had the last turn.
    served: String,
    /// The schedules that are being checked. True if one may have changed since its check began.
    at_work: BTreeMap<ScheduleKey, bool>,
}

/// The result of a check.
#[derive(Clone, Copy)]
pub(super) enum Checked {
    /// Check the schedule at this time. `None`: only after its next change.
    Until(Option<Timestamp>),
    Deleted,
}

#[derive(Clone, Copy)]
enum Place {
    /// It is checked at this time, or else only after its next change.
    Waiting(Option<Timestamp>),
    /// It is due, or it is being checked.
    Active,
}

impl Agenda {
    /// The number of schedules.
    pub(super) fn count(&self) -> usize {
        self.places.len()
    }

    /// Makes a new or changed schedule due.
    pub(super) fn check(&mut self, key: ScheduleKey) {
        let place = self.places.insert(key.clone(), Place::Active);
        match (self.at_work.get_mut(&key), place) {
            (Some(has_changed), _) => *has_changed = true,
            (None, Some(Place::Active)) => {}
            (None, Some(Place::Waiting(Some(time)))) => {
                self.waiting.remove(&(time, key.clone()));
                self.make_due(key);
            }
            (None, Some(Place::Waiting(None)) | None) => self.make_due(key),
        }
    }

    /// Makes all of these schedules due, and forgets the others.
    pub(super) fn check_all(&mut self, keys: Vec<ScheduleKey>) {
        (self.places, self.waiting, self.due) = Default::default();
        keys.into_iter().for_each(|key| self.check(key));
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

    /// Records the end of a check, and its result.
    pub(super) fn end(&mut self, key: ScheduleKey, checked: Checked) {
        match (self.at_work.remove(&key), checked) {
            (Some(true), _) => self.make_due(key),
            (Some(false), Checked::Until(next)) => self.wait(key, next),
            (Some(false), Checked::Deleted) => drop(self.places.remove(&key)),
            (None, _) => {}
        }
    }

    /// Forgets the checks that are under way, and repeats them at this time.
    pub(super) fn repeat_checks(&mut self, time: Timestamp) {
        std::mem::take(&mut self.at_work).into_keys().for_each(|key| self.wait(key, Some(time)));
    }

    /// When the next schedule becomes due.
    pub(super) fn next_time(&self) -> Option<Timestamp> {
        self.waiting.first().map(|(time, _)| *time)
    }

    fn wait(&mut self, key: ScheduleKey, next: Option<Timestamp>) {
        self.waiting.extend(next.map(|time| (time, key.clone())));
        self.places.insert(key, Place::Waiting(next));
    }

    fn make_due(&mut self, key: ScheduleKey) {
        self.places.insert(key.clone(), Place::Active);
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
    fn a_change_makes_only_its_own_schedule_due() {
        let mut agenda = Agenda::default();
        agenda.check_all(["a/1", "a/2"].map(key).into());
        begun(&mut agenda, 0).into_iter().for_each(|key| agenda.end(key, Checked::Until(Some(Timestamp(10)))));
        ["a/2", "a/3", "a/2"].into_iter().for_each(|name| agenda.check(key(name)));
        assert_eq!((begun(&mut agenda, 1), agenda.count()), (["a/2", "a/3"].map(key).into(), 3));
        agenda.end(key("a/2"), Checked::Deleted);
        assert_eq!((begun(&mut agenda, 10), agenda.count()), (vec![key("a/1")], 2));
    }

    #[test]
    fn a_schedule_is_checked_at_its_time_and_again_if_it_has_changed_during_a_check() {
        let mut agenda = Agenda::default();
        agenda.check_all(["a/1", "a/2"].map(key).into());
        assert_eq!(begun(&mut agenda, 0).len(), 2);
        agenda.end(key("a/1"), Checked::Until(Some(Timestamp(10))));
        agenda.end(key("a/2"), Checked::Until(None));
        assert_eq!((begun(&mut agenda, 9), agenda.next_time()), (vec![], Some(Timestamp(10))));
        assert_eq!(begun(&mut agenda, 10), [key("a/1")]);

        agenda.check_all(["a/1", "a/2"].map(key).into());
        assert_eq!(begun(&mut agenda, 10), [key("a/2")], "no schedule has two checks at a time");
        agenda.end(key("a/1"), Checked::Until(None));
        assert_eq!(begun(&mut agenda, 10), [key("a/1")]);
        agenda.repeat_checks(Timestamp(20));
        assert_eq!(begun(&mut agenda, 20).len(), 2);
    }
}
