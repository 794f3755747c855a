//! Permits of the cluster's limits that the leaders on this node hold.
//!
//! Invariant: the sum over all nodes is never less than the number of permits in use. So a permit
//! counts from before its task can be leased until the end of the attempt is applied. If the shard
//! moves to another leader, its permits still count here until that leader has counted them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use quorus_engine::{Millis, RunUid, StepId};
use quorus_node_state::limits::{EndedPermits, LimitRefs};
use tokio::{sync::Notify, time::Instant};

/// A permit is given back if no worker takes its task within this time, so that another task can
/// use it.
const IDLE: Duration = Duration::from_millis(500);

/// How a permit ends. Breakers count succeeded and failed attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermitEnd {
    /// No attempt has used the permit.
    Unused,
    /// The attempt with the permit succeeded.
    Succeeded,
    /// The attempt failed or timed out.
    Failed,
    /// The attempt was cancelled, released or lost, which says nothing about the service that it
    /// called.
    Neutral,
}

struct Holder {
    limits: LimitRefs,
    shard: u32,
    is_leased: bool,
    /// When the permit was reserved, and later when its task was leased.
    since: Instant,
}

/// All permits of the leaders on this node.
#[derive(Default)]
pub struct Permits {
    holders: BTreeMap<(RunUid, StepId), Holder>,
    counts: BTreeMap<LimitRefs, u32>,
    lingering: VecDeque<(Instant, LimitRefs)>,
    ended: BTreeMap<LimitRefs, EndedPermits>,
    changed: Arc<Notify>,
}

impl Permits {
    /// The returned value wakes its waiters when there is something to report to the limit coordinator.
    pub fn changed(&self) -> Arc<Notify> {
        self.changed.clone()
    }

    /// Counts a permit for a task that now waits for a worker.
    pub fn reserve(&mut self, uid: RunUid, step: StepId, shard: u32, limits: LimitRefs) {
        self.hold(uid, step, Holder { limits, shard, is_leased: false, since: Instant::now() });
    }

    /// Counts a permit for an attempt that an earlier leader leased. Does nothing if no limits
    /// apply to it.
    pub fn inherit(&mut self, uid: RunUid, step: StepId, shard: u32, limits: LimitRefs) {
        if !limits.is_empty() {
            self.hold(uid, step, Holder { limits, shard, is_leased: true, since: Instant::now() });
        }
    }

    fn hold(&mut self, uid: RunUid, step: StepId, holder: Holder) {
        *self.counts.entry(holder.limits.clone()).or_default() += 1;
        if let Some(before) = self.holders.insert((uid, step), holder) {
            self.uncount(&before.limits);
        }
    }

    /// Records that the permit's task is leased, so that the permit is not given back as idle.
    pub fn leased(&mut self, uid: RunUid, step: &StepId) {
        if !self.holders.is_empty()
            && let Some(holder) = self.holders.get_mut(&(uid, step.clone()))
        {
            (holder.is_leased, holder.since) = (true, Instant::now());
        }
    }

    /// Ends the permit of a step, if it has one. Only the first call for a permit counts.
    pub fn end(&mut self, uid: RunUid, step: &StepId, how: PermitEnd) {
        if self.holders.is_empty() {
            return;
        }
        if let Some(holder) = self.holders.remove(&(uid, step.clone())) {
            self.uncount(&holder.limits);
            self.changed.notify_one();
            let ended = self.ended.entry(holder.limits).or_default();
            match how {
                PermitEnd::Unused => ended.unused += 1,
                PermitEnd::Succeeded => {
                    ended.succeeded += 1;
                    ended.succeeded_ms += Millis::of(holder.since.elapsed()).0;
                }
                PermitEnd::Failed => ended.failed += 1,
                PermitEnd::Neutral => {}
            }
        }
    }

    /// Ends all permits of a run.
    pub fn end_run(&mut self, uid: RunUid) {
        let of_run = self.holders.range((uid, StepId::from(""))..).take_while(|((other, _), _)| *other == uid);
        let ids: Vec<_> = of_run.map(|((_, step), _)| step.clone()).collect();
        for step in ids {
            self.end(uid, &step, PermitEnd::Neutral);
        }
    }

    /// Keeps counting the permits of a lost shard for the time `linger`. Then its next leader has
    /// counted them.
    pub fn shard_lost(&mut self, shard: u32, linger: Duration) {
        let until = Instant::now() + linger;
        let gone: Vec<_> = self.holders.iter().filter(|(_, holder)| holder.shard == shard).map(|(id, _)| id.clone()).collect();
        for id in gone {
            self.lingering.extend(self.holders.remove(&id).map(|holder| (until, holder.limits)));
        }
    }

