//! Records the requests of clients and their outcomes while they happen.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use quorus_check::record::{Call, Ending, Operation};

use super::site::Clock;

/// Is called with every operation that has ended.
type Watcher = Arc<dyn Fn(&Operation) + Send + Sync>;

/// The record of all operations. Clones share it.
#[derive(Clone)]
pub struct Recorder {
    clock: Clock,
    watcher: Option<Watcher>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    operations: BTreeMap<u64, Operation>,
    next: u64,
    harness_errors: Vec<String>,
}

impl Recorder {
    /// An empty record.
    pub fn new(clock: Clock) -> Self {
        Self { clock, watcher: None, state: Arc::default() }
    }

    /// Sets a function that is called with every operation that has ended.
    pub fn watched(self, watcher: impl Fn(&Operation) + Send + Sync + 'static) -> Self {
        Self { watcher: Some(Arc::new(watcher)), ..self }
    }

    /// The clock that stamps the operations.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Records that a client sends a request; returns the operation's id.
    pub fn invoke(&self, client: &str, call: Call) -> u64 {
        let mut state = self.state();
        state.next += 1;
        let id = state.next;
        // The time is read under the lock, so that ids rise with time.
        let invoked_us = self.clock.now_us();
        state.operations.insert(id, Operation { id, client: client.to_owned(), call, invoked_us, ended_us: None, ending: None });
        id
    }

    /// Records that the client sent the request again.
    pub fn retried(&self, id: u64) {
        if let Some(Operation { call: Call::Start { retried, .. }, .. }) = self.state().operations.get_mut(&id) {
            *retried = true;
        }
    }

    /// Records the outcome that the client learned.
    pub fn end(&self, id: u64, ending: Ending) {
        let mut state = self.state();
        let now = self.clock.now_us();
        if let Some(operation) = state.operations.get_mut(&id) {
            operation.ended_us = Some(now);
            operation.ending = Some(ending);
            if let Some(watcher) = &self.watcher {
                watcher(operation);
            }
        }
    }

    /// Records an error of the workload itself.
    pub fn harness_error(&self, text: String) {
        self.state().harness_errors.push(text);
    }

    /// All operations so far, by id. An unanswered one has no ending.
    pub fn operations(&self) -> Vec<Operation> {
        self.state().operations.values().cloned().collect()
    }

    /// All errors of the workload itself.
    pub fn harness_errors(&self) -> Vec<String> {
        self.state().harness_errors.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The record is complete even if another thread panicked while it held the lock, since each
        // change is a single insertion.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder").field("clock", &self.clock).finish_non_exhaustive()
    }
}
