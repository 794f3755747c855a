//! Connections to other nodes: one for each node and lane, opened when first needed.
//!
//! A host name is resolved only when a connection is opened, and may lead to another node at that moment. Such a
//! connection works, so it would stay for ever. Therefore it is dropped when the other side says who it is.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint, Uri},
};

use crate::{LANE_HEADER_LIST_SIZE, NoAddress, NodeId, network::dial};

/// Kinds of traffic. Each kind has its own TCP connection, so that large messages of one kind do
/// not delay the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Heartbeats, votes and transfers of leadership. They are small, and useless if late.
    Control,
    /// Appends to the log.
    Append,
    /// Snapshots. Each is as large as the state of a group.
    Snapshot,
    /// Requests of callers outside of this crate, see [`Peers::channel`].
    Requests,
}

/// Finds the addresses of nodes, and opens connections to them.
pub trait Net: Send + Sync + 'static {
    /// Address of a node as `host:port` or as a URI. `None` if it is not known. It may change when
    /// a node moves.
    fn address(&self, node: NodeId) -> Option<String>;

    /// Called with the addresses of all nodes that the cluster has recorded, whenever they change.
    fn record(&self, _addresses: &BTreeMap<NodeId, String>) {}

    /// Called when a node does not answer at its address. If another address of the node is known,
    /// that one is tried next.
    fn is_silent(&self, _node: NodeId) {}

    /// Called when a node that does not answer has said where it is. The cluster may not have recorded that address yet.
    fn announced(&self, _node: NodeId, _address: &str) {}

    /// A channel that connects when first used. Simulations override this with their own connector,
    /// see [`crate::lazily`].
    fn channel(&self, endpoint: Endpoint) -> Channel {
        dial::tcp(&endpoint)
    }

    /// Like [`Self::channel`], to a node whose number is known. Networks that know who answers check
    /// the number.
    fn channel_of(&self, _node: NodeId, endpoint: Endpoint) -> Channel {
        self.channel(endpoint)
    }
}

/// Prefix of the `:authority` in every request between nodes of a cluster. The id of the cluster
/// follows it.
pub const CLUSTER_AUTHORITY: &str = "quorus-cluster-";

/// Prefix of a word in the `user-agent` of every request between nodes of a cluster. The number of the node that the request
/// is for follows it. A channel can set no other header, and older nodes compare the whole `:authority`.
pub const NODE_AGENT: &str = "quorus-for-node/";

/// Pause between two warnings that something else answers at the address of a node.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Connections to other nodes, cached per node and lane.
#[derive(quorus_macros::SendSync)]
pub struct Peers {
    net: Arc<dyn Net>,
    channels: Mutex<BTreeMap<(NodeId, Lane), Cached>>,
    cluster: OnceLock<Uri>,
    /// When the log last said that something else answers at the address of a node.
    warned: Mutex<BTreeMap<NodeId, Instant>>,
    cut_off: watch::Sender<BTreeSet<NodeId>>,
}

/// The channel of a lane.
struct Cached {
    address: String,
    channel: Channel,
    /// Is cancelled when the channel leaves the cache.
    replaced: DropGuard,
}

impl Peers {
    /// Opens no connections yet.
    pub fn new(net: Arc<dyn Net>) -> Self {
        Self { net, channels: Mutex::default(), cluster: OnceLock::new(), warned: Mutex::default(), cut_off: watch::Sender::default() }
    }

    /// From now on, every request names the given cluster in its `:authority`, see
    /// [`CLUSTER_AUTHORITY`]. A node can then refuse requests that are meant for another cluster,
    /// which had the same address. The request also names the node, see [`NODE_AGENT`].
    pub fn are_of(&self, cluster: &str) {
        if let Ok(origin) = format!("http://{CLUSTER_AUTHORITY}{cluster}").parse()
            && self.cluster.set(origin).is_ok()
        {
            // The existing channels do not name the cluster.
            self.channels.lock().clear();
        }
    }

    /// A channel to a node, for requests of the caller. It is shared and cheap to clone, and
    /// reconnects by itself.
    ///
    /// # Errors
    /// If the address is not known, or not valid.
    pub fn channel(&self, node: NodeId) -> Result<Channel, NoAddress> {
        self.lane(node, Lane::Requests)
    }

    /// Like [`Self::channel`], with a token that is cancelled when another channel takes its place. A stream without an end
    /// must then be opened again: its connection may be stalled, and the probes only test the new one.
    ///
    /// # Errors
    /// If the address is not known, or not valid.
    pub fn channel_for_stream(&self, node: NodeId) -> Result<(Channel, CancellationToken), NoAddress> {
        self.with_cached(node, Lane::Requests, |cached| (cached.channel.clone(), cached.replaced.token().clone()))
    }

    /// A channel to whatever node is at an address. `None` if the address is not valid.
    pub fn channel_to(&self, address: &str) -> Option<Channel> {
        Some(self.net.channel(endpoint(address)?))
    }

