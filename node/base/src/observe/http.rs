//! The HTTP port of a node: `/livez /readyz /metrics /version`, and routes of other modules such as
//! `triggers`.
//!
//! A node with a certificate speaks TLS on this port, too. In a secure cluster, requests without encryption get only
//! `/livez` and `/readyz`, so that supervisors need no certificates. A [`Guard`] decides who may see the metrics and
//! the details of a node.
//!
//! Each request has the [`ConnectedPeer`] among its extensions, as on the gRPC port.

use std::{
    io,
    net::{SocketAddr, TcpListener as StdListener},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State, connect_info::Connected},
    http::{StatusCode, header, request::Parts},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::get,
    serve::IncomingStream,
};
use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use metrics_exporter_prometheus::PrometheusHandle;
use quorus_tls::Protocol;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::{
    metrics, names,
    readiness::{Readiness, Verdict},
};
use crate::{
    connection::{ConnectedPeer, Connection, tcp_streams},
    tasks::{Restartable, Vital},
    trust::{Security, Trust, greeted},
    version::Version,
};

/// The media type of the Prometheus text format.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Pause after a connection could not be accepted, for example because no file descriptor is left.
const ACCEPT_AGAIN: Duration = Duration::from_secs(1);

/// The kinds of information about a node that are protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// The metrics of the node.
    Metrics,
    /// The version of the program.
    Version,
    /// The reasons why the node is ready or not.
    Details,
}

/// Decides what the caller of a request may see.
pub trait Guard: Send + Sync + 'static {
    /// Resolves to an error if the caller may not see this.
    fn admits<'a>(&'a self, shown: Shown, request: &'a Parts) -> BoxFuture<'a, Result<(), Status>>;
}

/// A bound HTTP port. Binding and serving are separate, so that the node fails to start if the port
/// is in use.
#[derive(Debug)]
pub struct Http {
    listener: StdListener,
}

#[derive(Clone)]
struct Shared {
    readiness: Readiness,
    metrics: PrometheusHandle,
    guard: Arc<dyn Guard>,
}

impl Http {
    /// Binds the port for metrics and health checks.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let listener = StdListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener })
    }

    /// The bound address. If port 0 was requested, it has the actual port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Installs the metrics recorder, and serves requests until the token is cancelled. `more` has the routes of
    /// other modules, which check the permissions themselves. Must be called inside a tokio runtime.
    ///
    /// Cancel the token last, because probes and metrics matter most while a node stops.
    pub fn spawn(
        self,
        readiness: Readiness,
        more: Router,
        guard: Arc<dyn Guard>,
        trust: Trust,
        shutdown: CancellationToken,
    ) -> io::Result<JoinHandle<()>> {
        let metrics = metrics::install().map_err(io::Error::other)?;
        let tasks = readiness.tasks.clone();
        tasks.restartable(Restartable::MetricsUpkeep, &shutdown, metrics.clone(), |handle| Box::pin(metrics::keep_up(handle.clone())));
        let router = router(Shared { readiness, metrics, guard }).merge(more).layer(from_fn_with_state(trust.clone(), require_tls));
        let address = self.listener.local_addr()?;
        let port = Port { address, connections: greeted(tcp_streams(&self.listener)?, trust, Protocol::Http1) };
        let service = router.into_make_service_with_connect_info::<Peer>();
        Ok(tasks.vital_graceful(Vital::HttpServer, &shutdown.clone(), async move {
            if let Err(error) = axum::serve(port, service).with_graceful_shutdown(shutdown.cancelled_owned()).await {
                tracing::error!(%error, "the HTTP server failed");
            }
        }))
    }
}

/// The connections to the port for metrics and health checks.
struct Port {
    address: SocketAddr,
    connections: BoxStream<'static, io::Result<Connection>>,
}

impl axum::serve::Listener for Port {
    type Io = Connection;
    type Addr = ConnectedPeer;

