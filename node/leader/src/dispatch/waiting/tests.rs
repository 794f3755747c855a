//! Tests of the order of waiting tasks, of their selectors and of their deadlines.

use std::sync::Arc;

use proptest::prelude::*;
use quorus_node_request::routing::RunKey;

use super::*;

fn task(step: &str, priority: u8, deadline: Option<i64>) -> WaitingTask {
    WaitingTask {
        shard: 1,
        key: RunKey::new("default", "r"),
        uid: RunUid(1),
        step: step.into(),
        queue: "q".into(),
        selectors: Selectors::default(),
        slots: 1,
        task_type: String::new(),
        limits: LimitRefs::default(),
        priority,
        since: Timestamp(0),
        run_since: None,
        deadline: deadline.map(Timestamp),
        expires_at: deadline.map(Timestamp),
    }
}

fn plain() -> SubQueue {
    SubQueue::plain("q")
}

fn gpu() -> Selectors {
    Arc::new([("gpu".to_owned(), "yes".to_owned())].into())
}

fn order(waiting: &mut Waiting) -> Vec<String> {
    std::iter::from_fn(|| waiting.pop(&plain())).map(|task| task.step.to_string()).collect()
}

#[test]
fn tasks_leave_by_priority_then_by_arrival() {
    let mut waiting = Waiting::default();
    for (step, priority) in [("a", 3), ("b", 1), ("c", 3), ("d", 1)] {
        waiting.push(task(step, priority, None));
    }
    waiting.push(task("a", 3, None));
    assert_eq!(order(&mut waiting), ["b", "d", "a", "c"]);
    assert_eq!(waiting.len(&plain()), 0);
}

#[test]
fn a_minute_of_waiting_outweighs_a_step_of_priority() {
    let mut waiting = Waiting::default();
    waiting.push(task("old and last", 5, None));
    for (step, since) in [("early", 4 * AGE - 1), ("late", 4 * AGE + 1)] {
        waiting.push(WaitingTask { since: Timestamp(since), ..task(step, 1, None) });
    }
    assert_eq!(order(&mut waiting), ["early", "old and last", "late"]);
}

proptest! {
    /// A task is served before all tasks that come more than four minutes later, no matter how many
    /// urgent tasks arrive.
    #[test]
    fn nothing_starves(arrivals in proptest::collection::vec((0i64..10 * AGE, 1u8..=5), 1..60)) {
        let mut waiting = Waiting::default();
        for (index, (since, priority)) in arrivals.iter().enumerate() {
            waiting.push(WaitingTask { since: Timestamp(*since), ..task(&format!("s{index}"), *priority, None) });
        }
        let served: Vec<_> = std::iter::from_fn(|| waiting.pop(&plain())).collect();
        prop_assert_eq!(served.len(), arrivals.len());
        for (place, later) in served.iter().enumerate() {
            for earlier in &served[..place] {
                prop_assert!(earlier.since.0 <= later.since.0 + 4 * AGE);
                prop_assert!(earlier.rank() <= later.rank());
            }
        }
    }
}

#[test]
fn a_worker_gets_the_first_task_of_the_sub_queues_that_it_fits() {
    let mut waiting = Waiting::default();
    waiting.push(WaitingTask { selectors: gpu(), since: Timestamp(1), ..task("gpu", 3, None) });
    waiting.push(WaitingTask { since: Timestamp(2), ..task("any", 3, None) });
    let queues = ["q".to_owned()];
    let first = |labels: &[(&str, &str)]| {
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        waiting.next_for(&queues, "", |sub_queue| sub_queue.fits(&labels)).map(|(_, step, _)| step.as_str() == "gpu")
    };
    assert_eq!(first(&[("gpu", "yes"), ("zone", "a")]), Some(true));
    assert_eq!(first(&[("gpu", "no")]), Some(false));
    assert_eq!(first(&[]), Some(false));
    assert_eq!(waiting.next_for(&queues, "", |_| false), None, "the queue is paused");
}

#[test]
fn only_overdue_tasks_expire() {
    let mut waiting = Waiting::default();
    waiting.push(task("late", 3, Some(10)));
    waiting.push(task("early", 3, Some(20)));
    waiting.push(task("never", 3, None));
    waiting.push_limited(task("limited", 3, Some(10)));
    let expired: Vec<_> = waiting.expired(Timestamp(10), Some).into_iter().map(|(task, _)| task.step.to_string()).collect();
    assert_eq!(expired, ["late", "limited"]);
    assert_eq!(waiting.len(&plain()), 2);
}

#[test]
fn a_lost_shard_takes_its_tasks_along() {
    let mut waiting = Waiting::default();
    waiting.push(task("a", 3, Some(5)));
    waiting.push_limited(task("b", 3, Some(5)));
    waiting.remove_shard(1);
    assert!(waiting.pop(&plain()).is_none());
    assert!(waiting.awaiting_permits().next().is_none());
    assert!(waiting.expired(Timestamp(9), Some).is_empty());
}

#[test]
fn only_sub_queues_that_changed_are_told() {
    let mut waiting = Waiting::default();
    waiting.push(task("a", 3, None));
    waiting.push(WaitingTask { selectors: gpu(), ..task("b", 3, None) });
    assert_eq!(waiting.take_changed().len(), 2);
    assert!(waiting.take_changed().is_empty());
    waiting.pop(&plain());
    assert_eq!(waiting.take_changed().into_iter().collect::<Vec<_>>(), [plain()]);
}

