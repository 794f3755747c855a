//! The command that starts a node.
//!
//! It gives the settings as variables of the environment, so that a caller can replace each of them with another variable or a flag.

use std::{net::SocketAddr, path::Path, process::Command};

/// How a node gets into its cluster.
#[derive(Clone, Debug)]
pub(crate) enum Entrance {
    /// It is one of the first nodes, which make the cluster together.
    First {
        /// The number of this node.
        id: u64,
        /// All first nodes, each with the address at which this one reaches it.
        peers: Vec<(u64, SocketAddr)>,
    },
    /// It makes a new cluster, which waits until it has this number of nodes.
    Init(usize),
    /// It joins the nodes at these addresses.
    Join(Vec<SocketAddr>),
}

/// Makes a command of `quorusd` start a node.
pub(crate) fn serve(quorusd: &mut Command, entrance: &Entrance, grpc: SocketAddr, http: SocketAddr, data: &Path) {
    quorusd.arg("serve").env("QUORUS_DATA_DIR", data).env("QUORUS_LISTEN", grpc.to_string()).env("QUORUS_HTTP_LISTEN", http.to_string());
    match entrance {
        Entrance::First { id, peers } => {
            let peers: Vec<_> = peers.iter().map(|(id, address)| format!("{id}={address}")).collect();
            quorusd.env("QUORUS_NODE_ID", id.to_string()).env("QUORUS_PEERS", peers.join(","));
            quorusd.env("QUORUS_BOOTSTRAP_EXPECT", peers.len().to_string())
        }
        Entrance::Init(nodes) => quorusd.args(["--init", "--nodes", &nodes.to_string()]),
        Entrance::Join(others) => quorusd.env("QUORUS_JOIN", others.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")),
    };
}
