//! Sends a request to the actor of a run on this node.

use quorus_engine::RunUid;
use quorus_node_leader::mailboxes::{Answer, Ask, LedShard, Refusal, Reply, Request};
use quorus_node_request::{admission::Permit, routing::RunKey};
use tokio::sync::oneshot;

/// Sends a request to the actor of a run, and waits for the answer. The answer was applied, or
/// confirmed by a quorum. With a uid, the request is refused unless the current run has it. The
/// permit is released with the answer.
pub(crate) async fn ask_run(
    led: &LedShard,
    key: &RunKey,
    uid: Option<RunUid>,
    ask: Ask,
    permit: Option<Permit>,
) -> Result<Answer, Refusal> {
    let (sender, receiver) = oneshot::channel();
    // Sending fails if the caller has stopped waiting. Then the answer is not needed.
    let reply = Reply::new(move |answer| drop(sender.send(answer)));
    led.deliver(key, Request { uid, ask, credit: None, reply, permit });
    receiver.await.unwrap_or(Err(Refusal::OutcomeUnknown))
}
