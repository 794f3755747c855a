//! Executes one run of a drill with its child runs: answers what they wait for, and does what the relay wishes.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use quorus_engine::{AttentionCause, KindName, StepId};
use quorus_sdk::{
    Client,
    v1::{self, RunStatus},
};

use super::{
    commands::Systems,
    judge::{self, End, Ran},
    link::Link,
    point::row_of_step,
    relay::{Orders, Relay, Wish},
    settings::Settings,
};
use crate::{
    base::{Failure, Globals},
    output::{
        term,
        text::{self, shell_word, span},
    },
    runs::lifecycle_view,
    trial::{
        answers::{Answers, signals_of},
        follow::{Follower, Seen},
    },
};

/// The default time limit of a clean run, and of each command.
pub(super) const RUN_TIMEOUT: Duration = Duration::from_secs(600);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// If nothing happens for this long and for the longest wait, the drill asks why.
const STALL: Duration = Duration::from_secs(5);
/// How long the attempts of a terminated run may take to stop.
const STOPPED_WITHIN: Duration = Duration::from_secs(30);
const WAITS: [KindName; 3] = [KindName::Wait, KindName::Signal, KindName::Approval];
const REASON: &str = "drill";
const OPEN: [RunStatus; 6] =
    [RunStatus::Queued, RunStatus::Running, RunStatus::Failing, RunStatus::Cancelling, RunStatus::Compensating, RunStatus::NeedsAttention];

pub(super) struct Runner<'a> {
    pub(super) client: &'a Client,
    pub(super) link: Link,
    /// Each run gets another id.
    pub(super) request: v1::StartRunRequest,
    pub(super) answers: Answers,
    pub(super) settings: &'a Settings,
    pub(super) globals: &'a Globals,
}

/// The state of one run while it is followed.
struct Progress {
    run_id: String,
    answers: Answers,
    /// The number of events in each open run, and when one of them last changed.
    sequences: (Vec<u64>, Instant),
    has_explained: bool,
}

