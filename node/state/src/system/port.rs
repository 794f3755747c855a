//! The client of group 0 on every node. It sends a command to the leader of group 0, and returns
//! the answer. It is also the gRPC service that receives such commands from other nodes.
//!
//! Only for commands that have the same result if they are carried out twice, because a try whose
//! outcome is unknown is repeated.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use quorus_node_base::{clock::Clock, tasks::Restartable};
use quorus_node_request::{
    routing::{forward, forward::Route},
    wire::{MESSAGE_BYTES_MAX, RequestContext, errors},
};
use quorus_proto::{
    TRY_METADATA,
    peer::{
        ProposeRequest, ProposeResponse,
        system_service_client::SystemServiceClient,
        system_service_server::{SystemService, SystemServiceServer},
    },
};
use quorus_raft::{Group, Host, NodeId, Peers, ProposeError};
use quorus_tasks::Tasks;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::{ClusterInfo, MembersChange, SYSTEM_GROUP, Source, SystemAnswer, SystemCommand, SystemStore, origin_of_task};

/// Pause between two checks whether the cluster has the right address and labels of this node. Labels can be
/// recorded only once format 3 is active.
const DESCRIBED_EVERY: Duration = Duration::from_secs(5);

/// Proposes commands to group 0. Cheap to clone.
#[derive(Clone)]
pub struct SystemPort {
    inner: Arc<Inner>,
}

struct Inner {
    node_id: NodeId,
    host: Host,
    peers: Arc<Peers>,
    clock: Arc<dyn Clock>,
    system: SystemStore,
}

impl SystemPort {
    /// Creates the client of this node.
    pub fn new(node_id: NodeId, host: Host, peers: Arc<Peers>, clock: Arc<dyn Clock>, system: SystemStore) -> Self {
        Self { inner: Arc::new(Inner { node_id, host, peers, clock, system }) }
    }

