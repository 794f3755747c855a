//! Follows an encrypted value through everything that a worker and a node store.

use std::fs;

use quorus_proto::v1::RunStatus;
use serde_json::json;

use crate::{
    examples::scenarios::{Running, rests, stdout},
    harness::*,
};

const MARKER: &str = "5500-secret";

const WORKFLOW: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: charge}
spec:
  defaults: {retry: {max_attempts: 1}}
  steps:
    - {id: json, task: {type: exec, queue: stdout}, with: {command: 'echo "[\"$CARD\"]"; echo visible >&2', env: {CARD: "${input.card}"}}}
    - {id: long, task: {type: exec, queue: stdout}, with: {command: 'yes 5500-sec"ret" | head -n 20000'}}
    - id: member
      task: {type: exec, queue: json.card}
      with: {command: 'echo "{\"id\": 7, \"card\": \"$CARD\"}"', env: {CARD: "${input.card}"}}
    - {id: fails, task: {type: exec, queue: stderr}, with: {command: 'echo 5500-sec"ret" >&2; exit 1'}, continue_on_error: true}
    - {id: folder, task: {type: exec, queue: stdout}, with: {command: "true", workdir: "/no/${input.card}"}, continue_on_error: true}
  output: {id: "${steps.member.output.json.id}", card: "${steps.json.output.json}"}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_value_is_in_no_log_failure_or_file() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("keys"), format!("k1:{}=\n", "A".repeat(43))).unwrap();
    fs::create_dir(dir.path().join("storage")).unwrap();
    let command = |arguments: &[&str]| {
        let mut command = quorus(&cluster);
        command.args(arguments).current_dir(dir.path());
        command
    };
    let _workers = ["stdout", "stderr", "json.card"].map(|field| {
        Running(command(&["worker", "exec", "--queue", field, "--keys", "keys", "--encrypt", field, "--files", "storage"]).spawn().unwrap())
    });
    apply(&cluster.client(), WORKFLOW).await;
    let input = json!({"card": MARKER}).to_string();
    stdout(&mut command(&["start", "charge", "--id", "r", "--keys", "keys", "--encrypt", "card", "--input", &input]));
    rests(&cluster.client(), "r", RunStatus::Succeeded).await;

    let output: serde_json::Value = serde_json::from_str(&stdout(&mut command(&["runs", "output", "r", "--keys", "keys"]))).unwrap();
    assert_eq!(output, json!({"id": 7, "card": [MARKER]}));
    let logs = eventually("the log has the stream that is not encrypted", || async {
        Some(stdout(&mut command(&["runs", "logs", "r"]))).filter(|logs| logs.contains("visible") && logs.contains("stdout is encrypted"))
    })
    .await;
    assert!(!logs.contains(MARKER), "{logs}");
    assert!(!stdout(&mut command(&["runs", "history", "r", "-o", "json"])).contains(MARKER));
    assert_eq!(fs::read_dir(dir.path().join("storage")).unwrap().count(), 0, "no whole log is stored");
    for (path, bytes) in cluster.disks() {
        assert!(!String::from_utf8_lossy(&bytes).contains(MARKER), "{}", path.display());
    }
}
