//! Addresses of nodes, and the connections to them.
//!
//! A connection opens when it is first needed, and again after it broke. tonic does this inside of
//! a [`Channel`].

use std::{
    fmt,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use quorus_proto::CLUSTER_METADATA;
use tokio::time::Instant;
use tonic::{
    Status,
    metadata::{AsciiMetadataValue, MetadataMap},
    transport::{Channel, Endpoint},
};

use crate::{Error, credential::Credential, health::Health};

/// The address of a node that runs with default settings on this machine.
pub const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:7401";

/// Largest payload, in bytes, as the API documents it.
pub const PAYLOAD_BYTES_MAX: usize = quorus_rules::PAYLOAD_BYTES_MAX;

/// Largest message in either direction, in bytes. It is larger than [`PAYLOAD_BYTES_MAX`], because
/// one message may have several payloads: a page of a run's history, for example.
pub const MESSAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A connection that has been silent for this long is tested with a ping.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// If a node does not answer the ping within this time, its connection is closed. This detects a
/// node that hangs; a node that dies closes its connections at once. The sum of both times is far
/// below a lease of 30 s, so that a worker reaches another node before its leases end.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The largest HTTP/2 frame that the client accepts, in bytes. Each frame costs the node a system call; the default is 16 KiB.
const FRAME_BYTES_MAX: u32 = 128 * 1024;
/// Time limit for a new connection. It usually takes microseconds on one machine, and 0.3 s around
/// the world.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens connections to nodes over another network than TCP, for example in a simulation.
pub trait Connect: fmt::Debug + Send + Sync + 'static {
    /// Returns a channel to a node. It must connect when it is first used.
    fn channel(&self, endpoint: &Endpoint) -> Channel;
}

/// A node's address, and the connection to it once it was needed.
#[derive(Debug)]
pub(crate) struct Node {
    /// The address as it appears in messages, with `http://` or `https://`.
    pub(crate) address: String,
    endpoint: Endpoint,
    connector: Option<Arc<dyn Connect>>,
    credential: Credential,
    channel: OnceLock<Channel>,
    /// Id of the cluster that the nodes belong to, learned from the first answer. All nodes of a
    /// client share it. Requests carry it, so that a node of another cluster refuses them.
    cluster: Arc<OnceLock<AsciiMetadataValue>>,
    /// When the node answered last. `None` if it has failed since then.
    answered_at: Mutex<Option<Instant>>,
    /// The result of the last shared health check. It is locked during one.
    pub(crate) last_health: tokio::sync::Mutex<Option<(Instant, Health)>>,
}

