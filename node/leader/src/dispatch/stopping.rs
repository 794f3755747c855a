//! Attempts that were asked to stop, and still have their leases.
//!
//! Such a lease is renewed during the grace period, and then expires. Each worker stops an attempt whose lease ends, so this
//! needs no new message. The request is repeated on each new session of the worker, because the last one may be lost.
//!
//! Invariant: an awaited attempt ends only with its outcome, or when its lease has expired.

use std::time::Duration;

use quorus_engine::{RunUid, StepId, Timestamp};
use tokio::time::Instant;

use super::{Dispatcher, LeaseName, Times, tables::Tables};
use crate::mailboxes::SessionKey;

/// How long a lease is still renewed after the grace period. A worker needs that time to kill the attempt and report its
/// end, and reports nothing about a lease that is lost.
const REPORT_WITHIN: Duration = Duration::from_secs(5);
/// Pause of a timer that is due before the effects of its decision were carried out.
const EFFECTS_WITHIN: Duration = Duration::from_millis(50);

/// The request that an attempt stops.
#[derive(Clone, Debug)]
pub struct StopRequest {
    reason: String,
    grace: Duration,
    /// See [`quorus_engine::PlannedTask::is_awaited`].
    pub(super) is_awaited: bool,
    asked_at: Instant,
    /// The session on which the worker was told last.
    told: Option<SessionKey>,
    grace_ends: Instant,
}

impl StopRequest {
    /// A request that is made now, and of which the worker does not know yet.
    pub fn new(reason: &str, grace: Duration, is_awaited: bool) -> Self {
        let now = Instant::now();
        Self { reason: reason.to_owned(), grace, is_awaited, asked_at: now, told: None, grace_ends: now + grace }
    }
}

impl Tables {
    /// Renews a lease that the worker of this session holds. Returns false if it is unknown, or if its grace period is over.
    pub(super) fn renew(&mut self, name: &LeaseName, session: SessionKey, times: Times, wall: Timestamp) -> bool {
        let is_over = self.pass_stop_on(name, session, times).is_some_and(|grace_ends| grace_ends + REPORT_WITHIN <= Instant::now());
        !is_over && self.leases.renew(name.uid, &name.attempt, session, times.lease, wall)
    }

    /// Sends the request to stop, once on each session. Returns the end of the grace period; `None` if there is no request.
    fn pass_stop_on(&mut self, name: &LeaseName, session: SessionKey, times: Times) -> Option<Instant> {
        let stop = self.leases.stop_request(name)?;
        if stop.told.replace(session) == Some(session) {
            return Some(stop.grace_ends);
        }
        // A worker that changes its session again and again must not keep the lease for ever.
        stop.grace_ends = Instant::now().min(stop.asked_at + times.lease) + stop.grace;
        let StopRequest { reason, grace, grace_ends, .. } = stop.clone();
        self.cancel(session, name, &reason, grace);
        Some(grace_ends)
    }
}

impl Dispatcher {
    /// Tells the worker to stop an attempt, after an applied decision has asked for that. Only the first request counts.
    pub fn cancel(&self, name: &LeaseName, stop: StopRequest) {
        let wall = self.inner.clock.now();
        let mut tables = self.inner.tables.lock();
        tables.leases.ask_to_stop(name, stop, wall);
        if let Some(session) = tables.leases.get(name.uid, &name.attempt).and_then(|lease| lease.session) {
            tables.pass_stop_on(name, session, self.inner.times);
        }
    }

