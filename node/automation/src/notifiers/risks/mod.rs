//! Raises an alarm when a run will probably fail, and ends it when that no longer holds.
//!
//! Each node checks the open runs of the shards that it leads, a part of each namespace in each round. So the cost of a round
//! does not grow with the runs that wait. Group 0 stores the raised alarms, in one commit with their notices.
//! [`judge`] says why a run will probably fail.

mod judge;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::{RunInfo, RunStatus, RunUid};
use quorus_node_base::tasks::Restartable;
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
/// How many runs of a workflow a notifier reports at a time. They usually have the same cause.
const OF_WORKFLOW_MAX: usize = 10;
/// How many runs of a namespace a notifier reports at a time. Each node has all of them in memory.
const OF_NAMESPACE_MAX: usize = 200;

/// Ends the last message that fits.
const MORE: &str = "further runs may be at risk; they are reported when earlier alarms are over";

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
    book.at_risk.values().for_each(|known| round.count(known, &known.notifiers));
    for (uid, known) in book.at_risk.iter().filter(|(_, known)| shards.contains(&known.shard)) {
        round.check(known.shard, *uid).await;
    }
    let before = std::mem::take(positions);
    for shard in shards.iter().filter(|_| is_asked_for(&book)) {
        let store = api.store(*shard);
        for namespace in store.open_runs_by_namespace(1).map_err(internal)?.into_keys() {
            let (filter, place) = (RunFilter::open(&namespace), (*shard, namespace));
            let page = store.list_runs(&filter, before.get(&place).copied(), CHECKED_MAX.div_ceil(shards.len())).map_err(internal)?;
            for uid in page.runs.iter().map(|run| run.cursor.uid).filter(|uid| !book.at_risk.contains_key(uid)) {
                round.check(*shard, uid).await;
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
    /// The number of alarms by notifier and namespace, and then by workflow.
    raised: BTreeMap<(String, String), BTreeMap<String, usize>>,
    changes: Vec<SystemCommand>,
}

impl Round<'_> {
    /// Raises, updates or ends the alarm about a run. It stays as it is if the risk is not known.
    async fn check(&mut self, shard: u32, uid: RunUid) {
        if let Err(status) = self.try_check(shard, uid).await {
            tracing::debug!(%uid, %status, "the risk of a run is not known");
        }
        tokio::task::consume_budget().await;
    }

    async fn try_check(&mut self, shard: u32, uid: RunUid) -> Result<(), Status> {
        let (book, store) = (self.book, self.api.store(shard));
        let (known, run) = (book.at_risk.get(&uid), store.shown_summary(uid).map_err(internal)?);
        let is_on_its_way = |run: &RunSummary| matches!(run.head.status, RunStatus::Queued | RunStatus::Running) && !run.info.dry_run;
        let told = known.map_or(&[][..], |known| &known.notifiers);
        let untold = run.filter(is_on_its_way).map(|run| self.untold(&run.info, told));
        let is_watched =
            untold.as_ref().is_some_and(|untold| !untold.is_empty() || told.iter().any(|name| book.notifiers.contains_key(name)));
        let subject = if is_watched { self.subject(&store, uid, known.is_some()).await? } else { None };
        let Some(subject) = subject else {
            if let Some(known) = known {
                let subject = known.subject.clone().unwrap_or_default();
                told.iter().for_each(|name| self.tell(name, subject.clone(), true));
                self.store(uid, None);
            }
            return Ok(());
        };
        let mut notifiers = told.to_vec();
        for (name, room) in untold.unwrap_or_default() {
            let mut subject = subject.clone();
            subject.facts.extend((room == 1).then(|| ("more".to_owned(), MORE.to_owned())));
            self.tell(&name, subject, false);
            notifiers.push(name);
        }
        let risk = RunAtRisk { shard, run_uid: uid_to_proto(uid), subject: Some(subject), notifiers };
        self.count(&risk, &risk.notifiers[told.len()..]);
        let is_same = |known: &RunAtRisk| {
            known.notifiers == risk.notifiers && ["cause", "step"].iter().all(|name| fact(known, name) == fact(&risk, name))
        };
        if !known.is_some_and(is_same) {
            self.store(uid, Some(&risk));
        }
        Ok(())
    }

    /// The notifiers that would report a risk of this run now, each with the number of runs that it can still report.
    fn untold(&self, info: &RunInfo, told: &[String]) -> Vec<(String, usize)> {
        if self.api.system.objectives().muted_by(&info.namespace, &info.workflow, self.api.clock.now()).is_some() {
            return Vec::new();
        }
        let room = |name: &String| {
            let Some(raised) = self.raised.get(&(name.clone(), info.namespace.clone())) else { return OF_WORKFLOW_MAX };
            let of_workflow = OF_WORKFLOW_MAX.saturating_sub(raised.get(&info.workflow).copied().unwrap_or(0));
            of_workflow.min(OF_NAMESPACE_MAX.saturating_sub(raised.values().sum()))
        };
        let run = quorus_language::matched_run(info);
        let asking = self.book.notifiers.iter().filter(|(name, kept)| kept.resource.is_on(NotifierEvent::AtRisk) && !told.contains(name));
        let with_room =
            asking.map(|(name, kept)| (name, kept, room(name))).filter(|(_, kept, room)| *room > 0 && kept.resource.is_about(&run));
        with_room.map(|(name, _, room)| (name.clone(), room)).collect()
    }

    fn count(&mut self, risk: &RunAtRisk, notifiers: &[String]) {
        for name in notifiers {
            let raised = self.raised.entry((name.clone(), fact(risk, "namespace").to_owned())).or_default();
            *raised.entry(fact(risk, "workflow").to_owned()).or_default() += 1;
        }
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

    fn tell(&mut self, name: &str, subject: NoticeSubject, over: bool) {
        let Some(kept) = self.book.notifiers.get(name).filter(|kept| !(over && kept.resource.groups_by_workflow())) else { return };
        let alarm = Alarm { cause: NoticeCause::AtRisk, over, time: self.api.clock.now(), about: Vec::new(), subject };
        self.changes.extend(alarm::notices_of(name, &kept.resource, &alarm).iter().map(alarm::command));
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
