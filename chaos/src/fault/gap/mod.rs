//! Measures for how long a shard can't complete a start when its leader is killed or shuts down.
//! This uses the probe of the demo, many times.
//!
//! The events take the groups in turn, each by its first shard. An event waits until all groups have leaders that
//! stay. Then it starts a probe on the shard, ends the leader, and takes the longest time between
//! two completed starts. There is no other load on the cluster.
//!
//! Afterwards the last start before that time is sent again. If the cluster does not know it, an acknowledged start
//! was lost. This is enough, because a new leader that lacks an entry of the log also lacks all later ones.
//!
//! `regions` does the same with a whole region instead of a leader.

mod regions;

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{
    cluster::Cluster,
    probe,
    probe::{Probe, Report},
    process::Programs,
    view::View,
};
use quorus_sdk::Client;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{command::duration, probes::percentile};
use crate::stage::regions::{Regions, RoundTrips};

/// How long nodes may take to start, and leaders to settle.
const READY_PATIENCE: Duration = Duration::from_secs(60);
/// How long the probe runs before the leader is ended.
const BEFORE: Duration = Duration::from_millis(300);
/// How long the probe runs after the leader was ended. A longer outage is measured to its end.
const AFTER: Duration = Duration::from_secs(4);
/// If no leader has changed for this long, leadership has settled. It is longer than the time that
/// a restarted node must be stable before it becomes leader of its shards again.
const STILL: Duration = Duration::from_secs(9);
/// Pause between two checks of the leaders.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Measure for how long a shard is unavailable when its leader is killed or shuts down, or when the
/// region of all leaders is lost
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of measurements
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// Ask the leader to shut down instead of killing it
    #[arg(long)]
    graceful: bool,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(3..=9))]
    nodes: u64,
    /// Lose the region of all leaders instead of one leader: the regions with their nodes, such as
    /// eu=1:us=2:ap=3. Leaders are in the first one, clients in the second one
    #[arg(long, value_name = "REGION=NODE,...:...", conflicts_with_all = ["graceful", "nodes"])]
    regions: Option<Regions>,
    /// Round trip between regions: 60ms for all, eu-us=80ms,eu-ap=200ms for single pairs, or both
    /// [default: 60ms]
    #[arg(long, value_name = "TIME", requires = "regions")]
    rtt: Option<RoundTrips>,
    /// How the region is lost: its nodes are killed, or cut off from all others
    #[arg(long, default_value = "killed", value_parser = ["killed", "cut"])]
    how: String,
    /// Exit with code 1 if the 99th percentile is longer than this, such as 3s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    limit_p99: Option<Duration>,
    /// Also write the results as JSON to this file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Folder with `quorusd` and `quorus` [default: that of this program]
    #[arg(long, env = "QUORUS_BIN_DIR", value_name = "DIR")]
    bin_dir: Option<PathBuf>,
    /// Flags for each node, as `quorusd serve` takes them
    #[arg(last = true, value_name = "SERVE FLAGS")]
    flags: Vec<String>,
}

/// The measurement of one event.
#[derive(Clone, Copy, Debug)]
struct Event {
    shard: u32,
    node: u64,
    gap: Duration,
    refused: u64,
    /// How many acknowledged starts were lost.
    lost: u64,
}

/// Runs the measurements and prints them.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    if let Some(regions) = &args.regions {
        return regions::run(&args, regions).await;
    }
    let folder = tempfile::Builder::new().prefix("quorus-gap-").tempdir().context("making a folder")?;
    let programs = match &args.bin_dir {
        Some(built) => Programs::borrow_from(built, folder.path())?,
        None => Programs::borrow_into(folder.path())?,
    };
    let mut cluster = Cluster::start(&programs.quorusd, folder.path(), args.nodes, &args.flags)?;
    let result = tokio::select! {
        result = measure(&args, &mut cluster) => result,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    if result.is_err() {
        anstream::eprintln!("kept {}", folder.keep().display());
    }
    cluster.stop().await;
    let events = result?;
    let what = if args.graceful { "graceful drain" } else { "kill -9" };
    let summary = Summary::of(events.iter().map(|event| event.gap).collect(), events.iter().map(|event| event.lost).sum());
    let one =
        |event: &Event| json!({ "shard": event.shard, "node": event.node, "gap_ms": event.gap.as_millis(), "refused": event.refused });
    let figures = json!({
        "event": if args.graceful { "drain" } else { "kill" }, "events": events.len(), "nodes": args.nodes, "flags": args.flags,
        "gap_ms": summary.gap_ms(), "lost": summary.lost, "all": events.iter().map(one).collect::<Vec<_>>(),
    });
    summary.tell(&args, &format!("{what} of a shard's leader"), &figures)
}

/// The results of all events.
#[derive(Clone, Debug)]
struct Summary {
    /// The gaps in rising order.
    gaps: Vec<Duration>,
    /// How many acknowledged starts were lost.
    lost: u64,
}

impl Summary {
    fn of(mut gaps: Vec<Duration>, lost: u64) -> Self {
        gaps.sort_unstable();
        Self { gaps, lost }
    }

    fn ms(&self, part: f64) -> u64 {
        u64::try_from(percentile(&self.gaps, part).as_millis()).unwrap_or(u64::MAX)
    }

    fn gap_ms(&self) -> Value {
        json!({ "p50": self.ms(0.5), "p99": self.ms(0.99), "max": self.ms(1.0) })
    }

    /// What is not as it should be, one sentence each. `limit` is the longest allowed 99th percentile.
    fn faults(&self, limit: Option<Duration>) -> Vec<String> {
        let lost = (self.lost > 0).then(|| format!("{} acknowledged starts were lost", self.lost));
        let is_over = |limit: &Duration| percentile(&self.gaps, 0.99) > *limit;
        let over =
            limit.filter(is_over).map(|limit| format!("the p99 of {} ms is over the limit of {} ms", self.ms(0.99), limit.as_millis()));
        lost.into_iter().chain(over).collect()
    }

