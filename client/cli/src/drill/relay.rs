//! Sees all messages between the node and its workers during one run, and causes faults by changing them. It does no I/O.
//!
//! A fault replaces the outcome of an attempt, so nothing waits for a lease. If the attempt still runs, its worker is told
//! that the lease is lost.
//!
//! In a *survey*, one attempt runs at a time, and each record waits until the test systems were observed. That shows what
//! each step changes.
//!
//! A proxy before the node would not see the built-in worker. And killing a worker can't aim at the moment between an
//! effect and its record.
//!
//! Invariants:
//! - The messages of a worker reach the node in their order.
//! - No step with `on_crash: fail` is executed more often than in the clean run.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::{BuiltIn, StepId};
use quorus_proto::{
    peer::{Relayed, relayed},
    v1::{self, task_outcome::Result as Ending, work_request::Message as Request, work_response::Message as Response},
};

use super::{
    point::{Execution, Fault, Kind, Part, Point, Record, Strike},
    shorten,
    task::{Task, effect_of, take_fault},
};

/// In a survey, a task waits at most this long for the others, because these may wait for it.
const TURN_WITHIN: Duration = Duration::from_secs(10);
/// A cancellation does not reach every attempt, for example not one in `finally`.
const CANCELLED_WITHIN: Duration = Duration::from_secs(5);

/// What the relay does in a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Orders {
    /// The id of the run.
    pub(super) run_id: String,
    pub(super) is_survey: bool,
    /// Each happens once.
    pub(super) strikes: Vec<Strike>,
    /// The records of the clean run.
    pub(super) clean: Vec<Record>,
    pub(super) max_wait: Duration,
}

/// What the relay waits for. Meanwhile it holds the messages of workers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wish {
    /// The path of the run with this id. Only its tasks are held.
    Path(String),
    Observation,
    Cancellation,
}

#[derive(Default)]
pub(super) struct Relay {
    /// Strikes that have happened are removed.
    pub(super) orders: Orders,
    pub(super) records: Vec<Record>,
    /// True if a step with `on_crash: fail` was kept from being executed again.
    pub(super) has_refused: bool,
    /// True if the cancellation has not reached the attempt that was to be cancelled.
    pub(super) was_unreached: bool,
    /// How many records there were before the last fault.
    pub(super) struck_at: usize,
    /// The waiting steps that were seen, each with the id of its run.
    waits: BTreeMap<(String, StepId), Execution>,
    /// The ids of runs and the idempotency keys, each with a text that is the same in all runs.
    pub(super) ids: BTreeMap<String, String>,
    pub(super) outbox: Vec<Relayed>,
    /// The path of each run, by its id. See [`Execution::run`].
    paths: BTreeMap<String, String>,
    /// The tasks of runs without a known path.
    unplaced: Vec<Delivery>,
    /// By idempotency key.
    tasks: BTreeMap<String, Task>,
    /// The key of each attempt that a worker executes, by lease.
    attempts: BTreeMap<Bytes, String>,
    /// The attempts that the relay has ended, by lease.
    ended: BTreeMap<Bytes, Ended>,
    /// The tasks of a survey that wait for their turn, each with the end of that wait.
    turns: VecDeque<(Instant, Delivery)>,
    pause: Option<Pause>,
    held: VecDeque<(u64, Request)>,
    /// The parts of a task that have come so far, by session.
    parts: BTreeMap<u64, Vec<Bytes>>,
}

struct Delivery {
    session: u64,
    task: v1::Task,
    /// The length of its parts, if it has come in parts.
    part_bytes: Option<usize>,
}

struct Ended {
    ending: Ending,
    /// The ending is sent when this heartbeat is answered, so that the entries in it are stored first.
    after_heartbeat: Option<u64>,
}

enum Pause {
    /// The first held message waits for an observation.
    Observation,
    /// This message goes on when the attempt was told to stop.
    Cancellation { session: u64, request: Box<Request>, lease: Bytes, until: Option<Instant> },
}

