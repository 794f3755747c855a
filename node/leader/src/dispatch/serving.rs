//! Matches waiting tasks with free workers, and queues a task again if nothing could be decided
//! about it.
//!
//! Invariant, restored by each tick: while a task waits in a sub-queue that is not paused, no
//! session with enough credits can take it, unless it keeps them for an earlier task with several slots, or the
//! task's namespace holds its whole share. So a match is only looked for when a task becomes the first
//! of its sub-queue, and when a session gets a credit. No step looks at all tasks or at all
//! sessions.

use std::{collections::BTreeMap, time::Duration};

use quorus_engine::{Command, Rejection};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use super::{
    Dispatcher, PermitEnd, SubQueue, WaitingTask,
    tables::{Parked, Tables},
};
use crate::mailboxes::{Answer, Ask, Credit, LedShard, Refusal, Reply, Request, ReservedCredit, SessionKey};

/// How long a task is kept back after the engine failed on it, before it is queued again.
const PARKED_FOR: Duration = Duration::from_secs(1);

/// What happens to a task that was taken out of its sub-queue, once the answer to its request is
/// there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequeueDecision {
    /// Don't queue the task again: the run has decided about it.
    Done,
    /// Don't queue the task again: it does not wait any more, or the next leader finds it in the
    /// shard's state.
    Gone,
    /// Queue the task again now: the request came before the task's deadline.
    Now,
    /// Queue the task again after [`PARKED_FOR`]: the engine failed on it, and would fail in a busy
    /// loop.
    Later,
}

impl RequeueDecision {
    fn after(answer: &Result<Answer, Refusal>) -> Self {
        match answer {
            Ok(_) => Self::Done,
            // The clock was set back, or differs a little from the one that found the task overdue.
            Err(Refusal::Rejected(Rejection::TimerNotDue(_))) => Self::Now,
            Err(Refusal::Broken(_)) => Self::Later,
            Err(
                Refusal::Rejected(_)
                | Refusal::NotLeader { .. }
                | Refusal::OutcomeUnknown
                | Refusal::Ending
                | Refusal::StillExecuted(_)
                | Refusal::RequestIdReused
                | Refusal::MayBeSamePerson { .. },
            ) => Self::Gone,
        }
    }
}

impl Dispatcher {
    /// Leases the waiting tasks of a sub-queue, as long as workers have credits for them.
    pub(super) fn serve_sub_queue(&self, sub_queue: &SubQueue) {
        self.serve(|tables| tables.match_first(sub_queue));
    }

    /// Like [`Self::serve_sub_queue`], for several. They may need the same workers, so the first task of all is served first.
    pub(super) fn serve_sub_queues(&self, sub_queues: impl IntoIterator<Item = SubQueue>) {
        let mut firsts: BTreeMap<_, _> = {
            let tables = self.inner.tables.lock();
            sub_queues.into_iter().filter_map(|sub_queue| Some((tables.waiting.first_position(&sub_queue)?, sub_queue))).collect()
        };
        self.serve(|tables| {
            loop {
                let (_, sub_queue) = firsts.pop_first()?;
                if let Some(matched) = tables.match_first(&sub_queue) {
                    firsts.extend(tables.waiting.first_position(&sub_queue).map(|position| (position, sub_queue)));
                    return Some(matched);
                }
            }
        });
    }

    /// Leases waiting tasks to a worker's session, as long as it has credits.
    pub(super) fn serve_session(&self, key: SessionKey) {
        self.serve(|tables| {
            let session = tables.sessions.get(key).filter(|session| session.credits > 0 && !tables.sessions.is_drained(session))?;
            let can_take =
                |sub_queue: &SubQueue| !tables.is_paused(&sub_queue.queue) && session.can_take(sub_queue) && tables.has_room(sub_queue);
            let (uid, step, slots) = tables.waiting.next_for(&session.queues, tables.sessions.last_served(key), can_take)?;
            let credit = tables.sessions.take_from(key, slots)?;
            let Some(task) = tables.waiting.remove(uid, &step) else {
                tables.sessions.release(credit);
                return None;
            };
            tables.sessions.serve(key, &task.key.namespace);
            let share = tables.share(&task.queue, &task.key.namespace);
            Some((task, Credit { share, ..credit }))
        });
    }

    fn serve(&self, mut next: impl FnMut(&mut Tables) -> Option<(WaitingTask, Credit)>) {
        if !self.inner.grants_leases() {
            return;
        }
        loop {
            let mut tables = self.inner.tables.lock();
            let Some((task, credit)) = next(&mut tables) else {
                tables.announce();
                return;
            };
            drop(tables);
            self.ask_for_lease(task, credit);
        }
    }

