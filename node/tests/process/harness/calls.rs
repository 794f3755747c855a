//! Calls that most tests make, and waits.
//!
//! Every wait is for a condition, with a time limit that only a broken cluster reaches.

use std::time::{Duration, Instant};

use quorus_proto::v1;
use quorus_sdk::Client;
use sha2::{Digest, Sha256};
use tokio::{io::AsyncReadExt, io::AsyncWriteExt, net::TcpStream};

/// The time limit of a wait. Nothing takes that long, even on a slow machine.
pub const LONG: Duration = Duration::from_secs(60);

/// Makes a key, and returns it. `id` has 16 hexadecimal digits.
pub async fn key(admin: &Client, id: &str, describe: impl FnOnce(&mut v1::AccessKey)) -> String {
    let secret = format!("quorus_{id}_{}", "5".repeat(64));
    let expires = std::time::SystemTime::now() + Duration::from_secs(3600);
    let mut key = v1::AccessKey { id: id.into(), owner: "program".into(), expires_at: Some(expires.into()), ..Default::default() };
    describe(&mut key);
    let hash = Sha256::digest(secret.as_bytes()).to_vec().into();
    admin.create_key(v1::CreateKeyRequest { key: Some(key), hash, principal: None }).await.unwrap();
    secret
}

/// Sends a GET request to a server on loopback. Returns the answer with its headers.
pub async fn http_get(port: u16, path: &str) -> Option<String> {
    let ask = async {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").as_bytes()).await.ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.ok()?;
        Some(answer)
    };
    tokio::time::timeout(Duration::from_secs(2), ask).await.ok().flatten()
}

/// Calls `ask` until it returns a value. `what` names the condition in the error after [`LONG`].
///
/// The pause grows with the wait. Otherwise the questions of waiting tests would take the processors from the others.
pub async fn eventually<T, F: Future<Output = Option<T>>>(what: &str, mut ask: impl FnMut() -> F) -> T {
    let began = Instant::now();
    let asked = tokio::time::timeout(LONG, async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep((began.elapsed() / 10).clamp(Duration::from_millis(20), Duration::from_millis(300))).await;
        }
    });
    asked.await.unwrap_or_else(|_| panic!("it never came true that {what}"))
}

/// Applies a workflow written as YAML, and returns the revision.
pub async fn apply(client: &Client, yaml: &str) -> u64 {
    let source = v1::Source { text: yaml.to_owned(), name: "test.yaml".to_owned() };
    let definition = Some(v1::apply_workflow_request::Definition::Source(source));
    client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await.unwrap().revision
}

/// Starts a run and returns it.
pub async fn start(client: &Client, workflow: &str, run_id: &str, revision: u64) -> v1::Run {
    let request = v1::StartRunRequest {
        workflow: workflow.to_owned(),
        run_id: run_id.to_owned(),
        request_id: format!("request-{run_id}"),
        min_revision: revision,
        ..Default::default()
    };
    client.start_run(request).await.unwrap().run.unwrap()
}

/// Waits for the end of a run, and returns the run with its steps.
pub async fn end(client: &Client, run_id: &str) -> v1::Run {
    let get = || client.get_run(v1::GetRunRequest { run_id: run_id.to_owned(), ..Default::default() });
    match tokio::time::timeout(LONG, client.wait_run("default", run_id)).await {
        Ok(ended) => {
            ended.unwrap();
            get().await.unwrap()
        }
        Err(_) => panic!("run {run_id} did not end: {:#?}", get().await),
    }
}

/// A workflow of tasks that are executed one after another.
pub fn chain(name: &str, steps: usize) -> String {
    let mut yaml = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  steps:\n");
    for step in 0..steps {
        let needs = if step == 0 { String::new() } else { format!(", needs: [s{}]", step - 1) };
        yaml.push_str(&format!("    - {{id: s{step}, task: {{type: work}}{needs}}}\n"));
    }
    yaml
}
