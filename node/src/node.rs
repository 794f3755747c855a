//! Builds and starts all components of a node, and shuts them down in order.
//!
//! Order of a start: the backup, if one is restored; the data folder and its identity; for a new
//! folder, the other nodes of the new cluster; the check that the folder is the latest one; group 0; the
//! nodes and shards of the cluster; the replicas of the shards. Only then is the node ready.
//!
//! Order of a stop: no new leases; leaderships move to other nodes; workers are sent to other
//! nodes; then the actors, the server and the replication stop.

mod error;
mod record;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use data_encoding::BASE64URL_NOPAD;
use quorus_engine::Millis;
use quorus_raft::{GroupConfig, Host, Options, Peers};
use quorus_secrets::Secrets;
use ractor::{Actor, ActorRef};
use tokio_util::sync::CancellationToken;

pub use self::error::Error;
use self::{
    error::{newer_format, not_joined},
    record::{follow_members, has_left, shards_placed, until_ready},
};
use crate::{
    access::{Access, HttpGuard},
    addresses::AllowedAddresses,
    admission::Admission,
    api::{Prober, Running},
    audit_hashes, backup,
    balance::Balancer,
    bootstrap::{self, Bootstrap},
    changes::Changes,
    clock::Clock,
    clock_bound::ClockBound,
    clock_guard,
    codec::CodecError,
    config::Config,
    console::Console,
    damaged_files::DamagedFiles,
    disk_guard,
    disk_space::DiskSpace,
    dispatch::{Dispatcher, PermitPort, PermitPortParts, Times},
    drain,
    executors::{self, Services},
    finalizer::Finalizer,
    fitness::Fitness,
    folder::{self, Folder},
    formats::OwnSupport,
    gateway::Gateway,
    health,
    identity::{Identity, IdentityError},
    indicators,
    leader::{Exporter, LeaderContext, PlanCache, Retention},
    leadership::LedShards,
    liveness::{Liveness, Probing},
    members::{
        self, Keeper, Mover, Planner, Registrar, Rules,
        join::{Joining, Membership},
    },
    notifiers,
    observe::{Http, Readiness},
    platform::{self, Platform, listen_error},
    recover,
    replicas::{ChangedReplicas, Replicas},
    restore, schedules,
    server::{self, Server},
    service::{DeliveredMessages, EmittedSignals, OpenRuns, ServiceContext},
    steady_clock::SteadyClock,
    store::StoreError,
    supervisor::{NodeMessage, NodeSupervisor},
    system::{ClusterInfo, SYSTEM_GROUP, SystemPort, SystemReplica, SystemStore},
    traces::Traces,
    triggers::Hooks,
    trust::{self, JoinToken, Security},
    zones,
};

/// How far the clocks of two machines may differ.
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(500);
/// How long workers may take to leave a node that is about to stop.
const WORKERS_LEAVE_WITHIN: Duration = Duration::from_secs(3);
/// Pause between two checks of a condition that changes rarely.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Runs a node on this machine until `shutdown` is cancelled, or until a fault.
///
/// # Errors
/// Why the node could not start or had to stop. After a fault, the process must end, because its memory can't be
/// trusted.
pub async fn run(config: Config, shutdown: CancellationToken) -> Result<(), Error> {
    let stop = CancellationToken::new();
    let _guard = stop.clone().drop_guard();
    let readiness = Readiness::default();
    // Other checks may pass earlier. Until this check passes, too, the node is not ready.
    readiness.check("cluster");
    let http = Http::bind(config.http_listen).map_err(|source| listen_error(config.http_listen, source))?;
    let hooks = Hooks::new(config.trigger_secrets_dir.as_deref());
    let console = Console::new(config.console);
    let routes = hooks.router().merge(console.router());
    let trust = platform::trust(&config)?;
    let guard = HttpGuard::new(trust.clone(), config.metrics_without_key);
    http.spawn(readiness.clone(), routes, Arc::new(guard.clone()), trust.clone(), stop)
        .map_err(|source| listen_error(config.http_listen, source))?;
    let Some(space) = DiskSpace::open(config.node.id, &config.node.data_dir, &readiness, &shutdown).await else { return Ok(()) };
    let platform = Platform::of_machine(&config, space, trust)?;
    zones::use_machine();
    run_on(platform, config, readiness, HttpParts { hooks, guard, console }, shutdown).await
}

