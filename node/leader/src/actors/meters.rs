//! Usage of budgets that runs share: computes what a usage report or an attempt adds to which meter, and reports
//! the shard's totals to group 0.
//!
//! The totals are part of the shard's state and are written together with the events that they come
//! from, so a change of leader loses nothing. A new leader reports all totals again, and a total
//! that group 0 already has changes nothing.

use std::{borrow::Cow, collections::BTreeSet, time::Duration};

use quorus_engine::{ATTEMPTS_UNIT, Event, EventKind, Run, Usage};
use quorus_node_base::tasks::Restartable;
use quorus_node_state::{
    limits::{Meter, MeterOwner},
    store::{ShardStore, StoreError},
    system::{FlowCommand, SystemCommand, SystemPort},
};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::task;
use crate::dispatch::Dispatcher;

/// Pause between two reports, so that one command carries many changes. Also the pause before a
/// failed report is repeated.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of meters that are reported with one command.
const AT_ONCE: usize = 1_000;

/// Returns what an event adds to each meter. The event was just folded into `run`; `before` is the
/// usage of the run without it.
pub(super) fn added_usage(dispatcher: &Dispatcher, run: &Run, event: &Event, before: &Usage) -> Vec<(Meter, f64)> {
    let EventKind::UsageReported { step, .. } = &event.kind else { return Vec::new() };
    let amount = |unit: &String| {
        let of = |usage: &Usage| usage.get(unit).copied().unwrap_or(0.0);
        of(&run.head().usage) - of(before)
    };
    let (info, plan) = (run.info(), run.plan());
    let mut meters: Vec<Meter> = plan.budget.as_ref().and_then(|budget| Meter::of_workflow(info, budget, event.time)).into_iter().collect();
    if let Some(state) = run.step(step) {
        let rules = dispatcher.rules();
        let limits = task::limits(dispatcher, Some(plan), step, state, || Some(Cow::Borrowed(info)));
        meters.extend(limits.iter().filter_map(|limit| rules.get(&limit.limit)?.meter(limit, event.time)));
    }
    // The cluster counts attempts itself, whatever workers report.
    meters.retain(|meter| meter.unit != ATTEMPTS_UNIT || !matches!(meter.owner, MeterOwner::Limit(_)));
    let added = meters.into_iter().map(|meter| (amount(&meter.unit), meter));
    added.filter(|(amount, _)| *amount > 0.0).map(|(amount, meter)| (meter, amount)).collect()
}

/// Returns what the leases among `events` add to budgets of attempts. The events were just folded into `run`.
pub(super) fn added_attempts(dispatcher: &Dispatcher, run: &Run, events: &[Event]) -> Vec<(Meter, f64)> {
    let mut added = Vec::new();
    for event in events {
        if let EventKind::StepLeased { step, .. } = &event.kind
            && dispatcher.counts_attempts()
            && let Some(state) = run.step(step)
        {
            let rules = dispatcher.rules();
            let limits = task::limits(dispatcher, Some(run.plan()), step, state, || Some(Cow::Borrowed(run.info())));
            let meters = limits.iter().filter_map(|limit| rules.get(&limit.limit)?.meter(limit, event.time));
            added.extend(meters.filter(|meter| meter.unit == ATTEMPTS_UNIT).map(|meter| (meter, 1.0)));
        }
    }
    added
}

/// Tells the reporting task which meters have changed. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MeterSender(mpsc::UnboundedSender<Meter>);

impl MeterSender {
    /// Starts the task that reports meters to group 0, beginning with all meters of the shard. The guard stops it.
    ///
    /// # Errors
    /// If the meters can't be read.
    pub(crate) fn start(store: ShardStore, port: SystemPort) -> Result<(Self, DropGuard), StoreError> {
        let known: BTreeSet<Meter> = store.meters()?.into_iter().map(|(meter, _)| meter).collect();
        // This channel is unbounded but stays short: the reporting task empties it and keeps each
        // changed meter only once.
        let (sender, changed) = mpsc::unbounded_channel();
        let stop = CancellationToken::new();
        let state = (store, port.clone(), known, changed, stop.clone());
        port.tasks().restartable(Restartable::Meters, &stop, state, |(store, port, due, changed, stop)| {
            Box::pin(report(store, port, due, changed, stop))
        });
        Ok((Self(sender), stop.drop_guard()))
    }

    /// Reports a meter whose total has risen.
    pub(crate) fn changed(&self, meter: &Meter) {
        // If the reporting task has stopped, this leadership is about to end. The next leader
        // reports all meters of the shard.
        self.0.send(meter.clone()).ok();
    }
}

async fn report(
    store: &ShardStore,
    port: &SystemPort,
    due: &mut BTreeSet<Meter>,
    changed: &mut mpsc::UnboundedReceiver<Meter>,
    stop: &CancellationToken,
) {
    loop {
        if due.is_empty() {
            let Some(meter) = changed.recv().await else { return stop.cancel() };
            due.insert(meter);
        }
        while let Ok(meter) = changed.try_recv() {
            due.insert(meter);
        }
        let now: Vec<Meter> = due.iter().take(AT_ONCE).cloned().collect();
        let totals: Result<Vec<_>, StoreError> = now.iter().map(|meter| Ok((meter.clone(), store.used(meter)?))).collect();
        match totals {
            Ok(totals) => {
                let command = SystemCommand::Flow(FlowCommand::ReportMeters { shard: store.group(), totals });
                if port.propose(&command).await.is_ok() {
                    due.retain(|meter| !now.contains(meter));
                }
            }
            // The meters are read again after the pause.
            Err(error) => tracing::error!(shard = store.group(), %error, "the shard's meters can't be read"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
