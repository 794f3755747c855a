//! Reads and applies definitions of all kinds.

use prost_reflect::DynamicMessage;
use quorus_language::applying::{Applied, Call, Definition, Kind, Stored};
use quorus_proto::REASON_METADATA;
use quorus_proto::v1::{self, definition_service_client::DefinitionServiceClient};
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
    Ok(kind.stored(&send(api, kind.get(namespace, name, version)).await?).into_iter().next())
}

async fn send(api: &Calls, call: Call) -> Result<DynamicMessage, Status> {
    let request = Request::new(call.request);
    let path = call.path.parse().map_err(|_| Status::internal("a method has no valid path"))?;
    let mut grpc = Grpc::new(api.clone());
    let Ok(()) = grpc.ready().await;
    Ok(Box::pin(grpc.unary(request, path, call.codec)).await?.into_inner())
}

/// What the cluster would do with each of these definitions, if they are applied together.
pub(super) async fn plan(api: &Calls, definitions: Vec<v1::AnyDefinition>) -> Result<Vec<v1::DefinitionChange>, Status> {
    let request = v1::PlanDefinitionsRequest { commit: Some(commit(definitions)), principal: offer::principal(), deletions_only: false };
    Ok(DefinitionServiceClient::new(api.clone()).plan_definitions(request).await?.into_inner().changes)
}

/// Applies all of these definitions, or none.
pub(super) async fn apply_all(api: &Calls, definitions: Vec<v1::AnyDefinition>, reason: &str) -> Result<Vec<v1::DefinitionChange>, Status> {
    let request = v1::ApplyDefinitionsRequest { commit: Some(commit(definitions)), principal: offer::principal() };
    Ok(DefinitionServiceClient::new(api.clone()).apply_definitions(with_reason(request, reason)).await?.into_inner().changes)
}

/// What the cluster has said about a definition of a commit.
pub(super) fn applied(kind: &Kind, change: &v1::DefinitionChange) -> Applied {
    let warnings = change.warnings.iter().filter_map(|warning| kind.warning(warning)).collect();
    Applied { changed: change.effect() != v1::DefinitionEffect::Unchanged, version: change.version, warnings, ..Applied::default() }
}

fn commit(definitions: Vec<v1::AnyDefinition>) -> v1::Commit {
    v1::Commit { definitions, ..v1::Commit::default() }
}

/// `reason` is for the audit log, and may be empty.
fn with_reason<M>(message: M, reason: &str) -> Request<M> {
    let mut request = Request::new(message);
    if !reason.is_empty() {
        request.metadata_mut().insert_bin(REASON_METADATA, MetadataValue::from_bytes(reason.as_bytes()));
    }
    request
}
