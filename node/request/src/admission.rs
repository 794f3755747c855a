//! Permits for requests. Each kind of request has a bounded pool of its own, so that outcomes and
//! reads still work when starts are refused.
//!
//! No request waits for a permit: if the pool is empty, the request is refused at once, with a
//! delay after which to retry. So no request can wait for a permit of one pool while it holds a
//! permit of another.
//!
//! Under access rules, one identity gets at most half of each pool, so that nobody can keep all others out. An operator
//! can also limit how many runs each namespace starts in a second.
//!
//! While the disk is almost full, or the decisions of runs wait too long (see [`waits`]), only starts are refused.
//! Everything else may make room, or lets runs end.

mod pace;
mod waits;

use std::sync::atomic::{AtomicBool, Ordering};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use quorus_engine::Timestamp;
use quorus_node_base::disk_space::{DiskSpace, Level};
use quorus_raft::NodeId;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};
use tonic::Status;

use self::waits::Waits;
use crate::{caller, caller::CallerKind, wire::errors};

/// Maximum number of exports of replicas at a time. Each export reads a whole shard, and keeps a
/// snapshot of the database open until its reader is done.
const EXPORTS: usize = 2;

/// Waiting requests allowed per running request. Waiting takes longer but costs little, so the
/// limit is higher.
const WAITING_TIMES: usize = 4;

/// Milliseconds in a second.
const SECOND_MS: i64 = 1_000;

/// The permit pools of this node.
#[derive(Clone)]
pub struct Admission {
    changes: Pool,
    waiting: Pool,
    forwarded: Pool,
    reads: Pool,
    watches: Pool,
    workers: Pool,
    exports: Pool,
    disk: DiskSpace,
    /// Says that the disk is slow, while it is.
    slow_disk: Arc<Mutex<Option<String>>>,
    /// True if each group that this node leads has a replica with enough room on another node.
    has_room_elsewhere: Arc<AtomicBool>,
    /// True while this node tells that it can't serve requests.
    is_unready: Arc<AtomicBool>,
    /// True while other nodes learn of changes that this one does not.
    is_behind: watch::Sender<bool>,
    /// How many runs each namespace may start in a second. 0 for any number.
    starts: u32,
    started: Arc<Mutex<Started>>,
    /// `None` if decisions may wait for any time.
    waits: Option<Arc<Mutex<Waits>>>,
}

/// The starts of the current second.
#[derive(Default)]
struct Started {
    /// The number of the second since the Unix epoch.
    second: i64,
    /// The number of starts by namespace.
    counts: BTreeMap<String, u32>,
}

/// A pool of permits for requests that run at the same time.
#[derive(Clone)]
struct Pool {
    permits: Arc<Semaphore>,
    /// How many permits one identity may have at a time.
    share: usize,
    /// How many permits each identity has. Empty in an open cluster.
    shares: Arc<Shares>,
}

type Shares = Mutex<BTreeMap<String, usize>>;

/// A permit for a request. Dropping it returns it to its pool.
#[derive(Debug)]
pub struct Permit {
    _permit: OwnedSemaphorePermit,
    /// The identity that has the permit. `None` if no access rules apply to the request.
    _share: Option<Share>,
}

#[derive(Debug)]
struct Share {
    who: String,
    shares: Weak<Shares>,
}

impl Drop for Share {
    fn drop(&mut self) {
        let Some(shares) = self.shares.upgrade() else { return };
        let mut shares = shares.lock();
        if let Some(count) = shares.get_mut(&self.who) {
            *count -= 1;
            if *count == 0 {
                shares.remove(&self.who);
            }
        }
    }
}

