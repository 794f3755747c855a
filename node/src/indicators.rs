//! Updates the metrics of objectives: the target, the remaining budget, and which of the workflows are in
//! maintenance.
//!
//! Also creates the counters of each workflow with the value 0. Otherwise a counter would first appear with the value
//! 1, and Prometheus does not count that as an increase. So a first failure would be missed.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorus_node_base::{clock::Clock, observe::names, tasks::Restartable};
use quorus_node_state::{slo, slo::RunResult, store::StoreError, system::SystemStore};
use quorus_tasks::Tasks;
use tokio_util::sync::CancellationToken;

/// Pause between two updates of the indicators.
const LOOK_EVERY: Duration = Duration::from_secs(15);

/// Starts the task that updates the metrics.
pub(crate) fn follow(system: SystemStore, clock: Arc<dyn Clock>, tasks: &Tasks, stop: &CancellationToken) {
    tasks.restartable(Restartable::Indicators, stop, (system, clock), |(system, clock)| {
        Box::pin(async move {
            let mut objectives = system.watch_objectives();
            let mut shown = BTreeSet::new();
            for result in [RunResult::Good, RunResult::Bad] {
                metrics::counter!(names::WORKFLOW_RESULTS, "workflow" => "other", "result" => result.name()).increment(0);
                metrics::counter!(names::CHANGES, "result" => result.name()).increment(0);
            }
            metrics::counter!(names::CHANGE_INCIDENTS).increment(0);
            metrics::counter!(names::RETRIES).increment(0);
            loop {
                objectives.mark_unchanged();
                match show(system, &**clock, &shown) {
                    Ok(now) => shown = now,
                    Err(error) => tracing::error!(%error, "the budgets of objectives can't be read"),
                }
                let changed = objectives.changed();
                let changed = if shown.is_empty() { Ok(changed.await) } else { tokio::time::timeout(LOOK_EVERY, changed).await };
                if matches!(changed, Ok(Err(_))) {
                    return;
                }
            }
        })
    });
}

/// Sets the metrics of all objectives. `shown` has the objectives of the last update. The gauges of those that were
/// deleted become NaN, which dashboards leave out.
fn show(system: &SystemStore, clock: &dyn Clock, shown: &BTreeSet<String>) -> Result<BTreeSet<String>, StoreError> {
    let (book, now) = (system.objectives(), clock.now());
    let mut labels = BTreeSet::new();
    for (key, slo) in &book.slos {
        let left = system.count_for(key, &slo.objective, now)?.left(&slo.objective);
        metrics::gauge!(names::SLO_OBJECTIVE, "slo" => key.label()).set(1.0 - slo.objective.tolerated_ratio());
        metrics::gauge!(names::SLO_BUDGET_LEFT, "slo" => key.label()).set(left);
        labels.insert(key.label());
    }
    for (namespace, name, keys) in book.workflows() {
        let workflow = slo::label(namespace, name);
        let in_maintenance = f64::from(u8::from(book.in_maintenance(namespace, name, now)));
        metrics::gauge!(names::MAINTENANCE, "workflow" => workflow.clone()).set(in_maintenance);
        for result in [RunResult::Good, RunResult::Bad] {
            metrics::counter!(names::WORKFLOW_RESULTS, "workflow" => workflow.clone(), "result" => result.name()).increment(0);
            for slo in keys {
                let (slo, workflow) = (slo.label(), workflow.clone());
                metrics::counter!(names::SLO_RUNS, "slo" => slo, "workflow" => workflow, "result" => result.name()).increment(0);
            }
        }
    }
    for gone in shown.difference(&labels) {
        metrics::gauge!(names::SLO_OBJECTIVE, "slo" => gone.clone()).set(f64::NAN);
        metrics::gauge!(names::SLO_BUDGET_LEFT, "slo" => gone.clone()).set(f64::NAN);
    }
    Ok(labels)
}
