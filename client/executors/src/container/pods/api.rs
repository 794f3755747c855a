//! Calls the API of Kubernetes, through the program `quorus-kube`. That has the credentials, and ends with the worker.

use std::{
    fmt,
    fs::Permissions,
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use reqwest::{Method, RequestBuilder, Response, header};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::super::program::Program;

const PROGRAM: &str = "quorus-kube";
/// Time limit of a request, or of the beginning of a stream. A webhook may take 30 s.
const ANSWER_WITHIN: Duration = Duration::from_secs(40);
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// Asks for an answer without the pod's spec and status.
const ONLY_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The status of HTTP. 0 if there was no answer.
    pub(super) code: u16,
    pub(super) message: String,
}

impl Refusal {
    pub(super) const NOT_FOUND: u16 = 404;
    /// The object exists already, or has changed.
    pub(super) const CONFLICT: u16 = 409;

    fn without_answer(why: impl fmt::Display) -> Self {
        Self { code: 0, message: format!("Kubernetes has not answered: {why}") }
    }
}

impl From<reqwest::Error> for Refusal {
    fn from(error: reqwest::Error) -> Self {
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |&cause| cause.source());
        Self::without_answer(causes.last().map(ToString::to_string).unwrap_or_default())
    }
}

/// The API, for one namespace. Paths are relative to that, such as `pods/NAME`.
#[derive(Debug)]
pub(super) struct Api {
    http: reqwest::Client,
    namespace: String,
    _program: AbortOnDropHandle<()>,
    _folder: TempDir,
}

