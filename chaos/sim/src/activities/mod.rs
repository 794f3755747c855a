//! The loads of features. Each is an [`Activity`], with one file and one row in [`ROWS`].
//!
//! An activity runs during the faults and beside all others. Its calls are recorded by a [`Caller`], and its tasks run on the
//! usual workers. So all invariants judge its runs.
//!
//! The order in a seed:
//!
//! 1. The cluster starts, and the definitions are applied.
//! 2. The faults begin, and so does [`Activity::drive`].
//! 3. The faults are healed. Each driver must return, each run must end, and nothing may stay [`Activity::unfinished`].
//! 4. The evidence is collected and judged.
//!
//! Invariant: names of workflows and ids of runs are unique across activities and namespaces.

mod automation;
mod caller;
mod data;
mod definitions;
mod migration;
mod notifiers;
mod operations;
mod progress;
mod repairs;
mod routes;
mod services;
mod single_tries;
mod tasks;
mod watches;

use std::{sync::Arc, time::Duration};

use futures::future::LocalBoxFuture;
use quorus_chaos_base::random::Rng;
use quorus_check::{
    InvariantResult,
    record::{Evidence, Shape},
};
use quorus_node_base::config::Config;
use quorus_sdk::WorkerBuilder;
use quorus_workload::tasks::LedgerWriter;

pub(crate) use self::{
    caller::{Asked, Caller, payload, start_request},
    definitions::{definition, document, shape, step, workflow},
};
use crate::{
    features::{Feature, admin},
    plan::{FaultKind, QUIET_END},
    scene::Scene,
    story::Story,
    world::World,
};

/// The host of all drivers, and of the other clients without a region. No fault kills it.
pub(crate) const HOST: &str = "activities";
/// The time between two calls of [`Activity::look`].
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Makes the activity of a seed.
type New = fn(&Scene, &Story) -> Arc<dyn Activity>;

/// Each activity with the feature that turns it on. A feature may have several.
const ROWS: &[(Feature, New)] = &[
    (Feature::Operations, operations::runs::new),
    (Feature::Operations, operations::settings::new),
    (Feature::Retention, data::retention::new),
    (Feature::LargeValues, data::large_values::new),
    (Feature::Search, data::search::new),
    (Feature::EarlyPurges, data::erasures::new),
    (Feature::Functions, tasks::functions::new),
    (Feature::LongTasks, tasks::long::new),
    (Feature::Once, tasks::once::new),
    (Feature::Doubts, tasks::doubts::new),
    (Feature::Stops, tasks::stops::new),
    (Feature::Misbehaving, tasks::misbehaving::new),
    (Feature::Repairs, repairs::new),
    (Feature::Migration, migration::new),
    (Feature::Services, services::new),
    (Feature::Notifiers, notifiers::new),
    (Feature::Sick, progress::new),
    (Feature::Schedules, automation::schedules::new),
    (Feature::Triggers, automation::triggers::new),
    (Feature::Limits, automation::limits::new),
    (Feature::Keys, automation::keys::new),
    (Feature::Sets, automation::sets::new),
    (Feature::Pruning, automation::pruning::new),
    (Feature::Watches, watches::new),
    (Feature::SingleTries, single_tries::new),
    (Feature::Regions, routes::new),
    (Feature::Stops, tasks::usual::new),
    (Feature::Triggers, automation::denials::new),
];

/// The future of a driver: `Box::pin(async move { … })`.
pub(crate) type Driver<'a> = LocalBoxFuture<'a, anyhow::Result<()>>;

/// The load of a feature. The value outlives the deaths of all hosts, so it can keep what its driver and its tasks have seen.
pub(crate) trait Activity: Send + Sync {
    /// YAML documents of any kind, which are applied as one commit before the driver begins. See [`workflow`] and [`document`].
    fn definitions(&self) -> Vec<String> {
        Vec::new()
    }

    /// The shapes of its workflows. See [`shape`] and [`step`].
    fn shapes(&self) -> Vec<Shape> {
        Vec::new()
    }

    /// Faults on top of the seed's own: when each begins, counted from the first moment of the faults, and how long it lasts.
    fn faults(&self, _scene: &Scene) -> Vec<(Duration, Duration, FaultKind)> {
        Vec::new()
    }

    /// Changes the settings of a node, at each of its starts.
    fn configure(&self, _config: &mut Config) {}

    /// Adds types of tasks to a worker, at each of its starts. The worker itself writes each begin and end to the ledger.
    /// The type `work` of [`crate::load::work`] is always there.
    fn register(self: Arc<Self>, worker: WorkerBuilder, _ledger: &LedgerWriter) -> WorkerBuilder {
        worker
    }

