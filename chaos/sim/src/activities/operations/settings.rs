//! Turns settings on and off, each twice. The first call must change something, and the second must find that change.
//!
//! A call that was sent again may find its own change. A call that has failed may take effect later.
//! These are the only excuses. Each round has a name of its own, which no run uses.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_language::applying::{Definition, KINDS};
use quorus_sdk::{Client, Error, Options, v1};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{await_fault, expect};
use crate::{
    activities::{Activity, Caller, Driver, definition, document, workflow},
    gate,
    scene::Scene,
    story::Story,
    world::service,
};

/// The pause between two calls while no leader has a fault, and before a call is repeated.
const PAUSE: Duration = Duration::from_secs(1);
/// How long an override lasts. No clock jumps so far.
const OVERRIDE: prost_types::Duration = prost_types::Duration { seconds: 3 * 24 * 3_600, nanos: 0 };
const IDLE: &str = "steps: [{id: nothing, set: 1}]";

pub(in crate::activities) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Settings)
}

struct Settings;

impl Activity for Settings {
    fn definitions(&self) -> Vec<String> {
        vec![workflow("never-started", IDLE), workflow("never-followed", IDLE)]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let repeated = Arc::new(AtomicBool::new(false));
            let noted = repeated.clone();
            let options = caller.client.options().clone();
            let client = Client::new(Options { on_retry: Some(Arc::new(move |_| noted.store(true, Ordering::Relaxed))), ..options })?;
            let kinds: Vec<_> = KINDS.iter().map(|kind| kind.name).chain(["Queue", "Worker"]).collect();
            let first = caller.dice().between(0, kinds.len() as u64) as usize;
            for (number, kind) in kinds.into_iter().cycle().skip(first).enumerate().take_while(|_| caller.goes_on()) {
                let round = Round { caller: &caller, client: &client, repeated: &repeated, kind, name: format!("setting{number}") };
                round.run().await.with_context(|| format!("{kind} {}", round.name))?;
            }
            Ok(())
        })
    }
}

/// A definition of this kind that affects no run.
fn harmless(kind: &str, name: &str) -> anyhow::Result<Definition> {
    let notifier = format!("on: [failed], match: 'false', to: [{{http: {{url: '{}/sure/{name}'}}}}]", service::URL);
    let spec = match kind {
        "Workflow" | "Template" => IDLE,
        "Schedule" => "cron: '0 0 29 2 *', run: {workflow: never-started}",
        "Trigger" => "after: {workflows: [never-started]}, start: {workflow: never-followed}",
        "Slo" => "workflows: [never-started], objective: 99, window: 7d, when_spent: hold_changes",
        "Maintenance" => "workflows: [never-started], cron: '0 2 * * SUN', lasts: 1h",
        "Limit" => "task_type: unused, breaker: {failures: 5}",
        "Secret" => "namespaces: [unused]",
        "Access" => "grants: [{who: ['key:nobody'], roles: [viewer], namespaces: [unused]}]",
        "Notifier" => &notifier,
        "Calendar" => "days: ['2040-01-01']",
        "Policy" => "at: start, match: 'false', require: 'false', mode: enforce",
        _ => bail!("this kind needs a definition in {}", file!()),
    };
    Definition::of_any(&definition(&document(kind, name, spec))?).context("the definition is empty")
}

/// The calls about one definition, queue or worker.
struct Round<'a> {
    caller: &'a Caller,
    client: &'a Client,
    /// Set whenever a request is sent again.
    repeated: &'a AtomicBool,
    kind: &'static str,
    name: String,
}

/// How a call has reached its answer.
struct Sent {
    /// It may have been sent more than once.
    is_repeated: bool,
    /// One of its copies may still take effect.
    may_return: bool,
}

