//! The service that nodes call by HTTP. It keeps a ledger, and is the witness of built-in attempts.
//!
//! The first segment of the path says how it behaves:
//!
//! | path | behaviour |
//! |---|---|
//! | `/sure/…` | carries out the request, and answers at once |
//! | `/slow/…` | the same after some seconds |
//! | `/shaky/…` | is at times slow, refuses, fails, or loses its answer; but only in the first tries of a request |
//! | `/mute/…` | carries out the request, and breaks the connection |
//! | `/refusing/…` | answers 422, and does nothing |
//! | `/metric/HOLD_MS` | answers a gate like `/shaky`, with a `value` that is 1, or at first sometimes 0 |
//!
//! The service has no host. So a node that is cut off from its cluster still reaches it, and must stop its attempts by itself.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{ServiceRequest, evidence::is_unrecorded, services::Metric};
use quorus_node_workers::executors::Outside;
use quorus_sdk::{
    LedgerEntry, LedgerEvent, content_digest,
    v1::{Task, task_outcome::Result as Ending},
};
use serde_json::{Value, json};
use tokio::time::sleep;
use tonic::codegen::http::{Request, Response};

use super::{chance, node::Machine};
use crate::story::{self, Story};

/// The address of the service. Its name is never resolved.
pub(crate) const URL: &str = "http://service.invalid";
/// Only so many tries of a request can go wrong, so that the outcomes of runs can be predicted.
const SHAKY_TRIES: u32 = 3;
/// The service stays silent only for callers that give up within this time.
const SILENT_FOR_MS_MAX: u64 = 10_000;

/// These are global, since a process has only one simulated world.
static LEDGER: Mutex<Vec<ServiceRequest>> = Mutex::new(Vec::new());
static TRIES: Mutex<BTreeMap<String, u32>> = Mutex::new(BTreeMap::new());

tokio::task_local! {
    /// The task of the attempt that sends a request.
    static TASK: Task;
}

/// All requests so far.
pub(crate) fn requests() -> Vec<ServiceRequest> {
    LEDGER.lock().clone()
}

/// True if a node has got the status 200 for such a request.
pub(crate) fn has_accepted(is_it: impl Fn(&ServiceRequest) -> bool) -> bool {
    LEDGER.lock().iter().rev().any(|request| request.accepted_us.is_some() && is_it(request))
}

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// The connection is refused.
    Unsent,
    /// It is not carried out, and gets this status.
    Refused(u16),
    /// It is carried out, and gets this status.
    Done(u16),
    /// It is carried out, and the connection breaks.
    Broken,
    /// It is carried out, and no answer comes.
    Silent,
}

impl Fate {
    /// Also returns how many milliseconds the answer takes.
    fn draw(manner: &str, is_early: bool, gives_up: bool, dice: &mut Rng) -> (Self, u64) {
        let slow = dice.between(1_000, 4_000);
        match manner {
            "slow" => (Self::Done(200), slow),
            "mute" => (Self::Broken, slow),
            "refusing" => (Self::Refused(422), 0),
            "shaky" | "metric" if is_early => {
                let lost = if gives_up { Self::Silent } else { Self::Broken };
                let mishap = *dice.one_of(&[Self::Unsent, Self::Refused(429), Self::Refused(503), Self::Done(500), Self::Broken, lost]);
                (if dice.percent(30) { mishap } else { Self::Done(200) }, if dice.percent(35) { slow } else { 0 })
            }
            _ => (Self::Done(200), 0),
        }
    }
}

/// The service, as one process of a node reaches it.
pub(crate) struct Service {
    machine: Machine,
    /// The id of the node, once it is known. A disk that has failed no longer tells it.
    node: Mutex<Option<u64>>,
    story: Story,
}

impl Service {
    /// The service for the node that starts on a machine.
    pub(crate) fn new(machine: &Machine, story: &Story) -> Self {
        Self { machine: machine.clone(), node: Mutex::new(machine.node()), story: story.clone() }
    }

    fn node(&self) -> u64 {
        *self.node.lock().get_or_insert_with(|| self.machine.node().unwrap_or(self.machine.number))
    }

