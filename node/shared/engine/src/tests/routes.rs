//! Queues and selectors with expressions.

use std::sync::Arc;

use serde_json::{Value, json};

use super::world::World;
use crate::{
    Command, Definition, Kind, Millis, PlanRef, Policies, Policy, PolicyDefinition, PolicyMode, PolicyPoint, PoolDefinition, Principal,
    Rejection, StepDefinition, StepStatus, TaskDefinition, failure_type, plan,
};

fn workflow(task: TaskDefinition) -> Definition {
    let step = StepDefinition { id: "a".into(), kind: Some(Kind::Task(task)), ..StepDefinition::default() };
    Definition { name: "w".to_owned(), steps: vec![step], ..Definition::default() }
}

fn task(queue: &str, region: &str) -> TaskDefinition {
    let selectors = [("region".to_owned(), region.to_owned()), ("os".to_owned(), "linux".to_owned())].into();
    TaskDefinition { task_type: "t".into(), queue: queue.into(), selectors, ..TaskDefinition::default() }
}

fn started(task: TaskDefinition, input: &Value) -> World {
    let mut world = World::of(&workflow(task), input);
    world.start();
    world
}

#[test]
fn a_task_waits_in_the_computed_queue_with_the_computed_selectors() {
    let world = started(task("deploy-${input.stage}", "${input.region}"), &json!({"stage": "test", "region": 7}));
    assert_eq!(world.state("a").queue, "deploy-test");
    assert_eq!(json!(world.state("a").route.as_ref().unwrap().selectors), json!({"os": "linux", "region": "7"}));
    assert_eq!(started(task("fixed", "eu"), &json!({})).state("a").route, None);
}

#[test]
fn the_queues_of_all_pools_are_computed_when_the_step_begins() {
    let pool = |queue: &str| PoolDefinition { queue: queue.into(), max_wait: Some(Millis(5_000)), ..PoolDefinition::default() };
    let mut world = started(TaskDefinition { pools: vec![pool("spot"), pool("at-${now}")], ..task("", "eu") }, &json!({}));
    let second = world.state("a").route.as_ref().unwrap().queues[1].clone();
    world.now = world.state("a").schedule_deadline.unwrap();
    world.act(&Command::ScheduleTimeout { step: "a".into(), deadline: world.now }).unwrap();
    assert_eq!((&world.state("a").queue, second.starts_with("at-20")), (&second, true));
}

#[test]
fn a_value_that_is_no_queue_or_label_fails_the_step_without_an_attempt() {
    for (input, said) in [
        (json!({"q": "quorus.builtin", "r": "eu"}), "task.queue: queues that start with `quorus.` are reserved"),
        (json!({"q": "", "r": "eu"}), "task.queue: the value can't be the name of a queue"),
        (json!({"q": "a b", "r": "eu"}), "task.queue: the value can't be the name of a queue"),
        (json!({"q": ["a"], "r": "eu"}), "task.queue: the value is not a plain text"),
        (json!({"q": "a", "r": null}), "task.selectors.region: the value is null"),
        (json!({"q": "a", "r": ""}), "task.selectors.region: the value can't be a label"),
        (json!({"q": "a", "r": format!("{}k1:x}}}}", crate::ENCRYPTED_MARKER)}), "encrypted"),
        (json!({"q": "a"}), "task.selectors.region"),
    ] {
        let world = started(task("${input.q}", "${input.r}"), &input);
        let (state, failure) = (world.state("a"), world.state("a").failure.clone().unwrap());
        assert!(failure.message.contains(said) && failure.nothing_done, "{input}: {failure:?}");
        assert_eq!((state.status, state.attempt, failure.kind.as_str()), (StepStatus::Failed, 0, failure_type::EXPRESSION));
    }
}

#[test]
fn a_write_only_input_does_not_decide_a_queue() {
    let input_schema = Some(json!({"type": "object", "properties": {"token": {"writeOnly": true}, "q": {}}}));
    for (queue, status) in
        [("${input.q}", StepStatus::Queued), ("${input.token}", StepStatus::Failed), ("${input.token == 't'}", StepStatus::Failed)]
    {
        let definition = Definition { input_schema: input_schema.clone(), ..workflow(task(queue, "eu")) };
        let mut world = World::of(&definition, &json!({"token": "t", "q": "a"}));
        world.start();
        assert_eq!(world.state("a").status, status, "{queue}");
    }
}

#[test]
fn a_queue_or_a_selector_takes_no_secret() {
    assert!(plan(&workflow(task("${secrets.q}", "eu"))).is_err());
    assert!(plan(&workflow(task("q", "${secrets.r}"))).is_err());
}

#[test]
fn policies_judge_the_results() {
    let status = |queue: &str, region: &str| {
        let require = "step.queue != 'prod' && !('prod' in step.queues) && step.selectors.region == 'eu'".into();
        let policy = PolicyDefinition { name: "p".into(), at: PolicyPoint::Step, require, mode: PolicyMode::Enforce, ..Default::default() };
        let mut world = World::of(&workflow(task("${input.q}", "${input.r}")), &json!({"q": queue, "r": region}));
        world.policies = Policies::new([Policy::new(policy).into()]);
        world.start();
        world.state("a").status
    };
    assert_eq!(
        [status("test", "eu"), status("prod", "eu"), status("test", "us")],
        [StepStatus::Queued, StepStatus::Failed, StepStatus::Failed]
    );
}

#[test]
fn an_open_task_is_migrated_only_to_a_version_that_computes_the_same() {
    let migrate = |before: &str, after: &str| {
        let mut world = started(task(before, "eu"), &json!({"q": "a", "other": "b"}));
        let plan = PlanRef(Arc::new(plan(&workflow(TaskDefinition { priority: 1, ..task(after, "eu") })).unwrap()));
        world.act(&Command::Migrate { version: 2, digest: [2; 32], plan, principal: Principal::default(), reason: String::new() }).map(drop)
    };
    assert_eq!(migrate("${input.q}", "${input.q}"), Ok(()));
    for (before, after) in [("${input.q}", "${input.other}"), ("${input.q}", "a"), ("a", "${input.q}")] {
        assert!(matches!(migrate(before, after), Err(Rejection::CantMigrate(why)) if why[0].contains("computed queues")));
    }
}
