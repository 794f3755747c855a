//! Tests that first guesses are corrected, and that definitions which are right get no warning.

use quorus_language::{Schema, load, render_all, with_defaults};
use serde_json::json;

fn workflow(spec: &str) -> String {
    let steps = if spec.contains("steps:") { "" } else { ", steps: [{id: a, set: 1}]" };
    format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: x}}, spec: {{{spec}{steps}}}}}")
}

fn command(with: &str) -> String {
    format!("steps: [{{id: a, task: {{type: exec}}, with: {{{with}}}}}]")
}

fn reads(step: &str, path: &str) -> String {
    format!("steps: [{{id: a, {step}}}], output: \"${{steps.a.{path}}}\"")
}

fn member(schema: &str) -> String {
    format!("input_schema: {{properties: {{env: {{{schema}}}}}}}")
}

const APPROVAL: &str = "approval: {approvers: [leads]}, timeout: 1h";
const RESULTS: &str = "task: {type: exec}, with: {command: a, results: {day: {}}, files: {out: [report]}}";
const RACE: &str = "group: {race: true, steps: [{id: b, approval: {approvers: [leads]}}, {id: c, wait: {for: 1h}}]}";

#[test]
fn what_would_be_ignored_gets_one_warning_and_stays_valid() {
    for (spec, code, advice) in [
        (command("command: \"cd a\\nrm b\""), "hidden-failure", "`cd` fails"),
        (command("command: 'dump | gzip >a', stop_on_error: true"), "hidden-failure", "interpreter: bash"),
        (command("command: \"#!/usr/bin/env python3\\nprint(1)\""), "ignored-shebang", "interpreter: python"),
        (command("command: \"#!/bin/sh -e\\na\""), "ignored-shebang", "set -e"),
        (command("command: a, shell: bash"), "unknown-field", "`interpreter`"),
        (command("command: a, interpreter: ruby"), "wrong-type", "bash, python or sh"),
        (command("command: [a], interpreter: bash"), "no-effect", "as a text"),
        ("steps: [{id: a, task: {type: http}, with: {url: b}}]".to_owned(), "mistaken-type", "`http: {url"),
        ("input_schema: {env: {enum: [staging, prod]}}".to_owned(), "unknown-keyword", "properties: {env:"),
        ("signals: {go: {requird: [a]}}".to_owned(), "unknown-keyword", "did you mean `required`"),
        (member("choices: [a]"), "unknown-keyword", "enum"),
        (member("type: string, format: date"), "unchecked-format", "checkFormats: true"),
        (member("type: string, minimum: 1"), "no-effect", "minLength"),
        (member("enum: [staging, prod]") + ", output: \"${input.env == 'production'}\"", "never-equal", "staging, prod"),
        (reads("set: 1", "status in ['failed', 'success']"), "never-equal", "`success`"),
        (reads(APPROVAL, "output.approver"), "not-in-schema", "approved_by"),
        (reads("set: {b: {c: 1}}", "output.b.other"), "not-in-schema", "it has c"),
        (reads(RESULTS, "output.results.date"), "not-in-schema", "day"),
        (reads(RESULTS, "output.files.reprot"), "not-in-schema", "`report`"),
        (reads(RACE, "output.first"), "not-in-schema", "winner"),
    ] {
        let text = workflow(&spec);
        let warnings = load(&text, "x").unwrap_or_else(|found| panic!("{}", render_all(&found, &text, false))).warnings;
        let rendered = render_all(&warnings, &text, false);
        let said = |warning: &quorus_language::Diagnostic| format!("{warning:?}").contains(advice);
        assert!(warnings.len() == 1 && warnings[0].code == code && said(&warnings[0]), "{spec}\n{rendered}");
    }
}

#[test]
fn what_is_right_gets_no_warning() {
    for spec in [
        command("command: \"#!/bin/bash\\ncd a\\nb | c\", interpreter: bash"),
        command("command: \"#!/bin/sh\\nset -e\\ncd a\\nb\""),
        command("command: 'a; b | c', stop_on_error: false"),
        command("command: 'a; echo $?'"),
        command("command: \"import os\\nprint(str('${input.a}'), 1 | 2)\", interpreter: python"),
        command("command: [a]") + ", defaults: {exec: {interpreter: bash}}",
        "steps: [{id: a, task: {type: http}, with: {order: 1}}]".to_owned(),
        "input_schema: {checkFormats: true, x-owner: a, properties: {type: {format: date}, b: {default: {c: 1}}}}".to_owned(),
        "input_schema: {shared: {a: {type: string}}, properties: {b: {$ref: '#/shared/a'}}}".to_owned(),
        member("format: date, pattern: '^2'"),
        member("enum: [staging, prod]") + ", output: \"${input.env != 'prod' && 'x' in input}\"",
        reads(APPROVAL, "output.approved_by[0]"),
        reads("set: {b: '${input}'}", "output.b.other"),
        reads(RESULTS, "output.files.report.url + steps.a.output.results.day"),
        reads("task: {type: exec}, with: {command: [a], files: {out: ['part_*']}}", "output.files.part_1"),
        reads(RACE, "output.output.approved_by"),
    ] {
        let text = workflow(&spec);
        let found = load(&text, "x").map_or_else(|found| found, |loaded| loaded.warnings);
        assert!(found.is_empty(), "{}", render_all(&found, &text, false));
    }
}

