//! `quorus-chaos bench`: measures steps with `quorus bench`, for the verdict of a game day.
//!
//! | figure | meaning |
//! |---|---|
//! | `NAME.steps_per_second` | successful tasks per second |
//! | `NAME.step_latency_ms` | the time between two steps: the median, rounded up |
//! | `NAME.step_rate_percent` | the steps per second as a percentage of those of another measurement |
//!
//! The runs are not part of the evidence. Before the replicas of a game day are exported, `quorus runs purge` should
//! remove them.

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::{Context as _, anyhow, bail};
use quorus_check::record::{Figure, figure};
use quorus_proto::v1::{StartBackupRequest, StopBackupRequest};
use quorus_sdk::Client;
use serde_json::Value;
use tempfile::TempDir;
use tokio::{process::Command, signal::ctrl_c};

use crate::{experiment::provider::locate, stage::target::TargetArgs};

/// The figure by which measurements are compared.
const RATE: &str = "steps_per_second";

/// Measure steps with `quorus bench`, and record the results for the verdict of a game day
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Name of the measurement. Its figures are NAME.steps_per_second and NAME.step_latency_ms
    #[arg(value_parser = figure::measurement)]
    name: String,
    /// Also record NAME.step_rate_percent: the steps per second as a percentage of those of this earlier measurement. If
    /// the two were repeated, their averages count
    #[arg(long, value_name = "NAME", value_parser = figure::measurement)]
    compared_with: Option<String>,
    /// Back the cluster up meanwhile, to a temporary folder
    #[arg(long)]
    backup: bool,
    /// Use only the node that is nearest to the clients
    #[arg(long)]
    nearest: bool,
    #[command(flatten)]
    target: TargetArgs,
    /// The load, as `quorus bench` takes it, such as: chain --runs 1000
    #[arg(last = true, required = true, value_name = "LOAD")]
    load: Vec<String>,
}

/// Runs the command, and prints the figures.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let folder = args.target.folder().context("the figures need a cluster with a folder: --target stage:DIR or dev:DIR")?;
    let mut endpoints = args.target.endpoints()?;
    let backup = if args.backup { Some(Backup::start(&endpoints).await?) } else { None };
    if args.nearest {
        endpoints.truncate(1);
    }
    let result = tokio::select! {
        result = measure(&endpoints, &args.load) => result,
        _ = ctrl_c() => Err(anyhow!("interrupted")),
    };
    if let Some(backup) = backup {
        backup.stop().await?;
    }
    let mut figures = figures(&args.name, &result?)?;
    figure::add(folder, figures.clone())?;
    if let Some(other) = &args.compared_with {
        let percent = percentage(&figure::read(folder)?, &args.name, other);
        let percent = percent.with_context(|| format!("there is no measurement `{other}` to compare with"))?;
        let compared = (format!("{}.step_rate_percent", args.name), percent);
        figure::add(folder, [compared.clone()])?;
        figures.insert(compared.0, compared.1);
    }
    anstream::println!("{}", serde_json::to_string(&figures)?);
    Ok(ExitCode::SUCCESS)
}

