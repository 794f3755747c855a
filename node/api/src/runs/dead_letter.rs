//! Dead letters of all shards: runs that can't continue without a person, and items that have
//! failed for good in runs that continued without them.

use prost::Message;
use quorus_engine::{RunUid, StepId};
use quorus_node_leader::actors::DeadLetter;
use quorus_node_request::{
    routing,
    wire::{RequestContext, SizeLimit, errors, limits, room::is_item, to_proto, value_location::run_name},
};
use quorus_node_service::{
    ServiceContext, apply_known,
    route::{spread, spread::Spread},
};
use quorus_node_state::{
    query::RunFilter,
    store::{RunPlace, RunSummary, ShardStore, row_of},
};
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::Status;

use super::{captions, index_service};

/// Maximum number of index entries that are read from the store at a time.
const PART: usize = 500;

/// Returns a page of dead letters, ordered by shard and run.
pub(crate) async fn list(
    context: &ServiceContext,
    request_context: &RequestContext,
    message: v1::ListDeadLettersRequest,
) -> Result<v1::ListDeadLettersResponse, Status> {
    let size_limit = request_context.size_limit()?;
    let mut page = gather(context, request_context, message, size_limit).await?;
    if size_limit.page(&mut page.dead_letters, |letter| run_name(&letter.namespace, &letter.run_id, &letter.run_uid))
        && let Some(last) = page.dead_letters.last()
    {
        let shard = routing::shard_of(&last.namespace, &last.run_id, context.shards()?);
        let step = if is_item(last) { last.step.as_str() } else { "" };
        page.next_page_token = format!("{shard}.{}.{step}", last.run_uid);
    }
    Ok(page)
}

async fn gather(
    context: &ServiceContext,
    request_context: &RequestContext,
    mut message: v1::ListDeadLettersRequest,
    size_limit: SizeLimit,
) -> Result<v1::ListDeadLettersResponse, Status> {
    let filter = spread::filter(&mut message.namespace, &message.filter, context.clock.now())?;
    message.filter = filter.to_text();
    let limit = limits::page_size(message.page_size);
    let after = cursor(&message.page_token)?;
    let first = after.as_ref().map_or(1, |(shard, _)| *shard);
    let mut page = v1::ListDeadLettersResponse::default();
    for (node, shards) in Spread::of(context, request_context, &filter)?.in_order(context, first) {
        if node.is_none() {
            apply_known(context, &shards).await;
        }
        // Another node reads all of its shards in one call.
        for shards in shards.chunks(if node.is_some() { shards.len() } else { 1 }) {
            let shard = shards[0];
            let place = after.as_ref().filter(|_| shard == first).map(|(_, place)| place.clone());
            let left = limit - page.dead_letters.len();
            if left == 0 || page.encoded_len() >= size_limit.bytes() {
                // The next page begins with this shard.
                page.next_page_token = token(shard, &place.unwrap_or_else(first_place));
                return Ok(page);
            }
            let part = match node {
                None => {
                    let mut part = of_shard(context, shard, &filter, place, (left, size_limit)).await?;
                    captions::add_to_dead_letters(&context.plans, &context.store(shard), &mut part.dead_letters);
                    context.check_still_here(&[shard], request_context)?;
                    part
                }
                Some(node) => {
                    let channel = context.peers.channel(node).map_err(errors::no_address)?;
                    let page_token = place.as_ref().map(|place| token(shard, place)).unwrap_or_default();
                    let page_size = u32::try_from(left).unwrap_or(u32::MAX);
                    let forwarded = v1::ListDeadLettersRequest { page_token, page_size, ..message.clone() };
                    let forwarded = Spread::forward(request_context, shards, forwarded);
                    index_service::client(channel).list_dead_letters(forwarded).await.map_err(errors::of_other_node)?.into_inner()
                }
            };
            page.dead_letters.extend(part.dead_letters);
            if !part.next_page_token.is_empty() {
                page.next_page_token = part.next_page_token;
                return Ok(page);
            }
        }
    }
    Ok(page)
}

/// Returns the dead letters of one shard, which has a replica on this node.
async fn of_shard(
    context: &ServiceContext,
    shard: GroupId,
    filter: &RunFilter,
    mut after: Option<RunPlace>,
    (limit, size_limit): (usize, SizeLimit),
) -> Result<v1::ListDeadLettersResponse, Status> {
    let store = context.store(shard);
    let mut page = v1::ListDeadLettersResponse::default();
    let mut bytes = 0;
    loop {
        let places = store.dead_letters_after(after.as_ref(), PART).map_err(|error| errors::internal(&error))?;
        let Some(last) = places.last().cloned() else { return Ok(page) };
        for place in places {
            if page.dead_letters.len() == limit || bytes >= size_limit.bytes() {
                page.next_page_token = token(shard, &after.unwrap_or_else(first_place));
                return Ok(page);
            }
            let letter = letter(context, &store, filter, &place)?;
            bytes += letter.as_ref().map_or(0, Message::encoded_len);
            page.dead_letters.extend(letter);
            after = Some(place);
        }
        after = Some(last);
        tokio::task::yield_now().await;
    }
}

/// Reads the dead letter at an index entry. `None` if its run does not match the filter, or if it
/// is no longer a dead letter.
fn letter(context: &ServiceContext, store: &ShardStore, filter: &RunFilter, place: &RunPlace) -> Result<Option<v1::DeadLetter>, Status> {
    let found = DeadLetter::at(store, &context.plans, place).map_err(|error| errors::internal(&error))?;
    let Some(DeadLetter { run: RunSummary { info, head }, step, cause, failure, since }) = found else { return Ok(None) };
    if info.namespace != filter.namespace || !filter.matches(&row_of(&info, &head)) {
        return Ok(None);
    }
    Ok(Some(v1::DeadLetter {
        run_uid: info.uid.to_string(),
        namespace: info.namespace,
        run_id: info.run_id,
        workflow: info.workflow,
        run_status: to_proto::run_status(head.status).into(),
        step: step.map(|step| step.to_string()).unwrap_or_default(),
        cause: cause.to_owned(),
        failure: failure.as_ref().map(to_proto::failure),
        since: Some(to_proto::time(since)),
        started_at: Some(to_proto::time(head.started_at)),
        ..v1::DeadLetter::default()
    }))
}

/// A position before the first dead letter of a shard.
fn first_place() -> RunPlace {
    RunPlace { uid: RunUid(0), step: None }
}

fn token(shard: GroupId, place: &RunPlace) -> String {
    format!("{shard}.{}.{}", place.uid, place.step.as_ref().map_or("", StepId::as_str))
}

fn cursor(token: &str) -> Result<Option<(GroupId, RunPlace)>, Status> {
    if token.is_empty() {
        return Ok(None);
    }
    let parsed = || {
        let mut parts = token.splitn(3, '.');
        let shard = parts.next()?.parse().ok()?;
        let uid = RunUid(u128::from_str_radix(parts.next()?, 16).ok()?);
        let step = parts.next()?;
        Some((shard, RunPlace { uid, step: (!step.is_empty()).then(|| step.into()) }))
    };
    parsed().map(Some).ok_or_else(errors::bad_page_token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_survives_its_token() {
        for step in [None, Some(StepId::from("regions[3]")), Some(StepId::from("a[1].b[2]"))] {
            let place = RunPlace { uid: RunUid(0x1234), step };
            assert_eq!(cursor(&token(7, &place)).unwrap(), Some((7, place)));
        }
        assert!(cursor("").unwrap().is_none());
        assert!(cursor("7.zz.").is_err());
    }
}
