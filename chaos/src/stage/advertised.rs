//! The addresses of nodes that the cluster records.
//!
//! Each of the first nodes is told a proxy of its own for every other node. A node that joins learns
//! only the recorded addresses, and the first nodes use them, too, if another node is silent. The
//! faults of a link must hold for these connections as well. So the recorded address of a node is a
//! port that finds out which process has connected, and passes the connection on to its link.
//!
//! Limit: only Linux tells which process has opened a connection. Elsewhere it counts as that of a
//! client.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use anyhow::Context as _;
use parking_lot::Mutex;
use quorus_chaos_base::cluster::Pids;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::spawn_blocking,
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    play::{LinkName, LinkSource},
    sockets::opened_by,
};
use crate::fault::proxy::Link;

/// Pause after accepting a connection failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The open ports, one for each node.
#[derive(Debug)]
pub struct Advertised {
    pids: Pids,
    routes: Arc<Mutex<Routes>>,
    /// The tasks that accept connections, by port.
    accepts: BTreeMap<u16, AbortOnDropHandle<()>>,
}

/// Where the proxies forward connections to.
#[derive(Debug, Default)]
struct Routes {
    /// The node to which each port belongs.
    nodes: BTreeMap<u16, u64>,
    links: BTreeMap<LinkName, mpsc::Sender<TcpStream>>,
}

impl Advertised {
    /// Opens no ports yet. `pids` tells the process of each node.
    pub fn new(pids: Pids) -> Self {
        Self { pids, routes: Arc::default(), accepts: BTreeMap::new() }
    }

    /// Opens the port of a node, and returns it.
    pub fn open(&mut self, node: u64, at: IpAddr) -> anyhow::Result<u16> {
        let listener = std::net::TcpListener::bind((at, 0)).with_context(|| format!("listening at {at} for node {node}"))?;
        listener.set_nonblocking(true)?;
        let port = listener.local_addr()?.port();
        self.routes.lock().nodes.insert(port, node);
        let accept = accept(TcpListener::from_std(listener)?, port, self.routes.clone(), self.pids.clone());
        self.accepts.insert(port, AbortOnDropHandle::new(tokio::spawn(accept)));
        Ok(port)
    }

    /// Sets the present links.
    pub fn connect(&self, links: &BTreeMap<LinkName, Link>) {
        self.routes.lock().links = links.iter().map(|(name, link)| (*name, link.arrivals())).collect();
    }

    /// From now on, the port of node `old` belongs to node `new`.
    pub fn pass_on(&self, old: u64, new: u64) {
        self.routes.lock().nodes.values_mut().filter(|node| **node == old).for_each(|node| *node = new);
    }

    /// Closes the port of a node.
    pub fn close(&mut self, node: u64) {
        let mut routes = self.routes.lock();
        let Some(port) = routes.nodes.iter().find(|(_, of)| **of == node).map(|(port, _)| *port) else { return };
        routes.nodes.remove(&port);
        self.accepts.remove(&port);
    }
}

impl Routes {
    /// The link for a connection to a port. `from` is the node that has opened it; None for a client.
    fn link(&self, port: u16, from: Option<u64>) -> Option<mpsc::Sender<TcpStream>> {
        let to = *self.nodes.get(&port)?;
        let of = |from: LinkSource| self.links.get(&LinkName { from, to });
        from.and_then(|node| of(LinkSource::Node(node))).or_else(|| of(LinkSource::Client)).cloned()
    }
}

async fn accept(listener: TcpListener, port: u16, routes: Arc<Mutex<Routes>>, pids: Pids) {
    loop {
        let Ok(first) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // One search for all connections that wait: on a busy machine, nodes connect again faster than a search ends.
        let mut accepted = vec![first];
        while let Poll::Ready(Ok(next)) = listener.poll_accept(&mut Context::from_waker(Waker::noop())) {
            accepted.push(next);
        }
        let (Ok(to), pids) = (listener.local_addr(), pids.lock().clone()) else { continue };
        let sources: Vec<SocketAddr> = accepted.iter().map(|(_, from)| *from).collect();
        let nodes = spawn_blocking(move || opened_by(&pids, &sources, to)).await.unwrap_or_default();
        for (stream, from) in accepted {
            let link = routes.lock().link(port, nodes.get(&from).copied());
            if let Some(link) = link {
                // Fails if the link is closed. Then the connection closes, too.
                tokio::spawn(async move { link.send(stream).await });
            }
        }
    }
}
