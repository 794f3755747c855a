//! The compiled definition of a notifier: which events of which runs it reports, and to whom.

use std::sync::Arc;

use quorus_engine::Formula;
use quorus_language::NOTIFIER_ROOTS;
use quorus_proto::{
    log::NoticeCause,
    v1::{self, NotifierEvent, NotifierReceiver},
};
use serde_json::Value;

/// A notifier with its compiled condition.
#[derive(Debug)]
pub struct Notifier {
    /// The definition of the notifier.
    pub message: v1::Notifier,
    condition: Condition,
}

#[derive(Debug)]
enum Condition {
    /// There is no condition: the notifier applies to all runs.
    Always,
    /// The notifier applies to runs for which this condition holds.
    If(Formula),
    /// A newer version of the program stored the condition, and this one can't parse it. It holds for no run.
    Unreadable,
}

impl Notifier {
    /// Compiles a notifier.
    pub fn new(message: v1::Notifier) -> Self {
        let source = message.spec.as_ref().map_or("", |spec| spec.r#match.as_str());
        let condition = match source {
            "" => Condition::Always,
            source => Formula::compile(source, NOTIFIER_ROOTS).map_or_else(
                |_| {
                    // Nodes check a notifier before they store it, so only a newer version can have stored this one.
                    tracing::error!(condition = source, "the condition of a notifier can't be read, so it sends no messages");
                    Condition::Unreadable
                },
                Condition::If,
            ),
        };
        Self { message, condition }
    }

    /// True if the notifier reports this kind of event, at least for some runs.
    pub fn is_on(&self, event: NotifierEvent) -> bool {
        self.message.spec.as_ref().is_some_and(|spec| spec.on.contains(&event.into()))
    }

    /// True if the notifier applies to a run. `run` is the value of the variable `run` in its condition.
    pub fn is_about(&self, run: &Arc<Value>) -> bool {
        match &self.condition {
            Condition::Always => true,
            // A condition that can't be evaluated does not hold, for example because the run lacks a label.
            Condition::If(condition) => condition.holds(std::slice::from_ref(run)).unwrap_or(false),
            Condition::Unreadable => false,
        }
    }

    /// True if the messages about all runs of a workflow have the same key.
    pub fn groups_by_workflow(&self) -> bool {
        self.message.spec.as_ref().is_some_and(|spec| spec.group_by() == v1::NotifierGrouping::Workflow)
    }

    /// The receivers of the messages.
    pub fn receivers(&self) -> &[NotifierReceiver] {
        self.message.spec.as_ref().map_or(&[], |spec| &spec.to)
    }
}

/// The event in definitions for the cause of a notice.
pub fn event_of(cause: NoticeCause) -> NotifierEvent {
    match cause {
        NoticeCause::Unspecified | NoticeCause::Ended => NotifierEvent::Unspecified,
        NoticeCause::Failed => NotifierEvent::Failed,
        NoticeCause::Late => NotifierEvent::Late,
        NoticeCause::NeedsAttention => NotifierEvent::NeedsAttention,
        NoticeCause::ApprovalWaits => NotifierEvent::ApprovalWaits,
        NoticeCause::Missing => NotifierEvent::Missing,
        NoticeCause::SloBurns => NotifierEvent::SloBurns,
        NoticeCause::AtRisk => NotifierEvent::AtRisk,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_notifier_applies_to_the_runs_that_meet_its_condition() {
        let notifier = |condition: &str| {
            let on = vec![NotifierEvent::Failed.into()];
            let spec = v1::NotifierSpec { on, r#match: condition.to_owned(), ..v1::NotifierSpec::default() };
            Notifier::new(v1::Notifier { spec: Some(spec), ..v1::Notifier::default() })
        };
        let run = Arc::new(json!({"namespace": "shop", "labels": {"team": "payments"}}));
        assert!(notifier("").is_about(&run));
        assert!(notifier("run.labels.team == 'payments' && run.namespace == 'shop'").is_about(&run));
        for other in ["run.labels.team == 'search'", "run.labels.owner == 'ada'", "of a newer version("] {
            assert!(!notifier(other).is_about(&run), "{other}");
        }
        assert!(notifier("").is_on(NotifierEvent::Failed) && !notifier("").is_on(NotifierEvent::Late));
    }
}
