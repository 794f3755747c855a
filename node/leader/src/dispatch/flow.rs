//! Pauses and limits in the dispatcher, and the figures of queues that operators see.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

use quorus_engine::{Command, Payload, PlannedStep, PlannedTask, RunInfo};
use quorus_node_state::{
    limits::{EndedPermits, LimitRef, LimitRefs, LimitRules, OnExceeded, PermitGroup},
    system::FlowState,
};

use super::{Depth, Dispatcher};

/// The permits that the leaders on this node hold, and those that they want. The limit coordinator
/// gets this report.
#[derive(Clone, Debug, Default)]
pub struct PermitReport {
    /// Held and wanted permits, by the limits that they are for.
    pub groups: BTreeMap<LimitRefs, PermitGroup>,
}

impl Dispatcher {
    /// Applies the current limits, pauses and drained workers of the cluster.
    pub fn set_flow(&self, flow: Arc<FlowState>) {
        let rules = Arc::new(LimitRules::new(flow.limits.values().map(|stored| &stored.limit)).with_strict_rules(flow.strict_rules));
        if !rules.is_empty() {
            self.inner.limited.store(true, Ordering::Release);
        }
        let queues: Vec<String> = {
            let mut tables = self.inner.tables.lock();
            let before = std::mem::replace(&mut tables.flow, flow.clone());
            // Tasks that wait only for permits of deleted limits need no permit now.
            let freed: Vec<LimitRefs> = tables
                .waiting
                .awaiting_permits()
                .map(|(limits, ..)| limits.clone())
                .filter(|limits| !limits.iter().any(|limit| rules.get(&limit.limit).is_some()))
                .collect();
            tables.rules = rules;
            for limits in freed {
                while let Some(task) = tables.waiting.pop_limited(&limits) {
                    tables.waiting.push(task);
                }
            }
            let queues = before.paused_queues.keys().chain(flow.paused_queues.keys());
            let changed = queues.filter(|queue| before.paused_queues.contains_key(*queue) != flow.paused_queues.contains_key(*queue));
            let changed: Vec<String> = changed.cloned().collect();
            for queue in &changed {
                tables.waiting.touch(queue);
            }
            tables.announce();
            changed
        };
        if !queues.is_empty() {
            tracing::info!(?queues, "queues were paused or resumed");
        }
        self.serve_all();
    }

    /// Sets the region of this node, whose workers get tasks first, and the drained regions, whose workers get none.
    pub fn set_regions(&self, own: &str, drained: BTreeSet<String>) {
        let has_changed = self.inner.tables.lock().sessions.set_regions(own, drained);
        if has_changed {
            self.serve_all();
        }
    }

    /// True if [`Dispatcher::set_flow`] has got this state last.
    pub(crate) fn has_flow(&self, flow: &Arc<FlowState>) -> bool {
        Arc::ptr_eq(&self.inner.tables.lock().flow, flow)
    }

    /// Leases waiting tasks of every sub-queue, as long as workers have credits for them.
    pub(super) fn serve_all(&self) {
        let sub_queues: Vec<_> = self.inner.tables.lock().waiting.lengths().map(|(sub_queue, _)| sub_queue.clone()).collect();
        self.serve_sub_queues(sub_queues);
    }

    /// True if the task may count against limits.
    pub fn is_limited(&self, step: &PlannedStep, task: &PlannedTask, info: &RunInfo) -> bool {
        if !self.inner.limited.load(Ordering::Acquire) {
            return false;
        }
        let rules = self.inner.tables.lock().rules.clone();
        rules.concern_run(step, task, info)
    }

    /// Why a step of this namespace may not begin because of a limit that it names. `None` if it may.
    pub fn refusal(&self, step: &PlannedStep, namespace: &str) -> Option<String> {
        if step.limits.is_empty() { None } else { self.rules().refusal(step, namespace) }
    }

    /// True if the budget of a limit or the price of a worker has this unit.
    pub fn is_cost(&self, unit: &str) -> bool {
        let tables = self.inner.tables.lock();
        let mut prices = tables.sessions.all().filter_map(|session| session.labels.get(quorus_proto::PRICES_LABEL));
        tables.rules.all().filter_map(|limit| limit.budget.as_ref()).any(|budget| budget.unit == unit)
            || prices.any(|units| units.split(' ').any(|priced| priced == unit))
    }

    /// How many tasks of each namespace wait, and how many have a lease, in the shards that this node leads.
    pub fn tasks_by_namespace(&self) -> BTreeMap<String, (u64, u64)> {
        let tables = self.inner.tables.lock();
        let mut counts: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        tables.waiting.of_namespaces().for_each(|(namespace, count)| counts.entry(namespace).or_default().0 += count);
        tables.leases.all().for_each(|lease| counts.entry(&lease.name.key.namespace).or_default().1 += 1);
        counts.into_iter().map(|(namespace, count)| (namespace.to_owned(), count)).collect()
    }

    /// True if any limit has a budget of attempts.
    pub fn counts_attempts(&self) -> bool {
        self.inner.limited.load(Ordering::Acquire) && self.inner.tables.lock().rules.counts_attempts()
    }

