//! Tests that the built-in worker does what the rules of leases decide. The rules themselves are
//! tested in `quorus_lease`.

use quorus_proto::v1::task_outcome::Result as Ending;
use serde_json::json;

use super::*;
use crate::executors::{
    attempt::payload,
    testing::{Bench, Stub},
};

const LEASE: Duration = Duration::from_secs(30);

struct World {
    worker: BuiltinWorker,
    reports: UnboundedReceiver<Report>,
    task: v1::Task,
}

impl World {
    fn new(task_type: &str, request: &serde_json::Value) -> Self {
        let bench = Bench::new(task_type, request);
        let (worker, reports) = BuiltinWorker::new(bench.services, LEASE, 8);
        Self { worker, reports, task: bench.task }
    }

    fn start(&mut self) {
        self.worker.receive(work_response::Message::Task(self.task.clone()));
    }

    fn cancel(&mut self) {
        let cancel = v1::CancelTask { lease: self.task.lease.clone(), grace_ms: 1000, ..Default::default() };
        self.worker.receive(work_response::Message::Cancel(cancel));
    }

    fn acknowledge_outcome(&mut self) {
        let ack = v1::OutcomeAck { lease: self.task.lease.clone(), accepted: true, ..Default::default() };
        self.worker.receive(work_response::Message::OutcomeAck(ack));
    }

    /// Handles reports until one of them leads to messages for the gateway.
    async fn says(&mut self) -> Vec<Message> {
        loop {
            let said = self.worker.take_outbox();
            if !said.is_empty() {
                return said;
            }
            let report = self.reports.recv().await.unwrap();
            self.worker.report(report);
        }
    }

    /// Handles reports until the attempt has ended.
    async fn end(&mut self) {
        let mut ended = false;
        while !ended {
            let report = self.reports.recv().await.unwrap();
            ended = matches!(report, Report::Ended { .. });
            self.worker.report(report);
        }
    }
}

/// A worker with a `gate` step that never ends and makes no calls.
fn endless() -> World {
    World::new("quorus.gate", &json!({"queries": {}, "single": false, "condition": "false", "interval_ms": 3_600_000}))
}

