//! Tests of the shipped templates and of the examples of polls, with the real programs and servers.

mod email;
mod files;
mod git;
mod polls;
mod replaced;
mod s3;
mod slack;
mod sql;
mod terraform;

use std::{
    cell::Cell,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use quorus_proto::v1::{self, RunStatus};
use serde_json::{Map, Value, json};

use crate::{
    examples::scenarios::{Running, output_of, rests, stdout, worker},
    harness::*,
};

/// A value that means something to shells, SQL, curl, Terraform, YAML and the expressions of workflows.
const ODD: &str =
    "--help 'a' \"b\" \\ \\n $(echo c) `echo d` $HOME ${1 + 1} %{if} %s :e; -- é日本🙂\n.quit\n\\q\nBcc: f@example.org\n.\n\tend \n";
/// The value of the secret `password`.
const PASSWORD: &str = "-p 'a' \"b\" \\ $(echo c) :@# é";
/// A parameter that is this secret.
const SECRET: &str = "${secrets.password}";

/// A node and a worker, which execute one template in each run.
struct Site {
    _worker: Running,
    cluster: Cluster,
    dir: tempfile::TempDir,
    runs: Cell<u32>,
}

impl Site {
    /// Node and worker both get the `variables`.
    async fn start(variables: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let variables = [&[("QUORUS_SECRET_PASSWORD", PASSWORD), ("no_proxy", "*")], variables].concat();
        let settings = [("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8"), ("QUORUS_UNVERIFIED_APPROVALS", "allow"), ("QUORUS_SHARDS", "1")];
        let cluster = Cluster::start_with(1, &[&settings, &variables[..]].concat()).await;
        let files = dir.path().join("files");
        fs::create_dir(&files).unwrap();
        let worker = Running(worker(&cluster, "default,nats").env("QUORUS_FILES", files).envs(variables).spawn().unwrap());
        Self { _worker: worker, cluster, dir, runs: Cell::new(0) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn cli(&self, arguments: &[&str]) -> String {
        stdout(quorus(&self.cluster).args(arguments))
    }

    /// Starts a run with this `spec`, and returns its id.
    fn begin_spec(&self, spec: &Value, input: &Value) -> String {
        let id = format!("case-{}", self.runs.replace(self.runs.get() + 1));
        let file = self.path(&format!("{id}.yaml"));
        fs::write(&file, json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": id}, "spec": spec}).to_string())
            .unwrap();
        self.cli(&["start", "-f", file.to_str().unwrap(), "--id", &id, "--input", &input.to_string()]);
        id
    }

    /// Starts a run whose step `it` uses a template, and after which the steps `then` follow. Returns its id.
    ///
    /// The parameters come from the input of the run, but for secrets and `approvers`.
    fn begin(&self, template: &str, parameters: &Value, then: &[Value]) -> String {
        fn written(path: &str, value: &Value) -> Value {
            match value {
                _ if !value.to_string().contains("${secrets.") && path != "input.approvers" => format!("${{{path}}}").into(),
                Value::Object(members) => {
                    members.iter().map(|(key, member)| (key.clone(), written(&format!("{path}.{key}"), member))).collect()
                }
                _ => value.clone(),
            }
        }
        let given = parameters.as_object().unwrap().iter();
        let with: Map<_, _> = given.map(|(name, value)| (name.clone(), written(&format!("input.{name}"), value))).collect();
        let steps = [&[json!({"id": "it", "use": format!("quorus/{template}"), "with": with})], then].concat();
        let defaults = json!({"retry": {"max_attempts": 1}, "allow_private": true});
        self.begin_spec(&json!({"defaults": defaults, "steps": steps, "output": "${steps.it.output}"}), parameters)
    }

    async fn ends(&self, id: &str, status: RunStatus) -> v1::Run {
        rests(&self.cluster.client(), id, status).await
    }

    /// Executes a template that must succeed, and returns its output.
    async fn output(&self, template: &str, parameters: &Value) -> Value {
        output_of(&self.ends(&self.begin(template, parameters, &[]), RunStatus::Succeeded).await)
    }

    /// Executes a template with up to three attempts, and returns the run at its end.
    async fn retried(&self, template: &str, parameters: &Value, status: RunStatus) -> v1::Run {
        let retry = json!({"max_attempts": 3, "initial_interval": "10ms"});
        let step = json!({"id": "it", "use": format!("quorus/{template}"), "with": parameters});
        self.ends(&self.begin_spec(&json!({"defaults": {"retry": retry}, "steps": [step]}), &json!({})), status).await
    }

    /// Executes a template that must fail, with this text in its failure or its log.
    async fn fails(&self, template: &str, parameters: &Value, expected: &str) {
        let id = self.begin(template, parameters, &[]);
        let told = format!("{}\n{}", told(&self.ends(&id, RunStatus::Failed).await), self.cli(&["runs", "logs", &id]));
        assert!(told.contains(expected), "{parameters}: no `{expected}` in {told}");
    }
}

/// The type of a run's failure, the result `cause` of its failed command, and its message.
fn told(run: &quorus_proto::v1::Run) -> String {
    let mut details =
        run.steps.iter().filter_map(|step| serde_json::from_slice::<Value>(&step.failure.as_ref()?.details.as_ref()?.data).ok());
    let failure = run.failure.clone().unwrap_or_default();
    format!("{} {}: {}", failure.r#type, details.next().unwrap_or_default()["results"]["cause"], failure.message)
}

/// The members of `base`, and those of `changed` in their place.
fn with(base: &Value, changed: &Value) -> Value {
    [base, changed].into_iter().flat_map(|members| members.as_object().unwrap().clone()).collect()
}

/// Starts a server, and waits until it accepts connections.
async fn server(command: &mut Command, port: u16) -> Running {
    let running = Running(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")));
    eventually(&format!("{command:?} listens"), || async { tokio::net::TcpStream::connect(("127.0.0.1", port)).await.ok() }).await;
    running
}

/// Writes a certificate for loopback and its key, and returns their paths.
fn certificate(dir: &Path) -> [String; 2] {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    [("certificate.pem", made.cert.pem()), ("key.pem", made.signing_key.serialize_pem())].map(|(name, text)| {
        fs::write(dir.join(name), text).unwrap();
        dir.join(name).display().to_string()
    })
}
