//! Raises an alarm when a run will probably fail, and ends it when that no longer holds.
//!
//! Each node checks the open runs of the shards that it leads, a part of each namespace in each round. So the cost of a round
//! does not grow with the runs that wait. Group 0 stores the raised alarms, in one commit with their notices.
//!
//! - [`ahead`]: the tasks that a run still needs.
//! - [`judge`]: why a run will probably fail.

mod ahead;
mod judge;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::{RunStatus, RunUid};
use quorus_node_request::wire::errors;
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    codec::uid_to_proto,
    query::RunFilter,
    store::{RunCursor, RunSummary, ShardStore, StoreError},
    system::{Commit, ResourceBook, SystemCommand, at_risk_entry},
};
use quorus_proto::{
    log::{ChangeResource, NoticeCause, NoticeSubject, RunAtRisk},
    v1::NotifierEvent,
};
use quorus_tasks::Restartable;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::judge::{Absences, Judge, Risk};
use super::{
    alarm::{self, Alarm},
    lanes::pause_after,
    message::{definition_of, facts},
};

/// Minimum pause between two rounds.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How many runs of a namespace a node checks in a round.
const CHECKED_MAX: usize = 4_096;
/// How many runs of a workflow are reported at a time. They usually have the same cause.
const OF_WORKFLOW_MAX: usize = 10;
/// How many runs of a namespace are reported at a time. Each node has all of them in memory.
const OF_NAMESPACE_MAX: usize = 200;

/// Starts the task that checks the runs until `stop` is cancelled.
pub(super) fn start(api: Arc<ServiceContext>, stop: CancellationToken) {
    api.host.tasks().restartable(Restartable::Risks, &stop, api.clone(), |api| {
        Box::pin(async move {
            let mut resources = api.system.watch_resources();
            let (mut positions, mut absences) = (Positions::new(), Absences::new());
            while resources.wait_for(|book| is_asked_for(book) || !book.at_risk.is_empty()).await.is_ok() {
                let began = Instant::now();
                if let Err(status) = look(api, &mut positions, &mut absences).await {
                    tracing::debug!(%status, "the risks of runs can't be checked yet");
                }
                tokio::time::sleep(pause_after(began, LOOK_EVERY)).await;
            }
        })
    });
}

/// Where the next round goes on, by shard and namespace.
type Positions = BTreeMap<(u32, String), RunCursor>;

fn is_asked_for(book: &ResourceBook) -> bool {
    book.notifiers.values().any(|notifier| notifier.resource.is_on(NotifierEvent::AtRisk))
}

async fn look(api: &ServiceContext, positions: &mut Positions, absences: &mut Absences) -> Result<(), Status> {
    let shards = api.dispatcher.confirmed_shards();
    // A restored cluster may be a test of the backup, so it sends no messages.
    if shards.is_empty() || api.system.held().is_some() || api.clock_bound.is_outside() {
        absences.clear();
        return Ok(());
    }
    // After the barrier, this replica has the alarms of earlier leaders.
    api.port.read_barrier().await?;
    let book = api.system.resources();
    let mut round = Round { api, book: &book, judge: Judge::new(api, absences).await?, raised: BTreeMap::new(), changes: Vec::new() };
    for (uid, known) in &book.at_risk {
        if !shards.contains(&known.shard) || round.check_again(*uid, known).await {
            *round.raised.entry((fact(known, "namespace").to_owned(), fact(known, "workflow").to_owned())).or_default() += 1;
        }
    }
    let before = std::mem::take(positions);
    for shard in shards.iter().filter(|_| is_asked_for(&book)) {
        let store = api.store(*shard);
        for namespace in store.open_runs_by_namespace(1).map_err(internal)?.into_keys() {
            let (filter, place) = (RunFilter::open(&namespace), (*shard, namespace));
            let page = store.list_runs(&filter, before.get(&place).copied(), CHECKED_MAX.div_ceil(shards.len())).map_err(internal)?;
            for uid in page.runs.iter().map(|run| run.cursor.uid).filter(|uid| !book.at_risk.contains_key(uid)) {
                if let Err(status) = round.check(*shard, &store, uid).await {
                    tracing::debug!(%uid, %status, "the risk of a run is not known");
                }
                tokio::task::consume_budget().await;
            }
            positions.extend(page.next.map(|next| (place, next)));
        }
    }
    let changes = round.changes;
    if !changes.is_empty() {
        // No change of a definition makes this commit stale.
        let commit = Commit { judged_at: u64::MAX, namespaces: Vec::new(), changes, sets: Vec::new() };
        api.port.propose(&SystemCommand::Commit(commit)).await?;
    }
    Ok(())
}

/// One check of the raised alarms, and of a part of the other runs.
struct Round<'a> {
    api: &'a ServiceContext,
    book: &'a ResourceBook,
    judge: Judge<'a>,
    /// The number of alarms, by namespace and workflow.
    raised: BTreeMap<(String, String), usize>,
    changes: Vec<SystemCommand>,
}

