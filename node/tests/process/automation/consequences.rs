//! Tests that `apply`, `diff` and `start` say what would otherwise happen in silence.

use std::{fs, process::Stdio};

use crate::harness::*;

const FILE: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: work}
spec: {steps: [{id: a, task: {type: t}, limits: [databse]}]}
---
api_version: quorus/v1
kind: Trigger
metadata: {name: hook}
spec: {auth: {unsigned: true}, event_id: "${event.body.id}", start: {workflow: work}}
---
api_version: quorus/v1
kind: Schedule
metadata: {name: once}
spec: {at: "2100-01-01T00:00:00Z", run: {workflow: work}}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_change_says_what_it_sets_off_and_a_misspelt_name_gets_a_warning() {
    let (cluster, dir) = (Cluster::start(1).await, tempfile::tempdir().unwrap());
    let said = |arguments: &[&str]| {
        let output =
            quorus(&cluster).args(arguments).current_dir(dir.path()).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    fs::write(dir.path().join("all.yaml"), FILE).unwrap();
    let first = said(&["apply", "-f", "all.yaml"]);
    assert!(first.contains("there is no limit `databse`") && !first.contains("note:"), "{first}");

    fs::write(dir.path().join("all.yaml"), FILE.replace("body.id", "body.key").replace("2100", "2099")).unwrap();
    for verb in ["diff", "apply"] {
        let text = said(&[verb, "-f", "all.yaml"]);
        let notes = ["trigger hook: events get other ids", "schedule once: it fires next at 2099"];
        assert_eq!(notes.map(|note| text.matches(note).count()), [1, 1], "{text}");
    }
    assert!(!said(&["apply", "-f", "all.yaml"]).contains("note:"));

    fs::write(dir.path().join("keys"), format!("k1:{}=\n", "A".repeat(43))).unwrap();
    let start = |fields| said(&["start", "work", "--keys", "keys", "--encrypt", fields, "--input", r#"{"name": "x", "card": "y"}"#]);
    assert!(start("name,crad").contains("`crad` is to be encrypted, but the input has no such field; did you mean `card`?"));
    assert!(!start("name,card").contains("warning"));

    let steps = "[{id: ask, timeout: 1h, approval: {approvers: [r], input_schema: {properties: {card: {}}}}}, {id: a, task: {type: t}}]";
    fs::write(
        dir.path().join("asks.yaml"),
        format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: asks}}, spec: {{steps: {steps}}}}}"),
    )
    .unwrap();
    for arguments in [&["diff"][..], &["apply"], &["start", "--id", "asked"]] {
        assert!(said(&[arguments, &["-f", "asks.yaml"]].concat()).contains("unneeded-approval"), "{arguments:?}");
    }
    let approve = said(&["runs", "approve", "asked", "ask", "--keys", "keys", "--encrypt", "card", "--input", "card=7"]);
    assert!(approve.contains("the values of an approval never are"), "{approve}");
}
