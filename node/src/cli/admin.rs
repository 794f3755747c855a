//! `quorusd trust admin`: makes a key for an administrator on a node. It needs write access to the node's data
//! folder.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use quorus_node_base::clock;

#[derive(Debug, clap::Args)]
pub(super) struct AdminArgs {
    /// The data folder of a node on this machine. Only this node accepts the key.
    #[arg(long, value_name = "DIR", env = "QUORUS_DATA_DIR")]
    data_dir: PathBuf,
    /// How long the key works; at most 24h.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = life)]
    life: Duration,
}

fn life(text: &str) -> Result<Duration, String> {
    let life = quorus_engine::parse_duration(text).map_err(|error| format!("{error}; {}", error.hint))?;
    if life.is_zero() || life > quorus_node_access::LIFE_MAX { Err("is not between 1s and 24h".to_owned()) } else { Ok(life) }
}

pub(super) fn run(args: &AdminArgs) -> anyhow::Result<()> {
    let AdminArgs { data_dir, life } = args;
    ensure!(data_dir.join("db").join("CURRENT").exists(), "{} is not the data folder of a node", data_dir.display());
    // The operator's own account: `sudo` puts its name into `SUDO_USER`.
    let by = ["SUDO_USER", "USER"].into_iter().find_map(|name| std::env::var(name).ok().filter(|name| !name.is_empty()));
    let by = by.unwrap_or_else(|| "root".to_owned());
    let now = clock::of_this_process().now();
    let key = quorus_node_access::create_local_admin(data_dir, now, *life, &by).context("writing the key to the data folder")?;
    anstream::eprintln!("Only this node accepts the key, so name it with --endpoints. Use it to make a key that lasts, for all nodes:");
    anstream::eprintln!(
        "  QUORUS_KEY=... quorus --endpoints https://THIS-NODE:7401 auth keys create YOUR-NAME --role cluster-admin --role owner --all-namespaces"
    );
    anstream::println!("{key}");
    Ok(())
}
