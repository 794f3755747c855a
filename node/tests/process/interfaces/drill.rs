//! Tests `quorus drill` as people use it. The test system is the folder `state`.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use serde_json::{Value, json};

use super::trial::until;

const SETTINGS: &str = "
api_version: quorus/v1
kind: Drill
reset: rm -rf state; mkdir state
observe: find state | sort; grep -r '' state | sort
max_wait: 10ms
";

struct Drill(tempfile::TempDir);

/// A step with a command, and with a command that undoes it.
fn step(id: &str, command: &str, undo: &str) -> Value {
    let mut step = json!({"id": id, "task": {"type": "exec"}, "with": {"command": command}});
    if !undo.is_empty() {
        step["compensate"] = json!({"task": {"type": "exec"}, "with": {"command": undo}});
    }
    step
}

fn good(id: &str) -> Value {
    step(id, &format!("touch state/{id}"), &format!("rm -f state/{id}"))
}

fn with(mut step: Value, path: &[&str], value: Value) -> Value {
    *path.iter().fold(&mut step, |place, name| &mut place[*name]) = value;
    step
}

/// Each step needs the one before it.
fn workflow(name: &str, mut steps: Vec<Value>) -> Value {
    for at in 1..steps.len() {
        steps[at]["needs"] = json!([steps[at - 1]["id"]]);
    }
    let spec = json!({"defaults": {"retry": {"max_attempts": 2}}, "steps": steps});
    json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": spec})
}

impl Drill {
    fn of(workflows: &[Value]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("x.yaml"), workflows.iter().map(Value::to_string).collect::<Vec<_>>().join("\n---\n")).unwrap();
        fs::write(folder.path().join("x.drill.yaml"), SETTINGS).unwrap();
        fs::create_dir(folder.path().join("tmp")).unwrap();
        Self(folder)
    }

    /// A step between two good ones.
    fn around(step: Value) -> Self {
        Self::of(&[workflow("order", vec![good("first"), step, good("last")])])
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, flags: &[&str]) -> Command {
        let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_quorusd")).with_file_name("quorus"));
        command.args(["drill", "x.yaml"]).args(flags).current_dir(self.0.path()).env("TMPDIR", self.path("tmp")).stdin(Stdio::null());
        // As in a small container of CI, the machine has no certificates. Calls without TLS must work there.
        command.env("SSL_CERT_FILE", "/dev/null").env("SSL_CERT_DIR", self.path("tmp"));
        command
    }

    #[track_caller]
    fn report(&self, flags: &[&str], verdict: &str) -> Value {
        let output = self.command(flags).args(["-o", "json"]).output().unwrap();
        let (stdout, stderr) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
        let code = [("valid", 0), ("violated", 1), ("unknown", 3)].into_iter().find(|(name, _)| *name == verdict).unwrap().1;
        let report: Value = serde_json::from_str(&stdout).unwrap_or_default();
        assert_eq!((&report["verdict"], output.status.code()), (&json!(verdict), Some(code)), "{stderr}{stdout}");
        assert!(stderr.contains("This drill executes the real steps"), "{stderr}");
        report
    }

    #[track_caller]
    fn finds(&self, title: &str, remedy: &str) {
        let report = self.report(&[], "violated");
        let findings = report["findings"].as_array().unwrap();
        assert_eq!(findings.iter().map(|finding| &finding["title"]).collect::<Vec<_>>(), [title], "{report:#}");
        assert!(findings[0]["remedy"].as_str().unwrap().contains(remedy), "{report:#}");
    }

    /// All steps with an effect have passed all trials.
    #[track_caller]
    fn passes(&self) {
        let report = self.report(&[], "valid");
        assert!(report["trials"].as_array().unwrap().iter().all(|trial| trial["result"] == "passed"), "{report:#}");
        assert_eq!(row(&report, "last")[..3], ["yes", "yes", "yes"], "{report:#}");
    }
}

