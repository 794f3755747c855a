//! The service for many runs at once: counts runs, lists namespaces, lists and settles dead letters, and removes
//! ended runs.

use std::collections::BTreeMap;

use quorus_node_leader::mailboxes::LedShard;
use quorus_node_request::{
    caller::ALL_NAMESPACES,
    wire::{MESSAGE_BYTES_MAX, RequestContext, SizeLimit, errors, limits, to_proto},
};
use quorus_node_service::{
    LeaderCall,
    change::dead_letters,
    namespaces, oldest, purge_run, read_fresh_shards, redrive,
    route::{spread, spread::Spread},
};
use quorus_node_state::{query::RunFilter, store::LIST_SCANNED_MAX};
use quorus_proto::v1::{
    self, index_service_client::IndexServiceClient, index_service_server::IndexService, run_service_server::RunService as _,
};
use quorus_raft::GroupId;
use tonic::{Request, Response, Status, transport::Channel};

use super::dead_letter;
use crate::{Api, Reply};

pub(crate) fn client(channel: Channel) -> IndexServiceClient<Channel> {
    IndexServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

#[quorus_macros::service]
impl IndexService for Api {
    async fn count_runs(&self, request: Request<v1::CountRunsRequest>) -> Reply<v1::CountRunsResponse> {
        let request_context = RequestContext::of(&request);
        let mut message = request.into_inner();
        let _permit = self.context.admission.read()?;
        message.max = if message.max == 0 { limits::COUNT_DEFAULT } else { message.max.min(limits::COUNT_MAX) };
        let mut counted = Counted::default();
        if message.namespace == ALL_NAMESPACES {
            for namespace in namespaces::to_search(&self.context, &request_context, &message.filter).await? {
                let part = v1::CountRunsRequest { namespace: namespace.clone(), ..message.clone() };
                namespaces::within(&namespace, Box::pin(self.count_namespace(&request_context, part, &mut counted))).await?;
                tokio::task::yield_now().await;
            }
        } else {
            self.count_namespace(&request_context, message, &mut counted).await?;
        }
        Ok(Response::new(counted.answer()))
    }

    async fn list_namespaces(&self, request: Request<v1::ListNamespacesRequest>) -> Reply<v1::ListNamespacesResponse> {
        let _permit = self.context.admission.read()?;
        let names = namespaces::list(&self.context, &RequestContext::of(&request)).await?;
        Ok(Response::new(v1::ListNamespacesResponse { namespaces: names.into_iter().map(|name| v1::ListedNamespace { name }).collect() }))
    }

    async fn purge_run(&self, request: Request<v1::PurgeRunRequest>) -> Reply<v1::PurgeRunResponse> {
        let request_context = RequestContext::of(&request);
        let mut message = request.into_inner();
        limits::check_run_key(&mut message.namespace, &message.run_id)?;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        let here = || async {
            let led = self.context.led.get(shard)?;
            Some(self.purge_run_here(&led, &message).await)
        };
        // A repeated removal would find nothing to remove. So it is not repeated after an unknown
        // outcome, and the caller gets that error.
        LeaderCall::new(&self.context, &request_context, &message)
            .at_most_once()
            .of_shard(shard, group.as_ref(), here, |channel, request| async move { client(channel).purge_run(request).await })
            .await
    }

    async fn list_dead_letters(&self, request: Request<v1::ListDeadLettersRequest>) -> Reply<v1::ListDeadLettersResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.read()?;
        dead_letter::list(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn redrive_dead_letter(&self, request: Request<v1::RedriveDeadLetterRequest>) -> Reply<v1::RedriveDeadLetterResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let mut message = request.into_inner();
        limits::check_run_key(&mut message.namespace, &message.run_id)?;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        let here = || async {
            let led = self.context.led.get(shard)?;
            Some(self.redrive_here(&led, &message, size_limit).await)
        };
        // A repeated request finds the run that the first one started.
        LeaderCall::new(&self.context, &request_context, &message)
            .of_shard(shard, group.as_ref(), here, |channel, request| async move { client(channel).redrive_dead_letter(request).await })
            .await
    }

    async fn discard_dead_letter(&self, request: Request<v1::DiscardDeadLetterRequest>) -> Reply<v1::DiscardDeadLetterResponse> {
        let request_context = RequestContext::of(&request);
        let mut message = request.into_inner();
        limits::check_run_key(&mut message.namespace, &message.run_id)?;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        let here = || async {
            let led = self.context.led.get(shard)?;
            Some(dead_letters::discard(&self.context, &led, &message).await.map(|()| v1::DiscardDeadLetterResponse {}))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .at_most_once()
            .of_shard(shard, group.as_ref(), here, |channel, request| async move { client(channel).discard_dead_letter(request).await })
            .await
    }
}

impl Api {
    async fn count_namespace(
        &self,
        request_context: &RequestContext,
        mut message: v1::CountRunsRequest,
        counted: &mut Counted,
    ) -> Result<(), Status> {
        let filter = spread::filter(&mut message.namespace, &message.filter, self.context.clock.now())?;
        message.filter = filter.to_text();
        let Spread { here, elsewhere } = Spread::of(&self.context, request_context, &filter)?;
        counted.times.extend(read_fresh_shards(&self.context, &here, request_context, message.max_staleness).await?);
        for shard in here {
            self.count_shard(shard, &filter, message.max, counted).await?;
            self.context.check_still_here(&[shard], request_context)?;
        }
        for (node, shards) in elsewhere {
            if counted.more {
                break;
            }
            let max = message.max - counted.total;
            if max == 0 {
                // The maximum is reached. Another call only to learn whether there are more runs is
                // not worth its cost, so assume that there are.
                counted.more = true;
                break;
            }
            let channel = self.context.peers.channel(node).map_err(errors::no_address)?;
            let forwarded = Spread::forward(request_context, &shards, v1::CountRunsRequest { max, ..message.clone() });
            let answer = client(channel).count_runs(forwarded).await.map_err(errors::of_other_node)?.into_inner();
            for part in answer.by_status {
                counted.add(part.status, part.count);
            }
            counted.more |= answer.more;
            counted.times.push(answer.as_of);
        }
        Ok(())
    }

    async fn count_shard(&self, shard: GroupId, filter: &RunFilter, max: u64, counted: &mut Counted) -> Result<(), Status> {
        let store = self.context.store(shard);
        let mut after = None;
        while !counted.more {
            // Count one run more than allowed, to know whether there are more.
            let count = store.count_runs(filter, after, max - counted.total + 1).map_err(|error| errors::internal(&error))?;
            for (status, runs) in count.by_status {
                let left = max - counted.total;
                counted.more |= runs > left;
                counted.add(to_proto::run_status(status).into(), runs.min(left));
            }
            counted.scanned += count.scanned * filter.weight();
            if counted.scanned >= LIST_SCANNED_MAX {
                counted.scanned = 0;
                tokio::task::yield_now().await;
            }
            let Some(next) = count.next else { break };
            after = Some(next);
        }
        Ok(())
    }

    async fn purge_run_here(&self, led: &LedShard, message: &v1::PurgeRunRequest) -> Result<v1::PurgeRunResponse, Status> {
        let uid = purge_run(&self.context, led, message).await?;
        Ok(v1::PurgeRunResponse { run_uid: uid.to_string() })
    }

    async fn redrive_here(
        &self,
        led: &LedShard,
        message: &v1::RedriveDeadLetterRequest,
        size_limit: SizeLimit,
    ) -> Result<v1::RedriveDeadLetterResponse, Status> {
        let run_id = redrive(&self.context, led, message).await?;
        // The new run can be on any shard.
        let get = v1::GetRunRequest { namespace: message.namespace.clone(), run_id, ..v1::GetRunRequest::default() };
        let mut run = self.get_run(Request::new(get)).await?.into_inner().run;
        run.iter_mut().for_each(|run| size_limit.run(run));
        Ok(v1::RedriveDeadLetterResponse { run })
    }
}

/// The runs that were counted so far.
#[derive(Default)]
struct Counted {
    total: u64,
    more: bool,
    by_status: BTreeMap<i32, u64>,
    /// How many keys were read since other tasks could run.
    scanned: usize,
    /// How fresh the parts of the count are.
    times: Vec<Option<prost_types::Timestamp>>,
}

impl Counted {
    fn add(&mut self, status: i32, count: u64) {
        if count > 0 {
            self.total += count;
            *self.by_status.entry(status).or_default() += count;
        }
    }

    fn answer(self) -> v1::CountRunsResponse {
        let by_status = self.by_status.into_iter().map(|(status, count)| v1::RunStatusCount { status, count }).collect();
        v1::CountRunsResponse { count: self.total, more: self.more, by_status, as_of: oldest(self.times) }
    }
}