#[tokio::test]
async fn an_attempt_is_executed_once_and_its_outcome_kept_until_it_is_acknowledged() {
    let stub = Stub::start().await;
    let mut world = World::new("quorus.http", &json!({"url": format!("{}/ok", stub.base()), "allow_private": true}));
    world.start();
    world.start();
    let said = world.says().await;
    let [Message::Outcome(v1::TaskOutcome { result: Some(Ending::Succeeded(_)), .. })] = &said[..] else { panic!("{said:?}") };
    world.start();
    assert_eq!(world.worker.take_outbox(), said, "a copy of the task gets the outcome again");
    world.acknowledge_outcome();
    world.start();
    assert!(world.worker.leases.is_empty() && world.worker.take_outbox().is_empty(), "a late copy of the task is dropped");
    assert_eq!(stub.requests().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_is_stopped_without_an_outcome_when_its_lease_is_lost_or_not_renewed_in_time() {
    for lost in [true, false] {
        let mut world = endless();
        world.start();
        if lost {
            let ack = v1::HeartbeatAck { id: 0, renewed: Vec::new(), lost: vec![world.task.lease.clone()] };
            world.worker.receive(work_response::Message::HeartbeatAck(ack));
        } else {
            let at = world.worker.next_tick().unwrap();
            assert!(at < Instant::now() + LEASE / 2, "the first heartbeat comes long before the deadline");
            tokio::time::advance(LEASE * 3 / 4).await;
            world.worker.tick();
        }
        assert!(world.worker.leases.is_empty() && world.worker.running.is_empty());
        world.end().await;
        assert!(world.worker.take_outbox().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_an_answer_asks_again_at_its_own_node_and_takes_a_late_answer() {
    let mut world = endless();
    world.start();
    let mut beats = Vec::new();
    while beats.len() < 5 {
        let at = world.worker.next_tick().unwrap();
        assert!(at > Instant::now(), "the worker waits between its heartbeats");
        tokio::time::advance(at - Instant::now()).await;
        world.worker.tick();
        beats.extend(world.worker.take_outbox());
    }
    let Message::Heartbeat(first) = &beats[0] else { panic!("{beats:?}") };
    let ack = v1::HeartbeatAck { id: first.id, renewed: first.leases.clone(), lost: Vec::new() };
    world.worker.receive(work_response::Message::HeartbeatAck(ack));
    tokio::time::advance(LEASE * 3 / 4 - world.worker.now()).await;
    world.worker.tick();
    assert!(!world.worker.leases.is_empty(), "the lease was renewed");
}

#[tokio::test]
async fn a_call_waits_until_its_checkpoint_is_stored() {
    let stub = Stub::start().await;
    let request = json!({"url": format!("{}/ok", stub.base()), "allow_private": true, "on_crash": "fail"});
    let mut world = World::new("quorus.http", &request);
    world.start();
    let Some(Message::Heartbeat(first)) = world.says().await.pop() else { panic!("no heartbeat") };
    assert!(first.progress[0].checkpoint.is_some());
    assert!(stub.requests().is_empty(), "no call is made before the checkpoint is stored");
    let ack = v1::HeartbeatAck { id: first.id, renewed: first.leases.clone(), lost: Vec::new() };
    world.worker.receive(work_response::Message::HeartbeatAck(ack));
    let Some(Message::Heartbeat(second)) = world.says().await.pop() else { panic!("no heartbeat") };
    assert_ne!(second.progress, first.progress, "the next checkpoint tells that the call was answered");
    assert_eq!(stub.requests().len(), 1);
}

#[tokio::test]
async fn a_drained_worker_gives_back_what_it_holds_and_takes_nothing() {
    let mut world = endless();
    world.start();
    world.worker.follow(&[Obstacle::Drained].into());
    let said = world.worker.take_outbox();
    assert_eq!(said, [Message::Capacity(v1::SetCapacity { capacity: 0 })]);
    let said = world.says().await;
    let [Message::Outcome(v1::TaskOutcome { result: Some(Ending::Released(released)), .. })] = &said[..] else { panic!("{said:?}") };
    assert_eq!(released.checkpoint, Some(payload(&json!({"ms": 0}))));
    assert!(!world.worker.is_done());
    world.acknowledge_outcome();
    assert!(world.worker.is_done());
}

#[tokio::test]
async fn while_the_disk_hangs_attempts_go_on_and_afterwards_new_ones_are_taken() {
    let mut world = endless();
    world.start();
    world.worker.receive(work_response::Message::Drain(v1::Drain {}));
    world.worker.follow(&[Obstacle::DiskHangs].into());
    assert_eq!(*world.worker.running[&world.task.lease].stop.borrow(), None);
    world.worker.follow(&BTreeSet::new());
    assert_eq!(world.worker.take_outbox(), [0, 8].map(|capacity| Message::Capacity(v1::SetCapacity { capacity })));
}

#[tokio::test]
async fn a_cancelled_attempt_ends_with_an_outcome() {
    let mut world = endless();
    world.start();
    world.cancel();
    let said = world.says().await;
    let [Message::Outcome(v1::TaskOutcome { result: Some(Ending::Cancelled(_)), .. })] = &said[..] else { panic!("{said:?}") };
}

#[tokio::test]
async fn what_is_to_stop_and_never_came_is_given_back_and_its_task_is_not_executed() {
    let mut world = endless();
    world.cancel();
    let said = world.worker.take_outbox();
    let [Message::Outcome(v1::TaskOutcome { lease, result: Some(Ending::Released(_)), .. })] = &said[..] else { panic!("{said:?}") };
    assert_eq!(*lease, world.task.lease);
    world.start();
    assert!(world.worker.running.is_empty());
    assert_eq!(world.worker.take_outbox(), said, "the task is given back again");
}
