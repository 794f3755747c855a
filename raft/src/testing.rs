//! Helpers for the tests of this crate: a simple state machine, and a host without other nodes.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use bytes::Bytes;

use crate::{
    ApplyError, Entry, Group, GroupConfig, GroupId, Host, Index, Net, NodeId, Options, Peers, StateMachine,
    disk::{Batch, Disk, Order, Table},
    store::keys,
};

pub(crate) const GROUP: GroupId = 7;

/// A state machine that stores each record under its index, and answers with the record. Records that begin with
/// "urgent" must not be deferred.
pub(crate) struct Records;

impl StateMachine for Records {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        for entry in entries {
            let key = [&GROUP.to_be_bytes()[..], &entry.index.to_be_bytes()].concat();
            batch.put(Table::State, key, entry.record.clone());
        }
        Ok(entries.iter().map(|entry| entry.record.clone()).collect())
    }

    fn is_urgent(&mut self, entry: &Entry) -> bool {
        entry.record.starts_with(b"urgent")
    }

    fn applied(&mut self, _index: Index) {}

    fn restored(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
}

/// Like [`Records`], but the state is written without the write-ahead log.
pub(crate) struct UnloggedRecords;

impl StateMachine for UnloggedRecords {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        Records.apply(entries, batch)
    }

    fn is_unlogged(&self) -> bool {
        true
    }

    fn applied(&mut self, _index: Index) {}

    fn restored(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
}

/// Peers of a cluster that has only one node.
struct Nobody;

impl Net for Nobody {
    fn address(&self, _node: NodeId) -> Option<String> {
        None
    }
}

/// The host of node 1, without groups.
pub(crate) fn host(disk: &Arc<dyn Disk>) -> Host {
    Host::new(Options::default(), Arc::clone(disk), Arc::new(Peers::new(Arc::new(Nobody)))).unwrap()
}

/// The replica 10 of the group on node 1. If the disk has none, the group is created with this replica as its only voter.
pub(crate) fn only_voter() -> GroupConfig {
    GroupConfig { group: GROUP, replica: 10, members: BTreeMap::from([(10, 1)]), shard_count: 1, initialize: true }
}

/// Opens the replica [`only_voter`] on a new host.
pub(crate) async fn open(disk: &Arc<dyn Disk>) -> (Host, Group) {
    let host = host(disk);
    let group = host.open(only_voter(), Box::new(Records)).await.unwrap();
    (host, group)
}

/// The records that the state has, by index.
pub(crate) fn records(disk: &dyn Disk) -> Vec<String> {
    let mut records = Vec::new();
    disk.scan(Table::State, &keys::state(GROUP), &keys::state_end(GROUP), Order::Forward, &mut |_, value| {
        records.push(String::from_utf8(value.to_vec()).unwrap());
        ControlFlow::Continue(())
    })
    .unwrap();
    records
}
