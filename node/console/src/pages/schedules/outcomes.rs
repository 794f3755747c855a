//! The results of firings. That of a firing which started a run is the status of the run.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use maud::{Html, html};
use quorus_proto::v1::{self, Firing, FiringStatus, RunStatus};
use quorus_views::report::run_of_firing;

use crate::{
    calls::Calls,
    params::Params,
    parts::{Tone, badge, run_badge},
};

/// The number of runs that are read at the same time.
const AT_ONCE: usize = 16;

/// The runs of firings, by namespace and id.
#[derive(Debug, Default)]
pub(crate) struct Outcomes(pub(super) BTreeMap<(String, String), v1::Run>);

impl Outcomes {
    /// Reads the runs that the firings started. Those that were removed or can't be read are missing.
    pub(crate) async fn read(api: &Calls, firings: Vec<(Params, &Firing)>) -> Self {
        let requests: Vec<_> = firings.into_iter().filter_map(|(own, firing)| run_of_firing(own.namespace(), firing)).collect();
        let read = |request| {
            let mut runs = api.runs();
            async move { runs.list_runs(request).await.ok().and_then(|answer| answer.into_inner().runs.pop()) }
        };
        let reads: Vec<_> = requests.into_iter().map(read).collect();
        let runs: Vec<Option<v1::Run>> = stream::iter(reads).buffer_unordered(AT_ONCE).collect().await;
        Self(runs.into_iter().flatten().map(|run| ((run.namespace.clone(), run.run_id.clone()), run)).collect())
    }

    pub(super) fn run(&self, params: &Params, firing: &Firing) -> Option<&v1::Run> {
        let found = self.0.get(&(params.namespace().to_owned(), firing.run_id.clone()));
        found.filter(|run| firing.status() == FiringStatus::Started && run.status() != RunStatus::Unspecified)
    }

    /// The result of a firing, which leads to its run.
    pub(crate) fn show(&self, params: &Params, firing: &Firing) -> Html {
        if let Some(run) = self.run(params, firing) {
            return html! { a href=(params.to_run(&run.run_id, &run.run_uid).link("run")) { (run_badge(run.status())) } };
        }
        match firing.status() {
            FiringStatus::Started => badge(Tone::Quiet, "started, result not known"),
            FiringStatus::Failed => badge(Tone::Bad, "refused"),
            FiringStatus::Skipped => badge(Tone::Skipped, "skipped"),
            FiringStatus::Starting => badge(Tone::Busy, "starting"),
            FiringStatus::Waiting => badge(Tone::Waiting, "waits for an earlier run"),
            FiringStatus::Unspecified => Html::default(),
        }
    }
}
