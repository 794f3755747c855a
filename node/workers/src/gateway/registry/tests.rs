//! Tests of how a worker's capacity is distributed among leaders.

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;

/// A registry with links to leaders, and a worker.
struct World {
    registry: WorkerRegistry,
    leaders: BTreeMap<u64, UnboundedReceiver<LinkRequest>>,
    worker: UnboundedReceiver<Result<WorkResponse, Status>>,
}

impl World {
    /// Two leaders, and a worker with the given capacity.
    fn new(capacity: u32) -> Self {
        Self::with_leaders(&[1, 2], capacity)
    }

    fn with_leaders(nodes: &[u64], capacity: u32) -> Self {
        let (sender, worker) = unbounded_channel();
        let mut world = Self { registry: WorkerRegistry::default(), leaders: BTreeMap::new(), worker };
        nodes.iter().for_each(|node| world.link(*node));
        let register = v1::RegisterWorker { name: "w".into(), queues: vec!["q".into()], capacity, ..Default::default() };
        world.registry.open(register, sender);
        world
    }

    fn link(&mut self, node: u64) {
        let (sender, receiver) = unbounded_channel();
        self.registry.link_up(node, sender);
        self.leaders.insert(node, receiver);
    }

    /// Worker credits that were granted to a leader and recalled from it since the last call.
    fn told(&mut self, node: u64) -> (u32, u32) {
        let (mut granted, mut recalled) = (0, 0);
        while let Ok(request) = self.leaders.get_mut(&node).unwrap().try_recv() {
            match request.message {
                Some(Message::Grant(grant)) => granted += grant.credits,
                Some(Message::Recall(recall)) => recalled += recall.credits,
                _ => {}
            }
        }
        (granted, recalled)
    }

    fn demand(&mut self, node: u64, waiting: u32) {
        self.registry.demanded(node, peer::Demand { queue: "q".into(), waiting, ..Default::default() });
    }

    /// A leader spends a credit on a task.
    fn push(&mut self, node: u64) {
        let task = v1::Task { lease: node.to_string().into(), ..Default::default() };
        self.registry.push(node, peer::PushTask { session: 1, task: Some(task), again: false });
    }

