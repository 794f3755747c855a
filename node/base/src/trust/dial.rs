//! Connections to other nodes.

use std::sync::Arc;

use quorus_tls::{Anchors, Expected, Verifier};
use rustls::ClientConfig;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::{Error, Trust};

/// A channel that connects when first used, encrypted if the address begins with `https`. If the number of the node
/// is known, its certificate must name it. Each new connection uses the current certificates.
pub(crate) fn channel(trust: &Trust, endpoint: &Endpoint, node: Option<u64>) -> Channel {
    if endpoint.uri().scheme_str() != Some("https") {
        return quorus_raft::tcp(endpoint);
    }
    let (trust, within) = (trust.clone(), endpoint.get_connect_timeout());
    let connector = service_fn(move |uri: Uri| {
        let config = trust.client(node);
        async move { quorus_tls::connect(uri, config?, within).await }
    });
    quorus_raft::lazily(endpoint, connector)
}

impl Trust {
    /// The settings for a connection to a node; `None` if any node is accepted.
    ///
    /// # Errors
    /// If this node has neither a certificate nor a join token.
    pub fn client(&self, node: Option<u64>) -> Result<Arc<ClientConfig>, Error> {
        let state = self.0.state.lock();
        let (anchors, identity) = match (&state.own, state.joining) {
            (Some(own), _) => (Anchors::Certificates(own.anchors.clone()), Some(&*own.identity)),
            (None, Some(root)) => (Anchors::Pinned(root), None),
            (None, None) => return Err(Error::NoIssuer),
        };
        let expected = node.map_or(Expected::AnyNode, Expected::Node);
        let domain = state.own.as_ref().and_then(|own| own.domain.clone());
        Ok(Arc::new(quorus_tls::client(Verifier::new(anchors, expected).within(domain), identity)?))
    }
}
