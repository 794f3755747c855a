//! Reads and applies definitions of all kinds.

use prost_reflect::DynamicMessage;
use quorus_proto::REASON_METADATA;
use quorus_spec::applying::{Applied, Call, Definition, Kind, Stored};
use tonic::{Code, Request, Status, client::Grpc, metadata::MetadataValue};

use crate::{calls::Calls, offer};

/// The definition that the cluster has under the same name.
pub(super) async fn stored(api: &Calls, definition: &Definition) -> Result<Option<Stored>, Status> {
    match get(api, definition.kind, &definition.namespace().unwrap_or_default(), &definition.metadata.name, 0).await {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        found => found,
    }
}

/// Gets a definition, or the error of the API if there is none. `version` is that of a workflow, or 0 for the latest.
pub(super) async fn get(api: &Calls, kind: &'static Kind, namespace: &str, name: &str, version: u64) -> Result<Option<Stored>, Status> {
    Ok(kind.stored(&send(api, kind.get(namespace, name, version), "").await?).into_iter().next())
}

/// Applies a definition. With `dry_run`, the cluster only checks it, if the API has a dry run for its kind.
pub(super) async fn apply(api: &Calls, definition: &Definition, dry_run: bool, reason: &str) -> Result<Applied, Status> {
    let Some(call) = definition.apply(dry_run) else { return Ok(Applied::default()) };
    Ok(definition.kind.applied(&send(api, call.by(offer::principal().as_ref()), reason).await?))
}

/// `reason` is for the audit log, and may be empty.
async fn send(api: &Calls, call: Call, reason: &str) -> Result<DynamicMessage, Status> {
    let mut request = Request::new(call.request);
    if !reason.is_empty() {
        request.metadata_mut().insert_bin(REASON_METADATA, MetadataValue::from_bytes(reason.as_bytes()));
    }
    let path = call.path.parse().map_err(|_| Status::internal("a method has no valid path"))?;
    let mut grpc = Grpc::new(api.clone());
    let Ok(()) = grpc.ready().await;
    Ok(Box::pin(grpc.unary(request, path, call.codec)).await?.into_inner())
}
