//! `quorusd backup`: checks whether a backup can be restored.

use std::{
    io::{self, IsTerminal},
    path::PathBuf,
    sync::Arc,
};

use anyhow::Context as _;
use clap::{Subcommand, ValueEnum};
use quorus_engine::Timestamp;
use quorus_node_base::config::value;
use quorus_node_cluster::restore::{Verified, verify};
use quorus_node_request::definitions::timing;
use quorus_node_state::{
    archive::{Archive, files::hex, layout::time_of},
    replica::state_digest,
};
use quorus_raft::disk::{Disk, RocksDisk, RocksOptions};
use serde_json::json;

/// Progress messages are padded to this width, in characters. None is longer, so on a terminal each one overwrites
/// the previous one.
const STEP_WIDTH: usize = 50;

#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Read and apply everything that a restore needs, and check it. Changes nothing, and needs no cluster.
    Verify {
        /// Where the backup is: file:///FOLDER or s3://BUCKET/PREFIX. The variables AWS_* have credentials and endpoint.
        #[arg(value_name = "URL")]
        url: String,
        /// The time to restore: `latest`, or a time such as 2026-11-24T02:00:00Z.
        #[arg(long, value_name = "TIME", default_value = "latest", value_parser = parse_time)]
        at: At,
        /// Folder with enough free space for the state of the cluster. The check uses a temporary folder in it.
        /// Default: the system's folder for temporary files.
        #[arg(long, value_name = "DIR")]
        temp_dir: Option<PathBuf>,
        /// Print each step of the check.
        #[arg(short, long)]
        verbose: bool,
        /// Format of the output; json has more details.
        #[arg(short, long, value_enum, default_value = "text")]
        output: VerifyOutput,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum VerifyOutput {
    Text,
    Json,
}

/// The time to restore; `None` for the latest.
#[derive(Clone, Copy, Debug)]
pub(super) struct At(Option<Timestamp>);

fn parse_time(text: &str) -> Result<At, String> {
    value::time(text).map(At)
}

pub(super) fn run(command: BackupCommand) -> anyhow::Result<()> {
    let BackupCommand::Verify { url, at: At(at), temp_dir, verbose, output } = command;
    let archive = Archive::open(&url)?;
    let folder = match temp_dir {
        Some(parent) => tempfile::tempdir_in(&parent).with_context(|| format!("creating a folder in {}", parent.display()))?,
        None => tempfile::tempdir().context("creating a temporary folder")?,
    };
    let disk: Arc<dyn Disk> = Arc::new(RocksDisk::open(folder.path(), &RocksOptions::default()).context("creating a database")?);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("starting the runtime")?;
    let verified = runtime.block_on(verify(&archive, at, &disk, &|what| tell(&what, verbose)));
    tell("", false);
    let verified = verified?;
    match output {
        VerifyOutput::Text => anstream::println!("{}", summary(&verified)),
        VerifyOutput::Json => anstream::println!("{}", details(&archive, &verified, &disk)?),
    }
    Ok(())
}

/// Prints a progress message: with `verbose` as a line, otherwise on a terminal only, over the previous message.
fn tell(what: &str, verbose: bool) {
    if verbose {
        anstream::eprintln!("{what}");
    } else if io::stderr().is_terminal() {
        anstream::eprint!("\r{what:<STEP_WIDTH$}\r");
    }
}

fn summary(verified: &Verified) -> String {
    let Verified { mark, groups, system_records } = verified;
    let (time, records) = (timing::rfc3339(time_of(*mark)), system_records + groups.iter().map(|(_, records)| records).sum::<u64>());
    let shards: usize = groups.iter().map(|(shards, _)| shards.len()).sum();
    format!("the backup is fine: {shards} shards can be restored as they were at {time} ({records} log records applied)")
}

/// The result as JSON. It has a digest of each shard's restored state. Two checks of the same backup and time return
/// the same digests. The records of a shard are those of its group.
fn details(archive: &Archive, verified: &Verified, disk: &Arc<dyn Disk>) -> anyhow::Result<String> {
    let mut shards = Vec::new();
    for (of_group, records) in &verified.groups {
        for shard in of_group.clone() {
            let digest = state_digest(&**disk, shard).with_context(|| format!("reading shard {shard}"))?;
            shards.push(json!({ "shard": shard, "group": of_group.start, "records": records, "sha256": hex(&digest) }));
        }
    }
    let restored_to = timing::rfc3339(time_of(verified.mark));
    let details = json!({ "url": archive.url(), "restored_to": restored_to, "system_records": verified.system_records, "shards": shards });
    Ok(serde_json::to_string_pretty(&details)?)
}
