//! Measures how long a team's cluster does not answer. Histories don't show that: an outcome has the time at which it was accepted.
//!
//! The read is consistent and covers all shards, so it needs the leader of each. It is sent to all addresses, so that one lost
//! node is no pause of the cluster.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorus_check::record::Probe;
use quorus_proto::v1::ListRunsRequest;
use quorus_sdk::{Client, Options, monotonic_us};
use tokio::{
    task::JoinHandle,
    time::{interval, sleep},
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The time between two reads, and so the precision of a pause.
const EVERY: Duration = Duration::from_millis(250);
/// How long one read may take. Further ones are sent meanwhile, because it may wait for a leader that is gone.
const PATIENCE: Duration = Duration::from_secs(5);

/// A measurement in the background. It ends when it is dropped.
pub(super) struct Answers {
    stop: DropGuard,
    task: JoinHandle<Vec<Probe>>,
}

impl Answers {
    /// Begins to measure.
    pub(super) fn watch(endpoints: &[String], namespace: &str) -> anyhow::Result<Self> {
        let client = |endpoint: &String| {
            Client::new(Options {
                endpoints: vec![endpoint.clone()],
                namespace: namespace.to_owned(),
                timeout: PATIENCE,
                ..Options::default()
            })
        };
        let (clients, stop) = (endpoints.iter().map(client).collect::<Result<_, _>>()?, CancellationToken::new());
        Ok(Self { task: tokio::spawn(measure(clients, stop.clone())), stop: stop.drop_guard() })
    }

    /// One probe for each wait for an answer.
    pub(super) async fn finish(self) -> anyhow::Result<Vec<Probe>> {
        drop(self.stop);
        Ok(self.task.await?)
    }
}

async fn measure(clients: Vec<Client>, stop: CancellationToken) -> Vec<Probe> {
    let mut probes = Vec::new();
    while !stop.is_cancelled() {
        let sent_us = monotonic_us();
        let answered = stop.run_until_cancelled(first_answer(&clients)).await.is_some();
        probes.push(Probe { shards: Vec::new(), sent_us, ended_us: monotonic_us(), answered });
        stop.run_until_cancelled(sleep(EVERY)).await;
    }
    probes
}

async fn first_answer(clients: &[Client]) {
    let request = ListRunsRequest { page_size: 1, max_staleness: Some(Default::default()), ..Default::default() };
    let (mut reads, mut turns) = (FuturesUnordered::new(), interval(EVERY));
    loop {
        tokio::select! {
            _ = turns.tick() => reads.extend(clients.iter().map(|client| client.list_runs(request.clone()))),
            Some(answer) = reads.next() => if answer.is_ok() {
                return;
            },
        }
    }
}
