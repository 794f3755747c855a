//! Compares a run with earlier runs of its workflow.
//!
//! - [`baseline`]: how long runs and steps usually take, and when a run will end.
//! - [`ahead`]: the steps that a run still needs.
//! - [`precedents`]: how often a failure happened before, and which repair helped.
//! - [`earlier`]: reads the earlier runs.
//! - [`cache`]: keeps usual durations for a while.
//!
//! Invariants: nothing is stored, and nothing here changes a run. Only runs of the same workflow in the same namespace are
//! read. Whoever may read one run of a namespace may read all of them, so this node reads them on its own behalf.

mod ahead;
mod baseline;
mod cache;
mod earlier;
mod precedents;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorus_engine::{FailureKey, Millis, Plan, Timestamp, times_usual};
use quorus_node_request::wire::{errors, to_proto};
use quorus_node_state::store::LoadedRun;
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::Status;

pub use self::ahead::tasks_ahead;
use self::{
    baseline::{Usual, UsualDurations},
    cache::Cache,
    earlier::EarlierRuns,
};
use crate::ServiceContext;

/// How long a start waits for the usual duration. After that the run starts without it.
const START_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a comparison reads earlier runs.
const COMPARE_WAIT_MAX: Duration = Duration::from_secs(3);

/// The usual durations that this node has computed recently.
#[derive(Default)]
pub struct Baselines {
    /// By namespace and workflow. `expect` needs only these.
    of_runs: Cache<(String, String), Usual>,
    /// By namespace, workflow and digest, because the definition says which steps there are.
    with_steps: Cache<(String, String, [u8; 32]), Arc<UsualDurations>>,
}

/// What a new run records of the usual durations. It lacks what is not known in time.
#[derive(Default)]
pub(crate) struct Learned {
    /// How long the run may take by the `times_usual` of its workflow.
    pub(crate) allowed: Option<Millis>,
    /// See [`quorus_engine::RunInfo::learned_timeouts`].
    pub(crate) timeouts: BTreeMap<String, Millis>,
}

/// Reads earlier runs only if the plan asks for their durations. `digest` is that of its definition.
pub(crate) async fn learned(context: &ServiceContext, (namespace, workflow): (&str, &str), digest: [u8; 32], plan: &Plan) -> Learned {
    let times = plan.expect.as_ref().and_then(quorus_engine::Expect::times_usual);
    let has_timeouts = plan.steps.iter().any(|step| step.attempt_timeout_times_usual.is_some());
    if times.is_none() && !has_timeouts {
        return Learned::default();
    }
    // Boxed, so that the futures of other starts stay small.
    let allowed = async move { Some((times?, usual_of_runs(context, namespace, workflow).await?)) }.boxed();
    let timeouts = async move {
        has_timeouts.then_some(())?;
        let usual = usual_with_steps(context, (namespace, workflow), digest, plan, START_WAIT_MAX).await;
        usual.inspect_err(|error| tracing::debug!(namespace, workflow, %error, "a run starts without its usual durations")).ok()?
    };
    let (allowed, usual) = futures::future::join(allowed, timeouts.boxed()).await;
    let timeouts = usual.map(|usual| usual.attempt_timeouts(plan)).unwrap_or_default();
    Learned { allowed: allowed.map(|(times, usual)| times_usual(usual.p95, times)), timeouts }
}

/// When an open run ends if each step takes its median, and if what is uncertain takes no time. `None` without a baseline.
///
/// # Errors
/// Says why the earlier runs can't be read.
pub async fn earliest_end(context: &ServiceContext, plan: &Plan, run: &LoadedRun) -> Result<Option<Timestamp>, String> {
    if run.info.redrives().is_some() {
        return Ok(None);
    }
    let usual = usual_with_steps(context, (&run.info.namespace, &run.info.workflow), *run.digest(), plan, COMPARE_WAIT_MAX).boxed().await?;
    Ok(usual.map(|usual| usual.earliest_end(plan, run, context.clock.now())))
}

