//! Deletes the rows that outlast runs: expired meters, which have the keys of limits, and definitions that no run uses.
//!
//! All nodes do this at once. Each proposes in the groups that it leads, and waits for the leaders of the others.
//! What is left follows from the state and the time of the erasure, so all nodes agree on it.

use bytes::Bytes;
use quorus_engine::Timestamp;
use quorus_node_state::{
    store::{ShardStore, StoreError, definition::sweep},
    system::{FlowCommand, SYSTEM_GROUP, SystemCommand},
};
use quorus_proto::log;
use quorus_raft::Group;
use tokio::time::{Instant, sleep, timeout};

use super::{
    Upkeep,
    erasure::{LOOK_EVERY, PATIENCE},
};

/// What a shard, or group 0, still has to delete. It changes with each record that has an effect.
#[derive(PartialEq)]
enum Left {
    Meters { oldest: Bytes },
    Definitions { step: u64 },
}

/// `erasure` is the time of the erasure. The groups must have applied all that was committed before it.
pub(super) async fn delete(upkeep: &Upkeep, groups: &[Group], erasure: Timestamp) -> Result<(), String> {
    let damaged = |error: StoreError| format!("it has damaged data, which must be repaired first ({error})");
    let (mut before, mut progressed) = (Vec::new(), Instant::now());
    // The leaders may work for a later erasure already.
    while upkeep.erasure.time() == Some(erasure) {
        let mut all = Vec::new();
        for group in groups {
            let shards = if group.id() == SYSTEM_GROUP { 0..1 } else { group.shards() };
            for shard in shards {
                let store = ShardStore::new(upkeep.disk.clone(), shard);
                if let Some(left) = left_in(&store, erasure).map_err(damaged)? {
                    propose(upkeep, group, &store, &left, erasure).await.map_err(damaged)?;
                    all.push((group.id(), left));
                }
            }
        }
        // The runtime may have ended during a read. Then the task must end here, because a timer would panic.
        tokio::task::yield_now().await;
        let Some(&(group, _)) = all.first() else { return Ok(()) };
        if all != before {
            (before, progressed) = (all, Instant::now());
        } else if progressed.elapsed() > PATIENCE {
            return Err(format!("no leader of group {group} takes part in this erasure; see `quorus cluster status`"));
        } else {
            sleep(LOOK_EVERY).await;
        }
    }
    Err("a later erasure replaces this one".to_owned())
}

fn left_in(store: &ShardStore, erasure: Timestamp) -> Result<Option<Left>, StoreError> {
    if let Some(oldest) = store.expired_meter(erasure)? {
        return Ok(Some(Left::Meters { oldest }));
    }
    if store.group() == SYSTEM_GROUP {
        return Ok(None);
    }
    let state = sweep::get(store)?;
    Ok((!sweep::is_done(&state, erasure)).then_some(Left::Definitions { step: state.step }))
}

/// Does nothing unless this node leads the group.
async fn propose(upkeep: &Upkeep, group: &Group, store: &ShardStore, left: &Left, erasure: Timestamp) -> Result<(), StoreError> {
    let leadership = *group.leadership().borrow();
    let shard = store.group();
    if !leadership.here {
        return Ok(());
    }
    let record = if shard == SYSTEM_GROUP {
        SystemCommand::Flow(FlowCommand::ReportMeters { shard, totals: Vec::new() }).encode(upkeep.clock.now(), upkeep.system.format())
    } else {
        // The leaders of a held cluster open no epochs. These records are right in any epoch.
        let term = store.epoch()?.map_or(0, |epoch| epoch.term);
        let mut record = log::Record { term, shard_offset: shard - group.id(), ..log::Record::default() };
        match left {
            Left::Meters { .. } => record.expire_meters_at_ms = upkeep.clock.now().0,
            Left::Definitions { .. } => record.sweep = sweep::next(store, erasure)?,
        }
        upkeep.system.encode_record(record)
    };
    tokio::task::yield_now().await;
    // The caller reads the result from the state, and tries again.
    timeout(PATIENCE, group.propose(leadership.term, record)).await.ok();
    Ok(())
}
