//! What a run remembers of its repairs. A repair clears the failure of a run, so lists could not show it otherwise.

use crate::{AttentionCause, Principal, Repair, RunHead, StepId, Timestamp, failed_step};

/// Number of repairs that the head of a run keeps. The history has all.
const REPAIRS_KEPT_MAX: usize = 5;
/// Longest text in a kept repair, in characters. The head is written with each decision, so it must stay small.
const REPAIR_TEXT_CHARS_MAX: usize = 200;

/// What a note in a history records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoteKind {
    /// The remark of a user.
    Remark,
    /// This failed item is done again, by the run with this id.
    Redrive(StepId, String),
    /// This failed item was discarded.
    Discard(StepId),
}

/// What similar failures of a workflow have in common. The default stands for no failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureKey {
    /// The id of the failed step in the definition, without the positions of items. Empty if no step made the run fail.
    pub step: String,
    /// Type of the failure.
    pub kind: String,
}

impl FailureKey {
    /// The key of a run's failure with this type and message.
    pub fn new(kind: &str, message: &str) -> Self {
        let step = failed_step(message).map(|(step, _)| step.planned().to_owned()).unwrap_or_default();
        Self { step, kind: kind.to_owned() }
    }

    /// The key of the failure that a repair of the run would address. `None` if the run has not failed, or if its
    /// compensation is stuck: then a repair continues the compensation.
    pub fn of_run(head: &RunHead) -> Option<Self> {
        let cause = head.attention.as_ref().map(|attention| attention.cause);
        let is_stuck = matches!(cause, Some(AttentionCause::CompensationFailed | AttentionCause::CompensationTimeout));
        head.failure.as_ref().filter(|_| !is_stuck).map(|failure| Self::new(&failure.kind, &failure.message))
    }
}

/// A repair, as the head of its run keeps it. Long texts are cut, and end with "…".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedRepair {
    /// Kind of the repair.
    pub repair: Repair,
    /// The step that the repair names, if any.
    pub step: Option<StepId>,
    /// The failure that the repair addressed.
    pub failure: FailureKey,
    /// Name of the person or service that repaired the run.
    pub by: String,
    /// Reason that they gave.
    pub reason: String,
    /// When the run was repaired.
    pub time: Timestamp,
}

/// Adds a repair to the head, and forgets the oldest one if there are too many. This is a rule of `fold`, so it never changes.
pub(crate) fn remember(
    head: &mut RunHead,
    time: Timestamp,
    repair: Repair,
    step: &Option<StepId>,
    failure: &FailureKey,
    principal: &Principal,
    reason: &str,
) {
    if head.repairs.len() >= REPAIRS_KEPT_MAX {
        head.repairs.remove(0);
    }
    let failure = FailureKey { step: cut(&failure.step), kind: cut(&failure.kind) };
    head.repairs.push(RecordedRepair { repair, step: step.clone(), failure, by: cut(&principal.subject), reason: cut(reason), time });
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(REPAIR_TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Attention, Failure};

    #[test]
    fn failures_of_different_items_are_similar() {
        let key = |message| FailureKey::new("Down", message);
        assert_eq!(key("step hosts failed: step hosts[3].scan failed: no route"), key("step hosts[7].scan failed: refused"));
        assert_eq!(key("step hosts[7].scan failed: refused").step, "scan");
        assert_eq!(key("the run timed out").step, "");
    }

    #[test]
    fn a_repair_of_a_stuck_compensation_does_not_address_the_failure_of_the_run() {
        let failure = Failure { kind: "Down".into(), message: "step push failed: no route".into(), ..Failure::default() };
        let held = |cause| RunHead {
            failure: Some(failure.clone()),
            attention: Some(Attention { cause, ..Attention::default() }),
            ..RunHead::default()
        };
        assert_eq!(FailureKey::of_run(&held(AttentionCause::Hold)), Some(FailureKey { step: "push".into(), kind: "Down".into() }));
        assert_eq!(FailureKey::of_run(&held(AttentionCause::CompensationFailed)), None);
        assert_eq!(FailureKey::of_run(&RunHead::default()), None);
    }

    #[test]
    fn the_head_keeps_the_last_repairs_with_short_texts() {
        let mut head = RunHead::default();
        for time in 0..7 {
            remember(&mut head, Timestamp(time), Repair::Retry, &None, &FailureKey::default(), &Principal::default(), &"ä".repeat(201));
        }
        assert_eq!(head.repairs.iter().map(|repair| repair.time.0).collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
        assert_eq!(head.repairs[0].reason, format!("{}…", "ä".repeat(200)));
    }
}
