//! Lets the answer to a start wait for the end of the run, so that a short run needs no watch.
//!
//! The node that the client has called waits on its own replica. It needs no read barrier, because the start has named
//! the run. It holds the permit of a watch, and none of a start.
//!
//! Invariant: the wait never fails a call. Wherever a watch would be refused or ended, the caller gets the answer of an
//! ordinary start. Its watch then tells it the reason.

use std::{sync::Arc, time::Duration};

use quorus_engine::RunUid;
use quorus_node_access::{Permission, Where, decide};
use quorus_node_request::{
    audit, caller,
    wire::{RequestContext, SizeLimit, errors, to_proto},
};
use quorus_node_service::{ServiceContext, apply_known};
use quorus_node_state::system::AccessBook;
use quorus_proto::v1;
use quorus_raft::GroupId;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::{run_view, watch::Watching};
use crate::Api;

/// The longest wait. A credential that expires meanwhile is not noticed.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// A start with a larger input does not wait, because the input would stay in memory.
const INPUT_BYTES_MAX: usize = 64 * 1024;

const START_RUN: &str = "/quorus.v1.RunService/StartRun";
const START_DRY_RUN: &str = "/quorus.v1.RunService/StartDryRun";
const WATCH_RUN: &str = "/quorus.v1.RunService/WatchRun";

/// The wait that a start asks for.
pub(super) struct Wait<'a> {
    api: &'a Api,
    /// The path of the method that was called.
    method: &'static str,
    until: Instant,
    summary_only: bool,
    size_limit: SizeLimit,
    /// The access rules when the request came. `None` if none applied.
    rules: Option<Arc<AccessBook>>,
}

impl<'a> Wait<'a> {
    /// `None` if the start is answered at once.
    pub(super) fn of(
        api: &'a Api,
        request_context: &RequestContext,
        message: &v1::StartRunRequest,
        dry_run: bool,
    ) -> Result<Option<Self>, Status> {
        let Some(wait) = message.wait else { return Ok(None) };
        let wait = Duration::try_from(wait).map_err(|_| errors::invalid_field("wait", "is negative"))?;
        if wait.is_zero() || message.input.as_ref().is_some_and(|input| input.data.len() > INPUT_BYTES_MAX) {
            return Ok(None);
        }
        Ok(Some(Self {
            api,
            method: if dry_run { START_DRY_RUN } else { START_RUN },
            until: request_context.deadline.min(Instant::now() + wait.min(WAIT_MAX)),
            summary_only: message.summary_only,
            size_limit: request_context.size_limit()?,
            rules: caller::serving(|_| api.context.system.access()),
        }))
    }

    /// Like [`Self::for_end`], for a run that another node has started or found. `None` at once if this node has no replica.
    pub(super) async fn for_end_of(&self, started: &v1::Run) -> Option<v1::Run> {
        let context = &self.api.context;
        let (shard, group) = context.shard_of(&started.namespace, &started.run_id).ok()?;
        if group.is_none() || started.ended_at.is_some() {
            return None;
        }
        self.for_end(shard, RunUid(u128::from_str_radix(&started.run_uid, 16).ok()?), Some(started.sequence)).await
    }

    /// Returns the ended run, or `None` if the wait is over without it. `told` is the sequence of the run on the leader,
    /// if that is another node. An end before it does not count, because a repair has opened the run again.
    pub(super) async fn for_end(&self, shard: GroupId, uid: RunUid, told: Option<u64>) -> Option<v1::Run> {
        let context = &self.api.context;
        if !may(Permission::Read) || context.audit.fault().is_some() {
            return None;
        }
        let mut watching = Watching::new(context.clone(), shard, uid, u64::MAX, context.admission.watch().ok()?);
        // This node may die during the wait.
        audit::write_success(&context.audit, self.method);
        let ended = async {
            if told.is_some() {
                // The replica may have deferred the end before the watch began.
                apply_known(context, &[shard]).await;
            }
            loop {
                let head = context.store(shard).run_head(uid).ok()?;
                if head.is_some_and(|head| head.status.is_final() && Some(head.seq) >= told) {
                    return Some(());
                }
                watching.reached(u64::MAX).await?;
            }
        };
        timeout_at(self.until, self.api.draining.run_until_cancelled(ended)).await.ok()???;
        if self.have_rules_changed() {
            return None;
        }
        let run = self.read(context, shard, uid)?;
        if !self.summary_only {
            audit::write_success(&context.audit, WATCH_RUN);
        }
        Some(run)
    }

    fn have_rules_changed(&self) -> bool {
        let context = &self.api.context;
        self.rules.as_ref().map_or_else(|| context.access.is_secure(), |rules| !Arc::ptr_eq(rules, &context.system.access()))
    }

    fn read(&self, context: &ServiceContext, shard: GroupId, uid: RunUid) -> Option<v1::Run> {
        if !self.summary_only {
            return run_view::read_uid(context, shard, uid, self.size_limit).ok()?;
        }
        let summary = context.store(shard).run_summary(uid).ok()??;
        let mut run = to_proto::run_summary(shard, &summary.info, &summary.head);
        self.size_limit.run(&mut run);
        Some(run)
    }
}

/// True if the caller has a permission in the namespace of the request, or if no access rules apply.
fn may(permission: Permission) -> bool {
    caller::serving(|serving| decide(&serving.caller, permission, Where::Namespace(&serving.namespace)).is_ok()).unwrap_or(true)
}
