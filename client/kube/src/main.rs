//! `quorus-kube`: connects `quorus worker pod` to Kubernetes (ADR 0089).
//!
//! It reads the kubeconfig or the service account, and passes each request at a Unix socket on to the API server, with the
//! credentials. When it is ready, it prints the namespace of the context. It ends with its input, and so with its worker.

mod certificates;
mod kubeconfig;

use std::{
    error::Error,
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use clap::Parser;
use k8s_openapi::jiff::Timestamp;
use kube::{Client, config::ExecInteractiveMode};
use tokio::{
    net::UnixListener,
    signal::unix::{SignalKind, signal},
    sync::Mutex,
};

type Failure = Box<dyn Error + Send + Sync>;

/// The API server takes no larger request.
const BODY_BYTES_MAX: usize = 3 << 20;
/// After a failure, the credentials are read again, but not more often than this.
const RECONNECT_EVERY: Duration = Duration::from_secs(2);

/// How long the first request may take, which shows whether the certificates are accepted.
const TRY_WITHIN: Duration = Duration::from_secs(10);

/// Connects `quorus worker pod` to Kubernetes. The worker starts it
#[derive(Parser)]
#[command(version)]
struct Args {
    /// The Unix socket to serve, in a private folder
    socket: PathBuf,
    /// Context of the kubeconfig [default: the current one, or the service account]
    #[arg(long)]
    context: Option<String>,
}

struct Connection {
    context: Option<String>,
    client: Client,
    since: Instant,
    has_failed: bool,
}

#[expect(clippy::print_stdout, reason = "the worker reads it")]
#[expect(unsafe_code, reason = "it changes the environment")]
fn main() -> ExitCode {
    let args = Args::parse();
    // SAFETY: no thread was started yet.
    unsafe { kubeconfig::clean_no_proxy() };
    let Err(error) = serve(args) else { return ExitCode::SUCCESS };
    println!("{}", serde_json::json!({"error": with_causes(&*error)}));
    ExitCode::FAILURE
}

#[expect(clippy::print_stdout, reason = "the worker reads it")]
#[tokio::main(flavor = "current_thread")]
async fn serve(args: Args) -> Result<(), Failure> {
    // An error means that a library for cryptography is chosen already.
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    // A supervisor may signal all processes of a worker at once, and the worker still has to delete its pods.
    let _ignored = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?, signal(SignalKind::hangup())?];
    // The worker must stay with its pods if somebody switches the current context.
    let context = args.context.or_else(|| kubeconfig::read().ok()?.current_context).filter(|context| !context.is_empty());
    let client = connect(context.clone()).await?;
    // An earlier process may have left it.
    drop(std::fs::remove_file(&args.socket));
    let listener = UnixListener::bind(&args.socket)?;
    println!("{}", serde_json::json!({"namespace": client.default_namespace(), "context": context}));
    std::thread::spawn(move || {
        drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
        // A worker that was killed has left both.
        drop(std::fs::remove_file(&args.socket).and_then(|()| args.socket.parent().map_or(Ok(()), std::fs::remove_dir)));
        std::process::exit(0);
    });
    let connection = Arc::new(Mutex::new(Connection { context, client, since: Instant::now(), has_failed: false }));
    Ok(axum::serve(listener, Router::new().fallback(answer).with_state(connection)).await?)
}

async fn connect(context: Option<String>) -> Result<Client, Failure> {
    let mut config = kubeconfig::settings(context).await?;
    // The worker limits and repeats its requests, and a log may be silent for hours.
    (config.read_timeout, config.default_retry) = (None, false);
    if let Some(plugin) = &mut config.auth_info.exec {
        plugin.interactive_mode = Some(ExecInteractiveMode::Never);
    }
    let usual = Client::try_from(config.clone());
    let error = match &usual {
        Ok(client) => {
            tokio::time::timeout(TRY_WITHIN, client.apiserver_version()).await.ok().and_then(Result::err).map(|error| with_causes(&error))
        }
        Err(error) => Some(with_causes(error)),
    };
    if config.proxy_url.is_none() && error.is_some_and(|error| certificates::are_unusual(&error)) {
        certificates::client(config)
    } else {
        Ok(usual?)
    }
}

async fn answer(State(connection): State<Arc<Mutex<Connection>>>, request: Request) -> Response {
    let response = pass_on(&connection, request).await.unwrap_or_else(|error| {
        let message = format!("Kubernetes can't be reached: {}", with_causes(&*error));
        (StatusCode::BAD_GATEWAY, serde_json::json!({"message": message}).to_string()).into_response()
    });
    if matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::BAD_GATEWAY) {
        connection.lock().await.has_failed = true;
    }
    response
}

async fn pass_on(connection: &Mutex<Connection>, request: Request) -> Result<Response, Failure> {
    let client = {
        let mut connection = connection.lock().await;
        let has_expired = connection.client.valid_until().is_some_and(|until| until <= Timestamp::now());
        if (connection.has_failed || has_expired) && connection.since.elapsed() >= RECONNECT_EVERY {
            connection.since = Instant::now();
            (connection.client, connection.has_failed) = (connect(connection.context.clone()).await?, false);
        }
        connection.client.clone()
    };
    let (mut head, body) = request.into_parts();
    head.headers.remove(header::HOST);
    let response = client.send(Request::from_parts(head, to_bytes(body, BODY_BYTES_MAX).await?.into())).await?;
    Ok(response.map(Body::new))
}

fn with_causes(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}
