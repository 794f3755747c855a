//! Says what is wrong with a node that is up: its disk, its links to the others, and its background tasks.

use std::time::Duration;

use quorus_node_cluster::{fitness::DiskCondition, reach::Reach};
use quorus_proto::peer::{DataCondition, FailingCopy};
use quorus_raft::{Contact, NodeId};
use quorus_tasks::failing_sentence;

/// One sentence for each problem of a node.
pub(crate) fn of(node: NodeId, disk: Option<DiskCondition>, reach: &Reach, failing_tasks: &[String]) -> Vec<String> {
    let low = disk.filter(|disk| disk.is_low).map(|disk| {
        let free = disk.free_bytes.map(|free| format!(": {:.1} GiB are free", free as f64 / f64::from(1 << 30))).unwrap_or_default();
        format!("the disk is almost full{free}")
    });
    let missed = reach.missed_by(node).into_iter().map(|other| format!("it can't reach node {other}, which is alive"));
    low.into_iter()
        .chain(disk.and_then(|disk| disk.slowness()))
        .chain(missed)
        .chain(failing_tasks.iter().map(|name| failing_sentence(name)))
        .collect()
}

/// The same for the data of a node. Damaged replicas of shards are in the status of these.
pub(crate) fn of_data(data: &DataCondition) -> Vec<String> {
    let copies = data.failing_copies.iter().map(|FailingCopy { group, node_id }| {
        format!("its copy of group {group} to node {node_id} keeps failing; the logs of both nodes say why")
    });
    let own = "its replica of group 0 or its own rows are damaged; if other nodes are a majority, let the machine join as a new node, \
               with an empty data folder; otherwise keep the folder, and delete what is damaged or restore a backup";
    copies.chain(data.own_data_damaged.then(|| own.to_owned())).collect()
}

/// The disk of a node that answers no probes, if it hangs. Reads that hang can take all threads but those of Raft.
pub(crate) fn disk_of_silent(contact: &Contact, silence_max: Duration) -> Option<DiskCondition> {
    let hangs = contact.silent_for < silence_max && contact.disk_worst >= Duration::from_secs(1);
    hangs.then(|| DiskCondition { delay: contact.disk_worst, hangs, ..DiskCondition::default() })
}
