//! Clients that each read from a single node, to find stale answers.
//!
//! An ordinary client leaves a node that does not answer, so it never sees what an isolated former
//! leader would answer. A reader stays with its node. It asks about runs for which another client
//! has just received an answer. The node may fail to answer, but must not report an older state
//! than any client was told before.

use std::{sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Call, Ending, Operation};
use quorus_raft::NodeId;
use quorus_sdk::{Client, Options, v1};
use quorus_workload::wire::answer_of;

use super::work;
use crate::{features::secure, scene::Scene, story::Story, world::net};

/// Timeout of a read. It is longer than an isolated leader takes to notice that it lost its
/// leadership.
const PATIENCE: Duration = Duration::from_secs(3);
/// How many of the latest operations a reader chooses from.
const LATELY: usize = 6;

/// Runs one reader per node while faults occur.
pub(crate) async fn run(scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let readers = (1..=scene.nodes).map(|node| stay(node, &scene, &story));
    futures::future::try_join_all(readers).await?;
    Ok(())
}

async fn stay(node: NodeId, scene: &Scene, story: &Story) -> Result<(), quorus_sdk::Error> {
    let client =
        Client::new(Options { endpoints: vec![net::url(node)], timeout: PATIENCE, try_timeout: PATIENCE, ..secure::client_options() })?;
    let mut dice = Rng::for_purpose(scene.seed, &format!("reader at node {node}"));
    let pace = dice.between(400, 2500);
    // A client in the evidence has one call at a time. After a call with an unknown outcome, the
    // reader continues under another client name.
    let mut lives = 0;
    while !story.look(|told| told.is_healed) {
        tokio::time::sleep(Duration::from_millis(dice.around(pace))).await;
        let Some(run_id) = story.look(|told| lately(&told.operations, &mut dice)) else { continue };
        let id = story.invoke(&format!("reader-{node}.{lives}"), Call::Get { run_id: run_id.clone(), stale: false });
        let ending = match client.get_run(v1::GetRunRequest { run_id, ..Default::default() }).await {
            Ok(run) => Ending::Ok(answer_of(Some(&run))),
            Err(error) if work::is_answer(&error, false) => Ending::Fail { reason: error.reason().to_owned() },
            Err(error) => Ending::Info { what: work::kind_of(&error) },
        };
        lives += u64::from(matches!(ending, Ending::Info { .. }));
        story.end(id, ending, |_| {});
    }
    Ok(())
}

/// The run id of a random recent operation of a permanent client that succeeded; None if there is none.
fn lately(operations: &[Operation], dice: &mut Rng) -> Option<String> {
    let done: Vec<&Operation> = operations
        .iter()
        .rev()
        .filter(|operation| operation.client.starts_with("client-"))
        .take(LATELY)
        .filter(|operation| matches!(operation.ending, Some(Ending::Ok(_))))
        .collect();
    (!done.is_empty()).then(|| dice.one_of(&done).call.run().to_owned())
}
