//! The setting `attention_url`: posts a CloudEvent to that address for each run that needs a person.
//!
//! It stores no notices, because it is a setting of one node, and it also reports runs that waited before it was set.
//!
//! Each round reads the dead letters of the shards that this node leads, and posts the runs that it has not posted yet.
//! Posted runs are remembered only in memory, so a new leader posts all waiting runs once more. The id of an event
//! consists of the run and the time since which the run waits, so that receivers recognise repetitions.
//!
//! **Invariant:** each run that needs attention was posted, or is tried again in the next round.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorus_node_base::tasks::Restartable;
use quorus_node_leader::actors::{DeadLetter, PlanError};
use quorus_node_service::{ServiceContext, captions};
use quorus_node_workers::executors::{CloudEvent, NotTaken, OperatorClient};
use reqwest::Url;
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::lanes::{PART, count_page, pause_after};

/// Minimum pause between two searches for new runs that need a person.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Posts events to `url` until `stop` is cancelled.
pub(super) fn start(url: Url, api: Arc<ServiceContext>, stop: CancellationToken) {
    api.host.tasks().restartable(Restartable::AttentionUrl, &stop, (url, api.clone(), BTreeSet::new()), |(url, api, told)| {
        Box::pin(async move {
            let client = OperatorClient::new(api.outside.clone());
            let mut pause = LOOK_EVERY;
            loop {
                tokio::time::sleep(pause).await;
                let began = Instant::now();
                let (known, asked_for) = look(&client, url, api, told).await;
                *told = known;
                pause = pause_after(began, LOOK_EVERY).max(asked_for.unwrap_or_default());
            }
        })
    });
}

/// Posts the events whose ids are not in `told`. Returns the ids of all posted events whose runs
/// still wait, and the pause that the receiver asks for.
async fn look(client: &OperatorClient, url: &Url, api: &ServiceContext, told: &BTreeSet<String>) -> (BTreeSet<String>, Option<Duration>) {
    let mut known = BTreeSet::new();
    let (mut answers, mut asked_for) = (true, None);
    for (shard, _) in api.led.terms() {
        let events = waiting(api, shard).unwrap_or_else(|error| {
            tracing::error!(shard, %error, "runs that need attention can't be read");
            Vec::new()
        });
        for event in events {
            if !told.contains(&event.id) {
                if !answers {
                    continue;
                }
                if let Err(error) = client.post_event(url, &event).await {
                    // If the URL does not answer, or asks for a pause, the other events would fail, too.
                    asked_for = error.retry_after();
                    answers = matches!(error, NotTaken::Refused { .. }) && asked_for.is_none();
                    tracing::warn!(run = event.source, %error, "can't tell `attention_url` that a run needs attention");
                    continue;
                }
                let text = |name: &str| event.data.as_ref().and_then(|data| data[name].as_str()).unwrap_or_default();
                count_page(api, text("namespace"), text("workflow"));
            }
            known.insert(event.id);
        }
    }
    (known, asked_for)
}

/// An event for each run of a shard that needs attention.
fn waiting(api: &ServiceContext, shard: u32) -> Result<Vec<CloudEvent>, PlanError> {
    let store = api.store(shard);
    let (mut events, mut after) = (Vec::new(), None);
    loop {
        let places = store.dead_letters_after(after.as_ref(), PART)?;
        for place in places.iter().filter(|place| place.step.is_none()) {
            let Some(letter) = DeadLetter::at(&store, &api.plans, place)? else { continue };
            let in_item = letter.step.as_ref().map(|step| step.as_str()).filter(|step| captions::is_in_item(step));
            let item = in_item.and_then(|step| captions::of_stored(&store, &api.plans, place.uid, |captions| captions.item_name(step)));
            events.push(event(&letter, item.filter(|name| !name.is_empty())));
        }
        match places.into_iter().next_back() {
            Some(last) => after = Some(last),
            None => return Ok(events),
        }
    }
}

fn event(letter: &DeadLetter, item: Option<String>) -> CloudEvent {
    let info = &letter.run.info;
    CloudEvent {
        id: format!("{}-{}", info.uid, letter.since.0),
        source: format!("/quorus/{}/{}/{}", info.namespace, info.workflow, info.run_id),
        kind: "quorus.run.needs_attention".to_owned(),
        subject: None,
        time: Some(letter.since.to_string()),
        traceparent: Some(info.traceparent.clone()).filter(|traceparent| !traceparent.is_empty()),
        data: Some(json!({
            "namespace": info.namespace,
            "workflow": info.workflow,
            "run_id": info.run_id,
            "run_uid": info.uid.to_string(),
            "labels": info.labels,
            "cause": letter.cause,
            "step": letter.step.as_ref().map(ToString::to_string),
            "item": item,
            "failure": letter.failure.as_ref().map(|failure| json!({"type": failure.kind, "message": failure.message})),
        })),
    }
}