    /// Asks a run for a lease as soon as its group has a permit. Workers may have far more credits than runs should decide at a time.
    fn ask_for_lease(&self, task: WaitingTask, credit: Credit) {
        let command = Command::Lease { step: task.step.clone(), worker: credit.worker.clone() };
        let credit = Some(ReservedCredit::new(self.inner.clone(), credit));
        let Some(led) = self.inner.shards.get(task.shard) else { return };
        if let Ok(permit) = led.permits.leases.clone().try_acquire_owned() {
            return self.deliver_to(&led, task, command, credit, permit);
        }
        let dispatcher = self.clone();
        quorus_tasks::short("lease-turn", async move {
            if let Ok(permit) = led.permits.leases.clone().acquire_owned().await {
                dispatcher.deliver_to(&led, task, command, credit, permit);
            }
        });
    }

    /// Asks a run to fail a task that was taken out of its sub-queue.
    pub(super) fn ask_to_fail(&self, task: WaitingTask, command: Command, permit: OwnedSemaphorePermit) {
        // Otherwise the next leader finds the task in the shard's state.
        if let Some(led) = self.inner.shards.get(task.shard) {
            self.deliver_to(&led, task, command, None, permit);
        }
    }

    /// Sends a request about a task that was taken out of its sub-queue. If nothing can be decided,
    /// the task is queued again.
    fn deliver_to(
        &self,
        led: &LedShard,
        task: WaitingTask,
        command: Command,
        credit: Option<ReservedCredit>,
        permit: OwnedSemaphorePermit,
    ) {
        let (dispatcher, term) = (self.clone(), led.term);
        let (uid, key) = (task.uid, task.key.clone());
        let reply = Reply::within(move |answer| {
            drop(permit);
            dispatcher.answered(term, task, &answer);
        });
        led.deliver(&key, Request { uid: Some(uid), ask: Ask::Command(command), credit, reply, permit: None });
    }

    /// A permit to fail a waiting task of a shard. `None` while many runs of its group are deciding about such failures.
    pub(super) fn permit_to_fail(&self, shard: u32) -> Option<OwnedSemaphorePermit> {
        self.inner.shards.get(shard)?.permits.failures.try_acquire_owned().ok()
    }

    fn answered(&self, term: u64, task: WaitingTask, answer: &Result<Answer, Refusal>) {
        let decision = RequeueDecision::after(answer);
        if decision == RequeueDecision::Done {
            return;
        }
        let first = {
            let mut tables = self.inner.tables.lock();
            // If the task is waiting again already, its permit may be a new one: keep that.
            if !tables.waiting.contains(task.uid, &task.step) {
                tables.permits.end(task.uid, &task.step, PermitEnd::Unused);
            }
            if !self.inner.shards.is_led(task.shard, term) {
                return;
            }
            match decision {
                RequeueDecision::Done | RequeueDecision::Gone => None,
                RequeueDecision::Now => tables.wait(task),
                RequeueDecision::Later => {
                    tables.parked.push(Parked { until: Instant::now() + PARKED_FOR, term, task });
                    None
                }
            }
        };
        if let Some(sub_queue) = first {
            self.serve_sub_queue(&sub_queue);
        }
    }

    /// Queues parked tasks again when their time has come. Tasks that have a permit but found no
    /// worker in time give it back, and wait for a new one.
    pub(super) fn bring_back(&self, tables: &mut Tables) {
        let now = Instant::now();
        let (due, parked) = std::mem::take(&mut tables.parked).into_iter().partition(|parked| parked.until <= now);
        tables.parked = parked;
        let due: Vec<Parked> = due;
        for Parked { term, task, .. } in due {
            if self.inner.shards.is_led(task.shard, term) {
                tables.wait(task);
            }
        }
        for (uid, step) in tables.permits.tick() {
            // While it waited for a new permit, smaller tasks would take the slots that have come free for it.
            if tables.has_credits_kept(uid, &step) {
                continue;
            }
            // A task that is not in `waiting` is being decided on, and keeps its permit.
            if let Some(task) = tables.waiting.remove(uid, &step) {
                tables.wait(task);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::{RunUid, StepId, Timestamp};

    use super::*;

    #[test]
    fn a_task_that_could_not_be_decided_on_comes_back() {
        let rejected = |rejection| Err(Refusal::Rejected(rejection));
        assert_eq!(RequeueDecision::after(&Ok(Answer { uid: RunUid(1), existing: false })), RequeueDecision::Done);
        assert_eq!(
            RequeueDecision::after(&rejected(Rejection::TimerNotDue(Timestamp(5)))),
            RequeueDecision::Now,
            "a schedule timeout was early"
        );
        assert_eq!(RequeueDecision::after(&Err(Refusal::Broken("the engine panicked".into()))), RequeueDecision::Later);
        assert_eq!(RequeueDecision::after(&rejected(Rejection::NotQueued(StepId::from("s")))), RequeueDecision::Gone);
        assert_eq!(RequeueDecision::after(&Err(Refusal::OutcomeUnknown)), RequeueDecision::Gone);
    }
}
