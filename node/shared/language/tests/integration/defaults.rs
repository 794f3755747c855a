//! Tests `defaults`, `constants`, and the texts for people: what steps get, and where mistakes are reported.

use quorus_language::{compile, item_workflow};

use crate::language::{only, plan};

#[test]
fn defaults_mean_the_same_as_writing_them_at_each_step() {
    let short = plan(
        "
  defaults:
    retry: {max_attempts: 5, jitter: none}
    attempt_timeout: 10m
    heartbeat_timeout: 1m
    task: {type: exec, queue: builders, selectors: {os: linux, arch: arm}}
    exec: {workdir: /srv, env: {A: a, B: b}}
    headers: {Accept: text/plain, x-team: ops}
    allow_private: true
  steps:
    - id: build
      task: {selectors: {arch: x86}}
      with: {command: make, env: {B: own}}
      retry: {max_attempts: 1}
      compensate: {http: {url: 'http://h/undo', headers: {accept: own}}}
    - id: all
      for_each: {in: [1], steps: [{id: train, task: {type: train, pools: [{queue: gpu}]}, attempt_timeout: 2h}]}
    - {id: calm, gate: {queries: {up: {prometheus: {url: 'http://h', query: up}}}, condition: values.up > 0}}
    - {id: nap, wait: {for: 1h}}
  finally:
    - {id: tell, emit: {type: done, sinks: [{http: 'http://h'}]}}",
    );
    let long = plan(
        "
  steps:
    - id: build
      task: {type: exec, queue: builders, selectors: {os: linux, arch: x86}}
      with: {command: make, workdir: /srv, env: {A: a, B: own}}
      retry: {max_attempts: 1}
      attempt_timeout: 10m
      heartbeat_timeout: 1m
      compensate:
        http: {url: 'http://h/undo', headers: {accept: own, x-team: ops}, allow_private: true}
        retry: {max_attempts: 5, jitter: none}
        attempt_timeout: 10m
    - id: all
      for_each:
        in: [1]
        steps:
          - id: train
            task: {type: train, pools: [{queue: gpu}], selectors: {os: linux, arch: arm}}
            retry: {max_attempts: 5, jitter: none}
            attempt_timeout: 2h
            heartbeat_timeout: 1m
    - {id: calm, gate: {queries: {up: {prometheus: {url: 'http://h', query: up, allow_private: true}}}, condition: values.up > 0}}
    - {id: nap, wait: {for: 1h}}
  finally:
    - id: tell
      emit: {type: done, sinks: [{http: 'http://h', allow_private: true}]}
      retry: {max_attempts: 5, jitter: none}
      attempt_timeout: 10m",
    );
    assert_eq!(short.definition, long.definition);
    assert!(short.warnings.is_empty(), "{:?}", short.warnings);
}

#[test]
fn a_default_need_not_have_an_effect_in_each_step() {
    let steps = "steps: [{id: a, task: {type: exec}, with: {command: [make, all]}}]";
    assert!(plan(&format!("{{defaults: {{exec: {{stop_on_error: true}}}}, {steps}}}")).warnings.is_empty());
}

#[test]
fn a_mistake_in_the_defaults_is_reported_there_and_once() {
    let steps = "steps: [{id: a, task: {type: exec}, with: {command: x}}, {id: b, task: {type: exec}, with: {command: y}}]";
    only("invalid-retry", &format!("{{defaults: {{retry: {{max_attempts: «5000»}}}}, {steps}}}"));
    only("unknown-root", &format!("{{defaults: {{exec: {{env: {{A: '${{«inptu».a}}'}}}}}}, {steps}}}"));
    only("wrong-type", &format!("{{defaults: {{exec: «make»}}, {steps}}}"));
}

#[test]
fn no_default_is_dropped_or_forced_in_silence() {
    only("overruled", "{defaults: {allow_private: true}, steps: [{id: a, http: {url: 'http://h', allow_private: «false»}}]}");
    only("unused-default", "{defaults: {exec: {workdir: /srv}}, steps: [{id: a, task: {type: exec}, with: «'${input}'»}]}");
    only("unused-default", "{input_schema: {properties: {tag: {type: string, default: «7»}}}, steps: [{id: a, set: 1}]}");
    only("unused-default", "{signals: {go: {properties: {n: {default: «1»}}}}, steps: [{id: a, set: 1}]}");
}

