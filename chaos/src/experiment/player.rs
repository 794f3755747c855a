//! Carries out an experiment: hypothesis, method, hypothesis, rollbacks.
//!
//! This follows the Chaos Toolkit with one difference: by default, rollbacks are also carried out
//! if the method is interrupted, or if the hypothesis can't be tested after it. So the system is
//! always repaired.
//!
//! Invariants: if the hypothesis does not hold at the start, the method is not begun. Rollbacks are
//! carried out at most once. The request that stops the method does not stop them; only a second
//! request does.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde_json::Value;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    activity::{Context, Dry, Observer},
    journal::{Journal, Run, RunStatus, Status, SteadyState, now},
    model::{Activity, Experiment, Hypothesis, HypothesisStrategy, RollbackStrategy, Setting},
    scope::{Scope, plain},
};

/// How an experiment is carried out.
#[derive(Clone, Debug)]
pub struct Options {
    /// When rollbacks are carried out.
    pub rollbacks: RollbackStrategy,
    /// When the hypothesis is tested.
    pub hypothesis: HypothesisStrategy,
    /// Pause between two tests during the method.
    pub frequency: Duration,
    /// True if the first failed test during the method ends it.
    pub fail_fast: bool,
    /// What a dry run leaves out; None for a normal run.
    pub dry: Option<Dry>,
    /// Values that override the configuration.
    pub vars: BTreeMap<String, Value>,
    /// Additional environment variables of processes.
    pub environment: Vec<(String, String)>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            rollbacks: RollbackStrategy::Default,
            hypothesis: HypothesisStrategy::Default,
            frequency: Duration::from_secs(1),
            fail_fast: false,
            dry: None,
            vars: BTreeMap::new(),
            environment: Vec::new(),
        }
    }
}

/// The tokens that stop an experiment.
#[derive(Clone, Debug, Default)]
pub struct Stops {
    /// Ends the method. Rollbacks are still carried out.
    pub method: CancellationToken,
    /// Ends the rollbacks, too.
    pub rollbacks: CancellationToken,
}

/// Carries out an experiment. Fails only if a configuration value is missing; then nothing was
/// done. `settle` is awaited after the method, before the hypothesis is tested again.
pub async fn play(
    experiment: &Experiment,
    options: &Options,
    stops: &Stops,
    observer: Arc<dyn Observer>,
    settle: impl Future<Output = ()>,
) -> anyhow::Result<Journal> {
    let scope = Scope::load(experiment, &options.vars)?;
    let context = |scope: Scope, stop: &CancellationToken| Context {
        scope,
        dry: options.dry,
        environment: options.environment.clone(),
        stop: stop.clone(),
        observer: observer.clone(),
    };
    let scope = settings_of_probes(experiment, options, context(scope, &stops.method)).await;
    let mut journal = Journal::begin(scope.mask(experiment.raw.clone()));
    let begun = Instant::now();
    let player = Player { experiment, options, context: Arc::new(context(scope.clone(), &stops.method)), stop: &stops.method };
    let touched = player.method_between_hypotheses(settle, &mut journal).await;
    // After an interruption, activities have failed because of it. A failed test that ends the
    // method uses the same token, but counts as a deviation.
    if stops.method.is_cancelled() && !journal.deviated {
        journal.status = Status::Interrupted;
    }
    let wanted = match options.rollbacks {
        RollbackStrategy::Always => true,
        RollbackStrategy::Never => false,
        RollbackStrategy::Default => touched,
        RollbackStrategy::Deviated => journal.deviated,
    };
    if wanted && !experiment.rollbacks.is_empty() {
        observer.part("rollbacks");
        let player = Player { experiment, options, context: Arc::new(context(scope, &stops.rollbacks)), stop: &stops.rollbacks };
        journal.rollbacks = player.activities(&experiment.rollbacks).await;
        if stops.rollbacks.is_cancelled() {
            journal.status = Status::Interrupted;
        }
    }
    journal.end = now();
    journal.duration = begun.elapsed().as_secs_f64();
    Ok(journal)
}

/// Adds the configuration values that come from probes. If a probe fails, its value is left out and
/// a message is shown.
async fn settings_of_probes(experiment: &Experiment, options: &Options, mut context: Context) -> Scope {
    for (name, setting) in &experiment.configuration {
        if let (Setting::Probe(probe), None) = (setting, options.vars.get(name)) {
            match context.perform(probe, None).await {
                Ok(answer) if answer["stdout"].is_string() && answer["status"] == 0 => {
                    let said = plain(&answer["stdout"]);
                    context.scope.set(name, Value::from(said.trim()));
                }
                Ok(answer) if !answer["body"].is_null() => context.scope.set(name, answer["body"].clone()),
                Ok(answer) => context.observer.note(&context.scope.mask_text(&format!("the configuration {name} is not known: {answer}"))),
                Err(error) => context.observer.note(&context.scope.mask_text(&format!("the configuration {name} is not known: {error:#}"))),
            }
        }
    }
    context.scope
}

