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

mod counts;
mod line;
mod task;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use quorus_engine::{RunUid, StepId, Timestamp};
use quorus_node_state::limits::LimitRefs;

pub use self::{
    counts::Depth,
    task::{AGE, PRIORITIES, WaitingTask},
};
use self::{
    line::{Line, in_turn},
    task::{ByExpiry, ById, BySince, Class, Entry, QueuePosition, TaskKey},
};
use super::{Selectors, SubQueue};

/// All waiting tasks of the shards that this node leads.
#[derive(Default)]
pub struct Waiting {
    next: u64,
    tasks: BTreeSet<ById>,
    classes: BTreeMap<Arc<Class>, Members>,
    sub_queues: BTreeMap<SubQueue, Line>,
    /// The keys of `sub_queues` whose tasks take several slots.
    large: BTreeSet<SubQueue>,
    /// Each line has the namespace that has got its last permit.
    awaiting_permits: BTreeMap<LimitRefs, (Line, Option<Arc<str>>)>,
    changed: BTreeSet<SubQueue>,
    /// The class of the task that has expired last.
    expired_last: Option<Arc<Class>>,
}

/// The tasks of a class.
#[derive(Default)]
struct Members {
    by_since: BTreeSet<BySince>,
    /// Those with a deadline.
    by_expiry: BTreeSet<ByExpiry>,
}

impl Members {
    fn first_expired(&self, now: Timestamp) -> Option<&Entry> {
        self.by_expiry.first().map(|first| &*first.0).filter(|first| first.expires_at <= Some(now))
    }
}

impl Waiting {
    /// Adds a task to its sub-queue. Does nothing if the task waits already. Returns the sub-queue if it was empty.
    pub fn push(&mut self, task: WaitingTask) -> Option<SubQueue> {
        let entry = self.admit(task, false)?;
        let sub_queue = &entry.class.sub_queue;
        self.note_change(sub_queue);
        if let Some(line) = self.sub_queues.get_mut(sub_queue) {
            line.insert(entry);
            return None;
        }
        if sub_queue.slots > 1 {
            self.large.insert(sub_queue.clone());
        }
        self.sub_queues.entry(sub_queue.clone()).or_default().insert(entry.clone());
        Some(sub_queue.clone())
    }

    /// Adds a task that waits for permits. Does nothing if the task waits already.
    pub fn push_limited(&mut self, task: WaitingTask) {
        if let Some(entry) = self.admit(task, true) {
            self.awaiting_permits.entry(entry.limits.clone()).or_default().0.insert(entry);
        }
    }

    /// Adds a task to all indexes but its line. `None` if it waits already.
    fn admit(&mut self, task: WaitingTask, awaits_permits: bool) -> Option<Arc<Entry>> {
        if self.contains(task.uid, &task.step) {
            return None;
        }
        self.next += 1;
        let share = |class: Class| self.classes.get_key_value(&class).map(|(known, _)| known.clone()).unwrap_or_else(|| Arc::new(class));
        let entry = Arc::new(Entry::new(task, self.next, awaits_permits, share));
        let members = self.classes.entry(entry.class.clone()).or_default();
        members.by_since.insert(BySince(entry.clone()));
        if entry.expires_at.is_some() {
            members.by_expiry.insert(ByExpiry(entry.clone()));
        }
        self.tasks.insert(ById(entry.clone()));
        Some(entry)
    }

    fn note_change(&mut self, sub_queue: &SubQueue) {
        if !self.changed.contains(sub_queue) {
            self.changed.insert(sub_queue.clone());
        }
    }

    /// Removes the first task of a sub-queue.
    pub fn pop(&mut self, sub_queue: &SubQueue) -> Option<WaitingTask> {
        let id = self.sub_queues.get(sub_queue)?.first()?.id.clone();
        Some(self.take(&id)?.task())
    }

    /// Removes the next task that waits for permits of these limits.
    pub fn pop_limited(&mut self, limits: &LimitRefs) -> Option<WaitingTask> {
        let (line, last) = self.awaiting_permits.get_mut(limits)?;
        let line = &*line;
        let next = in_turn(|| line.firsts(), last.as_deref().unwrap_or_default())?;
        let id = next.id.clone();
        *last = Some(next.class.namespace.clone());
        Some(self.take(&id)?.task())
    }

    /// Finds the next task for a worker that serves these queues, and has served the namespace `last` before. Skips sub-queues
    /// for which `can_take` is false. Returns the run, the step and the slots of the task.
    pub fn next_for(&self, queues: &[String], last: &str, can_take: impl Fn(&SubQueue) -> bool) -> Option<(RunUid, StepId, u32)> {
        if self.sub_queues.is_empty() {
            return None;
        }
        let firsts = || {
            let sub_queues = queues.iter().flat_map(|queue| self.sub_queues_of(queue)).filter(|(sub_queue, _)| can_take(sub_queue));
            sub_queues.flat_map(|(_, line)| line.firsts())
        };
        in_turn(firsts, last).map(|next| (next.id.0, next.id.1.clone(), next.class.sub_queue.slots))
    }

    /// The sub-queues of tasks with several slots whose first task comes before that of `sub_queue`. All of them if no
    /// task waits in `sub_queue`.
    pub fn large_before<'a>(&'a self, sub_queue: &'a SubQueue) -> impl Iterator<Item = &'a SubQueue> {
        self.large.iter().filter(move |large| self.first_position(sub_queue).is_none_or(|own| self.first_position(large) < Some(own)))
    }