    /// Prints the results, and writes them to the file that the command line names. Returns the exit code.
    fn tell(&self, args: &Args, what: &str, figures: &Value) -> anyhow::Result<ExitCode> {
        let (p50, p99, max) = (self.ms(0.5), self.ms(0.99), self.ms(1.0));
        anstream::eprintln!("gap at {what}, {} events: p50 {p50} ms, p99 {p99} ms, max {max} ms", self.gaps.len());
        if let Some(out) = &args.out {
            std::fs::write(out, serde_json::to_vec_pretty(figures)?).with_context(|| format!("writing {}", out.display()))?;
        }
        anstream::println!("{figures}");
        let faults = self.faults(args.limit_p99);
        faults.iter().for_each(|fault| anstream::eprintln!("error: {fault}"));
        if self.lost == 0 {
            anstream::eprintln!("no acknowledged start was lost");
        }
        Ok(if faults.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

async fn measure(args: &Args, cluster: &mut Cluster) -> anyhow::Result<Vec<Event>> {
    cluster.wait_ready(READY_PATIENCE).await.context("starting the nodes")?;
    let client = Client::with_endpoints(cluster.endpoints())?;
    let ids = probe::ids_by_group(&client).await.context("preparing the probe")?;
    let shards: Vec<u32> = ids.keys().copied().collect();
    let mut events = Vec::new();
    for number in 0..args.events {
        let shard = *shards.get(usize::try_from(number)? % shards.len()).context("there are no shards")?;
        let id = ids.get(&shard).context("no run id for the shard")?;
        // Leadership returns to a restarted node after some time. An event during that would
        // measure both effects.
        let leaders = settled(cluster).await?;
        let node = *leaders.get(&shard).context("the shard has no leader")?;
        let probe = Probe::start(&cluster.endpoints(), id)?;
        sleep(BEFORE).await;
        if args.graceful {
            cluster.ask_to_stop(node)?;
        } else {
            cluster.kill(node).await?;
        }
        sleep(AFTER).await;
        let report = probe.finish().await?;
        if cluster.left(node).await == Some(false) {
            bail!("node {node} did not stop in order; see its log");
        }
        let lost = count_lost(&client, &report).await?;
        events.push(Event { shard, node, gap: report.gap, refused: report.refused, lost });
        anstream::eprintln!("{:>4}/{}  shard {shard:<3} node {node}  {} ms", number + 1, args.events, report.gap.as_millis());
        cluster.must_live()?;
        cluster.start_node(node)?;
        cluster.wait_ready(READY_PATIENCE).await.with_context(|| format!("starting node {node} again"))?;
    }
    Ok(events)
}

/// How many acknowledged starts of a probe the cluster has forgotten: the last one before the gap, or none.
async fn count_lost(client: &Client, report: &Report) -> anyhow::Result<u64> {
    Ok(match &report.before_gap {
        Some(start) => u64::from(!start.is_known(client).await?),
        None => 0,
    })
}

/// Waits until every shard has a leader and leadership no longer moves. Returns the leader of each group.
async fn settled(cluster: &Cluster) -> anyhow::Result<BTreeMap<u32, u64>> {
    let deadline = Instant::now() + READY_PATIENCE;
    let mut last = (BTreeMap::new(), Instant::now());
    loop {
        let nodes = cluster.ids().into_iter().map(|id| (id, cluster.address_of(id).to_string()));
        let view = View::take(nodes).await;
        let leaders = if view.leaderless().is_empty() { view.group_leaders() } else { BTreeMap::new() };
        if leaders.is_empty() || leaders != last.0 {
            last = (leaders, Instant::now());
        } else if at_home(&last.0, cluster.ids().len()) || last.1.elapsed() >= STILL {
            return Ok(last.0);
        }
        if Instant::now() > deadline {
            bail!("leaders have not settled after {} s: shards {:?} have none", READY_PATIENCE.as_secs(), view.leaderless());
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// True if every group is led by its first node in a new cluster, which assigns the groups to the nodes in turn.
fn at_home(leaders: &BTreeMap<u32, u64>, nodes: usize) -> bool {
    leaders.values().zip((1..).take(nodes).cycle()).all(|(leader, first): (&u64, u64)| *leader == first)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn a_gap_over_the_limit_and_a_lost_start_are_faults() {
        let limit = |text: &str| Line::try_parse_from(["gap", "--limit-p99", text]).map(|line| line.args.limit_p99);
        let summary = Summary::of([3_001, 40, 50].map(Duration::from_millis).to_vec(), 0);
        assert_eq!(summary.gap_ms(), json!({ "p50": 50, "p99": 3_001, "max": 3_001 }));
        assert_eq!(summary.faults(limit("3001ms").unwrap()), Vec::<String>::new());
        assert_eq!(summary.faults(limit("3s").unwrap()), ["the p99 of 3001 ms is over the limit of 3000 ms"]);
        assert_eq!(summary.faults(None), Vec::<String>::new());
        assert_eq!(Summary { lost: 2, ..summary }.faults(None), ["2 acknowledged starts were lost"]);
        for wrong in ["3", "soon", ""] {
            assert!(limit(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn leaders_are_at_home_where_a_new_cluster_puts_them() {
        assert!(at_home(&BTreeMap::from([(1, 1), (17, 2), (33, 3), (49, 1)]), 3));
        assert!(!at_home(&BTreeMap::from([(1, 1), (33, 3)]), 3));
    }
}
