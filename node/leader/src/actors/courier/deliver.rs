//! Delivers one outbox entry: reads what the run or step still has to send, sends it, and records
//! the answer in the run.

use std::sync::Arc;

use quorus_engine::{Command, OnConflict, Owed, RunHead, RunInfo, RunStatus, SlotState};
use quorus_node_base::{clock::Clock, crash_point, crash_point::CrashPoint};
use quorus_node_request::wire::to_proto;
use quorus_node_state::{
    codec::uid_to_proto,
    slo::is_change,
    store::{ShardStore, StoreError},
    system::{
        FlowAnswer, FlowCommand, SlotConflict, SlotKey, SlotRun, SlotStatus, SystemAnswer, SystemCommand, SystemPort, SystemStore,
        start_behind_others,
    },
};
use quorus_proto::{peer, v1};
use tokio::sync::oneshot;
use tonic::Status;

use super::{
    children::ChildStarts,
    held::{HeldBack, HeldRuns},
};
use crate::{
    actors::{LeaderContext, OutboxEntry, PlanCache, PlanError, RunMessages},
    dispatch::Dispatcher,
    mailboxes::{Ask, LedShard, Refusal, Reply, Request},
    traces::Traces,
};

/// The clients with which deliveries reach other shards and group 0.
pub(crate) struct ShardClients {
    /// Delivers messages to runs on other shards.
    pub(crate) messages: Arc<dyn RunMessages>,
    /// Sends commands to the leader of group 0.
    pub(crate) port: SystemPort,
    /// This node's replica of group 0.
    pub(crate) system: SystemStore,
    /// The wall clock.
    pub(crate) clock: Arc<dyn Clock>,
    /// Provides the trace context of child runs.
    pub(crate) traces: Traces,
    /// The compiled plans.
    pub(crate) plans: PlanCache,
    /// Knows the attempts of terminated runs.
    pub(crate) dispatcher: Dispatcher,
}

impl ShardClients {
    /// Takes the clients from the context that all leaderships of this node share.
    pub(crate) fn of(context: &LeaderContext) -> Self {
        Self {
            messages: context.messages.clone(),
            port: context.port.clone(),
            system: context.system.clone(),
            traces: context.traces.clone(),
            plans: context.plans.clone(),
            dispatcher: context.dispatcher.clone(),
            clock: context.clock.clone(),
        }
    }
}

/// The result of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryStatus {
    /// The outbox entry is done: the run recorded the answer, or there was nothing to deliver.
    Done,
    /// The entry was delivered and stays in the outbox until an event elsewhere ends it: a concurrency slot becomes
    /// free, or a cancelled child ends. Or the run is [held back](HeldBack), or the start of a child is delayed.
    Waits,
    /// The delivery failed and has to be repeated.
    Failed,
    /// The namespace has no room for the child run yet.
    NoRoom,
}

/// Why a delivery failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error("the state can't be read: {0}")]
    Store(#[from] StoreError),
    #[error("{}", .0.message())]
    Status(#[from] Status),
    #[error("the answer can't be read")]
    Answer,
    #[error("this node's replica of group 0 has not caught up with the answer")]
    Outdated,
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error(transparent)]
    Refusal(Refusal),
}

/// The dependencies of a delivery. Cheap to clone.
#[derive(Clone)]
pub(super) struct DeliveryContext {
    pub(super) led: LedShard,
    pub(super) store: ShardStore,
    pub(super) clients: Arc<ShardClients>,
    pub(super) held: HeldBack,
    pub(super) starts: ChildStarts,
}

impl DeliveryContext {
    /// Delivers everything that is in the outbox of a run or of a step.
    pub(super) async fn deliver(&self, entry: &OutboxEntry) -> DeliveryStatus {
        let delivered = match &entry.step {
            Some(step) => self.deliver_step(entry, step).await,
            None => self.deliver_run(entry).await,
        };
        delivered.unwrap_or_else(|error| {
            if matches!(&error, DeliveryError::Store(cause) | DeliveryError::Plan(PlanError::Store(cause)) if cause.is_damage()) {
                tracing::error!(run = %entry.key, %error, "a message of a damaged run can't be delivered");
            }
            tracing::debug!(run = %entry.key, step = entry.step.as_ref().map(tracing::field::display), %error, "a delivery failed; the courier repeats it");
            DeliveryStatus::Failed
        })
    }

