//! The leases that the leaders on this node have granted or inherited, and when each expires.
//!
//! Renewals are kept in this memory only, not in the log. A new leader inherits the leases of its
//! predecessor. It ends none of them until `inherited_until`, which is later than any lease
//! expires, so that the workers have time to find it. Until then no other deadline ends their
//! attempts, either.
//!
//! Invariant: `checks` has exactly one entry per lease, at `LeaseEntry::check_at`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_engine::{AttemptRef, Millis, Payload, RunUid, StepId, Timestamp, WorkerId};
use tokio::time::Instant;

use super::{LeaseName, StopRequest};
use crate::mailboxes::SessionKey;

/// The lease of an attempt, with its deadlines.
#[derive(Clone, Debug)]
pub struct LeaseEntry {
    /// Name of the lease.
    pub name: LeaseName,
    /// The worker that holds the lease.
    pub worker: WorkerId,
    /// The session on which the worker last showed the lease. `None` if that session is closed or
    /// unknown.
    pub session: Option<SessionKey>,
    /// When the lease expires unless it is renewed.
    pub expires_at: Instant,
    /// Until then nothing ends the lease. Set for an inherited lease until its worker reports to
    /// this leader.
    pub inherited_until: Option<Instant>,
    /// When the attempt times out. `None`: never.
    pub attempt_deadline: Option<Timestamp>,
    /// Longest time without a sign of progress from the user's code. `None`: unlimited.
    pub heartbeat_timeout: Option<Millis>,
    /// When the user's code last made progress.
    pub progress_at: Instant,
    /// What the attempt's command wrote last, as the details of a failure.
    pub last_lines: Option<Payload>,
    /// See [`crate::mailboxes::Credit::share`].
    pub share: Option<std::sync::Arc<()>>,
    /// Set once the attempt was asked to stop.
    pub(super) stop: Option<Box<StopRequest>>,
    /// Set if a new process seems to have replaced the worker. The lease ends then, unless it is renewed.
    replaced_at: Option<Instant>,
    check_at: Instant,
}

/// Why a lease is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overdue {
    /// The worker did not renew the lease in time.
    Lease,
    /// A new process has the worker's name, and the worker has not come back.
    Replaced,
    /// The attempt has run longer than its timeout allows.
    Attempt,
    /// The user's code showed no progress for longer than the step allows.
    Heartbeat,
}

type Id = (RunUid, StepId);

/// All leases of the shards that this node leads.
#[derive(Default)]
pub struct Leases {
    entries: BTreeMap<Id, LeaseEntry>,
    checks: BTreeSet<(Instant, Id)>,
}

/// When an overdue lease is still there after this time, another command is sent for it.
const CHECK_AGAIN: Duration = Duration::from_secs(1);

impl LeaseEntry {
    /// A lease that is granted now. For an inherited lease, the caller sets `inherited_until`.
    pub fn new(
        name: LeaseName,
        worker: WorkerId,
        lease: Duration,
        attempt_deadline: Option<Timestamp>,
        heartbeat_timeout: Option<Millis>,
    ) -> Self {
        let now = Instant::now();
        let expires_at = now + lease;
        Self {
            name,
            worker,
            session: None,
            expires_at,
            inherited_until: None,
            attempt_deadline,
            heartbeat_timeout,
            progress_at: now,
            last_lines: None,
            share: None,
            stop: None,
            replaced_at: None,
            check_at: expires_at,
        }
    }

    /// Records the first request to stop. From then on no timeout shortens the grace period.
    pub fn ask_to_stop(&mut self, stop: StopRequest) {
        self.replaced_at = self.replaced_at.filter(|_| !stop.is_awaited);
        self.stop.get_or_insert_with(|| Box::new(stop));
        (self.attempt_deadline, self.heartbeat_timeout) = (None, None);
    }

    /// A copy that does not count for the share of its namespace.
    pub(super) fn without_share(&self) -> Self {
        Self { share: None, ..self.clone() }
    }

    fn id(&self) -> Id {
        (self.name.uid, self.name.attempt.step.clone())
    }

    fn next_check(&self, now: Instant, wall: Timestamp) -> Instant {
        let end = self.inherited_until.unwrap_or(self.expires_at);
        let mut next = self.replaced_at.map_or(end, |replaced_at| replaced_at.min(end));
        if self.inherited_until.is_some() {
            return next;
        }
        if let Some(deadline) = self.attempt_deadline {
            let left = u64::try_from(deadline.0.saturating_sub(wall.0)).unwrap_or(0);
            next = next.min(now + Duration::from_millis(left));
        }
        if let Some(silence) = self.heartbeat_timeout {
            next = next.min(self.progress_at + Duration::from_millis(silence.0));
        }
        next
    }

