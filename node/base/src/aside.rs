//! Lets long computations run without holding up other tasks (ADR 0133).
//!
//! The computation stays in its task, and the runtime moves the other tasks of the thread to another one. So it can borrow,
//! knows its caller, and ends at its next `await` if the caller leaves.
//!
//! Invariant: on a runtime with one thread, such as that of a simulation, nothing here has an effect.
//! Invariant: a future has a turn only while it is polled. So one that waits for a client or another node delays nobody.

use std::{
    cell::Cell,
    collections::BTreeMap,
    future::poll_fn,
    panic::resume_unwind,
    pin::{Pin, pin},
    sync::atomic::{AtomicU64, Ordering},
    task::{Poll, Waker},
    thread,
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::{Condvar, Mutex};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::{Instant, Sleep, sleep},
};
use tokio_util::sync::CancellationToken;

const CHECKS_AT_ONCE: usize = 2;
const READS_AT_ONCE: usize = 4;
const EVENTS_AT_ONCE: usize = 4;
const CLAIMS_AT_ONCE: usize = 4;
const BLOCKING_AT_ONCE: usize = 4;
/// A future that has computed for this long lets others go first.
const LONG_AFTER: Duration = Duration::from_secs(1);
const LONG_AT_ONCE: usize = 4;

/// For checking definitions that a caller has sent.
pub static CHECKS: Turns = Turns::new(CHECKS_AT_ONCE, LONG_AT_ONCE);
/// For decoding and compiling stored definitions, and for converting large requests.
pub static READS: Turns = Turns::new(READS_AT_ONCE, LONG_AT_ONCE);
/// For reading the events of triggers, and evaluating their expressions.
pub static EVENTS: Turns = Turns::new(EVENTS_AT_ONCE, LONG_AT_ONCE);
/// For applying large access rules to the claims of a token.
pub static CLAIMS: Turns = Turns::new(CLAIMS_AT_ONCE, LONG_AT_ONCE);

thread_local! {
    /// True while this thread has a turn. It must not wait for a second one.
    static HAS_TURN: Cell<bool> = const { Cell::new(false) };
}

/// Limits how many futures compute at a time. The oldest go first, so that few hold the memory of half-done work.
pub struct Turns {
    count: usize,
    /// So many long computations don't count.
    long_count: usize,
    next_ticket: AtomicU64,
    queue: Mutex<Queue>,
}

struct Queue {
    /// When each turn began, by ticket.
    running: BTreeMap<u64, Instant>,
    /// By ticket.
    waiting: BTreeMap<u64, Waker>,
}

/// A place in the queue, which is left when this is dropped.
struct Ticket<'t> {
    turns: &'t Turns,
    number: u64,
    computed: Duration,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.turns.leave(self.number);
    }
}

impl Turns {
    const fn new(count: usize, long_count: usize) -> Self {
        let queue = Mutex::new(Queue { running: BTreeMap::new(), waiting: BTreeMap::new() });
        Self { count, long_count, next_ticket: AtomicU64::new(0), queue }
    }

    /// Runs a future that may compute for a long time between its awaits.
    pub async fn run<F: Future>(&self, future: F) -> F::Output {
        let mut ticket = self.ticket();
        let mut timer: Option<Pin<Box<Sleep>>> = None;
        let mut future = pin!(future);
        poll_fn(|context| {
            if !needs_turn() {
                return future.as_mut().poll(context);
            }
            if ticket.computed >= LONG_AFTER {
                ticket = self.ticket();
            }
            let number = ticket.number;
            if !self.take(number, context.waker()) {
                // Nothing announces that a computation has become long.
                if timer.insert(Box::pin(sleep(LONG_AFTER / 4))).as_mut().poll(context).is_ready() {
                    context.waker().wake_by_ref();
                }
                return Poll::Pending;
            }
            let _give_back = OnDrop(|| self.leave(number));
            let began = Instant::now();
            let polled = with_turn(|| future.as_mut().poll(context));
            ticket.computed += began.elapsed();
            polled
        })
        .await
    }

