//! The simulated network, as an implementation of the interfaces that nodes, clients and workers
//! use.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream::BoxStream};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorus_client::Connect;
use quorus_node_base::{
    connection::{Connection, Listen},
    net::AddressBook,
};
use quorus_raft::{Net, NodeId};
use tonic::transport::{Channel, Endpoint, Uri};
use turmoil::net::{TcpListener, TcpStream};

use super::{addresses, traffic::Counted};

/// The port on which every node listens.
pub(super) const PORT: u16 = 7401;

/// Timeout for opening a connection. The simulated network has none, while a kernel gives up by
/// itself.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// The host name of a machine for a node. The first nodes have the numbers of their machines; others
/// get theirs from the cluster.
pub(super) fn host(machine: u64) -> String {
    format!("node-{machine}")
}

/// The address of the node on a machine.
pub(super) fn address(machine: u64) -> String {
    format!("{}:{PORT}", host(machine))
}

/// Hosts whose process has died while the machine is up: they refuse connections. The simulated
/// network only knows machines that are on or off, and one that is off does not answer at all. The
/// set is global, since a process has only one simulated world.
static REFUSING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Sets whether a host refuses connections.
pub(super) fn set_refusing(host: &str, refusing: bool) {
    let mut hosts = REFUSING.lock();
    if refusing {
        hosts.insert(host.to_owned());
    } else {
        hosts.remove(host);
    }
}

/// Opens connections over the simulated network.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimulatedNet;

impl SimulatedNet {
    async fn connect(uri: Uri) -> io::Result<TcpStream> {
        let Some(host) = addresses::resolve(uri.host().unwrap_or_default()) else {
            tokio::time::sleep(CONNECT_WITHIN).await;
            return Err(io::ErrorKind::TimedOut.into());
        };
        if REFUSING.lock().contains(&host) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let connecting = TcpStream::connect((host, uri.port_u16().unwrap_or(PORT)));
        tokio::time::timeout(CONNECT_WITHIN, connecting).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }
}

impl Connect for SimulatedNet {
    fn channel(&self, endpoint: &Endpoint) -> Channel {
        let connector = tower::service_fn(|uri: Uri| async { Self::connect(uri).await.map(TokioIo::new) });
        quorus_raft::lazily(endpoint, connector)
    }
}

/// The other nodes, as a node knows them. It uses the address book of the real program, so nodes that
/// join are found at the addresses that the cluster has recorded.
pub(super) struct SimulatedPeers(AddressBook);

impl SimulatedPeers {
    /// Knows the configured addresses.
    pub(super) fn new(configured: BTreeMap<NodeId, String>) -> Self {
        Self(AddressBook::new(configured))
    }
}

impl Net for SimulatedPeers {
    fn address(&self, node: NodeId) -> Option<String> {
        self.0.address(node)
    }

    fn record(&self, addresses: &BTreeMap<NodeId, String>) {
        self.0.record(addresses);
    }

    fn is_silent(&self, node: NodeId) {
        self.0.is_silent(node);
    }

    fn announced(&self, node: NodeId, address: &str) {
        self.0.announced(node, address);
    }

    fn channel(&self, endpoint: Endpoint) -> Channel {
        let connector =
            tower::service_fn(|uri: Uri| async { SimulatedNet::connect(uri).await.map(|stream| TokioIo::new(Counted(stream))) });
        quorus_raft::lazily(&endpoint, connector)
    }
}

/// The listening port of a simulated host.
pub(super) struct SimulatedPort(Arc<tokio::sync::Mutex<TcpListener>>);

impl SimulatedPort {
    /// Binds the port on the host that calls this.
    pub(super) async fn bind() -> io::Result<Self> {
        Ok(Self(Arc::new(tokio::sync::Mutex::new(TcpListener::bind(("0.0.0.0", PORT)).await?))))
    }
}

impl Listen for SimulatedPort {
    fn incoming(&self) -> io::Result<BoxStream<'static, io::Result<Connection>>> {
        let accept = |listener: Arc<tokio::sync::Mutex<TcpListener>>| async move {
            let accepted = listener.lock().await.accept().await;
            Some((accepted.map(|(stream, _)| Connection::new(stream)), listener))
        };
        Ok(futures::stream::unfold(Arc::clone(&self.0), accept).boxed())
    }
}
