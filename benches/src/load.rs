//! One run as a client sees it: the client starts the run and waits for its end.
//!
//! The answer to the start waits for the end of the run, as in every client that calls `start_and_wait`. It has no steps
//! and values.

use std::time::Duration;

use anyhow::{Context as _, bail};
use quorus_proto::v1::{Payload, RunStatus, StartRunRequest};
use quorus_sdk::{Client, Error};

use crate::{
    clients::Clients,
    pace::{Refused, Turn},
    workload::Applied,
};

/// Everything that is needed to execute the runs of a load.
#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) clients: Clients,
    /// The workflows. Consecutive runs use them in turn.
    pub(crate) workflows: Vec<Applied>,
    /// Each run has an input like this one.
    pub(crate) input: Option<Payload>,
    /// The prefix of all run ids. The number of the run follows.
    pub(crate) prefix: String,
    pub(crate) patience: Duration,
    /// Whether to wait for the end of each run, or only for the answer to its start.
    pub(crate) wait: bool,
}

impl Load {
    /// The id of a run.
    pub(crate) fn run_id(&self, number: usize) -> String {
        format!("{}{number}", self.prefix)
    }

    /// Executes a run. Fails if the run fails or takes longer than `patience`. The error has a [`Refused`] if the
    /// cluster did not accept the start.
    pub(crate) async fn run(&self, turn: Turn) -> anyhow::Result<()> {
        let run_id = self.run_id(turn.number);
        let run = tokio::time::timeout(self.patience, self.start(self.clients.of(turn.client), turn.number, &run_id)).await;
        run.unwrap_or_else(|_| bail!("it has not ended after {} s; --patience sets this limit", self.patience.as_secs()))
            .with_context(|| format!("run {run_id}"))
    }

    async fn start(&self, client: &Client, number: usize, run_id: &str) -> anyhow::Result<()> {
        let workflow = self.workflows.get(number % self.workflows.len().max(1)).context("there is no workflow")?;
        let request = StartRunRequest {
            workflow: workflow.name.clone(),
            workflow_version: workflow.version,
            run_id: run_id.to_owned(),
            input: self.input.as_ref().map(crate::payload::like),
            min_revision: workflow.revision,
            summary_only: self.wait,
            request_id: run_id.to_owned(),
            ..Default::default()
        };
        let not_started = |error: Error| match refusal(&error) {
            Some(refused) => anyhow::Error::new(error).context(refused),
            None => anyhow::Error::new(error).context("starting the run"),
        };
        if !self.wait {
            return until_known(|| client.start_run(request.clone())).await.map(drop).map_err(not_started);
        }
        let started = until_known(|| client.start_to_wait(request.clone())).await.map_err(not_started)?;
        let last = loop {
            match started.end().await {
                // The run was accepted, so it is waited for until the patience ends.
                Err(error @ (Error::Unavailable { .. } | Error::TimedOut { .. })) if !error.is_unsent() => {}
                ended => break ended.context("waiting for the end of the run")?,
            }
        };
        if last.status() == RunStatus::Succeeded {
            return Ok(());
        }
        let status = last.status();
        let failure = client.whole_run(last).await.failure.map(|failure| format!(": {} ({})", failure.message, failure.r#type));
        bail!("it ended as {}{}", status.as_str_name(), failure.unwrap_or_default())
    }
}

/// Repeats a start as long as it may have started its run. Only then is a refusal sure.
async fn until_known<T, F: Future<Output = Result<T, Error>>>(start: impl Fn() -> F) -> Result<T, Error> {
    let mut is_in_doubt = false;
    loop {
        match start().await {
            Err(error) if is_in_doubt && refusal(&error).is_some() => {}
            Err(error) if refusal(&error).is_some_and(|refused| [NO_ANSWER, "OUTCOME_UNKNOWN"].contains(&refused.0.as_str())) => {
                is_in_doubt = true
            }
            answer => return answer,
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

const NO_ANSWER: &str = "NO_ANSWER";

/// The refusal, if a start failed because the cluster had no room or no time for it. `None` for a mistake in the request,
/// and if no node can be reached.
fn refusal(error: &Error) -> Option<Refused> {
    let is_refusal = match error {
        Error::Unavailable { .. } | Error::TimedOut { .. } => !error.is_unsent(),
        _ => matches!(error.reason(), "QUOTA_EXCEEDED" | "DISK_FULL"),
    };
    let reason = if error.reason().is_empty() { NO_ANSWER } else { error.reason() };
    is_refusal.then(|| Refused(reason.to_owned()))
}

#[cfg(test)]
mod tests {
    use quorus_sdk::ApiError;
    use tonic::Status;

    use super::*;

    #[test]
    fn overload_is_a_refusal_and_a_mistake_or_a_dead_cluster_is_not() {
        let answer = |reason: &str| Box::new(ApiError { reason: reason.to_owned(), ..Status::unknown("").into() });
        let gave_up = |last| Error::Unavailable { endpoints: String::new(), tries: 9, last };
        let reason = |error: Error| refusal(&error).map(|refused| refused.0);
        assert_eq!(reason(gave_up(answer("OVERLOADED"))).as_deref(), Some("OVERLOADED"));
        assert_eq!(reason(Error::Api(answer("QUOTA_EXCEEDED"))).as_deref(), Some("QUOTA_EXCEEDED"));
        assert_eq!(reason(Error::TimedOut { endpoints: String::new(), after: Duration::ZERO }).as_deref(), Some("NO_ANSWER"));
        assert_eq!(reason(Error::Api(answer("WORKFLOW_NOT_FOUND"))), None);
        let dead = Status::from_error(Box::new(tonic::ConnectError("connection refused".into())));
        assert_eq!(reason(gave_up(Box::new(dead.into()))), None);
    }
}
