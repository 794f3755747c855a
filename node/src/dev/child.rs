//! Runs a node as a child process: starts it, copies its output, and stops it.

use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    net::SocketAddr,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    sync::LazyLock,
};

use anyhow::Context as _;
use quorus_node_base::child_process::die_with_parent;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader},
    process::{Child, Command},
    sync::mpsc,
};
use tokio_util::sync::CancellationToken;

use super::{
    Options, console,
    layout::{Layout, NodeLayout},
    worker,
};

/// Log settings of the nodes, unless the environment has others. The output of a node is a pipe,
/// but people read it. So it is text without details such as elections.
const LOG_DEFAULTS: [(&str, &str); 2] =
    [("QUORUS_LOG_FORMAT", "human"), ("RUST_LOG", "info,quorus_raft=warn,quorus_node_leader::actors=warn")];

/// The end of a node's process.
#[derive(Debug)]
pub(super) struct Exited {
    pub id: u16,
    pub status: std::io::Result<ExitStatus>,
}

/// Tokens that stop the nodes: `in_order` asks them to stop, `at_once` kills them.
#[derive(Clone, Debug, Default)]
pub(super) struct Stop {
    pub in_order: CancellationToken,
    pub at_once: CancellationToken,
}

/// Starts a node, and returns its process id. The end of the process is sent to `exits`.
pub(super) fn start(
    node: &NodeLayout,
    layout: &Layout,
    options: &Options,
    stop: &Stop,
    exits: &mpsc::UnboundedSender<Exited>,
) -> anyhow::Result<u32> {
    // The path is read once. If the file is replaced later, `current_exe` returns a path that does not exist.
    static PROGRAM: LazyLock<std::io::Result<PathBuf>> = LazyLock::new(std::env::current_exe);
    let program = PROGRAM.as_ref().context("finding the program of this process")?;
    let mut command = Command::new(program);
    command
        .arg("serve")
        .args(["--node-id", &node.id.to_string(), "--peers", &layout.peers(), "--bootstrap-expect", &options.nodes.to_string()])
        .args(["--listen", &node.grpc.to_string(), "--http-listen", &node.http.to_string()])
        .arg("--data-dir")
        .arg(&node.data)
        .args(defaults(&options.flags))
        .args(options.secure.then_some("--secure"))
        .args(&options.flags)
        .envs(worker::own_storage(layout, options).map(|folder| (worker::FILES, folder)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // In a process group of its own, the node does not get Ctrl-C. Only this process gets it,
        // and then stops the nodes in order.
        .process_group(0);
    if !options.quiet && anstream::AutoStream::choice(&std::io::stderr()) != anstream::ColorChoice::Never {
        command.env("CLICOLOR_FORCE", "1");
    }
    for (name, text) in LOG_DEFAULTS {
        if std::env::var_os(name).is_none() {
            command.env(name, text);
        }
    }
    die_with_parent(&mut command);
    let mut child = command.spawn().context("starting a node")?;
    let pid = child.id().context("the node ended at once")?;
    let log = OpenOptions::new().create(true).append(true).open(&node.log).with_context(|| format!("opening {}", node.log.display()))?;
    if let Some(stdout) = child.stdout.take() {
        tokio::spawn(follow(stdout, node.id, log.try_clone()?, options.quiet));
    }
    if let Some(stderr) = child.stderr.take() {
        tokio::spawn(follow(stderr, node.id, log, options.quiet));
    }
    tokio::spawn(watch(child, node.id, stop.clone(), exits.clone()));
    Ok(pid)
}

/// Copies the output of a node to its log file, and to the terminal unless `quiet` is set.
async fn follow(output: impl AsyncRead + Unpin, id: u16, mut log: File, quiet: bool) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        // Ignore errors, such as a full disk. If this loop stopped, the pipe would fill up and
        // block the node.
        let _ = writeln!(log, "{}", anstream::adapter::strip_str(&line));
        if !quiet {
            console::log_line(id, &line);
        }
    }
}

