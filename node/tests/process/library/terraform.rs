//! Tests `quorus/terraform` with OpenTofu and the resource `terraform_data`, which needs no provider.

use std::{fs, sync::Arc, time::Duration};

use axum::{Router, http::Method};
use parking_lot::Mutex;
use quorus_proto::v1::{RunStatus, StepStatus};
use serde_json::{Value, json};

use super::{ODD, PASSWORD, SECRET, Site, with};
use crate::{
    examples::{git_sync::serve, scenarios::output_of},
    harness::{eventually, runs},
};

const CONFIGURATION: &str = r#"
variable "note" { type = string }
variable "password" { type = string }
resource "terraform_data" "note" { input = "${var.note}${var.password}" }
output "note" { value = terraform_data.note.output }
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs opentofu"]
async fn terraform_applies_only_the_plan_that_was_approved() {
    let site = Site::start(&[("TF_CLI_CONFIG_FILE", "/dev/null"), ("CHECKPOINT_DISABLE", "1")]).await;
    let client = site.cluster.client();
    let folder = site.path("-it's $(a) \"é\"");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("main.tf"), CONFIGURATION).unwrap();
    let call = |note: &str| json!({"program": "tofu", "folder": folder, "approvers": ["operator"], "variables": {"note": note, "password": SECRET}});
    let applied = || {
        let state = fs::read(folder.join("terraform.tfstate")).unwrap_or_default();
        serde_json::from_slice::<Value>(&state).unwrap_or_default()["outputs"]["note"]["value"].clone()
    };
    let plan = async |note: &str| {
        let id = site.begin("terraform", &call(note), &[]);
        eventually("the plan awaits its approval", || async {
            let run = runs::get(&client, &id).await;
            assert!(run.ended_at.is_none(), "{run:#?}");
            run.steps.iter().any(|step| step.status() == StepStatus::Awaiting).then_some(())
        })
        .await;
        id
    };
    let decide = |verb: &str, id: &str| site.cli(&["runs", verb, id, "--as", "bob", "--role", "operator", "--reason", "read it"]);

    let (first, stale) = (plan(ODD).await, plan("stale").await);
    let shown = site.cli(&["runs", "describe", &first]);
    assert!(shown.contains("Plan: 1 to add"), "{shown}");
    assert_eq!(applied(), Value::Null);
    fs::write(folder.join("main.tf"), CONFIGURATION.replace("var.note", "\"edited\"")).unwrap();
    decide("approve", &first);
    let output = output_of(&site.ends(&first, RunStatus::Succeeded).await);
    assert_eq!(output, json!({"changed": true, "summary": "Plan: 1 to add, 0 to change, 0 to destroy."}));
    assert_eq!(applied(), format!("{ODD}{PASSWORD}"));
    fs::write(folder.join("main.tf"), CONFIGURATION).unwrap();

    decide("approve", &stale);
    site.ends(&stale, RunStatus::Failed).await;
    let log = site.cli(&["runs", "logs", &stale]);
    assert!(log.contains("Saved plan"), "{log}");
    let rejected = plan("rejected").await;
    decide("reject", &rejected);
    site.ends(&rejected, RunStatus::Failed).await;
    site.fails("terraform", &with(&call("late"), &json!({"approve_within": "1s"})), "Timeout").await;
    assert_eq!(applied(), format!("{ODD}{PASSWORD}"));

    assert_eq!(site.output("terraform", &call(ODD)).await, json!({"changed": false, "summary": ""}));
    site.fails("terraform", &with(&call(""), &json!({"variables": {}})), "No value for required variable").await;
    site.fails("terraform", &with(&call(""), &json!({"program": "true"})), "tofu").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs opentofu"]
async fn variables_reach_the_backend_the_encryption_and_the_application() {
    let site = Site::start(&[("TF_CLI_CONFIG_FILE", "/dev/null"), ("CHECKPOINT_DISABLE", "1")]).await;
    let ephemeral = "variable \"a\" {\n ephemeral = true\n default = \"wrong\"\n}";
    let backend = "variable \"a\" {}\nterraform {\n backend \"local\" { path = \"${var.a}.state\" }\n}";
    let encryption = r#"variable "a" {}
        terraform {
          encryption {
            key_provider "pbkdf2" "k" { passphrase = "a long passphrase ${var.a}" }
            method "aes_gcm" "m" { keys = key_provider.pbkdf2.k }
            plan { method = method.aes_gcm.m }
          }
        }"#;
    for (number, head) in [ephemeral, backend, encryption].iter().enumerate() {
        let folder = site.path(&number.to_string());
        fs::create_dir(&folder).unwrap();
        let resource = "resource \"terraform_data\" \"x\" {\n provisioner \"local-exec\" { command = \"touch ${var.a}\" }\n}";
        fs::write(folder.join("main.tf"), format!("{head}\n{resource}")).unwrap();
        let call = json!({"program": "tofu", "folder": folder, "approvers": ["operator"], "variables": {"a": "given"}});
        let id = site.begin("terraform", &call, &[]);
        runs::until_step(&site.cluster.client(), &id, "it-approve", StepStatus::Awaiting).await;
        site.cli(&["runs", "approve", &id, "--as", "bob", "--role", "operator", "--reason", "read it"]);
        site.ends(&id, RunStatus::Succeeded).await;
        assert!(folder.join("given").exists(), "{head}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs opentofu"]
async fn a_cancelled_terraform_writes_its_state_and_releases_the_lock() {
    let site = Site::start(&[("TF_CLI_CONFIG_FILE", "/dev/null"), ("CHECKPOINT_DISABLE", "1"), ("QUORUS_CANCEL_GRACE", "1s")]).await;
    let calls = Arc::<Mutex<Vec<String>>>::default();
    let seen = calls.clone();
    let slow_backend = move |method: Method, _body: String| async move {
        if method == Method::POST {
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        seen.lock().push(method.to_string());
    };
    let (url, folder) = (serve(Router::new().fallback(slow_backend)).await, site.path("slow"));
    let configuration = json!({
        "terraform": {"backend": {"http": {"address": url, "lock_address": url, "unlock_address": url}}},
        "resource": {"terraform_data": {"slow": {"provisioner": {"local-exec": {"command": "touch begun; sleep 600"}}}}},
    });
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("main.tf.json"), configuration.to_string()).unwrap();
    let id = site.begin("terraform", &json!({"program": "tofu", "folder": folder, "approvers": ["operator"]}), &[]);
    runs::until_step(&site.cluster.client(), &id, "it-approve", StepStatus::Awaiting).await;
    site.cli(&["runs", "approve", &id, "--as", "bob", "--role", "operator", "--reason", "read it"]);
    eventually("the plan is being applied", || async { folder.join("begun").exists().then_some(()) }).await;
    calls.lock().clear();
    site.cli(&["runs", "cancel", &id]);
    site.ends(&id, RunStatus::Cancelled).await;
    let calls = calls.lock().join(" ");
    assert!(calls.ends_with("POST UNLOCK"), "{calls}");
}