    /// The limits that a task counts against. Calls `info` only if limits may apply.
    pub fn limits_of<'i>(
        &self,
        step: &PlannedStep,
        task: &PlannedTask,
        input: Option<&Payload>,
        info: impl FnOnce() -> Option<std::borrow::Cow<'i, RunInfo>>,
    ) -> LimitRefs {
        if !self.inner.limited.load(Ordering::Acquire) {
            return LimitRefs::default();
        }
        let rules = self.inner.tables.lock().rules.clone();
        if !rules.concern(step, task) {
            return LimitRefs::default();
        }
        info().map(|info| rules.refs(step, task, &info, input)).unwrap_or_default()
    }

    /// The waiting tasks of each queue, or of the queue `only`, counted over the shards that this
    /// node leads.
    pub fn depths(&self, only: Option<&str>) -> BTreeMap<String, Depth> {
        self.inner.tables.lock().waiting.depths(only)
    }

    /// The limits in force on this node.
    pub fn rules(&self) -> Arc<LimitRules> {
        self.inner.tables.lock().rules.clone()
    }

    /// Makes the report for the limit coordinator. A permit that has ended is in one report only.
    /// If the report can't be sent, give it to [`Dispatcher::permits_not_told`].
    pub fn permit_report(&self) -> PermitReport {
        let mut tables = self.inner.tables.lock();
        let mut report = PermitReport::default();
        for (limits, held) in tables.permits.counts() {
            report.groups.entry(limits.clone()).or_default().held = *held;
        }
        for (limits, wanted, rank) in tables.waiting.awaiting_permits() {
            let group = report.groups.entry(limits.clone()).or_default();
            group.wanted = u32::try_from(wanted).unwrap_or(u32::MAX);
            group.rank = rank;
        }
        for (limits, ended) in tables.permits.take_ended() {
            report.groups.entry(limits).or_default().ended = ended;
        }
        report
    }

    /// Takes back a report that the limit coordinator did not answer, so that the next one has its
    /// outcomes.
    pub fn permits_not_told(&self, report: PermitReport) {
        self.inner.tables.lock().permits.repeat(report.groups.into_iter().map(|(limits, group)| (limits, group.ended)));
    }

    /// Handles granted permits: as many tasks stop waiting for permits, and wait for workers now.
    /// Permits for which no task is left are reported as unused.
    pub fn permits_granted(&self, limits: &LimitRefs, count: u32) {
        let mut sub_queues = BTreeSet::new();
        {
            let mut tables = self.inner.tables.lock();
            for granted in 0..count {
                let Some(task) = tables.waiting.pop_limited(limits) else {
                    let unused = EndedPermits { unused: count - granted, ..EndedPermits::default() };
                    tables.permits.put_back([(limits.clone(), unused)].into());
                    break;
                };
                tables.permits.reserve(task.uid, task.step.clone(), task.shard, limits.clone());
                sub_queues.insert(task.sub_queue());
                tables.waiting.push(task);
            }
        }
        self.serve_sub_queues(sub_queues);
    }

    /// Handles refused permits. Up to `count` waiting tasks fail if one of their limits demands it
    /// (`OnExceeded::Fail`), or if the budget of one is `spent` and demands it. Otherwise the tasks continue to wait.
    pub fn permits_refused(&self, limits: &LimitRefs, count: u32, spent: &BTreeSet<LimitRef>) {
        let rules = self.rules();
        let is_exempt = limits.contains(&LimitRef::compensation_marker());
        let fails = |limit: &&LimitRef| {
            let Some(spec) = rules.get(&limit.limit) else { return false };
            let budget_fails = spec.budget.as_ref().is_some_and(|budget| budget.fail) && spent.contains(*limit) && !is_exempt;
            spec.on_exceeded == OnExceeded::Fail || budget_fails
        };
        let Some(limit) = limits.iter().find(fails) else { return };
        for _ in 0..count {
            let mut tables = self.inner.tables.lock();
            let Some(task) = tables.waiting.pop_limited(limits) else { return };
            // The answer to the next report refuses the other tasks.
            let Some(permit) = self.permit_to_fail(task.shard) else { return tables.waiting.push_limited(task) };
            drop(tables);
            let command = Command::LimitExceeded { step: task.step.clone(), limit: limit.limit.clone() };
            self.ask_to_fail(task, command, permit);
        }
    }

    /// The shards that this node leads and for which a quorum acknowledged it lately.
    pub fn confirmed_shards(&self) -> Vec<u32> {
        let led = self.inner.shards.terms().into_iter().filter_map(|(shard, _)| self.inner.shards.get(shard));
        led.filter(|led| led.is_acked_within(self.inner.times.election_max)).map(|led| led.shard).collect()
    }

    /// The returned value wakes its waiters when there is something to report to the limit coordinator.
    pub fn permits_changed(&self) -> Arc<tokio::sync::Notify> {
        self.inner.tables.lock().permits.changed()
    }

    /// True if there is anything to report to the limit coordinator.
    pub fn has_permits(&self) -> bool {
        let tables = self.inner.tables.lock();
        !tables.permits.is_empty() || tables.waiting.awaiting_permits().next().is_some()
    }
}
