//! The report of a restore: the backup from which the cluster was restored, and what is in doubt.
//! It is written once, together with the restored state, and never changes.

use bytes::Bytes;
use prost::Message as _;
use quorus_proto::log::RestoreReport;
use quorus_raft::disk::{Batch, Table};

use crate::{
    codec,
    store::{
        StoreError,
        key::{Family, KeyWriter},
        reader::Reader,
    },
    system::{ClusterInfo, SYSTEM_GROUP, SystemStore, Withdrawal, access, audit, backup, cluster, cluster::encoding},
};

fn key() -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Restored, 0).finish()
}

impl SystemStore {
    /// The report of the restore; `None` if the cluster was not restored from a backup.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn restore_report(&self) -> Result<Option<RestoreReport>, StoreError> {
        self.disk().read(&key())?.map(|bytes| Ok(codec::decode("restore report", bytes)?)).transpose()
    }
}

/// Adds to a batch what group 0 knows of a restored cluster, in place of what it knew of the old one.
pub fn write_restored(cluster: &ClusterInfo, report: RestoreReport, withdrawals: &[Withdrawal], batch: &mut Batch) {
    batch.put(Table::State, cluster::key(), encoding::encode_cluster(cluster));
    batch.put(Table::State, key(), report.encode_to_vec());
    for Withdrawal { name, left, .. } in withdrawals {
        match left {
            Some(left) => batch.put(Table::State, access::key(name), left.encode_to_vec()),
            None => batch.delete(Table::State, access::key(name)),
        }
    }
    // The archive belongs to the old cluster, so the new one has no backup yet.
    batch.delete(Table::State, backup::key());
    // The hashes are those of the old cluster's audit logs. The nodes of the new cluster begin new logs.
    let (from, to) = audit::hashes();
    batch.delete_range(Table::State, from, to);
}

#[cfg(test)]
mod tests {
    use quorus_engine::Timestamp;
    use quorus_raft::disk::{Disk as _, Durability, MemoryDisk};

    use super::*;
    use crate::system::Switch;

    #[test]
    fn a_restored_cluster_is_known_at_the_next_start() {
        let disk = std::sync::Arc::new(MemoryDisk::new());
        let held = Switch { since: Timestamp(7), ..Switch::default() };
        let cluster = ClusterInfo { era: 3, held: Some(held.clone()), ..ClusterInfo::default() };
        let report = RestoreReport { mark: 7, mark_time_ms: 7, restored_at_ms: 9, known_until_ms: 8, ..RestoreReport::default() };
        let mut batch = Batch::new();
        write_restored(&cluster, report.clone(), &[], &mut batch);
        disk.write(batch, Durability::Synced).unwrap();
        let store = SystemStore::open(disk).unwrap();
        assert_eq!((store.era(), store.restore_report().unwrap()), (3, Some(report)));
        assert_eq!(store.held(), Some(Switch { since: Timestamp(9), ..held }), "it is held since the restore");
    }
}
