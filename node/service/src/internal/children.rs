//! What runs on different shards tell each other, such as the start and the end of a child run.
//! Each message is brought to the leader of the receiving run's shard, and carried out there.
//!
//! Each function is safe to repeat. The parent chooses the uid of a child, which is also the
//! request id of the child's start. So a second start finds the run of the first one.

use futures::FutureExt;
use quorus_engine::{
    Ancestry, Command, EventKind, Failure, KeySeed, Parent, PlannedStep, Principal, Rejection, RootRun, RunHead, RunInfo, RunStatus,
    RunUid, StepId, failure_type,
};
use quorus_node_leader::mailboxes::{Ask, LedShard, OnConflict, OnReuse, Refusal, StartAsk};
use quorus_node_request::{
    labels,
    routing::RunKey,
    wire::{RequestContext, errors, from_proto, to_proto},
};
use quorus_node_state::{
    codec,
    store::{ShardStore, digest},
};
use quorus_proto::{peer, peer::look_at_run_response::ChildNeed, v1};
use quorus_raft::GroupId;
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{
    LeaderCall, ServiceContext, ask_run,
    change::dead_letters,
    route::other_nodes,
    run_error,
    start::workflows::{pinned, version_taking},
};
use crate::{quotas, start::open_runs::check_quota, system::policies};