struct Player<'a> {
    experiment: &'a Experiment,
    options: &'a Options,
    context: Arc<Context>,
    stop: &'a CancellationToken,
}

impl Player<'_> {
    /// Carries out the method, and tests the hypothesis around it. True if the method was begun.
    async fn method_between_hypotheses(&self, settle: impl Future<Output = ()>, journal: &mut Journal) -> bool {
        let hypothesis = self.experiment.hypothesis.as_ref().filter(|hypothesis| !hypothesis.probes.is_empty());
        let strategy = self.options.hypothesis;
        if let Some(hypothesis) = hypothesis.filter(|_| strategy.before()) {
            self.context.observer.part(&format!("hypothesis before: {}", hypothesis.title));
            let state = self.test(hypothesis).await;
            let met = state.steady_state_met;
            if !met {
                // As in the Chaos Toolkit: after a wrong answer the experiment is completed, after
                // a probe that could not be carried out it has failed.
                journal.status = if state.could_not_ask() { Status::Failed } else { Status::Completed };
                self.context.observer.note("the hypothesis does not hold at the start: nothing is done");
            }
            journal.steady_states.before = Some(state);
            if !met {
                return false;
            }
        }
        if self.stop.is_cancelled() {
            return false;
        }
        self.context.observer.part("method");
        let over = CancellationToken::new();
        let during = async {
            match hypothesis.filter(|_| strategy.during()) {
                Some(hypothesis) => self.test_until(hypothesis, &over).await,
                None => (Vec::new(), false),
            }
        };
        let method = async {
            let runs = self.activities(&self.experiment.method).await;
            over.cancel();
            runs
        };
        let (runs, (states, failed)) = tokio::join!(method, during);
        journal.run = runs;
        journal.steady_states.during = states;
        if failed {
            journal.status = Status::Failed;
            journal.deviated = true;
            return true;
        }
        settle.await;
        if let Some(hypothesis) = hypothesis.filter(|_| strategy.after() && !self.stop.is_cancelled()) {
            self.context.observer.part(&format!("hypothesis after: {}", hypothesis.title));
            let state = self.test(hypothesis).await;
            if !state.steady_state_met {
                journal.deviated = true;
                journal.status = if state.could_not_ask() { Status::Failed } else { Status::Completed };
            }
            journal.steady_states.after = Some(state);
        }
        true
    }

    /// Carries out the probes up to the first one whose answer is not allowed.
    async fn test(&self, hypothesis: &Hypothesis) -> SteadyState {
        let mut probes = Vec::new();
        for probe in &hypothesis.probes {
            let run = self.context.ask(probe).await;
            let met = run.tolerance_met == Some(true);
            probes.push(run);
            if !met {
                return SteadyState { steady_state_met: false, probes };
            }
        }
        SteadyState { steady_state_met: true, probes }
    }

    /// Tests the hypothesis repeatedly until the method is over. True if a failed test ended the
    /// method.
    async fn test_until(&self, hypothesis: &Hypothesis, over: &CancellationToken) -> (Vec<SteadyState>, bool) {
        let mut states = Vec::new();
        while !over.is_cancelled() && !self.stop.is_cancelled() {
            let state = self.test(hypothesis).await;
            let met = state.steady_state_met;
            states.push(state);
            if !met && self.options.fail_fast {
                self.context.observer.note("the hypothesis no longer holds: the method is ended");
                self.stop.cancel();
                return (states, true);
            }
            tokio::select! {
                () = sleep(self.options.frequency) => {}
                () = over.cancelled() => {}
            }
        }
        (states, false)
    }

    /// Carries out activities in their order. Those in the background run concurrently with the
    /// next ones; at the end, this waits for them.
    async fn activities(&self, activities: &[Activity]) -> Vec<Run> {
        let mut runs: Vec<Option<Run>> = Vec::new();
        let mut background = Vec::new();
        for activity in activities {
            if self.stop.is_cancelled() {
                self.context.observer.note("stopped: the rest is left out");
                break;
            }
            if activity.background {
                let (context, activity) = (self.context.clone(), activity.clone());
                background.push((runs.len(), tokio::spawn(async move { context.execute(&activity).await })));
                runs.push(None);
            } else {
                runs.push(Some(self.context.execute(activity).await));
            }
        }
        for (at, task) in background {
            // A task that panicked has no record; its panic message was printed.
            if let (Some(slot), Ok(run)) = (runs.get_mut(at), task.await) {
                *slot = Some(run);
            }
        }
        runs.into_iter().flatten().collect()
    }
}

impl SteadyState {
    fn could_not_ask(&self) -> bool {
        self.probes.iter().any(|run| run.status == RunStatus::Failed)
    }
}

#[cfg(test)]
mod tests;
