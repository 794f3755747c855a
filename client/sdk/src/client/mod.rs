//! [`Client`]: every call of the API, with failover between nodes.
//!
//! - `call.rs` repeats a call on other nodes until it is answered or its deadline has passed.
//! - `serving.rs` chooses the first node, and detects a node that hangs.
//! - `leaders.rs` remembers which nodes lead the shards.
//! - `plain.rs` has a row for each RPC that needs no more, and `fill.rs` fills in their requests. `methods.rs`, `lifecycle.rs`,
//!   `deletions.rs` and `cluster.rs` have the other RPCs.
//! - `encrypted.rs` encrypts and decrypts values.
//! - `audit.rs` exports the replica of one node.
//! - `start.rs` starts runs, and waits for their ends in the same call.
//! - `watch.rs` follows a run even if connections are lost.
//! - `whole.rs` fetches the parts that nodes leave out of answers that would be too large.
//!
//! Invariant: a call is repeated only if that is safe. A start has a request id; all other calls
//! are idempotent.

mod audit;
mod budget;
mod call;
mod cluster;
mod deletions;
mod encrypted;
mod fill;
mod leaders;
mod lifecycle;
mod methods;
mod options;
mod plain;
mod serving;
mod start;
#[cfg(test)]
mod vectors;
mod watch;
mod whole;

use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;

use self::leaders::Leaders;
use crate::{
    Error,
    credential::Credential,
    endpoint::Node,
    nodes::{Nodes, View},
};

pub use audit::export_replica;
pub use options::{OnRetry, Options, Retrying};
pub use start::StartedRun;
pub use watch::{RunWatch, is_final};

/// A client for one cluster. Clones are cheap, and share the connections.
#[derive(Clone, Debug, quorus_macros::SendSync)]
pub struct Client {
    inner: Arc<Inner>,
    reason: Option<Arc<str>>,
}

struct Inner {
    nodes: Arc<Nodes>,
    options: Options,
    /// The node that answered last. The next call begins with this node.
    current: Mutex<Arc<Node>>,
    /// True once a node has answered.
    answered: AtomicBool,
    leaders: Leaders,
    budget: budget::RepeatBudget,
    /// Called when another node answers than the last time.
    on_move: OnceLock<OnMove>,
}

/// Callback that gets the address of a node.
type OnMove = Box<dyn Fn(&str) + Send + Sync>;

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inner")
            .field("nodes", &self.nodes)
            .field("options", &self.options)
            .field("current", &self.current)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Checks the options and creates a client. It does not connect yet.
    pub fn new(options: Options) -> Result<Self, Error> {
        crate::Encryption::warn_if_missing(options.encryption.as_ref());
        let credential = match &options.credential_source {
            Some(source) => Credential::Source(source.clone()),
            None => Credential::new(options.credential.as_deref()),
        };
        let nodes = Arc::new(Nodes::new(&options.endpoints, options.region.clone(), options.connector.clone(), &credential)?);
        let current = Mutex::new(Arc::clone(nodes.first()));
        let (answered, leaders, on_move) = (AtomicBool::new(false), Leaders::default(), OnceLock::new());
        Ok(Self {
            inner: Arc::new(Inner { nodes, options, current, answered, leaders, budget: budget::RepeatBudget::default(), on_move }),
            reason: None,
        })
    }

    /// Sends a reason with every call. The audit log records it, and so do new versions of workflows.
    #[must_use]
    pub fn with_reason(self, reason: &str) -> Self {
        Self { reason: Some(reason.into()), ..self }
    }

    /// Begins with the node at the address `last`, and calls `on_move` with the address of the
    /// answering node each time it changes. So one client can continue where another one with the
    /// same endpoints stopped. `last` is ignored if it is none of the endpoints.
    ///
    /// With a region, `last` may be any node of the region, and `on_move` gets only such nodes.
    pub fn remembering(self, last: Option<&str>, on_move: impl Fn(&str) + Send + Sync + 'static) -> Self {
        if let Some(node) = last.and_then(|last| self.inner.nodes.remember(last)) {
            *self.inner.current.lock() = node;
        }
        // Only the first callback is kept.
        drop(self.inner.on_move.set(Box::new(on_move)));
        self
    }

    /// Records that the node at this index has answered.
    fn note_answer_of(&self, view: &View, index: usize) {
        self.inner.answered.store(true, Ordering::Relaxed);
        let node = &view.nodes[index];
        let before = std::mem::replace(&mut *self.inner.current.lock(), Arc::clone(node));
        let is_worth_remembering = !self.inner.nodes.has_region() || (view.has_near() && view.is_nearest(node));
        if !Arc::ptr_eq(&before, node)
            && is_worth_remembering
            && let Some(on_move) = self.inner.on_move.get()
        {
            on_move(&node.address);
        }
    }

    /// Index of the node to begin with.
    fn first_in(&self, view: &View) -> usize {
        view.begin_with(&self.inner.current.lock())
    }

    /// A client for these nodes, with default options.
    pub fn with_endpoints<S: Into<String>>(endpoints: impl IntoIterator<Item = S>) -> Result<Self, Error> {
        Self::new(Options { endpoints: endpoints.into_iter().map(Into::into).collect(), ..Options::default() })
    }

    /// The options that the client was created with.
    pub fn options(&self) -> &Options {
        &self.inner.options
    }

    /// The addresses of all nodes, as text for messages.
    fn endpoints(&self) -> String {
        let view = self.inner.nodes.view();
        let addresses: Vec<_> = view.nodes.iter().map(|node| node.address.as_str()).collect();
        addresses.join(", ")
    }
}
