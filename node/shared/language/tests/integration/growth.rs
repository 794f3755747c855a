//! Tests that small definitions can't grow without a bound: by templates, parameters, keys or references in schemas.

use quorus_language::{Schema, check, check_new, load, read};
use serde_json::{Map, Value, json};

fn text(spec: &Value) -> String {
    json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "x"}, "spec": spec}).to_string()
}

#[track_caller]
fn is_refused(spec: &Value, code: &str, words: &str) {
    let found = load(&text(spec), "x").map(drop).unwrap_err();
    assert!(found.len() == 1 && found[0].code == code && found[0].message.contains(words), "{:.900}", format!("{found:?}"));
}

fn steps(count: usize, step: &Value) -> Vec<Value> {
    let mut steps = vec![step.clone(); count];
    steps.iter_mut().enumerate().for_each(|(index, step)| step["id"] = format!("s{index}").into());
    steps
}

/// Each template uses the next one.
fn nested(depth: usize, uses: usize, with: &Value, first: &Value) -> Value {
    let level = |at| (format!("t{at}"), json!({"steps": steps(uses, &json!({"use": format!("t{}", at + 1), "with": with}))}));
    let mut templates: Map<_, _> = (0..depth).map(level).collect();
    templates.insert(format!("t{depth}"), json!({"steps": [{"id": "z", "set": 1}]}));
    json!({"templates": templates, "steps": [{"id": "a", "use": "t0", "with": first}]})
}

fn repeated(uses: usize, inner: &[Value], with: &Value) -> Value {
    json!({"templates": {"t": {"steps": inner}}, "steps": steps(uses, &json!({"use": "t", "with": with}))})
}

#[test]
fn steps_are_counted_while_templates_are_expanded() {
    is_refused(&nested(12, 10, &json!({}), &json!({})), "too-many-steps", "uses of templates");
    let most = repeated(100, &steps(99, &json!({"set": 1})), &json!({}));
    assert_eq!(load(&text(&most), "x").unwrap().plan.steps.len(), 10_000);
}

#[test]
fn far_too_many_written_steps_are_not_read() {
    is_refused(&json!({"steps": vec![json!({}); 30_001]}), "too-many-steps", "more than");
}

#[test]
fn a_parameter_grows_no_further_than_an_input() {
    for first in ["some text", "${secrets.token}"] {
        is_refused(&nested(10, 1, &json!({"v": vec!["${input.v}"; 10]}), &json!({"v": first})), "too-large", "more than 2 MiB");
    }
}

#[test]
fn a_stored_workflow_keeps_its_plan_beyond_the_limits_for_new_ones() {
    let spec = nested(1, 1, &json!({"v": vec!["${input.v}"; 30]}), &json!({"v": "x".repeat(100_000)}));
    let workflow = read(&text(&spec), "x").workflow.unwrap();
    assert!(check(&workflow).0.is_some() && check_new(&workflow).0.is_none());
}

#[test]
fn all_that_uses_copy_is_counted() {
    let one = |step: Value| steps(1, &step);
    is_refused(&repeated(1_000, &one(json!({"set": vec![1; 3_000]})), &json!({})), "too-large", "values");
    is_refused(&repeated(1_000, &one(json!({"set": "${1}".repeat(300)})), &json!({})), "too-large", "expressions");
    let condition = one(json!({"set": 1, "if": format!("'{}' != ''", "x".repeat(4_000))}));
    is_refused(&repeated(1_100, &condition, &json!({})), "too-large", "bytes of expressions");
    let approval = one(json!({"approval": {"approvers": vec!["${input.v}"; 1_000]}}));
    is_refused(&repeated(1, &approval, &json!({"v": ["x".repeat(100_000)]})), "too-large", "copied");
    let mut long_id = repeated(1, &steps(1_000, &json!({"set": 1})), &json!({}));
    long_id["steps"][0]["id"] = "x".repeat(100_000).into();
    is_refused(&long_id, "too-large", "copied");
}

#[test]
fn a_long_key_counts_for_each_value_below_it() {
    let found = load(&format!("? {}\n: [{}]\n", "k".repeat(100_000), "1,".repeat(1_000)), "x").map(drop).unwrap_err();
    assert_eq!(found[0].code, "too-large");
}

