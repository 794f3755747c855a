//! Lets long computations of requests run without holding up other tasks (ADR 0133).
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
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
    task::{Poll, Waker},
};

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Handle, RuntimeFlavor};

const CHECKS_AT_ONCE: usize = 2;
const READS_AT_ONCE: usize = 4;
const BLOCKING_AT_ONCE: usize = 4;

/// For checking definitions that a caller has sent.
pub static CHECKS: Turns = Turns::new(CHECKS_AT_ONCE);
/// For decoding and compiling stored definitions, and for converting large requests.
pub static READS: Turns = Turns::new(READS_AT_ONCE);

thread_local! {
    /// True while this thread has a turn. It must not wait for a second one.
    static HAS_TURN: Cell<bool> = const { Cell::new(false) };
}

/// Limits how many futures compute at a time. The oldest go first, so that few hold the memory of half-done work.
pub struct Turns {
    next_ticket: AtomicU64,
    queue: Mutex<Queue>,
}

struct Queue {
    free: usize,
    /// By ticket.
    waiting: BTreeMap<u64, Waker>,
}

impl Turns {
    const fn new(count: usize) -> Self {
        Self { next_ticket: AtomicU64::new(0), queue: Mutex::new(Queue { free: count, waiting: BTreeMap::new() }) }
    }

    /// Runs a future that may compute for a long time between its awaits.
    pub async fn run<F: Future>(&self, future: F) -> F::Output {
        let ticket = self.next_ticket.fetch_add(1, Ordering::Relaxed);
        let _leave = OnDrop(|| self.change(|queue| drop(queue.waiting.remove(&ticket))));
        let mut future = pin!(future);
        poll_fn(|context| {
            if !needs_turn() {
                return future.as_mut().poll(context);
            }
            if !self.take(ticket, context.waker()) {
                return Poll::Pending;
            }
            let _give_back = OnDrop(|| self.change(|queue| queue.free += 1));
            with_turn(|| future.as_mut().poll(context))
        })
        .await
    }

    fn take(&self, ticket: u64, waker: &Waker) -> bool {
        let mut queue = self.queue.lock();
        let is_next = queue.waiting.range(..ticket).take(queue.free).count() < queue.free;
        if is_next {
            queue.waiting.remove(&ticket);
            queue.free -= 1;
        } else {
            queue.waiting.insert(ticket, waker.clone());
        }
        is_next
    }

    fn change(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.queue.lock();
        change(&mut queue);
        let next: Vec<_> = queue.waiting.values().take(queue.free).cloned().collect();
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
        static ONE: Turns = Turns::new(1);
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
        static ONE: Turns = Turns::new(1);
        let mut waits = Box::pin(ONE.run(std::future::pending::<()>()));
        assert_eq!((&mut waits).now_or_never(), None);
        let mut tasks = JoinSet::<()>::new();
        tasks.spawn(ONE.run(async { panic!("on purpose") }));
        assert!(tasks.join_next().await.unwrap().is_err());
        assert_eq!(ONE.run(ONE.run(async { blocking(|| 7) })).now_or_never(), Some(7));
    }

    #[tokio::test]
    async fn a_runtime_with_one_thread_takes_no_turns() {
        assert_eq!(Turns::new(0).run(async { blocking(|| 7) }).now_or_never(), Some(7));
    }
}
