//! The service for a cluster that was restored from a backup.

use quorus_engine::Timestamp;
use quorus_node_access::{Permission, Where, decide};
use quorus_node_automation::schedules::skip_paused;
use quorus_node_cluster::backup::successor;
use quorus_node_request::{
    caller,
    wire::{RequestContext, errors, errors::reason, from_proto, to_proto},
};
use quorus_node_state::{
    archive::SupersededFile,
    store::StoreError,
    system::{HoldChange, SystemCommand, SystemStore},
};
use quorus_proto::{
    log,
    v1::{self, OverdueTimers, restore_service_server::RestoreService},
};
use tonic::{Code, Request, Response, Status};

use crate::{Api, Reply, flow::queue_service::switched};

/// Maximum number of schedules that are listed. The others are only counted.
const LISTED_MAX: usize = 100;
/// Maximum number of times of a schedule that are counted.
const TIMES_MAX: usize = 1_000;

#[quorus_macros::service]
impl RestoreService for Api {
    async fn get_restore_report(&self, _request: Request<v1::GetRestoreReportRequest>) -> Reply<v1::GetRestoreReportResponse> {
        let context = &self.context;
        let _permit = context.admission.read()?;
        context.port.read_barrier().await?;
        let held = context.system.held();
        let report = context.system.restore_report().map_err(|error| errors::internal(&error))?;
        if report.is_none() && held.is_none() {
            let message = "the cluster was not restored from a backup, and is not held";
            return Err(errors::status(Code::NotFound, reason::NOT_RESTORED, message));
        }
        let mut schedules = if held.is_some() {
            missed(&context.system, context.clock.now()).map_err(|error| errors::internal(&error))?
        } else {
            Vec::new()
        };
        let schedules_count = schedules.len() as u64;
        schedules.truncate(LISTED_MAX);
        let was_restored = report.is_some();
        let mut report = report.unwrap_or_default();
        // Only administrators may read the access rules and the audit log.
        if caller::serving(|serving| decide(&serving.caller, Permission::ClusterAdmin, Where::All).is_err()).unwrap_or(false) {
            report.withdrawn.clear();
            report.undone.clear();
        }
        let time = |ms: i64| was_restored.then(|| to_proto::time(Timestamp(ms)));
        Ok(Response::new(v1::GetRestoreReportResponse {
            source: report.source,
            restored_to: time(report.mark_time_ms),
            restored_at: time(report.restored_at_ms),
            era: context.system.era(),
            held: held.as_ref().map(switched),
            leased_count: report.leased_count,
            leased: report.leased.into_iter().map(step).collect(),
            awaiting_count: report.awaiting_count,
            awaiting: report.awaiting.into_iter().map(step).collect(),
            schedules_count,
            schedules,
            open_run_counts: report.open_run_counts,
            open_runs: report.open_runs.into_iter().map(run).collect(),
            known_until: time(report.known_until_ms).filter(|_| report.known_until_ms > 0),
            withdrawn_count: report.withdrawn_count,
            withdrawn: report.withdrawn.into_iter().map(|log::Withdrawal { name, what }| v1::Withdrawal { name, what }).collect(),
            undone_count: report.undone_count,
            undone: report.undone.into_iter().map(change).collect(),
            warnings: report.warnings,
            superseded: context.system.is_superseded(),
        }))
    }

    async fn release_cluster(&self, request: Request<v1::ReleaseClusterRequest>) -> Reply<v1::ReleaseClusterResponse> {
        let request_context = RequestContext::of(&request);
        let message = request.into_inner();
        let _permit = self.context.admission.change()?;
        self.must_not_be_replaced().await?;
        self.must_not_be_recovering()?;
        if let Some(held) = self.context.system.held() {
            skip_paused(&self.context, &request_context, held.since).await?;
        }
        let shift = message.overdue() == OverdueTimers::Shift;
        let command = SystemCommand::ChangeHold(HoldChange::Release { shift });
        let changed = super::node_change::cluster_changed(&self.context.port.propose_for(&request_context, &command).await?)?;
        if changed {
            tracing::info!(by = from_proto::principal(message.principal).subject, shift, "the cluster was released");
        }
        Ok(Response::new(v1::ReleaseClusterResponse { changed }))
    }
}

impl Api {
    /// Refuses a release before a recovery is recorded, because the recovery would hold the cluster again.
    fn must_not_be_recovering(&self) -> Result<(), Status> {
        let recovery = quorus_node_cluster::recover::stored(&*self.context.disk).map_err(|error| errors::internal(&error))?;
        let cluster = self.context.system.cluster().unwrap_or_default();
        if recovery.is_some_and(|recovery| recovery.holds && recovery.lost.iter().any(|node| cluster.nodes.contains_key(node))) {
            return Err(errors::no_leader(0));
        }
        Ok(())
    }

    /// Refuses to release this cluster while another one that was restored from its backup may execute the same runs.
    async fn must_not_be_replaced(&self) -> Result<(), Status> {
        let context = &self.context;
        context.port.read_barrier().await?;
        if context.system.held().is_none() {
            return Ok(());
        }
        let found = successor(&context.system, &context.storages).await.map_err(|error| {
            let message = format!(
                "can't find out whether another cluster was restored from the backup of this one: {error}. If none was, use `quorus backup stop`, and try again"
            );
            errors::status(Code::FailedPrecondition, reason::BACKUP_UNUSABLE, message)
        })?;
        let Some(SupersededFile { by, .. }) = found else { return Ok(()) };
        let message = format!(
            "cluster {by} was restored from the backup of this one, and both would execute the same runs: stop the other one, begin a backup elsewhere (`quorus backup start`), and try again"
        );
        Err(errors::status(Code::FailedPrecondition, reason::CLUSTER_REPLACED, message))
    }
}

fn step(step: log::DoubtfulStep) -> v1::DoubtfulStep {
    let log::DoubtfulStep { namespace, run_id, step, attempt, worker } = step;
    v1::DoubtfulStep { namespace, run_id, step, attempt, worker }
}

fn run(run: log::DoubtfulRun) -> v1::DoubtfulRun {
    let log::DoubtfulRun { namespace, run_id, workflow } = run;
    v1::DoubtfulRun { namespace, run_id, workflow }
}

fn change(change: log::UndoneChange) -> v1::UndoneChange {
    let log::UndoneChange { time_ms, what, namespace, name, subject } = change;
    v1::UndoneChange { time: Some(to_proto::time(Timestamp(time_ms))), what, namespace, name, subject }
}

/// The schedules with times that have come and are not decided yet. Paused ones are left out, and those whose
/// definition this node can't read: it does not fire them either.
fn missed(system: &SystemStore, now: Timestamp) -> Result<Vec<v1::MissedFirings>, StoreError> {
    let mut missed = Vec::new();
    for key in system.schedule_keys()? {
        let Some(state) = system.schedule(&key)?.filter(|state| state.pause.is_none()) else { continue };
        let Ok((_, definition)) = system.schedule_definition(state.definition.clone()) else { continue };
        let next = |after: Timestamp| definition.timing.after(after).filter(|time| *time <= now);
        let Some(first) = next(Timestamp(state.decided_until_ms)) else { continue };
        let count = std::iter::successors(Some(first), |time| next(*time)).take(TIMES_MAX).count();
        missed.push(v1::MissedFirings {
            namespace: key.namespace,
            schedule: key.name,
            count: u32::try_from(count).unwrap_or(u32::MAX),
            first: Some(to_proto::time(first)),
        });
    }
    Ok(missed)
}
