//! Lists runs over all shards.

use futures::future::try_join_all;
use quorus_engine::{RunUid, Timestamp};
use quorus_node_leader::actors::{DeadLetter, PlanError};
use quorus_node_request::{
    caller::ALL_NAMESPACES,
    wire::{RequestContext, SizeLimit, errors, limits, to_proto, value_location::run_name},
};
use quorus_node_state::store::{ListMerge, ListedRun, RunCursor, ShardStore, row_of};
use quorus_proto::v1;
use tonic::Status;

use super::{
    for_report::{self, EVENTS_OF_PAGE, Removed},
    namespaces,
};
use crate::{
    ServiceContext, oldest, read_fresh_shards,
    route::{other_nodes, spread, spread::Spread},
};

/// Where the count of a run's failed items stops.
const FAILED_ITEMS_MAX: u32 = 100;

/// Returns a page of runs over all shards, of one namespace or of all that the caller may read.
pub async fn list_runs(
    context: &ServiceContext,
    request_context: &RequestContext,
    mut message: v1::ListRunsRequest,
) -> Result<v1::ListRunsResponse, Status> {
    let size_limit = request_context.size_limit()?;
    let mut page = Page { limit: limits::page_size(message.page_size), ..Page::default() };
    if message.namespace != ALL_NAMESPACES {
        page.read(context, request_context, message).await?;
        return Ok(page.finish(size_limit));
    }
    for namespace in namespaces::to_search(context, request_context, &message.filter).await? {
        let part = v1::ListRunsRequest { namespace: namespace.clone(), ..message.clone() };
        namespaces::within(&namespace, Box::pin(page.read(context, request_context, part))).await?;
        tokio::task::yield_now().await;
        if page.runs.len() > page.limit {
            // Older runs can't get onto the page.
            message.started_after = page.runs[page.limit].started_at;
        }
    }
    Ok(page.finish(size_limit))
}

/// A page that is put together from partial lists.
#[derive(Default)]
struct Page {
    limit: usize,
    /// Newest first. There is one more than the page takes, to know whether another page follows.
    runs: Vec<v1::Run>,
    /// Each partial list may end before its last run. Beyond the nearest such end, runs could be missing. So the page ends
    /// there, and the rest belongs to the next page.
    horizon: Option<RunCursor>,
    removed: Removed,
    removed_left_out: u32,
    times: Vec<Option<prost_types::Timestamp>>,
}

impl Page {
    /// Adds the runs of one namespace. Shards with a replica on this node are read here; other nodes are asked about the rest.
    async fn read(
        &mut self,
        context: &ServiceContext,
        request_context: &RequestContext,
        mut message: v1::ListRunsRequest,
    ) -> Result<(), Status> {
        let filter = spread::filter_of_list(&mut message, context.clock.now())?;
        let cursor = cursor(&message.page_token)?;
        let Spread { here, elsewhere } = Spread::of(context, request_context, &filter)?;
        self.times.extend(read_fresh_shards(context, &here, request_context, message.max_staleness).await?);
        let mut merge = ListMerge::new(&here, context.shards()?, &filter, cursor, self.limit);
        let merged = loop {
            let page = merge.read_on(&*context.disk.view()).map_err(|error| errors::internal(&error))?;
            match page {
                Some(page) => break page,
                None => tokio::task::yield_now().await,
            }
        };
        self.horizon = nearer(self.horizon, merged.next);
        let mut events_read = 0;
        for ListedRun { shard, cursor } in merged.runs {
            let store = context.store(shard);
            let run = store.shown_summary(cursor.uid).map_err(|error| errors::internal(&error))?;
            // The run may have changed or been removed since the list was read.
            let run = run.filter(|run| filter.matches(&row_of(&run.info, &run.head)));
            let Some(mut run) = run.map(|run| to_proto::run_summary(shard, &run.info, &run.head)) else { continue };
            run.stopped_by.iter_mut().for_each(|stop| stop.reason = limits::short_reason(&stop.reason));
            if message.with_failed_items {
                run.failed_items = failed_items(context, &store, cursor.uid).map_err(|error| errors::internal(&error))?;
            }
            if message.for_report {
                run.counts = Some(for_report::counts(&store, cursor.uid, run.sequence).await?);
                events_read += run.sequence;
            }
            self.runs.push(run);
            if events_read >= EVENTS_OF_PAGE {
                self.horizon = nearer(self.horizon, Some(cursor));
                break;
            }
        }
        // Read after the runs, so that each run is in the list or counts as removed.
        if message.for_report {
            here.iter().try_for_each(|shard| self.removed.add_shard(&context.store(*shard), &filter))?;
        }
        context.check_still_here(&here, request_context)?;
        let mut asked = Vec::new();
        for (node, shards) in elsewhere {
            let channel = context.peers.channel(node).map_err(errors::no_address)?;
            let forwarded = Spread::forward(request_context, &shards, message.clone());
            asked.push(async move { other_nodes::runs(channel).list_runs(forwarded).await });
        }
        for answer in try_join_all(asked).await.map_err(errors::of_other_node)? {
            let answer = answer.into_inner();
            self.runs.extend(answer.runs);
            self.removed.add_answer(answer.removed);
            self.removed_left_out += answer.removed_left_out;
            self.times.push(answer.as_of);
            self.horizon = nearer(self.horizon, RunCursor::from_token(&answer.next_page_token));
        }
        self.runs.sort_by(|a, b| newest_first(a).cmp(&newest_first(b)));
        self.runs.truncate(self.limit + 1);
        Ok(())
    }

