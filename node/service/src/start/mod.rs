//! Starts a run. Read from top to bottom: [`start_run`] on the node that gets the request, then [`start_here`] on the
//! node that leads the run's shard. Next is the run's actor, in `node/leader/src/actors/run_actor/start.rs`.
//!
//! - [`with_signal`]: signals a run, and starts it first if it is not active.
//! - [`workflows`]: the definition that a run is started with.
//! - [`open_runs`]: limits how many runs of a namespace are open at a time.
//! - [`quotas`]: limits the bytes and definitions of a namespace.
//! - [`owned`]: checks whether the owner of a schedule or trigger may start runs.

pub(crate) mod open_runs;
pub(crate) mod owned;
pub mod quotas;
pub(crate) mod with_signal;
pub(crate) mod workflows;

mod key_seed;
mod request;

use quorus_engine::{Payload, PolicyPoint, RunInfo, RunUid};
use std::sync::atomic::Ordering;

use quorus_node_leader::mailboxes::{Ask, LedShard, StartAsk, StartedSlot};
use quorus_node_request::{
    admission::Admission,
    labels,
    routing::RunKey,
    wire::{RequestContext, errors},
};
use quorus_node_state::store::LoadedRun;
use quorus_proto::v1;
use quorus_raft::{GroupId, NodeId};
use serde_json::Value;
use tonic::{Code, Request, Response, Status, transport::Channel};

pub use self::request::StartRun;
use crate::{
    Answered, LeaderCall, ServiceContext, ask_run,
    change::schemas,
    route::other_nodes,
    run_error,
    start::{
        open_runs::check_quota,
        workflows::{await_revision, pinned, version_taking},
    },
};

/// Prefixes of the request ids that nodes make for events of triggers and for times of schedules.
/// Such an id alone identifies the request: an event that is delivered again may differ in a
/// header, and a schedule may have been changed since its firing was recorded.
const OF_NODES: [&str; 2] = ["trigger:", "schedule:"];

/// How long the run of a poll is kept, unless its workflow has a `retention`.
const POLL_KEPT: quorus_engine::Millis = quorus_engine::Millis(60 * 60 * 1_000);

/// The run that a request started or found. This node leads its shard.
pub struct StartedRun {
    pub shard: GroupId,
    pub uid: RunUid,
    /// True if the run was there before the request.
    pub existing: bool,
    /// The run right after its start. `None` if it has to be read from the disk.
    pub run: Option<Box<LoadedRun>>,
    /// The violations of policies of which the caller is warned. Empty if the run was there before.
    pub warnings: Vec<v1::PolicyViolation>,
}

/// Starts a run on the leader of its shard. Fills in what the request leaves out.
///
/// # Errors
/// If the request has mistakes, if the run can't be started, or if no leader answers in time.
pub async fn start_run(
    context: &ServiceContext,
    request_context: &RequestContext,
    start: &mut StartRun,
) -> Result<Answered<StartedRun, v1::StartRunResponse>, Status> {
    start.complete(request_context)?;
    let start = &*start;
    let (shard, group) = context.shard_of(&start.namespace, &start.run_id)?;
    let other_leader = group.as_ref().and_then(|group| group.leadership().borrow().leader).filter(|node| *node != context.node_id);
    // A node that would only forward the request checks this, too, because a refusal takes less of its time.
    if let Err(refusal) = admit(&context.admission, start, other_leader)
        && !(group.is_some() && has_run(context, shard, start))
    {
        return Err(refusal);
    }
    let here = || async {
        let led = context.led.get(shard)?;
        Some(start_here(context, &led, start).await.map(Answered::Here))
    };
    let answer = LeaderCall::new(context, request_context, start).of_shard(shard, group.as_ref(), here, start_elsewhere).await;
    if let (Some(leader), Err(error)) = (other_leader, &answer) {
        context.admission.refused_by(leader, error);
    }
    Ok(answer?.into_inner())
}

/// Refuses a start during an overload. A schedule is no source of overload, and its run should not be late because of others.
fn admit(admission: &Admission, start: &StartRun, leader: Option<NodeId>) -> Result<(), Status> {
    // Only nodes set this label, whereas clients choose request ids.
    if start.labels.contains_key(labels::SCHEDULE) {
        return Ok(());
    }
    admission.has_time_for(&start.namespace, &start.workflow, leader)
}

