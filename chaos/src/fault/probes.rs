//! Questions about a cluster that are answered with yes or no, and a value. The steady state of an
//! experiment consists of them.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context as _;
use quorus_chaos_base::{cluster::serves, probe::WORKFLOW, view::View, whole};
use quorus_proto::v1;
use quorus_sdk::{Client, Options};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    command::duration,
    home,
    overload::chains::{AT_A_TIME, Chains, EACH},
    replicas,
};
use crate::stage::target::TargetArgs;

/// Pause before a question is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The questions that can be asked.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Question {
    /// Are the nodes ready?
    Ready {
        /// Ids of the nodes to ask [default: all]
        #[arg(long, value_delimiter = ',')]
        node: Vec<u64>,
        /// Number of nodes that must be ready [default: all that are asked]
        #[arg(long)]
        at_least: Option<usize>,
    },
    /// Does a shard have a leader? Prints its node id
    Leader {
        /// Number of the shard
        #[arg(long)]
        shard: u32,
    },
    /// Does every shard have a leader that confirms it itself?
    NoLeaderlessShard,
    /// Is the cluster whole: do all nodes answer, are all splits and moves done, and has every group its replicas,
    /// spread evenly?
    Whole,
    /// Are all leaders in the first leader region, and do its nodes lead equally many groups, plus or minus one? Without
    /// leader regions all nodes count
    LeadersHome,
    /// Are the replicas of each shard the same wherever they have applied the same log? Also works while runs go on, and
    /// on nodes of released programs
    SameState,
    /// Do nodes have new replicas instead of those that they can't read? For `fault bit-flip --hits led-shard`, and only
    /// if no other node can take these replicas
    Repaired,
    /// Has every run ended, or does it need attention?
    RunsEnded {
        /// Counts only runs that match this filter, as in `quorus runs list --filter`
        #[arg(long, default_value = "")]
        filter: String,
    },
    /// Is the 99th percentile of the time to start a small run within a limit?
    Latency {
        /// The limit in milliseconds
        #[arg(long, default_value_t = 1000)]
        max_ms: u64,
        /// Number of runs to start
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=10_000))]
        samples: u64,
    },
    /// Does the cluster finish enough runs of ten empty tasks? Prints the highest rate of runs and of steps
    Capacity {
        /// The runs per second that are enough
        #[arg(long, default_value_t = 0)]
        at_least: u64,
        /// Numbers of runs at a time that are tried, until a run takes two seconds
        #[arg(long, value_delimiter = ',', default_values_t = AT_A_TIME, value_parser = clap::value_parser!(u64).range(1..=10_000))]
        concurrency: Vec<u64>,
        /// For how long each of them is measured [default: 4s]
        #[arg(long, value_parser = duration, value_name = "TIME")]
        each: Option<Duration>,
    },
    /// Does every node answer? Prints the state of the cluster
    Status,
    /// Has no process ended by itself? Only for stages
    NoneDied,
    /// Is no fault in force? Only for stages and `quorusd dev`
    Quiet,
}

/// The answer to a question.
#[derive(Clone, Debug)]
pub struct Answer {
    /// True for yes.
    pub yes: bool,
    /// The value on which the answer is based.
    pub value: Value,
}

impl Question {
    /// Asks until the answer is yes or the time is over, and returns the last answer.
    pub async fn ask(&self, target: &TargetArgs, within: Duration) -> anyhow::Result<Answer> {
        if matches!(self, Self::SameState) {
            // This question remembers what it has seen before.
            return replicas::same_state(&target.nodes()?, within).await;
        }
        let deadline = Instant::now() + within;
        loop {
            let answer = self.ask_once(target).await;
            let is_yes = answer.as_ref().is_ok_and(|answer| answer.yes);
            if is_yes || Instant::now() >= deadline {
                return answer;
            }
            sleep(ASK_AGAIN).await;
        }
    }

