//! Starts the server, the leaders of shards, and the tasks in the background.

use std::sync::Arc;

use quorus_node_api::{
    server,
    server::{Running, Server, health},
};
use quorus_node_base::{clock::bound::UntrustedClock, connection::Listen, tasks::Vital};
use quorus_node_cluster::{backup, damaged_files::DamagedFiles, provided_keys::ProvidedKeys, restore, upkeep::Upkeep};
use quorus_node_leader::{clock_guard, supervisor, supervisor::NodeMessage};
use quorus_node_service::{ServiceContext, start_builtin_worker};
use quorus_node_workers::gateway::follow_flow;
use quorus_raft::{Group, KeptHistory};
use ractor::ActorRef;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use super::{Error, HttpParts, parts::Node, replicas::OwnReplicas};
use crate::{disk_guard, drain, indicators};

/// The root of the actors that lead shards, and what decides whether they may.
pub(super) struct Leaders {
    pub(super) root: ActorRef<NodeMessage>,
    pub(super) damaged: DamagedFiles,
    clock_doubt: watch::Receiver<Option<UntrustedClock>>,
}

impl Node {
    /// Starts the gRPC server, and opens the console and the HTTP API.
    ///
    /// It takes the listener, because the system would accept connections that are never served if a handle of the socket
    /// outlived the server.
    pub(super) async fn start_server(&self, listener: Arc<dyn Listen>, http: &HttpParts) -> Result<Running, Error> {
        let api = self.context.clone();
        http.guard.open(api.access.clone(), api.audit.clone());
        let services = server::in_process(&api, &self.draining);
        http.console.open(services.clone(), api.access.clone());
        http.api.open(services, api.access.clone(), self.draining.clone());
        let (prober, cluster_id) = (self.member.prober.clone(), self.member.cluster_id.clone());
        let server = Server { api, prober, times: self.times, draining: self.draining.clone(), cluster_id };
        Ok(server.start(&*listener, &self.stop).await?)
    }

    /// Lets this node lead its shards.
    pub(super) async fn start_leaders(&self, shards: &[Group]) -> Result<Leaders, Error> {
        let Self { config, context, readiness, shutdown, draining, stop, .. } = self;
        let ServiceContext { host, disk, fitness, clock_bound, .. } = &**context;
        let started =
            supervisor::start(context.for_leaders(config.cancel_grace, config.limits.run_bytes(), self.woken_max, self.traces.clone()))
                .await;
        let (root, ended) = started.map_err(|error| Error::Supervisor(error.to_string()))?;
        host.tasks().vital(Vital::RootActor, draining, async move { drop(ended.await) });
        host.groups().into_iter().for_each(|group| fitness.opened(group));
        fitness.start(disk.clone(), readiness.check("shards"), host.tasks(), stop.clone());
        let damaged = DamagedFiles::watch(disk, host, fitness, readiness, self.needs_restart.clone(), shutdown, draining);
        // Until the clock is confirmed, the supervisor starts no actors for shards on this node.
        let clock_doubt = clock_bound.outside();
        clock_guard::start(clock_bound.clone(), readiness, context.balancer(), root.clone(), draining);
        for group in shards {
            root.cast(NodeMessage::Opened(group.clone())).map_err(|error| Error::Supervisor(error.to_string()))?;
        }
        Ok(Leaders { root, damaged, clock_doubt })
    }

    /// Starts the tasks in the background. The result becomes true when group 0 has this node's address and labels.
    pub(super) fn start_tasks(&self, leaders: &Leaders, history: KeptHistory) -> watch::Receiver<bool> {
        let Self { config, context, readiness, draining, stop, .. } = self;
        let ServiceContext { host, system, port, clock, gateway, .. } = &**context;
        follow_flow(system.clone(), context.dispatcher.clone(), gateway.clone(), host.tasks(), stop);
        indicators::follow(system.clone(), clock.clone(), host.tasks(), stop);
        self.start_permits();
        self.start_upkeep();
        let (storages, progress, clock_bound) = (context.storages.clone(), context.backups.clone(), context.clock_bound.clone());
        backup::start(
            backup::Parts {
                host: host.clone(),
                system: system.clone(),
                port: port.clone(),
                clock: clock.clone(),
                clock_bound,
                storages,
                progress,
            },
            history,
            draining.clone(),
        );
        context.balancer().start(draining.clone());
        self.replicas().follow(context.fitness.clone(), leaders.root.clone(), draining.clone());
        drain::start(context.balancer(), context.boot_id, gateway.clone(), draining.clone());
        let described = port.describe_node(&config.advertise, &self.member.identity.incarnation, &config.labels, draining);
        disk_guard::start(context.clone(), context.balancer(), self.space.clone(), readiness, self.shutdown.clone(), draining.clone());
        if let Ok(group) = context.system_group() {
            restore::follow(port.clone(), system.clone(), context.storages.clone(), group, draining.clone());
        }
        quorus_node_automation::start(context, config, leaders.clock_doubt.clone(), draining);
        start_builtin_worker(config, self.times.lease, context, stop);
        described
    }

    fn start_upkeep(&self) {
        let context = &self.context;
        let upkeep = Upkeep {
            host: context.host.clone(),
            disk: context.disk.clone(),
            system: context.system.clone(),
            clock: context.clock.clone(),
            fitness: context.fitness.clone(),
            liveness: context.liveness.clone(),
            backups: context.backups.clone(),
            erasure: context.erasure.clone(),
            scrub_every: self.config.scrub_every,
            stop: self.stop.clone(),
        };
        upkeep.start();
    }

    /// Asks for the permits of limits and reports them, once the clock is confirmed.
    fn start_permits(&self) {
        let (clock_bound, permits, stop) = (self.context.clock_bound.clone(), self.context.permits.clone(), self.stop.clone());
        let report = async move {
            clock_bound.inside().await;
            permits.run().await;
        };
        self.context.host.tasks().vital(Vital::Permits, &stop, report);
    }

    /// Gives the cluster the keys among this node's credentials.
    pub(super) async fn provide_keys(&self) {
        let ServiceContext { host, system, port, clock, trust, .. } = &*self.context;
        let Some(credentials) = trust.credentials().cloned() else { return };
        let keys = ProvidedKeys { credentials, host: host.clone(), system: system.clone(), port: port.clone(), clock: clock.clone() };
        self.shutdown.run_until_cancelled(Box::pin(keys.start(self.draining.clone()))).await;
    }

    /// Sends workers to other nodes from time to time. A node that starts while it is cut off would keep them without tasks.
    pub(super) async fn send_workers_away(&self) -> std::convert::Infallible {
        const EVERY: std::time::Duration = std::time::Duration::from_secs(5);
        loop {
            tokio::time::sleep(EVERY).await;
            self.context.gateway.drain();
        }
    }

    /// Says that the node is ready. Until the guard is dropped, a task takes this back while no shard has a leader.
    pub(super) async fn report_ready(&self, server: &Running, shards: usize) -> DropGuard {
        self.readiness.set_replicas(OwnReplicas::of(&self.context));
        let [leaders, network] = ["leaders", "network"].map(|name| self.readiness.check(name));
        leaders.pass();
        network.pass();
        self.ready.pass();
        server.health().set(true).await;
        let following = self.stop.child_token();
        self.context.host.tasks().vital(
            Vital::Health,
            &following,
            health::follow(self.context.clone(), leaders, network, server.health().clone()),
        );
        tracing::info!(node = self.config.node.id, cluster = %self.member.cluster_id, shards, "ready");
        following.drop_guard()
    }
}
