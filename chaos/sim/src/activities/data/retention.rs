//! Runs are removed seconds after their end, or are purged. Other activities take part with [`field`] and [`purge`].
//!
//! Replicas delete eight or more neighbouring runs as a range. So the driver starts such a series in one shard, lets it
//! end at one time, and puts runs that stay before and behind it.

use std::sync::Arc;

use futures::future::join_all;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{Answer, Call, Evidence, Shape};
use quorus_engine::{Millis, Timestamp};
use quorus_node_state::store::ShardStore;
use quorus_rules::RunHash;
use quorus_sdk::v1::{self, any_definition::Definition};
use serde_json::json;

use crate::{
    activities::{Activity, Caller, Driver, definition, shape, step, workflow},
    features::Feature,
    harvest,
    plan::Target,
    scene::Scene,
    story::{self, Story},
    world::{World, chance},
};

const BRIEF: &str = "expiring";
const KEPT: &str = "neighbour";
/// The workflows of a series, each with the number of runs that are started at once.
const SERIES: [(&str, usize); 4] = [(KEPT, 1), (BRIEF, 9), (KEPT, 1), (BRIEF, 1)];
/// The time from the first start of a series to the end of its runs.
const ENDS_AFTER_MS: u64 = 3_000;
/// The nodes' own retention is at least so long.
const DEFAULT: Millis = Millis(7 * 24 * 3_600_000);

struct Retention {
    field: String,
}

pub(crate) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Retention { field: field(scene) })
}

fn seconds(scene: &Scene) -> u64 {
    Rng::for_purpose(scene.seed, "time of retention").between(1, 6)
}

/// The beginning of the spec of a workflow whose runs expire soon, if the seed has this feature.
pub(crate) fn field(scene: &Scene) -> String {
    if scene.features.has(Feature::Retention) { format!("retention: {}s, ", seconds(scene)) } else { String::new() }
}

/// Purges a run, if the seed has this feature.
pub(crate) async fn purge(caller: &Caller, run_id: &str) {
    if caller.scene.features.has(Feature::Retention) {
        let request = v1::PurgeRunRequest { run_id: run_id.to_owned(), ..Default::default() };
        let send = || caller.client.purge_run(request.clone());
        let asked = caller.record(Call::Purge { run_id: run_id.to_owned() }, u32::MAX, send, |_| Answer::default()).await;
        caller.story.count("retention.purged", usize::from(asked.done().is_some()));
    }
}

fn wall_ms() -> u64 {
    chance::WALL_AT_ZERO_S * 1000 + story::now_us() / 1000
}

/// Starts a series, and returns the ids of its runs that stay.
async fn start_series(caller: &Caller, series: u64, shard: u32) -> Vec<String> {
    let ends_ms = wall_ms() + ENDS_AFTER_MS;
    let ids = (0..).map(|number| format!("series-{series}-{number}"));
    let mut ids = ids.filter(|id| RunHash::of("default", id).shard(caller.scene.shards) == shard);
    let mut kept = Vec::new();
    for (name, count) in SERIES {
        // The first neighbour is still open when the series is removed.
        let until_ms = if kept.is_empty() { ends_ms + (seconds(&caller.scene) + 2) * 1000 } else { ends_ms };
        let until = prost_types::Timestamp { seconds: until_ms.div_ceil(1000).cast_signed(), nanos: 0 }.to_string();
        let ids: Vec<String> = ids.by_ref().take(count).collect();
        // With 512 bytes, the input has a row of its own.
        join_all(ids.iter().map(|id| caller.start(name, id, json!({"until": until, "text": format!("{id:.<512}")})))).await;
        kept.extend(ids.into_iter().filter(|_| name == KEPT));
    }
    kept
}

impl Activity for Retention {
    fn definitions(&self) -> Vec<String> {
        let steps = "steps: [{id: rest, wait: {until: '${input.until}'}}]";
        vec![workflow(BRIEF, &format!("{}{steps}", self.field)), workflow(KEPT, steps)]
    }

    fn shapes(&self) -> Vec<Shape> {
        [BRIEF, KEPT].map(|name| shape(name, vec![step("rest", "wait", &[])], "RUN_STATUS_SUCCEEDED")).into()
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let (mut dice, mut series) = (caller.dice(), 0);
            while caller.pause(if series == 0 { 8_000 } else { 35_000 }).await {
                series += 1;
                let shard = u32::try_from(dice.between(1, caller.scene.shards.into()))?;
                let kept = start_series(&caller, series, shard).await;
                // The first purge is too early, unless a fault delays it.
                purge(&caller, &kept[0]).await;
                caller.wait_until(&kept[0], |_| false).await;
                caller.cue(Target::Leader(shard));
                purge(&caller, &kept[0]).await;
                join_all(kept.iter().map(|id| caller.get(id))).await;
            }
            Ok(())
        })
    }

    fn unfinished(&self, world: &World) -> anyhow::Result<Vec<String>> {
        // I29 judges the runs that were due earlier, and those of the last seconds need not be waited for.
        let ago = |ms: u64| Timestamp((wall_ms() - ms).cast_signed());
        let mut unfinished = Vec::new();
        for shard in 1..=world.scene.shards {
            let Some(disk) = harvest::furthest(world, shard)? else { continue };
            let due = ShardStore::new(disk, shard).expired_runs(ago(60_000)..=ago(5_000), DEFAULT, None, 1)?;
            unfinished.extend(due.runs.iter().map(|run| format!("run {} is due for removal", run.uid)));
        }
        Ok(unfinished)
    }

    fn add_to(&self, world: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        for text in world.activities.iter().flat_map(|activity| activity.definitions()).filter(|text| text.contains(&self.field)) {
            if let Some(Definition::Workflow(v1::Workflow { metadata: Some(metadata), .. })) = definition(&text)?.definition {
                evidence.stored.retention_ms.insert(metadata.name, seconds(&world.scene) * 1000);
            }
        }
        Ok(())
    }
}