    /// Until when the timer of the grace period must not end the attempt of a step. `None` if the step has no lease.
    pub fn stopping_until(&self, uid: RunUid, step: &StepId) -> Option<Instant> {
        let tables = self.inner.tables.lock();
        let lease = tables.leases.of_step(uid, step)?;
        Some(match &lease.stop {
            Some(stop) if stop.is_awaited => lease.expires_at,
            Some(stop) => stop.grace_ends,
            None => Instant::now() + EFFECTS_WITHIN,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use quorus_engine::{AttemptRef, Millis, Token, WorkerId};
    use quorus_node_base::clock::SystemClock;
    use quorus_node_request::routing::RunKey;
    use quorus_proto::peer::{LinkResponse, link_response::Message};
    use tokio::{sync::mpsc::UnboundedReceiver, time::advance};

    use super::*;
    use crate::{
        dispatch::{LeaseEntry, Overdue, Session},
        mailboxes::LedShards,
    };

    const SECOND: Duration = Duration::from_secs(1);

    fn name() -> LeaseName {
        let attempt = AttemptRef { step: "s".into(), attempt: 1, token: Token(5) };
        LeaseName { shard: 1, key: RunKey::new("default", "r"), uid: RunUid(1), attempt, slots: 1 }
    }

    fn worker() -> WorkerId {
        WorkerId { name: "w".into(), incarnation: "i".into() }
    }

    /// A dispatcher with a lease of 40 s, whose attempt is past its timeouts. Its worker is not connected.
    fn asked_to_stop(grace: Duration, is_awaited: bool) -> Dispatcher {
        let dispatcher = Dispatcher::new(Times::new(30 * SECOND, SECOND, SECOND), Arc::new(SystemClock), LedShards::default());
        let lease = LeaseEntry::new(name(), worker(), 40 * SECOND, Some(Timestamp(0)), Some(Millis(1)));
        dispatcher.inner.tables.lock().leases.insert(lease, Timestamp(1));
        dispatcher.cancel(&name(), StopRequest::new("why", grace, is_awaited));
        dispatcher
    }

    fn connect(dispatcher: &Dispatcher, number: u64) -> UnboundedReceiver<LinkResponse> {
        let (link, responses) = tokio::sync::mpsc::unbounded_channel();
        let (queues, labels, task_types) = (Vec::new(), BTreeMap::new(), Vec::new());
        let session = Session {
            worker: worker(),
            worker_session: number,
            queues,
            labels,
            slots: 1,
            task_types,
            region: String::new(),
            credits: 0,
            owed: 0,
            link,
        };
        dispatcher.session_opened(SessionKey { link: 1, session: number }, session, &[name()], 0);
        responses
    }

    fn renews(dispatcher: &Dispatcher, session: u64) -> bool {
        dispatcher.renew(SessionKey { link: 1, session }, &[name()]).0 == [name()]
    }

    fn overdue(dispatcher: &Dispatcher) -> Option<Overdue> {
        dispatcher.inner.tables.lock().leases.overdue(Timestamp(1)).pop().map(|(why, _)| why)
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_that_comes_back_is_told_once_and_has_the_whole_grace_period() {
        let dispatcher = asked_to_stop(100 * SECOND, true);
        advance(30 * SECOND).await;
        let mut responses = connect(&dispatcher, 1);
        for _ in 0..10 {
            advance(10 * SECOND).await;
            assert!(renews(&dispatcher, 1) && overdue(&dispatcher).is_none());
        }
        let Some(Message::Cancel(told)) = responses.try_recv().unwrap().message else { panic!("the worker is not told") };
        assert_eq!(told.cancel.unwrap().grace_ms, 100_000);
        assert!(responses.try_recv().is_err());

        advance(39 * SECOND).await;
        assert!(!renews(&dispatcher, 1) && overdue(&dispatcher).is_none());
        assert_eq!(dispatcher.stopping_until(RunUid(1), &"s".into()), Some(Instant::now() + SECOND));
        advance(SECOND).await;
        assert_eq!(overdue(&dispatcher), Some(Overdue::Lease));
    }

    #[tokio::test(start_paused = true)]
    async fn new_sessions_do_not_keep_the_lease_for_ever() {
        let dispatcher = asked_to_stop(10 * SECOND, true);
        for session in 1..=9 {
            connect(&dispatcher, session);
            advance(10 * SECOND).await;
        }
        assert_eq!(overdue(&dispatcher), Some(Overdue::Lease));
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_with_nothing_to_undo_waits_only_for_the_grace_period() {
        let dispatcher = asked_to_stop(10 * SECOND, false);
        assert_eq!(dispatcher.stopping_until(RunUid(1), &"s".into()), Some(Instant::now() + 10 * SECOND));
    }
}
