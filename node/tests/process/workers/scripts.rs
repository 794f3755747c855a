//! Tests scripts from their definition to their result: interpreters, and what a failed or timed-out step keeps.

use std::fs;

use quorus_proto::v1::RunStatus;
use serde_json::{Value, json};

use crate::{
    examples::scenarios::{Running, output_of, rests, stdout},
    harness::*,
};

const WORKFLOW: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: scripts}
spec:
  defaults: {retry: {max_attempts: 1}, exec: {interpreter: bash}}
  steps:
    - {id: bash, task: {type: exec}, with: {command: 'all=("${input.text}"); printf %s "$${all[0]}"'}}
    - id: python
      task: {type: exec}
      with:
        interpreter: python
        command: |
          import json  # it's ${input.text}
          print(json.dumps([${input.text}, '{${input.text}}', f"{1}${input.text}", ${input.list}[0] + 1, "${input.list}", len("${secrets.token}")]))
    - id: spawn
      task: {type: exec}
      with:
        interpreter: python
        command: |
          import concurrent.futures, multiprocessing
          def size(): return len(${input.list})
          if __name__ == "__main__":
              assert concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")).submit(size).result() > 0
    - {id: sum, task: {type: exec}, with: {command: 'n="${input.index}"; echo $((n + 1))'}, continue_on_error: true}
    - id: slow
      task: {type: exec}
      with:
        command: |
          echo half >"$QUORUS_RESULTS/state"; echo so far >out/report
          seq 50000; sleep 300
        results: {state: {}}
        files: {out: [report]}
      attempt_timeout: 3s
      continue_on_error: true
  output: {bash: "${steps.bash.output.stdout}", python: "${steps.python.output.json}", sum: "${steps.sum.error.type}"}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs python"]
async fn values_stay_text_in_each_interpreter_and_a_timeout_keeps_what_was_made() {
    let (cluster, dir) = (Cluster::start(1).await, tempfile::tempdir().unwrap());
    fs::create_dir(dir.path().join("storage")).unwrap();
    let mut worker = quorus(&cluster);
    worker.args(["worker", "exec", "--concurrency=4", "--files=storage"]).env("QUORUS_SECRET_TOKEN", "a\"b\\c'd").current_dir(dir.path());
    let _worker = Running(worker.spawn().unwrap());
    apply(&cluster.client(), WORKFLOW).await;
    let text = "\"'''\\\n{open('hit', 'w')} $(touch hit) `touch hit` é";
    let input = json!({"text": text, "list": [1, null], "index": "a[$(touch hit)]"}).to_string();
    stdout(quorus(&cluster).args(["start", "scripts", "--id", "r", "--input", &input]));
    let run = rests(&cluster.client(), "r", RunStatus::Succeeded).await;

    let python = json!([text, format!("{{{text}}}"), format!("1{text}"), 2, "[1,null]", 7]);
    assert_eq!(output_of(&run), json!({"bash": text, "python": python, "sum": "QuorusExpression"}));
    assert!(!dir.path().join("hit").exists());
    let failure = runs::step(&run, "slow").failure.clone().unwrap();
    assert_eq!(failure.r#type, "QuorusAttemptTimeout");
    let details: Value = serde_json::from_slice(&cluster.client().payload(failure.details.unwrap()).await.unwrap().data).unwrap();
    assert_eq!(details["results"], json!({"state": "half"}));
    let files = stdout(quorus(&cluster).args(["runs", "files", "r"]));
    assert!(files.contains("report") && files.contains("attempt-1.log"), "{files}");
}
