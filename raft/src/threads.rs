//! Where the tasks of Raft run: on threads of their own, if [`crate::Options::runtime`] has some.
//!
//! Tokio runs tasks in the order in which they become ready. On a busy node, a heartbeat would wait behind the work of all
//! runs at each of its ten steps from one Raft core to the other. So the cores, their timers, and the connections that
//! carry their messages have another runtime than the rest of the node.

use std::{future::poll_fn, pin::pin};

use tokio::runtime::Handle;

/// The HTTP/2 setting `SETTINGS_MAX_HEADER_LIST_SIZE` of the connections that carry heartbeats, votes and appends. No other
/// client is likely to choose this number. A server can tell by it, before the first request, that it should serve the
/// connection on the threads of Raft.
pub const LANE_HEADER_LIST_SIZE: u32 = 17_401;

/// Awaits a future here, but lets the tasks and timers that it starts belong to `runtime`.
pub(crate) async fn spawning_on<T>(runtime: Option<&Handle>, future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        let _entered = runtime.map(Handle::enter);
        future.as_mut().poll(context)
    })
    .await
}
