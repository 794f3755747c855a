//! Sends a signal to a run, and starts the run first if it is not active.
//!
//! First, the existing run gets the signal. If that run is active, or took the signal before it
//! ended, nothing else is done. Otherwise two commands follow: the start and the signal. Each is
//! recognised when it is repeated, so a call that was interrupted between them is completed by its
//! repetition.
//!
//! The signal is also stored as a request, so that a later run with the same id does not take it again.

use futures::FutureExt;
use quorus_engine::{Rejection, RunUid};
use quorus_node_leader::mailboxes::{Ask, LedShard, OnConflict, Refusal};
use quorus_node_request::{
    routing::RunKey,
    wire::{RequestContext, errors},
};
use quorus_node_state::store::{RequestDigest, id_of_change};
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::{Request, Response, Status, transport::Channel};

use super::workflows::{await_revision, version_of};
use crate::{
    Answered, LeaderCall, ServiceContext, Signal, StartRun, ask_run, change::schemas, route::other_nodes, run_error, start::start_here,
};

/// A request to signal a run, and to start it first if it is not active.
#[derive(Clone)]
pub struct SignalWithStart {
    /// Starts the run. It must have a run id; its policy for conflicts is ignored.
    pub start: StartRun,
    /// The signal for the run. If its id is empty, it has the id of the start.
    pub signal: Signal,
}

/// The run that got a signal. This node leads its shard.
pub struct SignalledRun {
    pub shard: GroupId,
    /// The run that has the signal. After a repetition, a later run may have its id.
    pub uid: RunUid,
    /// True if the run was there before the request.
    pub existing: bool,
    /// The violations of policies of which the caller is warned.
    pub warnings: Vec<v1::PolicyViolation>,
}

/// Sends a signal to a run on the leader of its shard, and starts the run first if it is not
/// active. Fills in what the request leaves out.
///
/// # Errors
/// If the request has mistakes, if the run can't be started or refuses the signal, or if no leader
/// answers in time.
pub async fn signal_with_start(
    context: &ServiceContext,
    request_context: &RequestContext,
    request: &mut SignalWithStart,
) -> Result<Answered<SignalledRun, v1::SignalWithStartRunResponse>, Status> {
    errors::must(!request.start.run_id.is_empty(), "start.run_id", "is required")?;
    request.start.complete(request_context)?;
    request.start.on_conflict = Some(OnConflict::UseExisting);
    if request.signal.id.is_empty() {
        request.signal.id.clone_from(&request.start.request_id);
    }
    request.signal.check()?;
    let request = &*request;
    let (shard, group) = context.shard_of(&request.start.namespace, &request.start.run_id)?;
    let here = || async {
        let led = context.led.get(shard)?;
        Some(signal_here(context, &led, request).await.map(Answered::Here))
    };
    let answer = LeaderCall::new(context, request_context, request).of_shard(shard, group.as_ref(), here, signal_elsewhere).await?;
    Ok(answer.into_inner())
}

/// Sends the request to another node.
async fn signal_elsewhere(
    channel: Channel,
    request: Request<SignalWithStart>,
) -> Result<Response<Answered<SignalledRun, v1::SignalWithStartRunResponse>>, Status> {
    let request = request.map(|SignalWithStart { start, signal: Signal { name, id, payload } }| v1::SignalWithStartRunRequest {
        start: Some(start.into()),
        name,
        signal_id: id,
        payload: payload.map(other_nodes::payload),
    });
    Ok(other_nodes::lifecycle(channel).signal_with_start_run(request).await?.map(Answered::Elsewhere))
}

/// Carries out a completed request. This node leads the run's shard.
async fn signal_here(context: &ServiceContext, led: &LedShard, request: &SignalWithStart) -> Result<SignalledRun, Status> {
    let SignalWithStart { start, signal } = request;
    let request_id = id_of_change("SignalWithStartRun", &signal.id);
    let existing = |uid| SignalledRun { shard: led.shard, uid, existing: true, warnings: Vec::new() };
    if let Some(uid) = taken_by(context, led.shard, start, &request_id)? {
        return Ok(existing(uid));
    }
    let mut signal = signal.clone();
    if check_payload(context, led.shard, start, &mut signal).await.is_err() {
        // The check has read this node's replicas of the shard and of group 0. Both must be up to
        // date before the request is refused.
        led.confirm().await?;
        context.port.read_barrier().await?;
        check_payload(context, led.shard, start, &mut signal).await?;
    }
    let key = RunKey::new(&start.namespace, &start.run_id);
    let send = async |permit| {
        // Signals with the same id are the same, whatever their content.
        let (request_id, digest) = (request_id.clone(), RequestDigest::default());
        ask_run(led, &key, None, Ask::Change { request_id, digest, command: signal.command(&start.principal, true) }, Some(permit)).await
    };
    let refused = |refusal: Refusal| run_error(&start.namespace, &start.run_id, &refusal);
    match send(context.admission.change()?).await {
        Ok(answer) => return Ok(existing(answer.uid)),
        Err(Refusal::Rejected(Rejection::UnknownRun | Rejection::RunEnded(_))) => {}
        Err(refusal) => return Err(refused(refusal)),
    }
    context.admission.has_time_for(&start.namespace, &start.workflow, None)?;
    // Boxed, because the compiler limits how deep futures are nested.
    let started = start_here(context, led, start).boxed().await?;
    // NO_LEADER would say that the run was not started either.
    let refused = |refusal| if matches!(refusal, Refusal::NotLeader { .. }) { errors::outcome_unknown() } else { refused(refusal) };
    // If the run was started, but there is no permit for the signal, an error such as OVERLOADED
    // would say that nothing was done.
    let permit = context.admission.change().map_err(|_| errors::outcome_unknown())?;
    let uid = send(permit).await.map_err(refused)?.uid;
    Ok(SignalledRun { shard: led.shard, uid, existing: started.existing, warnings: started.warnings })
}

/// The run that has taken this signal before, unless it was removed.
fn taken_by(context: &ServiceContext, shard: GroupId, start: &StartRun, request_id: &str) -> Result<Option<RunUid>, Status> {
    let store = context.store(shard);
    let known = store.request(&start.namespace, &start.run_id, request_id).map_err(|error| errors::internal(&error))?;
    let Some(known) = known else { return Ok(None) };
    Ok(store.run_info(known.uid).map_err(|error| errors::internal(&error))?.map(|_| known.uid))
}

/// Checks the signal's payload before a run is started. The schema is that of the active run, or of
/// the run that would be started.
async fn check_payload(context: &ServiceContext, shard: GroupId, start: &StartRun, signal: &mut Signal) -> Result<(), Status> {
    let Signal { name, payload, .. } = signal;
    let store = context.store(shard);
    let uid = store.current_uid(&start.namespace, &start.run_id).map_err(|error| errors::internal(&error))?;
    let is_active = match uid {
        Some(uid) => store.run_summary(uid).map_err(|error| errors::internal(&error))?.is_some_and(|run| !run.head.status.is_final()),
        None => false,
    };
    if is_active {
        return schemas::check_signal_of_run(context, &store, (&start.namespace, &start.run_id), (name, payload));
    }
    if super::earlier_try(context, shard, start)?.is_some() {
        // This is a repetition, and its run has ended. No run is started, so the current workflow does not matter.
        return Ok(());
    }
    await_revision(context, start.min_revision).await?;
    let version = version_of(context, &start.namespace, &start.workflow, start.workflow_version).await?;
    let plan = context.plans.compile(&version.digest, version.workflow).map_err(|error| errors::internal(&error))?;
    schemas::check_signal(&plan, name, payload)
}
