//! Passes limits, pauses, and drained workers and regions on to the dispatcher and the gateway.

use quorus_node_base::tasks::Restartable;
use quorus_node_leader::dispatch::Dispatcher;
use quorus_node_state::system::SystemStore;
use quorus_tasks::Tasks;
use tokio_util::sync::CancellationToken;

use super::Gateway;

/// Passes each change on, until `stop` is cancelled.
pub fn follow_flow(system: SystemStore, dispatcher: Dispatcher, gateway: Gateway, tasks: &Tasks, stop: &CancellationToken) {
    let state = (system.subscribe_flow(), system.watch_cluster(), dispatcher, gateway);
    tasks.restartable(Restartable::Flow, stop, state, |(flow, record, dispatcher, gateway)| {
        Box::pin(async move {
            loop {
                let cluster = record.borrow_and_update().clone().unwrap_or_default();
                dispatcher.set_regions(gateway.region(), cluster.drained_regions.keys().cloned().collect());
                let now = flow.borrow_and_update().clone();
                gateway.set_drained(now.drained_workers.keys().cloned().collect());
                dispatcher.set_flow(now);
                let changed = tokio::select! {
                    biased;
                    changed = flow.changed() => changed,
                    changed = record.changed() => changed,
                };
                if changed.is_err() {
                    break;
                }
            }
        })
    });
}
