//! A policy with `each_attempt` stops a task that keeps failing. The run is retried, and fails again.
//! A trigger with `each_end` follows both failures, which I25 judges.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use quorus_check::record::{Evidence, Prediction, Shape, StepShape, automation::Trigger};
use quorus_sdk::v1::{self, RunStatus};
use serde_json::json;

use super::{SUCCEEDED, waits};
use crate::{
    activities::{
        Activity, Caller, Driver, document,
        repairs::{Repair, comes_to, done},
        shape, step, workflow,
    },
    plan::Target,
    scene::Scene,
    story::Story,
    world::World,
};

/// The workflow, its only run, and the policy.
const DENIED: &str = "denied-later";
/// The trigger, and the workflow that it starts.
const ALERT: &str = "each-end";
const ATTEMPTS: u32 = 100;

#[derive(Default)]
struct Denials {
    /// The run's number, once for each of its failures.
    failures: Mutex<Vec<u64>>,
}

pub(crate) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Denials::default())
}

impl Activity for Denials {
    fn definitions(&self) -> Vec<String> {
        let retry = format!("max_attempts: {ATTEMPTS}, initial_interval: 2s, max_interval: 2s, jitter: none");
        vec![
            workflow(DENIED, &format!("steps: [{{id: a, task: {{type: work}}, with: {{ms: 0, fails: {ATTEMPTS}}}, retry: {{{retry}}}}}]")),
            workflow(ALERT, "steps: [{id: a, set: 1}]"),
        ]
    }

    fn shapes(&self) -> Vec<Shape> {
        let task = StepShape { attempts_max: ATTEMPTS, denied_later: true, ..step("a", "task", &[]) };
        vec![shape(DENIED, vec![task], RunStatus::Failed.as_str_name()), shape(ALERT, vec![step("a", "set", &[])], SUCCEEDED)]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let after = format!("after: {{workflows: [{DENIED}], status: [failed], each_end: true}}");
            let start = format!("start: {{workflow: {ALERT}, input: {{event: 1}}}}");
            caller.apply_confirmed(&[document("Trigger", ALERT, &format!("{after}, {start}"))]).await?;
            let shard = done(caller.start(DENIED, DENIED, json!({})).await, "start", DENIED)?.shard;
            caller.pause(15_000).await;
            caller.cue(Target::Leader(shard));
            let policy = format!("at: step, match: \"run.workflow == '{DENIED}'\", require: 'false', mode: enforce, each_attempt: true");
            caller.apply_confirmed(&[document("Policy", DENIED, &policy)]).await?;
            // One more grant may have been decided, but not applied yet.
            let most = attempts(&caller.wait_until(DENIED, |_| true).await.context("the run is gone")?) + 1;
            for is_retried in [false, true] {
                if is_retried {
                    Repair::Retry.send(&caller, DENIED, 0, &Prediction::of(RunStatus::Failed)).await?;
                }
                let run = comes_to(&caller, DENIED, RunStatus::Failed).await?.context("the run has not failed")?;
                self.failures.lock().push(1);
                ensure!(attempts(&run) <= most, "{DENIED} has had {} attempts, and not at most {most}", attempts(&run));
                caller.cue(Target::Leader(0));
            }
            let request = v1::ListRunsRequest { filter: format!("workflow={ALERT}"), ..Default::default() };
            while !caller.client.list_runs(request.clone()).await.is_ok_and(|list| list.runs.len() >= 2) && waits(&caller).await {}
            Ok(())
        })
    }

    fn add_to(&self, _: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        evidence.automation.triggers.push(Trigger {
            workflow: ALERT.to_owned(),
            events: self.failures.lock().clone(),
            ..Trigger::default()
        });
        Ok(())
    }
}

fn attempts(run: &v1::Run) -> u32 {
    run.steps.iter().map(|step| step.attempt).sum()
}
