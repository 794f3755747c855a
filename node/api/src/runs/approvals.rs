//! Lists the approvals that wait for people, over all shards.
//!
//! Shards are read one after another. A page can end inside of a shard; its token says where the
//! next page begins.

use quorus_engine::{Plan, RunUid, StepId};
use quorus_node_request::{
    routing,
    wire::{RequestContext, errors, limits, to_proto, value_location::run_name},
};
use quorus_node_service::{
    ServiceContext, apply_known,
    route::{other_nodes, spread::Spread},
    waiting_approvals,
};
use quorus_node_state::{
    query::RunFilter,
    store::{LoadedRun, RunPlace},
};
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::Status;

use super::steps;

/// A page ends with the shard at which this node has read this many runs for it.
const RUNS_READ_MAX: usize = 10_000;
/// After about this many runs, other tasks may run.
const RUNS_AT_ONCE: usize = 500;

/// Where a page ends: everything up to `place` in this shard was read.
struct Cursor {
    shard: GroupId,
    place: Option<RunPlace>,
}

impl Cursor {
    fn to_token(&self) -> String {
        let place = self.place.as_ref().map(|place| format!("{}.{}", place.uid, place.step.as_ref().map_or("", StepId::as_str)));
        format!("{}.{}", self.shard, place.unwrap_or_default())
    }

    fn from_token(token: &str) -> Option<Self> {
        if token.is_empty() {
            return Some(Self { shard: 1, place: None });
        }
        let (shard, place) = token.split_once('.')?;
        let shard = shard.parse().ok()?;
        if place.is_empty() {
            return Some(Self { shard, place: None });
        }
        let (uid, step) = place.split_once('.')?;
        let uid = RunUid(u128::from_str_radix(uid, 16).ok()?);
        let step = (!step.is_empty()).then(|| StepId::from(step));
        Some(Self { shard, place: Some(RunPlace { uid, step }) })
    }
}

/// Returns a page of the waiting approvals.
pub(crate) async fn list(
    context: &ServiceContext,
    request_context: &RequestContext,
    mut message: v1::ListApprovalsRequest,
) -> Result<v1::ListApprovalsResponse, Status> {
    let size_limit = request_context.size_limit()?;
    limits::fill_namespace(&mut message.namespace);
    let namespace = message.namespace.clone();
    let mut page = gather(context, request_context, message).await?;
    if size_limit.page(&mut page.approvals, |approval| run_name(&namespace, &approval.run_id, &approval.run_uid))
        && let Some(last) = page.approvals.last()
    {
        let shard = routing::shard_of(&namespace, &last.run_id, context.shards()?);
        let step = last.step.as_ref().map(|step| step.step.as_str()).unwrap_or_default();
        page.next_page_token = format!("{shard}.{}.{step}", last.run_uid);
    }
    Ok(page)
}

async fn gather(
    context: &ServiceContext,
    request_context: &RequestContext,
    message: v1::ListApprovalsRequest,
) -> Result<v1::ListApprovalsResponse, Status> {
    let start = Cursor::from_token(&message.page_token).ok_or_else(errors::bad_page_token)?;
    let limit = limits::page_size(message.page_size);
    let cursor_in = |shard| Cursor { shard, place: start.place.clone().filter(|_| shard == start.shard) };
    let page = |approvals, next: &Cursor| Ok(v1::ListApprovalsResponse { approvals, next_page_token: next.to_token() });
    let (mut approvals, mut runs_read) = (Vec::new(), 0);
    // If a shard was not read to its end, the page ends there, even if it is empty.
    for (node, shards) in Spread::of(context, request_context, &RunFilter::all(&message.namespace))?.in_order(context, start.shard) {
        if let Some(node) = node {
            let (cursor, left) = (cursor_in(shards[0]), limit - approvals.len());
            if left == 0 {
                return page(approvals, &cursor);
            }
            let page_size = u32::try_from(left).unwrap_or(u32::MAX);
            let part = v1::ListApprovalsRequest { page_size, page_token: cursor.to_token(), ..message.clone() };
            let channel = context.peers.channel(node).map_err(errors::no_address)?;
            let answer = other_nodes::lifecycle(channel).list_approvals(Spread::forward(request_context, &shards, part)).await;
            let answer = answer.map_err(errors::of_other_node)?.into_inner();
            approvals.extend(answer.approvals);
            if !answer.next_page_token.is_empty() {
                return Ok(v1::ListApprovalsResponse { approvals, next_page_token: answer.next_page_token });
            }
            continue;
        }
        apply_known(context, &shards).await;
        for shard in shards {
            let (cursor, left, read_before) = (cursor_in(shard), limit - approvals.len(), runs_read);
            if left == 0 || runs_read >= RUNS_READ_MAX {
                return page(approvals, &cursor);
            }
            let next = of_shard(context, &message, &cursor, left, &mut runs_read, &mut approvals)?;
            context.check_still_here(&[shard], request_context)?;
            if let Some(next) = next {
                return page(approvals, &next);
            }
            if runs_read / RUNS_AT_ONCE > read_before / RUNS_AT_ONCE {
                tokio::task::yield_now().await;
            }
        }
    }
    Ok(v1::ListApprovalsResponse { approvals, next_page_token: String::new() })
}

/// Adds the approvals of a shard with a replica on this node. Returns where the next page begins,
/// or `None` if the shard was read to its end.
fn of_shard(
    context: &ServiceContext,
    message: &v1::ListApprovalsRequest,
    cursor: &Cursor,
    limit: usize,
    runs_read: &mut usize,
    approvals: &mut Vec<v1::PendingApproval>,
) -> Result<Option<Cursor>, Status> {
    let wanted = (message.namespace.as_str(), message.role.as_str());
    let show = |plan: &Plan, run: &LoadedRun, step: &StepId| v1::PendingApproval {
        run_id: run.info.run_id.clone(),
        run_uid: run.info.uid.to_string(),
        workflow: run.info.workflow.clone(),
        started_by: Some(to_proto::principal(run.info.starter())),
        step: steps::step(plan, run, step),
    };
    let (found, next) =
        waiting_approvals(&context.store(cursor.shard), &context.plans, cursor.place.as_ref(), wanted, limit, runs_read, show)?;
    approvals.extend(found);
    Ok(next.map(|place| Cursor { shard: cursor.shard, place: Some(place) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_its_token() {
        for place in [None, Some(RunPlace { uid: RunUid(7), step: Some("a[1].b".into()) }), Some(RunPlace { uid: RunUid(7), step: None })] {
            let cursor = Cursor { shard: 3, place: place.clone() };
            let read = Cursor::from_token(&cursor.to_token()).unwrap();
            assert_eq!((read.shard, read.place), (3, place));
        }
        assert!(Cursor::from_token("nonsense").is_none());
        assert!(Cursor::from_token("1.xyz.a").is_none());
    }
}
