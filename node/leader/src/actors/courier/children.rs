//! Delivers what a step owes to its child run.
//!
//! A cancellation goes from each run to its children, one level after the other. A recursion starts new levels just as
//! fast, so the cancellation would never reach the last one. Therefore the start of a deep child run waits while the
//! highest run above it is stopped.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::StreamExt as _;
use parking_lot::Mutex;
use quorus_engine::{
    Ancestry, ChildState, Command, EventKind, FunctionChild, Millis, Owed, Payload, Principal, RunInfo, RunStatus, RunUid, StepId,
    StepState,
};
use quorus_node_base::{crash_point, crash_point::CrashPoint};
use quorus_node_request::wire::{from_proto, to_proto};
use quorus_node_request::{
    labels,
    wire::errors::{self, reason},
};
use quorus_node_state::{
    codec::uid_to_proto,
    store::{StoreError, digest},
};
use quorus_proto::{peer, v1};
use tokio::sync::RwLock;
use tonic::Status;

use super::deliver::{DeliveryContext, DeliveryError, DeliveryStatus};
use crate::actors::OutboxEntry;

/// From this depth on, the start of a child run asks whether the highest run above it is stopped. Most workflows are not
/// that deep, and so need no further request.
const DEEP: u32 = 4;
/// How many deliveries to the child runs of one function are under way at a time.
const AT_ONCE: usize = 16;
/// How long the start of a deep child run waits for the answer. The shard of the highest run may have no leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How long such a start waits for its cancellation. None may come, for example if a run in between is past a point of
/// no return. The next scan of the outbox then delivers the start.
const STOP_WITHIN: Millis = Millis(60_000);

/// For each run, a lock that each start of a child shares until it is recorded. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct ChildStarts(Arc<Mutex<BTreeMap<RunUid, Arc<RwLock<()>>>>>);

impl ChildStarts {
    fn of(&self, parent: RunUid) -> Arc<RwLock<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(parent).or_default().clone()
    }
}

impl DeliveryContext {
    /// Delivers what a step owes to its child runs.
    pub(super) async fn deliver_step(&self, entry: &OutboxEntry, step: &StepId) -> Result<DeliveryStatus, DeliveryError> {
        let Some((info, state)) = self.owing_step(entry.uid, step)? else {
            return Ok(DeliveryStatus::Done);
        };
        let deliveries: Vec<_> = state.owed().map(|owed| self.deliver_to_child(entry, step, &info, &state, owed)).collect();
        // No delivery is dropped halfway if another one fails.
        let results: Vec<_> = futures::stream::iter(deliveries).buffer_unordered(AT_ONCE).collect().await;
        let statuses = results.into_iter().collect::<Result<Vec<_>, _>>()?;
        let soonest_again = [DeliveryStatus::Failed, DeliveryStatus::NoRoom, DeliveryStatus::Waits];
        Ok(soonest_again.into_iter().find(|status| statuses.contains(status)).unwrap_or(DeliveryStatus::Done))
    }

