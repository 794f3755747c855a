//! Sub-queues: the waiting tasks of one queue, split by their type, the worker labels that they demand and the slots that
//! they take.
//!
//! The key of a worker can be for some namespaces alone. The worker then has the label [`NAMESPACES`], which its gateway
//! sets, and a leader that knows such a worker splits its tasks by namespace, too: each demands [`NAMESPACE`].

use std::{collections::BTreeMap, sync::Arc};

/// Labels, with their values, that a worker must have to get a task.
pub type Selectors = Arc<BTreeMap<String, String>>;

/// Label of workers that may execute only steps of some namespaces: their names, with commas in between.
pub const NAMESPACES: &str = "quorus.namespaces";
/// The label that a task demands for its namespace. It only restricts workers with the label [`NAMESPACES`]; all
/// others can take the task.
const NAMESPACE: &str = "quorus.namespace";

/// Label that the gateway gives to workers which read journals. Others would call the recorded steps of a function again.
pub const READS_JOURNALS: &str = "quorus.reads-journals";

/// What a task with a journal demands of workers, beside its own selectors.
pub fn with_journal(mut selectors: BTreeMap<String, String>) -> BTreeMap<String, String> {
    selectors.insert(READS_JOURNALS.to_owned(), true.to_string());
    selectors
}

/// Names the waiting tasks of one queue that have the same type, and demand the same worker labels and slots. A worker that can take
/// one of these tasks can take all of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubQueue {
    /// Name of the queue that the task waits in.
    pub queue: String,
    /// Labels that the worker must have.
    pub selectors: Selectors,
    /// How many of the worker's slots each task takes. At least 1.
    pub slots: u32,
    /// Type of the tasks. Empty if it is not known: then any worker can take them.
    pub task_type: String,
}

impl SubQueue {
    /// The sub-queue for the queue's tasks that any worker can take.
    pub fn plain(queue: &str) -> Self {
        Self { queue: queue.to_owned(), selectors: Selectors::default(), slots: 1, task_type: String::new() }
    }

    /// The part of the sub-queue with the tasks of one namespace.
    #[must_use]
    pub fn of_namespace(&self, namespace: &str) -> Self {
        Self { selectors: in_namespace(&self.selectors, namespace), ..self.clone() }
    }

    /// The namespace of the tasks. Empty if the sub-queue has those of all namespaces.
    pub(super) fn namespace(&self) -> &str {
        self.selectors.get(NAMESPACE).map_or("", String::as_str)
    }

    /// True if a worker with these labels can take the tasks of this sub-queue, provided that it knows their type and has
    /// enough slots.
    pub fn fits(&self, labels: &BTreeMap<String, String>) -> bool {
        fits(&self.selectors, labels)
    }
}

/// Adds the namespace of a task to what it demands of workers.
pub(super) fn in_namespace(selectors: &Selectors, namespace: &str) -> Selectors {
    let mut selectors = BTreeMap::clone(selectors);
    selectors.insert(NAMESPACE.to_owned(), namespace.to_owned());
    selectors.into()
}

/// True if `labels` contains every label in `selectors`, with the same value, and the worker may execute steps of the
/// tasks' namespace.
pub fn fits(selectors: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    let namespace = selectors.get(NAMESPACE).map_or("", String::as_str);
    may_serve(labels, namespace) && selectors.iter().all(|(name, value)| name == NAMESPACE || labels.get(name) == Some(value))
}

/// True if a worker that has named the types `known` can execute a task of a type. One that has named none gets all tasks.
pub fn knows(known: &[String], task_type: &str) -> bool {
    known.is_empty() || task_type.is_empty() || known.iter().any(|known| known == task_type)
}

/// True if a worker with these labels may execute steps of a namespace.
pub fn may_serve(labels: &BTreeMap<String, String>, namespace: &str) -> bool {
    labels.get(NAMESPACES).is_none_or(|own| own.split(',').any(|own| own == namespace))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_of_some_namespaces_fits_their_tasks_alone() {
        let labels = |namespaces: &str| BTreeMap::from([(NAMESPACES.to_owned(), namespaces.to_owned())]);
        let tasks = SubQueue::plain("io");
        for namespace in ["shop", "bank"] {
            let tasks = tasks.of_namespace(namespace);
            assert!(tasks.fits(&labels("bank,shop")) && tasks.fits(&BTreeMap::new()), "{namespace}");
            assert_eq!(tasks.fits(&labels("shop")), namespace == "shop");
        }
        assert!(!tasks.fits(&labels("shop")), "nobody knows whose tasks these are");
        assert!(!tasks.of_namespace("sho").fits(&labels("shop")));
    }
}