impl Round<'_> {
    /// Raises an alarm if a run is at risk.
    async fn check(&mut self, shard: u32, store: &ShardStore, uid: RunUid) -> Result<(), Status> {
        let Some(RunSummary { info, .. }) = self.watched(store, uid)? else { return Ok(()) };
        let workflow = (info.namespace.clone(), info.workflow.clone());
        let of_workflow = self.raised.get(&workflow).copied().unwrap_or(0);
        let of_namespace: usize =
            self.raised.iter().filter(|((namespace, _), _)| *namespace == info.namespace).map(|(_, count)| count).sum();
        let left = OF_WORKFLOW_MAX.saturating_sub(of_workflow).min(OF_NAMESPACE_MAX.saturating_sub(of_namespace));
        if left == 0 || self.api.system.objectives().muted_by(&info.namespace, &info.workflow, self.api.clock.now()).is_some() {
            return Ok(());
        }
        let Some(mut subject) = self.subject(store, uid, false).await? else { return Ok(()) };
        if left == 1 {
            subject
                .facts
                .insert("more".to_owned(), "further runs may be at risk; they are reported when earlier alarms are over".to_owned());
        }
        let matched = quorus_language::matched_run(&info).to_string();
        let risk = RunAtRisk { shard, run_uid: uid_to_proto(uid), subject: Some(subject), matched };
        self.tell(&risk, false);
        self.store(uid, Some(&risk));
        self.raised.insert(workflow, of_workflow + 1);
        Ok(())
    }

    /// Ends an alarm if the risk is over, or updates its reason. Returns true if the alarm remains.
    async fn check_again(&mut self, uid: RunUid, known: &RunAtRisk) -> bool {
        let store = self.api.store(known.shard);
        let subject = match self.watched(&store, uid) {
            Ok(Some(_)) => self.subject(&store, uid, true).await,
            other => other.map(|_| None),
        };
        match subject {
            Ok(None) => {
                self.tell(known, true);
                self.store(uid, None);
                return false;
            }
            Ok(subject) => {
                let now = RunAtRisk { subject, ..known.clone() };
                if ["cause", "step"].into_iter().any(|name| fact(&now, name) != fact(known, name)) {
                    self.store(uid, Some(&now));
                }
            }
            Err(status) => tracing::debug!(%uid, %status, "the risk of a run is not known"),
        }
        true
    }

    /// The run, if it is on its way to a good end, and a notifier wants to know its risks.
    fn watched(&self, store: &ShardStore, uid: RunUid) -> Result<Option<RunSummary>, Status> {
        let is_watched = |RunSummary { info, head }: &RunSummary| {
            let run = quorus_language::matched_run(info);
            let mut notifiers = self.book.notifiers.values().map(|notifier| &notifier.resource);
            matches!(head.status, RunStatus::Queued | RunStatus::Running)
                && !info.dry_run
                && notifiers.any(|notifier| notifier.is_on(NotifierEvent::AtRisk) && notifier.is_about(&run))
        };
        Ok(store.shown_summary(uid).map_err(internal)?.filter(is_watched))
    }

    /// The content of the messages about a run. `None` if it is not at risk.
    async fn subject(&mut self, store: &ShardStore, uid: RunUid, is_reported: bool) -> Result<Option<NoticeSubject>, Status> {
        let run = if self.judge.needs_values() { store.load_run(uid) } else { store.load_without_values(uid) };
        let Some(run) = run.map_err(internal)? else { return Ok(None) };
        let plan = self.api.plans.get(store, run.digest()).map_err(|error| errors::internal(&error))?;
        let Some(Risk { cause, step, reason }) = self.judge.risk(store, &plan, &run, is_reported).await? else { return Ok(None) };
        let metadata = definition_of(store, run.digest()).map_err(internal)?.metadata.unwrap_or_default();
        let mut facts = facts(&step, &run.info, &metadata, String::new());
        facts.insert("cause".to_owned(), cause.to_owned());
        let title = format!("Run {}/{} will probably fail", run.info.namespace, run.info.run_id);
        Ok(Some(NoticeSubject { key: format!("run/{uid}"), title, reason, facts, link: String::new() }))
    }

    fn tell(&mut self, risk: &RunAtRisk, over: bool) {
        let (about, subject) = (serde_json::from_str(&risk.matched).into_iter().collect(), risk.subject.clone().unwrap_or_default());
        let alarm = Alarm { cause: NoticeCause::AtRisk, over, time: self.api.clock.now(), about, subject };
        self.changes.extend(alarm::commands(self.book, &alarm));
    }

    fn store(&mut self, uid: RunUid, risk: Option<&RunAtRisk>) {
        let resource = risk.map_or_else(Bytes::new, |risk| risk.encode_to_vec().into());
        self.changes.push(SystemCommand::ChangeResource(ChangeResource { name: at_risk_entry(uid), resource, principal: None }));
    }
}

fn fact<'r>(risk: &'r RunAtRisk, name: &str) -> &'r str {
    risk.subject.as_ref().and_then(|subject| subject.facts.get(name)).map_or("", String::as_str)
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn internal(error: StoreError) -> Status {
    errors::internal(&error)
}
