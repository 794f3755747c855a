//! Tests of a node on a disk that fails.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use bytes::Bytes;
use quorus_raft::disk::{Batch, Disk, DiskError, Durability, Op, Order, Table, View, Visit};

use super::*;

/// A disk that can write only the first two entries of each log. With these, a new group gets its members and a leader.
struct FailingDisk(Arc<dyn Disk>);

impl Disk for FailingDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.0.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
        self.0.scan(table, from, to, order, visit)
    }

    fn get_durable(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.0.get_durable(table, key)
    }

    fn write(&self, batch: Batch, durability: Durability) -> Result<(), DiskError> {
        let is_later = |op: &Op| matches!(op, Op::Put(Table::Log, key, _) if key[4..] > 1_u64.to_be_bytes()[..]);
        if batch.ops().iter().any(is_later) {
            return Err(DiskError::Failed { operation: "write", reason: "the disk is broken".to_owned() });
        }
        self.0.write(batch, durability)
    }

    fn view(&self) -> Box<dyn View> {
        self.0.view()
    }

    fn synced(&self) -> u64 {
        self.0.synced()
    }

    fn born(&self) -> Option<u64> {
        self.0.born()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_ends_if_its_disk_fails_before_it_is_ready() {
    let folder = tempfile::tempdir().unwrap();
    // With port 0, the system chooses a free port. No other node has to find this one.
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    let address = listen.to_string();
    let config = Config { listen, advertise: address.clone(), peers: BTreeMap::from([(1, address)]), ..Config::alone(1, folder.path()) };
    let mut platform = Platform::of_machine(&config, DiskSpace::unlimited(), platform::trust(&config).unwrap(), Tasks::default()).unwrap();
    platform.disk = Arc::new(FailingDisk(platform.disk.clone()));
    let run = run_on(platform, config, Readiness::default(), HttpParts::default(), CancellationToken::new());
    let ended = tokio::time::timeout(Duration::from_secs(60), run).await;
    assert!(matches!(&ended, Ok(Err(Error::Fault(reason))) if reason.contains("the disk is broken")), "{ended:?}");
}