/// A row is `method(Request) -> Answer by function`, and the leader calls the function. With `Request.field`, that field names the run.
macro_rules! messages {
    ($($(#[$doc:meta])* $method:ident($request:ident $(. $field:ident)?) -> $answer:ident by $here:ident;)*) => {$(
        $(#[$doc])*
        pub async fn $method(
            context: &ServiceContext,
            request_context: &RequestContext,
            message: peer::$request,
        ) -> Result<peer::$answer, Status> {
            let run = &message$(.$field.clone().unwrap_or_default())?;
            let key = RunKey::new(&run.namespace, &run.run_id);
            let here = |led, key, message| $here(context, led, key, message);
            by_leader(context, request_context, key, message, here, |channel, request| async move {
                other_nodes::courier(channel).$method(request).await
            })
            .await
        }
    )*};
}

messages! {
    /// Starts a child run. A repeated request finds the run of the first one.
    start_child(StartChildRequest.child) -> StartChildResponse by start_child_here;
    /// Cancels a child run, or a run that another one replaces.
    cancel_child(CancelChildRequest.child) -> CancelChildResponse by cancel_child_here;
    /// Lets a child run undo what it has done.
    compensate_child(CompensateChildRequest) -> CompensateChildResponse by compensate_child_here;
    /// Tells a parent how its child run has ended.
    child_ended(ChildEndedRequest.parent) -> ChildEndedResponse by note_end_here;
    /// Says what has become of a run.
    look_at_run(LookAtRunRequest) -> LookAtRunResponse by look_here;
    /// Starts a run that executes a failed item of another run again.
    redrive_item(RedriveItemRequest) -> RedriveItemResponse by redrive_here;
}

/// Forwards a request to the leader of the run's shard. `here` handles it if this node is the leader; `there` calls
/// the same method on another node.
async fn by_leader<M, A, Here, There>(
    context: &ServiceContext,
    request_context: &RequestContext,
    key: RunKey,
    message: M,
    here: impl Fn(LedShard, RunKey, M) -> Here + Sync,
    there: impl Fn(Channel, Request<M>) -> There + Sync,
) -> Result<A, Status>
where
    M: Clone + Send + Sync,
    A: Send,
    Here: Future<Output = Result<A, Status>> + Send,
    There: Future<Output = Result<Response<A>, Status>> + Send,
{
    let (shard, group) = context.shard_of(&key.namespace, &key.run_id)?;
    let here = || async {
        let led = context.led.get(shard)?;
        Some(here(led, key.clone(), message.clone()).await)
    };
    // The request needs no permit here: the node that sent it limits how many it has in flight.
    let call = LeaderCall::new(context, request_context, &message).with_permit();
    call.of_shard(shard, group.as_ref(), here, there).await.map(Response::into_inner)
}

async fn start_child_here(
    context: &ServiceContext,
    led: LedShard,
    key: RunKey,
    message: peer::StartChildRequest,
) -> Result<peer::StartChildResponse, Status> {
    let child = message.child.unwrap_or_default();
    let uid = uid(&child.run_uid)?;
    let refuse = |failure: &Failure| Ok(peer::StartChildResponse { refused: Some(to_proto::failure(failure)) });
    let is_known = context.store(led.shard).run_head(uid).map_err(|error| errors::internal(&error))?.is_some();
    // The step waits until there is room. That could stop a workflow of an older cluster, so it needs the strict rules.
    let waits = !is_known && context.system.has_strict_rules();
    let _starting =
        if waits { Some(check_quota(context, &child.namespace, (child.depth, child.is_only_child), || Ok(false)).await?) } else { None };
    let start = match start_of(context, &child, uid).await? {
        Ok(start) => start,
        Err(failure) => return refuse(&failure),
    };
    if !is_known && let Some(failure) = objection(context, &child).await? {
        // An earlier copy of the request may have started the run on another leader.
        return if led.confirmed().await { refuse(&failure) } else { Err(errors::no_leader(led.shard)) };
    }
    let ask = Ask::Start(Box::new(start));
    let refused = match ask_run(&led, &key, None, ask, None).await {
        Ok(answer) if answer.uid == uid => None,
        Ok(_) | Err(Refusal::Rejected(Rejection::RunExists)) => {
            Some(refusal(failure_type::CHILD_REFUSED, format!("a run {:?} exists already", child.run_id)))
        }
        Err(Refusal::Rejected(Rejection::PolicyDenied(denial))) => Some(denial.failure()),
        Err(Refusal::Rejected(rejection)) => Some(refusal(failure_type::CHILD_REFUSED, rejection.to_string())),
        Err(other) => return Err(run_error(&child.namespace, &child.run_id, &other)),
    };
    Ok(peer::StartChildResponse { refused: refused.as_ref().map(to_proto::failure) })
}

/// Why a child run may not be started, although its workflow takes its input.
async fn objection(context: &ServiceContext, child: &peer::ChildRun) -> Result<Option<Failure>, Status> {
    let mut judged = quotas::check_bytes(context, &child.namespace);
    if judged.is_ok() && child.version != 0 && context.system.policies().policies().has(quorus_engine::PolicyPoint::Apply) {
        let version = crate::version_of(context, &child.namespace, &child.workflow, child.version).boxed().await?;
        let plan = context.plans.compile(&version.digest, version.workflow.clone()).map_err(|error| errors::internal(&error))?;
        judged = policies::judge_old_version(context, &version, &plan).map(drop);
    }
    let Err(status) = judged else { return Ok(None) };
    match status.code() {
        Code::ResourceExhausted => Ok(Some(refusal(failure_type::CHILD_REFUSED, status.message().to_owned()))),
        Code::FailedPrecondition => Ok(Some(refusal(failure_type::POLICY_DENIED, status.message().to_owned()))),
        _ => Err(status),
    }
}

async fn cancel_child_here(
    context: &ServiceContext,
    led: LedShard,
    key: RunKey,
    message: peer::CancelChildRequest,
) -> Result<peer::CancelChildResponse, Status> {
    let peer::CancelChildRequest { child, reason, no_compensate } = message;
    let child = child.unwrap_or_default();
    let uid = uid(&child.run_uid)?;
    let principal = principal(context, child.principal.clone());
    let command = Command::Cancel { principal, reason, compensate: !no_compensate };
    let refusal = match ask_run(&led, &key, Some(uid), Ask::Command(command), None).await {
        Ok(_) => None,
        Err(Refusal::Rejected(rejection)) => Some(rejection),
        Err(other) => return Err(run_error(&child.namespace, &child.run_id, &other)),
    };
    if is_still_executed(context, led.shard, uid)? {
        return Ok(peer::CancelChildResponse { ended: None });
    }
    if let Some(end) = end_of(context, led.shard, uid)? {
        return Ok(peer::CancelChildResponse { ended: Some(end) });
    }
    if refusal == Some(Rejection::UnknownRun) {
        // The child does not exist yet. Record it as a run that began and ended at once, so that a
        // late start finds it. If its workflow does not exist, a late start fails anyway.
        if !child.workflow.is_empty()
            && let Ok(start) = start_of(context, &child, uid).await?
        {
            let buried = ask_run(&led, &key, None, Ask::Bury(Box::new(start)), None).await;
            if let Err(other @ (Refusal::NotLeader { .. } | Refusal::OutcomeUnknown | Refusal::Broken(_))) = buried {
                return Err(run_error(&child.namespace, &child.run_id, &other));
            }
        }
        let never = peer::ChildEnd { status: v1::RunStatus::Terminated.into(), ..Default::default() };
        return Ok(peer::CancelChildResponse { ended: Some(end_of(context, led.shard, uid)?.unwrap_or(never)) });
    }
    Ok(peer::CancelChildResponse { ended: None })
}

async fn compensate_child_here(
    context: &ServiceContext,
    led: LedShard,
    key: RunKey,
    message: peer::CompensateChildRequest,
) -> Result<peer::CompensateChildResponse, Status> {
    let uid = uid(&message.run_uid)?;
    let notify = Some(message.notify.as_str().into());
    let principal = principal(context, message.principal.clone());
    let command = Command::Compensate { principal, reason: message.reason.clone(), notify };
    let rejection = match ask_run(&led, &key, Some(uid), Ask::Command(command), None).await {
        Ok(_) => return Ok(peer::CompensateChildResponse::default()),
        Err(Refusal::Rejected(rejection)) => rejection,
        Err(other) => return Err(run_error(&message.namespace, &message.run_id, &other)),
    };
    match rejection {
        // An earlier delivery of this request has started the compensation. The child tells its
        // parent when it is done.
        Rejection::RunActive(_) => Ok(peer::CompensateChildResponse::default()),
        Rejection::NothingToCompensate(_) => Ok(peer::CompensateChildResponse { refused: None, ended: end_of(context, led.shard, uid)? }),
        other => {
            let failure = refusal(failure_type::CHILD_REFUSED, format!("run {:?} can't undo what it did: {other}", message.run_id));
            Ok(peer::CompensateChildResponse { refused: Some(to_proto::failure(&failure)), ended: None })
        }
    }
}

async fn note_end_here(
    context: &ServiceContext,
    led: LedShard,
    key: RunKey,
    message: peer::ChildEndedRequest,
) -> Result<peer::ChildEndedResponse, Status> {
    let parent = message.parent.unwrap_or_default();
    let malformed = || errors::invalid_field("end", "is missing or can't be read");
    let (child, step) = (uid(&message.child_uid)?, StepId::from(parent.step.as_str()));
    let command = message.end.and_then(|end| from_proto::child_end(step.clone(), child, end)).ok_or_else(malformed)?;
    let parent_uid = uid_of_text(&parent.run_uid)?;
    if let Command::ChildEnded { status, .. } = command
        && step.as_item().is_some()
    {
        return note_redriven(context, &led, parent_uid, &step, status).await;
    }
    match ask_run(&led, &key, Some(parent_uid), Ask::Command(command), None).await {
        // A parent that refuses does not wait for this child, or no longer exists.
        Ok(_) | Err(Refusal::Rejected(_)) => {}
        Err(other) => return Err(run_error(&parent.namespace, &parent.run_id, &other)),
    }
    Ok(peer::ChildEndedResponse {})
}

async fn look_here(
    context: &ServiceContext,
    led: LedShard,
    _: RunKey,
    message: peer::LookAtRunRequest,
) -> Result<peer::LookAtRunResponse, Status> {
    led.confirm().await?;
    let (store, uid) = (context.store(led.shard), uid(&message.run_uid)?);
    let Some(head) = store.run_head(uid).map_err(|error| errors::internal(&error))? else { return Ok(peer::LookAtRunResponse::default()) };
    let child_need = child_need(context, &store, uid, &head, &message.child_step)?;
    let succeeded = (head.status == RunStatus::Succeeded && message.child_step.is_empty()).then(|| to_proto::child_end(&head));
    Ok(peer::LookAtRunResponse { status: to_proto::run_status(head.status).into(), succeeded, child_need })
}

/// Whether a run needs the child run that `step` has started.
fn child_need(context: &ServiceContext, store: &ShardStore, uid: RunUid, head: &RunHead, step: &str) -> Result<Option<ChildNeed>, Status> {
    if step.is_empty() || (head.status.is_final() && head.parent.is_none()) {
        return Ok(None);
    }
    let Some(info) = store.info_without_input(uid).map_err(|error| errors::internal(&error))? else { return Ok(None) };
    let plan = context.plans.get(store, digest(&info, head)).map_err(|error| errors::internal(&error))?;
    if !plan.planned(&step.into()).is_some_and(PlannedStep::compensates_child) {
        return Ok(None);
    }
    if !head.status.is_final() {
        return Ok(Some(ChildNeed::MayCompensate(true)));
    }
    Ok(head.parent.as_ref().map(|parent| ChildNeed::AskParent(to_proto::question_to_parent(parent))))
}

/// Records the end of a run that redrove an item. If it succeeded, the item is no longer a dead
/// letter.
async fn note_redriven(
    context: &ServiceContext,
    led: &LedShard,
    parent: RunUid,
    item: &StepId,
    status: RunStatus,
) -> Result<peer::ChildEndedResponse, Status> {
    // The item is read from this node's store below, which is up to date only on the leader.
    led.confirm().await?;
    if status == RunStatus::Succeeded
        && let Some(generation) = dead_letters::item(context, &context.store(led.shard), parent, item)?
    {
        dead_letters::settle(led, parent, item, generation).await?;
    }
    Ok(peer::ChildEndedResponse {})
}

/// Starts a run that redrives an item. The message has the first events of the new run.
async fn redrive_here(
    context: &ServiceContext,
    led: LedShard,
    key: RunKey,
    message: peer::RedriveItemRequest,
) -> Result<peer::RedriveItemResponse, Status> {
    let malformed = || errors::invalid_field("events", "are missing or can't be read");
    let events: Result<Vec<_>, _> = message.events.into_iter().map(|event| codec::decode_event(event).map(|event| event.kind)).collect();
    let mut events = events.map_err(|_| malformed())?.into_iter();
    let Some(EventKind::RunStarted(info)) = events.next() else { return Err(malformed()) };
    let is_known = || Ok(context.store(led.shard).run_head(info.uid)?.is_some());
    quotas::check_bytes(context, &info.namespace).or_else(|refusal| if is_known().unwrap_or(false) { Ok(()) } else { Err(refusal) })?;
    let _starting = check_quota(context, &info.namespace, (0, false), is_known).await?;
    let (on_conflict, on_reuse) = (OnConflict::Reject, OnReuse::Allow);
    let start = StartAsk { info: *info, definition: message.definition, on_conflict, on_reuse, ended: events.collect(), started: None };
    match ask_run(&led, &key, None, Ask::Start(Box::new(start)), None).await {
        Ok(answer) => Ok(peer::RedriveItemResponse { existing: answer.existing }),
        Err(refusal) => Err(run_error(&message.namespace, &message.run_id, &refusal)),
    }
}

/// Collects what a child run is started with. Returns a failure if its workflow can't be started.
async fn start_of(context: &ServiceContext, child: &peer::ChildRun, uid: RunUid) -> Result<Result<StartAsk, Box<Failure>>, Status> {
    let input = child.input.clone().map(from_proto::payload);
    // Boxed, because the compiler limits how deep futures are nested.
    let found = version_taking(context, (&child.namespace, &child.workflow), child.version, input.as_ref()).boxed().await;
    let (version, plan, input) = match found {
        Ok(found) => found,
        Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {
            return Ok(Err(Box::new(refusal(failure_type::CHILD_REFUSED, status.message().to_owned()))));
        }
        Err(status) => return Err(status),
    };
    let learned = crate::compare::learned(context, (&child.namespace, &child.workflow), version.digest, &plan).await;
    let now = context.clock.now();
    let parent = child.parent.clone().unwrap_or_default();
    let parent_uid = uid_of_text(&parent.run_uid)?;
    let root = RunUid::from_bytes(&child.root_uid).map(|uid| RootRun { run_id: child.root_run_id.clone(), uid });
    let first = RunUid::from_bytes(&child.first_uid).map(|uid| RootRun { run_id: child.first_run_id.clone(), uid });
    let ancestry = Some(Box::new(Ancestry { depth: child.depth, root, first }));
    let mut labels = if context.system.cluster().is_some_and(|cluster| cluster.children_inherit_labels) {
        child.labels.clone()
    } else {
        Default::default()
    };
    labels.extend(labels::inherited(&plan.labels));
    let info = RunInfo {
        namespace: child.namespace.clone(),
        run_id: child.run_id.clone(),
        uid,
        workflow: child.workflow.clone(),
        version: version.version,
        digest: version.digest,
        input,
        labels,
        principal: principal(context, child.principal.clone()),
        request_id: uid.to_string(),
        traceparent: child.traceparent.clone(),
        tracestate: child.tracestate.clone(),
        steps_total: u32::try_from(plan.steps.len()).unwrap_or(u32::MAX),
        deadline: plan.timeout.map(|timeout| now.plus(timeout)),
        retention: plan.retention,
        parent: Some(Parent { namespace: parent.namespace, run_id: parent.run_id, uid: parent_uid, step: parent.step }),
        root_principal: child.root_principal.clone().map(|root| principal(context, Some(root))),
        ancestry,
        dry_run: child.dry_run,
        key_seed: KeySeed::from_bytes(&child.key_seed),
        restores: child.restores,
        timers_have_namespace: true,
        pinned: pinned(context, &plan)?,
        expected_by: context.expected_by(&plan, now, None, learned.allowed),
        learned_timeouts: learned.timeouts,
    };
    let (on_conflict, on_reuse) = (OnConflict::Reject, OnReuse::Allow);
    Ok(Ok(StartAsk { info, definition: version.workflow, on_conflict, on_reuse, ended: Vec::new(), started: None }))
}

/// True if a terminated run has not stopped yet. It tells its parent when it has.
fn is_still_executed(context: &ServiceContext, shard: GroupId, uid: RunUid) -> Result<bool, Status> {
    let store = context.store(shard);
    let Some(head) = store.run_head(uid).map_err(|error| errors::internal(&error))? else { return Ok(false) };
    Ok(context.dispatcher.still_executed(&store, uid, &head).map_err(|error| errors::internal(&error))?.is_some())
}

/// How a run ended; `None` if it has not ended.
fn end_of(context: &ServiceContext, shard: GroupId, uid: RunUid) -> Result<Option<peer::ChildEnd>, Status> {
    let head = context.store(shard).run_head(uid).map_err(|error| errors::internal(&error))?;
    Ok(head.filter(|head| head.status.is_final()).map(|head| to_proto::child_end(&head)))
}

/// Converts a principal that another node sent. Without one, the result is empty. The mark that the identity was
/// verified is kept only in a secure cluster: in others, anybody could have sent the request.
pub(super) fn principal(context: &ServiceContext, principal: Option<v1::Principal>) -> Principal {
    let sent = principal.map(from_proto::principal_of_node).unwrap_or_default();
    Principal { verified: sent.verified && context.system.is_secure(), ..sent }
}

fn refusal(kind: &str, message: String) -> Failure {
    Failure { kind: kind.to_owned(), message, non_retryable: true, nothing_done: true, ..Failure::default() }
}

fn uid(bytes: &[u8]) -> Result<RunUid, Status> {
    RunUid::from_bytes(bytes).ok_or_else(|| errors::invalid_field("run_uid", "has 16 bytes"))
}

/// Parses a uid in the form that the API uses: 32 hexadecimal digits.
fn uid_of_text(text: &str) -> Result<RunUid, Status> {
    let malformed = |_| errors::invalid_field("parent.run_uid", "has 32 hexadecimal digits");
    u128::from_str_radix(text, 16).map(RunUid).map_err(malformed)
}
