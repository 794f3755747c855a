//! Tasks that wait for a worker, in sub-queues, and tasks that first wait for permits of their
//! limits.
//!
//! **Ageing.** The rank of a task is the time at which it began to wait, plus one [`AGE`] for each
//! step of priority below the first. The task with the lowest rank is served first. So one minute
//! of waiting outweighs one step of priority: a task of priority 5 is served before every task of
//! priority 1 that comes more than four minutes later, and every task is served at some time. A
//! rank never changes, so each operation takes logarithmic time.
//!
//! **Accepted runs go first.** The first tasks of a run count as waiting since the run started. Otherwise each next step
//! would queue behind the first steps of all newer runs, and during an overload hardly a run would end. Later tasks
//! get no such head start, so a long loop can't keep new runs out.
//!
//! **Namespaces take turns.** Each namespace has a first task. The one with the lowest rank sets the priority. Of the namespaces
//! whose first task has at least that priority, a worker serves the one whose name follows that which it served last.
//! Permits of limits are given in the same way.
//!
//! This state is only in memory. A new leader rebuilds it from the `open` index of its shard.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::{RunUid, StepId, Timestamp};
use quorus_node_request::routing::RunKey;
use quorus_node_state::limits::LimitRefs;

use super::{Selectors, SubQueue};

/// The waiting time that outweighs one step of priority, in milliseconds.
pub const AGE: i64 = 60_000;
/// The most that a task gains by keeping the place of its run, in milliseconds. Less than a step of priority.
const HEAD_START_MAX: i64 = AGE / 2;

/// Number of priorities. Priority 1 is the first.
pub const PRIORITIES: usize = 5;

/// A task that waits for a worker or for permits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingTask {
    /// The shard that owns the run.
    pub shard: u32,
    /// Namespace and id of the run.
    pub key: RunKey,
    /// Unique id of the run. A run id can be used again, this id can't.
    pub uid: RunUid,
    /// The step that the task is for.
    pub step: StepId,
    /// The queue that workers must serve to get the task.
    pub queue: String,
    /// Labels that the worker must have.
    pub selectors: Selectors,
    /// How many of the worker's slots the task takes. At least 1.
    pub slots: u32,
    /// Type of the task, which the worker must know.
    pub task_type: String,
    /// Limits that the task counts against.
    pub limits: LimitRefs,
    /// Priority from 1 (first) to 5 (last).
    pub priority: u8,
    /// When the task began to wait.
    pub since: Timestamp,
    /// When the run started, if the task keeps the place of its run.
    pub run_since: Option<Timestamp>,
    /// When the task fails if no worker has leased it. `None`: never.
    pub deadline: Option<Timestamp>,
    /// When this node acts on the deadline. Later than `deadline` if the clock of another machine
    /// set it.
    pub expires_at: Option<Timestamp>,
}

impl WaitingTask {
    fn id(&self) -> TaskKey {
        (self.uid, self.step.clone())
    }

    fn rank(&self) -> i64 {
        let head_start = self.run_since.map_or(0, |started| self.since.0.saturating_sub(started.0).clamp(0, HEAD_START_MAX));
        (self.since.0 - head_start).saturating_add(AGE * i64::from(self.priority.saturating_sub(1)))
    }

    /// The sub-queue in which the task waits for a worker, once it has its permits.
    pub fn sub_queue(&self) -> SubQueue {
        SubQueue { queue: self.queue.clone(), selectors: self.selectors.clone(), slots: self.slots, task_type: self.task_type.clone() }
    }
}

type TaskKey = (RunUid, StepId);
/// Rank of the task, then its number in the order of arrival. The lowest position is served first.
pub(super) type QueuePosition = (i64, u64);

/// The sub-queue and the limits that a task waits for, and its position among the tasks that wait for the same.
#[derive(Clone)]
enum WaitingFor {
    SubQueue(SubQueue, QueuePosition),
    Permits(LimitRefs, QueuePosition),
}

