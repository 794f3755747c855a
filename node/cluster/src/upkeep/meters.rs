//! Deletes expired meters, which have the keys of limits. Otherwise only later usage deletes them.
//!
//! All nodes do this at once. Each proposes in the groups that it leads, and waits for the leaders of the others.

use quorus_engine::Timestamp;
use quorus_node_state::{
    formats::Format,
    store::ShardStore,
    system::{FlowCommand, SYSTEM_GROUP, SystemCommand},
};
use quorus_proto::log;
use quorus_raft::{Group, ShardId};
use tokio::time::{Instant, sleep, timeout};

use super::{
    Upkeep,
    erasure::{LOOK_EVERY, PATIENCE},
};

pub(super) async fn expire(upkeep: &Upkeep, groups: &[Group]) -> Result<(), String> {
    if upkeep.system.format() < Format::V6 {
        return Ok(());
    }
    let (now, mut before, mut progressed) = (upkeep.clock.now(), Vec::new(), Instant::now());
    loop {
        let mut oldest = Vec::new();
        for group in groups {
            let shards = if group.id() == SYSTEM_GROUP { 0..1 } else { group.shards() };
            for shard in shards {
                let store = ShardStore::new(upkeep.disk.clone(), shard);
                let found =
                    store.expired_meter(now).map_err(|error| format!("it has damaged data, which must be repaired first ({error})"))?;
                if let Some(key) = found {
                    oldest.push((group.id(), key));
                    propose(upkeep, group, shard, now).await;
                }
            }
        }
        let Some(&(group, _)) = oldest.first() else { return Ok(()) };
        if oldest != before {
            (before, progressed) = (oldest, Instant::now());
        } else if progressed.elapsed() > PATIENCE {
            return Err(format!("no leader of group {group} has deleted the usage of past periods; see `quorus cluster status`"));
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Does nothing unless this node leads the group.
async fn propose(upkeep: &Upkeep, group: &Group, shard: ShardId, now: Timestamp) {
    let leadership = *group.leadership().borrow();
    if !leadership.here {
        return;
    }
    let record = if shard == SYSTEM_GROUP {
        SystemCommand::Flow(FlowCommand::ReportMeters { shard, totals: Vec::new() }).encode(upkeep.clock.now(), upkeep.system.format())
    } else {
        let shard_offset = shard - group.id();
        upkeep.system.encode_record(log::Record {
            term: leadership.term,
            shard_offset,
            expire_meters_at_ms: now.0,
            ..log::Record::default()
        })
    };
    // The caller reads the result from the state, and tries again.
    timeout(PATIENCE, group.propose(leadership.term, record)).await.ok();
}
