//! What the idempotency keys of a run depend on beside its request: the cluster and a period of time (ADR 0132).
//!
//! Invariant: all starts with one period are less than [`REQUEST_KEPT`] apart. So a request id that is used again after it was
//! forgotten has another period.

use quorus_engine::Timestamp;

use super::ClusterInfo;
use crate::{formats::Format, store::REQUEST_KEPT};

const HOUR_MS: i64 = 60 * 60 * 1_000;
const PERIOD_MS: i64 = 3 * 24 * HOUR_MS;
/// How long after its beginning a period may be used. The hour is for differences between clocks.
const USABLE_MS: i64 = REQUEST_KEPT.0.cast_signed() - HOUR_MS;

/// What a cluster keeps through a restore or a recovery, so that lost starts get their keys again. Since format 6.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyScope {
    /// The id of the cluster before its first restore. Empty means today's id.
    pub(super) cluster_id: String,
    /// The period in which starts were last lost. It is extended as far as possible.
    pub(super) lost_period: Option<i64>,
}

impl ClusterInfo {
    /// The id that keeps the keys of unrelated clusters apart.
    pub fn key_cluster_id(&self) -> &str {
        if self.keys.cluster_id.is_empty() { &self.cluster_id } else { &self.keys.cluster_id }
    }

    /// The period of a start at this time.
    pub fn key_period(&self, time: Timestamp) -> i64 {
        let is_usable = |period: &i64| (0..USABLE_MS).contains(&time.0.saturating_sub(period.saturating_mul(PERIOD_MS)));
        self.keys.lost_period.filter(is_usable).unwrap_or(time.0.div_euclid(PERIOD_MS))
    }

    /// The scope with which the cluster continues after it has lost the starts since this time.
    pub fn keys_after_loss(&self, since: Timestamp) -> KeyScope {
        if self.format < Format::V6 {
            return KeyScope::default();
        }
        KeyScope { cluster_id: self.key_cluster_id().to_owned(), lost_period: Some(self.key_period(since)) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::system::cluster::encoding::{cluster_from_proto, cluster_to_proto};

    fn first() -> ClusterInfo {
        ClusterInfo { cluster_id: "first".into(), format: Format::V6, ..ClusterInfo::default() }
    }

    fn hour(number: i64) -> Timestamp {
        Timestamp(number * HOUR_MS)
    }

    fn restored(old: &ClusterInfo, to: i64) -> ClusterInfo {
        cluster_from_proto(cluster_to_proto(&ClusterInfo { cluster_id: "next".into(), keys: old.keys_after_loss(hour(to)), ..old.clone() }))
    }

    #[test]
    fn the_period_of_a_loss_lasts_through_further_restores() {
        let twice = restored(&restored(&first(), 71), 100);
        assert_eq!((twice.key_cluster_id(), twice.key_period(hour(166))), ("first", first().key_period(hour(71))));
        assert_eq!(twice.key_period(hour(167)), first().key_period(hour(167)));
    }

    #[test]
    fn nothing_is_stored_before_format_6() {
        assert_eq!(restored(&ClusterInfo { format: Format::V5, ..first() }, 71).keys, KeyScope::default());
    }

    proptest! {
        #[test]
        fn a_forgotten_request_never_has_its_period_again(start in 0..300_i64, later in 168..200_i64, losses in [0..300_i64, 0..500_i64]) {
            let once = restored(&first(), losses[0]);
            let clusters = [first(), restored(&once, losses[1]), once];
            for (before, after) in clusters.iter().flat_map(|before| clusters.iter().map(move |after| (before, after))) {
                prop_assert_ne!(before.key_period(hour(start)), after.key_period(hour(start + later)));
            }
        }
    }
}
