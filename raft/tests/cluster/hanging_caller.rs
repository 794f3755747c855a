//! A node whose first runtime hangs does not lead, although the threads of Raft still run.

use std::{collections::BTreeMap, sync::Arc, thread, time::Duration};

use quorus_raft::{NodeId, Options, disk::MemoryDisk};
use tokio::{
    runtime::Builder,
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::support::{Addresses, GROUP, Records, Running, leader, propose};

/// The time after which a runtime that runs no task counts as hanging.
const HANGS_AFTER: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_whose_first_runtime_hangs_loses_its_leadership_and_stands_for_no_election() {
    // This runtime runs no task between `hang` and `release`.
    let (give, given) = oneshot::channel();
    let [(hang, hangs), (release, released), (_test_runs, test_ended)] = [(); 3].map(|()| oneshot::channel::<()>());
    thread::spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        give.send(runtime.handle().clone()).unwrap();
        runtime.block_on(hangs).ok();
        released.blocking_recv().ok();
        runtime.block_on(test_ended).ok();
    });

    let addresses = Arc::<Addresses>::default();
    let disks: BTreeMap<NodeId, Arc<MemoryDisk>> = (1..=2).map(|node| (node, Arc::default())).collect();
    let start = async |node: NodeId| Running::start(node, 3, &addresses, disks[&node].clone(), Options::default()).await;
    let (one, two) = (start(1).await, start(2).await);
    // If the process of a leader is gone, node 3 has the first turn to stand for election.
    let (caller, machine) = (given.await.unwrap(), Box::new(Records { group: GROUP }));
    let hanging =
        Running::start_called_from(Some(caller), machine, 3, 3, &addresses, Arc::new(MemoryDisk::new()), Options::default()).await;
    let term = loop {
        let (leading, term) = leader([&one, &two, &hanging], 0).await;
        if std::ptr::eq(leading, &raw const hanging) {
            break term;
        }
        leading.group.transfer_leader(3).await.ok();
    };

    hang.send(()).unwrap();
    sleep(HANGS_AFTER).await;
    let (leading, term) = timeout(HANGS_AFTER, leader([&one, &two], term)).await.expect("node 3 stops its heartbeats");
    propose(leading, "all have it").await;
    for node in [&one, &two, &hanging] {
        node.group.read_barrier().await.unwrap();
    }
    let (first_id, first, second) = if std::ptr::eq(leading, &raw const one) { (1, one, two) } else { (2, two, one) };
    first.kill_beside(1).await;
    let (leading, term) = leader([&second, &hanging], term).await;
    assert!(std::ptr::eq(leading, &raw const second), "node 3 has succeeded the leader");

    // From here on, only node 3 has the log that a leader needs.
    propose(&second, "the first one lacks it").await;
    second.kill_beside(1).await;
    let first = start(first_id).await;
    let elected = timeout(6 * Options::default().election_max, leader([&first, &hanging], term)).await;
    assert!(elected.is_err(), "node 3 has stood for election");
    release.send(()).unwrap();
    leader([&hanging], term).await;
}
