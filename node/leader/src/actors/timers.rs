//! Fires the durable timers of a shard. They are one index on disk, ordered by due time; in memory
//! there is one sleep until the next of them.
//!
//! Invariants:
//! - Memory does not grow with the number of timers, even if all are due. A timer fires only with a permit of its group, which
//!   it holds until its run has decided.
//! - A timer fires as a command, which the run actor checks against the state of the run. So a
//!   timer that fires twice changes nothing the second time.
//! - A timer that this leadership did not arm waits `clock_offset_max` longer, since the clock of
//!   another machine may have set it.
//! - A timer that could end an attempt waits until the worker of the attempt has had time to
//!   reconnect to this leader.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorus_engine::{Command, Millis, TimerKind, Timestamp};
use quorus_node_base::{clock::Clock, observe::handles};
use quorus_node_request::routing::RunKey;
use quorus_node_state::{
    store::{ShardStore, StoreError, Timer, TimerEntry},
    system::ShiftedRange,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::scan::{DueTimers, ScanStart, Verdict};
use crate::{
    dispatch::Dispatcher,
    mailboxes::{Ask, LedShard, Reply, Request},
};

/// If a timer is still in the index this long after its command was sent, the command is sent
/// again.
const FIRE_AGAIN: Duration = Duration::from_secs(5);
/// Least time between two sweeps of the timers that were fired.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// How many timers of this leadership are remembered as its own. If there are more, the ones due
/// last are forgotten: they fire `clock_offset_max` late, as timers of other leaders do.
const OWN_MAX: usize = 10_000;
/// [`OWN_MAX`] is for a group with up to this many shards. More shards share it.
const SHARDS_PER_LIMIT: u32 = 8;
/// Pause before the next check for due timers while this leader has no quorum, and so can decide nothing.
const NO_QUORUM_PAUSE: Duration = Duration::from_millis(500);
/// How many timers a shard reads at a time.
const READ_AT_ONCE: usize = 1_024;
/// For how long timers are fired before the index is read again.
const FIRE_FOR: Duration = Duration::from_millis(20);
/// Pause between two restarts of the scan while a namespace is behind. Each restart reads all due timers again.
const RESTART_BEHIND: Duration = Duration::from_secs(60);
/// The longest sleep. The search for the next timer ends there, because it passes deleted timers that are not merged away yet.
/// A timeout of a day leaves one for each attempt.
const AHEAD: Millis = Millis(60_000);

/// The actor that fires the timers of a shard.
pub(crate) struct Timers;

/// A message to the timer actor.
pub(crate) enum TimerMessage {
    /// A run actor armed this timer.
    Armed(Timer),
    /// The sleep with this number is over: fire the timers that are due.
    Look(u64),
}

/// The arguments of the timer actor.
pub(crate) struct TimersArguments {
    pub led: LedShard,
    pub store: ShardStore,
    pub clock: Arc<dyn Clock>,
    pub dispatcher: Dispatcher,
    /// See `permits`.
    pub permits: Arc<Semaphore>,
    /// The shards of a group take turns with long scans, so that these take one thread at most.
    pub long_scans: Arc<Mutex<()>>,
    /// Timers that were due while the cluster was held fire later. The ranges cover all due times, in order, and each
    /// says by how much its timers move.
    pub ranges: Vec<ShiftedRange>,
}

/// The state of the timer actor.
pub(crate) struct TimersState {
    with: TimersArguments,
    /// This shard gets one of so many parts of the limits.
    parts: u32,
    /// Timers whose command was sent, and when to send it again.
    fired: BTreeMap<Timer, Instant>,
    /// When the old entries of `fired` are removed. That passes all of them, so it must not happen at each look.
    sweep_at: Instant,
    /// Timers that this leadership armed, by its own clock.
    own: BTreeSet<Timer>,
    /// The due timers of each range.
    due: Vec<DueTimers>,
    /// Where a new scan begins.
    start: ScanStart,
    /// Set until a new scan has reached the present: the earliest due time that it has met.
    earliest: Option<Timestamp>,
    /// When the scan last restarted from the earliest timer, or had more to read.
    restarted_at: Instant,
    /// When the scan restarts. It then finds the timers whose command has failed, or that had to wait for a worker.
    restart_at: Instant,
    /// True while the scan has more due timers to read.
    is_scanning: bool,
    /// Number of the current sleep. The end of an earlier sleep is ignored.
    sleep: u64,
    /// When the current sleep ends; `None` while there is none.
    wakes_at: Option<Instant>,
    /// The task that wakes the actor when the current sleep ends.
    sleeper: Option<tokio::task::AbortHandle>,
}

impl Drop for TimersState {
    fn drop(&mut self) {
        if let Some(sleeper) = self.sleeper.take() {
            sleeper.abort();
        }
    }
}

impl Actor for Timers {
    type Msg = TimerMessage;
    type State = TimersState;
    type Arguments = TimersArguments;

    async fn pre_start(&self, myself: ActorRef<TimerMessage>, with: TimersArguments) -> Result<TimersState, ActorProcessingErr> {
        myself.cast(TimerMessage::Look(0))?;
        let (shards, now) = (with.led.group.shards(), Instant::now());
        Ok(TimersState {
            parts: (shards.end - shards.start).div_ceil(SHARDS_PER_LIMIT),
            due: with.ranges.iter().map(|range| DueTimers::new(range.first)).collect(),
            with,
            fired: BTreeMap::new(),
            sweep_at: now,
            own: BTreeSet::new(),
            start: ScanStart::new(),
            earliest: None,
            restarted_at: now,
            restart_at: now,
            is_scanning: false,
            sleep: 0,
            wakes_at: None,
            sleeper: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<TimerMessage>,
        message: TimerMessage,
        state: &mut TimersState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            TimerMessage::Armed(timer) => {
                let left = state.until(timer.due);
                state.start.added(timer.due);
                if let Some((_, due)) = state.with.ranges.iter().zip(&mut state.due).find(|(range, _)| timer.due <= range.last) {
                    due.scan_from(timer.due);
                }
                state.own.insert(timer);
                if state.own.len() > OWN_MAX / state.parts as usize {
                    state.own.pop_last();
                }
                state.sleep_for(&myself, left);
            }
            TimerMessage::Look(sleep) if sleep == state.sleep => {
                state.wakes_at = None;
                let next = state.look().await?;
                state.sleep_for(&myself, next);
            }
            TimerMessage::Look(_) => {}
        }
        Ok(())
    }
}

impl TimersState {
    /// Fires the timers that are due. Returns how long to sleep.
    async fn look(&mut self) -> Result<Duration, StoreError> {
        if !self.with.led.has_quorum(self.with.dispatcher.times().election_max) {
            return Ok(NO_QUORUM_PAUSE);
        }
        let now = Instant::now();
        if self.sweep_at <= now {
            self.fired.retain(|_, again| *again > now);
            self.sweep_at = now + SWEEP_EVERY;
        }
        let wall = self.with.clock.now();
        let long_gone = wall.minus(Millis::of(self.with.dispatcher.times().clock_offset_max));
        while self.own.first().is_some_and(|timer| timer.due < long_gone) {
            self.own.pop_first();
        }
        if self.is_scanning {
            // Few timers fire during a scan, so the pause counts from its end.
            self.restarted_at = now;
        } else if self.next_restart() <= now {
            self.restart(now, wall);
        }
        let turn = if self.is_scanning { Some(Arc::clone(&self.with.long_scans).lock_owned().await) } else { None };
        let read_at = self.read(wall).map(|read_in| Instant::now() + read_in)?;
        drop(turn);
        // The scan goes first, because a timer of another namespace may be at its end.
        let fire_in = self.fire_ready(if self.is_scanning { now } else { Instant::now() + FIRE_FOR }).await?;
        let refill_in = self.due.iter().any(DueTimers::needs_refill).then_some(Duration::ZERO);
        let next = read_at.min(self.next_restart()).saturating_duration_since(Instant::now());
        Ok(fire_in.into_iter().chain(refill_in).fold(next, Duration::min))
    }

    fn next_restart(&self) -> Instant {
        let is_behind = self.earliest.is_some() || self.due.iter().any(DueTimers::is_behind);
        if is_behind { self.restarted_at + RESTART_BEHIND } else { self.restart_at }
    }

    fn restart(&mut self, now: Instant, wall: Timestamp) {
        let since = self.start.next();
        self.with.ranges.iter().zip(&mut self.due).for_each(|(range, due)| due.scan_from(range.first.max(since)));
        (self.earliest, self.restarted_at, self.restart_at) = (Some(wall), now, now + Duration::from_millis(AHEAD.0));
    }

    /// Reads due timers into memory. Returns when there is more to read.
    fn read(&mut self, wall: Timestamp) -> Result<Duration, StoreError> {
        let TimersArguments { store, ranges, .. } = &self.with;
        let (mut is_scanned, mut is_refilled) = (true, true);
        let earliest = Cell::new(wall);
        for (range, due) in ranges.iter().zip(&mut self.due) {
            // Moved timers that are not due yet are not read, because there may be very many.
            let until = range.due_until(wall);
            let index = |after: &Timer, most| {
                let page = store.timers_after(Some(after), until, most)?;
                earliest.set(page.first().map_or(wall, |first| first.timer.due).min(earliest.get()));
                Ok(page)
            };
            is_scanned &= due.scan(index, until.max(range.first), READ_AT_ONCE)?;
            is_refilled &= due.refill(index, READ_AT_ONCE)?;
        }
        self.earliest = self.earliest.map(|known| known.min(earliest.get()));
        self.is_scanning = !is_scanned;
        if !is_scanned || !is_refilled {
            return Ok(Duration::ZERO);
        }
        let unread = || ranges.iter().filter(|range| range.due_until(wall) < range.last);
        if let Some(earliest) = self.earliest.take() {
            self.start.empty_before(unread().fold(earliest, |earliest, range| earliest.min(range.due_until(wall))));
        }
        let mut next = Duration::from_millis(AHEAD.0);
        for range in unread() {
            let before = Timestamp(range.first.0.saturating_sub(1)).max(range.due_until(wall));
            if let Some(timer) = store.next_timer_after(before, range.due_until(wall.plus(AHEAD)))? {
                next = next.min(self.left(&timer));
            }
        }
        Ok(next)
    }

    /// Fires the timers that are in memory, but not for longer than `until`. Returns when the next of them may fire.
    async fn fire_ready(&mut self, until: Instant) -> Result<Option<Duration>, StoreError> {
        let mut turn = 0;
        while self.due.iter().any(DueTimers::has_ready) {
            let Ok(permit) = Arc::clone(&self.with.permits).acquire_owned().await else { break };
            let now = Instant::now();
            turn += 1;
            match self.take(turn, now) {
                Ok(entry) => self.fire(entry, permit, now)?,
                Err(kept_for) => return Ok(kept_for),
            }
            if now >= until {
                return Ok(Some(Duration::ZERO));
            }
        }
        Ok(None)
    }

    /// Takes a timer that may fire now. The ranges take turns. Without one, returns the shortest wait of those in memory.
    fn take(&mut self, turn: usize, now: Instant) -> Result<TimerEntry, Option<Duration>> {
        let (mut due, mut restart_at, mut kept_for) = (std::mem::take(&mut self.due), self.restart_at, None::<Duration>);
        let dispatcher = &self.with.dispatcher;
        let mut judge = |timer: &Timer| {
            let inherited = || dispatcher.inherited_until(timer.uid).filter(|_| ends_attempts(timer.kind));
            let stopping = timer.step.as_ref().filter(|_| timer.kind == TimerKind::CancelGrace);
            let stopping = stopping.and_then(|step| dispatcher.stopping_until(timer.uid, step));
            let waits_until =
                self.fired.get(timer).copied().filter(|again| *again > now).or_else(inherited).max(stopping).filter(|until| *until > now);
            let left = self.left(timer);
            if waits_until.is_some() || left > dispatcher.times().clock_offset_max {
                restart_at = restart_at.min(waits_until.unwrap_or(now + left));
                Verdict::Forget
            } else if left > Duration::ZERO {
                kept_for = Some(kept_for.map_or(left, |kept_for| kept_for.min(left)));
                Verdict::Keep
            } else {
                Verdict::Fire
            }
        };
        let count = due.len();
        let found = (turn..turn + count).find_map(|range| due[range % count].take(&mut judge));
        (self.due, self.restart_at) = (due, restart_at);
        found.ok_or(kept_for)
    }

    fn fire(&mut self, TimerEntry { timer, namespace }: TimerEntry, permit: OwnedSemaphorePermit, now: Instant) -> Result<(), StoreError> {
        let Some(run_id) = self.with.store.run_id_of(&timer)? else { return Ok(()) };
        handles::TIMER_DELAY.record(self.with.clock.now().0.saturating_sub(self.moved(&timer).0).max(0) as f64 / 1000.0);
        let command = Command::FireTimer { step: timer.step.clone(), kind: timer.kind, due: timer.due };
        let reply = Reply::within(move |_| drop(permit));
        let request = Request { uid: Some(timer.uid), ask: Ask::Command(command), credit: None, reply, permit: None };
        self.with.led.deliver(&RunKey::new(&namespace, &run_id), request);
        self.fired.insert(timer, now + FIRE_AGAIN);
        self.restart_at = self.restart_at.min(now + FIRE_AGAIN);
        Ok(())
    }

    /// When a timer is due, after the times for which the cluster was held.
    fn moved(&self, timer: &Timer) -> Timestamp {
        let range = self.with.ranges.iter().find(|range| timer.due <= range.last);
        Timestamp(timer.due.0.saturating_add(range.map_or(0, |range| range.by_ms)))
    }

    /// Returns how long a timer has to wait by this node's clock, with the tolerance for timers of
    /// other leaders.
    fn left(&self, timer: &Timer) -> Duration {
        let due = self.moved(timer);
        if self.own.contains(timer) {
            return self.until(due);
        }
        let offset = u64::try_from(self.with.dispatcher.times().clock_offset_max.as_millis()).unwrap_or(0);
        self.until(due.plus(Millis(offset)))
    }

    fn until(&self, due: Timestamp) -> Duration {
        Duration::from_millis(u64::try_from(due.0.saturating_sub(self.with.clock.now().0)).unwrap_or(0))
    }

    fn sleep_for(&mut self, myself: &ActorRef<TimerMessage>, left: Duration) {
        let wakes_at = Instant::now() + left.max(Duration::from_millis(1));
        if self.wakes_at.is_some_and(|planned| planned <= wakes_at) {
            return;
        }
        if let Some(sleeper) = self.sleeper.take() {
            sleeper.abort();
        }
        self.sleep += 1;
        self.wakes_at = Some(wakes_at);
        let (myself, sleep) = (myself.clone(), self.sleep);
        let sleeper = quorus_tasks::short("timer-sleep", async move {
            tokio::time::sleep_until(wakes_at).await;
            // If the timer actor has stopped, the leadership has ended, and nothing has to be
            // woken.
            myself.cast(TimerMessage::Look(sleep)).ok();
        });
        self.sleeper = Some(sleeper.abort_handle());
    }
}

/// Returns true for timers that can end a running attempt.
fn ends_attempts(kind: TimerKind) -> bool {
    match kind {
        TimerKind::RunTimeout | TimerKind::StepTimeout | TimerKind::CancelGrace | TimerKind::CompensationTimeout => true,
        TimerKind::Due | TimerKind::SlotTimeout | TimerKind::Late => false,
    }
}
