//! Simulates bursts of clients that start runs at the same moment, far more than the nodes have
//! capacity for. Each call is sent only once.
//!
//! In such a seed the nodes have a small capacity, so that a small burst overloads them. Expected
//! is that excess calls are refused at once, that nothing else suffers, and that the cluster works
//! as before when the burst is over.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_check::record::{Call, Ending, Shape};
use quorus_sdk::{
    Client, Connect, Error, Options, content_digest,
    v1::{self, run_service_client::RunServiceClient},
};
use quorus_workload::wire::answer_of;
use tonic::transport::{Channel, Endpoint};

use super::work;
use crate::{
    activities,
    features::secure,
    scene::Scene,
    story::{self, Story},
    world::net::{self, SimulatedNet},
};

/// Capacity of a node for concurrent changes in a seed with bursts. It is more than the permanent
/// clients need.
pub(crate) const ROOM: usize = 6;
/// Size of a burst, as a multiple of the cluster's capacity.
const TIMES: usize = 16;
/// How often a burst is repeated, at most, while its fault lasts.
const WAVES: u32 = 3;
/// Pause between two repetitions.
const PAUSE: Duration = Duration::from_secs(2);
/// How long a client waits for its answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// How often the host checks whether a burst was requested.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The workflow that the clients start. Its runs end at once.
const WORKFLOW: &str = "moment";

/// Requested bursts. All clones share the same queue.
#[derive(Clone, Default)]
pub(crate) struct Crowd(Arc<Mutex<VecDeque<Burst>>>);

struct Burst {
    fault: u64,
    until: Duration,
}

impl Crowd {
    /// Requests a burst now, repeated until the given simulated time.
    pub(crate) fn comes(&self, fault: u64, until: Duration) {
        self.0.lock().push_back(Burst { fault, until });
    }
}

/// The workflow's shape with its predicted outcome.
pub(crate) fn shape() -> (String, Shape) {
    (WORKFLOW.to_owned(), activities::shape(WORKFLOW, vec![activities::step("only", "set", &[])], "RUN_STATUS_SUCCEEDED"))
}

/// Waits for requested bursts and sends them. Never returns.
pub(crate) async fn run(crowd: Crowd, scene: Arc<Scene>, story: Story) -> turmoil::Result {
    define(&scene, &story).await?;
    let mut channels = Vec::new();
    for node in 1..=scene.nodes {
        channels.push(Connect::channel(&SimulatedNet, &Endpoint::from_shared(net::url(node))?));
    }
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(wanted) = crowd.0.lock().pop_front() else { continue };
        for wave in 1..=WAVES {
            // Checked before the first repetition, too: if the burst is late, its fault may already
            // be over.
            if story::now() >= wanted.until {
                break;
            }
            let count = TIMES * scene.room();
            let calls = (1..=count).zip(channels.iter().cycle());
            let calls = calls.map(|(number, channel)| start(channel.clone(), format!("crowd-{}-{wave}-{number}", wanted.fault), &story));
            let ended = futures::future::join_all(calls).await;
            let [done, refused] = [Some(true), Some(false)].map(|how| ended.iter().filter(|ended| **ended == how).count());
            story.note(format_args!("a crowd of {count}: {done} done, {refused} refused"));
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn define(scene: &Scene, story: &Story) -> Result<(), Error> {
    let client = Client::new(Options { endpoints: scene.endpoints(0), ..secure::client_options() })?;
    let steps = "\n    - {id: only, set: 1}";
    work::insist(WORKFLOW, story, || client.apply_workflow(work::application(WORKFLOW, steps))).await;
    Ok(())
}

/// Starts one run. True if the start succeeded, false if it was refused, None if its outcome is not
/// known.
async fn start(channel: Channel, run_id: String, story: &Story) -> Option<bool> {
    let call = Call::Start {
        run_id: run_id.clone(),
        request_id: run_id.clone(),
        workflow: WORKFLOW.to_owned(),
        input_sha256: content_digest(None),
        retried: false,
    };
    let id = story.invoke(&run_id, call);
    let mut node = RunServiceClient::new(channel);
    let request = v1::StartRunRequest { workflow: WORKFLOW.to_owned(), request_id: run_id.clone(), run_id, ..Default::default() };
    let request = secure::request(request, secure::credentials().map(|credentials| credentials.clients.as_str()));
    let (ending, done) = match tokio::time::timeout(PATIENCE, node.start_run(request)).await {
        Ok(Ok(answer)) => (Ending::Ok(answer_of(answer.into_inner().run.as_ref())), Some(true)),
        Ok(Err(status)) => {
            let error = Error::from(status);
            match work::is_answer(&error, false) {
                true => (Ending::Fail { reason: error.reason().to_owned() }, Some(false)),
                false => (Ending::Info { what: work::kind_of(&error) }, None),
            }
        }
        Err(_) => (Ending::Info { what: "silence".to_owned() }, None),
    };
    story.end(id, ending, |_| {});
    done
}
