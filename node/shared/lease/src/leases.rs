//! The leases of a worker: what each event means for them, and when each of them ends. The
//! heartbeats that renew them are in [`heartbeats`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use prost::Message as _;
use quorus_proto::v1::{
    CancelTask, Heartbeat, JournalAppend, LogLine, OutcomeAck, Payload, Task, TaskOutcome, TaskProgress, TaskReleased, WorkRequest,
    task_outcome, work_request::Message,
};

use crate::{
    Action, StopReason,
    ended_leases::EndedLeases,
    log::{LastLines, UnsentLines},
};

mod heartbeats;

/// Time since the worker started, on its monotonic clock.
pub type Moment = Duration;

/// Limit for the checkpoints and log lines in one heartbeat, in bytes: two of the largest
/// checkpoints. The rest follows at once in further heartbeats, because the size of a message is
/// limited.
pub(crate) const HEARTBEAT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Log lines and usage wait this long, so that one heartbeat can carry several of them.
const LOG_DELAY: Duration = Duration::from_secs(1);
/// An outcome or a checkpoint of this size may be what breaks streams, because a proxy refuses it. It is postponed once it was sent on
/// [`STREAMS_MAX`] streams.
const LARGE_OUTCOME_BYTES: usize = 64 * 1024;
const STREAMS_MAX: u32 = 2;

/// What an attempt stores for the next one. Both kinds travel as the checkpoint of a heartbeat, and a newer one replaces an
/// older one that was not sent yet.
#[derive(Clone, Debug, PartialEq)]
pub enum Stored {
    /// A checkpoint.
    Checkpoint(Payload),
    /// All entries of the journal that are not acknowledged.
    Journal(JournalAppend),
}

impl From<Payload> for Stored {
    fn from(payload: Payload) -> Self {
        Self::Checkpoint(payload)
    }
}

impl Stored {
    fn bytes(&self) -> usize {
        let bytes = |payload: &Payload| payload.data.len();
        match self {
            Self::Checkpoint(payload) => bytes(payload),
            Self::Journal(append) => append.entries.iter().filter_map(|entry| entry.value.as_ref()).map(bytes).sum(),
        }
    }
}

#[derive(Debug, Default)]
struct Held {
    deadline: Moment,
    /// Set when the attempt has ended. It is sent until a node acknowledges it.
    outcome: Option<TaskOutcome>,
    /// On how many streams the outcome was sent, or else with how many the checkpoint was lost.
    streams: u32,
    heartbeat_timeout: Duration,
    /// Number and value of the newest checkpoint, until it is known to be stored.
    checkpoint: Option<(u64, Stored)>,
    /// True if the checkpoint was sent on this session. It is sent again only if no decision about
    /// it comes.
    checkpoint_sent: bool,
    progressed: bool,
    progress_sent_at: Moment,
    logs: UnsentLines,
    last_lines: LastLines,
    /// Total usage, if it was not sent yet. If a report is lost, the next one or the outcome has
    /// the total again.
    usage: BTreeMap<String, f64>,
}

#[derive(Debug)]
struct SentHeartbeat {
    sent_at: Moment,
    /// False once the node has answered this heartbeat or a newer one, or was reported as silent.
    awaited: bool,
    undecided: BTreeSet<Bytes>,
    checkpoints: BTreeMap<Bytes, u64>,
}

/// All leases of a worker, and the heartbeats for them.
#[derive(Debug)]
pub struct Leases {
    lease: Duration,
    interval: Duration,
    /// True between `registered` and `disconnected`.
    connected: bool,
    held: BTreeMap<Bytes, Held>,
    /// Leases that need a heartbeat before the next regular one.
    urgent: BTreeSet<Bytes>,
    beats: BTreeMap<u64, SentHeartbeat>,
    last_beat: u64,
    regular_at: Option<Moment>,
    soon_at: Option<Moment>,
    /// Time at which the first running attempt must be stopped, if nothing changes.
    earliest_stop: Moment,
    /// The outcomes and checkpoints that wait on this stream, by their size, and when the smallest one is sent.
    postponed: BTreeSet<(usize, Bytes)>,
    postponed_until: Moment,
    over: EndedLeases,
    sends_last_lines: bool,
}

/// How long before its deadline an attempt is told to stop.
pub(crate) fn stop_margin(lease: Duration) -> Duration {
    (lease / 30).min(Duration::from_secs(1))
}

