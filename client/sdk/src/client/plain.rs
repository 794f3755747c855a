//! The calls that only fill in missing fields of their request: a row for each RPC.

use quorus_proto::v1;

use super::{Client, fill};
use crate::Error;

/// A closure that sends a request with this method of a service.
macro_rules! rpc {
    ($module:ident::$service:ident::$method:ident) => {
        |channel, request| async move {
            v1::$module::$service::new(channel).max_decoding_message_size($crate::MESSAGE_BYTES_MAX).$method(request).await
        }
    };
}
pub(super) use rpc;

/// A row is `method(Request, fields that are filled in) -> Answer`. With `in field`, the answer is this field of the response.
macro_rules! calls {
    ($($module:ident::$service:ident { $($(#[$doc:meta])* $method:ident($request:ident $(, $field:ident)*) -> $answer:ident $(in $part:ident)?;)* })*) => {
        #[allow(unused_mut)]
        impl Client { $($(
            $(#[$doc])*
            pub async fn $method(&self, mut request: v1::$request) -> Result<v1::$answer, Error> {
                $(fill::$field(self, &mut request.$field);)*
                self.call(request, rpc!($module::$service::$method)).await$(?.$part.ok_or(Error::Incomplete(stringify!($part))))?
            }
        )*)* }
    };
}

calls! {
    access_service_client::AccessServiceClient {
        /// Creates or changes grants, or an issuer of tokens. Safe to repeat.
        apply_access(ApplyAccessRequest, principal) -> ApplyAccessResponse;
        /// Deletes grants, or an issuer of tokens. If the answer to a try was lost, the repetition may return "not found"
        /// although the first try deleted them.
        delete_access(DeleteAccessRequest, principal) -> DeleteAccessResponse;
        /// Lists grants and issuers.
        list_access(ListAccessRequest) -> ListAccessResponse;
        /// Makes a key known, of which the request has only the hash. Safe to repeat.
        create_key(CreateKeyRequest, principal) -> CreateKeyResponse;
        /// Refuses a credential from now on, and closes its open streams. Safe to repeat.
        revoke_credential(RevokeCredentialRequest, principal) -> RevokeCredentialResponse;
        /// Says whether somebody may do something, and what is missing.
        check_access(CheckAccessRequest, namespace) -> CheckAccessResponse;
    }

    audit_log_service_client::AuditLogServiceClient {
        /// Returns a page of what was changed, refused and read, from all nodes that answer.
        list_audit_entries(ListAuditEntriesRequest) -> ListAuditEntriesResponse;
        /// Returns lines of one node's audit log, as they are in its files.
        read_audit_lines(ReadAuditLinesRequest) -> ReadAuditLinesResponse;
    }

    backup_service_client::BackupServiceClient {
        /// Begins the backup of the cluster, or changes its settings. Safe to repeat.
        start_backup(StartBackupRequest, principal) -> StartBackupResponse;
        /// Ends the backup of the cluster. What was written stays. Safe to repeat.
        stop_backup(StopBackupRequest, principal) -> StopBackupResponse;
    }

    cluster_service_client::ClusterServiceClient {
        /// Activates the next format of stored data. This can't be undone. Safe to repeat.
        finalize_format(FinalizeFormatRequest) -> FinalizeFormatResponse;
        /// Sets whether approvals are accepted from people whose identity is not verified. Safe to repeat.
        set_unverified_approvals(SetUnverifiedApprovalsRequest, principal) -> SetUnverifiedApprovalsResponse;
        /// Turns the strict rules for several teams on or off. Safe to repeat.
        set_strict_rules(SetStrictRulesRequest, principal) -> SetStrictRulesResponse;
        /// Says in which regions leaders should be. Safe to repeat.
        set_leader_regions(SetLeaderRegionsRequest) -> SetLeaderRegionsResponse;
        /// Lets all nodes erase removed data from their disks. Returns once they have begun. Safe to repeat.
        start_erasure(StartErasureRequest, principal) -> StartErasureResponse;
        /// Returns how far each node is with its last erasure.
        get_erasure(GetErasureRequest) -> GetErasureResponse;
        /// Drains, removes or replaces a node, or takes that back. Returns once the change is recorded;
        /// [`Client::cluster_status`] shows its progress. Safe to repeat.
        change_node(ChangeNodeRequest, principal) -> ChangeNodeResponse;
        /// Moves the leaderships out of a region, and gives its workers no more tasks.
        drain_region(DrainRegionRequest, principal) -> DrainRegionResponse;
        /// Ends the drain of a region.
        undrain_region(UndrainRegionRequest, principal) -> UndrainRegionResponse;
    }

    definition_service_client::DefinitionServiceClient {
        /// Applies and deletes all definitions of a commit, or none. Safe to repeat.
        apply_definitions(ApplyDefinitionsRequest, principal) -> ApplyDefinitionsResponse;
        /// Says what a commit would change, and why it would be refused.
        plan_definitions(PlanDefinitionsRequest, principal) -> PlanDefinitionsResponse;
    }

    concurrency_service_client::ConcurrencyServiceClient {
        /// Returns a page of the concurrency keys that runs hold.
        list_concurrency(ListConcurrencyRequest, namespace) -> ListConcurrencyResponse;
    }

    file_service_client::FileServiceClient {
        /// Returns a part of a file that a step has stored, if the nodes may read its storage.
        get_file(GetFileRequest, namespace) -> GetFileResponse;
    }

    index_service_client::IndexServiceClient {
        /// Counts the runs that match a filter.
        count_runs(CountRunsRequest, namespace) -> CountRunsResponse;
        /// Returns a page of the dead letters: failures that need a decision by a person.
        list_dead_letters(ListDeadLettersRequest, namespace) -> ListDeadLettersResponse;
        /// Lists the namespaces that are in use, as far as the caller may read them.
        list_namespaces(ListNamespacesRequest) -> ListNamespacesResponse;
        /// Repeats a failed item in a new run. Safe to repeat: a repetition returns the same run.
        redrive_dead_letter(RedriveDeadLetterRequest, namespace, principal) -> Run in run;
    }

    lifecycle_service_client::LifecycleServiceClient {
        /// Returns a page of the approval steps that are waiting.
        list_approvals(ListApprovalsRequest, namespace) -> ListApprovalsResponse;
    }

    limit_service_client::LimitServiceClient {
        /// Creates or replaces a limit. Safe to repeat.
        apply_limit(ApplyLimitRequest, principal) -> ApplyLimitResponse;
        /// Deletes a limit. If the answer to a try was lost, the repetition may return "not found"
        /// although the first try deleted the limit.
        delete_limit(DeleteLimitRequest, principal) -> DeleteLimitResponse;
        /// Lists limits, with their current use.
        list_limits(ListLimitsRequest) -> ListLimitsResponse;
        /// Closes the circuit breakers of a limit.
        reset_breaker(ResetBreakerRequest, principal) -> ResetBreakerResponse;
    }

    log_service_client::LogServiceClient {
        /// Returns the log lines that the steps of a run wrote, from all nodes that answer.
        get_run_logs(GetRunLogsRequest) -> GetRunLogsResponse;
    }

    notifier_service_client::NotifierServiceClient {
        /// Creates or changes a notifier. Safe to repeat.
        apply_notifier(ApplyNotifierRequest, principal) -> ApplyNotifierResponse;
        /// Deletes a notifier. If the answer to a try was lost, the repetition may return "not found" although the first try
        /// deleted it.
        delete_notifier(DeleteNotifierRequest, principal) -> DeleteNotifierResponse;
        /// Lists notifiers. Secrets stay references.
        list_notifiers(ListNotifiersRequest) -> ListNotifiersResponse;
        /// Sends a test message to each receiver of a notifier.
        test_notifier(TestNotifierRequest, principal) -> TestNotifierResponse;
    }

    policy_service_client::PolicyServiceClient {
        /// Creates or changes a policy. It is in force when the call returns, unless a warning says otherwise. Safe to repeat.
        apply_policy(ApplyPolicyRequest, principal) -> ApplyPolicyResponse;
        /// Deletes a policy with its overrides. If the answer to a try was lost, the repetition may return "not found" although
        /// the first try deleted it.
        delete_policy(DeletePolicyRequest, principal) -> DeletePolicyResponse;
        /// Lists policies, with the overrides that are in force.
        list_policies(ListPoliciesRequest) -> ListPoliciesResponse;
        /// Lets violations of a policy pass for some time, or ends that.
        override_policy(OverridePolicyRequest, principal) -> OverridePolicyResponse;
    }

    queue_service_client::QueueServiceClient {
        /// Lists queues, with their waiting tasks and their workers.
        list_queues(ListQueuesRequest) -> ListQueuesResponse;
        /// Stops leasing the tasks of a queue to workers. Safe to repeat.
        pause_queue(PauseQueueRequest, principal) -> PauseQueueResponse;
        /// Leases the tasks of a queue to workers again. Safe to repeat.
        resume_queue(ResumeQueueRequest, principal) -> ResumeQueueResponse;
    }

    restore_service_client::RestoreServiceClient {
        /// Lets a cluster that is held go on. Safe to repeat.
        release_cluster(ReleaseClusterRequest, principal) -> ReleaseClusterResponse;
    }

    run_service_client::RunServiceClient {
        /// Says whether a run still needs a pod or a volume. The key of a worker is enough.
        check_run(CheckRunRequest, namespace) -> CheckRunResponse;
        /// Returns a page of the list of runs.
        list_runs(ListRunsRequest, namespace) -> ListRunsResponse;
    }

    schedule_service_client::ScheduleServiceClient {
        /// Creates or changes a calendar. Safe to repeat.
        apply_calendar(ApplyCalendarRequest, principal) -> ApplyCalendarResponse;
        /// Deletes a calendar. If the answer to a try was lost, the repetition may return "not found" although the first
        /// try deleted it.
        delete_calendar(DeleteCalendarRequest, principal) -> DeleteCalendarResponse;
        /// Lists calendars.
        list_calendars(ListCalendarsRequest) -> ListCalendarsResponse;
        /// Lets changes begin for a while although a calendar holds them back. Safe to repeat.
        override_calendar(OverrideCalendarRequest, principal) -> OverrideCalendarResponse;
        /// Creates or changes a schedule. Safe to repeat.
        apply_schedule(ApplyScheduleRequest, schedule, principal) -> ApplyScheduleResponse;
        /// Returns a schedule, with its next times and its last firings.
        get_schedule(GetScheduleRequest, namespace) -> ScheduleState in schedule;
        /// Returns a page of the list of schedules.
        list_schedules(ListSchedulesRequest, namespace) -> ListSchedulesResponse;
        /// Pauses a schedule, so that it does not fire. Safe to repeat.
        pause_schedule(PauseScheduleRequest, namespace, principal) -> ScheduleState in schedule;
        /// Resumes a paused schedule. Safe to repeat.
        resume_schedule(ResumeScheduleRequest, namespace, principal) -> ScheduleState in schedule;
        /// Fires a schedule now. If the request has no request id, this method creates one, so that its
        /// own repetitions do not fire twice.
        trigger_schedule(TriggerScheduleRequest, namespace, principal, request_id) -> Firing in firing;
        /// Fires a schedule for each of its times in a range. If the request has no request id, this
        /// method creates one, so that its own repetitions do not fire twice.
        backfill_schedule(BackfillScheduleRequest, namespace, principal, request_id) -> BackfillScheduleResponse;
        /// Stops backfills of a schedule. Runs that they have started continue. Safe to repeat.
        cancel_backfill(CancelBackfillRequest, namespace, principal) -> CancelBackfillResponse;
        /// Returns a page of a schedule's firings, newest first.
        list_firings(ListFiringsRequest, namespace) -> ListFiringsResponse;
    }

    secret_service_client::SecretServiceClient {
        /// Sets the rules of a secret: where its value comes from, and which workflows may use it. Safe
        /// to repeat.
        apply_secret(ApplySecretRequest, principal) -> ApplySecretResponse;
        /// Deletes the rules of a secret. If the answer to a try was lost, the repetition may return
        /// "not found" although the first try deleted them.
        delete_secret(DeleteSecretRequest, principal) -> DeleteSecretResponse;
        /// Lists the rules of secrets. The values are not included.
        list_secrets(ListSecretsRequest) -> ListSecretsResponse;
    }

    template_service_client::TemplateServiceClient {
        /// Creates or changes a shared template. Safe to repeat.
        apply_template(ApplyTemplateRequest, template, principal) -> ApplyTemplateResponse;
        /// Deletes a template. If the answer to a try was lost, the repetition may return "not found"
        /// although the first try deleted it.
        delete_template(DeleteTemplateRequest, namespace, principal) -> DeleteTemplateResponse;
        /// Lists templates, or returns one that the namespace may use.
        list_templates(ListTemplatesRequest, namespace) -> ListTemplatesResponse;
    }

    slo_service_client::SloServiceClient {
        /// Creates or changes an objective. Safe to repeat.
        apply_slo(ApplySloRequest, slo, principal) -> ApplySloResponse;
        /// Deletes an objective. If the answer to a try was lost, the repetition may return "not found"
        /// although the first try deleted it.
        delete_slo(DeleteSloRequest, namespace, principal) -> DeleteSloResponse;
        /// Lists objectives, with what is left of their budgets.
        list_slos(ListSlosRequest, namespace) -> ListSlosResponse;
        /// Lets changes begin for a while although the budget of an objective is spent. Safe to repeat.
        override_slo(OverrideSloRequest, namespace, principal) -> OverrideSloResponse;
        /// Creates or changes maintenance. Safe to repeat.
        apply_maintenance(ApplyMaintenanceRequest, maintenance, principal) -> ApplyMaintenanceResponse;
        /// Deletes maintenance. If the answer to a try was lost, the repetition may return "not found"
        /// although the first try deleted it.
        delete_maintenance(DeleteMaintenanceRequest, namespace, principal) -> DeleteMaintenanceResponse;
        /// Lists maintenance, and when it takes place.
        list_maintenances(ListMaintenancesRequest, namespace) -> ListMaintenancesResponse;
    }

    trigger_service_client::TriggerServiceClient {
        /// Creates or changes a trigger. Safe to repeat.
        apply_trigger(ApplyTriggerRequest, trigger, principal) -> ApplyTriggerResponse;
        /// Returns one trigger.
        get_trigger(GetTriggerRequest, namespace) -> TriggerState in trigger;
        /// Returns a page of the list of triggers.
        list_triggers(ListTriggersRequest, namespace) -> ListTriggersResponse;
        /// Pauses a trigger, so that it refuses events. Safe to repeat.
        pause_trigger(PauseTriggerRequest, namespace, principal) -> TriggerState in trigger;
        /// Resumes a paused trigger, so that it accepts events again. Safe to repeat.
        resume_trigger(ResumeTriggerRequest, namespace, principal) -> TriggerState in trigger;
        /// Returns what an event would start. Starts nothing.
        test_trigger(TestTriggerRequest, namespace, trigger) -> TestTriggerResponse;
    }

    trust_service_client::TrustServiceClient {
        /// Says whether connections must be encrypted. Safe to repeat.
        set_security(SetSecurityRequest, principal) -> SetSecurityResponse;
        /// Makes a token with which new nodes can join. A repetition makes another one, and the first is never
        /// used.
        create_join_token(CreateJoinTokenRequest, principal) -> CreateJoinTokenResponse;
        /// Drops the old root after it was replaced. Safe to repeat.
        drop_root(DropRootRequest, principal) -> DropRootResponse;
        /// Replaces the issuer of the nodes' certificates, and the root if that is asked for.
        /// Safe to repeat: while one is replaced, no other one
        /// begins.
        rotate_issuer(RotateIssuerRequest, principal) -> RotateIssuerResponse;
    }

    worker_admin_service_client::WorkerAdminServiceClient {
        /// Lists the workers of the whole cluster.
        list_workers(ListWorkersRequest) -> ListWorkersResponse;
        /// Stops giving new tasks to a worker. Safe to repeat.
        drain_worker(DrainWorkerRequest, principal) -> DrainWorkerResponse;
        /// Gives new tasks to a drained worker again. Safe to repeat.
        undrain_worker(UndrainWorkerRequest, principal) -> UndrainWorkerResponse;
    }

    workflow_service_client::WorkflowServiceClient {
        /// Returns one version of a workflow.
        get_workflow(GetWorkflowRequest, namespace) -> WorkflowVersion in workflow;
        /// Returns a page of the list of workflows.
        list_workflows(ListWorkflowsRequest, namespace) -> ListWorkflowsResponse;
        /// Returns a page of a workflow's versions, newest first.
        list_workflow_versions(ListWorkflowVersionsRequest, namespace) -> ListWorkflowVersionsResponse;
        /// Pauses a workflow: its runs that have not begun are parked, and so are later ones. Safe to
        /// repeat.
        pause_workflow(PauseWorkflowRequest, namespace, principal) -> PauseWorkflowResponse;
        /// Resumes a paused workflow, so that its parked runs begin. Safe to repeat.
        resume_workflow(ResumeWorkflowRequest, namespace, principal) -> ResumeWorkflowResponse;
        /// Checks a workflow on a node and returns its plan. Stores nothing.
        plan_workflow(PlanWorkflowRequest) -> PlanWorkflowResponse;
    }
}
