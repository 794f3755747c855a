//! Tests templates: what a use becomes, and where mistakes are reported.

use quorus_language::{load, render_all};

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

const TUNED: &str = "
  templates:
    t:
      input_schema: {properties: {tries: {}, limit: {default: 1m}, optional: {}, private: {}}}
      steps:
        - id: each
          for_each:
            in: [1]
            max_parallel: '${input.tries}'
            steps:
              - id: call
                http: {url: 'https://example.org', allow_private: '${input.private}'}
                retry: {max_attempts: '${input.tries}', initial_interval: 2s}
                attempt_timeout: '${input.limit}'
                continue_on_error: '${input.optional}'
        - {id: work, task: {type: w, slots: '${input.tries}'}}
    outer: {steps: [{id: inner, use: t, with: {tries: '${input.n}'}}]}
  steps:
    - {id: unused, use: outer, with: {n: 1}}
    - ";

#[test]
fn a_parameter_sets_a_field_that_takes_no_text() {
    for (step, tries, limit, optional) in [
        ("{id: a, use: t, with: {tries: 7, limit: 90s, optional: true, private: true}}", 7, 90_000, true),
        ("{id: a, use: t, with: {tries: 2, optional: false}}", 2, 60_000, false),
        ("{id: a, use: outer, with: {n: 5}}", 5, 60_000, false),
    ] {
        let loaded = load(&workflow(&format!("{TUNED}{step}")), "x.yaml").unwrap();
        let call = loaded.plan.steps.iter().find(|step| ["a-call", "a-inner-call"].contains(&step.id.as_str())).unwrap();
        let task = call.kind.task().unwrap();
        assert_eq!((task.retry.max_attempts, task.retry.initial_interval.0), (tries, 2_000), "{step}");
        assert_eq!((task.attempt_timeout.0, call.continue_on_error.any), (limit, optional), "{step}");

        let printed = quorus_language::to_yaml(&loaded.workflow);
        assert!(!printed.contains("from_parameters"), "{printed}");
        assert_eq!(load(&printed, "x.yaml").unwrap().workflow, loaded.workflow);
        let schema = quorus_language::Schema::compile(&quorus_language::json_schema()).unwrap();
        assert!(schema.violations(&quorus_language::to_json_value(&loaded.workflow)).is_empty());
    }
}

#[test]
fn a_parameter_that_does_not_fit_its_field_shows_the_line_and_the_use() {
    for (with, why) in [
        ("{tries: many}", "`tries` does not fit"),
        ("{tries: 0}", "can't be zero"),
        ("{tries: '${input.n}'}", "`tries` is computed"),
        ("'${input}'", "`tries` is computed"),
    ] {
        let said = refusal(&format!("{TUNED}{{id: a, use: t, with: {with}}}"));
        assert!(said.contains(why) && said.contains("x.yaml:16") && said.contains("x.yaml:23"), "{said}");
    }
    let said = refusal(&format!("{}{{id: a, use: t}}", TUNED.replace("input.limit", "input.limt")));
    assert!(said.contains("did you mean `limit`?"), "{said}");
    assert!(refusal("{steps: [{id: a, task: {type: w}, retry: {max_attempts: '${input.n}'}}]}").contains("wrong-type"));
    assert!(refusal("{steps: [{id: a, task: {type: w}, from_parameters: {read_only: n}}]}").contains("only the steps of a template"));
}

#[test]
fn a_shared_template_can_have_a_parameter_in_a_required_number() {
    let steps = "[{id: r, repeat: {max_iterations: '${input.n}', until: 'true', steps: [{id: a, set: 1}]}}]";
    for schema in ["", "input_schema: {required: [n], properties: {n: {type: integer}}},"] {
        let text = format!("api_version: quorus/v1\nkind: Template\nmetadata: {{name: t}}\nspec: {{{schema} steps: {steps}}}\n");
        let template = quorus_language::read_resource(&text, "t.yaml", "Template").unwrap();
        let mut library = quorus_language::Library::default();
        assert_eq!(library.problems(&template), []);
        library.add(template);
        library.load(&workflow("{steps: [{id: a, use: t, with: {n: 3}}]}"), "x.yaml").unwrap();
    }
}