/// The parts of the HTTP server beside probes and metrics. They exist from the start of the process, and begin to
/// serve when the node opens them.
#[derive(Clone, Default)]
pub struct HttpParts {
    /// Receives posted events.
    pub hooks: Hooks,
    /// Decides who may see metrics and details.
    pub guard: HttpGuard,
    /// The web console.
    pub console: Console,
}

/// Runs a node on a platform until `shutdown` is cancelled, or until a fault. This function serves
/// no HTTP, so `readiness` and `http` have an effect only if the caller does.
///
/// # Errors
/// The same as those of [`run`].
pub async fn run_on(
    platform: Platform,
    config: Config,
    readiness: Readiness,
    http: HttpParts,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    let mut config = config;
    let trust = platform.trust.clone();
    let is_new = Identity::stored(&*platform.disk)?.is_none();
    let restored = restore::into_new_folder(&platform.disk, &*platform.clock, &config, &readiness);
    let Some(restored) = shutdown.run_until_cancelled(restored).await else { return Ok(()) };
    restored?;
    // Open the state of group 0 first, because this only reads. Data of a newer format must not be
    // changed.
    let system = SystemStore::open(platform.disk.clone()).map_err(|error| match error {
        StoreError::Codec(reason @ CodecError::NewerFormat { .. }) => newer_format(&config, reason),
        error => error.into(),
    })?;
    if config.secure && (is_new || system.cluster().is_none()) {
        if config.peers.len() > 1 && trust.progress().0 == 0 {
            return Err(trust::Error::NoCommonRoot.into());
        }
        trust.found(Security::Secure, platform.clock.now())?;
    }
    if let Some(cluster) = system.cluster() {
        members::follow(&trust, &cluster)?;
    }
    let peers = Arc::new(Peers::new(platform.net.clone()));
    if !config.join.is_empty() {
        // A node with a certificate needs no token. The file with the token may have been deleted.
        let token = if trust.is_certified() { None } else { JoinToken::given(config.token_file.as_deref())? };
        let joining = Joining {
            disk: &*platform.disk,
            clock: &*platform.clock,
            peers: &peers,
            ask: &config.join,
            advertise: &config.advertise,
            labels: &config.labels,
            trust: &trust,
            token: token.as_ref(),
        };
        let known = system.cluster();
        let ready = readiness.check("cluster");
        let Some(joined) = shutdown.run_until_cancelled(joining.enter(known.as_deref(), &ready)).await else { return Ok(()) };
        let Membership { node, addresses } = joined.map_err(|error| not_joined(&config, error))?;
        (config.node.id, config.peers) = (node, addresses);
    } else if let Some(node) = platform::node_of_folder(&*platform.disk, &config)? {
        // Without the state of group 0, this node would make a second cluster.
        let cluster = system.cluster().ok_or(IdentityError::WithoutCluster { node })?;
        tracing::info!(node, "the data folder says which node this is");
        (config.node.id, config.peers) = (node, recorded_addresses(&cluster));
    }
    platform.space.set_node(config.node.id);
    // A certificate that ended while the node was down must be renewed before others see it.
    let signer = system.cluster().and_then(|cluster| cluster.trust.signer());
    if let Err(error) = trust.certify(config.node.id, signer, platform.clock.now()) {
        tracing::warn!(%error, "this node has no certificate");
    }
    platform::warn_if_open(&config, &trust, &readiness, &shutdown);
    let addresses = match system.cluster() {
        Some(cluster) => recorded_addresses(&cluster),
        None => config.addresses(),
    };
    peers.record(&addresses);
    // Nodes that are lost for ever must not count when this one waits for a majority.
    let lost = recover::stored(&*platform.disk)?.unwrap_or_default().lost;
    let nodes = addresses.into_keys().filter(|node| !lost.contains(node)).collect();
    let path = config.node.data_dir.display().to_string();
    let folder = Folder::open(platform.disk.clone(), path, config.node.id, &nodes, platform.clock.unique())?;
    let space = platform.space.clone();
    tokio::select! {
        ended = live(platform, config, system, peers, nodes, folder.clone(), readiness, http, shutdown.child_token()) => {
            ended.and_then(|()| space.check().map_err(Error::from))
        }
        error = folder.failed() => Err(error.into()),
    }
}

