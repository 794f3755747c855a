//! Lists the items of a container page by page. The run itself shows only items that have not
//! succeeded, and its output has the collected results only as far as they fit.

use std::collections::BTreeMap;

use quorus_engine::{PlannedKind, Rejection, StepId};
use quorus_node_leader::mailboxes::Refusal;
use quorus_node_request::wire::{SizeLimit, errors, limits, value_location::run_name};
use quorus_node_service::{ServiceContext, add_item_repairs, captions::of_stored, run_error, uid_of};
use quorus_node_state::store::LoadedRun;
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::Status;

use super::{captions, steps};

/// Returns a page of the items of a container.
pub(crate) fn page(
    context: &ServiceContext,
    shard: GroupId,
    message: &v1::ListItemsRequest,
    size_limit: SizeLimit,
) -> Result<v1::ListItemsResponse, Status> {
    let (namespace, run_id) = (&message.namespace, &message.run_id);
    let store = context.store(shard);
    let uid = uid_of(&store, namespace, run_id, &message.run_uid)?;
    let from = match message.page_token.as_str() {
        "" => 0,
        token => token.parse().map_err(|_| errors::bad_page_token())?,
    };
    let summary = store.run_summary(uid).map_err(|error| errors::internal(&error))?;
    let summary = summary.ok_or_else(|| errors::run_not_found(namespace, run_id))?;
    let mut run = LoadedRun { info: summary.info, head: summary.head, steps: BTreeMap::new(), signals: BTreeMap::new() };
    let plan = context.plans.get(&store, run.digest()).map_err(|error| errors::internal(&error))?;
    let container = StepId::from(message.step.as_str());
    match plan.planned(&container).map(|step| &step.kind) {
        Some(PlannedKind::ForEach(_) | PlannedKind::Repeat(_)) if container.as_item().is_none() => {}
        Some(_) => return Err(errors::invalid_field("step", "has no items: it is no `for_each` and no `repeat`")),
        None => return Err(run_error(namespace, run_id, &Refusal::Rejected(Rejection::UnknownStep(container)))),
    }
    let found = store.items(uid, &container, from, limits::page_size(message.page_size)).map_err(|error| errors::internal(&error))?;
    run.steps = found.entries;
    let mut items = steps::items(&plan, &run);
    add_item_repairs(&store, uid, &mut items).map_err(|error| errors::internal(&error))?;
    of_stored(&store, &context.plans, uid, |found| items.iter_mut().for_each(|item| captions::add_to_step(found, item)));
    let next = if size_limit.page(&mut items, |_| run_name(namespace, run_id, &uid.to_string())) {
        items.last().and_then(|last| StepId::from(last.step.as_str()).as_item()).map(|(_, position)| position + 1)
    } else {
        found.next
    };
    Ok(v1::ListItemsResponse { items, next_page_token: next.map(|next| next.to_string()).unwrap_or_default() })
}