#[test]
fn words_of_other_tools_lead_to_ours_in_one_error() {
    let approval = |field: &str| format!("steps: [{{id: a, timeout: 1h, approval: {{approvers: [b], {field}: c}}}}]");
    let each = |fields: &str| format!("steps: [{{id: a, for_each: {{{fields}, steps: [{{id: b, set: 1}}]}}}}]");
    for (spec, advice) in [
        ("schedule: '0 2 * * *'".to_owned(), "kind: Schedule"),
        ("inputs: {type: object}".to_owned(), "did you mean `input_schema`"),
        ("on_failure: [{id: alert}]".to_owned(), "finally"),
        ("serial: true".to_owned(), "sequential: true"),
        (each("in: [1], batch_size: 2"), "chunks(2)"),
        (each("in: \"${input.a.split('\\n')}\""), "write `\\\\n`"),
        (approval("message"), "description"),
        (approval("form"), "output.values"),
        (member("type: string, required: true"), "required: [env]"),
        ("output: '${error.message}'".to_owned(), "run.error"),
    ] {
        let text = workflow(&spec);
        let found = load(&text, "x").map(drop).unwrap_err();
        let rendered = render_all(&found, &text, false);
        assert!(found.len() == 1 && rendered.contains(advice), "{spec}\n{rendered}");
    }
}

#[test]
fn a_date_is_checked_on_request_and_an_integer_has_no_fraction() {
    let violations = |checks: bool, day: &str| {
        Schema::compile(&json!({"checkFormats": checks, "items": {"format": "date"}})).unwrap().violations(&json!([day])).len()
    };
    assert_eq!([violations(true, "2027-02-31"), violations(true, "2027-02-28"), violations(false, "31.02.2027")], [1, 0, 0]);
    let schema = json!({"properties": {"a": {"items": {"type": "integer"}}, "b": {"type": "number"}}});
    let filled = with_defaults(&schema, &json!({"a": [12.0, 1.5, 1e30], "b": 12.0})).unwrap();
    assert_eq!(filled.to_string(), json!({"a": [12, 1.5, 1e30], "b": 12.0}).to_string());
}

#[test]
fn what_is_meant_for_a_failure_and_would_not_work_gets_a_warning() {
    let rule = |condition: &str| format!("task: {{type: exec}}, with: {{command: [a]}}, errors: [{{if: \"{condition}\", type: A}}]");
    let each = |fields: &str| {
        format!(
            "for_each: {{in: [1], steps: [{{id: b, task: {{type: t}}{fields}}}, {{id: c, needs: [b], run_on: always, task: {{type: t}}}}]}}"
        )
    };
    for (step, expected) in [
        (rule("error.details.exitcode == 1"), "no-effect"),
        (rule("error.details.exit_code == '1'"), "no-effect"),
        (rule("error.type == 'QuorusAttemptTimeout'"), "no-effect"),
        (rule("error.details.exit_code == 1 && error.details.results.cause == 'a'"), ""),
        ("task: {type: t}, continue_on_error: [QuorusTimeout]".to_owned(), "unknown-value"),
        ("task: {type: t}, continue_on_error: [QuorusStepTimeout, Own]".to_owned(), ""),
        ("http: {url: 'http://127.0.0.1:80/${input.a}'}".to_owned(), "private-address"),
        ("emit: {type: a, sinks: [{http: 'http://[::1]/'}]}".to_owned(), "private-address"),
        ("http: {url: 'http://localhost', allow_private: true}".to_owned(), ""),
        (each(""), "cancelled-cleanup"),
        (each(", compensate: {task: {type: t}}"), ""),
        ("for_each: {in: [3.9, 3.10], steps: [{id: b, set: 1}]}".to_owned(), "number-precision"),
        ("task: {type: exec}, with: {interpreter: python, command: 'os.system(\"a ${input.a}\")'}".to_owned(), "value-as-code"),
    ] {
        let text = workflow(&format!("steps: [{{id: a, {step}}}]"));
        let loaded = quorus_language::Library::default().warning_of_repeats().load(&text, "x.yaml").unwrap();
        assert_eq!(loaded.warnings.iter().map(|found| found.code.as_str()).collect::<String>(), expected, "{step}");
    }
    let asks = "steps: [{id: a, timeout: 1h, approval: {approvers: [r], input_schema: {properties: {v: {default: '${input.v}'}}}}}]";
    assert_eq!(load(&workflow(asks), "x.yaml").unwrap_err()[0].code, "expression-not-allowed");
}