/// True if this node knows the run that an earlier try of the request has started. The answer then costs no new run, and
/// tells the caller what it could not know otherwise.
fn has_run(context: &ServiceContext, shard: GroupId, start: &StartRun) -> bool {
    let store = context.store(shard);
    let run = store.current_uid(&start.namespace, &start.run_id).ok().flatten().and_then(|uid| store.run_info(uid).ok().flatten());
    run.is_some_and(|run| run.request_id == start.request_id)
}

/// Sends the request to another node.
async fn start_elsewhere(
    channel: Channel,
    request: Request<StartRun>,
) -> Result<Response<Answered<StartedRun, v1::StartRunResponse>>, Status> {
    if request.get_ref().dry_run {
        let request = request.map(|start| v1::StartDryRunRequest { start: Some(start.into()) });
        let answer = other_nodes::runs(channel).start_dry_run(request).await?;
        return Ok(answer.map(|v1::StartDryRunResponse { run, existing, warnings }| {
            Answered::Elsewhere(v1::StartRunResponse { run, existing, warnings })
        }));
    }
    Ok(other_nodes::runs(channel).start_run(request.map(v1::StartRunRequest::from)).await?.map(Answered::Elsewhere))
}

/// Starts the run that a completed request describes. This node leads the run's shard.
pub(super) async fn start_here(context: &ServiceContext, led: &LedShard, start: &StartRun) -> Result<StartedRun, Status> {
    // A request that waits for a revision must not take a permit from those that change something.
    await_revision(context, start.min_revision).await?;
    let named = (start.namespace.as_str(), start.workflow.as_str());
    let (version, plan, input) = match version_taking(context, named, start.workflow_version, start.input.as_ref()).await {
        Ok(found) => found,
        Err(refusal) => return started_before(context, led, start, refusal).await,
    };
    let learned = crate::compare::learned(context, named, version.digest, &plan).await;
    let permit = context
        .admission
        .start()
        .or_else(|refusal| if has_run(context, led.shard, start) { context.admission.change() } else { Err(refusal) })?;
    if context.access.is_secure() {
        context.admission.count_start(&start.namespace, context.clock.now())?;
    }
    let opens_none = || open_runs::opens_none(&context.store(led.shard), start);
    quotas::check_bytes(context, &start.namespace).or_else(|refusal| if opens_none().unwrap_or(false) { Ok(()) } else { Err(refusal) })?;
    let _starting = check_quota(context, &start.namespace, (0, false), opens_none).await?;
    let of_version = match start.workflow_version {
        0 => Vec::new(),
        _ if !context.system.policies().policies().has(PolicyPoint::Apply) || has_run(context, led.shard, start) => Vec::new(),
        _ => crate::system::policies::judge_old_version(context, &version, &plan)?,
    };
    let now = context.clock.now();
    let mut labels = labels::inherited(&plan.labels);
    labels.extend(start.labels.clone());
    let info = RunInfo {
        namespace: start.namespace.clone(),
        run_id: start.run_id.clone(),
        uid: RunUid::counted(context.starts.fetch_add(1, Ordering::Relaxed), context.clock.unique()),
        workflow: start.workflow.clone(),
        version: version.version,
        digest: version.digest,
        input,
        labels,
        principal: start.principal.clone(),
        request_id: start.request_id.clone(),
        traceparent: start.traceparent.clone(),
        tracestate: start.tracestate.clone(),
        steps_total: u32::try_from(plan.steps.len()).unwrap_or(u32::MAX),
        deadline: plan.timeout.map(|timeout| now.plus(timeout)),
        retention: plan.retention.or(start.labels.contains_key(labels::POLL).then_some(POLL_KEPT)),
        parent: None,
        root_principal: None,
        ancestry: None,
        dry_run: start.dry_run,
        key_seed: context.system.cluster().and_then(|cluster| key_seed::of_start(&cluster, start, now)),
        restores: context.system.restores(),
        timers_have_namespace: true,
        pinned: pinned(context, &plan)?,
        expected_by: context.expected_by(&plan, now, start.expected_by, learned.allowed),
        learned_timeouts: learned.timeouts,
    };
    let policies = start.on_conflict.zip(start.on_reuse);
    let (on_conflict, on_reuse) = policies.ok_or_else(|| errors::invalid_field("on_conflict", "is not known"))?;
    let slot = StartedSlot::default();
    let (definition, started) = (version.workflow, Some(slot.clone()));
    let ask = Ask::Start(Box::new(StartAsk { info, definition, on_conflict, on_reuse, ended: Vec::new(), started }));
    let key = RunKey::new(&start.namespace, &start.run_id);
    let answer =
        ask_run(led, &key, None, ask, Some(permit)).await.map_err(|refusal| run_error(&start.namespace, &start.run_id, &refusal))?;
    if answer.existing {
        return existing(context, led.shard, start, answer.uid);
    }
    let run = slot.lock().take();
    let warnings = [of_version, crate::system::policies::start_warnings(context, led.shard, answer.uid)].concat();
    Ok(StartedRun { shard: led.shard, uid: answer.uid, existing: false, run, warnings })
}

