//! Items that have failed for good: finds them, settles them, and discards them by request.

use quorus_engine::{Command, RunUid, StepId};
use quorus_node_leader::{
    actors::DeadLetter,
    mailboxes::{Ask, LedShard},
};
use quorus_node_request::{
    routing::RunKey,
    wire::{errors, errors::reason, from_proto, limits},
};
use quorus_node_state::{
    replica::{BatchAnswer, RecordAnswer},
    store::{RunPlace, ShardStore},
};
use quorus_proto::{log, v1};
use tonic::{Code, Status};

use super::item_repairs::discard_note;
use crate::{ServiceContext, ask_run, run_error, uid_of};

/// The generation of an item that is a dead letter; `None` if the item is not one.
pub(crate) fn item(context: &ServiceContext, store: &ShardStore, uid: RunUid, item: &StepId) -> Result<Option<u32>, Status> {
    let state = store.step(uid, item).map_err(|error| errors::internal(&error))?;
    let place = RunPlace { uid, step: Some(item.clone()) };
    let found = DeadLetter::at(store, &context.plans, &place).map_err(|error| errors::internal(&error))?;
    Ok(state.filter(|_| found.is_some()).map(|state| state.generation))
}

/// Marks an item as settled, so that it is no longer listed as a dead letter. Returns false if the
/// item has changed in the meantime.
pub(crate) async fn settle(led: &LedShard, uid: RunUid, item: &StepId, generation: u32) -> Result<bool, Status> {
    let discard = log::DiscardDeadLetter { run_uid: bytes::Bytes::copy_from_slice(&uid.to_bytes()), step: item.to_string(), generation };
    match led.propose(log::Record { discards: vec![discard], ..log::Record::default() }).await {
        Ok(Some(RecordAnswer::Batches(answers))) if answers == [BatchAnswer::Applied] => Ok(true),
        Ok(Some(RecordAnswer::Batches(answers))) if answers == [BatchAnswer::StaleSequence] => Ok(false),
        _ => Err(errors::outcome_unknown()),
    }
}

/// Discards the dead letter of an item. The reason is recorded in the run's history first. This node
/// leads the shard of the run.
pub async fn discard(context: &ServiceContext, led: &LedShard, message: &v1::DiscardDeadLetterRequest) -> Result<(), Status> {
    limits::check_reason(&message.reason)?;
    let permit = context.admission.change()?;
    let (namespace, run_id) = (&message.namespace, &message.run_id);
    let store = context.store(led.shard);
    led.confirm().await?;
    let uid = uid_of(&store, namespace, run_id, &message.run_uid)?;
    let step = StepId::from(message.step.as_str());
    let generation = item(context, &store, uid, &step)?.ok_or_else(|| not_a_dead_letter(run_id, &message.step))?;
    let text = discard_note(&message.step, &message.reason);
    let kind = quorus_engine::NoteKind::Discard(step.clone());
    let annotate = Command::Annotate { principal: from_proto::principal(message.principal.clone()), text, incident: false, kind };
    let key = RunKey::new(namespace, run_id);
    ask_run(led, &key, None, Ask::Command(annotate), Some(permit)).await.map_err(|refusal| run_error(namespace, run_id, &refusal))?;
    if settle(led, uid, &step, generation).await? { Ok(()) } else { Err(not_a_dead_letter(run_id, &message.step)) }
}

/// The error for an item that is no dead letter.
pub(crate) fn not_a_dead_letter(run_id: &str, step: &str) -> Status {
    let message = format!("{step:?} of run {run_id:?} is not an item that failed for good, or was discarded already");
    errors::status(Code::FailedPrecondition, reason::NO_DEAD_LETTER, message)
}
