//! The key of a run, the shard that it belongs to, and the way to the leader of a shard.

pub mod forward;

use std::{fmt, sync::Arc};

use quorus_raft::GroupId;

/// Namespace and run id. At most one active run has them at any time; ended runs may have had them
/// earlier.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunKey {
    /// The namespace of the run.
    pub namespace: Arc<str>,
    /// The run id, unique among the active runs of the namespace.
    pub run_id: Arc<str>,
}

impl RunKey {
    /// Creates the key of a run.
    pub fn new(namespace: &str, run_id: &str) -> Self {
        Self { namespace: namespace.into(), run_id: run_id.into() }
    }
}

impl fmt::Display for RunKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.run_id)
    }
}

/// The shard of a run, from 1 to `shards`.
pub fn shard_of(namespace: &str, run_id: &str, shards: u32) -> GroupId {
    quorus_rules::RunHash::of(namespace, run_id).shard(shards)
}

#[cfg(test)]
mod tests {
    use super::shard_of;

    #[test]
    fn a_run_stays_on_its_shard_for_ever() {
        assert_eq!(shard_of("default", "order-1", 16), 4);
        assert_eq!(shard_of("default", "order-2", 16), 4);
        assert_eq!(shard_of("other", "order-1", 16), 14);
    }

    #[test]
    fn shards_are_filled_evenly() {
        let mut counts = [0u32; 17];
        for i in 0..16_000 {
            counts[shard_of("default", &format!("run-{i}"), 16) as usize] += 1;
        }
        assert_eq!(counts[0], 0);
        assert!(counts[1..].iter().all(|count| (850..1150).contains(count)), "{counts:?}");
    }
}