impl Runner<'_> {
    /// `before` is the observation before the run. With `shows_events`, they are written to stderr.
    pub(super) async fn run(
        &self,
        orders: Orders,
        systems: (&mut Systems<'_>, &str),
        timeout: Duration,
        shows_events: bool,
    ) -> Result<Ran, Failure> {
        let patience = timeout.saturating_add(STOPPED_WITHIN + STALL);
        let ran = tokio::time::timeout(patience, self.follow(orders, systems, timeout, shows_events)).await;
        ran.unwrap_or_else(|_| Err(Failure::error(format!("after {}, the node or --observe still does not answer", span(patience)))))
    }

    async fn follow(
        &self,
        orders: Orders,
        (systems, before): (&mut Systems<'_>, &str),
        timeout: Duration,
        shows_events: bool,
    ) -> Result<Ran, Failure> {
        // A test system may remember idempotency keys in spite of its reset. So no run has the id of an earlier one.
        let run_id = format!("drill-{:012x}", rand::random::<u64>() >> 16);
        let orders = Orders { run_id: run_id.clone(), max_wait: self.settings.max_wait, ..orders };
        self.link.with(|relay| *relay = Relay::new(orders));
        systems.run_begins();
        let began = Instant::now();
        let run = self.client.start_run(v1::StartRunRequest { run_id: run_id.clone(), ..self.request.clone() }).await?.run;
        let mut follower = run.filter(|_| shows_events).map(|run| Follower::new(&run));
        let mut progress = Progress { run_id, answers: self.answers.clone(), sequences: (Vec::new(), began), has_explained: false };
        let mut last = before.to_owned();
        let end = loop {
            if let Err(why) = self.grant_wishes(&progress.run_id, systems, &mut last).await? {
                break End::Stuck(why);
            }
            let end = self.look(&mut progress).await?;
            if let Some(follower) = &mut follower {
                for seen in follower.look(self.client).await? {
                    if let Seen::Line(line) = seen {
                        term::remark(self.globals, &line);
                    }
                }
            }
            if let Some(end) = end {
                break end;
            }
            if began.elapsed() > timeout {
                break End::Stuck(format!("the run has not ended after {} (--run-timeout)\n{}", span(timeout), self.why().await?));
            }
            // The wait ends in both ways.
            let _ = tokio::time::timeout(LOOK_EVERY, self.link.wished.notified()).await;
        };
        let missed = self.link.with(|relay| relay.finish(Instant::now()));
        self.terminate().await?;
        Ok(self.link.with(|relay| Ran {
            end,
            records: std::mem::take(&mut relay.records),
            has_struck: missed.is_empty(),
            has_refused: relay.has_refused,
            was_unreached: relay.was_unreached,
            struck_at: relay.struck_at,
            ids: std::mem::take(&mut relay.ids),
            took: began.elapsed(),
        }))
    }

    /// `last` is the last observation. The inner error says why there is no further one.
    async fn grant_wishes(&self, run_id: &str, systems: &mut Systems<'_>, last: &mut String) -> Result<Result<(), String>, Failure> {
        self.link.with(|relay| relay.tick(Instant::now()));
        match self.link.with(|relay| relay.wish()) {
            Some(Wish::Path(run_id)) => drop(self.path(&run_id).await?),
            Some(Wish::Observation) => {
                let state = match systems.observe().await {
                    Ok(state) => self.link.with(|relay| judge::without_ids(&state, &relay.ids)),
                    Err(why) => return Ok(Err(why)),
                };
                let changes = judge::changes(last, &state);
                self.link.with(|relay| relay.observed(&changes, Instant::now()));
                *last = state;
            }
            Some(Wish::Cancellation) => {
                self.cancel(run_id).await?;
                self.link.with(|relay| relay.cancelled(Instant::now()));
            }
            None => {}
        }
        Ok(Ok(()))
    }

    /// The steps that have led to a run. The order in which child runs begin differs in each trial, so it can't name them.
    async fn path(&self, run_id: &str) -> Result<String, Failure> {
        if let Some(path) = self.link.with(|relay| relay.path(run_id)) {
            return Ok(path);
        }
        let v1::Run { parent, workflow, .. } = self.outline(run_id).await?;
        let path = match parent {
            None => format!("{workflow}/"),
            Some(v1::RunParent { run_id, step, .. }) => {
                let is_function =
                    self.outline(&run_id).await?.steps.iter().any(|state| state.step == step && state.kind == KindName::Task.name());
                let above = Box::pin(self.path(&run_id)).await?;
                if is_function { format!("{above}{step}/{workflow}/") } else { format!("{above}{step}/") }
            }
        };
        self.link.with(|relay| relay.set_path(run_id, path.clone(), Instant::now()));
        Ok(path)
    }

    async fn cancel(&self, run_id: &str) -> Result<(), Failure> {
        let request = v1::CancelRunRequest { run_id: run_id.to_owned(), reason: REASON.to_owned(), ..Default::default() };
        unless_ended(self.client.cancel_run(request).await)
    }

    /// Answers what the runs wait for. Returns how they have ended, if they have.
    async fn look(&self, progress: &mut Progress) -> Result<Option<End>, Failure> {
        let (open, mut unanswered) = (self.open_runs().await?, None);
        if open.is_empty() {
            let run = self.outline(&progress.run_id).await?;
            let end = if run.status() == RunStatus::Succeeded { End::Succeeded } else { End::Failed(run.failure.unwrap_or_default()) };
            return Ok(run.ended_at.map(|_| end));
        }
        for run in &open {
            let path = self.path(&run.run_id).await?;
            if run.status() == RunStatus::NeedsAttention {
                if let Some(end) = self.attend(run, &path).await? {
                    return Ok(Some(end));
                }
                continue;
            }
            let waits = |state: &&v1::StepState| matches!(state.status(), v1::StepStatus::Awaiting | v1::StepStatus::Waiting);
            for state in self.outline(&run.run_id).await?.steps.iter().filter(waits) {
                let is_own_step = state.journal.is_none() && WAITS.iter().any(|kind| state.kind == kind.name());
                if is_own_step && self.link.with(|relay| relay.waits(&run.run_id, &state.step)) {
                    return self.cancel(&progress.run_id).await.map(|()| None);
                }
                if state.approval.is_none() && signals_of(state).next().is_none() {
                    continue;
                }
                let answered = progress.answers.give(self.client, &run.run_id, state).await;
                let is_refused = matches!(answered, Some(Err(_)));
                let why = match (answered, signals_of(state).next()) {
                    (Some(Ok(())), _) => continue,
                    (Some(Err(failure)), _) => format!("its answer was refused: {}", failure.message()),
                    (None, Some(signal)) => format!("answer it with --signal {}=JSON, once for each wait", shell_word(signal)),
                    (None, None) => "answer it with --approve".to_owned(),
                };
                let why = format!("step `{}` of {} waits; {why}", state.step, run.workflow);
                // If the run has moved on meanwhile, the refusal says nothing about the answer.
                if is_refused && self.outline(&run.run_id).await?.sequence == run.sequence {
                    return Ok(Some(End::Stuck(why)));
                }
                unanswered = Some(why);
            }
        }
        let sequences: Vec<u64> = open.iter().map(|run| run.sequence).collect();
        if sequences != progress.sequences.0 || !self.link.with(|relay| relay.is_idle()) {
            progress.sequences = (sequences, Instant::now());
        } else if progress.sequences.1.elapsed() > STALL.saturating_add(self.settings.max_wait) {
            if let Some(why) = unanswered {
                return Ok(Some(End::Stuck(why)));
            }
            if !std::mem::replace(&mut progress.has_explained, true) {
                term::remark(self.globals, &self.why().await?);
            }
        }
        Ok(None)
    }

    /// Compensates a run that is held, as a person would. Any other cause of attention ends the trial.
    async fn attend(&self, run: &v1::Run, path: &str) -> Result<Option<End>, Failure> {
        let (mut request, mut last) = (v1::GetRunHistoryRequest { run_id: run.run_id.clone(), ..Default::default() }, None);
        loop {
            let page = self.client.run_history(request.clone()).await?;
            last = page.events.into_iter().rfind(|event| event.r#type() == v1::EventType::AttentionRequested).or(last);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        let event = last.unwrap_or_default();
        if event.outcome == AttentionCause::Hold.name() {
            let request = v1::CompensateRunRequest { run_id: run.run_id.clone(), reason: REASON.to_owned(), ..Default::default() };
            // It is refused while attempts stop, and if the run has moved on. The next look tries again.
            let _ = self.client.compensate_run(request).await;
            return Ok(None);
        }
        if event.outcome == AttentionCause::NoReturn.name() {
            return Ok(Some(End::NoReturn(run.failure.clone().unwrap_or_default())));
        }
        let step = StepId::from(event.step.as_str());
        let failure = event.failure.unwrap_or_default();
        Ok(Some(match failure.r#type.as_str() {
            "QuorusAddressRefused" => End::Stuck(format!("`{step}` has failed: {}", text::failure(Some(&failure)))),
            _ => End::UndoFailed { row: row_of_step(path, &step), failure },
        }))
    }

    /// Ends the runs that are left, and waits for their attempts.
    async fn terminate(&self) -> Result<(), Failure> {
        let began = Instant::now();
        loop {
            let open = self.open_runs().await?;
            if open.is_empty() && (self.link.with(|relay| relay.is_idle()) || began.elapsed() > STOPPED_WITHIN) {
                return Ok(());
            }
            for run in open {
                let request = v1::TerminateRunRequest { run_id: run.run_id, reason: REASON.to_owned(), ..Default::default() };
                unless_ended(self.client.terminate_run(request).await)?;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// What the open runs wait for.
    async fn why(&self) -> Result<String, Failure> {
        let mut by_workflow = BTreeMap::new();
        for run in self.open_runs().await? {
            by_workflow.entry(run.workflow).or_insert(run.run_id);
        }
        let mut text = String::new();
        for run_id in by_workflow.into_values() {
            text += &lifecycle_view::why(&self.client.explain_run(v1::ExplainRunRequest { run_id, ..Default::default() }).await?);
        }
        Ok(text.trim_end().to_owned())
    }

    /// The node has no other runs than those of this trial.
    async fn open_runs(&self) -> Result<Vec<v1::Run>, Failure> {
        let (statuses, max_staleness) = (OPEN.map(Into::into).to_vec(), Some(prost_types::Duration::default()));
        Ok(self.client.list_runs(v1::ListRunsRequest { statuses, max_staleness, page_size: 1000, ..Default::default() }).await?.runs)
    }

    async fn outline(&self, run_id: &str) -> Result<v1::Run, Failure> {
        Ok(self.client.run_outline(v1::GetRunRequest { run_id: run_id.to_owned(), ..Default::default() }).await?)
    }
}

fn unless_ended<T>(answer: Result<T, quorus_sdk::Error>) -> Result<(), Failure> {
    match answer {
        Err(error) if error.reason() != "RUN_ENDED" => Err(error.into()),
        _ => Ok(()),
    }
}
