//! How messages from gateways change the dispatcher's tables: links, worker sessions with their credits, and leases.
//! [`super::link`] receives the messages.

use std::{sync::atomic::Ordering, time::Duration};

use quorus_engine::{Command, Outcome, Payload};
use quorus_proto::peer::{self, link_response::Message};
use tokio_util::sync::CancellationToken;

use super::{
    Dispatcher, LeaseName, LinkSender, NAMESPACES, Session, bound,
    dispatcher::STARTED_ANEW,
    may_serve,
    tables::{Link, demand, send},
};
use crate::mailboxes::SessionKey;

/// How to handle an outcome that a worker reports.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "callers match the value at once, and the large variant is the usual one")]
pub enum OutcomeAction {
    /// Send this command to the actor of the attempt's run.
    Decide(Command),
    /// Acknowledge the outcome, although it does not end the attempt.
    Acknowledge,
    /// Don't answer: the worker's stream has ended, and the worker repeats the outcome on its next
    /// one.
    NoAnswer,
    /// Refuse the outcome: another worker process executes the attempt.
    Refuse,
}

impl Dispatcher {
    /// Registers a link, and informs its gateway of the shards that this node leads and the number of waiting tasks.
    /// Returns the number of the link, and a token that is cancelled when the same gateway opens a newer link.
    pub(super) fn link_opened(&self, link: LinkSender) -> (u64, CancellationToken) {
        let number = self.inner.links_opened.fetch_add(1, Ordering::Relaxed);
        let mut tables = self.inner.tables.lock();
        for (shard, term) in self.inner.shards.terms() {
            send(&link, Message::Leading(peer::Leading { shard, term }));
        }
        for (sub_queue, waiting) in tables.waiting.lengths().filter(|(sub_queue, _)| !tables.is_paused(&sub_queue.queue)) {
            send(&link, Message::Demand(demand(sub_queue, waiting)));
        }
        let replaced = CancellationToken::new();
        tables.links.insert(number, Link { sender: link, gateway: None, replaced: replaced.clone() });
        (number, replaced)
    }

    /// Records which gateway owns the link, and closes older links of the same gateway, even if their connections still
    /// look open. Tasks that are pushed to an old link are lost, so this happens before the gateway reports its worker
    /// sessions on the new one.
    pub(super) fn link_is_of(&self, link: u64, gateway: u64) {
        let mut tables = self.inner.tables.lock();
        let Some(this) = tables.links.get_mut(&link) else { return };
        this.gateway = Some(gateway);
        let others = tables.links.range(..link).filter(|(_, other)| other.gateway == Some(gateway));
        for number in others.map(|(number, _)| *number).collect::<Vec<_>>() {
            if let Some(other) = tables.remove_link(number) {
                other.replaced.cancel();
            }
        }
    }

    /// Closes the link of a gateway that does not answer, so that its workers get no more tasks through it. A gateway that
    /// works opens a new link.
    pub fn unlink(&self, gateway: u64) {
        let mut tables = self.inner.tables.lock();
        let links = tables.links.iter().filter(|(_, link)| link.gateway == Some(gateway));
        for number in links.map(|(number, _)| *number).collect::<Vec<_>>() {
            if let Some(link) = tables.remove_link(number) {
                link.replaced.cancel();
            }
        }
    }

    /// Forgets a link whose gateway died or whose connection broke.
    pub(super) fn link_closed(&self, link: u64) {
        self.inner.tables.lock().remove_link(link);
    }