fn remove_position(by_namespace: &mut BTreeMap<String, BTreeSet<QueuePosition>>, task: &WaitingTask, position: QueuePosition) {
    if by_namespace.get_mut(&*task.key.namespace).is_some_and(|positions| positions.remove(&position) && positions.is_empty()) {
        by_namespace.remove(&*task.key.namespace);
    }
}

/// Chooses among the first tasks of the namespaces. `last` is the namespace that was served last.
fn in_turn<'a, I: Iterator<Item = (&'a QueuePosition, &'a WaitingTask)>>(firsts: impl Fn() -> I, last: &str) -> Option<&'a WaitingTask> {
    let (_, oldest) = firsts().min_by_key(|(position, _)| **position)?;
    let due = firsts().filter(|(_, task)| task.priority <= oldest.priority);
    due.min_by_key(|&(position, task)| (*task.key.namespace <= *last, &task.key.namespace, *position)).map(|(_, task)| task)
}

/// All waiting tasks of the shards that this node leads.
#[derive(Default)]
pub struct Waiting {
    next: u64,
    sub_queues: BTreeMap<SubQueue, BTreeMap<QueuePosition, WaitingTask>>,
    /// The positions by namespace, for each sub-queue that has had tasks of several namespaces since it was empty.
    mixed: BTreeMap<SubQueue, BTreeMap<String, BTreeSet<QueuePosition>>>,
    /// The keys of `sub_queues` whose tasks take several slots.
    large: BTreeSet<SubQueue>,
    awaiting_permits: BTreeMap<LimitRefs, BTreeMap<QueuePosition, WaitingTask>>,
    /// For each key of `awaiting_permits`: the positions by namespace, and the namespace that has got the last permit.
    permit_turns: BTreeMap<LimitRefs, (BTreeMap<String, BTreeSet<QueuePosition>>, String)>,
    waiting_for: BTreeMap<TaskKey, WaitingFor>,
    deadlines: BTreeSet<(Timestamp, RunUid, StepId)>,
    changed: BTreeSet<SubQueue>,
}

/// The waiting tasks of one queue, counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Depth {
    /// Number of tasks by priority. Index 0 is priority 1.
    pub by_priority: [u64; PRIORITIES],
    /// Number of tasks that wait for permits. They are also in `by_priority`.
    pub limited: u64,
    /// When the task that waits longest began to wait.
    pub oldest: Option<Timestamp>,
    /// Number of tasks by the worker labels that they demand. Tasks without demands are left out.
    pub by_selectors: BTreeMap<Selectors, u64>,
}

impl Depth {
    /// Number of waiting tasks.
    pub fn total(&self) -> u64 {
        self.by_priority.iter().sum()
    }

    fn count(&mut self, task: &WaitingTask) {
        let priority = usize::from(task.priority.max(1)) - 1;
        self.by_priority[priority.min(PRIORITIES - 1)] += 1;
        self.oldest = Some(self.oldest.map_or(task.since, |oldest| oldest.min(task.since)));
        if !task.selectors.is_empty() {
            *self.by_selectors.entry(task.selectors.clone()).or_default() += 1;
        }
    }
}

impl Waiting {
    /// Adds a task to its sub-queue. Does nothing if the task waits already. Returns true if the
    /// sub-queue was empty.
    pub fn push(&mut self, task: WaitingTask) -> bool {
        if self.waiting_for.contains_key(&task.id()) {
            return false;
        }
        let (sub_queue, position) = (task.sub_queue(), self.admit(&task));
        self.waiting_for.insert(task.id(), WaitingFor::SubQueue(sub_queue.clone(), position));
        self.changed.insert(sub_queue.clone());
        if sub_queue.slots > 1 {
            self.large.insert(sub_queue.clone());
        }
        if let Some((_, first)) = self.sub_queues.get(&sub_queue).and_then(BTreeMap::first_key_value)
            && (first.key.namespace != task.key.namespace || self.mixed.contains_key(&sub_queue))
        {
            let so_far = || [(first.key.namespace.to_string(), self.sub_queues[&sub_queue].keys().copied().collect())].into();
            let positions = self.mixed.entry(sub_queue.clone()).or_insert_with(so_far);
            positions.entry(task.key.namespace.to_string()).or_default().insert(position);
        }
        let tasks = self.sub_queues.entry(sub_queue).or_default();
        tasks.insert(position, task);
        tasks.len() == 1
    }

