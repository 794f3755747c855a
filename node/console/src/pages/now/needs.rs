//! Reads what needs a person in one namespace.

use quorus_engine::Repair;
use quorus_node_request::labels;
use quorus_proto::v1::{self, RunStatus};
use tokio::time::{Instant, timeout_at};
use tonic::{Response, Status};

use crate::{
    calls::Calls,
    pages::{across, approvals, workflow::metadata},
    params::Params,
    visitor::Visitor,
};

/// The number of entries in a page of the API.
const PAGE: u32 = 1000;
/// The runs that say whether a workflow or a schedule works. A run that a person has stopped says nothing about that, and
/// a child run is left to its parent.
const DECIDED: &str = "status=succeeded,failed,needs_attention dry_run=false parent=\"\"";
/// How many of these are read, because runs don't end in the order of their starts.
const OVERLAPPING: u32 = 10;
/// The most calls for them. Otherwise all runs of a workflow that has only child runs would be read.
const READS: usize = 2;

/// The API's response for each subject.
pub(super) struct Needs {
    pub(super) namespace: String,
    pub(super) approvals: Result<v1::ListApprovalsResponse, Status>,
    pub(super) letters: Result<v1::ListDeadLettersResponse, Status>,
    pub(super) schedules: Result<v1::ListSchedulesResponse, Status>,
    pub(super) triggers: Result<v1::ListTriggersResponse, Status>,
    pub(super) objectives: Result<v1::ListSlosResponse, Status>,
    pub(super) last: LastRuns,
}

/// What the last runs of workflows and schedules say.
#[derive(Default)]
pub(super) struct LastRuns {
    /// Those that have failed, each once.
    pub(super) failed: Vec<v1::Run>,
    /// Why some could not be read.
    pub(super) gap: Option<Status>,
    /// True if the last run of some was not found among the runs that were read.
    pub(super) is_cut: bool,
    /// The number of workflows and schedules.
    pub(super) searched: usize,
}

/// What the last runs of one workflow or schedule say.
enum Last {
    /// This run has not succeeded, and no success has cleared it.
    Run(Box<v1::Run>),
    Works,
    /// The search ended after [`READS`] calls, and found only open runs and child runs.
    NotReached,
}

/// Waits for a read until the deadline.
pub(super) async fn until<T>(deadline: Instant, read: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout_at(deadline, read).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("the cluster has not answered in time")))
}

/// Like [`until`], for a call of the API.
pub(super) async fn answer<T>(deadline: Instant, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    until(deadline, call).await.map(Response::into_inner)
}

impl Needs {
    pub(super) async fn read(visitor: &Visitor, namespace: String, deadline: Instant) -> Self {
        let (api, params) = (&visitor.api, Params::default().in_namespace(&namespace));
        let (mut index, mut schedules, mut triggers, mut slos) = (api.index(), api.schedules(), api.triggers(), api.slos());
        let (name, page_size) = (|| namespace.clone(), PAGE);
        let letters = v1::ListDeadLettersRequest { namespace: name(), filter: "dry_run=false".to_owned(), page_size, ..Default::default() };
        let (approvals, letters, schedules, triggers, objectives, workflows) = tokio::join!(
            until(deadline, approvals::all(visitor, &params)),
            answer(deadline, index.list_dead_letters(letters)),
            answer(deadline, schedules.list_schedules(v1::ListSchedulesRequest { namespace: name(), page_size, ..Default::default() })),
            answer(deadline, triggers.list_triggers(v1::ListTriggersRequest { namespace: name(), page_size, ..Default::default() })),
            answer(deadline, slos.list_slos(v1::ListSlosRequest { namespace: name(), name: String::new() })),
            until(deadline, workflow_names(api, &namespace)),
        );
        let mut conditions: Vec<String> = workflows.iter().flatten().map(|name| format!("workflow={name}")).collect();
        for state in schedules.iter().flat_map(|answer| &answer.schedules).filter(|state| state.started_total > 0) {
            conditions.push(format!("label.{}={}", labels::SCHEDULE, schedule_name(state)));
        }
        let mut last = LastRuns { gap: workflows.err(), searched: conditions.len(), ..LastRuns::default() };
        let reads: Vec<_> = conditions.iter().map(|condition| until(deadline, last_run(api, &namespace, condition))).collect();
        for found in across::all(reads).await {
            last.add(found);
        }
        Self { namespace, approvals, letters, schedules, triggers, objectives, last }
    }

    /// Why some subjects could not be read.
    pub(super) fn errors(&self) -> [Option<&Status>; 6] {
        [
            self.approvals.as_ref().err(),
            self.letters.as_ref().err(),
            self.schedules.as_ref().err(),
            self.triggers.as_ref().err(),
            self.objectives.as_ref().err(),
            self.last.gap.as_ref(),
        ]
    }
}

