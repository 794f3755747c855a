//! The TCP addresses of the nodes. [`probe`] asks who is at one of them.
//!
//! [`http_client`], [`http_url`], [`addresses`] and [`retry_after`] are for calls to other services. [`compression`] and
//! [`charset`] read the bodies that other services send.

pub mod addresses;
pub mod charset;
pub mod compression;
pub mod http_client;
pub mod http_url;
pub mod probe;
pub mod retry_after;
pub(crate) mod socket;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorus_raft::{Net, NodeId};
use tonic::transport::{Channel, Endpoint};

use crate::trust::{self, Trust};

/// The addresses of the nodes: those of this node's own configuration, and those that the cluster has
/// recorded. They differ if a node has moved and only one of the two was updated. So if a node does not
/// answer at one address, the other one is tried.
pub struct AddressBook {
    nodes: Mutex<BTreeMap<NodeId, Addresses>>,
    trust: Trust,
}

#[derive(Clone, Debug, Default)]
struct Addresses {
    configured: Option<String>,
    recorded: Option<String>,
    prefers_recorded: bool,
}

impl AddressBook {
    /// Creates the address book from configured addresses in the form `host:port`.
    pub fn new(configured: BTreeMap<NodeId, String>) -> Self {
        let addresses = |address| Addresses { configured: Some(address), ..Addresses::default() };
        Self {
            nodes: Mutex::new(configured.into_iter().map(|(node, address)| (node, addresses(address))).collect()),
            trust: Trust::default(),
        }
    }

    /// Encrypts connections to nodes that have a certificate, if this node has one.
    pub fn secured_by(self, trust: Trust) -> Self {
        Self { trust, ..self }
    }
}

impl Net for AddressBook {
    fn address(&self, node: NodeId) -> Option<String> {
        let nodes = self.nodes.lock();
        let Addresses { configured, recorded, prefers_recorded } = nodes.get(&node)?;
        let (first, second) = if *prefers_recorded { (recorded, configured) } else { (configured, recorded) };
        let address = first.as_ref().or(second.as_ref())?;
        // The address changes when the node gets its certificate, so the open connections are replaced.
        Some(if self.trust.encrypts(node) { format!("https://{address}") } else { address.clone() })
    }

    fn record(&self, addresses: &BTreeMap<NodeId, String>) {
        let mut nodes = self.nodes.lock();
        for (node, known) in nodes.iter_mut() {
            known.recorded = addresses.get(node).filter(|address| !address.is_empty()).cloned();
        }
        for (node, address) in addresses.iter().filter(|(_, address)| !address.is_empty()) {
            nodes.entry(*node).or_default().recorded = Some(address.clone());
        }
    }

    fn is_silent(&self, node: NodeId) {
        if let Some(known) = self.nodes.lock().get_mut(&node) {
            known.prefers_recorded = !known.prefers_recorded;
        }
    }

    fn channel(&self, endpoint: Endpoint) -> Channel {
        trust::channel(&self.trust, &endpoint, None)
    }

    fn channel_of(&self, node: NodeId, endpoint: Endpoint) -> Channel {
        trust::channel(&self.trust, &endpoint, Some(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_moved_is_found_at_either_address() {
        let book = AddressBook::new([(1, "old:1".to_owned()), (2, "two:1".to_owned())].into());
        book.record(&[(1, "new:1".to_owned()), (3, "three:1".to_owned())].into());
        assert_eq!(book.address(1).as_deref(), Some("old:1"));
        book.is_silent(1);
        assert_eq!(book.address(1).as_deref(), Some("new:1"));
        book.is_silent(1);
        assert_eq!(book.address(1).as_deref(), Some("old:1"), "and back, if it is not there either");
        book.is_silent(2);
        assert_eq!(book.address(2).as_deref(), Some("two:1"), "only one is known");
        assert_eq!(book.address(3).as_deref(), Some("three:1"), "it joined");
        book.record(&BTreeMap::new());
        assert_eq!(book.address(3), None, "it left");
    }
}