async fn watch(mut child: Child, id: u16, stop: Stop, exits: mpsc::UnboundedSender<Exited>) {
    let ended = tokio::select! {
        status = child.wait() => Some(status),
        () = stop.in_order.cancelled() => None,
    };
    let status = match ended {
        Some(status) => status,
        None => {
            terminate(&child);
            tokio::select! {
                status = child.wait() => status,
                () = stop.at_once.cancelled() => match child.start_kill() {
                    Ok(()) => child.wait().await,
                    Err(error) => Err(error),
                },
            }
        }
    };
    // Sending fails if the receiver was dropped. Then the end of the node does not matter.
    let _ = exits.send(Exited { id, status });
}

pub(super) fn terminate(child: &Child) {
    // The child was not waited for yet, so the process id is still its own.
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        let _has_ended = kill_process(pid, Signal::TERM);
    }
}

/// Flags whose values differ from the defaults of `quorusd serve`, for trying things out on one machine. Steps can
/// call services on the same machine, the web console can make changes, and approvals need no verified identity.
/// Flags that the user sets take precedence.
fn defaults(flags: &[String]) -> Vec<&'static str> {
    const DEFAULTS: [[&str; 2]; 3] =
        [["--http-allow-private", "127.0.0.0/8,::1/128"], ["--unverified-approvals", "allow"], ["--console", "write"]];
    DEFAULTS.into_iter().filter(|[name, _]| !is_given(flags, name)).flatten().collect()
}

/// Refuses addresses at which this process would not find a node that it expects at `grpc` and `http`. The same port on
/// all interfaces is fine.
pub(super) fn check_addresses(flags: &[String], grpc: SocketAddr, http: SocketAddr) -> anyhow::Result<()> {
    let words: Vec<&str> = flags.iter().flat_map(|flag| flag.splitn(2, '=')).collect();
    for (name, own, expected) in [("--listen", "--port", grpc), ("--http-listen", "--http-port", http)] {
        // The last one counts. The node itself refuses a value that is no address.
        let given = words.windows(2).rev().find(|pair| pair[0] == name).and_then(|pair| pair[1].parse::<SocketAddr>().ok());
        if let Some(given) = given.filter(|given| *given != expected && !(given.ip().is_unspecified() && given.port() == expected.port())) {
            anyhow::bail!(
                "with `{name} {given}`, the node would not be found at {expected}; choose the port with `{own} PORT`, before the `--`"
            );
        }
    }
    Ok(())
}

fn is_given(flags: &[String], name: &str) -> bool {
    flags.iter().any(|flag| flag.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('=')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_of_the_caller_takes_the_place_of_a_default() {
        let with = |flags: &[&str]| defaults(&flags.iter().map(|flag| (*flag).to_owned()).collect::<Vec<_>>());
        let console = ["--console", "write"];
        assert_eq!(with(&[]), [["--http-allow-private", "127.0.0.0/8,::1/128"], ["--unverified-approvals", "allow"], console].concat());
        assert_eq!(with(&["--unverified-approvals=refuse"]), [["--http-allow-private", "127.0.0.0/8,::1/128"], console].concat());
        assert_eq!(with(&["--unverified-approvals", "refuse", "--http-allow-private", "10.0.0.0/8"]), console);
        assert_eq!(with(&["--unverified-approvals", "refuse", "--http-allow-private", "10.0.0.0/8", "--console", "off"]), [""; 0]);
    }

    #[test]
    fn a_flag_that_would_hide_the_node_is_refused_with_its_remedy() {
        let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let checked = |flags: &str| {
            let flags: Vec<String> = flags.split(' ').map(str::to_owned).collect();
            check_addresses(&flags, at(7401), at(7501)).map_err(|error| error.to_string())
        };
        assert!(checked("--listen 127.0.0.1:27021").unwrap_err().contains("`--port PORT`"));
        assert!(checked("--http-listen=0.0.0.0:1").unwrap_err().contains("`--http-port PORT`"));
        assert_eq!(checked("--shards=2 --listen 0.0.0.0:7401 --http-listen=127.0.0.1:7501"), Ok(()));
    }
}
