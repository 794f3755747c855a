//! `quorus-bench` puts load on a cluster, and measures rates, latencies and costs. People start it
//! as `quorus bench`.
//!
//! - The command line is in the crate `quorus-bench-options`, which `quorus` uses, too. Its help
//!   explains each figure.
//! - `session.rs` executes the tool from the options to the result. `target.rs` is the cluster
//!   under load: one that the tool starts, or one that exists.
//! - `workload.rs` defines the workflows; `random.rs` draws random plans, and `payload.rs` random values;
//!   `pace.rs` decides when runs start, and measures their latencies.
//! - `phase.rs` is one measurement; `load.rs` executes one run in it. `waiting.rs` and
//!   `failover.rs` are the workloads that need more than one measurement.
//! - `wake.rs` wakes many runs at once, and measures what others notice. `shapes.rs` compares usual kinds of work.
//! - `growth.rs` measures the same load while one quantity grows, and `steady.rs` while time passes;
//!   `plot.rs` draws the curves.
//! - `clients.rs` has the connections; `worker.rs` executes the tasks, and measures the time
//!   between steps.
//! - `observed.rs` turns on what people use to observe runs, to measure its cost.
//! - `latency.rs` and `gaps.rs` have the figures of the clients, `nodes.rs` and `counts.rs` those
//!   of the nodes; `report.rs` prints them.
//!
//! Invariant: every run in a figure succeeded. A run that fails ends the program with an error,
//! except in `failover`, which counts failures. Starts that the cluster refuses are counted apart.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod clients;
mod counts;
mod failover;
mod gaps;
mod growth;
mod latency;
mod load;
mod nodes;
mod observed;
mod pace;
mod payload;
mod phase;
mod plot;
mod random;
mod report;
mod session;
mod shapes;
mod steady;
mod target;
mod waiting;
mod wake;
mod worker;
mod workload;

use std::{env, process::ExitCode};

use anyhow::Context as _;
use clap::Parser;
use quorus_bench_options::{CONFIGURATION, Configuration, EXAMPLES, FIGURES, Format, Options};
use quorus_sdk::DEFAULT_ENDPOINT;

/// The same allocator as in the nodes.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Puts load on a cluster and measures it.
#[derive(Debug, Parser)]
#[command(name = "quorus-bench", version, max_term_width = 140, after_help = EXAMPLES, after_long_help = FIGURES)]
struct Cli {
    /// The nodes' gRPC addresses
    #[arg(long, global = true, value_delimiter = ',', value_name = "LIST", env = "QUORUS_ENDPOINTS", default_value = DEFAULT_ENDPOINT)]
    endpoints: Vec<String>,
    /// The namespace of workflows and runs
    #[arg(long, short, global = true, value_name = "NAME", env = "QUORUS_NAMESPACE", default_value = "default")]
    namespace: String,
    /// How to print the result
    #[arg(long, short, global = true, value_enum, default_value_t)]
    output: Format,
    /// Show no progress
    #[arg(long, short, global = true)]
    quiet: bool,
    #[command(flatten)]
    options: Options,
}

impl Cli {
    fn configuration(self) -> Configuration {
        let Self { endpoints, namespace, output, quiet, options } = self;
        Configuration { endpoints, namespace, output, quiet, options }
    }
}

// The nodes end with the thread that starts them (see `quorus_chaos_base::process`). The main thread
// starts them here, and ends last.
#[tokio::main]
async fn main() -> ExitCode {
    let configuration = match handed_over() {
        Ok(Some(configuration)) => configuration,
        Ok(None) => Cli::parse().configuration(),
        Err(error) => return report::failure(&error),
    };
    match session::run(configuration).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report::failure(&error),
    }
}

/// The configuration that `quorus bench` passes to this program. None if another program started
/// it.
fn handed_over() -> anyhow::Result<Option<Configuration>> {
    let mut words = env::args_os().skip(1);
    if words.next().is_none_or(|word| word != CONFIGURATION) {
        return Ok(None);
    }
    let text = words.next().and_then(|text| text.into_string().ok()).with_context(|| format!("{CONFIGURATION} needs JSON"))?;
    let configuration = serde_json::from_str(&text);
    configuration.map(Some).with_context(|| format!("reading {CONFIGURATION}; are `quorus` and `quorus-bench` of one version?"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
