//! Answers the probes of other nodes: says which node this is, and whether it can lead. Nodes send probes at
//! bootstrap, and later as signs of life.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};
use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use quorus_node_base::{
    clock::{bound::ClockBound, zones},
    connection::ConnectedPeer,
    folder::{Folder, identity::Identity},
    net::probe,
};
use quorus_node_cluster::fitness::DiskCondition;
use quorus_node_cluster::{finder::Finder, fitness::Fitness, members::Registrar};
use quorus_node_request::{caller, caller::CallerKind, wire::errors};
use quorus_node_state::{formats::OwnSupport, system::SystemStore};
use quorus_node_workers::gateway::Gateway;
use quorus_proto::peer::NodeCondition;
use quorus_proto::peer::{
    JoinRequest, JoinResponse, ProbeRequest, ProbeResponse, ShareTrustRequest, ShareTrustResponse, node_service_server::NodeService,
};
use quorus_raft::{Group, Host};
use tonic::{Request, Response, Status};

use crate::Reply;

/// The service that answers probes. Cheap to clone.
#[derive(Clone)]
pub struct Prober {
    identity: Arc<Mutex<Identity>>,
    address: Arc<str>,
    folder: Folder,
    clock: ClockBound,
    fitness: Fitness,
    draining: Arc<AtomicBool>,
    probed: Arc<AtomicBool>,
    support: OwnSupport,
    system: SystemStore,
    running: Arc<OnceLock<Running>>,
    /// The nodes without which this data folder was recovered.
    lost: Arc<BTreeSet<u64>>,
}

/// The parts of a node that exist once it has a cluster.
pub struct Running {
    /// The replicas on this node. Probes report those that differ from their leaders.
    pub host: Host,
    /// The workers that are connected to this node.
    pub gateway: Gateway,
    /// Adds nodes that want to join.
    pub registrar: Registrar,
    /// Gets the addresses that other nodes name in their probes.
    pub finder: Finder,
}

impl Prober {
    /// Creates the service for a node with this identity.
    pub fn new(
        identity: Identity,
        address: &str,
        folder: Folder,
        clock: ClockBound,
        fitness: Fitness,
        support: OwnSupport,
        system: SystemStore,
    ) -> Self {
        Self {
            identity: Arc::new(Mutex::new(identity)),
            address: address.into(),
            folder,
            clock,
            fitness,
            draining: Arc::default(),
            probed: Arc::default(),
            support,
            system,
            running: Arc::default(),
            lost: Arc::default(),
        }
    }

    /// Tells these nodes that they were removed, even before group 0 has recorded that. Otherwise this node would confirm their
    /// start, and they would be a second cluster.
    #[must_use]
    pub fn without(self, lost: BTreeSet<u64>) -> Self {
        Self { lost: Arc::new(lost), ..self }
    }

    /// Called when this node is about to stop. From then on, probes fail, so that other nodes transfer no leadership
    /// to this one.
    pub fn drain(&self) {
        self.draining.store(true, Ordering::Release);
    }

    /// True if a probe of another node of the cluster has arrived.
    pub fn was_probed(&self) -> bool {
        self.probed.load(Ordering::Relaxed)
    }

    /// Sets the parts that exist once this node has a cluster.
    pub fn runs(&self, running: Running) {
        self.running.set(running).ok();
    }

    /// Sets the new identity when this node has joined a cluster.
    pub fn update(&self, identity: Identity) {
        *self.identity.lock() = identity;
    }
}

fn differing_groups(host: &Host) -> Vec<u32> {
    host.groups().iter().filter(|group| group.differs_at().is_some()).map(Group::id).collect()
}

fn condition(disk: DiskCondition, host: &Host, revision: u64) -> NodeCondition {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    NodeCondition {
        free_bytes: disk.free_bytes,
        disk_low: disk.is_low,
        disk_delay_ms: millis(disk.delay),
        disk_hangs: disk.hangs,
        revision,
        failing_tasks: host.tasks().failing(),
        silent_ms: quorus_node_cluster::reach::silences(&host.contacts(), host.silence_max())
            .into_iter()
            .map(|(node, silent_for)| (node, millis(silent_for)))
            .collect(),
    }
}

