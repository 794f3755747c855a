//! The schedules, triggers and limits of an experiment: what their author meant, and what was asked of them.

use serde::{Deserialize, Serialize};

/// The evidence for I24 and I25, beside histories and ledgers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Automation {
    /// Each has a workflow of its own.
    pub schedules: Vec<Schedule>,
    /// Each has a workflow of its own.
    pub triggers: Vec<Trigger>,
    /// They are in force from the first run to the last.
    pub limits: Vec<Limit>,
    /// The times within which a Raft group got another leader. Only recorded for limits.
    pub elections: Vec<Span>,
}

impl Automation {
    /// True if a schedule or a trigger starts the runs of this workflow.
    pub fn starts(&self, workflow: &str) -> bool {
        self.schedules.iter().any(|schedule| schedule.workflow == workflow)
            || self.triggers.iter().any(|trigger| trigger.workflow == workflow || trigger.polls_with.as_deref() == Some(workflow))
    }
}

/// A time within which something happened. For a call: from its first try to its answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The earliest moment.
    pub from_us: i64,
    /// The latest moment.
    pub to_us: i64,
}

/// A schedule with a fixed interval. Its `_ms` times are wall times. The input of each run has its nominal time in `at`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The workflow that it starts.
    pub workflow: String,
    /// The nominal times are the multiples of this.
    pub every_ms: i64,
    /// Its last nominal time.
    pub last_ms: i64,
    /// Its `catch_up_window`.
    pub catch_up_ms: i64,
    /// Its `overlap`, such as `buffer_one`.
    pub overlap: String,
    /// The call that made it.
    pub made: Span,
    /// Each call that paused it, with the one that resumed it.
    pub pauses: Vec<(Span, Span)>,
    /// Those of these calls that may take effect again later, because they failed at first.
    #[serde(default)]
    pub in_doubt: Vec<Span>,
    /// The run ids in the answers to requests to fire now.
    pub triggered: Vec<String>,
    /// The nominal times of all backfills.
    pub backfilled_ms: Vec<i64>,
    /// Those of them whose backfill a client has tried to cancel.
    pub cancelled_ms: Vec<i64>,
    /// What the cluster listed in the end, the oldest first.
    pub firings: Vec<Firing>,
}

/// An entry in the list of a schedule's firings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Firing {
    /// `time`, `backfill` or `manual`.
    pub cause: String,
    /// Its first nominal time.
    pub at_ms: i64,
    /// How many nominal times it stands for.
    pub count: i64,
    /// Such as `started` or `skipped`.
    pub status: String,
    /// Why it has no run.
    pub reason: String,
    /// The id that its run has or would have had.
    pub run_id: String,
    /// When it was decided.
    pub decided_ms: i64,
    /// When the schedule learned that its run had started; 0 without a run.
    pub started_ms: i64,
}

impl Schedule {
    /// The nominal times that a firing stands for.
    pub fn times_of(&self, firing: &Firing) -> impl Iterator<Item = i64> + use<> {
        let (first, every) = (firing.at_ms, self.every_ms);
        (0..firing.count).map(move |number| first + number * every)
    }
}

/// A trigger whose events are numbers. The input of each run has that number in `event`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    /// The workflow that it starts.
    pub workflow: String,
    /// The events that were accepted, or that the source of its polls has.
    pub events: Vec<u64>,
    /// The workflow that fetches its events.
    pub polls_with: Option<String>,
    /// The workflow whose successful runs are its events.
    pub after: Option<String>,
}

/// A limit that some steps of one workflow name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// The workflow.
    pub workflow: String,
    /// The paths of the steps.
    pub steps: Vec<String>,
    /// What it allows.
    pub rule: Rule,
}

/// What a limit allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// So many attempts at a time.
    Concurrency(usize),
    /// A bucket of tokens.
    Rate {
        /// The time for one token.
        each_ms: i64,
        /// The size of the bucket.
        burst: i64,
    },
    /// A breaker for each run, which each failure opens.
    Breaker {
        /// Its `open_for`.
        open_ms: i64,
    },
}

/// The `concurrency` of a workflow, without a `max_wait`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Concurrency {
    /// How many runs may hold a key.
    pub limit: u32,
    /// `queue`, `reject` or `replace`.
    pub on_conflict: String,
}
