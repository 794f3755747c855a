//! Constants in expressions, in gates, and in migrations.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};

use super::world::World;
use crate::{
    ApprovalDefinition, Command, Definition, GateCondition, GateDefinition, Kind, MetricQuery, PlanRef, Principal, Rejection,
    StepDefinition, TaskDefinition, plan,
};

fn step(id: &str, kind: Kind) -> StepDefinition {
    StepDefinition { id: id.to_owned(), kind: Some(kind), ..StepDefinition::default() }
}

fn workflow(constants: Value, steps: Vec<StepDefinition>) -> Definition {
    Definition { name: "w".to_owned(), constants: serde_json::from_value(constants).unwrap(), steps, ..Definition::default() }
}

#[test]
fn expressions_and_gates_read_constants() {
    let set = Kind::Set(json!(["${constants.sizes}", "${constants.sizes[input.stage] + 1}", "${[1].map(constants, constants)}"]));
    let query = MetricQuery::Prometheus { url: "http://h".into(), query: "up".into(), headers: BTreeMap::new(), allow_private: false };
    let condition = "value < constants.limits.errors";
    let gate = Kind::Gate(GateDefinition { query: Some(query), condition: condition.to_owned(), ..GateDefinition::default() });
    let constants = json!({"sizes": {"test": 2}, "limits": {"errors": 1}});
    let mut world = World::of(&workflow(constants, vec![step("a", set), step("calm", gate)]), &json!({"stage": "test"}));
    world.start();
    assert_eq!(world.state("a").output.as_ref().unwrap().data, r#"[{"test":2},3,[1]]"#);

    let request: Value = serde_json::from_slice(&world.state("calm").input.as_ref().unwrap().data).unwrap();
    assert_eq!(request["constants"], json!({"limits": {"errors": 1}}));
    let condition = GateCondition::compile(condition, None, &serde_json::from_value(request["constants"].clone()).unwrap()).unwrap();
    let holds = |value: f64| condition.holds(&[("value".to_owned(), value)].into());
    assert_eq!((holds(0.5), holds(1.5)), (Ok(Some(true)), Ok(Some(false))));
}

#[test]
fn the_condition_of_a_gate_gets_what_it_reads_of_the_run() {
    let definition = |condition: &str| {
        let query = MetricQuery::Prometheus { url: "http://h".into(), query: "up".into(), headers: BTreeMap::new(), allow_private: false };
        let gate = Kind::Gate(GateDefinition { query: Some(query), condition: condition.to_owned(), ..GateDefinition::default() });
        let gate = StepDefinition { needs: vec!["a".into()], ..step("calm", gate) };
        workflow(json!({}), vec![step("a", Kind::Set(json!({"base": 10, "other": 1}))), gate])
    };
    let input = json!({"limits": [5], "token": "t"});
    for (condition, carried) in [
        ("value < input.limits[0] + steps.a.output.base", json!({"input": {"limits": [5]}, "steps": {"a": {"output": {"base": 10}}}})),
        ("value < (has(input.most) ? input.most : 15)", json!({"input": input})),
    ] {
        let mut world = World::of(&definition(condition), &input);
        world.start();
        let request: Value = serde_json::from_slice(&world.state("calm").input.as_ref().unwrap().data).unwrap();
        assert_eq!(request["of_run"], carried);
        let compiled = GateCondition::compile_in_run(condition, None, &BTreeMap::new(), &serde_json::from_value(carried).unwrap()).unwrap();
        let holds = |value: f64| compiled.holds(&[("value".to_owned(), value)].into());
        assert_eq!((holds(14.5), holds(15.0)), (Ok(Some(true)), Ok(Some(false))), "{condition}");
    }
    let refused = plan(&definition("value < now.getHours()")).unwrap_err();
    assert!(refused.iter().any(|problem| problem.message == "the condition of a gate can't read `now`"), "{refused:?}");
}

#[test]
fn a_migration_sees_the_values_of_constants() {
    let version = |constants: Value| {
        let task = Kind::Task(TaskDefinition { task_type: "t".to_owned(), ..TaskDefinition::default() });
        let ask = Kind::Approval(ApprovalDefinition { approvers: vec!["ops".to_owned()], ..ApprovalDefinition::default() });
        let build = StepDefinition { with: Some(json!("on ${constants.host}")), ..step("build", task) };
        let ask = StepDefinition { needs: vec!["build".into()], condition: Some("constants.asks".to_owned()), ..step("ask", ask) };
        workflow(constants, vec![build, ask])
    };
    let mut world = World::of(&version(json!({"host": "a", "asks": true})), &json!({}));
    world.start();
    let mut migrate = |constants: Value| {
        let plan = PlanRef(Arc::new(plan(&version(constants)).unwrap()));
        let principal = Principal { subject: "ann".to_owned(), verified: true, ..Principal::default() };
        world.act(&Command::Migrate { version: 2, digest: [2; 32], plan, principal, reason: String::new() })
    };
    assert!(matches!(migrate(json!({"host": "b", "asks": true})), Err(Rejection::CantMigrate(_))));
    assert!(matches!(migrate(json!({"host": "a", "asks": false})), Err(Rejection::NotAnApprover { .. })));
    migrate(json!({"host": "a", "asks": true, "other": 1})).unwrap();
}
