//! Helpers of the tests: a state machine that keeps every record, and hosts that listen on
//! loopback.

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    path::Path,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use quorus_raft::{
    ApplyError, Entry, Group, GroupConfig, GroupId, Host, Index, Leadership, Net, NodeId, Options, Peers, ProposeError, StateMachine,
    disk::{Batch, Disk, DiskError, Order, RocksDisk, RocksOptions, Table},
};
use tokio::{
    net::TcpListener,
    runtime::{Handle, Runtime},
};
use tonic::transport::server::TcpIncoming;

/// A state machine that stores each record under its index, and answers with the record. Followers may defer all
/// records.
pub struct Records {
    pub group: GroupId,
}

impl StateMachine for Records {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        for entry in entries {
            let key = [&self.group.to_be_bytes()[..], &entry.index.to_be_bytes()].concat();
            batch.put(Table::State, key, entry.record.clone());
        }
        Ok(entries.iter().map(|entry| entry.record.clone()).collect())
    }

    fn is_urgent(&mut self, _entry: &Entry) -> bool {
        false
    }

    fn applied(&mut self, _index: Index) {}

    fn restored(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
}

/// Like [`Records`], but the state is written without the write-ahead log. A crash takes it back to an earlier entry.
pub struct UnloggedRecords(pub Records);

impl StateMachine for UnloggedRecords {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        self.0.apply(entries, batch)
    }

    fn is_urgent(&mut self, entry: &Entry) -> bool {
        self.0.is_urgent(entry)
    }

    fn is_unlogged(&self) -> bool {
        true
    }

    fn applied(&mut self, index: Index) {
        self.0.applied(index);
    }

    fn restored(&mut self) -> Result<(), ApplyError> {
        self.0.restored()
    }
}

/// The stored records of a group, in the order of the log.
pub fn records(disk: &dyn Disk, group: GroupId) -> Vec<String> {
    let mut records = Vec::new();
    let (from, to) = (group.to_be_bytes(), (group + 1).to_be_bytes());
    disk.scan(Table::State, &from, &to, Order::Forward, &mut |_, value| {
        records.push(String::from_utf8(value.to_vec()).unwrap());
        ControlFlow::Continue(())
    })
    .unwrap();
    records
}

/// Addresses of the nodes. A restarted node gets a new port, and so a new address.
#[derive(Default)]
pub struct Addresses(Mutex<BTreeMap<NodeId, String>>);

impl Addresses {
    pub fn set(&self, node: NodeId, address: String) {
        self.0.lock().unwrap().insert(node, address);
    }
}

impl Net for Addresses {
    fn address(&self, node: NodeId) -> Option<String> {
        self.0.lock().unwrap().get(&node).cloned()
    }
}

/// An address of loopback that no other test gets until this process ends, also after its server
/// was killed. A socket that does not listen keeps the port. Only Linux lets a server listen beside it.
fn reserved_address() -> std::net::SocketAddr {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    if cfg!(target_os = "linux") {
        std::mem::forget(socket);
    }
    address
}

/// A host that listens on loopback, and has its own tokio runtime.
pub struct Running {
    pub host: Host,
    pub group: Group,
    pub disk: Arc<dyn Disk>,
    runtime: Option<Runtime>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

pub const GROUP: GroupId = 3;

pub fn config(node: NodeId, voters: u64) -> GroupConfig {
    let members = (1..=voters).map(|node| (node * 100, node)).collect();
    GroupConfig { group: GROUP, replica: node * 100, members, shard_count: 1, initialize: true }
}

impl Running {
    pub async fn start(node: NodeId, voters: u64, addresses: &Arc<Addresses>, disk: Arc<dyn Disk>, options: Options) -> Self {
        Self::start_with(Box::new(Records { group: GROUP }), node, voters, addresses, disk, options).await
    }

    pub async fn start_with(
        machine: Box<dyn StateMachine>,
        node: NodeId,
        voters: u64,
        addresses: &Arc<Addresses>,
        disk: Arc<dyn Disk>,
        options: Options,
    ) -> Self {
        Self::start_called_from(None, machine, node, voters, addresses, disk, options).await
    }

