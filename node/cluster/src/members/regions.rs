//! What a node reports about regions and zones: whose loss the cluster would survive, and how far replicas lag behind.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_node_base::observe::names;
use quorus_node_state::system::Place;
use quorus_raft::{GroupId, GroupStatus, Index, NodeId};
use tokio::time::Instant;

use super::survival::Losses;

/// How far a replica is behind its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The node of the replica.
    pub node: NodeId,
    /// How many committed entries the replica has not confirmed.
    pub entries: u64,
    /// The oldest of them was applied at most this long ago. `None` if that is not known.
    pub time: Option<Duration>,
}

/// Remembers when the replicas of the groups that this node leads had caught up.
#[derive(Default)]
pub(super) struct Lags {
    marks: BTreeMap<(GroupId, NodeId), Mark>,
}

#[derive(Clone, Copy)]
struct Mark {
    /// The replica has all that was applied until this time.
    complete_until: Option<Instant>,
    /// The next entry that it has to reach, and when that was the last applied one.
    next: (Index, Instant),
}

impl Lags {
    /// Takes the status of all groups that this node leads, and forgets the others.
    pub(super) fn note(&mut self, led: &[(GroupId, GroupStatus)]) {
        let (before, now) = (std::mem::take(&mut self.marks), Instant::now());
        for (group, status) in led {
            let applied = status.applied.unwrap_or(0);
            for replica in &status.replicas {
                let has = |index: Index| replica.matched.is_some_and(|matched| matched >= index);
                let complete_until = match before.get(&(*group, replica.node)) {
                    _ if has(applied) => Some(now),
                    Some(mark) if has(mark.next.0) => Some(mark.next.1),
                    Some(mark) => {
                        self.marks.insert((*group, replica.node), *mark);
                        continue;
                    }
                    None => None,
                };
                self.marks.insert((*group, replica.node), Mark { complete_until, next: (applied, now) });
            }
        }
    }

    /// The lags of the other replicas of a group. Empty unless this node leads it.
    pub(super) fn of(&self, group: GroupId, status: &GroupStatus) -> Vec<Lag> {
        let lags = status.replicas.iter().map(|replica| {
            let entries = status.applied.unwrap_or(0).saturating_sub(replica.matched.unwrap_or(0));
            let complete_until = self.marks.get(&(group, replica.node)).and_then(|mark| mark.complete_until);
            let time = if entries == 0 { Some(Duration::ZERO) } else { complete_until.map(|until| until.elapsed()) };
            Lag { node: replica.node, entries, time }
        });
        lags.collect()
    }
}

/// The metrics of regions and zones.
#[derive(Default)]
pub(super) struct Gauges {
    shown: BTreeSet<Place>,
}

impl Gauges {
    /// Sets the gauges. Those of places without nodes become NaN, which dashboards and alerts leave out.
    pub(super) fn show(&mut self, losses: &Losses, majority_region: Option<&str>) {
        self.shown.extend(losses.keys().cloned());
        for place in &self.shown {
            let value = |holds: bool| if losses.contains_key(place) { f64::from(u8::from(holds)) } else { f64::NAN };
            let survives = value(losses.get(place).is_some_and(Vec::is_empty));
            metrics::gauge!(names::SURVIVES_LOSS, "region" => place.region.clone(), "zone" => place.zone.clone()).set(survives);
            if place.zone.is_empty() {
                metrics::gauge!(names::MAJORITY_REGION, "region" => place.region.clone())
                    .set(value(majority_region == Some(&place.region)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_raft::ReplicaStatus;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replica_lags_since_it_last_had_what_was_applied() {
        let (mut lags, mut seen) = (Lags::default(), Vec::new());
        for (applied, matched) in [(10, 5), (20, 10), (30, 15), (40, 15), (50, 45), (50, 50), (60, 50)] {
            let replicas = vec![ReplicaStatus { replica: 20, node: 2, matched: Some(matched), lag: 0 }];
            let status = GroupStatus { applied: Some(applied), replicas, ..GroupStatus::default() };
            lags.note(&[(1, status.clone())]);
            seen.extend(lags.of(1, &status).iter().map(|lag| (lag.entries, lag.time.map(|time| time.as_secs()))));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(seen, [(5, None), (10, Some(1)), (15, Some(2)), (25, Some(3)), (5, Some(3)), (0, Some(0)), (10, Some(1))]);
    }
}