impl Round<'_> {
    async fn run(&self) -> anyhow::Result<()> {
        if matches!(self.kind, "Queue" | "Worker") {
            return self.operate().await;
        }
        let definition = harmless(self.kind, &self.name)?;
        let may_return = self.twice("apply", false, async || self.define(&definition, true).await).await?;
        self.operate().await?;
        self.twice("delete", may_return, async || self.define(&definition, false).await).await.map(drop)
    }

    /// Makes the calls that this kind has besides apply and delete.
    async fn operate(&self) -> anyhow::Result<()> {
        let (client, story, name) = (self.client, &self.caller.story, &self.name);
        match self.kind {
            "Queue" | "Worker" | "Workflow" | "Schedule" | "Trigger" => {
                let may_return = self.twice("pause", false, async || self.switch(true).await).await?;
                self.twice("resume", may_return, async || self.switch(false).await).await?;
            }
            "Slo" | "Calendar" | "Policy" => {
                // A second override would be a change, too: it lasts longer.
                let (_, Sent { may_return, .. }) = self.send(&async || self.switch(true).await).await?;
                self.twice("end of the override", may_return, async || self.switch(false).await).await?;
            }
            "Limit" => {
                let request = v1::ResetBreakerRequest { name: name.clone(), ..Default::default() };
                let (answer, _) = self.send(&async || client.reset_breaker(request.clone()).await).await?;
                expect(story, answer.reset == 0, format_args!("the unused breaker {name} was open"));
            }
            "Notifier" => {
                let request = v1::TestNotifierRequest { name: name.clone(), ..Default::default() };
                let (answer, _) = self.send(&async || client.test_notifier(request.clone()).await).await?;
                let is_sent = matches!(&answer.receivers[..], [receiver] if receiver.error.is_empty());
                expect(story, is_sent, format_args!("the test of notifier {name} gave {answer:?}"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Makes a change twice. `may_be_undone`: a lost copy of the opposite change may arrive. Returns the same about this change.
    async fn twice(&self, what: &str, may_be_undone: bool, change: impl AsyncFn() -> Result<bool, Error>) -> anyhow::Result<bool> {
        let (changed, first) = self.send(&change).await.context(what.to_owned())?;
        let (changed_again, second) = self.send(&change).await.context(what.to_owned())?;
        for (holds, is_excused, wrong) in [(changed, first.is_repeated, "changed nothing"), (!changed_again, may_be_undone, "was lost")] {
            if !holds && is_excused {
                self.caller.story.count("operations.excused", 1);
            } else {
                expect(&self.caller.story, holds, format_args!("{} {}: the acknowledged {what} {wrong}", self.kind, self.name));
            }
        }
        Ok(first.may_return || second.may_return)
    }

    /// Sends a call until it is answered.
    async fn send<T>(&self, call: &impl AsyncFn() -> Result<T, Error>) -> Result<(T, Sent), Error> {
        await_fault(self.caller, PAUSE).await;
        self.repeated.store(false, Ordering::Relaxed);
        let faults = || self.caller.story.look(|told| told.faults.len());
        let (began, faults_before) = (Instant::now(), faults());
        let was_under_fault = self.caller.story.look(|told| gate::is_under_fault(&told.faults));
        let mut is_in_doubt = false;
        loop {
            match call().await {
                Ok(answer) => {
                    // A node, too, sends a request again if it loses the leader.
                    let was_interrupted =
                        was_under_fault || faults() > faults_before || began.elapsed() >= self.caller.scene.raft.election_min;
                    let is_repeated = was_interrupted || self.repeated.load(Ordering::Relaxed);
                    return Ok((answer, Sent { is_repeated, may_return: is_repeated && is_in_doubt }));
                }
                Err(error) if has_code(&error, &[Code::InvalidArgument, Code::PermissionDenied, Code::NotFound]) => return Err(error),
                Err(_) => self.repeated.store(true, Ordering::Relaxed),
            }
            is_in_doubt = true;
            sleep(PAUSE).await;
        }
    }

    /// Applies or deletes a definition with the method of its kind. Returns true if that has changed something.
    async fn define(&self, definition: &Definition, exists: bool) -> Result<bool, Error> {
        let call = if exists { definition.apply() } else { definition.kind.delete("default", &self.name) };
        match self.client.unary(&call.path, call.request, call.codec).await {
            Ok(answer) => Ok(!exists || definition.kind.applied(&answer).changed),
            Err(error) if !exists && has_code(&error, &[Code::NotFound]) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Begins or ends a pause, a drain or an override. Returns true if that has changed something.
    async fn switch(&self, on: bool) -> Result<bool, Error> {
        let (name, queue, reason, lasts) = (&self.name, &self.name, "simulated".to_owned(), on.then_some(OVERRIDE));
        macro_rules! call {
            ($method:ident, $request:ident { $($field:ident),* }) => {
                Box::pin(self.client.$method(v1::$request { $($field: $field.to_owned(),)* ..Default::default() })).await?
            };
        }
        Ok(match (self.kind, on) {
            ("Queue", true) => call!(pause_queue, PauseQueueRequest { queue, reason }).changed,
            ("Queue", false) => call!(resume_queue, ResumeQueueRequest { queue }).changed,
            ("Worker", true) => call!(drain_worker, DrainWorkerRequest { name, reason }).changed,
            ("Worker", false) => call!(undrain_worker, UndrainWorkerRequest { name }).changed,
            ("Workflow", true) => call!(pause_workflow, PauseWorkflowRequest { name, reason }).changed,
            ("Workflow", false) => call!(resume_workflow, ResumeWorkflowRequest { name }).changed,
            ("Schedule", _) => {
                let was_on = call!(get_schedule, GetScheduleRequest { name }).pause.is_some();
                if on {
                    call!(pause_schedule, PauseScheduleRequest { name, reason });
                } else {
                    call!(resume_schedule, ResumeScheduleRequest { name });
                }
                was_on != on
            }
            ("Trigger", _) => {
                let was_on = call!(get_trigger, GetTriggerRequest { name }).pause.is_some();
                if on {
                    call!(pause_trigger, PauseTriggerRequest { name, reason });
                } else {
                    call!(resume_trigger, ResumeTriggerRequest { name });
                }
                was_on != on
            }
            ("Slo", _) => call!(override_slo, OverrideSloRequest { name, reason, lasts }).changed,
            ("Calendar", _) => call!(override_calendar, OverrideCalendarRequest { name, reason, lasts }).changed,
            _ => call!(override_policy, OverridePolicyRequest { name, reason, lasts }).changed,
        })
    }
}

fn has_code(error: &Error, codes: &[Code]) -> bool {
    error.api().is_some_and(|error| codes.contains(&error.code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_a_definition() {
        for kind in &KINDS {
            assert_eq!(harmless(kind.name, "one").unwrap().kind, kind);
        }
    }
}
