//! The command line of the load tool, as a crate of its own.
//!
//! `quorus` needs every option of `quorus bench` for its help, completion and errors, but must not
//! be built with the load tool and its many dependencies. So `quorus` parses the command line with
//! this crate, and then starts `quorus-bench` with a [`Configuration`].
//!
//! - `work.rs` has the workloads and their options.
//! - `growth.rs` and `steady.rs` have the options of these two workloads, which have the most.
//! - `help.rs` has texts of the help that belong to no single option.
//!
//! Invariant: every result contains its configuration, and a configuration that is read back equals
//! the one that was written. So a load can be repeated from its result.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod growth;
mod help;
mod steady;
mod work;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

pub use growth::{Curve, Growth, Shape};
pub use help::{EXAMPLES, FIGURES};
pub use steady::Steady;
pub use work::{Chain, Failover, Fanout, Mixed, Pace, Start, Waiting, WaitsFor, Wake, WokenBy, Work};

/// The name of the load program. `quorus bench` looks for it in the folder of `quorus`.
pub const PROGRAM: &str = "quorus-bench";

/// The option that passes a whole [`Configuration`] as JSON to the load program. It replaces all
/// other arguments.
pub const CONFIGURATION: &str = "--configuration";

/// Everything that the load program needs to know.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Configuration {
    /// The gRPC addresses of the nodes. Unused if `options.cluster` is set.
    pub endpoints: Vec<String>,
    /// The namespace of workflows and runs.
    pub namespace: String,
    /// How to print the result.
    pub output: Format,
    /// Show no progress.
    pub quiet: bool,
    /// The options that only `quorus bench` has.
    #[serde(flatten)]
    pub options: Options,
}

/// The options of `quorus bench`, without those that every command of `quorus` has.
#[derive(Args, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[command(next_help_heading = "Options of every load")]
pub struct Options {
    /// Start a cluster of this many nodes on free ports of loopback, and stop it at the end
    #[arg(long, global = true, value_name = "NODES", value_parser = clap::value_parser!(u64).range(1..=9))]
    pub cluster: Option<u64>,
    /// The node program for --cluster [default: the `quorusd` beside this program]
    #[arg(long, global = true, value_name = "PATH")]
    pub quorusd: Option<PathBuf>,
    /// A flag for each node of --cluster, for example --node-flag=--shards=4; can be given several times
    #[arg(long = "node-flag", global = true, value_name = "FLAG", allow_hyphen_values = true)]
    pub node_flags: Vec<String>,
    /// Turn on for --cluster what observes runs, except for traces: an objective, a notifier and log lines of steps
    #[arg(long, global = true)]
    #[serde(default)]
    pub observed: bool,
    /// Where --cluster puts its data and logs, and leaves them [default: a temporary folder, deleted at the end]
    #[arg(long, global = true, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// The nodes' HTTP addresses (host:port), for memory and CPU time of nodes that this tool did not start
    #[arg(long, global = true, value_delimiter = ',', value_name = "LIST")]
    pub http: Vec<String>,
    /// The queue of the tasks
    #[arg(long, global = true, default_value = "bench")]
    pub queue: String,
    /// Tasks that the worker takes at a time. The default gives the leader of every shard room for more tasks than there are
    #[arg(long, global = true, value_name = "TASKS", default_value_t = 4_096, value_parser = at_least_one)]
    pub capacity: usize,
    /// Execute no tasks in this process: `quorus bench worker` runs elsewhere
    #[arg(long, global = true)]
    pub no_worker: bool,
    /// Runs before the measurement, at the same pace [default: one for each concurrent client, or one second of --rate]
    #[arg(long, global = true, value_name = "RUNS")]
    pub warm_up: Option<usize>,
    /// Connections of the clients, spread over the nodes [default: one for every 64 runs that go on at a time, at least one a node]
    #[arg(long, global = true, value_name = "COUNT", value_parser = at_least_one)]
    pub connections: Option<usize>,
    /// Give up when a run has not ended after so many seconds
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 120)]
    pub patience: u64,
    /// The workload, or another subcommand.
    #[command(subcommand)]
    pub work: Work,
}

/// How a result is printed.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// A table for people
    #[default]
    Table,
    /// JSON for programs
    Json,
    /// YAML for people and programs
    Yaml,
}

pub(crate) fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) => Err("expected at least 1".to_owned()),
        Ok(count) => Ok(count),
        Err(_) => Err("expected a whole number".to_owned()),
    }
}

pub(crate) fn within(text: &str, least: usize, most: usize, reason: &str) -> Result<usize, String> {
    let count: usize = text.parse().map_err(|_| "expected a whole number".to_owned())?;
    if (least..=most).contains(&count) { Ok(count) } else { Err(reason.to_owned()) }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser};

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        options: Options,
    }

    fn parse(line: &str) -> Result<Options, clap::Error> {
        Cli::try_parse_from(line.split_whitespace()).map(|cli| cli.options)
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn options_go_before_or_after_the_workload() {
        let options = parse("bench --cluster 3 chain --steps 2 --queue q --node-flag=--shards=4").unwrap();
        assert_eq!(
            (options.cluster, options.queue.as_str(), options.node_flags.as_slice()),
            (Some(3), "q", &["--shards=4".to_owned()][..])
        );
        assert!(matches!(options.work, Work::Chain(Chain { steps: 2, .. })));
    }

    #[test]
    fn a_configuration_is_read_back_as_it_was_written() {
        let loads = [
            "chain --rate 12.5",
            "fanout --items 7 --plain",
            "mixed --seed 18446744073709551615",
            "waiting --for timer --concurrency 3",
            "wake --by worker --runs 9",
            "shapes --steps 5",
            "start",
            "failover --graceful --cluster 3",
            "growth steps shards --steps 10,20",
            "worker",
        ];
        for load in loads {
            let options = parse(&format!("bench {load} --data /some/where --warm-up 0")).unwrap();
            let given =
                Configuration { endpoints: vec!["a:1".to_owned()], namespace: "n".to_owned(), output: Format::Json, quiet: true, options };
            let text = serde_json::to_string(&given).unwrap();
            assert_eq!(serde_json::from_str::<Configuration>(&text).unwrap(), given, "{text}");
        }
    }

    #[test]
    fn what_makes_no_load_is_refused_with_a_reason() {
        for (line, reason) in [
            ("chain --steps 0", "1 to 10000 steps"),
            ("chain --concurrency 0", "at least 1"),
            ("chain --rate 0", "above 0"),
            ("chain --rate inf", "above 0"),
            ("chain --rate 5 --concurrency 5", "cannot be used with"),
            ("fanout --items 0", "at least 1"),
            ("mixed --steps 1", "2 to 1000"),
            ("failover --clients 0", "at least 1"),
            ("growth --steps 10,10001", "1 to 10000"),
            ("growth weight", "possible values"),
        ] {
            let error = parse(&format!("bench {line}")).unwrap_err().to_string();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
