//! The steps of a game day in their order.
//!
//! ```text
//! stage up → ready → measure → workload starts → first attempts → experiment → heal → workload ends → runs end →
//! export → try services → judge → report → stage down
//! ```
//!
//! `own_runs` has the steps of a day without a workload.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use quorus_chaos_base::process::{Signal, send};
use quorus_check::{
    Results, figure_in_words,
    record::{OwnRuns, figure, folder::Folder},
};
use quorus_sdk::monotonic_us;
use serde_json::Value;
use tokio::{
    process::Child,
    time::{sleep, timeout},
};

use super::{
    super::{
        journal::{Journal, Status},
        model::{Experiment, Setting},
        player::{self, Options, Stops},
    },
    collect::{self, About},
    rate::{Choice, Given},
    show::Show,
    suits::{must_have_programs, must_suit_addresses, must_suit_dev},
    target::{Target, must_be_local},
    tools::{Cluster, Judgement, Tools},
    watch::{Watch, has_worked},
};

/// Pause before a check is repeated.
pub(super) const AGAIN: Duration = Duration::from_millis(500);
/// How long the nodes may take to be ready at the begin.
const READY: Duration = Duration::from_secs(90);
/// How long the nodes may take to be ready after healing.
const HEALED: Duration = Duration::from_secs(120);
/// How long the faults wait until each worker has begun an attempt.
const FIRST_ATTEMPTS: Duration = Duration::from_secs(60);
/// If a worker has worked within this time, open runs may be slow instead of stuck. It is longer than the waits of the default mix.
const QUIET_US: u64 = 25_000_000;

/// Everything that a game day needs.
pub struct Day {
    /// The experiment.
    pub experiment: Experiment,
    /// How the experiment is carried out. Values for `target`, `seed`, `endpoints` and `results`
    /// are added.
    pub options: Options,
    /// The cluster for the game day.
    pub target: Target,
    /// Allows a cluster on other machines.
    pub allow_remote: bool,
    /// Starts no workload, because another program provides one.
    pub no_workload: bool,
    /// The runs that are judged instead of a workload.
    pub own_runs: Option<OwnRuns>,
    /// Which settings of the workload the command line has set.
    pub given: Given,
    /// Keeps the private stage running at the end.
    pub keep: bool,
    /// The folder for the results.
    pub results: Folder,
    /// How the results are produced.
    pub about: About,
    /// Runs the other commands of this program.
    pub tools: Tools,
    /// The tokens that stop the experiment.
    pub stops: Stops,
    /// The output for people.
    pub show: Arc<Show>,
}

/// The outcome of a game day.
#[derive(Debug)]
pub struct Outcome {
    /// The journal of the experiment; None if it was not carried out.
    pub journal: Option<Journal>,
    /// The verdict on the evidence; None if nothing was judged.
    pub judgement: Option<Judgement>,
    /// Errors of the game day itself.
    pub harness_errors: Vec<String>,
    /// The workload that was chosen; None if nothing was measured.
    pub choice: Option<Choice>,
}

/// What the judge must know of the course of the day.
struct Course {
    watch: Watch,
    began_us: u64,
    healed_us: u64,
    /// True if all runs have ended, or need attention.
    at_rest: bool,
    /// True if the workload was stopped before its runs had their time.
    interrupted: bool,
}

impl Day {
    /// Carries out the game day. However it ends, faults are healed, a private stage is stopped,
    /// and the evidence is in the results folder.
    pub async fn hold(mut self) -> Outcome {
        let mut outcome = Outcome { journal: None, judgement: None, harness_errors: Vec::new(), choice: None };
        let bound = Duration::from_secs(self.experiment.game_day.bound_seconds);
        let stop_at_bound = {
            let (stops, show) = (self.stops.clone(), self.show.clone());
            tokio::spawn(async move {
                sleep(bound).await;
                show.bad(&format!("the day took longer than {} s: it is ended", bound.as_secs()));
                stops.method.cancel();
            })
        };
        let private = match &self.target {
            Target::Private => {
                tempfile::Builder::new().prefix("quorus-chaos-").tempdir().context("making a folder for the stage").map(Some)
            }
            _ => Ok(None),
        };
        match private {
            Err(error) => outcome.harness_errors.push(format!("{error:#}")),
            Ok(private) => {
                let folder = private.as_ref().map(|folder| folder.path().to_owned());
                match self.cluster(folder.as_deref()).await {
                    Err(error) => outcome.harness_errors.push(format!("{error:#}")),
                    Ok(cluster) => self.on(cluster.as_ref(), &mut outcome).await,
                }
                if let Some(folder) = private {
                    self.take_down(folder, &mut outcome).await;
                }
            }
        }
        stop_at_bound.abort();
        outcome
    }