#[test]
fn constants_are_checked_when_the_workflow_is() {
    let set = |expression: &str| format!("{{constants: {{db: {{port: 5432}}, none: null}}, steps: [{{id: a, set: '${{{expression}}}'}}]}}");
    plan(&set("has(constants.db.user) ? constants.none : constants.db[input.key]"));
    only("unknown-constant", &set("«constants».bd"));
    only("unknown-constant", &set("«constants».db.prot"));
    only("unknown-constant", &set("«constants»[input.key]"));
    only("expression-not-allowed", "{constants: {url: «'http://${input.host}'»}, steps: [{id: a, set: 1}]}");
}

#[test]
fn a_description_with_a_mistake_still_plans() {
    let asks =
        |text: &str| format!("{{timeout: 1h, steps: [{{id: a, set: 1}}, {{id: b, description: '{text}', approval: {{approvers: [x]}}}}]}}");
    for text in ["Is ${HOME} set?", "It costs ${", "${steps.a.output}", "${secrets.key}", "${}"] {
        let warnings = plan(&asks(text)).warnings;
        assert!(matches!(&warnings[..], [warning] if warning.message.ends_with("as it is written")), "{text}: {warnings:?}");
    }
    assert!(plan(&asks("Release ${input.version}?")).warnings.is_empty());
}

#[test]
fn the_name_of_an_item_is_made_of_the_item() {
    let each = |name: &str| format!("{{steps: [{{id: a, for_each: {{in: [1], item_name: {name}, steps: [{{id: b, set: 1}}]}}}}]}}");
    only("same-name", &each("«item.host»"));
    only("unknown-root", &each("'${«input»}'"));
}

#[test]
fn a_redriven_item_keeps_its_name_and_what_its_defaults_read() {
    let loaded = plan(
        "
  defaults: {headers: {x-token: '${steps.login.output}'}}
  steps:
    - {id: login, set: abc}
    - {id: all, needs: [login], for_each: {in: [1], item_name: 'no. ${item}', steps: [{id: call, http: {url: 'http://h'}}]}}",
    );
    let item = item_workflow(&loaded.workflow, "all", "").unwrap();
    assert_eq!(item.reads, ["login"]);
    let steps = compile(&item.workflow).unwrap().steps;
    assert!(matches!(&steps[2].kind, Some(quorus_engine::Kind::ForEach(each)) if each.item_name.is_some()));
}

#[test]
fn a_computed_default_queue_is_refused_for_the_steps_of_a_template() {
    only(
        "expression-not-allowed",
        "
  defaults: {task: {queue: '${input.queue}'}}
  templates: {t: {steps: [{id: a, task: {type: w}}]}}
  steps: [{id: own, task: {type: w}}, {id: u, «use»: {name: t}}]",
    );
}

#[test]
fn the_defaults_for_containers_reach_templates_and_come_before_a_step_s_profiles() {
    let text = |defaults: &str, own: &str| {
        format!(
            "{{{defaults} templates: {{t: {{steps: [{{id: a, task: {{type: quorus.container}}, with: {own}}}]}}}}, steps: [{{id: u, use: t}}]}}"
        )
    };
    let defaults = "defaults: {container: {image: i, env: {A: a, B: b}, profiles: [all]}},";
    let short = plan(&text(defaults, "{env: {B: own}, profiles: '${input.more}'}"));
    assert_eq!(short.definition, plan(&text("", "{env: {B: own, A: a}, profiles: [all, '${input.more}'], image: i}")).definition);
    assert!(short.warnings.is_empty(), "{:?}", short.warnings);
    let computed = text("defaults: {container: {env: {A: '${input.a}'}}},", "{image: i}");
    only("expression-not-allowed", &computed.replace("use: t", "«use»: {name: t}"));
}

#[test]
fn a_shipped_template_runs_in_a_container_if_it_gets_an_image() {
    let types = |with: &str| {
        let loaded = plan(&format!("{{steps: [{{id: u, use: quorus/kubectl, with: {{action: get, arguments: [jobs], {with}}}}}]}}"));
        assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
        let plan = quorus_engine::plan(&loaded.definition).unwrap();
        plan.steps.iter().filter_map(|step| step.kind.task()).map(|task| task.task_type.clone()).collect::<Vec<_>>()
    };
    assert_eq!(types(""), ["exec"; 2]);
    assert_eq!(types("image: '${input.image}', profiles: [deploy]"), ["quorus.container"; 2]);
    only("missing-parameter", "{steps: [{id: u, use: quorus/s3-get, with: {key: a, «profiles»: [deploy]}}]}");
    only("expression-not-allowed", "{steps: [{id: u, use: quorus/s3-get, with: «'${input}'»}]}");
}