    async fn accept(&mut self) -> (Connection, ConnectedPeer) {
        loop {
            match self.connections.next().await {
                Some(Ok(connection)) => {
                    let peer = tonic::transport::server::Connected::connect_info(&connection);
                    return (connection, peer);
                }
                Some(Err(error)) => {
                    tracing::debug!(%error, "a connection could not be accepted");
                    tokio::time::sleep(ACCEPT_AGAIN).await;
                }
                None => std::future::pending().await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<ConnectedPeer> {
        Ok(ConnectedPeer { address: Some(self.address), ..ConnectedPeer::default() })
    }
}

/// The other end of the connection on which a request arrived.
#[derive(Clone, Debug)]
struct Peer(ConnectedPeer);

impl Connected<IncomingStream<'_, Port>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Port>) -> Self {
        Self(stream.remote_addr().clone())
    }
}

/// Refuses unencrypted requests in a secure cluster, except for probes. Adds the [`ConnectedPeer`] to all others.
async fn require_tls(State(trust): State<Trust>, ConnectInfo(Peer(peer)): ConnectInfo<Peer>, mut request: Request, next: Next) -> Response {
    let is_probe = matches!(request.uri().path(), "/livez" | "/readyz");
    if peer.encrypted || is_probe || trust.security() < Security::Secure {
        request.extensions_mut().insert(peer);
        return next.run(request).await;
    }
    (StatusCode::FORBIDDEN, "TLS_REQUIRED: use https://\n").into_response()
}

fn router(shared: Shared) -> Router {
    Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .route("/metrics", get(render))
        .route("/version", get(version))
        .with_state(shared)
}

async fn readyz(State(shared): State<Shared>, head: Parts) -> impl IntoResponse {
    let asks = |name: &str| head.uri.query().is_some_and(|query| query.split('&').any(|part| part.split('=').next() == Some(name)));
    let verdict = if asks("replicas") { shared.readiness.verdict_with_replicas() } else { shared.readiness.verdict() };
    let verbose = asks("verbose");
    let status = if verdict.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    // Failed checks are always listed, passed ones only on request.
    let is_listed = (verbose || !verdict.ready) && shared.guard.admits(Shown::Details, &head).await.is_ok();
    let body = if is_listed { verdict.to_string() } else { short(&verdict) };
    (status, body)
}

fn short(verdict: &Verdict) -> String {
    if verdict.ready { "ok\n".to_owned() } else { "not ready\n".to_owned() }
}

async fn render(State(shared): State<Shared>, head: Parts) -> Response {
    ::metrics::gauge!(names::BACKGROUND_FAILING).set(shared.readiness.tasks.failing().len() as f64);
    match shared.guard.admits(Shown::Metrics, &head).await {
        Ok(()) => ([(header::CONTENT_TYPE, PROMETHEUS_TEXT)], metrics::render(&shared.metrics)).into_response(),
        Err(refusal) => refused(&refusal),
    }
}

async fn version(State(shared): State<Shared>, head: Parts) -> Response {
    match shared.guard.admits(Shown::Version, &head).await {
        Ok(()) => ([(header::CONTENT_TYPE, "application/json")], Version::current().json()).into_response(),
        Err(refusal) => refused(&refusal),
    }
}

fn refused(refusal: &Status) -> Response {
    let text = format!("{}\n", refusal.message());
    match refusal.code() {
        Code::Unauthenticated => (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], text).into_response(),
        Code::PermissionDenied | Code::FailedPrecondition => (StatusCode::FORBIDDEN, text).into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, text).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Admits every request until it is closed.
    #[derive(Default)]
    struct Switch(AtomicBool);

    impl Guard for Switch {
        fn admits<'a>(&'a self, _: Shown, _: &'a Parts) -> BoxFuture<'a, Result<(), Status>> {
            let is_closed = self.0.load(Ordering::Relaxed);
            Box::pin(async move { if is_closed { Err(Status::unauthenticated("who are you?")) } else { Ok(()) } })
        }
    }

    async fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn probes_metrics_and_version_answer_over_http() {
        let http = Http::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let (address, readiness, shutdown) = (http.local_addr().unwrap(), Readiness::default(), CancellationToken::new());
        let storage = readiness.check("storage");
        let guard = Arc::new(Switch::default());
        let server = http.spawn(readiness, Router::new(), guard.clone(), Trust::default(), shutdown.clone()).unwrap();

        assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200"));
        let not_ready = get(address, "/readyz").await;
        assert!(not_ready.starts_with("HTTP/1.1 503") && not_ready.contains("[-] storage not started"), "{not_ready}");
        storage.pass();
        assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 200"));
        assert!(get(address, "/readyz?verbose").await.contains("[+] storage ok"));
        let metrics = get(address, "/metrics").await;
        assert!(metrics.contains("quorus_build_info{version="), "{metrics}");
        assert!(metrics.contains("# HELP process_open_fds Open file descriptors"), "{metrics}");
        assert!(get(address, "/version").await.contains("\"version\":"));

        guard.0.store(true, Ordering::Relaxed);
        for path in ["/metrics", "/version"] {
            let refused = get(address, path).await;
            assert!(refused.starts_with("HTTP/1.1 401") && refused.ends_with("who are you?\n"), "{refused}");
        }
        assert!(get(address, "/readyz?verbose").await.ends_with("\r\n\r\nok\n"), "probes need no credential");

        shutdown.cancel();
        server.await.unwrap();
    }

    #[test]
    fn a_taken_port_is_an_error_of_the_start() {
        let first = Http::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        assert_eq!(Http::bind(first.local_addr().unwrap()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
