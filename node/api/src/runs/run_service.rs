//! The service for runs: start, read, list, watch, cancel, terminate. Each request is checked where
//! it arrives, and brought to a node that can answer it.

use std::pin::Pin;

use futures::{Stream, TryStreamExt as _};
use quorus_node_request::{
    admission::Admission,
    labels,
    wire::{RequestContext, errors, from_proto, to_proto},
};
use quorus_node_service::{
    Answered, Change, ChangeRun, StartRun, StartedRun, add_item_repairs, apply_known, list_runs, read_barrier, read_fresh,
    route::other_nodes, start_run, uid_of,
};
use quorus_proto::v1::{self, run_service_server::RunService};
use tonic::{Request, Response, Status};

use super::{change::change_and_show, commands, history, items, reference::Reference, run_view, start_wait::Wait, steps, watch};
use crate::{Api, Reply};

impl Api {
    /// Starts a run or a dry run, and shows it. If the request asks for it, the answer waits for the end of the run.
    async fn start_and_show(&self, request: Request<v1::StartRunRequest>, dry_run: bool) -> Reply<v1::StartRunResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let wait = Wait::of(self, &request_context, request.get_ref(), dry_run)?;
        let summary_only = request.get_ref().summary_only;
        let mut start = StartRun { dry_run, ..StartRun::from(request.into_inner()) };
        labels::check_start(&start.labels, &request_context)?;
        let StartedRun { shard, uid, existing, run, warnings } = match start_run(&self.context, &request_context, &mut start).await? {
            Answered::Here(started) => started,
            Answered::Elsewhere(mut answer) => {
                if let Some((wait, started)) = wait.as_ref().zip(answer.run.as_ref())
                    && let Some(ended) = wait.for_end_of(started).await
                {
                    answer.run = Some(ended);
                }
                return Ok(request_context.answer(answer));
            }
        };
        if let Some(wait) = &wait
            && let Some(ended) = wait.for_end(shard, uid, None).await
        {
            return Ok(request_context.answer(v1::StartRunResponse { run: Some(ended), existing, warnings }));
        }
        if let Some(run) = run {
            let mut run = if summary_only {
                to_proto::run_summary(shard, &run.info, &run.head)
            } else {
                run_view::show_run(&self.context, &self.context.store(shard), shard, &run)?
            };
            size_limit.run(&mut run);
            return Ok(request_context.answer(v1::StartRunResponse { run: Some(run), existing, warnings }));
        }
        let run = run_view::read_uid(&self.context, shard, uid, size_limit)?;
        let run = run.ok_or_else(|| errors::run_purged(&start.run_id, uid))?;
        Ok(request_context.answer(v1::StartRunResponse { run: Some(run), existing, warnings }))
    }
}

#[quorus_macros::service]
impl RunService for Api {
    async fn start_run(&self, request: Request<v1::StartRunRequest>) -> Reply<v1::StartRunResponse> {
        self.start_and_show(request, false).await
    }

    async fn start_dry_run(&self, request: Request<v1::StartDryRunRequest>) -> Reply<v1::StartDryRunResponse> {
        let answer = self.start_and_show(request.map(|message| message.start.unwrap_or_default()), true).await?;
        Ok(answer.map(|v1::StartRunResponse { run, existing, warnings }| v1::StartDryRunResponse { run, existing, warnings }))
    }