async fn usual_with_steps(
    context: &ServiceContext,
    (namespace, workflow): (&str, &str),
    digest: [u8; 32],
    plan: &Plan,
    patience: Duration,
) -> Result<Option<Arc<UsualDurations>>, String> {
    let compute = async {
        let earlier = EarlierRuns::new(context, namespace, workflow);
        let runs = earlier.successful().await?;
        let Some(usual) = Usual::of_runs(&runs) else { return Ok(None) };
        let steps = baseline::measured_steps(plan);
        let times = earlier.step_times(&runs, &steps).await?;
        Ok::<_, Status>(Some(Arc::new(UsualDurations::new(usual, &steps, &times))))
    };
    context.baselines.with_steps.get((namespace.to_owned(), workflow.to_owned(), digest), patience, compute).await
}

async fn usual_of_runs(context: &ServiceContext, namespace: &str, workflow: &str) -> Option<Usual> {
    let compute = async {
        let runs = EarlierRuns::new(context, namespace, workflow).successful().await?;
        Ok::<_, Status>(Usual::of_runs(&runs))
    };
    let usual = context.baselines.of_runs.get((namespace.to_owned(), workflow.to_owned()), START_WAIT_MAX, compute).await;
    usual.inspect_err(|error| tracing::debug!(namespace, workflow, %error, "a run starts without its usual duration")).ok().flatten()
}

/// Returns an answer that has only the comparison of a run with earlier runs. If these can't be read, it says why.
pub async fn compare_run(context: &ServiceContext, shard: GroupId, plan: &Plan, run: &LoadedRun) -> v1::ExplainRunResponse {
    if run.info.dry_run {
        return v1::ExplainRunResponse::default();
    }
    let earlier = EarlierRuns::new(context, &run.info.namespace, &run.info.workflow);
    let (baseline, precedents) = futures::future::join(baseline_of(context, plan, run), precedents_of(context, &earlier, shard, run)).await;
    v1::ExplainRunResponse {
        not_compared: baseline.as_ref().err().or(precedents.as_ref().err()).cloned().unwrap_or_default(),
        baseline: baseline.ok().flatten(),
        precedents: precedents.ok().flatten(),
        ..v1::ExplainRunResponse::default()
    }
}

async fn baseline_of(context: &ServiceContext, plan: &Plan, run: &LoadedRun) -> Result<Option<v1::Baseline>, String> {
    // Such a run executes only one item of its workflow.
    if run.info.redrives().is_some() {
        return Ok(None);
    }
    let now = context.clock.now();
    let usual = usual_with_steps(context, (&run.info.namespace, &run.info.workflow), *run.digest(), plan, COMPARE_WAIT_MAX).await?;
    Ok(usual.map(|usual| usual.compare(plan, run, now)))
}

async fn precedents_of(
    context: &ServiceContext,
    earlier: &EarlierRuns<'_>,
    shard: GroupId,
    run: &LoadedRun,
) -> Result<Option<v1::Precedents>, String> {
    let Some(key) = FailureKey::of_run(&run.head) else { return Ok(None) };
    let found = tokio::time::timeout(COMPARE_WAIT_MAX, earlier.failed_or_repaired(&key.kind)).await;
    let (others, more) = found.map_err(|_| cache::TOO_SLOW.to_owned())?.map_err(|status| status.message().to_owned())?;
    let latest = context.system.workflow(&run.info.namespace, &run.info.workflow, 0);
    let latest = latest.map_err(|error| errors::internal(&error).message().to_owned())?;
    let run = to_proto::run_summary(shard, &run.info, &run.head);
    let can_migrate = latest.is_some_and(|latest| latest.version > run.workflow_version);
    Ok(Some(v1::Precedents { more, ..precedents::find(&run, &key, &others, can_migrate, context.clock.now()) }))
}
