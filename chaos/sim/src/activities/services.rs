//! Runs with `http`, `gate` and `emit` steps, which call the [service](crate::world::service).

use std::sync::Arc;

use quorus_check::record::{Shape, StepShape};
use serde_json::json;

use super::{Activity, Caller, Driver, shape, step, workflow};
use crate::{scene::Scene, story::Story, world::service::URL};

const SAGA: &str = "services-saga";
const ONCE: &str = "services-once";
const EVENTS: &str = "services-events";
/// An `emit` step starts its runs.
const LISTENER: &str = "services-listener";

/// More attempts than the service and the faults can make fail.
const ATTEMPTS: u32 = 100;
const RETRY_AFTER_MS: u64 = 300;
const HOLD_MS: u64 = 3_000;

struct Services;

pub(super) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Services)
}

impl Activity for Services {
    fn definitions(&self) -> Vec<String> {
        let retry = format!("retry: {{max_attempts: {ATTEMPTS}, initial_interval: {RETRY_AFTER_MS}ms, max_interval: 2s, jitter: none}}");
        // A lease ends long before this timeout.
        let patient = format!("{retry}, attempt_timeout: 10m");
        let http =
            |path: &str, on_crash: &str| format!("http: {{url: '{URL}/{path}', body: {{run: '${{run.id}}'}}, on_crash: {on_crash}}}");
        let undo = format!("compensate: {{{}, {patient}}}", http("shaky/undo", "retry"));
        let once = format!("retry: {{max_attempts: 1}}, attempt_timeout: 10m, {undo}");
        let query = format!("http: {{url: '{URL}/metric/{HOLD_MS}', value: response.body.value}}");
        let sinks = format!("sinks: [{{http: '{URL}/shaky/first'}}, {{http: '{URL}/shaky/second'}}]");
        let start = format!("signal: {{run_id: '${{run.id}}-listener', name: told, start: true, workflow: {LISTENER}, input: {{n: 1}}}}");
        let with = |name: &str, steps: &[String]| workflow(name, &format!("steps: [{{{}}}]", steps.join("}, {")));
        let saga = [
            format!("id: reserve, {}, {patient}, {undo}", http("shaky/reserve", "retry")),
            format!("id: charge, {}, {retry}, attempt_timeout: 5s, {undo}", http("shaky/charge", "retry")),
            format!("id: pack, needs: [reserve], {}, {patient}", http("slow/pack", "retry")),
            format!("id: ship, needs: [pack, charge], {}, {patient}, {undo}", http("refusing/ship", "retry")),
        ];
        let once = [
            format!("id: pay, {}, {once}", http("slow/pay", "fail")),
            format!("id: fee, {}, {once}", http("slow/fee", "fail")),
            format!("id: book, needs: [pay, fee], {}, {once}", http("mute/book", "fail")),
        ];
        let events = [
            format!("id: healthy, gate: {{{query}, condition: 'value > 0.5', interval: 1s, hold_for: {HOLD_MS}ms}}, {retry}"),
            format!("id: tell, emit: {{type: told, data: {{run: '${{run.id}}'}}, {sinks}, {start}}}, {patient}"),
            format!("id: echo, needs: [tell], emit: {{type: echo, data: 1, signal: {{run_id: '${{run.id}}', name: echo}}}}, {patient}"),
            "id: hear, signal: {name: echo}".to_owned(),
        ];
        vec![with(SAGA, &saga), with(ONCE, &once), with(EVENTS, &events), workflow(LISTENER, "steps: [{id: hear, signal: {name: told}}]")]
    }

    fn shapes(&self) -> Vec<Shape> {
        let retried = |step| StepShape { attempts_max: ATTEMPTS, retry_after_ms: RETRY_AFTER_MS, ..step };
        let undone = |path, needs: &[&str]| StepShape { compensated: true, ..retried(step(path, "http", needs)) };
        let once = |path, needs: &[&str]| StepShape { compensated: true, at_most_once: true, attempts_max: 1, ..step(path, "http", needs) };
        let pack = retried(step("pack", "http", &["reserve"]));
        let events = [step("healthy", "gate", &[]), step("tell", "emit", &[]), step("echo", "emit", &["tell"])].map(retried);
        let hear = step("hear", "signal", &[]);
        vec![
            shape(
                SAGA,
                vec![undone("reserve", &[]), undone("charge", &[]), pack, undone("ship", &["pack", "charge"])],
                "RUN_STATUS_FAILED",
            ),
            shape(ONCE, vec![once("pay", &[]), once("fee", &[]), once("book", &["pay", "fee"])], "RUN_STATUS_FAILED"),
            shape(EVENTS, events.into_iter().chain([hear.clone()]).collect(), "RUN_STATUS_SUCCEEDED"),
            shape(LISTENER, vec![hear], "RUN_STATUS_SUCCEEDED"),
        ]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            for (number, name) in [SAGA, ONCE, EVENTS].into_iter().cycle().skip(caller.dice().index(3)).enumerate() {
                caller.start(name, &format!("{name}-{number}"), json!({})).await;
                if !caller.pause(10_000).await {
                    break;
                }
            }
            Ok(())
        })
    }
}
