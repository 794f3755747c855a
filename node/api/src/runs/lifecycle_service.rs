//! The service that changes active or failed runs, and explains what they wait for.

use quorus_engine::{Command, StepId};
use quorus_node_request::{
    admission::Admission,
    labels,
    wire::{RequestContext, SizeLimit, from_proto},
};
use quorus_node_service::{
    Answered, Change, ChangeRun, Differences, LeaderCall, Migration, Signal, SignalWithStart, SignalledRun, prepare_migration,
    read_barrier, route::other_nodes, signal_with_start,
};
use quorus_proto::v1::{self, lifecycle_service_server::LifecycleService};
use tonic::{Request, Response};

use super::{
    approvals,
    change::{change_and_show, change_once},
    explain, run_view,
};
use crate::{Api, Reply};

#[quorus_macros::service]
impl LifecycleService for Api {
    async fn signal_run(&self, request: Request<v1::SignalRunRequest>) -> Reply<v1::SignalRunResponse> {
        let request_context = RequestContext::of(&request);
        let v1::SignalRunRequest { namespace, run_id, name, signal_id, payload, principal } = request.into_inner();
        let signal = Signal { name, id: signal_id, payload: payload.map(from_proto::payload) };
        let change = ChangeRun { namespace, run_id, principal: from_proto::principal(principal), change: Change::Signal(signal) };
        let run = change_and_show(&self.context, &request_context, change).await?;
        Ok(request_context.answer(v1::SignalRunResponse { run }))
    }