/// Answers a start whose workflow is missing or refuses the input. An earlier try may have started the run before the workflow
/// changed, and a refusal would say that nothing was started.
async fn started_before(context: &ServiceContext, led: &LedShard, start: &StartRun, refusal: Status) -> Result<StartedRun, Status> {
    if !matches!(refusal.code(), Code::NotFound | Code::InvalidArgument) {
        return Err(refusal);
    }
    led.confirm().await?;
    existing(context, led.shard, start, earlier_try(context, led.shard, start)?.ok_or(refusal)?)
}

/// The run that a request with the same id has started, as far as this node knows.
fn earlier_try(context: &ServiceContext, shard: GroupId, start: &StartRun) -> Result<Option<RunUid>, Status> {
    let known = context.store(shard).request(&start.namespace, &start.run_id, &start.request_id);
    Ok(known.map_err(|error| errors::internal(&error))?.map(|request| request.uid))
}

/// Answers a start with a run that was there before.
fn existing(context: &ServiceContext, shard: GroupId, start: &StartRun, uid: RunUid) -> Result<StartedRun, Status> {
    let store = context.store(shard);
    let started = store.run_info(uid).map_err(|error| errors::internal(&error))?.ok_or_else(|| errors::run_purged(&start.run_id, uid))?;
    // The run's input was completed with the defaults of the run's version. A later version may have other defaults.
    let plan = context.plans.get(&store, &started.digest).map_err(|error| errors::internal(&error))?;
    if !is_repeated(start, &started, |input| schemas::with_defaults(&plan, input)) {
        return Err(errors::request_id_reused(&start.request_id, &start.run_id));
    }
    Ok(StartedRun { shard, uid, existing: true, run: None, warnings: Vec::new() })
}

/// False if the run was started by a request with the same id but other content. Only the workflow,
/// its version and the input count, because they determine what the run does. Principal, labels and
/// policies may differ, and a request without a version matches any. `with_defaults` completes an input like that of the run.
fn is_repeated(start: &StartRun, started: &RunInfo, with_defaults: impl FnOnce(&Payload) -> Option<Payload>) -> bool {
    if started.dry_run != start.dry_run {
        return false;
    }
    if started.request_id != start.request_id || OF_NODES.iter().any(|prefix| start.request_id.starts_with(prefix)) {
        return true;
    }
    let input = start.input.clone().unwrap_or_default();
    start.workflow == started.workflow
        && [0, started.version].contains(&start.workflow_version)
        && (is_same(&input, &started.input) || with_defaults(&input).is_some_and(|input| is_same(&input, &started.input)))
}

