//! The service for workers of the whole cluster. Each node reports the workers that are connected
//! to it.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::HEXLOWER;
use quorus_engine::Timestamp;
use quorus_node_request::wire::{MESSAGE_BYTES_MAX, RequestContext, errors, from_proto, limits, to_proto};
use quorus_node_service::{ServiceContext, system::change::change_flow};
use quorus_node_state::system::FlowCommand;
use quorus_node_workers::executors;
use quorus_proto::v1::{self, worker_admin_service_client::WorkerAdminServiceClient, worker_admin_service_server::WorkerAdminService};
use sha2::{Digest, Sha256};
use tonic::{Request, Response, Status};

use super::queue_service::switched;
use crate::{Api, Reply, fan_out};

#[quorus_macros::service]
impl WorkerAdminService for Api {
    async fn list_workers(&self, request: Request<v1::ListWorkersRequest>) -> Reply<v1::ListWorkersResponse> {
        let request_context = RequestContext::of(&request);
        let message = request.into_inner();
        let _permit = self.context.admission.read()?;
        let (mut workers, missing_nodes, mut absent) = all(&self.context, &request_context).await;
        let connected: BTreeSet<_> = workers.iter().map(|worker| (&worker.name, &worker.incarnation)).collect();
        absent.retain(|worker| !connected.contains(&(&worker.name, &worker.incarnation)));
        // The workers inside of the nodes are listed only if the request names their queue.
        let built_in = |worker: &v1::WorkerInfo| worker.queues.iter().any(|queue| queue == executors::QUEUE);
        workers.retain(|worker| if message.queue.is_empty() { !built_in(worker) } else { worker.queues.contains(&message.queue) });
        if !request_context.forwarded && message.queue.is_empty() {
            for (name, switch) in &self.context.system.flow().drained_workers {
                if !workers.iter().any(|worker| worker.name == *name) {
                    let drained = Some(switched(switch));
                    workers.push(v1::WorkerInfo { name: name.clone(), drained, ..v1::WorkerInfo::default() });
                }
            }
        }
        workers.sort_by(|a, b| (&a.name, a.node_id).cmp(&(&b.name, b.node_id)));
        // Only the node that the client called shortens the list.
        let left_out = if request_context.forwarded { 0 } else { request_context.size_limit()?.cut(&mut workers) };
        Ok(Response::new(v1::ListWorkersResponse { workers, missing_nodes, left_out, absent }))
    }

    async fn drain_worker(&self, request: Request<v1::DrainWorkerRequest>) -> Reply<v1::DrainWorkerResponse> {
        let request_context = RequestContext::of(&request);
        let v1::DrainWorkerRequest { name, reason, principal } = request.into_inner();
        let changed = self.set_worker(&request_context, name, true, principal, reason).await?;
        Ok(Response::new(v1::DrainWorkerResponse { changed }))
    }

    async fn undrain_worker(&self, request: Request<v1::UndrainWorkerRequest>) -> Reply<v1::UndrainWorkerResponse> {
        let request_context = RequestContext::of(&request);
        let v1::UndrainWorkerRequest { name, principal } = request.into_inner();
        let changed = self.set_worker(&request_context, name, false, principal, String::new()).await?;
        Ok(Response::new(v1::UndrainWorkerResponse { changed }))
    }
}

impl Api {
    async fn set_worker(
        &self,
        request_context: &RequestContext,
        worker: String,
        on: bool,
        principal: Option<v1::Principal>,
        reason: String,
    ) -> Result<bool, Status> {
        let _permit = self.context.admission.change()?;
        errors::must(!worker.is_empty() && worker.len() <= limits::NAME_CHARS_MAX, "name", "is required, at most 200 characters")?;
        limits::check_reason(&reason)?;
        let command = FlowCommand::SetWorkerDrained { worker, on, principal: from_proto::principal(principal), reason };
        Ok(change_flow(&self.context, request_context, command).await?.changed)
    }
}

/// Returns all connected workers, the nodes that did not answer, and the holders of leases that may not be among those workers. If
/// another node asks, only what this node knows is returned.
pub(crate) async fn all(
    context: &ServiceContext,
    request_context: &RequestContext,
) -> (Vec<v1::WorkerInfo>, Vec<u64>, Vec<v1::WorkerInfo>) {
    let mut workers = here(context);
    let leased = context.dispatcher.leased_slots().into_iter();
    let mut holders: BTreeMap<_, _> =
        leased.map(|(worker, slots)| ((worker.name, shown_incarnation(&worker.incarnation)), slots)).collect();
    let (answers, missing) = fan_out::ask_others(context, request_context, |channel| {
        let request = request_context.forward(v1::ListWorkersRequest::default());
        async move { WorkerAdminServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).list_workers(request).await }
    })
    .await;
    for answer in answers {
        workers.extend(answer.workers);
        answer.absent.into_iter().for_each(|worker| *holders.entry((worker.name, worker.incarnation)).or_default() += worker.in_use);
    }
    let holder = |((name, incarnation), in_use)| v1::WorkerInfo { name, incarnation, in_use, ..v1::WorkerInfo::default() };
    (workers, missing, holders.into_iter().map(holder).collect())
}

/// A digest of the incarnation, which still distinguishes processes. The incarnation itself must stay secret: a
/// leader delivers the tasks of a worker to every stream with its name and incarnation.
fn shown_incarnation(incarnation: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(incarnation)[..16])
}

fn here(context: &ServiceContext) -> Vec<v1::WorkerInfo> {
    let flow = context.system.flow();
    let (now, cluster) = (context.clock.now(), context.system.cluster().unwrap_or_default());
    let info = |worker: quorus_node_workers::gateway::SessionView| {
        let age = i64::try_from(worker.since.elapsed().as_millis()).unwrap_or(0);
        v1::WorkerInfo {
            drained: flow.drained_workers.get(&worker.name).or_else(|| cluster.drained_regions.get(&worker.region)).map(switched),
            region: worker.region,
            name: worker.name,
            incarnation: shown_incarnation(&worker.incarnation),
            node_id: context.node_id,
            queues: worker.queues,
            labels: worker.labels.into_iter().filter(|(name, _)| name != quorus_node_leader::dispatch::READS_JOURNALS).collect(),
            capacity: worker.capacity,
            in_use: worker.in_use,
            since: Some(to_proto::time(Timestamp(now.0.saturating_sub(age)))),
            task_types: worker.task_types,
        }
    };
    context.gateway.view().into_iter().map(info).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incarnation_is_shown_as_a_digest_that_tells_processes_apart() {
        let [one, other] = ["one", "other"].map(shown_incarnation);
        assert_eq!(one, "7692c3ad3540bb803c020b3aee66cd88");
        assert_ne!(one, other);
    }
}