impl Default for Leases {
    /// A worker without leases, before its first session.
    fn default() -> Self {
        let lease = Duration::from_secs(30);
        Self {
            lease,
            interval: lease / 3,
            connected: false,
            held: BTreeMap::new(),
            urgent: BTreeSet::new(),
            beats: BTreeMap::new(),
            last_beat: 0,
            regular_at: None,
            soon_at: None,
            earliest_stop: Moment::MAX,
            postponed: BTreeSet::new(),
            postponed_until: Moment::ZERO,
            over: EndedLeases::default(),
            sends_last_lines: true,
        }
    }
}

impl Leases {
    /// For a worker that encrypts its outputs. The last lines of its commands must not get into failures, which are replicated.
    pub fn without_last_lines() -> Self {
        Self { sends_last_lines: false, ..Self::default() }
    }

    /// All leases that the worker holds. It sends them when it registers.
    pub fn inventory(&self) -> Vec<Bytes> {
        self.held.keys().cloned().collect()
    }

    /// When a lease ends unless it is renewed. `None` if the worker does not hold it.
    pub fn deadline(&self, lease: &Bytes) -> Option<Moment> {
        self.held.get(lease).map(|held| held.deadline)
    }

    /// True if the worker holds no lease.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Called when a node has accepted a new session. Sends the unacknowledged outcomes again, and
    /// a heartbeat for all leases. Large outcomes and checkpoints that were lost twice follow later, so that they can't block other tasks.
    pub fn registered(&mut self, now: Moment, lease: Duration, interval: Duration) -> Vec<Action> {
        self.lease = if lease.is_zero() { self.lease } else { lease };
        self.interval = if interval.is_zero() { self.lease / 3 } else { interval.min(self.lease / 2) };
        self.connected = true;
        let outcomes: Vec<_> = self.held.values().filter_map(|held| held.outcome.clone()).collect();
        self.postponed.clear();
        self.postponed_until = now + self.interval;
        let mut actions = Vec::new();
        for outcome in outcomes {
            let (bytes, streams) = (outcome.encoded_len(), self.held.get(&outcome.lease).map_or(0, |held| held.streams));
            if bytes < LARGE_OUTCOME_BYTES || streams < STREAMS_MAX {
                actions.extend(self.report(outcome));
                continue;
            }
            actions.extend((streams == STREAMS_MAX).then(|| Action::Postponed { lease: outcome.lease.clone(), bytes }));
            self.postponed.insert((bytes, outcome.lease));
        }
        for (lease, held) in self.held.iter_mut().filter(|(_, held)| held.streams >= STREAMS_MAX) {
            let Some(bytes) = held.checkpoint.as_ref().map(|(_, stored)| stored.bytes()).filter(|bytes| *bytes >= LARGE_OUTCOME_BYTES)
            else {
                continue;
            };
            actions.extend((held.streams == STREAMS_MAX).then(|| Action::Postponed { lease: lease.clone(), bytes }));
            held.checkpoint_sent = true;
            self.postponed.insert((bytes, lease.clone()));
        }
        if !self.held.is_empty() {
            self.regular_at = Some(now);
            actions.extend(self.heartbeat(now));
        }
        actions
    }

    /// Called when the stream is closed. Nothing is sent until the next call of `registered`, but
    /// the deadlines stay in force.
    pub fn disconnected(&mut self) {
        self.connected = false;
        self.beats.clear();
        self.regular_at = None;
        self.soon_at = None;
        for (lease, held) in &mut self.held {
            held.streams += u32::from(held.checkpoint.is_some() && held.checkpoint_sent);
            held.checkpoint_sent = false;
            held.logs.stream_closed();
            if held.checkpoint.is_some() {
                self.urgent.insert(lease.clone());
            }
        }
    }

    /// Called when a task arrives. A lease that is already known is not executed again. If its
    /// attempt has ended, the outcome is sent again.
    pub fn task(&mut self, now: Moment, task: Task) -> Vec<Action> {
        if let Some(held) = self.held.get(&task.lease) {
            return held.outcome.clone().map(|outcome| send(Message::Outcome(outcome))).into_iter().collect();
        }
        if self.over.contains(&task.lease) {
            return Vec::new();
        }
        self.hold(now, task.lease.clone(), Duration::from_millis(task.heartbeat_timeout_ms));
        vec![Action::Start(Box::new(task))]
    }

