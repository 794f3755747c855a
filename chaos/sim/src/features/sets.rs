//! The feature in which sets of definitions are applied under faults, and the invariant I22: no replica has half of a commit.
//!
//! This happens after the other faults, because each kill is aimed at a commit that is under way.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prost::Message as _;
use quorus_chaos_base::random::Rng;
use quorus_check::invariants::i22_whole_commits::{Commits, Members};
use quorus_node_state::system::SystemStore;
use quorus_sdk::{Client, Options, v1};

use super::{Feature, secure};
use crate::{
    harvest,
    scene::Scene,
    world::{KEEPS_ALL, World, net},
};

/// The host of the clients that apply the set.
pub(crate) const HOST: &str = "syncers";
const SET: &str = "synced";
const NAMESPACE: &str = "synced";
/// The workflows of each commit. The next commit prunes one of them, and adds another.
const MEMBERS: usize = 4;
const ROUNDS: u64 = 6;
/// How long the cluster may take until it accepts a commit again.
const ACCEPTS_WITHIN: Duration = Duration::from_secs(60);
const BACK_AFTER: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The clients, as the simulation controls them.
#[derive(Clone, Default)]
pub(crate) struct Syncers(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_wanted: bool,
    commits: Commits,
}

/// Applies one commit after another with two clients at once, while the simulation asks for that.
pub(crate) async fn run(syncers: Syncers, scene: Arc<Scene>) -> turmoil::Result {
    while !syncers.0.lock().is_wanted {
        tokio::time::sleep(BACK_AFTER).await;
    }
    let client = |first| Client::new(Options { endpoints: scene.endpoints(first), ..secure::client_options() });
    tokio::join!(sync(&syncers, client(0)?), sync(&syncers, client(1)?));
    Ok(())
}

async fn sync(syncers: &Syncers, client: Client) {
    loop {
        let members: Members = {
            let sent = &mut syncers.0.lock().commits.sent;
            let number = sent.len();
            sent.push((number..number + MEMBERS).map(|member| (format!("part-{}", member % (2 * MEMBERS)), number)).collect());
            sent[number].clone()
        };
        let definitions = members.iter().map(|(name, number)| definition(name, *number)).collect();
        let commit = v1::Commit { namespace: NAMESPACE.to_owned(), definitions, set: SET.to_owned(), prune: true, ..Default::default() };
        if client.apply_definitions(v1::ApplyDefinitionsRequest { commit: Some(commit), principal: None }).await.is_ok() {
            syncers.0.lock().commits.acknowledged += 1;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// A workflow whose description is the number of its commit.
fn definition(name: &str, number: usize) -> v1::AnyDefinition {
    let text = format!(
        "api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}, description: '{number}'}}\nspec: {{steps: [{{id: a, set: 1}}]}}"
    );
    let workflow = quorus_language::load(&text, name).ok().map(|loaded| loaded.workflow);
    v1::AnyDefinition { definition: workflow.map(v1::any_definition::Definition::Workflow) }
}

/// Kills the leader of group 0 or the clients during commits. Returns what was sent, and what the replicas have had meanwhile.
pub(crate) fn watch_commits(world: &mut World) -> anyhow::Result<Option<Commits>> {
    // These seeds restore or move nodes, so the clients may find none.
    if world.scene.features.has(Feature::Backup) || world.scene.features.has(Feature::Addresses) {
        return Ok(None);
    }
    let mut dice = Rng::for_purpose(world.scene.seed, "sets");
    let syncers = world.syncers.clone();
    let acknowledged = || syncers.0.lock().commits.acknowledged;
    syncers.0.lock().is_wanted = true;
    for round in 0..=ROUNDS {
        let before = acknowledged();
        look_until(world, ACCEPTS_WITHIN, || acknowledged() > before + 1)?;
        if round == ROUNDS {
            break;
        }
        // One of the clients has a commit under way most of the time.
        look_until(world, Duration::from_millis(dice.between(0, 300)), || false)?;
        let leader = harvest::elected(world, 0).and_then(|node| world.machine_of(node)).filter(|_| dice.percent(80));
        let host = leader.map_or_else(|| HOST.to_owned(), net::host);
        world.story.note(format_args!("{host} dies during a commit"));
        world.take_down(&host, Some(world.elapsed() + BACK_AFTER));
        if let Some(machine) = leader {
            net::set_refusing(&host, true);
            world.disk(machine).crash_keeping(if dice.percent(50) { KEEPS_ALL } else { 0 });
            syncers.0.lock().commits.leaders_killed += 1;
        }
    }
    world.take_down(HOST, None);
    Ok(Some(std::mem::take(&mut syncers.0.lock().commits)))
}

/// Runs the simulation until `done` is true or the time is over, and records the members of the set on each disk.
fn look_until(world: &mut World, within: Duration, done: impl Fn() -> bool) -> anyhow::Result<()> {
    let (end, mut next) = (world.elapsed() + within, Duration::ZERO);
    while world.elapsed() < end && !done() {
        world.step()?;
        if world.elapsed() < next {
            continue;
        }
        next = world.elapsed() + LOOK_EVERY;
        for machine in world.inhabited() {
            let mut members = BTreeMap::new();
            for latest in SystemStore::open(machine.disk())?.list_workflows(NAMESPACE, None, 2 * MEMBERS)?.workflows {
                let description = v1::Workflow::decode(latest.workflow)?.metadata.unwrap_or_default().description;
                members.insert(latest.name, description.parse()?);
            }
            world.syncers.0.lock().commits.seen.entry(members).or_insert_with(|| net::host(machine.number));
        }
    }
    Ok(())
}
