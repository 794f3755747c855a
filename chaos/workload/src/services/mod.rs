//! The last check of a test: all services must work on each living node, without a restart. I27 judges its results.
//!
//! Each node answers the API and executes an `http` step. Then the nodes lead in turn, and the services of leaders are tried. A
//! service counts for a node only if that led in one term from before the try until after it. Steps stay in the region of their
//! leader, so the `http` step of a node in another region waits until that region leads.
//!
//! Invariant: workers and leaders are first tried as the faults have left them. A drain or a new term could revive a dead service.
//!
//! `probes` tries the single services, and `calls` reaches the API.

mod calls;
mod probes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::AtomicU64,
};

use anyhow::{Context as _, ensure};
use futures::future::{join, join_all};
use quorus_check::record::{Checked, ServiceCheck};
use quorus_sdk::v1::{GetClusterStatusResponse as Status, NodeChange, NodeState, ShardStatus};

use self::{calls::insist, probes::Probes};
use crate::site::Site;

/// How often a node is made the leader, if it does not stay that until its services were tried.
const TURNS: usize = 3;

/// The last check of a cluster whose load has ended.
pub struct LastCheck<'a> {
    /// The living nodes.
    pub site: &'a dyn Site,
    /// The URL of a server that accepts each POST. The nodes must be allowed to call it.
    pub receiver: &'a str,
    /// True if the body of a POST to the receiver has contained this text.
    pub has_received: &'a (dyn Fn(&str) -> bool + Sync),
    /// Without it, drains move the leaderships. They can't choose the next leader, and are refused while a node is down.
    pub favour: Option<&'a dyn Favour>,
}

/// A way to choose the leaders.
pub trait Favour: Sync {
    /// If true, no leadership moves. A new leader could free these runs, and the evidence would not show them.
    fn runs_are_stuck(&self) -> bool;
    /// Makes leaderships go to this node, and stay there. Meanwhile, other leaders may refuse starts. `None` ends that.
    fn favour(&self, node: Option<u64>);
    /// True if the node votes in group 0, which the API does not tell.
    fn votes(&self, node: u64) -> bool;
}

/// What a node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Shard,
    GroupZero,
}

impl Role {
    fn services(self) -> &'static [&'static str] {
        match self {
            Self::Shard => &["notifier", "trigger"],
            Self::GroupZero => &["schedule", "poll", "limit"],
        }
    }

    /// The shards of this role of which a node has a replica.
    fn shards(self, status: &Status, node: u64) -> impl Iterator<Item = &ShardStatus> {
        status.shards.iter().filter(move |shard| (shard.shard == 0) == (self == Self::GroupZero) && shard.replica_nodes.contains(&node))
    }

    fn led(self, status: &Status, node: u64) -> Option<&ShardStatus> {
        self.shards(status, node).find(|shard| shard.leader_node == node)
    }
}

impl LastCheck<'_> {
    /// Tries the services until one fails. If none does, it leaves no definition, open run or drain behind.
    pub async fn run(&self) -> Vec<ServiceCheck> {
        let probes = Probes { check: self, marks: AtomicU64::new(0) };
        let mut round =
            Round { check: self, probes, open: BTreeSet::new(), idle: BTreeSet::new(), drained: None, favoured: None, results: Vec::new() };
        if let Err(error) = Box::pin(round.run()).await {
            round.results.push(result(0, "api", Err(error)));
        }
        round.results
    }
}

fn result(node: u64, service: &str, tried: anyhow::Result<()>) -> ServiceCheck {
    let outcome = tried.map_or_else(|error| Checked::Fails(format!("{error:#}")), |()| Checked::Works);
    ServiceCheck { node, service: service.to_owned(), outcome }
}

/// True if two nodes are in one region, or neither has any.
fn same_region(status: &Status, one: u64, other: u64) -> bool {
    let region = |id: u64| status.nodes.iter().find(|node| node.node_id == id).and_then(|node| node.labels.get("region"));
    region(one) == region(other)
}

