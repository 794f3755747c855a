//! Opens the replicas of a node.
//!
//! In this order: the check that the data folder is the latest one; group 0; the nodes and shards of the cluster; a
//! format that is served; the replicas of the shards.

use quorus_node_base::folder;
use quorus_node_cluster::{
    bootstrap,
    bootstrap::Bootstrap,
    members::{Keeper, Mover},
    recover,
};
use quorus_node_leader::local_replicas::{ChangedReplicas, LocalReplicas};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::{SYSTEM_GROUP, SystemReplica};
use quorus_raft::{Group, GroupConfig};

use super::{
    Error,
    parts::Node,
    record::{follow_members, shards_placed},
};

impl Node {
    /// Opens group 0 and the replicas that it has recorded for this node. Returns the groups of the shards.
    pub(super) async fn open_groups(&self) -> Result<Vec<Group>, Error> {
        let Self { config, context, member, nodes, folder, ready, .. } = self;
        let recorded = context.system.cluster().unwrap_or_default();
        // After a recovery, the record still has the lost nodes, and `nodes` does not.
        let needs_other_region = config.start_needs_other_region && recorded.two_regions().is_some();
        let is_needed = |node: &u64| needs_other_region && recorded.region_of(*node) != recorded.region_of(config.node.id);
        let witnesses = folder::Witnesses {
            all: nodes.clone(),
            configured: config.peers.keys().copied().collect(),
            remainders: recorded.remainders(),
            needs_running: recorded.two_regions().is_some(),
            other_region: nodes.iter().copied().filter(is_needed).collect(),
        };
        folder::confirm(folder, &member.cluster_id, &witnesses, &context.peers, ready).await?;
        self.open_system_group().await?;
        self.start_membership();
        // This does not wait for other nodes to join, because a worker whose key is unknown exits.
        self.provide_keys().await;
        let cluster = shards_placed(&context.system, ready).await;
        ready.wait_for("the shards' replicas");
        let mut changed = ChangedReplicas::default();
        self.replicas().match_record(&cluster, &mut changed).await?;
        Ok(changed.opened)
    }

    /// Opens group 0, and waits until it knows the cluster, in a format that is served.
    async fn open_system_group(&self) -> Result<(), Error> {
        let Self { config, member, nodes, folder, ready, stop, .. } = self;
        let ServiceContext { host, disk, peers, system, port, clock, trust, .. } = &*self.context;
        let recovery = recover::stored(&**disk)?.unwrap_or_default();
        follow_members(&self.context, folder, recovery.lost.clone(), stop);
        // The first nodes create group 0 together. A node that joins later receives group 0 from its leader.
        let members = nodes.iter().map(|node| (*node, *node)).collect();
        let group =
            GroupConfig { group: SYSTEM_GROUP, replica: config.node.id, members, shard_count: 1, initialize: config.join.is_empty() };
        let group = host.open(group, Box::new(SystemReplica::new(system.clone()))).await?;
        // The cluster replaces damaged replicas of shards, but not those of group 0.
        group.read_log().await?;
        recover::follow(recovery.clone(), port.clone(), system, stop);
        ready.wait_for("a leader of group 0");
        let bootstrap = Bootstrap { config, nodes, peers, support: &member.support, trust };
        let cluster = bootstrap::register(&bootstrap, &member.identity, &member.cluster_id, &group, system, clock).await?;
        self.context.finalizer.start(host.clone(), system.clone(), self.draining.clone());
        self.until_format_is_served().await;
        // Until the recovery is counted, the leaders of shards would execute steps with `on_crash: fail` that may have run.
        // Its hold is recorded before it.
        let is_uncounted =
            |cluster: &quorus_node_state::system::ClusterInfo| recovery.lost.iter().any(|node| cluster.nodes.contains_key(node));
        if is_uncounted(&cluster) {
            ready.wait_for("the record of the recovery");
            drop(system.watch_cluster().wait_for(|cluster| !cluster.as_deref().is_some_and(is_uncounted)).await);
        }
        if config.shards_are_given && cluster.shard_count != config.shards && config.join.is_empty() {
            tracing::warn!(configured = config.shards, actual = cluster.shard_count, "the number of shards was fixed at bootstrap");
        }
        Ok(())
    }

    /// Starts the tasks that keep certificates valid, admit nodes and move replicas.
    fn start_membership(&self) {
        let Self { config, member, draining, stop, .. } = self;
        let ServiceContext { host, peers, system, port, clock, trust, liveness, planner, .. } = &*self.context;
        let keeper = Keeper {
            me: config.node.id,
            incarnation: member.identity.incarnation.clone(),
            trust: trust.clone(),
            system: system.clone(),
            port: port.clone(),
            peers: peers.clone(),
            clock: clock.clone(),
            invites: member.invites,
            address: config.advertise.clone(),
        };
        keeper.start(stop.clone());
        Mover::new(config.node.id, host.clone(), system.clone(), port.clone(), liveness.clone(), config.repair_after)
            .start(draining.clone());
        planner.start(host.clone(), system.clone(), draining.clone());
    }

    pub(super) fn replicas(&self) -> LocalReplicas {
        let ServiceContext { node_id, host, disk, changes, system, .. } = &*self.context;
        LocalReplicas {
            me: *node_id,
            host: host.clone(),
            disk: disk.clone(),
            changes: changes.clone(),
            system: system.clone(),
            needs_restart: self.needs_restart.clone(),
        }
    }
}