    fn overdue(&self, now: Instant, wall: Timestamp) -> Option<Overdue> {
        if self.replaced_at.is_some_and(|replaced_at| now >= replaced_at) {
            return Some(Overdue::Replaced);
        }
        if let Some(until) = self.inherited_until {
            return (now >= until).then_some(Overdue::Lease);
        }
        if now >= self.expires_at {
            return Some(Overdue::Lease);
        }
        if self.attempt_deadline.is_some_and(|deadline| deadline <= wall) {
            return Some(Overdue::Attempt);
        }
        let silence = self.heartbeat_timeout?;
        (now >= self.progress_at + Duration::from_millis(silence.0)).then_some(Overdue::Heartbeat)
    }
}

impl Leases {
    /// Adds a lease. Replaces an older lease of the same step.
    pub fn insert(&mut self, mut entry: LeaseEntry, wall: Timestamp) {
        self.remove(entry.name.uid, &entry.name.attempt.step);
        entry.check_at = entry.next_check(Instant::now(), wall);
        self.checks.insert((entry.check_at, entry.id()));
        self.entries.insert(entry.id(), entry);
    }

    /// Forgets the lease of a step.
    pub fn remove(&mut self, uid: RunUid, step: &StepId) -> Option<LeaseEntry> {
        let entry = self.entries.remove(&(uid, step.clone()))?;
        self.checks.remove(&(entry.check_at, entry.id()));
        Some(entry)
    }

    /// Forgets and returns the leases of a run.
    pub fn remove_run(&mut self, uid: RunUid) -> Vec<LeaseEntry> {
        let steps: Vec<_> = self.of_run(uid).map(|entry| entry.name.attempt.step.clone()).collect();
        steps.iter().filter_map(|step| self.remove(uid, step)).collect()
    }

    /// Forgets the leases of a shard, when this node's leadership of it ends.
    pub fn remove_shard(&mut self, shard: u32) {
        let gone: Vec<_> = self.entries.values().filter(|entry| entry.name.shard == shard).map(LeaseEntry::id).collect();
        for (uid, step) in gone {
            self.remove(uid, &step);
        }
    }

    /// The lease of exactly this attempt. `None` if the step has none, or has a lease for another
    /// attempt.
    pub fn get(&self, uid: RunUid, attempt: &AttemptRef) -> Option<&LeaseEntry> {
        let entry = self.entries.get(&(uid, attempt.step.clone()))?;
        (entry.name.attempt == *attempt).then_some(entry)
    }

    /// The lease of a step's current attempt.
    pub fn of_step(&self, uid: RunUid, step: &StepId) -> Option<&LeaseEntry> {
        self.entries.get(&(uid, step.clone()))
    }

    /// Renews a lease, because its worker showed on this session that it is alive. Returns false if
    /// the lease is unknown.
    pub fn renew(&mut self, uid: RunUid, attempt: &AttemptRef, session: SessionKey, lease: Duration, wall: Timestamp) -> bool {
        self.change(uid, attempt, wall, |entry, now| {
            entry.expires_at = now + lease;
            entry.session = Some(session);
            entry.replaced_at = None;
            if entry.inherited_until.take().is_some() {
                entry.progress_at = now;
            }
        })
    }

    /// Ends a lease after `patience`, unless it is renewed before. A second call does not delay that.
    pub fn replace(&mut self, uid: RunUid, attempt: &AttemptRef, patience: Duration, wall: Timestamp) {
        self.change(uid, attempt, wall, |entry, now| {
            // A container outlives its worker until the lease ends.
            if !entry.stop.as_ref().is_some_and(|stop| stop.is_awaited) {
                entry.replaced_at = entry.replaced_at.or(Some(now + patience));
            }
        });
    }

    /// See [`LeaseEntry::ask_to_stop`].
    pub(super) fn ask_to_stop(&mut self, name: &LeaseName, stop: StopRequest, wall: Timestamp) {
        self.change(name.uid, &name.attempt, wall, |entry, _| entry.ask_to_stop(stop));
    }