impl Pool {
    fn new(permits: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(permits)), share: permits.div_ceil(2), shares: Arc::default() }
    }

    fn take(&self, what: &str) -> Result<Permit, Status> {
        let who = caller::serving(|serving| (serving.caller.kind != CallerKind::Node).then(|| serving.caller.who())).flatten();
        let share = who.map(|who| self.share_of(who, what)).transpose()?;
        let permit = self.permits.clone().try_acquire_owned().map_err(|_| errors::overloaded(what))?;
        Ok(Permit { _permit: permit, _share: share })
    }

    fn share_of(&self, who: String, what: &str) -> Result<Share, Status> {
        let mut shares = self.shares.lock();
        let count = shares.entry(who.clone()).or_default();
        if *count >= self.share {
            return Err(errors::overloaded(&format!("{what} of {who}")));
        }
        *count += 1;
        Ok(Share { who, shares: Arc::downgrade(&self.shares) })
    }
}

impl Admission {
    /// Creates the pools. Each argument is how many changes by clients, reads, watch streams or
    /// workers are allowed at a time.
    pub fn new(changes: usize, reads: usize, watches: usize, workers: usize) -> Self {
        let waiting = || Pool::new(changes.saturating_mul(WAITING_TIMES).min(Semaphore::MAX_PERMITS));
        Self {
            changes: Pool::new(changes),
            waiting: waiting(),
            forwarded: waiting(),
            reads: Pool::new(reads),
            watches: Pool::new(watches),
            workers: Pool::new(workers),
            exports: Pool::new(EXPORTS),
            disk: DiskSpace::unlimited(),
            slow_disk: Arc::default(),
            has_room_elsewhere: Arc::default(),
            is_unready: Arc::default(),
            is_behind: watch::Sender::default(),
            starts: 0,
            started: Arc::default(),
            waits: None,
        }
    }

    /// Refuses starts while this disk is almost full.
    #[must_use]
    pub fn on_disk(self, disk: DiskSpace) -> Self {
        Self { disk, ..self }
    }

    /// Lets each namespace start this many runs in a second; 0 for any number.
    #[must_use]
    pub fn with_starts(self, starts: u32) -> Self {
        Self { starts, ..self }
    }

    /// Refuses starts while the decisions of many runs wait longer than this; 0 for any time.
    #[must_use]
    pub fn with_wait(self, limit: Duration) -> Self {
        Self { waits: (!limit.is_zero()).then(|| Arc::new(Mutex::new(Waits::new(limit, Instant::now())))), ..self }
    }

    /// Records that the disk is slow, or that it is not. Refusals then name this cause.
    pub fn set_slow_disk(&self, slowness: Option<String>) {
        *self.slow_disk.lock() = slowness;
    }

    /// Records whether each group that this node leads has a replica with enough room on another node. If so, a low disk
    /// refuses no start until that node takes over, which it may not do at once after a fault of its own.
    pub fn set_room_elsewhere(&self, has_room: bool) {
        self.has_room_elsewhere.store(has_room, Ordering::Relaxed);
    }

    /// Records whether this node can serve requests.
    pub fn set_ready(&self, is_ready: bool) {
        self.is_unready.store(!is_ready, Ordering::Relaxed);
    }

    /// Records whether other nodes learn of changes that this one does not.
    pub fn set_behind(&self, is_behind: bool) {
        self.is_behind.send_if_modified(|known| std::mem::replace(known, is_behind) != is_behind);
    }

    /// Waits until this node is behind the others, so that watches must go on at another one.
    pub async fn until_behind(&self) {
        // This can't fail, because `self` holds the sender.
        self.is_behind.subscribe().wait_for(|is_behind| *is_behind).await.ok();
    }

    /// Records that a decision of a run has taken effect, which was asked for at this time.
    pub fn decided(&self, asked: Instant) {
        if let Some(waits) = &self.waits {
            waits.lock().record(asked, Instant::now());
        }
    }

    /// Checks that this node has time for another run of a workflow. `leader` is the other node that would get the start.
    ///
    /// # Errors
    /// OVERLOADED if the runs of this node wait too long, or if the leader would probably refuse the start for that reason.
    pub fn has_time_for(&self, namespace: &str, workflow: &str, leader: Option<NodeId>) -> Result<(), Status> {
        let Some(waits) = &self.waits else { return Ok(()) };
        let admitted = waits.lock().admit(namespace, workflow, leader, Instant::now());
        admitted.map_err(|refusal| errors::too_busy(refusal.waited, self.slow_disk.lock().as_deref(), refusal.retry_after))
    }

