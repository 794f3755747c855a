//! One measurement: a warm-up, then runs of one workload at one pace, and the cost of these runs.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use quorus_bench_options::Configuration;
use serde::Serialize;

use crate::{
    clients::Clients,
    latency::Summary,
    load::Load,
    nodes::{self, Node},
    observed,
    pace::{self, Outcome, Pace},
    target::Target,
    worker::{StepClock, Working},
    workload::Workload,
};

/// What one measurement does.
#[derive(Debug)]
pub(crate) struct Phase {
    /// The name in the progress bar.
    pub(crate) name: &'static str,
    pub(crate) workload: Workload,
    pub(crate) pace: Pace,
    /// The runs that are measured, without the warm-up.
    pub(crate) runs: usize,
}

/// The figures of one measurement.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Measured {
    pub(crate) runs: usize,
    pub(crate) steps: usize,
    pub(crate) seconds: f64,
    pub(crate) runs_per_second: f64,
    pub(crate) steps_per_second: f64,
    pub(crate) run_latency_ms: Option<Summary>,
    pub(crate) step_latency_ms: Option<Summary>,
    /// How many starts the cluster did not accept, by reason. These runs are in no other figure.
    pub(crate) refused: BTreeMap<String, u64>,
    /// How often calls were repeated, by reason.
    pub(crate) retries: BTreeMap<String, u64>,
    /// The CPU time of this process: of the clients, and of the worker unless that runs elsewhere.
    pub(crate) client_cpu_seconds: Option<f64>,
    pub(crate) nodes: Vec<Node>,
}

/// A load that is ready to start: the workflows are applied, and the worker runs.
#[derive(Debug)]
pub(crate) struct Ready {
    pub(crate) load: Arc<Load>,
    clock: Arc<StepClock>,
    working: Option<Working>,
    workload: Workload,
}

impl Ready {
    /// Prepares a load whose runs have numbers below `runs`. At most `at_a_time` of them are open
    /// at a time.
    pub(crate) async fn prepare(
        configuration: &Configuration,
        target: &Target,
        workload: Workload,
        runs: usize,
        at_a_time: usize,
    ) -> anyhow::Result<Self> {
        let options = &configuration.options;
        let clients = Clients::new(target.endpoints(), &configuration.namespace, at_a_time, options.connections)?;
        let workflows = workload.apply(clients.of(0), &configuration.namespace).await?;
        if options.observed {
            observed::apply(clients.of(0), &configuration.namespace, &workflows).await?;
        }
        let prefix = format!("bench-{}-", &uuid::Uuid::new_v4().simple().to_string()[..8]);
        let clock = Arc::new(StepClock::new(&prefix, workload.clone(), runs)?);
        let working = if options.no_worker || !workload.has_tasks() {
            None
        } else {
            Some(Working::start(target.endpoints(), &options.queue, options.capacity, Some(clock.clone())).await?)
        };
        let (input, patience, wait) = (workload.input(), Duration::from_secs(options.patience), workload.has_tasks());
        let load = Load { clients, workflows, input, prefix, patience, wait };
        Ok(Self { load: Arc::new(load), clock, working, workload })
    }

    /// Executes the runs with these numbers. Stops if the worker fails, because no run would end then.
    pub(crate) async fn drive(&mut self, pace: Pace, numbers: Range<usize>, bar: &ProgressBar) -> anyhow::Result<Outcome> {
        let load = self.load.clone();
        let run = move |turn| {
            let load = load.clone();
            async move { load.run(turn).await }
        };
        tokio::select! {
            outcome = pace::drive(pace, numbers, bar, run) => outcome,
            error = self.worker_failed() => Err(error),
        }
    }

    /// Waits until the worker of this process fails. Without one, this never ends.
    pub(crate) async fn worker_failed(&mut self) -> anyhow::Error {
        match &mut self.working {
            Some(working) => working.failed().await,
            None => std::future::pending().await,
        }
    }

    /// Begins the measurement. Pass the returned costs to [`Self::end`], which subtracts them.
    pub(crate) async fn begin(&self, target: &Target) -> anyhow::Result<Cost> {
        let nodes = nodes::look(&target.sources()).await?;
        self.load.clients.forget_retries();
        self.clock.measure();
        Ok(Cost { nodes, own: nodes::own_cpu_seconds() })
    }

    /// Ends the measurement. Returns the figures of the runs with these `numbers`, which were
    /// executed since [`Self::begin`].
    pub(crate) async fn end(&self, target: &Target, begin: &Cost, outcome: &Outcome, numbers: Range<usize>) -> anyhow::Result<Measured> {
        let own = nodes::own_cpu_seconds();
        let nodes = nodes::look(&target.sources()).await?;
        let nodes = nodes.into_iter().enumerate().map(|(index, node)| node.since(begin.nodes.get(index)));
        let numbers = numbers.filter(|number| !outcome.refused.contains_key(number));
        let (runs, steps) = (numbers.clone().count(), numbers.map(|number| self.workload.tasks_of(number)).sum());
        let seconds = outcome.elapsed.as_secs_f64();
        Ok(Measured {
            runs,
            steps,
            seconds,
            runs_per_second: runs as f64 / seconds,
            steps_per_second: steps as f64 / seconds,
            run_latency_ms: outcome.latencies.summary(),
            step_latency_ms: self.clock.latencies().summary(),
            refused: outcome.refusals(),
            retries: self.load.clients.retries(),
            client_cpu_seconds: own.zip(begin.own).map(|(after, before)| after - before),
            nodes: nodes.collect(),
        })
    }

    /// Stops the worker, if this process has one.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        match self.working {
            Some(working) => working.stop().await,
            None => Ok(()),
        }
    }
}

/// The costs of nodes and clients at the beginning of a measurement.
#[derive(Debug)]
pub(crate) struct Cost {
    nodes: Vec<Node>,
    own: Option<f64>,
}

impl Phase {
    /// Executes the warm-up and the measurement.
    pub(crate) async fn measure(self, configuration: &Configuration, target: &mut Target) -> anyhow::Result<Measured> {
        let Self { name, workload, pace, runs } = self;
        let warm_up = configuration.options.warm_up.unwrap_or(pace.at_a_time());
        let mut ready = Ready::prepare(configuration, target, workload, warm_up + runs, pace.at_a_time()).await?;
        let bar = progress(configuration, name, warm_up + runs);
        ready.drive(pace, 0..warm_up, &bar).await.context("warming up")?;
        let begin = ready.begin(target).await?;
        let numbers = warm_up..warm_up + runs;
        let outcome = ready.drive(pace, numbers.clone(), &bar).await;
        bar.finish_and_clear();
        // If a node has died, that is a better error than the failed run.
        target.must_live()?;
        let measured = ready.end(target, &begin, &outcome?, numbers).await?;
        ready.stop().await?;
        Ok(measured)
    }
}

/// Creates a progress bar, which appears only on a terminal.
pub(crate) fn progress(configuration: &Configuration, name: &'static str, length: usize) -> ProgressBar {
    if configuration.quiet {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(length as u64);
    if let Ok(style) = ProgressStyle::with_template("{msg:>8} [{bar:40}] {pos}/{len} runs  {per_sec}  {elapsed}") {
        bar.set_style(style.progress_chars("=> "));
    }
    bar.set_message(name);
    bar
}