    /// Opens or starts the cluster for the game day. None if it has no folder, or there is none.
    async fn cluster(&self, private: Option<&Path>) -> anyhow::Result<Option<Cluster>> {
        let (kind, folder): (&str, PathBuf) = match (&self.target, private) {
            (Target::None, _) => return Ok(None),
            (Target::Addresses(addresses), _) => {
                must_be_local(addresses, self.allow_remote)?;
                return must_suit_addresses(&self.experiment).map(|()| None);
            }
            (Target::Dev(folder), _) => ("dev", folder.clone()),
            (Target::Stage(folder), _) => ("stage", folder.clone()),
            (Target::Private, Some(folder)) => {
                must_have_programs(&self.experiment)?;
                let size = &self.experiment.game_day.stage;
                self.show.part(&format!("stage: {} nodes, {} workers in {}", size.nodes, size.workers, folder.display()));
                if !size.regions.is_empty() {
                    self.show.say(&format!("regions: {}", size.regions));
                }
                if !size.worker_command.is_empty() {
                    self.show.say(&format!("workers: {}", size.worker_command));
                }
                for (node, program) in &size.programs {
                    self.show.say(&format!("node {node} begins with {}", program.display()));
                }
                self.tools.cluster_up(folder, size).await?;
                ("stage", folder.to_owned())
            }
            (Target::Private, None) => anyhow::bail!("a private stage needs a folder"),
        };
        let cluster = Tools::open(kind, &folder)?;
        if let Target::Dev(_) = &self.target {
            must_suit_dev(&self.experiment, cluster.comes_back)?;
        }
        must_be_local(&cluster.endpoints, self.allow_remote)?;
        self.until(READY, "the nodes are ready", || self.tools.ready(&cluster)).await?;
        self.show.good(&format!("ready: {}", cluster.endpoints.join(", ")));
        Ok(Some(cluster))
    }

    async fn on(&mut self, cluster: Option<&Cluster>, outcome: &mut Outcome) {
        let (target, endpoints) = match &self.target {
            Target::Addresses(addresses) => (Some(self.target.to_string()), Some(addresses.clone())),
            _ => cluster.map(|cluster| (cluster.target.clone(), cluster.endpoints.clone())).unzip(),
        };
        let (vars, text) = (&mut self.options.vars, self.experiment.raw.to_string());
        for (name, value) in [
            ("seed", Some(Value::from(self.about.seed.to_string()))),
            ("results", Some(Value::from(self.results.path().display().to_string()))),
            ("target", target.map(Value::from)),
            ("endpoints", endpoints.as_ref().map(|endpoints| Value::from(endpoints.join(",")))),
        ] {
            // Within a longer text, a name that is not declared may be meant for a shell.
            if value.is_some() && text.contains(&format!("\"${{{name}}}\"")) {
                self.experiment.configuration.entry(name.to_owned()).or_insert(Setting::Static(Value::Null));
            }
            if let Some(value) = value.filter(|_| self.experiment.configuration.contains_key(name)) {
                vars.entry(name.to_owned()).or_insert(value);
            }
        }
        if let Some((own, endpoints)) = self.own_runs.clone().zip(endpoints) {
            // The team's actions start runs where the game day looks for them.
            let environment = [("QUORUS_ENDPOINTS", endpoints.join(",")), ("QUORUS_NAMESPACE", own.namespace.clone())];
            self.options.environment.extend(environment.map(|(name, value)| (name.to_owned(), value)));
            if self.options.dry.is_none() {
                let held = self.with_own_runs(own, &endpoints, cluster, outcome).await;
                outcome.harness_errors.extend(held.err().map(|error| format!("{error:#}")));
                return;
            }
        }
        let watch = cluster.filter(|_| self.target != Target::Private).map(|cluster| Watch::from_now(&cluster.folder)).unwrap_or_default();
        let began_us = monotonic_us();
        let loaded = cluster.filter(|_| !self.no_workload && self.options.dry.is_none());
        if let Some(cluster) = loaded {
            outcome.choice = self.choose_rate(cluster).await;
        }
        let workload = match loaded {
            Some(cluster) => match self.start_workload(cluster).await {
                Ok(workload) => Some(workload),
                Err(error) => {
                    outcome.harness_errors.push(format!("{error:#}"));
                    return;
                }
            },
            None => None,
        };
        self.play(async {}, outcome).await;
        if let Some(cluster) = cluster {
            let healed_us = self.heal(cluster, outcome).await;
            let cluster = &cluster.with_present_nodes();
            if let Some(workload) = workload {
                let in_time = self.finish_workload(workload, outcome).await;
                let interrupted = self.stops.method.is_cancelled();
                let at_rest = self.wait_for_the_end(cluster, in_time, outcome).await;
                // Without the clients' operations, every run would look as if it had not been
                // requested.
                if std::fs::metadata(self.results.file("history.jsonl")).is_ok_and(|history| history.len() > 0) {
                    self.judge(cluster, Course { watch, began_us, healed_us, at_rest, interrupted }, outcome).await;
                } else {
                    outcome.harness_errors.push("what clients asked and were told is not known: nothing can be judged".to_owned());
                }
            }
        }
    }

