//! The courier of a shard: delivers the outbox of its runs. An outbox entry is a message that a run
//! owes to another run or to group 0: start, cancel or compensate a child, tell a parent how its
//! child ended, acquire or release a concurrency slot.
//!
//! Outbox entries are derived from the applied state ([`quorus_engine::Owed`]) and listed in an
//! index on disk. Run actors tell the courier of new entries. In addition, the courier reads the
//! whole index when a leadership begins, and again from time to time. An entry stays in the outbox
//! until a command records in the run that it was delivered. Each delivery has an id that was
//! recorded with the decision behind it, by which receivers recognise a repeated delivery.
//! So each entry is delivered at least once and takes effect once.
//!
//! Invariants: at most [`IN_FLIGHT_MAX`] deliveries are under way, and at most one for each step or
//! run. The courier keeps nothing in memory for an entry that waits for an event elsewhere (a free
//! slot, the end of a cancelled child), so its memory does not grow with the number of such
//! entries.
//!
//! Many runs can wait for concurrency slots, and the courier is told when they get one. So the more entries there are,
//! the more rarely it reads them again. But nobody tells it that the days of a calendar have ended, for example. It checks
//! that regularly for each workflow whose runs are held back ([`held`]), and then reads all entries at once.

mod children;
mod deliver;
mod held;
mod pending;

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

