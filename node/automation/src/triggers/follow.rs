//! Triggers with `after`: each end of a run is an event.
//!
//! The leader of a shard stores a notice with the end, and removes it when the event has had its effect. Until then the run is
//! kept, because the event is read from its history. If the leader dies in between, the next one repeats the request, which is
//! recognised by its id.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use quorus_engine::{EventKind, Payload};
use quorus_node_leader::mailboxes::LedShard;
use quorus_node_service::ServiceContext;
use quorus_node_state::store::{NoticeKey, ShardStore};
use quorus_proto::log::{self, NoteTriggerFailure, Notice, NoticeCause, change_trigger::Change};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    deliver::{Active, Refusal, is_held},
    event::Event,
};

/// The pause between two searches for notices while a trigger follows runs, and while none does.
const LOOK_EVERY: Duration = Duration::from_millis(200);
const LOOK_WITHOUT_TRIGGERS: Duration = Duration::from_secs(30);
/// How many notices are read and removed at a time.
const PART: usize = 200;
const SIDE_BY_SIDE: usize = 16;
/// The pause after an event's first refusal. It doubles with each further one.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(60);
/// A refusal that should pass by itself is reported once the end is this old.
const PATIENCE_MS: i64 = 5 * 60 * 1_000;

/// The events that were refused: how often, and when each is tried again. A new definition of its trigger tries it at once.
type Refused = BTreeMap<NoticeKey, (u32, Instant)>;

pub(super) async fn run(context: Arc<ServiceContext>) {
    let (mut book, mut refused) = (context.system.watch_triggers(), Refused::new());
    loop {
        let began = Instant::now();
        let shards = context.led.terms().into_iter().filter_map(|(shard, _)| context.led.get(shard)).filter(|_| !is_held(&context));
        let mut seen = BTreeSet::new();
        for led in shards.collect::<Vec<_>>() {
            if let Err(error) = look(&context, &led, &mut refused, &mut seen).await {
                tracing::error!(shard = led.shard, error, "the ends of runs can't be read for triggers");
            }
        }
        refused.retain(|key, _| seen.contains(key));
        // Without triggers, only the notices of deleted ones can be left. Many notices that wait make each search longer.
        let pause = if book.borrow_and_update().followers.is_empty() { LOOK_WITHOUT_TRIGGERS } else { LOOK_EVERY };
        tokio::select! {
            () = tokio::time::sleep(pause.max(began.elapsed().min(Duration::from_micros(100) * seen.len() as u32))) => {}
            changed = book.changed() => match changed {
                Ok(()) => refused.clear(),
                Err(_) => return,
            },
        }
    }
}

/// Handles the ends in one shard. `seen` gets those that are left.
async fn look(context: &Arc<ServiceContext>, led: &LedShard, refused: &mut Refused, seen: &mut BTreeSet<NoticeKey>) -> Result<(), String> {
    let (store, mut after) = (context.store(led.shard), None);
    loop {
        let part = store.notices_after(after, PART).map_err(|error| error.to_string())?;
        let is_last = part.len() < PART;
        after = part.last().map(|(key, _)| *key);
        let mut ends: Vec<_> = part.into_iter().filter(|(_, notice)| notice.cause() == NoticeCause::Ended).collect();
        seen.extend(ends.iter().map(|(key, _)| *key));
        ends.retain(|(key, _)| refused.get(key).is_none_or(|(_, again)| *again <= Instant::now()));
        // A trigger counts as deleted or paused only by a replica that is up to date.
        if !ends.is_empty() && (context.port.read_barrier().await.is_err() || !led.confirmed().await) {
            return Ok(());
        }
        let handled = stream::iter(ends).map(|(key, notice)| {
            let store = &store;
            async move { (key, handle(context, store, key, &notice).await) }
        });
        let mut sent_notices = Vec::new();
        for (key, outcome) in handled.buffer_unordered(SIDE_BY_SIDE).collect::<Vec<_>>().await {
            match outcome {
                Outcome::Done => sent_notices.push(key.sent()),
                Outcome::Paused => drop(refused.insert(key, (0, Instant::now() + 4 * AGAIN_AFTER))),
                Outcome::Refused => {
                    let refusals = refused.get(&key).map_or(0, |(refusals, _)| *refusals);
                    refused
                        .insert(key, (refusals + 1, Instant::now() + quorus_rules::doubling_pause(AGAIN_AFTER, AGAIN_AFTER_MAX, refusals)));
                }
            }
        }
        let has_failed = !sent_notices.is_empty() && led.propose(log::Record { sent_notices, ..log::Record::default() }).await.is_err();
        if is_last || has_failed {
            return Ok(());
        }
    }
}

