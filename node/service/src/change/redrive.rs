//! Redrives an item that has failed for good: after its run has ended, a new run executes the item
//! again. The item's run is the parent of the new one.
//!
//! The id and the uid of the new run follow from the item, so a repeated request finds the same
//! run. If that run is active, nothing happens; if it failed, it is retried. The item stays a dead
//! letter until the new run has succeeded, and its end was delivered to the parent (see
//! [`children`]).
//!
//! The parent is not opened again, because others may have acted on its outcome.

use std::time::Duration;

use futures::FutureExt;
use prost::Message as _;
use quorus_engine::{Command, Event, EventKind, Parent, Payload, Run, RunInfo, RunUid, SkipCause, StepId, StepState, StepStatus};
use quorus_node_leader::mailboxes::{Ask, LedShard};
use quorus_node_request::{
    routing::RunKey,
    wire::{MESSAGE_BYTES_MAX, RequestContext, errors, errors::reason, from_proto, limits},
};
use quorus_node_state::{codec, store::ShardStore};
use quorus_proto::{peer::RedriveItemRequest, v1};
use sha2::{Digest, Sha256};
use tonic::{Code, Status};

use super::{dead_letters, item_repairs::redrive_note};
use crate::{
    ServiceContext, ask_run, change_once,
    internal::children,
    read::fresh::{RunPresence, presence},
    run_error, uid_of,
};

/// How long the start of the new run, and its retry, may take. They may have to wait for a leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Redrives an item. This node leads the shard of the item's run. Returns the id of the run that
/// executes the item again.
pub async fn redrive(context: &ServiceContext, led: &LedShard, message: &v1::RedriveDeadLetterRequest) -> Result<String, Status> {
    limits::check_reason(&message.reason)?;
    let permit = context.admission.change()?;
    let (namespace, run_id) = (&message.namespace, &message.run_id);
    let store = context.store(led.shard);
    led.confirm().await?;
    let uid = uid_of(&store, namespace, run_id, &message.run_uid)?;
    let item = StepId::from(message.step.as_str());
    let Some(generation) = dead_letters::item(context, &store, uid, &item)? else {
        // An earlier copy of this request may have started a run that has already settled the item.
        let state = store.step(uid, &item).map_err(|error| errors::internal(&error))?;
        if let Some(id) = state.map(|state| redrive_id(uid, &item, state.generation))
            && let RunPresence::Active | RunPresence::Ended =
                presence(context, &RequestContext::within(ANSWER_WITHIN), (namespace, &id), "").await?
        {
            return Ok(id);
        }
        return Err(dead_letters::not_a_dead_letter(run_id, &message.step));
    };
    let run = load(context, &store, uid)?.ok_or_else(|| errors::run_not_found(namespace, run_id))?;
    if !run.head().status.is_final() {
        let why = format!("run {run_id:?} is active; its items can be redriven when it has ended");
        return Err(errors::status(Code::FailedPrecondition, reason::RUN_NOT_ENDED, why));
    }
    let principal = from_proto::principal(message.principal.clone());
    let item_run = ItemRun::of(context, &store, &run, &item, generation, principal.clone())?;
    let (new_id, request) = (item_run.info.run_id.clone(), item_run.request());
    if request.encoded_len() > MESSAGE_BYTES_MAX {
        let why = format!("{item} can't be executed alone: what it reads of other steps has more than 8 MiB");
        return Err(errors::status(Code::FailedPrecondition, reason::NOT_REDRIVABLE, why));
    }

    let text = redrive_note(item.as_str(), &new_id, &message.reason);
    let kind = quorus_engine::NoteKind::Redrive(item.clone(), new_id.clone());
    let annotate = Ask::Command(Command::Annotate { principal, text, incident: false, kind });
    if let Err(refusal) = ask_run(led, &RunKey::new(namespace, run_id), None, annotate, Some(permit)).await {
        return Err(run_error(namespace, run_id, &refusal));
    }
    // Boxed, because the compiler limits how deep futures are nested.
    let started = children::redrive_item(context, &RequestContext::within(ANSWER_WITHIN), request).boxed().await?;
    if started.existing {
        retry(context, message, &new_id).boxed().await?;
    }
    Ok(new_id)
}

