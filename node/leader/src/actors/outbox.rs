//! Tells the shard's courier which runs and steps got something to deliver.
//!
//! Such a message may be lost: the outbox index on disk has the entry, too, and the courier scans
//! the index when a leadership begins and from time to time.

use quorus_engine::{ChildNews, Event, EventKind, FunctionChange, Run, RunUid, StepId};
use quorus_node_request::routing::RunKey;
use tokio::sync::mpsc;

/// A run or a step that may have something in its outbox. `RunHead::owes` and `StepState::owes` of
/// the applied state say what it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OutboxEntry {
    /// Namespace and run id of the run.
    pub key: RunKey,
    /// Uid of the run that may have something in its outbox.
    pub uid: RunUid,
    /// The step with something in its outbox; `None` for the run itself.
    pub step: Option<StepId>,
}

/// Sends new outbox entries to the courier of a shard. Cheap to clone.
#[derive(Clone)]
pub(crate) struct OutboxSender(mpsc::UnboundedSender<OutboxEntry>);

impl OutboxSender {
    /// Creates a sender, and the receiver for the courier.
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<OutboxEntry>) {
        // This channel is unbounded, but never longer than the outbox of the shard on disk.
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), receiver)
    }

    /// Tells the courier which outbox entries the applied events of run `uid` led to. `run` is the
    /// newest run with the same run id. If it is another run, its state says nothing about `uid`,
    /// so every possible entry is sent.
    pub(crate) fn tell(&self, key: &RunKey, run: &Run, uid: RunUid, events: &[Event]) {
        let current = run.info().uid == uid;
        let mut sent = Vec::new();
        for event in events {
            let Some(step) = may_owe(event) else { continue };
            let owes = match step {
                _ if !current => true,
                Some(step) => run.step(step).is_some_and(|state| state.owes().is_some()),
                None => run.head().owes().next().is_some(),
            };
            if owes && !sent.contains(&step) {
                sent.push(step);
                // If the courier has stopped, this leadership is about to end. The next leader
                // finds the entry in the index.
                self.0.send(OutboxEntry { key: key.clone(), uid, step: step.cloned() }).ok();
            }
        }
    }
}

/// Returns where an event may have added an outbox entry: a step, or `Some(None)` for the run
/// itself.
fn may_owe(event: &Event) -> Option<Option<&StepId>> {
    match &event.kind {
        EventKind::ChildRequested { step, .. }
        | EventKind::ChildCancelRequested { step, .. }
        | EventKind::ChildCompensationRequested { step, .. } => Some(Some(step)),
        EventKind::FunctionChanged { step, change } => {
            matches!(**change, FunctionChange::Child { news: ChildNews::Requested | ChildNews::CancelRequested(_), .. })
                .then_some(Some(step))
        }
        EventKind::RunEnded { .. } | EventKind::SlotRequested { .. } => Some(None),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorus_engine::{Definition, Kind, Millis, RunInfo, RunStatus, StepDefinition, Timestamp, Wait, plan};

    use super::*;

    #[test]
    fn what_an_earlier_run_of_the_id_owes_is_told_too() {
        let nap = Kind::Wait(Wait::For(Millis(1)));
        let step = StepDefinition { id: "nap".into(), kind: Some(nap), ..StepDefinition::default() };
        let plan = plan(&Definition { name: "w".into(), steps: vec![step], ..Definition::default() }).unwrap();
        let run = Run::new(RunInfo { uid: RunUid(2), ..RunInfo::default() }, Arc::new(plan));
        let ended = EventKind::RunEnded {
            status: RunStatus::Terminated,
            output: None,
            failure: None,
            principal: None,
            reason: String::new(),
            unknown_result: false,
        };
        let (sender, mut receiver) = OutboxSender::new();
        let key = RunKey::new("default", "r");
        sender.tell(&key, &run, RunUid(1), &[Event { time: Timestamp(1), kind: ended.clone() }]);
        assert_eq!(receiver.try_recv().ok(), Some(OutboxEntry { key: key.clone(), uid: RunUid(1), step: None }));
        // The newest run has an empty outbox: it has no parent to notify and no concurrency slot to release.
        sender.tell(&key, &run, RunUid(2), &[Event { time: Timestamp(1), kind: ended }]);
        assert!(receiver.try_recv().is_err());
    }
}
