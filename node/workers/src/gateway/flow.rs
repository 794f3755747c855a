//! Passes limits, pauses and drained workers on to the dispatcher and the gateway.

use quorus_node_leader::dispatch::Dispatcher;
use quorus_node_state::system::SystemStore;
use quorus_tasks::{Restartable, Tasks};
use tokio_util::sync::CancellationToken;

use super::Gateway;

/// Passes each change on, until `stop` is cancelled.
pub fn follow_flow(system: SystemStore, dispatcher: Dispatcher, gateway: Gateway, tasks: &Tasks, stop: &CancellationToken) {
    tasks.restartable(Restartable::Flow, stop, (system.subscribe_flow(), dispatcher, gateway), |(flow, dispatcher, gateway)| {
        Box::pin(async move {
            loop {
                let now = flow.borrow_and_update().clone();
                gateway.set_drained(now.drained_workers.keys().cloned().collect());
                dispatcher.set_flow(now);
                if flow.changed().await.is_err() {
                    break;
                }
            }
        })
    });
}
