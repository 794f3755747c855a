//! Two clients apply and prune versions of one set at the same moments. I22 judges what the disks have ten times a second.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use prost::Message as _;
use quorus_check::{
    InvariantResult,
    invariants::i22_whole_commits::{self, Commits, Members},
    record::Evidence,
};
use quorus_node_state::system::SystemStore;
use quorus_raft::disk::Disk;
use quorus_sdk::v1;

use crate::{
    activities::{Activity, Caller, Driver, definition},
    harvest,
    plan::Target,
    scene::Scene,
    story::Story,
    world::{World, net},
};

/// The name of the set and of its namespace.
const SET: &str = "synced";
/// The workflows of each commit. The next commit prunes one of them, and adds another.
const MEMBERS: usize = 4;

#[derive(Default)]
struct Sets {
    commits: Mutex<Commits>,
    /// By machine.
    watched: Mutex<BTreeMap<u64, Watched>>,
}

/// A replica of group 0. It stays open, because opening it reads all definitions.
struct Watched {
    disk: Arc<dyn Disk>,
    store: SystemStore,
    index: u64,
}

pub(crate) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Sets::default())
}

impl Activity for Sets {
    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            while caller.pause(9_000).await {
                caller.cue(Target::Leader(0));
                let (one, other) = futures::join!(self.commit(&caller), self.commit(&caller));
                one.and(other)?;
            }
            while !self.commit(&caller).await? {
                anyhow::ensure!(super::waits(&caller).await, "no commit is accepted after the faults");
            }
            Ok(())
        })
    }

    fn look(&self, world: &World) -> anyhow::Result<()> {
        let mut all = self.watched.lock();
        for machine in world.inhabited() {
            let disk: Arc<dyn Disk> = machine.disk();
            let Some((_, index)) = harvest::applied(&disk, 0)? else { continue };
            let watched = match all.remove(&machine.number).filter(|watched| Arc::ptr_eq(&watched.disk, &disk)) {
                Some(watched) => watched,
                None => Watched { store: SystemStore::open(disk.clone())?, disk, index: 0 },
            };
            if watched.index != index {
                self.commits.lock().seen.entry(members(&watched.store)?).or_insert_with(|| net::host(machine.number));
            }
            all.insert(machine.number, Watched { index, ..watched });
        }
        Ok(())
    }

    fn judge(&self, _: &Evidence) -> Vec<InvariantResult> {
        vec![i22_whole_commits::judge(&self.commits.lock())]
    }
}

impl Sets {
    /// Sends the next version. True if it was acknowledged.
    async fn commit(&self, caller: &Caller) -> anyhow::Result<bool> {
        let number = self.commits.lock().sent.len();
        let members: Members = (number..number + MEMBERS).map(|member| (format!("part-{}", member % (2 * MEMBERS)), number)).collect();
        let definitions = members.keys().map(|name| member(name, number)).collect::<anyhow::Result<_>>()?;
        self.commits.lock().sent.push(members);
        let commit = v1::Commit { namespace: SET.to_owned(), definitions, set: SET.to_owned(), prune: true, ..Default::default() };
        let is_done = caller.client.apply_definitions(v1::ApplyDefinitionsRequest { commit: Some(commit), principal: None }).await.is_ok();
        self.commits.lock().acknowledged += u64::from(is_done);
        caller.story.count("sets.commits", is_done.into());
        Ok(is_done)
    }
}

/// A workflow whose description is the number of its commit.
fn member(name: &str, number: usize) -> anyhow::Result<v1::AnyDefinition> {
    let metadata = format!("{{name: {name}, namespace: {SET}, description: '{number}'}}");
    definition(&format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {metadata}\nspec: {{steps: [{{id: a, set: 1}}]}}"))
}

fn members(store: &SystemStore) -> anyhow::Result<Members> {
    let mut members = Members::new();
    for latest in store.list_workflows(SET, None, 2 * MEMBERS)?.workflows {
        members.insert(latest.name, v1::Workflow::decode(latest.workflow)?.metadata.unwrap_or_default().description.parse()?);
    }
    Ok(members)
}
