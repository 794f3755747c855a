//! Tests which approvals in child workflows a person must be able to give before they may skip or
//! migrate past the child run.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use serde_json::json;

use super::world::World;
use crate::{
    ApprovalDefinition, ApprovalsBehind, ChildDefinition, Command, Definition, EventKind, FoundDefinition, GroupDefinition, Kind,
    OnFailure, Plan, PlanRef, Principal, Rejection, RunStatus, StepDefinition, StepId, StepStatus, approvals_behind, plan,
};

fn step(id: &str, kind: Kind) -> StepDefinition {
    StepDefinition { id: id.to_owned(), kind: Some(kind), ..StepDefinition::default() }
}

fn approval(role: &str) -> Kind {
    Kind::Approval(ApprovalDefinition { approvers: vec![role.to_owned()], ..ApprovalDefinition::default() })
}

fn child(name: &str, version: &str) -> Kind {
    Kind::Workflow(ChildDefinition { name: name.to_owned(), version: version.to_owned(), ..ChildDefinition::default() })
}

fn of(steps: Vec<StepDefinition>) -> Definition {
    Definition { name: "w".to_owned(), steps, on_failure: OnFailure::Hold, ..Definition::default() }
}

fn planned(definition: &Definition) -> Arc<Plan> {
    Arc::new(plan(definition).unwrap())
}

/// Returns the approvals behind a plan. Version 1 of `deploy` asks for no approval. Version 2 asks
/// the managers, and starts the workflow `sign`, which asks the owners and starts `deploy` again.
/// The definition of version 3 is lost.
fn behind(plan: &Plan, pinned: u64) -> ApprovalsBehind {
    let deploy = planned(&of(vec![step("ask", approval("managers")), step("more", child("sign", "latest"))]));
    let sign = Definition { finally: vec![step("late", approval("nobody"))], ..of(vec![step("ask", approval("owners"))]) };
    let sign = planned(&Definition { steps: [sign.steps, vec![step("again", child("deploy", ""))]].concat(), ..sign });
    let quick = planned(&of(vec![step("it", Kind::Fail(crate::FailDefinition::default()))]));
    let found: Result<_, Infallible> =
        approvals_behind(plan, &BTreeMap::from([("deploy".to_owned(), pinned)]), |name, version| match (name, version) {
            ("deploy", Some(1)) => Ok(FoundDefinition::Plan(quick.clone())),
            ("deploy", Some(3)) => Ok(FoundDefinition::Lost),
            ("deploy", _) => Ok(FoundDefinition::Plan(deploy.clone())),
            ("sign", None) => Ok(FoundDefinition::Plan(sign.clone())),
            _ => Ok(FoundDefinition::Nothing),
        });
    let Ok(found) = found;
    found
}

fn person(roles: &[&str]) -> Principal {
    let roles = roles.iter().map(|&role| role.to_owned()).collect();
    Principal { subject: "ada".to_owned(), roles, issuer: String::new(), verified: true, ..Principal::default() }
}

fn skip(step: &str, roles: &[&str]) -> Command {
    Command::Skip { step: step.into(), output: None, principal: person(roles), reason: String::new() }
}

#[test]
fn an_approval_in_a_child_is_not_evaded_by_skipping_the_child_however_it_ended() {
    let group = || Kind::Group(GroupDefinition { steps: vec![step("it", child("deploy", ""))], ..GroupDefinition::default() });
    for status in [RunStatus::Failed, RunStatus::Cancelled, RunStatus::Terminated] {
        for skipped in ["it", "g"] {
            let mut world = World::of(&of(vec![step("g", group())]), &json!({}));
            world.behind = behind(world.run.plan(), 2);
            world.start();
            let child = world.state("it").child.as_ref().unwrap().uid;
            world
                .act(&Command::ChildEnded {
                    step: StepId::from("it"),
                    child,
                    status,
                    output: None,
                    failure: None,
                    no_return: false,
                    unknown_result: false,
                })
                .unwrap();
            assert_eq!(world.run.head().status, RunStatus::NeedsAttention);
            for (roles, missing) in [(&["guests"][..], "managers"), (&["managers"], "owners")] {
                assert!(matches!(world.act(&skip(skipped, roles)), Err(Rejection::NotAnApprover { roles, .. }) if roles == [missing]));
            }
            let decision = world.act(&skip(skipped, &["managers", "owners"])).unwrap();
            assert!(matches!(decision.events[0].kind, EventKind::Repaired { overrides: true, .. }));
            assert_eq!(world.state(skipped).status, StepStatus::Skipped);
        }
    }
}

#[test]
fn a_child_that_asks_nobody_is_skipped_by_whoever_repairs_runs() {
    for (name, version, pinned) in [("deploy", "", 1), ("deploy", "1", 2), ("gone", "latest", 2)] {
        let mut world = World::of(&of(vec![step("it", child(name, version))]), &json!({}));
        world.behind = behind(world.run.plan(), pinned);
        world.start();
        let child = world.state("it").child.as_ref().unwrap().uid;
        let failure = crate::Failure::default();
        world.act(&Command::ChildRefused { step: StepId::from("it"), child, failure }).unwrap();
        let decision = world.act(&skip("it", &[])).unwrap();
        assert!(matches!(decision.events[0].kind, EventKind::Repaired { overrides: false, .. }));
    }
}

