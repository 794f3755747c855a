//! Calls of LifecycleService: one method for each RPC. Each change has a request id, so that a
//! repetition does not take effect twice.

use quorus_proto::v1::{self, lifecycle_service_client::LifecycleServiceClient};
use tonic::transport::Channel;

use super::{Client, call::About, fill};
use crate::{Error, MESSAGE_BYTES_MAX};

fn lifecycle(channel: Channel) -> LifecycleServiceClient<Channel> {
    LifecycleServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Defines methods for requests that all have a namespace, a principal and an id, and whose answer
/// is a run. Some also have a value.
macro_rules! changes {
    ($($(#[$doc:meta])* $method:ident($request:ident, $id:ident $(, $value:ident)?);)*) => {
        impl Client { $(
            $(#[$doc])*
            pub async fn $method(&self, mut request: v1::$request) -> Result<v1::Run, Error> {
                fill::namespace(self, &mut request.namespace);
                fill::principal(self, &mut request.principal);
                fill::request_id(self, &mut request.$id);
                $(self.encrypt(&mut request.$value, &request.$id)?;)?
                let answer = self.call_run(request, |channel, request| async move { lifecycle(channel).$method(request).await }).await?;
                answer.run.ok_or(Error::Incomplete("run"))
            }
        )* }
    };
}

changes! {
    /// Sends a signal to a run.
    signal_run(SignalRunRequest, signal_id, payload);
    /// Approves or rejects an approval step that is waiting.
    approve_step(ApproveStepRequest, request_id);
    /// Pauses a run: it starts no new attempts until it is resumed.
    pause_run(PauseRunRequest, request_id);
    /// Resumes a paused run.
    resume_run(ResumeRunRequest, request_id);
    /// Continues a failed run from its failed steps.
    retry_run(RetryRunRequest, request_id);
    /// Compensates a step and all steps that depend on it, then executes them again.
    restart_run(RestartRunRequest, request_id);
    /// Ends a waiting step with the status "skipped".
    skip_step(SkipStepRequest, request_id, output);
    /// Compensates the completed steps of a run.
    compensate_run(CompensateRunRequest, request_id);
    /// Adds a note to a run's history.
    annotate_run(AnnotateRunRequest, request_id);
}

impl Client {
    /// Sends a signal to a run, and starts the run first if it is not active.
    pub async fn signal_with_start_run(&self, mut request: v1::SignalWithStartRunRequest) -> Result<v1::SignalWithStartRunResponse, Error> {
        let start = request.start.get_or_insert_default();
        fill::namespace(self, &mut start.namespace);
        fill::principal(self, &mut start.principal);
        fill::request_id(self, &mut start.request_id);
        if request.signal_id.is_empty() {
            request.signal_id.clone_from(&start.request_id);
        }
        self.encrypt(&mut start.input, &start.request_id)?;
        self.encrypt(&mut request.payload, &request.signal_id)?;
        let answer = self
            .call_about(About::START, request, |channel, request| async move { lifecycle(channel).signal_with_start_run(request).await })
            .await
            .result?;
        if answer.run.is_none() {
            return Err(Error::Incomplete("run"));
        }
        Ok(answer)
    }

    /// Moves a run to another version of its workflow, or only reports what would change.
    pub async fn migrate_run(&self, mut request: v1::MigrateRunRequest) -> Result<v1::MigrateRunResponse, Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        fill::request_id(self, &mut request.request_id);
        self.call_run(request, |channel, request| async move { lifecycle(channel).migrate_run(request).await }).await
    }

    /// Explains for each waiting step of a run what it waits for.
    pub async fn explain_run(&self, mut request: v1::ExplainRunRequest) -> Result<v1::ExplainRunResponse, Error> {
        fill::namespace(self, &mut request.namespace);
        self.call_run(request, |channel, request| async move { lifecycle(channel).explain_run(request).await }).await
    }
}
