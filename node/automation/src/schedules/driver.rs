//! Runs the schedules: one task on the leader of group 0, and a short one for each schedule that
//! has something to do.
//!
//! The driver only remembers when to look at each schedule, which it can find out again.
//! [`super::decide`] makes the decisions, and group 0 stores the state.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorus_engine::{Millis, Timestamp};
use quorus_node_base::{clock::bound::UntrustedClock, observe::names, tasks::Restartable};
use quorus_node_request::definitions::schedule::Definition;
use quorus_node_service::ServiceContext;
use quorus_node_state::system::{ClusterInfo, ScheduleKey, SystemAnswer, SystemCommand};
use quorus_proto::{
    log::{
        ChangeSchedule, DecideFirings, Firing, FiringStatus, OverlapPolicy, StoredSchedule, change_schedule::Change,
        schedule_changed::Verdict,
    },
    v1::Schedule,
};
use quorus_raft::{Group, Term};
use tokio::{
    sync::{broadcast::error::RecvError, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    agenda::{Agenda, Checked},
    decide::{self, Decision, DecisionInput},
    firing, missing,
};

/// How many schedules are handled at a time.
const AT_WORK_MAX: usize = 64;
/// How often the driver checks whether a run has ended that a firing waits for.
const LOOK_AT_RUNS: Duration = Duration::from_secs(1);
/// Pause before a request is repeated that has failed for a temporary reason.
const TRY_AGAIN: Duration = Duration::from_millis(500);
/// Longest sleep. The wall clock may jump, so it is read at least this often.
const SLEEP_MAX: Duration = Duration::from_secs(5);
/// Pause after an error that an immediate retry would not solve.
const AFTER_FAULT: Duration = Duration::from_secs(2);
/// How many decisions one schedule may make in a row before the others get their turn.
const ROUNDS_MAX: usize = 8;

/// Runs all schedules until `stop`, whenever this node leads group 0 and its clock is confirmed.
pub fn start(context: Arc<ServiceContext>, group: Group, doubt: watch::Receiver<Option<UntrustedClock>>, stop: CancellationToken) {
    context.host.tasks().restartable(Restartable::Schedules, &stop, (context.clone(), group, doubt), |(context, group, doubt)| {
        Box::pin(follow_leadership(context.clone(), group.clone(), doubt.clone()))
    });
}

async fn follow_leadership(context: Arc<ServiceContext>, group: Group, mut doubt: watch::Receiver<Option<UntrustedClock>>) {
    let mut leadership = group.leadership();
    let mut record = context.system.watch_cluster();
    let is_held = |cluster: &Option<Arc<ClusterInfo>>| cluster.as_ref().is_some_and(|cluster| cluster.held.is_some());
    loop {
        if record.wait_for(|cluster| !is_held(cluster)).await.is_err() {
            return;
        }
        // If the node's clock is not confirmed, the node may still lead, because no other node can
        // take over. Then no schedule fires.
        if doubt.wait_for(Option::is_none).await.is_err() {
            return;
        }
        let Ok(term) = leadership.wait_for(|now| now.here).await.map(|now| now.term) else { return };
        if doubt.borrow().is_some() || is_held(&record.borrow()) {
            continue;
        }
        tracing::debug!(term, "this node fires the schedules");
        let driver = Driver { context: context.clone(), group: group.clone(), term };
        tokio::select! {
            () = driver.run() => {}
            lost = async { leadership.wait_for(|now| !now.here || now.term != term).await.map(drop) } => {
                metrics::gauge!(names::SCHEDULES).set(0.0);
                if lost.is_err() {
                    return;
                }
            }
            doubted = async { doubt.wait_for(Option::is_some).await.map(drop) } => {
                metrics::gauge!(names::SCHEDULES).set(0.0);
                if doubted.is_err() {
                    return;
                }
            }
            held = async { record.wait_for(is_held).await.map(drop) } => {
                metrics::gauge!(names::SCHEDULES).set(0.0);
                if held.is_err() {
                    return;
                }
            }
        }
    }
}

/// Runs the schedules for one term of this node's leadership.
#[derive(Clone)]
struct Driver {
    context: Arc<ServiceContext>,
    group: Group,
    term: Term,
}

impl Driver {
    /// Runs the schedules. Returns only if group 0 has stopped on this node.
    async fn run(&self) {
        let mut changes = self.context.system.watch_schedules();
        // Decide nothing before this replica has everything that earlier leaders recorded.
        while let Err(error) = self.group.read_barrier().await {
            tracing::debug!(%error, "schedules wait for group 0");
            tokio::time::sleep(TRY_AGAIN).await;
        }
        let mut agenda = Agenda::default();
        let mut work: JoinSet<(ScheduleKey, Checked)> = JoinSet::new();
        let mut stale = true;
        loop {
            if std::mem::take(&mut stale) {
                changes = changes.resubscribe();
                self.read_agenda(&mut agenda).await;
            }
            metrics::gauge!(names::SCHEDULES).set(agenda.count() as f64);
            let now = self.context.clock.now();
            while work.len() < AT_WORK_MAX
                && let Some(key) = agenda.begin(now)
            {
                let driver = self.clone();
                work.spawn(async move {
                    let next = driver.look_at(&key).await;
                    (key, next)
                });
            }
            let next = agenda.next_time().filter(|_| work.len() < AT_WORK_MAX);
            let sleep = next.map_or(SLEEP_MAX, |time| self.context.clock.now().until(time).min(SLEEP_MAX));
            tokio::select! {
                Some(done) = work.join_next() => match done {
                    Ok((key, next)) => agenda.end(key, next),
                    // It is unknown which task has panicked. So all schedules that are being handled get another
                    // turn. That does no harm, because only one of two decisions is recorded.
                    Err(_) => {
                        self.context.host.tasks().part_panicked(Restartable::Schedules);
                        agenda.repeat_checks(Timestamp(now.0 + i64::try_from(AFTER_FAULT.as_millis()).unwrap_or(0)));
                    }
                },
                changed = changes.recv() => match changed {
                    Ok(Some(key)) => agenda.check(key),
                    Ok(None) | Err(RecvError::Lagged(_)) => stale = true,
                    Err(RecvError::Closed) => return,
                },
                () = tokio::time::sleep(sleep) => {}
            }
        }
    }

    /// Makes the driver check every schedule now.
    async fn read_agenda(&self, agenda: &mut Agenda) {
        loop {
            match self.context.system.schedule_keys() {
                Ok(keys) => return agenda.check_all(keys),
                Err(error) => tracing::error!(%error, "schedules can't be read"),
            }
            tokio::time::sleep(AFTER_FAULT).await;
        }
    }

    /// Makes the decisions about a schedule that are due, and starts its runs. Returns when to check the schedule
    /// again.
    async fn look_at(&self, key: &ScheduleKey) -> Checked {
        let soon = |pause: Duration| Checked::Until(Some(self.context.clock.now().plus(Millis::of(pause))));
        for _ in 0..ROUNDS_MAX {
            match self.round(key).await {
                Ok(Round::Again) => {}
                Ok(Round::Wait(pause)) => return soon(pause),
                Ok(Round::Until(next)) => return Checked::Until(next),
                Ok(Round::Deleted) => return Checked::Deleted,
                Err(error) => {
                    tracing::error!(namespace = key.namespace, schedule = key.name, %error, "a schedule can't be handled");
                    return soon(AFTER_FAULT);
                }
            }
        }
        soon(Duration::ZERO)
    }

    async fn round(&self, key: &ScheduleKey) -> Result<Round, String> {
        let system = &self.context.system;
        let Some(state) = system.schedule(key).map_err(|error| error.to_string())? else { return Ok(Round::Deleted) };
        let (schedule, definition) = system.schedule_definition(state.definition.clone())?;
        let (starting, waiting) = firing::on_their_way(system, key, &state).map_err(|error| error.to_string())?;
        let stuck = !starting.is_empty();
        if stuck && let Some(round) = self.start(key, &schedule, &definition, &state, &starting).await? {
            return Ok(round);
        }
        let now = self.context.clock.now();
        let ended = if decide::asks_for_runs(&definition, &state, now) {
            match firing::ended(&self.context, key, &state.active_runs).await {
                Some(ended) => ended,
                None => return Ok(Round::Wait(TRY_AGAIN)),
            }
        } else {
            BTreeSet::new()
        };
        let refusal = firing::owned(key, &state).decide(&self.context).err();
        if let Some(waiting) = waiting.as_ref().filter(|_| refusal.is_none()) {
            self.clear_the_way(key, &state, waiting, &ended).await;
        }
        let input = DecisionInput {
            name: &key.name,
            definition: &definition,
            state: &state,
            starting: &starting,
            waiting: waiting.as_ref(),
            ended: &ended,
            now,
            replaced: false,
            refusal: refusal.as_ref().map(Status::message),
        };
        let Decision { record, wake, blocked } = decide::decide(&input);
        if let Some(mut record) = record {
            if !missing::note(&self.context, key, &schedule, &definition, &state, &mut record).await {
                return Ok(Round::Wait(TRY_AGAIN));
            }
            count(&record);
            firing::report_refusals(&self.context, key, &state, &record);
            return self.record(key, record).await;
        }
        Ok(match wake {
            _ if stuck => Round::Wait(TRY_AGAIN),
            _ if blocked => Round::Wait(LOOK_AT_RUNS.min(wake.map_or(LOOK_AT_RUNS, |wake| now.until(wake)))),
            _ => Round::Until(wake),
        })
    }

    /// Starts the runs of the firings that are `starting`, and records the results. `None` if there
    /// is no result yet.
    async fn start(
        &self,
        key: &ScheduleKey,
        schedule: &Schedule,
        definition: &Definition,
        state: &StoredSchedule,
        starting: &[Firing],
    ) -> Result<Option<Round>, String> {
        let started = firing::start_all(&self.context, key, definition, state, starting).await;
        if started.is_empty() {
            return Ok(None);
        }
        let mut record = DecideFirings { expected_version: state.version, updates: started, ..DecideFirings::default() };
        if !missing::note(&self.context, key, schedule, definition, state, &mut record).await {
            return Ok(Some(Round::Wait(TRY_AGAIN)));
        }
        record.updates.iter().for_each(count_one);
        self.record(key, record).await.map(Some)
    }

    /// Asks the runs to stop that the waiting firing must wait for, if its policy demands that. It
    /// is safe to repeat this.
    async fn clear_the_way(&self, key: &ScheduleKey, state: &StoredSchedule, waiting: &Firing, ended: &BTreeSet<String>) {
        if !matches!(waiting.overlap(), OverlapPolicy::CancelOther | OverlapPolicy::TerminateOther) {
            return;
        }
        for run_id in state.active_runs.iter().filter(|run| !ended.contains(*run) && decide::overlaps(&key.name, waiting.cause(), run)) {
            if !firing::stop(&self.context, key, state, waiting, run_id).await {
                tracing::debug!(schedule = key.name, run = run_id, "a run that a firing waits for was not asked to stop yet");
            }
        }
    }

    async fn record(&self, key: &ScheduleKey, decision: DecideFirings) -> Result<Round, String> {
        let command = recorded(key, decision);
        let proposed = match self.group.propose(self.term, command.encode(self.context.clock.now(), self.context.system.format())).await {
            Ok(proposed) => proposed,
            Err(error) => {
                tracing::debug!(schedule = key.name, %error, "a decision is not recorded");
                return Ok(Round::Wait(TRY_AGAIN));
            }
        };
        match SystemAnswer::decode(proposed.answer).map_err(|error| error.to_string())? {
            SystemAnswer::Schedule(changed) if changed.verdict() == Verdict::Unknown => Ok(Round::Deleted),
            // If the schedule was changed in the meantime, nothing was recorded. The next round
            // decides again, from the new state.
            _ => Ok(Round::Again),
        }
    }
}

/// The command that records a decision in group 0.
pub(super) fn recorded(key: &ScheduleKey, decision: DecideFirings) -> SystemCommand {
    let change = ChangeSchedule {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        principal: None,
        change: Some(Change::Decide(decision)),
    };
    SystemCommand::ChangeSchedule(change.into())
}

/// The driver's next action after one round for a schedule.
enum Round {
    Again,
    Wait(Duration),
    /// Check the schedule at this time. `None`: only after its next change.
    Until(Option<Timestamp>),
    Deleted,
}

/// Counts the firings of a decision that have a final status.
pub(super) fn count(decision: &DecideFirings) {
    decision.firings.iter().chain(&decision.updates).for_each(count_one);
}

fn count_one(firing: &Firing) {
    let outcome = match firing.status() {
        FiringStatus::Started => "started",
        FiringStatus::Failed => "failed",
        FiringStatus::Skipped => "skipped",
        FiringStatus::Unspecified | FiringStatus::Starting | FiringStatus::Waiting => return,
    };
    metrics::counter!(names::SCHEDULE_FIRINGS, "outcome" => outcome).increment(firing.count.max(1));
}