    async fn ask_once(&self, target: &TargetArgs) -> anyhow::Result<Answer> {
        let nodes = target.nodes()?;
        let view = || View::take(nodes.iter().cloned());
        Ok(match self {
            Self::Ready { node, at_least } => {
                let mut ready = BTreeMap::new();
                for (id, address) in nodes.iter().filter(|(id, _)| node.is_empty() || node.contains(id)) {
                    ready.insert(id.to_string(), serves(&format!("http://{address}")).await);
                }
                let count = ready.values().filter(|ready| **ready).count();
                let needed = at_least.unwrap_or(ready.len());
                Answer { yes: !ready.is_empty() && count >= needed, value: json!({ "ready": count, "nodes": ready }) }
            }
            Self::Leader { shard } => {
                let leader = view().await.leaders().get(shard).copied();
                Answer { yes: leader.is_some(), value: json!(leader) }
            }
            Self::NoLeaderlessShard => {
                let view = view().await;
                let (leaderless, leaders) = (view.leaderless(), view.leaders().len());
                Answer { yes: leaders > 0 && leaderless.is_empty(), value: json!({ "leaderless": leaderless, "led": leaders }) }
            }
            Self::Whole => {
                let lacks = whole::lacks(&view().await);
                Answer { yes: lacks.is_empty(), value: json!({ "lacks": lacks }) }
            }
            Self::LeadersHome => {
                let strays = home::strays(&view().await);
                Answer { yes: strays.is_empty(), value: json!({ "strays": strays }) }
            }
            Self::SameState => replicas::same_state(&nodes, Duration::ZERO).await?,
            Self::Repaired => replicas::are_repaired(&target.cards()?).await?,
            Self::RunsEnded { filter } => runs_ended(&target.endpoints()?, filter).await?,
            Self::Latency { max_ms, samples } => latency(&target.endpoints()?, *max_ms, *samples).await?,
            Self::Capacity { at_least, concurrency, each } => {
                let measure = async |chains: &Chains| chains.capacity(concurrency, each.unwrap_or(EACH)).await;
                let capacity = Chains::with(&target.endpoints()?, measure).await?;
                let (runs, steps) = (capacity.runs_per_second().round() as u64, capacity.steps_per_second.round() as u64);
                Answer { yes: runs >= *at_least, value: json!({ "runs_per_second": runs, "steps_per_second": steps }) }
            }
            Self::Status => {
                let view = view().await;
                let answered = view.answers.iter().filter(|(_, answer)| answer.is_some()).map(|(id, _)| *id).collect::<Vec<_>>();
                let leaders: BTreeMap<String, u64> = view.leaders().into_iter().map(|(shard, node)| (shard.to_string(), node)).collect();
                let value = json!({ "answered": answered, "leaders": leaders, "leaderless": view.leaderless() });
                Answer { yes: !nodes.is_empty() && answered.len() == nodes.len(), value }
            }
            Self::NoneDied => {
                let report = target.remote().await?.report().await?;
                Answer { yes: report.ended_by_themselves.is_empty(), value: json!(report.ended_by_themselves) }
            }
            Self::Quiet => {
                let report = target.remote().await?.report().await?;
                Answer { yes: report.active.is_empty(), value: json!(report.active) }
            }
        })
    }
}

/// True if a run has not ended. A run that needs attention does not count, since it only ends if an
/// operator acts.
fn is_open(status: v1::RunStatus) -> bool {
    !quorus_sdk::is_final(status) && status != v1::RunStatus::NeedsAttention
}

async fn runs_ended(endpoints: &[String], filter: &str) -> anyhow::Result<Answer> {
    let client = client(endpoints)?;
    let request = v1::CountRunsRequest { filter: filter.to_owned(), max: 1_000_000, ..Default::default() };
    let counted = client.count_runs(request).await.context("counting runs")?;
    let open: u64 = counted.by_status.iter().filter(|one| is_open(one.status())).map(|one| one.count).sum();
    let by_status: BTreeMap<&str, u64> = counted.by_status.iter().map(|one| (one.status().as_str_name(), one.count)).collect();
    Ok(Answer { yes: open == 0 && !counted.more, value: json!({ "open": open, "all": counted.count, "by_status": by_status }) })
}

async fn latency(endpoints: &[String], max_ms: u64, samples: u64) -> anyhow::Result<Answer> {
    let client = client(endpoints)?;
    let source = v1::Source { text: WORKFLOW.to_owned(), name: "probe".to_owned() };
    let definition = Some(v1::apply_workflow_request::Definition::Source(source));
    let min_revision = client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await?.revision;
    let mut took = Vec::new();
    for _ in 0..samples {
        let begin = Instant::now();
        // Without a run id, the cluster chooses an id on any shard.
        let request = v1::StartRunRequest { workflow: "probe".to_owned(), min_revision, ..Default::default() };
        client.start_run(request).await.context("starting a small run")?;
        took.push(begin.elapsed());
    }
    took.sort_unstable();
    let ms = |part: f64| percentile(&took, part).as_secs_f64() * 1000.0;
    let value = json!({ "samples": samples, "p50_ms": ms(0.50), "p99_ms": ms(0.99), "max_ms": ms(1.0) });
    Ok(Answer { yes: percentile(&took, 0.99) <= Duration::from_millis(max_ms), value })
}

fn client(endpoints: &[String]) -> anyhow::Result<Client> {
    Ok(Client::new(Options { endpoints: endpoints.to_vec(), ..Options::default() })?)
}

/// The smallest value that is not exceeded by the given fraction of all values (nearest rank).
/// `values` must be sorted.
pub fn percentile(values: &[Duration], part: f64) -> Duration {
    let rank = (part * values.len() as f64).ceil() as usize;
    values.get(rank.clamp(1, values.len().max(1)) - 1).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_waits_for_people_holds_nobody_up() {
        let open = [v1::RunStatus::Running, v1::RunStatus::Compensating, v1::RunStatus::Failing, v1::RunStatus::Queued];
        assert!(open.into_iter().all(is_open));
        assert!(!is_open(v1::RunStatus::NeedsAttention) && !is_open(v1::RunStatus::Succeeded) && !is_open(v1::RunStatus::Failed));
    }

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let values: Vec<Duration> = (1..=100).map(Duration::from_millis).collect();
        assert_eq!([0.5, 0.99, 1.0, 0.0].map(|part| percentile(&values, part).as_millis()), [50, 99, 100, 1]);
        assert_eq!(percentile(&[], 0.5), Duration::ZERO);
    }
}