/// Retries the run that an earlier request has started for the item, if it has failed.
async fn retry(context: &ServiceContext, message: &v1::RedriveDeadLetterRequest, run_id: &str) -> Result<(), Status> {
    let mut retry = v1::RetryRunRequest {
        namespace: message.namespace.clone(),
        run_id: run_id.to_owned(),
        // A retry refuses a long reason. The note in the item's run has all of it.
        reason: limits::short_reason(&message.reason),
        principal: message.principal.clone(),
        ..v1::RetryRunRequest::default()
    };
    let principal = from_proto::principal(message.principal.clone());
    let command = Command::Retry { principal, reason: retry.reason.clone(), raise_budget: 0.0, keep_journal: false };
    match change_once(context, &RequestContext::within(ANSWER_WITHIN), &mut retry, &command).await {
        Ok(_) => Ok(()),
        // The run is active, or has succeeded.
        Err(status) if matches!(errors::reason_of(&status).as_deref(), Some(reason::RUN_ACTIVE | reason::NOT_RETRYABLE)) => Ok(()),
        Err(status) => Err(status),
    }
}

/// Loads a run in the form that the engine works with.
fn load(context: &ServiceContext, store: &ShardStore, uid: RunUid) -> Result<Option<Run>, Status> {
    let Some(loaded) = store.load_run(uid).map_err(|error| errors::internal(&error))? else { return Ok(None) };
    let plan = context.plans.get(store, loaded.digest()).map_err(|error| errors::internal(&error))?;
    Ok(Some(Run::load(loaded.info, loaded.head, loaded.steps, loaded.signals, plan)))
}

/// The data for the new run of a redriven item.
struct ItemRun {
    info: RunInfo,
    ended: Vec<EventKind>,
    definition: bytes::Bytes,
}

impl ItemRun {
    fn of(
        context: &ServiceContext,
        store: &ShardStore,
        run: &Run,
        item: &StepId,
        generation: u32,
        principal: quorus_engine::Principal,
    ) -> Result<Self, Status> {
        let refuse =
            |why: &str| errors::status(Code::FailedPrecondition, reason::NOT_REDRIVABLE, format!("{item} can't be executed alone: {why}"));
        let definition = store.definition(&run.digest()).map_err(|error| errors::internal(&error))?;
        let workflow =
            definition.and_then(|definition| v1::Workflow::decode(definition).ok()).ok_or_else(|| refuse("its workflow is not kept"))?;
        let (container, position) = item.as_item().ok_or_else(|| refuse("it is no item"))?;
        let key = run.head().slot.as_ref().map_or("", |slot| slot.key.as_str());
        let alone = quorus_language::item_workflow(&workflow, container.planned(), key)
            .ok_or_else(|| refuse("it belongs to the end of its run"))?;
        let value = value_of(run, &container, position).ok_or_else(|| refuse("the list that it is from is not kept"))?;
        let (definition, digest) = quorus_language::canonical(&alone.workflow);
        let plan = context.plans.compile(&digest, definition.clone()).map_err(|error| refuse(&error.to_string()))?;

        let list = Payload::json(&serde_json::Value::Array(vec![value]));
        let mut ended = vec![end(
            &alone.list.as_str().into(),
            Some(&StepState { status: StepStatus::Succeeded, output: Some(list), ..StepState::default() }),
        )];
        ended.extend(
            alone
                .reads
                .iter()
                .map(|step| end(&step.as_str().into(), run.seen_by_item(item, &format!("{}{step}", alone.prefix).as_str().into()))),
        );
        let input = match run.parameters_around(&container) {
            Some(parameters) => Payload::json(&parameters),
            None if alone.prefix.is_empty() => run.info().input.clone(),
            None => return Err(refuse("the parameters of its template can't be evaluated")),
        };

        let of = run.info();
        let uid = uid_of_redriven(of.uid, item, generation);
        let info = RunInfo {
            run_id: run_id_of(uid),
            uid,
            version: run.head().migrated.as_ref().map_or(of.version, |migrated| migrated.version),
            digest,
            input,
            principal,
            request_id: uid.to_string(),
            key_seed: of.key_seed.map(|_| quorus_engine::KeySeed(of.idempotency_key(item, generation))),
            deadline: None,
            expected_by: None,
            retention: plan.retention,
            parent: Some(Parent { namespace: of.namespace.clone(), run_id: of.run_id.clone(), uid: of.uid, step: item.to_string() }),
            root_principal: Some(of.starter().clone()),
            // No stop of the runs above is passed on to this one.
            ancestry: of.ancestry.as_ref().map(|ancestry| Box::new(quorus_engine::Ancestry { root: None, ..(**ancestry).clone() })),
            ..of.clone()
        };
        Ok(Self { info, ended, definition })
    }

