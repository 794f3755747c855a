//! Changes existing runs: signals, cancels and terminates them. Read from top to bottom: [`change_run`] on the node
//! that gets the request, then [`change_here`] on the node that leads the run's shard.
//!
//! - [`once`]: the other changes of a run, which have request ids.
//! - [`migrate`]: moves a run to another version of its workflow.
//! - [`dead_letters`], [`redrive`]: discards items that have failed, or executes them again. [`item_repairs`] tells which was done.
//! - [`trial`]: finds out whether a run would accept a change.
//! - [`purge`]: removes a run that has ended.
//! - [`command_check`], [`schemas`]: what is refused before it gets to a run.

pub(crate) mod command_check;
pub mod dead_letters;
pub(crate) mod item_repairs;
pub(crate) mod migrate;
pub(crate) mod once;
pub(crate) mod purge;
pub(crate) mod redrive;
pub mod schemas;
pub(crate) mod trial;

use quorus_engine::{Command, Payload, Principal};
use quorus_node_leader::mailboxes::Ask;
use quorus_node_request::{
    routing::RunKey,
    wire::{RequestContext, errors, limits},
};
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::{Request, Response, Status, transport::Channel};

use crate::{Answered, LeaderCall, ServiceContext, ask_run, route::other_nodes, run_error};

/// A request to change an existing run. It has the same effect if it is carried out twice.
#[derive(Clone)]
pub struct ChangeRun {
    /// The namespace of the run. Empty for the default one.
    pub namespace: String,
    pub run_id: String,
    /// Who changes the run.
    pub principal: Principal,
    pub change: Change,
}

/// The kinds of changes to a run.
#[derive(Clone)]
pub enum Change {
    /// Sends a signal to the run.
    Signal(Signal),
    /// Asks the run to stop. With `compensate`, it undoes what it has done.
    Cancel { reason: String, compensate: bool },
    /// Ends the run at once, without compensation.
    Terminate { reason: String },
}

/// A signal to a run.
#[derive(Clone)]
pub struct Signal {
    pub name: String,
    /// A run ignores a second signal with the same id. Empty for a random one.
    pub id: String,
    pub payload: Option<Payload>,
}

impl Signal {
    /// Refuses a signal that no run can take.
    pub(super) fn check(&self) -> Result<(), Status> {
        errors::must_all(&[
            (limits::is_name(&self.name), "name", limits::NAME_RULE),
            (self.id.len() <= limits::NAME_CHARS_MAX, "signal_id", "has at most 200 characters"),
        ])?;
        limits::check_payload("payload", self.payload.as_ref())
    }

    /// The engine command that gives the signal to a run.
    pub(super) fn command(&self, principal: &Principal, with_start: bool) -> Command {
        let Self { name, id, payload } = self.clone();
        Command::Signal { name, id, payload, principal: principal.clone(), with_start }
    }
}

impl ChangeRun {
    /// Fills in what the caller left out, and checks the request.
    fn complete(&mut self) -> Result<(), Status> {
        limits::check_run_key(&mut self.namespace, &self.run_id)?;
        if let Change::Cancel { reason, .. } | Change::Terminate { reason } = &self.change {
            limits::check_reason(reason)?;
        }
        if let Change::Signal(signal) = &mut self.change {
            if signal.id.is_empty() {
                signal.id = uuid::Uuid::new_v4().to_string();
            }
            signal.check()?;
        }
        Ok(())
    }

    fn command(&self) -> Command {
        match &self.change {
            Change::Signal(signal) => signal.command(&self.principal, false),
            Change::Cancel { reason, compensate } => {
                Command::Cancel { principal: self.principal.clone(), reason: reason.clone(), compensate: *compensate }
            }
            Change::Terminate { reason } => Command::Terminate { principal: self.principal.clone(), reason: reason.clone() },
        }
    }
}

