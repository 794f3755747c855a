//! Tests which format of stored data a workflow needs.

use quorus_language::{load, needed_format};

fn needed(spec: &str) -> Option<(u32, String)> {
    let text = format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: x}}, spec: {{{spec}}}}}");
    let loaded = load(&text, "x.yaml").unwrap_or_else(|found| panic!("{spec}: {found:?}"));
    needed_format(&loaded.workflow).map(|needed| (needed.format, needed.feature))
}

#[test]
fn a_new_function_needs_format_4_wherever_it_is_called() {
    let gate = |value: &str, condition: &str| {
        format!(r#"steps: [{{id: a, gate: {{http: {{url: "https://example.com", value: "{value}"}}, condition: "{condition}"}}}}]"#)
    };
    for spec in [
        r#"steps: [{id: a, set: 1, if: "CALL > 0"}]"#,
        r#"steps: [{id: a, set: {deep: ["n=${CALL}"]}}]"#,
        r#"steps: [{id: a, task: {type: exec}, with: {command: "echo ${CALL}"}}]"#,
        r#"steps: [{id: a, http: {url: "https://example.com/${CALL}"}}]"#,
        r#"steps: [{id: a, set: 1}], output: "${CALL}""#,
        r#"steps: [{id: a, set: 1}], concurrency: {key: "k${CALL}"}"#,
        &gate("CALL", "value > 0"),
        &gate("response.body", "value > CALL"),
    ] {
        assert_eq!(needed(&spec.replace("CALL", "size('a.trim()')")), None, "{spec}");
        for (call, name) in [("math.abs(1)", "math.abs"), ("math.least(1, 2)", "math.least"), ("[1].sortBy(x, x)[0]", "sortBy")] {
            assert_eq!(needed(&spec.replace("CALL", call)), Some((4, format!("the function `{name}`"))), "{spec}");
        }
    }
}