    /// The request that this attempt stops, if there is one.
    pub(super) fn stop_request(&mut self, name: &LeaseName) -> Option<&mut StopRequest> {
        let entry = self.entries.get_mut(&(name.uid, name.attempt.step.clone()))?;
        entry.stop.as_deref_mut().filter(|_| entry.name.attempt == name.attempt)
    }

    /// The leases of a run.
    pub(super) fn of_run(&self, uid: RunUid) -> impl Iterator<Item = &LeaseEntry> {
        self.entries.range((uid, StepId::from(""))..).take_while(move |((other, _), _)| *other == uid).map(|(_, entry)| entry)
    }

    /// Records that the user's code made progress. Returns false if the lease is unknown.
    pub fn progress(&mut self, uid: RunUid, attempt: &AttemptRef, wall: Timestamp) -> bool {
        self.change(uid, attempt, wall, |entry, now| entry.progress_at = now)
    }

    /// Replaces the last lines of an attempt.
    pub fn set_last_lines(&mut self, uid: RunUid, attempt: &AttemptRef, lines: Payload, wall: Timestamp) {
        self.change(uid, attempt, wall, |entry, _| entry.last_lines = Some(lines));
    }

    /// Detaches leases from a session whose stream closed while its gateway is still linked. The
    /// leases stay: the worker counts from its last acknowledged heartbeat, and may be connecting
    /// to a gateway that does not reach this node.
    pub fn detach(&mut self, session: SessionKey) {
        for entry in self.entries.values_mut().filter(|entry| entry.session == Some(session)) {
            entry.session = None;
        }
    }

    /// Detaches leases from a link whose gateway died. The leases stay: the workers connect to
    /// other gateways.
    pub fn detach_link(&mut self, link: u64) {
        for entry in self.entries.values_mut() {
            if entry.session.is_some_and(|session| session.link == link) {
                entry.session = None;
            }
        }
    }

    /// The leases of all processes that run under this worker name.
    pub fn of_worker<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a LeaseEntry> {
        self.entries.values().filter(move |entry| entry.worker.name == name)
    }

    /// All leases.
    pub fn all(&self) -> impl Iterator<Item = &LeaseEntry> {
        self.entries.values()
    }

    /// The time from which the last inherited lease of a run may be given up. `None` if the run has
    /// no inherited lease.
    pub fn inherited_until(&self, uid: RunUid) -> Option<Instant> {
        self.of_run(uid).filter_map(|entry| entry.inherited_until).max()
    }

    /// Returns the leases that have expired, or whose attempts took too long. They stay in the
    /// table until a decision about them is applied.
    pub fn overdue(&mut self, wall: Timestamp) -> Vec<(Overdue, LeaseEntry)> {
        let now = Instant::now();
        let mut overdue = Vec::new();
        while let Some((check_at, id)) = self.checks.first().cloned() {
            if check_at > now {
                break;
            }
            self.checks.pop_first();
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            match entry.overdue(now, wall) {
                Some(why) => {
                    entry.check_at = now + CHECK_AGAIN;
                    overdue.push((why, entry.clone()));
                }
                // The wall clock and the monotonic clock may disagree a little. Check again soon,
                // but not in a busy loop.
                None => entry.check_at = entry.next_check(now, wall).max(now + Duration::from_millis(1)),
            }
            self.checks.insert((entry.check_at, id));
        }
        overdue
    }

    /// Number of leases.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    fn change(&mut self, uid: RunUid, attempt: &AttemptRef, wall: Timestamp, change: impl FnOnce(&mut LeaseEntry, Instant)) -> bool {
        let Some(entry) = self.entries.get_mut(&(uid, attempt.step.clone())).filter(|entry| entry.name.attempt == *attempt) else {
            return false;
        };
        let now = Instant::now();
        self.checks.remove(&(entry.check_at, entry.id()));
        change(entry, now);
        entry.check_at = entry.next_check(now, wall);
        self.checks.insert((entry.check_at, entry.id()));
        true
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::Token;
    use quorus_node_request::routing::RunKey;

    use super::*;

    const LEASE: Duration = Duration::from_secs(30);

    fn entry(step: &str) -> LeaseEntry {
        let attempt = AttemptRef { step: step.into(), attempt: 1, token: Token(5) };
        let name = LeaseName { shard: 1, key: RunKey::new("default", "r"), uid: RunUid(1), attempt, slots: 1 };
        LeaseEntry::new(name, WorkerId { name: "w".into(), incarnation: "i".into() }, LEASE, None, None)
    }

