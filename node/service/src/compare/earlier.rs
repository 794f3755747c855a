//! Reads earlier runs of a workflow from all shards. Each search is one page of the list of runs, so its work is bounded.

use futures::future::try_join_all;
use quorus_engine::{RunStatus, RunUid, StepId, StepStatus};
use quorus_node_request::wire::{RequestContext, errors, from_proto};
use quorus_node_state::query::{Condition, Pattern, RunFilter};
use quorus_proto::{MAX_MESSAGE_METADATA, v1};
use tonic::{Code, Request, Status, metadata::MetadataValue};

use super::{
    COMPARE_WAIT_MAX,
    baseline::{StepTime, between},
};
use crate::{ServiceContext, list_runs, route::other_nodes};

/// The number of successful runs that a baseline is computed from.
const BASELINE_RUNS_MAX: u32 = 50;
/// The number of failed runs, and of repaired runs, that are searched for precedents.
const PRECEDENT_RUNS_MAX: u32 = 500;
/// How many runs are read at a time.
const READ_TOGETHER: usize = 8;
/// Size limit of a run that another node sends. Only the times of its steps are needed, not large values.
const REMOTE_RUN_BYTES: usize = 256 * 1024;

/// The runs of one workflow, without dry runs.
pub(super) struct EarlierRuns<'a> {
    context: &'a ServiceContext,
    namespace: &'a str,
    workflow: &'a str,
}

impl<'a> EarlierRuns<'a> {
    pub(super) fn new(context: &'a ServiceContext, namespace: &'a str, workflow: &'a str) -> Self {
        Self { context, namespace, workflow }
    }

    /// The last runs that count for durations.
    pub(super) async fn successful(&self) -> Result<Vec<v1::Run>, Status> {
        let succeeded = Condition::Status { negated: false, any: [RunStatus::Succeeded].into() };
        let (mut runs, _) = self.list(vec![succeeded, Condition::Repaired(false)], BASELINE_RUNS_MAX).await?;
        runs.retain(|run| quorus_text::results::counted_duration(run).is_some());
        Ok(runs)
    }

    /// The last runs that have a failure of this type or were repaired, each once. Also returns whether there may be more.
    pub(super) async fn failed_or_repaired(&self, failure_type: &str) -> Result<(Vec<v1::Run>, bool), Status> {
        let failed = Condition::ErrorType { negated: false, any: vec![Pattern::Exact(failure_type.to_owned())] };
        let (mut runs, mut more) = self.list(vec![failed], PRECEDENT_RUNS_MAX).await?;
        let (repaired, more_repaired) = self.list(vec![Condition::Repaired(true)], PRECEDENT_RUNS_MAX).await?;
        runs.extend(repaired);
        more |= more_repaired;
        runs.sort_by(|a, b| a.run_uid.cmp(&b.run_uid));
        runs.dedup_by(|a, b| a.run_uid == b.run_uid);
        Ok((runs, more))
    }

    /// For each of the runs: what became of each of the steps in it.
    pub(super) async fn step_times(&self, runs: &[v1::Run], steps: &[StepId]) -> Result<Vec<Vec<StepTime>>, Status> {
        let mut times = Vec::with_capacity(runs.len());
        for part in runs.chunks(READ_TOGETHER) {
            let mut reads = Vec::with_capacity(part.len());
            for run in part {
                reads.push(self.step_times_of(run, steps));
            }
            times.extend(try_join_all(reads).await?);
            // Reads of this node's replicas don't wait, so let other tasks of this thread run in between.
            tokio::task::yield_now().await;
        }
        Ok(times)
    }

    async fn step_times_of(&self, run: &v1::Run, steps: &[StepId]) -> Result<Vec<StepTime>, Status> {
        if self.context.group_of(run.shard).is_none() {
            let found = self.remote_steps(run).await?;
            return Ok(steps
                .iter()
                .map(|id| found.iter().find(|step| step.step == id.as_str()).map_or(StepTime::Unknown, time_of))
                .collect());
        }
        let uid = RunUid(u128::from_str_radix(&run.run_uid, 16).map_err(|error| errors::internal(&error))?);
        let store = self.context.store(run.shard);
        let mut times = Vec::with_capacity(steps.len());
        for id in steps {
            let state = store.step(uid, id).map_err(|error| errors::internal(&error))?;
            times.push(state.map_or(StepTime::Unknown, |state| {
                let until_end = |from| between(from, state.ended_at);
                StepTime::with_attempts(state.status, until_end(state.ready_at), state.attempt, until_end(state.started_at))
            }));
        }
        Ok(times)
    }

    /// The steps of a run whose shard has no replica on this node. Empty if the run was removed since it was listed.
    async fn remote_steps(&self, run: &v1::Run) -> Result<Vec<v1::StepState>, Status> {
        let mut own = Request::new(());
        own.metadata_mut().insert(MAX_MESSAGE_METADATA, MetadataValue::from(REMOTE_RUN_BYTES));
        own.set_timeout(COMPARE_WAIT_MAX);
        let request_context = RequestContext::of(&own);
        let message = v1::GetRunRequest {
            namespace: run.namespace.clone(),
            run_id: run.run_id.clone(),
            run_uid: run.run_uid.clone(),
            consistency: v1::Consistency::Stale.into(),
            ..v1::GetRunRequest::default()
        };
        let ask = |channel, request| async { other_nodes::runs(channel).get_run(request).await };
        match self.context.relay(run.shard, &request_context, &message, ask).await {
            Ok(answer) => Ok(answer.into_inner().run.map(|run| run.steps).unwrap_or_default()),
            Err(status) if status.code() == Code::NotFound => Ok(Vec::new()),
            Err(status) => Err(status),
        }
    }

    /// The newest runs that meet the conditions, and whether there may be more.
    async fn list(&self, conditions: Vec<Condition>, page_size: u32) -> Result<(Vec<v1::Run>, bool), Status> {
        let filter = RunFilter { namespace: self.namespace.to_owned(), conditions }.and(Condition::DryRun(false));
        let message = v1::ListRunsRequest {
            namespace: self.namespace.to_owned(),
            workflow: self.workflow.to_owned(),
            filter: filter.to_text(),
            page_size,
            ..v1::ListRunsRequest::default()
        };
        // A context of its own: for a forwarded request, the list would have only the shards of this node.
        let page = list_runs(self.context, &RequestContext::within(COMPARE_WAIT_MAX), message).await?;
        Ok((page.runs, !page.next_page_token.is_empty()))
    }
}

fn time_of(step: &v1::StepState) -> StepTime {
    let status = match step.status() {
        v1::StepStatus::Succeeded => StepStatus::Succeeded,
        v1::StepStatus::Failed => StepStatus::Failed,
        v1::StepStatus::Skipped => StepStatus::Skipped,
        _ => return StepTime::Unknown,
    };
    let [ready, started, ended] = [&step.ready_at, &step.started_at, &step.ended_at].map(|time| time.as_ref().map(from_proto::time));
    StepTime::with_attempts(status, between(ready, ended), step.attempt, between(started, ended))
}
