//! The conditions of a filter, and whether a run meets them.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::{RunStatus, RunUid, Timestamp};

/// The data of a run that conditions can check.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunRow {
    /// Unique id of the run. A run id can be used again, this id can't.
    pub uid: RunUid,
    /// Id of the run, which users choose.
    pub run_id: String,
    /// Name of the run's workflow.
    pub workflow: String,
    /// Version of the workflow.
    pub version: u64,
    /// Status of the run.
    pub status: RunStatus,
    /// Labels of the run.
    pub labels: BTreeMap<String, String>,
    /// True for a dry run.
    pub dry_run: bool,
    /// When the run started.
    pub started_at: Timestamp,
    /// When the run ended. `None` if it has not.
    pub ended_at: Option<Timestamp>,
    /// Type of the run's failure. Empty if it has not failed.
    pub error_type: String,
    /// Id of the parent run. Empty if the run has no parent.
    pub parent: String,
    /// True if the run became late, whether or not it has ended.
    pub late: bool,
    /// True while a function of the run waits for other code.
    pub blocked: bool,
    /// True if somebody repaired the run.
    pub repaired: bool,
    /// True while a used-up budget holds the run.
    pub over_budget: bool,
    /// The values that the run is found by.
    pub search: BTreeMap<String, String>,
    /// The texts of the run's failures.
    pub errors: String,
}

/// A text, or the beginning of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// Matches only exactly this text.
    Exact(String),
    /// Matches every text that begins with this one.
    Prefix(String),
}

/// How two values are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Equal, written `=`.
    Equal,
    /// Not equal, written `!=`.
    NotEqual,
    /// Less than, written `<`.
    Less,
    /// Less than or equal, written `<=`.
    LessOrEqual,
    /// Greater than, written `>`.
    Greater,
    /// Greater than or equal, written `>=`.
    GreaterOrEqual,
}

/// One condition for a run. If `negated` is true, the run must not match.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// The run's id matches one of the patterns.
    RunId {
        /// True if the id must match no pattern.
        negated: bool,
        /// The patterns, of which the run's id must match one. There is at least one pattern.
        any: Vec<Pattern>,
    },
    /// The run has one of these uids.
    Uid {
        /// True if the run must have none of them.
        negated: bool,
        /// The uids that match, at least one.
        any: BTreeSet<RunUid>,
    },
    /// The name of the run's workflow matches one of the patterns.
    Workflow {
        /// True if the name must match no pattern.
        negated: bool,
        /// The patterns, of which the workflow's name must match one. There is at least one pattern.
        any: Vec<Pattern>,
    },
    /// The id of the run's parent matches one of the patterns. It is empty if the run has no
    /// parent.
    Parent {
        /// True if the parent's id must match no pattern.
        negated: bool,
        /// The patterns, of which the parent's id must match one. There is at least one pattern.
        any: Vec<Pattern>,
    },
    /// The type of the run's failure matches one of the patterns. It is empty if the run has not
    /// failed.
    ErrorType {
        /// True if the type must match no pattern.
        negated: bool,
        /// The patterns, of which the failure's type must match one. There is at least one pattern.
        any: Vec<Pattern>,
    },
    /// The run has the label, and the label's value matches one of the patterns. Without patterns,
    /// any value matches.
    Label {
        /// Name of the label.
        name: String,
        /// True if the run must not have such a label.
        negated: bool,
        /// The patterns for the label's value. May be empty.
        any: Vec<Pattern>,
    },
    /// The same as `Label`, for a search value.
    SearchValue {
        /// Name of the value.
        name: String,
        /// True if the run must not have such a value.
        negated: bool,
        /// The patterns for the value. May be empty.
        any: Vec<Pattern>,
    },
    /// One of the run's texts contains the word.
    Word(super::Word),
    /// The run has one of these statuses.
    Status {
        /// True if the run must have none of these statuses.
        negated: bool,
        /// The statuses that match, at least one.
        any: BTreeSet<RunStatus>,
    },
    /// The run became late, whether or not it has ended (`true`), or did not (`false`).
    Late(bool),
    /// A function of the run waits for other code, or none does.
    Blocked(bool),
    /// Somebody repaired the run (`true`), or nobody did (`false`).
    Repaired(bool),
    /// A used-up budget holds the run (`true`), or none does (`false`).
    OverBudget(bool),
    /// The run is a dry run (`true`), or is not (`false`).
    DryRun(bool),
    /// Compares the version of the run's workflow.
    Version(Comparison, u64),
    /// Compares the time at which the run started.
    Started(Comparison, Timestamp),
    /// Compares the time at which the run ended. A run that has not ended never matches.
    Ended(Comparison, Timestamp),
}

/// Selects the runs of a namespace that meet all conditions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunFilter {
    /// Namespace of the runs.
    pub namespace: String,
    /// Conditions that a run must all meet.
    pub conditions: Vec<Condition>,
}

impl Pattern {
    pub(crate) fn matches(&self, text: &str) -> bool {
        match self {
            Self::Exact(whole) => whole == text,
            Self::Prefix(begin) => text.starts_with(begin.as_str()),
        }
    }
}

impl Comparison {
    /// Compares two values: `left < right`, for example.
    pub fn holds<T: Ord>(self, left: T, right: T) -> bool {
        match self {
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Less => left < right,
            Self::LessOrEqual => left <= right,
            Self::Greater => left > right,
            Self::GreaterOrEqual => left >= right,
        }
    }
}