#[test]
fn a_parameter_that_is_left_out_or_wrong_shows_before_the_run_wherever_it_is_passed() {
    let spec = |passed: &str, with: &str| {
        let schema = "input_schema: {properties: {n: {}, limit: {}}}";
        let step = "{id: work, task: {type: w}, retry: {max_attempts: '${input.n}'}, timeout: '${input.limit}'}";
        let outer = format!("outer: {{{schema}, steps: [{{id: i, use: inner, with: {passed}}}]}}");
        format!("{{templates: {{inner: {{{schema}, steps: [{step}]}}, {outer}}}, steps: [{{id: a, use: outer, with: {with}}}]}}")
    };
    for passed in ["{n: '${input.n}', limit: '${input.limit}'}", "'${input}'"] {
        for (with, tries, has_timeout) in [("{}", 3, false), ("{n: 5, limit: 1h}", 5, true)] {
            let loaded = plan(&spec(passed, with));
            let work = loaded.plan.steps.iter().find(|step| step.id.as_str() == "a-i-work").unwrap();
            let computes_timeout = format!("{work:?}").contains("computed_timeout: Some");
            assert_eq!((work.kind.task().unwrap().retry.max_attempts, computes_timeout), (tries, has_timeout), "{passed} {with}");
        }
        assert!(refusal(&spec(passed, "{limit: soon}")).contains("the parameter `limit` does not fit"), "{passed}");
    }
    assert!(refusal(&spec("{}", "{}").replace("input.n}", "input.n + 1}")).contains("write only `${input.NAME}`"));
}

#[test]
fn a_misspelt_template_is_an_error_with_its_correction_and_another_gets_the_remedy() {
    let text = |name: &str| {
        format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: w}}, spec: {{steps: [{{id: a, use: {name}}}]}}}}")
    };
    let hint =
        |library: &quorus_language::Library, name: &str| library.load(&text(name), "w.yaml").err().map(|found| found[0].hint.clone());
    let plain = quorus_language::Library::default();
    let (partial, with_remedy) = (plain.clone().partial(), plain.clone().with_remedy("add it"));
    for library in [&plain, &partial, &with_remedy] {
        assert_eq!(hint(library, "slack").unwrap(), "did you mean `quorus/slack`?");
    }
    assert!(hint(&plain, "elsewhere").unwrap().starts_with("define it in"));
    assert_eq!(hint(&with_remedy, "elsewhere").unwrap(), "add it");
    assert_eq!(hint(&partial, "elsewhere"), None);
}

#[test]
fn a_compensation_uses_a_template() {
    let undo = "undo: {steps: [{id: one, task: {type: t}, compensate: {task: {type: t}}}, {id: two, needs: [one], use: greet, with: {name: '${input.name}'}}]}";
    let step = "{id: a, task: {type: t}, compensate: {use: undo, with: {name: '${self.with.name}'}}}";
    let loaded = plan(&format!(
        "{{defaults: {{task: {{queue: q}}}}, templates: {{{GREET}, {undo}}}, steps: [{{id: all, for_each: {{in: [1], steps: [{step}]}}}}]}}"
    ));
    let ids: Vec<_> = loaded.plan.steps.iter().map(|step| step.id.to_string()).collect();
    assert_eq!(ids, ["all", "a", "a:compensate", "a:compensate-one", "a:compensate-two", "a:compensate-two-say"]);
    assert_eq!(loaded.plan.steps[3].kind.task().unwrap().queue, "q");
    let shipped = plan("{steps: [{id: a, task: {type: t}, compensate: {use: quorus/kubectl-apply, with: {manifest: x}}}]}");
    assert!(shipped.warnings.is_empty() && shipped.workflow.spec.unwrap().templates.contains_key("quorus/kubectl-apply"));
    assert!(
        refusal(&format!("{{templates: {{{GREET}}}, steps: [{{id: a, task: {{type: t}}, compensate: {{use: greet}}}}]}}"))
            .contains("`name`")
    );
    assert!(refusal("{steps: [{id: a, task: {type: t}, compensate: {group: {steps: [{id: b, set: 1}]}}}]}").contains("spec.templates"));
}

#[test]
fn an_item_of_a_template_keeps_the_template_of_its_compensation() {
    let all =
        "all: {steps: [{id: each, for_each: {in: [1], steps: [{id: a, task: {type: t}, compensate: {use: greet, with: {name: n}}}]}}]}";
    let loaded = plan(&format!("{{templates: {{{GREET}, {all}}}, steps: [{{id: u, use: all}}]}}"));
    let (item, problems) = quorus_language::check(&quorus_language::item_workflow(&loaded.workflow, "u-each", "").unwrap().workflow);
    assert!(item.is_some_and(|item| item.step(&"a:compensate-say".into()).is_some()), "{problems:?}");
}
