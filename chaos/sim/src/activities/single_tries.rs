//! Signals with a start are sent to each of the first nodes just before a leader is cut off, with one try and without a library.
//!
//! A library repeats a call, and so hides a wrong answer. Here the first answer counts: after a success the run must have its
//! signal (I11), and after `NO_LEADER` there must be no run (I2).

use std::{sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Call, Ending, Shape};
use quorus_proto::v1::lifecycle_service_client::LifecycleServiceClient;
use quorus_sdk::{Connect as _, Error, content_digest, v1};
use quorus_workload::wire::answer_of;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tonic::{
    Request,
    transport::{Channel, Endpoint},
};

use super::{Activity, Caller, Driver, fault_times, shape, start_request, step, workflow};
use crate::{
    features::secure,
    load::work,
    plan::{FaultKind, Planned, Target},
    scene::Scene,
    story::Story,
    world::net::{self, SimulatedNet},
};

const WORKFLOW: &str = "single-try";
const SIGNAL: &str = "go";
/// The number of calls to each node before a fault. They begin at different times.
const CALLS: u32 = 5;
/// A call waits for this long after its fault, when a replaced leader learns of its successor.
const ANSWERS_WITHIN: Duration = Duration::from_secs(3);

struct SingleTries;

pub(super) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(SingleTries)
}

impl Activity for SingleTries {
    fn definitions(&self) -> Vec<String> {
        vec![workflow(WORKFLOW, &format!("steps: [{{id: hear, signal: {{name: {SIGNAL}}}}}]"))]
    }

    fn shapes(&self) -> Vec<Shape> {
        vec![shape(WORKFLOW, vec![step("hear", "signal", &[])], "RUN_STATUS_SUCCEEDED")]
    }

    fn faults(&self, scene: &Scene) -> Vec<(Duration, Duration, FaultKind)> {
        let mut dice = Rng::for_purpose(scene.seed, "faults of single tries");
        let times = fault_times(scene, &mut dice, 20_000, cut_off_for(scene)).into_iter().step_by(3);
        let mut draw = || {
            let (node, other) = (Target::Leader(1), dice.between(1, scene.nodes));
            if dice.percent(40) { FaultKind::Isolate { node, from_all: false } } else { FaultKind::Partial(node, other) }
        };
        times.map(|at| (at, cut_off_for(scene), draw())).collect()
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let (scene, mut calls) = (&caller.scene, Vec::new());
            let now = scene.turmoil.saturating_sub(caller.left());
            let is_own = |fault: &&Planned| fault.at > now && fault.lasts == cut_off_for(scene);
            // About as long as a call takes. Most messages are much quicker than the slowest.
            let lead = 2 * (scene.latency_max + scene.sync_max) + 4 * scene.tick;
            for machine in 1..=scene.nodes {
                let channel = SimulatedNet.channel(&Endpoint::from_shared(net::url(machine))?);
                for (fault, number) in scene.faults.iter().filter(is_own).flat_map(|fault| (1..=CALLS).map(move |number| (fault, number))) {
                    let after = (fault.at - now).saturating_sub(lead * number / CALLS);
                    calls.push(call(&caller, channel.clone(), format!("{WORKFLOW}-{}-{machine}-{number}", fault.id), after));
                }
            }
            futures::future::try_join_all(calls).await.map(drop)
        })
    }
}

/// Long enough that the nodes notice a broken link.
fn cut_off_for(scene: &Scene) -> Duration {
    2 * scene.raft.election_max + Duration::from_secs(3)
}

async fn call(caller: &Caller, channel: Channel, run_id: String, after: Duration) -> anyhow::Result<()> {
    sleep(after).await;
    let start = v1::StartRunRequest { min_revision: caller.revision(), ..start_request(WORKFLOW, &run_id, &json!({})) };
    let (request_id, input_sha256) = (start.request_id.clone(), content_digest(start.input.as_ref()));
    let calls = [
        Call::Start { run_id: run_id.clone(), request_id, workflow: WORKFLOW.to_owned(), input_sha256, retried: false },
        Call::Signal { run_id: run_id.clone(), signal: SIGNAL.to_owned(), signal_id: run_id.clone() },
    ];
    let message = v1::SignalWithStartRunRequest { start: Some(start), name: SIGNAL.to_owned(), signal_id: run_id.clone(), payload: None };
    let mut request = Request::new(message.clone());
    let deadline = cut_off_for(&caller.scene) + ANSWERS_WITHIN;
    request.set_timeout(deadline);
    if let Some(credentials) = secure::credentials() {
        request.metadata_mut().insert("authorization", format!("Bearer {}", credentials.clients).parse()?);
    }

    let ids = calls.clone().map(|call| caller.story.invoke(&format!("{run_id}.{}", call.kind()), call));
    let answer = timeout(deadline + ANSWERS_WITHIN, LifecycleServiceClient::new(channel).signal_with_start_run(request)).await;
    let ending = match answer.map(|answer| answer.map_err(Error::from)) {
        Ok(Ok(answer)) => Ending::Ok(answer_of(answer.get_ref().run.as_ref())),
        Ok(Err(error)) if error.reason() == "NO_LEADER" => Ending::Fail { reason: error.reason().to_owned() },
        Ok(Err(error)) => Ending::Info { what: work::kind_of(&error) },
        Err(_) => Ending::Info { what: "silence".to_owned() },
    };
    caller.story.count("single_tries.refused", usize::from(matches!(ending, Ending::Fail { .. })));
    ids.into_iter().for_each(|id| caller.story.end(id, ending.clone(), |_| {}));
    if let (Ending::Info { .. }, [_, signal]) = (ending, calls) {
        // The run may wait for its signal.
        let send = || async { caller.client.signal_with_start_run(message.clone()).await.map(|answer| answer.run.unwrap_or_default()) };
        caller.ask_until_known(signal, send).await;
    }
    Ok(())
}