    async fn deliver_run(&self, entry: &OutboxEntry) -> Result<DeliveryStatus, DeliveryError> {
        let Some(head) = self.store.run_head(entry.uid)? else { return Ok(DeliveryStatus::Done) };
        // What an ended run owes needs no input, which may be damaged.
        let info = if head.status.is_final() { self.store.info_without_input(entry.uid) } else { self.store.run_info(entry.uid) };
        let Some(info) = info? else { return Ok(DeliveryStatus::Done) };
        let mut delivered = DeliveryStatus::Done;
        for owed in head.owes() {
            let one = match owed {
                Owed::NotifyParent => self.notify_parent(entry, &info, &head).await?,
                Owed::AcquireSlot => self.acquire(entry, &info, &head).await?,
                Owed::ReleaseSlot => {
                    let command = FlowCommand::ReleaseSlot { uid: entry.uid, claim: claim(&head) };
                    self.flow(command).await?;
                    self.record(entry, Command::SlotReleased).await?
                }
                Owed::StartChild | Owed::LookAtChild | Owed::CancelChild | Owed::CompensateChild => DeliveryStatus::Done,
            };
            if one != DeliveryStatus::Done {
                delivered = one;
            }
        }
        Ok(delivered)
    }

    async fn notify_parent(&self, entry: &OutboxEntry, info: &RunInfo, head: &RunHead) -> Result<DeliveryStatus, DeliveryError> {
        let Some(parent) = &head.parent else { return Ok(DeliveryStatus::Done) };
        if self.clients.dispatcher.still_executed(&self.store, info.uid, head)?.is_some() {
            // The parent would begin to undo its work. No event announces the end of this wait, so the delivery is repeated.
            return Ok(DeliveryStatus::Failed);
        }
        let parent = v1::RunParent {
            namespace: parent.namespace.clone(),
            run_id: parent.run_id.clone(),
            run_uid: parent.uid.to_string(),
            step: head.notify.as_ref().map_or_else(|| parent.step.clone(), ToString::to_string),
        };
        let end = Some(to_proto::child_end(head));
        let request = peer::ChildEndedRequest { parent: Some(parent), child_uid: uid_to_proto(info.uid), end };
        self.clients.messages.child_ended(request).await?;
        crash_point::reached(CrashPoint::ParentTold);
        self.record(entry, Command::ParentNotified).await
    }

