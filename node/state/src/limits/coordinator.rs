//! The limit coordinator. It runs on the node that leads group 0, and keeps its state in memory.
//! Every node reports to it which permits it holds and wants, and gets permits in the answer.
//!
//! Rules:
//! - A report has all permits that its node holds and wants. It replaces the node's last report.
//!   Reports of one node arrive one after the other.
//! - A shard is *accounted for* if its leader has reported, or if it has been down for so long that its leases have expired.
//!   Silence proves nothing: a leader that can't reach the coordinator may still renew leases.
//! - A new coordinator grants nothing before it knows all permits in use. It knows them when all shards are accounted for, and
//!   all permits that earlier coordinators granted have arrived. Limits without a concurrency wait for a lease at most.
//! - If a node stops reporting or is restarted, its permits count until its shards are accounted for again. So do those
//!   that it held before it lost a shard, whose attempts go on without a leader.
//! - Group 0 stores how much of a budget is used: see [`super::Meter`].
//! - Tokens of rates are reserved in group 0 before they are granted: see [`super::rates`].
//! - Group 0 stores that a breaker has opened or closed, a moment after that. The counts of a closed one are not stored.
//!
//! This code does no I/O. Its callers pass the time, in milliseconds of a monotonic clock.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::{Millis, Timestamp};

use super::{
    Breaker, BreakerState, LimitRef, LimitRefs, LimitRules, LimitSpec, Lowered, PermitGroup, Reservations,
    adaptive::Adaptive,
    attempts::AttemptBudgets,
    rates::{Rates, SWEEP_EVERY},
};

/// Maximum number of permits that a group of tasks gets with one report.
const GRANTED_AT_ONCE: u32 = 256;
/// A node counts as alive if it has reported within this time.
const FRESH: Millis = Millis(2_000);
/// The adapted concurrency of a key is forgotten when the key has had no attempt for this long.
const ADAPTED_KEPT: Millis = Millis(60_000);
/// Maximum number of breakers in one command.
const STORED_AT_ONCE: usize = 1_000;

/// Until when breakers are open, by the coordinator's clock. `None` for one that has closed.
pub type BreakerChanges = Vec<(LimitRef, Option<Millis>)>;

/// How long a new coordinator waits before it grants permits.
#[derive(Clone, Copy, Debug)]
pub struct CoordinatorTimes {
    /// After this time, all permits that earlier coordinators granted have arrived at their nodes.
    pub settle: Millis,
    /// After this time without a leader, every lease of a shard has expired.
    pub quiet: Millis,
}

/// A node's report to the coordinator.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    /// Id of the node that reports.
    pub node: u64,
    /// Random id of the node's process.
    pub boot: String,
    /// Number of the report. It rises with each report of the process.
    pub sequence: u64,
    /// Shards that the node leads, and for which a quorum acknowledged it lately.
    pub shards: BTreeSet<u32>,
    /// The permits that the node holds and wants, by the limits that they are for.
    pub groups: Vec<(LimitRefs, PermitGroup)>,
}

/// The coordinator's answer for one group of tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// Number of granted permits.
    pub permits: u32,
    /// True if the limits allow no further permit now.
    pub full: bool,
}

/// How much of a limit is in use, for one value of its key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimitUse {
    /// Attempts that are executing or about to begin.
    pub in_use: u32,
    /// Tasks that wait for permits.
    pub waiting: u32,
    /// Attempts that the rate allows to begin now.
    pub tokens: u32,
    /// State of the breaker.
    pub breaker: BreakerState,
    /// Attempts that succeeded and that failed, within the breaker's window.
    pub ended: (u32, u32),
    /// Amount of the budget that attempts have used, and the time at which the budget starts again.
    pub used: Option<(f64, Timestamp)>,
    /// The concurrency at the moment, if it adapts.
    pub concurrency: Option<u32>,
    /// When and why it was last lowered.
    pub lowered: Option<Lowered>,
}

#[derive(Default)]
struct Node {
    boot: String,
    sequence: u64,
    seen: Millis,
    shards: BTreeSet<u32>,
    groups: BTreeMap<LimitRefs, PermitGroup>,
}

