//! Opens the data folder, and finds out which node this is.
//!
//! In this order: whether the node makes a cluster; the backup, if one is restored; the state of group 0; the certificates;
//! for a node that joins, its number; the record of the folder.

use std::{collections::BTreeSet, sync::Arc};

use quorus_node_base::{
    config::Config,
    folder::{
        Folder,
        identity::{Identity, IdentityError},
    },
    observe::Readiness,
    trust,
    trust::Security,
};
use quorus_node_cluster::{
    members,
    members::join::{Joining, Membership},
    recover, restore,
};
use quorus_node_state::{codec::CodecError, store::StoreError, system::SystemStore};
use quorus_raft::Peers;
use tokio_util::sync::CancellationToken;

use super::{
    Error, beginning,
    error::{newer_format, not_joined},
    record::recorded_addresses,
};
use crate::{platform, platform::Platform};

/// A node whose data folder is open.
pub(super) struct Opened {
    /// The settings, with the number of this node and the addresses of the others.
    pub(super) config: Config,
    pub(super) readiness: Readiness,
    pub(super) system: SystemStore,
    pub(super) peers: Arc<Peers>,
    /// The nodes that count for a majority.
    pub(super) nodes: BTreeSet<u64>,
    pub(super) folder: Folder,
}

/// `None` if `shutdown` was cancelled meanwhile.
pub(super) async fn open(
    platform: &Platform,
    mut config: Config,
    readiness: Readiness,
    shutdown: &CancellationToken,
) -> Result<Option<Opened>, Error> {
    let trust = platform.trust.clone();
    let is_new = Identity::stored(&*platform.disk)?.is_none();
    if let Some(credentials) = trust.credentials().filter(|_| is_new) {
        credentials.check()?;
    }
    let peers = Arc::new(Peers::new(platform.net.clone()));
    if config.asks_for_cluster && !config.join.is_empty() {
        let chosen = Box::pin(beginning::choose(platform, config, &peers, &readiness));
        let Some(chosen) = shutdown.run_until_cancelled(chosen).await else { return Ok(None) };
        config = chosen?;
    }
    let restored = restore::into_new_folder(&platform.disk, &*platform.clock, &trust, &platform.storages, &config, &readiness);
    let Some(restored) = shutdown.run_until_cancelled(restored).await else { return Ok(None) };
    restored?;
    // Open the state of group 0 first, because this only reads. Data of a newer format must not be
    // changed.
    let system = open_system(platform, &config)?;
    if config.secure && (is_new || system.cluster().is_none()) {
        if config.peers.len() > 1 && trust.progress().0 == 0 {
            return Err(trust::Error::NoCommonRoot.into());
        }
        trust.found(Security::Secure, platform.clock.now())?;
    }
    if let Some(cluster) = system.cluster() {
        members::follow(&trust, &cluster)?;
    }
    if !config.join.is_empty() {
        // A node with a certificate needs no token. The file with the token may have been deleted.
        let token = if trust.is_certified() { None } else { beginning::join_token(&config, &trust)? };
        let joining = Joining {
            disk: &*platform.disk,
            clock: &*platform.clock,
            peers: &peers,
            ask: &config.join,
            advertise: &config.advertise,
            labels: &config.labels,
            trust: &trust,
            token: token.as_ref(),
        };
        let known = system.cluster();
        let ready = readiness.check("cluster");
        let Some(joined) = shutdown.run_until_cancelled(joining.enter(known.as_deref(), &ready)).await else { return Ok(None) };
        let Membership { node, addresses } = joined.map_err(|error| not_joined(&config, error))?;
        (config.node.id, config.peers) = (node, addresses);
    } else if let Some(node) = platform::node_of_folder(&*platform.disk, &config)? {
        // Without the state of group 0, this node would make a second cluster.
        let cluster = system.cluster().ok_or(IdentityError::WithoutCluster { node })?;
        tracing::info!(node, "the data folder says which node this is");
        (config.node.id, config.peers) = (node, recorded_addresses(&cluster));
    }
    platform.space.set_node(config.node.id);
    // A certificate that ended while the node was down must be renewed before others see it.
    let signer = system.cluster().and_then(|cluster| cluster.trust.signer());
    if let Err(error) = trust.certify(config.node.id, signer, platform.clock.now()) {
        tracing::warn!(%error, "this node has no certificate");
    }
    platform::warn_if_open(&config, &trust, &readiness, platform.tasks(), shutdown);
    let addresses = match system.cluster() {
        Some(cluster) => recorded_addresses(&cluster),
        None => config.addresses(),
    };
    peers.record(&addresses);
    // Nodes that are lost for ever must not count when this one waits for a majority.
    let lost = recover::stored(&*platform.disk)?.unwrap_or_default().lost;
    let nodes = addresses.into_keys().filter(|node| !lost.contains(node)).collect();
    let path = config.node.data_dir.display().to_string();
    let folder = Folder::open(platform.disk.clone(), path, config.node.id, &nodes, platform.clock.unique())?;
    Ok(Some(Opened { config, readiness, system, peers, nodes, folder }))
}

/// Reads the state of group 0.
pub(super) fn open_system(platform: &Platform, config: &Config) -> Result<SystemStore, Error> {
    SystemStore::open(platform.disk.clone()).map_err(|error| match error {
        StoreError::Codec(reason @ CodecError::NewerFormat { .. }) => newer_format(config, reason),
        error => error.into(),
    })
}
