//! The results of firings. That of a firing which started a run is the status of the run.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use maud::{Markup, html};
use prost_types::Timestamp;
use quorus_proto::v1::{self, Firing, FiringStatus, RunStatus};

use crate::{
    calls::Calls,
    params::Params,
    parts::{Tone, badge, run_badge},
};

/// The number of runs that are read at the same time.
const AT_ONCE: usize = 16;
/// How much the clocks of two nodes may differ, in seconds.
const CLOCK_MARGIN: i64 = 60;

/// The runs of firings, by their ids.
#[derive(Debug, Default)]
pub(crate) struct Outcomes(pub(super) BTreeMap<String, v1::Run>);

impl Outcomes {
    /// Reads the runs that the firings started. Those that were removed or can't be read are missing.
    pub(crate) async fn read(api: &Calls, namespace: &str, firings: Vec<&Firing>) -> Self {
        let moved = |time: Option<Timestamp>, seconds: i64| time.map(|time| Timestamp { seconds: time.seconds + seconds, ..time });
        // The id determines the shard, and the times a short part of its index.
        let request = |firing: &Firing| v1::ListRunsRequest {
            namespace: namespace.to_owned(),
            filter: format!("id={}", firing.run_id),
            started_after: moved(firing.decided_at, -CLOCK_MARGIN),
            started_before: moved(firing.started_at, CLOCK_MARGIN),
            page_size: 1,
            ..v1::ListRunsRequest::default()
        };
        let requests: Vec<_> = firings.into_iter().filter(|firing| firing.status() == FiringStatus::Started).map(request).collect();
        let read = |request| {
            let mut runs = api.runs();
            async move { runs.list_runs(request).await.ok().and_then(|answer| answer.into_inner().runs.pop()) }
        };
        let reads: Vec<_> = requests.into_iter().map(read).collect();
        let runs: Vec<Option<v1::Run>> = stream::iter(reads).buffer_unordered(AT_ONCE).collect().await;
        Self(runs.into_iter().flatten().map(|run| (run.run_id.clone(), run)).collect())
    }

    pub(super) fn run(&self, firing: &Firing) -> Option<&v1::Run> {
        self.0.get(&firing.run_id).filter(|run| firing.status() == FiringStatus::Started && run.status() != RunStatus::Unspecified)
    }

    /// The result of a firing, which leads to its run.
    pub(crate) fn show(&self, params: &Params, firing: &Firing) -> Markup {
        if let Some(run) = self.run(firing) {
            return html! { a href=(params.to_run(&run.run_id, &run.run_uid).link("run")) { (run_badge(run.status())) } };
        }
        match firing.status() {
            FiringStatus::Started => badge(Tone::Quiet, "started, result not known"),
            FiringStatus::Failed => badge(Tone::Bad, "refused"),
            FiringStatus::Skipped => badge(Tone::Skipped, "skipped"),
            FiringStatus::Starting => badge(Tone::Busy, "starting"),
            FiringStatus::Waiting => badge(Tone::Waiting, "waits for an earlier run"),
            FiringStatus::Unspecified => Markup::default(),
        }
    }
}