/// The limit coordinator, for one term of group 0's leader.
pub struct LimitCoordinator {
    times: CoordinatorTimes,
    began: Millis,
    shards: u32,
    /// True once the coordinator has known all permits in use. It stays true, because nodes report
    /// every later change.
    complete: bool,
    nodes: BTreeMap<u64, Node>,
    /// The last reports of processes that have ended, stopped reporting or lost a shard.
    gone_processes: Vec<Node>,
    /// Since when each shard is known to have no leader.
    down: BTreeMap<u32, Millis>,
    in_use: BTreeMap<LimitRef, u32>,
    rates: Rates,
    breakers: BTreeMap<LimitRef, Breaker>,
    /// The breakers that have opened or closed since group 0 stored them.
    unstored: BTreeSet<LimitRef>,
    /// True while changes of breakers are on their way to group 0.
    is_storing: bool,
    adapted: BTreeMap<LimitRef, Adaptive>,
    attempts: AttemptBudgets,
    /// When idle buckets and breakers were last forgotten.
    swept_at: Millis,
}

impl LimitCoordinator {
    /// Creates a coordinator that starts at the time `began`, for a cluster with this many shards. `reserved` has the
    /// reservations of earlier coordinators.
    pub fn new(times: CoordinatorTimes, began: Millis, shards: u32, reserved: Reservations) -> Self {
        Self {
            times,
            began,
            shards,
            complete: false,
            nodes: BTreeMap::new(),
            gone_processes: Vec::new(),
            down: BTreeMap::new(),
            in_use: BTreeMap::new(),
            rates: Rates::new(began, reserved),
            breakers: BTreeMap::new(),
            unstored: BTreeSet::new(),
            is_storing: false,
            adapted: BTreeMap::new(),
            attempts: AttemptBudgets::default(),
            swept_at: began,
        }
    }

    /// Sets how many attempts are left of the budgets that count attempts. Call it before each report, with the limits
    /// for which the report wants permits.
    pub fn set_attempts_left(&mut self, now: Millis, left: BTreeMap<LimitRef, u32>) {
        self.attempts.set_left(now, left);
    }

    /// Handles a report. Returns a grant for each of its groups, in the same order. The budgets of
    /// the limits in `spent` are used up: these limits grant permits only to compensations.
    pub fn report(&mut self, now: Millis, rules: &LimitRules, spent: &BTreeSet<LimitRef>, report: NodeReport) -> Vec<Grant> {
        let nothing = vec![Grant::default(); report.groups.len()];
        let node = self.nodes.entry(report.node).or_default();
        if node.boot == report.boot && report.sequence <= node.sequence {
            return nothing;
        }
        let before = std::mem::take(node);
        if before.boot != report.boot && !before.groups.is_empty() {
            self.gone_processes.push(before);
        } else if !before.shards.is_subset(&report.shards) && !before.groups.is_empty() {
            // No grant is on its way to a node that reports, so these permits count as settled.
            self.gone_processes.push(Node { seen: Millis(now.0.saturating_sub(self.times.settle.0)), ..before });
        } else {
            self.count(&before.groups, false);
        }
        self.down.retain(|shard, _| !report.shards.contains(shard));
        let mut wanted: Vec<usize> = (0..report.groups.len()).filter(|index| report.groups[*index].1.wanted > 0).collect();
        wanted.sort_by_key(|index| report.groups[*index].1.rank);
        let groups: BTreeMap<_, _> = report.groups.iter().cloned().collect();
        self.count(&groups, true);
        for (limits, group) in &report.groups {
            self.take_ended(now, rules, limits, group);
        }
        let node = self.nodes.entry(report.node).or_default();
        *node = Node { boot: report.boot, sequence: report.sequence, seen: now, shards: report.shards, groups };
        self.forget(now);
        self.forget_idle_keys(now, rules);
        let knows_all = self.knows_all(now);
        if !knows_all && now.0 < self.began.0 + self.times.quiet.0 {
            return nothing;
        }
        let mut granted = nothing;
        for index in wanted {
            let (limits, group) = &report.groups[index];
            let has_concurrency = || limits.iter().filter_map(|limit| rules.get(&limit.limit)).any(|spec| spec.concurrency.is_some());
            if (!knows_all && has_concurrency()) || self.others_first(now, report.node, limits, group.rank) {
                continue;
            }
            let is_spent = limits.iter().any(|limit| spent.contains(limit)) && !limits.contains(&LimitRef::compensation_marker());
            let most = group.wanted.min(self.attempts.room(limits));
            let grant = if is_spent { Grant { permits: 0, full: true } } else { self.grant(now, rules, limits, most) };
            self.attempts.granted(now, limits, grant.permits);
            granted[index] = grant;
            if let Some(group) = self.nodes.get_mut(&report.node).and_then(|node| node.groups.get_mut(limits)) {
                group.held += grant.permits;
            }
        }
        granted
    }

