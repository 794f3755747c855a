//! Changes an existing run once, however often a client repeats the request: approves, pauses,
//! resumes, retries, restarts, compensates, migrates and annotates it, or skips a step.
//!
//! A request is completed and checked where it arrives, brought to the leader of the run's shard,
//! and carried out there as a command. The leader recognises a repetition by the id of the request,
//! and by a digest of its message. So these functions work with messages of the API.

use prost::Message;
use quorus_engine::Command;
use quorus_node_leader::mailboxes::Ask;
use quorus_node_request::wire::{RequestContext, errors, limits};
use quorus_node_state::store::{RequestDigest, id_of_change};
use quorus_proto::v1;
use quorus_raft::GroupId;
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status, transport::Channel};

use super::command_check;
use crate::{Answered, LeaderCall, ServiceContext, change_here, route::other_nodes};

/// A request that changes an existing run.
pub trait RunChange: Message + Clone + 'static {
    /// The response message of the method.
    type Answer: Send;
    /// The method's name. Request ids are stored with it, so that the same id can be used for
    /// different methods.
    const METHOD: &'static str;
    /// The namespace and the id of the run.
    fn run(&mut self) -> (&mut String, &str);
    /// The id of the request. Empty for a random one.
    fn request_id(&mut self) -> &mut String;
    /// Clears the fields in which a repeated request may differ: the request id, and what nodes
    /// fill in.
    fn forget_id(&mut self);
    /// Calls the method on another node.
    fn call(channel: Channel, request: Request<Self>) -> impl Future<Output = Result<Response<Self::Answer>, Status>> + Send;
}

/// Implements [`RunChange`]. Each line is `Request => Response: method;`. `method but FIELD` means
/// that nodes fill in the field.
macro_rules! run_changes {
    ($($request:ident => $response:ident: $method:ident $(but $filled:ident)?;)*) => { $(
        impl RunChange for v1::$request {
            type Answer = v1::$response;
            const METHOD: &'static str = stringify!($method);

            fn run(&mut self) -> (&mut String, &str) {
                (&mut self.namespace, &self.run_id)
            }

            fn request_id(&mut self) -> &mut String {
                &mut self.request_id
            }

            fn forget_id(&mut self) {
                self.request_id.clear();
                $(self.$filled = Default::default();)?
            }

            async fn call(channel: Channel, request: Request<Self>) -> Result<Response<Self::Answer>, Status> {
                other_nodes::lifecycle(channel).$method(request).await
            }
        }
    )* };
}

run_changes! {
    ApproveStepRequest => ApproveStepResponse: approve_step;
    PauseRunRequest => PauseRunResponse: pause_run;
    ResumeRunRequest => ResumeRunResponse: resume_run;
    RetryRunRequest => RetryRunResponse: retry_run;
    RestartRunRequest => RestartRunResponse: restart_run;
    SkipStepRequest => SkipStepResponse: skip_step;
    CompensateRunRequest => CompensateRunResponse: compensate_run;
    MigrateRunRequest => MigrateRunResponse: migrate_run but workflow_version;
    AnnotateRunRequest => AnnotateRunResponse: annotate_run;
}

/// Gives a command to a run on the leader of its shard. `message` is the request that the command was
/// made from. If this node leads the shard, the answer is the shard, where the run can be read;
/// otherwise it is the leader's response. Fills in what the message leaves out.
///
/// # Errors
/// If the request has mistakes, if the run refuses the command, or if no leader answers in time.
pub async fn change_once<M: RunChange>(
    context: &ServiceContext,
    request_context: &RequestContext,
    message: &mut M,
    command: &Command,
) -> Result<Answered<GroupId, M::Answer>, Status> {
    let (namespace, run_id) = message.run();
    limits::check_run_key(namespace, run_id)?;
    let (namespace, run_id) = (namespace.clone(), run_id.to_owned());
    let request_id = message.request_id();
    if request_id.is_empty() {
        *request_id = uuid::Uuid::new_v4().to_string();
    } else if request_id.len() > limits::NAME_CHARS_MAX {
        return Err(errors::invalid_field("request_id", "has at most 200 characters"));
    }
    let request_id = id_of_change(M::METHOD, request_id);
    command_check::check(command)?;
    let message = &*message;
    let (shard, group) = context.shard_of(&namespace, &run_id)?;
    let here = || async {
        let ask = Ask::Change { request_id: request_id.clone(), digest: digest(message), command: command.clone() };
        let changed = change_here(context, shard, (&namespace, &run_id), ask).await?;
        Some(changed.map(|()| Answered::Here(shard)))
    };
    let answer = LeaderCall::new(context, request_context, message).of_shard(shard, group.as_ref(), here, change_elsewhere::<M>).await?;
    Ok(answer.into_inner())
}

/// Sends the request to another node.
async fn change_elsewhere<M: RunChange>(channel: Channel, request: Request<M>) -> Result<Response<Answered<GroupId, M::Answer>>, Status> {
    Ok(M::call(channel, request).await?.map(Answered::Elsewhere))
}

/// A digest of the request's content without its id. Two requests with one id must have the same
/// digest.
fn digest<M: RunChange>(message: &M) -> RequestDigest {
    let mut content = message.clone();
    content.forget_id();
    let mut digest = RequestDigest::default();
    digest.copy_from_slice(&Sha256::digest(content.encode_to_vec())[..16]);
    digest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repetition_asks_for_the_same_and_nothing_else_does() {
        let approve = v1::ApproveStepRequest { run_id: "r".into(), step: "s".into(), request_id: "1".into(), ..Default::default() };
        let of = |change: &dyn Fn(&mut v1::ApproveStepRequest)| {
            let mut changed = approve.clone();
            change(&mut changed);
            digest(&changed)
        };
        assert_eq!(digest(&approve), of(&|request| request.request_id = "2".into()));
        assert_ne!(digest(&approve), of(&|request| request.reject = true));
        assert_ne!(
            digest(&approve),
            of(&|request| request.principal = Some(v1::Principal { subject: "ann".into(), ..Default::default() }))
        );

        let migrate = v1::MigrateRunRequest { run_id: "r".into(), ..Default::default() };
        let filled_in = v1::MigrateRunRequest { workflow_version: 3, ..migrate.clone() };
        assert_eq!(digest(&migrate), digest(&filled_in), "the latest version may be another one when the request is repeated");
    }
}
