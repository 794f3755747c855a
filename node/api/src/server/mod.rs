//! The gRPC server of a node: all services on one port, with health checks and reflection.

pub mod health;
pub(crate) mod marks;
pub(crate) mod misdirected;
pub(crate) mod tls_required;

mod lanes;
mod reflection;
mod routes;
mod transport;
mod unserved;

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorus_node_access::{CheckAccess, TOKEN_BYTES_MAX};
use quorus_node_base::{connection::Listen, observe::MeasureRpcs, tasks::Vital, trust::Trust};
use quorus_node_leader::dispatch::{LinkService, Times};
use quorus_node_request::{
    audit::{AttributeCalls, WriteCalls},
    costly::BoundCostly,
    wire::{LINK_BYTES_MAX, MESSAGE_BYTES_MAX, TASK_BYTES_MAX, errors},
};
use quorus_node_service::ServiceContext;
use quorus_node_workers::gateway::ShortenOutcomes;
use quorus_proto::{
    peer::{dispatch_service_server::DispatchServiceServer, node_service_server::NodeServiceServer},
    v1::worker_service_server::WorkerServiceServer,
};
use quorus_tasks::Tasks;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::{
    body::Body,
    codegen::http::{Request, Response},
    service::Routes,
};
use tonic_health::{ServingStatus, server::HealthReporter};
use tower::{Layer as _, util::BoxCloneSyncService};

use crate::{
    Prober, Workers,
    server::{marks::ShareMarks, misdirected::RefuseMisdirected, tls_required::RequireTls, unserved::RequireServedFormat},
};

/// HTTP/2 windows of a stream and of a connection, in bytes. One payload of the largest size must
/// not block the other streams.
const STREAM_WINDOW: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
/// The largest HTTP/2 frame that a node accepts, in bytes. Each frame costs its sender a system call, and a busy leader's record has
/// several times the default of 16 KiB.
const FRAME_BYTES_MAX: u32 = 128 * 1024;
/// The most metadata of a request, in bytes. A token that is somewhat too long fits, so that its refusal can name the cause.
const METADATA_BYTES_MAX: u32 = 2 * TOKEN_BYTES_MAX as u32;
/// How long open calls may take after the server was told to stop.
const STOP_WITHIN: Duration = Duration::from_millis(500);
/// The services whose health is reported. The empty name stands for the whole node.
const SERVICES: [&str; 26] = [
    "",
    "quorus.v1.AccessService",
    "quorus.v1.AuditLogService",
    "quorus.v1.AuditService",
    "quorus.v1.BackupService",
    "quorus.v1.ClusterService",
    "quorus.v1.ConcurrencyService",
    "quorus.v1.FileService",
    "quorus.v1.IndexService",
    "quorus.v1.LifecycleService",
    "quorus.v1.LimitService",
    "quorus.v1.LogService",
    "quorus.v1.NotifierService",
    "quorus.v1.PolicyService",
    "quorus.v1.QueueService",
    "quorus.v1.RestoreService",
    "quorus.v1.RunService",
    "quorus.v1.ScheduleService",
    "quorus.v1.SecretService",
    "quorus.v1.SloService",
    "quorus.v1.TemplateService",
    "quorus.v1.TriggerService",
    "quorus.v1.TrustService",
    "quorus.v1.WorkerAdminService",
    "quorus.v1.WorkerService",
    "quorus.v1.WorkflowService",
];

/// Why the server can't run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The port of the gRPC server can't be used.
    #[error("the listening socket can't be used")]
    Socket(#[from] std::io::Error),
}

/// The dependencies of the gRPC server.
pub struct Server {
    /// The services that clients and workers call.
    pub api: Arc<ServiceContext>,
    /// The service that answers the probes of other nodes.
    pub prober: Prober,
    /// The durations of leases and heartbeats.
    pub times: Times,
    /// This token is cancelled when the node is about to stop.
    pub draining: CancellationToken,
    /// The id of the node's cluster.
    pub cluster_id: String,
}

/// A running server.
pub struct Running {
    stop: CancellationToken,
    task: JoinHandle<()>,
    health: Health,
}

/// The status that gRPC health checks report. Cheap to clone.
#[derive(Clone)]
pub struct Health(Option<HealthReporter>);

impl Health {
    /// Sets whether the node accepts requests.
    pub async fn set(&self, serving: bool) {
        if let Some(health) = &self.0 {
            set_serving(health, serving).await;
        }
    }
}

/// Answers only probes, while the node has no cluster. All other calls get UNAVAILABLE.
///
/// # Errors
/// If the socket can't be used.
pub fn serve_probes(
    listener: &dyn Listen,
    prober: Prober,
    trust: &Trust,
    tasks: &Tasks,
    stop: &CancellationToken,
) -> Result<Running, Error> {
    let stop = stop.child_token();
    let incoming = listener.incoming()?;
    let later = || async { errors::no_leader(0).into_http::<Body>() };
    let routes = Routes::new(NodeServiceServer::new(prober)).into_axum_router().fallback(later);
    let router = tonic::transport::Server::builder()
        .http2_max_header_list_size(METADATA_BYTES_MAX)
        .layer(RequireTls(trust.clone()))
        .add_routes(routes.into());
    let task = serve(tasks, Vital::GrpcServer, &stop, router.serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned()));
    Ok(Running { stop, task, health: Health(None) })
}

