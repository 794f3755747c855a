//! A node from its start to its end. Begin with [`run_on`] and [`live`].
//!
//! - [`notice`]: tells the operator whether this start makes a cluster.
//! - [`open`]: the data folder, and which node of which cluster this is. [`beginning`]: whether it makes the cluster or joins it.
//! - [`parts`]: builds the parts of the node.
//! - [`groups`]: opens group 0, and then the replicas of the shards. [`old_format`]: the wait between the two.
//! - [`tasks`]: starts the server, the leaders and the tasks in the background.
//! - [`reached`]: waits until the cluster has reached this node. [`replicas`]: whether it has all of its replicas.
//! - [`stop`]: waits for the end, and stops the parts in order.
//! - [`record`]: follows what group 0 has recorded about this node.

mod beginning;
mod error;
mod groups;
mod notice;
mod old_format;
mod open;
mod parts;
mod reached;
mod record;
mod replicas;
mod stop;
mod tasks;

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use quorus_node_access::HttpGuard;
use quorus_node_automation::triggers::Hooks;
use quorus_node_base::{
    clock::zones,
    config::Config,
    disk_space::DiskSpace,
    folder::identity::Identity,
    observe::{Http, Readiness},
};
use quorus_node_console::Console;
use quorus_node_http::HttpApi;
use quorus_tasks::Tasks;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

pub use self::error::Error;
pub(crate) use self::notice::absolute;
use self::{notice::Notice, open::Opened, parts::Node};
use crate::{
    platform,
    platform::{Platform, listen_error},
};

/// Runs a node on this machine until `shutdown` is cancelled, or until a fault. `for_raft` is a second runtime, see
/// [`quorus_raft::Options::runtime`].
///
/// # Errors
/// Why the node could not start or had to stop. After a fault, the process must end, because its memory can't be
/// trusted.
pub async fn run(config: Config, for_raft: Option<Handle>, tasks: Tasks, shutdown: CancellationToken) -> Result<(), Error> {
    quorus_node_request::definitions::scale::set(config.limits.scale);
    let stop = CancellationToken::new();
    let _guard = stop.clone().drop_guard();
    let readiness = Readiness::of(tasks.clone());
    quorus_node_base::observe::diagnostics::set_readiness(&readiness);
    // Other checks may pass earlier. Until this check passes, too, the node is not ready.
    readiness.check("cluster");
    let http = Http::bind(config.http_listen).map_err(|source| listen_error(config.http_listen, source))?;
    let hooks = Hooks::new(config.trigger_secrets_dir.as_deref());
    let console = Console::new(config.console);
    let api = HttpApi::new(config.http_api);
    let routes = hooks.router().merge(console.router()).merge(api.router());
    let trust = platform::trust(&config)?;
    let guard = HttpGuard::new(trust.clone(), config.metrics_without_key);
    http.spawn(readiness.clone(), routes, Arc::new(guard.clone()), trust.clone(), stop)
        .map_err(|source| listen_error(config.http_listen, source))?;
    let Some(space) = DiskSpace::open(config.node.id, &config.node.data_dir, &readiness, &shutdown).await else { return Ok(()) };
    let mut platform = Platform::of_machine(&config, space, trust, tasks)?;
    platform.replication.runtime = for_raft;
    let cluster = Identity::stored(&*platform.disk)?.and_then(|own| own.cluster_id).map(|_| platform.trust.security());
    if let Some(notice) = Notice::of(&config, cluster) {
        notice.log();
    }
    zones::use_machine();
    run_on(platform, config, readiness, HttpParts { hooks, guard, console, api }, shutdown).await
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
    /// The API with JSON.
    pub api: HttpApi,
}

/// Runs a node on a platform until `shutdown` is cancelled, or until a fault. This function serves
/// no HTTP, so `readiness` and `http` have an effect only if the caller does.
///
/// # Errors
/// The same as those of [`run`].
pub fn run_on(
    platform: Platform,
    config: Config,
    readiness: Readiness,
    http: HttpParts,
    shutdown: CancellationToken,
) -> LocalBoxFuture<'static, Result<(), Error>> {
    let tasks = platform.tasks().clone();
    let node = Box::pin(async move {
        let Some(opened) = open::open(&platform, config, readiness, &shutdown).await? else { return Ok(()) };
        let (folder, space) = (opened.folder.clone(), platform.space.clone());
        tokio::select! {
            ended = live(platform, opened, http, shutdown.child_token()) => ended.and_then(|()| space.check().map_err(Error::from)),
            error = folder.failed() => Err(error.into()),
        }
    });
    // An `async fn` would be compiled again in each crate that awaits it.
    Box::pin(async move {
        tokio::select! {
            biased;
            failure = tasks.fatal() => Err(Error::Task(failure)),
            ended = node => ended,
        }
    })
}

/// Starts the parts of a node in order, serves, and stops them.
async fn live(platform: Platform, opened: Opened, http: HttpParts, shutdown: CancellationToken) -> Result<(), Error> {
    let stop = CancellationToken::new();
    let _guard = stop.clone().drop_guard();
    let Some((node, listener)) = Node::build(platform, opened, shutdown, stop).await? else { return Ok(()) };

    // Groups may flush their state while they open, and a backup may still lack their records.
    let history = node.context.host.keep_history();
    // The server comes first, so that this node can vote while it waits for a cluster.
    let server = node.start_server(listener, &http).await?;
    let shards = tokio::select! {
        shards = node.open_groups() => shards?,
        never = node.send_workers_away() => match never {},
        () = node.has_left() => return Err(node.folder.removed().into()),
        fault = node.disk_failed() => return Err(fault),
        () = node.shutdown.cancelled() => return Ok(()),
    };
    let leaders = node.start_leaders(&shards).await?;
    let described = node.start_tasks(&leaders, history);
    let ready = async {
        node.until_reached().await;
        record::until_ready(node.config.node.id, &shards, &node.context.system, described, &node.shutdown).await;
    };
    tokio::select! {
        () = ready => {}
        never = node.send_workers_away() => match never {},
        // A removed node never learns who leads its shards, so this branch ends the wait. The node stops below.
        () = node.has_left() => {}
        fault = node.disk_failed() => return Err(fault),
    }
    http.hooks.open(node.context.clone());
    let health = node.report_ready(&server, shards.len()).await;

    node.until_end().await?;
    drop(health);
    node.stop_in_order(server, leaders).await
}

#[cfg(test)]
mod tests;