impl Relay {
    pub(super) fn new(orders: Orders) -> Self {
        let [ids, paths] = ["<run>", ""].map(|text| BTreeMap::from([(orders.run_id.clone(), text.to_owned())]));
        Self { ids, paths, orders, ..Self::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.attempts.is_empty() && self.turns.is_empty() && self.unplaced.is_empty()
    }

    pub(super) fn wish(&self) -> Option<Wish> {
        if let Some(delivery) = self.unplaced.first() {
            return Some(Wish::Path(delivery.task.run_id.clone()));
        }
        match self.pause.as_ref()? {
            Pause::Observation => Some(Wish::Observation),
            Pause::Cancellation { until, .. } => until.is_none().then_some(Wish::Cancellation),
        }
    }

    pub(super) fn path(&self, run_id: &str) -> Option<String> {
        self.paths.get(run_id).cloned()
    }

    pub(super) fn set_path(&mut self, run_id: &str, path: String, now: Instant) {
        self.paths.insert(run_id.to_owned(), path);
        std::mem::take(&mut self.unplaced).into_iter().for_each(|delivery| self.arrive(delivery, now));
        self.tick(now);
    }

    /// The observation has these changes. They count for all attempts that run.
    pub(super) fn observed(&mut self, changes: &[String], now: Instant) {
        for key in self.attempts.values() {
            if let Some(task) = self.tasks.get_mut(key).filter(|task| task.end.kind == Kind::Task) {
                task.end.changes.extend_from_slice(changes);
            }
        }
        self.pause = None;
        if let Some((session, request)) = self.held.pop_front() {
            self.pass(session, request);
        }
        self.tick(now);
    }

    /// Notes that a step waits in a run with a known path. Returns true if the run must be cancelled now.
    pub(super) fn waits(&mut self, run_id: &str, step: &str) -> bool {
        let place = (run_id.to_owned(), StepId::from(step));
        if self.waits.contains_key(&place) {
            return false;
        }
        let execution = self.next_execution(run_id, step, self.waits.values());
        self.waits.insert(place, execution.clone());
        let record = Record::end_of(execution, Kind::Wait);
        let is_struck = take_fault(&mut self.orders.strikes, &record.point).is_some();
        self.records.push(record);
        is_struck
    }

    fn next_execution<'e>(&self, run_id: &str, step: &str, earlier: impl Iterator<Item = &'e Execution>) -> Execution {
        let first = Execution { run: self.path(run_id).unwrap_or_default(), step: step.into(), nth: 1 };
        Execution { nth: 1 + earlier.filter(|other| other.has_same_step(&first)).count(), ..first }
    }

    /// The cancellation of the run was accepted.
    pub(super) fn cancelled(&mut self, now: Instant) {
        if let Some(Pause::Cancellation { until, .. }) = &mut self.pause {
            *until = Some(now + CANCELLED_WITHIN);
        }
    }

    /// Causes no more faults, and holds nothing. Returns the strikes that have not happened.
    pub(super) fn finish(&mut self, now: Instant) -> Vec<Strike> {
        self.orders.is_survey = false;
        let left = std::mem::take(&mut self.orders.strikes);
        self.resume();
        self.tick(now);
        left
    }

    pub(super) fn receive(&mut self, Relayed { session, message }: Relayed, now: Instant) {
        match message {
            Some(relayed::Message::Request(request)) => self.held.extend(request.message.map(|request| (session, request))),
            Some(relayed::Message::Response(v1::WorkResponse { message: Some(response) })) => self.respond(session, response, now),
            _ => {}
        }
        self.tick(now);
    }

    /// Passes on what need not wait any longer.
    pub(super) fn tick(&mut self, now: Instant) {
        if matches!(self.pause, Some(Pause::Cancellation { until: Some(until), .. }) if until <= now) {
            self.was_unreached = true;
            self.resume();
        }
        while self.pause.is_none() {
            if self.orders.is_survey && self.held.front().is_some_and(|(_, request)| self.has_record(request)) {
                self.pause = Some(Pause::Observation);
            } else if let Some((session, request)) = self.held.pop_front() {
                self.pass(session, request);
            } else {
                break;
            }
        }
        while let Some(next) = self.next_turn(now)
            && let Some((_, delivery)) = self.turns.remove(next)
        {
            self.deliver(delivery);
        }
    }

