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

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorus_raft::{Net, NodeId};
use tonic::transport::{Channel, Endpoint};

use crate::trust::{self, Trust};

/// Checks that a text is a host name or an IP address with a port.
///
/// # Errors
/// If it is not. The message has an example.
pub fn host_port(text: &str) -> Result<String, String> {
    let wrong = || format!("'{text}' is not a host with a port; write for example node-1.example.org:7401");
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let bracketed = host.starts_with('[') && host.ends_with(']') && host.len() > 2;
    let plain = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
    let port: u16 = port.parse().map_err(|_| wrong())?;
    if port > 0 && (bracketed || plain) { Ok(text.to_owned()) } else { Err(wrong()) }
}

/// The addresses of the nodes: those of this node's own configuration, those that the cluster has recorded, and those that
/// the nodes have announced. They differ if a node has moved. So if a node does not answer at one address, the next one
/// is tried.
pub struct AddressBook {
    nodes: Mutex<BTreeMap<NodeId, Addresses>>,
    trust: Trust,
}

#[derive(Clone, Debug, Default)]
struct Addresses {
    configured: Option<String>,
    recorded: Option<String>,
    announced: Option<String>,
    /// Which of the three is tried first, counted in their order.
    first: usize,
}

impl Addresses {
    const ANNOUNCED: usize = 2;

    /// The known addresses with their positions, beginning with the one in use.
    fn in_turn(&self) -> impl Iterator<Item = (usize, &str)> {
        let all = [&self.configured, &self.recorded, &self.announced];
        (self.first..all.len()).chain(0..self.first).filter_map(move |position| Some((position, all[position].as_deref()?)))
    }

    /// The position of the next address that differs from the one in use.
    fn next(&self) -> Option<usize> {
        let (_, used) = self.in_turn().next()?;
        self.in_turn().find(|(_, address)| *address != used).map(|(position, _)| position)
    }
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
        let (_, address) = nodes.get(&node)?.in_turn().next()?;
        // The address changes when the node gets its certificate, so the open connections are replaced.
        Some(if self.trust.encrypts(node) { format!("https://{address}") } else { address.to_owned() })
    }

    fn record(&self, addresses: &BTreeMap<NodeId, String>) {
        let mut nodes = self.nodes.lock();
        for (node, known) in nodes.iter_mut() {
            known.recorded = addresses.get(node).filter(|address| !address.is_empty()).cloned();
            known.announced.take_if(|_| !addresses.contains_key(node));
        }
        for (node, address) in addresses.iter().filter(|(_, address)| !address.is_empty()) {
            nodes.entry(*node).or_default().recorded = Some(address.clone());
        }
    }

    fn is_silent(&self, node: NodeId) {
        if let Some(known) = self.nodes.lock().get_mut(&node) {
            known.first = known.next().unwrap_or(known.first);
        }
    }

    fn announced(&self, node: NodeId, address: &str) {
        let mut nodes = self.nodes.lock();
        let Some(known) = nodes.get_mut(&node) else { return };
        // An address that is known gets its turn anyway. If each announcement chose it, no other one would be tried.
        if known.in_turn().all(|(_, other)| other != address) {
            tracing::info!("node {node} has the new address {address}");
            (known.announced, known.first) = (Some(address.to_owned()), Addresses::ANNOUNCED);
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

    #[test]
    fn an_announced_address_is_tried_at_once_and_then_in_its_turn() {
        let book = AddressBook::new([(1, "configured:1".to_owned())].into());
        book.record(&[(1, "recorded:1".to_owned())].into());
        let tried = [(); 4].map(|()| {
            book.announced(1, "new:1");
            let address = book.address(1).unwrap();
            book.is_silent(1);
            address
        });
        assert_eq!(tried, ["new:1", "configured:1", "recorded:1", "new:1"]);
        book.announced(7, "seven:1");
        assert_eq!(book.address(7), None, "it is no member");
    }
}
