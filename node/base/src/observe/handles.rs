//! Handles of the metrics that are recorded for each step.
//!
//! To look up a metric takes a hash, a lock and allocations, so it is done once for each of these. A recorder that is
//! installed after the first use of a handle does not get its values.

use std::{collections::BTreeMap, sync::LazyLock};

pub use metrics::Counter;
use metrics::Histogram;
use parking_lot::RwLock;

use super::names;

pub static RECORD_BATCHES: LazyLock<Histogram> = LazyLock::new(|| metrics::histogram!(names::RECORD_BATCHES));
pub static SCHEDULE_TO_START: LazyLock<Histogram> = LazyLock::new(|| metrics::histogram!(names::SCHEDULE_TO_START));
pub static TIMER_DELAY: LazyLock<Histogram> = LazyLock::new(|| metrics::histogram!(names::TIMER_DELAY));
pub static STEP_ATTEMPTS: LazyLock<Histogram> = LazyLock::new(|| metrics::histogram!(names::STEP_ATTEMPTS));
pub static ATTEMPTS: Labelled<Counter, 1> = Labelled::new(|[outcome]| metrics::counter!(names::ATTEMPTS, "outcome" => outcome));
pub static STEPS_ENDED: Labelled<Counter, 2> =
    Labelled::new(|[status, kind]| metrics::counter!(names::STEPS_ENDED, "status" => status, "kind" => kind));
pub static STEP_DURATION: Labelled<Histogram, 1> = Labelled::new(|[kind]| metrics::histogram!(names::STEP_DURATION, "kind" => kind));

/// The counter of one verdict of a policy. It is shown as 0 from now on, so that a rate includes the first denial.
pub fn policy_decisions(policy: &str, verdict: &'static str) -> Counter {
    let counter = metrics::counter!(names::POLICY_DECISIONS, "policy" => policy.to_owned(), "verdict" => verdict);
    counter.increment(0);
    counter
}

/// The handles of a metric with labels, by the values of the labels.
pub struct Labelled<M, const LABELS: usize> {
    look_up: fn([&'static str; LABELS]) -> M,
    known: RwLock<BTreeMap<[&'static str; LABELS], M>>,
}

impl<M: Clone, const LABELS: usize> Labelled<M, LABELS> {
    const fn new(look_up: fn([&'static str; LABELS]) -> M) -> Self {
        Self { look_up, known: RwLock::new(BTreeMap::new()) }
    }

    /// The handle for these values of the labels, in the order of the definition above.
    pub fn with(&self, labels: [&'static str; LABELS]) -> M {
        if let Some(handle) = self.known.read().get(&labels) {
            return handle.clone();
        }
        let handle = (self.look_up)(labels);
        self.known.write().insert(labels, handle.clone());
        handle
    }
}
