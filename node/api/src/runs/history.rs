//! Returns pages of a run's history.

use quorus_engine::{EventKind, StepId};
use quorus_node_request::wire::{SizeLimit, errors, history_event, limits, value_location::run_name};
use quorus_node_service::{ServiceContext, uid_of};
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::Status;

use super::{captions, write_only};

/// Returns a page of a run's history or of a step's journal, or a published value.
pub(crate) fn page(
    context: &ServiceContext,
    shard: GroupId,
    message: &v1::GetRunHistoryRequest,
    size_limit: SizeLimit,
) -> Result<v1::GetRunHistoryResponse, Status> {
    let store = context.store(shard);
    let uid = uid_of(&store, &message.namespace, &message.run_id, &message.run_uid)?;
    let internal = |error| errors::internal(&error);
    let from = match message.page_token.as_str() {
        "" => None,
        token => Some(token.parse().map_err(|_| errors::bad_page_token())?),
    };
    let limit = limits::page_size(message.page_size);
    let step = StepId::from(message.journal_of.as_str());
    let journal = || store.step(uid, &step).map(|state| state.and_then(|state| state.journal));
    let events = match (message.published.as_str(), message.journal_of.as_str()) {
        ("", "") => store.history_within(uid, from.unwrap_or(1), limit, size_limit.bytes()),
        ("", _) => {
            let last = journal().map_err(internal)?.map_or(0, |journal| journal.last);
            store.journal(uid, &step, from.unwrap_or(last), limit, size_limit.bytes())
        }
        (name, of) => {
            let journals: Vec<_> = match of {
                "" => store
                    .load_run(uid)
                    .map_err(internal)?
                    .into_iter()
                    .flat_map(|run| run.steps)
                    .filter_map(|(_, step)| step.journal)
                    .collect(),
                _ => journal().map_err(internal)?.into_iter().collect(),
            };
            let newest = journals.iter().filter_map(|journal| journal.published.get(name)).max();
            newest.map_or(Ok(Vec::new()), |sequence| store.history(uid, *sequence, 1))
        }
    };
    let events = events.map_err(internal)?;
    let mut wire: Vec<_> = events.iter().map(|(sequence, event)| history_event::event(*sequence, event)).collect();
    write_only::hide(&context.plans, &store, &events, &mut wire);
    captions::add_to_events(&context.plans, &store, uid, &events, &mut wire);
    size_limit.page(&mut wire, |_| run_name(&message.namespace, &message.run_id, &uid.to_string()));
    let recorded = store.run_summary(uid).map_err(internal)?.map_or(0, |run| run.head.seq);
    let next = events[..wire.len()].last().filter(|_| message.published.is_empty()).map(|(sequence, event)| match &event.kind {
        EventKind::StepJournaled { previous, .. } if !message.journal_of.is_empty() => *previous,
        _ => sequence + 1,
    });
    let next = next.filter(|next| (1..=recorded).contains(next));
    Ok(v1::GetRunHistoryResponse { events: wire, next_page_token: next.map(|next| next.to_string()).unwrap_or_default(), as_of: None })
}