impl Condition {
    /// True if the run meets the condition.
    pub fn holds(&self, row: &RunRow) -> bool {
        let one_of = |any: &[Pattern], text: &str| any.iter().any(|pattern| pattern.matches(text));
        match self {
            Self::RunId { negated, any } => one_of(any, &row.run_id) != *negated,
            Self::Uid { negated, any } => any.contains(&row.uid) != *negated,
            Self::Workflow { negated, any } => one_of(any, &row.workflow) != *negated,
            Self::Parent { negated, any } => one_of(any, &row.parent) != *negated,
            Self::ErrorType { negated, any } => one_of(any, &row.error_type) != *negated,
            Self::Word(word) => word.is_in(row),
            Self::Label { name, negated, any } | Self::SearchValue { name, negated, any } => {
                let values = if matches!(self, Self::Label { .. }) { &row.labels } else { &row.search };
                let has = values.get(name).is_some_and(|value| any.is_empty() || one_of(any, value));
                has != *negated
            }
            Self::Status { negated, any } => any.contains(&row.status) != *negated,
            Self::Late(late) => row.late == *late,
            Self::Blocked(blocked) => row.blocked == *blocked,
            Self::Repaired(repaired) => row.repaired == *repaired,
            Self::OverBudget(over) => row.over_budget == *over,
            Self::Version(comparison, version) => comparison.holds(row.version, *version),
            Self::DryRun(dry_run) => row.dry_run == *dry_run,
            Self::Started(comparison, time) => comparison.holds(row.started_at, *time),
            Self::Ended(comparison, time) => row.ended_at.is_some_and(|ended| comparison.holds(ended, *time)),
        }
    }
}

impl RunFilter {
    /// How many times as long as a usual filter this one takes for a run. A scan lets other tasks run that much more often.
    pub fn weight(&self) -> usize {
        const USUAL_COMPARISONS: usize = 1_024;
        const COMPARISONS_OF_WORD: usize = 128;
        let comparisons = |condition: &Condition| match condition {
            Condition::RunId { any, .. }
            | Condition::Workflow { any, .. }
            | Condition::Parent { any, .. }
            | Condition::ErrorType { any, .. }
            | Condition::Label { any, .. }
            | Condition::SearchValue { any, .. } => any.len().max(1),
            Condition::Word(_) => COMPARISONS_OF_WORD,
            _ => 1,
        };
        1 + self.conditions.iter().map(comparisons).sum::<usize>() / USUAL_COMPARISONS
    }

    /// A filter that matches every run of a namespace.
    pub fn all(namespace: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), conditions: Vec::new() }
    }

    /// Adds a condition to the filter.
    #[must_use]
    pub fn and(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// True if a run meets all conditions. The run must be in the filter's namespace.
    pub fn matches(&self, row: &RunRow) -> bool {
        self.conditions.iter().all(|condition| condition.holds(row))
    }

    /// The filter for a caller who may not see the data of runs. `None` if it names a search value.
    pub fn without_search_values(mut self) -> Option<Self> {
        for condition in &mut self.conditions {
            match condition {
                Condition::SearchValue { .. } => return None,
                Condition::Word(word) => word.skips_search_values = true,
                _ => {}
            }
        }
        Some(self)
    }

    /// The words that a run must contain.
    pub fn words(&self) -> impl Iterator<Item = &super::Word> {
        self.conditions.iter().filter_map(|condition| if let Condition::Word(word) = condition { Some(word) } else { None })
    }

    /// The latest and the earliest start of a run that can match. `None`: no limit.
    pub(crate) fn started_between(&self) -> (Option<Timestamp>, Option<Timestamp>) {
        let (mut youngest, mut oldest) = (None::<Timestamp>, None::<Timestamp>);
        let mut at_most = |time: Timestamp| youngest = Some(youngest.map_or(time, |known| known.min(time)));
        let mut at_least = |time: Timestamp| oldest = Some(oldest.map_or(time, |known| known.max(time)));
        for condition in &self.conditions {
            if let Condition::Started(comparison, time) = condition {
                match comparison {
                    Comparison::Less => at_most(Timestamp(time.0.saturating_sub(1))),
                    Comparison::LessOrEqual => at_most(*time),
                    Comparison::Greater => at_least(Timestamp(time.0.saturating_add(1))),
                    Comparison::GreaterOrEqual => at_least(*time),
                    Comparison::Equal => {
                        at_most(*time);
                        at_least(*time);
                    }
                    Comparison::NotEqual => {}
                }
            }
        }
        (youngest, oldest)
    }

    /// The workflow of all runs that can match. `None` if there may be several.
    pub(crate) fn only_workflow(&self) -> Option<&str> {
        self.conditions.iter().find_map(|condition| match condition {
            Condition::Workflow { negated: false, any } => only(any),
            _ => None,
        })
    }

    /// The run id of all runs that can match. `None` if there may be several.
    pub fn only_run_id(&self) -> Option<&str> {
        self.conditions.iter().find_map(|condition| match condition {
            Condition::RunId { negated: false, any } => only(any),
            _ => None,
        })
    }

    /// True if only runs that have not ended can match.
    pub(crate) fn only_open(&self) -> bool {
        self.conditions.iter().any(|condition| match condition {
            Condition::Status { negated: false, any } => any.iter().all(|status| !status.is_final()),
            _ => false,
        })
    }
}

fn only(any: &[Pattern]) -> Option<&str> {
    match any {
        [Pattern::Exact(text)] => Some(text),
        _ => None,
    }
}
