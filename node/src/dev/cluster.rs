//! Runs a development cluster: starts all nodes, waits until they are ready, watches them, and
//! stops them.
//!
//! If a node dies, this is reported, and the other nodes keep running, because this is what people
//! want to see. The node is restarted only with `--restart`.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _},
    os::unix::process::ExitStatusExt as _,
    process::ExitStatus,
    time::Duration,
};

use anyhow::{Context as _, bail};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
    time::{self, Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    Options, card,
    child::{self, Exited, Stop},
    console,
    layout::Layout,
    probe,
    worker::Worker,
};

/// How long all nodes together may take to become ready. A new cluster needs a second or two.
const READY_PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two checks whether the nodes are ready.
const READY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node may take to stop in order. After that, it is killed.
const STOP_PATIENCE: Duration = Duration::from_secs(20);
/// With `--restart`: the pause before a dead node is restarted. It is long enough to see the effect
/// of the failure.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Runs a cluster until the user stops it.
pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    let layout = Layout::new(&options)?;
    for node in &layout.nodes {
        child::check_addresses(&options.flags, node.grpc, node.http)?;
    }
    let signals = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let (exits, exited) = mpsc::unbounded_channel();
    let stop = Stop::default();
    if options.attached {
        cancel_at_end_of_input(stop.at_once.clone());
    }
    let hung_up = CancellationToken::new();
    tokio::spawn(on_hangups(signal(SignalKind::hangup())?, hung_up.clone(), io::stdout().is_terminal() || io::stderr().is_terminal()));
    let mut cluster =
        Cluster { layout, options, stop, exits, exited, signals, hung_up, alive: BTreeMap::new(), restarts: BTreeMap::new(), worker: None };
    let result = cluster.live().await;
    cluster.stop().await;
    card::remove(&cluster.layout);
    result
}

/// In a terminal, SIGHUP means that the terminal was closed. Elsewhere, as under `nohup`, it must not stop the cluster.
async fn on_hangups(mut hangup: Signal, hung_up: CancellationToken, has_terminal: bool) {
    while hangup.recv().await.is_some() {
        if has_terminal {
            console::say("stops because of SIGHUP");
            hung_up.cancel();
        } else {
            console::say("goes on after SIGHUP; SIGTERM stops the cluster");
        }
    }
}

fn cancel_at_end_of_input(token: CancellationToken) {
    // The runtime would wait for a task that reads the input, so this is a thread.
    std::thread::spawn(move || {
        // An error ends the input, too.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        token.cancel();
    });
}

struct Cluster {
    layout: Layout,
    options: Options,
    stop: Stop,
    exits: mpsc::UnboundedSender<Exited>,
    exited: mpsc::UnboundedReceiver<Exited>,
    signals: (Signal, Signal),
    /// Cancelled when the terminal was closed.
    hung_up: CancellationToken,
    /// Process ids of the running nodes, by node id.
    alive: BTreeMap<u16, u32>,
    /// When dead nodes are restarted, by node id.
    restarts: BTreeMap<u16, Instant>,
    worker: Option<Worker>,
}

enum Next {
    Exited(Exited),
    Restart(u16),
    WorkerExited(io::Result<ExitStatus>),
    Stop,
}

impl Cluster {
    async fn live(&mut self) -> anyhow::Result<()> {
        for id in 1..=self.options.nodes {
            self.start(id)?;
        }
        if !self.become_ready().await? {
            return Ok(());
        }
        let pids: Vec<u32> = self.alive.values().copied().collect();
        if !self.options.worker_queues.is_empty() {
            self.worker = Some(Worker::start(&self.layout, &self.options)?);
        }
        if self.options.attached {
            console::card(&card::of(&self.layout, &self.alive, self.options.restart)?);
        } else {
            console::banner(&self.layout, &pids, &self.options.worker_queues);
        }
        loop {
            match self.next().await {
                Next::Stop => return Ok(()),
                Next::Restart(id) => {
                    self.restarts.remove(&id);
                    self.start(id)?;
                    console::say(&format!("node {id} starts again (pid {})", self.alive.get(&id).copied().unwrap_or_default()));
                }
                Next::WorkerExited(status) => {
                    self.worker = None;
                    console::say(&format!("the worker ended ({}); `quorus worker exec` starts another one", describe(&status)));
                }
                Next::Exited(exit) => {
                    self.node_exited(&exit);
                    if self.alive.is_empty() && self.restarts.is_empty() {
                        bail!("all nodes have ended");
                    }
                }
            }
        }
    }

    fn start(&mut self, id: u16) -> anyhow::Result<()> {
        let node = self.layout.nodes.get(usize::from(id) - 1).context("no such node")?;
        let pid = child::start(node, &self.layout, &self.options, &self.stop, &self.exits)?;
        self.alive.insert(id, pid);
        card::write(&self.layout, &self.alive, self.options.restart)
    }

