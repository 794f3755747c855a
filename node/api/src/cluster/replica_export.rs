//! Exports a replica as it is on disk at one moment, piece by piece. The audit service streams the
//! export, and simulations read it from their disks.
//!
//! An export reads one snapshot of the database twice: first to compute the digest and count the
//! runs, then to return the runs. Each step reads a bounded piece, so that the caller can let other
//! tasks run in between. At most one piece is in memory.
//!
//! Invariant: the digest covers everything that the replica derived from its log, and nothing else.
//! So replicas at the same index have the same digest.

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use quorus_engine::RunUid;
use quorus_node_base::config::setting::SHARDS_MAX;
use quorus_node_leader::actors::PlanCache;
use quorus_node_request::wire::{history_event, to_proto};
use quorus_node_state::{
    replica::hash_row,
    store::{
        ShardStore, StoreError, history,
        index::list,
        key::{Family, KeyReader, KeyWriter, prefix_end},
        reader::Reader,
    },
};
use quorus_proto::v1::{self, export_replica_response::Part};
use quorus_raft::{
    AppliedState, GroupId, NodeId, applied_state,
    disk::{Disk, View},
    stored_group,
};
use sha2::{Digest, Sha256};

use crate::runs::write_only;

/// Bytes of state that one step hashes, approximately.
const HASHED_BYTES: usize = 256 * 1024;
/// Maximum number of keys that one step hashes. With small values, the cost is in the number of
/// keys, not in their bytes.
const HASHED_KEYS: usize = 2_000;
/// Maximum number of events in one message.
const EVENTS_MAX: usize = 500;
/// Bytes of events in one message, approximately. A single event may be larger because of its
/// payload.
const EVENTS_BYTES: usize = 1024 * 1024;