    /// Like [`Self::run`], but if the caller leaves, the computation ends at its next expression or schema.
    /// A task that computes can't notice that. So the future gets a task of its own, without the caller's task-local values.
    pub async fn run_stoppable<T: Send + 'static>(&'static self, mut future: BoxFuture<'static, T>) -> T {
        if !needs_turn() {
            return self.run(future).await;
        }
        let left = CancellationToken::new();
        let _leave = left.clone().drop_guard();
        let watched = left.clone();
        let work = poll_fn(move |context| {
            let watched = watched.clone();
            let polled = quorus_engine::stoppable(move || watched.is_cancelled(), || future.as_mut().poll(context));
            polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
        });
        let task = quorus_tasks::short("costly-request", async move { left.run_until_cancelled(self.run(work)).await.flatten() });
        match task.await {
            Ok(Some(output)) => output,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            // The runtime shuts down, and drops the caller, too.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    fn ticket(&self) -> Ticket<'_> {
        Ticket { turns: self, number: self.next_ticket.fetch_add(1, Ordering::Relaxed), computed: Duration::ZERO }
    }

    fn free(&self, queue: &Queue) -> usize {
        let long = queue.running.values().filter(|began| began.elapsed() >= LONG_AFTER).count();
        (self.count + long.min(self.long_count)).saturating_sub(queue.running.len())
    }

    fn take(&self, ticket: u64, waker: &Waker) -> bool {
        let mut queue = self.queue.lock();
        let free = self.free(&queue);
        let is_next = queue.waiting.range(..ticket).take(free).count() < free;
        if is_next {
            queue.waiting.remove(&ticket);
            queue.running.insert(ticket, Instant::now());
        } else {
            queue.waiting.insert(ticket, waker.clone());
        }
        is_next
    }

    fn leave(&self, ticket: u64) {
        let mut queue = self.queue.lock();
        queue.running.remove(&ticket);
        queue.waiting.remove(&ticket);
        let next: Vec<_> = queue.waiting.values().take(self.free(&queue)).cloned().collect();
        drop(queue);
        next.into_iter().for_each(Waker::wake);
    }
}

/// Like [`Turns::run`], for code that can't await. It occupies a thread while it waits for its turn.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    static FREE: Mutex<usize> = Mutex::new(BLOCKING_AT_ONCE);
    static FREED: Condvar = Condvar::new();
    if !needs_turn() {
        return work();
    }
    with_turn(|| {
        let mut free = FREE.lock();
        FREED.wait_while(&mut free, |free| *free == 0);
        *free -= 1;
        drop(free);
        let _give_back = OnDrop(|| {
            *FREE.lock() += 1;
            FREED.notify_one();
        });
        work()
    })
}

/// Gives the pieces of a long computation a low priority, except while they have taken longer than they were allowed to.
#[derive(Default)]
pub struct LowPriority {
    allowed: Duration,
    taken: Duration,
}

impl LowPriority {
    /// Computes a piece, for which `allowed` is added. The task can't be aborted meanwhile, so `work` should take only milliseconds.
    pub fn run<T: Send>(&mut self, allowed: Duration, work: impl FnMut() -> T + Send) -> T {
        let began = Instant::now();
        let output = if self.taken > self.allowed && needs_turn() { with_turn(work) } else { at_low_priority(work) };
        self.allowed += allowed;
        self.taken += began.elapsed();
        output
    }
}

/// Computes with the CPU time that runs leave over, or else with a thirtieth of the time of another thread.
fn at_low_priority<T: Send>(mut work: impl FnMut() -> T + Send) -> T {
    if !needs_turn() {
        return work();
    }
    // A thread can't raise its priority again, so the runtime's own ones can't be used.
    let on_own_thread = || {
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("low-priority".to_owned()).spawn_scoped(scope, || {
                lower_priority();
                work()
            });
            thread.map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })
    };
    with_turn(on_own_thread).unwrap_or_else(|_no_thread| with_turn(work))
}

