//! Attempts are ended from outside in each way.
//!
//! Their tasks work on until their grace period or their lease is over. I7 checks that nothing is undone before.

use std::{sync::Arc, time::Duration};

use quorus_check::record::{Shape, StepShape};
use serde_json::json;

use crate::{
    activities::{Activity, Caller, Driver, data::retention, shape, step, workflow},
    scene::Scene,
    story::Story,
};

const UNDONE: &str = "compensate: {task: {type: work}, with: {ms: 50}}";
const FAILED: &str = "RUN_STATUS_FAILED";

/// The spec and the shape of each workflow.
struct Stops(Vec<(String, Shape)>);

/// A step that ends only if it is stopped, with further fields.
fn stubborn(fields: &str) -> String {
    let task = "task: {type: work, cancel_grace: 3s}, with: {ms: 600000, stubborn: true}";
    format!("{{id: stubborn, {task}, retry: {{max_attempts: 2, jitter: none}}, {fields}{UNDONE}}}")
}

pub(crate) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    let (plain, undone) = (stubborn(""), |path| StepShape { compensated: true, ..step(path, "task", &[]) });
    let alone = |name| shape(name, vec![undone("stubborn")], FAILED);
    let racing = |step| StepShape { within: "race".to_owned(), ..step };
    let race =
        vec![step("race", "group", &[]), racing(undone("stubborn")), racing(StepShape { wait_ms: 5_000, ..step("wins", "wait", &[]) })];
    let workflows = [
        (format!("[{}]", stubborn("attempt_timeout: 2s, ")), alone("late-attempt")),
        (format!("[{}]", stubborn("heartbeat_timeout: 2s, ")), alone("silent-attempt")),
        (format!("[{}]", stubborn("timeout: 6s, ")), alone("late-step")),
        (format!("[{plain}], timeout: 6s"), alone("late-run")),
        (
            format!(
                "[{{id: child, workflow: {{name: late-step}}, timeout: 3s}}, {{id: quick, task: {{type: work}}, with: {{ms: 50}}, {UNDONE}}}]"
            ),
            shape("late-child", vec![step("child", "workflow", &[]), undone("quick")], FAILED),
        ),
        (
            format!("[{plain}, {{id: fails, task: {{type: work}}, with: {{ms: 4000, fails: 99}}, retry: {{max_attempts: 1}}}}]"),
            shape("failed-sibling", vec![undone("stubborn"), step("fails", "task", &[])], FAILED),
        ),
        (
            format!("[{{id: race, group: {{race: true, steps: [{plain}, {{id: wins, wait: {{for: 5s}}}}]}}}}]"),
            shape("lost-race", race, "RUN_STATUS_SUCCEEDED"),
        ),
    ];
    Arc::new(Stops(workflows.map(|(steps, shape)| (format!("{}steps: {steps}", retention::field(scene)), shape)).into()))
}

impl Activity for Stops {
    fn definitions(&self) -> Vec<String> {
        self.0.iter().map(|(spec, shape)| workflow(&shape.workflow, spec)).collect()
    }

    fn shapes(&self) -> Vec<Shape> {
        self.0.iter().map(|(_, shape)| shape.clone()).collect()
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let mut dice = caller.dice();
            let mut number = dice.index(self.0.len());
            while caller.pause(8_000).await && caller.left() > Duration::from_secs(5) {
                number += 1;
                let name = &self.0[number % self.0.len()].1.workflow;
                let run_id = format!("{name}-{number}");
                caller.start(name, &run_id, json!({})).await;
                if dice.percent(15) {
                    caller.pause(3_000).await;
                    caller.cancel(&run_id).await;
                }
            }
            Ok(())
        })
    }
}
