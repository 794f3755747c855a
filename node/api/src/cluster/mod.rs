//! The services about the cluster itself: nodes, shards, backups, and exports of replicas.

pub(crate) mod audit_service;
pub(crate) mod backup_service;
pub(crate) mod cluster_service;
mod erasure;
pub(crate) mod last_mark;
pub(crate) mod node_change;
mod node_problems;
pub(crate) mod node_service;
mod region_change;
mod replica_comparison;
pub(crate) mod replica_export;
pub(crate) mod restore_service;
pub(crate) mod shard_backups;
pub(crate) mod shard_status;