    async fn get_run(&self, request: Request<v1::GetRunRequest>) -> Reply<v1::GetRunResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::read)?;
        let size_limit = request_context.size_limit()?;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        let Some(group) = group else {
            let ask = |channel, request| async { other_nodes::runs(channel).get_run(request).await };
            return self.context.relay(shard, &request_context, &message, ask).await;
        };
        let takes_any_age = message.max_staleness.is_none() && message.consistency() == v1::Consistency::Stale;
        let as_of = if takes_any_age {
            apply_known(&self.context, &[shard]).await;
            None
        } else {
            read_fresh(&self.context, &group, &request_context, message.max_staleness).await?
        };
        self.context.name_leader(&group, &request_context);
        let uid = uid_of(&self.context.store(shard), &message.namespace, &message.run_id, &message.run_uid)?;
        let run = run_view::whole_run(&self.context, shard, uid)?;
        let mut run = run.ok_or_else(|| errors::run_not_found(&message.namespace, &message.run_id))?;
        if !message.page_token.is_empty() {
            run.steps = steps::after(run.steps, &message.page_token);
            (run.input, run.output) = (None, None);
        }
        add_item_repairs(&self.context.store(shard), uid, &mut run.steps).map_err(|error| errors::internal(&error))?;
        if message.with_commands {
            commands::add(&self.context.plans, &self.context.store(shard), uid, &mut run.steps).await?;
        }
        size_limit.run(&mut run);
        Ok(request_context.answer(v1::GetRunResponse { run: Some(run), as_of }))
    }

    async fn check_run(&self, request: Request<v1::CheckRunRequest>) -> Reply<v1::CheckRunResponse> {
        super::check::check_run(&self.context, request).await
    }

    async fn get_payload(&self, request: Request<v1::GetPayloadRequest>) -> Reply<v1::GetPayloadResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let message = request.into_inner();
        let unknown = || errors::invalid_field("reference", "is not a reference from a response");
        let reference = Reference::parse(&message.reference).ok_or_else(unknown)?;
        let _permit = self.context.admission.read()?;
        let (shard, group) = self.context.shard_of(reference.namespace, reference.run_id)?;
        let Some(group) = group else {
            let ask = |channel, request| async { other_nodes::runs(channel).get_payload(request).await };
            return self.context.relay(shard, &request_context, &message, ask).await;
        };
        read_barrier(&group, &request_context).await?;
        reference.resolve(&self.context, shard, size_limit).map(Response::new)
    }

    async fn list_runs(&self, request: Request<v1::ListRunsRequest>) -> Reply<v1::ListRunsResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.read()?;
        list_runs(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    type WatchRunStream = Pin<Box<dyn Stream<Item = Result<v1::WatchRunResponse, Status>> + Send>>;

    async fn watch_run(&self, request: Request<v1::WatchRunRequest>) -> Reply<Self::WatchRunStream> {
        let (request_context, message, permit) = self.admit(request, Admission::watch)?;
        let size_limit = request_context.size_limit()?;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        let Some(group) = group else {
            let ask = |channel| {
                // The deadline of the call is not forwarded, because the stream may last longer.
                let mut forwarded = request_context.forward(message.clone());
                forwarded.metadata_mut().remove("grpc-timeout");
                async { other_nodes::runs(channel).watch_run(forwarded).await }
            };
            let stream = self.context.ask_holder(shard, &request_context, ask).await?.into_inner();
            return Ok(Response::new(Box::pin(stream.map_err(errors::of_other_node))));
        };
        let as_of = read_fresh(&self.context, &group, &request_context, message.max_staleness).await?;
        let stream = watch::watch(self.context.clone(), shard, message, as_of, size_limit, permit)?;
        // An event that was deferred before the watch began would wake it up to a second late.
        apply_known(&self.context, &[shard]).await;
        Ok(Response::new(Box::pin(stream)))
    }

    async fn get_run_history(&self, request: Request<v1::GetRunHistoryRequest>) -> Reply<v1::GetRunHistoryResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::read)?;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        let Some(group) = group else {
            let ask = |channel, request| async { other_nodes::runs(channel).get_run_history(request).await };
            return self.context.relay(shard, &request_context, &message, ask).await;
        };
        let as_of = read_fresh(&self.context, &group, &request_context, message.max_staleness).await?;
        self.context.name_leader(&group, &request_context);
        let page = history::page(&self.context, shard, &message, request_context.size_limit()?)?;
        Ok(request_context.answer(v1::GetRunHistoryResponse { as_of, ..page }))
    }

    async fn list_items(&self, request: Request<v1::ListItemsRequest>) -> Reply<v1::ListItemsResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::read)?;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        let Some(group) = group else {
            let ask = |channel, request| async { other_nodes::runs(channel).list_items(request).await };
            return self.context.relay(shard, &request_context, &message, ask).await;
        };
        read_barrier(&group, &request_context).await?;
        items::page(&self.context, shard, &message, request_context.size_limit()?).map(Response::new)
    }

    async fn cancel_run(&self, request: Request<v1::CancelRunRequest>) -> Reply<v1::CancelRunResponse> {
        let request_context = RequestContext::of(&request);
        let v1::CancelRunRequest { namespace, run_id, reason, principal, no_compensate } = request.into_inner();
        let change = Change::Cancel { reason, compensate: !no_compensate };
        let change = ChangeRun { namespace, run_id, principal: from_proto::principal(principal), change };
        let run = change_and_show(&self.context, &request_context, change).await?;
        Ok(request_context.answer(v1::CancelRunResponse { run }))
    }

    async fn terminate_run(&self, request: Request<v1::TerminateRunRequest>) -> Reply<v1::TerminateRunResponse> {
        let request_context = RequestContext::of(&request);
        let v1::TerminateRunRequest { namespace, run_id, reason, principal } = request.into_inner();
        let change = ChangeRun { namespace, run_id, principal: from_proto::principal(principal), change: Change::Terminate { reason } };
        let run = change_and_show(&self.context, &request_context, change).await?;
        Ok(request_context.answer(v1::TerminateRunResponse { run }))
    }
}
