//! Tests of the commands that read definitions, and of contexts, which name clusters.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use quorus_client::v1;
use serde_json::Value;
use tonic::Status;

use crate::fake::{FakeNode, Script};

/// Runs a command that uses no settings of this machine.
fn quorus(arguments: &[&str], endpoint: &str) -> (i32, String, String) {
    let mut command = command(arguments, Path::new("/nonexistent/config.yaml"));
    command.env("QUORUS_ENDPOINTS", endpoint);
    finish(command)
}

fn command(arguments: &[&str], config: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorus"));
    for name in ["QUORUS_ENDPOINTS", "QUORUS_NAMESPACE", "QUORUS_CONTEXT", "NO_COLOR", "CLICOLOR_FORCE"] {
        command.env_remove(name);
    }
    command.args(arguments).env("QUORUS_CONTEXTS", config).stdin(Stdio::null());
    command
}

fn finish(mut command: Command) -> (i32, String, String) {
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// A fake cluster that has this workflow.
fn node_with(text: &str) -> FakeNode {
    let workflow = quorus_language::load(text, "stored.yaml").unwrap().workflow;
    let stored = v1::WorkflowVersion { workflow: Some(workflow), version: 1, ..Default::default() };
    FakeNode::start(Script::default().on_get_workflow(move |_, _| Ok(v1::GetWorkflowResponse { workflow: Some(stored.clone()) })))
}

fn workflow(name: &str, seconds: u32) -> String {
    format!(
        "# {name}\napi_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  steps:\n    - {{id: nap, wait: {{for: {seconds}s}}}}\n"
    )
}

fn write(folder: &Path, name: &str, text: &str) {
    let path = folder.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

#[test]
fn a_cluster_that_can_not_compare_does_not_say_that_something_differs() {
    let node = FakeNode::start(Script::default().on_get_workflow(|_, _| Err(Status::internal("broken"))));
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "x.yaml", &workflow("nap", 1));
    let (code, stdout, stderr) = quorus(&["diff", "-f", folder.path().join("x.yaml").to_str().unwrap()], &node.endpoint);
    assert_eq!((code, stdout.as_str()), (2, ""), "{stderr}");
}

/// The same text in the forms in which editors and shells may save it.
fn saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let marked = format!("\u{feff}{text}");
    vec![
        ("mark", marked.clone().into_bytes()),
        ("windows", marked.replace('\n', "\r\n").into_bytes()),
        ("old-mac", text.replace('\n', "\r").into_bytes()),
        ("utf-16", marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
    ]
}

#[test]
fn files_mean_the_same_however_they_were_saved() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    write(folder.path(), "clean.yaml", &workflow("grüße", 1).replace("name: grüße", "name: nap, description: Grüße"));
    let clean = std::fs::read_to_string(path("clean.yaml")).unwrap();
    let node = node_with(&clean);
    let test = "api_version: quorus/v1\nkind: WorkflowTest\nworkflow: clean.yaml\ntests:\n  - name: naps\n    input_file: in.json\n    expect: {status: succeeded}\n";
    let limit = "api_version: quorus/v1\nkind: Limit\nmetadata: {name: api}\nspec: {rate: {count: 1}}\n";
    for (((form, definition), (_, input)), ((_, test), (_, limit))) in
        saved(&clean).into_iter().zip(saved("{\"a\": 1}\n")).zip(saved(test).into_iter().zip(saved(limit)))
    {
        std::fs::write(path("x.YAML"), definition).unwrap();
        std::fs::write(path("in.json"), input).unwrap();
        std::fs::write(path("nap.test.yaml"), test).unwrap();
        std::fs::write(path("limit.yaml"), limit).unwrap();
        assert_eq!(quorus(&["diff", "-f", &path("x.YAML")], &node.endpoint), (0, String::new(), String::new()), "{form}");
        let (code, _, stderr) = quorus(&["plan", "-f", &path("x.YAML"), "--input", &format!("@{}", path("in.json"))], &node.endpoint);
        assert_eq!((code, stderr.as_str()), (0, ""), "{form}");
        let (code, stdout, stderr) = quorus(&["test", &path("nap.test.yaml")], &node.endpoint);
        assert_eq!(code, 0, "{form}: {stdout}{stderr}");
        assert_eq!(quorus(&["validate", "-f", &path("limit.yaml")], &node.endpoint).0, 0, "{form}");
    }
    std::fs::write(
        path("old.yaml"),
        clean.replace("Grüße", "Gr@@e").into_bytes().iter().map(|b| if *b == b'@' { 0xfc } else { *b }).collect::<Vec<_>>(),
    )
    .unwrap();
    let (code, _, stderr) = quorus(&["validate", "-f", &path("old.yaml")], &node.endpoint);
    assert_eq!(code, 1);
    assert!(stderr.contains("is not text in UTF-8 (line 4); save it as UTF-8"), "{stderr}");
    for (text, remedy) in
        [(format!("```yaml\n{test}```\n"), "they are Markdown"), (test.replacen(": ", ":\u{a0}", 1), "U+00A0"), (String::new(), "empty")]
    {
        write(folder.path(), "nap.test.yaml", &text);
        let (code, stdout, stderr) = quorus(&["test", &path("nap.test.yaml")], &node.endpoint);
        assert!(code == 1 && (stdout + &stderr).contains(remedy), "{text}");
    }
    // In a folder, the extension of a file counts in upper case, too.
    write(folder.path(), "set/A.YML", "kind: nonsense\n");
    assert_eq!(quorus(&["validate", "-f", &path("set")], &node.endpoint).0, 1);
}