    /// Registers a session, and compares the leases that its worker holds (`held`) with those that
    /// this leader knows.
    ///
    /// The leases of the same worker process are renewed if the worker holds them; otherwise their
    /// tasks are delivered again, as soon as their shard has a quorum.
    ///
    /// Leases of another process with the same worker name are not given up yet. The session does not prove that the
    /// other process has ended: a gateway may still report the stream of a process that died, after its successor has
    /// started. So the session's worker is told to stop these attempts. If it answers that it does not have them, it
    /// is alive, and the process that held them may have ended. See [`Dispatcher::outcome_action`] and
    /// [`super::Sessions::replaces`].
    pub(super) fn session_opened(&self, key: SessionKey, session: Session, held: &[LeaseName], only_shard: u32) {
        let wall = self.inner.clock.now();
        let requests = {
            let mut tables = self.inner.tables.lock();
            let (worker, labels) = (session.worker.clone(), session.labels.clone());
            if labels.contains_key(NAMESPACES) {
                tables.split_by_namespace();
            }
            if !tables.sessions.open(key, session) {
                return;
            }
            let of_shard = tables.leases.of_worker(&worker.name).filter(|lease| only_shard == 0 || lease.name.shard == only_shard);
            // The process may have had another key when it got its leases.
            let of_shard = of_shard.filter(|lease| may_serve(&labels, &lease.name.key.namespace));
            // Filter before cloning: other processes with this worker name may hold many leases.
            let known: Vec<_> = of_shard
                .filter(|lease| bound::is_holder(&lease.worker, &worker) || tables.sessions.replaces(key, &lease.worker))
                .cloned()
                .collect();
            for lease in known {
                let name = &lease.name;
                if !bound::is_holder(&lease.worker, &worker) {
                    tables.cancel(key, name, STARTED_ANEW, Duration::ZERO);
                } else if held.contains(name) {
                    tables.renew(name, key, self.inner.times, wall);
                } else if lease.session != Some(key) {
                    tables.undelivered.insert((name.uid, name.attempt.step.clone()), (name.clone(), key));
                }
            }
            tables.take_redeliveries(|shard| self.has_quorum(shard))
        };
        self.send_all(requests);
    }

    /// Decides how to handle an outcome. Only the worker process that holds the lease can end its
    /// attempt.
    ///
    /// A worker that was told to stop an attempt, and does not have it, gives the attempt back
    /// (`Outcome::Released`). If the attempt belongs to a process that this worker seems to have replaced,
    /// that process may only be on its way to another node. It keeps the attempt if it is back in time. Otherwise the
    /// attempt is abandoned.
    ///
    /// Under access rules, the incarnation of a worker names its identity. So no worker ends or replaces what one of
    /// another identity executes.
    pub(super) fn outcome_action(&self, key: SessionKey, name: &LeaseName, outcome: Outcome) -> OutcomeAction {
        let mut tables = self.inner.tables.lock();
        if let Some(lease) = tables.leases.get(name.uid, &name.attempt) {
            let Some(reporter) = tables.sessions.worker(key) else { return OutcomeAction::NoAnswer };
            if matches!(outcome, Outcome::Released(_)) && tables.sessions.replaces(key, &lease.worker) {
                tables.leases.replace(name.uid, &name.attempt, self.inner.times.reconnect(), self.inner.clock.now());
                return OutcomeAction::Acknowledge;
            }
            if !bound::is_holder(&lease.worker, reporter) {
                return OutcomeAction::Refuse;
            }
        }
        tables.stopped_late(key, name);
        OutcomeAction::Decide(Command::Complete { attempt: name.attempt.clone(), outcome })
    }

    /// Forgets a worker's session whose stream closed while its gateway is still linked.
    pub(super) fn session_closed(&self, key: SessionKey) {
        let mut tables = self.inner.tables.lock();
        tables.sessions.close(key);
        tables.leases.detach(key);
    }

    /// Adds credits to a session: its worker has this many more free slots.
    pub(super) fn granted(&self, key: SessionKey, credits: u32) {
        {
            let mut tables = self.inner.tables.lock();
            tables.sessions.grant(key, credits);
            tables.pay(key);
        }
        self.serve_session(key);
    }

    /// The gateway asks for credits back. Returns unspent ones at once, and the rest as soon as
    /// tasks finish, if the gateway wants that.
    pub(super) fn recalled(&self, key: SessionKey, recall: &peer::RecallCredits) {
        let mut tables = self.inner.tables.lock();
        let credits = match recall.unspent_only {
            true => tables.sessions.recall_unspent(key, recall.credits),
            false => tables.sessions.recall(key, recall.credits),
        };
        if let Some(session) = tables.sessions.get(key) {
            send(&session.link, Message::Returned(peer::ReturnCredits { session: key.session, credits }));
        }
    }

    /// Renews leases. Returns the renewed ones, and those that the session's worker does not hold, as
    /// far as this leader knows. Both are empty if the worker's stream has ended.
    pub(super) fn renew(&self, key: SessionKey, names: &[LeaseName]) -> (Vec<LeaseName>, Vec<LeaseName>) {
        let wall = self.inner.clock.now();
        let mut tables = self.inner.tables.lock();
        if tables.sessions.worker(key).is_none() {
            return (Vec::new(), Vec::new());
        }
        let renew = |name: &LeaseName| tables.is_held_by(key, name) && tables.renew(name, key, self.inner.times, wall);
        names.iter().cloned().partition(renew)
    }

