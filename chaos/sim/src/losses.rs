//! Checks that the status predicts what the loss of each region stops. There is no other fault, so the prediction is judged in
//! both directions.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use quorus_node_request::routing::shard_of;
use quorus_sdk::{Client, Options, v1};
use tokio::time::sleep;

use crate::{
    activities::{definition, workflow},
    quiet::{self, Cluster, Site},
};

const REGIONS: [&str; 4] = ["eu", "us", "ap", "sa"];
/// Long enough for elections, and for the status to notice a silent node.
const SETTLES_WITHIN: Duration = Duration::from_secs(8);

struct Drill {
    site: Site,
    regions: Vec<&'static str>,
    down: Arc<Mutex<BTreeSet<u64>>>,
    calls: u32,
}

impl Drill {
    /// A client of the nodes that are not among these.
    fn client_without(&self, lost: &BTreeSet<u64>) -> anyhow::Result<Client> {
        let endpoints = (1..).zip(&self.site.endpoints).filter(|(node, _)| !lost.contains(node)).map(|(_, address)| address.clone());
        let connector = Some(self.site.connector.clone());
        Ok(Client::new(Options { endpoints: endpoints.collect(), connector, timeout: Duration::from_secs(5), ..Options::default() })?)
    }

    /// Waits until all nodes are there, and no replica moves.
    async fn rest(&self) -> anyhow::Result<v1::GetClusterStatusResponse> {
        let (client, mut last, mut rounds) = (self.client_without(&BTreeSet::new())?, None, 0);
        for _ in 0..600 {
            sleep(Duration::from_secs(1)).await;
            let Ok(status) = client.cluster_status().await else { continue };
            let is_whole = status.nodes.len() == self.regions.len() && status.nodes.iter().all(|node| node.reachable);
            let is_moving = status.moves.iter().any(|moved| moved.begins_in.is_none() && moved.waits_for.is_empty());
            rounds = if is_whole && !is_moving && status.splits_pending == 0 { rounds + 1 } else { 0 };
            if rounds == 5 {
                return Ok(status);
            }
            last = Some(status);
        }
        anyhow::bail!("the cluster does not come to rest: {last:#?}")
    }

    async fn apply(&mut self, client: &Client) -> anyhow::Result<bool> {
        self.calls += 1;
        let definitions = vec![definition(&workflow("w", &format!("steps: [{{id: a, set: {}}}]", self.calls)))?];
        let request = v1::ApplyDefinitionsRequest { commit: Some(v1::Commit { definitions, ..Default::default() }), principal: None };
        Ok(client.apply_definitions(request).await.is_ok())
    }

    /// The shards in which no run can be executed, with 0 if no definition can be changed.
    async fn stopped(&mut self, client: &Client, shards: u32) -> anyhow::Result<BTreeSet<u32>> {
        let calls = self.calls;
        let stops = async |shard: u32| {
            let run_id = (0..u32::MAX).map(|n| format!("r-{calls}-{n}")).find(|id| shard_of("default", id, shards) == shard)?;
            let started = client.start_run(v1::StartRunRequest { workflow: "w".into(), run_id, ..Default::default() }).await;
            (!started.is_ok_and(|answer| answer.run.is_some_and(|run| run.status() == v1::RunStatus::Succeeded))).then_some(shard)
        };
        let mut stopped: BTreeSet<u32> = futures::future::join_all((1..=shards).map(stops)).await.into_iter().flatten().collect();
        if !self.apply(client).await? {
            stopped.insert(0);
        }
        Ok(stopped)
    }

