//! Resources that all groups of a process share: options, disk, writer, connections and permits.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{
    Error, GroupConfig, GroupId, Options, Peers, ReplicaId, ShardId,
    disk::{Batch, Disk, Durability, Table},
    network::{Links, Sending},
    store::{
        codec,
        keys::{self, Meta},
        shards::{Shards, overlapping},
        writer::Writer,
    },
};

/// The groups whose replicas a split has stored, and that were not opened or deleted since. Each with the end of its shards.
pub type SplitOff = BTreeMap<GroupId, ShardId>;

/// Resources that all groups of a process share.
pub(crate) struct Shared {
    options: Arc<Options>,
    raft_config: Arc<openraft::Config>,
    disk: Arc<dyn Disk>,
    writer: Writer,
    links: Arc<Links>,
    /// Permits and pace for sending snapshots.
    pub(crate) sending: Arc<Sending>,
    /// Permits to receive a snapshot.
    pub(crate) receiving: Arc<Semaphore>,
    pub(crate) split_off: watch::Sender<SplitOff>,
    /// Each [`crate::KeptHistory`] has a clone of it.
    pub(crate) history_readers: Arc<()>,
    started: Instant,
    stop: CancellationToken,
}

impl Shared {
    pub(crate) fn new(options: Options, raft_config: openraft::Config, disk: Arc<dyn Disk>, writer: Writer, links: Arc<Links>) -> Self {
        let sending = Arc::new(Sending::new(options.snapshots_at_once, options.snapshot_bytes_per_second));
        let receiving = Arc::new(Semaphore::new(options.snapshots_at_once));
        let (started, stop) = (Instant::now(), CancellationToken::new());
        let (options, raft_config, split_off) = (Arc::new(options), Arc::new(raft_config), watch::Sender::default());
        Self { options, raft_config, disk, writer, links, sending, receiving, split_off, history_readers: Arc::default(), started, stop }
    }

    /// True if entries are purged as soon as all replicas have them, see [`crate::group::early_purge`].
    pub(crate) fn purges_early(&self) -> bool {
        Arc::strong_count(&self.history_readers) == 1 && self.disk.state_flushes().is_some()
    }

    pub(crate) fn options(&self) -> &Arc<Options> {
        &self.options
    }

    pub(crate) fn raft_config(&self) -> &Arc<openraft::Config> {
        &self.raft_config
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub(crate) fn writer(&self) -> &Writer {
        &self.writer
    }

    pub(crate) fn links(&self) -> &Arc<Links> {
        &self.links
    }

    pub(crate) fn peers(&self) -> &Arc<Peers> {
        self.links.peers()
    }

    pub(crate) fn stopping(&self) -> CancellationToken {
        self.stop.clone()
    }

    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    /// The id of the replica of a group that is stored on this disk.
    pub(crate) fn stored_replica(&self, group: GroupId) -> Result<Option<ReplicaId>, Error> {
        let stored = self.disk.get(Table::Meta, &keys::meta(group, Meta::Replica)).map_err(|source| Error::Disk { group, source })?;
        let damaged = |error: codec::Malformed| Error::Corrupt { group, replica: 0, reason: error.to_string() };
        stored.map(|stored| codec::decode_replica(&stored).map_err(damaged)).transpose()
    }

    /// Binds the group's data on this disk to one replica id. The first call for a group stores the
    /// id and the shards, and returns true. Later calls return false, or an error if another replica id is stored.
    pub(crate) async fn bind_replica(&self, config: &GroupConfig) -> Result<bool, Error> {
        let group = config.group;
        let Some(found) = self.stored_replica(group)? else {
            let end = group + config.shard_count;
            if let Some(other) = overlapping(&*self.disk.view(), group..end).map_err(|source| Error::Disk { group, source })? {
                return Err(Error::Overlap { group, other });
            }
            let mut batch = Batch::new();
            Shards { end, split: None }.write(group, &mut batch);
            batch.put(Table::Meta, keys::meta(group, Meta::Replica), config.replica.to_be_bytes().to_vec());
            let written = self.writer.write(batch, Durability::Synced).await;
            return written.map(|()| true).map_err(|error| Error::Stopped { group, reason: error.to_string() });
        };
        if found != config.replica {
            return Err(Error::OtherReplica { group, wanted: config.replica, found });
        }
        Ok(false)
    }
}
