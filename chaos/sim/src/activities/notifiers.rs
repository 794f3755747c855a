//! Runs that fail, are late, are at risk, need attention or wait for an approval. A notifier reports them to two unreliable receivers.
//!
//! The driver acts like a person on call: it cancels a run when the messages about it have arrived.

use std::{sync::Arc, time::Duration};

use quorus_check::record::{Evidence, Shape};
use serde_json::json;

use super::{Activity, Caller, Driver, document, shape, step, workflow};
use crate::{
    plan::Target,
    scene::Scene,
    story::Story,
    world::{
        World,
        service::{self, URL},
    },
};

const FAILS: &str = "notifiers-fails";
const HELD: &str = "notifiers-held";
const WAITS: &str = "notifiers-waits";
const AT_RISK: &str = "notifiers-at-risk";
/// Each workflow with the events of its runs.
const WORKFLOWS: [(&str, &[&str]); 4] =
    [(FAILS, &["failed"]), (HELD, &["needs_attention"]), (WAITS, &["approval_waits", "late"]), (AT_RISK, &["at_risk"])];
const RECEIVERS: [&str; 2] = ["/shaky/pager", "/shaky/chat"];

struct Notifiers;

pub(super) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Notifiers)
}

impl Activity for Notifiers {
    fn definitions(&self) -> Vec<String> {
        let to = RECEIVERS.map(|path| format!("{{http: {{url: '{URL}{path}'}}}}")).join(", ");
        let events = "on: [failed, late, needs_attention, approval_waits, at_risk], match: \"run.workflow.startsWith('notifiers-')\"";
        let fails = "steps: [{id: give_up, fail: {type: Planned, message: planned}}]";
        vec![
            document("Notifier", "on-call", &format!("{events}, to: [{to}]")),
            workflow(FAILS, fails),
            workflow(HELD, &format!("on_failure: hold, {fails}")),
            workflow(WAITS, "expect: {within: 2s}, steps: [{id: ask, approval: {approvers: [managers]}}]"),
            workflow(
                AT_RISK,
                "steps: [{id: hold, signal: {name: never}}, {id: unserved, needs: [hold], task: {type: work, queue: nobody}}]",
            ),
        ]
    }

    fn shapes(&self) -> Vec<Shape> {
        vec![
            shape(FAILS, vec![step("give_up", "fail", &[])], "RUN_STATUS_FAILED"),
            shape(HELD, vec![step("give_up", "fail", &[])], ""),
            shape(WAITS, vec![step("ask", "approval", &[])], ""),
            shape(AT_RISK, vec![step("hold", "signal", &[]), step("unserved", "task", &["hold"])], ""),
        ]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let mut runs = Vec::new();
            for (number, (name, events)) in WORKFLOWS.into_iter().cycle().skip(caller.dice().index(WORKFLOWS.len())).enumerate() {
                runs.push(tokio::task::spawn_local(attend(caller.clone(), name, format!("{name}-{number}"), events)));
                if !caller.pause(13_000).await {
                    break;
                }
            }
            futures::future::try_join_all(runs).await?;
            Ok(())
        })
    }

    fn add_to(&self, _: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        evidence.services.reported = WORKFLOWS.map(|(name, _)| name.to_owned()).into();
        evidence.services.receivers = RECEIVERS.map(str::to_owned).into();
        Ok(())
    }
}

async fn attend(caller: Caller, workflow: &'static str, run_id: String, events: &'static [&'static str]) {
    let Some(run) = caller.start(workflow, &run_id, json!({})).await.done() else { return };
    caller.cue(Target::Leader(run.shard));
    arrival(&run_id, events, false).await;
    if workflow != FAILS {
        caller.cancel(&run_id).await;
        arrival(&run_id, events, true).await;
    }
}

/// Waits until each receiver has accepted the messages about these events.
async fn arrival(run_id: &str, events: &[&str], over: bool) {
    for (receiver, event) in RECEIVERS.into_iter().flat_map(|receiver| events.iter().map(move |event| (receiver, event))) {
        let kind = format!("quorus.run.{event}");
        while !service::has_accepted(|request| {
            let data = &request.body["data"];
            request.path == receiver && request.body["type"] == kind && data["facts"]["run"] == run_id && data["over"] == over
        }) {
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
}
