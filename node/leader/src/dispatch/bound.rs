//! Workers that are bound to an identity, because the cluster enforces access rules.
//!
//! Their incarnations begin with a hash of the identity. Incarnations are recorded with leases, so every leader knows
//! the identity behind a lease, without another field. Worker processes of one identity trust each other.

use data_encoding::HEXLOWER;
use quorus_engine::WorkerId;
use sha2::{Digest, Sha256};

const PREFIX: &str = "id:";
/// Number of hexadecimal digits of the hash.
const DIGITS: usize = 16;

/// The incarnation of a worker process, bound to an identity.
pub fn bound_incarnation(incarnation: &str, who: &str) -> String {
    format!("{PREFIX}{}:{incarnation}", HEXLOWER.encode(&Sha256::digest(who.as_bytes())[..DIGITS / 2]))
}

/// The hash of the identity; `None` if the worker is bound to none.
fn owner(incarnation: &str) -> Option<&str> {
    incarnation.strip_prefix(PREFIX)?.get(..DIGITS)
}

/// True if a worker process holds the leases that were granted to `lease`. If these were granted before the cluster became
/// secure, the process was bound to no identity then, and is bound to one now.
pub(super) fn is_holder(lease: &WorkerId, worker: &WorkerId) -> bool {
    let was_unbound = || {
        let process = worker.incarnation.strip_prefix(PREFIX).and_then(|bound| bound.get(DIGITS..)?.strip_prefix(':'));
        owner(&lease.incarnation).is_none() && lease.name == worker.name && process == Some(lease.incarnation.as_str())
    };
    lease == worker || was_unbound()
}

/// True if a lease belongs to an identity, and the worker to another one or to none. Both are incarnations.
pub(super) fn is_foreign(lease: &str, worker: &str) -> bool {
    owner(lease).is_some_and(|owner_of_lease| owner(worker) != Some(owner_of_lease))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_belongs_to_one_identity() {
        let (first, again) = (bound_incarnation("p1", "key:shop"), bound_incarnation("p2", "key:shop"));
        assert!(!is_foreign(&first, &again), "a process that was started anew");
        for other in [bound_incarnation("p1", "key:bank"), bound_incarnation(&first, "key:bank"), "p1".to_owned()] {
            assert!(is_foreign(&first, &other), "{other}");
        }
        assert!(!is_foreign("p1", "p2"), "an open cluster has no identities");
    }

    #[test]
    fn a_process_keeps_its_leases_when_the_cluster_becomes_secure() {
        let worker = |incarnation: &str| WorkerId { name: "w".into(), incarnation: incarnation.into() };
        let bound = |incarnation: &str, who| worker(&bound_incarnation(incarnation, who));
        assert!(is_holder(&worker("p1"), &worker("p1")) && is_holder(&worker("p1"), &bound("p1", "key:shop")));
        assert!(!is_holder(&worker("p1"), &bound("p2", "key:shop")), "another process");
        assert!(!is_holder(&worker("p1"), &WorkerId { name: "other".into(), ..bound("p1", "key:shop") }));
        let of_shop = bound("p1", "key:shop");
        for other in [worker("p1"), bound("p1", "key:bank"), bound(&of_shop.incarnation, "key:bank")] {
            assert!(!is_holder(&of_shop, &other), "{other:?} holds a lease of another identity");
        }
    }
}