    fn session() -> SessionKey {
        SessionKey { link: 1, session: 1 }
    }

    fn steps(overdue: Vec<(Overdue, LeaseEntry)>) -> Vec<(Overdue, String)> {
        overdue.into_iter().map(|(why, entry)| (why, entry.name.attempt.step.to_string())).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_lives_as_long_as_it_is_renewed() {
        let mut leases = Leases::default();
        let attempt = entry("a").name.attempt;
        leases.insert(entry("a"), Timestamp(0));
        for _ in 0..5 {
            tokio::time::advance(LEASE - Duration::from_secs(1)).await;
            assert!(leases.overdue(Timestamp(0)).is_empty());
            assert!(leases.renew(RunUid(1), &attempt, session(), LEASE, Timestamp(0)));
        }
        tokio::time::advance(LEASE).await;
        assert_eq!(steps(leases.overdue(Timestamp(0))), [(Overdue::Lease, "a".to_owned())]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_inherited_lease_of_a_replaced_worker_ends_early_too() {
        let mut leases = Leases::default();
        leases.insert(LeaseEntry { inherited_until: Some(Instant::now() + 2 * LEASE), ..entry("a") }, Timestamp(0));
        for _ in 0..2 {
            assert!(leases.overdue(Timestamp(0)).is_empty());
            leases.replace(RunUid(1), &entry("a").name.attempt, LEASE / 5, Timestamp(0));
            tokio::time::advance(LEASE / 10).await;
        }
        assert_eq!(steps(leases.overdue(Timestamp(0))), [(Overdue::Replaced, "a".to_owned())]);
    }

    #[tokio::test(start_paused = true)]
    async fn another_token_renews_nothing() {
        let mut leases = Leases::default();
        leases.insert(entry("a"), Timestamp(0));
        let stale = AttemptRef { token: Token(4), ..entry("a").name.attempt };
        assert!(!leases.renew(RunUid(1), &stale, session(), LEASE, Timestamp(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_ends_an_inherited_attempt_before_its_worker_had_time_to_come() {
        let mut leases = Leases::default();
        let mut inherited = entry("a");
        inherited.attempt_deadline = Some(Timestamp(1));
        inherited.heartbeat_timeout = Some(Millis(1));
        inherited.inherited_until = Some(Instant::now() + 2 * LEASE);
        leases.insert(inherited, Timestamp(0));
        tokio::time::advance(2 * LEASE - Duration::from_secs(1)).await;
        assert!(leases.overdue(Timestamp(100_000)).is_empty());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(steps(leases.overdue(Timestamp(100_000))), [(Overdue::Lease, "a".to_owned())]);
    }

    #[tokio::test(start_paused = true)]
    async fn once_its_worker_has_come_deadlines_count_again() {
        let mut leases = Leases::default();
        let mut inherited = entry("a");
        inherited.attempt_deadline = Some(Timestamp(1));
        inherited.inherited_until = Some(Instant::now() + 2 * LEASE);
        let attempt = inherited.name.attempt.clone();
        leases.insert(inherited, Timestamp(0));
        assert!(leases.renew(RunUid(1), &attempt, session(), LEASE, Timestamp(5)));
        tokio::time::advance(Duration::from_millis(2)).await;
        assert_eq!(steps(leases.overdue(Timestamp(7))), [(Overdue::Attempt, "a".to_owned())]);
    }

    #[tokio::test(start_paused = true)]
    async fn neither_a_closed_stream_nor_a_dead_gateway_ends_a_lease_before_its_time() {
        let mut leases = Leases::default();
        for step in ["a", "b"] {
            leases.insert(entry(step), Timestamp(0));
        }
        let (a, b) = (entry("a").name.attempt, entry("b").name.attempt);
        leases.renew(RunUid(1), &a, session(), LEASE, Timestamp(0));
        leases.renew(RunUid(1), &b, SessionKey { link: 2, session: 1 }, LEASE, Timestamp(0));
        leases.detach(session());
        leases.detach_link(2);
        // Workers count from their last acknowledged heartbeat, and execute their tasks until then.
        tokio::time::advance(LEASE - Duration::from_millis(1)).await;
        assert!(leases.overdue(Timestamp(0)).is_empty());
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(steps(leases.overdue(Timestamp(0))), [(Overdue::Lease, "a".to_owned()), (Overdue::Lease, "b".to_owned())]);
    }
}