    /// The reservations that group 0 must store now. `None` if there are none, or if earlier ones are on their way. The
    /// caller must call [`Self::end_reserving`] afterwards.
    pub fn begin_reserving(&mut self, now: Millis) -> Option<Reservations> {
        self.rates.begin_reserving(now)
    }

    /// Takes note of the reservations that group 0 has stored. They are empty if that has failed. Then the next reports
    /// ask for them again.
    pub fn end_reserving(&mut self, stored: Reservations) {
        self.rates.end_reserving(stored);
    }

    /// Goes on with the breakers that group 0 has stored. Those without a time are closed, and are deleted there.
    pub fn take_over_breakers(&mut self, stored: BreakerChanges) {
        for (limit, open_until) in stored {
            match open_until {
                Some(time) => drop(self.breakers.insert(limit, Breaker::open_until(time))),
                None => drop(self.unstored.insert(limit)),
            }
        }
    }

    /// The changes of breakers that group 0 must store now. `None` if there are none, or if earlier ones are on their way. The
    /// caller must call [`Self::end_storing`] afterwards.
    pub fn begin_storing(&mut self, now: Millis) -> Option<BreakerChanges> {
        if self.is_storing || self.unstored.is_empty() {
            return None;
        }
        self.is_storing = true;
        let change = |limit: LimitRef| {
            let open_until = match self.breakers.get_mut(&limit).map(|breaker| breaker.state(now)).unwrap_or_default() {
                BreakerState::Closed => None,
                BreakerState::Open(time) => Some(time),
                BreakerState::HalfOpen(_) => Some(now),
            };
            (limit, open_until)
        };
        Some(std::iter::from_fn(|| self.unstored.pop_first()).take(STORED_AT_ONCE).map(change).collect())
    }

    /// `failed` has the changes that group 0 may not have stored. They are sent again.
    pub fn end_storing(&mut self, failed: BreakerChanges) {
        self.is_storing = false;
        self.unstored.extend(failed.into_iter().map(|(limit, _)| limit));
    }

    /// True if all permits in use are known.
    fn knows_all(&mut self, now: Millis) -> bool {
        self.complete = self.complete || (now.0 >= self.began.0 + self.times.settle.0 && self.unaccounted(now, self.began).is_empty());
        self.complete
    }

    /// The shards that no leader has reported lately, while permits depend on that.
    pub fn missed_shards(&self, now: Millis) -> BTreeSet<u32> {
        if self.complete && self.gone_processes.is_empty() { BTreeSet::new() } else { self.unreported(now, self.began) }
    }

    /// Sets the shards that can have no leader now, because the processes of a majority of their replicas are gone.
    pub fn set_down(&mut self, now: Millis, shards: BTreeSet<u32>) {
        self.down = shards.into_iter().map(|shard| (shard, self.down.get(&shard).copied().unwrap_or(now))).collect();
    }

    /// How much of a limit is in use, by the value of its key.
    pub fn uses(&mut self, now: Millis, spec: &LimitSpec) -> BTreeMap<String, LimitUse> {
        let mut uses: BTreeMap<String, LimitUse> = BTreeMap::new();
        let of_limit = |limit: &LimitRef| limit.limit == spec.name;
        for (limit, in_use) in self.in_use.iter().filter(|(limit, _)| of_limit(limit)) {
            uses.entry(limit.key.clone()).or_default().in_use = *in_use;
        }
        for (limits, group) in self.nodes.values().flat_map(|node| &node.groups) {
            for limit in limits.iter().filter(|limit| of_limit(limit)) {
                let waiting = &mut uses.entry(limit.key.clone()).or_default().waiting;
                *waiting = waiting.saturating_add(group.wanted);
            }
        }
        let known = self.rates.known().chain(self.breakers.keys()).chain(self.adapted.keys());
        let known: Vec<_> = known.filter(|limit| of_limit(limit)).cloned().collect();
        for limit in known {
            uses.entry(limit.key.clone()).or_default();
        }
        for (key, used) in &mut uses {
            let limit = LimitRef { limit: spec.name.clone(), key: key.clone() };
            if let Some(rate) = spec.rate {
                used.tokens = self.rates.fill(now, rate, &limit) as u32;
            }
            if let (Some(spec), Some(breaker)) = (&spec.breaker, self.breakers.get_mut(&limit)) {
                used.breaker = breaker.state(now);
                used.ended = breaker.counts(spec, now);
            }
            if spec.adapts_within().is_some() {
                used.concurrency = self.concurrency(spec, &limit);
                used.lowered = self.adapted.get(&limit).and_then(|adaptive| adaptive.lowered);
            }
        }
        uses
    }

