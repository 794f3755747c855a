//! Tests of `quorus worker` as a process: how it stops, and what happens to its commands when it is
//! killed.

use std::{
    io::{BufRead, BufReader, Read},
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
};

use quorus_client::v1::{self, task_outcome, work_request};
use serde_json::json;

use crate::fake::{FakeNode, Script, Session};

/// A child process that is killed when the value is dropped, for example because a test failed.
struct Guard(Child);

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Guard {
    fn signal(&self, name: &str) {
        assert!(Command::new("kill").args([name, &self.0.id().to_string()]).status().unwrap().success());
    }

    async fn wait(mut self) -> ExitStatus {
        tokio::task::spawn_blocking(move || self.0.wait().unwrap()).await.unwrap()
    }
}

fn worker(node: &FakeNode, arguments: &[&str]) -> Guard {
    Guard(worker_command(node, arguments).spawn().unwrap())
}

fn worker_command(node: &FakeNode, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorus"));
    command
        .args(["worker", "exec", "--endpoints", &node.endpoint])
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

fn exec(lease: &'static str, command: &str, pipe: &Path) -> v1::Task {
    let input = json!({"command": command, "env": {"PIPE": pipe}});
    v1::Task {
        lease: lease.into(),
        r#type: "exec".to_owned(),
        input: Some(v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() }),
        ..Default::default()
    }
}

/// Starts a worker that runs one command. The returned pipe ends when the command is dead.
async fn running(arguments: &[&str], command: &str) -> (FakeNode, Guard, Session, BufReader<std::fs::File>) {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let node = FakeNode::start(Script::default());
    let worker = worker(&node, arguments);
    let session = node.session().await;
    session.registered(30_000);
    session.task(exec("l1", command, &pipe));
    let lines = tokio::task::spawn_blocking(move || {
        let mut lines = BufReader::new(std::fs::File::open(pipe).unwrap());
        let mut line = String::new();
        lines.read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n");
        lines
    });
    let lines = lines.await.unwrap();
    (node, worker, session, lines)
}

async fn ends(mut lines: BufReader<std::fs::File>) {
    tokio::task::spawn_blocking(move || lines.read_to_string(&mut String::new()).unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_worker_that_is_told_to_stop_lets_its_command_end() {
    let (_node, worker, mut session, lines) =
        running(&["--shutdown-grace", "60s"], "exec 3> $PIPE; echo ready >&3; read line < /dev/null; sleep 0.2; echo done").await;
    // Without a terminal, this signal changes nothing.
    worker.signal("-HUP");
    worker.signal("-TERM");
    loop {
        match session.next().await.unwrap() {
            work_request::Message::Outcome(outcome) => {
                assert!(matches!(outcome.result, Some(task_outcome::Result::Succeeded(_))), "{outcome:?}");
                break;
            }
            work_request::Message::Capacity(change) => assert_eq!(change.capacity, 0),
            _ => {}
        }
    }
    session.ack(b"l1");
    assert!(session.next().await.is_none());
    drop(session);
    assert!(worker.wait().await.success());
    ends(lines).await;
}

#[tokio::test]
async fn a_worker_outlives_its_key_if_the_file_has_a_new_one() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "quorus_old").unwrap();
    let node = FakeNode::start(Script::default());
    let worker = Guard(worker_command(&node, &[]).env_remove("QUORUS_KEY").env("QUORUS_KEY_FILE", file.path()).spawn().unwrap());
    // After the second stream, the file has no other key.
    for _ in 0..2 {
        let session = tokio::time::timeout(std::time::Duration::from_secs(60), node.session()).await.expect("the worker opens a stream");
        session.registered(30_000);
        std::fs::write(file.path(), "quorus_new").unwrap();
        session.refuse(tonic::Status::unauthenticated("this credential was revoked"));
    }
    assert_eq!(worker.wait().await.code(), Some(4));
}