    /// Fits the workload to the cluster, unless its rate was given or can't be lower.
    async fn choose_rate(&mut self, cluster: &Cluster) -> Option<Choice> {
        let planned = &self.experiment.game_day.workload;
        if self.given.rate || planned.rate <= 1 || self.stops.method.is_cancelled() {
            return None;
        }
        self.show.part("measuring how fast the cluster is");
        let measured = self.tools.steps_per_second(cluster).await;
        match measured.and_then(|steps| Choice::new(&self.experiment.game_day, self.given, self.about.seed, steps)) {
            Ok(choice) => {
                self.show.say(&choice.reason());
                self.experiment.game_day.workload = choice.load.clone();
                Some(choice)
            }
            Err(error) => {
                self.show.warn(&format!("the rate of the experiment is used, because the measurement failed: {error:#}"));
                None
            }
        }
    }

    async fn start_workload(&self, cluster: &Cluster) -> anyhow::Result<Child> {
        let load = &self.experiment.game_day.workload;
        self.show.part(&format!("workload: {} runs of mix {}, {} a second, seed {}", load.runs, load.mix, load.rate, self.about.seed));
        // The workers of a stage are processes that faults can hit. For another cluster, the
        // workload starts workers itself.
        let workers = if matches!(self.target, Target::Dev(_)) { self.experiment.game_day.stage.workers } else { 0 };
        let (began_us, ledgers) = (monotonic_us(), self.ledgers(cluster));
        let mut workload = self.tools.workload(cluster, &self.experiment.game_day, workers, self.about.seed, self.results.path())?;
        let settle = Duration::from_secs(self.experiment.game_day.settle_seconds);
        let first_attempts = async {
            sleep(settle).await;
            while matches!(workload.try_wait(), Ok(None)) && !ledgers.iter().all(|ledger| has_worked(ledger, began_us)) {
                self.show.note_once("waiting until each worker has begun an attempt");
                sleep(AGAIN).await;
            }
        };
        tokio::select! {
            begun = timeout(settle + FIRST_ATTEMPTS, first_attempts) => if begun.is_err() {
                self.show.warn("a worker has still begun no attempt; faults that hit no work will not count");
            },
            () = self.stops.method.cancelled() => {}
        }
        match workload.try_wait()? {
            Some(status) if !status.success() => {
                anyhow::bail!("the workload ended at once with {status}; see {}", self.results.file("workload.log").display())
            }
            _ => Ok(workload),
        }
    }

    /// The ledgers of the workers that execute the workload.
    fn ledgers(&self, cluster: &Cluster) -> Vec<PathBuf> {
        if cluster.ledgers.is_empty() { vec![self.results.file("ledger.jsonl")] } else { cluster.ledgers.clone() }
    }

    /// Carries out the experiment. `settle` comes between the method and the last test of the hypothesis.
    pub(super) async fn play(&self, settle: impl Future<Output = ()>, outcome: &mut Outcome) {
        match player::play(&self.experiment, &self.options, &self.stops, self.show.clone(), settle).await {
            Ok(journal) => {
                // If a fault could not be injected, nothing is proven. As an error of the game day,
                // it prevents a valid verdict.
                if self.options.dry.is_none() {
                    outcome.harness_errors.extend(journal.actions_that_failed().iter().map(|action| format!("an action failed: {action}")));
                }
                if journal.status != Status::Completed {
                    let status = format!("{:?}", journal.status).to_lowercase();
                    outcome.harness_errors.push(format!("the experiment was {status}"));
                } else if journal.run.is_empty() && !self.experiment.method.is_empty() {
                    outcome.harness_errors.push("the hypothesis did not hold at the start: nothing was tested".to_owned());
                }
                outcome.journal = Some(journal);
            }
            Err(error) => outcome.harness_errors.push(format!("{error:#}")),
        }
    }