/// True if both payloads have the same value. JSON values are compared without regard to
/// formatting.
fn is_same(a: &Payload, b: &Payload) -> bool {
    let read = |payload: &Payload| match &payload.data[..] {
        b"" => Some(Value::Null),
        data => serde_json::from_slice(data).ok(),
    };
    if a.is_json() && b.is_json() { a.data == b.data || read(a) == read(b) } else { a == b }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_label_of_a_schedule_gets_a_start_past_an_overload() {
        let admission = Admission::new(1, 1, 1, 1).with_wait(Duration::from_millis(300));
        let asked = Instant::now();
        for _ in 0..1_000 {
            advance(Duration::from_millis(2)).await;
            admission.decided(asked);
        }
        let request = v1::StartRunRequest { workflow: "w".into(), request_id: "schedule:nightly:1".into(), ..Default::default() };
        let mut start = StartRun::from(request);
        // Each workflow can start one run in each second of an overload.
        admit(&admission, &start, None).unwrap();
        assert_eq!(errors::reason_of(&admit(&admission, &start, None).unwrap_err()).as_deref(), Some("OVERLOADED"));
        start.labels.insert(labels::SCHEDULE.to_owned(), "nightly".to_owned());
        admit(&admission, &start, None).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_overload_of_a_leader_makes_a_follower_refuse_starts() {
        let admission = Admission::new(1, 1, 1, 1).with_wait(Duration::from_millis(300));
        let start = StartRun::from(v1::StartRunRequest { workflow: "w".into(), ..Default::default() });
        let second = Duration::from_secs(1);
        let forwards_all_after = |error: Status| {
            admission.refused_by(2, &Status::from_header_map(error.into_http::<()>().headers()).unwrap());
            (0..100).all(|_| admit(&admission, &start, Some(2)).is_ok())
        };
        assert!(forwards_all_after(errors::too_many_starts("other", 10, second)));
        assert!(forwards_all_after(errors::overloaded("requests of another identity")));
        assert!(!forwards_all_after(errors::too_busy(second, None, second)));
    }

    #[test]
    fn a_request_id_belongs_to_a_workflow_and_an_input() {
        let json = |text: &'static str| Payload { data: text.into(), encoding: String::new() };
        let started = RunInfo {
            workflow: "w".into(),
            version: 3,
            request_id: "q".into(),
            input: json(r#"{"a": 1, "b": [2]}"#),
            ..RunInfo::default()
        };
        let request = |workflow: &str, workflow_version, input: &'static str| {
            StartRun::from(v1::StartRunRequest {
                workflow: workflow.into(),
                workflow_version,
                request_id: "q".into(),
                input: Some(v1::Payload { data: input.into(), encoding: "json".into() }),
                ..v1::StartRunRequest::default()
            })
        };
        let add_b = |input: &Payload| (input.data == r#"{"a":1}"#).then(|| json(r#"{"a":1,"b":[2]}"#));
        let is_repeated = |start: &StartRun, started: &RunInfo| is_repeated(start, started, add_b);
        assert!(is_repeated(&request("w", 0, r#"{"a":1}"#), &started), "the run has got `b` as a default");
        let same = r#"{"b":[2],"a":1}"#;
        assert!(is_repeated(&request("w", 0, same), &started), "written by another library, when there was a newer version perhaps");
        assert!(is_repeated(&request("w", 3, same), &started));
        assert!(!is_repeated(&request("w", 4, same), &started));
        assert!(!is_repeated(&request("x", 0, same), &started));
        assert!(!is_repeated(&StartRun { dry_run: true, ..request("w", 0, same) }, &started));
        assert!(!is_repeated(&request("w", 0, r#"{"a": 2, "b": [2]}"#), &started));
        let by_event = StartRun { request_id: "trigger:t:1".into(), ..request("w", 0, "1") };
        assert!(is_repeated(&by_event, &RunInfo { request_id: "trigger:t:1".into(), ..started.clone() }));
        let other = StartRun { request_id: "p".into(), ..request("x", 0, "1") };
        assert!(is_repeated(&other, &started), "the run was there before, and the policy is content with it");
    }

    #[test]
    fn no_input_is_null_and_opaque_values_are_compared_as_they_are() {
        let payload = |data: &'static str, encoding: &str| Payload { data: data.into(), encoding: encoding.into() };
        assert!(is_same(&payload("", ""), &payload("null", "json")));
        assert!(!is_same(&payload("", ""), &payload("0", "")));
        assert!(is_same(&payload("x", "aes"), &payload("x", "aes")) && !is_same(&payload("1 ", "aes"), &payload("1", "aes")));
    }
}
