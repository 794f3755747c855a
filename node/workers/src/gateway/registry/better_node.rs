//! Tells a busy worker where its tasks come from, if this node leads no shard and only passes them on.
//!
//! A node that leads any shard sends no worker away. So a worker moves only after leaderships have moved.

use std::time::Duration;

use quorus_proto::v1::{self, work_response};
use tokio::time::Instant;

use super::{WorkerRegistry, send};

/// A worker with fewer tasks would gain nothing from a new stream.
const TASKS_MIN: u32 = 32;
/// The pause before a worker that has stayed is told again.
const TELL_AGAIN: Duration = Duration::from_secs(5);

/// The tasks of other nodes that a session has got since its worker was last told.
#[derive(Default)]
pub(super) struct PassedOn {
    tasks: u32,
    told_at: Option<Instant>,
}

impl WorkerRegistry {
    /// Counts a task that another node than `me` has sent for a session. `address` returns the address of that node.
    pub fn passed_on(&mut self, id: u64, me: u64, address: impl FnOnce() -> Option<String>) {
        let Some(session) = self.sessions.get_mut(&id).filter(|session| session.register.follows_leaders) else { return };
        let passed = &mut session.passed_on;
        passed.tasks += 1;
        if passed.tasks < TASKS_MIN {
            return;
        }
        passed.tasks = 0;
        if passed.told_at.is_some_and(|at| at.elapsed() < TELL_AGAIN) || self.leaders.values().any(|(_, leader)| *leader == me) {
            return;
        }
        if let Some(address) = address() {
            passed.told_at = Some(Instant::now());
            send(&session.worker, work_response::Message::BetterNode(v1::BetterNode { address }));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::peer;
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_node_that_leads_nothing_sends_away_a_busy_worker_that_has_asked_for_it() {
        let mut registry = WorkerRegistry::default();
        let (sender, mut received) = unbounded_channel();
        let mut open = |follows_leaders| registry.open(v1::RegisterWorker { follows_leaders, ..Default::default() }, sender.clone());
        let (follows, stays) = (open(true), open(false));
        let mut told = |registry: &mut WorkerRegistry, session, tasks| {
            (0..tasks).for_each(|_| registry.passed_on(session, 1, || Some("n2:7401".to_owned())));
            std::iter::from_fn(|| received.try_recv().ok()).count()
        };
        assert_eq!(told(&mut registry, stays, 10 * TASKS_MIN), 0);
        assert_eq!(told(&mut registry, follows, TASKS_MIN - 1), 0);
        assert_eq!(told(&mut registry, follows, 10 * TASKS_MIN), 1);
        tokio::time::advance(TELL_AGAIN).await;
        registry.leading(1, peer::Leading { shard: 7, term: 1 });
        assert_eq!(told(&mut registry, follows, TASKS_MIN), 0);
        registry.leading(2, peer::Leading { shard: 7, term: 2 });
        assert_eq!(told(&mut registry, follows, TASKS_MIN), 1);
    }
}
