//! One trigger takes posted events, each of them twice. A second one follows the ends of its runs, and a third one polls.
//! An operator pauses and resumes them. I25 judges their runs.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{Evidence, Shape, automation::Trigger};
use quorus_sdk::v1;
use serde_json::json;

use super::{ONE_TASK, SUCCEEDED, waits};
use crate::{
    activities::{Activity, Caller, Driver, document, shape, step, workflow},
    features::sickness::Sickness,
    plan::{self, FaultKind, Target},
    scene::Scene,
    story::Story,
    world::{World, hooks},
};

/// Each trigger has the name of the workflow that it starts.
const POSTED: &str = "posted";
const FOLLOWING: &str = "following";
const POLLED: &str = "polled";
const TRIGGERS: [&str; 3] = [POSTED, FOLLOWING, POLLED];
const FETCH: &str = "fetch";
const POLL_EVERY_S: u64 = 13;
/// While all disks are this full, no run is started.
const FULL: Sickness = Sickness::FullDisk(8);
const FULL_FOR: Duration = Duration::from_secs(4);

struct Triggers {
    /// The events that the source of the polls has.
    polled: u64,
    /// The posted events that were accepted.
    posted: Mutex<Vec<u64>>,
}

pub(crate) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Triggers { polled: scene.turmoil.as_secs() / POLL_EVERY_S + 1, posted: Mutex::default() })
}

/// A trigger whose events have their number in this expression.
fn trigger(name: &str, source: &str, event: &str) -> String {
    let start = format!("workflow: {name}, run_id: '{name}-${{{event}}}', input: {{event: '${{{event}}}', ms: 2000}}");
    document("Trigger", name, &format!("{source}, start: {{{start}}}"))
}

fn poll(every_s: u64) -> String {
    trigger(POLLED, &format!("poll: {{workflow: {FETCH}, every: {every_s}s, first_cursor: 0}}, event_id: '${{event.body}}'"), "event.body")
}

impl Activity for Triggers {
    fn definitions(&self) -> Vec<String> {
        // Each poll has a new event, and repeats the first one.
        let output = format!("events: '${{input.cursor < {} ? [0, input.cursor] : []}}', cursor: '${{input.cursor + 1}}'", self.polled);
        vec![
            workflow(POSTED, ONE_TASK),
            workflow(FOLLOWING, "steps: [{id: a, set: 1}]"),
            workflow(POLLED, "steps: [{id: a, set: 1}]"),
            workflow(FETCH, &format!("steps: [{{id: a, task: {{type: work}}, with: {{ms: 400}}}}], output: {{{output}}}")),
            trigger(POSTED, "auth: {unsigned: true}, event_id: '${event.body.number}'", "event.body.number"),
            poll(POLL_EVERY_S),
        ]
    }

    fn shapes(&self) -> Vec<Shape> {
        let kinds = [(POSTED, "task"), (FOLLOWING, "set"), (POLLED, "set"), (FETCH, "task")];
        kinds.map(|(name, kind)| shape(name, vec![step("a", kind, &[])], SUCCEEDED)).into()
    }

    fn faults(&self, scene: &Scene) -> Vec<(Duration, Duration, FaultKind)> {
        let (at, is_wanted) = (scene.turmoil / 2, Rng::for_purpose(scene.seed, "refused events").percent(30));
        let lasts = plan::fit(scene, at, FULL_FOR).filter(|_| is_wanted);
        (1..=scene.nodes).filter_map(|node| Some((at, lasts?, FaultKind::Sick(Target::Node(node), FULL)))).collect()
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            futures::join!(self.post(&caller), pause_in_turn(&caller)).0?;
            self.finish(&caller).await
        })
    }

    fn add_to(&self, _: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        let of = |workflow: &str| Trigger { workflow: workflow.to_owned(), ..Trigger::default() };
        evidence.automation.triggers.extend([
            Trigger { events: self.posted.lock().clone(), ..of(POSTED) },
            Trigger { after: Some(POSTED.to_owned()), ..of(FOLLOWING) },
            Trigger { events: (0..self.polled).collect(), polls_with: Some(FETCH.to_owned()), ..of(POLLED) },
        ]);
        Ok(())
    }
}