    fn request(&self) -> RedriveItemRequest {
        let started = EventKind::RunStarted(Box::new(self.info.clone()));
        let events = std::iter::once(&started).chain(&self.ended);
        RedriveItemRequest {
            namespace: self.info.namespace.clone(),
            run_id: self.info.run_id.clone(),
            // The leader that starts the run sets the time of these events.
            events: events.map(|kind| codec::encode_event(&Event { time: quorus_engine::Timestamp(0), kind: kind.clone() })).collect(),
            definition: self.definition.clone(),
        }
    }
}

/// The value of an item, from the list that its container got as input.
fn value_of(run: &Run, container: &StepId, position: u32) -> Option<serde_json::Value> {
    let list = run.step(container)?.input.as_ref()?;
    let mut items: Vec<serde_json::Value> = serde_json::from_slice(&list.data).ok()?;
    let position = usize::try_from(position).ok()?;
    (position < items.len()).then(|| items.swap_remove(position))
}

/// The recorded end of a step that the item may read. A step that failed or was skipped does not
/// hold up the new run, because the item has already begun after that step in its first run.
fn end(step: &StepId, state: Option<&StepState>) -> EventKind {
    let has_ended = |state: &&StepState| matches!(state.status, StepStatus::Succeeded | StepStatus::Failed | StepStatus::Skipped);
    let state = state.filter(has_ended);
    let status = state.map_or(StepStatus::Skipped, |state| state.status);
    let skip = match status {
        StepStatus::Skipped => {
            Some(state.and_then(|state| state.skip).filter(|skip| *skip == SkipCause::Operator).unwrap_or(SkipCause::If))
        }
        _ => None,
    };
    EventKind::StepEnded {
        step: step.clone(),
        status,
        output: state.and_then(|state| state.output.clone()),
        failure: state.and_then(|state| state.failure.clone()),
        skip,
        handled: status == StepStatus::Failed,
        undo: false,
        keeps_items: false,
    }
}

/// The id of the run that redrives this failure of an item.
pub(super) fn redrive_id(run: RunUid, item: &StepId, generation: u32) -> String {
    run_id_of(uid_of_redriven(run, item, generation))
}

fn run_id_of(uid: RunUid) -> String {
    format!("redrive-{uid}")
}

/// The uid of the new run. It is the same for every request about this failure of the item.
fn uid_of_redriven(run: RunUid, item: &StepId, generation: u32) -> RunUid {
    let mut hash = Sha256::new();
    hash.update(run.to_bytes());
    hash.update(generation.to_be_bytes());
    hash.update(item.as_str());
    let mut uid = [0; 16];
    uid.copy_from_slice(&hash.finalize()[..16]);
    RunUid(u128::from_be_bytes(uid))
}
