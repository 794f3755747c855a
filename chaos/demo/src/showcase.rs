//! `make demo OPEN=1`: after the proof, the cluster is filled with typical runs, and stays open.
//!
//! The workflows and the script that starts their runs are in the folder `showcase`.

use std::{collections::BTreeMap, convert::Infallible, env, fs, path::Path, time::Duration};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{
    cluster::Cluster,
    process::Process,
    workers::{WorkerProgram, Workers},
};
use quorus_sdk::Client;
use serde_json::json;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use crate::{Stage, show, story};

/// The files of the folder `showcase`, by name.
const FILES: [(&str, &str); 7] = [
    ("certificates.yaml", include_str!("../showcase/certificates.yaml")),
    ("data.yaml", include_str!("../showcase/data.yaml")),
    ("fill.sh", include_str!("../showcase/fill.sh")),
    ("patch-hosts.yaml", include_str!("../showcase/patch-hosts.yaml")),
    ("release.yaml", include_str!("../showcase/release.yaml")),
    ("rules.yaml", include_str!("../showcase/rules.yaml")),
    ("tenants.yaml", include_str!("../showcase/tenants.yaml")),
];
/// The regions of the first three nodes, by node id.
const REGIONS: [(u64, &str); 3] = [(1, "eu-west"), (2, "eu-central"), (3, "us-east")];
/// The folder for the files of steps, beside the data folders of the nodes.
const STORAGE: &str = "storage";
/// Time limit of the script, which takes a minute or two.
const FILL_PATIENCE: Duration = Duration::from_secs(600);
/// Pause between two checks of the processes.
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// How long a killed node stays down, so that the console can show which node takes over its shards.
const ABSENCE: Duration = Duration::from_secs(20);
/// Pause between two runs that the open cluster starts.
const RUN_INTERVAL: Duration = Duration::from_secs(30);

/// Puts each of the first nodes into a region, and lets people change runs in its console.
pub(super) fn prepare(cluster: &mut Cluster) {
    for (id, region) in REGIONS {
        configure(cluster, id, region);
    }
}

/// Gives a new node the settings of the one that it replaces.
pub(super) fn prepare_successor(cluster: &mut Cluster, new: u64, lost: u64) {
    if let Some((_, region)) = REGIONS.into_iter().find(|(id, _)| *id == lost) {
        configure(cluster, new, region);
    }
}

fn configure(cluster: &mut Cluster, id: u64, region: &str) {
    cluster.set_variable(id, "QUORUS_LABELS", &format!("region={region}"));
    cluster.set_variable(id, "QUORUS_CONSOLE", "write");
    cluster.set_variable(id, "QUORUS_FILES", &cluster.data_of(id).with_file_name(STORAGE).to_string_lossy());
    cluster.set_variable(id, "QUORUS_UNVERIFIED_APPROVALS", "allow");
}

/// Fills the cluster, says what to try, and keeps the cluster busy. It returns only after an error.
pub(super) async fn keep_open(stage: &mut Stage, folder: &Path) -> anyhow::Result<Infallible> {
    let cluster = stage.cluster.as_mut().context("there is no cluster")?;
    let endpoints = cluster.endpoints();
    if let Some(mut workers) = stage.workers.take() {
        workers.stop().await;
    }
    let workers = stage.workers.insert(start_workers(folder, &endpoints)?);
    let console = format!("http://{}/ui/", cluster.http_addresses().last().context("there is no node")?);
    show::note(&format!("starting typical runs, which takes a minute or two: {console}runs"));
    fill(folder, &endpoints).await?;
    suggest(cluster, folder, &console);

    let client = Client::with_endpoints(endpoints)?;
    tokio::select! {
        never = start_runs(&client) => match never {},
        result = restart_killed(cluster, workers) => result,
    }
}

/// Starts two workers with a price, and with a storage for the files of steps.
fn start_workers(folder: &Path, endpoints: &[String]) -> anyhow::Result<Workers> {
    let storage = folder.join(STORAGE);
    fs::create_dir_all(&storage).with_context(|| format!("making {}", storage.display()))?;
    let mut program = WorkerProgram::exec(&folder.join("quorus"), 8);
    // The price is high, because the steps take less than a second.
    program.arguments.extend(["--price", "usd=360/h", "--files", &storage.to_string_lossy()].map(str::to_owned));
    Workers::start_each(program, folder, BTreeMap::from([(1, endpoints.to_vec()), (2, endpoints.to_vec())]))
}

/// A shell script. When this is dropped, the script is killed together with its commands.
struct Script(Process);

impl Drop for Script {
    fn drop(&mut self) {
        self.0.kill_group();
    }
}

