//! The simulated network, as an implementation of the interfaces that nodes, clients and workers
//! use.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream::BoxStream};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorus_node_base::{
    connection::{Connection, Io, Listen},
    net::AddressBook,
    trust::{Accepted, Trust, greeted},
};
use quorus_raft::{Net, NodeId};
use quorus_sdk::Connect;
use quorus_tls::{BoxError, ClientConfig, Protocol, Stream};
use tonic::transport::{Channel, Endpoint, Uri};
use turmoil::net::{TcpListener, TcpStream};

use super::traffic::Counted;
use crate::features::{addresses, secure};

/// The port on which every node listens.
pub(crate) const PORT: u16 = 7401;

/// Timeout for opening a connection. The simulated network has none, while a kernel gives up by
/// itself.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// The host name of a machine for a node. The first nodes have the numbers of their machines; others
/// get theirs from the cluster.
pub(crate) fn host(machine: u64) -> String {
    format!("node-{machine}")
}

/// The address of the node on a machine.
pub(crate) fn address(machine: u64) -> String {
    format!("{}:{PORT}", host(machine))
}

/// The endpoint at which clients and workers reach the node on a machine.
pub(crate) fn url(machine: u64) -> String {
    format!("{}://{}", if secure::credentials().is_some() { "https" } else { "http" }, address(machine))
}

/// Makes the TLS handshake on a new connection if the URI asks for that. `tls` is called only then.
async fn protect(uri: &Uri, stream: impl Io, tls: impl FnOnce() -> Result<Arc<ClientConfig>, BoxError>) -> Result<Stream, BoxError> {
    if uri.scheme_str() == Some("https") {
        let tls = tls()?;
        return quorus_tls::encrypt(uri, tls, stream).await;
    }
    let stream: Box<dyn quorus_tls::Io> = Box::new(stream);
    Ok(TokioIo::new(stream))
}

/// Hosts whose process has died while the machine is up: they refuse connections. The simulated
/// network only knows machines that are on or off, and one that is off does not answer at all. The
/// set is global, since a process has only one simulated world.
static REFUSING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Sets whether a host refuses connections.
pub(crate) fn set_refusing(host: &str, refusing: bool) {
    let mut hosts = REFUSING.lock();
    if refusing {
        hosts.insert(host.to_owned());
    } else {
        hosts.remove(host);
    }
}

/// Opens connections over the simulated network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SimulatedNet;

impl SimulatedNet {
    async fn connect(uri: &Uri) -> io::Result<TcpStream> {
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
        let connector = tower::service_fn(|uri: Uri| async move {
            let stream = Self::connect(&uri).await?;
            protect(&uri, stream, || Ok(secure::credentials().ok_or("the cluster is not secure")?.tls.clone())).await
        });
        quorus_raft::lazily(endpoint, connector)
    }
}

/// The other nodes, as a node knows them. It uses the address book of the real program, so nodes that
/// join are found at the addresses that the cluster has recorded.
pub(crate) struct SimulatedPeers(AddressBook, Trust);

impl SimulatedPeers {
    /// Knows the configured addresses.
    pub(crate) fn new(configured: BTreeMap<NodeId, String>, trust: Trust) -> Self {
        Self(AddressBook::new(configured).secured_by(trust.clone()), trust)
    }

    /// A channel to a node. If its number is known, its certificate must name it.
    fn dial(&self, endpoint: &Endpoint, node: Option<NodeId>) -> Channel {
        let trust = self.1.clone();
        let connector = tower::service_fn(move |uri: Uri| {
            let trust = trust.clone();
            async move {
                let stream = Counted(SimulatedNet::connect(&uri).await?);
                protect(&uri, stream, move || Ok(trust.client(node)?)).await
            }
        });
        quorus_raft::lazily(endpoint, connector)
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
        self.dial(&endpoint, None)
    }

    fn channel_of(&self, node: NodeId, endpoint: Endpoint) -> Channel {
        self.dial(&endpoint, Some(node))
    }
}

/// The listening port of a simulated host.
pub(crate) struct SimulatedPort(Arc<tokio::sync::Mutex<TcpListener>>, Trust);

impl SimulatedPort {
    /// Binds the port on the host that calls this.
    pub(crate) async fn bind(trust: Trust) -> io::Result<Self> {
        Ok(Self(Arc::new(tokio::sync::Mutex::new(TcpListener::bind(("0.0.0.0", PORT)).await?)), trust))
    }
}

impl Listen for SimulatedPort {
    fn incoming(&self) -> io::Result<BoxStream<'static, io::Result<Connection>>> {
        let accept = |listener: Arc<tokio::sync::Mutex<TcpListener>>| async move {
            let accepted = listener.lock().await.accept().await;
            Some((accepted.map(|(stream, _)| Incoming(stream)), listener))
        };
        let streams = futures::stream::unfold(Arc::clone(&self.0), accept).boxed();
        if self.1.is_possible() {
            return Ok(greeted(streams, self.1.clone(), Protocol::Http2));
        }
        Ok(streams.map(|accepted| accepted.map(|Incoming(stream)| Connection::new(stream))).boxed())
    }
}

/// A connection that a node has accepted.
struct Incoming(TcpStream);

impl Accepted for Incoming {
    fn address(&self) -> Option<SocketAddr> {
        None
    }

    async fn first_byte(&mut self) -> Option<u8> {
        let mut first = [0];
        (self.0.peek(&mut first).await.ok()? > 0).then_some(first[0])
    }

    fn into_io(self) -> impl Io {
        self.0
    }
}