#[test]
fn what_apply_refuses_validate_refuses() {
    let node = FakeNode::start(Script::default());
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.yaml").to_str().unwrap().to_owned();
    let other = |kind: &str, spec: &str| format!("api_version: quorus/v1\nkind: {kind}\nmetadata: {{name: t}}\nspec: {spec}\n");
    for (text, told) in [
        (format!("{}---\n{}", workflow("nap", 1), workflow("nap", 2)), "x.yaml, line 4"),
        (workflow("nap", 1).replace("wait: {for: 1s}", "task: {type: t}, retry: {max_attempts: 0}"), "1 (no retry)"),
        (other("Limit", "{}"), "one of rate, concurrency"),
        (other("Limit", "{rate: {count: 1}, key: '${steps.a}'}"), "is not a path below `input`"),
        (other("Secret", "{env: PATH}"), "QUORUS_SECRET_"),
        (
            other("Access", "{issuer: {url: 'https://id.test', audience: a, rules: [{when: 'groups == 1', roles: [viewer]}]}}"),
            "rules[0].when",
        ),
    ] {
        write(folder.path(), "x.yaml", &text);
        let validated = quorus(&["validate", "-f", &path], &node.endpoint);
        assert_eq!((validated.0, validated.1.as_str()), (1, ""), "{text}");
        assert!(validated.2.contains(told), "{}", validated.2);
        assert_eq!(quorus(&["apply", "-f", &path], &node.endpoint), validated);
    }
    // A definition without a namespace gets the one of `-n`.
    write(
        folder.path(),
        "x.yaml",
        &format!("{}---\n{}", workflow("nap", 1), workflow("nap", 2).replace("name: nap}", "name: nap, namespace: shop}")),
    );
    assert_eq!(quorus(&["validate", "-f", &path], &node.endpoint).0, 0);
    assert_eq!(quorus(&["validate", "-f", &path, "-n", "shop"], &node.endpoint).0, 1);
}

#[test]
fn a_context_names_a_cluster_and_flags_and_environment_win() {
    let node = FakeNode::start(Script::default().on_list_workflows(|_, _| Ok(v1::ListWorkflowsResponse::default())));
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("quorus/config.yaml");
    let run = |arguments: &[&str]| finish(command(arguments, &config));

    let (code, _, stderr) = run(&["context", "current"]);
    assert_eq!((code, stderr.as_str()), (5, "error: no context is in use\nhint: see `quorus context list`\n"));
    assert_eq!(run(&["context", "add", "here", "--endpoints", &node.endpoint, "-n", "shop"]).0, 0);
    assert_eq!(run(&["context", "add", "dead", "--endpoints", "127.0.0.1:1"]).0, 0);
    assert_eq!(run(&["context", "current"]).1, "here\n", "the first one is used");
    assert_eq!(run(&["workflows", "list"]).2, "no workflows in namespace shop; see `quorus apply -f FILE`\n");
    assert_eq!(run(&["workflows", "list", "-n", "toys"]).2, "no workflows in namespace toys; see `quorus apply -f FILE`\n");
    assert_eq!(run(&["workflows", "list", "--context", "dead", "--timeout", "200ms"]).0, 6);
    assert_eq!(run(&["workflows", "list", "--context", "dead", "--endpoints", &node.endpoint]).0, 0, "a flag wins");
    assert_eq!(run(&["context", "use", "dead"]).0, 0);
    let mut with_environment = command(&["workflows", "list"], &config);
    with_environment.env("QUORUS_CONTEXT", "here");
    assert_eq!(finish(with_environment).0, 0, "the environment wins over the file");
    let (code, _, stderr) = run(&["context", "use", "nope"]);
    assert_eq!((code, stderr.as_str()), (5, "error: there is no context `nope`\nhint: there are: dead, here\n"));
    assert_eq!(run(&["context", "remove", "dead"]).0, 0);
    let (_, stdout, _) = run(&["context", "list", "-o", "json"]);
    let value: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(value["current"], Value::Null);
    assert_eq!(value["contexts"]["here"]["namespace"], "shop");
}

#[test]
fn the_command_of_one_kind_refuses_another_kind_in_one_line() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("release.yaml");
    std::fs::write(&file, "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: release}\nspec: {steps: [{id: a, set: 1}]}\n").unwrap();
    for (command, kind) in [("limits", "Limit"), ("calendars", "Calendar")] {
        let (code, _, stderr) = quorus(&[command, "apply", "-f", file.to_str().unwrap()], "127.0.0.1:1");
        assert_eq!((code, stderr.lines().count()), (1, 2), "{stderr}");
        assert!(stderr.contains(&format!("`release` is a Workflow, expected a {kind}")) && stderr.contains("`quorus apply`"), "{stderr}");
    }
}
