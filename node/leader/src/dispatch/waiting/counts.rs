//! Counts waiting tasks for operators. Nothing here visits each task.

use std::collections::BTreeMap;

use quorus_engine::Timestamp;

use super::{PRIORITIES, Waiting};
use crate::dispatch::{Selectors, SubQueue};

/// The waiting tasks of one queue, counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Depth {
    /// Number of tasks by priority. Index 0 is priority 1.
    pub by_priority: [u64; PRIORITIES],
    /// Number of tasks that wait for permits. They are also in `by_priority`.
    pub limited: u64,
    /// When the task that waits longest began to wait.
    pub oldest: Option<Timestamp>,
    /// Number of tasks by the worker labels that they demand. Tasks without demands are left out.
    pub by_selectors: BTreeMap<Selectors, u64>,
}

impl Depth {
    /// Number of waiting tasks.
    pub fn total(&self) -> u64 {
        self.by_priority.iter().sum()
    }
}

impl Waiting {
    /// The numbers of waiting tasks with their namespaces. A namespace can come several times.
    pub fn of_namespaces(&self) -> impl Iterator<Item = (&str, u64)> {
        self.classes.iter().map(|(class, members)| (&*class.namespace, members.by_since.len() as u64))
    }

    /// The number of waiting tasks for each sub-queue and namespace.
    pub fn by_namespace(&self) -> BTreeMap<SubQueue, u64> {
        let mut counts = BTreeMap::new();
        for (class, members) in &self.classes {
            *counts.entry(class.sub_queue.of_namespace(&class.namespace)).or_default() += members.by_since.len() as u64;
        }
        counts
    }

    /// The waiting tasks of each queue, or of the queue `only`.
    pub fn depths(&self, only: Option<&str>) -> BTreeMap<String, Depth> {
        let mut depths: BTreeMap<String, Depth> = BTreeMap::new();
        for (class, members) in self.classes.iter().filter(|(class, _)| only.is_none_or(|only| only == class.sub_queue.queue)) {
            let (depth, count) = (depths.entry(class.sub_queue.queue.clone()).or_default(), members.by_since.len() as u64);
            depth.by_priority[usize::from(class.priority).clamp(1, PRIORITIES) - 1] += count;
            depth.oldest = depth.oldest.into_iter().chain(members.by_since.first().map(|first| first.0.since)).min();
            if class.awaits_permits {
                depth.limited += count;
            }
            if !class.sub_queue.selectors.is_empty() {
                *depth.by_selectors.entry(class.sub_queue.selectors.clone()).or_default() += count;
            }
        }
        depths
    }
}