    fn next_turn(&self, now: Instant) -> Option<usize> {
        let is_busy =
            self.orders.is_survey && self.attempts.values().any(|key| self.tasks.get(key).is_some_and(|task| task.end.kind == Kind::Task));
        self.turns.iter().position(|(until, _)| !is_busy || *until <= now)
    }

    fn resume(&mut self) {
        if let Some(Pause::Cancellation { session, request, .. }) = self.pause.take() {
            self.send_to_node(session, *request);
        }
    }

    /// True if the message says that an effect has happened.
    fn has_record(&self, request: &Request) -> bool {
        let task = |lease: &Bytes| self.attempts.get(lease).and_then(|key| self.tasks.get(key));
        match request {
            Request::Outcome(outcome) => task(&outcome.lease).is_some(),
            Request::Heartbeat(heartbeat) => heartbeat.progress.iter().any(|progress| {
                let length = progress.journal.as_ref().map_or(0, |append| append.offset as usize + append.entries.len());
                task(&progress.lease).is_some_and(|task| length > task.journal.len())
            }),
            _ => false,
        }
    }

    /// Handles a message of the node.
    fn respond(&mut self, session: u64, mut response: Response, now: Instant) {
        match &mut response {
            Response::Task(task) => return self.arrive(Delivery { session, task: std::mem::take(task), part_bytes: None }, now),
            Response::TaskPart(part) => {
                self.parts.entry(session).or_default().push(part.data.clone());
                if part.last
                    && let Some(parts) = self.parts.remove(&session)
                    && let Ok(task) = v1::Task::decode(parts.concat().as_slice())
                {
                    self.arrive(Delivery { session, task, part_bytes: parts.first().map(Bytes::len) }, now);
                }
                return;
            }
            Response::HeartbeatAck(ack) => {
                self.attempts.retain(|lease, _| !ack.lost.contains(lease));
                ack.lost.extend(ack.renewed.extract_if(.., |lease| self.ended.contains_key(lease)));
                for lease in &ack.lost {
                    if self.ended.get_mut(lease).and_then(|ended| ended.after_heartbeat.take_if(|id| *id <= ack.id)).is_some() {
                        self.send_ending(session, lease);
                    }
                }
            }
            // The worker gives back a task that it never had.
            Response::Cancel(cancel) => {
                self.turns.retain(|(_, delivery)| delivery.task.lease != cancel.lease);
                self.unplaced.retain(|delivery| delivery.task.lease != cancel.lease);
            }
            _ => {}
        }
        let is_awaited = matches!((&response, &self.pause), (Response::Cancel(cancel), Some(Pause::Cancellation { lease, .. })) if cancel.lease == *lease);
        self.send_to_worker(session, response);
        if is_awaited {
            self.resume();
        }
    }

    fn arrive(&mut self, mut delivery: Delivery, now: Instant) {
        if !self.paths.contains_key(&delivery.task.run_id) {
            return self.unplaced.push(delivery);
        }
        let (session, given) = (delivery.session, &mut delivery.task);
        if self.ended.contains_key(&given.lease) {
            return self.send_ending(session, &given.lease);
        }
        if !self.tasks.contains_key(&given.idempotency_key) {
            self.note(given);
        }
        let Some(task) = self.tasks.get_mut(&given.idempotency_key) else { return };
        task.journal = given.journal.iter().map(|entry| effect_of(entry).to_owned()).collect();
        // After the loss of a worker, the node would say the same.
        given.in_doubt |= task.is_repeated;
        let execution = &task.end.point.execution;
        let in_clean_run = self.orders.clean.iter().map(|record| &record.point.execution);
        let allowed = in_clean_run.filter(|other| other.has_same_step(execution)).map(|other| other.nth).max();
        let is_refused = task.end.is_once && allowed.is_some_and(|allowed| execution.nth > allowed);
        self.has_refused |= is_refused;
        if is_refused || task.has_failed || task.fails_now(&mut self.orders.strikes) {
            self.ended.insert(given.lease.clone(), Ended { ending: task.failure(), after_heartbeat: None });
            return self.send_ending(session, &given.lease);
        }
        // The time of a turn counts for the timeouts of the attempt.
        let timeouts = [given.attempt_timeout_ms, given.heartbeat_timeout_ms].into_iter().filter(|ms| *ms > 0);
        let patience = timeouts.map(|ms| Duration::from_millis(ms / 2)).fold(TURN_WITHIN, Duration::min);
        let waits = task.end.kind == Kind::Task && !self.attempts.contains_key(&given.lease);
        self.turns.push_back((if waits { now + patience } else { now }, delivery));
    }