/// Executes `fill.sh`, with the program `quorus` of the folder.
async fn fill(folder: &Path, endpoints: &[String]) -> anyhow::Result<()> {
    let showcase = folder.join("showcase");
    fs::create_dir_all(&showcase).with_context(|| format!("making {}", showcase.display()))?;
    for (name, text) in FILES {
        fs::write(showcase.join(name), text).with_context(|| format!("writing {name}"))?;
    }
    let mut path = vec![folder.to_owned()];
    path.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    let mut command = Command::new("sh");
    command.arg(showcase.join("fill.sh")).env("PATH", env::join_paths(path)?);
    command.env("QUORUS_ENDPOINTS", endpoints.join(",")).env("QUORUS_NAMESPACE", "default");
    let mut script = Script(Process::start("fill.sh", command, &folder.join("fill.log"))?);
    let deadline = Instant::now() + FILL_PATIENCE;
    while Instant::now() < deadline {
        match script.0.status()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => bail!("fill.sh has failed with {status}"),
            None => sleep(LOOK_AGAIN).await,
        }
    }
    bail!("fill.sh is not at its end after {} s", FILL_PATIENCE.as_secs())
}

/// Prints what people can look at and try. `console` is the address of the last node's console.
fn suggest(cluster: &Cluster, folder: &Path, console: &str) {
    let run = |id: &str| format!("{console}run?id={id}");
    show::choices(
        "\nLook at",
        &[
            ("what needs a person", console.to_owned()),
            ("a release that failed and was undone", run("release-2.14.0")),
            ("200 hosts, of which 3 failed", run("patch-fleet")),
            ("a run with child runs", run("onboard-north")),
        ],
    );
    let mut tries = vec![("approve a release", run("release-2.14.1")), ("retry a failed step", run("renew-pay"))];
    // The first node is the preferred leader of the first group.
    if let Some((id, pid)) = cluster.pids().pop_first() {
        tries.push(("open the map of the cluster", format!("{console}cluster")));
        tries.push(("and kill the leader in another terminal", format!("kill -9 {pid}    # node {id}; the demo starts it again")));
    }
    show::choices("\nTry", &tries);
    show::choices(
        "\nIn another terminal",
        &[
            ("find the cluster", format!("export PATH=\"{}:$PATH\" QUORUS_ENDPOINTS={}", folder.display(), cluster.endpoints().join(","))),
            ("ask why a run waits", "quorus runs why train-fraud".to_owned()),
            ("give it a worker", "quorus worker exec --queue gpu".to_owned()),
            ("send a signal", "quorus runs signal onboard-east signed --payload '{}'".to_owned()),
        ],
    );
    show::choices("\nThe cluster is open. Ctrl-C stops it, and deletes its data.", &[]);
}

/// Starts a run now and then. Every other one is a slow release, whose logs people can follow.
async fn start_runs(client: &Client) -> Infallible {
    let mut number = 0_u64;
    loop {
        let version = format!("2.15.{}", number / 2);
        let (workflow, id, input) = if number.is_multiple_of(2) {
            ("release", format!("release-{version}"), json!({ "version": version, "pace": 1.5 }))
        } else {
            ("sync-orders", format!("sync-{}", 100 + number / 2), json!({ "rows": number * 3701 % 9000 }))
        };
        // People may have killed two nodes, or deleted the workflow. The demo continues.
        if let Err(error) = story::start(client, workflow, &id, &input, 0).await {
            show::problem(&format!("{error:#}"));
        }
        number += 1;
        sleep(RUN_INTERVAL).await;
    }
}

/// Starts the nodes and workers again that people have killed.
async fn restart_killed(cluster: &mut Cluster, workers: &mut Workers) -> anyhow::Result<Infallible> {
    let mut due = BTreeMap::<u64, Instant>::new();
    loop {
        for (id, status) in cluster.bury() {
            show::shout(&format!("node {id} has ended ({status}), and starts again in {} s", ABSENCE.as_secs()));
            due.insert(id, Instant::now() + ABSENCE);
        }
        for id in cluster.ids() {
            if due.get(&id).is_some_and(|time| *time <= Instant::now()) {
                due.remove(&id);
                let pid = cluster.start_node(id)?;
                show::shout(&format!("node {id} starts again (pid {pid})"));
            }
        }
        for (number, status) in workers.bury() {
            let pid = workers.start_worker(number)?;
            show::shout(&format!("worker {number} has ended ({status}), and starts again (pid {pid})"));
        }
        sleep(LOOK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_contains_every_file_of_the_showcase() {
        let folder = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/showcase")).unwrap();
        let mut names: Vec<String> = folder.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        assert_eq!(names, FILES.map(|(name, _)| name));
    }
}
