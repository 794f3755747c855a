//! A failed step stops tasks with `on_crash: fail`. I23 checks that neither a parent's retry nor a skip repeats them.

use std::{sync::Arc, time::Duration};

use quorus_check::record::{Call, Evidence, Prediction, Shape, StepShape};
use quorus_sdk::v1::{self, EventType, RunStatus, StepStatus};
use serde_json::json;

use crate::{
    activities::{Activity, Caller, Driver, data::retention, shape, step, workflow},
    scene::Scene,
    story::Story,
    world::World,
};

const CHILD: &str = "stopped";
const PARENT: &str = "retrying";
const HELD: &str = "held";
const STEPS: &str = "steps: [\
    {id: pay, task: {type: work, on_crash: fail}, with: {ms: 9000}}, \
    {id: mail, task: {type: work, on_crash: fail}, with: {ms: 9000}}, \
    {id: fails, task: {type: work}, with: {ms: 2000, fails: 99}, retry: {max_attempts: 1}}]";
const RETRY: &str = "steps: [{id: child, workflow: {name: stopped}, retry: {max_attempts: 3, initial_interval: 1s, jitter: none}}]";

struct Doubts {
    retention: String,
}

pub(crate) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Doubts { retention: retention::field(scene) })
}

/// Skips the steps of a held run one by one, until it has ended.
async fn skip_all(caller: &Caller, run_id: &str) -> anyhow::Result<()> {
    let is_held = |run: &v1::Run| run.status() == RunStatus::NeedsAttention;
    while let Some(run) = caller.wait_until(run_id, is_held).await.filter(is_held) {
        let with = |status| run.steps.iter().find(|step| step.status() == status).map(|step| step.step.clone());
        let Some(step) = with(StepStatus::Failed).or_else(|| with(StepStatus::Cancelled)) else {
            anyhow::bail!("{run_id} has no step to skip")
        };
        let reason = format!("checked-{}", run.sequence);
        let (run_id, request_id) = (run_id.to_owned(), reason.clone());
        let request =
            v1::SkipStepRequest { run_id: run_id.clone(), step: step.clone(), reason: reason.clone(), request_id, ..Default::default() };
        let call = Call::Repair { run_id, repair: "skip".to_owned(), step, reason, then: Prediction::default() };
        let asked = caller.ask_until_known(call, || caller.client.skip_step(request.clone())).await;
        anyhow::ensure!(asked.done().is_some(), "the skip of {} in {} was refused", request.step, request.run_id);
        caller.story.count("doubts.skips", 1);
    }
    Ok(())
}

impl Activity for Doubts {
    fn definitions(&self) -> Vec<String> {
        let child = format!("{}{STEPS}", self.retention);
        vec![workflow(CHILD, &child), workflow(PARENT, RETRY), workflow(HELD, &format!("on_failure: hold, {STEPS}"))]
    }

    fn shapes(&self) -> Vec<Shape> {
        let once = |path| StepShape { at_most_once: true, ..step(path, "task", &[]) };
        let steps = vec![once("pay"), once("mail"), StepShape { attempts_max: 1, ..step("fails", "task", &[]) }];
        vec![
            shape(CHILD, steps.clone(), "RUN_STATUS_FAILED"),
            shape(PARENT, vec![step("child", "workflow", &[])], "RUN_STATUS_FAILED"),
            shape(HELD, steps, "RUN_STATUS_NEEDS_ATTENTION"),
        ]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let mut number = 0;
            while caller.pause(if number == 0 { 6_000 } else { 20_000 }).await && caller.left() > Duration::from_secs(5) {
                number += 1;
                for name in [PARENT, HELD] {
                    caller.start(name, &format!("{name}-{number}"), json!({})).await;
                }
                skip_all(&caller, &format!("{HELD}-{number}")).await?;
            }
            Ok(())
        })
    }

    fn add_to(&self, world: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        for (name, counted) in [(CHILD, "doubts.retrying"), (HELD, "doubts.held")] {
            let events = evidence.histories().into_values().filter(|run| run.workflow == name).flat_map(|run| &run.events);
            let ends = events.filter(|event| event.r#type() == EventType::AttemptEnded && event.step != "fails");
            world.story.count(counted, ends.filter(|end| end.outcome != "succeeded").count());
        }
        Ok(())
    }
}
