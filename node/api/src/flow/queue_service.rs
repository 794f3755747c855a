//! The service for queues. Adds up the waiting tasks of all nodes, and shows workers and pauses.

use std::collections::BTreeMap;

use quorus_node_leader::dispatch::{Depth, fits};
use quorus_node_request::wire::{MESSAGE_BYTES_MAX, RequestContext, errors, from_proto, limits, to_proto};
use quorus_node_service::system::change::change_flow;
use quorus_node_state::system::{FlowCommand, Switch};
use quorus_proto::v1::{self, queue_service_client::QueueServiceClient, queue_service_server::QueueService};
use tonic::{Request, Response, Status};

use super::worker_admin;
use crate::{Api, Reply, fan_out};

#[quorus_macros::service]
impl QueueService for Api {
    async fn list_queues(&self, request: Request<v1::ListQueuesRequest>) -> Reply<v1::ListQueuesResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let message = request.into_inner();
        let _permit = self.context.admission.read()?;
        let only = Some(message.queue.as_str()).filter(|queue| !queue.is_empty());
        let mut queues: BTreeMap<String, v1::QueueStatus> =
            self.context.dispatcher.depths(only).into_iter().map(|(queue, depth)| (queue.clone(), waiting(queue, &depth))).collect();
        for (queue, tasks) in self.context.dispatcher.without_worker(&self.context.system.flow()) {
            // Tasks may have come since they were counted.
            queues.entry(queue).and_modify(|status| status.without_worker = tasks.min(status.waiting));
        }
        if request_context.forwarded {
            // Only the node that the client called adds the workers.
            let queues = queues.into_values().collect();
            return Ok(Response::new(v1::ListQueuesResponse { queues, ..v1::ListQueuesResponse::default() }));
        }
        let (answers, missing_nodes) = fan_out::ask_others(&self.context, &request_context, |channel| {
            let request = request_context.forward(message.clone());
            async move { QueueServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).list_queues(request).await }
        })
        .await;
        for status in answers.into_iter().flat_map(|answer| answer.queues) {
            let known = queues.entry(status.queue.clone()).or_insert_with(|| empty(&status.queue));
            add(known, status);
        }
        let (workers, ..) = worker_admin::all(&self.context, &request_context).await;
        for worker in &workers {
            for queue in worker.queues.iter().filter(|queue| only.is_none_or(|only| only == queue.as_str())) {
                let status = queues.entry(queue.clone()).or_insert_with(|| empty(queue));
                status.workers += 1;
                status.capacity = status.capacity.saturating_add(worker.capacity);
                status.in_use = status.in_use.saturating_add(worker.in_use);
                for demand in status.demands.iter_mut().filter(|demand| fits(&demand.selectors, &worker.labels)) {
                    demand.workers += 1;
                }
            }
        }
        for (queue, switch) in self.context.system.flow().paused_queues.iter().filter(|(queue, _)| only.is_none_or(|only| only == *queue)) {
            let paused = if only.is_some() { switched_whole(switch) } else { switched(switch) };
            queues.entry(queue.clone()).or_insert_with(|| empty(queue)).paused = Some(paused);
        }
        if let Some(only) = only {
            queues.entry(only.to_owned()).or_insert_with(|| empty(only));
        }
        let mut queues: Vec<_> = queues.into_values().collect();
        let left_out = size_limit.cut(&mut queues);
        Ok(Response::new(v1::ListQueuesResponse { queues, missing_nodes, left_out }))
    }

    async fn pause_queue(&self, request: Request<v1::PauseQueueRequest>) -> Reply<v1::PauseQueueResponse> {
        let request_context = RequestContext::of(&request);
        let v1::PauseQueueRequest { queue, reason, principal } = request.into_inner();
        let changed = self.set_queue(&request_context, queue, true, principal, reason).await?;
        Ok(Response::new(v1::PauseQueueResponse { changed }))
    }

    async fn resume_queue(&self, request: Request<v1::ResumeQueueRequest>) -> Reply<v1::ResumeQueueResponse> {
        let request_context = RequestContext::of(&request);
        let v1::ResumeQueueRequest { queue, principal } = request.into_inner();
        let changed = self.set_queue(&request_context, queue, false, principal, String::new()).await?;
        Ok(Response::new(v1::ResumeQueueResponse { changed }))
    }
}

impl Api {
    async fn set_queue(
        &self,
        request_context: &RequestContext,
        queue: String,
        on: bool,
        principal: Option<v1::Principal>,
        reason: String,
    ) -> Result<bool, Status> {
        let _permit = self.context.admission.change()?;
        errors::must(limits::is_name(&queue), "queue", limits::NAME_RULE)?;
        limits::check_reason(&reason)?;
        let command = FlowCommand::SetQueuePaused { queue, on, principal: from_proto::principal(principal), reason };
        Ok(change_flow(&self.context, request_context, command).await?.changed)
    }
}

/// Converts a pause or a drain to the message for lists, which cuts a long reason.
pub(crate) fn switched(switch: &Switch) -> v1::Switched {
    v1::Switched {
        since: Some(to_proto::time(switch.since)),
        by: Some(to_proto::principal(&switch.by)),
        reason: limits::short_reason(&switch.reason),
    }
}

/// The same with the whole reason, for an answer about one object.
pub(crate) fn switched_whole(switch: &Switch) -> v1::Switched {
    v1::Switched { reason: switch.reason.clone(), ..switched(switch) }
}

fn empty(queue: &str) -> v1::QueueStatus {
    waiting(queue.to_owned(), &Depth::default())
}

fn waiting(queue: String, depth: &Depth) -> v1::QueueStatus {
    let demands = depth.by_selectors.iter().map(|(selectors, waiting)| v1::SelectorDemand {
        selectors: BTreeMap::clone(selectors),
        waiting: *waiting,
        workers: 0,
    });
    v1::QueueStatus {
        queue,
        waiting: depth.total(),
        waiting_by_priority: depth.by_priority.to_vec(),
        limited: depth.limited,
        oldest_since: depth.oldest.map(to_proto::time),
        demands: demands.collect(),
        ..v1::QueueStatus::default()
    }
}

/// Adds the waiting tasks of another node.
fn add(known: &mut v1::QueueStatus, more: v1::QueueStatus) {
    known.waiting += more.waiting;
    known.limited += more.limited;
    known.without_worker += more.without_worker;
    for (waiting, more) in known.waiting_by_priority.iter_mut().zip(more.waiting_by_priority) {
        *waiting += more;
    }
    let order = |time: &prost_types::Timestamp| (time.seconds, time.nanos);
    known.oldest_since = known.oldest_since.into_iter().chain(more.oldest_since).min_by_key(order);
    for demand in more.demands {
        match known.demands.iter_mut().find(|known| known.selectors == demand.selectors) {
            Some(known) => known.waiting += demand.waiting,
            None => known.demands.push(demand),
        }
    }
}
