//! Tests of the commands that manage definitions on a cluster (diff, apply with a plan, prune,
//! versions), and of contexts, which name clusters.

use std::{
    collections::BTreeMap,
    path::Path,
    process::{Command, Stdio},
    sync::{Arc, Mutex},
};

use quorus_client::v1::{self, Workflow, apply_workflow_request::Definition};
use serde_json::Value;
use tonic::{Code, Status};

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

/// The workflows of a fake cluster: all versions of each name.
type Stored = Arc<Mutex<BTreeMap<String, Vec<Workflow>>>>;

fn version(workflow: &Workflow, number: usize) -> v1::WorkflowVersion {
    let digest = data_encoding::HEXLOWER.encode(&quorus_language::canonical(workflow).1);
    v1::WorkflowVersion { workflow: Some(workflow.clone()), version: number as u64, digest, ..Default::default() }
}

/// A fake cluster that stores the workflows that are applied. It refuses names that begin with
/// `forbidden`.
fn registry(stored: &Stored) -> FakeNode {
    let (for_apply, for_get, for_list, for_versions, for_delete) =
        (stored.clone(), stored.clone(), stored.clone(), stored.clone(), stored.clone());
    let script = Script::default()
        .on_apply(move |request, _| {
            let Some(Definition::Workflow(workflow)) = request.definition else { return Err(Status::invalid_argument("no workflow")) };
            let name = workflow.metadata.clone().unwrap_or_default().name;
            if name.starts_with("forbidden") {
                return Err(Status::invalid_argument(format!("{name} is forbidden")));
            }
            let mut stored = for_apply.lock().unwrap();
            let mut versions = stored.get(&name).cloned().unwrap_or_default();
            let digest = |workflow: &Workflow| quorus_language::canonical(workflow).1;
            let changed = versions.last().is_none_or(|last| digest(last) != digest(&workflow));
            if changed {
                versions.push(workflow.clone());
            }
            let answer = v1::ApplyWorkflowResponse { workflow: Some(version(&workflow, versions.len())), changed, ..Default::default() };
            if !request.dry_run {
                stored.insert(name, versions);
            }
            Ok(answer)
        })
        .on_get_workflow(move |request, _| {
            let stored = for_get.lock().unwrap();
            let versions = stored.get(&request.name).ok_or_else(|| Status::new(Code::NotFound, "there is no such workflow"))?;
            Ok(v1::GetWorkflowResponse { workflow: Some(version(versions.last().unwrap(), versions.len())) })
        })
        .on_list_workflows(move |_, _| {
            let stored = for_list.lock().unwrap();
            let workflows = stored.values().map(|versions| version(versions.last().unwrap(), versions.len())).collect();
            Ok(v1::ListWorkflowsResponse { workflows, ..Default::default() })
        })
        .on_versions(move |request, _| {
            let stored = for_versions.lock().unwrap();
            let versions = stored[&request.name].iter().enumerate().rev().map(|(index, workflow)| version(workflow, index + 1));
            Ok(v1::ListWorkflowVersionsResponse { versions: versions.collect(), ..Default::default() })
        })
        .on_delete(move |request, _| {
            for_delete.lock().unwrap().remove(&request.name).unwrap();
            Ok(v1::DeleteWorkflowResponse::default())
        });
    FakeNode::start(script)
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

fn names(stored: &Stored) -> Vec<String> {
    stored.lock().unwrap().keys().cloned().collect()
}

#[test]
fn a_diff_is_about_meaning_and_not_about_layout() {
    let stored = Stored::default();
    let node = registry(&stored);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    write(folder.path(), "nap.yaml", &workflow("nap", 60));

    let (code, stdout, stderr) = quorus(&["diff", "-f", path], &node.endpoint);
    assert_eq!((code, stderr.as_str()), (1, ""));
    assert!(stdout.starts_with("--- /dev/null\n+++ "), "{stdout}");
    assert_eq!(quorus(&["apply", "-f", path], &node.endpoint), (0, "workflow nap applied, version 1\n".to_owned(), String::new()));

    write(folder.path(), "nap.yaml", &workflow("nap", 60).replace("60s", "1m").replace("# nap", "# another comment"));
    assert_eq!(quorus(&["diff", "-f", path], &node.endpoint), (0, String::new(), String::new()));
    assert_eq!(quorus(&["apply", "-f", path], &node.endpoint).1, "workflow nap unchanged, version 1\n");

    write(folder.path(), "nap.yaml", &workflow("nap", 90));
    let (code, stdout, _) = quorus(&["diff", "-f", path], &node.endpoint);
    assert_eq!(code, 1);
    assert!(stdout.contains("--- cluster: workflow nap, version 1\n"), "{stdout}");
    assert!(stdout.contains("\n-        for: 1m\n+        for: 1m30s\n"), "{stdout}");
    let (_, stdout, _) = quorus(&["diff", "-f", path, "-o", "json"], &node.endpoint);
    let value: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((&value["different"], &value["definitions"][0]["change"]), (&true.into(), &"update".into()));

    write(folder.path(), "nap.yaml", "kind: Workflow\n");
    assert_eq!(quorus(&["diff", "-f", path], &node.endpoint).0, 2, "files that are wrong are no difference");
}

#[test]
fn a_folder_is_applied_with_all_mistakes_told_first() {
    let stored = Stored::default();
    let node = registry(&stored);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    write(folder.path(), "a.yaml", &format!("{}---\n{}", workflow("one", 1), workflow("two", 2)));
    write(folder.path(), "sub/b.yaml", &workflow("three", 3));
    write(folder.path(), "sub/b.test.yaml", "not: a workflow");
    write(folder.path(), "sub/stub.yaml", "not: a workflow");

    let (code, stdout, _) = quorus(&["apply", "-f", path, "--dry-run"], &node.endpoint);
    assert_eq!(
        (code, stdout.as_str()),
        (0, "workflow one would be created\nworkflow two would be created\nworkflow three would be created\n")
    );
    assert!(names(&stored).is_empty(), "a dry run changes nothing");
    let (code, stdout, _) = quorus(&["apply", "-f", path, "--dry-run=client"], "http://127.0.0.1:1");
    assert_eq!((code, stdout.lines().count()), (0, 3), "the client needs no cluster: {stdout}");

    write(folder.path(), "c.yaml", &workflow("forbidden-one", 1));
    write(folder.path(), "d.yaml", &workflow("forbidden-two", 1));
    let (code, _, stderr) = quorus(&["apply", "-f", path], &node.endpoint);
    assert_eq!(code, 1);
    assert!(stderr.contains("forbidden-one is forbidden") && stderr.contains("forbidden-two is forbidden"), "{stderr}");
    assert!(names(&stored).is_empty(), "nothing is applied while anything is wrong");

    write(folder.path(), "c.yaml", &workflow("one", 5));
    std::fs::remove_file(folder.path().join("d.yaml")).unwrap();
    let (code, _, stderr) = quorus(&["apply", "-f", path], &node.endpoint);
    assert_eq!(code, 1);
    assert!(stderr.contains("workflow `one` is defined twice"), "{stderr}");
    let (code, _, stderr) = quorus(&["validate", "-f", path], &node.endpoint);
    assert!(code == 0 && stderr.contains("workflow `one` is defined twice"), "they may be for two clusters: {stderr}");

    std::fs::remove_file(folder.path().join("c.yaml")).unwrap();
    let first = quorus(&["apply", "-f", path], &node.endpoint);
    assert_eq!((first.0, names(&stored).len()), (0, 3), "{first:?}");
    let again = quorus(&["apply", "-f", path], &node.endpoint);
    assert_eq!((again.0, again.1.matches("unchanged").count()), (0, 3), "{again:?}");
}

#[test]
fn pruning_deletes_only_what_the_set_had() {
    let stored = Stored::default();
    let node = registry(&stored);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    write(folder.path(), "a.yaml", &workflow("kept", 1));
    write(folder.path(), "b.yaml", &workflow("dropped", 1));
    quorus(&["apply", "-f", path, "--set", "shop"], &node.endpoint);
    let foreign = tempfile::tempdir().unwrap();
    write(foreign.path(), "x.yaml", &workflow("foreign", 1));
    quorus(&["apply", "-f", foreign.path().to_str().unwrap()], &node.endpoint);
    std::fs::remove_file(folder.path().join("b.yaml")).unwrap();

    let (code, stdout, _) = quorus(&["apply", "-f", path, "--set", "shop", "--prune", "--dry-run"], &node.endpoint);
    assert_eq!((code, stdout.as_str()), (0, "workflow kept would be unchanged (1)\nworkflow dropped would be deleted\n"));
    let (code, _, stderr) = quorus(&["apply", "-f", path, "--set", "shop", "--prune"], &node.endpoint);
    assert_eq!(code, 2);
    assert!(stderr.contains("dropped") && stderr.contains("no terminal to confirm it"), "{stderr}");
    assert_eq!(names(&stored), ["dropped", "foreign", "kept"]);

    let (code, stdout, stderr) = quorus(&["apply", "-f", path, "--set", "shop", "--prune", "--yes"], &node.endpoint);
    assert_eq!((code, stdout.as_str()), (0, "workflow kept unchanged, version 1\nworkflow dropped deleted\n"), "{stderr}");
    assert_eq!(names(&stored), ["foreign", "kept"]);
    let (code, _, stderr) = quorus(&["apply", "-f", path, "--prune"], &node.endpoint);
    assert_eq!(code, 2, "without a set nothing says what may be deleted: {stderr}");
    let (code, stdout, _) = quorus(&["diff", "-f", path], &node.endpoint);
    assert_eq!((code, stdout.as_str()), (0, ""), "what belongs to a set stays in it");
}

#[test]
fn deletions_are_shown_by_diff_and_limited_before_the_first_change() {
    let stored = Stored::default();
    let node = registry(&stored);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    for name in ["kept", "one", "two"] {
        write(folder.path(), &format!("{name}.yaml"), &workflow(name, 1));
    }
    let prune = |more: &[&str]| quorus(&[&["apply", "-f", path, "--set", "shop", "--prune", "--yes"][..], more].concat(), &node.endpoint);
    let diff = || quorus(&["diff", "-f", path, "--set", "shop"], &node.endpoint);
    assert_eq!(prune(&["--max-deletions", "0"]).0, 0);
    assert_eq!(diff(), (0, String::new(), String::new()));
    for name in ["one", "two"] {
        std::fs::remove_file(folder.path().join(format!("{name}.yaml"))).unwrap();
    }
    let (code, stdout, _) = diff();
    assert_eq!((code, stdout.matches("+++ /dev/null").count()), (1, 2), "{stdout}");
    assert!(stdout.contains("--- cluster: workflow two, version 1") && !stdout.contains("kept"), "{stdout}");

    write(folder.path(), "new.yaml", &workflow("new", 1));
    for more in [&["--max-deletions", "1"][..], &["--max-deletions", "1", "--dry-run"][..]] {
        let (code, _, stderr) = prune(more);
        assert!(code == 1 && stderr.contains("2 definitions would be deleted") && stderr.contains("workflow two"), "{stderr}");
    }
    let (code, _, stderr) = prune(&["--reason", &"é".repeat(257)]);
    assert!(code == 2 && stderr.contains("at most 256 characters"), "{stderr}");
    assert_eq!(names(&stored), ["kept", "one", "two"]);
    assert_eq!(prune(&["--max-deletions", "2", "--reason", &"é".repeat(256)]).0, 0);
    assert_eq!(names(&stored), ["kept", "new"]);
}

#[test]
fn nothing_to_apply_is_a_mistake_and_deletes_nothing() {
    let stored = Stored::default();
    let node = registry(&stored);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    write(folder.path(), "set/a.yaml", &workflow("kept", 1));
    assert_eq!(quorus(&["apply", "-f", &path("set"), "--set", "shop"], &node.endpoint).0, 0);

    write(folder.path(), "empty.yaml", "");
    write(folder.path(), "comments.yaml", "# workflow: later\n---\n\n--- # nothing\n...\n");
    write(folder.path(), "null.json", "null");
    write(folder.path(), "list.yaml", "[]\n");
    write(folder.path(), "blank/a.yaml", "---\n");
    write(folder.path(), "ignored/a.test.yaml", "not: a workflow");
    std::fs::create_dir(path("none")).unwrap();
    for nothing in ["-", "empty.yaml", "comments.yaml", "null.json", "list.yaml", "blank", "ignored", "none"] {
        let file = if nothing == "-" { nothing.to_owned() } else { path(nothing) };
        let prune = ["apply", "-f", &file, "--set", "shop", "--prune", "--yes"];
        // The commands must also fail if another file has definitions.
        for arguments in [&prune[..], &[&prune[..], &["-f", &path("set")]].concat(), &["validate", "-f", &file], &["plan", "-f", &file]] {
            let (code, stdout, stderr) = quorus(arguments, &node.endpoint);
            assert_eq!((code, stdout.as_str()), (1, ""), "{arguments:?}: {stderr}");
            assert!(stderr.contains("error"), "{arguments:?}: {stderr}");
        }
        let (code, _, stderr) = quorus(&["diff", "-f", &file], &node.endpoint);
        assert_eq!(code, 2, "1 would say that something changes: {stderr}");
        assert_eq!(names(&stored), ["kept"], "{nothing}");
    }
    for kind in ["limits", "secrets", "schedules", "triggers"] {
        let (code, _, stderr) = quorus(&[kind, "apply", "-f", &path("comments.yaml")], &node.endpoint);
        assert_eq!(code, 1, "{kind}: {stderr}");
        assert!(stderr.contains("comments.yaml` has no definition"), "{kind}: {stderr}");
    }
    let (_, _, stderr) = quorus(&["apply", "-f", "-"], &node.endpoint);
    assert!(stderr.contains("stdin has no definition"), "{stderr}");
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
    let stored = Stored::default();
    let node = registry(&stored);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    write(folder.path(), "clean.yaml", &workflow("grüße", 1).replace("name: grüße", "name: nap, description: Grüße"));
    assert_eq!(quorus(&["apply", "-f", &path("clean.yaml")], &node.endpoint).0, 0);
    let clean = std::fs::read_to_string(path("clean.yaml")).unwrap();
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
    assert!(stderr.contains("0xFC in line 4") && stderr.contains("hint: save it as UTF-8"), "{stderr}");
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
    let node = registry(&Stored::default());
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
fn versions_are_listed() {
    let stored = Stored::default();
    let node = registry(&stored);
    let folder = tempfile::tempdir().unwrap();
    for seconds in [1, 2] {
        write(folder.path(), "nap.yaml", &workflow("nap", seconds));
        quorus(&["apply", "-f", folder.path().to_str().unwrap()], &node.endpoint);
    }
    let (code, stdout, _) = quorus(&["workflows", "versions", "nap"], &node.endpoint);
    let numbers: Vec<_> = stdout.lines().map(|line| line.split_whitespace().next().unwrap()).collect();
    assert_eq!((code, numbers), (0, vec!["VERSION", "2", "1"]));
}

#[test]
fn a_context_names_a_cluster_and_flags_and_environment_win() {
    let node = registry(&Stored::default());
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
    for (command, kind, expected) in [("limits", "Limit", 2), ("calendars", "Calendar", 1)] {
        let (code, _, stderr) = quorus(&[command, "apply", "-f", file.to_str().unwrap()], "127.0.0.1:1");
        assert_eq!((code, stderr.lines().count()), (expected, 2), "{stderr}");
        assert!(stderr.contains(&format!("`release` is a Workflow, expected a {kind}")) && stderr.contains("`quorus apply`"), "{stderr}");
    }
}