    /// Closes the breakers of a limit: that of one key, or all if `key` is empty. Returns how many
    /// were not closed.
    pub fn reset(&mut self, now: Millis, limit: &str, key: &str) -> u32 {
        let mut reset = 0;
        for (of, breaker) in self.breakers.iter_mut().filter(|(of, _)| of.limit == limit && (key.is_empty() || of.key == key)) {
            if breaker.state(now) != BreakerState::Closed {
                reset += 1;
                self.unstored.insert(of.clone());
            }
            breaker.reset();
        }
        reset
    }

    fn unreported(&self, now: Millis, since: Millis) -> BTreeSet<u32> {
        let there = self.nodes.values().filter(|node| node.seen >= since && node.seen.0 + FRESH.0 >= now.0);
        let led: BTreeSet<u32> = there.flat_map(|node| &node.shards).copied().collect();
        (1..=self.shards).filter(|shard| !led.contains(shard)).collect()
    }

    fn unaccounted(&self, now: Millis, since: Millis) -> BTreeSet<u32> {
        let mut shards = self.unreported(now, since);
        shards.retain(|shard| self.down.get(shard).is_none_or(|down| now.0 < down.0 + self.times.quiet.0));
        shards
    }

    /// Forgets nodes that have stopped reporting, and the permits of gone processes whose shards are accounted for.
    fn forget(&mut self, now: Millis) {
        let gone: Vec<u64> = self.nodes.iter().filter(|(_, node)| node.seen.0 + FRESH.0 < now.0).map(|(id, _)| *id).collect();
        for id in gone {
            if let Some(node) = self.nodes.remove(&id)
                && !node.groups.is_empty()
            {
                self.gone_processes.push(node);
            }
        }
        let gone = std::mem::take(&mut self.gone_processes);
        for process in gone {
            let age = now.0.saturating_sub(process.seen.0);
            let open = self.unaccounted(now, Millis(process.seen.0 + self.times.settle.0));
            // A report can have permits of a shard that it does not name, because no quorum has acknowledged its leader yet.
            let is_known = open.is_empty() || (age >= self.times.quiet.0 && open.is_disjoint(&process.shards));
            if age >= self.times.settle.0 && is_known {
                self.count(&process.groups, false);
            } else {
                self.gone_processes.push(process);
            }
        }
    }

    /// True if a task with the same limits has waited longer on another node.
    fn others_first(&self, now: Millis, me: u64, limits: &LimitRefs, rank: i64) -> bool {
        let others = self.nodes.iter().filter(|(id, node)| **id != me && node.seen.0 + FRESH.0 / 4 >= now.0);
        others.filter_map(|(_, node)| node.groups.get(limits)).any(|group| group.wanted > 0 && group.rank < rank)
    }

    fn count(&mut self, groups: &BTreeMap<LimitRefs, PermitGroup>, more: bool) {
        for (limits, group) in groups.iter().filter(|(_, group)| group.held > 0) {
            for limit in limits.iter() {
                let in_use = self.in_use.entry(limit.clone()).or_default();
                *in_use = if more { *in_use + group.held } else { in_use.saturating_sub(group.held) };
                if *in_use == 0 {
                    self.in_use.remove(limit);
                }
            }
        }
    }