    fn line(&self, task: &Task, event: LedgerEvent) -> LedgerEntry {
        let time_ms = chance::WALL_AT_ZERO_S * 1000 + story::now_us() / 1000;
        LedgerEntry { time_ms, ..LedgerEntry::about(task, event, &format!("node-{}/builtin", self.node())) }
    }

    async fn answer(&self, request: Request<Bytes>) -> io::Result<Response<Bytes>> {
        let mut dice = Rng::new(chance::unique() as u64);
        sleep(Duration::from_millis(dice.between(1, 20))).await;
        let (task, path) = (TASK.try_with(Task::clone).unwrap_or_default(), request.uri().path());
        let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        let subject = format!("{path} {} {} {}", task.run_uid, task.step, body["id"]);
        let is_early = *TRIES.lock().entry(subject).and_modify(|tries| *tries += 1).or_insert(1) <= SHAKY_TRIES;
        let (manner, rest) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let (fate, takes_ms) = Fate::draw(manner, is_early, task.attempt_timeout_ms <= SILENT_FOR_MS_MAX, &mut dice);
        self.story.note(format_args!("service: node {} calls {path} {} {}: {fate:?}", self.node(), task.run_id, task.step));
        if fate == Fate::Unsent {
            return Err(ErrorKind::ConnectionRefused.into());
        }

        let healthy = manner != "metric" || !is_early || dice.percent(60);
        let metric = (task.r#type == "quorus.gate").then(|| Metric { healthy, hold_ms: rest.parse().unwrap_or(0) });
        let done = metric.is_none() && !matches!(fate, Fate::Refused(_));
        if done && !task.run_uid.is_empty() {
            self.story.write_down(self.line(&task, LedgerEvent::Effect));
        }
        let number = LEDGER.lock().len();
        LEDGER.lock().push(ServiceRequest {
            number,
            at_us: story::now_us(),
            node: self.node(),
            run_uid: task.run_uid,
            step: task.step,
            attempt: task.attempt,
            path: path.to_owned(),
            key: request.headers().get("idempotency-key").and_then(|key| key.to_str().ok()).unwrap_or_default().to_owned(),
            body,
            done,
            accepted_us: None,
            metric,
        });

        sleep(Duration::from_millis(takes_ms + dice.between(1, 20))).await;
        let status = match fate {
            Fate::Done(status) | Fate::Refused(status) => status,
            Fate::Unsent | Fate::Broken => return Err(ErrorKind::ConnectionReset.into()),
            Fate::Silent => std::future::pending().await,
        };
        let response = Response::builder().status(status).header("content-type", "application/json");
        let response = match status {
            200 => {
                LEDGER.lock()[number].accepted_us = Some(story::now_us());
                response.body(json!({"number": number, "value": u8::from(healthy)}).to_string().into())
            }
            429 => response.header("retry-after", "1").body(Bytes::new()),
            _ => response.body(Bytes::new()),
        };
        response.map_err(io::Error::other)
    }
}

impl Outside for Service {
    fn exchange(&self, request: Request<Bytes>) -> BoxFuture<'_, io::Result<Response<Bytes>>> {
        Box::pin(self.answer(request))
    }

    fn witness<'a>(&'a self, task: &'a Task, work: BoxFuture<'a, Ending>) -> BoxFuture<'a, Ending> {
        if is_unrecorded(&task.workflow) {
            return work;
        }
        Box::pin(async move {
            self.story.write_down(LedgerEntry { input_sha256: content_digest(task.input.as_ref()), ..self.line(task, LedgerEvent::Begin) });
            let ending = TASK.scope(task.clone(), work).await;
            let (outcome, output_sha256) = match &ending {
                Ending::Succeeded(output) => ("succeeded", content_digest(Some(output))),
                Ending::Failed(_) => ("failed", String::new()),
                Ending::Cancelled(_) => ("cancelled", String::new()),
                Ending::Released(_) | Ending::Suspended(_) | Ending::Blocked(_) | Ending::Continued(_) => ("released", String::new()),
            };
            self.story.write_down(LedgerEntry { outcome: outcome.to_owned(), output_sha256, ..self.line(task, LedgerEvent::End) });
            ending
        })
    }
}