/// The API for calls from within this process. They pass the same checks as calls from the network, in the order of
/// [`Server::start`].
pub fn in_process(
    api: &Arc<ServiceContext>,
    draining: &CancellationToken,
) -> BoxCloneSyncService<Request<Body>, Response<Body>, Infallible> {
    let allowed = CheckAccess(api.access.clone()).layer(AttributeCalls.layer(routes::of_api(api, draining).prepare()));
    let audited = WriteCalls(api.audit.clone()).layer(BoundCostly.layer(allowed));
    BoxCloneSyncService::new(RequireTls(api.trust.clone()).layer(RequireServedFormat(api.system.clone()).layer(audited)))
}

impl Server {
    /// Starts the server on a listener. It runs until `stop` is cancelled.
    ///
    /// # Errors
    /// If the socket can't be used.
    pub async fn start(self, listener: &dyn Listen, stop: &CancellationToken) -> Result<Running, Error> {
        let stop = stop.child_token();
        let Self { api, prober, times, draining, cluster_id } = self;
        let (health, health_service) = tonic_health::server::health_reporter();
        // The status must be set before the first health check, because a new health reporter answers "serving".
        set_serving(&health, false).await;
        let workers = Workers {
            node: format!("node-{}", api.node_id),
            gateway: api.gateway.clone(),
            admission: api.admission.clone(),
            times,
            draining: draining.clone(),
            is_drained: Box::new({
                let (system, node, boot_id) = (api.system.clone(), api.node_id, api.boot_id);
                move || system.cluster().is_some_and(|cluster| cluster.is_drained(node, boot_id))
            }),
        };
        let workers =
            WorkerServiceServer::new(workers).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(TASK_BYTES_MAX);
        let links = DispatchServiceServer::new(LinkService::new(api.dispatcher.clone(), api.system.marks().clone()));
        let mut builder = transport::builder()
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME_BYTES_MAX)
            .http2_max_header_list_size(METADATA_BYTES_MAX)
            .http2_keepalive_interval(Some(Duration::from_secs(20)))
            .http2_keepalive_timeout(Some(Duration::from_secs(10)))
            .layer(MeasureRpcs)
            .layer(RequireTls(api.trust.clone()))
            .layer(RefuseMisdirected::of(&cluster_id, api.node_id))
            .layer(RequireServedFormat(api.system.clone()))
            // The layers between `WriteCalls` and `AttributeCalls` identify the sender, and may refuse the
            // request.
            .layer(WriteCalls(api.audit.clone()))
            .layer(BoundCostly)
            // `CheckAccess` comes before `ShareMarks`, because only nodes may send backup marks.
            .layer(CheckAccess(api.access.clone()))
            .layer(ShareMarks(api.system.marks().clone()))
            .layer(AttributeCalls);
        let mut incoming = listener.incoming()?;
        if let Some(runtime) = api.host.runtime() {
            let (lanes, others) = lanes::split(incoming);
            let _entered = runtime.enter();
            let server = builder.add_service(api.host.services()).serve_with_incoming_shutdown(lanes, stop.clone().cancelled_owned());
            serve(api.host.tasks(), Vital::RaftServer, &stop, server);
            incoming = others;
        }
        let router = builder
            .add_routes(reflection::added_to(routes::of_api(&api, &draining)))
            .add_service(health_service)
            .add_service(ShortenOutcomes(workers))
            .add_service(api.port.service())
            .add_service(api.permits.service())
            .add_service(NodeServiceServer::new(prober))
            .add_service(links.max_decoding_message_size(LINK_BYTES_MAX).max_encoding_message_size(TASK_BYTES_MAX))
            .add_service(api.host.services());
        let task = serve(
            api.host.tasks(),
            Vital::GrpcServer,
            &stop,
            router.serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned()),
        );
        Ok(Running { stop, task, health: Health(Some(health)) })
    }
}

fn serve(
    tasks: &Tasks,
    kind: Vital,
    stop: &CancellationToken,
    server: impl Future<Output = Result<(), tonic::transport::Error>> + Send + 'static,
) -> JoinHandle<()> {
    tasks.vital_graceful(kind, stop, async move {
        if let Err(error) = server.await {
            tracing::error!(?error, "the gRPC server failed");
        }
    })
}

async fn set_serving(health: &HealthReporter, serving: bool) {
    let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
    for service in SERVICES {
        health.set_service_status(service, status).await;
    }
}

impl Running {
    /// The status that gRPC health checks report.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Stops the server. Open calls get [`STOP_WITHIN`] to end; then they are cut off.
    pub async fn stop(mut self) {
        self.stop.cancel();
        if tokio::time::timeout(STOP_WITHIN, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}
