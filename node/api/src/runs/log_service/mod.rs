//! The service for log lines of steps. Each node stores the lines of workers that were connected to
//! it, so all nodes are asked.

mod lines;

use quorus_engine::{RunUid, StepId, StepState};
use quorus_node_access::{Permission, Where, decide};
use quorus_node_request::{
    caller,
    wire::{MESSAGE_BYTES_MAX, RequestContext, errors},
};
use quorus_node_state::store::{ShardStore, StoreError};
use quorus_proto::v1::{self, log_service_client::LogServiceClient, log_service_server::LogService};
use quorus_raft::GroupStatus;
use tonic::{Request, Response, Status, transport::Channel};

use super::captions;
use crate::{Api, Reply, fan_out::ask_others};

/// Size of the lines in one answer, in bytes.
const LINES_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Number of attempts whose open ends one node reports. An answer has no room for the lines of more.
const OPEN_ENDS_MAX: usize = 5_000;

fn client(channel: Channel) -> LogServiceClient<Channel> {
    LogServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

#[quorus_macros::service]
impl LogService for Api {
    async fn get_run_logs(&self, request: Request<v1::GetRunLogsRequest>) -> Reply<v1::GetRunLogsResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let message = request.into_inner();
        let _permit = self.context.admission.read()?;
        let malformed = |_| errors::invalid_field("run_uid", "has 32 hexadecimal digits");
        let uid = u128::from_str_radix(&message.run_uid, 16).map(RunUid).map_err(malformed)?;
        let unnamed = self.may_read_unnamed(&message.namespace, uid)?;
        let (logs, node, asked) = (self.context.gateway.logs().clone(), self.context.node_id, message.clone());
        let here = tokio::task::spawn_blocking(move || logs.read(uid, &asked, unnamed, node));
        let there = |channel| {
            let request = request_context.forward(message.clone());
            async move { client(channel).get_run_logs(request).await }
        };
        let (here, (others, missing_nodes)) = tokio::join!(here, ask_others(&self.context, &request_context, there));
        let (lines, truncated) = here.map_err(|error| errors::internal(&error))?.map_err(|error| errors::internal(&error))?;
        let mut open_ends = self.open_ends(uid, &message).await?;
        let truncated = truncated || open_ends.len() > OPEN_ENDS_MAX;
        open_ends.truncate(OPEN_ENDS_MAX);
        let mut answer = v1::GetRunLogsResponse { lines, missing_nodes, truncated, open_ends };
        for other in others {
            answer.lines.extend(other.lines);
            answer.open_ends.extend(other.open_ends);
            answer.truncated |= other.truncated;
        }
        captions::add_to_log_lines(&self.context, uid, &mut answer.lines)?;
        // The other half is room for the marks of gaps.
        answer.truncated |= lines::fit(&mut answer.lines, LINES_BYTES_MAX.min(size_limit.half().bytes()));
        // Lines that this node lacks may be on another one. Only the node that asks all can tell.
        if !request_context.forwarded {
            let gaps = lines::gaps(&answer.lines);
            let ends = lines::after_last_lines(&answer.lines, &std::mem::take(&mut answer.open_ends));
            answer.lines.extend(gaps.into_iter().chain(ends));
        }
        answer.lines.sort_by(|a, b| (a.time_ms, &a.step, a.attempt, a.position).cmp(&(b.time_ms, &b.step, b.attempt, b.position)));
        answer.truncated |= size_limit.cut(&mut answer.lines) > 0;
        Ok(Response::new(answer))
    }
}

/// The open ends that a request asks for, from the shard that has the run.
fn open_ends(stores: &[ShardStore], uid: RunUid, asked: &v1::GetRunLogsRequest) -> Result<Vec<v1::StepLogLine>, StoreError> {
    let mut ends = Vec::new();
    for store in stores {
        let Some(run) = store.run_summary(uid)? else { continue };
        if !asked.namespace.is_empty() && run.info.namespace != asked.namespace {
            break;
        }
        let steps: Vec<(StepId, StepState)> = if asked.step.is_empty() {
            store.load_shown_run(uid)?.into_iter().flat_map(|run| run.steps).map(|(step, state)| (step, *state)).collect()
        } else {
            let step = StepId::from(asked.step.as_str());
            store.step(uid, &step)?.map(|state| (step, state)).into_iter().collect()
        };
        ends.extend(steps.iter().flat_map(|(step, state)| lines::open_ends(step, &state.outcomes)));
    }
    ends.retain(|end| [0, end.attempt].contains(&asked.attempt));
    Ok(ends)
}

impl Api {
    /// A gap for each attempt that ended without its worker's report. The leader of the run's shard finds them, or each
    /// replica while there is none.
    async fn open_ends(&self, uid: RunUid, asked: &v1::GetRunLogsRequest) -> Result<Vec<v1::StepLogLine>, Status> {
        let is_led_elsewhere = |status: GroupStatus| status.healthy && status.leader != Some(self.context.node_id);
        let shards = self.context.host.groups().into_iter().filter(|group| group.id() > 0 && !is_led_elsewhere(group.status()));
        let (stores, asked): (Vec<_>, _) =
            (shards.flat_map(|group| group.shards()).map(|shard| self.context.store(shard)).collect(), asked.clone());
        let found = tokio::task::spawn_blocking(move || open_ends(&stores, uid, &asked)).await;
        found.map_err(|error| errors::internal(&error))?.map_err(|error| errors::internal(&error))
    }

    /// True if the caller may read lines of a run that don't say in which namespace it is, because an older version wrote
    /// them. The caller needs the permission for all namespaces, or this node must know that the run is in the one that the
    /// request names.
    fn may_read_unnamed(&self, namespace: &str, uid: RunUid) -> Result<bool, Status> {
        let reads_all = caller::serving(|serving| decide(&serving.caller, Permission::Data, Where::All).is_ok());
        if reads_all.unwrap_or(true) {
            return Ok(true);
        }
        for shard in 1..=self.context.shards()? {
            let run = self.context.store(shard).run_summary(uid).map_err(|error| errors::internal(&error))?;
            if let Some(run) = run {
                return Ok(run.info.namespace == namespace);
            }
        }
        Ok(false)
    }
}