    /// The position of the first task of a sub-queue. `None` if no task waits there.
    pub(super) fn first_position(&self, sub_queue: &SubQueue) -> Option<QueuePosition> {
        Some(self.sub_queues.get(sub_queue)?.first()?.position)
    }

    /// The sub-queue of a task, if the task takes several slots and is the first one there.
    pub fn large_with_first(&self, uid: RunUid, step: &StepId) -> Option<&SubQueue> {
        let is_first = |task: &Entry| task.id.0 == uid && task.id.1 == *step;
        self.large.iter().find(|large| self.sub_queues.get(*large).and_then(Line::first).is_some_and(is_first))
    }

    fn sub_queues_of<'a>(&'a self, queue: &'a str) -> impl Iterator<Item = (&'a SubQueue, &'a Line)> {
        // The sub-queue without selectors, with one slot and without a type sorts before the others of its queue.
        self.sub_queues.range(SubQueue::plain(queue)..).take_while(move |(sub_queue, _)| sub_queue.queue == queue)
    }

    /// Removes a task, whether it waits for a worker or for permits.
    pub fn remove(&mut self, uid: RunUid, step: &StepId) -> Option<WaitingTask> {
        Some(self.take(&(uid, step.clone()))?.task())
    }

    fn take(&mut self, id: &TaskKey) -> Option<Arc<Entry>> {
        let ById(entry) = self.tasks.take(id)?;
        let class = &entry.class;
        if let Some(members) = self.classes.get_mut(class) {
            members.by_since.remove(&BySince(entry.clone()));
            members.by_expiry.remove(&ByExpiry(entry.clone()));
            if members.by_since.is_empty() {
                self.classes.remove(class);
            }
        }
        if !class.awaits_permits {
            if self.sub_queues.get_mut(&class.sub_queue).is_some_and(|line| line.remove(&entry)) {
                self.sub_queues.remove(&class.sub_queue);
                self.large.remove(&class.sub_queue);
            }
            self.note_change(&class.sub_queue);
        } else if self.awaiting_permits.get_mut(&entry.limits).is_some_and(|(line, _)| line.remove(&entry)) {
            self.awaiting_permits.remove(&entry.limits);
        }
        Some(entry)
    }

    /// Changes what every task demands of workers.
    pub fn change_selectors(&mut self, change: impl Fn(&WaitingTask) -> Selectors) {
        for id in self.tasks.iter().map(|task| task.0.id.clone()).collect::<Vec<_>>() {
            let Some(entry) = self.take(&id) else { continue };
            let task = entry.task();
            let task = WaitingTask { selectors: change(&task), ..task };
            if entry.class.awaits_permits {
                self.push_limited(task);
            } else {
                self.push(task);
            }
        }
    }

    /// Removes the tasks of a run.
    pub fn remove_run(&mut self, uid: RunUid) {
        let of_run = self.tasks.range::<TaskKey, _>((uid, StepId::from(""))..).take_while(|task| task.0.id.0 == uid);
        for id in of_run.map(|task| task.0.id.clone()).collect::<Vec<_>>() {
            self.take(&id);
        }
    }

    /// Removes the tasks of a shard, when this node's leadership of it ends.
    pub fn remove_shard(&mut self, shard: u32) {
        let of_shard = self.classes.iter().filter(|(class, _)| class.shard == shard).flat_map(|(_, members)| &members.by_since);
        for id in of_shard.map(|task| task.0.id.clone()).collect::<Vec<_>>() {
            self.take(&id);
        }
    }

    /// Removes tasks whose deadline has passed, as long as `permit` has one for their shards. Shards, namespaces and queues take
    /// turns, also from one call to the next.
    pub fn expired<P>(&mut self, now: Timestamp, mut permit: impl FnMut(u32) -> Option<P>) -> Vec<(WaitingTask, P)> {
        let overdue = self.classes.iter().filter(|(_, members)| members.first_expired(now).is_some());
        let mut turns: VecDeque<Arc<Class>> = overdue.map(|(class, _)| class.clone()).collect();
        turns.rotate_left(turns.partition_point(|class| Some(class) <= self.expired_last.as_ref()));
        let mut expired = Vec::new();
        while let Some(class) = turns.pop_front() {
            let first = self.classes.get(&class).and_then(|members| members.first_expired(now));
            let Some((id, permit)) = first.and_then(|first| Some((first.id.clone(), permit(class.shard)?))) else { continue };
            expired.extend(self.take(&id).map(|entry| (entry.task(), permit)));
            self.expired_last = Some(class.clone());
            turns.push_back(class);
        }
        expired
    }

    /// True if the task waits for a worker or for permits.
    pub fn contains(&self, uid: RunUid, step: &StepId) -> bool {
        self.tasks.contains(&(uid, step.clone()))
    }

    /// The limits for whose permits a task waits. `None` if it does not wait for permits.
    pub fn awaited_limits(&self, uid: RunUid, step: &StepId) -> Option<&LimitRefs> {
        let ById(entry) = self.tasks.get(&(uid, step.clone()))?;
        entry.class.awaits_permits.then_some(&entry.limits)
    }

    /// Number of tasks that wait in a sub-queue.
    pub fn len(&self, sub_queue: &SubQueue) -> usize {
        self.sub_queues.get(sub_queue).map_or(0, Line::len)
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
        self.awaiting_permits.iter().filter_map(|(limits, (line, _))| Some((limits, line.len(), line.first()?.position.0)))
    }
}

#[cfg(test)]
mod tests;
