//! Tasks whose queue and region are computed. Each of their attempts must be executed in that region.

use std::sync::Arc;

use quorus_check::record::{Evidence, Shape};
use serde_json::json;

use super::{Activity, Caller, Driver, shape, step, workflow};
use crate::{
    scene::{self, Scene},
    story::Story,
    world::World,
};

const WORKFLOW: &str = "bound";
const TASK: &str = "task: {type: work, queue: '${input.queue}', selectors: {region: '${input.region}'}}, with: {ms: 400}";

struct Routes;

pub(super) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Routes)
}

impl Activity for Routes {
    fn definitions(&self) -> Vec<String> {
        vec![workflow(WORKFLOW, &format!("steps: [{{id: first, {TASK}}}, {{id: second, needs: [first], {TASK}}}]"))]
    }

    fn shapes(&self) -> Vec<Shape> {
        vec![shape(WORKFLOW, vec![step("first", "task", &[]), step("second", "task", &["first"])], "RUN_STATUS_SUCCEEDED")]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let regions = (1..=caller.scene.workers).filter_map(|worker| caller.scene.region_of(&scene::worker(worker)));
            for (number, region) in regions.cycle().enumerate() {
                caller.start(WORKFLOW, &format!("{WORKFLOW}-{region}-{number}"), json!({"queue": "default", "region": region})).await;
                if !caller.pause(8_000).await {
                    break;
                }
            }
            Ok(())
        })
    }

    fn add_to(&self, world: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        for entry in evidence.ledger.iter().filter(|entry| entry.run_id.starts_with(&format!("{WORKFLOW}-"))) {
            let region = world.scene.region_of(entry.worker.split('/').next().unwrap_or_default()).unwrap_or_default();
            if !entry.run_id.starts_with(&format!("{WORKFLOW}-{region}-")) {
                world.story.find(format!("regions: {} in `{region}` has executed a task of {}", entry.worker, entry.run_id));
            }
        }
        Ok(())
    }
}