    /// Stops counting the permits of lost shards whose time is over. Returns the tasks that have a
    /// permit but found no worker in time.
    pub fn tick(&mut self) -> Vec<(RunUid, StepId)> {
        let now = Instant::now();
        while let Some((_, limits)) = self.lingering.pop_front_if(|(until, _)| *until <= now) {
            self.uncount(&limits);
        }
        let idle = self.holders.iter().filter(|(_, holder)| !holder.is_leased && now >= holder.since + IDLE);
        idle.map(|(id, _)| id.clone()).collect()
    }

    /// Number of held permits, by the limits that they are for.
    pub fn counts(&self) -> &BTreeMap<LimitRefs, u32> {
        &self.counts
    }

    /// Returns the permits that have ended since the last call.
    pub fn take_ended(&mut self) -> BTreeMap<LimitRefs, EndedPermits> {
        std::mem::take(&mut self.ended)
    }

    /// Adds the outcomes of a report again that got no answer. Its unused permits are left out: if only the answer was lost,
    /// their tokens would be given back twice, and a rate would be exceeded.
    pub fn repeat(&mut self, ended: impl Iterator<Item = (LimitRefs, EndedPermits)>) {
        let outcomes = ended.map(|(limits, ended)| (limits, EndedPermits { unused: 0, ..ended }));
        self.put_back(outcomes.filter(|(_, ended)| *ended != EndedPermits::default()).collect());
    }

    /// Adds ended permits to the next report.
    pub fn put_back(&mut self, ended: BTreeMap<LimitRefs, EndedPermits>) {
        for (limits, more) in ended {
            let ended = self.ended.entry(limits).or_default();
            ended.unused += more.unused;
            ended.succeeded += more.succeeded;
            ended.failed += more.failed;
            ended.succeeded_ms += more.succeeded_ms;
        }
    }

    /// True if there is nothing to report to the limit coordinator.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty() && self.ended.is_empty()
    }

    fn uncount(&mut self, limits: &LimitRefs) {
        if let Some(count) = self.counts.get_mut(limits) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.counts.remove(limits);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_state::limits::LimitRef;

    use super::*;

    fn limits() -> LimitRefs {
        [LimitRef { limit: "api".into(), key: String::new() }].into()
    }

    fn held(permits: &Permits) -> u32 {
        permits.counts().get(&limits()).copied().unwrap_or(0)
    }

    #[tokio::test(start_paused = true)]
    async fn a_permit_counts_until_its_attempt_ends_and_is_told_once() {
        let mut permits = Permits::default();
        permits.reserve(RunUid(1), "a".into(), 1, limits());
        permits.leased(RunUid(1), &"a".into());
        tokio::time::advance(2 * IDLE).await;
        assert!(permits.tick().is_empty(), "the permit of a leased task is not idle");
        assert_eq!(held(&permits), 1);
        permits.end(RunUid(1), &"a".into(), PermitEnd::Failed);
        permits.end(RunUid(1), &"a".into(), PermitEnd::Neutral);
        assert_eq!(held(&permits), 0);
        let ended = permits.take_ended();
        assert_eq!(ended[&limits()], EndedPermits { failed: 1, ..EndedPermits::default() });
        permits.put_back(ended);
        assert_eq!(permits.take_ended()[&limits()].failed, 1);
        assert!(permits.is_empty());
    }

    #[test]
    fn a_report_without_an_answer_gives_no_token_back_twice() {
        let mut permits = Permits::default();
        permits.repeat([(limits(), EndedPermits { unused: 2, failed: 1, ..EndedPermits::default() })].into_iter());
        assert_eq!(permits.take_ended()[&limits()], EndedPermits { failed: 1, ..EndedPermits::default() });
    }

    #[tokio::test(start_paused = true)]
    async fn a_permit_without_a_worker_is_named() {
        let mut permits = Permits::default();
        permits.reserve(RunUid(1), "a".into(), 1, limits());
        assert!(permits.tick().is_empty());
        tokio::time::advance(IDLE).await;
        assert_eq!(permits.tick(), [(RunUid(1), "a".into())]);
    }

    #[tokio::test(start_paused = true)]
    async fn permits_of_a_lost_shard_linger() {
        let mut permits = Permits::default();
        permits.inherit(RunUid(1), "a".into(), 1, limits());
        permits.inherit(RunUid(2), "b".into(), 2, limits());
        permits.shard_lost(1, Duration::from_secs(30));
        permits.end(RunUid(1), &"a".into(), PermitEnd::Failed);
        assert_eq!((held(&permits), permits.take_ended().len()), (2, 0), "the next leader reports how the attempt ended");
        tokio::time::advance(Duration::from_secs(30)).await;
        permits.tick();
        assert_eq!(held(&permits), 1);
    }
}
