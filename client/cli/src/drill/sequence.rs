//! Executes the runs of a drill, one after another: two clean ones, and then the trials.

use std::time::Duration;

use super::{
    commands::Systems,
    findings::Tried,
    judge::{self, Clean, End, Outcome, Ran, State},
    relay::Orders,
    run::{RUN_TIMEOUT, Runner},
    trials::{Planned, Trial},
};
use crate::{
    base::Failure,
    output::{term, text::span},
};

/// By default, a run with a fault may take this many times as long as the clean run, and at least [`TRIAL_TIMEOUT_MIN`].
const TIMES_CLEAN: u32 = 10;
const TRIAL_TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// After this many runs in a row that don't end, the next ones would not either.
const STUCK_MAX: u32 = 3;

/// What a drill has found so far.
#[derive(Default)]
pub(super) struct Results {
    pub(super) clean: Clean,
    pub(super) tried: Vec<Tried>,
}

pub(super) struct Sequence<'a, 's> {
    pub(super) runner: Runner<'a>,
    pub(super) systems: &'a mut Systems<'s>,
    pub(super) results: &'a mut Results,
    pub(super) steps: &'a [Planned],
}

/// Why a drill ends early.
struct Stop(String);

impl From<String> for Stop {
    fn from(why: String) -> Self {
        Self(why)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self(failure.message().to_owned())
    }
}

/// Stops the drill if there is a reason.
fn unless(why: Option<String>) -> Result<(), Stop> {
    why.map_or(Ok(()), |why| Err(why.into()))
}

impl Sequence<'_, '_> {
    /// Returns why the drill has ended early, if it has.
    pub(super) async fn execute(mut self) -> Option<String> {
        self.all().await.err().map(|Stop(why)| why)
    }

    async fn all(&mut self) -> Result<(), Stop> {
        let (took, settings) = (self.clean_runs().await?, self.runner.settings);
        let timeout = settings.run_timeout.unwrap_or((took * TIMES_CLEAN).max(TRIAL_TIMEOUT_MIN));
        let trials = settings.selection.first_trials(&self.results.clean.records, self.steps);
        self.trials("trial", trials, timeout).await?;
        let undone = self.results.tried.iter().filter(|tried| tried.is_undone);
        let undone: Vec<_> = undone.map(|tried| (&tried.trial, tried.records.as_slice())).collect();
        let trials = settings.selection.further_trials(&self.results.clean.records, &undone);
        self.trials("undo", trials, timeout).await?;
        let is_known = |name: &&String| !name.contains(':') || self.results.tried.iter().any(|tried| tried.trial.has_name(name));
        unless(settings.selection.only.iter().find(|name| !is_known(name)).map(|name| format!("the runs have no trial `{name}`")))
    }

    /// Finds out whether observations can be compared. Returns how long a run takes.
    async fn clean_runs(&mut self) -> Result<Duration, Stop> {
        self.results.clean.has_check = self.runner.settings.check.is_some();
        self.systems.reset().await?;
        self.results.clean.before = self.systems.observe().await?;
        unless(self.systems.objection().await?.map(|objection| format!("already before a run, {objection}")))?;
        let (first, after) = self.clean_run("clean run", false).await?;
        if self.runner.settings.check.is_some() && after != self.results.clean.before && self.systems.objection().await?.is_none() {
            return Err("--check also passes with all effects of a run; it must fail while an effect is left".to_owned().into());
        }
        self.reset().await?;
        let (mut survey, again) = self.clean_run("clean run, observed after each step", true).await?;
        unless(judge::instability("two runs without a fault end differently", &after, &again))?;
        if survey.records.iter().all(|record| record.changes.is_empty()) {
            return Err("no step changes what --observe prints; let it print the state that the steps change".to_owned().into());
        }
        for record in &mut survey.records {
            record.is_finally = self.steps.iter().any(|step| !step.is_body && step.row == record.point.task_row());
        }
        (self.results.clean.after, self.results.clean.records) = (after, survey.records);
        Ok(first.took)
    }

    async fn clean_run(&mut self, name: &str, is_survey: bool) -> Result<(Ran, String), Stop> {
        let (orders, timeout) = (Orders { is_survey, ..Orders::default() }, self.runner.settings.run_timeout.unwrap_or(RUN_TIMEOUT));
        term::remark(self.runner.globals, name);
        let ran = self.runner.run(orders, (self.systems, &self.results.clean.before), timeout, false).await?;
        let cause = |why: &str| match () {
            () if is_survey && why.contains("Timeout") => {
                "\nThe drill has held each step while --observe ran. That counts for the timeouts of steps."
            }
            () if why.contains("IterationLimit") => "\nThe drill has shortened the interval of the loop. Raise --max-wait.",
            () => "",
        };
        unless(judge::unclean(&ran.end).map(|why| format!("{why}{}", cause(&why))))?;
        let observation = judge::without_ids(&self.systems.observe().await?, &ran.ids);
        Ok((ran, observation))
    }

    async fn reset(&mut self) -> Result<(), Stop> {
        self.systems.reset().await?;
        let observation = self.systems.observe().await?;
        unless(judge::instability("the state after a reset is not always the same", &self.results.clean.before, &observation))
    }

    async fn trials(&mut self, kind: &str, trials: Vec<Trial>, timeout: Duration) -> Result<(), Stop> {
        let selection = &self.runner.settings.selection;
        let (trials, others): (Vec<_>, Vec<_>) = trials.into_iter().partition(|trial| selection.wants(trial) || selection.needs(trial));
        self.results.tried.extend(others.into_iter().map(Tried::left_out));
        let (count, mut stuck) = (trials.len(), 0);
        for (number, trial) in trials.into_iter().enumerate() {
            self.reset().await?;
            let strikes = [Some(trial.first.clone()), trial.then.clone()].into_iter().flatten().collect();
            // The clean run has not shown whether the observer sees a step that runs only after a failure.
            let is_survey = trial.then.as_ref().is_some_and(|then| !then.record.point.is_undo());
            let orders = Orders { is_survey, strikes, clean: self.results.clean.records.clone(), ..Orders::default() };
            let shows_events = selection.is_single() && selection.wants(&trial);
            let ran = self.runner.run(orders, (self.systems, &self.results.clean.before), timeout, shows_events).await?;
            let state = self.state(&ran).await;
            let outcome = judge::trial(&trial, &ran, state, &self.results.clean);
            let width = count.to_string().len();
            term::remark(
                self.runner.globals,
                &format!("{kind} {:width$}/{count}  {:<9}  {trial} ({})", number + 1, outcome.name(), span(ran.took)),
            );
            let is_undone = outcome == Outcome::Passed && matches!(ran.end, End::Failed(_));
            self.results.tried.push(Tried { trial, outcome, is_undone, records: ran.records, struck_at: ran.struck_at, took: ran.took });
            stuck = if matches!(ran.end, End::Stuck(_)) { stuck + 1 } else { 0 };
            unless((stuck == STUCK_MAX).then(|| format!("{STUCK_MAX} runs in a row have not ended")))?;
        }
        Ok(())
    }

    async fn state(&mut self, ran: &Ran) -> Result<State, String> {
        let observation = judge::without_ids(&self.systems.observe().await?, &ran.ids);
        let check = if self.runner.settings.check.is_some() { Some(self.systems.objection().await?) } else { None };
        Ok(State { observation, check })
    }
}
