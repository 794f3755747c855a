//! Tests templates: what a use becomes, and where mistakes are reported.

use quorus_spec::{load, render_all};

use crate::language::{only, plan};

const GREET: &str = "greet: {input_schema: {required: [name], additionalProperties: false, properties: {name: {type: string}}}, steps: [{id: say, set: '${input.name}'}]}";

#[test]
fn each_use_has_steps_of_its_own() {
    let twice = "twice: {steps: [{id: one, use: greet, with: {name: a}}, {id: two, needs: [one], use: greet, with: {name: b}}]}";
    let loaded = plan(&format!("{{templates: {{{GREET}, {twice}}}, steps: [{{id: say, set: 1}}, {{id: both, use: twice}}]}}"));
    let ids: Vec<_> = loaded.plan.steps.iter().map(|step| step.id.to_string()).collect();
    assert_eq!(ids, ["say", "both", "both-one", "both-one-say", "both-two", "both-two-say"]);
}

#[test]
fn mistakes_in_parameters_point_to_the_use() {
    for (code, step) in [
        ("missing-parameter", "use: greet"),
        ("unknown-parameter", "use: greet, with: {name: a, nmae: b}"),
        ("invalid-parameter", "use: greet, with: {name: 7}"),
    ] {
        let text = workflow(&format!("{{templates: {{{GREET}}}, steps: [{{id: a, {step}}}]}}"));
        let found = load(&text, "x.yaml").unwrap_err();
        assert_eq!(found.iter().map(|found| found.code.as_str()).collect::<Vec<_>>(), [code]);
        assert!(found[0].span.range().start > text.find("id: a,").unwrap(), "{}", render_all(&found, &text, false));
    }
    only("unknown-template", "{steps: [{id: a, use: «quorus/slak»}]}");
}

fn workflow(spec: &str) -> String {
    format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: x}}\nspec: {spec}\n")
}

#[track_caller]
fn refusal(spec: &str) -> String {
    let text = workflow(spec);
    render_all(&load(&text, "x.yaml").unwrap_err(), &text, false)
}

#[test]
fn a_mistake_in_a_template_shows_its_line_and_the_use() {
    let said = refusal(
        "\n  templates:\n    t: {steps: [{id: b, set: '${steps.outer.output}'}]}\n  steps:\n    - {id: outer, set: 1}\n    - {id: a, needs: [outer], use: t}",
    );
    assert!(said.contains("x.yaml:6") && said.contains("x.yaml:9"), "{said}");
}

#[test]
fn templates_that_use_each_other_are_refused() {
    let said = refusal("{templates: {a: {steps: [{id: x, use: b}]}, b: {steps: [{id: y, use: a}]}}, steps: [{id: s, use: a}]}");
    assert!(said.contains("template-cycle"), "{said}");
}

#[test]
fn a_secret_parameter_goes_only_where_secrets_may_go() {
    let with = |step: &str| {
        format!("{{templates: {{t: {{steps: [{{id: b, {step}}}]}}}}, steps: [{{id: a, use: t, with: {{key: '${{secrets.k}}'}}}}]}}")
    };
    for read in ["input.key", "input[''key'']", "input[\"key\"]"] {
        plan(&with(&format!("task: {{type: t}}, with: {{token: '${{{read}}}'}}")));
        for step in [format!("set: '${{{read}}}'"), format!("task: {{type: t}}, with: {{token: '${{{read}.size()}}'}}")] {
            assert!(refusal(&with(&step)).contains("secret-not-allowed"), "{step}");
        }
    }
}

#[test]
fn a_template_with_a_secret_parameter_cannot_read_all_of_its_input() {
    let with = |step: &str| {
        format!("{{templates: {{t: {{steps: [{{id: b, {step}}}]}}}}, steps: [{{id: a, use: t, with: {{n: 1, key: '${{secrets.k}}'}}}}]}}")
    };
    for read in ["input", "json.encode(input)", "[input]", " input . key ", "input['k' + 'ey']", "{'a': 1}.merge(input)", "input.merge({})"]
    {
        assert!(refusal(&with(&format!("set: \"${{{read}}}\""))).contains("secret-not-allowed"), "{read}");
    }
    for condition in ["input.key == ''", "json.encode(input) == ''"] {
        assert!(refusal(&with(&format!("set: 1, if: \"{condition}\""))).contains("secret-not-allowed"), "{condition}");
    }
    for text in ["${input.n + 1} is the input", "${has(input.key) ? 'input' : ''}", "see input.key", "${{'input': input.n}.input}"] {
        plan(&with(&format!("set: \"{text}\"")));
    }
}
