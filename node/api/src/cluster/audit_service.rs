//! The service for audits. Exports the replicas of this node, so that they can be compared with
//! those of other nodes.

use std::pin::Pin;

use futures::Stream;
use quorus_node_request::wire::{errors, errors::reason};
use quorus_proto::v1::{self, audit_service_server::AuditService};
use tonic::{Code, Request, Response, Status};

use crate::{Api, ExportError, Progress, ReplicaExport, Reply};

#[quorus_macros::service]
impl AuditService for Api {
    type ExportReplicaStream = Pin<Box<dyn Stream<Item = Result<v1::ExportReplicaResponse, Status>> + Send>>;

    async fn export_replica(&self, request: Request<v1::ExportReplicaRequest>) -> Reply<Self::ExportReplicaStream> {
        let context = &self.context;
        let permit = context.admission.export()?;
        let shard = request.into_inner().shard;
        let export =
            ReplicaExport::open(context.disk.clone(), context.plans.clone(), context.node_id, shard).map_err(|error| refused(&error))?;
        let stream = futures::stream::try_unfold((export, permit), |(mut export, permit)| async move {
            loop {
                match export.step().map_err(|error| refused(&error))? {
                    // A step reads a bounded piece, so let other tasks of this thread run in
                    // between. The next piece is read only when the client asks for it, so a slow
                    // client costs the memory of one piece.
                    Progress::Working => tokio::task::yield_now().await,
                    Progress::Part(part) => return Ok(Some((part, (export, permit)))),
                    Progress::Done => return Ok(None),
                }
            }
        });
        Ok(Response::new(Box::pin(stream)))
    }
}

fn refused(error: &ExportError) -> Status {
    match error {
        ExportError::NoReplica { .. } => errors::status(Code::NotFound, reason::REPLICA_NOT_FOUND, error.to_string()),
        ExportError::Raft(quorus_raft::Error::Installing { group }) => errors::no_leader(*group),
        ExportError::Raft(_) | ExportError::Store(_) => errors::internal(error),
    }
}
