//! The tasks that wait for the same workers, or for permits of the same limits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::task::{ByPosition, Entry};

/// Tasks in the order of their positions, by namespace.
#[derive(Default)]
pub(super) struct Line {
    by_namespace: BTreeMap<Arc<str>, BTreeSet<ByPosition>>,
    len: usize,
}

impl Line {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, entry: Arc<Entry>) {
        self.len += 1;
        self.by_namespace.entry(entry.class.namespace.clone()).or_default().insert(ByPosition(entry));
    }

    /// Returns true if the line is empty now.
    pub(super) fn remove(&mut self, entry: &Arc<Entry>) -> bool {
        if let Some(tasks) = self.by_namespace.get_mut(&entry.class.namespace) {
            self.len -= usize::from(tasks.remove(&ByPosition(entry.clone())));
            if tasks.is_empty() {
                self.by_namespace.remove(&entry.class.namespace);
            }
        }
        self.len == 0
    }

    /// The first task of each namespace.
    pub(super) fn firsts(&self) -> impl Iterator<Item = &Entry> {
        self.by_namespace.values().filter_map(|tasks| Some(&*tasks.first()?.0))
    }

    pub(super) fn first(&self) -> Option<&Entry> {
        self.firsts().min_by_key(|task| task.position)
    }
}

/// Chooses among the first tasks of the namespaces. `last` is the namespace that was served last.
pub(super) fn in_turn<'a, I: Iterator<Item = &'a Entry>>(firsts: impl Fn() -> I, last: &str) -> Option<&'a Entry> {
    let oldest = firsts().min_by_key(|task| task.position)?;
    let due = firsts().filter(|task| task.class.priority <= oldest.class.priority);
    due.min_by_key(|&task| (*task.class.namespace <= *last, &task.class.namespace, task.position))
}
