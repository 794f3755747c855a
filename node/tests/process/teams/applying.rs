//! Tests of `quorus diff` and `quorus apply` with files and folders: plans, pruning and versions.

use std::{path::Path, process::Stdio};

use serde_json::Value;

use super::{User, doc};
use crate::harness::{Cluster, quorus};

/// Returns the exit code, stdout and stderr of a command.
fn run(arguments: &[&str], cluster: &Cluster) -> (i32, String, String) {
    let output = quorus(cluster).args(arguments).env("NO_COLOR", "1").stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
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

/// The names of the stored workflows.
fn names(cluster: &Cluster) -> Vec<String> {
    let listed = User::admin(cluster).json("workflows list");
    let name = |version: &Value| version["workflow"]["metadata"]["name"].as_str().unwrap().to_owned();
    listed["workflows"].as_array().into_iter().flatten().map(name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_is_about_meaning_and_not_about_layout() {
    let cluster = Cluster::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    write(folder.path(), "nap.yaml", &workflow("nap", 60));

    let (code, stdout, stderr) = run(&["diff", "-f", path], &cluster);
    assert_eq!((code, stderr.as_str()), (1, ""));
    assert!(stdout.starts_with("--- /dev/null\n+++ "), "{stdout}");
    assert_eq!(run(&["apply", "-f", path], &cluster), (0, "workflow nap applied, version 1\n".to_owned(), String::new()));

    write(folder.path(), "nap.yaml", &workflow("nap", 60).replace("60s", "1m").replace("# nap", "# another comment"));
    assert_eq!(run(&["diff", "-f", path], &cluster), (0, String::new(), String::new()));
    assert_eq!(run(&["apply", "-f", path], &cluster).1, "workflow nap unchanged, version 1\n");

    write(folder.path(), "nap.yaml", &workflow("nap", 90));
    let (code, stdout, _) = run(&["diff", "-f", path], &cluster);
    assert_eq!(code, 1);
    assert!(stdout.contains("--- cluster: workflow nap, version 1\n"), "{stdout}");
    assert!(stdout.contains("\n-        for: 1m\n+        for: 1m30s\n"), "{stdout}");
    let (_, stdout, _) = run(&["diff", "-f", path, "-o", "json"], &cluster);
    let value: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((&value["different"], &value["definitions"][0]["change"]), (&true.into(), &"update".into()));

    write(folder.path(), "nap.yaml", "kind: Workflow\n");
    assert_eq!(run(&["diff", "-f", path], &cluster).0, 2, "files that are wrong are no difference");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_is_applied_with_all_mistakes_told_first() {
    let cluster = Cluster::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    write(folder.path(), "a.yaml", &format!("{}---\n{}", workflow("one", 1), workflow("two", 2)));
    write(folder.path(), "sub/b.yaml", &workflow("three", 3));
    write(folder.path(), "sub/b.test.yaml", "not: a workflow");
    write(folder.path(), "sub/stub.yaml", "not: a workflow");

    let (code, stdout, _) = run(&["apply", "-f", path, "--dry-run"], &cluster);
    assert_eq!(
        (code, stdout.as_str()),
        (0, "workflow one would be created\nworkflow two would be created\nworkflow three would be created\n")
    );
    assert!(names(&cluster).is_empty(), "a dry run changes nothing");
    let (code, stdout, _) = run(&["apply", "-f", path, "--dry-run=client", "--endpoints", "127.0.0.1:1"], &cluster);
    assert_eq!((code, stdout.lines().count()), (0, 3), "the client needs no cluster: {stdout}");

    let policy = "at: apply, require: \"!workflow.name.startsWith('forbidden')\", mode: enforce";
    User::admin(&cluster).apply(&doc("Policy", "named", policy));
    write(folder.path(), "c.yaml", &workflow("forbidden-one", 1));
    write(folder.path(), "d.yaml", &workflow("forbidden-two", 1));
    let (code, _, stderr) = run(&["apply", "-f", path], &cluster);
    assert_eq!(code, 1);
    assert!(["workflow forbidden-one", "workflow forbidden-two", "POLICY_DENIED"].iter().all(|text| stderr.contains(text)), "{stderr}");
    assert!(names(&cluster).is_empty(), "nothing is applied while anything is wrong");

    write(folder.path(), "c.yaml", &workflow("one", 5));
    std::fs::remove_file(folder.path().join("d.yaml")).unwrap();
    let (code, _, stderr) = run(&["apply", "-f", path], &cluster);
    assert_eq!(code, 1);
    assert!(stderr.contains("workflow `one` is defined twice"), "{stderr}");
    let (code, _, stderr) = run(&["validate", "-f", path], &cluster);
    assert!(code == 0 && stderr.contains("workflow `one` is defined twice"), "they may be for two clusters: {stderr}");

    std::fs::remove_file(folder.path().join("c.yaml")).unwrap();
    let first = run(&["apply", "-f", path], &cluster);
    assert_eq!((first.0, names(&cluster).len()), (0, 3), "{first:?}");
    let again = run(&["apply", "-f", path], &cluster);
    assert_eq!((again.0, again.1.matches("unchanged").count()), (0, 3), "{again:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_deletes_only_what_the_set_had() {
    let cluster = Cluster::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    write(folder.path(), "a.yaml", &workflow("kept", 1));
    write(folder.path(), "b.yaml", &workflow("dropped", 1));
    run(&["apply", "-f", path, "--set", "shop"], &cluster);
    let foreign = tempfile::tempdir().unwrap();
    write(foreign.path(), "x.yaml", &workflow("foreign", 1));
    run(&["apply", "-f", foreign.path().to_str().unwrap()], &cluster);
    std::fs::remove_file(folder.path().join("b.yaml")).unwrap();

    let (code, stdout, _) = run(&["apply", "-f", path, "--set", "shop", "--prune", "--dry-run"], &cluster);
    assert_eq!((code, stdout.as_str()), (0, "workflow kept would be unchanged (1)\nworkflow dropped would be deleted\n"));
    let (code, _, stderr) = run(&["apply", "-f", path, "--set", "shop", "--prune"], &cluster);
    assert_eq!(code, 2);
    assert!(stderr.contains("dropped") && stderr.contains("no terminal to confirm it"), "{stderr}");
    assert_eq!(names(&cluster), ["dropped", "foreign", "kept"]);

    let (code, stdout, stderr) = run(&["apply", "-f", path, "--set", "shop", "--prune", "--yes"], &cluster);
    assert_eq!((code, stdout.as_str()), (0, "workflow kept unchanged, version 1\nworkflow dropped deleted\n"), "{stderr}");
    assert_eq!(names(&cluster), ["foreign", "kept"]);
    let (code, _, stderr) = run(&["apply", "-f", path, "--prune"], &cluster);
    assert_eq!(code, 2, "without a set nothing says what may be deleted: {stderr}");
    let (code, stdout, _) = run(&["diff", "-f", path], &cluster);
    assert_eq!((code, stdout.as_str()), (0, ""), "what belongs to a set stays in it");
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_are_shown_by_diff_and_limited_before_the_first_change() {
    let cluster = Cluster::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    for name in ["kept", "one", "two"] {
        write(folder.path(), &format!("{name}.yaml"), &workflow(name, 1));
    }
    let prune = |more: &[&str]| run(&[&["apply", "-f", path, "--set", "shop", "--prune", "--yes"][..], more].concat(), &cluster);
    let diff = || run(&["diff", "-f", path, "--set", "shop"], &cluster);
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
    assert_eq!(names(&cluster), ["kept", "one", "two"]);
    assert_eq!(prune(&["--max-deletions", "2", "--reason", &"é".repeat(256)]).0, 0);
    assert_eq!(names(&cluster), ["kept", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nothing_to_apply_is_a_mistake_and_deletes_nothing() {
    let cluster = Cluster::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    write(folder.path(), "set/a.yaml", &workflow("kept", 1));
    assert_eq!(run(&["apply", "-f", &path("set"), "--set", "shop"], &cluster).0, 0);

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
            let (code, stdout, stderr) = run(arguments, &cluster);
            assert_eq!((code, stdout.as_str()), (1, ""), "{arguments:?}: {stderr}");
            assert!(stderr.contains("error"), "{arguments:?}: {stderr}");
        }
        let (code, _, stderr) = run(&["diff", "-f", &file], &cluster);
        assert_eq!(code, 2, "1 would say that something changes: {stderr}");
        assert_eq!(names(&cluster), ["kept"], "{nothing}");
    }
    for kind in ["limits", "secrets", "schedules", "triggers"] {
        let (code, _, stderr) = run(&[kind, "apply", "-f", &path("comments.yaml")], &cluster);
        assert_eq!(code, 1, "{kind}: {stderr}");
        assert!(stderr.contains("comments.yaml` has no definition"), "{kind}: {stderr}");
    }
    let (_, _, stderr) = run(&["apply", "-f", "-"], &cluster);
    assert!(stderr.contains("stdin has no definition"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_are_listed() {
    let cluster = Cluster::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    for seconds in [1, 2] {
        write(folder.path(), "nap.yaml", &workflow("nap", seconds));
        run(&["apply", "-f", folder.path().to_str().unwrap()], &cluster);
    }
    let (code, stdout, _) = run(&["workflows", "versions", "nap"], &cluster);
    let numbers: Vec<_> = stdout.lines().map(|line| line.split_whitespace().next().unwrap()).collect();
    assert_eq!((code, numbers), (0, vec!["VERSION", "2", "1"]));
}