/// The answers for a step, and its notes.
#[track_caller]
fn row(report: &Value, step: &str) -> Vec<String> {
    let row = report["steps"].as_array().unwrap().iter().find(|row| row["step"] == step).unwrap_or_else(|| panic!("{report:#}"));
    let answers = ["safe_to_repeat", "undone", "undo_safe_to_repeat"].map(|name| &row[name]);
    answers.into_iter().chain(row["notes"].as_array().unwrap()).map(|text| text.as_str().unwrap_or("-").to_owned()).collect()
}

#[test]
fn a_charge_without_a_key() {
    Drill::around(step("charge", "echo 10 >>state/paid", "rm -f state/paid")).finds("charge is not safe to repeat", "idempotency key");
    Drill::around(step("charge", "echo 10 >state/paid-$QUORUS_IDEMPOTENCY_KEY", "rm -f state/paid-*")).passes();
}

#[test]
#[ignore = "slow"]
fn a_key_that_is_made_from_the_attempt() {
    let charge = |key: &str| Drill::around(step("charge", &format!("touch state/paid-{key}"), "rm -f state/paid-*"));
    charge("$QUORUS_RUN_ID-$QUORUS_ATTEMPT").finds("charge is not safe to repeat", "the same in each attempt");
    charge("$QUORUS_RUN_ID-$QUORUS_STEP").passes();
}

#[test]
#[ignore = "slow"]
fn a_step_that_fails_if_its_work_is_done() {
    Drill::around(step("create", "mkdir state/disk", "rm -rf state/disk")).finds("create is not safe to repeat", "done already");
    Drill::around(step("create", "mkdir -p state/disk", "rm -rf state/disk")).passes();
}

#[test]
#[ignore = "slow"]
fn an_undo_that_reads_a_missing_output() {
    let create = |undo: &str| Drill::around(step("create", "touch state/disk; printf disk", undo));
    create("rm state/${has(self.output.stdout) ? self.output.stdout : 'unknown'} || test ! -e state/disk")
        .finds("create is not undone", "has no output");
    create("rm -f state/disk").passes();
}

#[test]
#[ignore = "slow"]
fn an_undo_that_is_skipped_without_an_output() {
    let create = |condition: &str| Drill::around(with(good("create"), &["compensate", "if"], json!(condition)));
    create("has(self.output.stdout)").finds("create is not undone", "Check its `if`");
    create("true").passes();
}

#[test]
#[ignore = "slow"]
fn a_refund_that_is_paid_twice() {
    // The books keep the charge and the refund, and the observer shows the balance.
    let flags =
        ["--observe", "ls state | grep -v -e paid -e refunds; echo $(($(cat state/paid* | wc -l) - $(cat state/refunds* | wc -l)))"];
    let charge = |undo: &str| Drill::around(step("charge", "echo >state/paid", undo));
    let report = charge("test ! -e state/paid || echo >>state/refunds").report(&flags, "violated");
    assert_eq!(report["findings"].as_array().unwrap().len(), 1);
    assert_eq!(row(&report, "charge"), ["yes", "yes", "no"]);
    assert_eq!(report["findings"][0]["difference"], json!(["- 0", "+ -1"]));
    charge("test ! -e state/paid || echo >state/refunds-$QUORUS_IDEMPOTENCY_KEY").report(&flags, "valid");
}

#[test]
#[ignore = "slow"]
fn a_refund_without_a_charge() {
    let charge = |undo: &str| Drill::around(step("charge", "touch state/paid", undo));
    let refund = "test -e once-$QUORUS_RUN_ID || rm state/paid || touch state/gift; touch once-$QUORUS_RUN_ID";
    charge(refund).finds("charge is not undone", "had no effect");
    charge("rm -f state/paid").passes();
}

