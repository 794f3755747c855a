//! Which id and which shard a run gets. Nodes decide by these functions. Clients use them to find the leader of a run.
//!
//! Invariant: their results never change. The number of shards is fixed at bootstrap, so a run stays on its shard.

use sha2::{Digest, Sha256};

/// The run id of a start request that names none. It depends only on the request id, so every
/// repetition reaches the same shard.
pub fn derived_run_id(namespace: &str, request_id: &str) -> String {
    let mut hash = Sha256::new();
    hash.update((namespace.len() as u64).to_be_bytes());
    hash.update(namespace);
    hash.update(request_id);
    let first = hash.finalize()[..10].iter().fold(0, |number, byte| (number << 8) | u128::from(*byte));
    format!("run-{first:020x}")
}

/// The hash of a run's namespace and id, from which its shard follows.
#[derive(Clone, Copy, Debug)]
pub struct RunHash(u64);

impl RunHash {
    /// FNV-1a over `namespace NUL run_id`, then the finalizer of MurmurHash3.
    ///
    /// FNV alone is not enough: ids that differ only in their last characters, such as numbered ones,
    /// would be in a few shards only.
    pub fn of(namespace: &str, run_id: &str) -> Self {
        let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
        for byte in namespace.bytes().chain([0]).chain(run_id.bytes()) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        Self(hash ^ (hash >> 33))
    }

    /// The shard of the run, from 1 to `shards`.
    pub fn shard(self, shards: u32) -> u32 {
        1 + u32::try_from(self.0 % u64::from(shards.max(1))).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_request_means_the_same_run() {
        assert_eq!(derived_run_id("default", "a"), "run-ef49a6b166215d6675e2");
        assert_eq!(derived_run_id("default", "7"), "run-0458e4e42fa42408610b");
        assert_ne!(derived_run_id("ab", "c"), derived_run_id("a", "bc"));
    }
}
