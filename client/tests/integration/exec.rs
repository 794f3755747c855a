//! Tests of the exec executor with real processes, through a worker.

use quorus_client::{
    Worker,
    executors::{Exec, exec, replay},
    v1::{self, task_outcome, work_response},
};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::fake::{FakeNode, Script, Session};

struct Fixture {
    // Fields are dropped in this order. The node is the last one, so that the worker never sees a
    // dead node.
    session: Session,
    _worker: JoinHandle<()>,
    _node: FakeNode,
}

impl Fixture {
    async fn new() -> Self {
        Self::with(Exec { capture_bytes: 1000 }).await
    }

    async fn with(settings: Exec) -> Self {
        let node = FakeNode::start(Script::default());
        let worker =
            Worker::builder([&node.endpoint]).concurrency(4).register("exec", move |context| exec(context, settings)).build().unwrap();
        let worker = tokio::spawn(async move { worker.run(std::future::pending()).await.unwrap() });
        let session = node.session().await;
        session.registered(30_000);
        Self { session, _worker: worker, _node: node }
    }

    fn send(&self, input: &Value) {
        self.session.task(Self::task(input));
    }

    fn task(input: &Value) -> v1::Task {
        v1::Task {
            lease: "l".into(),
            r#type: "exec".to_owned(),
            run_id: "r1".to_owned(),
            step: "s1".to_owned(),
            attempt: 2,
            token: 17,
            idempotency_key: "key".to_owned(),
            traceparent: "00-aa-bb-01".to_owned(),
            input: Some(v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() }),
            ..Default::default()
        }
    }

    async fn run(input: Value) -> task_outcome::Result {
        let mut fixture = Self::new().await;
        fixture.send(&input);
        fixture.session.outcome().await.result.unwrap()
    }
}

async fn succeeds(input: Value) -> Value {
    match Fixture::run(input).await {
        task_outcome::Result::Succeeded(payload) => serde_json::from_slice(&payload.data).unwrap(),
        other => panic!("expected success, got {other:?}"),
    }
}

async fn fails(input: Value) -> v1::Failure {
    match Fixture::run(input).await {
        task_outcome::Result::Failed(failure) => failure,
        other => panic!("expected failure, got {other:?}"),
    }
}

#[tokio::test]
async fn a_list_is_executed_as_it_is_and_json_is_recognised() {
    let output = succeeds(json!({"command": ["printf", "%s", "{\"n\": 1} $HOME"]})).await;
    assert_eq!(output["stdout"], "{\"n\": 1} $HOME");
    assert!(output.get("json").is_none());
    let output = succeeds(json!({"command": ["echo", "{\"n\": 9007199254740993}"]})).await;
    assert_eq!(output["json"]["n"], 9_007_199_254_740_993_u64);
    assert_eq!((&output["exit_code"], &output["stdout_truncated"]), (&json!(0), &json!(false)));
    let output = succeeds(json!({"command": ["echo", "{\"n\": 123456789012345678901}"]})).await;
    assert_eq!(output["json"], json!({"n": "123456789012345678901"}), "as a number it would be rounded");
}

#[tokio::test]
async fn numbers_in_a_list_are_arguments_with_their_digits() {
    let command = json!(["printf", "%s|", 20_200_219, 0.0002, 100_000_000_000_u64, -1.5, true, "07"]);
    assert_eq!(succeeds(json!({"command": command})).await["stdout"], "20200219|0.0002|100000000000|-1.5|true|07|");
    for (value, found) in [(json!(null), "null"), (json!([1]), "a list"), (json!({}), "a mapping")] {
        let failure = fails(json!({"command": ["printf", value]})).await;
        assert_eq!(failure.message, format!("`command[1]` is {found}, but an argument is a text or a number"));
    }
}

