//! Returns pages of a run's history.

use quorus_node_request::wire::{SizeLimit, errors, history_event, limits, value_location::run_name};
use quorus_node_service::{ServiceContext, uid_of};
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::Status;

use super::{captions, write_only};

/// Returns a page of a run's history.
pub(crate) fn page(
    context: &ServiceContext,
    shard: GroupId,
    message: &v1::GetRunHistoryRequest,
    size_limit: SizeLimit,
) -> Result<v1::GetRunHistoryResponse, Status> {
    let store = context.store(shard);
    let uid = uid_of(&store, &message.namespace, &message.run_id, &message.run_uid)?;
    let from = match message.page_token.as_str() {
        "" => 1,
        token => token.parse().map_err(|_| errors::bad_page_token())?,
    };
    let limit = limits::page_size(message.page_size);
    let events = store.history_within(uid, from, limit, size_limit.bytes()).map_err(|error| errors::internal(&error))?;
    let mut wire: Vec<_> = events.iter().map(|(sequence, event)| history_event::event(*sequence, event)).collect();
    write_only::hide(&context.plans, &store, &events, &mut wire);
    captions::add_to_events(&context.plans, &store, uid, &events, &mut wire);
    size_limit.page(&mut wire, |_| run_name(&message.namespace, &message.run_id, &uid.to_string()));
    let recorded = store.run_summary(uid).map_err(|error| errors::internal(&error))?.map_or(0, |run| run.head.seq);
    let next = wire.last().map(|last| last.sequence + 1).filter(|next| *next <= recorded);
    Ok(v1::GetRunHistoryResponse { events: wire, next_page_token: next.map(|next| next.to_string()).unwrap_or_default(), as_of: None })
}
