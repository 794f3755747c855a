//! Exports one node's own replica of a shard, for checks of the cluster. This is no method of
//! [`super::Client`], because a client chooses the node itself.

use quorus_proto::v1::{ExportReplicaRequest, ExportReplicaResponse, audit_service_client::AuditServiceClient};
use tonic::{Request, Streaming};

use crate::{Error, MESSAGE_BYTES_MAX, credential::Credential, endpoint::Node, tls};

/// Reads the replica of a shard that one node has. Nothing is repeated after a failure, because a
/// partial export is useless.
///
/// # Errors
/// If the node does not answer, or has no replica of the shard (reason `REPLICA_NOT_FOUND`).
pub async fn export_replica(endpoint: &str, shard: u32) -> Result<Streaming<ExportReplicaResponse>, Error> {
    let node = Node::parse(endpoint)?;
    let connector = tls::connector(None, node.is_encrypted())?;
    let node = node.connected_by(connector).showing(Credential::new(None));
    let mut request = Request::new(ExportReplicaRequest { shard });
    node.identify(request.metadata_mut())?;
    let mut service = AuditServiceClient::new(node.channel()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    Ok(service.export_replica(request).await?.into_inner())
}