    /// Waits until all nodes are ready. Returns false if the user stops the cluster before that.
    async fn become_ready(&mut self) -> anyhow::Result<bool> {
        let deadline = Instant::now() + READY_PATIENCE;
        loop {
            let mut waits = Vec::new();
            for node in &self.layout.nodes {
                match probe::get(node.http, "/readyz").await {
                    Ok(answer) if answer.status == 200 => {}
                    Ok(answer) => waits.push(format!("node {}:\n{}", node.id, answer.body.trim_end())),
                    Err(error) => waits.push(format!("node {}: {error}", node.id)),
                }
            }
            if waits.is_empty() {
                return Ok(true);
            }
            if Instant::now() > deadline {
                bail!("not ready after {} s:\n{}", READY_PATIENCE.as_secs(), waits.join("\n"));
            }
            let next = tokio::select! {
                next = self.next() => next,
                () = sleep(READY_INTERVAL) => continue,
            };
            match next {
                Next::Stop => return Ok(false),
                Next::Restart(_) | Next::WorkerExited(_) => {}
                Next::Exited(exit) => {
                    let log =
                        self.layout.nodes.get(usize::from(exit.id) - 1).map(|node| node.log.display().to_string()).unwrap_or_default();
                    self.alive.remove(&exit.id);
                    bail!("node {} ended while it started ({}); its log is {log}", exit.id, describe(&exit.status));
                }
            }
        }
    }

    async fn next(&mut self) -> Next {
        let restart = self.restarts.iter().min_by_key(|(_, at)| **at).map(|(id, at)| (*id, *at));
        tokio::select! {
            Some(exit) = self.exited.recv() => Next::Exited(exit),
            _ = self.signals.0.recv() => Next::Stop,
            _ = self.signals.1.recv() => Next::Stop,
            () = self.hung_up.cancelled() => Next::Stop,
            () = self.stop.at_once.cancelled() => Next::Stop,
            status = wait_for_worker(self.worker.as_mut()) => Next::WorkerExited(status),
            id = wait_for_restart(restart) => Next::Restart(id),
        }
    }

    fn node_exited(&mut self, exit: &Exited) {
        self.alive.remove(&exit.id);
        if let Err(error) = card::write(&self.layout, &self.alive, self.options.restart) {
            console::say(&format!("{error:#}"));
        }
        let more = if self.options.restart {
            self.restarts.insert(exit.id, Instant::now() + RESTART_DELAY);
            format!("starts again in {} s", RESTART_DELAY.as_secs())
        } else {
            format!("{} of {} nodes continue", self.alive.len(), self.options.nodes)
        };
        // A node can't log its own crash. Game days look for this line.
        if let Some(node) = self.layout.nodes.iter().find(|node| node.id == exit.id) {
            let line = format!("dev: the node ended ({})\n", describe(&exit.status));
            let log = std::fs::File::options().append(true).open(&node.log);
            if let Err(error) = log.and_then(|mut log| io::Write::write_all(&mut log, line.as_bytes())) {
                console::say(&format!("writing {}: {error}", node.log.display()));
            }
        }
        console::say(&format!("node {} ended ({}); {more}", exit.id, describe(&exit.status)));
    }

    /// Stops the worker and then all nodes in order. Kills them if that takes too long, or if the
    /// user asks a second time.
    async fn stop(&mut self) {
        if let Some(mut worker) = self.worker.take() {
            console::say("stops the worker");
            worker.terminate();
            tokio::select! {
                _ = time::timeout(STOP_PATIENCE, worker.wait()) => {}
                _ = self.signals.0.recv() => self.stop.at_once.cancel(),
                _ = self.signals.1.recv() => self.stop.at_once.cancel(),
            }
        }
        if !self.alive.is_empty() {
            console::say("stops all nodes");
        }
        self.stop.in_order.cancel();
        let patience = time::sleep(STOP_PATIENCE);
        tokio::pin!(patience);
        while !self.alive.is_empty() {
            tokio::select! {
                Some(exit) = self.exited.recv() => {
                    self.alive.remove(&exit.id);
                    if !exit.status.as_ref().is_ok_and(ExitStatus::success) {
                        console::say(&format!("node {} did not stop in order ({})", exit.id, describe(&exit.status)));
                    }
                }
                _ = self.signals.0.recv() => self.stop.at_once.cancel(),
                _ = self.signals.1.recv() => self.stop.at_once.cancel(),
                () = &mut patience, if !self.stop.at_once.is_cancelled() => {
                    console::say("some nodes take too long; kills them");
                    self.stop.at_once.cancel();
                }
            }
        }
    }
}

async fn wait_for_restart(restart: Option<(u16, Instant)>) -> u16 {
    match restart {
        Some((id, at)) => {
            sleep_until(at).await;
            id
        }
        None => std::future::pending().await,
    }
}

async fn wait_for_worker(worker: Option<&mut Worker>) -> io::Result<ExitStatus> {
    match worker {
        Some(worker) => worker.wait().await,
        None => std::future::pending().await,
    }
}

fn describe(status: &io::Result<ExitStatus>) -> String {
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => status.to_string(),
        },
        Err(error) => error.to_string(),
    }
}
