//! Texts about regions and zones: whose loss a cluster would survive, and how far the second of two regions lags behind.

use std::{collections::BTreeSet, time::Duration};

use quorus_proto::v1::{GetClusterStatusResponse, NodeState, NodeStatus, Place, PlaceLoss, ShardStatus};

use super::{shard_groups, shard_names, span};

/// Such as `eu`, `zone eu/a`, or `zone a` if its nodes have no region.
pub fn place_name(place: &Place) -> String {
    match (place.region.as_str(), place.zone.as_str()) {
        (region, "") => region.to_owned(),
        ("", zone) => format!("zone {zone}"),
        (region, zone) => format!("zone {region}/{zone}"),
    }
}

/// The names of places, with commas.
pub fn place_names<'a>(places: impl IntoIterator<Item = &'a Place>) -> String {
    places.into_iter().map(place_name).collect::<Vec<_>>().join(", ")
}

/// What a loss would do, such as `shards 1-32 would stop`.
pub fn loss_effect(status: &GetClusterStatusResponse, loss: &PlaceLoss) -> String {
    match loss.stopped_shards.as_slice() {
        [] => "nothing would stop".to_owned(),
        all if all.len() == status.shards.len() => "all work would stop".to_owned(),
        [0] => "group 0 would stop".to_owned(),
        [0, shards @ ..] => format!("group 0 and {} would stop", shard_names(shards.iter().copied())),
        shards => format!("{} would stop", shard_names(shards.iter().copied())),
    }
}

/// The places whose loss is survived, then the others with what would stop. Empty if all nodes are in one place.
pub fn survival(status: &GetClusterStatusResponse) -> String {
    if status.losses.is_empty() {
        return String::new();
    }
    let survived = place_names(status.losses.iter().filter(|loss| loss.survived).filter_map(|loss| loss.place.as_ref()));
    let fatal = status.losses.iter().filter(|loss| !loss.survived);
    let fatal = fatal.map(|loss| format!("Not {}: {}", place_names(&loss.place), loss_effect(status, loss)));
    let survived = if survived.is_empty() { "no region or zone".to_owned() } else { survived };
    std::iter::once(survived).chain(fatal).collect::<Vec<_>>().join(". ")
}

/// What keeps a cluster in two regions from surviving the loss of the second one. Commands are in backticks.
pub fn region_warning(status: &GetClusterStatusResponse) -> Option<String> {
    let [one, other] = two_regions(status)?;
    let first = status.majority_region.as_str();
    if first.is_empty() {
        return Some(format!(
            "The cluster has two regions, and none is chosen for its majorities, so the loss of either can stop work. Choose one, for example with `quorus regions switch {one}`"
        ));
    }
    let replicas = status.shards.iter().skip(1).map(|shard| shard.replica_nodes.len()).min().unwrap_or(0);
    let nodes = staying(status).filter(|node| region(node) == first).count();
    let second = if first == one { other } else { one };
    (replicas > 2 && 2 * nodes <= replicas).then(|| {
        format!("{first} has too few nodes for a majority of {replicas} replicas, so the loss of {second} stops work. Add nodes there")
    })
}

/// How much a sudden loss of the first of two regions would lose. Empty unless the cluster has such a region.
pub fn region_lag(status: &GetClusterStatusResponse) -> String {
    let regions = two_regions(status).filter(|_| !status.majority_region.is_empty());
    let Some(second) = regions.into_iter().flatten().find(|region| *region != status.majority_region) else { return String::new() };
    let is_there = |id: u64| status.nodes.iter().any(|node| node.node_id == id && region(node) == second);
    // A recovery continues each group with its latest replica.
    let least = |shard: &ShardStatus| {
        if is_there(shard.leader_node) {
            return Some((0, Some(Duration::ZERO)));
        }
        let lag = shard.lags.iter().filter(|lag| is_there(lag.node_id)).min_by_key(|lag| lag.entries)?;
        Some((lag.entries, lag.time.and_then(|time| Duration::try_from(time).ok())))
    };
    let Some(lags) = shard_groups(status).iter().map(|group| least(group.status)).collect::<Option<Vec<_>>>() else {
        return format!("not known for {second}: a group has no leader that answers, or no replica there");
    };
    let entries = match lags.iter().map(|(entries, _)| entries).sum::<u64>() {
        0 => return format!("{second} has all changes"),
        1 => "1 log entry".to_owned(),
        entries => format!("{entries} log entries"),
    };
    match lags.iter().map(|(_, time)| *time).collect::<Option<Vec<_>>>().and_then(|times| times.into_iter().max()) {
        Some(time) => format!("{second} lacks {entries}, at most {} old", span(time)),
        None => format!("{second} lacks {entries}"),
    }
}