/// Why a replica can't be exported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// This node has no replica of the shard.
    #[error("this node has no replica of shard {shard}")]
    NoReplica {
        /// The number of the shard.
        shard: GroupId,
    },
    /// The applied index can't be read, or the replica has no complete state at the moment.
    #[error(transparent)]
    Raft(#[from] quorus_raft::Error),
    /// The stored state of the replica can't be read.
    #[error("the replica can't be read")]
    Store(#[from] StoreError),
}

/// The result of one step of an export.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is moved on at once, and never kept")]
pub enum Progress {
    /// The step produced no part of the export; call again.
    Working,
    /// The next part of the export.
    Part(v1::ExportReplicaResponse),
    /// Everything was exported, so no part follows.
    Done,
}

/// An export of a replica that is in progress.
pub struct ReplicaExport {
    view: Box<dyn View>,
    /// Reads workflow definitions only. They never change, so they need not be read from `view`.
    store: ShardStore,
    plans: PlanCache,
    node: NodeId,
    applied: AppliedState,
    stage: Stage,
}

enum Stage {
    Hashing {
        hash: Sha256,
        next: Bytes,
        runs: u64,
    },
    /// The next step returns the first run at or after this key.
    Runs {
        next: Bytes,
    },
    /// The next step returns the events of a run from this sequence on.
    Events {
        uid: RunUid,
        from: u64,
    },
    Done,
}

impl ReplicaExport {
    /// Begins an export of a shard's replica, as it is on disk now.
    pub fn open(disk: Arc<dyn Disk>, plans: PlanCache, node: NodeId, shard: GroupId) -> Result<Self, ExportError> {
        Self::of_view(disk.view(), disk, plans, node, shard)
    }

    /// Like [`Self::open`], with an earlier view of the disk.
    pub fn of_view(view: Box<dyn View>, disk: Arc<dyn Disk>, plans: PlanCache, node: NodeId, shard: GroupId) -> Result<Self, ExportError> {
        // The search for the group tries each lower number, and any caller can choose the shard.
        if u64::from(shard) > SHARDS_MAX {
            return Err(ExportError::NoReplica { shard });
        }
        let group = stored_group(&*view, shard).map_err(StoreError::from)?.ok_or(ExportError::NoReplica { shard })?;
        let applied = applied_state(&*view, group)?.ok_or(ExportError::NoReplica { shard })?;
        let stage = Stage::Hashing { hash: Sha256::new(), next: Bytes::copy_from_slice(&shard.to_be_bytes()), runs: 0 };
        Ok(Self { view, store: ShardStore::new(disk, shard), plans, node, applied, stage })
    }

    /// Does a bounded piece of the export.
    pub fn step(&mut self) -> Result<Progress, ExportError> {
        let shard = self.store.group();
        match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Hashing { mut hash, next, mut runs } => match self.hash_some(&mut hash, next, &mut runs)? {
                Some(next) => {
                    self.stage = Stage::Hashing { hash, next, runs };
                    Ok(Progress::Working)
                }
                None => {
                    hash.update(&self.applied.derived);
                    if shard > 0 {
                        self.stage = Stage::Runs { next: KeyWriter::new(shard, Family::Info, 0).finish() };
                    }
                    let digest = data_encoding::HEXLOWER.encode(&hash.finalize());
                    let AppliedState { replica: replica_id, term, index, .. } = self.applied;
                    Ok(part(Part::Head(v1::ReplicaHead { node_id: self.node, shard, replica_id, term, index, digest, runs })))
                }
            },
            Stage::Runs { next } => {
                let Some(uid) = self.first_run(next)? else { return Ok(Progress::Done) };
                let run = list::summary(&*self.view, shard, uid)?.ok_or(StoreError::Missing { what: "head", uid })?;
                self.stage = Stage::Events { uid, from: 1 };
                Ok(part(Part::Run(to_proto::run_summary(shard, &run.info, &run.head))))
            }
            Stage::Events { uid, from } => {
                let events = history::page_within(&*self.view, shard, uid, from, EVENTS_MAX, EVENTS_BYTES)?;
                let Some((last, _)) = events.last() else {
                    let own = KeyWriter::new(shard, Family::Info, 16).uid(uid).finish();
                    self.stage = Stage::Runs { next: prefix_end(&own) };
                    return Ok(Progress::Working);
                };
                self.stage = Stage::Events { uid, from: last + 1 };
                let mut wire: Vec<_> = events.iter().map(|(sequence, event)| history_event::event(*sequence, event)).collect();
                write_only::hide(&self.plans, &self.store, &events, &mut wire);
                Ok(part(Part::Events(v1::ReplicaEvents { run_uid: uid.to_string(), events: wire })))
            }
            Stage::Done => Ok(Progress::Done),
        }
    }

    /// Hashes a piece of the state. Returns the key where the next piece begins; `None` at the end.
    fn hash_some(&self, hash: &mut Sha256, from: Bytes, runs: &mut u64) -> Result<Option<Bytes>, StoreError> {
        let shard = self.store.group();
        let end = prefix_end(&shard.to_be_bytes());
        let (mut bytes, mut keys, mut next) = (0, 0, None);
        self.view.visit(&(from, end), |key, value| {
            if bytes >= HASHED_BYTES || keys == HASHED_KEYS {
                next = Some(Bytes::copy_from_slice(key));
                return Ok(ControlFlow::Break(()));
            }
            hash_row(hash, key, value);
            *runs += u64::from(shard > 0 && key.get(4) == Some(&(Family::Info as u8)));
            bytes += key.len() + value.len();
            keys += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(next)
    }

    fn first_run(&self, from: Bytes) -> Result<Option<RunUid>, StoreError> {
        let (_, end) = KeyWriter::new(self.store.group(), Family::Info, 0).range();
        let mut uid = None;
        self.view.visit(&(from, end), |key, _| {
            uid = Some(KeyReader::new(key)?.uid()?);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(uid)
    }
}

fn part(part: Part) -> Progress {
    Progress::Part(v1::ExportReplicaResponse { part: Some(part) })
}

/// Exports a whole replica at once, in the same parts that the API streams.
pub fn export_replica(disk: Arc<dyn Disk>, node: NodeId, shard: GroupId) -> Result<Vec<v1::ExportReplicaResponse>, ExportError> {
    let mut export = ReplicaExport::open(disk, PlanCache::default(), node, shard)?;
    let mut parts = Vec::new();
    loop {
        match export.step()? {
            Progress::Working => {}
            Progress::Part(part) => parts.push(part),
            Progress::Done => return Ok(parts),
        }
    }
}