impl Node {
    /// Parses an address like `http://host:port` or `host:port`.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |reason: String| Error::InvalidEndpoint { endpoint: text.to_owned(), reason };
        let trimmed = text.trim().trim_end_matches('/');
        if trimmed.is_empty() {
            return Err(invalid("it is empty".to_owned()));
        }
        let address = if trimmed.contains("://") { trimmed.to_owned() } else { format!("http://{trimmed}") };
        let endpoint = Endpoint::from_shared(address.clone()).map_err(|error| invalid(error.to_string()))?;
        match endpoint.uri().scheme_str() {
            Some("http" | "https") => {}
            other => return Err(invalid(format!("the scheme is `{}`, expected `http` or `https`", other.unwrap_or_default()))),
        }
        if endpoint.uri().port().is_none() {
            return Err(invalid("it has no port, for example 127.0.0.1:7401".to_owned()));
        }
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .max_frame_size(FRAME_BYTES_MAX)
            .tcp_keepalive(Some(Duration::from_secs(10)))
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let (channel, cluster, answered_at) = (OnceLock::new(), Arc::default(), Mutex::default());
        Ok(Self {
            address,
            endpoint,
            connector: None,
            credential: Credential::None,
            channel,
            cluster,
            answered_at,
            last_health: tokio::sync::Mutex::default(),
        })
    }

    /// Another node of the same cluster, which is reached in the same way. Nodes tell addresses without a
    /// scheme.
    pub(crate) fn neighbour(&self, text: &str) -> Result<Self, Error> {
        let encrypted = (self.is_encrypted() && !text.contains("://")).then(|| format!("https://{text}"));
        let parsed = Self::parse(encrypted.as_deref().unwrap_or(text))?;
        let (connector, credential) = (self.connector.clone(), self.credential.clone());
        Ok(Self { cluster: Arc::clone(&self.cluster), connector, credential, ..parsed })
    }

    /// True if connections to the node are encrypted.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.address.starts_with("https://")
    }

    /// Parses a list of addresses. An empty list means [`DEFAULT_ENDPOINT`].
    pub(crate) fn parse_all<S: AsRef<str>>(texts: impl IntoIterator<Item = S>) -> Result<Vec<Self>, Error> {
        let cluster = Arc::default();
        let parse = |text: S| -> Result<Self, Error> { Ok(Self { cluster: Arc::clone(&cluster), ..Self::parse(text.as_ref())? }) };
        let nodes = texts.into_iter().map(parse).collect::<Result<Vec<_>, Error>>()?;
        if nodes.is_empty() { Ok(vec![Self::parse(DEFAULT_ENDPOINT)?]) } else { Ok(nodes) }
    }

    /// Uses a connector instead of TCP, if there is one.
    pub(crate) fn connected_by(self, connector: Option<Arc<dyn Connect>>) -> Self {
        Self { connector, ..self }
    }

    /// Shows this credential to the node.
    pub(crate) fn showing(self, credential: Credential) -> Self {
        Self { credential, ..self }
    }

    /// True if the node is on this machine.
    fn is_here(&self) -> bool {
        let host = self.endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
    }

    /// Adds to the metadata of a request which cluster it is for, and who sends it.
    ///
    /// # Errors
    /// If there is a credential, and others could read it on its way to the node.
    pub(crate) fn identify(&self, request: &mut MetadataMap) -> Result<(), Status> {
        self.name_cluster(request);
        if self.credential.is_some() && !self.is_encrypted() && !self.is_here() {
            return Err(Status::unauthenticated(format!(
                "your key or token is not sent to {}, because others could read it on the way. Name the endpoint with https://; \
                 only connections to this machine may lack encryption",
                self.address
            )));
        }
        self.credential.add_to(request);
        Ok(())
    }

    /// Adds the id of the cluster to the metadata of a request, if it is known.
    pub(crate) fn name_cluster(&self, request: &mut MetadataMap) {
        if let Some(cluster) = self.cluster.get() {
            request.insert(CLUSTER_METADATA, cluster.clone());
        }
    }

    /// Learns the id of the cluster from the metadata of an answer.
    pub(crate) fn learn_cluster(&self, answer: &MetadataMap) {
        if let Some(cluster) = answer.get(CLUSTER_METADATA) {
            self.cluster.get_or_init(|| cluster.clone());
        }
        self.note_answer();
    }

    /// The id of the cluster, once a node has named it.
    pub(crate) fn cluster(&self) -> Option<AsciiMetadataValue> {
        self.cluster.get().cloned()
    }

    /// Records that the node has answered.
    pub(crate) fn note_answer(&self) {
        *self.answered_at.lock() = Some(Instant::now());
    }

    /// Records that the node did not answer, or could not.
    pub(crate) fn note_failure(&self) {
        *self.answered_at.lock() = None;
    }

    /// True if the node has answered, and has not failed since then.
    pub(crate) fn answers(&self) -> bool {
        self.answered_at().is_some()
    }

    /// When the node answered last. `None` if it has failed since then.
    pub(crate) fn answered_at(&self) -> Option<Instant> {
        *self.answered_at.lock()
    }

    /// The connection that all calls to this node share. It opens when it is first used.
    pub(crate) fn channel(&self) -> Channel {
        let lazy = || match &self.connector {
            Some(connector) => connector.channel(&self.endpoint),
            None => self.endpoint.connect_lazy(),
        };
        self.channel.get_or_init(lazy).clone()
    }

    /// Opens a separate connection, for a stream that must fail at once if the node is down.
    pub(crate) async fn connect(&self) -> Result<Channel, tonic::transport::Error> {
        match &self.connector {
            Some(connector) => Ok(connector.channel(&self.endpoint)),
            None => self.endpoint.connect().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheme_is_optional() {
        assert_eq!(Node::parse("127.0.0.1:7401").unwrap().address, "http://127.0.0.1:7401");
        assert_eq!(Node::parse(" http://n1:7401/ ").unwrap().address, "http://n1:7401");
    }

    #[test]
    fn what_is_no_endpoint_is_refused_with_a_reason() {
        for (text, part) in [("", "empty"), ("ftp://n1:7401", "scheme"), ("https://n1", "port"), ("n1", "port"), ("a b:1", "")] {
            let error = Node::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn the_neighbours_of_an_encrypted_node_are_encrypted_too() {
        let node = Node::parse("https://n1:7401").unwrap();
        assert_eq!(node.neighbour("n2:7401").unwrap().address, "https://n2:7401");
        assert_eq!(Node::parse("n1:7401").unwrap().neighbour("n2:7401").unwrap().address, "http://n2:7401");
    }

    #[test]
    fn a_credential_leaves_this_machine_only_encrypted() {
        let identify = |address: &str| {
            let mut request = MetadataMap::new();
            let node = Node::parse(address).unwrap().showing(Credential::new(Some("quorus_ab_cd")));
            node.identify(&mut request).map(|()| request.contains_key("authorization"))
        };
        for address in ["https://n1:7401", "127.0.0.1:7401", "http://localhost:7401", "http://[::1]:7401"] {
            assert!(identify(address).unwrap(), "{address}");
        }
        for address in ["http://n1:7401", "10.0.0.1:7401", "http://127.0.0.1.example.org:7401"] {
            assert!(identify(address).unwrap_err().message().contains("https://"), "{address}");
        }
        assert!(Node::parse("n1:7401").unwrap().identify(&mut MetadataMap::new()).is_ok(), "there is nothing to hide");
    }

    #[test]
    fn an_empty_list_means_the_default() {
        assert_eq!(Node::parse_all::<&str>([]).unwrap()[0].address, DEFAULT_ENDPOINT);
    }
}
