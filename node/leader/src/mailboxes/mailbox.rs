//! The mailbox of a run: the requests that its run actor has not taken yet.
//!
//! The run actor takes many requests at once, so one decision serves all of them. That is why
//! requests don't go through the mailbox that each actor has by itself: it hands over one message
//! at a time.
//!
//! Invariant: a mailbox is closed only while it is empty and its run actor is between two turns. So
//! a run actor that stops has no proposal and no answer pending.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use super::Request;

/// The mailbox of a run. Anyone may put requests into it; only the run actor takes them out.
pub(crate) struct Mailbox {
    state: Mutex<MailboxState>,
    /// Wakes the run actor if it waits for requests.
    changed: Notify,
}

struct MailboxState {
    waiting: VecDeque<Request>,
    /// When the first of the waiting requests came.
    first_request: Instant,
    /// When the last request for the run came.
    last_request: Instant,
    /// True while the run actor waits for requests.
    is_actor_waiting: bool,
    is_closed: bool,
}

impl Mailbox {
    /// Creates the mailbox of a run that gets its first request.
    pub(super) fn with(request: Request) -> Self {
        let (waiting, now) = (VecDeque::from([request]), Instant::now());
        let state = MailboxState { waiting, first_request: now, last_request: now, is_actor_waiting: false, is_closed: false };
        Self { state: Mutex::new(state), changed: Notify::new() }
    }

    /// Adds a request, and wakes the run actor. The mailbox must not be closed.
    pub(super) fn put(&self, request: Request) {
        let is_first = {
            let mut state = self.state.lock();
            state.last_request = Instant::now();
            if state.waiting.is_empty() {
                state.first_request = state.last_request;
            }
            state.waiting.push_back(request);
            state.waiting.len() == 1
        };
        if is_first {
            self.changed.notify_one();
        }
    }

    /// Waits for requests, and takes the first `most` of them. Returns none if the mailbox is
    /// closed. Also returns since when they have waited for this turn.
    pub(crate) async fn take(&self, most: usize) -> (Vec<Request>, Instant) {
        loop {
            {
                let mut state = self.state.lock();
                let count = state.waiting.len().min(most);
                state.is_actor_waiting = count == 0;
                if count > 0 || state.is_closed {
                    return (state.waiting.drain(..count).collect(), std::mem::replace(&mut state.first_request, Instant::now()));
                }
            }
            self.changed.notified().await;
        }
    }

    /// Returns requests that the run actor has taken and not decided. They come before all others.
    pub(crate) fn put_back(&self, requests: impl DoubleEndedIterator<Item = Request>) {
        let mut state = self.state.lock();
        for request in requests.rev() {
            state.waiting.push_front(request);
        }
    }

    /// Closes the mailbox if no request came since `before` and the run actor has nothing to do.
    /// Returns true if it is closed now.
    pub(super) fn close_if_idle(&self, before: Instant) -> bool {
        {
            let mut state = self.state.lock();
            if !state.is_actor_waiting || !state.waiting.is_empty() || state.last_request >= before {
                return false;
            }
            state.is_closed = true;
        }
        self.changed.notify_one();
        true
    }

    /// True if no request waits.
    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().waiting.is_empty()
    }

    /// Drops all requests, which answers them.
    pub(super) fn clear(&self) {
        // An answer may lead to another request, so the lock must be free by then.
        let waiting = std::mem::take(&mut self.state.lock().waiting);
        drop(waiting);
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::Command;

    use super::*;
    use crate::mailboxes::{Ask, Reply};

    fn request() -> Request {
        Request { uid: None, ask: Ask::Command(Command::Advance), credit: None, reply: Reply::nobody(), permit: None }
    }

    #[tokio::test]
    async fn a_run_actor_takes_many_requests_at_once() {
        let mailbox = Mailbox::with(request());
        mailbox.put(request());
        mailbox.put(request());
        let (first, _) = mailbox.take(2).await;
        assert_eq!(first.len(), 2);
        mailbox.put_back(first.into_iter());
        assert_eq!(mailbox.take(9).await.0.len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_mailbox_is_closed_only_while_its_run_actor_waits() {
        let mailbox = std::sync::Arc::new(Mailbox::with(request()));
        let later = || Instant::now() + std::time::Duration::from_secs(1);
        assert!(!mailbox.close_if_idle(later()), "a request waits");
        assert_eq!(mailbox.take(9).await.0.len(), 1);
        assert!(!mailbox.close_if_idle(later()), "the run actor decides");
        let actor = tokio::spawn({
            let mailbox = mailbox.clone();
            async move { mailbox.take(9).await.0.len() }
        });
        tokio::task::yield_now().await;
        assert!(!mailbox.close_if_idle(Instant::now()), "the last request is not old enough");
        assert!(mailbox.close_if_idle(later()));
        assert_eq!(actor.await.unwrap(), 0);
    }
}
