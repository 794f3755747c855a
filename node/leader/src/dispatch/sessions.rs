//! Sessions of workers, as the leaders on this node know them: the queues that a worker serves, and
//! its credits.
//!
//! Invariants:
//! - A credit is known to one leader node only: the gateway grants it to no other.
//! - `by_queue` contains exactly the sessions that have at least one credit, and are in no drained region.
//! - When a link closes, its sessions and their credits are removed.
//! - `superseded` has exactly the streams that are open although their process has a newer session.
//!
//! Several processes may run under one worker name: see [`Sessions::replaces`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorus_engine::WorkerId;
use quorus_proto::peer::LinkResponse;
use tokio::sync::mpsc::UnboundedSender;

use super::{SubQueue, bound, fits, knows};
use crate::mailboxes::{Credit, SessionKey};

/// Sends a leader's messages to a gateway. The channel has no bound of its own: credits, held
/// leases and heartbeats limit how many messages are in it.
pub type LinkSender = UnboundedSender<LinkResponse>;

/// A worker's stream to a gateway, as a leader sees it.
pub struct Session {
    /// The worker that has opened the session.
    pub worker: WorkerId,
    /// Number that the worker gave the session. A newer session of the same process has a higher
    /// number.
    pub worker_session: u64,
    /// Queues that the worker serves.
    pub queues: Vec<String>,
    /// Labels of the worker. A task's selectors must match them.
    pub labels: BTreeMap<String, String>,
    /// The worker's region; empty if it is not known.
    pub region: String,
    /// Types of the tasks that the worker executes. Empty: all.
    pub task_types: Vec<String>,
    /// The worker's slots. 0 if its gateway does not say.
    pub slots: u32,
    /// Worker credits that no decision has spent, one for each slot.
    pub credits: u32,
    /// Credits that the gateway asked back while they were spent. They are returned as soon as the worker's session has
    /// credits again.
    pub owed: u32,
    /// Sends messages to the gateway of the worker's session.
    pub link: LinkSender,
}

impl Session {
    /// True if the worker can take the tasks of a sub-queue, once enough of its slots are free.
    pub fn can_take(&self, sub_queue: &SubQueue) -> bool {
        self.is_large_enough(sub_queue) && self.queues.contains(&sub_queue.queue) && self.knows(sub_queue) && sub_queue.fits(&self.labels)
    }

    /// True if the worker knows the type of the tasks of a sub-queue.
    pub fn knows(&self, sub_queue: &SubQueue) -> bool {
        knows(&self.task_types, &sub_queue.task_type)
    }

    /// True if the worker has as many slots as a task of the sub-queue takes.
    pub fn is_large_enough(&self, sub_queue: &SubQueue) -> bool {
        sub_queue.slots <= self.slots.max(1)
    }
}

/// How many worker processes are remembered as sharing their worker name with another one. It takes
/// far longer to start this many processes than a lease lives.
const SHARING_MAX: usize = 16 * 1024;

/// A preferred session does not pass one that has more than this many credits more.
const LEAD_MAX: u32 = 2;

/// All worker sessions that leaders on this node know.
#[derive(Default)]
pub struct Sessions {
    sessions: BTreeMap<SessionKey, Session>,
    /// The sessions in the order of their turns: those in this node's region, then the others.
    by_queue: BTreeMap<String, [VecDeque<SessionKey>; 2]>,
    /// The region of this node; empty if it has none.
    region: String,
    /// The regions whose workers get no tasks.
    drained_regions: BTreeSet<String>,
    /// The namespace of the last task of each session.
    served: BTreeMap<SessionKey, String>,
    /// The workers of streams that still bring messages, although their process has a newer session.
    superseded: BTreeMap<SessionKey, WorkerId>,
    /// Incarnations that had a session while another process with the same worker name had one,
    /// too.
    sharing: BTreeSet<String>,
    /// Worker processes that shared their worker name with another one, the oldest first. In this
    /// order they are forgotten.
    sharing_since: VecDeque<String>,
}

