//! Moves a run to another version of its workflow: finds the version and the differences, and tries
//! out whether the run can move.

use std::{
    fmt,
    hash::{DefaultHasher, Hasher as _},
    sync::Arc,
};

use quorus_engine::{Command, Plan, PlanRef, PlannedStep, Principal};
use quorus_node_leader::mailboxes::Refusal;
use quorus_node_request::wire::{RequestContext, errors, limits};
use quorus_node_state::{
    store::{LoadedRun, ShardStore},
    system::WorkflowVersion,
};
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::Status;

use super::{command_check::check_reason, trial::Trial};
use crate::{Answered, ServiceContext, read_barrier, route::other_nodes, run_error, version_of};

/// How much text of steps a comparison reads. Each expression repeats the constants that it reads, so a small workflow can have far more.
const COMPARED_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// The move of a run to another version of its workflow.
pub struct Migration {
    /// The shard of the run. This node has a replica of it.
    pub shard: GroupId,
    /// The run as it was before the migration.
    pub run: LoadedRun,
    from: Arc<Plan>,
    to: WorkflowVersion,
    plan: Arc<Plan>,
}

/// The steps in which two versions of a workflow differ.
pub struct Differences {
    /// Steps of the new version only.
    pub added: Vec<String>,
    /// Steps of the old version only.
    pub removed: Vec<String>,
    /// Steps that both versions have, with different definitions.
    pub changed: Vec<String>,
}

/// Finds the version that a request means, and writes its number into the request, so that every
/// node uses the same one. If this node has no replica of the run's shard, another one carries out
/// the whole request.
pub async fn prepare_migration(
    context: &ServiceContext,
    request_context: &RequestContext,
    message: &mut v1::MigrateRunRequest,
) -> Result<Answered<Migration, v1::MigrateRunResponse>, Status> {
    limits::check_run_key(&mut message.namespace, &message.run_id)?;
    check_reason(&message.reason)?;
    let (shard, group) = context.shard_of(&message.namespace, &message.run_id)?;
    let Some(group) = group else {
        let _permit = context.admission.waiting()?;
        let ask = |channel, request| async { other_nodes::lifecycle(channel).migrate_run(request).await };
        let answer = context.relay(shard, request_context, &*message, ask).await?;
        return Ok(Answered::Elsewhere(answer.into_inner()));
    };
    let _permit = context.admission.read()?;
    read_barrier(&group, request_context).await?;
    let store = context.store(shard);
    let unknown = || errors::run_not_found(&message.namespace, &message.run_id);
    let run = load(&store, &message.namespace, &message.run_id)?.ok_or_else(unknown)?;
    let to = version_of(context, &message.namespace, &run.info.workflow, message.workflow_version).await?;
    message.workflow_version = to.version;
    let plan = context.plans.compile(&to.digest, to.workflow.clone()).map_err(|error| errors::internal(&error))?;
    if run.digest() != &to.digest {
        crate::system::policies::judge_old_version(context, &to, &plan)?;
    }
    let from = context.plans.get(&store, run.digest()).map_err(|error| errors::internal(&error))?;
    Ok(Answered::Here(Migration { shard, run, from, to, plan }))
}

impl Migration {
    /// The number of the new version.
    pub fn version(&self) -> u64 {
        self.to.version
    }

    /// The engine command that moves the run.
    pub fn command(&self, principal: Principal, reason: String) -> Command {
        Command::Migrate { version: self.to.version, digest: self.to.digest, plan: PlanRef(self.plan.clone()), principal, reason }
    }

    /// Decides on the move like the leader of the shard, but changes nothing.
    ///
    /// # Errors
    /// If the run can't move.
    pub fn try_out(self, context: &ServiceContext, command: &Command) -> Result<(), Status> {
        let trial = Trial::new(context, self.run, self.from)?;
        let info = trial.run.info();
        trial.decide(command).map_err(|rejection| run_error(&info.namespace, &info.run_id, &Refusal::Rejected(rejection)))
    }

    /// The differences between the version that the run has and the new one.
    pub fn differences(&self) -> Differences {
        quorus_node_base::aside::blocking(|| self.compare())
    }

    fn compare(&self) -> Differences {
        let mut room = COMPARED_BYTES_MAX;
        let (mut added, mut changed) = (Vec::new(), Vec::new());
        for step in &self.plan.steps {
            match self.from.step(&step.id) {
                None => added.push(step.id.to_string()),
                Some(before) if !same(before, &self.from, step, &self.plan, &mut room) => changed.push(step.id.to_string()),
                Some(_) => {}
            }
        }
        let removed = self.from.steps.iter().filter(|step| self.plan.step(&step.id).is_none()).map(|step| step.id.to_string()).collect();
        Differences { added, removed, changed }
    }
}

/// True if both steps have the same definition. Steps refer to other steps by their position in the
/// plan, and positions can differ between versions. So the names of these steps are compared.
fn same(before: &PlannedStep, from: &Plan, after: &PlannedStep, to: &Plan, room: &mut usize) -> bool {
    let name = |plan: &Plan, index: usize| plan.steps[index].id.clone();
    let needs = |plan: &Plan, step: &PlannedStep| step.needs.iter().map(|need| (name(plan, need.index), need.accept)).collect::<Vec<_>>();
    let above = |plan: &Plan, step: &PlannedStep| step.parent.map(|index| name(plan, index));
    let body = |plan: &Plan, step: &PlannedStep| step.body.iter().map(|index| name(plan, *index)).collect::<Vec<_>>();
    let undo = |plan: &Plan, step: &PlannedStep| step.compensation.map(|index| name(plan, index));
    needs(from, before) == needs(to, after)
        && above(from, before) == above(to, after)
        && body(from, before) == body(to, after)
        && undo(from, before) == undo(to, after)
        && before.has_same_condition(after)
        && before.timeout == after.timeout
        && before.run_on == after.run_on
        && before.labels == after.labels
        && before.point_of_no_return == after.point_of_no_return
        && fingerprint(&before.kind, room).is_some_and(|hash| Some(hash) == fingerprint(&after.kind, room))
}

/// Hashes the debug text of a value, and takes its length from `room`. `None` if it does not fit.
fn fingerprint(value: &impl fmt::Debug, room: &mut usize) -> Option<u64> {
    let mut text = HashedText { hasher: DefaultHasher::new(), room };
    fmt::write(&mut text, format_args!("{value:?}")).ok()?;
    Some(text.hasher.finish())
}

struct HashedText<'a> {
    hasher: DefaultHasher,
    room: &'a mut usize,
}

impl fmt::Write for HashedText<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        *self.room = self.room.checked_sub(text.len()).ok_or(fmt::Error)?;
        self.hasher.write(text.as_bytes());
        Ok(())
    }
}

/// Reads the current run with this id.
fn load(store: &ShardStore, namespace: &str, run_id: &str) -> Result<Option<LoadedRun>, Status> {
    let read = || {
        let Some(uid) = store.current_uid(namespace, run_id)? else { return Ok(None) };
        store.load_run(uid)
    };
    read().map_err(|error: quorus_node_state::store::StoreError| errors::internal(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_of_steps_ends_when_its_room_is_used() {
        let mut room = 16;
        let [one, equal, other, beyond] = ["abc", "abc", "abd", "abc"].map(|text| fingerprint(&text, &mut room));
        assert!(one == equal && one != other && other.is_some() && beyond.is_none());
    }
}
