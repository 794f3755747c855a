//! The record of a node's failed tasks, and the ends that tests plan.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{SetOnce, watch},
    time::Instant,
};

use crate::RestartableKind;

/// A kind keeps failing if it has failed this often within `FAILING_WITHIN`.
const FAILING_FROM: usize = 3;
const FAILING_WITHIN: Duration = Duration::from_secs(600);

/// The background tasks of one node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tasks(Arc<Record>);

#[derive(Debug, Default)]
struct Record {
    /// The times of the last `FAILING_FROM` failures of each kind.
    failures: Mutex<BTreeMap<&'static str, VecDeque<Instant>>>,
    fatal: SetOnce<Failure>,
    /// `None` outside of tests.
    planned: Option<watch::Sender<BTreeMap<String, PlannedEnd>>>,
    is_simulated: bool,
}

/// A background task has ended, and nobody asked for that.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the background task {name} {how}")]
pub struct Failure {
    pub(crate) name: &'static str,
    pub(crate) how: String,
    pub(crate) is_planned: bool,
}

/// How a test ends a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum PlannedEnd {
    /// The task panics.
    Panic,
    /// The task returns early.
    Return,
}

/// Tells operators that a kind of task keeps failing.
pub fn failing_sentence(name: &str) -> String {
    let minutes = FAILING_WITHIN.as_secs() / 60;
    format!("the background task {name} has failed at least {FAILING_FROM} times in the last {minutes} minutes: see the node's log")
}

/// Repeats a name from `quorus-node-base`, which depends on this crate.
mod names {
    pub(super) const BACKGROUND_FAILURES: &str = "quorus_background_task_failures_total";
}

pub(crate) fn count_in_metric(name: &'static str) {
    metrics::counter!(names::BACKGROUND_FAILURES, "name" => name).increment(1);
}

impl Tasks {
    /// Tasks that a test can end with [`Self::plan_ends`].
    pub fn for_test() -> Self {
        Self(Arc::new(Record { planned: Some(watch::Sender::default()), ..Record::default() }))
    }

    /// Like [`Self::for_test`]. But each other failure becomes a panic that is not caught, which fails a simulation.
    pub fn for_simulation() -> Self {
        Self(Arc::new(Record { planned: Some(watch::Sender::default()), is_simulated: true, ..Record::default() }))
    }

    /// Until the next call, the tasks with these names end as soon as they run. Threads end only at their start.
    pub fn plan_ends(&self, ends: BTreeMap<String, PlannedEnd>) {
        if let Some(planned) = self.0.planned.as_ref().filter(|planned| *planned.borrow() != ends) {
            planned.send_replace(ends);
        }
    }

    pub(crate) async fn planned_end(&self, name: &str) -> PlannedEnd {
        if let Some(planned) = &self.0.planned
            && let Ok(ends) = planned.subscribe().wait_for(|ends| ends.contains_key(name)).await
        {
            return ends[name];
        }
        std::future::pending().await
    }

    /// Resolves when a vital task has failed. The node must stop then.
    pub async fn fatal(&self) -> Failure {
        self.0.fatal.wait().await.clone()
    }

    /// The names of the kinds that keep failing.
    pub fn failing(&self) -> Vec<String> {
        let is_failing = |times: &VecDeque<Instant>| times.len() == FAILING_FROM && times[0].elapsed() < FAILING_WITHIN;
        self.0.failures.lock().iter().filter(|(_, times)| is_failing(times)).map(|(name, _)| (*name).to_owned()).collect()
    }

    /// Records the panic of a piece of work that its task tries again by itself, such as the turn of one schedule.
    pub fn part_panicked(&self, kind: impl RestartableKind) {
        let failure = Failure { name: kind.into(), how: "has a part that panicked".to_owned(), is_planned: false };
        tracing::error!("{failure}; that part is tried again");
        self.count(&failure);
    }

    pub(crate) fn count(&self, failure: &Failure) {
        assert!(failure.is_planned || !self.0.is_simulated, "{failure}");
        self.note_failure(failure.name);
    }

    /// Records the failure of something that has a supervisor of its own.
    pub fn note_failure(&self, name: &'static str) {
        count_in_metric(name);
        let mut failures = self.0.failures.lock();
        let times = failures.entry(name).or_default();
        if times.len() == FAILING_FROM {
            times.pop_front();
        }
        times.push_back(Instant::now());
    }

    pub(crate) fn stop_node(&self, failure: Failure) {
        tracing::error!("{failure}; the node stops");
        self.count(&failure);
        // Later failures may be results of the first one.
        self.0.fatal.set(failure).ok();
    }
}
