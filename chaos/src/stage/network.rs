//! A separate network for a stage, in which each node is connected by a virtual cable that can be
//! pulled.
//!
//! Proxies can break connections, but can't lose packets. So the whole stage with its proxies,
//! clients and workers runs in a network namespace, and each node in another one. A pair of virtual
//! interfaces connects each node with a bridge, which acts as the switch. A pulled cable has the
//! same effect as a switch that died: nothing is refused or reset, open connections fall silent,
//! new ones get no answer, and both kernels keep retransmitting.
//!
//! Invariants: no packet leaves or enters these namespaces. The kernel removes them with the last
//! process that runs in them. This needs Linux, the right to create namespaces, and the programs
//! `unshare`, `nsenter` and `ip`.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::{Command, Output},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{cluster::Home, process::Process};

/// Environment variable that is set in every process inside the namespace of a stage.
pub const INSIDE: &str = "QUORUS_CHAOS_NETWORK";
/// Name of the bridge.
const SWITCH: &str = "switch";
/// Name of the node's end of its cable.
const UPLINK: &str = "uplink";
/// Address of the bridge, at which nodes reach the proxies.
pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);
/// How long the kernel may take to start a process in a new namespace.
const PATIENCE: Duration = Duration::from_secs(5);

/// The network that connects the nodes of a stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Network {
    /// The loopback interface of this machine.
    #[default]
    Loopback,
    /// Network namespaces, with a virtual cable for each node that can be pulled; needs root on
    /// Linux
    Namespaces,
}

/// How a simulated cable is disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pull {
    /// The node's interface still reports a link, but no packet arrives.
    Silent,
    /// The node's interface reports that it has no link.
    Carrier,
}

/// True if this process runs inside the namespace of a stage.
pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Replaces this process by the same command in a new network namespace. Returns only if that
/// fails.
#[cfg(unix)]
pub fn enter() -> anyhow::Result<Infallible> {
    use std::os::unix::process::CommandExt as _;
    can_make()?;
    let this = std::env::current_exe().context("finding this program")?;
    let error = Command::new("unshare").arg("--net").arg(this).args(std::env::args_os().skip(1)).env(INSIDE, "1").exec();
    Err(error).context("going on in a network namespace")
}

/// Always fails, since only Linux has network namespaces.
#[cfg(not(unix))]
pub fn enter() -> anyhow::Result<Infallible> {
    bail!("network namespaces need Linux")
}

/// Fails with the reason if this machine can't create network namespaces.
pub fn can_make() -> anyhow::Result<()> {
    for program in ["ip", "nsenter"] {
        run(program, &["-V"]).with_context(|| format!("a stage with `namespaces` needs the program `{program}` (iproute2, util-linux)"))?;
    }
    run("unshare", &["--net", "true"])
        .context("a stage with `namespaces` needs Linux and the right to make network namespaces (root)")
        .map(drop)
}

/// The bridge and the cables of a stage.
#[derive(Debug)]
pub struct Cables {
    /// One idle process per node, which keeps the node's namespace alive while the node is down.
    holders: BTreeMap<u64, Process>,
}

impl Cables {
    /// Creates the bridge and a cable for each node. `log` receives the output of the idle
    /// processes that keep the namespaces.
    pub fn lay(nodes: &[u64], log: &Path) -> anyhow::Result<Self> {
        if !is_inside() {
            bail!("virtual cables need a network namespace of their own");
        }
        ip(&["link", "set", "lo", "up"])?;
        ip(&["link", "add", SWITCH, "type", "bridge"])?;
        ip(&["address", "add", &format!("{GATEWAY}/16"), "dev", SWITCH])?;
        ip(&["link", "set", SWITCH, "up"])?;
        let mut cables = Self { holders: BTreeMap::new() };
        nodes.iter().try_for_each(|node| cables.add(*node, log))?;
        Ok(cables)
    }

    /// Creates the cable of one more node.
    pub fn add(&mut self, node: u64, log: &Path) -> anyhow::Result<()> {
        let mut sleep = tokio::process::Command::new("unshare");
        sleep.args(["--net", "sleep", "infinity"]);
        let holder = Process::start(&format!("the holder of node {node}'s namespace"), sleep, log)?;
        let pid = holder.pid().to_string();
        self.holders.insert(node, holder);
        await_namespace(&pid)?;
        ip(&["link", "add", &port(node), "type", "veth", "peer", "name", UPLINK, "netns", &pid])?;
        ip(&["link", "set", &port(node), "master", SWITCH, "up"])?;
        for arguments in [
            &["link", "set", "lo", "up"][..],
            &["address", "add", &format!("{}/16", address(node)?), "dev", UPLINK],
            &["link", "set", UPLINK, "up"],
        ] {
            run("nsenter", &[&["--target", &pid, "--net", "ip"], arguments].concat())?;
        }
        Ok(())
    }

    /// The network addresses of a node, and how to start its process there.
    pub fn home(&self, node: u64) -> anyhow::Result<Home> {
        let pid = self.holders.get(&node).with_context(|| format!("no cable leads to node {node}"))?.pid();
        Ok(Home {
            address: IpAddr::V4(address(node)?),
            others: IpAddr::V4(GATEWAY),
            enter: ["nsenter", "--target", &pid.to_string(), "--net"].map(str::to_owned).into(),
        })
    }

    /// Pulls the cable of a node.
    pub fn pull(&self, node: u64, how: Pull) -> anyhow::Result<()> {
        match how {
            Pull::Silent => ip(&["link", "set", &port(node), "nomaster"]),
            Pull::Carrier => ip(&["link", "set", &port(node), "down"]),
        }
        .with_context(|| format!("pulling the cable of node {node}"))
    }

    /// Connects a node's cable again, however it was pulled.
    pub fn plug(&self, node: u64) -> anyhow::Result<()> {
        ip(&["link", "set", &port(node), "master", SWITCH, "up"]).with_context(|| format!("plugging the cable of node {node} in"))
    }
}

/// Name of the bridge's end of a node's cable.
fn port(node: u64) -> String {
    format!("node-{node}")
}

fn address(node: u64) -> anyhow::Result<Ipv4Addr> {
    let last = u8::try_from(node).ok().and_then(|node| node.checked_add(10)).with_context(|| format!("node {node} has no address"))?;
    Ok(Ipv4Addr::new(10, 99, 0, last))
}

/// Waits until a process has its own namespace. It runs in this process's namespace until `unshare`
/// has created one.
fn await_namespace(pid: &str) -> anyhow::Result<()> {
    let of =
        |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/net")).with_context(|| format!("looking at the namespace of process {pid}"));
    let (ours, deadline) = (of("self")?, Instant::now() + PATIENCE);
    while of(pid)? == ours {
        if Instant::now() > deadline {
            bail!("process {pid} has no namespace of its own after {} s", PATIENCE.as_secs());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    run("ip", arguments).map(drop)
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<Output> {
    let output = Command::new(program).args(arguments).output().with_context(|| format!("running {program}"))?;
    if !output.status.success() {
        bail!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(output)
}