#[tokio::test]
async fn a_string_is_run_by_the_shell_with_the_attempts_environment() {
    let line = "echo $QUORUS_RUN_ID $QUORUS_STEP $QUORUS_ATTEMPT $QUORUS_TOKEN $QUORUS_IDEMPOTENCY_KEY $TRACEPARENT $A $B";
    let output = succeeds(json!({"command": line, "env": {"A": "x", "B": 3}})).await;
    assert_eq!(output["stdout"], "r1 s1 2 17 key 00-aa-bb-01 x 3\n");
}

#[tokio::test]
async fn a_command_says_what_it_uses() {
    let mut fixture = Fixture::new().await;
    let line = r#"echo usd=0.25 >>"$QUORUS_USAGE_FILE"; printf 'usd=1\nnot a number=x\n gpu_hours = 2' >>"$QUORUS_USAGE_FILE""#;
    fixture.send(&json!({"command": line}));
    let outcome = fixture.session.outcome().await;
    assert!(matches!(outcome.result, Some(task_outcome::Result::Succeeded(_))), "{outcome:?}");
    assert_eq!(outcome.usage, [("gpu_hours".to_owned(), 2.0), ("usd".to_owned(), 1.25)].into());
}

#[tokio::test]
async fn a_command_goes_on_from_a_checkpoint_and_the_last_whole_line_is_the_next_one() {
    let mut fixture = Fixture::new().await;
    let line = r#"cat "$QUORUS_CHECKPOINT_FILE"; printf '{"at": 8}\n{"at": 9}\n{"at":' >>"$QUORUS_CHECKPOINT_FILE"; exit 1"#;
    let checkpoint = Some(v1::Payload { data: "{\n\"at\": 7}".into(), encoding: "json".to_owned() });
    fixture.session.task(v1::Task { checkpoint, ..Fixture::task(&json!({"command": line})) });
    let mut kept = Vec::new();
    let outcome = loop {
        match fixture.session.next().await.unwrap() {
            v1::work_request::Message::Heartbeat(beat) => {
                kept.extend(beat.progress.iter().filter_map(|progress| Some(progress.checkpoint.as_ref()?.data.clone())));
                fixture.session.renew(beat);
            }
            v1::work_request::Message::Outcome(outcome) => break outcome,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(kept, [r#"{"at": 9}"#], "before the outcome, also of one that failed");
    let Some(task_outcome::Result::Failed(failure)) = outcome.result else { panic!("{outcome:?}") };
    let details: Value = serde_json::from_slice(&failure.details.unwrap().data).unwrap();
    assert_eq!(details["json"], json!({"at": 7}));
}

#[tokio::test]
async fn named_results_do_not_depend_on_what_a_command_prints() {
    let dir = tempfile::tempdir().unwrap();
    let command = r#"echo warning; echo '[1]' >"$QUORUS_RESULTS/parts"; echo 1.2 >version"#;
    let results = json!({"parts": {"json": true}, "version": {"path": "version"}, "note": {"default": ""}});
    let output = succeeds(json!({"command": command, "workdir": dir.path(), "results": results})).await;
    assert_eq!(output["results"], json!({"parts": [1], "version": "1.2", "note": ""}));
    let stale = fails(json!({"command": "true", "workdir": dir.path(), "results": {"version": {"path": "version"}}})).await;
    assert_eq!((stale.r#type.as_str(), stale.non_retryable, stale.nothing_done), ("OutputMissing", true, false));
    assert_eq!(fails(json!({"command": "exit 3", "results": results})).await.r#type, "ExitCode");
}

#[tokio::test]
async fn stdin_and_workdir_are_used() {
    let folder = tempfile::tempdir().unwrap();
    let output = succeeds(json!({"command": "cat > f && pwd", "stdin": "hello", "workdir": folder.path()})).await;
    assert_eq!(std::fs::read_to_string(folder.path().join("f")).unwrap(), "hello");
    assert_eq!(output["stdout"].as_str().unwrap().trim(), folder.path().canonicalize().unwrap().to_str().unwrap());
}

#[tokio::test]
async fn an_exit_code_is_a_failure_with_the_last_line_and_the_whole_output() {
    let failure = fails(json!({"command": "echo out; echo first >&2; echo 'disk full' >&2; exit 3"})).await;
    assert_eq!((failure.r#type.as_str(), failure.message.as_str()), ("ExitCode", "exit code 3: disk full"));
    assert!(!failure.non_retryable && !failure.nothing_done);
    let details: Value = serde_json::from_slice(&failure.details.unwrap().data).unwrap();
    assert_eq!((&details["exit_code"], &details["stdout"]), (&json!(3), &json!("out\n")));
}

#[tokio::test]
async fn a_command_names_its_failure_in_a_file() {
    let with = |named: &str, code: u8| json!({"command": format!("cat >\"$QUORUS_FAILURE\"; echo said >&2; exit {code}"), "stdin": named});
    let named = r#"{"type": "NoTable", "message": "there is no table x", "retryable": false, "nothing_done": true}"#;
    let failure = fails(with(named, 3)).await;
    assert_eq!((failure.r#type.as_str(), failure.message.as_str()), ("NoTable", "there is no table x"));
    assert!(failure.non_retryable && failure.nothing_done);
    assert_eq!(serde_json::from_slice::<Value>(&failure.details.unwrap().data).unwrap()["exit_code"], 3);
    succeeds(with(named, 0)).await;
    for unusable in ["{", r#"{"type": "QuorusTimeout", "nothing_done": true}"#, r#"{"retry": false}"#] {
        let failure = fails(with(unusable, 3)).await;
        assert_eq!((failure.r#type.as_str(), failure.message.as_str(), failure.nothing_done), ("ExitCode", "exit code 3: said", false));
    }
}

#[tokio::test]
async fn death_by_a_signal_is_told_apart() {
    let failure = fails(json!({"command": "kill -9 $$"})).await;
    assert_eq!((failure.r#type.as_str(), failure.message.as_str()), ("Signal", "killed by signal 9"));
}

#[tokio::test]
async fn what_cannot_start_did_nothing() {
    for (input, kind) in [
        (json!({"command": ["/no/such/program"]}), "CommandNotFound"),
        (json!({"command": ["/etc/passwd"]}), "CommandNotExecutable"),
        (json!({"command": []}), "InvalidInput"),
        (json!({"command": 7}), "InvalidInput"),
        (json!({"comand": "x"}), "InvalidInput"),
        (json!(null), "InvalidInput"),
        (json!({"command": "x", "workdir": "/no/such/folder"}), "InvalidInput"),
        (json!({"command": "x", "env": {"A": []}}), "InvalidInput"),
        (json!({"command": "x", "env": {"A": "x".repeat(200_000)}}), "InvalidInput"),
    ] {
        let failure = fails(input.clone()).await;
        assert_eq!(failure.r#type, kind, "{input}: {}", failure.message);
        assert!(failure.non_retryable && failure.nothing_done, "{input}");
    }
}

#[tokio::test]
async fn streams_are_capped_and_flagged() {
    let output = succeeds(json!({"command": "seq 1 1000; seq 1 1000 >&2"})).await;
    assert!(output["stdout"].as_str().unwrap().starts_with("1\n2\n"));
    assert!(output["stderr"].as_str().unwrap().ends_with("999\n1000\n"));
    assert_eq!((&output["stdout_truncated"], &output["stderr_truncated"]), (&json!(true), &json!(true)));
    assert!(output["stdout"].as_str().unwrap().len() <= 1000);
    assert!(output.get("incomplete").is_none(), "who sets the limit allows the cut");
}

/// Runs a command with the default settings. Returns its output or the details of its failure, and its log.
async fn with_log(input: Value) -> (Value, Vec<String>) {
    let mut fixture = Fixture::with(Exec::default()).await;
    fixture.send(&input);
    let mut log = Vec::new();
    let payload = loop {
        match fixture.session.next().await.unwrap() {
            v1::work_request::Message::Heartbeat(beat) => {
                log.extend(beat.progress.iter().flat_map(|progress| &progress.logs).map(|line| line.text.clone()));
                fixture.session.renew(beat);
            }
            v1::work_request::Message::Outcome(outcome) => match outcome.result.unwrap() {
                task_outcome::Result::Succeeded(output) => break output,
                task_outcome::Result::Failed(v1::Failure { details: Some(details), .. }) => break details,
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    };
    (serde_json::from_slice(&payload.data).unwrap(), log)
}

#[tokio::test]
async fn output_is_whole_up_to_the_limit_of_a_value_and_beyond_it_says_what_is_incomplete() {
    let letters = |count: usize| format!("head -c {count} /dev/zero | tr '\\0' x");
    let (output, log) = with_log(json!({"command": letters(2_090_000)})).await;
    assert_eq!((output["stdout"].as_str().unwrap().len(), &output["incomplete"]), (2_090_000, &Value::Null));
    assert!(log[0].ends_with("x… [cut]"));
    let (output, log) = with_log(json!({"command": letters(3_000_000)})).await;
    assert_eq!((&output["incomplete"], &output["stdout_bytes"]), (&json!(["stdout", "json"]), &json!(3_000_000)));
    assert_eq!(log[1], "stdout is cut: the output has the first 262144 of its 3000000 bytes");
    let (output, _) = with_log(json!({"command": letters(3_000_000), "allow_truncated": true})).await;
    assert_eq!((&output["stdout_truncated"], &output["incomplete"]), (&json!(true), &Value::Null));
    // As a text in JSON, it would be in the output twice.
    let (output, _) = with_log(json!({"command": format!("printf '\"'; {0}; printf '\"'; {0} >&2", letters(1_200_000))})).await;
    assert_eq!((&output["stdout_truncated"], &output["incomplete"]), (&json!(false), &json!(["stderr", "json"])));
}

#[tokio::test]
async fn the_last_words_of_a_long_command_are_in_its_log_and_in_its_failure() {
    let (details, log) = with_log(json!({"command": "seq -f %0100g 8000; echo FATAL; exit 1"})).await;
    assert_eq!((log[0].trim_start_matches('0'), log[log.len() - 1].as_str()), ("1", "FATAL"));
    let stdout = details["stdout"].as_str().unwrap();
    assert!(stdout.contains("\n[… 545862 bytes are left out …]\n") && stdout.ends_with("08000\nFATAL\n"));
}

#[tokio::test]
async fn what_is_replaced_or_not_stored_is_told_in_the_log() {
    for (command, told) in [
        (r"printf 'caf\351'", "stdout has bytes that are not UTF-8"),
        ("echo usd=-1 >>$QUORUS_USAGE_FILE", "usd=-1 is not counted"),
        ("echo gpu hours=1 >>$QUORUS_USAGE_FILE", "gpu hours=1 is not counted"),
        ("printf 7 >>$QUORUS_CHECKPOINT_FILE", "does not end with a line break"),
        ("printf begun; sleep 1000 &", "begun\nthe command has ended before processes that it started"),
    ] {
        let (output, log) = with_log(json!({"command": command})).await;
        assert!(log.join("\n").contains(told), "{command}: {log:?}");
        assert_eq!(output["stdout_not_utf8"] == true, told.contains("UTF-8"), "{command}");
    }
}

#[tokio::test]
async fn json_on_stdout_may_begin_with_a_byte_order_mark() {
    let output = succeeds(json!({"command": r"printf '\357\273\277[1]\r\n'"})).await;
    assert_eq!(output["json"], json!([1]));
}

#[tokio::test]
async fn stdin_takes_any_value() {
    for (value, read) in [(json!({"a": [1, "b"]}), r#"{"a":[1,"b"]}"#), (json!(7), "7"), (json!("\"a\""), "\"a\""), (json!(null), "")] {
        assert_eq!(succeeds(json!({"command": ["cat"], "stdin": value})).await["stdout"], read);
    }
}

#[tokio::test]
async fn a_script_can_stop_at_its_first_failing_line() {
    for (stop_on_error, exit_code, stdout) in [(false, 0, "one\nthree\n"), (true, 1, "one\n")] {
        let (output, _) = with_log(json!({"command": "echo one\nfalse\necho three", "stop_on_error": stop_on_error})).await;
        assert_eq!((&output["exit_code"], &output["stdout"]), (&json!(exit_code), &json!(stdout)));
    }
}

#[tokio::test]
async fn bash_stops_at_a_failed_line_or_pipe_and_names_it() {
    let bash = |command: &str| json!({"interpreter": "bash", "command": command});
    for (command, message) in [
        ("# dump\n(echo 'error: down' >&2; exit 3) | cat\necho never", "exit code 3 at line 2: error: down"),
        ("echo\necho\n[[ a == b ]]\necho never", "exit code 1 at line 3: error: the condition does not hold"),
        ("a=$(false; echo never)", "exit code 1 at line 1"),
        ("f() {\n  false\n}\nf", "exit code 1 at line 2"),
    ] {
        assert_eq!(fails(bash(command)).await.message, message);
    }
    assert_eq!(succeeds(bash("false || true; set +e; false; true")).await["stderr"], "");
    succeeds(json!({"interpreter": "bash", "command": "false; false | true", "stop_on_error": false})).await;
    assert_eq!(fails(json!({"interpreter": "ruby", "command": "true"})).await.r#type, "InvalidInput");
}

#[tokio::test]
async fn a_failed_command_keeps_the_results_that_it_has_written() {
    let results = json!({"finding": {}, "broken": {"json": true}, "missing": {}, "note": {"default": "none"}});
    for (end, kind) in [("exit 1", "ExitCode"), ("exit 0", "InvalidResult")] {
        let command = format!("cd \"$QUORUS_RESULTS\"; echo weak | tee broken >finding; {end}");
        let failure = fails(json!({"command": command, "results": results})).await;
        let details: Value = serde_json::from_slice(&failure.details.unwrap().data).unwrap();
        assert_eq!((failure.r#type.as_str(), &details["results"]), (kind, &json!({"finding": "weak", "note": "none"})));
    }
}

#[tokio::test]
async fn what_the_command_leaves_behind_does_not_hold_the_attempt() {
    let output = succeeds(json!({"command": "sleep 1000 & echo started"})).await;
    assert_eq!(output["stdout"], "started\n");
}

#[tokio::test]
async fn replay_waits_the_scaled_time_or_until_it_is_told_to_stop() {
    let node = FakeNode::start(Script::default());
    let worker = Worker::builder([&node.endpoint]).concurrency(2).register("replay", |context| replay(context, 0.001)).build().unwrap();
    let worker = tokio::spawn(async move { worker.run(std::future::pending()).await.unwrap() });
    let mut session = node.session().await;
    session.registered(30_000);
    let task = |lease: &'static str, input: Value| v1::Task {
        lease: lease.into(),
        r#type: "replay".to_owned(),
        input: Some(v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() }),
        ..Default::default()
    };
    session.task(task("endless", json!({"program": "p", "runtime_seconds": 1e8})));
    session.task(task("short", json!({"program": "p", "runtime_seconds": 12.5})));
    let outcome = session.outcome().await;
    let Some(task_outcome::Result::Succeeded(payload)) = outcome.result else { panic!("{outcome:?}") };
    assert_eq!(serde_json::from_slice::<Value>(&payload.data).unwrap(), json!({"program": "p", "slept_ms": 12}));
    session.send(work_response::Message::Cancel(v1::CancelTask { lease: "endless".into(), reason: String::new(), grace_ms: 60_000 }));
    let outcome = session.outcome().await;
    assert!(matches!(outcome.result, Some(task_outcome::Result::Cancelled(v1::TaskCancelled { nothing_done: true }))), "{outcome:?}");
    worker.abort();
}

/// Runs a command, cancels its attempt, and waits until the command's processes have ended. Returns
/// the outcome, and what the command wrote after its first line. The end is seen through a pipe:
/// the reader gets its end when the last process that writes to it is dead.
async fn cancelled(command: &str, grace_ms: u64) -> (task_outcome::Result, String) {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut fixture = Fixture::new().await;
    fixture.send(&json!({"command": command, "env": {"PIPE": pipe}}));
    // Opening the pipe waits until the command opens its side. So the command runs then.
    let mut lines = tokio::task::spawn_blocking(move || std::io::BufReader::new(std::fs::File::open(pipe).unwrap())).await.unwrap();
    let (first, mut lines) = tokio::task::spawn_blocking(move || {
        let mut line = String::new();
        std::io::BufRead::read_line(&mut lines, &mut line).unwrap();
        (line, lines)
    })
    .await
    .unwrap();
    assert_eq!(first, "ready\n");
    fixture.session.send(work_response::Message::Cancel(v1::CancelTask { lease: "l".into(), reason: "enough".to_owned(), grace_ms }));
    let result = fixture.session.outcome().await.result.unwrap();
    let rest = tokio::task::spawn_blocking(move || {
        let mut rest = String::new();
        std::io::Read::read_to_string(&mut lines, &mut rest).unwrap();
        rest
    });
    (result, rest.await.unwrap())
}

#[tokio::test]
async fn cancelling_ends_the_whole_group() {
    // A grandchild holds the pipe, too. So the pipe ends only when all of these processes have
    // ended.
    let (result, _) = cancelled("exec 3> $PIPE; echo ready >&3; sh -c 'sleep 1000; true' & sleep 1000; true", 60_000).await;
    assert!(matches!(result, task_outcome::Result::Cancelled(v1::TaskCancelled { nothing_done: false })), "{result:?}");
}

#[tokio::test]
async fn a_command_may_clean_up_within_the_grace() {
    let (result, rest) = cancelled("trap 'echo cleaned >&3; exit 1' TERM; exec 3> $PIPE; echo ready >&3; sleep 1000 & wait", 60_000).await;
    assert!(matches!(result, task_outcome::Result::Cancelled(_)), "{result:?}");
    assert_eq!(rest, "cleaned\n");
}

#[tokio::test]
async fn a_program_may_clean_up_after_its_shell_has_ended() {
    let program = r#"trap "sleep 2; echo cleaned >&3; exit 1" TERM; echo ready >&3; while :; do sleep 0.1; done"#;
    let (_, rest) = cancelled(&format!("exec 3> $PIPE; sh -c '{program}' >/dev/null 2>&1; true"), 3_600_000).await;
    assert_eq!(rest, "cleaned\n");
}

#[tokio::test]
async fn a_command_that_closes_its_output_gets_no_second_signal() {
    let clean_up = "trap - TERM; exec >&- 2>&-; sleep 1; echo cleaned >&3; exit 1";
    let (_, rest) = cancelled(&format!("trap '{clean_up}' TERM; exec 3> $PIPE; echo ready >&3; while :; do sleep 0.1; done"), 60_000).await;
    assert_eq!(rest, "cleaned\n");
}

#[tokio::test]
async fn a_command_that_ignores_the_request_is_killed_after_the_grace() {
    let (result, _) = cancelled("trap '' TERM; exec 3> $PIPE; echo ready >&3; sleep 1000; true", 50).await;
    assert!(matches!(result, task_outcome::Result::Cancelled(_)), "{result:?}");
}

#[tokio::test]
async fn what_a_command_writes_goes_along_line_by_line_before_its_outcome() {
    let mut fixture = Fixture::new().await;
    fixture.send(&json!({"command": "echo one; echo two >&2; printf three"}));
    let mut lines = Vec::new();
    loop {
        match fixture.session.next().await.unwrap() {
            v1::work_request::Message::Heartbeat(beat) => {
                lines.extend(beat.progress.into_iter().flat_map(|progress| progress.logs).map(|line| (line.stream, line.text)));
            }
            v1::work_request::Message::Outcome(_) => break,
            other => panic!("{other:?}"),
        }
    }
    lines.sort();
    let expected = [("stderr", "two"), ("stdout", "one"), ("stdout", "three")];
    assert_eq!(lines, expected.map(|(stream, text)| (stream.to_owned(), text.to_owned())));
}