/// Has an effect only on Linux. Elsewhere, the call would change the whole process.
fn lower_priority() {
    #[cfg(target_os = "linux")]
    let _refused = rustix::process::nice(15);
}

fn needs_turn() -> bool {
    !HAS_TURN.get() && Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

fn with_turn<T>(work: impl FnOnce() -> T) -> T {
    HAS_TURN.set(true);
    let _reset = OnDrop(|| HAS_TURN.set(false));
    tokio::task::block_in_place(work)
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::{sync::oneshot, task::JoinSet};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_computation_and_the_oldest_that_waits_is_next() {
        static ONE: Turns = Turns::new(1, 0);
        let ((begin, begun), (end, ended)) = (oneshot::channel(), std::sync::mpsc::channel());
        let mut tasks = JoinSet::new();
        tasks.spawn(ONE.run(async move {
            begin.send(()).unwrap();
            ended.recv().unwrap()
        }));
        begun.await.unwrap();
        let [mut older, mut younger] = [1, 2].map(|number| Box::pin(ONE.run(async move { number })));
        assert_eq!(((&mut older).now_or_never(), (&mut younger).now_or_never()), (None, None));
        tasks.spawn(async move { end.send(()).unwrap() });
        tasks.join_all().await;
        assert_eq!((&mut younger).now_or_never(), None);
        drop(older);
        assert_eq!(younger.await, 2);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_turn_is_kept_by_waiting_nesting_or_a_panic() {
        static ONE: Turns = Turns::new(1, 0);
        let mut waits = Box::pin(ONE.run(std::future::pending::<()>()));
        assert_eq!((&mut waits).now_or_never(), None);
        let mut tasks = JoinSet::<()>::new();
        tasks.spawn(ONE.run(async { panic!("on purpose") }));
        assert!(tasks.join_next().await.unwrap().is_err());
        assert_eq!(ONE.run(ONE.run(async { blocking(|| 7) })).now_or_never(), Some(7));
    }

    #[tokio::test]
    async fn a_runtime_with_one_thread_takes_no_turns() {
        assert_eq!(Turns::new(0, 0).run(async { blocking(|| 7) }).now_or_never(), Some(7));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_work_gets_a_low_priority_and_only_while_it_is_not_late() {
        let nice = || {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse::<i32>().unwrap()
        };
        let usual = nice();
        let low = (usual + 15).min(19);
        let mut priority = LowPriority::default();
        let pieces = [0, 0, 3600, 0, 0].map(|seconds| priority.run(Duration::from_secs(seconds), nice));
        assert_eq!((pieces, nice()), ([low, usual, usual, low, low], usual));
    }

    #[tokio::test]
    async fn a_runtime_with_one_thread_starts_no_thread_for_a_low_priority() {
        assert_eq!(at_low_priority(|| thread::current().id()), thread::current().id());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_computation_lets_others_pass_and_ends_when_its_caller_leaves() {
        static ONE: Turns = Turns::new(1, 1);
        let (alive, mut signs) = tokio::sync::mpsc::unbounded_channel();
        let endless = async move {
            alive.send(()).unwrap();
            while !alive.is_closed() {
                quorus_engine::stop_point();
                std::thread::sleep(Duration::from_millis(1));
            }
        };
        let mut caller = JoinSet::new();
        caller.spawn(ONE.run_stoppable(endless.boxed()));
        assert_eq!(signs.recv().await, Some(()));
        let patience = Duration::from_secs(60);
        assert_eq!(tokio::time::timeout(patience, ONE.run_stoppable(async { 7 }.boxed())).await, Ok(7));
        drop(caller);
        assert_eq!(tokio::time::timeout(patience, signs.recv()).await, Ok(None));
    }
}