    async fn deliver_to_child(
        &self,
        entry: &OutboxEntry,
        step: &StepId,
        info: &RunInfo,
        state: &StepState,
        (owed, child, begun): (Owed, &ChildState, Option<&FunctionChild>),
    ) -> Result<DeliveryStatus, DeliveryError> {
        match owed {
            Owed::StartChild => {
                let Some(head) = self.store.run_head(entry.uid)? else { return Ok(DeliveryStatus::Done) };
                let plan = self.clients.plans.get(&self.store, digest(info, &head))?;
                let ancestry = Ancestry::of_child(info, &head, &plan, step);
                if self.waits_for_stop(info, state, &ancestry).await {
                    return Ok(DeliveryStatus::Waits);
                }
                let mut run = self.child_run(info, step, state, child);
                if let Some(begun) = begun {
                    run.input = self.input_of(entry.uid, step, begun)?.as_ref().map(to_proto::payload);
                    run.key_seed = info.begun_child_key_seed(step, state, begun, &child.workflow).0.to_vec().into();
                }
                if let Some(root) = ancestry.root {
                    (run.root_run_id, run.root_uid) = (root.run_id, uid_to_proto(root.uid));
                }
                let starts = self.starts.of(entry.uid);
                let mut under_way = Some(starts.read().await);
                let answer = loop {
                    match self.clients.messages.start_child(peer::StartChildRequest { child: Some(run.clone()) }).await {
                        Err(status) if errors::reason_of(&status).as_deref() == Some(reason::QUOTA_EXCEEDED) => {
                            if run.is_only_child || !self.is_only_child(entry.uid, step, state, child)? {
                                return Ok(DeliveryStatus::NoRoom);
                            }
                            // Another child may have been started, and not be recorded yet.
                            drop(under_way.take());
                            let Ok(alone) = tokio::time::timeout(ANSWER_WITHIN, starts.write()).await else {
                                return Ok(DeliveryStatus::NoRoom);
                            };
                            under_way = Some(alone.downgrade());
                            if !self.is_only_child(entry.uid, step, state, child)? {
                                return Ok(DeliveryStatus::NoRoom);
                            }
                            run.is_only_child = true;
                        }
                        answer => break answer?,
                    }
                };
                crash_point::reached(CrashPoint::ChildAccepted);
                let command = match answer.refused {
                    None => Command::ChildStarted { step: step.clone(), child: child.uid },
                    Some(failure) => Command::ChildRefused { step: step.clone(), child: child.uid, failure: from_proto::failure(failure) },
                };
                self.record(entry, command).await
            }
            Owed::LookAtChild => {
                let answer = self.look_at(&info.namespace, &child.run_id, child.uid).await?;
                let over = |status| Command::ChildEnded {
                    step: step.clone(),
                    child: child.uid,
                    status,
                    output: None,
                    failure: None,
                    no_return: false,
                    unknown_result: false,
                };
                let command = match (answer.status(), answer.succeeded) {
                    (_, Some(end)) => ended(step, child.uid, end)?,
                    // Without a status, the run was removed or never started.
                    (v1::RunStatus::Failed | v1::RunStatus::Unspecified, None) => over(RunStatus::Failed),
                    (v1::RunStatus::Cancelled, None) => over(RunStatus::Cancelled),
                    (v1::RunStatus::Terminated, None) => over(RunStatus::Terminated),
                    // The run is active again. It tells its parent when it has ended.
                    (_, None) => Command::ChildStarted { step: step.clone(), child: child.uid },
                };
                self.record(entry, command).await
            }
            Owed::CancelChild => {
                let reason = child.cancel.clone().unwrap_or_default();
                // If this run was cancelled without compensation, its children must not compensate
                // either.
                let head = self.store.run_head(entry.uid)?;
                let no_compensate = head.is_some_and(|head| head.status == RunStatus::Cancelling && !head.cancel_compensates);
                let request = peer::CancelChildRequest { child: Some(self.child_run(info, step, state, child)), reason, no_compensate };
                match self.clients.messages.cancel_child(request).await?.ended {
                    Some(end) => self.record(entry, ended(step, child.uid, end)?).await,
                    // The child run is still being cancelled. It tells its parent when it has
                    // ended.
                    None => Ok(DeliveryStatus::Waits),
                }
            }
            Owed::CompensateChild => {
                let request = peer::CompensateChildRequest {
                    namespace: info.namespace.clone(),
                    run_id: child.run_id.clone(),
                    run_uid: uid_to_proto(child.uid),
                    notify: step.to_string(),
                    reason: format!("run {} undoes its step {step}", info.run_id),
                    principal: Some(to_proto::principal(&info.principal)),
                };
                let answer = self.clients.messages.compensate_child(request).await?;
                let command = match (answer.refused, answer.ended) {
                    (Some(failure), _) => {
                        Command::ChildRefused { step: step.clone(), child: child.uid, failure: from_proto::failure(failure) }
                    }
                    (None, Some(end)) => ended(step, child.uid, end)?,
                    (None, None) => Command::ChildStarted { step: step.clone(), child: child.uid },
                };
                self.record(entry, command).await
            }
            Owed::NotifyParent | Owed::AcquireSlot | Owed::ReleaseSlot => Ok(DeliveryStatus::Done),
        }
    }

    /// Reads a step and the info of its run. A run with damaged values can still cancel its children.
    fn owing_step(&self, uid: RunUid, step: &StepId) -> Result<Option<(RunInfo, StepState)>, DeliveryError> {
        let damage = match self.store.run_info(uid).and_then(|info| self.store.step(uid, step).map(|state| info.zip(state))) {
            Err(error) if error.is_damage() => error,
            read => return Ok(read?),
        };
        let Some(run) = self.store.load_without_values(uid)? else { return Ok(None) };
        let state = run.steps.get(step).filter(|state| matches!(state.owes(), Some(Owed::CancelChild))).ok_or(damage)?;
        Ok(Some((run.info, StepState::clone(state))))
    }

