//! The clients of the peer: a closed loop over the peer's HTTP ingress, like `quorus bench chain
//! --concurrency` and `quorus bench steady` for Quorus.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, bail};
use hdrhistogram::Histogram;
use reqwest::Client;
use serde::Serialize;
use tokio::{task::JoinSet, time::sleep_until};

use crate::{
    payload,
    peer::Peer,
    report::Sample,
    steady::{Latency, Period, Steady},
};

/// The largest latency that a histogram can hold, in microseconds. It is longer than [`PATIENCE`].
const MICROS_MAX: u64 = 3_600 * 1_000_000;
/// The longest that one run may take.
const PATIENCE: Duration = Duration::from_secs(120);
/// The runs before a long load, one at a time. `quorus bench steady` has as many.
const LONE_RUNS: usize = 60;

/// How many runs are executed, with how many steps each, by how many clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) runs: usize,
    pub(crate) warm_up: usize,
    pub(crate) steps: usize,
    pub(crate) concurrency: usize,
}

impl Load {
    /// A load of three runs for each client, but of at least 60 runs.
    pub(crate) fn of(concurrency: usize, steps: usize) -> Self {
        Self { runs: (3 * concurrency).max(60), warm_up: concurrency.max(20), steps, concurrency }
    }

    /// Executes the load by calls to a handler of the peer's service, and returns the figures.
    pub(crate) async fn drive(self, ingresses: &[String], handler: &str) -> anyhow::Result<Sample> {
        let client = client()?;
        let urls: Arc<[String]> = ingresses.iter().map(|ingress| format!("{ingress}/Bench/{handler}")).collect();
        self.runs(&client, &urls, self.warm_up).await.context("warming up")?;
        let began = Instant::now();
        let latencies = self.runs(&client, &urls, self.runs).await?;
        let Latency { p50, p99 } = summary(&latencies);
        Ok(Sample::new(self, began.elapsed().as_secs_f64(), p50, p99))
    }

    /// Holds the long load, whatever the number of runs is. A run belongs to the period in which it ends.
    pub(crate) async fn hold(self, peer: &Peer, options: Steady) -> anyhow::Result<Vec<Period>> {
        let (client, steps) = (client()?, self.steps);
        let urls: Vec<String> = peer.ingresses.iter().map(|ingress| format!("{ingress}/Bench/relay")).collect();
        let input = move || (steps, payload::random(options.payload as usize));
        for url in urls.iter().cycle().take(LONE_RUNS) {
            run(&client, url, &input(), steps).await.context("warming up")?;
        }
        let latencies = Arc::new(Mutex::new(vec![Histogram::<u64>::new_with_bounds(1, MICROS_MAX, 3)?; options.periods as usize]));
        let (began, mut clients) = (Instant::now(), JoinSet::new());
        for url in urls.iter().cycle().take(self.concurrency) {
            let (client, url, latencies) = (client.clone(), url.clone(), latencies.clone());
            clients.spawn(async move {
                loop {
                    let micros = run(&client, &url, &input(), steps).await?;
                    let mut latencies = latencies.lock().map_err(|_| anyhow!("a client panicked"))?;
                    let period = usize::try_from(began.elapsed().as_secs() / u64::from(options.period))?;
                    let Some(latencies) = latencies.get_mut(period) else { return anyhow::Ok(()) };
                    latencies.saturating_record(micros);
                }
            });
        }
        let all_ended = async {
            while let Some(ended) = clients.join_next().await {
                ended.context("a client panicked")??;
            }
            anyhow::Ok(())
        };
        let periods = async {
            let mut periods = Vec::new();
            for number in 1..=options.periods {
                sleep_until((began + options.time_of(number)).into()).await;
                let stored_runs = peer.stored_runs(&client).await.context("counting the stored runs")?;
                let latencies = &latencies.lock().map_err(|_| anyhow!("a client panicked"))?[periods.len()];
                let runs = usize::try_from(latencies.len())?;
                let steps_per_second = (runs * steps) as f64 / f64::from(options.period);
                eprintln!("{} s: {steps_per_second:.0} steps/s, {stored_runs} stored runs", options.time_of(number).as_secs());
                periods.push(Period { runs, steps_per_second, run_latency_ms: (runs > 0).then(|| summary(latencies)), stored_runs });
            }
            Ok(periods)
        };
        Ok(tokio::try_join!(periods, all_ended)?.0)
    }

    async fn runs(self, client: &Client, urls: &Arc<[String]>, runs: usize) -> anyhow::Result<Histogram<u64>> {
        let next = Arc::new(AtomicUsize::new(0));
        let mut clients = JoinSet::new();
        for number in 0..self.concurrency.min(runs) {
            let (client, urls, next, steps) = (client.clone(), urls.clone(), next.clone(), self.steps);
            clients.spawn(async move {
                let mut latencies = Histogram::<u64>::new_with_bounds(1, MICROS_MAX, 3)?;
                let url = urls.get(number % urls.len().max(1)).context("there is no ingress")?;
                while next.fetch_add(1, Ordering::Relaxed) < runs {
                    latencies.saturating_record(run(&client, url, &steps, steps).await?);
                }
                anyhow::Ok(latencies)
            });
        }
        let mut latencies = Histogram::<u64>::new_with_bounds(1, MICROS_MAX, 3)?;
        while let Some(one) = clients.join_next().await {
            latencies += one.context("a client panicked")??;
        }
        Ok(latencies)
    }
}

fn client() -> reqwest::Result<Client> {
    Client::builder().no_proxy().timeout(PATIENCE).pool_max_idle_per_host(usize::MAX).build()
}

/// Executes one run, and returns its latency in microseconds.
async fn run(client: &Client, url: &str, input: &impl Serialize, steps: usize) -> anyhow::Result<u64> {
    let began = Instant::now();
    let answer = client.post(url).json(input).send().await.with_context(|| format!("calling {url}"))?;
    let status = answer.status();
    let text = answer.text().await?;
    if !status.is_success() || text.trim() != steps.to_string() {
        bail!("{url} answered {status}: {text}");
    }
    Ok(u64::try_from(began.elapsed().as_micros())?.max(1))
}

fn summary(latencies: &Histogram<u64>) -> Latency {
    let millis = |quantile| latencies.value_at_quantile(quantile) as f64 / 1_000.0;
    Latency { p50: millis(0.5), p99: millis(0.99) }
}
