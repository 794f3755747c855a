//! Tasks last three leases, while the leader of their shard dies again and again.
//!
//! I5 checks that they keep their attempt, I9 that their timeouts are not early, and I30 that they keep their checkpoints.
//! A further attempt works only until a time that the input names, so it does not make the seed longer.

use std::{sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Evidence, Shape, StepShape, journal::Note};
use quorus_rules::RunHash;
use quorus_sdk::{LedgerEntry, LedgerEvent, TaskContext, TaskError, WorkerBuilder};
use quorus_workload::tasks::LedgerWriter;
use serde_json::{Value, json};

use super::Witness;
use crate::{
    activities::{Activity, Caller, Driver, fault_times, shape, step, workflow},
    plan::{FaultKind, Target},
    scene::Scene,
    story::{self, Story},
    world::World,
};

/// A task without timeouts, and one with timeouts that it does not reach.
const LASTING: &str = "long";
/// A task that its timeout ends.
const ENDLESS: &str = "too-long";
/// The shard of the runs.
const SHARD: u32 = 1;
const EFFECT_EVERY: Duration = Duration::from_secs(1);
const EFFECTS_PER_CHECKPOINT: u32 = 12;

struct LongTasks {
    lasts: Duration,
    story: Story,
    witness: Witness,
}

pub(crate) fn new(scene: &Scene, story: &Story) -> Arc<dyn Activity> {
    Arc::new(LongTasks { lasts: 3 * scene.lease, story: story.clone(), witness: Witness::default() })
}

impl LongTasks {
    async fn execute(self: Arc<Self>, context: TaskContext, worker: Arc<str>) -> Result<Value, TaskError> {
        let (began, input) = (story::now(), context.input::<Value>()?);
        let until_us = input["until_us"].as_u64().unwrap_or_default();
        let mut number: u64 = context.last_checkpoint().unwrap_or(0);
        self.witness.note(&context, Note::Resumed(number));
        let work = async {
            while story::now_us() < until_us || (context.task().attempt == 1 && story::now() < began + self.lasts) {
                tokio::time::sleep(EFFECT_EVERY).await;
                self.story.write_down(LedgerEntry::about(context.task(), LedgerEvent::Effect, &worker));
                context.progress();
            }
        };
        let store = async {
            loop {
                tokio::time::sleep(EFFECT_EVERY * EFFECTS_PER_CHECKPOINT).await;
                number += 1;
                match context.try_checkpoint(json!(number)).await {
                    Ok(()) => self.witness.note(&context, Note::Checkpointed(number)),
                    Err(error) => return error,
                }
            }
        };
        tokio::select! {
            biased;
            _ = context.cancelled() => return Err(TaskError::Cancelled { nothing_done: false }),
            error = store => return Err(error.into()),
            () = work => {}
        }
        self.story.count("long.whole_attempts", usize::from(story::now() - began >= self.lasts));
        Ok(input)
    }
}

impl Activity for LongTasks {
    fn definitions(&self) -> Vec<String> {
        let (task, seconds) = ("task: {type: long}, with: '${input}'", self.lasts.as_secs());
        let timeouts = format!("attempt_timeout: {}s, heartbeat_timeout: {}s, retry: {{jitter: none}}", 2 * seconds, seconds * 2 / 3);
        vec![
            workflow(LASTING, &format!("steps: [{{id: plain, {task}}}, {{id: timed, {task}, {timeouts}}}]")),
            workflow(ENDLESS, &format!("steps: [{{id: endless, {task}, timeout: {seconds}s}}]")),
        ]
    }

    fn shapes(&self) -> Vec<Shape> {
        let timed = StepShape { reports_progress: true, ..step("timed", "task", &[]) };
        let endless = StepShape { timeout_ms: self.lasts.as_secs() * 1000, ..step("endless", "task", &[]) };
        vec![
            shape(LASTING, vec![step("plain", "task", &[]), timed], "RUN_STATUS_SUCCEEDED"),
            shape(ENDLESS, vec![endless], "RUN_STATUS_FAILED"),
        ]
    }

    fn faults(&self, scene: &Scene) -> Vec<(Duration, Duration, FaultKind)> {
        // The node is away for long enough that another one is elected.
        let lasts = scene.raft.election_max + Duration::from_secs(1);
        let times = fault_times(scene, &mut Rng::for_purpose(scene.seed, "faults of long tasks"), 16_000, lasts);
        times.into_iter().take(2).map(|at| (at, lasts, FaultKind::Kill(Target::Leader(SHARD)))).collect()
    }

    fn register(self: Arc<Self>, worker: WorkerBuilder, ledger: &LedgerWriter) -> WorkerBuilder {
        let name = ledger.worker.clone();
        worker.register("long", move |context: TaskContext| self.clone().execute(context, name.clone()))
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let ids = (1..).map(|number| format!("long-{number}"));
            let mut ids = ids.filter(|id| RunHash::of("default", id).shard(caller.scene.shards) == SHARD);
            loop {
                let times = [(LASTING, self.lasts), (ENDLESS, caller.left() + 3 * self.lasts)];
                for ((name, time), run_id) in times.into_iter().zip(&mut ids) {
                    caller.start(name, &run_id, json!({"until_us": u64::try_from((story::now() + time).as_micros())?})).await;
                }
                if caller.left() < 2 * self.lasts {
                    return Ok(());
                }
                tokio::time::sleep(self.lasts).await;
            }
        })
    }

    fn add_to(&self, _: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        self.witness.add_to(evidence);
        Ok(())
    }
}
