//! `quorusd trust`: commands that need access to the data folder of a node. `adopt` gives a node of an open cluster
//! its certificate; the node itself does the work, now or at its next start: see [`quorus_node_cluster::members::Keeper`]. `admin`
//! is in [`super::admin`]. `new` needs no node: it writes the [`Credentials`] of a cluster that does not exist yet.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::{Subcommand, builder::NonEmptyStringValueParser};
use quorus_node_base::{
    clock::{Clock as _, SystemClock},
    trust,
    trust::{Credentials, JoinToken, Security, TOKEN_VARIABLE},
};

use super::admin::{self, AdminArgs};

#[derive(Debug, Subcommand)]
pub(super) enum TrustCommand {
    /// Write the credentials for a new secure cluster: its root, the secret with which nodes join, and keys for an
    /// administrator, for workers and for metrics. Files that exist stay as they are.
    New {
        /// The folder for the files. Nodes get it with --credentials-dir.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// A queue that workers with the key may serve; can be repeated. Replaces the queues in the folder. Default: `default`.
        #[arg(long = "queue", value_name = "QUEUE", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
        queues: Vec<String>,
    },
    /// Give this node a certificate, while it runs or before it starts. Begin with one node, which makes the
    /// cluster's root; the others need a token.
    Adopt {
        /// The data folder of the node.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// File with a token of `quorus nodes token`, on every node but the first. QUORUS_JOIN_TOKEN can have the token
        /// itself.
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Make a key for an administrator, who can give roles to others. Works even if the cluster has no administrator
    /// left.
    Admin(AdminArgs),
}

pub(super) fn run(command: TrustCommand) -> anyhow::Result<()> {
    match command {
        TrustCommand::New { folder, queues } => new(&folder, &queues),
        TrustCommand::Adopt { data_dir, token_file } => adopt(&data_dir, token_file.as_deref()),
        TrustCommand::Admin(args) => admin::run(&args),
    }
}

fn new(folder: &Path, queues: &[String]) -> anyhow::Result<()> {
    let written = Credentials::in_folder(folder).create(queues, SystemClock.now())?;
    if written.is_empty() {
        anstream::println!("{} has all credentials already", folder.display());
        return Ok(());
    }
    for path in written {
        anstream::println!("wrote {}", path.display());
    }
    anstream::println!("Give every node this folder with --credentials-dir. Clients need only ca.pem and their key");
    Ok(())
}

fn adopt(data_dir: &Path, token_file: Option<&Path>) -> anyhow::Result<()> {
    ensure!(data_dir.join("db").is_dir(), "{} is not the data folder of a node", data_dir.display());
    let folder = data_dir.join("trust");
    if let Some(token) = JoinToken::given(token_file)? {
        trust::leave_token(data_dir, &token)?;
        anstream::println!("the node gets its certificate within seconds, or when it starts. `quorus trust status` shows it");
        return Ok(());
    }
    // A node of a cluster that has certificates already knows its issuers.
    let is_first = trust::found_in(data_dir, Security::Open, SystemClock.now())?;
    ensure!(
        is_first,
        "the cluster has a root already. Make a token with `quorus nodes token`, and give it with --token-file or {TOKEN_VARIABLE}"
    );
    anstream::println!(
        "the cluster has a root now: {}\nOn each other node: quorusd trust adopt --data-dir DIR --token-file FILE, with a token of \
         `quorus nodes token`.\nMove {} to a safe place: only `quorus trust rotate` needs it",
        folder.join("ca.pem").display(),
        folder.join("ca.key").display(),
    );
    Ok(())
}