    /// Records the error with which a leader has answered a start that this node forwarded.
    pub fn refused_by(&self, leader: NodeId, error: &Status) {
        if let Some((waits, waited)) = self.waits.as_ref().zip(errors::waited_of(error)) {
            waits.lock().refused_by(leader, waited, Instant::now());
        }
    }

    /// Counts the start of a run in a namespace.
    ///
    /// # Errors
    /// OVERLOADED if the namespace has started as many runs in this second as it may.
    pub fn count_start(&self, namespace: &str, now: Timestamp) -> Result<(), Status> {
        if self.starts == 0 {
            return Ok(());
        }
        let second = now.0.div_euclid(SECOND_MS);
        let mut started = self.started.lock();
        if started.second != second {
            *started = Started { second, counts: BTreeMap::new() };
        }
        let count = started.counts.entry(namespace.to_owned()).or_default();
        if *count >= self.starts {
            let left = SECOND_MS - now.0.rem_euclid(SECOND_MS);
            return Err(errors::too_many_starts(namespace, self.starts, Duration::from_millis(left.unsigned_abs())));
        }
        *count += 1;
        Ok(())
    }

    /// Takes a permit for the start of a run, from the pool for changes.
    pub fn start(&self) -> Result<Permit, Status> {
        // A start takes the same room on this disk if another node leads.
        let is_excused = || self.disk.level() < Level::Exhausted && self.has_room_elsewhere.load(Ordering::Relaxed);
        match self.disk.refusal().filter(|_| !is_excused()) {
            Some(refusal) => Err(errors::disk_full(refusal)),
            None => self.change(),
        }
    }

    /// Takes a permit for a cancellation, a termination, or a change of definitions.
    pub fn change(&self) -> Result<Permit, Status> {
        // The requests in a node that is cut off don't end. Clients would stay with it if it told them that it is only busy.
        self.changes.take("requests").map_err(|busy| if self.is_unready.load(Ordering::Relaxed) { errors::not_ready() } else { busy })
    }

    /// Takes a permit for a change that waits for a leader, for the answer of another node, or for
    /// a definition.
    pub fn waiting(&self) -> Result<Permit, Status> {
        self.waiting.take("requests that wait")
    }

    /// Takes a permit for a change that another node has forwarded, and that waits until this node can
    /// carry it out. The pool is separate, so that neither kind of request takes the room of the other.
    pub fn forwarded(&self) -> Result<Permit, Status> {
        self.forwarded.take("forwarded requests that wait")
    }

    /// Takes a permit for a read.
    pub fn read(&self) -> Result<Permit, Status> {
        self.reads.take("reads")
    }

    /// Takes a permit for a watch stream.
    pub fn watch(&self) -> Result<Permit, Status> {
        self.watches.take("watch streams")
    }

    /// Takes a permit for a worker's stream.
    pub fn worker(&self) -> Result<Permit, Status> {
        self.workers.take("workers")
    }

