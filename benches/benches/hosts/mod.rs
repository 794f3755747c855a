//! Raft hosts in this process, for benchmarks: real disks, real connections over loopback, and a
//! state machine that stores every record.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use quorus_raft::{
    ApplyError, Entry, Group, GroupConfig, GroupId, Host, Index, Net, NodeId, Options, Peers, StateMachine, Term,
    disk::{Batch, Disk, RocksDisk, RocksOptions, Table},
};
use tempfile::TempDir;
use tokio::{net::TcpListener, task::AbortHandle};
use tonic::transport::server::TcpIncoming;

/// A state machine that stores each record under the log index of its entry.
struct Records(GroupId);

impl StateMachine for Records {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        for entry in entries {
            batch.put(Table::State, [&self.0.to_be_bytes()[..], &entry.index.to_be_bytes()].concat(), entry.record.clone());
        }
        Ok(vec![Bytes::new(); entries.len()])
    }

    // As the replicas of shards.
    fn is_unlogged(&self) -> bool {
        true
    }

    fn applied(&mut self, _index: Index) {}

    fn restored(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
}

/// The addresses of all hosts, by node.
#[derive(Default)]
pub(crate) struct AddressBook(Mutex<BTreeMap<NodeId, String>>);

impl Net for AddressBook {
    fn address(&self, node: NodeId) -> Option<String> {
        self.0.lock().get(&node).cloned()
    }
}

/// A running host and the folder of its disk.
pub(crate) struct Running {
    host: Host,
    folder: TempDir,
    disk: Arc<dyn Disk>,
    server: AbortHandle,
}

impl Running {
    /// Starts a host that listens on loopback, and adds its address to `book`.
    pub(crate) async fn start(node: NodeId, book: &Arc<AddressBook>, folder: TempDir, options: Options) -> anyhow::Result<Self> {
        let disk: Arc<dyn Disk> = Arc::new(RocksDisk::open(folder.path(), &RocksOptions::default())?);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        book.0.lock().insert(node, listener.local_addr()?.to_string());
        let options = Options { node_id: node, cluster_id: "bench".to_owned(), ..options };
        let host = Host::new(options, disk.clone(), Arc::new(Peers::new(book.clone())))?;
        let router = tonic::transport::Server::builder().add_service(host.services());
        let server = tokio::spawn(router.serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true)))).abort_handle();
        Ok(Self { host, folder, disk, server })
    }

    /// Opens a replica of a group whose voters are the nodes 1 to `voters`. On any other node the
    /// replica waits until the leader adds it as a learner.
    pub(crate) async fn open(&self, group: GroupId, node: NodeId, voters: u64) -> anyhow::Result<Group> {
        let members = (1..=voters).map(|node| (node, node)).collect();
        let config = GroupConfig { group, replica: node, members, shard_count: 1, initialize: node <= voters };
        Ok(self.host.open(config, Box::new(Records(group))).await?)
    }

    /// Stops the host. Its disk may stay open while other hosts are connected to it.
    pub(crate) async fn stop(&self) {
        self.host.shutdown().await;
        self.server.abort();
    }

    /// Stops a host that no other host is connected to. Returns its folder after the disk is
    /// closed.
    pub(crate) async fn close(self) -> TempDir {
        self.stop().await;
        drop(self.host);
        // The last owner closes the disk. That must have happened before the folder is opened
        // again.
        while Arc::strong_count(&self.disk) > 1 {
            tokio::task::yield_now().await;
        }
        drop(self.disk);
        self.folder
    }
}

/// Waits until this replica is the leader, and returns its term.
pub(crate) async fn leads(group: &Group) -> anyhow::Result<Term> {
    Ok(group.leadership().wait_for(|leadership| leadership.here).await?.term)
}