    /// Adds a task that waits for permits. Does nothing if the task waits already.
    pub fn push_limited(&mut self, task: WaitingTask) {
        if self.waiting_for.contains_key(&task.id()) {
            return;
        }
        let position = self.admit(&task);
        self.waiting_for.insert(task.id(), WaitingFor::Permits(task.limits.clone(), position));
        self.permit_turns.entry(task.limits.clone()).or_default().0.entry(task.key.namespace.to_string()).or_default().insert(position);
        self.awaiting_permits.entry(task.limits.clone()).or_default().insert(position, task);
    }

    fn admit(&mut self, task: &WaitingTask) -> QueuePosition {
        if let Some(deadline) = task.expires_at {
            self.deadlines.insert((deadline, task.uid, task.step.clone()));
        }
        self.next += 1;
        (task.rank(), self.next)
    }

    /// Removes the first task of a sub-queue.
    pub fn pop(&mut self, sub_queue: &SubQueue) -> Option<WaitingTask> {
        let (_, task) = self.sub_queues.get(sub_queue)?.first_key_value()?;
        let (uid, step) = task.id();
        self.remove(uid, &step)
    }

    /// Removes the next task that waits for permits of these limits.
    pub fn pop_limited(&mut self, limits: &LimitRefs) -> Option<WaitingTask> {
        let (tasks, (positions, last)) = self.awaiting_permits.get(limits).zip(self.permit_turns.get_mut(limits))?;
        let task = in_turn(|| positions.values().filter_map(|positions| tasks.get_key_value(positions.first()?)), last)?;
        *last = task.key.namespace.to_string();
        let (uid, step) = task.id();
        self.remove(uid, &step)
    }

    /// Finds the next task for a worker that serves these queues, and has served the namespace `last` before. Skips sub-queues
    /// for which `can_take` is false.
    pub fn next_for<'a>(&'a self, queues: &'a [String], last: &str, can_take: impl Fn(&SubQueue) -> bool) -> Option<&'a WaitingTask> {
        if self.sub_queues.is_empty() {
            return None;
        }
        let firsts = || {
            let sub_queues = queues.iter().flat_map(|queue| self.sub_queues_of(queue)).filter(|(sub_queue, _)| can_take(sub_queue));
            sub_queues.flat_map(|(sub_queue, tasks)| {
                let by_namespace = self.mixed.get(sub_queue).into_iter().flat_map(BTreeMap::values);
                tasks.first_key_value().into_iter().chain(by_namespace.filter_map(|positions| tasks.get_key_value(positions.first()?)))
            })
        };
        in_turn(firsts, last)
    }

    /// The sub-queues of tasks with several slots whose first task comes before that of `sub_queue`. All of them if no
    /// task waits in `sub_queue`.
    pub fn large_before<'a>(&'a self, sub_queue: &'a SubQueue) -> impl Iterator<Item = &'a SubQueue> {
        self.large.iter().filter(move |large| self.first_position(sub_queue).is_none_or(|own| self.first_position(large) < Some(own)))
    }

    /// The position of the first task of a sub-queue. `None` if no task waits there.
    pub(super) fn first_position(&self, sub_queue: &SubQueue) -> Option<QueuePosition> {
        self.sub_queues.get(sub_queue)?.keys().next().copied()
    }