    /// Notes the first attempt of an execution.
    fn note(&mut self, given: &v1::Task) {
        let earlier = self.tasks.values().map(|task| &task.end.point.execution);
        let execution = self.next_execution(&given.run_id, &given.step, earlier);
        let [is_http, is_gate] = [BuiltIn::Http, BuiltIn::Gate].map(|kind| given.r#type == kind.task_type());
        let is_http_once = || {
            let request = given.input.as_ref().and_then(|input| serde_json::from_slice::<serde_json::Value>(&input.data).ok());
            request.is_some_and(|request| request["on_crash"] == "fail")
        };
        let end = Record {
            is_once: given.fails_on_crash || (is_http && is_http_once()),
            has_compensation: given.has_compensation,
            ..Record::end_of(execution, if is_gate { Kind::Gate } else { Kind::Task })
        };
        self.ids.insert(given.idempotency_key.clone(), format!("<key of {}>", end.point.origin().0));
        self.ids.extend([&given.run_id, &given.run_uid].map(|id| (id.clone(), "<run>".to_owned())));
        let task = Task {
            end,
            fails_on_crash: given.fails_on_crash,
            checkpoints_count: !is_http && !is_gate,
            journal: Vec::new(),
            entry_changes: BTreeMap::new(),
            checkpoints: (0, None),
            is_repeated: false,
            has_failed: false,
        };
        self.tasks.insert(given.idempotency_key.clone(), task);
    }

    fn deliver(&mut self, Delivery { session, task, part_bytes }: Delivery) {
        self.attempts.insert(task.lease.clone(), task.idempotency_key.clone());
        let Some(part_bytes) = part_bytes else { return self.send_to_worker(session, Response::Task(task)) };
        let mut left = Bytes::from(task.encode_to_vec());
        while !left.is_empty() {
            let data = left.split_to(left.len().min(part_bytes));
            self.send_to_worker(session, Response::TaskPart(v1::TaskPart { data, last: left.is_empty() }));
        }
    }

    /// Handles a message of a worker.
    fn pass(&mut self, session: u64, mut request: Request) {
        let mut cancelled = None;
        match &mut request {
            Request::Outcome(outcome) => cancelled = self.outcome(outcome).then(|| outcome.lease.clone()),
            Request::Heartbeat(v1::Heartbeat { id, progress, .. }) => {
                progress.retain(|progress| !self.ended.contains_key(&progress.lease));
                for progress in progress {
                    if self.progress(*id, progress) {
                        cancelled = Some(progress.lease.clone());
                    }
                }
            }
            _ => {}
        }
        match cancelled {
            Some(lease) => self.pause = Some(Pause::Cancellation { session, request: Box::new(request), lease, until: None }),
            None => self.send_to_node(session, request),
        }
    }

    /// Returns true if the run must be cancelled before the outcome goes on.
    fn outcome(&mut self, outcome: &mut v1::TaskOutcome) -> bool {
        if let Some(ended) = self.ended.get(&outcome.lease) {
            outcome.result = Some(ended.ending.clone());
        }
        let Some(task) = self.attempts.remove(&outcome.lease).and_then(|key| self.tasks.get_mut(&key)) else { return false };
        if let Some(Ending::Suspended(wait)) = &mut outcome.result {
            shorten::suspension(wait, self.orders.max_wait);
        }
        if !matches!(outcome.result, Some(Ending::Succeeded(_))) {
            return false;
        }
        let fault = take_fault(&mut self.orders.strikes, &task.end.point);
        match task.ending_for(fault) {
            Some(ending) => {
                outcome.result = Some(ending.clone());
                self.ended.insert(outcome.lease.clone(), Ended { ending, after_heartbeat: None });
            }
            None => self.records.push(task.end.clone()),
        }
        fault == Some(Fault::Cancel)
    }

    /// Returns true if the run must be cancelled before the heartbeat goes on.
    fn progress(&mut self, heartbeat: u64, progress: &mut v1::TaskProgress) -> bool {
        let Some(task) = self.attempts.get(&progress.lease).and_then(|key| self.tasks.get_mut(key)) else { return false };
        let (mut ending, mut cancels) = (None, false);
        // A worker sends a checkpoint again until it is acknowledged.
        if progress.checkpoint.is_some() && task.checkpoints_count && progress.checkpoint != task.checkpoints.1 {
            task.checkpoints = (task.checkpoints.0 + 1, progress.checkpoint.clone());
            let point = Point { part: Part::Checkpoint { nth: task.checkpoints.0 }, ..task.end.point.clone() };
            ending = task.ending_for(take_fault(&mut self.orders.strikes, &point));
            progress.checkpoint.take_if(|_| ending.is_some());
            self.records.push(Record { point, ..task.end.clone() });
        }
        // A poll without an answer ends in a suspension, which the drill can shorten.
        progress.journal.take_if(|append| append.poll.is_some());
        if let Some(append) = &mut progress.journal {
            let offset = append.offset as usize;
            while ending.is_none()
                && let Some(entry) = task.journal.len().checked_sub(offset).and_then(|at| append.entries.get(at))
            {
                let name = effect_of(entry).to_owned();
                if !name.is_empty() {
                    let nth = 1 + task.journal.iter().filter(|other| **other == name).count();
                    let point = Point { part: Part::Call { name: name.clone(), nth }, ..task.end.point.clone() };
                    let fault = take_fault(&mut self.orders.strikes, &point);
                    cancels |= fault == Some(Fault::Cancel);
                    ending = task.ending_for(fault);
                    if ending.is_some() {
                        break;
                    }
                    let entries = (entry.after as usize).min(task.journal.len())..task.journal.len() + 1;
                    task.entry_changes.insert(task.journal.len(), std::mem::take(&mut task.end.changes));
                    let changes = task.entry_changes.range(entries.clone()).flat_map(|(_, lines)| lines.clone()).collect();
                    self.records.push(Record { point, entries, changes, ..task.end.clone() });
                }
                task.journal.push(name);
                ending = task.fails_now(&mut self.orders.strikes).then(|| task.failure());
            }
            if ending.is_some() {
                append.entries.truncate(task.journal.len().saturating_sub(offset));
                progress.journal.take_if(|append| append.entries.is_empty());
            }
        }
        if let Some(ending) = ending {
            self.struck_at = self.records.len();
            self.attempts.remove(&progress.lease);
            self.ended.insert(progress.lease.clone(), Ended { ending, after_heartbeat: Some(heartbeat) });
        }
        cancels
    }

    fn send_ending(&mut self, session: u64, lease: &Bytes) {
        let result = self.ended.get(lease).map(|ended| ended.ending.clone());
        self.send_to_node(session, Request::Outcome(v1::TaskOutcome { lease: lease.clone(), result, ..Default::default() }));
    }

    fn send_to_node(&mut self, session: u64, request: Request) {
        self.outbox.push(Relayed { session, message: Some(relayed::Message::Request(v1::WorkRequest { message: Some(request) })) });
    }

    fn send_to_worker(&mut self, session: u64, response: Response) {
        self.outbox.push(Relayed { session, message: Some(relayed::Message::Response(v1::WorkResponse { message: Some(response) })) });
    }
}
