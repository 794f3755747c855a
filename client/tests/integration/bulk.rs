//! Tests of commands that act on all runs that a filter finds.

use std::process::{Command, Stdio};

use quorus_client::v1;

use crate::fake::{FakeNode, Script};

#[test]
fn a_newer_run_with_the_id_of_a_found_one_is_left_alone() {
    let run = |uid: &str| v1::Run { run_id: "nightly".to_owned(), run_uid: uid.to_owned(), ..Default::default() };
    // The node refuses to terminate, so the command would fail if it asked.
    let script = Script::default()
        .on_list(move |_, _| Ok(v1::ListRunsResponse { runs: vec![run("found")], ..Default::default() }))
        .on_get(move |_, _| Ok(v1::GetRunResponse { run: Some(run("newer")), ..Default::default() }));
    let node = FakeNode::start(script);
    let mut quorus = Command::new(env!("CARGO_BIN_EXE_quorus"));
    quorus.env_clear().env("QUORUS_ENDPOINTS", &node.endpoint).env("QUORUS_CONTEXTS", "/nonexistent/config.yaml").stdin(Stdio::null());
    let output = quorus.args(["runs", "terminate", "--workflow", "w", "--reason", "test", "--yes"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "0 runs terminated, 1 had ended already\n", "{output:?}");
    assert!(output.status.success());
}