    /// Makes calls while [`Caller::goes_on`]. Then it does what its runs need to end, and returns. An error fails the seed.
    fn drive(&self, caller: Caller) -> Driver<'_>;

    /// Looks at the hosts and disks, from the first fault to the end. It is called often, so it must be cheap.
    fn look(&self, _world: &World) -> anyhow::Result<()> {
        Ok(())
    }

    /// What the cluster still has to do when all drivers have returned and all runs have ended. What stays is a violation.
    fn unfinished(&self, _world: &World) -> anyhow::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Adds what it has seen to the evidence, which has all operations, ledgers and replicas by then.
    fn add_to(&self, _world: &World, _evidence: &mut Evidence) -> anyhow::Result<()> {
        Ok(())
    }

    /// The results of invariants that [`quorus_check::judge`] does not call.
    fn judge(&self, _evidence: &Evidence) -> Vec<InvariantResult> {
        Vec::new()
    }
}

/// Times for [`Activity::faults`], about `mean_ms` apart. Each leaves the time that it `needs` before the faults end.
fn fault_times(scene: &Scene, dice: &mut Rng, mean_ms: u64, needs: Duration) -> Vec<Duration> {
    let next = |at: &Duration| Some(*at + Duration::from_millis(dice.between(mean_ms / 2, mean_ms * 3 / 2)));
    std::iter::successors(Some(Duration::ZERO), next).skip(1).take_while(|at| *at + needs + QUIET_END <= scene.turmoil).collect()
}

/// The activities of a seed, each with a unique name.
#[derive(Clone, Default)]
pub(crate) struct Activities(Vec<(String, Arc<dyn Activity>)>);

impl Activities {
    /// Makes the activities of a scene's features.
    pub(crate) fn of(scene: &Scene, story: &Story) -> Self {
        let chosen = ROWS.iter().enumerate().filter(|(_, (feature, _))| scene.features.has(*feature));
        let named = chosen.map(|(row, (feature, new))| {
            let earlier = ROWS[..row].iter().filter(|(other, _)| other == feature).count();
            (format!("{}{}", feature.name(), "+".repeat(earlier)), new(scene, story))
        });
        Self(named.collect())
    }

    /// The activities in the order of their rows.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<dyn Activity>> {
        self.0.iter().map(|(_, activity)| activity)
    }

    /// What any of them calls unfinished, with its name in front.
    pub(crate) fn unfinished(&self, world: &World) -> anyhow::Result<Vec<String>> {
        let mut all = Vec::new();
        for (name, activity) in &self.0 {
            all.extend(activity.unfinished(world)?.into_iter().map(|what| format!("{name}: {what}")));
        }
        Ok(all)
    }

    /// Starts all drivers on the host that calls this.
    pub(crate) fn start(self, scene: &Arc<Scene>, story: &Story) -> turmoil::Result {
        let clients = (0..scene.nodes).map(|first| caller::client(scene, HOST, first)).collect::<Result<Vec<_>, _>>()?;
        // Commits at the same moment would make each other stale.
        let turn = Arc::new(tokio::sync::Mutex::new(()));
        for ((name, activity), client) in self.0.into_iter().zip(clients.iter().cycle()) {
            let caller = Caller::with(&name, client.clone(), scene.clone(), story.clone());
            let (story, turn) = (story.clone(), turn.clone());
            let load = story.load(&name);
            tokio::task::spawn_local(async move {
                let driven = async {
                    admin::ready().await;
                    let turn = turn.lock().await;
                    caller.apply(&activity.definitions()).await?;
                    drop(turn);
                    load.begin().await;
                    activity.drive(caller).await
                };
                if let Err(error) = driven.await {
                    story.find(format!("{name}: {error:#}"));
                }
                load.end();
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::features::Features;

    #[test]
    fn all_definitions_can_be_read_and_no_two_shapes_have_one_name() {
        let scene = Scene::with(1, Duration::from_secs(60), Features::all());
        let mut names: BTreeSet<String> = crate::load::work::shapes().into_keys().collect();
        let mut wrong = Vec::new();
        for activity in Activities::of(&scene, &Story::default()).iter() {
            wrong.extend(activity.definitions().iter().filter_map(|text| definition(text).err()).map(|error| error.to_string()));
            wrong.extend(activity.shapes().into_iter().map(|shape| shape.workflow).filter(|name| !names.insert(name.clone())));
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