impl Triggers {
    async fn post(&self, caller: &Caller) -> anyhow::Result<()> {
        let (mut dice, mut number) = (caller.dice(), 0);
        // A node that is away misses this trigger, and may lead later.
        caller.pause(8_000).await;
        caller.apply_confirmed(&[trigger(FOLLOWING, &format!("after: {{workflows: [{POSTED}]}}"), "event.body.input.event")]).await?;
        while until_next_event(caller, if number == 0 { 500 } else { 10_000 }).await {
            number += 1;
            caller.cue(Target::Leader(u32::try_from(dice.between(1, caller.scene.shards.into()))?));
            for is_repeated in [false, true] {
                loop {
                    match hooks::post(POSTED, &json!({"number": number}), &mut dice).await {
                        Some(200) => break,
                        Some(202) if !is_repeated => break,
                        None | Some(503) => anyhow::ensure!(waits(caller).await, "no node accepts the event {number}"),
                        Some(status) => anyhow::bail!("the event {number} got the status {status}; repeated: {is_repeated}"),
                    }
                    if !caller.goes_on() {
                        resume_all(caller).await;
                    }
                }
                caller.pause(2_500).await;
            }
            self.posted.lock().push(number);
            caller.story.count("triggers.posted", 1);
        }
        Ok(())
    }

    /// Waits until each event has its run, and ends the polls.
    async fn finish(&self, caller: &Caller) -> anyhow::Result<()> {
        caller.apply(&[poll(1)]).await?;
        let get =
            |name: &str, number: u64| caller.client.get_run(v1::GetRunRequest { run_id: format!("{name}-{number}"), ..Default::default() });
        while get(POLLED, self.polled - 1).await.is_err() && waits(caller).await {
            resume_all(caller).await;
        }
        let delete = || caller.client.delete_trigger(v1::DeleteTriggerRequest { name: POLLED.to_owned(), ..Default::default() });
        while delete().await.is_err_and(|error| error.reason() != "TRIGGER_NOT_FOUND") && waits(caller).await {}
        let posted = self.posted.lock().clone();
        for number in posted {
            let has_failed = async || get(POSTED, number).await.is_ok_and(|run| run.status() == v1::RunStatus::Failed);
            while get(FOLLOWING, number).await.is_err() && !has_failed().await && waits(caller).await {
                resume_all(caller).await;
            }
        }
        Ok(())
    }
}

/// Pauses, but only until just before the disks are full. Then the event's run ends while starts are refused.
async fn until_next_event(caller: &Caller, mean_ms: u64) -> bool {
    let now = caller.scene.turmoil.saturating_sub(caller.left());
    let full = caller.scene.faults.iter().filter(|fault| matches!(fault.what, FaultKind::Sick(_, FULL)));
    let until = full.filter_map(|fault| fault.at.checked_sub(now + Duration::from_millis(700))).min();
    tokio::time::timeout(until.unwrap_or(caller.scene.turmoil), caller.pause(mean_ms)).await.unwrap_or_else(|_| caller.goes_on())
}

async fn pause_in_turn(caller: &Caller) {
    for name in TRIGGERS.into_iter().cycle().skip(caller.dice().index(TRIGGERS.len())) {
        if !caller.pause(14_000).await {
            return;
        }
        let request = v1::PauseTriggerRequest { name: name.to_owned(), reason: "a test".to_owned(), ..Default::default() };
        caller.insist("pause", || caller.client.pause_trigger(request.clone())).await;
        caller.pause(6_000).await;
        resume(caller, name).await;
        // The events that have waited are on their way now.
        caller.cue(Target::Leader(0));
    }
}

async fn resume(caller: &Caller, name: &str) {
    let request = v1::ResumeTriggerRequest { name: name.to_owned(), ..Default::default() };
    caller.insist("resume", || caller.client.resume_trigger(request.clone())).await;
}

/// A failed call to pause may have arrived after the resume.
async fn resume_all(caller: &Caller) {
    for name in TRIGGERS {
        let state = caller.client.get_trigger(v1::GetTriggerRequest { name: name.to_owned(), ..Default::default() }).await;
        if state.is_ok_and(|state| state.pause.is_some()) {
            resume(caller, name).await;
        }
    }
}