#[test]
#[ignore = "slow"]
fn a_step_without_a_compensation() {
    let drill = Drill::around(step("reserve", "touch state/seat", ""));
    drill.finds("reserve is not undone", "Give the step a `compensate`");
    let report = Drill::around(with(step("reserve", "touch state/seat", ""), &["point_of_no_return"], json!(true))).report(&[], "valid");
    assert_eq!(row(&report, "first"), ["yes", "yes", "yes"]);
    assert_eq!(row(&report, "reserve")[..2], ["yes", "not tried"]);
    assert!(row(&report, "reserve")[3].contains("point of no return"));
}

#[test]
#[ignore = "slow"]
fn an_undo_that_leaves_a_part() {
    let deploy = |undo: &str| Drill::around(step("deploy", "touch state/app state/config", undo));
    deploy("rm -f state/app").finds("deploy is not undone", "restore the state");
    deploy("rm -f state/app state/config").passes();
}

#[test]
fn a_child_run_that_is_not_undone() {
    let drill = |undoes: bool| {
        let child = json!({"id": "ship", "workflow": {"name": "shipping", "compensate_child": undoes}});
        Drill::of(&[workflow("order", vec![good("first"), child, good("last")]), workflow("shipping", vec![good("label")])])
    };
    drill(false).finds("ship/label is not undone", "compensate_child");
    drill(true).passes();
}

#[test]
#[ignore = "slow"]
fn a_cancellation_during_a_last_wait_finds_a_child_run_that_is_not_undone() {
    for last in [json!({"id": "last", "approval": {"approvers": ["ops"]}}), json!({"id": "last", "wait": {"for": "1h"}})] {
        let child = json!({"id": "ship", "workflow": {"name": "shipping"}});
        let drill = Drill::of(&[workflow("order", vec![child, last]), workflow("shipping", vec![good("label")])]);
        let report = drill.report(&["--approve"], "violated");
        assert_eq!((row(&report, "ship/label")[1].as_str(), row(&report, "last")[1].as_str()), ("no", "see ship/label"));
    }
}

#[test]
#[ignore = "slow"]
fn a_step_that_keeps_an_earlier_one_from_being_undone() {
    let flag = step("flag", "touch state/flag", "test ! -e state/final && rm -f state/flag");
    Drill::of(&[workflow("order", vec![flag, step("fix", "touch state/final", "")])]).finds("fix is not undone", "an earlier step");
}

#[test]
#[ignore = "slow"]
fn a_deadline_in_a_race_is_not_shortened_and_limits_are_not_used_up() {
    let work = with(step("work", "sleep 0.3; touch state/done", "rm -f state/done"), &["limits"], json!(["rare"]));
    let race = json!({"id": "race", "group": {"race": true, "steps": [work, {"id": "deadline", "wait": {"for": "30m"}}]}});
    let spec = json!({"rate": {"count": 1, "per": "1h"}, "on_exceeded": "fail"});
    let limit = json!({"api_version": "quorus/v1", "kind": "Limit", "metadata": {"name": "rare"}, "spec": spec});
    let report = Drill::of(&[workflow("order", vec![race]), limit]).report(&["--only", "repeat"], "valid");
    assert_eq!(row(&report, "work")[0], "yes");
}

#[test]
fn secrets_are_masked_in_findings() {
    let drill = Drill::around(step("login", "echo ${secrets.token} >>state/sessions", "rm -f state/sessions"));
    let output = drill.command(&["--only", "repeat"]).env("QUORUS_SECRET_TOKEN", "hunter2-hunter2").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("+ state/sessions:***") && !text.contains("hunter2"), "{text}");
}

#[test]
#[ignore = "slow"]
fn child_runs_side_by_side_are_told_apart() {
    let child = |n: u32| json!({"id": format!("k{n}"), "workflow": {"name": "kid"}, "with": n});
    let all = json!({"id": "all", "group": {"steps": [child(1), child(2), child(3)]}});
    let work = step("work", "touch state/${input}; test ${input} != 2 || echo >>state/2", "");
    let drill = Drill::of(&[workflow("order", vec![all]), workflow("kid", vec![work])]);
    let report = drill.report(&["--only", "repeat"], "violated");
    assert_eq!(["k1/work", "k2/work", "k3/work"].map(|step| row(&report, step)[0].clone()), ["yes", "no", "yes"]);
    drill.report(&["--only", "repeat:k2/work"], "violated");
}

