//! Tests `sequential`, and the warnings about steps that begin at once.

use quorus_language::{Library, item_workflow};

use crate::language::plan;

/// Each step that has needs, with them. A `?` marks one that may end in any way.
fn needs(plan: &quorus_engine::Plan) -> Vec<String> {
    let need =
        |need: &quorus_engine::PlannedNeed| format!("{}{}", plan.steps[need.index].id, if need.accept.skipped_upstream { "?" } else { "" });
    let waiting = plan.steps.iter().filter(|step| !step.needs.is_empty());
    waiting.map(|step| format!("{}: {}", step.id, step.needs.iter().map(need).collect::<Vec<_>>().join(" "))).collect()
}

#[test]
fn each_step_waits_for_the_one_before_it_in_all_lists_but_races_and_templates() {
    let two = |name: &str| format!("steps: [{{id: {name}1, set: 1}}, {{id: {name}2, set: 1}}]");
    let loaded = plan(&format!(
        "{{sequential: true, templates: {{t: {{{}}}, s: {{sequential: true, {}}}}}, steps: [{{id: each, for_each: {{in: [1], {}}}}}, \
         {{id: free, group: {{sequential: false, {}}}}}, {{id: race, group: {{race: true, {}}}}}, {{id: u, needs: [each], use: t}}, {{id: v, use: s}}]}}",
        two("t"),
        two("s"),
        two("e"),
        two("f"),
        two("r"),
    ));
    assert_eq!(needs(&loaded.plan), ["e2: e1", "free: each", "race: free", "u: each race", "v: u", "v-s2: v-s1"]);
    assert!(loaded.workflow.spec.as_ref().unwrap().steps[1].needs.is_empty(), "the definition stays as it was written");
    let item = item_workflow(&loaded.workflow, "each", "").unwrap();
    assert!(needs(&quorus_language::check(&item.workflow).0.unwrap()).contains(&"e2: e1".to_owned()));
}

#[test]
fn a_step_is_not_skipped_with_a_handler_before_it() {
    let loaded = plan(
        "{sequential: true, steps: [{id: a, set: 1, continue_on_error: true}, {id: alert, run_on: failure, set: 1}, \
         {id: other, needs: [{step: a, accept: [failed]}], set: 1}, {id: b, set: '${steps.a.output}'}], \
         finally: [{id: clean, set: 1}, {id: tell, set: 1}]}",
    );
    assert_eq!(needs(&loaded.plan), ["alert: a", "other: a alert?", "b: a alert? other?", "tell: clean"]);
    assert_eq!(loaded.plan.step(&"tell".into()).unwrap().run_on, quorus_engine::RunOn::Always);
}

#[test]
fn steps_that_begin_at_once_by_mistake_get_a_warning() {
    let (a, b, ok) = ("{id: a, task: {type: t}}", "{id: b, task: {type: t}}", "{id: ok, timeout: 1h, approval: {approvers: [r]}}");
    for (spec, expected) in [
        (format!("steps: [{a}, {b}]"), "unordered-steps"),
        (format!("steps: [{{id: all, for_each: {{in: [1], steps: [{a}, {b}]}}}}]"), "unordered-steps"),
        (format!("steps: [{ok}, {a}]"), "unneeded-approval"),
        (format!("sequential: false, steps: [{ok}, {a}]"), "unneeded-approval"),
        (format!("sequential: false, steps: [{a}, {b}]"), ""),
        (format!("sequential: true, steps: [{ok}, {a}, {b}]"), ""),
        (format!("steps: [{a}, {ok}]"), ""),
        (format!("steps: [{a}, {{id: b, task: {{type: t}}, read_only: true}}]"), ""),
        (format!("steps: [{{id: r, group: {{race: true, steps: [{ok}, {a}, {b}]}}}}]"), ""),
        (format!("steps: [{{id: g, group: {{steps: [{ok}, {a}]}}}}, {{id: b, needs: [g], task: {{type: t}}}}]"), ""),
    ] {
        let text = format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: x}}, spec: {{{spec}}}}}");
        let loaded = Library::default().warning_of_repeats().load(&text, "x.yaml").unwrap();
        assert_eq!(loaded.warnings.iter().map(|found| found.code.as_str()).collect::<String>(), expected, "{spec}");
    }
}