impl Sessions {
    /// Adds a worker's session without credits, or updates a known session and keeps its credits. Closes older sessions
    /// of the same process. Returns false, and changes nothing, if the process already has a newer session.
    pub fn open(&mut self, key: SessionKey, mut session: Session) -> bool {
        let same = self.sessions.iter().filter(|(other, known)| **other != key && known.worker == session.worker);
        let same: Vec<_> = same.map(|(other, known)| (*other, known.worker_session)).collect();
        if same.iter().any(|(_, number)| *number > session.worker_session) {
            self.superseded.insert(key, session.worker);
            return false;
        }
        for (older, _) in same.iter().filter(|(_, number)| *number < session.worker_session) {
            self.close(*older);
            self.superseded.insert(*older, session.worker.clone());
        }
        self.superseded.remove(&key);
        let namesakes = self.sessions.values().map(|known| &known.worker).filter(|other| is_namesake(other, &session.worker));
        let namesakes: Vec<_> = namesakes.map(|other| other.incarnation.clone()).collect();
        if !namesakes.is_empty() {
            self.share(session.worker.incarnation.clone());
            namesakes.into_iter().for_each(|other| self.share(other));
        }
        if let Some(known) = self.sessions.get(&key) {
            session.credits = known.credits;
            session.owed = known.owed;
        }
        self.sessions.insert(key, session);
        true
    }

    /// Forgets a worker's session and its credits.
    pub fn close(&mut self, key: SessionKey) -> Option<Session> {
        self.superseded.remove(&key);
        self.served.remove(&key);
        let session = self.sessions.remove(&key)?;
        self.unlist(&session.queues, key);
        Some(session)
    }

    /// Closes all worker sessions of a link to a gateway. Returns their keys.
    pub fn close_link(&mut self, link: u64) -> Vec<SessionKey> {
        let keys: Vec<_> =
            self.sessions.range(SessionKey { link, session: 0 }..=SessionKey { link, session: u64::MAX }).map(|(key, _)| *key).collect();
        for key in &keys {
            self.close(*key);
        }
        self.superseded.retain(|key, _| key.link != link);
        keys
    }

    /// Records that an open session gets a task of this namespace.
    pub fn serve(&mut self, key: SessionKey, namespace: &str) {
        namespace.clone_into(self.served.entry(key).or_default());
    }

    /// The namespace of the last task of a session. Empty if it has had none.
    pub fn last_served(&self, key: SessionKey) -> &str {
        self.served.get(&key).map_or("", String::as_str)
    }

    /// The worker's session with this key. `None` if it is closed or unknown.
    pub fn get(&self, key: SessionKey) -> Option<&Session> {
        self.sessions.get(&key)
    }

    /// The worker whose stream has this key, also if its process has a newer session. `None` if the
    /// stream has ended.
    pub fn worker(&self, key: SessionKey) -> Option<&WorkerId> {
        self.sessions.get(&key).map(|session| &session.worker).or_else(|| self.superseded.get(&key))
    }

    /// All open worker sessions.
    pub fn all(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values()
    }

    /// The newest session of a worker process.
    pub fn of_worker(&self, worker: &WorkerId) -> Option<(SessionKey, &Session)> {
        self.sessions
            .iter()
            .filter(|(_, session)| bound::is_holder(worker, &session.worker))
            .max_by_key(|(_, session)| session.worker_session)
            .map(|(key, session)| (*key, session))
    }

    /// True if the session belongs to a new process that seems to have replaced the process `before`, which has the same
    /// worker name and no session.
    ///
    /// Only the first session of a process suggests this. A process with later sessions may have
    /// run beside the other one before this node was started. If in doubt, the answer is false, and
    /// the leases of both processes live as long as they are renewed. A process of another identity
    /// replaces none.
    pub fn replaces(&self, key: SessionKey, before: &WorkerId) -> bool {
        let Some(Session { worker, worker_session: 1, .. }) = self.sessions.get(&key) else { return false };
        let shared = self.sharing.contains(&worker.incarnation) && self.sharing.contains(&before.incarnation);
        let is_foreign = bound::is_foreign(&before.incarnation, &worker.incarnation);
        is_namesake(worker, before) && !is_foreign && !shared && self.of_worker(before).is_none()
    }

