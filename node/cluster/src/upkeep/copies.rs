//! Finds out whether the replicas of this node can be copied to other nodes.
//!
//! Without a free node, a damaged replica is deleted before it is replaced. It may have the last good copy of other rows. So the
//! nodes that hear of it read their own replicas, and [`crate::members`] waits until one of them has succeeded.

use std::{collections::BTreeMap, time::Duration};

use quorus_node_base::causes::with_causes;
use quorus_node_state::system::SYSTEM_GROUP;
use quorus_proto::peer::FailingCopy;
use quorus_raft::{GroupId, ReplicaId};
use tokio::time::{Instant, sleep};

use super::Upkeep;
use crate::fitness;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// If the repair has to wait longer than this, the replica is read again.
const VERIFIED_FOR: Duration = Duration::from_secs(3600);

pub(super) async fn run(upkeep: &Upkeep) {
    tokio::join!(verify(upkeep), report_failures(upkeep));
}

async fn verify(Upkeep { host, disk, fitness, liveness, .. }: &Upkeep) {
    let mut verified: BTreeMap<GroupId, (ReplicaId, Instant)> = BTreeMap::new();
    let is_wanted = |id| id != SYSTEM_GROUP && liveness.is_damaged_elsewhere(id) && !fitness.is_unreadable(id);
    loop {
        sleep(LOOK_EVERY).await;
        for group in host.groups() {
            let is_open = |id, replica| host.group(id).is_some_and(|group| group.replica() == replica);
            let (id, replica) = (group.id(), group.replica());
            // A replica that can't catch up would need a copy itself.
            if is_wanted(id) && !verified.contains_key(&id) && group.read_barrier().await.is_ok() {
                match fitness::read_all(disk, id, None).await {
                    Ok(()) => verified.extend([(id, (replica, Instant::now()))]),
                    Err(error) if is_open(id, replica) => fitness.lost(id, with_causes(&error), None),
                    Err(_) => {}
                }
            }
            verified.retain(|id, (replica, at)| is_wanted(*id) && is_open(*id, *replica) && at.elapsed() < VERIFIED_FOR);
            fitness.set_verified(verified.keys().copied().collect());
        }
    }
}

async fn report_failures(Upkeep { host, fitness, .. }: &Upkeep) {
    loop {
        sleep(LOOK_EVERY).await;
        fitness.set_failing_copies(host.failing_copies().into_iter().map(|(group, node_id)| FailingCopy { group, node_id }).collect());
    }
}
