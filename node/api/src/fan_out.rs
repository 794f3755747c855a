//! Asks the other nodes for what only they know, such as the tasks that wait on them and the
//! workers that are connected to them.

use std::time::Duration;

use quorus_node_request::wire::RequestContext;
use quorus_node_service::ServiceContext;
use quorus_raft::NodeId;
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::Reply;

/// A node that takes longer to answer is reported as missing.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
/// How long to wait for a node that did not answer recently: it may be back.
const RETURNS_WITHIN: Duration = Duration::from_millis(250);

/// Returns the answers of the other nodes, and the nodes that did not answer. No node is asked if
/// the request itself came from another node.
pub(super) async fn ask_others<T, There>(
    context: &ServiceContext,
    request_context: &RequestContext,
    there: impl Fn(Channel) -> There,
) -> (Vec<T>, Vec<NodeId>)
where
    There: Future<Output = Reply<T>>,
{
    if request_context.forwarded {
        return (Vec::new(), Vec::new());
    }
    let cluster = context.system.cluster();
    let nodes = cluster.iter().flat_map(|cluster| cluster.nodes.keys().copied()).filter(|node| *node != context.node_id);
    let now = Instant::now();
    let asked = nodes.map(|node| {
        let within = if context.liveness.silent_since(node).is_some() { RETURNS_WITHIN } else { ANSWERS_WITHIN };
        let until = request_context.deadline.min(now + within);
        let asked = context.peers.channel(node).ok().map(&there);
        async move {
            let answer = match asked {
                Some(asked) => tokio::time::timeout_at(until, asked).await.ok().and_then(Result::ok),
                None => None,
            };
            (node, answer)
        }
    });
    let (mut answers, mut missing) = (Vec::new(), Vec::new());
    for (node, answer) in futures::future::join_all(asked).await {
        match answer {
            Some(answer) => answers.push(answer.into_inner()),
            None => missing.push(node),
        }
    }
    (answers, missing)
}
