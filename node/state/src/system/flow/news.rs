//! Notifies this node of changes in its replica of group 0. Grants of concurrency slots are sent as events; of limits
//! and switches, only the latest state is sent.

use std::sync::Arc;

use tokio::sync::{broadcast, watch};

use super::{Changes, FlowState, SlotKey, SlotRun};

/// Grants that a slow receiver may miss before it has to read the state itself.
const BEHIND_MAX: usize = 1024;

/// A run got the concurrency slot that it waited for, or is no longer parked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SlotGranted {
    pub(super) key: SlotKey,
    pub(super) run: SlotRun,
}

/// A change of concurrency slots in this node's replica of group 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotNews {
    /// A run got the concurrency slot that it waited for, or is no longer parked. Its leader asks for the status of the
    /// run's claim.
    Granted {
        /// The concurrency key.
        key: SlotKey,
        /// The run that made the claim to a concurrency key.
        run: SlotRun,
    },
    /// A snapshot has replaced the replica, objectives or calendars have changed, or a pause has ended and runs are still
    /// parked. So the status of all waiting runs has to be read again. A receiver that has missed events does the same.
    LookAgain,
}

/// Sends changes of flow control to receivers on this node. Cheap to clone.
#[derive(Clone)]
pub(in crate::system) struct FlowFeed {
    state: Arc<watch::Sender<Arc<FlowState>>>,
    slots: broadcast::Sender<SlotNews>,
}

impl FlowFeed {
    pub(in crate::system) fn new(state: FlowState) -> Self {
        Self { state: Arc::new(watch::Sender::new(Arc::new(state))), slots: broadcast::channel(BEHIND_MAX).0 }
    }

    pub(in crate::system) fn state(&self) -> Arc<FlowState> {
        self.state.borrow().clone()
    }

    pub(in crate::system) fn subscribe(&self) -> watch::Receiver<Arc<FlowState>> {
        self.state.subscribe()
    }

    pub(in crate::system) fn subscribe_slots(&self) -> broadcast::Receiver<SlotNews> {
        self.slots.subscribe()
    }

    /// Publishes the changes of one apply call. `read` reads limits and switches if they have
    /// changed.
    pub(in crate::system) fn publish<E>(&self, changes: Changes, read: impl FnOnce() -> Result<FlowState, E>) -> Result<(), E> {
        if changes.switched {
            self.state.send_replace(Arc::new(read()?));
        }
        for SlotGranted { key, run } in changes.granted {
            // Sending fails if there is no receiver. Then no run on this node waits for a concurrency slot.
            self.slots.send(SlotNews::Granted { key, run }).ok();
        }
        if changes.left_parked {
            self.look_again();
        }
        Ok(())
    }

    /// Publishes the new state after a snapshot has replaced the replica.
    pub(in crate::system) fn replaced(&self, state: FlowState) {
        self.state.send_replace(Arc::new(state));
        self.look_again();
    }

    /// Tells the leaders of all waiting runs to ask for their concurrency slots again.
    pub(in crate::system) fn look_again(&self) {
        self.slots.send(SlotNews::LookAgain).ok();
    }
}