    /// Heals all faults, and returns the time at which they were healed.
    pub(super) async fn heal(&self, cluster: &Cluster, outcome: &mut Outcome) -> u64 {
        self.show.part("healing");
        if let Err(error) = self.tools.heal(cluster).await {
            outcome.harness_errors.push(format!("{error:#}"));
        }
        let healed_us = monotonic_us();
        match self.until(HEALED, "all nodes are ready again", || self.tools.ready(cluster)).await {
            Ok(()) => self.show.good("all nodes are ready again"),
            Err(error) => outcome.harness_errors.push(format!("{error:#}")),
        }
        healed_us
    }

    /// Waits for the workload. False if it has not ended in time.
    async fn finish_workload(&self, mut workload: Child, outcome: &mut Outcome) -> bool {
        let load = &self.experiment.game_day.workload;
        let patience = Duration::from_secs(self.experiment.game_day.end_within_seconds + load.runs / load.rate.max(1));
        self.show.part("waiting for the workload's end");
        drop(workload.stdin.take());
        let ended = async {
            if let Some(ended) = self.stops.method.run_until_cancelled(workload.wait()).await {
                return ended;
            }
            // After this request the workload writes its evidence and ends.
            self.ask_to_end(&workload);
            workload.wait().await
        };
        match timeout(patience, ended).await {
            Ok(Ok(status)) if status.success() => self.show.good("the workload has ended"),
            Ok(Ok(status)) => outcome.harness_errors.push(format!("the workload ended with {status}; see workload.log")),
            Ok(Err(error)) => outcome.harness_errors.push(format!("waiting for the workload: {error}")),
            Err(_) => {
                outcome.harness_errors.push(format!("the workload was not at its end {} s after healing", patience.as_secs()));
                self.ask_to_end(&workload);
                // The workload has some time to write its evidence. After that, dropping the handle
                // kills it.
                let _ = timeout(Duration::from_secs(10), workload.wait()).await;
                return false;
            }
        }
        true
    }

    fn ask_to_end(&self, child: &Child) {
        // The child was not waited for yet, so its id can't belong to another process.
        if let Some(pid) = child.id() {
            let _has_ended = send(pid, Signal::Stop);
        }
    }

    /// Waits until all runs have ended. False if some have not.
    async fn wait_for_the_end(&self, cluster: &Cluster, has_time: bool, outcome: &mut Outcome) -> bool {
        if !has_time {
            return self.tools.runs_ended(cluster).await.is_ok();
        }
        let patience = Duration::from_secs(self.experiment.game_day.end_within_seconds);
        self.show.part("waiting until all runs have ended");
        let ended = self.until(patience, "all runs have ended", || self.tools.runs_ended(cluster)).await;
        match &ended {
            Ok(()) => self.show.good("all runs have ended"),
            // Not an error of the game day: the checkers judge runs that do not end.
            Err(error) => self.show.warn(&format!("{error:#}")),
        }
        if self.stops.rollbacks.is_cancelled() {
            outcome.harness_errors.push("interrupted while runs were going on".to_owned());
        }
        ended.is_ok()
    }