#[test]
#[ignore = "slow"]
fn what_finally_or_the_undo_of_a_group_leaves_is_named() {
    let mut order = workflow("order", vec![good("first")]);
    order["spec"]["finally"] = json!([step("note", "echo ${run.status} >state/status", "")]);
    Drill::of(&[order]).finds("note is not undone", "`finally`");
    let group = json!({"id": "both", "group": {"steps": [good("inner")]}, "compensate": good("other")["compensate"]});
    Drill::of(&[workflow("order", vec![group])]).finds("inner is not undone", "replaces those of its steps");
}

#[test]
#[ignore = "slow"]
fn a_retry_around_a_step_gives_it_a_new_key() {
    let drill = |key: &str| {
        let charge = step("charge", &format!("touch state/paid-{key}"), "");
        Drill::of(&[workflow("order", vec![json!({"id": "all", "retry": {"max_attempts": 2}, "group": {"steps": [charge]}})])])
    };
    let report = drill("$QUORUS_IDEMPOTENCY_KEY").report(&["--skip", "cancel"], "violated");
    assert!(report["findings"][0]["remedy"].as_str().unwrap().contains("A `retry` around the step"), "{report:#}");
    drill("$QUORUS_RUN_ID").report(&["--skip", "cancel"], "valid");
}

#[test]
#[ignore = "slow"]
fn a_step_with_on_crash_fail_is_executed_at_most_once_in_each_run() {
    let pay = with(step("pay", "touch state/paid; echo $QUORUS_RUN_ID >>calls", "rm -f state/paid"), &["task", "on_crash"], json!("fail"));
    let steps = [pay, with(good("last"), &["needs"], json!(["pay"]))];
    let drill = Drill::of(&[workflow("order", vec![json!({"id": "all", "retry": {"max_attempts": 3}, "group": {"steps": steps}})])]);
    let report = drill.report(&[], "valid");
    assert_eq!(row(&report, "pay"), ["not tried", "yes", "yes", "never repeated: `on_crash: fail`"]);
    assert!(row(&report, "last")[3].contains("would have repeated"), "{report:#}");
    let calls = fs::read_to_string(drill.path("calls")).unwrap();
    assert_eq!(calls.lines().count(), calls.lines().collect::<std::collections::BTreeSet<_>>().len(), "{calls}");
}

#[test]
#[ignore = "slow"]
fn an_observer_that_can_not_tell_states_apart_gives_unknown() {
    let drill = Drill::around(good("charge"));
    for (flags, reason) in [
        (["--observe", "echo fine"], "no step changes"),
        (["--observe", "date +%N"], "not always the same"),
        (["--observe", "echo broken >&2; exit 7"], "broken"),
        (["--observe", "ls state; find state -type f -printf '%T@'"], "end differently"),
        (["--reset", "mkdir -p state"], "not always the same"),
        (["--check", "true"], "must fail while an effect is left"),
    ] {
        let report = drill.report(&flags, "unknown");
        assert!(report["summary"].as_str().unwrap().contains(reason), "{report:#}");
    }
}

#[test]
#[ignore = "slow"]
fn a_step_that_the_observer_does_not_see_is_not_called_safe_even_beside_another_one() {
    let steps = [good("seen"), step("hidden", "echo >>elsewhere", "")];
    let report = Drill::of(&[workflow("order", vec![json!({"id": "both", "group": {"steps": steps}})])]).report(&[], "valid");
    assert_eq!((row(&report, "seen")[0].as_str(), row(&report, "hidden")[0].as_str()), ("yes", "no effect seen"));
    assert!(report["summary"].as_str().unwrap().contains("no effect of hidden"));
}