    /// The sub-queue of a task, if the task takes several slots and is the first one there.
    pub fn large_with_first(&self, uid: RunUid, step: &StepId) -> Option<&SubQueue> {
        let is_first = |task: &WaitingTask| task.uid == uid && task.step == *step;
        self.large.iter().find(|large| self.sub_queues.get(*large).and_then(|tasks| tasks.values().next()).is_some_and(is_first))
    }

    fn sub_queues_of<'a>(&'a self, queue: &'a str) -> impl Iterator<Item = (&'a SubQueue, &'a BTreeMap<QueuePosition, WaitingTask>)> {
        // The sub-queue without selectors, with one slot and without a type sorts before the others of its queue.
        self.sub_queues.range(SubQueue::plain(queue)..).take_while(move |(sub_queue, _)| sub_queue.queue == queue)
    }

    /// Removes a task, whether it waits for a worker or for permits.
    pub fn remove(&mut self, uid: RunUid, step: &StepId) -> Option<WaitingTask> {
        let task = match self.waiting_for.remove(&(uid, step.clone()))? {
            WaitingFor::SubQueue(sub_queue, position) => {
                let tasks = self.sub_queues.get_mut(&sub_queue)?;
                let task = tasks.remove(&position)?;
                if tasks.is_empty() {
                    self.sub_queues.remove(&sub_queue);
                    self.large.remove(&sub_queue);
                    self.mixed.remove(&sub_queue);
                } else if let Some(by_namespace) = self.mixed.get_mut(&sub_queue) {
                    remove_position(by_namespace, &task, position);
                }
                self.changed.insert(sub_queue);
                task
            }
            WaitingFor::Permits(limits, position) => {
                let tasks = self.awaiting_permits.get_mut(&limits)?;
                let task = tasks.remove(&position)?;
                if tasks.is_empty() {
                    self.awaiting_permits.remove(&limits);
                    self.permit_turns.remove(&limits);
                } else if let Some((by_namespace, _)) = self.permit_turns.get_mut(&limits) {
                    remove_position(by_namespace, &task, position);
                }
                task
            }
        };
        if let Some(deadline) = task.expires_at {
            self.deadlines.remove(&(deadline, uid, step.clone()));
        }
        Some(task)
    }

    /// Changes what every task demands of workers.
    pub fn change_selectors(&mut self, change: impl Fn(&WaitingTask) -> Selectors) {
        for (uid, step) in self.waiting_for.keys().cloned().collect::<Vec<_>>() {
            let awaits_permits = self.awaited_limits(uid, &step).is_some();
            let Some(task) = self.remove(uid, &step) else { continue };
            let task = WaitingTask { selectors: change(&task), ..task };
            if awaits_permits {
                self.push_limited(task);
            } else {
                self.push(task);
            }
        }
    }

    /// Removes the tasks of a run.
    pub fn remove_run(&mut self, uid: RunUid) -> Vec<WaitingTask> {
        let of_run = self.waiting_for.range((uid, StepId::from(""))..).take_while(|((other, _), _)| *other == uid);
        let steps: Vec<_> = of_run.map(|((_, step), _)| step.clone()).collect();
        steps.iter().filter_map(|step| self.remove(uid, step)).collect()
    }

    /// Removes the tasks of a shard, when this node's leadership of it ends.
    pub fn remove_shard(&mut self, shard: u32) {
        let gone: Vec<_> = self.all().filter(|task| task.shard == shard).map(WaitingTask::id).collect();
        for (uid, step) in gone {
            self.remove(uid, &step);
        }
    }

    /// All tasks, whether they wait for workers or for permits.
    pub fn all(&self) -> impl Iterator<Item = &WaitingTask> {
        self.sub_queues.values().chain(self.awaiting_permits.values()).flat_map(BTreeMap::values)
    }

    /// Removes the tasks whose deadline has passed.
    pub fn expired(&mut self, now: Timestamp) -> Vec<WaitingTask> {
        let mut expired = Vec::new();
        while let Some((deadline, uid, step)) = self.deadlines.first().cloned() {
            if deadline > now {
                break;
            }
            match self.remove(uid, &step) {
                Some(task) => expired.push(task),
                None => {
                    self.deadlines.pop_first();
                }
            }
        }
        expired
    }

    /// True if the task waits for a worker or for permits.
    pub fn contains(&self, uid: RunUid, step: &StepId) -> bool {
        self.waiting_for.contains_key(&(uid, step.clone()))
    }

    /// The limits for whose permits a task waits. `None` if it does not wait for permits.
    pub fn awaited_limits(&self, uid: RunUid, step: &StepId) -> Option<&LimitRefs> {
        match self.waiting_for.get(&(uid, step.clone()))? {
            WaitingFor::Permits(limits, _) => Some(limits),
            WaitingFor::SubQueue(..) => None,
        }
    }

    /// Number of tasks that wait in a sub-queue.
    pub fn len(&self, sub_queue: &SubQueue) -> usize {
        self.sub_queues.get(sub_queue).map_or(0, BTreeMap::len)
    }

    /// All sub-queues with waiting tasks, and their lengths.
    pub fn lengths(&self) -> impl Iterator<Item = (&SubQueue, usize)> {
        self.sub_queues.iter().map(|(sub_queue, tasks)| (sub_queue, tasks.len()))
    }

    /// The sub-queues whose length may have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<SubQueue> {
        std::mem::take(&mut self.changed)
    }

    /// Marks all sub-queues of a queue as changed.
    pub fn touch(&mut self, queue: &str) {
        let sub_queues: Vec<_> = self.sub_queues_of(queue).map(|(sub_queue, _)| sub_queue.clone()).collect();
        self.changed.extend(sub_queues);
    }

    /// The tasks that wait for permits: their limits, how many they are, and the rank of the first.
    pub fn awaiting_permits(&self) -> impl Iterator<Item = (&LimitRefs, usize, i64)> {
        self.awaiting_permits.iter().filter_map(|(limits, tasks)| Some((limits, tasks.len(), tasks.first_key_value()?.0.0)))
    }

    /// The number of waiting tasks for each sub-queue and namespace.
    pub fn by_namespace(&self) -> BTreeMap<SubQueue, u64> {
        let mut counts = BTreeMap::new();
        for (sub_queue, tasks) in &self.sub_queues {
            match (self.mixed.get(sub_queue), tasks.values().next()) {
                (Some(mixed), _) => {
                    counts.extend(mixed.iter().map(|(namespace, tasks)| (sub_queue.of_namespace(namespace), tasks.len() as u64)))
                }
                (None, first) => counts.extend(first.map(|first| (sub_queue.of_namespace(&first.key.namespace), tasks.len() as u64))),
            }
        }
        for task in self.awaiting_permits.values().flat_map(BTreeMap::values) {
            *counts.entry(task.sub_queue().of_namespace(&task.key.namespace)).or_default() += 1;
        }
        counts
    }

    /// The waiting tasks of each queue, or of the queue `only`, counted for operators. Visits every
    /// waiting task.
    pub fn depths(&self, only: Option<&str>) -> BTreeMap<String, Depth> {
        let mut depths: BTreeMap<String, Depth> = BTreeMap::new();
        let wanted = |queue: &str| only.is_none_or(|only| only == queue);
        for task in self.sub_queues.iter().filter(|(sub_queue, _)| wanted(&sub_queue.queue)).flat_map(|(_, tasks)| tasks.values()) {
            depths.entry(task.queue.clone()).or_default().count(task);
        }
        for task in self.awaiting_permits.values().flat_map(BTreeMap::values).filter(|task| wanted(&task.queue)) {
            let depth = depths.entry(task.queue.clone()).or_default();
            depth.count(task);
            depth.limited += 1;
        }
        depths
    }
}

#[cfg(test)]
mod tests;
