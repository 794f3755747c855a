//! Finds the runs and steps that may have continued after the restored mark. The backup does not contain what they did.

use std::{ops::ControlFlow, sync::Arc};

use quorus_engine::StepStatus;
use quorus_node_state::{
    query::RunFilter,
    store::{ShardStore, StoreError},
};
use quorus_proto::log::{DoubtfulRun, DoubtfulStep, RestoreReport};
use quorus_raft::{ShardId, disk::Disk};

/// Maximum number of runs, and of steps of each kind, that are listed. The others are only counted.
const LISTED_MAX: usize = 100;
/// How many entries of an index are read at a time.
const PAGE: usize = 500;

/// Lists the runs that had not ended, the steps that were being executed, and those that waited for a signal or for an approval.
pub(super) fn report(disk: &Arc<dyn Disk>, shards: impl Iterator<Item = ShardId>) -> Result<RestoreReport, StoreError> {
    let mut report = RestoreReport::default();
    for shard in shards {
        let store = ShardStore::new(disk.clone(), shard);
        add_open_runs(&store, &mut report)?;
        store.open_steps(|open| {
            if open.state.status == StepStatus::Leased {
                report.leased_count += 1;
                if report.leased.len() < LISTED_MAX {
                    report.leased.push(DoubtfulStep {
                        namespace: open.namespace,
                        run_id: open.run_id,
                        step: open.step.to_string(),
                        attempt: open.state.attempt,
                        worker: open.state.worker.map(|worker| worker.name).unwrap_or_default(),
                    });
                }
            }
            ControlFlow::Continue(())
        })?;
        let mut after = None;
        loop {
            let page = store.awaiting_after(after.as_ref(), PAGE)?;
            let is_last = page.len() < PAGE;
            after = page.last().map(|entry| entry.place.clone());
            for entry in page {
                report.awaiting_count += 1;
                if report.awaiting.len() < LISTED_MAX {
                    let step = entry.place.step.map(|step| step.to_string()).unwrap_or_default();
                    let (namespace, run_id) = (entry.namespace, entry.run_id);
                    report.awaiting.push(DoubtfulStep { namespace, run_id, step, ..DoubtfulStep::default() });
                }
            }
            if is_last {
                break;
            }
        }
    }
    Ok(report)
}

fn add_open_runs(store: &ShardStore, report: &mut RestoreReport) -> Result<(), StoreError> {
    for (namespace, count) in store.open_runs_by_namespace(u64::MAX)? {
        for run in store.list_runs(&RunFilter::open(&namespace), None, LISTED_MAX - report.open_runs.len())?.runs {
            let Some(info) = store.run_info(run.cursor.uid)? else { continue };
            report.open_runs.push(DoubtfulRun { namespace: info.namespace, run_id: info.run_id, workflow: info.workflow });
        }
        *report.open_run_counts.entry(namespace).or_default() += count;
    }
    Ok(())
}
