//! The type that implements the gRPC services.

use std::sync::Arc;

use quorus_node_service::ServiceContext;
use tokio_util::sync::CancellationToken;

/// Implements every gRPC service that works with [`ServiceContext`].
///
/// All services share one type because the compiler proves for each type, not for each method, that
/// calls may move between threads. With one type per service, these proofs took most of the time to
/// check this crate.
#[derive(Clone)]
pub struct Api {
    /// The parts of the node that all calls share.
    pub context: Arc<ServiceContext>,
    /// This token is cancelled when the node is about to stop.
    pub draining: CancellationToken,
}