    fn share(&mut self, incarnation: String) {
        if self.sharing.insert(incarnation.clone()) {
            self.sharing_since.push_back(incarnation);
        }
        if self.sharing_since.len() > SHARING_MAX
            && let Some(oldest) = self.sharing_since.pop_front()
        {
            self.sharing.remove(&oldest);
        }
    }

    /// Adds credits to a worker's session. Does nothing if the session is closed: its gateway has forgotten these
    /// credits, too.
    pub fn grant(&mut self, key: SessionKey, credits: u32) {
        let Some(session) = self.sessions.get_mut(&key) else { return };
        let listed = session.credits > 0;
        session.credits += credits;
        if !listed {
            self.list(key);
        }
    }

    /// Sets the region of this node, and the regions that are drained. Returns false if nothing has changed.
    pub fn set_regions(&mut self, own: &str, drained: BTreeSet<String>) -> bool {
        if self.region == own && self.drained_regions == drained {
            return false;
        }
        (self.region, self.drained_regions) = (own.to_owned(), drained);
        self.by_queue.clear();
        self.sessions.keys().copied().collect::<Vec<_>>().into_iter().for_each(|key| self.list(key));
        true
    }

    /// True if the worker of a session is in a drained region.
    pub fn is_drained(&self, session: &Session) -> bool {
        self.drained_regions.contains(&session.region)
    }

    /// Takes a credit for a task of this sub-queue. The sessions in this node's region take turns. If none of them can take the task
    /// now, the others do.
    ///
    /// If the tasks take any worker, this is the first session in turn. Otherwise the search passes
    /// all sessions before the first one with the right type and labels, and enough credits. It also passes
    /// sessions whose credits are `kept` for another task.
    pub fn take(&mut self, sub_queue: &SubQueue, kept: impl Fn(&Session) -> bool) -> Option<Credit> {
        let sessions = &self.sessions;
        let queue = self.by_queue.get_mut(&sub_queue.queue)?;
        let fits = |key: &SessionKey| {
            sessions.get(key).is_some_and(|known| {
                known.credits >= sub_queue.slots
                    && known.knows(sub_queue)
                    && (sub_queue.selectors.is_empty() || fits(&sub_queue.selectors, &known.labels))
                    && !kept(known)
            })
        };
        let (place, queue) = queue.iter_mut().find_map(|turns| Some((turns.iter().position(fits)?, turns)))?;
        let key = queue.remove(place)?;
        queue.push_back(key);
        self.take_from(key, sub_queue.slots)
    }

    /// Gives a session the next turn in its region, unless its worker is clearly busier than the one in turn.
    pub fn prefer(&mut self, key: SessionKey, queue: &str) {
        let credits = |key: &SessionKey| self.sessions.get(key).map_or(0, |session| session.credits);
        for turns in self.by_queue.get_mut(queue).into_iter().flatten() {
            if turns.front().is_some_and(|first| *first != key && credits(first) <= credits(&key) + LEAD_MAX)
                && let Some(place) = turns.iter().rposition(|other| *other == key)
            {
                turns.remove(place);
                turns.push_front(key);
            }
        }
    }

    /// Takes credits of this worker's session for a task with these slots. `None` if the session has too few.
    pub fn take_from(&mut self, key: SessionKey, slots: u32) -> Option<Credit> {
        let session = self.sessions.get_mut(&key)?;
        session.credits = session.credits.checked_sub(slots)?;
        let credit = Credit { session: key, worker: session.worker.clone(), slots, share: None };
        if session.credits == 0 {
            let queues = session.queues.clone();
            self.unlist(&queues, key);
        }
        Some(credit)
    }