    /// Adds a lease, so that heartbeats renew it.
    fn hold(&mut self, now: Moment, lease: Bytes, heartbeat_timeout: Duration) {
        let deadline = now + self.lease * 3 / 4;
        self.held.insert(lease, Held { deadline, heartbeat_timeout, progress_sent_at: now, ..Held::default() });
        self.earliest_stop = self.earliest_stop.min(deadline.saturating_sub(stop_margin(self.lease)));
        // Send the first heartbeat after half an interval. The first deadline is short, and there
        // must be time for a second try through another node.
        let first = now + self.interval / 2;
        self.regular_at = Some(self.regular_at.map_or(first, |at| at.min(first)));
    }

    /// Called when an attempt has ended. The outcome is dropped if the lease is over.
    pub fn ended(&mut self, outcome: TaskOutcome) -> Vec<Action> {
        let Some(held) = self.held.get_mut(&outcome.lease) else { return Vec::new() };
        held.checkpoint = None;
        held.streams = 0;
        held.progressed = false;
        held.outcome = Some(outcome.clone());
        self.urgent.remove(&outcome.lease);
        if self.connected { self.report(outcome) } else { Vec::new() }
    }

    /// Sends the last log lines of an attempt, and its outcome.
    fn report(&mut self, outcome: TaskOutcome) -> Vec<Action> {
        let Some(held) = self.held.get_mut(&outcome.lease) else { return Vec::new() };
        held.streams += 1;
        let logs = held.logs.take();
        let mut actions = Vec::new();
        if !logs.is_empty() {
            // Send the last log lines before the outcome, because nodes accept none after it. No
            // answer to this heartbeat is needed.
            self.last_beat += 1;
            let progress = TaskProgress { lease: outcome.lease.clone(), logs, ..TaskProgress::default() };
            let beat =
                Heartbeat { id: self.last_beat, leases: vec![outcome.lease.clone()], progress: vec![progress], stream_ends: Vec::new() };
            actions.push(send(Message::Heartbeat(beat)));
        }
        actions.push(send(Message::Outcome(outcome)));
        actions
    }

    /// Called when an attempt wrote a log line.
    pub fn log(&mut self, now: Moment, lease: &Bytes, line: LogLine) -> Vec<Action> {
        let Some(held) = self.held.get_mut(lease).filter(|held| held.outcome.is_none()) else { return Vec::new() };
        if self.sends_last_lines {
            held.last_lines.push(&line);
        }
        held.logs.push(line);
        self.heartbeat_by(lease.clone(), now + LOG_DELAY);
        self.heartbeat_if_due(now)
    }

    /// Called with the attempt's total usage. It is sent soon, so that budgets are enforced in
    /// time.
    pub fn usage(&mut self, now: Moment, lease: &Bytes, usage: BTreeMap<String, f64>) -> Vec<Action> {
        let Some(held) = self.held.get_mut(lease).filter(|held| held.outcome.is_none()) else { return Vec::new() };
        held.usage = usage;
        self.heartbeat_by(lease.clone(), now + LOG_DELAY);
        self.heartbeat_if_due(now)
    }

    /// Called when an attempt made a checkpoint. It replaces an earlier one that was not sent yet.
    pub fn checkpoint(&mut self, now: Moment, lease: &Bytes, number: u64, stored: impl Into<Stored>) -> Vec<Action> {
        let Some(held) = self.held.get_mut(lease).filter(|held| held.outcome.is_none()) else { return Vec::new() };
        held.checkpoint = Some((number, stored.into()));
        held.streams = 0;
        held.checkpoint_sent = false;
        self.heartbeat_by(lease.clone(), now);
        self.heartbeat_if_due(now)
    }

    /// Called when an attempt reports progress. It is sent with the next heartbeat, or earlier if
    /// the step's heartbeat timeout requires it.
    pub fn progress(&mut self, now: Moment, lease: &Bytes) -> Vec<Action> {
        let Some(held) = self.held.get_mut(lease).filter(|held| held.outcome.is_none()) else { return Vec::new() };
        held.progressed = true;
        if !held.heartbeat_timeout.is_zero() {
            let at = held.progress_sent_at + held.heartbeat_timeout / 3;
            self.heartbeat_by(lease.clone(), at.max(now));
        }
        self.heartbeat_if_due(now)
    }

    /// Called when a node has recorded an outcome, or refused it for good.
    pub fn outcome_ack(&mut self, ack: &OutcomeAck) {
        // Ignore an acknowledgement for an attempt that still runs. Only a faulty node sends one,
        // and forgetting the lease would leave the attempt without control.
        if self.held.get(&ack.lease).is_some_and(|held| held.outcome.is_some()) {
            self.forget(&ack.lease);
        }
    }