    /// Reads the input of a function's child run from its `Begin`.
    fn input_of(&self, uid: RunUid, step: &StepId, child: &FunctionChild) -> Result<Option<Payload>, StoreError> {
        match self.store.journal(uid, step, child.seq, 1, usize::MAX)?.pop().map(|(_, event)| event.kind) {
            Some(EventKind::StepJournaled { entry, .. }) => Ok(entry.value),
            _ => Err(StoreError::Missing { what: "entries of a journal", uid }),
        }
    }

    /// True if no child of this run is open, and this is the first that is to be started.
    fn is_only_child(&self, uid: RunUid, step: &StepId, state: &StepState, child: &ChildState) -> Result<bool, DeliveryError> {
        let is_first = state.owed().next().is_some_and(|(_, first, _)| first.uid == child.uid);
        // This keeps all other steps of a loop from reading the whole run.
        if !is_first || self.store.first_owing_step(uid)?.as_ref() != Some(step) {
            return Ok(false);
        }
        let has_open_child =
            |state: &StepState| !state.status.is_final() && state.child_runs().any(|child| child.started && child.ended.is_none());
        Ok(self.store.load_run(uid)?.is_some_and(|run| !run.steps.values().any(|state| has_open_child(state))))
    }

    /// True if the start of a child run is delayed, because a cancellation is probably on its way to this run.
    async fn waits_for_stop(&self, info: &RunInfo, state: &StepState, ancestry: &Ancestry) -> bool {
        use v1::RunStatus::{Cancelled, Cancelling, Compensating, Failed, Failing, Terminated};

        let is_recent = state.started_at.is_some_and(|since| self.clients.clock.now() < since.plus(STOP_WITHIN));
        let Some(root) = ancestry.root.as_ref().filter(|root| ancestry.depth >= DEEP && root.uid != info.uid && is_recent) else {
            return false;
        };
        let Ok(Ok(root)) = tokio::time::timeout(ANSWER_WITHIN, self.look_at(&info.namespace, &root.run_id, root.uid)).await else {
            return false;
        };
        matches!(root.status(), Failing | Cancelling | Compensating | Failed | Cancelled | Terminated)
    }

    async fn look_at(&self, namespace: &str, run_id: &str, uid: RunUid) -> Result<peer::LookAtRunResponse, Status> {
        let request = peer::LookAtRunRequest {
            namespace: namespace.to_owned(),
            run_id: run_id.to_owned(),
            run_uid: uid_to_proto(uid),
            child_step: String::new(),
        };
        self.clients.messages.look_at_run(request).await
    }

    /// Describes a child run to the leader that starts it.
    fn child_run(&self, info: &RunInfo, step: &StepId, state: &StepState, child: &ChildState) -> peer::ChildRun {
        let principal = |principal: &Principal| Some(to_proto::principal(principal));
        peer::ChildRun {
            namespace: info.namespace.clone(),
            run_id: child.run_id.clone(),
            run_uid: uid_to_proto(child.uid),
            workflow: child.workflow.clone(),
            version: child.version.unwrap_or(0),
            input: state.child_input().map(to_proto::payload),
            parent: Some(v1::RunParent {
                namespace: info.namespace.clone(),
                run_id: info.run_id.clone(),
                run_uid: info.uid.to_string(),
                step: step.to_string(),
            }),
            traceparent: self.clients.traces.traceparent(info, step, state.attempt),
            tracestate: info.tracestate.clone(),
            principal: principal(&info.principal),
            root_principal: principal(info.starter()),
            depth: info.depth().saturating_add(1),
            dry_run: info.dry_run,
            key_seed: info.child_key_seed(step, state, &child.workflow).0.to_vec().into(),
            restores: info.restores,
            first_run_id: info.first_ancestor().0.to_owned(),
            first_uid: uid_to_proto(info.first_ancestor().1),
            labels: labels::handed_on(&info.labels),
            ..peer::ChildRun::default()
        }
    }
}

fn ended(step: &StepId, child: RunUid, end: peer::ChildEnd) -> Result<Command, DeliveryError> {
    from_proto::child_end(step.clone(), child, end).ok_or(DeliveryError::Answer)
}