    fn give_back(&mut self, node: u64, credits: u32) {
        self.registry.returned(node, peer::ReturnCredits { session: 1, credits });
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_takes_the_place_of_a_sign_of_life() {
    let (mut world, second) = (World::new(1), Duration::from_secs(1));
    world.registry.sessions.values_mut().for_each(|session| session.register.watches_node = true);
    for gets_task in [false, true, false] {
        tokio::time::advance(second).await;
        if gets_task {
            world.push(1);
        }
        world.registry.show_alive(second);
        let messages: Vec<_> = std::iter::from_fn(|| world.worker.try_recv().ok()?.ok()?.message).collect();
        assert!(matches!(messages[..], [work_response::Message::Alive(_)]) != gets_task && messages.len() == 1, "{messages:?}");
    }
}

#[test]
fn the_only_room_goes_where_tasks_wait() {
    let mut world = World::new(1);
    assert_eq!((world.told(1), world.told(2)), ((1, 0), (0, 0)));
    world.demand(2, 1);
    assert_eq!(world.told(1), (0, 1));
    world.give_back(1, 1);
    assert_eq!(world.told(2), (1, 0));
}

#[test]
fn a_worker_that_stops_during_a_recall_keeps_no_credit_at_a_leader() {
    let mut world = World::with_leaders(&[1], 4);
    world.link(2);
    assert_eq!(world.told(1), (4, 2));
    world.registry.set_capacity(1, 0);
    world.give_back(1, 2);
    assert_eq!((world.told(1), world.told(2)), ((0, 2), (0, 0)));
}

#[test]
fn all_room_goes_to_the_only_node_that_leads() {
    let mut world = World::new(4);
    assert_eq!((world.told(1), world.told(2)), ((2, 0), (2, 0)));
    world.registry.leading(2, peer::Leading { shard: 1, term: 1 });
    assert_eq!(world.told(1), (0, 2));
    world.give_back(1, 2);
    assert_eq!((world.told(1), world.told(2)), ((0, 0), (2, 0)));
    world.registry.leading(1, peer::Leading { shard: 2, term: 1 });
    assert_eq!(world.told(2), (0, 2), "two nodes lead");
}

#[test]
fn a_demand_that_was_met_does_not_hide_the_next_one() {
    let mut world = World::new(1);
    world.told(1);
    // Leader 1 has served its task with its own credit, but reports that only later.
    world.demand(1, 1);
    world.demand(2, 1);
    let asked_early = world.told(1).1;
    world.demand(1, 0);
    assert_eq!(asked_early + world.told(1).1, 1, "the credit is recalled exactly once");
    world.give_back(1, 1);
    assert_eq!(world.told(2).0, 1);
}

#[test]
fn leaders_with_endless_work_take_turns() {
    let mut world = World::new(1);
    assert_eq!(world.told(1).0, 1);
    world.demand(1, 9);
    world.demand(2, 9);
    for (has, waits) in [(1, 2), (2, 1), (1, 2)] {
        assert_eq!(world.told(has).1, 1, "the credit is recalled from the leader that has it");
        // The leader returns the credit when one of its tasks ends.
        world.give_back(has, 1);
        assert_eq!((world.told(has).0, world.told(waits).0), (0, 1));
        world.registry.meet_demand();
    }
}

/// Without credits, a leader would queue the first step of each run until a credit has come from another one.
#[test]
fn a_leader_that_comes_later_gets_its_share() {
    let mut world = World::new(6);
    assert_eq!((world.told(1), world.told(2)), ((3, 0), (3, 0)));
    world.link(3);
    for node in [1, 2] {
        assert_eq!(world.told(node), (0, 1));
        world.give_back(node, 1);
    }
    assert_eq!([1, 2, 3].map(|node| world.told(node)), [(0, 0), (0, 0), (2, 0)]);
}

/// Otherwise two leaders could take the same credit from each other for every run.
#[test]
fn the_leader_with_the_most_unspent_credits_gives_first() {
    let mut world = World::with_leaders(&[1, 2, 3], 5);
    assert_eq!([1, 2, 3].map(|node| world.told(node).0), [2, 2, 1]);
    world.push(1);
    world.push(3);
    world.demand(3, 1);
    assert_eq!([1, 2].map(|node| world.told(node).1), [0, 1]);
}

#[test]
fn a_credit_that_was_spent_before_its_recall_does_not_keep_others_from_being_recalled() {
    let mut world = World::with_leaders(&[1, 2, 3], 3);
    assert_eq!([1, 2, 3].map(|node| world.told(node).0), [1, 1, 1]);
    world.demand(3, 2);
    assert_eq!([1, 2].map(|node| world.told(node).1), [1, 0]);
    world.push(1);
    world.registry.meet_demand();
    assert_eq!([1, 2].map(|node| world.told(node).1), [0, 1]);
}

/// Otherwise a leader without credits would wait until a long task of another one has ended.
#[test]
fn a_leader_that_has_spent_a_recalled_credit_does_not_keep_busy_ones_from_taking_turns() {
    let mut world = World::with_leaders(&[1, 2, 3], 2);
    assert_eq!([1, 2, 3].map(|node| world.told(node).0), [1, 1, 0]);
    world.demand(3, 1);
    assert_eq!([1, 2].map(|node| world.told(node).1), [1, 0]);
    world.push(1);
    world.demand(2, 9);
    assert_eq!([1, 2].map(|node| world.told(node).1), [0, 1]);
    world.registry.meet_demand();
    assert_eq!(world.told(2).1, 0, "it is recalled once");
    world.give_back(2, 1);
    assert_eq!(world.told(3).0, 1);
}

#[test]
fn what_is_granted_never_exceeds_the_capacity() {
    let mut world = World::new(3);
    let granted = world.told(1).0 + world.told(2).0;
    assert_eq!(granted, 3);
    world.demand(1, 10);
    world.demand(2, 10);
    assert_eq!(world.told(1).0 + world.told(2).0, 0);
}

#[test]
fn a_drained_worker_gives_its_room_back_and_gets_it_again() {
    let mut world = World::new(2);
    assert_eq!((world.told(1).0, world.told(2).0), (1, 1));
    world.registry.set_drained(["w".to_owned()].into());
    for node in [1, 2] {
        assert_eq!(world.told(node).1, 1, "unspent credits of a drained worker are recalled");
        world.give_back(node, 1);
        assert_eq!(world.told(node).0, 0);
    }
    world.demand(1, 5);
    assert_eq!(world.told(1).0, 0);
    world.registry.set_drained(BTreeSet::new());
    assert_eq!(world.told(1).0, 2);
}

#[test]
fn room_is_not_kept_for_tasks_that_the_worker_can_not_take() {
    let mut world = World::new(1);
    world.told(1);
    let selectors: BTreeMap<String, String> = [("gpu".to_owned(), "yes".to_owned())].into();
    world.registry.demanded(2, peer::Demand { queue: "q".into(), waiting: 3, selectors, ..Default::default() });
    assert_eq!(world.told(1).1, 0, "the worker can take none of the tasks that wait there");
    world.demand(2, 1);
    assert_eq!(world.told(1).1, 1);
}

/// The names of leases can be made up from the history of a run.
#[test]
fn lines_of_a_lease_that_only_the_worker_speaks_of_wait_for_its_leader() {
    let mut world = World::new(1);
    let (sender, _worker) = unbounded_channel();
    let (mine, other) = (Bytes::from_static(b"mine"), Bytes::from_static(b"other"));
    let register = v1::RegisterWorker { name: "w".into(), held: vec![mine.clone(), other.clone()], ..Default::default() };
    let session = world.registry.open(register, sender);
    let lines = || vec![v1::LogLine { text: "x".into(), ..Default::default() }];
    for lease in [&mine, &other, &Bytes::from_static(b"unknown")] {
        assert!(world.registry.log_lines(session, lease, lines()).is_empty());
    }
    let answer = peer::RenewedLeases { session, renewed: vec![mine.clone()], lost: vec![other.clone()], ..Default::default() };
    assert_eq!(world.registry.renewed(answer), [(mine.clone(), lines())]);
    assert_eq!(world.registry.log_lines(session, &mine, lines()), lines());
    assert!(world.registry.log_lines(session, &other, lines()).is_empty());

    // Attempts that end before a heartbeat was answered: one of this worker, and one of another.
    let (sender, _worker) = unbounded_channel();
    let register = v1::RegisterWorker { name: "w".into(), held: vec![mine.clone(), other.clone()], ..Default::default() };
    let session = world.registry.open(register, sender);
    for (lease, accepted, written) in [(&mine, true, 1), (&other, false, 0)] {
        assert!(world.registry.log_lines(session, lease, lines()).is_empty());
        let ack = v1::OutcomeAck { lease: lease.clone(), accepted, ..Default::default() };
        assert_eq!(world.registry.reported(peer::ReportedOutcome { session, ack: Some(ack) }).len(), written);
    }
}

#[test]
fn a_worker_neither_ends_nor_keeps_steps_of_namespaces_that_its_key_is_not_for() {
    let mut world = World::new(1);
    let labels = [(quorus_node_leader::dispatch::NAMESPACES.to_owned(), "shop".to_owned())].into();
    let (sender, mut worker) = unbounded_channel();
    let session = world.registry.open(v1::RegisterWorker { name: "of-shop".into(), labels, capacity: 1, ..Default::default() }, sender);
    let lease = |namespace: &str| {
        let attempt = quorus_engine::AttemptRef { step: "s".into(), attempt: 1, token: quorus_engine::Token(2) };
        LeaseName {
            shard: 1,
            key: quorus_node_request::routing::RunKey::new(namespace, "r"),
            uid: quorus_engine::RunUid(3),
            attempt,
            slots: 1,
        }
        .encode()
    };
    world.registry.leading(1, peer::Leading { shard: 1, term: 1 });
    let mut told = || worker.try_recv().ok().and_then(|message| message.unwrap().message);
    for (namespace, is_foreign) in [("bank", true), ("shop", false)] {
        let leases = vec![lease(namespace)];
        world.registry.heartbeat(session, v1::Heartbeat { id: 1, leases: leases.clone(), ..Default::default() });
        let lost = v1::HeartbeatAck { id: 1, renewed: Vec::new(), lost: leases };
        assert_eq!(told(), is_foreign.then_some(work_response::Message::HeartbeatAck(lost)), "the leader answers for {namespace}");
        world.registry.outcome(session, v1::TaskOutcome { lease: lease(namespace), ..Default::default() });
        let refused = matches!(told(), Some(work_response::Message::OutcomeAck(ack)) if !ack.accepted);
        assert_eq!(refused, is_foreign, "{namespace}");
    }
}

#[tokio::test(start_paused = true)]
async fn outcomes_are_not_repeated_to_a_leader_that_still_answers_earlier_ones() {
    let mut world = World::with_leaders(&[1], 9);
    world.registry.leading(1, peer::Leading { shard: 1, term: 1 });
    let lease = |uid| {
        let attempt = quorus_engine::AttemptRef { step: "s".into(), attempt: 1, token: quorus_engine::Token::default() };
        LeaseName {
            shard: 1,
            key: quorus_node_request::routing::RunKey::new("default", "r"),
            uid: quorus_engine::RunUid(uid),
            attempt,
            slots: 1,
        }
        .encode()
    };
    for uid in 1..=4 {
        world.registry.outcome(1, v1::TaskOutcome { lease: lease(uid), ..Default::default() });
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    let mut repeated_after = async |acknowledged: Option<u128>| {
        tokio::time::advance(REPORT_AGAIN).await;
        let ack = acknowledged.map(|uid| v1::OutcomeAck { lease: lease(uid), accepted: true, ..Default::default() });
        world.registry.reported(peer::ReportedOutcome { session: 1, ack });
        world.told(1);
        world.registry.report_again();
        std::iter::from_fn(|| world.leaders.get_mut(&1).unwrap().try_recv().ok()).count()
    };
    assert_eq!(repeated_after(Some(1)).await, 0);
    assert_eq!(repeated_after(Some(3)).await, 1, "the second one was passed over");
    assert_eq!(repeated_after(None).await, 2, "the leader is silent");
}
