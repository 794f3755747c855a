//! The types that openraft is used with, and short names for them. All of them are private to this
//! crate.

use std::fmt;

use bytes::Bytes;
use openraft::{impls::leader_id_std, raft::responder::Responder, vote::RaftLeaderId};

use crate::{
    NodeId, ReplicaId, ShardId, Term,
    runtime::Runtime,
    store::{SnapshotData, StateStore, codec},
};

/// Configures openraft: log entries carry opaque records, the state machine returns opaque answers,
/// and a term has at most one leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = Record;
    type R = Bytes;
    type NodeId = ReplicaId;
    type Node = ReplicaLocation;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<ReplicaId, ReplicaLocation>;
    type Term = Term;
    type LeaderId = leader_id_std::LeaderId<Term, ReplicaId>;
    type Vote = Vote;
    type Payload = Payload;
    type Entry = RaftEntry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Answer<T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) type Raft = openraft::Raft<Types, StateStore>;
pub(crate) type CommittedLeader = <<Types as openraft::RaftTypeConfig>::LeaderId as RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::LogId<CommittedLeader>;
pub(crate) type Vote = openraft::Vote<leader_id_std::LeaderId<Term, ReplicaId>>;
pub(crate) type Payload = openraft::EntryPayload<Record, Membership>;
pub(crate) type RaftEntry = openraft::Entry<CommittedLeader, Payload>;
pub(crate) type Membership = openraft::Membership<ReplicaId, ReplicaLocation>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeader, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeader, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<CommittedLeader, Membership, SnapshotData>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;

pub(crate) fn log_id(term: Term, index: u64) -> LogId {
    LogId::new(CommittedLeader::new(term), index)
}

/// The node that a replica is on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaLocation {
    pub(crate) node: NodeId,
}

/// A record or a split in its stored form, which is also the form on the wire: see [`codec`]. The proposer
/// encodes it, because it knows the term.
#[derive(Clone)]
pub(crate) struct Record {
    encoded: Bytes,
    /// See [`Record::is_awaited`]. It is neither stored nor sent.
    is_awaited: bool,
}

/// Only the stored form counts, because it is all that other replicas know.
impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        self.encoded == other.encoded
    }
}

impl Eq for Record {}

impl Record {
    pub(crate) fn new(term: Term, record: &[u8]) -> Self {
        Self::from_encoded(codec::encode_record(term, record))
    }

    /// An entry that gives the shards from `at` on to a new group.
    pub(crate) fn split(term: Term, at: ShardId) -> Self {
        Self::from_encoded(codec::encode_split(term, at))
    }

    /// The first shard of the new group, if this is a split. The state machine never gets a split.
    pub(crate) fn splits_at(&self) -> Option<ShardId> {
        codec::decode_split(&self.encoded)
    }

    /// `encoded` is a whole entry whose kind is "record" or "split", as [`codec`] writes it.
    pub(crate) fn from_encoded(encoded: Bytes) -> Self {
        Self { encoded, is_awaited: true }
    }

    /// The same record, for which nothing on the other nodes waits.
    pub(crate) fn unawaited(self) -> Self {
        Self { is_awaited: false, ..self }
    }

    /// True if something on another node may wait for the changes of the record. Then the followers must
    /// learn at once that it is committed.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    pub(crate) fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// The record as it was proposed, without the entry's header.
    pub(crate) fn record(&self) -> Bytes {
        self.encoded.slice(codec::ENTRY_HEADER..)
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.encoded.len())
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Sends the result of a proposal to its proposer. The proposer may drop the receiver.
pub(crate) struct Answer<T>(tokio::sync::oneshot::Sender<T>);

impl<T> Answer<T> {
    pub(crate) fn channel() -> (Self, tokio::sync::oneshot::Receiver<T>) {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        (Self(sender), receiver)
    }
}

impl<T: Send + 'static> Responder<Types, T> for Answer<T> {
    fn on_complete(self, result: T) {
        // The send fails if the proposer no longer waits. The record is applied all the same.
        let _gone = self.0.send(result);
    }
}
