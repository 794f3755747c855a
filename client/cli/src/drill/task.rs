//! What the relay knows of one execution of a step, and the endings that it gives its attempts.

use std::collections::BTreeMap;

use quorus_proto::v1::{self, task_outcome::Result as Ending};

use super::{
    point::{Fault, Point, Record, Strike},
    shorten::FAILURE_TYPE,
};

/// What is known of an execution, over all its attempts.
pub(super) struct Task {
    /// The record of its end. It collects the changes for the next record.
    pub(super) end: Record,
    pub(super) fails_on_crash: bool,
    /// False for `http` steps and gates, whose checkpoints follow no effect.
    pub(super) checkpoints_count: bool,
    /// The name of each entry in the journal. Empty for those that are no effect.
    pub(super) journal: Vec<String>,
    /// The changes that were observed before each entry of the journal, by its position.
    pub(super) entry_changes: BTreeMap<usize, Vec<String>>,
    /// The number of its checkpoints, and the last one.
    pub(super) checkpoints: (usize, Option<v1::Payload>),
    pub(super) is_repeated: bool,
    /// True if the drill has made it fail. No later attempt may begin.
    pub(super) has_failed: bool,
}

impl Task {
    /// The ending that replaces a record. `None` if the record is kept.
    pub(super) fn ending_for(&mut self, fault: Option<Fault>) -> Option<Ending> {
        match fault? {
            Fault::Repeat => {
                self.is_repeated = true;
                Some(Ending::Released(v1::TaskReleased::default()))
            }
            Fault::FailAfter => Some(self.failure()),
            Fault::FailBefore | Fault::Cancel => None,
        }
    }

    /// An ending after which the step has failed for good, and is in doubt.
    pub(super) fn failure(&mut self) -> Ending {
        let non_retryable = std::mem::replace(&mut self.has_failed, true) || self.end.is_once;
        if self.fails_on_crash {
            // After a failure that the task reports itself, a `retry` around it would execute it again.
            return Ending::Released(v1::TaskReleased::default());
        }
        let (kind, message) = (FAILURE_TYPE.to_owned(), "the drill has made this step fail".to_owned());
        Ending::Failed(v1::Failure { r#type: kind, message, non_retryable, ..Default::default() })
    }

    /// True if the next thing that the task does is an effect before which it must fail. That strike is removed.
    pub(super) fn fails_now(&self, strikes: &mut Vec<Strike>) -> bool {
        let is_due = |Strike { fault, record }: &mut Strike| {
            *fault == Fault::FailBefore && record.point.execution == self.end.point.execution && record.entries.start <= self.journal.len()
        };
        strikes.extract_if(.., is_due).count() > 0
    }
}

/// Removes the strike for the moment after the effect of a point.
pub(super) fn take_fault(strikes: &mut Vec<Strike>, point: &Point) -> Option<Fault> {
    let at = strikes.iter().position(|strike| strike.fault != Fault::FailBefore && strike.record.point == *point)?;
    Some(strikes.remove(at).fault)
}

/// The name of a step that has succeeded. Empty for other entries, and for the steps that libraries add: `add_undo` and `now`.
pub(super) fn effect_of(entry: &v1::JournalEntry) -> &str {
    let is_of_library = entry.name == "now" || (!entry.undo.is_empty() && entry.name.starts_with("begin "));
    if entry.kind() == v1::JournalKind::Step && entry.failure.is_none() && !is_of_library { &entry.name } else { "" }
}