    fn finish(self, size_limit: SizeLimit) -> v1::ListRunsResponse {
        let Self { limit, mut runs, horizon, removed, mut removed_left_out, times } = self;
        if let Some(horizon) = horizon {
            runs.retain(|run| cursor_of(run).is_none_or(|cursor| place(cursor) <= place(horizon)));
        }
        let is_cut = runs.len() > limit;
        runs.truncate(limit);
        let mut removed = removed.into_proto();
        removed_left_out += size_limit.half().cut(&mut removed);
        let answer = v1::ListRunsResponse { removed, removed_left_out, ..v1::ListRunsResponse::default() };
        let next = if size_limit.beside(&answer).page(&mut runs, |run| run_name(&run.namespace, &run.run_id, &run.run_uid)) || is_cut {
            runs.last().and_then(cursor_of)
        } else {
            horizon
        };
        v1::ListRunsResponse { runs, next_page_token: next.map(RunCursor::to_token).unwrap_or_default(), as_of: oldest(times), ..answer }
    }
}

/// Counts the items of a run that are dead letters.
fn failed_items(context: &ServiceContext, store: &ShardStore, uid: RunUid) -> Result<u32, PlanError> {
    let mut count = 0;
    for place in store.failed_items(uid)? {
        count += u32::from(DeadLetter::at(store, &context.plans, &place)?.is_some());
        if count == FAILED_ITEMS_MAX {
            break;
        }
    }
    Ok(count)
}

fn cursor(token: &str) -> Result<Option<RunCursor>, Status> {
    if token.is_empty() {
        return Ok(None);
    }
    RunCursor::from_token(token).map(Some).ok_or_else(errors::bad_page_token)
}

fn newest_first(run: &v1::Run) -> (std::cmp::Reverse<(i64, i32)>, &str) {
    let started = run.started_at.unwrap_or_default();
    (std::cmp::Reverse((started.seconds, started.nanos)), &run.run_uid)
}

/// The sort key of a cursor: newest runs first.
fn place(cursor: RunCursor) -> (std::cmp::Reverse<Timestamp>, RunUid) {
    (std::cmp::Reverse(cursor.started_at), cursor.uid)
}

fn nearer(a: Option<RunCursor>, b: Option<RunCursor>) -> Option<RunCursor> {
    match (a, b) {
        (Some(a), Some(b)) => Some(if place(a) <= place(b) { a } else { b }),
        (a, b) => a.or(b),
    }
}

fn cursor_of(run: &v1::Run) -> Option<RunCursor> {
    let started_at = Timestamp(quorus_proto::time::millis(run.started_at?));
    let uid = RunUid(u128::from_str_radix(&run.run_uid, 16).ok()?);
    Some(RunCursor { started_at, uid })
}