impl LastRuns {
    fn add(&mut self, found: Result<Last, Status>) {
        match found {
            Ok(Last::NotReached) => self.is_cut = true,
            Ok(Last::Run(run)) if is_unrepaired(&run) && self.failed.iter().all(|known| known.run_uid != run.run_uid) => {
                self.failed.push(*run)
            }
            Ok(_) => {}
            Err(status) => self.gap = Some(status),
        }
    }
}

/// True if the run has failed, also if a retry has failed again. A person who has compensated it has dealt with it.
fn is_unrepaired(run: &v1::Run) -> bool {
    run.status() == RunStatus::Failed && run.repairs.last().is_none_or(|repair| repair.repair != Repair::Compensate)
}

/// The blocked function of a listed run, which has no steps. `None` if the run can't be read now.
pub(super) async fn blocking_step(api: &Calls, run: &v1::Run, deadline: Instant) -> Option<v1::StepState> {
    let (namespace, run_id, run_uid) = (run.namespace.clone(), run.run_id.clone(), run.run_uid.clone());
    let read = answer(deadline, api.runs().get_run(v1::GetRunRequest { namespace, run_id, run_uid, ..Default::default() })).await;
    read.ok()?.run?.steps.into_iter().find(quorus_views::states::is_blocked)
}

pub(super) fn schedule_name(state: &v1::ScheduleState) -> &str {
    state.schedule.as_ref().and_then(|schedule| schedule.metadata.as_ref()).map_or("", |metadata| &metadata.name)
}

async fn workflow_names(api: &Calls, namespace: &str) -> Result<Vec<String>, Status> {
    let (mut names, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = v1::ListWorkflowsRequest { namespace: namespace.to_owned(), page_size: PAGE, page_token };
        let page = api.workflows().list_workflows(request).await?.into_inner();
        names.extend(page.workflows.iter().map(|version| metadata(version).name));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(names);
        }
    }
}

/// The run that says whether the runs of a condition work.
async fn last_run(api: &Calls, namespace: &str, condition: &str) -> Result<Last, Status> {
    let filter = format!("{condition} {DECIDED}");
    let mut request = v1::ListRunsRequest { namespace: namespace.to_owned(), filter, page_size: OVERLAPPING, ..Default::default() };
    for _ in 0..READS {
        let page = api.runs().list_runs(request.clone()).await?.into_inner();
        if !page.runs.is_empty() || page.next_page_token.is_empty() {
            return Ok(not_superseded(page.runs).map_or(Last::Works, |run| Last::Run(Box::new(run))));
        }
        request.page_token = page.next_page_token;
    }
    Ok(Last::NotReached)
}

/// The first run that has not succeeded, unless a run has started after it, and has succeeded after its end. `runs` are in
/// the order of lists.
fn not_superseded(runs: Vec<v1::Run>) -> Option<v1::Run> {
    let mut last_success = None;
    runs.into_iter().find(|run| {
        let ended_at = run.ended_at.map(|time| (time.seconds, time.nanos));
        if run.status() == RunStatus::Succeeded {
            last_success = last_success.max(ended_at);
            return false;
        }
        last_success.is_none() || ended_at > last_success
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_clears_only_the_failures_that_ended_before_it() {
        let run = |status: RunStatus, seconds| v1::Run {
            status: status.into(),
            ended_at: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            ..Default::default()
        };
        let (good, bad) = (|at| run(RunStatus::Succeeded, at), |at| run(RunStatus::Failed, at));
        assert_eq!(not_superseded(vec![good(5), bad(4)]), None);
        assert_eq!(not_superseded(vec![good(5), bad(4), bad(8)]), Some(bad(8)));
        assert_eq!(not_superseded(vec![bad(4), good(9)]), Some(bad(4)), "the repair of an older run clears nothing");
    }

    #[test]
    fn a_failed_run_is_told_once_until_it_succeeds_or_is_compensated() {
        let run = |uid: &str, status: RunStatus, repair: &str| {
            let repairs = vec![v1::RunRepair { repair: repair.into(), ..Default::default() }];
            v1::Run { run_uid: uid.into(), status: status.into(), repairs, ..Default::default() }
        };
        let mut last = LastRuns::default();
        for found in [
            run("again", RunStatus::Failed, "retry"),
            run("again", RunStatus::Failed, "retry"),
            run("undone", RunStatus::Failed, "compensate"),
            run("held", RunStatus::NeedsAttention, "retry"),
            run("repaired", RunStatus::Succeeded, "retry"),
        ] {
            last.add(Ok(Last::Run(Box::new(found))));
        }
        assert_eq!(last.failed.iter().map(|run| run.run_uid.as_str()).collect::<Vec<_>>(), ["again"]);
    }
}
