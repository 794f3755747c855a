//! Helpers for tests of executors: an HTTP server on loopback, and attempts without a session.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, Response, StatusCode},
};
use bytes::Bytes;
use parking_lot::Mutex;
use quorus_node_base::net::addresses::AllowedAddresses;
use quorus_proto::v1;
use quorus_secrets::Secrets;
use serde_json::Value;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::{
    Services,
    attempt::{self, Attempt, AttemptHandle, Ending, Report},
    emit::{SignalError, SignalRequest, Signals},
    outgoing::Call,
};

/// A request that the server got.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) method: String,
    pub(super) path: String,
    pub(super) query: BTreeMap<String, String>,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Seen {
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

type Script = Arc<Mutex<Vec<(u16, String, Bytes)>>>;

/// An HTTP server for tests. Its paths:
/// - `/ok` answers `"fine"`.
/// - `/status/N` answers with status N.
/// - `/redirect?to=URL&status=302` redirects to the URL, `/loop` to itself.
/// - `/never` never answers.
/// - `/echo` answers with the request's body.
/// - `/script` and all other paths give the answers of [`Stub::script`] one after another, and
///   repeat the last one.
pub(super) struct Stub {
    pub(super) port: u16,
    /// Holds the same port of the other loopback address, so that no other server gets calls to
    /// `localhost`.
    _beside: Option<std::net::TcpListener>,
    requests: Arc<Mutex<Vec<Seen>>>,
    script: Script,
}

impl Stub {
    pub(super) async fn start() -> Self {
        let (listener, port, _beside) = loop {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = listener.local_addr().unwrap().port();
            match std::net::TcpListener::bind(("::1", port)) {
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {}
                beside => break (listener, port, beside.ok()),
            }
        };
        let (requests, script) = (Arc::<Mutex<Vec<Seen>>>::default(), Script::default());
        let router = Router::new().fallback(answer).with_state((requests.clone(), script.clone()));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { port, _beside, requests, script }
    }

    pub(super) fn base(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(super) fn requests(&self) -> Vec<Seen> {
        self.requests.lock().clone()
    }

    /// Sets the next answers: status, headers as `name: value` lines, and body.
    pub(super) fn script(&self, answers: &[(u16, &str, &str)]) {
        *self.script.lock() =
            answers.iter().map(|(status, headers, body)| (*status, (*headers).to_owned(), (*body).to_owned().into())).collect();
    }

    /// Sets one answer, whose body need not be text.
    pub(super) fn answer_with(&self, status: u16, headers: &str, body: &[u8]) {
        *self.script.lock() = vec![(status, headers.to_owned(), Bytes::copy_from_slice(body))];
    }

    /// Returns the address of a server that reads a request and closes the connection.
    pub(super) async fn hang_up(&self) -> std::net::SocketAddr {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut buffer = [0; 1024];
                tokio::io::AsyncReadExt::read(&mut stream, &mut buffer).await.ok();
            }
        });
        address
    }
}

/// Returns a local address that refuses connections: its port is bound, but no server listens
/// there.
pub(super) fn deaf() -> (tokio::net::TcpSocket, std::net::SocketAddr) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

async fn answer(State((requests, script)): State<(Arc<Mutex<Vec<Seen>>>, Script)>, request: Request) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    let url = reqwest::Url::parse(&format!("http://stub{}", parts.uri)).unwrap();
    let query: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    let path = parts.uri.path().to_owned();
    let seen =
        Seen { method: parts.method.to_string(), path: path.clone(), query: query.clone(), headers: parts.headers, body: body.clone() };
    requests.lock().push(seen);
    let plain = |status: u16, body: Body| Response::builder().status(status).body(body).unwrap();
    if path == "/ok" {
        return Response::builder().header("content-type", "application/json").body(Body::from("\"fine\"")).unwrap();
    }
    if let Some(status) = path.strip_prefix("/status/") {
        return plain(status.parse().unwrap(), Body::empty());
    }
    match path.as_str() {
        "/redirect" => {
            let status = query.get("status").map_or("302", String::as_str);
            return Response::builder().status(status).header("location", &query["to"]).body(Body::empty()).unwrap();
        }
        "/loop" => return Response::builder().status(302).header("location", "/loop").body(Body::empty()).unwrap(),
        "/never" => std::future::pending().await,
        "/echo" => return plain(200, Body::from(body)),
        _ => {}
    }
    let (status, headers, body) = {
        let mut script = script.lock();
        match script.len() {
            0 => (StatusCode::NOT_FOUND.as_u16(), String::new(), Bytes::new()),
            1 => script[0].clone(),
            _ => script.remove(0),
        }
    };
    let mut response = Response::builder().status(status);
    for line in headers.lines() {
        let (name, value) = line.split_once(": ").unwrap();
        response = response.header(name, value);
    }
    response.body(Body::from(body)).unwrap()
}