/// Changes a run on the leader of its shard. If that is this node, the answer is the shard, where
/// the run can be read; otherwise it is the run. Fills in what the request leaves out.
///
/// # Errors
/// If the request has mistakes, if the run refuses it, or if no leader answers in time.
pub async fn change_run(
    context: &ServiceContext,
    request_context: &RequestContext,
    request: &mut ChangeRun,
) -> Result<Answered<GroupId, Option<v1::Run>>, Status> {
    request.complete()?;
    let request = &*request;
    let (shard, group) = context.shard_of(&request.namespace, &request.run_id)?;
    let here = || async {
        let changed = change_here(context, shard, (&request.namespace, &request.run_id), Ask::Command(request.command())).await?;
        Some(changed.map(|()| Answered::Here(shard)))
    };
    let answer = LeaderCall::new(context, request_context, request).of_shard(shard, group.as_ref(), here, change_elsewhere).await?;
    Ok(answer.into_inner())
}

/// Sends the request to another node.
async fn change_elsewhere(channel: Channel, request: Request<ChangeRun>) -> Result<Response<Answered<GroupId, Option<v1::Run>>>, Status> {
    let (metadata, extensions, ChangeRun { namespace, run_id, principal, change }) = request.into_parts();
    let principal = other_nodes::principal(principal);
    let run = match change {
        Change::Signal(Signal { name, id, payload }) => {
            let payload = payload.map(other_nodes::payload);
            let message = v1::SignalRunRequest { namespace, run_id, name, signal_id: id, payload, principal };
            other_nodes::lifecycle(channel).signal_run(Request::from_parts(metadata, extensions, message)).await?.into_inner().run
        }
        Change::Cancel { reason, compensate } => {
            let message = v1::CancelRunRequest { namespace, run_id, reason, principal, no_compensate: !compensate };
            other_nodes::runs(channel).cancel_run(Request::from_parts(metadata, extensions, message)).await?.into_inner().run
        }
        Change::Terminate { reason } => {
            let message = v1::TerminateRunRequest { namespace, run_id, reason, principal };
            other_nodes::runs(channel).terminate_run(Request::from_parts(metadata, extensions, message)).await?.into_inner().run
        }
    };
    Ok(Response::new(Answered::Elsewhere(run)))
}

/// Changes a run whose shard this node leads. `None` if it does not lead the shard.
pub(crate) async fn change_here(
    context: &ServiceContext,
    shard: GroupId,
    (namespace, run_id): (&str, &str),
    mut ask: Ask,
) -> Option<Result<(), Status>> {
    let led = context.led.get(shard)?;
    let permit = match context.admission.change() {
        Ok(permit) => permit,
        Err(status) => return Some(Err(status)),
    };
    if let Ask::Command(Command::Signal { name, payload, .. }) = &mut ask
        && let Err(status) = schemas::check_signal_of_run(context, &context.store(shard), (namespace, run_id), (name, payload))
    {
        // The signal's schema was read from this node's state, which is current only if this node
        // still leads.
        return Some(Err(if led.confirmed().await { status } else { errors::no_leader(shard) }));
    }
    let answer = ask_run(&led, &RunKey::new(namespace, run_id), None, ask, Some(permit)).await;
    Some(answer.map(drop).map_err(|refusal| run_error(namespace, run_id, &refusal)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_for_stopping_a_run_is_whole_or_refused() {
        for (chars, is_accepted) in [(4_097, true), (1024 * 1024, true), (1024 * 1024 + 1, false)] {
            let reason = "ü".repeat(chars);
            for change in [Change::Cancel { reason: reason.clone(), compensate: true }, Change::Terminate { reason }] {
                let mut request = ChangeRun { namespace: String::new(), run_id: "a".to_owned(), principal: Principal::default(), change };
                assert_eq!(request.complete().is_ok(), is_accepted);
                let (Change::Cancel { reason, .. } | Change::Terminate { reason }) = request.change else { unreachable!() };
                assert_eq!(reason.chars().count(), chars);
            }
        }
    }
}
