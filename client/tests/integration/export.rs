//! Tests of `quorus runs export`. If the export is repeated, the archive grows and loses nothing.

use std::{
    process::{Command, Stdio},
    sync::{Arc, Mutex},
};

use quorus_client::v1;
use serde_json::Value;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::fake::{FakeNode, Script};

/// The runs of a fake cluster: the id and the last sequence of each. The sequence is 0 for a run
/// that is listed but was deleted since.
type Runs = Arc<Mutex<Vec<(&'static str, u64)>>>;

fn run((id, sequence): (&str, u64)) -> v1::Run {
    v1::Run { run_id: id.to_owned(), run_uid: format!("uid-{id}"), sequence, ..Default::default() }
}

/// A fake cluster with these runs.
fn cluster(runs: &Runs) -> FakeNode {
    let find = |runs: &Runs, id: &str| {
        let found = runs.lock().unwrap().iter().copied().find(|(known, sequence)| *known == id && *sequence > 0);
        found.ok_or_else(|| {
            let details = ErrorDetails::with_error_info("RUN_NOT_FOUND", "quorus.dev", std::collections::HashMap::new());
            Status::with_error_details(Code::NotFound, "there is no such run", details)
        })
    };
    let (for_list, for_get, for_history) = (runs.clone(), runs.clone(), runs.clone());
    let script = Script::default()
        .on_list(move |_, _| {
            let runs = for_list.lock().unwrap().iter().copied().map(run).collect();
            Ok(v1::ListRunsResponse { runs, ..Default::default() })
        })
        .on_get(move |request, _| Ok(v1::GetRunResponse { run: Some(run(find(&for_get, &request.run_id)?)), ..Default::default() }))
        .on_history(move |request, _| {
            let (_, last) = find(&for_history, &request.run_id)?;
            // Each page has one event.
            let sequence = request.page_token.parse().unwrap_or(1);
            let next_page_token = if sequence < last { (sequence + 1).to_string() } else { String::new() };
            let events = vec![v1::HistoryEvent { sequence, ..Default::default() }];
            Ok(v1::GetRunHistoryResponse { events, next_page_token, ..Default::default() })
        });
    FakeNode::start(script)
}

fn export(node: &FakeNode, arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorus"));
    command.args(["runs", "export"]).args(arguments).env("QUORUS_ENDPOINTS", &node.endpoint).stdin(Stdio::null());
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// All complete runs in an archive, each with the number of its events.
fn archived(text: &str) -> Vec<(String, usize)> {
    let (mut whole, mut events) = (Vec::new(), 0);
    for line in text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        match line["type"].as_str().unwrap() {
            "run" => events = 0,
            "event" => events += 1,
            "end" => whole.push((line["run_uid"].as_str().unwrap().to_owned(), events)),
            other => panic!("what is {other}?"),
        }
    }
    whole
}

#[test]
fn an_archive_gets_what_is_new_and_what_went_on_since() {
    let runs = Runs::new(Mutex::new(vec![("a", 2), ("b", 3)]));
    let node = cluster(&runs);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("archive.jsonl");
    let path = file.to_str().unwrap();
    let read = || archived(&std::fs::read_to_string(&file).unwrap());
    let of = |id: &str, events: usize| (format!("uid-{id}"), events);

    assert_eq!(export(&node, &["--to", path, "--resume"]), (0, String::new(), "2 runs exported\n".to_owned()));
    assert_eq!(read(), [of("a", 2), of("b", 3)]);
    // Run `b` was repaired after its end, `c` is new, and `d` was deleted after it was listed.
    *runs.lock().unwrap() = vec![("a", 2), ("b", 5), ("c", 1), ("d", 0)];
    let (code, _, stderr) = export(&node, &["--to", path, "--resume"]);
    assert_eq!((code, stderr.as_str()), (0, "2 runs exported, 1 there already, 1 removed meanwhile\n"));
    assert_eq!(read(), [of("a", 2), of("b", 3), of("b", 5), of("c", 1)]);
    runs.lock().unwrap().pop();
    let (_, _, stderr) = export(&node, &["--to", path, "--resume"]);
    assert_eq!(stderr, "0 runs exported, 3 there already\n");
    assert_eq!(read().len(), 4);

    let (code, _, stderr) = export(&node, &["--to", path]);
    assert_eq!(code, 2, "nothing is overwritten: {stderr}");
    let (code, stdout, _) = export(&node, &[]);
    assert_eq!((code, archived(&stdout)), (0, vec![of("a", 2), of("b", 5), of("c", 1)]));
}

#[test]
fn runs_can_be_named() {
    let node = cluster(&Runs::new(Mutex::new(vec![("a", 2), ("b", 3)])));
    let (code, stdout, _) = export(&node, &["b"]);
    assert_eq!((code, archived(&stdout)), (0, vec![("uid-b".to_owned(), 3)]));
    let (code, stdout, stderr) = export(&node, &["b", "c"]);
    assert!(code != 0 && stdout.is_empty() && stderr.contains("no such run"), "{stderr}");
    assert_eq!(export(&node, &["b", "--status", "failed"]).0, 2);
}