fn region(node: &NodeStatus) -> &str {
    node.labels.get("region").map_or("", String::as_str)
}

fn staying(status: &GetClusterStatusResponse) -> impl Iterator<Item = &NodeStatus> {
    status.nodes.iter().filter(|node| node.state() != NodeState::Removing)
}

/// `None` unless the cluster has exactly two regions, and the node that answered knows what to do with them.
fn two_regions(status: &GetClusterStatusResponse) -> Option<[&str; 2]> {
    let regions: BTreeSet<&str> = staying(status).map(region).collect();
    <[&str; 2]>::try_from(Vec::from_iter(regions)).ok().filter(|regions| !regions.contains(&"") && !status.losses.is_empty())
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::ReplicaLag;

    use super::*;

    fn loss(region: &str, zone: &str, stopped_shards: &[u32]) -> PlaceLoss {
        let place = Some(Place { region: region.to_owned(), zone: zone.to_owned() });
        PlaceLoss { place, survived: stopped_shards.is_empty(), stopped_shards: stopped_shards.to_vec() }
    }

    fn cluster(regions: &[&str], first: &str) -> GetClusterStatusResponse {
        let node = |(node_id, region): (u64, &&str)| NodeStatus {
            node_id,
            labels: [("region".to_owned(), (*region).to_owned())].into(),
            ..NodeStatus::default()
        };
        let shard =
            |shard| ShardStatus { shard, group: Some(shard), leader_node: 1, replica_nodes: vec![1, 2, 3], ..ShardStatus::default() };
        GetClusterStatusResponse {
            nodes: (1..).zip(regions).map(node).collect(),
            shards: (0..3).map(shard).collect(),
            losses: vec![loss("eu", "", &[0, 1, 2])],
            majority_region: first.to_owned(),
            ..GetClusterStatusResponse::default()
        }
    }

    #[test]
    fn each_loss_that_is_not_survived_says_what_would_stop() {
        let mut status = cluster(&["eu", "us", "ap"], "");
        assert_eq!(survival(&status), "no region or zone. Not eu: all work would stop");
        status.losses =
            vec![loss("ap", "", &[]), loss("eu", "", &[0]), loss("eu", "a", &[]), loss("us", "", &[1, 2]), loss("", "b", &[0, 2])];
        assert_eq!(
            survival(&status),
            "ap, zone eu/a. Not eu: group 0 would stop. Not us: shards 1-2 would stop. Not zone b: group 0 and shard 2 would stop"
        );
        assert_eq!(survival(&GetClusterStatusResponse::default()), "");
    }

    #[test]
    fn two_regions_need_a_first_one_with_enough_nodes() {
        let warning = |regions, first| region_warning(&cluster(regions, first)).unwrap_or_default();
        assert!(warning(&["eu", "eu", "us"], "").ends_with("`quorus regions switch eu`"));
        assert!(warning(&["eu", "eu", "us"], "us").starts_with("us has too few nodes for a majority of 3 replicas, so the loss of eu"));
        assert_eq!([warning(&["eu", "eu", "us"], "eu"), warning(&["eu", "us", "ap"], "")], ["", ""]);
    }

    #[test]
    fn the_lag_is_that_of_the_latest_replica_of_each_group_in_the_second_region() {
        let mut status = cluster(&["eu", "eu", "us", "us"], "eu");
        assert!(region_lag(&status).starts_with("not known for us"));
        let lag = |node_id, entries, seconds| ReplicaLag { node_id, entries, time: Duration::from_secs(seconds).try_into().ok() };
        status.shards[0].leader_node = 3;
        status.shards[1].lags = vec![lag(2, 900, 90), lag(3, 0, 0)];
        status.shards[2].lags = vec![lag(3, 0, 0)];
        assert_eq!(region_lag(&status), "us has all changes");
        status.shards[2].lags = vec![lag(3, 70, 8), lag(4, 7, 2)];
        assert_eq!(region_lag(&status), format!("us lacks 7 log entries, at most {} old", span(Duration::from_secs(2))));
        assert_eq!(region_lag(&cluster(&["eu", "eu", "us"], "")), "");
    }
}