    /// Loses a region while the nodes `dead` are down, and compares the result with the prediction.
    async fn lose(&mut self, region: &str, dead: BTreeSet<u64>) -> anyhow::Result<()> {
        let of_region = (1..).zip(&self.regions).filter(|(_, own)| **own == region).map(|(node, _)| node);
        let lost: BTreeSet<u64> = of_region.chain(dead.iter().copied()).collect();
        let client = self.client_without(&lost)?;
        if !dead.is_empty() {
            self.down.lock().clone_from(&dead);
            sleep(SETTLES_WITHIN).await;
        }
        let status = client.cluster_status().await?;
        let loss = status.losses.iter().find(|loss| loss.place.as_ref().is_some_and(|place| place.region == region));
        let predicted: BTreeSet<u32> = loss.context("there is no prediction")?.stopped_shards.iter().copied().collect();
        *self.down.lock() = lost;
        sleep(SETTLES_WITHIN).await;
        let shards = status.shards.iter().map(|shard| shard.shard).max().unwrap_or_default();
        let stopped = self.stopped(&client, shards).await?;
        // Without group 0, a new leader may wait for definitions. So the status says that all work would stop.
        let agrees = if predicted.contains(&0) { stopped.is_superset(&predicted) } else { stopped == predicted };
        ensure!(agrees, "without {region} and {dead:?}: predicted {predicted:?}, stopped {stopped:?}");
        self.down.lock().clear();
        self.rest().await.map(drop)
    }

    async fn run(mut self, count: usize) -> anyhow::Result<()> {
        let client = self.client_without(&BTreeSet::new())?;
        let request = v1::SetLeaderRegionsRequest { regions: REGIONS[..count].iter().map(|name| (*name).to_owned()).collect() };
        self.rest().await?;
        client.set_leader_regions(request).await?;
        ensure!(self.apply(&client).await?, "the workflow is not applied");
        let fatal = self.rest().await?.losses.into_iter().filter(|loss| !loss.survived).filter_map(|loss| Some(loss.place?.region));
        let (fatal, unavoidable): (Vec<_>, &[_]) = (fatal.collect(), if count == 2 { &["eu"] } else { &[] });
        ensure!(fatal == unavoidable, "the loss of {fatal:?} would not be survived");
        for region in &REGIONS[..count] {
            self.lose(region, BTreeSet::new()).await?;
        }
        self.lose(REGIONS[count - 1], [1].into()).await
    }
}

/// `layout` has the number of nodes in each region.
fn check(layout: &[usize]) -> anyhow::Result<()> {
    let regions: Vec<&str> = layout.iter().zip(REGIONS).flat_map(|(nodes, region)| std::iter::repeat_n(region, *nodes)).collect();
    let (down, count) = (Arc::<Mutex<_>>::default(), layout.len());
    let labels = regions.iter().map(|region| Some((*region).to_owned())).collect();
    let cluster = Cluster { regions: labels, tick: Duration::from_millis(10), down: down.clone() };
    quiet::run_with(1, cluster, move |site| Drill { site, regions, down, calls: 0 }.run(count))
}

/// The ways to put `nodes` into `regions`, with the largest region first, and none larger than `most`.
fn layouts(nodes: usize, regions: usize, most: usize) -> Vec<Vec<usize>> {
    if regions == 0 {
        return Vec::from_iter((nodes == 0).then(Vec::new));
    }
    let with_first = |first| layouts(nodes - first, regions - 1, first).into_iter().map(move |rest| [vec![first], rest].concat());
    (1..=most.min(nodes)).flat_map(with_first).collect()
}

/// Checks each layout of 3 to 9 nodes in 2 to 4 regions, and prints its verdict. Returns true if all are valid.
pub(crate) fn check_all() -> bool {
    let all = (3..=9).flat_map(|nodes| (2..=4).flat_map(move |regions| layouts(nodes, regions, nodes)));
    let is_valid = |layout: &Vec<usize>| {
        let checked = check(layout);
        let verdict = checked.as_ref().map_or_else(|error| format!("VIOLATED: {error:#}"), |()| "valid".to_owned());
        anstream::println!("nodes {layout:?}: {verdict}");
        checked.is_ok()
    };
    all.filter(|layout| !is_valid(layout)).count() == 0
}

#[cfg(test)]
mod tests {
    #[test]
    #[ignore = "slow"]
    fn losses_are_predicted_for_three_uneven_regions() {
        super::check(&[3, 1, 1]).unwrap();
    }

    #[test]
    #[ignore = "slow"]
    fn losses_are_predicted_for_two_regions() {
        super::check(&[2, 2]).unwrap();
    }
}
