//! Large input is converted or refused. Each of these tests would take minutes if the work grew faster than the input.

use serde_json::{Value, json};

use super::{SAY, assert_refused, dag, document, imported, workflow};
use crate::argo::Outcome;

#[test]
#[ignore = "slow"]
fn one_file_can_have_all_definitions_of_a_team() {
    let item = |number: usize| {
        let template = json!({"name": "main", "script": {"image": "i", "command": ["sh"], "source": "date\n".repeat(100)}});
        let (metadata, spec) = (json!({"name": format!("t{number}")}), json!({"templates": [template]}));
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "WorkflowTemplate", "metadata": metadata, "spec": spec})
    };
    let list = json!({"kind": "List", "items": (0..2_000).map(item).collect::<Value>()}).to_string();
    assert!(list.len() > quorus_language::TEXT_BYTES_MAX);
    assert_eq!(imported(&list).iter().filter(|one| one.obstacles.is_empty()).count(), 2_000);
}

#[test]
#[ignore = "slow"]
fn a_definition_that_is_too_large_is_refused_alone() {
    let large = workflow("", &format!("container: {{image: {}}}", "a".repeat(quorus_language::TEXT_BYTES_MAX)));
    let all = imported(&(large + &document("WorkflowTemplate", "t", &format!("templates: [{SAY}]"))));
    assert!(all[0].obstacles[0].message.contains("a definition has at most") && matches!(all[1].outcome, Outcome::Converted(_)));
    assert_refused(&" ".repeat(quorus_language::foreign::EXPORT_BYTES_MAX + 1), "from one file");
}

#[test]
#[ignore = "slow"]
fn a_dag_can_have_thousands_of_tasks() {
    let chain = (1..3_000).rev().map(|number| format!("t{number}: t{}.Succeeded", number - 1));
    let tasks: Vec<String> = chain.chain(["t0".to_owned()]).collect();
    assert_eq!(dag(&tasks.iter().map(String::as_str).collect::<Vec<_>>())[2_999]["needs"], json!(["t2998"]));
    let tasks: Vec<String> = (0..10_001).map(|number| format!("{{name: t{number}, template: say}}")).collect();
    assert_refused(&workflow("", &format!("dag: {{tasks: [{}]}}", tasks.join(", "))), "at most 10000 steps");
}

/// Templates of which each calls the next one some times.
fn nested(levels: usize, calls: usize) -> String {
    let level = |level: usize| {
        let steps: Vec<String> = (0..calls).map(|call| format!("{{name: s{call}, template: t{}}}", level + 1)).collect();
        format!("- {{name: t{level}, steps: [[{}]]}}\n", steps.join(", "))
    };
    format!("entrypoint: t0\ntemplates:\n{}- {{name: t{levels}, container: {{image: i}}}}", (0..levels).map(level).collect::<String>())
}

#[test]
#[ignore = "slow"]
fn calls_beyond_the_limits_are_refused() {
    for kind in ["Workflow", "WorkflowTemplate"] {
        assert_refused(&document(kind, "w", &nested(5_000, 1)), "call each other in a row");
        assert_refused(&document(kind, "w", &nested(12, 10)), "10000 steps");
    }
}

#[test]
fn expressions_and_values_beyond_the_limits_are_refused() {
    let brackets = format!("{}1{}", "(".repeat(50_000), ")".repeat(50_000));
    for when in [format!("{brackets} == 1"), format!("{{{{= {brackets} }}}}")] {
        assert_refused(&workflow("", &format!("steps: [[{{name: a, template: say, when: '{when}'}}]]")), "an expression has at most");
    }
    for source in [brackets, "!".repeat(50_000), "1 + ".repeat(50_000), "[".repeat(50_000)] {
        assert_refused(&workflow("", &format!("container: {{image: '{{{{= {source} }}}}'}}")), "an expression has at most");
    }
    let twice =
        |number: usize| format!("{{name: p{}, value: '{}'}}", number + 1, format!("{{{{workflow.parameters.p{number}}}}}").repeat(2));
    let parameters = format!("arguments: {{parameters: [{{name: p0}}, {}]}}", (0..60).map(twice).collect::<Vec<_>>().join(", "));
    assert_refused(&workflow(&parameters, "container: {image: i}"), "have more than");
}
