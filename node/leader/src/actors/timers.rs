//! Fires the durable timers of a shard. They are one index on disk, ordered by due time; in memory
//! there is one sleep until the next of them.
//!
//! Invariants:
//! - Memory does not grow with the number of timers.
//! - A timer fires as a command, which the run actor checks against the state of the run. So a
//!   timer that fires twice changes nothing the second time.
//! - A timer that this leadership did not arm waits `clock_offset_max` longer, since the clock of
//!   another machine may have set it.
//! - A timer that could end an attempt waits until the worker of the attempt has had time to
//!   reconnect to this leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorus_engine::{Command, Millis, RunUid, TimerKind, Timestamp};
use quorus_node_base::clock::Clock;
use quorus_node_request::routing::RunKey;
use quorus_node_state::{
    store::{ShardStore, StoreError, Timer, TimerEntry},
    system::ShiftedRange,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;

use super::scan::{Cursor, PAGE, ScanEnd, ScanStart};
use crate::{
    dispatch::Dispatcher,
    mailboxes::{Ask, LedShard, Reply, Request},
};

/// If a timer is still in the index this long after its command was sent, the command is sent
/// again.
const FIRE_AGAIN: Duration = Duration::from_secs(5);
/// How many timers of this leadership are remembered as its own. If there are more, the ones due
/// last are forgotten: they fire `clock_offset_max` late, as timers of other leaders do.
const OWN_MAX: usize = 10_000;
/// [`OWN_MAX`] and [`CATCH_UP_PAUSE`] are for a group with up to this many shards. More shards share them.
const SHARDS_PER_LIMIT: u32 = 8;
/// Pause before the next check for due timers while this leader has no quorum, and so can decide nothing.
const NO_QUORUM_PAUSE: Duration = Duration::from_millis(500);
/// Pause after a scan that found as many timers as it may, so that other work gets time after a
/// failover.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(20);
/// Pause before the next scan starts from the first timer again, if the last scan started in the
/// middle.
const WRAP_PAUSE: Duration = Duration::from_millis(200);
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
    /// Timers that this leadership armed, by its own clock.
    own: BTreeSet<Timer>,
    /// The position in the index at which the next scan begins.
    cursor: Cursor,
    /// Where a scan begins if the cursor has no position.
    start: ScanStart,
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
        let shards = with.led.group.shards();
        Ok(TimersState {
            parts: (shards.end - shards.start).div_ceil(SHARDS_PER_LIMIT),
            with,
            fired: BTreeMap::new(),
            own: BTreeSet::new(),
            cursor: Cursor::default(),
            start: ScanStart::new(),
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
                state.own.insert(timer);
                if state.own.len() > OWN_MAX / state.parts as usize {
                    state.own.pop_last();
                }
                state.sleep_for(&myself, left);
            }
            TimerMessage::Look(sleep) if sleep == state.sleep => {
                state.wakes_at = None;
                let next = state.look()?;
                state.sleep_for(&myself, next);
            }
            TimerMessage::Look(_) => {}
        }
        Ok(())
    }
}