    /// Takes a permit for the export of a replica.
    pub fn export(&self) -> Result<Permit, Status> {
        self.exports.take("exports of replicas")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caller::{Caller, Serving};

    #[test]
    fn a_full_pool_refuses_and_the_others_go_on() {
        let admission = Admission::new(1, 1, 1, 1);
        let held = admission.change().unwrap();
        let refused = admission.change().unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert!(admission.read().is_ok());
        let waiting: Vec<_> = (0..WAITING_TIMES).map(|_| admission.waiting().unwrap()).collect();
        assert!(admission.waiting().is_err());
        drop(waiting);
        drop(held);
        assert!(admission.change().is_ok());
    }

    /// A request from this caller, in a cluster with access rules.
    fn serving(subject: &str) -> Arc<Serving> {
        let caller = Caller { kind: CallerKind::Service, subject: subject.into(), issuer: "key".into(), ..Caller::default() };
        Arc::new(Serving { caller: caller.into(), ..Serving::default() })
    }

    #[test]
    fn nobody_takes_the_room_for_any_kind_of_request() {
        type Take = fn(&Admission) -> Result<Permit, Status>;
        let kinds: [Take; 8] = [
            Admission::start,
            Admission::change,
            Admission::waiting,
            Admission::forwarded,
            Admission::read,
            Admission::watch,
            Admission::worker,
            Admission::export,
        ];
        let (greedy, other) = (serving("greedy"), serving("other"));
        for (number, take) in kinds.into_iter().enumerate() {
            let admission = Admission::new(4, 4, 4, 4);
            let held: Vec<_> = std::iter::from_fn(|| greedy.call(|| take(&admission)).ok()).collect();
            assert!(!held.is_empty() && other.call(|| take(&admission)).is_ok(), "kind {number}");
        }
    }

    #[test]
    fn a_disk_that_is_almost_full_stops_starts_and_not_what_makes_room() {
        let admission = Admission::new(1, 1, 1, 1).on_disk(DiskSpace::almost_full());
        let refused = admission.start().unwrap_err();
        assert_eq!(errors::reason_of(&refused).as_deref(), Some(errors::reason::DISK_FULL));
        // Requests that remove, cancel or repair runs take a permit for changes.
        assert!(admission.change().is_ok() && admission.worker().is_ok());
    }

    #[test]
    fn a_node_with_little_room_takes_starts_until_it_has_handed_over() {
        for (free_percent, takes) in [(8, true), (4, true), (0, false)] {
            let disk = DiskSpace::simulated(1);
            disk.simulate(free_percent);
            let admission = Admission::new(1, 1, 1, 1).on_disk(disk);
            assert!(admission.start().is_err());
            admission.set_room_elsewhere(true);
            assert_eq!(admission.start().is_ok(), takes, "{free_percent} %");
        }
    }

    #[test]
    fn one_identity_gets_at_most_half_of_a_pool() {
        let admission = Admission::new(4, 1, 1, 1);
        let (shop, bank) = (serving("shop"), serving("bank"));
        let held = [shop.call(|| admission.change()).unwrap(), shop.call(|| admission.change()).unwrap()];
        assert!(shop.call(|| admission.change()).unwrap_err().message().contains("requests of key:shop"));
        let others = [bank.call(|| admission.change()).unwrap(), bank.call(|| admission.change()).unwrap()];
        assert!(admission.change().is_err(), "the pool is empty");
        drop((held, others));
        assert!(shop.call(|| admission.change()).is_ok());
        assert!(admission.changes.shares.lock().is_empty(), "nothing is kept of those who have left");
    }

    #[test]
    fn a_namespace_starts_so_many_runs_in_a_second_and_others_go_on() {
        let admission = Admission::new(1, 1, 1, 1).with_starts(2);
        let starts = |namespace, at| admission.count_start(namespace, Timestamp(at)).is_ok();
        assert!(starts("shop", 5_000) && starts("shop", 5_100));
        assert!(!starts("shop", 5_999) && starts("bank", 5_999));
        assert!(starts("shop", 6_000));
        let any_number = Admission::new(1, 1, 1, 1);
        assert!((0..100).all(|_| any_number.count_start("shop", Timestamp(0)).is_ok()));
    }

    #[test]
    fn a_full_node_that_is_not_ready_sends_clients_to_another_one() {
        let admission = Admission::new(1, 1, 1, 1);
        admission.set_ready(false);
        let _held = admission.change().unwrap();
        assert_eq!(admission.start().unwrap_err().code(), tonic::Code::Unavailable);
        admission.set_ready(true);
        assert_eq!(admission.start().unwrap_err().code(), tonic::Code::ResourceExhausted);
    }
}