#[test]
fn long_names_are_neither_compared_nor_repeated() {
    let long = "x".repeat(2_000);
    let spec = json!({"steps": [{"id": long, "set": 1}, {"id": "b", "needs": [format!("{long}y")], "set": 1}]});
    let found = load(&text(&spec), &"n".repeat(100_000)).map(drop).unwrap_err();
    let unknown = found.iter().find(|found| found.code == "unknown-step").unwrap();
    assert!(unknown.label.is_empty() && unknown.source.len() < 5_000);
}

/// Each part has a reference to the next one.
fn chain(length: usize, prefix: &str, around: impl Fn(Value) -> Value) -> Value {
    let part = |at: usize| {
        let mut part = if at == length { json!({"type": "integer"}) } else { around(json!({"$ref": format!("{prefix}{}", at + 1)})) };
        part["$anchor"] = format!("d{at}").into();
        (format!("d{at}"), part)
    };
    json!({"$ref": "#/$defs/d0", "$defs": (0..=length).map(part).collect::<Map<_, _>>()})
}

#[test]
fn schemas_are_measured_with_their_references_followed() {
    let with = |schema: Value| json!({"input_schema": schema, "steps": [{"id": "a", "set": 1}]});
    for prefix in ["#/$defs/d", "#/%24defs/d", "#d"] {
        is_refused(&with(chain(12, prefix, |next| json!({"allOf": vec![next; 10]}))), "invalid-schema", "parts for one value");
        is_refused(&with(chain(300, prefix, |next| next)), "invalid-schema", "nested more than");
    }
    is_refused(&with(chain(2_100, "#d", |next| json!({"items": next}))), "invalid-schema", "at `$defs.d1999.items`");
}

#[test]
fn hundreds_of_types_may_refer_to_each_other() {
    let schema = chain(400, "#/$defs/d", |next| json!({"type": "object", "properties": {"next": next, "owner": {"$ref": "#/$defs/d7"}}}));
    load(&text(&json!({"input_schema": schema, "steps": [{"id": "a", "set": 1}]})), "x").unwrap();
    assert_eq!(Schema::compile(&schema).unwrap().violations(&json!({"next": {"owner": 1}}))[0].path, ".next.owner");
}

#[test]
fn many_rows_are_checked_against_many_properties() {
    let properties: Map<_, _> = (0..600).map(|at| (format!("p{at}"), json!({"type": "string"}))).collect();
    let schema = Schema::compile(&json!({"items": {"properties": properties}})).unwrap();
    assert_eq!(schema.violations(&Value::from(vec![json!({"p1": "a", "p2": "b"}); 20_000])), []);
}

#[test]
fn a_value_that_is_too_costly_for_its_schema_is_refused() {
    let schema = Schema::compile(&chain(12, "#d", |next| json!({"allOf": vec![json!({"items": next, "minLength": 1}); 10]}))).unwrap();
    let deep = (0..11).fold(json!("x".repeat(100_000)), |inner, _| json!([inner]));
    assert!(schema.violations(&deep)[0].message.contains("rounds"));
    assert_eq!(schema.violations(&json!([[]])), []);
}

#[test]
fn recursive_schemas_and_large_values_are_still_checked() {
    let operator = |name: u32| json!({"type": "object", "properties": {"op": {"const": name}, "of": {"$ref": "#"}}});
    let tree = Schema::compile(&json!({"oneOf": (0..10).map(operator).collect::<Vec<_>>()})).unwrap();
    let around = |leaf: Value| (0..20).fold(leaf, |inner, _| json!({"op": 9, "of": inner}));
    assert_eq!(tree.violations(&around(json!({"op": 1}))), []);
    assert!(tree.violations(&around(json!({"op": 77})))[0].message.contains("does not fit"));

    let (list, numbers) = (|kind: &str| Schema::compile(&json!({"items": {"type": kind}})).unwrap(), Value::from(vec![1; 1_000_000]));
    assert_eq!(list("integer").violations(&numbers), []);
    assert_eq!(list("string").violations(&numbers)[0].path, "[0]");
}