    /// Takes `wanted` credits back from a worker's session: unspent ones at once, the others as soon as the session has
    /// credits again. Returns how many were taken at once.
    pub fn recall(&mut self, key: SessionKey, wanted: u32) -> u32 {
        let taken = self.recall_unspent(key, wanted);
        if let Some(session) = self.sessions.get_mut(&key) {
            session.owed = wanted - taken;
        }
        taken
    }

    /// Takes up to `wanted` unspent credits back from a worker's session. Returns how many.
    pub fn recall_unspent(&mut self, key: SessionKey, wanted: u32) -> u32 {
        let Some(session) = self.sessions.get_mut(&key) else { return 0 };
        let taken = session.credits.min(wanted);
        session.credits -= taken;
        if taken > 0 && session.credits == 0 {
            let queues = session.queues.clone();
            self.unlist(&queues, key);
        }
        taken
    }

    /// Takes the credits that a worker's session owes its gateway, as far as it has unspent ones. Returns how many.
    pub fn pay(&mut self, key: SessionKey) -> u32 {
        let Some(owed) = self.sessions.get(&key).map(|session| session.owed).filter(|owed| *owed > 0) else { return 0 };
        self.recall(key, owed)
    }

    /// Returns an unspent credit to its worker's session.
    pub fn release(&mut self, credit: Credit) {
        self.grant(credit.session, credit.slots);
    }

    fn list(&mut self, key: SessionKey) {
        let Some(session) = self.sessions.get(&key).filter(|session| session.credits > 0 && !self.is_drained(session)) else { return };
        let is_far = !self.region.is_empty() && session.region != self.region;
        for queue in &session.queues {
            self.by_queue.entry(queue.clone()).or_default()[usize::from(is_far)].push_back(key);
        }
    }

    fn unlist(&mut self, queues: &[String], key: SessionKey) {
        for queue in queues {
            if let Some(keys) = self.by_queue.get_mut(queue) {
                keys.iter_mut().for_each(|turns| turns.retain(|other| *other != key));
                if keys.iter().all(VecDeque::is_empty) {
                    self.by_queue.remove(queue);
                }
            }
        }
    }
}