    async fn signal_with_start_run(&self, request: Request<v1::SignalWithStartRunRequest>) -> Reply<v1::SignalWithStartRunResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let v1::SignalWithStartRunRequest { start, name, signal_id, payload } = request.into_inner();
        let signal = Signal { name, id: signal_id, payload: payload.map(from_proto::payload) };
        let mut request = SignalWithStart { start: start.unwrap_or_default().into(), signal };
        labels::check_start(&request.start.labels, &request_context)?;
        let SignalledRun { shard, uid, existing, warnings } = match signal_with_start(&self.context, &request_context, &mut request).await?
        {
            Answered::Here(signalled) => signalled,
            Answered::Elsewhere(answer) => return Ok(request_context.answer(answer)),
        };
        let run = run_view::read_uid(&self.context, shard, uid, size_limit)?;
        Ok(request_context.answer(v1::SignalWithStartRunResponse { run, existing, warnings }))
    }

    async fn approve_step(&self, request: Request<v1::ApproveStepRequest>) -> Reply<v1::ApproveStepResponse> {
        let command = |message: &v1::ApproveStepRequest| Command::Approve {
            step: StepId::from(message.step.as_str()),
            approve: !message.reject,
            values: message.values.clone().map(from_proto::payload),
            principal: from_proto::principal(message.principal.clone()),
            reason: message.reason.clone(),
        };
        change_once(&self.context, request, command, |run| v1::ApproveStepResponse { run }).await
    }

    async fn list_approvals(&self, request: Request<v1::ListApprovalsRequest>) -> Reply<v1::ListApprovalsResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.read()?;
        approvals::list(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn pause_run(&self, request: Request<v1::PauseRunRequest>) -> Reply<v1::PauseRunResponse> {
        let command = |message: &v1::PauseRunRequest| Command::Pause {
            principal: from_proto::principal(message.principal.clone()),
            reason: message.reason.clone(),
        };
        change_once(&self.context, request, command, |run| v1::PauseRunResponse { run }).await
    }

    async fn resume_run(&self, request: Request<v1::ResumeRunRequest>) -> Reply<v1::ResumeRunResponse> {
        let command = |message: &v1::ResumeRunRequest| Command::Resume {
            principal: from_proto::principal(message.principal.clone()),
            reason: message.reason.clone(),
            raise_budget: message.raise_budget,
        };
        change_once(&self.context, request, command, |run| v1::ResumeRunResponse { run }).await
    }

    async fn retry_run(&self, request: Request<v1::RetryRunRequest>) -> Reply<v1::RetryRunResponse> {
        let command = |message: &v1::RetryRunRequest| Command::Retry {
            keep_journal: message.keep_journal,
            principal: from_proto::principal(message.principal.clone()),
            reason: message.reason.clone(),
            raise_budget: message.raise_budget,
        };
        change_once(&self.context, request, command, |run| v1::RetryRunResponse { run }).await
    }

    async fn restart_run(&self, request: Request<v1::RestartRunRequest>) -> Reply<v1::RestartRunResponse> {
        let command = |message: &v1::RestartRunRequest| Command::RestartFrom {
            step: StepId::from(message.step.as_str()),
            principal: from_proto::principal(message.principal.clone()),
            reason: message.reason.clone(),
        };
        change_once(&self.context, request, command, |run| v1::RestartRunResponse { run }).await
    }

    async fn skip_step(&self, request: Request<v1::SkipStepRequest>) -> Reply<v1::SkipStepResponse> {
        let command = |message: &v1::SkipStepRequest| Command::Skip {
            step: StepId::from(message.step.as_str()),
            output: message.output.clone().map(from_proto::payload),
            principal: from_proto::principal(message.principal.clone()),
            reason: message.reason.clone(),
        };
        change_once(&self.context, request, command, |run| v1::SkipStepResponse { run }).await
    }

    async fn compensate_run(&self, request: Request<v1::CompensateRunRequest>) -> Reply<v1::CompensateRunResponse> {
        let command = |message: &v1::CompensateRunRequest| Command::Compensate {
            principal: from_proto::principal(message.principal.clone()),
            reason: message.reason.clone(),
            notify: None,
        };
        change_once(&self.context, request, command, |run| v1::CompensateRunResponse { run }).await
    }

    async fn migrate_run(&self, mut request: Request<v1::MigrateRunRequest>) -> Reply<v1::MigrateRunResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let message = request.get_mut();
        let migration = match prepare_migration(&self.context, &request_context, message).await? {
            Answered::Here(migration) => migration,
            Answered::Elsewhere(answer) => return Ok(Response::new(answer)),
        };
        let command = migration.command(from_proto::principal(message.principal.clone()), message.reason.clone());
        let answer = |run| v1::MigrateRunResponse { run, ..v1::MigrateRunResponse::default() };
        if message.dry_run {
            let shown = run_view::show_run(&self.context, &self.context.store(migration.shard), migration.shard, &migration.run)?;
            let mut answer = answer(Some(shown));
            describe(&migration, &mut answer, size_limit);
            migration.try_out(&self.context, &command)?;
            return Ok(Response::new(answer));
        }
        let mut answer = change_once(&self.context, request, |_| command, answer).await?;
        describe(&migration, answer.get_mut(), size_limit);
        Ok(answer)
    }

    async fn annotate_run(&self, request: Request<v1::AnnotateRunRequest>) -> Reply<v1::AnnotateRunResponse> {
        let command = |message: &v1::AnnotateRunRequest| Command::Annotate {
            principal: from_proto::principal(message.principal.clone()),
            text: message.text.clone(),
            kind: quorus_engine::NoteKind::Remark,
            incident: message.incident,
        };
        change_once(&self.context, request, command, |run| v1::AnnotateRunResponse { run }).await
    }

    async fn explain_run(&self, request: Request<v1::ExplainRunRequest>) -> Reply<v1::ExplainRunResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::read)?;
        let size_limit = request_context.size_limit()?;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        // Only the leader of the shard knows which workers are free, so a queued step is explained
        // there.
        let here = || async {
            // While the cluster is held, no node decides for the shard. Then the leader of the Raft group
            // answers.
            if self.context.system.held().is_none() || !group.as_ref()?.leadership().borrow().here {
                self.context.led.get(shard)?;
            }
            Some(match read_barrier(group.as_ref()?, &request_context).await {
                Ok(()) => explain::explain(&self.context, shard, &message, size_limit).await,
                Err(status) => Err(status),
            })
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .only_reads()
            .of_shard(
                shard,
                group.as_ref(),
                here,
                |channel, request| async move { other_nodes::lifecycle(channel).explain_run(request).await },
            )
            .await
    }
}

/// Adds the differences between the versions to the response, then shortens the run to the size that
/// is left.
fn describe(migration: &Migration, answer: &mut v1::MigrateRunResponse, size_limit: SizeLimit) {
    let Differences { added, removed, changed } = migration.differences();
    answer.workflow_version = migration.version();
    answer.added.extend(added);
    answer.changed.extend(changed);
    answer.removed = removed;
    if let Some(mut run) = answer.run.take() {
        size_limit.beside(answer).run(&mut run);
        answer.run = Some(run);
    }
}