/// The addresses of all nodes that group 0 has recorded.
fn recorded_addresses(cluster: &ClusterInfo) -> BTreeMap<u64, String> {
    cluster.nodes.iter().map(|(node, info)| (*node, info.address.clone())).collect()
}

#[expect(clippy::too_many_arguments, reason = "it is called once, with what has to exist before")]
async fn live(
    platform: Platform,
    config: Config,
    system: SystemStore,
    peers: Arc<Peers>,
    nodes: BTreeSet<u64>,
    folder: Folder,
    readiness: Readiness,
    http: HttpParts,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    let stop = CancellationToken::new();
    let _guard = stop.clone().drop_guard();
    let ready = readiness.check("cluster");
    ready.wait_for("the node starts");
    let Platform { disk, clock, net: _, listener, trust, logs, audit, space, replication } = platform;
    audit.begin(config.node.id, readiness.check("audit"));
    let traces = Traces::start(config.otlp.as_ref(), &stop)?;
    let steady = Arc::new(SteadyClock::new(clock));
    let clock: Arc<dyn Clock> = steady.clone();
    let mut identity = Identity::open(&*disk, config.node.id, || format!("{:032x}", clock.unique()))?;
    let support = OwnSupport::open(disk.clone(), clock.clone()).map_err(StoreError::from)?;

    let clock_bound = ClockBound::new(steady, nodes.len(), CLOCK_OFFSET_MAX);
    let fitness = Fitness::default();
    let prober = Prober::new(
        identity.clone(),
        &config.advertise,
        folder.clone(),
        clock_bound.clone(),
        fitness.clone(),
        support.clone(),
        system.clone(),
    );

    // Only a node that creates a secure cluster alone prints a join token for others.
    let was_made = config.secure && config.peers.len() == 1 && identity.cluster_id.is_none();
    let bootstrap = Bootstrap { config: &config, nodes: &nodes, peers: &peers, support: &support, trust: &trust };
    let cluster_id = match identity.cluster_id.clone() {
        Some(cluster_id) => cluster_id,
        None => {
            ready.wait_for("the other nodes of the new cluster");
            let early = server::serve_probes(&*listener, prober.clone(), &trust, &stop)?;
            let found = tokio::select! {
                found = bootstrap.find(&identity) => found?,
                () = shutdown.cancelled() => return Ok(()),
            };
            identity.join(&*disk, &found.cluster_id)?;
            prober.update(identity.clone());
            early.stop().await;
            found.cluster_id
        }
    };

    peers.are_of(&cluster_id);
    let host = Host::new(raft_options(replication, &config, &cluster_id), disk.clone(), peers.clone())?;
    let times = Times::new(config.lease, config.raft.election_max, CLOCK_OFFSET_MAX);
    let led = LedShards::default();
    let dispatcher = Dispatcher::new(times, clock.clone(), led.clone());
    let changes = Changes::default();
    let gateway = Gateway::start(config.node.id, &nodes, &system, dispatcher.clone(), &peers, logs, &stop);
    let probing = Probing {
        me: config.node.id,
        cluster_id: cluster_id.clone(),
        peers: peers.clone(),
        clock: clock_bound.clone(),
        folder: folder.clone(),
    };
    let liveness = Liveness::start(probing, &nodes, &system, &stop);
    let plans = PlanCache::default();
    let boot_id = format!("{:032x}", folder.boot_id());
    let retention = Retention {
        default: Millis(u64::try_from(config.retention.as_millis()).unwrap_or(u64::MAX)),
        export: config.export_dir.clone().map(|folder| Arc::new(Exporter::new(folder))),
    };
    let port = SystemPort::new(config.node.id, host.clone(), peers.clone(), clock.clone(), system.clone());
    let rules = Rules { repair_after: config.repair_after };
    let planner = Planner::new(config.node.id, folder.boot_id(), liveness.clone(), fitness.clone(), port.clone(), rules);
    prober.runs(Running {
        host: host.clone(),
        gateway: gateway.clone(),
        registrar: Registrar::new(system.clone(), port.clone(), peers.clone(), trust.clone()),
    });
    let finalizer = Finalizer::new(config.node.id, support.clone(), liveness.clone(), port.clone(), config.finalize_after);
    let permits = PermitPort::new(PermitPortParts {
        node_id: config.node.id,
        boot_id: boot_id.clone(),
        host: host.clone(),
        peers: peers.clone(),
        system: system.clone(),
        dispatcher: dispatcher.clone(),
        clock: clock.clone(),
    });

    let replica = SystemReplica::new(system.clone());
    // The first nodes create group 0 together. A node that joins later receives group 0 from its leader.
    let members: BTreeMap<u64, u64> = nodes.iter().map(|node| (*node, *node)).collect();
    let group = GroupConfig { group: SYSTEM_GROUP, replica: config.node.id, members, initialize: config.join.is_empty() };

    // Start the server first, so that this node can vote while it waits for a cluster.
    let draining = CancellationToken::new();
    let api = Arc::new(ServiceContext {
        node_id: config.node.id,
        host: host.clone(),
        peers: peers.clone(),
        disk: disk.clone(),
        system: system.clone(),
        port: port.clone(),
        permits: permits.clone(),
        dispatcher: dispatcher.clone(),
        led: led.clone(),
        plans,
        clock: clock.clone(),
        clock_bound: clock_bound.clone(),
        changes: changes.clone(),
        gateway: gateway.clone(),
        liveness: liveness.clone(),
        fitness: fitness.clone(),
        admission: Admission::new(config.limits.changes, config.limits.reads, config.limits.watches, config.limits.workers)
            .on_disk(space.clone())
            .with_starts(config.limits.starts),
        open_runs: OpenRuns::new(config.limits.open_runs),
        retention,
        finalizer: finalizer.clone(),
        planner: planner.clone(),
        backups: backup::Progress::default(),
        access: Access::new(system.clone(), clock.clone(), config.node.data_dir.clone(), trust.clone()),
        trust: trust.clone(),
        audit,
        secrets: Secrets::with_folder(config.secrets_dir.clone()),
        boot_id: folder.boot_id(),
    });
    http.guard.open(api.access.clone(), api.audit.clone());
    http.console.open(server::in_process(&api));
    let server = Server { api: api.clone(), prober: prober.clone(), times, draining: draining.clone(), cluster_id: cluster_id.clone() };
    let mut server = server.start(&*listener, &stop).await?;
    // The server has the socket now, and closes it when it stops. If this handle stayed open, the
    // system would accept connections that are never served.
    drop(listener);

    let needs_restart = CancellationToken::new();
    let replicas = Replicas {
        me: config.node.id,
        host: host.clone(),
        disk: disk.clone(),
        changes,
        system: system.clone(),
        needs_restart: needs_restart.clone(),
    };
    let opened = async {
        folder::confirm(&folder, &cluster_id, &nodes, &config.peers.keys().copied().collect(), &peers, &ready).await?;
        let recovery = recover::stored(&*disk)?.unwrap_or_default();
        follow_members(config.node.id, &system, &peers, &clock_bound, &folder, recovery.lost.clone(), &stop);
        let system_group = host.open(group, Box::new(replica)).await?;
        // The cluster replaces damaged replicas of shards, but not those of group 0.
        system_group.read_log().await?;
        recover::follow(recovery, port.clone(), &system, &stop);
        ready.wait_for("a leader of group 0");
        let cluster = bootstrap::register(&bootstrap, &identity, &cluster_id, &system_group, &system, &clock).await?;
        if cluster.shard_count != config.shards && config.join.is_empty() {
            tracing::warn!(configured = config.shards, actual = cluster.shard_count, "the number of shards was fixed at bootstrap");
        }
        let keeper = Keeper {
            me: config.node.id,
            incarnation: identity.incarnation.clone(),
            trust: trust.clone(),
            system: system.clone(),
            port: port.clone(),
            peers: peers.clone(),
            clock: clock.clone(),
            invites: if was_made { u32::try_from(config.nodes.saturating_sub(1).max(1)).unwrap_or(u32::MAX) } else { 0 },
            address: config.advertise.clone(),
        };
        keeper.start(stop.clone());
        Mover::new(config.node.id, host.clone(), system.clone(), port.clone(), liveness.clone(), config.repair_after)
            .start(draining.clone());
        planner.start(host.clone(), system.clone(), draining.clone());
        let cluster = shards_placed(&system, &ready).await;
        ready.wait_for("the shards' replicas");
        let mut changed = ChangedReplicas::default();
        replicas.match_record(&cluster, &mut changed).await?;
        Ok::<_, Error>(changed.opened)
    };
    let groups = tokio::select! {
        groups = opened => groups?,
        () = has_left(&system, &folder, config.node.id) => return Err(folder.removed().into()),
        fault = disk_failed(&host) => return Err(fault),
        () = shutdown.cancelled() => return Ok(()),
    };
    let context = Arc::new(LeaderContext {
        node_id: config.node.id,
        boot_id,
        clock: clock.clone(),
        disk: disk.clone(),
        dispatcher: dispatcher.clone(),
        plans: api.plans.clone(),
        system: system.clone(),
        cancel_grace: config.cancel_grace,
        retention: api.retention.clone(),
        port: port.clone(),
        messages: Arc::new(DeliveredMessages::new(api.clone())),
        fitness: fitness.clone(),
        liveness: liveness.clone(),
        traces,
        seeds: AtomicU64::new(u64::try_from(clock.unique() >> 64).unwrap_or(0)),
    });
    let (root, root_ended) = Actor::spawn(None, NodeSupervisor, context).await.map_err(|error| Error::Supervisor(error.to_string()))?;
    host.groups().into_iter().for_each(|group| fitness.opened(group));
    fitness.start(disk.clone(), readiness.check("shards"), stop.clone());
    let damaged = DamagedFiles::watch(&disk, &host, &fitness, &readiness, needs_restart, &shutdown, &draining);
    // Until the clock is confirmed, the supervisor starts no actors for shards on this node.
    let clock_doubt = clock_bound.outside();
    let balancer = Balancer { me: config.node.id, host: host.clone(), system: system.clone(), liveness: liveness.clone() };
    clock_guard::start(clock_bound.clone(), &readiness, balancer.clone(), root.clone(), &draining);
    for group in &groups {
        root.cast(NodeMessage::Opened(group.clone())).map_err(|error| Error::Supervisor(error.to_string()))?;
    }
    follow_flow(system.clone(), dispatcher.clone(), gateway.clone(), &stop);
    indicators::follow(system.clone(), clock.clone(), &stop);
    let reporting = stop.clone();
    let report = async move {
        clock_bound.inside().await;
        permits.run().await;
    };
    tokio::spawn(async move { reporting.run_until_cancelled(report).await });
    let backups = backup::Parts {
        host: host.clone(),
        system: system.clone(),
        port: port.clone(),
        clock: clock.clone(),
        progress: api.backups.clone(),
    };
    backup::start(backups, draining.clone());
    balancer.clone().start(draining.clone());
    finalizer.start(host.clone(), system.clone(), draining.clone());
    replicas.follow(fitness, root.clone(), draining.clone());
    drain::start(balancer.clone(), folder.boot_id(), gateway.clone(), draining.clone());
    let described = port.describe_node(&config.advertise, &identity.incarnation, &config.labels, &draining);
    disk_guard::start(api.clone(), balancer.clone(), space, &readiness, shutdown.clone(), draining.clone());
    if let Some(group) = host.group(SYSTEM_GROUP) {
        restore::follow(port.clone(), system.clone(), group.clone(), draining.clone());
        schedules::start(api.clone(), group, clock_doubt, draining.clone());
    }
    audit_hashes::start(api.clone(), draining.clone());
    notifiers::start(api.clone(), config.attention_url.clone(), draining.clone());
    start_builtin_worker(&config, times.lease, &api, &stop);
    tokio::select! {
        () = until_ready(config.node.id, &groups, &system, described, &shutdown) => {}
        // A removed node never learns who leads its shards, so this branch ends the wait. The node stops below.
        () = has_left(&system, &folder, config.node.id) => {}
        fault = disk_failed(&host) => return Err(fault),
    }
    http.hooks.open(api);
    ready.pass();
    server.health().set(true).await;
    let led = readiness.check("leaders");
    led.pass();
    let following = tokio::spawn(health::follow(host.clone(), led, server.health().clone()));
    tracing::info!(node = config.node.id, cluster = %cluster_id, shards = groups.len(), "ready");

    let fault = tokio::select! {
        () = shutdown.cancelled() => None,
        () = has_left(&system, &folder, config.node.id) => {
            tracing::info!(node = config.node.id, "this node has left the cluster, and stops. Its data folder is of no use any more");
            None
        }
        fault = disk_failed(&host) => Some(fault),
        _ = root_ended => Some(Error::Supervisor("it stopped".to_owned())),
        error = server.failed() => Some(error.into()),
        reason = system.meets_newer_format() => Some(newer_format(&config, reason)),
    };
    if let Some(fault) = fault {
        return Err(fault);
    }
    ready.wait_for("the node stops");
    following.abort();
    server.health().set(false).await;
    draining.cancel();
    prober.drain();
    balancer.wait_for_takers().await;
    stop_in_order(&balancer, &dispatcher, &gateway, root).await;
    server.stop().await;
    host.shutdown().await;
    damaged.check().map_err(Error::from)
}