    /// Called when the cluster wants an attempt to stop. If its task never arrived here, the worker
    /// releases it. The lease is then held until the release is acknowledged, so that a late copy
    /// of the task is not executed.
    pub fn cancel(&mut self, now: Moment, cancel: CancelTask) -> Vec<Action> {
        let CancelTask { lease, reason, grace_ms } = cancel;
        match self.held.get(&lease) {
            Some(Held { outcome: None, .. }) => vec![Action::Cancel { lease, reason, grace: Duration::from_millis(grace_ms) }],
            Some(Held { outcome: Some(outcome), .. }) => vec![send(Message::Outcome(outcome.clone()))],
            None if self.over.contains(&lease) => Vec::new(),
            None => {
                self.hold(now, lease.clone(), Duration::ZERO);
                self.ended(TaskOutcome {
                    lease,
                    result: Some(task_outcome::Result::Released(TaskReleased::default())),
                    ..TaskOutcome::default()
                })
            }
        }
    }

    /// Called when time has passed. Stops attempts whose lease ends soon, sends due heartbeats, and
    /// reports a node that does not answer.
    pub fn tick(&mut self, now: Moment) -> Vec<Action> {
        let mut actions = self.stop_expired(now);
        actions.extend(self.heartbeat_if_due(now));
        if self.connected
            && self.postponed_until <= now
            && let Some((_, lease)) = self.postponed.pop_first()
        {
            self.postponed_until = now + self.interval;
            let outcome = self.held.get(&lease).and_then(|held| held.outcome.clone());
            actions.extend(outcome.into_iter().flat_map(|outcome| self.report(outcome)));
            if let Some(held) = self.held.get_mut(&lease).filter(|held| held.checkpoint.is_some()) {
                held.checkpoint_sent = false;
                self.heartbeat_by(lease, now);
                actions.extend(self.heartbeat_if_due(now));
            }
        }
        let silence_max = self.silence_max();
        let mut silent = false;
        for beat in self.beats.values_mut().filter(|beat| beat.awaited && beat.sent_at + silence_max <= now) {
            beat.awaited = false;
            silent = true;
        }
        if silent {
            actions.push(Action::LeaveNode);
        }
        actions
    }

    /// When `tick` must be called next. `None` if there is nothing to wait for.
    pub fn next_tick(&self) -> Option<Moment> {
        let silent = self.beats.values().filter(|beat| beat.awaited).map(|beat| beat.sent_at + self.silence_max()).min();
        let beats = [self.regular_at, self.soon_at, silent].into_iter().flatten().filter(|_| self.connected);
        beats.chain((self.earliest_stop != Moment::MAX).then_some(self.earliest_stop)).min()
    }

    fn stop_expired(&mut self, now: Moment) -> Vec<Action> {
        if now < self.earliest_stop {
            return Vec::new();
        }
        let margin = stop_margin(self.lease);
        let running = || self.held.iter().filter(|(_, held)| held.outcome.is_none());
        let expired: Vec<_> =
            running().filter(|(_, held)| held.deadline <= now + margin).map(|(lease, held)| (lease.clone(), held.deadline)).collect();
        let actions = expired
            .into_iter()
            .flat_map(|(lease, deadline)| self.stop(&lease, deadline.saturating_sub(now), StopReason::Deadline))
            .collect();
        let running = self.held.values().filter(|held| held.outcome.is_none());
        self.earliest_stop = running.map(|held| held.deadline.saturating_sub(margin)).min().unwrap_or(Moment::MAX);
        actions
    }

    fn stop(&mut self, lease: &Bytes, grace: Duration, why: StopReason) -> Option<Action> {
        let held = self.held.get(lease)?;
        let running = held.outcome.is_none();
        self.forget(lease);
        running.then(|| Action::Stop { lease: lease.clone(), grace, why })
    }

    fn forget(&mut self, lease: &Bytes) {
        self.held.remove(lease);
        self.urgent.remove(lease);
        self.over.remember(lease);
        if self.held.is_empty() {
            self.beats.clear();
            (self.regular_at, self.soon_at, self.earliest_stop) = (None, None, Moment::MAX);
        }
    }
}

fn send(message: Message) -> Action {
    Action::Send(WorkRequest { message: Some(message) })
}
