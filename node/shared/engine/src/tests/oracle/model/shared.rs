//! State that all scopes of a run share.

use std::collections::{BTreeMap, BTreeSet};

use super::super::node::{Activity, Live, Verdict};

#[derive(Debug, Default, Hash)]
pub(super) struct Shared {
    pub(super) live: BTreeMap<String, Live>,
    clock: u64,
    /// Failures and preemptions of compensations, by instance.
    pub(super) undo: BTreeMap<String, Count>,
    /// Steps that passed a point of no return, and whether that binds the run.
    pub(super) no_return: BTreeMap<String, bool>,
    /// Signals that no step has taken, by name and in order of arrival.
    pub(super) unread: BTreeMap<&'static str, Vec<u8>>,
    /// Steps whose next try waits until the run does not need attention any more.
    pub(super) held: BTreeSet<String>,
    pub(super) verdict: Option<Verdict>,
}

#[derive(Debug, Default, Hash)]
pub(super) struct Count {
    pub(super) failures: u32,
    pub(super) preemptions: u32,
}

impl Shared {
    pub(super) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    pub(super) fn begin(&mut self, instance: &str, doing: Activity) {
        self.live.insert(instance.to_owned(), Live { doing, stopping: false });
    }

    /// True while the run needs attention. Then no ordinary work starts, but executing attempts and
    /// compensations continue.
    pub(super) fn waits_for_people(&self) -> bool {
        self.verdict == Some(Verdict::NeedsAttention)
    }

    /// Starts the next try of a step, or keeps it until people have helped.
    pub(super) fn try_again(&mut self, instance: &str, doing: Activity) {
        if self.waits_for_people() {
            self.held.insert(instance.to_owned());
        } else {
            self.begin(instance, doing);
        }
    }

    /// Takes the first stored signal of this name that matches.
    pub(super) fn take(&mut self, name: &str, only: Option<u8>) -> bool {
        let Some(unread) = self.unread.get_mut(name) else { return false };
        let found = unread.iter().position(|number| only.is_none_or(|only| only == *number));
        found.map(|position| unread.remove(position)).is_some()
    }

    pub(super) fn is_bound(&self) -> bool {
        self.no_return.values().any(|binds| *binds)
    }
}
