//! Compares this node's clock with those of the other nodes. A node whose clock is too far from the
//! majority's must not lead, because it would record wrong times and fire timers early.
//!
//! The node reads the time from a [`SteadyClock`], which hides jumps of the machine's clock.
//! [`ClockBound`] compares the machine's clock with those of the other nodes, which are asked once
//! a second (see `liveness`). It adopts a jump only once a majority agrees with it. Until
//! then, and as long as a majority says that this node's clock is wrong, the node is *outside*: it
//! stops the actors of its shards, gives its leaderships away, and reports the reason (see
//! `clock_guard`).
//!
//! A node that has just started does not know whether its clock is right, because the machine's
//! clock may have been set while the node was down. So it is outside, too, until a majority, itself
//! included, has agreed with its clock once. Suppose that two of three nodes disagree, and the
//! third does not answer. Then neither of the two leads unless its clock was confirmed before. It
//! is unknown which clock is right, and a leader with a wrong clock would record times that can't
//! be corrected later.
//!
//! A cluster can survive the loss of a region that has most of its nodes. So it is enough, too, if all nodes outside of such a
//! region agree, and no other node disagrees.
//!
//! A clock that was confirmed stays trusted while other nodes don't answer, because it continues by
//! the monotonic clock. One of three nodes that disagrees changes nothing either, because the fault
//! may be on either side.
//!
//! **Invariants:** in one step, a [`SteadyClock`] never moves further than the bound from a time
//! that was right. No shard has actors on this node before a majority has confirmed its clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorus_engine::Timestamp;
use tokio::{sync::watch, time::Instant};

use super::steady::{SteadyClock, since};
use crate::clock::Clock;

/// How often the machine's clock is compared with the steady one.
pub const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long the answer of another node is used.
const FRESH_FOR: Duration = Duration::from_secs(5);

/// How far another node's clock is ahead of this one's, in milliseconds: the lowest and the highest
/// possible value.
#[derive(Clone, Copy, Debug)]
struct Offset {
    low: i64,
    high: i64,
    seen: Instant,
}

impl Offset {
    /// How far the other clock is ahead, if it certainly differs by more than the bound.
    fn beyond(self, bound_ms: i64) -> Option<i64> {
        if self.low > bound_ms {
            Some(self.low)
        } else if self.high < -bound_ms {
            Some(self.high)
        } else {
            None
        }
    }

    /// True if the other clock is certainly near enough. An offset that is known less exactly than
    /// the bound does not count.
    fn agrees(self, bound_ms: i64) -> bool {
        self.low >= -bound_ms && self.high <= bound_ms
    }
}

/// Why this node's clock is not trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UntrustedClock {
    /// No majority has agreed with the clock since the node started. If another node disagrees, the
    /// number says by how many milliseconds its clock is ahead.
    Unconfirmed(Option<i64>),
    /// The clock has jumped, or a majority says that it is wrong. The number says by how many
    /// milliseconds the other clocks are ahead.
    Off(i64),
}

impl UntrustedClock {
    /// True if both have the same reason, with any number of milliseconds. Such a change is not
    /// reported.
    fn is_like(self, other: Self) -> bool {
        match (self, other) {
            (Self::Unconfirmed(one), Self::Unconfirmed(other)) => one.is_some() == other.is_some(),
            (Self::Off(_), Self::Off(_)) => true,
            _ => false,
        }
    }
}

impl std::fmt::Display for UntrustedClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unconfirmed(None) => write!(f, "no majority of the nodes has confirmed this node's clock since it started"),
            Self::Unconfirmed(Some(ahead_ms)) => write!(
                f,
                "no majority of the nodes has confirmed this node's clock since it started, and another node is {ahead_ms} ms ahead (negative: \
                 behind); set the clock right that is wrong, or bring the other nodes back"
            ),
            Self::Off(ahead_ms) => {
                write!(f, "this node's clock is off: the others are {ahead_ms} ms ahead (negative: behind); set it right")
            }
        }
    }
}

/// Tells whether a majority agrees with this node's clock. Cheap to clone.
#[derive(Clone)]
pub struct ClockBound {
    inner: Arc<Inner>,
}

struct Inner {
    clock: Arc<SteadyClock>,
    nodes: AtomicUsize,
    bound_ms: i64,
    memory: Mutex<Memory>,
    outside: watch::Sender<Option<UntrustedClock>>,
}

