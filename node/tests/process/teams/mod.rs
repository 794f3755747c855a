//! Tests of several teams on one cluster, with the command line.

mod applying;
mod commits;
mod credentials;
mod family;
mod rules;
mod search;
mod sharing;
mod templates;
mod tolerated;
mod triggers;

use std::{
    io::Write as _,
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::{examples::scenarios::Running, harness::*};

/// Somebody who types commands. The words of a line are separated by spaces.
#[derive(Clone)]
struct User<'c> {
    cluster: &'c Cluster,
    key: Option<String>,
    namespace: Option<&'static str>,
}

impl<'c> User<'c> {
    fn admin(cluster: &'c Cluster) -> Self {
        Self { cluster, key: cluster.key.clone(), namespace: None }
    }

    /// The same person in a namespace.
    fn within(&self, namespace: &'static str) -> Self {
        Self { namespace: Some(namespace), ..self.clone() }
    }

    /// Makes a key with a role in one namespace.
    fn member(&self, role: &str, namespace: &'static str) -> Self {
        Self { key: Some(self.new_key(&format!("{namespace}-{role} --role {role} -n {namespace}"))), ..self.within(namespace) }
    }

    fn new_key(&self, arguments: &str) -> String {
        self.ok(&format!("--quiet auth keys create {arguments}")).split_whitespace().next().unwrap().to_owned()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = quorus(self.cluster);
        command.args(line.split(' ')).env("NO_COLOR", "1");
        command.envs(self.key.iter().map(|key| ("QUORUS_KEY", key))).envs(self.namespace.map(|namespace| ("QUORUS_NAMESPACE", namespace)));
        command
    }

    /// Returns whether the command has succeeded, and its stdout and stderr.
    fn typed(&self, line: &str, stdin: &str) -> (bool, String, String) {
        let mut child = self.command(line).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(stdin.as_bytes()).unwrap();
        let output = tokio::task::block_in_place(|| child.wait_with_output()).unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    #[track_caller]
    fn ends(&self, succeeds: bool, line: &str, stdin: &str) -> String {
        let (succeeded, out, err) = self.typed(line, stdin);
        assert_eq!(succeeded, succeeds, "quorus {line}: {out}{err}");
        format!("{out}{err}")
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.ends(true, line, "")
    }

    #[track_caller]
    fn fails(&self, line: &str) -> String {
        self.ends(false, line, "")
    }

    #[track_caller]
    fn apply(&self, text: &str) -> String {
        self.ends(true, "apply -f - --yes", text)
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        let (succeeded, out, err) = self.typed(&format!("{line} -o json"), "");
        assert!(succeeded, "quorus {line}: {out}{err}");
        serde_json::from_str(&out).unwrap()
    }

    /// Repeats a command until it says a text.
    async fn until(&self, line: &str, text: &str) {
        eventually(&format!("`quorus {line}` says `{text}`"), || async {
            let (_, out, err) = self.typed(line, "");
            format!("{out}{err}").contains(text).then_some(())
        })
        .await;
    }

    async fn until_run(&self, run: &str, status: &str) -> Value {
        eventually(&format!("run {run} is {status}"), || async {
            serde_json::from_str::<Value>(&self.typed(&format!("runs get {run} -o json"), "").1).ok().filter(|run| run["status"] == status)
        })
        .await
    }

    /// Starts a worker for the queue `default`.
    fn worker(&self, arguments: &str) -> Running {
        let worker = Self { key: self.key.as_ref().map(|_| self.new_key("workers --queue default")), ..self.clone() };
        Running(worker.command(&format!("worker exec {arguments}")).spawn().unwrap())
    }
}

/// A definition. `name` may be followed by further fields of its metadata.
fn doc(kind: &str, name: &str, spec: &str) -> String {
    format!("---\napi_version: quorus/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

fn workflow(name: &str, steps: &str) -> String {
    doc("Workflow", name, &format!("steps: [{steps}]"))
}

/// The fields of a step that executes a command once.
fn exec(command: &str) -> String {
    format!("task: {{type: exec}}, retry: {{max_attempts: 1}}, with: {{command: '{command}'}}")
}

#[track_caller]
fn has(said: &str, texts: &[&str]) {
    for text in texts {
        assert!(said.contains(text), "`{text}` is not in: {said}");
    }
}