/// True if these are two processes with the same worker name.
fn is_namesake(one: &WorkerId, other: &WorkerId) -> bool {
    one.name == other.name && one.incarnation != other.incarnation
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions(names: &[(&str, &[&str])]) -> Sessions {
        let mut sessions = Sessions::default();
        for (number, (name, queues)) in names.iter().enumerate() {
            let (link, _) = tokio::sync::mpsc::unbounded_channel();
            let worker = WorkerId { name: (*name).to_owned(), incarnation: (*name).to_owned() };
            let queues = queues.iter().map(|queue| (*queue).to_owned()).collect();
            sessions.open(
                key(number as u64),
                Session {
                    worker,
                    worker_session: 1,
                    queues,
                    labels: BTreeMap::new(),
                    slots: 2,
                    region: String::new(),
                    task_types: Vec::new(),
                    credits: 0,
                    owed: 0,
                    link,
                },
            );
        }
        sessions
    }

    fn key(session: u64) -> SessionKey {
        SessionKey { link: 1, session }
    }

    #[test]
    fn a_preferred_worker_goes_first_unless_it_is_clearly_busier_or_farther_away() {
        let mut sessions = sessions(&[("a", &["x"]), ("b", &["x"]), ("far", &["x"])]);
        sessions.sessions.values_mut().take(2).for_each(|session| session.region = "near".to_owned());
        sessions.set_regions("near", BTreeSet::new());
        (0..3).for_each(|number| sessions.grant(key(number), 9));
        let taken = [1, 1, 1, 1, 2].map(|preferred| {
            sessions.prefer(key(preferred), "x");
            sessions.take(&SubQueue::plain("x"), |_| false).unwrap().worker.name
        });
        assert_eq!(taken, ["b", "b", "b", "a", "b"]);
    }

    #[test]
    fn workers_in_the_own_region_come_first_and_those_in_a_drained_one_get_nothing() {
        let mut sessions = sessions(&[("us", &["x"]), ("eu", &["x"]), ("ap", &["x"])]);
        sessions.sessions.values_mut().for_each(|session| session.region.clone_from(&session.worker.name));
        let mut order = |own: &str, drained: &[&str], credits| {
            (0..3).for_each(|number| sessions.grant(key(number), credits));
            sessions.set_regions(own, drained.iter().map(|region| (*region).to_owned()).collect());
            std::iter::from_fn(|| sessions.take(&SubQueue::plain("x"), |_| false)).map(|credit| credit.worker.name).collect::<Vec<_>>()
        };
        assert_eq!(order("", &[], 2), ["us", "eu", "ap", "us", "eu", "ap"]);
        assert_eq!(order("eu", &[], 2), ["eu", "eu", "us", "ap", "us", "ap"]);
        assert_eq!(order("ap", &["eu"], 1), ["ap", "us"]);
        assert_eq!(order("ap", &[], 0), ["eu"], "it has kept its credit");
    }

    #[test]
    fn sessions_take_turns_and_serve_only_their_queues() {
        let mut sessions = sessions(&[("a", &["x"]), ("b", &["x", "y"])]);
        sessions.grant(key(0), 2);
        sessions.grant(key(1), 2);
        let order: Vec<_> =
            std::iter::from_fn(|| sessions.take(&SubQueue::plain("x"), |_| false)).map(|credit| credit.worker.name).collect();
        assert_eq!(order, ["a", "b", "a", "b"]);
        assert!(sessions.take(&SubQueue::plain("y"), |_| false).is_none(), "the session's credits were spent on the other queue");
    }

    #[test]
    fn a_task_with_demands_finds_the_session_that_fits() {
        let mut sessions = sessions(&[("a", &["x"]), ("b", &["x"])]);
        sessions.sessions.get_mut(&key(1)).unwrap().labels.insert("gpu".into(), "yes".into());
        sessions.grant(key(0), 1);
        sessions.grant(key(1), 1);
        let sub_queue = SubQueue { selectors: std::sync::Arc::new([("gpu".to_owned(), "yes".to_owned())].into()), ..SubQueue::plain("x") };
        assert_eq!(sessions.take(&sub_queue, |_| false).map(|credit| credit.worker.name), Some("b".to_owned()));
        assert!(sessions.take(&sub_queue, |_| false).is_none());
        assert_eq!(sessions.take(&SubQueue::plain("x"), |_| false).map(|credit| credit.worker.name), Some("a".to_owned()));
    }

    #[test]
    fn a_credit_given_back_can_be_taken_again() {
        let mut sessions = sessions(&[("a", &["x"])]);
        sessions.grant(key(0), 1);
        let credit = sessions.take(&SubQueue::plain("x"), |_| false).unwrap();
        assert!(sessions.take(&SubQueue::plain("x"), |_| false).is_none());
        sessions.release(credit);
        assert!(sessions.take(&SubQueue::plain("x"), |_| false).is_some());
    }

    #[test]
    fn recalled_credits_are_gone() {
        let mut sessions = sessions(&[("a", &["x"])]);
        sessions.grant(key(0), 3);
        assert_eq!(sessions.recall(key(0), 2), 2);
        assert_eq!(sessions.recall(key(0), 2), 1);
        assert!(sessions.take(&SubQueue::plain("x"), |_| false).is_none());
    }

    #[test]
    fn a_credit_that_was_spent_is_paid_when_its_room_comes_free() {
        let mut sessions = sessions(&[("a", &["x"])]);
        sessions.grant(key(0), 1);
        let credit = sessions.take(&SubQueue::plain("x"), |_| false).unwrap();
        assert_eq!(sessions.recall(key(0), 1), 0);
        assert_eq!(sessions.pay(key(0)), 0);
        sessions.release(credit);
        assert_eq!(sessions.pay(key(0)), 1);
        assert_eq!(sessions.pay(key(0)), 0);
        assert!(sessions.take(&SubQueue::plain("x"), |_| false).is_none());
    }

    #[test]
    fn a_worker_is_at_its_newest_session_only() {
        let mut sessions = sessions(&[("a", &["x"])]);
        sessions.grant(key(0), 1);
        let (link, _) = tokio::sync::mpsc::unbounded_channel();
        let worker = WorkerId { name: "a".into(), incarnation: "a".into() };
        let again = |worker_session| Session {
            worker: worker.clone(),
            worker_session,
            queues: vec!["x".into()],
            labels: BTreeMap::new(),
            slots: 2,
            region: String::new(),
            task_types: Vec::new(),
            credits: 0,
            owed: 0,
            link: link.clone(),
        };
        assert!(sessions.open(key(9), again(2)));
        assert!(sessions.take(&SubQueue::plain("x"), |_| false).is_none(), "the older session's credits are gone");
        assert!(!sessions.open(key(10), again(1)), "a late message about an older session changes nothing");
        for open in [0, 9, 10] {
            assert_eq!(sessions.worker(key(open)), Some(&worker), "what still comes from an older stream comes from this worker");
            sessions.close(key(open));
            assert_eq!(sessions.worker(key(open)), None);
        }
    }

    #[test]
    fn a_worker_replaces_one_that_was_gone_when_it_came_and_none_that_was_there() {
        let mut sessions = Sessions::default();
        let worker = |incarnation: &str| WorkerId { name: "w".into(), incarnation: incarnation.into() };
        let open = |sessions: &mut Sessions, number, incarnation, worker_session| {
            let (link, _) = tokio::sync::mpsc::unbounded_channel();
            let (queues, labels) = (vec!["x".into()], BTreeMap::new());
            sessions.open(
                key(number),
                Session {
                    worker: worker(incarnation),
                    worker_session,
                    queues,
                    labels,
                    slots: 2,
                    region: String::new(),
                    task_types: Vec::new(),
                    credits: 0,
                    owed: 0,
                    link,
                },
            );
        };
        open(&mut sessions, 1, "first", 1);
        open(&mut sessions, 2, "second", 1);
        assert!(!sessions.replaces(key(2), &worker("first")), "both processes have sessions");
        sessions.close(key(1));
        assert!(!sessions.replaces(key(2), &worker("first")), "the first process may be connecting to another node");
        sessions.close(key(2));
        open(&mut sessions, 3, "third", 1);
        assert!(sessions.replaces(key(3), &worker("first")) && sessions.replaces(key(3), &worker("second")));
        assert!(!sessions.replaces(key(3), &worker("third")));
        let other = WorkerId { name: "other".into(), incarnation: "first".into() };
        assert!(!sessions.replaces(key(3), &other));
        let of_identity = worker(&bound::bound_incarnation("first", "key:shop"));
        assert!(!sessions.replaces(key(3), &of_identity), "the new process has shown no such identity");

        // The node was restarted and remembers no sessions. One of the two workers connects first.
        let mut sessions = Sessions::default();
        open(&mut sessions, 1, "second", 2);
        assert!(!sessions.replaces(key(1), &worker("first")));
    }

    #[test]
    fn credits_die_with_their_link() {
        let mut sessions = sessions(&[("a", &["x"])]);
        sessions.grant(key(0), 1);
        let credit = sessions.take(&SubQueue::plain("x"), |_| false).unwrap();
        sessions.grant(key(0), 1);
        assert_eq!(sessions.close_link(1), [key(0)]);
        sessions.release(credit);
        assert!(sessions.take(&SubQueue::plain("x"), |_| false).is_none());
    }
}
