//! What a worker knows of all pods of steps in its namespace: which ones no worker takes care of, and which are on a lost machine.
//!
//! A worker changes an annotation of its pods, the claim, from time to time. A pod is suspect if its claim has not been seen to
//! change for as long as the claim says. All times are on the worker's own clock, so no clocks are compared.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde_json::Value;
use tokio::time::Instant;

pub(super) const CLAIM_ANNOTATION: &str = "quorus/claim";

/// Sweeps are not exactly as far apart as they are planned.
const TOLERANCE: Duration = Duration::from_secs(1);
/// A pod that stays after it was suspect is so again after this time.
const SUSPECT_AGAIN: Duration = Duration::from_secs(10);
/// How long a kubelet may take beyond the grace period to confirm a deletion. Then its machine counts as lost.
pub(super) const CONFIRM_WITHIN: Duration = Duration::from_secs(60);

/// A claim that lasts for this time.
pub(super) fn claim(lasts: Duration, random: u32) -> String {
    format!("{}s/{random:08x}", lasts.as_secs())
}

/// The pods by name.
#[derive(Debug, Default)]
pub(super) struct Known(BTreeMap<String, Entry>);

#[derive(Debug)]
struct Entry {
    pod: Arc<Value>,
    /// `None` for a pod without a claim.
    claim_ends: Option<Instant>,
    /// When a pod that is being deleted should be gone.
    gone_by: Option<Instant>,
}

fn name(pod: &Value) -> &str {
    pod["metadata"]["name"].as_str().unwrap_or_default()
}

impl Known {
    pub(super) fn get(&self, name: &str) -> Option<Arc<Value>> {
        self.0.get(name).map(|entry| entry.pod.clone())
    }

    pub(super) fn put(&mut self, mut pod: Value, now: Instant) {
        if let Some(members) = pod.as_object_mut() {
            members.remove("spec");
        }
        if let Some(metadata) = pod["metadata"].as_object_mut() {
            metadata.remove("managedFields");
        }
        let metadata = &pod["metadata"];
        let before = self.0.get(name(&pod)).filter(|entry| entry.pod["metadata"]["uid"] == metadata["uid"]);
        let claim = &metadata["annotations"][CLAIM_ANNOTATION];
        let claim_ends = match before.filter(|entry| entry.pod["metadata"]["annotations"][CLAIM_ANNOTATION] == *claim) {
            Some(entry) => entry.claim_ends,
            None => lasts(claim).and_then(|lasts| now.checked_add(lasts)),
        };
        let grace = metadata["deletionGracePeriodSeconds"].as_u64().map(Duration::from_secs);
        let gone_by = grace.and_then(|grace| now.checked_add(grace.saturating_add(CONFIRM_WITHIN)));
        let gone_by = gone_by.into_iter().chain(before.and_then(|entry| entry.gone_by)).min();
        self.0.insert(name(&pod).to_owned(), Entry { pod: Arc::new(pod), claim_ends, gone_by });
    }

    pub(super) fn remove(&mut self, pod: &Value) {
        self.0.remove(name(pod));
    }

    /// Takes a list of all pods.
    pub(super) fn replace(&mut self, pods: Vec<Value>, now: Instant) {
        let names: std::collections::BTreeSet<&str> = pods.iter().map(name).collect();
        self.0.retain(|name, _| names.contains(name.as_str()));
        pods.into_iter().for_each(|pod| self.put(pod, now));
    }

    /// The pods whose claim has run out.
    pub(super) fn suspects(&mut self, now: Instant) -> Vec<Arc<Value>> {
        let is_due = |entry: &&mut Entry| entry.gone_by.is_none() && entry.claim_ends.is_some_and(|ends| ends <= now + TOLERANCE);
        let take = |entry: &mut Entry| {
            entry.claim_ends = Some(now + SUSPECT_AGAIN);
            entry.pod.clone()
        };
        self.0.values_mut().filter(is_due).map(take).collect()
    }

    /// True if the machine of this pod has not confirmed its deletion in time.
    pub(super) fn is_lost(&self, pod: &Value, now: Instant) -> bool {
        let entry = self.0.get(name(pod)).filter(|entry| entry.pod["metadata"]["uid"] == pod["metadata"]["uid"]);
        entry.and_then(|entry| entry.gone_by).is_some_and(|gone_by| gone_by <= now)
    }

    /// The pods that have been lost for some time, and were not deleted by force yet.
    pub(super) fn lost_for(&self, time: Duration, now: Instant) -> Vec<Arc<Value>> {
        let is_due = |entry: &&Entry| {
            entry.gone_by.is_some_and(|gone_by| gone_by + time <= now) && entry.pod["metadata"]["deletionGracePeriodSeconds"] != 0
        };
        self.0.values().filter(is_due).map(|entry| entry.pod.clone()).collect()
    }
}

fn lasts(claim: &Value) -> Option<Duration> {
    Some(Duration::from_secs(claim.as_str()?.split_once("s/")?.0.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, claim: &str) -> Value {
        json!({"metadata": {"name": name, "uid": "1", "annotations": {CLAIM_ANNOTATION: claim}}})
    }

    #[test]
    fn a_pod_is_suspect_when_its_claim_has_not_changed_for_its_time() {
        let (mut known, began, seconds) = (Known::default(), Instant::now(), Duration::from_secs);
        let mut found = Vec::new();
        for tick in 0..=12 {
            let now = began + seconds(u64::from(tick) * 5);
            let (renewed, short, long) = (claim(seconds(50), tick), claim(seconds(50), 0), claim(seconds(600), 0));
            known.replace(vec![pod("renewed", &renewed), pod("short", &short), pod("long", &long), pod("foreign", "")], now);
            found.extend(known.suspects(now).iter().map(|pod| (tick, name(pod).to_owned())));
        }
        assert_eq!(found, [(10, "short".to_owned()), (12, "short".to_owned())]);
    }

    #[test]
    fn a_pod_is_lost_if_its_deletion_is_not_confirmed_and_the_next_one_with_its_name_is_not() {
        let (mut known, began) = (Known::default(), Instant::now());
        let mut leaving = pod("a", "50s/0");
        leaving["metadata"]["deletionGracePeriodSeconds"] = 30.into();
        let due = began + Duration::from_secs(30) + CONFIRM_WITHIN;
        known.put(leaving.clone(), began);
        known.put(leaving.clone(), began + CONFIRM_WITHIN);
        assert_eq!([began + CONFIRM_WITHIN, due].map(|now| known.is_lost(&leaving, now)), [false, true]);
        assert_eq!([due, due + TOLERANCE].map(|now| known.lost_for(TOLERANCE, now).len()), [0, 1]);
        let next = json!({"metadata": {"name": "a", "uid": "2"}});
        known.put(next.clone(), due);
        assert!(!known.is_lost(&next, due));
    }
}