    /// The address of a node, if it is known.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.net.address(node)
    }

    /// Sets the addresses of all nodes that the cluster has recorded.
    pub fn record(&self, addresses: &BTreeMap<NodeId, String>) {
        self.net.record(addresses);
    }

    /// Records that a node does not answer at its address, see [`Net::is_silent`].
    pub fn is_silent(&self, node: NodeId) {
        self.net.is_silent(node);
    }

    /// Sets the nodes that are alive, but that this one can't call. Their connections may look open for a long time, so
    /// the next request opens a new one.
    pub fn set_cut_off(&self, nodes: &BTreeSet<NodeId>) {
        self.cut_off.send_if_modified(|known| {
            known.symmetric_difference(nodes).for_each(|node| self.forget(*node, Lane::Requests));
            std::mem::replace(known, nodes.clone()) != *nodes
        });
    }

    /// Lets the next request to a node open a new connection.
    pub fn reconnect(&self, node: NodeId) {
        self.forget(node, Lane::Requests);
    }

    /// True if a node is alive, but this one can't call it.
    pub fn is_cut_off(&self, node: NodeId) -> bool {
        self.cut_off.borrow().contains(&node)
    }

    /// Returns when [`Self::is_cut_off`] is true.
    pub async fn until_cut_off(&self, node: NodeId) {
        // This can't fail, because `self` holds the sender.
        self.cut_off.subscribe().wait_for(|nodes| nodes.contains(&node)).await.ok();
    }

    /// Records the address that a silent node has named, see [`Net::announced`].
    pub fn announced(&self, node: NodeId, address: &str) {
        self.net.announced(node, address);
    }

    /// Records that something else answers at the address of a node. Drops all channels to the node, so that the next
    /// request resolves its name again.
    pub fn reached_another(&self, node: NodeId, address: &str, reason: &str) {
        self.channels.lock().retain(|(to, _), _| *to != node);
        let mut warned = self.warned.lock();
        if warned.get(&node).is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            warned.insert(node, Instant::now());
            tracing::warn!(
                "node {node} is not at {address}: {reason}. This node connects again. If that does not help, correct the host name, \
                 or give --join the new addresses"
            );
        }
    }

    /// Takes the error of a probe or of the greeting of a lane. Some errors show that something else has answered.
    pub fn note_refusal(&self, node: NodeId, address: &str, status: &Status) {
        match status.code() {
            Code::FailedPrecondition => self.reached_another(node, address, &format!("the answer is \"{}\"", status.message())),
            Code::Unimplemented => self.reached_another(node, address, "another kind of server answers there"),
            _ => {}
        }
    }

    /// A new channel that shares no connection with the others.
    pub(crate) fn dial(&self, node: NodeId) -> Result<Channel, NoAddress> {
        let address = self.net.address(node).ok_or(NoAddress { node })?;
        self.connect(node, &address, Lane::Requests)
    }

    fn connect(&self, node: NodeId, address: &str, lane: Lane) -> Result<Channel, NoAddress> {
        let endpoint = endpoint(address).ok_or(NoAddress { node })?;
        let endpoint = match lane {
            Lane::Control | Lane::Append => endpoint.http2_max_header_list_size(LANE_HEADER_LIST_SIZE),
            Lane::Snapshot | Lane::Requests => endpoint,
        };
        let endpoint = match self.cluster.get() {
            Some(origin) => endpoint.origin(origin.clone()).user_agent(format!("{NODE_AGENT}{node}")).map_err(|_| NoAddress { node })?,
            None => endpoint,
        };
        Ok(self.net.channel_of(node, endpoint))
    }

    pub(crate) fn lane(&self, node: NodeId, lane: Lane) -> Result<Channel, NoAddress> {
        self.with_cached(node, lane, |cached| cached.channel.clone())
    }

    fn with_cached<T>(&self, node: NodeId, lane: Lane, read: impl FnOnce(&Cached) -> T) -> Result<T, NoAddress> {
        let address = self.net.address(node).ok_or(NoAddress { node })?;
        let mut channels = self.channels.lock();
        if let Some(cached) = channels.get(&(node, lane)).filter(|cached| cached.address == address) {
            return Ok(read(cached));
        }
        let cached = Cached { channel: self.connect(node, &address, lane)?, address, replaced: CancellationToken::new().drop_guard() };
        let result = read(&cached);
        channels.insert((node, lane), cached);
        Ok(result)
    }

    /// Removes the channel of a lane from the cache, so that the next use opens a new connection.
    pub(crate) fn forget(&self, node: NodeId, lane: Lane) {
        self.channels.lock().remove(&(node, lane));
    }
}

/// Sets the options of a connection. The HTTP/2 windows hold a full pipeline of appends. Keep-alive
/// detects connections that died without being closed.
fn endpoint(address: &str) -> Option<Endpoint> {
    let uri = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let endpoint = Endpoint::from_shared(uri).ok()?;
    Some(
        endpoint
            .tcp_nodelay(true)
            .connect_timeout(Duration::from_secs(2))
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(8 << 20)
            .http2_keep_alive_interval(Duration::from_secs(3))
            .keep_alive_timeout(Duration::from_secs(3))
            .keep_alive_while_idle(true),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Moving(Mutex<u16>);

    impl Net for Moving {
        fn address(&self, _node: NodeId) -> Option<String> {
            Some(format!("127.0.0.1:{}", self.0.lock()))
        }

        fn is_silent(&self, _node: NodeId) {
            *self.0.lock() += 1;
        }
    }

    #[tokio::test]
    async fn a_stream_learns_of_each_replacement_of_its_channel() {
        let replacements: [fn(&Peers); 4] = [
            |peers| peers.is_silent(2),
            |peers| peers.reconnect(2),
            |peers| peers.set_cut_off(&[2].into()),
            |peers| peers.reached_another(2, "there", "node 3 answers"),
        ];
        let peers = Peers::new(Arc::new(Moving(Mutex::new(1))));
        for replace in replacements {
            let (_, replaced) = peers.channel_for_stream(2).unwrap();
            peers.channel(2).unwrap();
            peers.reconnect(3);
            assert!(!replaced.is_cancelled());
            replace(&peers);
            peers.channel(2).unwrap();
            assert!(replaced.is_cancelled());
        }
    }
}