/// Resolves when a write has failed. No replica of this node continues then.
async fn disk_failed(host: &Host) -> Error {
    let mut fatal = host.fatal();
    let fault = fatal.wait_for(Option::is_some).await;
    Error::Fault(fault.ok().and_then(|fault| fault.as_ref().map(|fault| fault.reason.clone())).unwrap_or_default())
}

/// Starts the built-in worker, which executes `http`, `gate` and `emit` steps on every node.
fn start_builtin_worker(config: &Config, lease: Duration, context: &Arc<ServiceContext>, stop: &CancellationToken) {
    if let Some(why) = context.secrets.mistake() {
        tracing::warn!(why, "secrets in Vault can't be used");
    }
    let signals = Arc::new(EmittedSignals::new(context.clone()));
    let services = Services::new(AllowedAddresses::new(config.http_allow_private.clone()), context.secrets.clone(), signals);
    executors::start(executors::Arguments {
        gateway: context.gateway.clone(),
        services: Arc::new(services),
        node_id: config.node.id,
        // The incarnation must stay secret. So it is not the boot id, which every probe of a node returns. It is
        // short, because it is stored several times with each step.
        incarnation: BASE64URL_NOPAD.encode(&context.clock.unique().to_be_bytes()[..12]),
        concurrency: config.builtin_concurrency,
        lease,
        stop: stop.clone(),
    });
}

