//! Simulates overload: many clients start runs at the same time, and each request is sent once.
//!
//! Every request is recorded as an [`Operation`], so that the checkers can explain the resulting
//! runs, even if a request has an unknown outcome. The ids of these operations begin at 1; they
//! must be renumbered when they are merged with others.
//!
//! That is a short burst. `sustained` offers multiples of the cluster's capacity for a time, with the runs of `chains`.

pub(super) mod chains;
mod connection;
pub(super) mod sustained;

use std::{fmt, fs::File, io::Write as _, path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use quorus_chaos_base::probe::WORKFLOW;
use quorus_check::record::{Answer, Call, Ending, Operation};
use quorus_proto::v1::{self, ConflictPolicy, StartRunRequest, run_service_client::RunServiceClient};
use quorus_sdk::{Client, content_digest, monotonic_us};
use tokio::{sync::Semaphore, task::JoinSet, time::timeout};
use tonic::{Code, transport::Endpoint};

/// Name of the file with the recorded operations, in the stage's folder.
pub const RECORD: &str = "overload.jsonl";
/// How long a client waits for its answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// The settings of an overload.
#[derive(Clone, Debug)]
pub(super) struct Burst {
    pub endpoints: Vec<String>,
    pub count: u64,
    pub clients: u64,
    pub name: String,
    pub record: PathBuf,
}

/// The outcomes of all requests, counted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outcomes {
    accepted: u64,
    refused: u64,
    unknown: u64,
    slowest: Duration,
}

impl fmt::Display for Outcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { accepted, refused, unknown, slowest } = self;
        write!(f, "{accepted} accepted, {refused} refused, {unknown} unknown, slowest answer {} ms", slowest.as_millis())
    }
}

impl Burst {
    pub(super) async fn run(self) -> anyhow::Result<Outcomes> {
        let client = Client::with_endpoints(self.endpoints.clone())?;
        let source = v1::Source { text: WORKFLOW.to_owned(), name: "probe".to_owned() };
        let definition = Some(v1::apply_workflow_request::Definition::Source(source));
        let revision = client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await?.revision;
        let mut channels = Vec::new();
        for endpoint in &self.endpoints {
            channels.push(Endpoint::from_shared(endpoint.clone())?.connect_timeout(PATIENCE).connect_lazy());
        }
        let places = Arc::new(Semaphore::new(usize::try_from(self.clients)?));
        let mut calls = JoinSet::new();
        for (number, channel) in (1..=self.count).zip(channels.iter().cycle()) {
            let place = places.clone().acquire_owned().await.context("the semaphore of the clients is closed")?;
            let (mut node, name) = (RunServiceClient::new(channel.clone()), self.name.clone());
            calls.spawn(async move {
                let operation = start(&mut node, &name, number, revision).await;
                drop(place);
                operation
            });
        }
        let mut outcomes = Outcomes::default();
        let mut record =
            File::options().create(true).append(true).open(&self.record).with_context(|| format!("opening {}", self.record.display()))?;
        let mut operations = calls.join_all().await;
        operations.sort_by_key(|operation| operation.id);
        for operation in operations {
            match &operation.ending {
                Some(Ending::Ok(_)) => outcomes.accepted += 1,
                Some(Ending::Fail { .. }) => outcomes.refused += 1,
                Some(Ending::Info { .. }) | None => outcomes.unknown += 1,
            }
            let took = operation.ended_us.unwrap_or_default().saturating_sub(operation.invoked_us);
            outcomes.slowest = outcomes.slowest.max(Duration::from_micros(took));
            record.write_all((serde_json::to_string(&operation)? + "\n").as_bytes())?;
        }
        Ok(outcomes)
    }
}

async fn start(node: &mut RunServiceClient<tonic::transport::Channel>, name: &str, number: u64, revision: u64) -> Operation {
    let run_id = format!("{name}-{number}");
    let call = Call::Start {
        run_id: run_id.clone(),
        request_id: run_id.clone(),
        workflow: "probe".to_owned(),
        input_sha256: content_digest(None),
        retried: false,
    };
    let invoked_us = monotonic_us();
    let request = StartRunRequest {
        workflow: "probe".to_owned(),
        request_id: run_id.clone(),
        run_id: run_id.clone(),
        on_conflict: ConflictPolicy::Unspecified.into(),
        min_revision: revision,
        ..StartRunRequest::default()
    };
    let ending = match timeout(PATIENCE, node.start_run(request)).await {
        Ok(Ok(answer)) => {
            let run = answer.into_inner().run.unwrap_or_default();
            Ending::Ok(Answer {
                status: run.status().as_str_name().to_owned(),
                run_uid: run.run_uid,
                shard: run.shard,
                ..Answer::default()
            })
        }
        // With these codes the request was refused before it had any effect. With others it may
        // have taken effect.
        Ok(Err(status))
            if matches!(
                status.code(),
                Code::ResourceExhausted | Code::InvalidArgument | Code::AlreadyExists | Code::FailedPrecondition
            ) =>
        {
            Ending::Fail { reason: format!("{:?}: {}", status.code(), status.message()) }
        }
        Ok(Err(status)) => Ending::Info { what: format!("{:?}: {}", status.code(), status.message()) },
        Err(_) => Ending::Info { what: format!("no answer after {} s", PATIENCE.as_secs()) },
    };
    Operation { id: number, client: run_id, call, invoked_us, ended_us: Some(monotonic_us()), ending: Some(ending) }
}
