//! Tests of `quorus policies`, with the files of `docs/policies.md`.

use std::{fs, path::Path, process::Stdio};

use serde_json::{Value, json};

use super::verbs::{NOT_GOOD, OK, type_in};
use crate::{examples::scenarios::Running, harness::*};

/// The exit code of a check that finds a denial, and of a test that fails.
const FOUND: i32 = 1;
const PINNED: &str = r#"{"image": "shop@sha256:4f2a"}"#;
const TAGGED: &str = r#"{"image": "shop:latest"}"#;

/// The blocks of the manual's page in this language.
fn blocks(language: &str) -> Vec<String> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/policies.md")).unwrap();
    page.split(&format!("```{language}\n")).skip(1).map(|rest| rest.split("```").next().unwrap().to_owned()).collect()
}

/// Writes a file, and returns its path.
fn write(dir: &Path, name: &str, text: &str) -> String {
    fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

fn deploy(cluster: &Cluster, code: i32, id: &str, input: &str) -> String {
    type_in(cluster, code, &["start", "deploy", "--id", id, "--input", input, "--wait"])
}

fn check(cluster: &Cluster, code: i32, arguments: &[&str]) -> Value {
    serde_json::from_str(&type_in(cluster, code, &[&["policies", "check", "-q", "-o", "json"], arguments].concat())).unwrap()
}

/// A node with a worker, and a folder with the workflow, the policy and the test of the manual. The workflow is applied.
async fn begin() -> (Cluster, Running, tempfile::TempDir) {
    let cluster = Cluster::start(1).await;
    let worker = Running(quorus(&cluster).args(["worker", "exec", "--queue", "deploy"]).spawn().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let [workflow, policy, _exception, tests] = <[String; 4]>::try_from(blocks("yaml")).unwrap();
    write(dir.path(), "pinned.yaml", &policy);
    write(dir.path(), "deploy.test.yaml", &tests);
    type_in(&cluster, OK, &["apply", "-f", &write(dir.path(), "deploy.yaml", &workflow)]);
    (cluster, worker, dir)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_policy_is_tried_on_past_runs_then_enforced_and_overridden_as_the_manual_says() {
    let (cluster, _worker, dir) = begin().await;
    let pinned = dir.path().join("pinned.yaml").display().to_string();
    deploy(&cluster, OK, "deploy-1", PINNED);
    deploy(&cluster, OK, "deploy-2", TAGGED);
    let said = type_in(&cluster, FOUND, &["policies", "check", "-f", &pinned, "--since", "7d"]);
    assert!(said.starts_with(&blocks("text")[0]) && said.contains("judged 2 steps from 2 runs in namespace default"), "{said}");

    let applied = quorus(&cluster).args(["policies", "apply", "-f", "-"]).stdin(fs::File::open(&pinned).unwrap()).status().unwrap();
    assert!(applied.success());
    let said = deploy(&cluster, NOT_GOOD, "deploy-3", TAGGED);
    assert!(said.contains("QuorusPolicyDenied"), "{said}");
    let found = check(&cluster, OK, &["pinned-images", "--prefix", "deploy-3"]);
    assert_eq!(found["not_judged"][0]["example"], "deploy-3", "{found:#}");

    for kind in ["policies", "slo", "calendars"] {
        let mut command = quorus(&cluster);
        command.args([kind, "override", "pinned-images", "--for", "8d", "--reason", "the fix"]).stderr(Stdio::piped());
        let told = String::from_utf8(command.output().unwrap().stderr).unwrap();
        assert!(told.contains("--for: must be above 0 and at most 7 days") && !told.contains("lasts"), "{kind}: {told}");
    }
    type_in(&cluster, OK, &["policies", "override", "pinned-images", "--run", "deploy-3", "--for", "1h", "--reason", "the fix"]);
    type_in(&cluster, OK, &["runs", "retry", "deploy-3"]);
    type_in(&cluster, OK, &["runs", "wait", "deploy-3"]);
    let listed = type_in(&cluster, OK, &["policies", "list"]);
    assert!(listed.contains("run deploy-3 of namespace default") && listed.contains("the fix"), "{listed}");
    assert_eq!(check(&cluster, FOUND, &[])["policies"][0]["denied"], 2, "an override does not count");
    type_in(&cluster, OK, &["policies", "override", "pinned-images", "--run", "deploy-3", "--end"]);
    assert!(!type_in(&cluster, OK, &["policies", "describe", "pinned-images"]).contains("the fix"));

    assert!(type_in(&cluster, OK, &["test", dir.path().to_str().unwrap()]).contains("2 passed"));
    type_in(&cluster, OK, &["policies", "delete", "pinned-images"]);
    deploy(&cluster, OK, "deploy-4", TAGGED);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exception_of_a_policy_counts_alike_in_the_cluster_in_a_check_and_in_a_test() {
    let (cluster, _worker, dir) = begin().await;
    let policy = fs::read_to_string(dir.path().join("pinned.yaml")).unwrap();
    deploy(&cluster, OK, "before", TAGGED);
    // An exception that ends now has applied to that run, and at the default start of a test.
    let now = prost_types::Timestamp::from(std::time::SystemTime::now()).to_string();
    for (id, until, has_ended) in [("open", "2999-01-01", false), ("ended", now.as_str(), true)] {
        let text = format!("{policy}  except: [{{when: 'true', until: '{until}', reason: SEC-12}}]\n");
        let pinned = write(dir.path(), "pinned.yaml", &text);
        type_in(&cluster, OK, &["policies", "apply", "-f", &pinned]);
        deploy(&cluster, if has_ended { NOT_GOOD } else { OK }, id, TAGGED);
        let found = check(&cluster, if has_ended { FOUND } else { OK }, &["-f", &pinned, "--prefix", "before"]);
        assert_eq!(found["policies"][0][if has_ended { "denied" } else { "excepted" }], 1, "{found:#}");
        // The test expects a denial.
        type_in(&cluster, if has_ended { OK } else { FOUND }, &["test", dir.path().to_str().unwrap()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_of_policies_judges_stored_workflows_and_the_starts_of_children() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let workflow = |name: &str, step: &str| {
        format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: [{{id: only, {step}}}]}}\n")
    };
    apply(&client, &workflow("leaf", "set: 1")).await;
    apply(&client, &workflow("branch", "workflow: {name: leaf}")).await;
    let revision = apply(&client, &workflow("root", "workflow: {name: branch}")).await;
    start(&client, "root", "tree", revision).await;
    end(&client, "tree").await;

    let policy = |name: &str, at: &str, require: &str| {
        format!("api_version: quorus/v1\nkind: Policy\nmetadata: {{name: {name}}}\nspec: {{at: {at}, require: \"{require}\"}}\n")
    };
    let both = [policy("no-set", "apply", "steps.all(s, s.kind != 'set')"), policy("shallow", "start", "run.depth < 2")].join("---\n");
    let dir = tempfile::tempdir().unwrap();
    let found = check(&cluster, OK, &["-f", &write(dir.path(), "policies.yaml", &both)]);
    let denials: Vec<Value> = found["denials"].as_array().unwrap().iter().map(|one| json!([one["policy"], one["workflow"]])).collect();
    assert_eq!(denials, [json!(["no-set", "leaf"]), json!(["shallow", "leaf"])], "{found:#}");
    assert_eq!(found["judged"], json!({"workflows": 3, "starts": 3, "steps": 0}));
}