    async fn acquire(&self, entry: &OutboxEntry, info: &RunInfo, head: &RunHead) -> Result<DeliveryStatus, DeliveryError> {
        let Some(slot) = &head.slot else { return Ok(DeliveryStatus::Done) };
        let runs = HeldRuns::with(info);
        // A calendar holds back all changes that have not begun, also those to which group 0 has granted a slot.
        let has_begun = head.generation > 0;
        if !has_begun && self.is_held_by_calendar(&runs) {
            return Ok(self.wait_for_release(runs));
        }
        // A run that still waits for its concurrency slot ends here, without a command to group 0. This is the most
        // frequent case.
        match self.clients.system.slot_status(entry.uid, claim(head))? {
            Some(SlotStatus::Waiting) if slot.on_conflict != OnConflict::Replace => return Ok(DeliveryStatus::Waits),
            // Only the run itself ends its claim, so a replica that lags behind is right, too.
            Some(SlotStatus::Held) => return self.record(entry, Command::SlotGranted).await,
            // A run that is still parked although nothing holds it back has to ask again. Its request
            // lets the other parked runs of the workflow continue, too.
            Some(SlotStatus::Parked) if self.stays_parked(&runs)? => return Ok(self.wait_for_release(runs)),
            _ => {}
        }
        let may_be_held = is_change(info) && self.clients.system.objectives().may_hold_changes(&info.namespace);
        let answer = self.flow(acquire_command(self.led.shard, info, head, slot, may_be_held)).await?;
        match answer.status {
            SlotStatus::Held => self.record(entry, Command::SlotGranted).await,
            SlotStatus::Refused => {
                let limit = self.clients.system.slot_of(entry.uid)?.map_or(slot.limit, |standing| standing.limit);
                let reason = format!("{limit} other runs hold the concurrency key {:?}", slot.key);
                self.record(entry, Command::SlotDenied { reason }).await
            }
            SlotStatus::Waiting => {
                let replaced = if answer.is_partial() {
                    self.clients.system.slot_replaced(entry.uid, claim(head))?.ok_or(DeliveryError::Outdated)?
                } else {
                    answer.replaces
                };
                let waits = || self.store.run_head(entry.uid).map(|head| head.is_some_and(|head| head.status == RunStatus::Queued));
                cancel_replaced(replaced, waits, |run| self.replace(info, run)).await?;
                Ok(DeliveryStatus::Waits)
            }
            SlotStatus::Parked => Ok(self.wait_for_release(runs)),
            // The run has released its concurrency slot meanwhile.
            SlotStatus::Released => Ok(DeliveryStatus::Done),
        }
    }

    /// Remembers to look at these runs again when nothing holds them back any more.
    fn wait_for_release(&self, runs: HeldRuns) -> DeliveryStatus {
        self.held.add(runs);
        DeliveryStatus::Waits
    }

    /// Returns true if runs that were held back may begin now. Each of them is reported once.
    pub(super) fn has_released(&self) -> Result<bool, StoreError> {
        self.held.forget_released(|runs| Ok(self.is_held_by_calendar(runs) || self.stays_parked(runs)?))
    }

    fn is_held_by_calendar(&self, runs: &HeldRuns) -> bool {
        runs.are_changes && self.clients.system.resources().holding_changes(self.clients.clock.now()).is_some()
    }

    /// True if the workflow of parked runs is paused, or if they are changes and an objective holds changes back.
    fn stays_parked(&self, runs: &HeldRuns) -> Result<bool, StoreError> {
        let system = &self.clients.system;
        let is_paused = system.flow().paused_workflow(&runs.namespace, &runs.workflow).is_some();
        Ok(is_paused || runs.are_changes && system.holding_changes(&runs.namespace, self.clients.clock.now())?.is_some())
    }

    /// Cancels a run that has or waits for a concurrency slot, so that the run `by` gets the slot.
    async fn replace(&self, by: &RunInfo, run: SlotRun) -> Result<(), DeliveryError> {
        let child = peer::ChildRun {
            namespace: by.namespace.clone(),
            run_id: run.run_id,
            run_uid: uid_to_proto(run.uid),
            principal: Some(to_proto::principal(&by.principal)),
            ..Default::default()
        };
        let reason = format!("replaced by run {}", by.run_id);
        let request = peer::CancelChildRequest { child: Some(child), reason, no_compensate: false };
        self.clients.messages.cancel_child(request).await?;
        Ok(())
    }

    async fn flow(&self, command: FlowCommand) -> Result<quorus_node_state::system::SlotAnswer, DeliveryError> {
        match self.clients.port.propose(&SystemCommand::Flow(command)).await? {
            SystemAnswer::Flow(FlowAnswer::Slot(answer)) => Ok(answer),
            _ => Err(DeliveryError::Answer),
        }
    }

    /// Records the answer in the run. If the run refuses the command, the entry is no longer in its
    /// outbox.
    pub(super) async fn record(&self, entry: &OutboxEntry, command: Command) -> Result<DeliveryStatus, DeliveryError> {
        let (sender, receiver) = oneshot::channel();
        let reply = Reply::within(move |answer| drop(sender.send(answer)));
        let request = Request { uid: Some(entry.uid), ask: Ask::Command(command), credit: None, reply, permit: None };
        self.led.deliver(&entry.key, request);
        match receiver.await.unwrap_or(Err(Refusal::OutcomeUnknown)) {
            Ok(_) | Err(Refusal::Rejected(_)) => Ok(DeliveryStatus::Done),
            Err(refusal) => Err(DeliveryError::Refusal(refusal)),
        }
    }
}