async fn measure(endpoints: &[String], load: &[String]) -> anyhow::Result<Value> {
    let mut command = Command::new(locate("quorus")?);
    command.arg("bench").args(load).args(["--endpoints", &endpoints.join(","), "--output", "json", "--quiet"]);
    let output = command.kill_on_drop(true).output().await.context("starting quorus")?;
    if !output.status.success() {
        bail!("quorus bench {}: {}", load.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    serde_json::from_slice(&output.stdout).context("reading the result of quorus bench")
}

/// The figures in a result of `quorus bench`.
fn figures(name: &str, result: &Value) -> anyhow::Result<BTreeMap<String, u64>> {
    let rate = result[RATE].as_f64().with_context(|| format!("the result has no {RATE}"))?;
    let latency = result["step_latency_ms"]["p50"].as_f64().map(|ms| (format!("{name}.step_latency_ms"), ms.ceil() as u64));
    Ok([(format!("{name}.{RATE}"), rate as u64)].into_iter().chain(latency).collect())
}

/// The average rate of a measurement as a percentage of that of another one. None if one of them is missing.
fn percentage(known: &[Figure], name: &str, other: &str) -> Option<u64> {
    let sum_and_count = |name: &str| {
        let figure = format!("{name}.{RATE}");
        let rates = known.iter().filter(|one| one.name == figure).map(|one| one.value);
        rates.fold((0_u64, 0_u64), |(sum, count), rate| (sum + rate, count + 1))
    };
    let ((sum, count), (other_sum, other_count)) = (sum_and_count(name), sum_and_count(other));
    (100 * sum * other_count).checked_div(other_sum * count)
}

/// A backup that lasts as long as a measurement.
struct Backup {
    client: Client,
    /// Deleted at the end.
    _folder: TempDir,
}

impl Backup {
    async fn start(endpoints: &[String]) -> anyhow::Result<Self> {
        let client = Client::with_endpoints(endpoints.to_vec())?;
        let folder = tempfile::Builder::new().prefix("quorus-backup-").tempdir().context("making a folder for the backup")?;
        let request = StartBackupRequest { to: format!("file://{}", folder.path().display()), ..StartBackupRequest::default() };
        client.start_backup(request).await.context("starting the backup")?;
        Ok(Self { client, _folder: folder })
    }

    async fn stop(self) -> anyhow::Result<()> {
        self.client.stop_backup(StopBackupRequest::default()).await.context("ending the backup")?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn the_load_is_passed_on_and_what_has_no_name_or_load_is_refused() {
        let line = ["bench", "near", "--nearest", "--compared-with", "far", "--", "chain", "--runs", "5"];
        let args = Line::try_parse_from(line).unwrap().args;
        assert_eq!((args.name.as_str(), args.compared_with.as_deref()), ("near", Some("far")));
        assert_eq!((args.nearest, args.backup, args.load.join(" ").as_str()), (true, false, "chain --runs 5"));
        for wrong in [&["bench", "near"][..], &["bench", "--", "chain"], &["bench", "a.b", "--", "chain"], &["bench", "a", "chain"]] {
            assert!(Line::try_parse_from(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_result_becomes_figures() {
        let result = json!({ "steps_per_second": 812.7, "step_latency_ms": { "p50": 61.2, "p99": 90.0 } });
        let expected = [("near.step_latency_ms".to_owned(), 62), ("near.steps_per_second".to_owned(), 812)];
        assert_eq!(figures("near", &result).unwrap(), expected.into());
        // Without a worker in the process, and for some loads, there is no latency.
        assert_eq!(figures("near", &json!({ "steps_per_second": 5, "step_latency_ms": null })).unwrap().len(), 1);
        assert!(figures("near", &json!({ "error": "no" })).unwrap_err().to_string().contains("steps_per_second"));
    }

    #[test]
    fn averages_of_all_rounds_are_compared() {
        let figure = |name: &str, value| Figure { name: name.to_owned(), value, at_us: 0 };
        let known = [
            figure("with.steps_per_second", 800),
            figure("with.step_latency_ms", 9),
            figure("without.steps_per_second", 900),
            figure("without.steps_per_second", 1_100),
        ];
        assert_eq!(percentage(&known, "with", "without"), Some(80));
        assert_eq!(percentage(&known, "with", "other"), None);
        assert_eq!(percentage(&known, "other", "without"), None);
    }

    #[tokio::test]
    async fn a_cluster_without_a_folder_is_refused() {
        let args = Line::try_parse_from(["bench", "a", "--target", "127.0.0.1:1", "--", "chain"]).unwrap().args;
        assert!(run(args).await.unwrap_err().to_string().contains("stage:DIR"));
    }
}
