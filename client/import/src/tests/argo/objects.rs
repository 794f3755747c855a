//! `resource`, and artifacts in S3.

use serde_json::{Value, json};

use super::{assert_refused, converted, evaluated, has_note, spec, steps, workflow};
use crate::argo::IMAGE;

const KEYS: &str = "accessKeySecret: {name: s3, key: id}, secretKeySecret: {name: s3, key: key}";

#[test]
fn a_condition_of_a_resource_compares_as_argo_does() {
    let holds = |field: &str, selector: &str, status: Value| {
        let with = steps(&format!("resource: {{action: get, flags: [job, a], {field}Condition: '{selector}'}}"))[0]["with"].take();
        let source = with[if field == "success" { "until" } else { "fail_if" }].as_str().unwrap();
        evaluated(&format!("${{{source}}}").into(), &json!({"status": status})) == true
    };
    assert!(holds("success", "status.n > 1, status.phase = Done", json!({"n": 2, "phase": "Done"})));
    assert!(!holds("success", "status.n > 1, status.phase = Done", json!({"n": 2})));
    assert!(holds("failure", "status.n > 1,status.phase in (Failed, Error)", json!({"phase": "Error"})), "one of them is enough");
    assert!(holds("success", "status.n == 2, status.ready == true", json!({"n": 2, "ready": true})));
    assert!(holds("success", "status.phase != Running, status.phase notin (A), !status.n", json!({})));
    assert!(holds("success", "status.conditions.0.type == Ready", json!({"conditions": [{"type": "Ready"}]})));
    assert!(!holds("success", "status.conditions.0.type == Ready", json!({"conditions": []})));
    assert_refused(&workflow("", "resource: {action: get, flags: [a], successCondition: 'status.#.a == b'}"), "condition");
}

#[test]
fn a_resource_runs_with_the_token_of_its_account() {
    let main = "activeDeadlineSeconds: 60, resource: {action: create, manifest: 'kind: Job', successCondition: status.a}, \
        outputs: {parameters: [{name: job, valueFrom: {jsonPath: '{.metadata.name}'}}]}";
    let (text, with) = (workflow("", main), steps(main)[0]["with"].take());
    assert_eq!((&with["image"], &with["within"], &with["values"]), (&json!(IMAGE), &json!("60s"), &json!({"job": "{.metadata.name}"})));
    assert_eq!(spec(&text)["output"], json!({"job": "${steps.main.output.values.job}"}));
    let token = |text: &str| {
        converted(text)
            .profiles
            .into_values()
            .map(|profile| profile["pod"]["spec"]["automountServiceAccountToken"].clone())
            .collect::<Value>()
    };
    assert_eq!((token(&text), token(&workflow("automountServiceAccountToken: false", main))), (json!([true]), json!([false])));
}

#[test]
fn only_the_steps_that_copy_get_the_keys_of_a_bucket() {
    let place = |key: &str| format!("s3: {{endpoint: 'minio:9000', insecure: true, bucket: b, key: {key}, {KEYS}}}");
    let main = format!(
        "inputs: {{artifacts: [{{name: a, path: /a, {}}}]}}, outputs: {{artifacts: [{{name: b, path: /tmp/out/, {}}}]}}, container: {{image: i}}",
        place("in"),
        place("out.tgz")
    );
    let [get, own, put] = [0, 1, 2].map(|position| steps(&main)[0]["group"]["steps"][position].take());
    assert_eq!(
        (&get["use"], &get["with"]["endpoint"], &get["with"]["unpack"]),
        (&json!("quorus/s3-get"), &json!("http://minio:9000"), &json!(true))
    );
    assert_eq!((&put["use"], &put["run_on"], &put["with"]["pack_as"]), (&json!("quorus/s3-put"), &json!("always"), &json!("out")));
    assert_eq!([&get, &own, &put].map(|step| &step["with"]["profiles"]), [&json!(["w-main-s3"]), &Value::Null, &json!(["w-main-s3"])]);
    assert_refused(&workflow("", &main.replace("path: /a,", "path: /a, archive: {zip: {}},")), "`zip`");
}

#[test]
fn each_default_repository_has_a_secret() {
    let main = "inputs: {artifacts: [{name: a, path: /a, s3: {key: in}}]}, container: {image: i}";
    assert!(has_note(&converted(&workflow("", main)), "the Secret `artifact-repository` "));
    assert!(has_note(&converted(&workflow("artifactRepositoryRef: {key: cold}", main)), "the Secret `artifact-repository-cold` "));
}

#[test]
fn a_field_of_an_artifact_that_has_no_effect_is_noted() {
    for (place, field) in [
        ("git: {repo: r, branch: b}", "branch"),
        ("git: {repo: r, insecureIgnoreHostKey: true}", "insecureIgnoreHostKey"),
        ("s3: {endpoint: e, bucket: b, key: k, createBucketIfNotPresent: {}}", "createBucketIfNotPresent"),
    ] {
        let main = format!("inputs: {{artifacts: [{{name: a, path: /a, {place}}}]}}, container: {{image: i}}");
        assert!(has_note(&converted(&workflow("", &main)), &format!("`{field}` is left out")), "{field}");
    }
}

#[test]
fn a_path_of_jq_becomes_a_pointer() {
    let main = |action: &str, filter: &str| {
        format!(
            "resource: {{action: {action}, flags: [job, a]}}, outputs: {{parameters: [{{name: a, valueFrom: {{jqFilter: '{filter}'}}}}]}}"
        )
    };
    for (filter, pointer) in [(".", "#"), (".a.b[0].c", "#/a/b/0/c"), (r#".a["b.c/d"]."e-f""#, "#/a/b.c~1d/e-f")] {
        assert_eq!(steps(&main("get", filter))[0]["with"]["values"]["a"], pointer);
    }
    for filter in [".a[]", ".a[-1]", ".a | length", "..", "length"] {
        assert_refused(&workflow("", &main("get", filter)), "only a filter that is a path");
    }
    assert_refused(&workflow("", &main("get", ".items[0].a")), "from one object");
    assert_refused(&workflow("", &main("delete", ".a")), "no outputs");
}
