//! Builds the parts of a node. No replica is open yet.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::AtomicU32},
    time::Duration,
};

use quorus_engine::Millis;
use quorus_node_access::Access;
use quorus_node_api::{Prober, Running, server};
use quorus_node_base::{
    clock::{bound::ClockBound, steady::SteadyClock},
    config::Config,
    connection::Listen,
    crash_point::{self, CrashPoint},
    disk_space::DiskSpace,
    folder::{Folder, identity::Identity},
    observe::{Check, Readiness},
};
use quorus_node_cluster::{
    backup,
    bootstrap::Bootstrap,
    finalizer::Finalizer,
    finder::{Finder, Search},
    fitness::Fitness,
    liveness::{Liveness, Probing},
    members::{Planner, Registrar, Rules},
};
use quorus_node_leader::{
    actors::{Exporter, PlanCache, Retention},
    dispatch::{Dispatcher, PermitPort, PermitPortParts, Times},
    mailboxes::LedShards,
    traces::Traces,
};
use quorus_node_request::admission::Admission;
use quorus_node_service::{Baselines, OpenRuns, ServiceContext};
use quorus_node_state::{changes::Changes, formats::OwnSupport, store::StoreError, system::SystemPort};
use quorus_node_workers::gateway::Gateway;
use quorus_raft::{Host, KeptHistory, Options};
use quorus_secrets::Secrets;
use tokio_util::sync::CancellationToken;

use super::{Error, open::Opened};
use crate::platform::Platform;

/// How far the clocks of two machines may differ.
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(500);

/// The parts of a node.
pub(super) struct Node {
    pub(super) config: Config,
    /// The parts that services use.
    pub(super) context: Arc<ServiceContext>,
    pub(super) member: Member,
    /// The nodes that counted for a majority at the start.
    pub(super) nodes: BTreeSet<u64>,
    pub(super) folder: Folder,
    pub(super) space: DiskSpace,
    pub(super) woken_max: u32,
    pub(super) times: Times,
    pub(super) traces: Traces,
    /// A new leader finds in the log which traces it must send again.
    _history: Option<KeptHistory>,
    pub(super) readiness: Readiness,
    /// The check that says what the start waits for.
    pub(super) ready: Check,
    /// Asks the node to stop.
    pub(super) shutdown: CancellationToken,
    /// Cancelled when the node begins to stop.
    pub(super) draining: CancellationToken,
    /// Cancelled when the node has stopped.
    pub(super) stop: CancellationToken,
    /// Cancelled when a replica can't be opened before the next start.
    pub(super) needs_restart: CancellationToken,
}

/// A node as a member of its cluster.
pub(super) struct Member {
    pub(super) cluster_id: String,
    pub(super) identity: Identity,
    /// The formats that this node can read.
    pub(super) support: OwnSupport,
    /// Tells other nodes all of this.
    pub(super) prober: Prober,
    /// For how many nodes this one prints a join token.
    pub(super) invites: u32,
}

impl Node {
    /// Builds a node, and returns it with the socket for its server. A node of a new cluster first waits for the others.
    /// `None` if `shutdown` was cancelled meanwhile.
    pub(super) async fn build(
        platform: Platform,
        opened: Opened,
        shutdown: CancellationToken,
        stop: CancellationToken,
    ) -> Result<Option<(Self, Arc<dyn Listen>)>, Error> {
        let me = opened.config.node.id;
        let ready = opened.readiness.check("cluster");
        ready.wait_for("the node starts");
        platform.audit.begin(me, opened.readiness.check("audit"), platform.tasks());
        let traces = Traces::start(opened.config.otlp.as_ref(), platform.tasks(), &stop)?;
        let steady = Arc::new(SteadyClock::new(platform.clock));
        let platform = Platform { clock: steady.clone(), ..platform };
        let clock_bound = ClockBound::new(steady, opened.nodes.len(), CLOCK_OFFSET_MAX);
        let fitness = Fitness::default();
        let Some(member) = find_cluster(&platform, &opened, &clock_bound, &fitness, &shutdown, &stop).await? else { return Ok(None) };

        let times = Times::new(opened.config.lease, opened.config.raft.election_max, CLOCK_OFFSET_MAX);
        let context = Arc::new(service_context(&platform, &opened, &member, times, clock_bound, fitness, &stop)?);
        let Opened { config, readiness, nodes, folder, .. } = opened;
        let (space, draining, needs_restart) = (platform.space, stop.child_token(), CancellationToken::new());
        let node = Self {
            _history: config.otlp.as_ref().map(|_| context.host.keep_history()),
            config,
            context,
            member,
            nodes,
            folder,
            space,
            woken_max: platform.woken_max,
            times,
            traces,
            readiness,
            ready,
            shutdown,
            draining,
            stop,
            needs_restart,
        };
        Ok(Some((node, platform.listener)))
    }
}