/// A GET without headers that may call private addresses.
pub(super) fn get(url: &str) -> Call {
    Call {
        method: reqwest::Method::GET,
        url: url.parse().unwrap(),
        headers: HeaderMap::new(),
        body: None,
        timeout: Some(Duration::from_secs(30)),
        body_max: 1024,
        private: true,
        confidential: false,
        follows_redirects: true,
        is_event: false,
    }
}

/// Records the signals that were sent.
#[derive(Default)]
pub(super) struct Signalled(pub(super) Mutex<Vec<SignalRequest>>);

#[tonic::async_trait]
impl Signals for Signalled {
    async fn signal(&self, ask: SignalRequest) -> Result<(), SignalError> {
        if ask.run_id == "ended" {
            return Err(SignalError { reason: "RUN_ENDED".to_owned(), message: "the run has ended".to_owned(), refused: true });
        }
        self.0.lock().push(ask);
        Ok(())
    }
}

/// Executes attempts without a session.
pub(super) struct Bench {
    pub(super) services: Arc<Services>,
    pub(super) signalled: Arc<Signalled>,
    pub(super) task: v1::Task,
}

/// An attempt that a test has started.
pub(super) struct Tried {
    pub(super) handle: AttemptHandle,
    reports: UnboundedReceiver<Report>,
    pub(super) checkpoints: Vec<Value>,
    pub(super) lines: Vec<String>,
}

impl Bench {
    pub(super) fn new(task_type: &str, request: &Value) -> Self {
        let signalled = Arc::<Signalled>::default();
        let allowed_addresses = AllowedAddresses::new(vec!["127.0.0.0/8".parse().unwrap()]);
        let secrets = Secrets::from_environment().with_value("token", "s3cr3t-value").with_value("odd", "a&b +~*\"");
        let secrets = secrets.with_value("umlaut", "pässwort-1");
        let services = Arc::new(Services::new(allowed_addresses, secrets, signalled.clone(), None));
        let task = v1::Task {
            lease: "lease".into(),
            r#type: task_type.to_owned(),
            namespace: "default".to_owned(),
            run_id: "r1".to_owned(),
            workflow: "release".to_owned(),
            step: "s1".to_owned(),
            attempt: 1,
            idempotency_key: "key-1".to_owned(),
            traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".to_owned(),
            input: Some(attempt::payload(request)),
            ..Default::default()
        };
        Self { services, signalled, task }
    }

    pub(super) fn start(&self) -> Tried {
        let (sender, reports) = unbounded_channel();
        let (attempt, handle) = Attempt::new(self.task.clone(), sender);
        tokio::spawn(attempt::run(self.services.clone(), attempt));
        Tried { handle, reports, checkpoints: Vec::new(), lines: Vec::new() }
    }

    pub(super) async fn run(&self) -> Ending {
        self.start().end().await
    }

    pub(super) async fn output(&self) -> Value {
        match self.run().await {
            Ending::Succeeded(output) => serde_json::from_slice(&output.data).unwrap(),
            other => panic!("expected success, got {other:?}"),
        }
    }

    pub(super) async fn failure(&self) -> v1::Failure {
        match self.run().await {
            Ending::Failed(failure) => failure,
            other => panic!("expected a failure, got {other:?}"),
        }
    }
}

impl Tried {
    /// Waits until the attempt ends. Confirms its checkpoints at once.
    pub(super) async fn end(&mut self) -> Ending {
        loop {
            if let Some(ending) = self.step().await {
                return ending;
            }
        }
    }

    /// Waits for the next report of the attempt. Returns the result if the attempt has ended.
    pub(super) async fn step(&mut self) -> Option<Ending> {
        match self.reports.recv().await.expect("an attempt reports its end") {
            Report::Ended { ending, .. } => Some(ending),
            Report::Checkpoint { number, payload, .. } => {
                self.checkpoints.push(serde_json::from_slice(&payload.data).unwrap());
                self.handle.committed.send_replace(number);
                None
            }
            Report::Line { text, .. } => {
                self.lines.push(text);
                None
            }
            Report::Progress { .. } => None,
        }
    }
}
