//! The results of firings. That of a firing which started a run is the status of the run.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use quorus_language::DEFAULT_NAMESPACE;
use quorus_sdk::{
    Client,
    v1::{Firing, Run, ScheduleState},
};
use quorus_views::{report::run_of_firing, states};

use crate::output::text::{painted, run_status, run_style};

/// The number of runs that are read at the same time.
const AT_ONCE: usize = 16;

/// The runs of firings, by namespace and id.
#[derive(Debug, Default)]
pub(crate) struct FiringResults(BTreeMap<(String, String), Run>);

fn namespace(state: &ScheduleState) -> &str {
    let metadata = state.schedule.as_ref().and_then(|schedule| schedule.metadata.as_ref());
    metadata.map(|metadata| metadata.namespace.as_str()).filter(|namespace| !namespace.is_empty()).unwrap_or(DEFAULT_NAMESPACE)
}

impl FiringResults {
    /// Reads the runs that the firings started. Those that were removed or can't be read are missing.
    pub(crate) async fn read(client: &Client, firings: Vec<(&ScheduleState, &Firing)>) -> Self {
        let requests = firings.into_iter().filter_map(|(state, firing)| run_of_firing(namespace(state), firing));
        let reads: Vec<_> = requests.map(|request| client.list_runs(request)).collect();
        let pages: Vec<_> = stream::iter(reads).buffer_unordered(AT_ONCE).collect().await;
        Self(pages.into_iter().flatten().flat_map(|page| page.runs).map(|run| ((run.namespace.clone(), run.run_id.clone()), run)).collect())
    }

    /// The status of the run, as JSON has it. `None` if the firing has started none, or if its run is not known.
    pub(crate) fn status(&self, state: &ScheduleState, firing: &Firing) -> Option<String> {
        self.run(state, firing).map(|run| run_status(run.status()))
    }

    /// The same for people.
    pub(crate) fn text(&self, state: &ScheduleState, firing: &Firing) -> Option<String> {
        self.run(state, firing).map(|run| painted(run_style(run.status()), &states::run_status(run.status())))
    }

    fn run(&self, state: &ScheduleState, firing: &Firing) -> Option<&Run> {
        self.0.get(&(namespace(state).to_owned(), firing.run_id.clone()))
    }
}
