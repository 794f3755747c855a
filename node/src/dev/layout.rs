//! The addresses and folders of the nodes.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use quorus_node_base::{
    clock::{Clock as _, SystemClock},
    trust,
    trust::Security,
};
use quorus_raft::disk::create_private_folder;
use tokio::net::TcpSocket;

use super::{Options, ports};

/// The addresses and paths of a node.
#[derive(Clone, Debug)]
pub(super) struct NodeLayout {
    pub id: u16,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    pub data: PathBuf,
    pub log: PathBuf,
}

/// The addresses and paths of all nodes, and the folder that contains their data.
#[derive(Debug)]
pub(super) struct Layout {
    pub nodes: Vec<NodeLayout>,
    pub root: PathBuf,
    /// True if the nodes accept only encrypted connections.
    pub secure: bool,
    /// Deletes the folder when it is dropped; `None` if the folder is kept.
    pub temporary: Option<tempfile::TempDir>,
    /// Keeps other programs from getting the ports that were chosen as free ones.
    _reserved: Vec<TcpSocket>,
}

impl Layout {
    /// Chooses addresses and paths, checks that the ports are free, and creates the folder.
    pub(super) fn new(options: &Options) -> anyhow::Result<Self> {
        let numbers = 1..=options.nodes;
        let mut reserved = Vec::new();
        let mut at = |first: u16, id: u16| {
            if first == 0 {
                let (address, socket) = ports::reserve().context("finding a free port")?;
                reserved.extend(socket);
                return Ok(address);
            }
            let port = first.checked_add(id - 1).context("the last node's port would be beyond 65535");
            port.map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
        };
        let mut addresses = Vec::new();
        for id in numbers {
            addresses.push((id, at(options.port, id)?, at(options.http_port, id)?));
        }
        ports::check_free(addresses.iter().flat_map(|(_, grpc, http)| [*grpc, *http]))?;
        let temporary = match &options.data {
            Some(_) => None,
            None => Some(tempfile::Builder::new().prefix("quorus-dev-").tempdir().context("making a folder for the data")?),
        };
        let root = match (&options.data, &temporary) {
            (Some(data), _) => data.clone(),
            (None, Some(temporary)) => temporary.path().to_owned(),
            (None, None) => bail!("no data folder"),
        };
        create_private_folder(&root).with_context(|| format!("making the data folder {}", root.display()))?;
        // Make the path absolute, because people use it in another terminal and another folder.
        let root = root.canonicalize().with_context(|| format!("finding the data folder {}", root.display()))?;
        check_same_size(&root, options.nodes)?;
        // Existing data keep their security mode.
        let begins = options.secure && !root.join("node-1").exists();
        let secure = begins || root.join("trust").is_dir();
        if secure && !options.worker_queues.is_empty() {
            bail!("a worker of a secure cluster needs a key: leave out --worker, and start the worker as the banner says");
        }
        let node = |(id, grpc, http)| NodeLayout {
            id,
            grpc,
            http,
            data: root.join(format!("node-{id}")),
            log: root.join(format!("node-{id}.log")),
        };
        let layout = Self { nodes: addresses.into_iter().map(node).collect(), root, secure, temporary, _reserved: reserved };
        if begins {
            layout.make_certificates()?;
        }
        Ok(layout)
    }

    /// Gives all nodes the same root, because they make the cluster together.
    fn make_certificates(&self) -> anyhow::Result<()> {
        trust::found_in(&self.root, Security::Secure, SystemClock.now()).context("making certificates")?;
        for node in &self.nodes {
            trust::copy(&self.root, &node.data).context("copying certificates")?;
        }
        Ok(())
    }

    /// The file with the certificate that clients need.
    pub(super) fn ca_file(&self) -> PathBuf {
        self.root.join("trust/ca.pem")
    }

    /// The nodes in the form of the flag `--peers`.
    pub(super) fn peers(&self) -> String {
        self.nodes.iter().map(|node| format!("{}={}", node.id, node.grpc)).collect::<Vec<_>>().join(",")
    }

    /// The nodes in the form of the variable `QUORUS_ENDPOINTS`.
    pub(super) fn endpoints(&self) -> String {
        let scheme = if self.secure { "https" } else { "http" };
        self.nodes.iter().map(|node| format!("{scheme}://{}", node.grpc)).collect::<Vec<_>>().join(",")
    }
}

/// Refuses a folder with the data of more or fewer nodes, because the data of a cluster contains
/// its members.
fn check_same_size(root: &Path, nodes: u16) -> anyhow::Result<()> {
    let found = (1..=99).take_while(|id| root.join(format!("node-{id}")).is_dir()).count();
    if found > 0 && found != usize::from(nodes) {
        bail!("{} holds a cluster of {found} nodes; use --nodes {found}, or another folder", root.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_folder_is_only_used_again_with_as_many_nodes() {
        let root = tempfile::tempdir().unwrap();
        assert!(check_same_size(root.path(), 3).is_ok());
        for id in 1..=3 {
            fs::create_dir(root.path().join(format!("node-{id}"))).unwrap();
        }
        assert!(check_same_size(root.path(), 3).is_ok());
        assert!(check_same_size(root.path(), 1).unwrap_err().to_string().contains("use --nodes 3"));
    }
}
