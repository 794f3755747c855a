//! An operator moves runs to another version of their workflow: while they work, there and back during a pause, and after a failure.
//!
//! Only the second version has the step `added`, so I8 sees which version a run has followed. I11 judges that each request counts once.

use std::sync::Arc;

use quorus_check::record::{Call, Prediction, Shape, StepShape};
use quorus_sdk::v1::{self, RunStatus, StepStatus};
use serde_json::{Value, json};

use super::{
    Activity, Caller, Driver,
    repairs::{Repair, comes_to, done, spread},
    shape, start_request, step, workflow,
};
use crate::{plan::Target, scene::Scene, story::Story};

const WORKFLOW: &str = "migrated";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    WhileWorking,
    ThereAndBack,
    AfterFailure,
}

const CASES: [Case; 3] = [Case::WhileWorking, Case::ThereAndBack, Case::AfterFailure];

pub(super) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Migration)
}

struct Migration;

impl Activity for Migration {
    fn definitions(&self) -> Vec<String> {
        vec![version("\"${input.fails}\"", "")]
    }

    fn shapes(&self) -> Vec<Shape> {
        let check = StepShape { attempts_max: 1, ..step("check", "task", &["go"]) };
        let steps = vec![step("first", "task", &[]), step("go", "signal", &["first"]), check, step("added", "task", &["check"])];
        let mut shape = shape(WORKFLOW, steps, RunStatus::Succeeded.as_str_name());
        shape.predictions.insert(input(Case::AfterFailure).to_string(), Prediction::of(RunStatus::NeedsAttention));
        vec![shape]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            caller.apply(&[version("0", ", {id: added, needs: [check], task: {type: work}, with: {ms: 100}}")]).await?;
            let first = caller.dice().index(CASES.len());
            spread(&caller, 18, |number| play(&caller, format!("{WORKFLOW}-{number}"), CASES[(first + number) % CASES.len()])).await
        })
    }
}

fn version(fails: &str, more_steps: &str) -> String {
    let first = "{id: first, task: {type: work}, with: {ms: 3000}}, {id: go, needs: [first], signal: {name: go}}";
    let check = format!("{{id: check, needs: [go], task: {{type: work}}, with: {{ms: 100, fails: {fails}}}, retry: {{max_attempts: 1}}}}");
    workflow(WORKFLOW, &format!("on_failure: hold, steps: [{first}, {check}{more_steps}]"))
}

fn input(case: Case) -> Value {
    json!({"fails": if case == Case::AfterFailure { 99 } else { 0 }})
}

async fn play(caller: &Caller, id: String, case: Case) -> anyhow::Result<()> {
    // A step that never begins counts as cancelled.
    let [new, old] = [StepStatus::Succeeded, StepStatus::Cancelled].map(|added| Prediction {
        steps: [("added".to_owned(), added.as_str_name().to_owned())].into(),
        ..Prediction::of(RunStatus::Succeeded)
    });
    let start = v1::StartRunRequest { workflow_version: 1, ..start_request(WORKFLOW, &id, &input(case)) };
    let run = done(caller.start_with(start).await, "start", &id)?;
    if case == Case::AfterFailure {
        done(caller.signal(&id, "go", "go", None).await, "signal", &id)?;
        if comes_to(caller, &id, RunStatus::NeedsAttention).await?.is_none() {
            return Ok(());
        }
    }
    caller.pause(2_000).await;
    caller.cue(Target::Leader(run.shard));
    Repair::Migrate(2).send(caller, &id, 0, &new).await?;
    if case == Case::ThereAndBack {
        let request = v1::PauseRunRequest { run_id: id.clone(), request_id: "pause".to_owned(), ..Default::default() };
        done(caller.ask_until_known(Call::Pause { run_id: id.clone() }, || caller.client.pause_run(request.clone())).await, "pause", &id)?;
        Repair::Migrate(1).send(caller, &id, 1, &old).await?;
    }
    // Another leader may have to read the version, and to recognise the request.
    caller.pause(4_000).await;
    Repair::Migrate(2).send(caller, &id, 0, &new).await?;
    if case == Case::AfterFailure {
        Repair::Retry.send(caller, &id, 1, &new).await?;
    } else {
        done(caller.signal(&id, "go", "go", None).await, "signal", &id)?;
    }
    if case == Case::ThereAndBack {
        caller.pause(2_000).await;
        let request = v1::ResumeRunRequest { run_id: id.clone(), request_id: "resume".to_owned(), ..Default::default() };
        done(
            caller.ask_until_known(Call::Resume { run_id: id.clone() }, || caller.client.resume_run(request.clone())).await,
            "resume",
            &id,
        )?;
    }
    comes_to(caller, &id, RunStatus::Succeeded).await?;
    Repair::Migrate(2).send(caller, &id, 0, &new).await
}