/// The progress of a check.
struct Round<'a> {
    check: &'a LastCheck<'a>,
    probes: Probes<'a>,
    /// The roles in which nodes are still to be tried.
    open: BTreeSet<(u64, Role)>,
    /// The nodes that are still to execute an `http` step.
    idle: BTreeSet<u64>,
    drained: Option<u64>,
    favoured: Option<u64>,
    results: Vec<ServiceCheck>,
}

impl Round<'_> {
    async fn run(&mut self) -> anyhow::Result<()> {
        let check = self.check;
        let mut places = BTreeMap::new();
        for (place, status) in
            join_all((0..check.site.nodes()).map(|place| insist(move || check.status(place)))).await.into_iter().enumerate()
        {
            places.insert(status.with_context(|| format!("endpoint {} has no status", place + 1))?.answered_by, place);
        }
        let status = check.until(|status| !status.shards.is_empty()).await?;
        let is_active = |id: &u64| status.nodes.iter().any(|node| node.node_id == *id && node.state() == NodeState::Active);
        let active: BTreeSet<u64> = places.keys().copied().filter(is_active).collect();
        for (node, role) in places.keys().flat_map(|node| [(*node, Role::Shard), (*node, Role::GroupZero)]) {
            self.open.insert((node, role));
            if !active.contains(&node) {
                self.close(node, role, &Checked::NotActive);
            }
        }

        self.probes.prepare().await?;
        self.idle.clone_from(&active);
        let starts = join_all(places.values().map(|place| self.probes.start_at(*place)));
        let (starts, workers) = join(starts, self.try_workers(&status)).await;
        self.results.extend(places.keys().zip(starts).map(|(node, tried)| result(*node, "api", tried)));
        self.note_workers(workers?);
        self.try_leaders().await?;
        for node in active {
            self.let_lead(node).await?;
        }
        if self.has_failed() {
            return Ok(());
        }
        let outcome = check.favour.map_or(Checked::NotChosen, |_| Checked::Fails("the node does not stay the leader".to_owned()));
        for (node, role) in self.open.clone() {
            self.close(node, role, &outcome);
        }
        self.results.extend(self.idle.iter().map(|node| ServiceCheck {
            node: *node,
            service: "http".to_owned(),
            outcome: Checked::NotNear,
        }));
        self.probes.clean_up().await
    }

    /// Lets the idle nodes in the regions of the leaders execute an `http` step. A failure counts only if the region still leads.
    async fn try_workers(&self, before: &Status) -> anyhow::Result<Vec<(u64, anyhow::Result<()>)>> {
        let is_near =
            |status: &Status, node: u64| status.shards.iter().any(|shard| shard.shard > 0 && same_region(status, shard.leader_node, node));
        let is_due = |node: &u64| is_near(before, *node) && self.favoured.is_none_or(|favoured| same_region(before, favoured, *node));
        let near: BTreeSet<u64> = self.idle.iter().copied().filter(is_due).collect();
        let mut tried = if near.is_empty() { Vec::new() } else { self.probes.workers(&near).await };
        if tried.iter().any(|(_, tried)| tried.is_err()) {
            let after = self.check.until(|_| true).await?;
            tried.retain(|(node, tried)| tried.is_ok() || is_near(&after, *node));
        }
        Ok(tried)
    }

    fn note_workers(&mut self, tried: Vec<(u64, anyhow::Result<()>)>) {
        for (node, tried) in tried {
            self.idle.remove(&node);
            self.results.push(result(node, "http", tried));
        }
    }

    fn has_failed(&self) -> bool {
        self.results.iter().any(|result| matches!(result.outcome, Checked::Fails(_)))
    }

    fn close(&mut self, node: u64, role: Role, outcome: &Checked) {
        self.open.remove(&(node, role));
        self.results.extend(role.services().iter().map(|name| ServiceCheck {
            node,
            service: (*name).to_owned(),
            outcome: outcome.clone(),
        }));
    }

    /// Makes a node the leader in its open roles, and tries them.
    async fn let_lead(&mut self, node: u64) -> anyhow::Result<()> {
        for _ in 0..TURNS {
            let roles: Vec<Role> = self.open.iter().filter(|(of, _)| *of == node).map(|(_, role)| *role).collect();
            let Some(last) = roles.last().copied().filter(|_| !self.has_failed()) else { break };
            match self.check.favour {
                Some(favour) if favour.runs_are_stuck() => roles.iter().for_each(|role| self.close(node, *role, &Checked::RunsAreStuck)),
                Some(favour) => self.favour(favour, node, &roles).await,
                None => self.drain_for(node, last).await?,
            }
            self.try_leaders().await?;
        }
        Ok(())
    }

    async fn favour(&mut self, favour: &dyn Favour, node: u64, roles: &[Role]) {
        favour.favour(Some(node));
        self.favoured = Some(node);
        for role in roles.iter().copied() {
            let votes = |status: &Status| role.shards(status, node).next().is_some() && (role == Role::Shard || favour.votes(node));
            match self.check.until(|status| role.led(status, node).is_some() || !votes(status)).await {
                Ok(status) if role.led(&status, node).is_some() => {}
                Ok(_) => self.close(node, role, &Checked::NoVote),
                Err(error) => self.close(node, role, &Checked::Fails(format!("the node does not become the leader: {error:#}"))),
            }
        }
    }

    /// Drains the leader, and then its successor. That still takes the first one for drained, so it chooses a third node.
    async fn drain_for(&mut self, node: u64, role: Role) -> anyhow::Result<()> {
        for _ in 0..2 {
            let status = self.check.until(|_| true).await?;
            let wanted = role.shards(&status, node).next().filter(|_| role.led(&status, node).is_none());
            let Some(leader) = wanted.map(|shard| shard.leader_node) else { break };
            self.release().await?;
            if !self.check.change_node(leader, NodeChange::Drain).await? {
                break;
            }
            self.drained = Some(leader);
            let has_left = |status: &Status| status.shards.iter().all(|shard| shard.leader_node != leader);
            self.check.until(has_left).await.with_context(|| format!("draining node {leader}"))?;
        }
        Ok(())
    }

    async fn release(&mut self) -> anyhow::Result<()> {
        if let Some(favour) = self.check.favour {
            favour.favour(None);
            self.favoured = None;
        }
        if let Some(node) = self.drained.take() {
            ensure!(self.check.change_node(node, NodeChange::Undrain).await?, "node {node} stays drained");
        }
        Ok(())
    }

    /// Tries the present leaders in their open roles. Group 0 keeps its leader without help, and its runs start in any shard.
    async fn try_leaders(&mut self) -> anyhow::Result<()> {
        self.try_role(Role::Shard).await?;
        self.release().await?;
        self.try_role(Role::GroupZero).await
    }

    async fn try_role(&mut self, role: Role) -> anyhow::Result<()> {
        let before = self.check.until(|_| true).await?;
        let count = before.shards.last().map_or(1, |shard| shard.shard);
        if role == Role::Shard {
            let workers = self.try_workers(&before).await?;
            self.note_workers(workers);
        }
        // Beside a favoured node, other leaders may refuse starts.
        let open = self.open.iter().filter(|(node, open)| *open == role && self.favoured.is_none_or(|favoured| favoured == *node));
        let led: Vec<_> = open.filter_map(|(node, _)| role.led(&before, *node)).collect();
        let tried = join_all(led.iter().map(|shard| self.probes.leader(shard.shard, count))).await;
        let after = self.check.until(|_| true).await?;
        for (shard, tried) in led.into_iter().zip(tried) {
            let node = shard.leader_node;
            let has_stayed = after.shards.iter().any(|now| (now.shard, now.leader_node, now.term) == (shard.shard, node, shard.term));
            if has_stayed || tried.iter().any(Result::is_err) {
                self.open.remove(&(node, role));
                self.results.extend(role.services().iter().zip(tried).map(|(service, tried)| result(node, service, tried)));
            }
        }
        Ok(())
    }
}
