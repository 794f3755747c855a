//! Changes a data folder as the plan of a recovery says.

use std::collections::BTreeMap;

use anyhow::Context as _;
use quorus_node_base::folder::identity::Identity;
use quorus_raft::{
    disk::{Batch, Disk, Durability},
    recover::{give_up_shards, lead_alone, stored as stored_replica},
};

use super::{End, Plan, heir, record};

/// Changes a data folder as a plan says, as a whole or not at all. Returns the number of its node, and
/// false if the folder was changed by this plan before.
///
/// # Errors
/// If the plan was made for another folder, or if the node has run since the folder was inspected.
pub fn apply(disk: &dyn Disk, plan: &Plan) -> anyhow::Result<(u64, bool)> {
    let identity = Identity::stored(disk)?.context("the data folder is new")?;
    let node = identity.node_id;
    let survivor = plan.survivors.get(&node).filter(|survivor| survivor.incarnation == identity.incarnation);
    let survivor = survivor.filter(|_| identity.cluster_id.as_ref() == Some(&plan.cluster_id));
    let survivor =
        survivor.with_context(|| format!("the plan was made without this data folder of node {node}: inspect it, and make a new plan"))?;
    if record::stored(disk)?.as_ref() == Some(&plan.recovery) {
        return Ok((node, false));
    }
    let mut now = BTreeMap::new();
    for group in survivor.groups.keys() {
        if let Some(replica) = stored_replica(disk, *group)? {
            now.insert(*group, End::from(&replica));
        }
    }
    anyhow::ensure!(
        now == survivor.groups,
        "node {node} has run since its data folder was inspected: stop all nodes, inspect them again, and make a new plan"
    );
    let mut batch = Batch::new();
    for (group, alone) in &plan.alone {
        if alone.node == node {
            lead_alone(disk, *group, node, alone.term, &mut batch)?;
        }
        // The log that continues may lack a split. Then no replica that follows it would learn of that.
        let last = plan.heirs.iter().filter(|(_, from)| *from == group).map(|(heir, _)| heir).max().unwrap_or(group);
        give_up_shards(disk, *group, plan.shards_of(*last).end, &mut batch)?;
    }
    for group in plan.recovery.keepers.keys() {
        let keeper = plan.heirs.get(group).and_then(|from| plan.alone.get(from));
        heir::note(*group, keeper.is_some_and(|keeper| keeper.node == node), &mut batch);
    }
    record::put(&plan.recovery, &mut batch)?;
    disk.write(batch, Durability::Synced)?;
    Ok((node, true))
}