#[test]
fn an_approval_in_a_child_is_not_evaded_by_a_version_without_the_child() {
    let wait = || step("first", approval("guests"));
    let after = |id: &str, kind| StepDefinition { needs: vec!["first".into()], ..step(id, kind) };
    let mut world = World::of(&of(vec![wait(), after("it", child("deploy", "latest"))]), &json!({}));
    world.behind = behind(world.run.plan(), 1);
    world.start();
    let migrate = |steps, roles| {
        let plan = PlanRef(planned(&of(steps)));
        Command::Migrate { version: 2, digest: [2; 32], plan, principal: person(roles), reason: String::new() }
    };
    let other = || after("other", approval("guests"));
    let refused = world.act(&migrate(vec![wait(), other()], &["guests"]));
    assert!(matches!(refused, Err(Rejection::NotAnApprover { roles, .. }) if roles == ["managers"]));
    world.act(&migrate(vec![wait(), after("it", child("deploy", "latest")), other()], &[])).unwrap();
}

#[test]
fn nobody_does_without_a_child_whose_definition_is_lost() {
    let mut world = World::of(&of(vec![step("it", child("deploy", "")), step("other", approval("guests"))]), &json!({}));
    world.behind = behind(world.run.plan(), 3);
    world.start();
    let child = world.state("it").child.as_ref().unwrap().uid;
    world.act(&Command::ChildRefused { step: StepId::from("it"), child, failure: crate::Failure::default() }).unwrap();
    let refused = world.act(&skip("it", &["managers", "owners"]));
    assert!(matches!(refused, Err(Rejection::ApproversLost { workflow, .. }) if workflow == "deploy"));
    // Other steps can still be skipped.
    world.act(&skip("other", &["guests"])).unwrap();
}

#[test]
fn an_approval_in_a_child_is_not_evaded_by_a_version_that_gives_it_something_else() {
    let given = |ask: bool| {
        let with = Some(json!({"ask": ask}));
        vec![
            step("first", approval("guests")),
            StepDefinition { needs: vec!["first".into()], with, ..step("it", child("deploy", "latest")) },
        ]
    };
    let mut world = World::of(&of(given(true)), &json!({}));
    world.behind = behind(world.run.plan(), 1);
    world.start();
    let migrate = |roles| {
        let plan = PlanRef(planned(&of(given(false))));
        Command::Migrate { version: 2, digest: [2; 32], plan, principal: person(roles), reason: String::new() }
    };
    let refused = world.act(&migrate(&["guests"]));
    assert!(matches!(refused, Err(Rejection::NotAnApprover { roles, .. }) if roles == ["managers"]));
    world.act(&migrate(&["managers", "owners"])).unwrap();
}

#[test]
fn who_was_asked_in_a_child_is_not_asked_again_when_it_can_not_be_undone() {
    let Kind::Workflow(definition) = child("deploy", "") else { unreachable!("it is one") };
    let child = Kind::Workflow(ChildDefinition { compensate_child: true, ..definition });
    let fails = StepDefinition { needs: vec!["it".into()], ..step("late", Kind::Fail(crate::FailDefinition::default())) };
    let mut world = World::of(&Definition { on_failure: OnFailure::Compensate, ..of(vec![step("it", child), fails]) }, &json!({}));
    world.behind = behind(world.run.plan(), 2);
    world.start();
    let uid = world.state("it").child.as_ref().unwrap().uid;
    let ended = |step: &str, child, status| Command::ChildEnded {
        step: StepId::from(step),
        child,
        status,
        output: None,
        failure: None,
        no_return: false,
        unknown_result: false,
    };
    world.act(&ended("it", uid, RunStatus::Succeeded)).unwrap();
    let undo = world.state("it:compensate").child.as_ref().unwrap().uid;
    let failure = crate::Failure::default();
    world.act(&Command::ChildRefused { step: StepId::from("it:compensate"), child: undo, failure }).unwrap();
    assert_eq!(world.run.head().status, RunStatus::NeedsAttention);
    world.act(&skip("it:compensate", &[])).unwrap();
}

#[test]
fn a_workflow_that_starts_itself_fails_at_depth_1000() {
    let steps = vec![step("depth", Kind::Set(json!("${run.depth}"))), step("again", child("w", ""))];
    let plan = planned(&Definition { on_failure: OnFailure::default(), ..of(steps) });
    let mut info = crate::RunInfo::default();
    for depth in 0..=1_000 {
        let mut world = World::new(plan.clone(), info.clone());
        world.start();
        let run = &world.run;
        assert_eq!(run.step(&"depth".into()).unwrap().output, Some(crate::Payload::json(&json!(depth))));
        let failure = run.head().failure.as_ref().map(|failure| failure.kind.as_str());
        assert_eq!(failure, (depth == 1_000).then_some("QuorusChildRefused"));
        info.ancestry = Some(Box::new(crate::Ancestry::of_child(&info, run.head(), &plan, &"again".into())));
    }
}

#[test]
fn a_terminated_run_reports_an_unknown_result_only_if_its_child_has_a_task_that_runs_once() {
    for (fail_on_crash, reported) in [(true, true), (false, false)] {
        let task = crate::TaskDefinition { task_type: "pay".to_owned(), fail_on_crash, ..Default::default() };
        let below = planned(&of(vec![step("pay", Kind::Task(task))]));
        let plan = planned(&of(vec![step("it", child("below", ""))]));
        let Ok(behind) = approvals_behind(&plan, &BTreeMap::new(), |_, _| Ok::<_, Infallible>(FoundDefinition::Plan(below.clone())));
        let info = crate::RunInfo { parent: Some(crate::Parent::default()), ..Default::default() };
        let mut world = World::new(plan, info);
        world.behind = behind;
        world.start();
        world.act(&Command::Terminate { principal: person(&[]), reason: String::new() }).unwrap();
        assert_eq!(world.run.head().unknown_result, reported);
    }
}
