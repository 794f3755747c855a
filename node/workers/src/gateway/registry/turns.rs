//! Distributes a worker's capacity while tasks wait that take several of its slots.
//!
//! One leader must have all credits for such a task at the same time. If credits were spread as usual, each leader might
//! keep a part of them, and no task would begin. So the leaders at which tasks wait take turns. The leader whose turn it
//! is gets each slot that comes free, and the unspent credits of the others. Its turn ends when it has enough for its
//! largest task, or when it sends a task.
//!
//! Each turn ends: no other leader gets credits during it, and the task is not larger than the worker.

use quorus_proto::peer::{self, link_request::Message};

use super::WorkerRegistry;

impl WorkerRegistry {
    /// Updates `has_large_demand`.
    pub(super) fn note_large_demand(&mut self) {
        let mut demands = self.demand.values().flat_map(|demands| demands.values()).flat_map(|of_queue| of_queue.keys());
        self.has_large_demand = demands.any(|(_, slots, _)| *slots > 1);
    }

    /// True if a task waits that would take several slots of this worker.
    pub(super) fn takes_turns(&self, id: u64) -> bool {
        let waits = |session: &super::Session| self.demand.values().any(|demands| session.largest_of(Some(demands)) > 1);
        self.has_large_demand && self.sessions.get(&id).is_some_and(waits)
    }

    /// The leader whose turn it is, and the number of credits that it lacks. `None` if each leader has enough for a task.
    fn turn(&self, id: u64) -> Option<(u64, u32)> {
        let session = self.sessions.get(&id)?;
        let lacks = |node: &u64| session.largest_of(self.demand.get(node)).saturating_sub(session.idle.get(node).copied().unwrap_or(0));
        let lacking = self.links.keys().map(|node| (*node, lacks(node))).filter(|(_, lacks)| *lacks > 0);
        lacking.min_by_key(|(node, _)| (*node <= session.turn, *node))
    }

    /// Grants free slots to the leader whose turn it is, and then to the next one.
    pub(super) fn grant_in_turns(&mut self, id: u64) {
        while let Some((node, lacks)) = self.turn(id) {
            let Some(session) = self.sessions.get_mut(&id) else { return };
            let credits = lacks.min(u32::try_from(session.free()).unwrap_or(0));
            // Until the turn is complete, this leader stays the next one, also if tasks come to wait at others.
            session.turn = if credits == lacks { node } else { node.wrapping_sub(1) };
            if credits == 0 {
                return;
            }
            *session.idle.entry(node).or_default() += credits;
            self.tell(node, Message::Grant(peer::GrantCredits { session: id, credits }));
        }
    }

    /// Ends the turn of a leader that has sent a task, if it is its turn. It may spend each credit on a smaller task that
    /// comes before its largest one, and the other leaders must not wait for all of these.
    pub(super) fn end_turn(&mut self, id: u64, node: u64) {
        if self.takes_turns(id)
            && self.turn(id).is_some_and(|(turn, _)| turn == node)
            && let Some(session) = self.sessions.get_mut(&id)
        {
            session.turn = node;
        }
    }