    /// The gRPC service that other nodes call.
    pub fn service(&self) -> SystemServiceServer<Self> {
        SystemServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Waits until this node's replica of group 0 has applied everything that was committed before
    /// the call.
    ///
    /// # Errors
    /// NO_LEADER if no quorum confirms it. The caller may retry.
    pub async fn read_barrier(&self) -> Result<(), Status> {
        let group = self.inner.host.group(SYSTEM_GROUP).ok_or_else(|| errors::no_leader(SYSTEM_GROUP))?;
        group.read_barrier().await.map(drop).map_err(|_| errors::no_leader(SYSTEM_GROUP))
    }

    /// Waits until this node has all changes that are older than `max_age`. Usually it knows that without a message.
    ///
    /// # Errors
    /// NO_LEADER.
    pub async fn read_within(&self, max_age: std::time::Duration) -> Result<(), Status> {
        let group = self.inner.host.group(SYSTEM_GROUP).ok_or_else(|| errors::no_leader(SYSTEM_GROUP))?;
        Box::pin(group.read_within(max_age)).await.map(drop).map_err(|_| errors::no_leader(SYSTEM_GROUP))
    }

    /// Starts the background tasks of this node.
    pub fn tasks(&self) -> &Tasks {
        self.inner.host.tasks()
    }

    /// Starts a task that keeps the recorded address and labels of this node up to date. The receiver becomes true
    /// after the first try.
    pub fn describe_node(
        &self,
        address: &str,
        incarnation: &str,
        labels: &BTreeMap<String, String>,
        stop: &CancellationToken,
    ) -> watch::Receiver<bool> {
        let ((tried, receiver), done) = (watch::channel(false), stop.child_token());
        let state = (self.clone(), address.to_owned(), incarnation.to_owned(), labels.clone(), tried, done.clone());
        self.tasks().restartable(Restartable::OwnAddress, &done, state, |(port, address, incarnation, labels, tried, done)| {
            Box::pin(async move {
                // The replica of a node that has just joined may not have applied its arrival yet.
                let (node, mut cluster) = (port.inner.node_id, port.inner.system.watch_cluster());
                let has_arrived = |cluster: &ClusterInfo| cluster.nodes.contains_key(&node) || cluster.has_removed(node);
                if cluster.wait_for(|cluster| cluster.as_deref().is_some_and(has_arrived)).await.is_err() {
                    return;
                }
                while port.record_node(address, incarnation, labels).await {
                    tried.send_replace(true);
                    tokio::time::sleep(DESCRIBED_EVERY).await;
                }
                done.cancel();
            })
        });
        receiver
    }

    /// Returns false if group 0 does not list this node.
    async fn record_node(&self, address: &str, incarnation: &str, labels: &BTreeMap<String, String>) -> bool {
        let node = self.inner.node_id;
        let Some(cluster) = self.inner.system.cluster() else { return false };
        let Some(known) = cluster.nodes.get(&node) else { return false };
        // Errors are ignored, because the next round tries again.
        if known.address != address {
            let (address, incarnation) = (address.to_owned(), incarnation.to_owned());
            self.propose(&SystemCommand::UpdateNodeAddress { node, address, incarnation }).await.ok();
        }
        if known.labels != *labels {
            let change = MembersChange::SetLabels { node, labels: labels.clone() };
            self.propose(&SystemCommand::ChangeMembers(change)).await.ok();
        }
        true
    }

    /// Applies a command. Retries for ten seconds, through elections.
    ///
    /// # Errors
    /// NO_LEADER or OUTCOME_UNKNOWN. The caller may retry.
    pub async fn propose(&self, command: &SystemCommand) -> Result<SystemAnswer, Status> {
        let source = || Source { origin: origin_of_task(self.inner.node_id), call_try: None };
        self.propose_from(&source, &RequestContext::of(&Request::new(())), command).await
    }

    /// Applies a command. Retries until the deadline of a request.
    pub async fn propose_for(&self, request_context: &RequestContext, command: &SystemCommand) -> Result<SystemAnswer, Status> {
        self.propose_from(&|| Source::of(request_context, self.inner.node_id), request_context, command).await
    }

    async fn propose_from(
        &self,
        source: &(dyn Fn() -> Source + Sync),
        request_context: &RequestContext,
        command: &SystemCommand,
    ) -> Result<SystemAnswer, Status> {
        let Inner { node_id, host, peers, clock, system } = &*self.inner;
        let group = host.group(SYSTEM_GROUP).ok_or_else(|| errors::no_leader(SYSTEM_GROUP))?;
        let record = || command.encode_from(source(), clock.now(), system.format());
        let here = || propose_here(&group, record());
        let there = |channel| async {
            let mut client =
                SystemServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX);
            let request = request_context.forward(ProposeRequest { record: record() });
            let answer = system.marks().exchange(request, |request| async move { client.propose(request).await }).await?;
            SystemAnswer::decode(answer.into_inner().answer).map_err(|error| errors::internal(&error))
        };
        let route = Route { group: &group, me: *node_id, peers, admission: None, opened: None };
        forward::by_leader(route, request_context, true, here, there).await
    }
}

impl Source {
    /// The current try of the request that this task handles on this node.
    pub fn of(request_context: &RequestContext, node: NodeId) -> Self {
        Self { origin: origin_of_task(node), call_try: Some(request_context.tries.current()) }
    }
}

/// Proposes an encoded command to group 0. `None` if this node does not lead it.
pub async fn propose_here(group: &Group, record: Bytes) -> Option<Result<SystemAnswer, Status>> {
    let leadership = *group.leadership().borrow();
    if !leadership.here {
        return None;
    }
    Some(match group.propose(leadership.term, record).await {
        Ok(proposed) => match SystemAnswer::decode(proposed.answer) {
            Ok(SystemAnswer::LateTry) => Err(errors::invalid_field(TRY_METADATA, "a later try of this call was carried out already")),
            answer => answer.map_err(|error| errors::internal(&error)),
        },
        Err(ProposeError::NotLeader { .. }) => return None,
        Err(_) => Err(errors::outcome_unknown()),
    })
}

#[tonic::async_trait]
impl SystemService for SystemPort {
    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let (_, source, command) = SystemCommand::decode_with_source(request.into_inner().record)
            .map_err(|error| errors::invalid(vec![("record".into(), error.to_string())]))?;
        let answer = self.propose_from(&|| source.clone(), &request_context, &command).await?;
        Ok(Response::new(ProposeResponse { answer: answer.encode() }))
    }
}
