//! Workers that send outcomes late or twice. I12 judges the answers.
//!
//! They have a queue of their own. When the faults are healed, the usual workers take what is left in it.

use std::{sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Evidence, MISBEHAVING_PREFIX, Operation, Shape};
use quorus_workload::{
    misbehaving::{Misbehaving, Violation},
    recorder::Recorder,
    tasks::TASK_TYPE,
};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::{
    activities::{Activity, Caller, Driver, shape, step, workflow},
    load::site::{self, SimulatedSite},
    scene::Scene,
    story::Story,
    world::World,
};

/// The name of the workflow and of its queue.
const NAME: &str = "misbehaving";
/// The longest pause of a worker between two streams.
const REST: Duration = Duration::from_secs(3);

struct Outcomes {
    recorder: Recorder,
}

pub(crate) fn new(_scene: &Scene, _story: &Story) -> Arc<dyn Activity> {
    Arc::new(Outcomes { recorder: Recorder::new(site::clock()) })
}

impl Outcomes {
    async fn work(&self, caller: &Caller, site: Arc<SimulatedSite>, violation: Violation, lasts: Duration) {
        let name = format!("worker-{MISBEHAVING_PREFIX}{}", violation.word());
        let (ledger, dice) = (site::ledger_writer(&name, &caller.story), Rng::for_purpose(caller.scene.seed, &name));
        let worker = Misbehaving::new(site, self.recorder.clone(), ledger, NAME, violation, dice, REST);
        tokio::time::timeout(lasts, worker.run(CancellationToken::new())).await.ok();
    }
}

impl Activity for Outcomes {
    fn definitions(&self) -> Vec<String> {
        // The task is so long that a late outcome arrives while the next attempt is live.
        vec![workflow(NAME, &format!("steps: [{{id: a, task: {{type: {TASK_TYPE}, queue: {NAME}}}, with: {{ms: 3000, effects: 1}}}}]"))]
    }

    fn shapes(&self) -> Vec<Shape> {
        vec![shape(NAME, vec![step("a", "task", &[])], "RUN_STATUS_SUCCEEDED")]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let site = Arc::new(SimulatedSite::new(caller.scene.clone())?.for_workers());
            let (mut dice, lease) = (caller.dice(), caller.scene.lease);
            let late = *dice.one_of(&[Violation::Late, Violation::Pause]);
            let twice = *dice.one_of(&[Violation::Repeat, Violation::Repeat, Violation::Stutter]);
            let starts = async {
                for number in 1_u64.. {
                    caller.start(NAME, &format!("{NAME}-{number}"), json!({})).await;
                    if !caller.pause(8_000).await || caller.left() < 2 * lease {
                        break;
                    }
                }
            };
            // The late worker gets the first task. Both leave early, so that the seed need not wait for their last leases.
            let first = self.work(&caller, site.clone(), late, caller.left().saturating_sub(3 * lease / 2));
            let second = async {
                tokio::time::sleep(lease.min(caller.left())).await;
                self.work(&caller, site, twice, caller.left().saturating_sub(lease)).await;
            };
            tokio::join!(starts, first, second);
            Ok(())
        })
    }

    fn add_to(&self, _world: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        let ids = evidence.operations.iter().map(|operation| operation.id).max().unwrap_or(0) + 1..;
        evidence.operations.extend(ids.zip(self.recorder.operations()).map(|(id, operation)| Operation { id, ..operation }));
        Ok(())
    }
}