/// Reads the id of the cluster from the data folder. A new folder gets it when all first nodes have answered.
async fn find_cluster(
    platform: &Platform,
    opened: &Opened,
    clock_bound: &ClockBound,
    fitness: &Fitness,
    shutdown: &CancellationToken,
    stop: &CancellationToken,
) -> Result<Option<Member>, Error> {
    let Platform { disk, clock, listener, trust, .. } = platform;
    let Opened { config, readiness, system, peers, nodes, folder } = opened;
    let mut identity = Identity::open(&**disk, config.node.id, || format!("{:032x}", clock.unique()))?;
    let support = OwnSupport::open(disk.clone(), clock.clone()).map_err(StoreError::from)?;
    let prober = Prober::new(
        identity.clone(),
        &config.advertise,
        folder.clone(),
        clock_bound.clone(),
        fitness.clone(),
        support.clone(),
        system.clone(),
    )
    .without(quorus_node_cluster::recover::stored(&**disk)?.unwrap_or_default().lost);
    // Only a node that creates a secure cluster alone prints a join token for others, unless they have credentials.
    let was_made = config.secure && config.peers.len() == 1 && config.credentials_dir.is_none() && identity.cluster_id.is_none();
    let invites = if was_made { u32::try_from(config.nodes.saturating_sub(1).max(1)).unwrap_or(u32::MAX) } else { 0 };
    let cluster_id = match identity.cluster_id.clone() {
        Some(cluster_id) => cluster_id,
        None => {
            readiness.check("cluster").wait_for("the other nodes of the new cluster");
            let early = server::serve_probes(&**listener, prober.clone(), trust, platform.tasks(), stop)?;
            let bootstrap = Bootstrap { config, nodes, peers, support: &support, trust };
            let found = tokio::select! {
                found = bootstrap.find(&identity) => found?,
                () = shutdown.cancelled() => return Ok(None),
            };
            identity.join(&**disk, &found.cluster_id)?;
            crash_point::reached(CrashPoint::ClusterNamed);
            prober.update(identity.clone());
            early.stop().await;
            found.cluster_id
        }
    };
    peers.are_of(&cluster_id);
    Ok(Some(Member { cluster_id, identity, support, prober, invites }))
}

fn service_context(
    platform: &Platform,
    opened: &Opened,
    member: &Member,
    times: Times,
    clock_bound: ClockBound,
    fitness: Fitness,
    stop: &CancellationToken,
) -> Result<ServiceContext, Error> {
    let Platform { disk, clock, trust, logs, audit, space, replication, .. } = platform;
    let Opened { config, system, peers, nodes, folder, .. } = opened;
    let (me, boot_id, cluster_id) = (config.node.id, folder.boot_id(), member.cluster_id.clone());
    let host = Host::new(raft_options(replication.clone(), config, &cluster_id), disk.clone(), peers.clone())?;
    let led = LedShards::default();
    let dispatcher = Dispatcher::new(times, clock.clone(), led.clone());
    let mut gateway = Gateway::new(me, config.labels.get("region").map_or("", String::as_str), system, logs.clone());
    if let Some(drill) = &config.drill {
        gateway = gateway.with_drill(&drill.socket).map_err(Error::Drill)?;
    }
    gateway.start(nodes, dispatcher.clone(), peers, host.tasks(), stop);
    let address = config.advertise.clone();
    let search = Search { me, cluster_id: cluster_id.clone(), address: address.clone(), join: config.join.clone(), trust: trust.clone() };
    let probing = Probing { me, cluster_id, address, peers: peers.clone(), clock: clock_bound.clone(), folder: folder.clone() };
    let liveness = Liveness::start(probing, nodes, system, host.tasks(), stop);
    let finder = Finder::new(peers.clone(), liveness.clone());
    finder.search(search, host.tasks(), stop);
    let port = SystemPort::new(me, host.clone(), peers.clone(), clock.clone(), system.clone());
    let registrar = Registrar::new(system.clone(), port.clone(), peers.clone(), trust.clone());
    member.prober.runs(Running { host: host.clone(), gateway: gateway.clone(), registrar, finder });
    let limits = &config.limits;
    Ok(ServiceContext {
        node_id: me,
        boot_id,
        planner: Planner::new(me, boot_id, liveness.clone(), fitness.clone(), port.clone(), Rules { repair_after: config.repair_after }),
        finalizer: Finalizer::new(me, member.support.clone(), liveness.clone(), port.clone(), config.finalize_after),
        permits: PermitPort::new(PermitPortParts {
            node_id: me,
            boot_id: format!("{boot_id:032x}"),
            host: host.clone(),
            peers: peers.clone(),
            system: system.clone(),
            dispatcher: dispatcher.clone(),
            clock: clock.clone(),
        }),
        retention: Retention {
            default: Millis(u64::try_from(config.retention.as_millis()).unwrap_or(u64::MAX)),
            export: config.export_dir.clone().map(|folder| Arc::new(Exporter::new(folder))),
        },
        admission: Admission::new(limits.changes, limits.reads, limits.watches, limits.workers)
            .on_disk(space.clone())
            .with_starts(limits.starts)
            .with_wait(limits.wait),
        open_runs: OpenRuns::new(limits.open_runs),
        quotas: quorus_node_service::Quotas::new(limits.stored_mib << 20, limits.definitions),
        access: Access::new(system.clone(), clock.clone(), config.node.data_dir.clone(), trust.clone())
            .on_node(me)
            .catching_up(port.clone()),
        secrets: Secrets::with_folder(config.secrets_dir.clone()),
        plans: PlanCache::default(),
        baselines: Baselines::default(),
        changes: Changes::default(),
        backups: backup::Progress::default(),
        erasure: quorus_node_cluster::upkeep::Erasure::default(),
        starts: AtomicU32::new(clock.unique() as u32),
        storages: platform.storages.clone(),
        outside: platform.outside.clone(),
        files: quorus_node_service::run_files::Readable::new(&config.files),
        config: Config::clone(config),
        peers: peers.clone(),
        disk: disk.clone(),
        system: system.clone(),
        clock: clock.clone(),
        trust: trust.clone(),
        audit: audit.clone(),
        host,
        port,
        dispatcher,
        led,
        clock_bound,
        gateway,
        liveness,
        fitness,
    })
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