struct Memory {
    offsets: BTreeMap<u64, Offset>,
    /// Why the clock is not trusted; `None` once a majority agrees with it.
    doubt: Option<UntrustedClock>,
    /// The machine's clock at the last comparison, and when that was.
    last: Option<(Timestamp, Instant)>,
    /// Sets of other nodes that confirm the clock without being a majority.
    remainders: Vec<BTreeSet<u64>>,
}

impl ClockBound {
    /// Creates the comparison for a cluster of `nodes` nodes, this one included, whose clocks may differ by `bound`.
    /// The node is outside at first, unless it is alone.
    pub fn new(clock: Arc<SteadyClock>, nodes: usize, bound: Duration) -> Self {
        let bound_ms = i64::try_from(bound.as_millis()).unwrap_or(i64::MAX);
        let doubt = Some(UntrustedClock::Unconfirmed(None));
        let memory = Mutex::new(Memory { offsets: BTreeMap::new(), doubt, last: None, remainders: Vec::new() });
        let bound =
            Self { inner: Arc::new(Inner { clock, nodes: AtomicUsize::new(nodes), bound_ms, memory, outside: watch::Sender::new(doubt) }) };
        bound.look();
        bound
    }

    /// Sets how many nodes the cluster has, this one included.
    pub fn set_nodes(&self, nodes: usize) {
        self.inner.nodes.store(nodes, Ordering::Relaxed);
    }

    /// Sets the nodes that are left after the loss of a region or zone with half of the nodes or more. `me` is this node.
    pub fn set_remainders(&self, me: u64, mut remainders: Vec<BTreeSet<u64>>) {
        remainders.retain_mut(|nodes| nodes.remove(&me));
        self.inner.memory.lock().remainders = remainders;
    }

    /// Waits until a majority agrees with this node's clock.
    pub async fn inside(&self) {
        // Waiting can't fail, because the sender of the value lives as long as `self`.
        self.outside().wait_for(Option::is_none).await.ok();
    }

    /// Why this node is outside; `None` if it is not.
    pub fn outside(&self) -> watch::Receiver<Option<UntrustedClock>> {
        self.inner.outside.subscribe()
    }

    /// True while this node's clock is not trusted.
    pub fn is_outside(&self) -> bool {
        self.inner.outside.borrow().is_some()
    }

    /// The current time of the machine's clock. It is compared with the times of other nodes, and
    /// sent to them.
    pub fn machine_now(&self) -> Timestamp {
        self.inner.clock.machine_now()
    }

    /// Records the time that another node has reported. `answered` is the time of the machine's
    /// clock when the answer arrived, and `took` is how long the answer took by the monotonic
    /// clock. If `took` were measured with the machine's clock, and that clock was set in the
    /// meantime, any time would seem to agree.
    pub fn note(&self, node: u64, said: Timestamp, answered: Timestamp, took: Duration) {
        let low = said.0.saturating_sub(answered.0);
        let high = low.saturating_add(i64::try_from(took.as_millis()).unwrap_or(i64::MAX));
        let offset = Offset { low, high, seen: Instant::now() };
        self.inner.memory.lock().offsets.insert(node, offset);
        self.look();
    }

