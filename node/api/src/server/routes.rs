//! The services that [`Api`] implements, with the sizes of their messages.

use std::sync::Arc;

use quorus_node_request::wire::MESSAGE_BYTES_MAX;
use quorus_node_service::ServiceContext;
use quorus_proto::{
    peer::courier_service_server::CourierServiceServer,
    v1::{
        access_service_server::AccessServiceServer, audit_log_service_server::AuditLogServiceServer,
        audit_service_server::AuditServiceServer, backup_service_server::BackupServiceServer, cluster_service_server::ClusterServiceServer,
        concurrency_service_server::ConcurrencyServiceServer, definition_service_server::DefinitionServiceServer,
        file_service_server::FileServiceServer, index_service_server::IndexServiceServer, lifecycle_service_server::LifecycleServiceServer,
        limit_service_server::LimitServiceServer, log_service_server::LogServiceServer, notifier_service_server::NotifierServiceServer,
        policy_service_server::PolicyServiceServer, queue_service_server::QueueServiceServer, restore_service_server::RestoreServiceServer,
        run_service_server::RunServiceServer, schedule_service_server::ScheduleServiceServer, secret_service_server::SecretServiceServer,
        slo_service_server::SloServiceServer, template_service_server::TemplateServiceServer, trigger_service_server::TriggerServiceServer,
        trust_service_server::TrustServiceServer, worker_admin_service_server::WorkerAdminServiceServer,
        workflow_service_server::WorkflowServiceServer,
    },
};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::Api;

/// The routes to all of these services.
pub(super) fn of_api(context: &Arc<ServiceContext>, draining: &CancellationToken) -> Routes {
    let api = || Api { context: context.clone(), draining: draining.clone() };
    macro_rules! sized {
        ($service:ident) => {
            $service::new(api()).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
        };
    }
    Routes::new(sized!(WorkflowServiceServer))
        .add_service(sized!(DefinitionServiceServer))
        .add_service(sized!(RunServiceServer))
        .add_service(sized!(IndexServiceServer))
        .add_service(sized!(LifecycleServiceServer))
        .add_service(sized!(ScheduleServiceServer))
        .add_service(sized!(TriggerServiceServer))
        .add_service(sized!(NotifierServiceServer))
        .add_service(sized!(PolicyServiceServer))
        .add_service(sized!(CourierServiceServer))
        .add_service(sized!(LogServiceServer))
        .add_service(sized!(FileServiceServer))
        .add_service(sized!(AuditLogServiceServer))
        .add_service(AuditServiceServer::new(api()).max_encoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(BackupServiceServer::new(api()).max_encoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(QueueServiceServer::new(api()))
        .add_service(WorkerAdminServiceServer::new(api()))
        .add_service(LimitServiceServer::new(api()))
        .add_service(SecretServiceServer::new(api()))
        .add_service(SloServiceServer::new(api()))
        .add_service(TemplateServiceServer::new(api()))
        .add_service(ConcurrencyServiceServer::new(api()))
        .add_service(RestoreServiceServer::new(api()))
        .add_service(TrustServiceServer::new(api()))
        .add_service(AccessServiceServer::new(api()))
        .add_service(ClusterServiceServer::new(api()))
}
