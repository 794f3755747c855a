//! One run waits through all faults, and gets a remark about each second. It is watched and read at each of the first nodes.
//!
//! Each watch must get all events once and in order, and must end with the run, also if its node stays cut off or loses its
//! replica. The reads have a `max_staleness`, and I10 judges them.

use std::{sync::Arc, time::Duration};

use anyhow::ensure;
use futures::future::try_join_all;
use quorus_check::record::{Call, Ending, Shape};
use quorus_sdk::{Client, Options, v1};
use quorus_workload::wire::answer_of;
use serde_json::json;

use super::{Activity, Caller, Driver, shape, step, workflow};
use crate::{features::secure, load::work, scene::Scene, story::Story, world::net};

/// The name of the workflow and of its run.
const NAME: &str = "watched";
const SPEC: &str = "steps: [{id: last, signal: {name: last}}]";
/// Longer than any outage.
const PATIENCE: Duration = Duration::from_secs(3_600);
/// The readers ask and give up several times within this time, so that their node renews its state in the background.
const STALENESS: Duration = Duration::from_secs(5);
/// A long seed has fewer remarks in a second.
const REMARKS_MAX: u64 = 60;

struct Watches;

pub(super) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Watches)
}

impl Activity for Watches {
    fn definitions(&self) -> Vec<String> {
        vec![workflow(NAME, SPEC)]
    }

    fn shapes(&self) -> Vec<Shape> {
        vec![shape(NAME, vec![step("last", "signal", &[])], "RUN_STATUS_SUCCEEDED")]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            caller.start(NAME, NAME, json!({})).await;
            let watches = try_join_all((0..caller.scene.nodes).map(|first| watch(&caller, first)));
            let reads = try_join_all((1..=caller.scene.nodes).map(|machine| read(&caller, machine)));
            futures::try_join!(change(&caller), watches, reads)?;
            Ok(())
        })
    }
}

async fn change(caller: &Caller) -> anyhow::Result<()> {
    let mut number = 0;
    while caller.pause(caller.scene.turmoil.as_secs() * 1000 / REMARKS_MAX).await {
        number += 1;
        let (run_id, text) = (NAME.to_owned(), format!("remark-{number}"));
        let request = v1::AnnotateRunRequest { run_id: run_id.clone(), request_id: text.clone(), text: text.clone(), ..Default::default() };
        caller.ask_until_known(Call::Annotate { run_id, text }, || caller.client.annotate_run(request.clone())).await;
    }
    caller.signal(NAME, "last", "last", None).await;
    Ok(())
}

async fn read(caller: &Caller, machine: u64) -> anyhow::Result<()> {
    let (endpoints, timeout) = (vec![net::url(machine)], STALENESS / 5);
    let client = Client::new(Options { endpoints, timeout, try_timeout: timeout, ..secure::client_options() })?;
    let request = v1::GetRunRequest { run_id: NAME.to_owned(), max_staleness: STALENESS.try_into().ok(), ..Default::default() };
    // After an unknown outcome, a client continues under another name.
    let mut lives = 0;
    while caller.pause(900).await {
        let call = Call::GetRecent { run_id: NAME.to_owned(), max_staleness_ms: STALENESS.as_secs() * 1000 };
        let id = caller.story.invoke(&format!("recent-{machine}.{lives}"), call);
        let answer = client.get_run(request.clone()).await;
        lives += u64::from(answer.is_err());
        let ending = answer.map_or_else(|error| Ending::Info { what: work::kind_of(&error) }, |run| Ending::Ok(answer_of(Some(&run))));
        caller.story.end(id, ending, |_| {});
    }
    Ok(())
}

async fn watch(caller: &Caller, first: u64) -> anyhow::Result<()> {
    // A new client knows no leader, so it watches at its first node.
    let client = super::caller::client(&caller.scene, super::HOST, first)?;
    let mut watch = client.watch_run(v1::WatchRunRequest { run_id: NAME.to_owned(), ..Default::default() }).patience(PATIENCE);
    let (mut sequences, mut run) = (Vec::new(), v1::Run::default());
    while let Some(part) = watch.next().await? {
        sequences.extend(part.events.iter().map(|event| event.sequence));
        run = part.run.unwrap_or(run);
    }
    ensure!(run.status() == v1::RunStatus::Succeeded, "a watch has ended with {:?}", run.status());
    ensure!(sequences.iter().copied().eq(1..=run.sequence), "a watch gave the events {sequences:?} of {}", run.sequence);
    caller.story.count("watches.whole", 1);
    Ok(())
}