#[test]
#[ignore = "slow"]
fn a_check_judges_an_undo_that_leaves_traces() {
    let flags = ["--check", "! ls state | grep -v refund"];
    Drill::around(step("charge", "touch state/paid", "rm -f state/paid; touch state/refund")).report(&flags, "valid");
    let report = Drill::around(step("charge", "touch state/paid", "touch state/refund")).report(&flags, "violated");
    assert_eq!((row(&report, "charge")[1].as_str(), row(&report, "last")[1].as_str()), ("no", "see charge"));
}

#[test]
#[ignore = "slow"]
fn loops_are_sampled_and_waits_are_answered_or_shortened() {
    let patch = step("patch", "touch state/${item}", "rm -f state/${item}");
    let mut order = workflow(
        "order",
        vec![
            json!({"id": "sign_off", "approval": {"approvers": ["ops"], "required": 2}}),
            json!({"id": "go", "signal": {"name": "go"}}),
            json!({"id": "night", "wait": {"until": "2100-01-01T00:00:00Z"}}),
            json!({"id": "hosts", "for_each": {"in": "${steps.go.output}", "stagger": "1h", "max_parallel": 1, "steps": [patch]}}),
            with(good("rarely"), &["if"], json!("false")),
        ],
    );
    order["spec"]["on_failure"] = json!("hold");
    let report = Drill::of(&[order]).report(&["--approve", "--signal", r#"go=["a", "b", "c", "d"]"#], "valid");
    assert_eq!(row(&report, "patch"), ["yes", "yes", "yes", "2 of 4 executions tried"]);
    assert_eq!(row(&report, "rarely"), ["not tried", "not tried", "-", "the clean run does not execute it, or it fails there"]);
}

#[test]
#[ignore = "slow"]
fn http_steps_are_drilled_and_call_only_allowed_hosts() {
    let (listener, calls) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(AtomicUsize::new(0)));
    let call =
        |path: &str| json!({"method": "POST", "url": format!("http://{}/{path}", listener.local_addr().unwrap()), "allow_private": true});
    let charge = |path: &str| json!({"id": "charge", "http": call(path), "compensate": {"http": call("refund")}});
    let (wrong, right) = (Drill::around(charge("blind")), Drill::around(charge("keyed")));
    let blind_url = call("blind")["url"].clone();
    let (folders, counted) = ([wrong.path("state"), right.path("state")], calls.clone());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let head: Vec<String> = (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let key = head.iter().find_map(|line| line.strip_prefix("idempotency-key: ")).unwrap_or_default();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            reader.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
            let [blind, keyed] = folders.each_ref().map(|folder| folder.join("paid"));
            match head[0].split(' ').nth(1).unwrap() {
                "/blind" => fs::write(&blind, fs::read_to_string(&blind).unwrap_or_default() + "10\n").unwrap(),
                "/keyed" => fs::write(keyed, key).unwrap(),
                _ => [blind, keyed].into_iter().for_each(|file| drop(fs::remove_file(file))),
            }
            counted.fetch_add(1, Ordering::SeqCst);
            stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").unwrap();
        }
    });
    for flags in [&[][..], &["--allow-host", "localhost"]] {
        assert!(wrong.report(flags, "unknown")["summary"].as_str().unwrap().contains("--allow-host"));
    }
    assert_eq!(calls.load(Ordering::SeqCst), 0);
    assert_eq!(row(&wrong.report(&["--allow-host", "127.0.0.1"], "violated"), "charge"), ["no", "yes", "yes"]);
    let event = json!({"type": "paid", "sinks": [{"http": blind_url, "allow_private": true}]});
    fs::write(wrong.path("x.yaml"), workflow("order", vec![json!({"id": "tell", "emit": event})]).to_string()).unwrap();
    assert_eq!(row(&wrong.report(&["--allow-host", "127.0.0.1", "--only", "repeat"], "violated"), "tell")[0], "no");
    assert_eq!(row(&right.report(&["--allow-host", "127.0.0.1"], "valid"), "charge"), ["yes", "yes", "yes"]);
}