impl TimersState {
    /// Fires the timers that are due. Returns how long to sleep.
    fn look(&mut self) -> Result<Duration, StoreError> {
        if !self.with.led.has_quorum(self.with.dispatcher.times().election_max) {
            return Ok(NO_QUORUM_PAUSE);
        }
        let now = Instant::now();
        self.fired.retain(|_, again| *again > now);
        let wall = self.with.clock.now();
        let long_gone = Timestamp(wall.0.saturating_sub(60_000));
        while self.own.first().is_some_and(|timer| timer.due < long_gone) {
            self.own.pop_first();
        }
        let mut next = Duration::from_millis(AHEAD.0);
        let mut sooner = |left: Duration| next = next.min(left);
        let (mut cursor, since) = (std::mem::take(&mut self.cursor), self.start.next());
        let mut earliest = wall;
        let (store, ranges, fired) = (self.with.store.clone(), &self.with.ranges, &self.fired);
        let scan = cursor.scan(
            |after| due_after(&store, ranges, after.or(Some(&before_all_at(since))), wall),
            |timer| {
                earliest = earliest.min(timer.due);
                let left = self.left(timer);
                let inherited = || self.with.dispatcher.inherited_until(timer.uid).filter(|_| ends_attempts(timer.kind));
                let stopping = timer.step.as_ref().filter(|_| timer.kind == TimerKind::CancelGrace);
                let stopping = stopping.and_then(|step| self.with.dispatcher.stopping_until(timer.uid, step));
                let waits_until = fired.get(timer).copied().or_else(inherited).max(stopping).filter(|until| *until > now);
                waits_until.map(|until| until - now).or_else(|| Some(left).filter(|left| *left > Duration::ZERO))
            },
        );
        self.cursor = cursor;
        let scan = scan?;
        if scan.is_from_start {
            // Moved timers that are not due yet were not read.
            let unread = self.with.ranges.iter().map(|range| (range.due_until(wall), range.last)).filter(|(read, last)| read < last);
            self.start.empty_before(unread.fold(earliest, |earliest, (read, _)| earliest.min(read)));
        }
        if !scan.due.is_empty() {
            sooner(FIRE_AGAIN);
        }
        for entry in scan.due {
            self.fire(&RunKey::new(&entry.namespace, &entry.run_id), entry.timer, now);
        }
        if let Some(left) = scan.next {
            sooner(left);
        }
        match scan.end {
            ScanEnd::More => sooner(CATCH_UP_PAUSE * self.parts),
            // This scan did not start with the first timer, so timers before its start may be due.
            ScanEnd::Last => sooner(WRAP_PAUSE),
            ScanEnd::All => {
                for range in self.with.ranges.iter().filter(|range| range.due_until(wall) < range.last) {
                    let before = Timestamp(range.first.0.saturating_sub(1)).max(range.due_until(wall));
                    if let Some(timer) = self.with.store.next_timer_after(before, range.due_until(wall.plus(AHEAD)))? {
                        sooner(self.left(&timer));
                    }
                }
            }
        }
        Ok(next)
    }

    fn fire(&mut self, key: &RunKey, timer: Timer, now: Instant) {
        let command = Command::FireTimer { step: timer.step.clone(), kind: timer.kind, due: timer.due };
        let request = Request { uid: Some(timer.uid), ask: Ask::Command(command), credit: None, reply: Reply::nobody(), permit: None };
        self.with.led.deliver(key, request);
        self.fired.insert(timer, now + FIRE_AGAIN);
    }

    /// Returns how long a timer has to wait by this node's clock, with the tolerance for timers of
    /// other leaders.
    fn left(&self, timer: &Timer) -> Duration {
        let range = self.with.ranges.iter().find(|range| timer.due <= range.last);
        let due = Timestamp(timer.due.0.saturating_add(range.map_or(0, |range| range.by_ms)));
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

/// Returns at most [`PAGE`] timers after `after` that are due. Moved timers that are not due yet are not read,
/// because there may be very many.
fn due_after(store: &ShardStore, ranges: &[ShiftedRange], after: Option<&Timer>, wall: Timestamp) -> Result<Vec<TimerEntry>, StoreError> {
    let mut timers = Vec::new();
    for (number, range) in ranges.iter().enumerate() {
        let first = before_all_at(range.first);
        let after = after.filter(|after| **after > first).or(Some(&first).filter(|_| number > 0));
        let found = store.timers_after(after, range.due_until(wall), PAGE - timers.len())?;
        if timers.is_empty() {
            timers = found;
        } else {
            timers.extend(found);
        }
    }
    Ok(timers)
}

/// A position in the index before all timers that are due at this time. No run has its uid.
fn before_all_at(due: Timestamp) -> Timer {
    Timer { due, uid: RunUid(0), kind: TimerKind::RunTimeout, step: None }
}

/// Returns true for timers that can end a running attempt.
fn ends_attempts(kind: TimerKind) -> bool {
    match kind {
        TimerKind::RunTimeout | TimerKind::StepTimeout | TimerKind::CancelGrace | TimerKind::CompensationTimeout => true,
        TimerKind::Due | TimerKind::SlotTimeout | TimerKind::Late => false,
    }
}