/// Who is at the other end of the connection.
fn peer_of<T>(request: &Request<T>) -> ConnectedPeer {
    request.extensions().get().cloned().unwrap_or_default()
}

#[quorus_macros::service]
impl NodeService for Prober {
    async fn probe(&self, request: Request<ProbeRequest>) -> Reply<ProbeResponse> {
        if self.draining.load(Ordering::Acquire) {
            return Err(Status::unavailable("the node is about to stop"));
        }
        let support = self.support.now();
        let address = probe::announced(&request);
        let (request, identity) = (request.into_inner(), self.identity.lock().clone());
        let heard = if identity.cluster_id.as_ref() == Some(&request.cluster_id) {
            // Under access rules, anybody may send a probe, but only nodes may report the progress of their
            // data folders, and their addresses.
            let is_of_node = caller::serving(|serving| serving.caller.kind == CallerKind::Node).unwrap_or(true);
            if is_of_node
                && request.node_id != identity.node_id
                && let Some(running) = self.running.get()
            {
                self.probed.store(true, Ordering::Relaxed);
                running.finder.probed_by(request.node_id, address.as_deref());
            }
            let host = self.running.get().map(|running| &running.host);
            let heard = self.folder.hear(request.node_id, request.folder.as_ref().filter(|_| is_of_node), host);
            heard.map_err(|error| Status::internal(error.to_string()))?
        } else {
            None
        };
        let cluster = self.system.cluster();
        let is_ours = identity.cluster_id.as_ref() == Some(&request.cluster_id);
        let (running, disk) = (self.running.get(), self.fitness.disk());
        Ok(Response::new(ProbeResponse {
            node_id: identity.node_id,
            incarnation: identity.incarnation,
            cluster_id: identity.cluster_id.unwrap_or_default(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            address: self.address.to_string(),
            now_ms: self.clock.machine_now().0,
            clock_outside: self.clock.outside().borrow().is_some(),
            formats: support.formats,
            reads_newest_for_ms: u64::try_from(support.newest_for.as_millis()).unwrap_or(u64::MAX),
            boot_id: self.folder.boot_id().to_be_bytes().to_vec().into(),
            heard,
            differing_groups: running.map(|running| differing_groups(&running.host)).unwrap_or_default(),
            unfit_shards: self.fitness.unfit().into_keys().collect(),
            damaged_shards: self.fitness.damaged(),
            data: is_ours.then(|| self.fitness.data()),
            time_zone_data: zones::version().to_owned(),
            removed: is_ours
                && (self.lost.contains(&request.node_id) || cluster.as_ref().is_some_and(|cluster| cluster.has_removed(request.node_id))),
            workers: running.map_or(0, |running| u32::try_from(running.gateway.view().len()).unwrap_or(u32::MAX)),
            drained: cluster.is_some_and(|cluster| {
                let is_drained = cluster.is_drained(identity.node_id, self.folder.boot_id());
                is_drained || cluster.is_in_drained_region(identity.node_id) || !cluster.format.is_served()
            }),
            disk_unfit: disk.is_unfit,
            has_replicas_open: running.is_some_and(|running| running.host.group(quorus_node_state::system::SYSTEM_GROUP).is_some()),
            condition: running.filter(|_| is_ours).map(|running| condition(disk, &running.host, self.system.revision())),
        }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Reply<JoinResponse> {
        let peer = peer_of(&request);
        let running = self.running.get().ok_or_else(|| errors::no_leader(0))?;
        running.registrar.add(request.into_inner(), &peer).await.map(Response::new)
    }

    async fn share_trust(&self, request: Request<ShareTrustRequest>) -> Reply<ShareTrustResponse> {
        let peer = peer_of(&request);
        let running = self.running.get().ok_or_else(|| errors::no_leader(0))?;
        running.registrar.share(request.into_inner(), &peer).await.map(Response::new)
    }
}