enum Outcome {
    /// The notice can be removed.
    Done,
    Paused,
    Refused,
}

async fn handle(context: &Arc<ServiceContext>, store: &ShardStore, key: NoticeKey, notice: &Notice) -> Outcome {
    let found = store.run_info(key.uid).map_err(|error| error.to_string()).and_then(|info| {
        let trigger = info.as_ref().map(|info| Active::read(context, &info.namespace, &notice.notifier)).transpose()?;
        Ok(info.zip(trigger.flatten().filter(|trigger| trigger.state.uid == notice.trigger_uid)))
    });
    let (info, trigger) = match found {
        Ok(Some((_, trigger))) if trigger.state.pause.is_some() => return Outcome::Paused,
        Ok(Some(found)) => found,
        Ok(None) => return Outcome::Done,
        Err(error) => {
            tracing::error!(trigger = notice.notifier, uid = %key.uid, error, "a trigger or the run that it follows can't be read");
            return Outcome::Refused;
        }
    };
    let is_followed = context.system.triggers().following(&info.namespace, &info.workflow).iter().any(|one| one.uid == trigger.state.uid);
    let delivered = match is_followed.then(|| event(context, store, key, &info).map(|event| event.in_generation(notice.generation))) {
        None => Ok(()),
        Some(Ok(event)) => trigger.deliver(context, &event, "").await,
        Some(Err(error)) => Err(Refusal::from(error)),
    };
    let (uid, known) = (key.uid.to_string(), trigger.state.failure.as_ref());
    let failure = match &delivered {
        // A trigger has one failure. It is over when the event that it is about has had its effect.
        Ok(()) if known.is_some_and(|known| known.run_uid == uid || known.run_uid.is_empty()) => None,
        Err(refusal) if known.is_none() && (!refusal.passes || context.clock.now().0 - notice.time_ms > PATIENCE_MS) => {
            Some(trigger.failure(context, &format!("the end of run {}: {}", info.run_id, refusal.message), uid))
        }
        Ok(()) => return Outcome::Done,
        Err(_) => return Outcome::Refused,
    };
    let note = Change::NoteFailure(NoteTriggerFailure { uid: trigger.state.uid, failure: failure.clone() });
    let is_recorded = trigger.record(context, note, failure.as_ref()).await.is_ok();
    if is_recorded && delivered.is_ok() { Outcome::Done } else { Outcome::Refused }
}

/// The event for the end that a notice belongs to. The run may have been repaired since.
fn event(context: &ServiceContext, store: &ShardStore, key: NoticeKey, info: &quorus_engine::RunInfo) -> Result<Event, String> {
    let mut from = key.seq + 1;
    let (ended_at, status, output, failure) = loop {
        let page = store.history(key.uid, from, 100).map_err(|error| error.to_string())?;
        from = page.last().ok_or("its end is not in its history")?.0 + 1;
        let end = page.into_iter().find_map(|(_, event)| match event.kind {
            EventKind::RunEnded { status, output, failure, .. } => Some((event.time, status, output, failure)),
            _ => None,
        });
        if let Some(end) = end {
            break end;
        }
    };
    let value = |payload: &Payload| serde_json::from_slice::<Value>(&payload.data).ok().filter(|_| payload.is_json()).unwrap_or_default();
    let mut input = value(&info.input);
    let plan = context.plans.get(store, &info.digest).map_err(|error| error.to_string())?;
    plan.input_schema.iter().for_each(|schema| quorus_language::without_write_only(schema, &mut input));
    let started_at = store.run_head(key.uid).map_err(|error| error.to_string())?.map_or(ended_at, |head| head.started_at);
    let mut event = Event::of_end(json!({
        "workflow": info.workflow,
        "run_id": info.run_id,
        "run_uid": info.uid.to_string(),
        "status": status.name(),
        "labels": info.labels,
        "input": input,
        "output": output.as_ref().map(value),
        "error": failure.map(|failure| json!({"type": failure.kind, "message": failure.message})),
        "parent": info.parent.as_ref().map(|parent| &parent.run_id),
        "started_at": started_at.to_string(),
        "ended_at": ended_at.to_string(),
    }));
    // A run that is repeated after a restore has another uid, but its end is the same event.
    if let Some(seed) = info.key_seed {
        event.id = Some(format!("{:032x} {}", u128::from_be_bytes(seed.0), status.name()));
    }
    Ok(event)
}
