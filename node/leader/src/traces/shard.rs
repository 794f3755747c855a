//! The traces of the runs of one shard, which its leader creates.
//!
//! The leader sends each span when the event that ends it is applied. If a leader dies, its unsent spans are lost,
//! and its successor does not know which ones those are. So the successor repeats all spans of the runs that had just
//! ended. When a run ends that began under an earlier leader, all spans of this run are repeated, too.

use std::sync::Arc;

use opentelemetry_proto::tonic::trace::v1::Span;
use quorus_engine::{Event, EventKind, Millis, Run, RunInfo, RunUid, Timestamp};
use quorus_node_base::causes::with_causes;
use quorus_node_state::store::ShardStore;
use quorus_raft::{Group, Index, disk::Disk};

use super::{Traces, repeat::ended_lately, span};

/// The largest difference between the clocks of two leaders, with a margin. A run that began within this time after
/// the election is treated as one of the earlier leader.
const CLOCKS_DIFFER: Millis = Millis(1_000);

/// The spans that must be sent once an event is applied.
pub(crate) enum Traced {
    /// A span that ends with the event. Boxed, because most events have none.
    Span(Box<Span>),
    /// All spans of the run that just ended.
    Run(RunUid),
}

/// Repeats the traces of a group's runs that had just ended when this leadership began with the record `opened`.
pub(crate) fn repeat_ended(traces: &Traces, disk: &Arc<dyn Disk>, group: Group, opened: Index) {
    if !traces.are_on() {
        return;
    }
    let (traces, disk) = (traces.clone(), disk.clone());
    tokio::task::spawn_blocking(move || match ended_lately(&group, opened) {
        Ok(runs) => runs.into_iter().for_each(|(shard, uid)| traces.repeat(ShardStore::new(disk.clone(), shard), uid)),
        Err(error) => tracing::warn!(group = group.id(), error = with_causes(&error), "traces of runs that just ended may lack spans"),
    });
}

/// Creates the traces of the runs of a shard. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ShardTraces {
    traces: Traces,
    store: ShardStore,
    /// When this leadership began.
    since: Timestamp,
}

impl ShardTraces {
    /// The traces of a leadership that began at the time `since`.
    pub(crate) fn new(traces: Traces, store: ShardStore, since: Timestamp) -> Self {
        Self { traces, store, since }
    }

    /// True if spans of this run are sent.
    pub(crate) fn has(&self, info: &RunInfo) -> bool {
        self.traces.of(info).is_some()
    }

    /// Returns the spans that must be sent once `event` is applied. `run` is the run before the event.
    pub(crate) fn of_event(&self, run: &Run, event: &Event) -> Option<Traced> {
        let trace = self.traces.of(run.info())?;
        let began = run.head().started_at;
        if matches!(event.kind, EventKind::RunEnded { .. }) && began <= self.since.plus(CLOCKS_DIFFER) {
            return Some(Traced::Run(run.info().uid));
        }
        let state = event.step().and_then(|step| run.step(step));
        span::of_event(&trace, run.info(), run.head(), state, event).map(|span| Traced::Span(Box::new(span)))
    }

    /// Sends spans. Must be called after their events were applied.
    pub(crate) fn applied(&self, traced: Vec<Traced>) {
        for traced in traced {
            match traced {
                Traced::Span(span) => self.traces.send(*span),
                Traced::Run(uid) => self.traces.repeat(self.store.clone(), uid),
            }
        }
    }
}
