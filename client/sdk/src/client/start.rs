//! Starts runs, and waits for their ends in the same call.
//!
//! A node holds the answer to such a start back until the run has ended, for a few seconds at most. If it answers
//! sooner, a watch does the rest. If the call breaks, it is repeated with its request id, which finds the run.

use std::time::Duration;

use quorus_proto::v1::{Run, StartDryRunRequest, StartDryRunResponse, StartRunRequest, StartRunResponse};
use quorus_rules::{RunHash, derived_run_id};

use super::{Client, call::About, fill, is_final, methods::runs};
use crate::Error;

/// How long the answer to a start waits for the end of the run, unless the request says otherwise.
const WAIT: Duration = Duration::from_secs(5);

/// A run that was started in order to wait for its end. See [`Client::start_to_wait`].
#[derive(Debug)]
pub struct StartedRun<'a> {
    client: &'a Client,
    summary_only: bool,
    /// The run, as the start has returned it. It may have ended already.
    pub run: Run,
    /// True if this call did not start it, as in [`StartRunResponse`].
    pub existing: bool,
    /// The violations of policies with `mode: warn`, as in [`StartRunResponse`].
    pub warnings: Vec<quorus_proto::v1::PolicyViolation>,
}

impl Client {
    /// Starts a run. If the request has no request id, this method creates one, so that its own
    /// repetitions do not start a second run.
    pub async fn start_run(&self, mut request: StartRunRequest) -> Result<StartRunResponse, Error> {
        self.complete_start(&mut request)?;
        let run = match request.run_id.as_str() {
            "" => RunHash::of(&request.namespace, &derived_run_id(&request.namespace, &request.request_id)),
            run_id => RunHash::of(&request.namespace, run_id),
        };
        let about = About { run: Some(run), waits: request.wait.is_some(), starts: true };
        let started =
            self.call_about(about, request, |channel, request| async move { runs(channel).start_run(request).await }).await.result?;
        if started.run.is_some() { Ok(started) } else { Err(Error::Incomplete("run")) }
    }

    /// Starts a run, waits for its end, and returns the run. A short run takes only one request. There is no time limit;
    /// wrap the call in a timeout if you need one. With `summary_only`, the run may lack its steps and values.
    ///
    /// An error may come after the run was started. [`Client::start_to_wait`] tells these errors apart.
    pub async fn start_and_wait(&self, request: StartRunRequest) -> Result<Run, Error> {
        self.start_to_wait(request).await?.end().await
    }

    /// The first half of [`Client::start_and_wait`]. Returns when the run has ended, or after a few seconds.
    pub async fn start_to_wait(&self, mut request: StartRunRequest) -> Result<StartedRun<'_>, Error> {
        // The other half of a try is for a slow start.
        request.wait = request.wait.or_else(|| WAIT.min(self.options().try_timeout / 2).try_into().ok());
        let summary_only = request.summary_only;
        let StartRunResponse { run, existing, warnings } = self.start_run(request).await?;
        Ok(StartedRun { client: self, summary_only, run: run.ok_or(Error::Incomplete("run"))?, existing, warnings })
    }

    /// Starts a dry run, which executes only steps that change nothing. Its id gets the prefix `dry-run-`. A node that does
    /// not know dry runs refuses the call, and starts nothing.
    pub async fn start_dry_run(&self, mut start: StartRunRequest) -> Result<StartDryRunResponse, Error> {
        self.complete_start(&mut start)?;
        let request = StartDryRunRequest { start: Some(start) };
        let started = self
            .call_about(About::START, request, |channel, request| async move { runs(channel).start_dry_run(request).await })
            .await
            .result?;
        if started.run.is_some() { Ok(started) } else { Err(Error::Incomplete("run")) }
    }

    /// Fills in what a start leaves out, and encrypts its input.
    fn complete_start(&self, request: &mut StartRunRequest) -> Result<(), Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        if request.request_id.is_empty() {
            request.request_id = uuid::Uuid::new_v4().to_string();
        }
        if request.traceparent.is_empty() {
            request.traceparent = self.options().traceparent.clone().unwrap_or_default();
        }
        self.encrypt(&mut request.input, &request.request_id)
    }
}

impl StartedRun<'_> {
    /// Waits for the end of the run, and returns the run. After an error, this can be called again.
    pub async fn end(&self) -> Result<Run, Error> {
        let Self { client, summary_only, run, .. } = self;
        // Boxed, so that the runs that need no further request don't pay for the size of these futures.
        if !is_final(run.status()) {
            return Box::pin(client.watch_end(&run.namespace, &run.run_id, &run.run_uid, !summary_only)).await;
        }
        let run = client.decrypted(run.clone());
        let is_complete = *summary_only || (run.references == 0 && run.more_steps.is_empty());
        if is_complete { Ok(run) } else { Box::pin(client.try_whole_run(&run)).await }
    }
}
