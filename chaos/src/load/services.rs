//! `quorus-chaos services`: the [last check](quorus_workload::services) of a real cluster on this machine.

use std::{net::Ipv4Addr, path::PathBuf, process::ExitCode, sync::Arc};

use anyhow::Context as _;
use parking_lot::Mutex;
use quorus_check::record::{Checked, Services, folder::Folder};
use quorus_workload::{services::LastCheck, site::RealSite};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::{experiment::day::target::must_be_local, stage::network};

/// Tries all services on each node of an idle cluster on this machine. Drains and undrains nodes, so that others lead
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The results folder
    dir: PathBuf,
    /// All nodes, separated by commas
    #[arg(long, value_delimiter = ',', required = true, value_name = "ADDRESS")]
    endpoints: Vec<String>,
}

/// Runs the command. The exit code is 1 if a service does not work.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(must_be_local(&args.endpoints, false).is_ok(), "the nodes must be on this machine, because they call this program");
    let folder = Folder::create(&args.dir)?;
    let address = if network::is_inside() { network::GATEWAY } else { Ipv4Addr::LOCALHOST };
    let listener = TcpListener::bind((address, 0)).await.context("opening a port for the calls of the nodes")?;
    let receiver = format!("http://{}", listener.local_addr()?);
    let bodies = Arc::new(Mutex::new(String::new()));
    let received = bodies.clone();
    let router = axum::Router::new().fallback(move |body: String| async move { received.lock().push_str(&body) });
    let _server = AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, router).into_future()));
    let (site, has_received) = (RealSite::new(&args.endpoints)?, |mark: &str| bodies.lock().contains(mark));
    let last_check = LastCheck { site: &site, receiver: &receiver, has_received: &has_received, favour: None }.run().await;
    for check in &last_check {
        anstream::println!("node {}, {}: {}", check.node, check.service, serde_json::to_string(&check.outcome)?.trim_matches('"'));
    }
    let has_failed = last_check.iter().any(|check| matches!(check.outcome, Checked::Fails(_)));
    folder.write_json("services.json", &Services { last_check, ..Services::default() })?;
    Ok(ExitCode::from(u8::from(has_failed)))
}