/// Returns the number of the run's request for a concurrency slot. It rises each time that the run asks again after a
/// repair.
fn claim(head: &RunHead) -> u64 {
    u64::from(head.generation)
}

/// Creates the command with which a run asks for its concurrency slot. `may_be_held` is true if the run is a change and
/// an objective can hold it back.
fn acquire_command(shard: u32, info: &RunInfo, head: &RunHead, slot: &SlotState, may_be_held: bool) -> FlowCommand {
    let change = is_change(info);
    // Not the version that the run was migrated to: a run that waits for its slot keeps the limit that it asked with.
    let version = info.version;
    let claim = claim(head);
    let key = SlotKey { namespace: info.namespace.clone(), workflow: info.workflow.clone(), key: slot.key.clone() };
    let run = SlotRun { uid: info.uid, run_id: info.run_id.clone(), shard, claim, since: quorus_engine::Timestamp(0) };
    let on_conflict = match slot.on_conflict {
        OnConflict::Queue => SlotConflict::Queue,
        OnConflict::Reject => SlotConflict::Reject,
        OnConflict::Replace => SlotConflict::Replace,
    };
    // A repaired run is not new: it had begun before it failed.
    let started_at = if may_be_held { start_behind_others(head.started_at) } else { head.started_at };
    let begins = (head.generation == 0).then_some(started_at);
    FlowCommand::AcquireSlot { key, limit: slot.limit, version, run, on_conflict, begins, change }
}

/// Cancels the runs that a run replaces, the newest one first. If the slot became free before all waiting runs are cancelled,
/// one of them would begin.
///
/// Stops as soon as the run that replaces them no longer waits for the slot. Then a newer run has replaced it, and cancels the
/// rest. So no run is cancelled again and again if many runs replace each other at once.
async fn cancel_replaced<F: Future<Output = Result<(), DeliveryError>>>(
    replaced: Vec<SlotRun>,
    waits: impl Fn() -> Result<bool, StoreError>,
    cancel: impl Fn(SlotRun) -> F,
) -> Result<(), DeliveryError> {
    for run in replaced.into_iter().rev() {
        if !waits()? {
            break;
        }
        cancel(run).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use quorus_engine::{RunUid, Timestamp};

    use super::*;

    #[test]
    fn a_change_that_can_be_held_back_is_parked_behind_runs_that_were_started_later() {
        let begins = |started_at, may_be_held| {
            let head = RunHead { started_at: Timestamp(started_at), ..RunHead::default() };
            match acquire_command(1, &RunInfo::default(), &head, &SlotState::default(), may_be_held) {
                FlowCommand::AcquireSlot { begins, .. } => begins.unwrap(),
                other => panic!("{other:?}"),
            }
        };
        let (first, second, no_change) = (begins(1, true), begins(2, true), begins(1_700_000_000_000, false));
        assert_eq!(no_change, Timestamp(1_700_000_000_000));
        assert!(no_change < first && first < second);
    }

    #[tokio::test]
    async fn a_run_that_was_replaced_itself_replaces_no_further_runs() {
        let run = |uid| SlotRun { uid: RunUid(uid), run_id: String::new(), shard: 1, claim: 0, since: Timestamp(0) };
        let cancelled = RefCell::new(Vec::new());
        let cancel = |run: SlotRun| {
            cancelled.borrow_mut().push(run.uid);
            std::future::ready(Ok(()))
        };
        cancel_replaced((1..=4).map(run).collect(), || Ok(cancelled.borrow().len() < 2), cancel).await.unwrap();
        assert_eq!(*cancelled.borrow(), [RunUid(4), RunUid(3)]);
    }
}