/// Passes limits, pauses and drained workers on to the dispatcher and the gateway whenever they
/// change.
fn follow_flow(system: SystemStore, dispatcher: Dispatcher, gateway: Gateway, stop: &CancellationToken) {
    let (mut flow, stop) = (system.subscribe_flow(), stop.clone());
    let follow = async move {
        loop {
            let now = flow.borrow_and_update().clone();
            gateway.set_drained(now.drained_workers.keys().cloned().collect());
            dispatcher.set_flow(now);
            if flow.changed().await.is_err() {
                break;
            }
        }
    };
    tokio::spawn(async move { stop.run_until_cancelled(follow).await });
}

/// Stops leasing, moves leaderships to other nodes, sends workers to other nodes, and stops the
/// actors.
async fn stop_in_order(balancer: &Balancer, dispatcher: &Dispatcher, gateway: &Gateway, root: ActorRef<NodeMessage>) {
    dispatcher.drain();
    balancer.give_all_away().await;
    gateway.drain();
    let left = async {
        while !gateway.view().is_empty() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    };
    // A worker that does not leave finds another node when its connection breaks.
    tokio::time::timeout(WORKERS_LEAVE_WITHIN, left).await.ok();
    root.stop(None);
}

fn raft_options(replication: Options, config: &Config, cluster_id: &str) -> Options {
    Options {
        node_id: config.node.id,
        cluster_id: cluster_id.to_owned(),
        heartbeat: config.raft.heartbeat,
        election_min: config.raft.election_min,
        election_max: config.raft.election_max,
        ..replication
    }
}

#[cfg(test)]
mod tests;
