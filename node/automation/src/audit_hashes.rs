//! Records the hash of the last line of each node's audit log in group 0. So changes of older lines are
//! noticed, even if somebody controls the machine of the node. The leader of group 0 asks all nodes, and
//! proposes one command for the logs that have grown.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorus_node_base::tasks::Restartable;
use quorus_node_service::ServiceContext;
use quorus_node_state::system::SystemCommand;
use quorus_proto::{
    log::AuditHash,
    v1::{self, audit_log_service_client::AuditLogServiceClient},
};
use quorus_raft::NodeId;
use tokio_util::sync::CancellationToken;
use tonic::{Request, transport::Channel};

/// Pause between two commands that record hashes.
const EVERY: Duration = Duration::from_secs(10);
/// How long a node may take to report the hash of its audit log. Without an answer, its hash is recorded with the next
/// command.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// Records hashes until `stop` is cancelled.
pub(crate) fn start(context: Arc<ServiceContext>, stop: CancellationToken) {
    if !context.audit.is_kept() {
        return;
    }
    context.host.tasks().restartable(Restartable::AuditHashes, &stop, context.clone(), |context| {
        Box::pin(async move {
            let mut noted = BTreeMap::new();
            loop {
                tokio::time::sleep(EVERY).await;
                note(context, &mut noted).await;
            }
        })
    });
}

/// Records the hashes of audit logs that have grown. `noted` has the number of the last recorded line of each node.
async fn note(context: &ServiceContext, noted: &mut BTreeMap<NodeId, u64>) {
    let leads = context.system_group().is_ok_and(|group| group.leadership().borrow().here);
    let Some(cluster) = context.system.cluster().filter(|_| leads) else {
        // This node does not lead group 0. Until it does again, other leaders may record newer hashes.
        noted.clear();
        return;
    };
    let nodes: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    let heads = nodes.into_iter().map(|node| async move {
        if node == context.node_id {
            let (number, hash) = context.audit.head()?;
            return Some(AuditHash { node_id: node, number, hash, time_ms: 0 });
        }
        let channel = context.peers.channel(node).ok()?;
        tokio::time::timeout(ANSWERS_WITHIN, head(channel)).await.ok().flatten()
    });
    let heads = futures::future::join_all(heads).await.into_iter().flatten();
    let new: Vec<_> = heads.filter(|head| noted.get(&head.node_id) != Some(&head.number)).collect();
    if new.is_empty() {
        return;
    }
    let numbers: Vec<_> = new.iter().map(|head| (head.node_id, head.number)).collect();
    match context.port.propose(&SystemCommand::NoteAuditHashes(new)).await {
        Ok(_) => noted.extend(numbers),
        Err(status) => tracing::debug!(%status, "the hashes of the audit logs are not noted yet"),
    }
}

async fn head(channel: Channel) -> Option<AuditHash> {
    let answer = AuditLogServiceClient::new(channel).get_audit_head(Request::new(v1::GetAuditHeadRequest {})).await;
    let v1::AuditHash { node_id, number, hash, noted_at: _ } = answer.ok()?.into_inner().head?;
    Some(AuditHash { node_id, number, hash, time_ms: 0 })
}