#[test]
fn depth_counts_by_priority_and_knows_the_oldest() {
    let mut waiting = Waiting::default();
    waiting.push(WaitingTask { since: Timestamp(7), ..task("a", 1, None) });
    waiting.push(WaitingTask { since: Timestamp(3), selectors: gpu(), ..task("b", 5, None) });
    waiting.push_limited(WaitingTask { since: Timestamp(9), ..task("c", 5, None) });
    let depth = &waiting.depths(None)["q"];
    assert_eq!((depth.by_priority, depth.limited, depth.oldest), ([1, 0, 0, 0, 2], 1, Some(Timestamp(3))));
    assert_eq!(depth.by_selectors[&gpu()], 1);
    assert!(waiting.depths(Some("other")).is_empty());
}

#[test]
fn tasks_that_demand_something_else_still_wait_for_the_same() {
    let mut waiting = Waiting::default();
    waiting.push(task("a", 3, None));
    waiting.push(task("b", 1, Some(5)));
    waiting.push_limited(task("c", 3, None));
    waiting.change_selectors(|_| gpu());
    assert_eq!(waiting.len(&plain()), 0);
    let other = SubQueue { selectors: gpu(), ..plain() };
    let order: Vec<_> = std::iter::from_fn(|| waiting.pop(&other)).map(|task| task.step.to_string()).collect();
    assert_eq!(order, ["b", "a"]);
    assert_eq!(waiting.pop_limited(&LimitRefs::default()).map(|task| task.selectors), Some(gpu()));
}

#[test]
fn the_next_step_of_a_run_comes_before_newer_runs_but_not_before_a_better_priority() {
    let mut waiting = Waiting::default();
    let queued = |step, priority, run_since, since| WaitingTask {
        since: Timestamp(since),
        run_since: Some(Timestamp(run_since)),
        ..task(step, priority, None)
    };
    waiting.push(queued("of-new-run", 3, 99_000, 99_000));
    waiting.push(queued("of-older-run", 3, 90_000, 100_000));
    waiting.push(queued("of-oldest-run", 3, 0, 100_000));
    waiting.push(queued("urgent", 2, 100_000, 100_000));
    let order: Vec<_> = std::iter::from_fn(|| waiting.pop(&plain())).map(|task| task.step.to_string()).collect();
    assert_eq!(order, ["urgent", "of-oldest-run", "of-older-run", "of-new-run"]);
}

/// The namespaces of the next tasks of one worker, which has served `last` before.
fn turns(waiting: &mut Waiting, last: &str, count: usize) -> String {
    let mut served = vec![last.to_owned()];
    for _ in 0..count {
        let (uid, step, _) = waiting.next_for(&["q".to_owned()], served.last().unwrap(), |_| true).unwrap();
        served.push(waiting.remove(uid, &step).unwrap().key.namespace.to_string());
    }
    served[1..].concat()
}

fn of(namespace: &str, number: usize, priority: u8, since: i64) -> WaitingTask {
    WaitingTask { key: RunKey::new(namespace, "r"), since: Timestamp(since), ..task(&format!("{namespace}{number}"), priority, None) }
}

#[test]
fn namespaces_take_turns_however_long_one_has_waited() {
    for task_type in ["", "other"] {
        let mut waiting = Waiting::default();
        for number in 0..10_000 {
            waiting.push(of("b", number, 3, 0));
        }
        for (namespace, number) in [("a", 0), ("c", 0), ("c", 1)] {
            waiting.push(WaitingTask { task_type: task_type.into(), ..of(namespace, number, 3, 60 * AGE) });
        }
        assert_eq!(turns(&mut waiting, "b", 7), "cabcbbb");
        waiting.remove_shard(1);
        assert!(waiting.tasks.is_empty() && waiting.classes.is_empty() && waiting.sub_queues.is_empty());
    }
}

#[test]
fn a_namespace_with_a_later_priority_gets_no_turn_until_it_has_aged() {
    let mut waiting = Waiting::default();
    for (number, since) in [0, 1, 3 * AGE].into_iter().enumerate() {
        waiting.push(of("a", number, 1, since));
    }
    waiting.push(of("b", 0, 3, 0));
    assert_eq!(turns(&mut waiting, "a", 4), "aaba");
}

#[test]
fn a_task_comes_out_as_it_went_in() {
    let mut waiting = Waiting::default();
    let limits = [quorus_node_state::limits::LimitRef { limit: "api".into(), key: "k".into() }].into();
    let (run_since, expires_at) = (Some(Timestamp(1)), Some(Timestamp(9)));
    let given =
        WaitingTask { shard: 7, selectors: gpu(), slots: 2, task_type: "t".into(), limits, run_since, expires_at, ..of("n", 0, 2, 3) };
    waiting.push(given.clone());
    assert_eq!(waiting.pop(&given.sub_queue()), Some(given));
}

#[test]
fn tasks_expire_only_with_permits_and_namespaces_take_turns() {
    let mut waiting = Waiting::default();
    for (namespace, shard, count, deadline) in [("a", 1, 1_000, 1), ("b", 1, 2, 2), ("c", 2, 5, 1)] {
        for number in 0..count {
            waiting.push(WaitingTask { shard, expires_at: Some(Timestamp(deadline)), ..of(namespace, number, 3, 0) });
        }
    }
    let mut expire = |most| {
        let mut permits = 0..most;
        let expired = waiting.expired(Timestamp(2), |shard| if shard == 1 { permits.next() } else { None });
        expired.iter().map(|(task, _)| &*task.key.namespace).collect::<String>()
    };
    assert_eq!([1, 1, 4].map(&mut expire), ["a", "b", "abaa"]);
    assert_eq!(waiting.of_namespaces().collect::<Vec<_>>(), [("a", 996), ("c", 5)]);
}