    /// With `caller`, the host is made on that runtime, and only its groups and its server run on their own, as in a node.
    pub async fn start_called_from(
        caller: Option<Handle>,
        machine: Box<dyn StateMachine>,
        node: NodeId,
        voters: u64,
        addresses: &Arc<Addresses>,
        disk: Arc<dyn Disk>,
        options: Options,
    ) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let (addresses, shared) = (Arc::clone(addresses), Arc::clone(&disk));
        let opening = runtime.spawn(async move {
            let listener = TcpListener::bind(reserved_address()).await.unwrap();
            addresses.set(node, listener.local_addr().unwrap().to_string());
            let options =
                Options { node_id: node, cluster_id: "test".to_owned(), runtime: caller.is_some().then(Handle::current), ..options };
            let host = {
                let _entered = caller.as_ref().map(Handle::enter);
                Host::new(options, shared, Arc::new(Peers::new(addresses))).unwrap()
            };
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            let router = tonic::transport::Server::builder().add_service(host.services());
            tokio::spawn(async move { router.serve_with_incoming(incoming).await.unwrap() });
            let group = host.open(config(node, voters), machine).await.unwrap();
            (host, group)
        });
        let (host, group) = opening.await.unwrap();
        Self { host, group, disk, runtime: Some(runtime) }
    }

    /// Opens another group on the runtime of the host, so that it ends with the host.
    pub async fn open(&self, config: GroupConfig, machine: Box<dyn StateMachine>) -> Result<Group, quorus_raft::Error> {
        let host = self.host.clone();
        self.runtime.as_ref().unwrap().spawn(async move { host.open(config, machine).await }).await.unwrap()
    }

    /// Ends the host as a crash would: it transfers no leadership and tells no other node. Returns
    /// when nothing uses the disk any more.
    pub async fn kill(self) {
        self.kill_beside(0).await;
    }

    /// Like [`Running::kill`], for a disk that has `others` owners besides this host.
    pub async fn kill_beside(self, others: usize) {
        let disk = Arc::downgrade(&self.disk);
        drop(self);
        // A thread of the runtime that is just ending may still hold the disk.
        while disk.strong_count() > others {
            tokio::task::yield_now().await;
        }
    }

    pub fn records(&self) -> Vec<String> {
        records(self.disk.as_ref(), GROUP)
    }
}

/// Waits until one of the nodes leads, in a later term than `after`.
pub async fn leader<'a>(nodes: impl IntoIterator<Item = &'a Running>, after: u64) -> (&'a Running, u64) {
    let waits = nodes.into_iter().map(|node| {
        Box::pin(async move {
            let mut leadership = node.group.leadership();
            let term = leadership.wait_for(|leadership: &Leadership| leadership.here && leadership.term > after).await.unwrap().term;
            (node, term)
        })
    });
    futures::future::select_all(waits).await.0
}

/// Proposes a record on a node whenever the node leads, until the record is committed.
pub async fn propose(node: &Running, record: &str) -> Index {
    loop {
        let mut leadership = node.group.leadership();
        let term = leadership.wait_for(|leadership| leadership.here).await.unwrap().term;
        match node.group.propose(term, Bytes::from(record.to_owned())).await {
            Ok(proposed) => {
                assert_eq!(proposed.answer, record);
                return proposed.index;
            }
            Err(ProposeError::NotLeader { .. }) => tokio::task::yield_now().await,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Opens a disk, and waits for its lock if necessary: a thread of the killed host may still be
/// closing the database.
pub async fn open_disk(folder: &Path) -> Arc<dyn Disk> {
    loop {
        match RocksDisk::open(folder, &RocksOptions::default()) {
            Ok(disk) => return Arc::new(disk),
            Err(DiskError::Failed { reason, .. }) if reason.contains("lock hold") => tokio::task::yield_now().await,
            Err(error) => panic!("{error}"),
        }
    }
}