#[tokio::test]
async fn a_worker_without_time_gives_its_command_back() {
    let (_node, worker, mut session, lines) = running(&["--shutdown-grace", "0s"], "exec 3> $PIPE; echo ready >&3; exec sleep 1000").await;
    worker.signal("-INT");
    let outcome = session.outcome().await;
    assert!(matches!(outcome.result, Some(task_outcome::Result::Released(_))), "{outcome:?}");
    session.ack(b"l1");
    ends(lines).await;
    drop(session);
    assert!(worker.wait().await.success());
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_command_does_not_outlive_a_worker_that_is_killed() {
    let (_node, worker, _session, lines) = running(&[], "exec 3> $PIPE; echo ready >&3; exec sleep 1000").await;
    worker.signal("-KILL");
    ends(lines).await;
    assert!(!worker.wait().await.success());
}

#[tokio::test]
async fn a_second_signal_does_not_wait() {
    let (_node, worker, _session, lines) =
        running(&["--shutdown-grace", "1h"], "trap '' TERM; exec 3> $PIPE; echo ready >&3; exec sleep 1000").await;
    worker.signal("-TERM");
    worker.signal("-INT");
    assert_eq!(worker.wait().await.code(), Some(130));
    ends(lines).await;
}

/// Runs commands that know a secret. Returns everything that the worker sends to the node or writes
/// to its log.
async fn said_of(commands: &[&str]) -> String {
    let node = FakeNode::start(Script::default());
    let mut command = worker_command(&node, &["--capture-bytes", "2000"]);
    command.envs([("QUORUS_SECRET_TOKEN", SECRET), ("QUORUS_SECRET_OTHER", "0ther-s3cret"), ("OPEN", "seen"), ("QUORUS_LOG", "trace")]);
    let mut worker = Guard(command.stderr(Stdio::piped()).spawn().unwrap());
    let mut log = worker.0.stderr.take().unwrap();
    let log = tokio::task::spawn_blocking(move || {
        let mut text = String::new();
        log.read_to_string(&mut text).unwrap();
        text
    });
    let mut session = node.session().await;
    session.registered(30_000);
    let mut said = String::new();
    for (index, command) in commands.iter().enumerate() {
        // The input has a marker for the secret, as a leader sends it.
        let input = json!({"command": command, "env": {"QUORUS_VALUE_1": "{{quorus.secret:token}}"}});
        let task = v1::Task {
            lease: index.to_string().into(),
            r#type: "exec".to_owned(),
            input: Some(v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() }),
            secrets: vec!["token".to_owned()],
            ..Default::default()
        };
        session.task(task);
        loop {
            match session.next().await.unwrap() {
                work_request::Message::Heartbeat(beat) => {
                    said.push_str(&format!("{beat:?}"));
                    session.renew(beat);
                }
                work_request::Message::Outcome(outcome) => {
                    said.push_str(&format!("{outcome:?}"));
                    session.ack(index.to_string().as_bytes());
                    break;
                }
                _ => {}
            }
        }
    }
    worker.signal("-TERM");
    worker.wait().await;
    said + &log.await.unwrap()
}

const SECRET: &str = "s3c\"r3t-'v4lue-of-a-t0ken";

#[tokio::test]
async fn a_command_has_the_secrets_of_its_step_and_no_others() {
    let said =
        said_of(&["env", "tr '\\0' '\\n' </proc/$$/cmdline | grep -qF -- \"$QUORUS_VALUE_1\" && echo in-ps || echo not-in-ps"]).await;
    assert!(said.contains("OPEN=seen") && said.contains("QUORUS_VALUE_1=***"), "{said}");
    assert!(!said.contains("QUORUS_SECRET_") && !said.contains("0ther"), "{said}");
    assert!(said.contains("not-in-ps"), "{said}");
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_secret_inside_of_a_script_is_hidden_from_ps() {
    let script = [
        "read -r value <<'END'",
        "{{quorus.secret:token}}",
        "END",
        // The sums are in the output only if the shell has come to them.
        "[ \"$value\" = \"$QUORUS_VALUE_1\" ] && echo read-$((40 + 1))",
        "tr '\\0' '\\n' </proc/$$/cmdline | grep -qF -- \"$value\" || echo hidden-$((40 + 2))",
        "env | grep -q ^QUORUS_SCRIPT= || echo unset-$((40 + 3))",
    ];
    let said = said_of(&[script.join("\n").as_str()]).await;
    assert!(said.contains("read-41") && said.contains("hidden-42") && said.contains("unset-43"), "{said}");
}

#[tokio::test]
async fn a_secret_is_masked_in_everything_that_a_command_can_say() {
    let said = said_of(&[
        // Print the secret as JSON, and in the form in which a shell shows it.
        r#"printf '{"a": "%s"} ' "$(printf %s "$QUORUS_VALUE_1" | sed 's/"/\\"/g')"; export -p"#,
        "set -x; : \"$QUORUS_VALUE_1\"",
        r#"printf 'user:%s\n' "$QUORUS_VALUE_1" | base64"#,
        // These commands print the secret where the output is cut: in the error message, at the end
        // of stdout's kept part, at the start of stderr's kept part, and in a log line.
        r#"printf '%0285d%s\n' 0 "$QUORUS_VALUE_1" >&2; exit 1"#,
        r#"printf '%01990d%s' 0 "$QUORUS_VALUE_1"; printf '%s%01990d' "$QUORUS_VALUE_1" 0 >&2"#,
        r#"printf '%s=1\n' "$QUORUS_VALUE_1" | tr -d ' ' >>"$QUORUS_USAGE_FILE"; printf '["%s"]\n' "$QUORUS_VALUE_1" | sed 's/c"/c\\"/' >>"$QUORUS_CHECKPOINT_FILE""#,
    ])
    .await;
    for part in ["s3c", "v4lue", "t0ken", "dmFsd", "djRsdWUt", "Y0bHVlL", "2NGx1ZS"] {
        let at = said.find(part);
        assert!(at.is_none(), "{part} in ...{}", &said[said.floor_char_boundary(at.unwrap().saturating_sub(300))..at.unwrap() + 20]);
    }
    assert!(said.matches("***").count() > 8, "{said}");
}