    async fn judge(&self, cluster: &Cluster, course: Course, outcome: &mut Outcome) {
        let Course { watch, began_us, healed_us, at_rest, interrupted } = course;
        self.show.part("exporting what every replica has");
        // Errors that the workload has reported count, too.
        let told = std::fs::read_to_string(self.results.file("harness.jsonl")).unwrap_or_default();
        outcome.harness_errors.extend(told.lines().filter_map(|line| serde_json::from_str(line).ok()));
        let is_busy = self.ledgers(cluster).iter().any(|ledger| has_worked(ledger, monotonic_us().saturating_sub(QUIET_US)));
        let exported = self.tools.export(cluster, self.results.path()).await;
        outcome.harness_errors.extend(exported.as_ref().err().map(|error| format!("{error:#}")));
        let ends = || watch.ends(&cluster.folder, !matches!(self.target, Target::Dev(_)));
        let has_crashed = ends().iter().flat_map(|ends| &ends.seen).any(|end| end.cause.is_none());
        // Runs that are still in progress would look stuck. The exported replicas also show different times then, so a
        // child run could be missing its parent.
        if !at_rest && (is_busy || interrupted || exported.is_err()) && !has_crashed {
            outcome.harness_errors.push("runs were still going on: nothing can be judged".to_owned());
            return;
        }
        let exported_us = monotonic_us();
        // This comes after the export, because a new leader could wake a stuck run.
        if exported.is_ok() && !interrupted {
            self.try_services(cluster, outcome).await;
        }
        let gathered = collect::gather(&cluster.folder, &self.results)
            .and_then(|()| collect::complete_faults(&self.results, outcome.journal.as_ref(), began_us))
            .and_then(|()| self.results.write_json("ends.json", &ends()?))
            .and_then(|()| self.results.write_lines("harness.jsonl", &outcome.harness_errors))
            .and_then(|()| collect::complete_setup(&self.results, &self.experiment.title, &self.about, began_us, healed_us, exported_us));
        if let Err(error) = gathered {
            outcome.harness_errors.push(format!("{error:#}"));
            return;
        }
        match self.ask_the_judge(outcome).await {
            Ok(Judgement::Violated) => match collect::keep_data(&cluster.folder, &self.results) {
                Ok(true) => self.show.warn("the cluster's data is kept in data/"),
                Ok(false) => self.show.warn("the cluster's data is too large to be kept"),
                Err(error) => self.show.warn(&format!("the cluster's data could not be kept: {error:#}")),
            },
            Ok(_) => {}
            Err(error) => outcome.harness_errors.push(format!("{error:#}")),
        }
    }

    /// Judges the evidence in the results folder, and shows the result of each invariant.
    pub(super) async fn ask_the_judge(&self, outcome: &mut Outcome) -> anyhow::Result<Judgement> {
        self.show.part("judging");
        self.show_figures();
        let judgement = self.tools.judge(self.results.path()).await?;
        outcome.judgement = Some(judgement);
        let results = std::fs::read(self.results.file("results.json")).unwrap_or_default();
        if let Ok(results) = serde_json::from_slice::<Results>(&results) {
            self.show.judged(&results);
        }
        Ok(judgement)
    }

    async fn try_services(&self, cluster: &Cluster, outcome: &mut Outcome) {
        if must_be_local(&cluster.endpoints, false).is_err() {
            return self.show.warn("the services of the nodes are not tried: that needs nodes on this machine");
        }
        self.show.part("trying all services on each node");
        if let Err(error) = self.tools.try_services(cluster, self.results.path()).await {
            outcome.harness_errors.push(format!("{error:#}"));
        }
    }

    fn show_figures(&self) {
        // A file that can't be read is reported by the judge.
        for figure in figure::read(self.results.path()).unwrap_or_default() {
            match figure_in_words(&figure.name, figure.value, &self.experiment.game_day.expects, !cfg!(debug_assertions)) {
                (words, true) => self.show.say(&format!("  {words}")),
                (words, false) => self.show.bad(&format!("  {words}")),
            }
        }
    }

    async fn take_down(&self, folder: tempfile::TempDir, outcome: &mut Outcome) {
        if self.keep {
            let folder = folder.keep();
            self.show.warn(&format!(
                "the stage goes on in {}; end it with: quorus-chaos cluster down --dir {}",
                folder.display(),
                folder.display()
            ));
            return;
        }
        match self.tools.cluster_down(folder.path()).await {
            Ok(()) => self.show.say("the stage is taken down"),
            Err(error) => {
                // Processes that are still running need the folder, so it is kept.
                outcome.harness_errors.push(format!("{error:#}; its folder stays: {}", folder.keep().display()));
            }
        }
    }

    /// Repeats a check until it succeeds, the time is over, or the game day is stopped for good.
    async fn until<F: Future<Output = anyhow::Result<()>>>(
        &self,
        patience: Duration,
        what: &str,
        ask: impl Fn() -> F,
    ) -> anyhow::Result<()> {
        let asking = async {
            loop {
                match ask().await {
                    Ok(()) => return,
                    Err(error) => self.show.note_once(&format!("not yet: {error:#}")),
                }
                sleep(AGAIN).await;
            }
        };
        tokio::select! {
            done = timeout(patience, asking) => done.with_context(|| format!("still waiting after {} s until {what}", patience.as_secs())),
            () = self.stops.rollbacks.cancelled() => anyhow::bail!("interrupted while waiting until {what}"),
        }
    }
}

#[cfg(test)]
mod tests;