    /// Asks the other leaders for the unspent credits that the leader whose turn it is lacks. They owe nothing for those
    /// that they have spent: a debt would be paid from the credits of their own next turn.
    pub(super) fn recall_for_turn(&self, id: u64) {
        let (Some((turn, mut lacks)), Some(session)) = (self.turn(id), self.sessions.get(&id)) else { return };
        let mut others: Vec<_> = session.idle.iter().filter(|(node, idle)| **node != turn && **idle > 0).collect();
        // Leaders at which nothing waits give first.
        others.sort_by_key(|(node, _)| session.largest_of(self.demand.get(*node)));
        for (node, idle) in others {
            let credits = lacks.min(*idle);
            lacks -= credits;
            if credits > 0 {
                self.tell(*node, Message::Recall(peer::RecallCredits { session: id, credits, unspent_only: true }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, VecDeque};

    use bytes::Bytes;
    use quorus_engine::{AttemptRef, RunUid, Token};
    use quorus_node_leader::dispatch::LeaseName;
    use quorus_node_request::routing::RunKey;
    use quorus_proto::{peer::LinkRequest, v1};
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    use super::*;

    /// A leader of the shard with its own number. It leases its tasks in their order, and keeps credits for the first.
    struct Leader {
        link: UnboundedReceiver<LinkRequest>,
        credits: u32,
        owed: u32,
        waiting: VecDeque<u32>,
        announced: BTreeMap<u32, u32>,
    }

    /// A worker, and three leaders.
    struct World {
        registry: WorkerRegistry,
        leaders: BTreeMap<u64, Leader>,
        executing: Vec<(Bytes, u32)>,
        /// The leader and the slots of each task that has begun.
        begun: Vec<(u64, u32)>,
    }

    fn lease(shard: u64, number: usize, slots: u32) -> Bytes {
        let attempt = AttemptRef { step: "s".into(), attempt: 1, token: Token(number as u64) };
        LeaseName { shard: shard as u32, key: RunKey::new("default", "r"), uid: RunUid(1), attempt, slots }.encode()
    }

    impl World {
        fn new(capacity: u32, held: Vec<Bytes>) -> Self {
            let (mut registry, mut leaders) = (WorkerRegistry::default(), BTreeMap::new());
            for node in 1..=3 {
                let (sender, link) = unbounded_channel();
                registry.link_up(node, sender);
                registry.leading(node, peer::Leading { shard: node as u32, term: 1 });
                leaders.insert(node, Leader { link, credits: 0, owed: 0, waiting: VecDeque::new(), announced: BTreeMap::new() });
            }
            registry.open(v1::RegisterWorker { queues: vec!["q".into()], capacity, held, ..Default::default() }, unbounded_channel().0);
            let mut world = Self { registry, leaders, executing: Vec::new(), begun: Vec::new() };
            world.settle();
            world
        }

        fn queue(&mut self, node: u64, slots: impl IntoIterator<Item = u32>) {
            self.leaders.get_mut(&node).unwrap().waiting.extend(slots);
        }

        /// Lets a leader handle one message, and lease what it can.
        fn step(&mut self, node: u64) {
            let leader = self.leaders.get_mut(&node).unwrap();
            let mut returned = 0;
            match leader.link.try_recv().ok().and_then(|request| request.message) {
                Some(Message::Grant(grant)) => leader.credits += grant.credits,
                Some(Message::Outcome(report)) => leader.credits += u32::from(report.credit),
                Some(Message::Recall(recall)) if recall.unspent_only => returned = recall.credits.min(leader.credits),
                Some(Message::Recall(recall)) => leader.owed = recall.credits,
                _ => {}
            }
            let paid = leader.owed.min(leader.credits - returned);
            leader.owed -= paid;
            leader.credits -= returned + paid;
            if returned + paid > 0 {
                self.registry.returned(node, peer::ReturnCredits { session: 1, credits: returned + paid });
            }
            let mut tasks = Vec::new();
            while let Some(slots) = leader.waiting.pop_front_if(|slots| *slots <= leader.credits) {
                leader.credits -= slots;
                self.begun.push((node, slots));
                tasks.push(v1::Task { lease: lease(node, self.begun.len(), slots), slots, ..Default::default() });
            }
            // As with real leaders, the new demand comes before the tasks, which wait for their commit.
            for slots in 1..=8 {
                let waiting = leader.waiting.iter().filter(|other| **other == slots).count() as u32;
                if leader.announced.insert(slots, waiting).unwrap_or(0) != waiting {
                    self.registry.demanded(node, peer::Demand { queue: "q".into(), waiting, slots, ..Default::default() });
                }
            }
            for task in tasks {
                self.executing.push((task.lease.clone(), task.slots));
                self.registry.push(node, peer::PushTask { session: 1, task: Some(task), again: false });
            }
        }

        fn settle(&mut self) {
            for _ in 0..6 {
                (1..=3).for_each(|node| self.step(node));
                while let Some(node) = self.leaders.iter().find(|(_, leader)| !leader.link.is_empty()).map(|(node, _)| *node) {
                    self.step(node);
                }
                self.registry.meet_demand();
            }
        }

        fn end(&mut self, place: usize) {
            let (lease, _) = self.executing.remove(place % self.executing.len());
            self.registry.outcome(1, v1::TaskOutcome { lease, ..Default::default() });
        }

        fn used(&self) -> u32 {
            self.executing.iter().map(|(_, slots)| slots).sum()
        }
    }

    #[test]
    fn leaders_that_each_have_too_few_slots_get_them_one_after_another() {
        let mut world = World::new(8, Vec::new());
        (1..=3).for_each(|node| world.queue(node, [4, 4]));
        for _ in 0..5 {
            world.settle();
            assert_eq!(world.used(), 8);
            world.end(0);
        }
        assert_eq!(world.begun.len(), 6);
    }

    #[test]
    fn small_tasks_of_other_leaders_do_not_starve_a_large_one_nor_the_reverse() {
        let mut world = World::new(4, Vec::new());
        world.queue(1, [1; 100]);
        world.queue(3, [1; 100]);
        world.settle();
        assert_eq!(world.used(), 4);
        world.queue(2, [4; 100]);
        for _ in 0..20 {
            world.settle();
            world.end(0);
        }
        for node in 1..=3 {
            assert!(world.begun[4..].iter().filter(|(of, _)| *of == node).count() >= 3, "{:?}", world.begun);
        }
    }

    #[test]
    fn tasks_of_all_sizes_end_and_never_take_more_slots_than_the_worker_has() {
        for seed in 0..100_u64 {
            let mut state = seed;
            let mut below = |bound: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % bound
            };
            let mut world = World::new(6, Vec::new());
            for _ in 0..30 {
                world.queue(1 + below(3), [[1, 1, 1, 2, 4, 6][below(6) as usize]]);
                (0..below(8)).for_each(|_| world.step(1 + below(3)));
                assert!(world.used() <= 6, "seed {seed}");
                if !world.executing.is_empty() {
                    world.end(below(6) as usize);
                }
            }
            world.settle();
            while !world.executing.is_empty() {
                assert!(world.used() <= 6, "seed {seed}");
                world.end(0);
                world.settle();
            }
            assert_eq!(world.begun.len(), 30, "seed {seed}");
        }
    }

    #[test]
    fn a_worker_that_comes_with_a_large_task_has_no_room_beside_it() {
        let mut world = World::new(5, vec![lease(1, 0, 4)]);
        world.queue(2, [1; 3]);
        world.settle();
        assert_eq!(world.begun, [(2, 1)]);
        assert_eq!(world.registry.slots().collect::<Vec<_>>(), [("q", 5, 5)]);
    }

    #[test]
    fn no_slots_are_gathered_for_a_task_that_is_larger_than_the_worker() {
        let mut world = World::new(4, Vec::new());
        world.queue(1, [5]);
        world.queue(2, [1; 4]);
        world.settle();
        assert_eq!(world.begun, [(2, 1); 4]);
    }
}