#[test]
#[ignore = "slow"]
fn a_finding_has_the_command_that_repeats_its_trial_and_is_in_the_junit_file() {
    let drill = Drill::around(step(
        "charge",
        "touch state/paid",
        "test ! -e state/refunded || touch state/twice; mv state/paid state/refunded || true",
    ));
    let output = drill.command(&["--junit", "out/drill.xml", "--check", "! ls state | grep -v refunded"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("the undo of charge is not safe to repeat") && text.contains("+ state/twice"), "{text}");
    let junit = fs::read_to_string(drill.path("out/drill.xml")).unwrap();
    assert!(junit.contains(r#"failures="1""#) && junit.contains(r#"classname="order.charge""#), "{junit}");

    let command = text.lines().find_map(|line| line.trim().strip_prefix("Repeat it: ")).unwrap();
    let again = Command::new("sh").args(["-c", command]).current_dir(drill.0.path()).output().unwrap();
    assert_eq!(again.status.code(), Some(1), "{again:?}");
    assert!(drill.path("state/twice").exists(), "a single trial leaves its effects for a look");
}

#[test]
fn mistakes_in_the_settings_are_refused_before_anything_is_executed() {
    let drill = Drill::around(good("charge"));
    let refused = |flags: &[&str], part: &str| {
        let output = drill.command(flags).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && stderr.contains(part), "{stderr}");
    };
    refused(&["--only", "chrage"], "first, charge, last");
    refused(&["--allow-host", "localhost:8080"], "without a port");
    fs::write(drill.path("x.drill.yaml"), format!("{SETTINGS}observer: ls\n")).unwrap();
    refused(&[], "observer");
    fs::remove_file(drill.path("x.drill.yaml")).unwrap();
    refused(&["--reset", "true"], "--observe");
    assert!(!drill.path("state").exists());
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "slow"]
fn no_process_is_left_after_ctrl_c_or_a_kill() {
    for signal in ["INT", "KILL"] {
        let drill = Drill::around(step("slow", "touch begun; sleep 600", ""));
        let flags =
            ["--junit", "x.xml", "--worker", "trap '' TERM; sleep 600 & sleep 600", "--reset", "rm -rf state; mkdir state; sleep 600 &"];
        let mut child = drill.command(&flags).stderr(Stdio::null()).spawn().unwrap();
        until("the step did not begin", || drill.path("begun").exists());
        let folder = drill.0.path().canonicalize().unwrap();
        let processes = || {
            fs::read_dir("/proc")
                .unwrap()
                .flatten()
                .filter(|entry| fs::read_link(entry.path().join("cwd")).is_ok_and(|cwd| cwd == folder))
                .count()
        };
        assert!(processes() > 5);
        assert!(Command::new("sh").args(["-c", &format!("kill -s {signal} {}", child.id())]).status().unwrap().success());
        let code = child.wait().unwrap().code();
        if signal == "INT" {
            assert_eq!((code, drill.path("state/first").exists()), (Some(130), false), "the systems are reset");
            assert!(fs::read_to_string(drill.path("x.xml")).unwrap().contains("the drill was interrupted"));
        }
        until("processes or files are left", || processes() == 0 && fs::read_dir(drill.path("tmp")).unwrap().count() == 0);
    }
}

#[test]
#[ignore = "needs sqlite"]
fn the_example_with_a_drill_passes_it() {
    let (drill, example) = (Drill::of(&[]), Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/etl-partitions"));
    // The example has its database in /tmp.
    let own = |name: &str| fs::read_to_string(example.join(name)).unwrap().replace("/tmp/", &format!("{}/", drill.0.path().display()));
    fs::write(drill.path("x.yaml"), own("workflow.yaml")).unwrap();
    fs::write(drill.path("x.drill.yaml"), own("workflow.drill.yaml")).unwrap();
    std::os::unix::fs::symlink(example.join("orders"), drill.path("orders")).unwrap();
    let report = drill.report(&["--samples", "1", "--max-wait", "10ms"], "valid");
    assert_eq!(row(&report, "load")[..2], ["yes", "yes"]);
}
