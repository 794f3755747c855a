//! Tests of the command line of `quorusd`, which runs as a process: its output, its exit codes, and
//! whether the output goes to standard output or standard error.

use std::{
    fs,
    process::{Command, Output},
};

use crate::{
    examples::scenarios::Running,
    harness::{eventually, reserved_port},
};

/// Runs `quorusd` with these arguments and only these environment variables.
fn quorusd(arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorusd")).args(arguments).env_clear().envs(environment.iter().copied()).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn config_print_shows_where_each_value_comes_from() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("quorus.toml");
    fs::write(&file, "lease = \"1m\"\nshards = 8\n").unwrap();
    let environment = [("QUORUS_CONFIG", file.to_str().unwrap()), ("QUORUS_SHARDS", "4"), ("QUORUS_SHARD", "2")];
    let output = quorusd(&["config", "print", "-o", "json", "--node-id", "3"], &environment);
    assert!(output.status.success());
    let values: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(values["lease"]["origin"], format!("{}:1", file.display()));
    assert_eq!((&values["shards"]["value"], &values["shards"]["origin"]), (&4.into(), &"env QUORUS_SHARDS".into()));
    assert_eq!(values["node.id"]["origin"], "flag --node-id");
    assert_eq!(values["cancel_grace"]["origin"], "default");
    assert!(text(&output.stderr).contains("did you mean 'QUORUS_SHARDS'?"), "a near miss is a warning: {}", text(&output.stderr));
}

#[test]
fn a_wrong_configuration_is_a_usage_error_that_lists_everything() {
    let output = quorusd(&["serve", "--shards", "0", "--lease", "soon"], &[("QUORUS_LISTEN", "here")]);
    assert_eq!(output.status.code(), Some(2));
    let complaint = text(&output.stderr);
    for part in ["3 problems", "env QUORUS_LISTEN", "flag --shards", "flag --lease"] {
        assert!(complaint.contains(part), "{part} is missing: {complaint}");
    }
    assert!(output.stdout.is_empty());
}

#[test]
fn a_node_that_cannot_start_says_why_and_fails() {
    let folder = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let data = folder.path().join("data");
    let arguments =
        ["serve", "--listen", &address, "--http-listen", "127.0.0.1:0", "--data-dir", data.to_str().unwrap(), "--log-format", "json"];
    let output = quorusd(&arguments, &[]);
    assert_eq!(output.status.code(), Some(1));
    let last: serde_json::Value = serde_json::from_str(text(&output.stderr).lines().last().unwrap()).unwrap();
    assert_eq!(last["level"], "ERROR");
    assert!(last["message"].as_str().unwrap().contains(&address), "{last}");
}

#[tokio::test]
async fn a_node_starts_whatever_it_inherits_says_that_it_makes_a_cluster_and_survives_a_hangup() {
    let (folder, grpc, http) = (tempfile::tempdir().unwrap(), reserved_port(), reserved_port());
    let (listen, http_listen) = (format!("127.0.0.1:{}", grpc), format!("127.0.0.1:{}", http));
    let log = folder.path().join("log");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorusd"));
    command.args(["serve", "--shards", "1", "--listen", &listen, "--http-listen", &http_listen]).current_dir(folder.path()).env_clear();
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", "127.0.0.1:4317").env("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc");
    let mut node = Running(command.stderr(fs::File::create(&log).unwrap()).spawn().unwrap());
    let has = |part: &str| fs::read_to_string(&log).unwrap().contains(part);
    eventually("the node is ready", || async { has("\"ready\"").then_some(()) }).await;
    let data = folder.path().canonicalize().unwrap().join("quorus-data");
    assert!(has("OTEL_EXPORTER_OTLP_ENDPOINT: is ignored") && has(&format!("NEW CLUSTER, because the data folder {}", data.display())));

    assert!(Command::new("sh").args(["-c", &format!("kill -HUP {}", node.0.id())]).status().unwrap().success());
    eventually("the node tells of the signal", || async { has("SIGHUP").then_some(()) }).await;
    assert!(node.0.try_wait().unwrap().is_none());
}

#[test]
fn version_is_for_people_and_for_programs() {
    assert!(text(&quorusd(&["version"], &[]).stdout).starts_with("quorusd 0."));
    let version: serde_json::Value = serde_json::from_slice(&quorusd(&["version", "-o", "json"], &[]).stdout).unwrap();
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
}