    /// Records that the user's code made progress, which restarts the heartbeat timeout. Returns false
    /// if the session's worker does not hold the lease.
    pub(super) fn progress(&self, key: SessionKey, name: &LeaseName) -> bool {
        let wall = self.inner.clock.now();
        let mut tables = self.inner.tables.lock();
        tables.is_held_by(key, name) && tables.leases.progress(name.uid, &name.attempt, wall)
    }

    /// Keeps what the command of an attempt wrote last, if the session's worker holds the lease.
    pub(super) fn set_last_lines(&self, key: SessionKey, name: &LeaseName, lines: Payload) {
        let wall = self.inner.clock.now();
        let mut tables = self.inner.tables.lock();
        if tables.is_held_by(key, name) {
            tables.leases.set_last_lines(name.uid, &name.attempt, lines, wall);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorus_engine::{AttemptRef, RunUid, Timestamp, Token, WorkerId};
    use quorus_node_base::clock::SystemClock;
    use quorus_node_request::routing::RunKey;
    use quorus_proto::peer::{LinkHello, LinkRequest, LinkResponse, SessionOpened, link_request};
    use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::{
        dispatch::{LeaseEntry, SubQueue, Times, leases::Overdue, serve_link},
        mailboxes::{Ask, LedShards},
    };

    fn dispatcher() -> Dispatcher {
        let second = Duration::from_secs(1);
        let times = Times::new(30 * second, second, second);
        Dispatcher::new(times, Arc::new(SystemClock), LedShards::default())
    }

    fn link(dispatcher: &Dispatcher, gateway: u64) -> (UnboundedSender<LinkRequest>, UnboundedReceiver<LinkResponse>) {
        link_with(dispatcher, gateway, "i")
    }

    /// Opens a link as a gateway with one worker that can take one task.
    fn link_with(
        dispatcher: &Dispatcher,
        gateway: u64,
        incarnation: &str,
    ) -> (UnboundedSender<LinkRequest>, UnboundedReceiver<LinkResponse>) {
        let (requests, from_gateway) = unbounded_channel();
        let (to_gateway, responses) = unbounded_channel();
        tokio::spawn(serve_link(dispatcher.clone(), UnboundedReceiverStream::new(from_gateway), to_gateway));
        let opened = SessionOpened {
            session: 1,
            worker: "w".into(),
            incarnation: incarnation.into(),
            worker_session: 1,
            queues: vec!["q".into()],
            ..SessionOpened::default()
        };
        let grant = peer::GrantCredits { session: 1, credits: 1 };
        for message in [
            link_request::Message::Hello(LinkHello { node_id: gateway }),
            link_request::Message::SessionOpened(opened),
            link_request::Message::Grant(grant),
        ] {
            requests.send(LinkRequest { message: Some(message) }).unwrap();
        }
        (requests, responses)
    }

    async fn links(dispatcher: &Dispatcher) -> Vec<u64> {
        // Yield, so that the tasks that serve the links handle everything that was sent so far.
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        dispatcher.inner.tables.lock().links.keys().copied().collect()
    }

    /// If the end of a broken connection does not arrive, the gateway's old link still looks open.
    /// Tasks that are pushed to it are lost, and their leases expire.
    #[tokio::test]
    async fn a_gateway_that_links_again_is_pushed_to_by_its_new_link_only() {
        let dispatcher = dispatcher();
        let (_first, mut responses) = link(&dispatcher, 2);
        let (_other, _others) = link(&dispatcher, 3);
        assert_eq!(links(&dispatcher).await, [0, 1]);
        let (_second, _responses) = link(&dispatcher, 2);
        assert_eq!(links(&dispatcher).await, [1, 2]);
        let credits: Vec<u64> =
            std::iter::from_fn(|| dispatcher.take(&SubQueue::plain("q"), "default")).map(|credit| credit.session.link).collect();
        assert_eq!(credits, [1, 2], "the credit of the first link is gone with it");
        assert!(responses.recv().await.is_none(), "the old link is closed, which its gateway would notice");
    }

    fn name(step: &str) -> LeaseName {
        let attempt = AttemptRef { step: step.into(), attempt: 1, token: Token(2) };
        LeaseName { shard: 1, key: RunKey::new("default", "r"), uid: RunUid(1), attempt, slots: 1 }
    }

    fn lease(dispatcher: &Dispatcher, step: &str, incarnation: &str) {
        let worker = WorkerId { name: "w".into(), incarnation: incarnation.into() };
        let entry = LeaseEntry::new(name(step), worker, dispatcher.inner.times.lease, None, None);
        dispatcher.inner.tables.lock().leases.insert(entry, Timestamp(0));
    }

    /// A gateway may still report the stream of a worker that died. A new leader must not take that
    /// worker for the successor of the process that replaced it, and must not give up what that
    /// process executes.
    #[tokio::test]
    async fn a_session_of_another_incarnation_gives_nothing_up_before_its_worker_has_answered() {
        let dispatcher = dispatcher();
        lease(&dispatcher, "s", "another");
        let (_requests, mut responses) = link(&dispatcher, 2);
        links(&dispatcher).await;
        let asked: Vec<_> = std::iter::from_fn(|| responses.try_recv().ok()).filter_map(|response| response.message).collect();
        let [Message::Cancel(peer::CancelPushed { session: 1, cancel: Some(cancel) })] = &asked[..] else { panic!("{asked:?}") };
        assert_eq!(LeaseName::decode(&cancel.lease), Some(name("s")));
        let tables = dispatcher.inner.tables.lock();
        assert_eq!(tables.leases.get(RunUid(1), &name("s").attempt).unwrap().session, None, "the lease does not move to the new session");
    }

    /// The dispatcher of these tests has a quorum for no shard.
    #[tokio::test]
    async fn a_task_that_its_worker_lacks_is_asked_for_once_the_shard_has_a_quorum_again() {
        let dispatcher = dispatcher();
        for step in ["arrives", "ends", "lost"] {
            lease(&dispatcher, step, "i");
        }
        let (_requests, _responses) = link(&dispatcher, 2);
        links(&dispatcher).await;
        dispatcher.tick();
        let here = SessionKey { link: 0, session: 1 };
        dispatcher.renew(here, &[name("arrives")]);
        dispatcher.closed(RunUid(1), &"ends".into());

        let mut tables = dispatcher.inner.tables.lock();
        let asked = tables.take_redeliveries(|_| true);
        let [(lease, Ask::Redeliver { session, .. })] = &asked[..] else { panic!("{} requests", asked.len()) };
        assert_eq!((lease, *session), (&name("lost"), here));
        assert!(tables.undelivered.is_empty());
    }

    /// Two live processes share a worker name. Neither may take an attempt away from the other by
    /// answering that it does not have it.
    #[tokio::test]
    async fn two_processes_with_one_name_keep_their_own_tasks() {
        let dispatcher = dispatcher();
        let (first, _responses) = link_with(&dispatcher, 2, "first");
        links(&dispatcher).await;
        lease(&dispatcher, "s", "first");
        let (second, mut responses) = link_with(&dispatcher, 3, "second");
        links(&dispatcher).await;
        // The gateway of the first worker dies. The worker is about to connect to another one.
        drop(first);
        assert_eq!(links(&dispatcher).await, [1]);
        let opened =
            SessionOpened { session: 1, worker: "w".into(), incarnation: "second".into(), worker_session: 1, ..SessionOpened::default() };
        second.send(LinkRequest { message: Some(link_request::Message::SessionOpened(opened)) }).unwrap();
        links(&dispatcher).await;
        let told: Vec<_> = std::iter::from_fn(|| responses.try_recv().ok()).collect();
        assert!(told.is_empty(), "{told:?}");
        let here = SessionKey { link: 1, session: 1 };
        assert_eq!(dispatcher.outcome_action(here, &name("s"), Outcome::Released(None)), OutcomeAction::Refuse);
    }

    #[tokio::test]
    async fn a_worker_of_one_namespace_gets_no_task_of_another() {
        let dispatcher = dispatcher();
        let (requests, _responses) = link(&dispatcher, 2);
        links(&dispatcher).await;
        let plain = SubQueue::plain("q");
        let credit = dispatcher.take(&plain, "bank").expect("the worker takes tasks of all namespaces");
        let labels = [(NAMESPACES.to_owned(), "shop".to_owned())].into();
        let opened = SessionOpened { session: 2, worker: "s".into(), queues: vec!["q".into()], labels, ..SessionOpened::default() };
        for message in
            [link_request::Message::SessionOpened(opened), link_request::Message::Grant(peer::GrantCredits { session: 2, credits: 1 })]
        {
            requests.send(LinkRequest { message: Some(message) }).unwrap();
        }
        links(&dispatcher).await;
        assert!(dispatcher.take(&plain, "bank").is_none());
        assert_eq!(dispatcher.take(&plain, "shop").map(|credit| credit.worker.name).as_deref(), Some("s"));
        dispatcher.release(credit);
        assert_eq!(dispatcher.take(&plain, "bank").map(|credit| credit.worker.name).as_deref(), Some("w"));
    }

    /// Workers open their streams again when the cluster becomes secure, and are bound to an identity from then on.
    #[tokio::test]
    async fn a_worker_keeps_its_tasks_when_it_is_bound_to_an_identity() {
        let dispatcher = dispatcher();
        lease(&dispatcher, "s", "i");
        let (_requests, _responses) = link_with(&dispatcher, 2, &bound::bound_incarnation("i", "key:w"));
        links(&dispatcher).await;
        let here = SessionKey { link: 0, session: 1 };
        assert_eq!(dispatcher.renew(here, &[name("s")]), (vec![name("s")], Vec::new()));
        let outcome = Outcome::Succeeded(None);
        let complete = Command::Complete { attempt: name("s").attempt, outcome: outcome.clone() };
        assert_eq!(dispatcher.outcome_action(here, &name("s"), outcome), OutcomeAction::Decide(complete));
    }

    /// A second process starts while the first one is on its way to another node.
    #[tokio::test(start_paused = true)]
    async fn a_process_that_is_back_in_time_keeps_what_a_new_one_with_its_name_gave_back() {
        let dispatcher = dispatcher();
        lease(&dispatcher, "of-live", "live");
        lease(&dispatcher, "of-dead", "dead");
        let _new = link(&dispatcher, 2);
        links(&dispatcher).await;
        for step in ["of-live", "of-dead"] {
            let action = dispatcher.outcome_action(SessionKey { link: 0, session: 1 }, &name(step), Outcome::Released(None));
            assert_eq!(action, OutcomeAction::Acknowledge);
        }
        let overdue = || -> Vec<_> {
            let overdue = dispatcher.inner.tables.lock().leases.overdue(Timestamp(0));
            overdue.into_iter().map(|(why, lease)| (why, lease.name)).collect()
        };
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!(overdue(), []);
        let _live = link_with(&dispatcher, 3, "live");
        links(&dispatcher).await;
        dispatcher.renew(SessionKey { link: 1, session: 1 }, &[name("of-live")]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(overdue(), [(Overdue::Replaced, name("of-dead"))]);
    }

    #[tokio::test]
    async fn what_a_worker_gives_back_of_its_own_is_released() {
        let dispatcher = dispatcher();
        lease(&dispatcher, "of-another", "another");
        lease(&dispatcher, "own", "i");
        let (_requests, _responses) = link(&dispatcher, 2);
        links(&dispatcher).await;
        let here = SessionKey { link: 0, session: 1 };
        let released = || Outcome::Released(None);
        let complete = |step, outcome| OutcomeAction::Decide(Command::Complete { attempt: name(step).attempt, outcome });
        assert_eq!(dispatcher.outcome_action(here, &name("own"), released()), complete("own", released()));
        let gone = SessionKey { link: 0, session: 9 };
        assert_eq!(
            dispatcher.outcome_action(gone, &name("of-another"), released()),
            OutcomeAction::NoAnswer,
            "a closed session does not tell which worker reported"
        );
        assert_eq!(
            dispatcher.outcome_action(gone, &name("unknown"), released()),
            complete("unknown", released()),
            "the run decides about an unknown lease"
        );
        let succeeded = || Outcome::Succeeded(None);
        assert_eq!(dispatcher.outcome_action(gone, &name("own"), succeeded()), OutcomeAction::NoAnswer);
        assert_eq!(dispatcher.outcome_action(here, &name("own"), succeeded()), complete("own", succeeded()));
    }

    /// Everybody who reads the history of a run can make up the names of its leases.
    #[tokio::test]
    async fn a_worker_neither_ends_nor_keeps_alive_what_another_one_executes() {
        let dispatcher = dispatcher();
        lease(&dispatcher, "of-another", "another");
        lease(&dispatcher, "own", "i");
        let (_requests, _responses) = link(&dispatcher, 2);
        links(&dispatcher).await;
        let here = SessionKey { link: 0, session: 1 };
        let failed = Outcome::Failed(quorus_engine::Failure::default());
        for outcome in [Outcome::Succeeded(None), failed] {
            assert_eq!(dispatcher.outcome_action(here, &name("of-another"), outcome), OutcomeAction::Refuse);
        }
        assert_eq!(dispatcher.renew(here, &[name("of-another"), name("own")]), (vec![name("own")], vec![name("of-another")]));
        assert!(dispatcher.progress(here, &name("own")) && !dispatcher.progress(here, &name("of-another")));
        let gone = SessionKey { link: 0, session: 9 };
        assert_eq!(dispatcher.renew(gone, &[name("own")]), (Vec::new(), Vec::new()), "nobody is told that the lease is lost");
    }
}
