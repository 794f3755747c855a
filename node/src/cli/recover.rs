//! `quorusd recover`: brings a cluster back that has lost a majority for ever. The work is done by
//! [`quorus_node_cluster::recover`].

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context as _;
use clap::{Subcommand, ValueEnum};
use quorus_node_cluster::{
    recover,
    recover::{Inspection, Plan, report},
};
use quorus_raft::disk::Disk;
use serde::de::DeserializeOwned;

use super::open_folder;

#[derive(Debug, Subcommand)]
pub(super) enum RecoverCommand {
    /// Show what the data folder of a stopped node has.
    Inspect {
        /// The data folder of the node.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Format of the output; `plan` reads json.
        #[arg(short, long, value_enum, default_value = "text")]
        output: InspectOutput,
    },
    /// Decide how the cluster can continue, and show what may be lost. Changes nothing.
    Plan {
        /// The output of `inspect -o json` for each data folder that is left.
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// Numbers of the nodes whose disks are destroyed for ever.
        #[arg(long, value_name = "NODES", value_delimiter = ',')]
        lost: Vec<u64>,
        /// Let no run continue until `quorus restore release`, as after a restore.
        #[arg(long)]
        hold: bool,
        /// Write the plan to a file, for `apply`.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Change the data folder of a stopped node as the plan says. Doing it twice changes nothing.
    Apply {
        /// The data folder of the node.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The file that `plan --out` has written.
        #[arg(value_name = "PLAN")]
        plan: PathBuf,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum InspectOutput {
    Text,
    Json,
}

pub(super) fn run(command: RecoverCommand) -> anyhow::Result<()> {
    match command {
        RecoverCommand::Inspect { data_dir, output } => {
            let disk: Arc<dyn Disk> = Arc::new(open_folder(&data_dir)?);
            let found = recover::inspect(&disk).with_context(|| format!("reading {}", data_dir.display()))?;
            match output {
                InspectOutput::Text => anstream::print!("{}", report::inspection(&found)),
                InspectOutput::Json => anstream::println!("{}", serde_json::to_string_pretty(&found)?),
            }
        }
        RecoverCommand::Plan { files, lost, hold, out } => {
            let found: Vec<Inspection> = files.iter().map(|file| read(file)).collect::<Result<_, _>>()?;
            let mut plan = recover::plan(&found, &lost.into_iter().collect())?;
            plan.recovery.holds = hold;
            anstream::print!("{}", report::plan(&plan, &found));
            if let Some(out) = out {
                fs::write(&out, serde_json::to_string_pretty(&plan)?).with_context(|| format!("writing {}", out.display()))?;
                anstream::println!("\nOn each node that is left: quorusd recover apply --data-dir DIR {}", out.display());
            }
        }
        RecoverCommand::Apply { data_dir, plan } => {
            let plan: Plan = read(&plan)?;
            let (node, changed) = recover::apply(&open_folder(&data_dir)?, &plan)?;
            let state = if changed { "is recovered" } else { "was recovered before" };
            anstream::println!("the data folder of node {node} {state}. Once this is done on all nodes that are left, start them as usual");
        }
    }
    Ok(())
}

/// Reads a file that another step has written.
fn read<T: DeserializeOwned>(file: &Path) -> anyhow::Result<T> {
    let text = quorus_secrets::read_text(file).with_context(|| format!("reading {}", file.display()))?;
    serde_json::from_str(&text).with_context(|| format!("{} is not what `quorusd recover` writes for this step", file.display()))
}