    /// Compares the clocks, and reports a change. Called every [`LOOK_EVERY`].
    pub fn look(&self) {
        let Inner { clock, nodes, bound_ms, memory, outside } = &*self.inner;
        let mut memory = memory.lock();
        let machine = clock.machine_now();
        let step = memory.last.replace((machine, Instant::now())).map_or(0, |(wall, at)| machine.0.saturating_sub(since(wall, at).0));
        if step.saturating_abs() > *bound_ms / 2 {
            tracing::warn!(step_ms = step, "the machine's clock was set");
            // Offsets that were measured before the clock was set are useless now.
            memory.offsets.clear();
        }
        memory.offsets.retain(|_, offset| offset.seen.elapsed() <= FRESH_FOR);
        let majority = nodes.load(Ordering::Relaxed) / 2 + 1;
        let off: Vec<i64> = memory.offsets.values().filter_map(|offset| offset.beyond(*bound_ms)).collect();
        let agree = 1 + memory.offsets.values().filter(|offset| offset.agrees(*bound_ms)).count();
        let agrees = |node: &u64| memory.offsets.get(node).is_some_and(|offset| offset.agrees(*bound_ms));
        let remainder_agrees = off.is_empty() && memory.remainders.iter().any(|others| others.iter().all(agrees));
        let jump = machine.0.saturating_sub(clock.now().0);
        let ahead = off.get(off.len() / 2).copied();
        memory.doubt = match memory.doubt {
            _ if off.len() >= majority => Some(UntrustedClock::Off(ahead.unwrap_or(-jump))),
            _ if agree >= majority || remainder_agrees => None,
            Some(UntrustedClock::Unconfirmed(_)) => Some(UntrustedClock::Unconfirmed(ahead)),
            Some(off) => Some(off),
            None => (jump.saturating_abs() > *bound_ms).then_some(UntrustedClock::Off(-jump)),
        };
        if memory.doubt.is_none() {
            clock.adopt(machine);
        }
        let now = memory.doubt;
        outside.send_if_modified(|before| {
            let news = match (*before, now) {
                (Some(before), Some(now)) => !before.is_like(now),
                (before, now) => before.is_some() != now.is_some(),
            };
            if news {
                *before = now;
            }
            news
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicI64;

    use super::*;

    /// A machine whose clock can be set.
    struct Machine {
        start: Instant,
        set: AtomicI64,
    }

    impl Clock for Machine {
        fn now(&self) -> Timestamp {
            Timestamp(1_000_000 + self.set.load(Ordering::Relaxed) + i64::try_from(self.start.elapsed().as_millis()).unwrap())
        }
        fn unique(&self) -> u128 {
            1
        }
    }

    struct Node {
        machine: Arc<Machine>,
        clock: Arc<SteadyClock>,
        bound: ClockBound,
    }

    impl Node {
        fn of(nodes: usize) -> Self {
            let machine = Arc::new(Machine { start: Instant::now(), set: AtomicI64::new(0) });
            let clock = Arc::new(SteadyClock::new(machine.clone()));
            let bound = ClockBound::new(clock.clone(), nodes, Duration::from_millis(500));
            Self { machine, clock, bound }
        }
        /// A node in a cluster of three. Node 2 has confirmed its clock.
        fn confirmed() -> Self {
            let node = Self::of(3);
            node.hear(2, 0);
            assert!(!node.is_outside());
            node
        }
        fn set(&self, offset: i64) {
            self.machine.set.store(offset, Ordering::Relaxed);
            self.bound.look();
        }
        /// Another node answers without delay. Its clock is `ahead` of the true time.
        fn hear(&self, node: u64, ahead: i64) {
            self.bound.note(node, Timestamp(self.truth() + ahead), self.bound.machine_now(), Duration::ZERO);
        }
        /// Like [`Self::hear`], but the answer takes `took` milliseconds. So the other node may have read its clock
        /// at any moment of that time.
        async fn hear_late(&self, node: u64, ahead: i64, took: u64) {
            let said = Timestamp(self.truth() + ahead);
            pass(took).await;
            self.bound.note(node, said, self.bound.machine_now(), Duration::from_millis(took));
        }
        fn truth(&self) -> i64 {
            self.machine.now().0 - self.machine.set.load(Ordering::Relaxed)
        }
        fn off_by(&self) -> i64 {
            self.clock.now().0 - self.truth()
        }
        fn is_outside(&self) -> bool {
            self.bound.is_outside()
        }
    }

    async fn pass(ms: u64) {
        tokio::time::advance(Duration::from_millis(ms)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_starts_is_outside_until_a_majority_has_confirmed_its_clock() {
        let node = Node::of(3);
        assert!(node.is_outside(), "the clock may have been set while it was down");
        node.hear(2, 1500);
        assert!(node.is_outside(), "one against one: nobody knows who is right");
        assert_eq!(
            *node.bound.outside().borrow(),
            Some(UntrustedClock::Unconfirmed(Some(1500))),
            "and people are told of whom they have to look at"
        );
        pass(60_000).await;
        node.bound.look();
        assert!(node.is_outside(), "time alone confirms nothing");
        node.hear(3, 40);
        assert!(!node.is_outside(), "two of three");
        pass(60_000).await;
        node.bound.look();
        assert!(!node.is_outside(), "what was confirmed goes on without the others");

        let wrong = Node::of(3);
        wrong.set(-1500);
        wrong.hear(2, 0);
        assert!(wrong.is_outside());
        wrong.set(0);
        wrong.hear(2, 0);
        assert!(!wrong.is_outside());
        assert_eq!(wrong.off_by(), 0, "the wrong time from before was never used");

        let of_five = Node::of(5);
        of_five.hear(2, 0);
        assert!(of_five.is_outside(), "two of five are no majority");
        of_five.hear(3, 0);
        assert!(!of_five.is_outside());
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_is_less_exact_than_the_bound_confirms_nothing() {
        let node = Node::of(3);
        // The other clock may be on time, or 1.2 s ahead.
        node.hear_late(2, 600, 1200).await;
        assert!(node.is_outside());
        node.hear_late(2, 0, 400).await;
        assert!(!node.is_outside());
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_was_under_way_while_the_clock_was_set_is_no_agreement() {
        for jump in [86_400_000, -86_400_000, 1500, -1500] {
            let node = Node::confirmed();
            let (asked, said) = (Instant::now(), Timestamp(node.truth()));
            pass(20).await;
            node.set(jump);
            node.bound.note(2, said, node.bound.machine_now(), asked.elapsed());
            assert!(node.is_outside(), "{jump}");
            assert_eq!(node.off_by(), 0, "{jump}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_is_not_seen_and_the_node_is_outside_until_the_clock_is_right_again() {
        let node = Node::of(3);
        node.hear(2, 0);
        node.hear(3, 0);
        assert!(!node.is_outside());
        for jump in [5000, -5000] {
            node.set(jump);
            assert!(node.is_outside(), "at once, before anyone is asked");
            pass(1000).await;
            node.hear(2, 0);
            node.hear(3, 0);
            assert!(node.is_outside());
            assert_eq!(node.off_by(), 0, "what the node reads went on");
            node.set(0);
            node.hear(2, 0);
            node.hear(3, 0);
            assert!(!node.is_outside());
            assert_eq!(node.off_by(), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_that_a_majority_agrees_with_is_adopted() {
        let node = Node::confirmed();
        node.set(-5000);
        node.hear(2, -5000);
        assert!(!node.is_outside(), "two of three");
        assert_eq!(node.off_by(), -5000);
    }

    #[tokio::test(start_paused = true)]
    async fn small_steps_and_drift_are_followed() {
        let node = Node::confirmed();
        for step in 1..=20 {
            node.set(step * 100);
            assert!(!node.is_outside());
            assert_eq!(node.off_by(), step * 100);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_drifts_is_outside_once_a_majority_says_so() {
        let node = Node::confirmed();
        (0..8).for_each(|step| node.set(step * 100));
        node.hear(2, 0);
        assert!(!node.is_outside(), "one against one may be either's fault");
        node.hear(3, 0);
        assert!(node.is_outside());
        pass(6000).await;
        node.bound.look();
        assert!(node.is_outside(), "silence does not make it right");
        node.set(0);
        assert!(node.is_outside(), "nor does it know by itself");
        node.hear(2, 0);
        assert!(!node.is_outside());
        assert_eq!(node.off_by(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_clock_elsewhere_and_a_slow_answer_change_nothing() {
        let node = Node::of(3);
        node.hear(2, 60_000);
        node.hear(3, 300);
        assert!(!node.is_outside());
        pass(3000).await;
        // The answer is 2 s behind, but took 3 s, so the other clock may be on time.
        node.bound.note(3, Timestamp(node.truth() - 2000), node.bound.machine_now(), Duration::from_secs(3));
        assert!(!node.is_outside());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_alone_believes_its_clock() {
        let node = Node::of(1);
        node.set(-7_200_000);
        assert!(!node.is_outside());
        assert_eq!(node.off_by(), -7_200_000);
    }

    #[tokio::test(start_paused = true)]
    async fn the_nodes_outside_of_a_large_region_confirm_a_clock_unless_another_one_disagrees() {
        let is_confirmed = |me: u64, heard: &[(u64, i64)]| {
            let node = Node::of(5);
            node.bound.set_remainders(me, vec![[4, 5].into()]);
            heard.iter().for_each(|(other, ahead)| node.hear(*other, *ahead));
            !node.is_outside()
        };
        assert!(is_confirmed(4, &[(5, 0)]));
        assert!(!is_confirmed(4, &[(1, 0)]) && !is_confirmed(1, &[(4, 0)]));
        assert!(!is_confirmed(4, &[(1, 9_000), (5, 0)]));
    }
}
