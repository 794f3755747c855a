//! `quorus-chaos fill`: gives shards more data, with runs whose inputs are large and random.
//!
//! The runs succeed at once. Their starts are not recorded, so the runs are not part of the evidence. Before the
//! replicas of a game day are exported, `quorus runs purge --workflow unrecorded-data` should remove them.

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::Context as _;
use data_encoding::BASE64;
use quorus_chaos_base::probe;
use quorus_chaos_base::random::Rng;
use quorus_proto::v1::{Payload, StartRunRequest};
use quorus_sdk::Client;
use serde_json::json;
use tokio::task::JoinSet;

use crate::stage::target::TargetArgs;

/// Name of the workflow of these runs.
const WORKFLOW: &str = "unrecorded-data";
/// How many runs are started at a time.
const AT_A_TIME: usize = 8;
/// Random bytes of an input. As text they have 1 MiB.
const BYTES: usize = (1 << 20) / 4 * 3;

/// Give every shard more data, so that copying a shard takes a while
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Inputs for each shard, which stores them twice
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    mebibytes: u64,
    /// Seed of the data
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the command. Prints how much data was added to each shard.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let client = Client::with_endpoints(args.target.endpoints()?)?;
    let min_revision = probe::apply(&client, WORKFLOW, "30d").await.context("preparing the data")?;
    let shards = client.cluster_status().await?.shards;
    let mut filled: BTreeMap<u32, u64> = shards.iter().filter(|shard| shard.shard > 0).map(|shard| (shard.shard, 0)).collect();
    anyhow::ensure!(!filled.is_empty(), "the cluster has no shards yet");
    let (mut rng, mut starts) = (Rng::new(args.seed), JoinSet::new());
    // The cluster chooses the shard of a run, so some shards get more data than was asked for.
    while filled.values().any(|mebibytes| *mebibytes < args.mebibytes) {
        while starts.len() < AT_A_TIME {
            let request =
                StartRunRequest { workflow: WORKFLOW.to_owned(), min_revision, input: Some(input(&mut rng)), ..Default::default() };
            let client = client.clone();
            starts.spawn(async move { client.start_run(request).await });
        }
        let Some(started) = starts.join_next().await else { break };
        let run = started?.context("starting a run with a large input")?.run.context("the answer has no run")?;
        *filled.entry(run.shard).or_default() += 1;
    }
    while let Some(started) = starts.join_next().await {
        started?.context("starting a run with a large input")?;
    }
    anstream::println!("{}", json!({ "mebibytes": filled }));
    Ok(ExitCode::SUCCESS)
}

/// A JSON text that can't be compressed much.
fn input(rng: &mut Rng) -> Payload {
    let bytes: Vec<u8> = std::iter::repeat_with(|| rng.draw().to_le_bytes()).take(BYTES / 8).flatten().collect();
    Payload { data: format!("\"{}\"", BASE64.encode(&bytes)).into(), ..Payload::default() }
}

#[cfg(test)]
mod tests {
    use quorus_check::record::evidence::is_unrecorded;

    use super::*;

    #[test]
    fn inputs_have_one_mebibyte_and_differ() {
        assert!(is_unrecorded(WORKFLOW) && is_unrecorded(probe::MEASURING));
        let mut rng = Rng::new(7);
        let [one, other] = [(); 2].map(|()| serde_json::from_slice::<String>(&input(&mut rng).data).unwrap());
        assert_eq!((one.len(), other.len()), (1 << 20, 1 << 20));
        assert_ne!(one, other);
    }
}