pub(crate) use deliver::ShardClients;
use futures::FutureExt as _;
use quorus_node_base::tasks::Restartable;
use quorus_node_request::routing::RunKey;
use quorus_node_state::{
    store::{RunPlace, ShardStore, StoreError},
    system::SlotNews,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::{
    sync::{broadcast::error::RecvError, mpsc::UnboundedReceiver},
    task::AbortHandle,
    time::Instant,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{
    children::ChildStarts,
    deliver::{DeliveryContext, DeliveryStatus},
    held::HeldBack,
    pending::Pending,
};
use super::OutboxEntry;
use crate::mailboxes::LedShard;

/// Maximum number of deliveries that are under way at a time.
const IN_FLIGHT_MAX: usize = 64;
/// Maximum number of index entries that are read at a time.
const PAGE: usize = 256;
/// Pause between two checks whether runs may begin that were held back.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// The shortest and the longest pause between two regular scans of the whole outbox index.
const SCAN_PAUSE_MIN: Duration = Duration::from_secs(30);
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(600);
/// Between these two, the pause is this long for each entry. To look at an entry takes a hundredth of that.
const SCAN_PAUSE: Duration = Duration::from_millis(3);
/// Pause while this leader has no quorum, and so can decide nothing.
const NO_QUORUM_PAUSE: Duration = Duration::from_millis(500);

/// The actor that delivers the outbox of a shard's runs.
pub(crate) struct Courier;

/// A message to the courier.
pub(crate) enum CourierMessage {
    /// A run or a step may have something in its outbox.
    Entry(OutboxEntry),
    /// A delivery ended with this result.
    Done(OutboxEntry, DeliveryStatus),
    /// The sleep with this number is over: retry failed deliveries, or scan the outbox index.
    Look(u64),
    /// Scan the whole outbox index.
    LookAtAll,
}

/// The arguments of the courier actor.
pub(crate) struct CourierArguments {
    pub led: LedShard,
    pub store: ShardStore,
    pub clients: Arc<ShardClients>,
    /// Receives the new outbox entries from the run actors.
    pub outbox: UnboundedReceiver<OutboxEntry>,
    pub election_max: Duration,
}

/// The state of the courier, which delivers the messages of runs.
pub(crate) struct CourierState {
    delivery: DeliveryContext,
    election_max: Duration,
    pending: Pending,
    /// While the outbox index is scanned: the last entry that was read, or `Some(None)` before the
    /// first one.
    scan: Option<Option<RunPlace>>,
    /// Number of entries that the scan has read.
    scanned: u32,
    /// When to scan next. During a scan it is `None`, unless something has happened that another scan has to follow.
    next_scan: Option<Instant>,
    /// When to check whether runs may begin that were held back.
    next_look: Instant,
    sleep: u64,
    sleeper: Option<AbortHandle>,
    /// Stops the tasks that forward news from run actors and from group 0 to the courier.
    _feeds: DropGuard,
}

impl Drop for CourierState {
    fn drop(&mut self) {
        if let Some(task) = self.sleeper.take() {
            task.abort();
        }
    }
}

impl Actor for Courier {
    type Msg = CourierMessage;
    type State = CourierState;
    type Arguments = CourierArguments;

    async fn pre_start(&self, myself: ActorRef<CourierMessage>, with: CourierArguments) -> Result<CourierState, ActorProcessingErr> {
        let CourierArguments { led, store, clients, outbox, election_max } = with;
        // Subscribe to changes before the first scan of the outbox index, so that no entry is
        // missed between the two.
        let feeds = CancellationToken::new();
        follow_slots(&myself, &clients, led.shard, &feeds);
        follow_outbox(&myself, &clients, outbox, &feeds);
        let now = Instant::now();
        myself.cast(CourierMessage::LookAtAll)?;
        Ok(CourierState {
            delivery: DeliveryContext { led, store, clients, held: HeldBack::default(), starts: ChildStarts::default() },
            election_max,
            pending: Pending::default(),
            scan: None,
            scanned: 0,
            next_scan: None,
            next_look: now + LOOK_EVERY,
            sleep: 0,
            sleeper: None,
            _feeds: feeds.drop_guard(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<CourierMessage>,
        message: CourierMessage,
        state: &mut CourierState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            CourierMessage::Entry(entry) => state.pending.add(entry),
            CourierMessage::Done(entry, delivered) => state.pending.done(entry, delivered, Instant::now()),
            CourierMessage::Look(sleep) if sleep != state.sleep => return Ok(()),
            CourierMessage::Look(_) => state.pending.wake(Instant::now()),
            CourierMessage::LookAtAll => state.next_scan = Some(Instant::now()),
        }
        state.go_on(&myself)?;
        Ok(())
    }
}

impl CourierState {
    /// Starts as many deliveries as allowed, and sleeps until there may be more.
    fn go_on(&mut self, myself: &ActorRef<CourierMessage>) -> Result<(), StoreError> {
        let now = Instant::now();
        if !self.delivery.led.has_quorum(self.election_max) {
            self.sleep_until(myself, now + NO_QUORUM_PAUSE);
            return Ok(());
        }
        if self.pending.overflowed() {
            self.next_scan = Some(now);
        }
        if self.next_look <= now {
            self.next_look = now + LOOK_EVERY;
            if self.delivery.has_released()? {
                self.next_scan = Some(now);
            }
        }
        if self.scan.is_none() && self.next_scan.is_some_and(|at| at <= now) {
            (self.scan, self.scanned, self.next_scan) = (Some(None), 0, None);
        }
        loop {
            while self.pending.in_flight() < IN_FLIGHT_MAX {
                let Some(entry) = self.pending.next() else { break };
                let (myself, delivery) = (myself.clone(), self.delivery.clone());
                quorus_tasks::short("delivery", async move {
                    let delivered = AssertUnwindSafe(delivery.deliver(&entry)).catch_unwind().await.unwrap_or_else(|_| {
                        delivery.clients.port.tasks().part_panicked(Restartable::OutboxFeed);
                        DeliveryStatus::Failed
                    });
                    // If the courier has stopped, the leadership has ended. The next leader finds
                    // the entry in the index.
                    myself.cast(CourierMessage::Done(entry, delivered)).ok();
                });
            }
            if self.pending.in_flight() >= IN_FLIGHT_MAX || !self.read_on(now)? {
                break;
            }
        }
        let next_look = self.next_scan.map_or(self.next_look, |scan| scan.min(self.next_look));
        let next = [self.pending.next_wake(), self.scan.is_none().then_some(next_look)];
        if let Some(next) = next.into_iter().flatten().min() {
            self.sleep_until(myself, next);
        }
        Ok(())
    }

    /// Reads the next page of the outbox index into the queue. Returns false if no scan is under
    /// way.
    fn read_on(&mut self, now: Instant) -> Result<bool, StoreError> {
        let Some(after) = &self.scan else { return Ok(false) };
        let page = self.delivery.store.owed_after(after.as_ref(), PAGE)?;
        let last = page.last().map(|entry| entry.place.clone());
        let full = page.len() == PAGE;
        self.scanned = self.scanned.saturating_add(u32::try_from(page.len()).unwrap_or(u32::MAX));
        for entry in page {
            let key = RunKey::new(&entry.namespace, &entry.run_id);
            self.pending.add(OutboxEntry { key, uid: entry.place.uid, step: entry.place.step });
        }
        if full {
            self.scan = Some(last);
        } else {
            self.scan = None;
            let pause = (SCAN_PAUSE * self.scanned).clamp(SCAN_PAUSE_MIN, SCAN_PAUSE_MAX);
            self.next_scan.get_or_insert(now + pause);
        }
        Ok(true)
    }

    fn sleep_until(&mut self, myself: &ActorRef<CourierMessage>, at: Instant) {
        if let Some(sleeper) = self.sleeper.take() {
            sleeper.abort();
        }
        self.sleep += 1;
        let (myself, sleep) = (myself.clone(), self.sleep);
        let sleeper = quorus_tasks::short("courier-sleep", async move {
            tokio::time::sleep_until(at).await;
            myself.cast(CourierMessage::Look(sleep)).ok();
        });
        self.sleeper = Some(sleeper.abort_handle());
    }
}

fn follow_outbox(
    myself: &ActorRef<CourierMessage>,
    clients: &ShardClients,
    outbox: UnboundedReceiver<OutboxEntry>,
    stop: &CancellationToken,
) {
    clients.port.tasks().restartable(Restartable::OutboxFeed, stop, (myself.clone(), outbox, stop.clone()), |(courier, outbox, stop)| {
        Box::pin(async move {
            while let Some(entry) = outbox.recv().await {
                if courier.cast(CourierMessage::Entry(entry)).is_err() {
                    break;
                }
            }
            // The leadership has ended.
            stop.cancel();
        })
    });
}

/// Forwards the concurrency slots that group 0 grants to runs of this shard. They are read from this node's replica of
/// group 0.
fn follow_slots(myself: &ActorRef<CourierMessage>, clients: &ShardClients, shard: u32, stop: &CancellationToken) {
    let state = (myself.clone(), clients.system.subscribe_slots(), shard, stop.clone());
    clients.port.tasks().restartable(Restartable::SlotFeed, stop, state, |(courier, news, shard, stop)| {
        Box::pin(async move {
            loop {
                let message = match news.recv().await {
                    Ok(SlotNews::Granted { run, .. }) if run.shard != *shard => continue,
                    Ok(SlotNews::Granted { key, run }) => {
                        CourierMessage::Entry(OutboxEntry { key: RunKey::new(&key.namespace, &run.run_id), uid: run.uid, step: None })
                    }
                    Ok(SlotNews::LookAgain) | Err(RecvError::Lagged(_)) => CourierMessage::LookAtAll,
                    Err(RecvError::Closed) => return,
                };
                if courier.cast(message).is_err() {
                    return stop.cancel();
                }
            }
        })
    });
}
