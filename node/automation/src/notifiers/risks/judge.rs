//! Says why a run will probably fail.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use quorus_engine::{Plan, PlannedStep, PlannedTask};
use quorus_node_leader::dispatch::SubQueue;
use quorus_node_request::wire::errors;
use quorus_node_service::{ServiceContext, earliest_end, tasks_ahead};
use quorus_node_state::{
    limits::{LimitRef, hosts, hosts_by_step},
    store::{LoadedRun, ShardStore},
};
use quorus_proto::v1::BreakerState;
use tokio::time::Instant;
use tonic::Status;

use crate::notifiers::message::definition_of;

/// How many sub-queues without workers are remembered.
const ABSENT_MAX: usize = 1_000;

/// Why a run will probably fail.
pub(super) struct Risk {
    /// One word for the kind of the reason.
    pub(super) cause: &'static str,
    /// Empty if the reason is about the whole run.
    pub(super) step: String,
    pub(super) reason: String,
}

/// Since when sub-queues are known to have no worker.
pub(super) type Absences = BTreeMap<SubQueue, Instant>;

/// Judges runs by the workers and breakers of one moment.
pub(super) struct Judge<'a> {
    api: &'a ServiceContext,
    absences: &'a mut Absences,
    served: BTreeSet<SubQueue>,
    open_breakers: BTreeSet<LimitRef>,
    /// The hosts that steps call, by the digest of their definition.
    hosts: BTreeMap<[u8; 32], BTreeMap<String, BTreeSet<String>>>,
}

impl<'a> Judge<'a> {
    pub(super) async fn new(api: &'a ServiceContext, absences: &'a mut Absences) -> Result<Self, Status> {
        let flow = api.system.flow();
        absences.retain(|sub_queue, _| api.dispatcher.has_no_worker(sub_queue, &flow));
        if absences.len() > ABSENT_MAX {
            absences.clear();
        }
        let mut open_breakers = BTreeSet::new();
        for limit in api.dispatcher.rules().all().filter(|limit| limit.breaker.is_some()) {
            let uses = api.permits.inspect(&limit.name).await?.into_values().flatten();
            let open = uses.filter(|used| matches!(used.breaker(), BreakerState::Open | BreakerState::HalfOpen));
            open_breakers.extend(open.map(|used| LimitRef { limit: limit.name.clone(), key: used.key }));
        }
        Ok(Self { api, absences, served: BTreeSet::new(), open_breakers, hosts: BTreeMap::new() })
    }

    /// True if runs must be loaded with their values, from which the keys of limits are made.
    pub(super) fn needs_values(&self) -> bool {
        !self.open_breakers.is_empty()
    }

    /// The first reason that holds. Workers get the time of a lease to come back, unless the run `is_reported` already.
    pub(super) async fn risk(
        &mut self,
        store: &ShardStore,
        plan: &Plan,
        run: &LoadedRun,
        is_reported: bool,
    ) -> Result<Option<Risk>, Status> {
        for step in tasks_ahead(plan, run) {
            let Some(task) = step.kind.task() else { continue };
            let risk =
                |cause, what: String| Ok(Some(Risk { cause, step: step.id.to_string(), reason: format!("step {} {what}", step.id) }));
            if let Some(queues) = self.without_worker(step, task, run, is_reported) {
                return risk("no_worker", format!("has no worker for the type {} on the queue {queues}", task.task_type));
            }
            if let Some(limit) = self.open_breaker(store, step, task, run)? {
                return risk("open_breaker", format!("needs the limit {limit}, whose breaker is open"));
            }
        }
        let Some(deadline) = run.head.deadline else { return Ok(None) };
        let end = earliest_end(self.api, plan, run).await.map_err(Status::unavailable)?;
        Ok(end.filter(|end| *end > deadline).map(|end| Risk {
            cause: "timeout",
            step: String::new(),
            reason: format!("its steps usually take until {end}, and it times out at {deadline}"),
        }))
    }

    /// The queues of a task and what it demands, if none of them has a worker for it.
    fn without_worker(&mut self, step: &PlannedStep, task: &PlannedTask, run: &LoadedRun, is_reported: bool) -> Option<String> {
        let route = run.steps.get(&step.id).and_then(|state| state.route.as_deref());
        if task.is_routed() && route.is_none() {
            return None;
        }
        let selectors = Arc::new(task.selectors(route).clone());
        let patience = if is_reported { std::time::Duration::ZERO } else { self.api.dispatcher.times().lease };
        let mut are_absent = true;
        for queue in task.queues(route) {
            let sub_queue =
                SubQueue { queue: queue.to_owned(), selectors: selectors.clone(), slots: task.slots, task_type: task.task_type.clone() };
            are_absent &= self.absent_since(sub_queue.of_namespace(&run.info.namespace)).is_some_and(|since| since.elapsed() >= patience);
        }
        let labels = selectors.iter().map(|(name, value)| format!(", with the label {name}={value}"));
        let demands: String = labels.chain((task.slots > 1).then(|| format!(", with {} slots", task.slots))).collect();
        are_absent.then(|| format!("{}{demands}", task.queues(route).collect::<Vec<_>>().join(" or ")))
    }

    fn absent_since(&mut self, sub_queue: SubQueue) -> Option<Instant> {
        match self.absences.entry(sub_queue) {
            Entry::Occupied(known) => Some(*known.get()),
            Entry::Vacant(new) if self.served.contains(new.key()) => None,
            Entry::Vacant(new) if self.api.dispatcher.has_no_worker(new.key(), &self.api.system.flow()) => {
                Some(*new.insert(Instant::now()))
            }
            Entry::Vacant(new) => {
                self.served.insert(new.into_key());
                None
            }
        }
    }

    /// The name of a limit whose breaker is open for this task.
    fn open_breaker(
        &mut self,
        store: &ShardStore,
        step: &PlannedStep,
        task: &PlannedTask,
        run: &LoadedRun,
    ) -> Result<Option<String>, Status> {
        if self.open_breakers.is_empty() {
            return Ok(None);
        }
        let foreseen = match self.hosts.entry(*run.digest()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let workflow = definition_of(store, run.digest()).map_err(|error| errors::internal(&error))?;
                new.insert(hosts_by_step(&quorus_language::to_json_value(&quorus_language::expanded(&workflow))))
            }
        };
        let called = || match run.steps.get(&step.id).and_then(|state| state.input.as_ref()) {
            Some(input) => hosts(Some(input)),
            None => foreseen.get(step.id.as_str()).cloned().unwrap_or_default(),
        };
        let limits = self.api.dispatcher.rules().refs_for_hosts(step, task, &run.info, called);
        Ok(limits.iter().find(|limit| self.open_breakers.contains(*limit)).map(|limit| limit.limit.clone()))
    }
}
