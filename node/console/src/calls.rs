//! Calls the API of this node within the process, with the credential of the visitor.
//!
//! Such a call passes the same layers as a request from the network. So access rules, permits, forwarding, redaction
//! and the audit log apply to the console without any code in its pages.

use std::{
    convert::Infallible,
    task::{Context, Poll},
};

use axum::http::{HeaderValue, header::AUTHORIZATION};
use futures::future::BoxFuture;
use quorus_node_access::Access;
use quorus_node_base::connection::ConnectedPeer;
use quorus_proto::v1::{
    access_service_client::AccessServiceClient, audit_log_service_client::AuditLogServiceClient,
    cluster_service_client::ClusterServiceClient, file_service_client::FileServiceClient, index_service_client::IndexServiceClient,
    lifecycle_service_client::LifecycleServiceClient, limit_service_client::LimitServiceClient, log_service_client::LogServiceClient,
    policy_service_client::PolicyServiceClient, queue_service_client::QueueServiceClient, run_service_client::RunServiceClient,
    schedule_service_client::ScheduleServiceClient, slo_service_client::SloServiceClient, template_service_client::TemplateServiceClient,
    trigger_service_client::TriggerServiceClient, worker_admin_service_client::WorkerAdminServiceClient,
    workflow_service_client::WorkflowServiceClient,
};
use tonic::{
    body::Body,
    codegen::http::{Request, Response},
};
use tower::{Service, util::BoxCloneSyncService};

/// The API services that pages call, with the layers that requests from the network pass.
pub type Services = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// API clients that send the credential of one visitor.
#[derive(Clone)]
pub(super) struct Calls {
    pub(super) services: Services,
    /// The definitions of issuers. The API does not show them to visitors.
    pub(super) rules: Access,
    /// The connection on which the browser requested the page.
    pub(super) peer: ConnectedPeer,
    /// The credential that came with the request, such as `Bearer ...`.
    pub(super) credential: Option<HeaderValue>,
}

impl Service<Request<Body>> for Calls {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.services.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        request.extensions_mut().insert(self.peer.clone());
        if let Some(credential) = &self.credential {
            request.headers_mut().insert(AUTHORIZATION, credential.clone());
        }
        self.services.call(request)
    }
}

impl Calls {
    pub(super) fn access(&self) -> AccessServiceClient<Self> {
        AccessServiceClient::new(self.clone())
    }

    pub(super) fn audit(&self) -> AuditLogServiceClient<Self> {
        AuditLogServiceClient::new(self.clone())
    }

    pub(super) fn cluster(&self) -> ClusterServiceClient<Self> {
        ClusterServiceClient::new(self.clone())
    }

    pub(super) fn files(&self) -> FileServiceClient<Self> {
        FileServiceClient::new(self.clone())
    }

    pub(super) fn index(&self) -> IndexServiceClient<Self> {
        IndexServiceClient::new(self.clone())
    }

    pub(super) fn lifecycle(&self) -> LifecycleServiceClient<Self> {
        LifecycleServiceClient::new(self.clone())
    }

    pub(super) fn limits(&self) -> LimitServiceClient<Self> {
        LimitServiceClient::new(self.clone())
    }

    pub(super) fn logs(&self) -> LogServiceClient<Self> {
        LogServiceClient::new(self.clone())
    }

    pub(super) fn policies(&self) -> PolicyServiceClient<Self> {
        PolicyServiceClient::new(self.clone())
    }

    pub(super) fn queues(&self) -> QueueServiceClient<Self> {
        QueueServiceClient::new(self.clone())
    }

    pub(super) fn runs(&self) -> RunServiceClient<Self> {
        RunServiceClient::new(self.clone())
    }

    pub(super) fn schedules(&self) -> ScheduleServiceClient<Self> {
        ScheduleServiceClient::new(self.clone())
    }

    pub(super) fn slos(&self) -> SloServiceClient<Self> {
        SloServiceClient::new(self.clone())
    }

    pub(super) fn templates(&self) -> TemplateServiceClient<Self> {
        TemplateServiceClient::new(self.clone())
    }

    pub(super) fn triggers(&self) -> TriggerServiceClient<Self> {
        TriggerServiceClient::new(self.clone())
    }

    pub(super) fn workers(&self) -> WorkerAdminServiceClient<Self> {
        WorkerAdminServiceClient::new(self.clone())
    }

    pub(super) fn workflows(&self) -> WorkflowServiceClient<Self> {
        WorkflowServiceClient::new(self.clone())
    }
}
