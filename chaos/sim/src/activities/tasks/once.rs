//! Tasks have `on_crash: fail`, and their workers die or are cut off.
//!
//! I23 checks that none is repeated, and I7 that an interrupted one counts as in doubt.

use std::{sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Evidence, Shape, StepShape};
use quorus_sdk::LedgerEvent;
use serde_json::json;

use super::{interrupted, worker_kills};
use crate::{
    activities::{Activity, Caller, Driver, data::retention, fault_times, shape, step, workflow},
    plan::FaultKind,
    scene::Scene,
    story::Story,
    world::World,
};

const NAME: &str = "payout";
const TASK: &str = "task: {type: work, on_crash: fail}, with: {ms: '${input.ms}'}";
const UNDONE: &str = "compensate: {task: {type: work}, with: {ms: 50}}";

struct Once {
    retention: String,
}

pub(crate) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Once { retention: retention::field(scene) })
}

impl Activity for Once {
    fn definitions(&self) -> Vec<String> {
        let steps = format!(
            "{{id: reserve, {TASK}, {UNDONE}}}, {{id: charge, needs: [reserve], {TASK}, {UNDONE}}}, \
             {{id: letters, for_each: {{in: '${{[1, 2]}}', max_parallel: 1, steps: [{{id: send, {TASK}}}]}}}}"
        );
        vec![workflow(NAME, &format!("{}steps: [{steps}]", self.retention))]
    }

    fn shapes(&self) -> Vec<Shape> {
        let once = |path, needs, compensated| StepShape { at_most_once: true, compensated, ..step(path, "task", needs) };
        let letters = [step("letters", "for_each", &[]), once("letters[].send", &[], false)];
        vec![shape(NAME, [[once("reserve", &[], true), once("charge", &["reserve"], true)], letters].concat(), "RUN_STATUS_SUCCEEDED")]
    }

    fn faults(&self, scene: &Scene) -> Vec<(Duration, Duration, FaultKind)> {
        let (mut dice, lasts) = (Rng::for_purpose(scene.seed, "faults of once"), scene.lease + Duration::from_secs(5));
        let cut = fault_times(scene, &mut dice, 12_000, lasts).first().map(|at| (*at, lasts, FaultKind::WorkerCut(scene.workers)));
        worker_kills(scene, &mut dice, 30_000).into_iter().chain(cut).collect()
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let mut dice = caller.dice();
            for number in 1.. {
                caller.start(NAME, &format!("{NAME}-{number}"), json!({"ms": dice.between(3_000, 6_000)})).await;
                if !caller.pause(12_000).await {
                    break;
                }
            }
            Ok(())
        })
    }

    fn add_to(&self, world: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        let begun = evidence.ledger.iter().filter(|entry| entry.event == LedgerEvent::Begin && entry.run_id.starts_with(NAME));
        world.story.count("once.begun", begun.count());
        world.story.count("once.interrupted", interrupted(evidence, NAME));
        Ok(())
    }
}