    /// Forgets full buckets, idle breakers and unused concurrencies. A limit can have a key for each run, so their number would grow without a bound.
    fn forget_idle_keys(&mut self, now: Millis, rules: &LimitRules) {
        if now.0 < self.swept_at.0 + SWEEP_EVERY.0 {
            return;
        }
        self.swept_at = now;
        self.rates.forget_full(now, |limit| rules.get(&limit.limit)?.rate);
        self.breakers.retain(|limit, breaker| {
            let spec = rules.get(&limit.limit).and_then(|spec| spec.breaker.as_ref());
            limit.key.is_empty() || spec.is_none_or(|spec| !breaker.is_idle(spec, now))
        });
        self.adapted.retain(|limit, adaptive| {
            let is_used = self.in_use.contains_key(limit) || now.0 < adaptive.used_at.0 + ADAPTED_KEPT.0;
            if !is_used {
                adaptive.forget_failures();
            }
            (is_used || limit.key.is_empty()) && rules.get(&limit.limit).is_some_and(|spec| spec.adapts_within().is_some())
        });
    }

    fn take_ended(&mut self, now: Millis, rules: &LimitRules, limits: &LimitRefs, group: &PermitGroup) {
        let ended = group.ended;
        for limit in limits.iter() {
            let Some(spec) = rules.get(&limit.limit) else { continue };
            if let Some(rate) = spec.rate {
                self.rates.give_back(rate, limit, ended.unused);
            }
            let outcomes = ended.succeeded.saturating_add(ended.failed);
            if outcomes == 0 {
                continue;
            }
            if let Some(spec) = &spec.breaker {
                let breaker = self.breakers.entry(limit.clone()).or_default();
                let before = breaker.state(now);
                breaker.ended(spec, now, ended.succeeded, ended.failed);
                if std::mem::discriminant(&breaker.state(now)) != std::mem::discriminant(&before) {
                    self.unstored.insert(limit.clone());
                }
            }
            if let Some(bounds) = spec.adapts_within() {
                let in_use = self.in_use.get(limit).copied().unwrap_or(0).saturating_add(outcomes);
                self.adapted.entry(limit.clone()).or_insert_with(|| Adaptive::new(in_use)).ended(&bounds, now, ended, in_use);
            }
        }
    }

    /// How many attempts a limit allows at a time now. `None` for any number.
    fn concurrency(&self, spec: &LimitSpec, limit: &LimitRef) -> Option<u32> {
        let Some(bounds) = spec.adapts_within() else { return spec.concurrency };
        Some(self.adapted.get(limit).map_or(*bounds.start(), |adaptive| adaptive.concurrency(&bounds)))
    }

    /// Grants as many of the wanted permits as all limits allow, and as have reserved tokens.
    fn grant(&mut self, now: Millis, rules: &LimitRules, limits: &LimitRefs, wanted: u32) -> Grant {
        let rate_of = |limit: &LimitRef| rules.get(&limit.limit).and_then(|spec| spec.rate);
        let (mut grant, mut unreserved) = (Grant::default(), 0);
        for _ in 0..wanted.min(GRANTED_AT_ONCE) {
            if !self.allows(now, rules, limits) {
                // Tasks that wait only for a reservation must not fail.
                grant.full = unreserved == 0;
                break;
            }
            let mut is_reserved = true;
            for limit in limits.iter() {
                *self.in_use.entry(limit.clone()).or_default() += 1;
                is_reserved &= rate_of(limit).is_none_or(|rate| self.rates.take(rate, limit));
            }
            grant.permits += u32::from(is_reserved);
            unreserved += u32::from(!is_reserved);
        }
        // These permits were only taken to learn how many tokens to reserve. A later report gets them.
        if unreserved > 0 {
            self.count(&[(limits.clone(), PermitGroup { held: unreserved, ..PermitGroup::default() })].into(), false);
            for (limit, rate) in limits.iter().filter_map(|limit| Some((limit, rate_of(limit)?))) {
                self.rates.give_back(rate, limit, unreserved);
            }
        }
        grant
    }

    /// True if each of the limits allows one more permit.
    fn allows(&mut self, now: Millis, rules: &LimitRules, limits: &LimitRefs) -> bool {
        for limit in limits.iter() {
            let Some(spec) = rules.get(&limit.limit) else { continue };
            let in_use = self.in_use.get(limit).copied().unwrap_or(0);
            if self.concurrency(spec, limit).is_some_and(|most| in_use >= most) {
                return false;
            }
            if let Some(breaker) = &spec.breaker
                && !self.breakers.entry(limit.clone()).or_default().admits(breaker, now, in_use)
            {
                return false;
            }
            if spec.rate.is_some_and(|rate| self.rates.fill(now, rate, limit) < 1.0) {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
