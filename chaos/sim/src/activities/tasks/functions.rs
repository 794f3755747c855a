//! Durable functions record steps, and wait for times, signals and child runs. Some fail within a step, are cancelled, or lose
//! their worker in their last attempt. Then their steps are undone. I30 judges what they have seen.

use std::{sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Evidence, Shape, StepShape, journal::Note};
use quorus_sdk::{TaskContext, TaskError, WorkerBuilder};
use quorus_workload::tasks::LedgerWriter;
use serde_json::{Value, json};

use super::{Witness, endings, interrupted, several, worker_kills};
use crate::{
    activities::{Activity, Caller, Driver, data::retention, repairs, shape, step, workflow},
    plan::FaultKind,
    scene::Scene,
    story::{self, Story},
    world::World,
};

/// Each workflow with its `on_crash`, and whether the last step of its function fails.
const WORKFLOWS: [(&str, &str, bool); 3] =
    [("function", "retry", false), ("function-once", "fail", false), ("function-failing", "retry", true)];
pub(super) const CHILD: &str = "double";
const STEP_TIME: Duration = Duration::from_secs(3);
const WAIT_MS: u64 = 2_000;

struct Functions {
    retention: String,
    witness: Witness,
}

pub(crate) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Functions { retention: retention::field(scene), witness: Witness::default() })
}

impl Functions {
    async fn function(self: Arc<Self>, context: TaskContext) -> Result<Value, TaskError> {
        let input: Value = context.input()?;
        let returned = |call: &str, value: &Value| self.witness.note(&context, Note::Returned(call.to_owned(), value.clone()));
        self.step(&context, "reserve", false).await?;
        self.witness.note(&context, Note::Waits("wait".to_owned(), WAIT_MS));
        context.wait(Duration::from_millis(WAIT_MS)).await?;
        returned("wait", &Value::Null);
        let signal = context.receive(&["go"], None).await?.map(|signal| signal.value).unwrap_or_default();
        returned("receive", &signal);
        self.step(&context, "charge", false).await?;
        let doubled: Value = context.child(CHILD, &json!({"n": signal})).await?.map_err(TaskError::Failed)?;
        returned(CHILD, &doubled);
        if doubled != input["doubled"] {
            return Err(TaskError::failed("WrongValue", format!("the signal and the child gave {doubled}")).non_retryable());
        }
        context.publish("doubled", &doubled).await?;
        returned("doubled", &doubled);
        self.step(&context, "ship", input["is_failing"] == true).await?;
        Ok(doubled)
    }

    /// A step with an undo. Each execution has another result.
    async fn step(&self, context: &TaskContext, name: &str, fails: bool) -> Result<(), TaskError> {
        context.add_undo(name, &name).await?;
        let work = async {
            self.witness.note(context, Note::Began(name.to_owned()));
            tokio::select! {
                biased;
                _ = context.cancelled() => Err(TaskError::Cancelled { nothing_done: false }),
                () = tokio::time::sleep(STEP_TIME) => {
                    if fails { Err(TaskError::failed("Planned", "as the input says")) } else { Ok(json!(story::now_us())) }
                }
            }
        };
        let result = context.step(name, work).await?;
        self.witness.note(context, Note::Returned(name.to_owned(), result));
        Ok(())
    }

    async fn undo(self: Arc<Self>, context: TaskContext) -> Result<Value, TaskError> {
        for entry in context.task().undo.iter().rev() {
            let undo = async {
                self.witness.note(&context, Note::Undid(entry.undo.clone()));
                Ok(json!(story::now_us()))
            };
            let result = context.step(&entry.undo, undo).await?;
            self.witness.note(&context, Note::Returned(entry.undo.clone(), result));
        }
        Ok(Value::Null)
    }
}

impl Activity for Functions {
    fn definitions(&self) -> Vec<String> {
        let functions = WORKFLOWS.map(|(name, on_crash, _)| {
            let task = format!("task: {{type: function, children: [{CHILD}], on_crash: {on_crash}}}, with: '${{input}}'");
            let rest = "retry: {max_attempts: 2, jitter: none}, compensate: {task: {type: function.undo}}";
            workflow(name, &format!("{}steps: [{{id: main, {task}, {rest}}}]", self.retention))
        });
        let child = format!("{}steps: [{{id: rest, wait: {{for: 300ms}}}}], output: '${{input.n * 2}}'", self.retention);
        [workflow(CHILD, &child)]
            .into_iter()
            .chain(functions)
            .chain(several::definitions(&self.retention))
            .chain(endings::definitions())
            .collect()
    }

    fn shapes(&self) -> Vec<Shape> {
        let functions = WORKFLOWS.map(|(name, on_crash, fails)| {
            let main = StepShape { compensated: true, attempts_max: 2, at_most_once: on_crash == "fail", ..step("main", "task", &[]) };
            shape(name, vec![main], if fails { "RUN_STATUS_FAILED" } else { "RUN_STATUS_SUCCEEDED" })
        });
        [shape(CHILD, vec![step("rest", "wait", &[])], "RUN_STATUS_SUCCEEDED")]
            .into_iter()
            .chain(functions)
            .chain(several::shapes())
            .chain(endings::shapes())
            .collect()
    }

    fn faults(&self, scene: &Scene) -> Vec<(Duration, Duration, FaultKind)> {
        worker_kills(scene, &mut Rng::for_purpose(scene.seed, "faults of functions"), 16_000).into_iter().take(2).collect()
    }

    fn register(self: Arc<Self>, worker: WorkerBuilder, _: &LedgerWriter) -> WorkerBuilder {
        let other = self.clone();
        worker
            .register(several::WORKFLOW, several::function)
            .register(endings::WORKFLOW, endings::function)
            .register("function", move |context: TaskContext| self.clone().function(context))
            .register("function.undo", move |context: TaskContext| other.clone().undo(context))
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let first = caller.dice().index(2);
            let endings = repairs::spread(&caller, 30, |number| endings::play(&caller, first + number));
            futures::try_join!(play(&caller), endings).map(drop)
        })
    }

    fn add_to(&self, world: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        self.witness.add_to(evidence);
        world.story.count("functions.interrupted", interrupted(evidence, "function"));
        world.story.count("functions.undone", evidence.journals.iter().filter(|noted| matches!(noted.note, Note::Undid(_))).count());
        Ok(())
    }
}

async fn play(caller: &Caller) -> anyhow::Result<()> {
    let mut dice = caller.dice();
    for number in dice.index(WORKFLOWS.len()).. {
        let (name, _, fails) = WORKFLOWS[number % WORKFLOWS.len()];
        let run_id = format!("{name}-{number}");
        caller.start(name, &run_id, json!({"is_failing": fails, "doubled": 2 * number})).await;
        // The signal comes before or after the function waits for it.
        if dice.percent(60) {
            several::start(caller, number).await;
        }
        caller.pause(4_000).await;
        caller.signal(&run_id, "go", &format!("signal-{run_id}"), Some(json!(number))).await;
        caller.pause(5_000).await;
        if dice.percent(20) {
            caller.cancel(&run_id).await;
        }
        if caller.left() < 3 * STEP_TIME {
            break;
        }
    }
    Ok(())
}
