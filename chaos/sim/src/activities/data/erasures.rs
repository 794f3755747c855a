//! Nodes scrub, and an operator lets them erase removed data again and again. That purges logs which other replicas still need.
//! Losses of power then show whether a node has purged entries that its own state needs.

use std::{sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_node_base::config::Config;
use quorus_sdk::v1;

use crate::{
    activities::{Activity, Caller, Driver, fault_times},
    plan::{FaultKind, Target},
    scene::Scene,
    story::Story,
};

/// The time between two erasures, and between two scrubs.
const EVERY_MS: u64 = 12_000;

struct Erasures;

pub(crate) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Erasures)
}

impl Activity for Erasures {
    fn configure(&self, config: &mut Config) {
        config.scrub_every = Duration::from_millis(EVERY_MS);
    }

    fn faults(&self, scene: &Scene) -> Vec<(Duration, Duration, FaultKind)> {
        let (mut dice, lasts) = (Rng::for_purpose(scene.seed, "erasures"), Duration::from_millis(500));
        let times = fault_times(scene, &mut dice, 30_000, lasts);
        times.into_iter().map(|at| (at, lasts, FaultKind::PowerLoss(Target::Node(dice.between(1, scene.nodes)), 0))).collect()
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            while caller.pause(EVERY_MS).await {
                if let Ok(erasure) = caller.client.get_erasure(v1::GetErasureRequest {}).await {
                    let states: Vec<_> = erasure.nodes.iter().map(v1::NodeErasure::state).collect();
                    caller.story.note(format_args!("erasure: {states:?}"));
                    caller.story.count("erasures.done", states.iter().filter(|state| **state == v1::ErasureState::Done).count());
                }
                let started = caller.client.start_erasure(v1::StartErasureRequest::default()).await;
                caller.story.count("erasures.started", usize::from(started.is_ok()));
            }
            Ok(())
        })
    }
}
