//! The steps of a game day that judges a team's own runs instead of a workload.
//!
//! ```text
//! select → hypothesis → method → runs end → hypothesis → rollbacks → heal → runs end → read histories → judge
//! ```
//!
//! Invariant: apart from the activities of the experiment, a cluster that is named by its addresses is only read.

use std::time::Duration;

use anyhow::Context as _;
use quorus_check::record::{Evidence, OwnRuns, evidence::Setup};
use quorus_sdk::monotonic_us;
use tokio::time::{sleep, timeout};

use super::{
    answers::Answers,
    collect,
    selection::Selection,
    stages::{AGAIN, Day, Outcome},
    suits::{must_be_counted, must_select_steadily},
    tools::Cluster,
};

/// The limit that holds unless the experiment has one of this name.
const FAILED_RUNS_MAX: (&str, u64) = ("max.runs.failed", 0);

impl Day {
    /// Carries out the experiment, and judges the runs. `cluster` is None if only addresses are known.
    pub(super) async fn with_own_runs(
        &self,
        own: OwnRuns,
        endpoints: &[String],
        cluster: Option<&Cluster>,
        outcome: &mut Outcome,
    ) -> anyhow::Result<()> {
        must_select_steadily(&own.filter)?;
        must_be_counted(self.about.game_day.expects.keys(), cluster.is_some())?;
        let own = OwnRuns { began_us: monotonic_us(), ..own };
        self.show.part(&format!("own runs: {}", own.in_words()));
        let begun = self.stops.method.run_until_cancelled(Selection::begin(endpoints, &own)).await;
        let mut selection =
            begun.context("interrupted before the experiment")?.context("nothing was done, because the runs can't be read")?;
        self.show.say(&format!("  {} in progress", selection.due()));
        let answers = Answers::watch(endpoints, &own.namespace)?;
        self.play(self.wait_for_runs(&mut selection), outcome).await;
        let healed_us = match cluster {
            Some(cluster) => self.heal(cluster, outcome).await,
            None => monotonic_us(),
        };
        let Some(journal) = outcome.journal.as_ref().filter(|journal| !journal.run.is_empty()) else {
            anyhow::bail!("no activity of the method was carried out, so no run is judged");
        };
        selection.look_again();
        if cluster.is_some() || !journal.rollbacks.is_empty() {
            self.wait_for_runs(&mut selection).await;
        }
        self.show.part("reading the histories");
        self.stops.rollbacks.run_until_cancelled(selection.advance(false)).await.context("interrupted while reading the histories")??;
        let probes = answers.finish().await?;
        let (replicas, missing) = selection.into_evidence();
        outcome.harness_errors.extend(missing);

        let (name, limit) = FAILED_RUNS_MAX;
        let expects = [(name.to_owned(), self.about.game_day.expects.get(name).copied().unwrap_or(limit))].into();
        let (began_us, harness_errors) = (own.began_us, outcome.harness_errors.clone());
        let setup = Setup { own_runs: Some(own), expects, ..Setup::default() };
        self.results.write(&Evidence { setup, probes, replicas, harness_errors, ..Evidence::default() })?;
        if let Some(cluster) = cluster {
            collect::gather_faults_and_logs(&cluster.folder, &self.results)?;
        }
        collect::complete_faults(&self.results, outcome.journal.as_ref(), began_us)?;
        collect::complete_setup(&self.results, &self.experiment.title, &self.about, began_us, healed_us, monotonic_us())?;
        self.ask_the_judge(outcome).await.map(drop)
    }

    /// Waits until the selected runs have ended or need attention. The checkers judge those that have not.
    async fn wait_for_runs(&self, selection: &mut Selection) {
        let patience = Duration::from_secs(self.experiment.game_day.end_within_seconds);
        self.show.part("waiting until the selected runs have ended");
        let ended = async {
            loop {
                match selection.advance(true).await {
                    Ok(()) if selection.due() == 0 => return,
                    Ok(()) => self.show.note_once(&format!("not yet: at most {} in progress", selection.due())),
                    Err(error) => self.show.note_once(&format!("not yet: {error:#}")),
                }
                sleep(AGAIN).await;
            }
        };
        match self.stops.method.run_until_cancelled(timeout(patience, ended)).await {
            Some(Ok(())) => self.show.good("no selected run is in progress"),
            Some(Err(_)) => self.show.warn(&format!("still waiting after {} s", patience.as_secs())),
            None => {}
        }
    }
}