impl Api {
    pub(super) async fn connect(context: Option<String>, namespace: Option<String>) -> Result<Self, String> {
        allow_many_connections();
        let folder = tempfile::Builder::new().prefix(PROGRAM).permissions(Permissions::from_mode(0o700)).tempdir();
        let folder = folder.map_err(|error| format!("can't make a temporary folder: {error}"))?;
        let socket = folder.path().join("socket");
        let (child, ready) = start(&socket, context.as_deref()).await?;
        // An error means that a library for cryptography is chosen already.
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let http = reqwest::Client::builder().unix_socket(socket.clone()).no_proxy().no_gzip().tls_certs_only([]);
        Ok(Self {
            http: http.user_agent(concat!("quorus/", env!("CARGO_PKG_VERSION"))).build().map_err(|error| error.to_string())?,
            namespace: namespace.unwrap_or_else(|| ready["namespace"].as_str().unwrap_or("default").to_owned()),
            _program: AbortOnDropHandle::new(tokio::spawn(keep(child, socket, ready["context"].as_str().map(str::to_owned)))),
            _folder: folder,
        })
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("http://kubernetes/api/v1/namespaces/{}/{path}", self.namespace))
    }

    /// `None` if there is no such object.
    pub(super) async fn get(&self, path: &str) -> Result<Option<Value>, Refusal> {
        found(call(self.request(Method::GET, path)).await)
    }

    pub(super) async fn list(&self, resource: &str, label: &str) -> Result<Value, Refusal> {
        call(self.request(Method::GET, resource).query(&[("labelSelector", label)])).await
    }

    /// Returns the object as the server has it.
    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<Value, Refusal> {
        call(self.request(Method::POST, path).json(object)).await
    }

    /// Adds labels and annotations. `None` if there is no such object.
    pub(super) async fn patch(&self, path: &str, metadata: &Value) -> Result<Option<Value>, Refusal> {
        let request = self.request(Method::PATCH, path).header(header::CONTENT_TYPE, "application/merge-patch+json");
        found(call(request.header(header::ACCEPT, ONLY_METADATA).body(json!({"metadata": metadata}).to_string())).await)
    }

    /// Deletes an object, unless it has changed since it was read. It is no error if it is gone.
    pub(super) async fn delete(&self, resource: &str, object: &Value, grace_seconds: u64) -> Result<(), Refusal> {
        let metadata = &object["metadata"];
        let unchanged = json!({"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]});
        let request = self.request(Method::DELETE, &format!("{resource}/{}", metadata["name"].as_str().unwrap_or_default()));
        found(call(request.json(&json!({"gracePeriodSeconds": grace_seconds, "preconditions": unchanged}))).await).map(drop)
    }

    /// An answer whose body may take any time, such as a log or a watch.
    pub(super) async fn stream(&self, path: &str) -> Result<Response, Refusal> {
        in_time(send(self.request(Method::GET, path))).await
    }

    /// Such as 34 for Kubernetes 1.34. `None` if the server does not say it.
    pub(super) async fn minor_version(&self) -> Option<u32> {
        call(self.http.get("http://kubernetes/version")).await.ok()?["minor"].as_str()?.trim_end_matches('+').parse().ok()
    }

    /// True if the worker has a right in the namespace. `resource` may be like `pods/log`.
    pub(super) async fn may(&self, verb: &str, resource: &str) -> Result<bool, Refusal> {
        let (resource, part) = resource.split_once('/').unwrap_or((resource, ""));
        let attributes = json!({"namespace": self.namespace, "verb": verb, "resource": resource, "subresource": part});
        let request = self.http.post("http://kubernetes/apis/authorization.k8s.io/v1/selfsubjectaccessreviews");
        Ok(call(request.json(&json!({"spec": {"resourceAttributes": attributes}}))).await?["status"]["allowed"] == true)
    }
}

fn found(answer: Result<Value, Refusal>) -> Result<Option<Value>, Refusal> {
    match answer {
        Err(Refusal { code: Refusal::NOT_FOUND, .. }) => Ok(None),
        answer => answer.map(Some),
    }
}

async fn in_time<T>(answer: impl Future<Output = Result<T, Refusal>>) -> Result<T, Refusal> {
    let late = || Refusal::without_answer(format!("{} s have passed", ANSWER_WITHIN.as_secs()));
    tokio::time::timeout(ANSWER_WITHIN, answer).await.map_err(|_| late())?
}

async fn call(request: RequestBuilder) -> Result<Value, Refusal> {
    in_time(async { Ok(send(request).await?.json().await?) }).await
}

async fn send(request: RequestBuilder) -> Result<Response, Refusal> {
    let response = request.send().await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    // Without the `Status` of Kubernetes, the answer is from something between, and says nothing about the object.
    let body: Value = serde_json::from_str(&response.text().await?).unwrap_or_default();
    let message = body["message"].as_str().ok_or_else(|| Refusal::without_answer(status))?;
    Err(Refusal { code: status.as_u16(), message: message.split_whitespace().collect::<Vec<_>>().join(" ") })
}

/// Starts the program, and returns it with what it has said when it was ready.
async fn start(socket: &Path, context: Option<&str>) -> Result<(Child, Value), String> {
    let beside = std::env::current_exe().ok().map(|this| this.with_file_name(PROGRAM)).filter(|path| path.is_file());
    let program = Program {
        path: beside.unwrap_or_else(|| PROGRAM.into()),
        arguments: Vec::from_iter(context.map(|name| format!("--context={name}"))),
    };
    let mut child =
        program.command([socket]).stdin(Stdio::piped()).stderr(Stdio::inherit()).spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => format!("`{PROGRAM}` is neither beside this program nor in PATH; each package of Quorus has it"),
            _ => format!("`{PROGRAM}` can't be started: {error}"),
        })?;
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout).read_line(&mut line).await.map_err(|error| format!("`{PROGRAM}`: {error}"))?;
    }
    let ready: Value = serde_json::from_str(&line).map_err(|_| format!("`{PROGRAM}` has ended at its start"))?;
    match ready["error"].as_str() {
        Some(why) => Err(format!("Kubernetes can't be asked; check KUBECONFIG and `--kube-context`: {why}")),
        None => Ok((child, ready)),
    }
}

/// Starts the program again whenever it has ended.
async fn keep(mut child: Child, socket: PathBuf, context: Option<String>) {
    loop {
        // `wait` would close it.
        let _input = child.stdin.take();
        let status = child.wait().await;
        warn!(?status, "`{PROGRAM}` has ended, and is started again");
        tokio::time::sleep(RESTART_AFTER).await;
        match start(&socket, context.as_deref()).await {
            Ok((next, _)) => child = next,
            Err(error) => warn!(error, "`{PROGRAM}` can't be started again"),
        }
    }
}

/// The log of each running pod takes a connection here, and two in the program. The usual soft limit is 1,024.
fn allow_many_connections() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _refused = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}
