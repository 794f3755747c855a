//! Tests which steps get `on_crash: fail`, and the warnings about steps that can be executed twice.

use quorus_language::{Library, Loaded};

fn load(spec: &str) -> Loaded {
    let text = format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: x}}, spec: {{{spec}}}}}");
    Library::default().warning_of_repeats().load(&text, "x.yaml").unwrap_or_else(|found| panic!("{spec}: {found:?}"))
}

/// The steps with `on_crash: fail`.
fn once(spec: &str) -> String {
    let loaded = load(spec);
    let steps = loaded.plan.steps.iter().filter(|step| step.kind.task().is_some_and(|task| task.fail_on_crash));
    let mut ids: Vec<_> = steps.map(|step| step.id.to_string()).collect();
    ids.sort();
    ids.join(" ")
}

#[test]
fn steps_compensations_and_templates_get_it() {
    assert_eq!(once("steps: [{id: a, task: {type: t}, compensate: {task: {type: t, on_crash: fail}}}]"), "a:compensate");
    let steps = "steps: [{id: a, task: {type: t}, compensate: {task: {type: t}}}, {id: b, task: {type: t, on_crash: retry}}, \
                 {id: c, task: {type: t}, read_only: true}, {id: d, http: {url: 'https://example.com'}}]";
    assert_eq!(once(&format!("defaults: {{on_crash: fail}}, {steps}")), "a a:compensate d");
    assert_eq!(once(&format!("defaults: {{task: {{on_crash: fail}}}}, {steps}")), "a a:compensate c");
    let used = format!("templates: {{t: {{{steps}}}}}, steps: [{{id: u, use: {{name: t, defaults: {{on_crash: fail}}}}}}]");
    assert_eq!(once(&used), "u-a u-a:compensate u-d");
}

#[test]
fn shipped_templates_have_it() {
    let spec = "steps: [{id: b, use: quorus/sql, with: {database: d, sql: s}}, \
                {id: c, needs: [b], use: quorus/terraform, with: {folder: f, approvers: [r]}}]";
    assert_eq!(once(spec), "b-sql c-apply");
    assert!(load(spec).warnings.is_empty());
}

#[test]
fn steps_that_only_seem_to_run_once_get_a_warning() {
    for (fields, count) in [
        ("task: {type: t}", 0),
        ("task: {type: t}, ONE", 1),
        ("task: {type: t}, ONE, read_only: true", 0),
        ("task: {type: t, on_crash: fail}, ONE", 0),
        ("task: {type: t, on_crash: retry}, ONE", 0),
        ("task: {type: t}, compensate: {task: {type: t}, ONE}", 1),
        ("http: {URL}, ONE", 0),
        ("http: {URL, body: b}, ONE", 1),
        ("http: {URL, body: b, on_crash: fail}", 1),
        ("http: {URL, body: b, on_crash: fail}, ONE", 0),
        ("group: {steps: [{id: b, task: {type: t, on_crash: fail}}]}, retry: {max_attempts: 2}", 1),
        ("group: {steps: [{id: b, task: {type: t, on_crash: fail}, compensate: {task: {type: t}}}]}, retry: {max_attempts: 2}", 0),
    ] {
        let fields = fields.replace("ONE", "retry: {max_attempts: 1}").replace("URL", "url: 'https://example.com'");
        let warnings = load(&format!("steps: [{{id: a, {fields}}}]")).warnings;
        assert_eq!(warnings.iter().filter(|warning| warning.code == "may-repeat").count(), count, "{fields}");
    }
    let inherited = load("defaults: {retry: {max_attempts: 1}}, steps: [{id: a, task: {type: t}}, {id: b, needs: [a], task: {type: t}}]");
    assert_eq!(inherited.warnings.len(), 1, "a default is reported once");
}

#[test]
fn validate_warns_of_steps_that_a_dry_run_executes_without_their_approval() {
    for (fields, count) in [
        ("needs: [ok], read_only: true, task: {type: t}", 1),
        ("needs: [ok], group: {steps: [{id: b, read_only: true, task: {type: t}}]}", 1),
        ("needs: [ok], use: own", 1),
        ("needs: [ok], use: own, if: '!run.dry_run'", 0),
        ("needs: [ok], read_only: true, task: {type: t}, if: '!run.dry_run'", 0),
        ("needs: [ok], task: {type: t}", 0),
        ("read_only: true, task: {type: t}", 0),
    ] {
        let own = "templates: {own: {steps: [{id: b, read_only: true, task: {type: t}}, {id: c, read_only: true, task: {type: t}}]}}";
        let warnings =
            load(&format!("{own}, steps: [{{id: ok, approval: {{approvers: [ops]}}, timeout: 1d}}, {{id: a, {fields}}}]")).warnings;
        assert_eq!(warnings.iter().filter(|warning| warning.code == "unapproved-dry-run").count(), count, "{fields}");
    }
}
