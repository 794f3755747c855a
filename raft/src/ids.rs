//! Ids of groups, nodes and replicas, and positions in a log. They are plain integers because they
//! are part of keys, of messages and of openraft's types.

/// A Raft group. Group 0 has the data of the whole cluster. Each other group has consecutive shards, and the number of
/// the first one. Ids are below 2^30, because the keys of other stored data begin with the numbers above.
pub type GroupId = u32;

/// A shard: the rows of the state whose keys begin with this number.
pub type ShardId = u32;

/// A node of the cluster. The id belongs to the node's data folder, and lives as long as the
/// folder.
pub type NodeId = u64;

/// A replica of one group. An id is never reused within the group: if a node loses its replica, the new one gets a
/// new id.
pub type ReplicaId = u64;

/// Number of a Raft term. A group has at most one leader in a term.
pub type Term = u64;

/// Position of an entry in the log of a group. The first entry has index 0.
pub type Index = u64;
