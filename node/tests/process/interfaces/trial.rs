//! Tests `quorus try` as people use it: with a real node, real workers and real commands.

use std::{
    fs,
    net::TcpListener,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

const RELEASE: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - {id: sign_off, approval: {approvers: [ops], required: 2}}
    - {id: go, needs: [sign_off], signal: {name: go}}
    - {id: deploy, needs: [go], workflow: {name: deploy}, with: "${steps.go.output}"}
  output: "${steps.deploy.output}"
---
api_version: quorus/v1
kind: Workflow
metadata: {name: deploy}
spec:
  steps:
    - id: push
      task: {type: exec, queue: deploy, selectors: {os: linux}}
      with: {command: 'echo "pushed $VERSION with $TOKEN"', env: {VERSION: "${input.version}", TOKEN: "${secrets.token}"}}
  output: "${steps.push.output.stdout}"
"#;

const ENDLESS: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: endless}
spec:
  steps: [{id: sleep, task: {type: exec}, with: {command: 'sleep 600 & echo $! > pid.new; mv pid.new pid; wait'}}]
";

/// `quorus try` for a text, in a folder whose subfolder `tmp` gets all temporary files.
fn quorus_try(folder: &Path, text: &str) -> Command {
    fs::write(folder.join("x.yaml"), text).unwrap();
    fs::create_dir(folder.join("tmp")).unwrap();
    let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_quorusd")).with_file_name("quorus"));
    command.args(["try", "x.yaml"]).current_dir(folder).env("TMPDIR", folder.join("tmp")).stdin(Stdio::null());
    command
}

fn temporary_files(folder: &Path) -> usize {
    fs::read_dir(folder.join("tmp")).unwrap().count()
}

pub(super) fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn tasks_with_computed_queues_and_selectors_get_workers() {
    let workflow = "
api_version: quorus/v1
kind: Workflow
metadata: {name: computed}
spec:
  steps:
    - id: all
      for_each:
        in: [eu, us]
        steps:
          - {id: plain, task: {type: exec, queue: 'q-${item}'}, with: {command: 'touch ${item}'}}
          - {id: bound, task: {type: exec, selectors: {region: '${item}'}}, with: {command: 'true'}}
";
    let folder = tempfile::tempdir().unwrap();
    let output = quorus_try(folder.path(), workflow).args(["--timeout", "100s"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(folder.path().join("eu").exists() && folder.path().join("us").exists());
}

#[test]
fn a_workflow_is_executed_without_the_users_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let own = TcpListener::bind("127.0.0.1:0").unwrap();
    own.set_nonblocking(true).unwrap();
    let address = own.local_addr().unwrap().to_string();
    let output = quorus_try(folder.path(), RELEASE)
        .args(["--approve", "--signal", r#"go={"version": "1.2"}"#, "--timeout", "60s"])
        .envs([("QUORUS_ENDPOINTS", address.as_str()), ("QUORUS_JOIN", &address), ("QUORUS_SECRET_TOKEN", "hunter2-hunter2")])
        .output()
        .unwrap();
    let (stdout, stderr) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
    assert_eq!((output.status.code(), stdout.as_str()), (Some(0), "\"pushed 1.2 with ***\\n\"\n"), "{stderr}");
    assert!(stderr.lines().any(|line| line.contains("deploy/push") && line.ends_with("| pushed 1.2 with ***")), "{stderr}");
    assert!(own.accept().is_err(), "the user's cluster was called");
    assert_eq!(temporary_files(folder.path()), 0);
}

#[test]
#[cfg(target_os = "linux")]
fn nothing_is_left_after_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let mut child = quorus_try(folder.path(), ENDLESS).stderr(Stdio::null()).spawn().unwrap();
    until("the command did not begin", || folder.path().join("pid").exists());
    let pid = fs::read_to_string(folder.path().join("pid")).unwrap();
    assert!(temporary_files(folder.path()) > 0);
    child.kill().unwrap();
    child.wait().unwrap();
    until("temporary files are left", || temporary_files(folder.path()) == 0);
    // A process that has ended has no command line, even before somebody has waited for it.
    until("the command's child is left", || fs::read(format!("/proc/{}/cmdline", pid.trim())).unwrap_or_default().is_empty());
}

#[test]
fn ctrl_c_undoes_the_steps_of_the_run() {
    let folder = tempfile::tempdir().unwrap();
    let steps = "steps: [{id: make, task: {type: exec}, with: {command: 'true'}, compensate: {task: {type: exec}, with: {command: 'touch undone'}}}, \
                 {id: sleep, needs: [make],";
    let mut child = quorus_try(folder.path(), &ENDLESS.replace("steps: [{id: sleep,", steps)).stderr(Stdio::null()).spawn().unwrap();
    until("the command did not begin", || folder.path().join("pid").exists());
    assert!(Command::new("sh").args(["-c", &format!("kill -INT {}", child.id())]).status().unwrap().success());
    assert_eq!(child.wait().unwrap().code(), Some(130));
    assert!(folder.path().join("undone").exists());
    assert_eq!(temporary_files(folder.path()), 0);
}

#[test]
fn a_dry_run_executes_only_read_only_commands() {
    let folder = tempfile::tempdir().unwrap();
    let text = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: tidy}
spec:
  steps:
    - {id: find, read_only: true, task: {type: exec}, with: {command: [printf, x.yaml]}}
    - {id: remove, needs: [find], task: {type: exec}, with: {command: "rm ${steps.find.output.stdout}"}}
"#;
    let output = quorus_try(folder.path(), text).args(["--dry-run", "--timeout", "60s"]).output().unwrap();
    let (stdout, stderr) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
    assert_eq!(output.status.code(), Some(0), "{stderr}");
    assert!(stdout.contains("remove: would run the task exec on the queue default\n    command: rm x.yaml\n"), "{stdout}");
    assert!(folder.path().join("x.yaml").exists());
}
