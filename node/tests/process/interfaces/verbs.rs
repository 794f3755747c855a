//! Tests of the commands of `quorus` against a real cluster: their output, their exit codes and
//! their effects.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::{Output, TaskError};
use serde_json::json;

use crate::{examples::scenarios::Running, harness::*};

pub(super) const OK: i32 = 0;
const ERROR: i32 = 1;
const USAGE: i32 = 2;
pub(super) const NOT_GOOD: i32 = 3;
const DENIED: i32 = 4;
const NOT_FOUND: i32 = 5;

const RELEASE: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - {id: build, task: {type: work}}
    - {id: sign_off, needs: [build], approval: {approvers: [managers], required: 2}}
    - {id: go, needs: [build], signal: {name: go}}
    - {id: deploy, needs: [sign_off, go], task: {type: work}}
";

const HELD: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: held}
spec:
  on_failure: hold
  steps:
    - {id: first, task: {type: work}, compensate: {task: {type: work}}}
    - {id: second, needs: [first], task: {type: work}, retry: {max_attempts: 1}}
    - {id: third, needs: [second], task: {type: work}}
";

/// Runs a command that must end with the exit code `code`. Returns all of its output.
pub(super) fn type_in(cluster: &Cluster, code: i32, arguments: &[&str]) -> String {
    let mut command = quorus(cluster);
    command.args(arguments).env("NO_COLOR", "1").stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = tokio::task::block_in_place(|| command.output()).unwrap();
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "quorus {}: {said}", arguments.join(" "));
    said
}

/// Runs a command that must succeed, and checks that its output has all of these texts.
pub(super) fn shows(cluster: &Cluster, arguments: &[&str], texts: &[&str]) {
    says(cluster, OK, arguments, texts);
}

fn says(cluster: &Cluster, code: i32, arguments: &[&str], texts: &[&str]) {
    let said = type_in(cluster, code, arguments);
    for text in texts {
        assert!(said.contains(text), "quorus {} does not say {text:?}: {said}", arguments.join(" "));
    }
}

async fn until_step(cluster: &Cluster, run_id: &str, id: &str, status: StepStatus) {
    let client = cluster.client();
    eventually(&format!("step {id} of {run_id} is {}", status.as_str_name()), || async {
        let run = client.get_run(v1::GetRunRequest { run_id: run_id.into(), ..Default::default() }).await.ok()?;
        run.steps.iter().any(|step| step.step == id && step.status() == status).then_some(())
    })
    .await;
}

async fn until_status(cluster: &Cluster, run_id: &str, status: RunStatus) {
    let client = cluster.client();
    eventually(&format!("run {run_id} is {}", status.as_str_name()), || async {
        let run = client.get_run(v1::GetRunRequest { run_id: run_id.into(), ..Default::default() }).await.ok()?;
        (run.status() == status).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn people_approve_signal_pause_and_ask_why() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    apply(&cluster.client(), RELEASE).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |context| async move {
        context.log(format!("this is {}", context.task().step));
        Ok(Output::from(json!(1)))
    });
    type_in(&cluster, OK, &["start", "release", "--id", "r"]);
    until_step(&cluster, "r", "sign_off", StepStatus::Awaiting).await;
    until_step(&cluster, "r", "go", StepStatus::Awaiting).await;
    type_in(&cluster, OK, &["runs", "signal", "r", "early"]);
    type_in(&cluster, OK, &["runs", "signal", "r", "early"]);
    let unread = "early (2, the first ";
    shows(&cluster, &["runs", "why", "r"], &["2 approvals by managers", "a signal \"go\"", unread]);
    shows(&cluster, &["runs", "describe", "r"], &["0 of 2 approvals by managers", "signal go"]);
    shows(&cluster, &["approvals", "list", "--role", "managers"], &["sign_off", "0/2"]);
    shows(&cluster, &["approvals", "list", "--role", "interns"], &["no approvals wait"]);

    // The command needs no step name, because only one approval waits.
    says(&cluster, DENIED, &["runs", "approve", "r", "--as", "eve", "--role", "interns"], &["managers"]);
    shows(&cluster, &["runs", "approve", "r", "--as", "ada", "--role", "managers", "--reason", "tested"], &["run r is running"]);
    says(&cluster, ERROR, &["runs", "approve", "r", "--as", "ada", "--role", "managers"], &["ada"]);
    says(&cluster, USAGE, &["runs", "reject", "r", "--as", "bob", "--role", "managers"], &["--reason"]);
    shows(&cluster, &["approvals", "list"], &["1/2", "ada"]);

    shows(&cluster, &["runs", "pause", "r", "--reason", "lunch", "--as", "ada"], &["run r is running, paused"]);
    shows(&cluster, &["runs", "describe", "r"], &["ada: lunch"]);
    shows(&cluster, &["runs", "approve", "r", "sign_off", "--as", "bob", "--role", "managers"], &["run r is running, paused"]);
    shows(&cluster, &["runs", "signal", "r", "go", "--payload", "{\"now\": true}"], &["run r is running, paused"]);
    until_step(&cluster, "r", "deploy", StepStatus::Queued).await;
    shows(&cluster, &["runs", "resume", "r"], &["run r is running\n"]);
    type_in(&cluster, OK, &["runs", "wait", "r"]);
    shows(&cluster, &["runs", "describe", "r"], &[unread]);
    shows(&cluster, &["runs", "output", "r", "--step", "sign_off"], &["ada", "bob"]);
    shows(&cluster, &["runs", "output", "r", "--step", "go"], &["\"now\": true"]);
    shows(&cluster, &["runs", "logs", "r", "--follow"], &["build | this is build", "deploy | this is deploy"]);

    // Commands that come too late or don't fit the run change nothing.
    let before = type_in(&cluster, OK, &["runs", "history", "r"]);
    says(&cluster, ERROR, &["runs", "signal", "r", "go"], &["has ended"]);
    says(&cluster, NOT_FOUND, &["runs", "approve", "r"], &["no approval of run r waits"]);
    says(&cluster, ERROR, &["runs", "retry", "r"], &["nothing"]);
    says(&cluster, NOT_FOUND, &["runs", "restart", "r", "--from", "nothing"], &["nothing"]);
    says(&cluster, ERROR, &["runs", "skip", "r", "go", "--reason", "late"], &["has ended"]);
    assert_eq!(type_in(&cluster, OK, &["runs", "history", "r"]), before);
    type_in(&cluster, OK, &["runs", "annotate", "r", "well done"]);
    shows(&cluster, &["runs", "history", "r"], &["well done"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn people_repair_runs_one_by_one_and_many_at_a_time() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, HELD).await;
    let record = Record::default();
    let broken = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(true));
    let is_broken = broken.clone();
    // The last step waits, so that run `a` still runs when the command shows it.
    let (let_end, may_end) = tokio::sync::watch::channel(false);
    let _worker = work(&cluster, "w", 4, &record, move |context| {
        let fails = context.task().step == "second" && is_broken.load(std::sync::atomic::Ordering::SeqCst);
        let (is_last, mut may_end) = (context.task().step == "third", may_end.clone());
        async move {
            may_end.wait_for(|may| *may || !is_last).await.unwrap();
            if fails { Err(TaskError::failed("Broken", "it broke")) } else { Ok(Output::from(json!(1))) }
        }
    });
    for run in ["a", "b", "c", "d", "e", "f"] {
        start(&client, "held", run, revision).await;
        until_status(&cluster, run, RunStatus::NeedsAttention).await;
    }
    shows(&cluster, &["deadletters", "list"], &["hold", "Broken: step second failed: it broke"]);
    shows(&cluster, &["runs", "list", "--workflow", "held", "--status", "needs_attention", "--count"], &["6"]);

    // Commands for single runs.
    shows(&cluster, &["runs", "skip", "a", "second", "--reason", "not needed", "--value", "{\"x\": 1}"], &["run a is running"]);
    let_end.send_replace(true);
    type_in(&cluster, OK, &["runs", "wait", "a"]);
    shows(&cluster, &["runs", "output", "a", "--step", "second"], &["\"x\": 1"]);
    shows(&cluster, &["runs", "migrate", "b", "--dry-run"], &["can be moved to version 1"]);
    type_in(&cluster, OK, &["runs", "compensate", "b", "--reason", "undo it"]);
    says(&cluster, NOT_GOOD, &["runs", "wait", "b"], &["b"]);
    shows(&cluster, &["runs", "history", "b"], &["undo it", "first:compensate"]);
    shows(&cluster, &["deadletters", "discard", "c", "--reason", "by hand"], &["run c is terminated"]);
    broken.store(false, std::sync::atomic::Ordering::SeqCst);
    type_in(&cluster, OK, &["runs", "restart", "d", "--from", "first", "--reason", "from the beginning"]);
    type_in(&cluster, OK, &["runs", "wait", "d"]);

    // Commands for all runs that match a filter: first as a dry run, then refused without
    // confirmation, then executed.
    let many = ["deadletters", "redrive", "--workflow", "held"];
    let with = |more: &[&'static str]| many.iter().chain(more).copied().collect::<Vec<_>>();
    shows(&cluster, &with(&["--dry-run"]), &["would redrive 2 runs", "e ", "f "]);
    says(&cluster, USAGE, &many, &["--yes"]);
    shows(&cluster, &with(&["--yes"]), &["2 runs redriven"]);
    type_in(&cluster, OK, &["runs", "wait", "e"]);
    type_in(&cluster, OK, &["runs", "wait", "f"]);
    eventually("no dead letter is left", || async {
        type_in(&cluster, OK, &["deadletters", "list"]).contains("no dead letters").then_some(())
    })
    .await;

    apply(&client, &RELEASE.replace("required: 2", "required: 1")).await;
    for run in ["g", "h", "i"] {
        type_in(&cluster, OK, &["start", "release", "--id", run, "--label", "wave=1"]);
        until_step(&cluster, run, "go", StepStatus::Awaiting).await;
    }
    let wave = ["--label", "wave=1", "--yes"];
    let all = |verb: &[&'static str]| ["runs"].iter().chain(verb).chain(&wave).copied().collect::<Vec<_>>();
    shows(&cluster, &all(&["pause"]), &["3 runs paused"]);
    shows(&cluster, &all(&["resume"]), &["3 runs resumed"]);
    shows(&cluster, &all(&["signal-many", "go"]), &["3 runs signalled"]);
    shows(&cluster, &["runs", "cancel", "--workflow", "release", "--status", "running", "--dry-run"], &["would cancel 3 runs"]);
    shows(&cluster, &["runs", "cancel", "g", "--no-compensate", "--reason", "enough"], &["run g is cancel"]);
    shows(&cluster, &all(&["terminate"]), &["2 runs terminated"]);
    says(&cluster, NOT_GOOD, &["runs", "wait", "g"], &[]);
    let lines = type_in(&cluster, OK, &["runs", "export", "--label", "wave=1", "--quiet"]);
    assert_eq!(lines.lines().filter(|line| line.contains("\"type\":\"end\"")).count(), 3, "{lines}");
    shows(&cluster, &all(&["purge"]), &["3 runs purged"]);
    says(&cluster, NOT_FOUND, &["runs", "get", "g"], &["g"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn people_decide_and_repair_for_many_runs_at_a_time() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    let workflow = RELEASE.replace("required: 2", "required: 1");
    apply(&client, &workflow).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(json!(1))) });
    let runs = ["a", "b", "c"];
    for run in runs {
        type_in(&cluster, OK, &["start", "release", "--id", run, "--label", "wave=1"]);
    }
    let wave = ["--label", "wave=1", "--yes"];
    let all = |verb: &[&'static str]| ["runs"].iter().chain(verb).chain(&wave).copied().collect::<Vec<_>>();
    let until = async |step: &str| {
        for run in runs {
            until_step(&cluster, run, step, StepStatus::Awaiting).await;
        }
    };
    until("go").await;
    until("sign_off").await;
    shows(&cluster, &["runs", "annotate-many", "first wave", "a", "b"], &["run a is running", "run b is running"]);
    shows(&cluster, &all(&["annotate-many", "it is noon"]), &["3 runs annotated"]);
    let managers = ["--as", "ada", "--role", "managers"];
    let decide = |verb: &[&'static str]| all(verb).into_iter().chain(managers).collect::<Vec<_>>();
    shows(&cluster, &decide(&["approve-many", "sign_off", "--dry-run"]), &["would approve-many 3 runs"]);
    until("sign_off").await;
    shows(&cluster, &decide(&["approve-many", "sign_off"]), &["3 runs approved"]);

    // The next version has one more step at the end. Only a person who may approve can migrate runs
    // that are past their approval.
    apply(&client, &format!("{workflow}    - {{id: tell, needs: [deploy], task: {{type: work}}}}\n")).await;
    let [who, ada, role, managers] = managers;
    shows(&cluster, &["runs", "migrate", "a", "--dry-run", who, ada, role, managers], &["run a can be moved to version 2", "+ tell"]);
    let way = ["3 runs of release from version 1 to 2: a, b, c\n  + tell\n3 runs can be migrated\n"];
    shows(&cluster, &decide(&["migrate", "--dry-run"]), &way);
    let refused = type_in(&cluster, ERROR, &all(&["migrate", "--dry-run", "-o", "json"]));
    let refused: serde_json::Value = serde_json::from_str(&refused).unwrap();
    let why = |run: &str| refused["refused"][run].as_str().is_some_and(|why| why.contains("managers"));
    assert!(runs.iter().all(|run| why(run)) && refused["migrations"] == json!([]), "{refused}");
    shows(&cluster, &decide(&["migrate"]), &["3 runs migrated"]);
    shows(&cluster, &all(&["skip-many", "go", "--reason", "it is late"]), &["3 steps skipped"]);
    for run in runs {
        type_in(&cluster, OK, &["runs", "wait", run]);
        shows(&cluster, &["runs", "history", run], &["it is noon", "it is late", "tell"]);
    }
    eventually("their ends are listed", || async {
        type_in(&cluster, OK, &["runs", "list", "--status", "succeeded", "--count"]).contains('3').then_some(())
    })
    .await;
    shows(&cluster, &all(&["restart", "--from", "build"]), &["3 runs restarted"]);
    until("sign_off").await;
    says(&cluster, USAGE, &decide(&["reject-many", "sign_off"]), &["--reason"]);
    shows(&cluster, &decide(&["reject-many", "sign_off", "--reason", "enough"]), &["3 runs rejected"]);
    says(&cluster, NOT_GOOD, &["runs", "wait", "a"], &["enough"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn operators_see_and_steer_what_the_cluster_does() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &chain("quick", 1)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w1", 4, &record, |_| async { Ok(Output::from(json!(1))) });
    eventually("the worker is there", || async { type_in(&cluster, OK, &["workers", "list"]).contains("w1 ").then_some(()) }).await;

    shows(&cluster, &["workers", "drain", "w1", "--reason", "update"], &["worker w1 drained"]);
    eventually("the drain is known", || async { type_in(&cluster, OK, &["workers", "list"]).contains("update").then_some(()) }).await;
    shows(&cluster, &["workers", "undrain", "w1"], &["worker w1 gets tasks again"]);
    shows(&cluster, &["queues", "pause", "default", "--reason", "audit"], &["queue default paused"]);
    eventually("the pause is known", || async {
        type_in(&cluster, OK, &["queues", "describe", "default"]).contains("audit").then_some(())
    })
    .await;
    type_in(&cluster, OK, &["start", "quick", "--id", "q"]);
    eventually("its task waits", || async {
        type_in(&cluster, OK, &["queues", "describe", "default"]).contains("1 of priority 3").then_some(())
    })
    .await;
    shows(&cluster, &["runs", "why", "q"], &["the end of the pause of queue \"default\"", "audit"]);
    type_in(&cluster, OK, &["queues", "resume", "default"]);
    type_in(&cluster, OK, &["runs", "wait", "q"]);

    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let limit =
        "api_version: quorus/v1\nkind: Limit\nmetadata: {name: api}\nspec: {task_type: work, concurrency: 5, breaker: {failures: 3}}\n";
    shows(&cluster, &["limits", "apply", "-f", &file("limit.yaml", limit)], &["limit api applied"]);
    eventually("the limit is known", || async { type_in(&cluster, OK, &["limits", "list"]).contains("task work").then_some(()) }).await;
    shows(&cluster, &["limits", "describe", "api"], &["Concurrency:", "5"]);
    let host = "api_version: quorus/v1\nkind: Limit\nmetadata: {name: site}\nspec: {host: site.example, concurrency: 5}\n";
    type_in(&cluster, OK, &["limits", "apply", "-f", &file("host.yaml", host)]);
    eventually("the limit is known", || async { type_in(&cluster, OK, &["limits", "list"]).contains("site.example").then_some(()) }).await;
    let planned = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: planned}\nspec:\n  input_schema: {type: object, required: [path]}\n  steps:\n    \
                   - {id: one, task: {type: work}}\n    - {id: two, http: {url: \"https://site.example/${input.path}\"}}\n";
    let plan = ["plan", "--server", "-f", &file("planned.yaml", planned), "--input"];
    let with = |input| plan.iter().copied().chain([input]).collect::<Vec<_>>();
    shows(&cluster, &with("{\"path\": \"x\"}"), &["api", "site"]);
    says(&cluster, ERROR, &with("{}"), &["path"]);
    let selects = "run.namespace == 'ml' && run.workflow == 'planned' && run.labels.team == 'a'";
    let teams = format!("api_version: quorus/v1\nkind: Limit\nmetadata: {{name: teams}}\nspec: {{match: \"{selects}\", concurrency: 5}}\n");
    type_in(&cluster, OK, &["limits", "apply", "-f", &file("teams.yaml", &teams)]);
    let of_team = file("of-team.yaml", &planned.replace("{name: planned}", "{name: planned, labels: {team: a}}"));
    let plan_in = |namespace: &str| type_in(&cluster, OK, &["plan", "--server", "-f", &of_team, "-n", namespace]);
    eventually("the plan has the limit with `match`", || async { plan_in("ml").contains("api, teams").then_some(()) }).await;
    assert_eq!([plan_in("ml"), plan_in("default")].map(|plan| plan.matches("teams").count()), [1, 0], "only the task, and only in ml");
    type_in(&cluster, OK, &["breakers", "list"]);
    shows(&cluster, &["breakers", "reset", "api"], &["breaker api was closed before"]);
    shows(&cluster, &["limits", "delete", "api"], &["limit api deleted"]);
    says(&cluster, NOT_FOUND, &["limits", "delete", "api"], &["api"]);
    type_in(&cluster, OK, &["concurrency", "list"]);
    shows(&cluster, &["cluster", "status"], &["1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn schedules_and_triggers_are_made_tried_and_paused() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: quick}\nspec: {steps: [{id: done, set: \"${input}\"}]}\n")
        .await;
    says(&cluster, ERROR, &["schedules", "create", "never", "--cron", "0 0 30 2 *", "--workflow", "quick"], &["never fire"]);
    says(&cluster, NOT_FOUND, &["schedules", "describe", "never"], &["never"]);
    let input = "{\"at\": \"${schedule.scheduled_at}\"}";
    let create =
        ["schedules", "create", "nightly", "--cron", "30 2 * * *", "--time-zone", "Europe/Berlin", "-w", "quick", "--input", input];
    shows(&cluster, &create, &["schedule nightly applied, next"]);
    shows(&cluster, &create, &["schedule nightly unchanged"]);
    shows(&cluster, &["schedules", "next", "nightly", "-c", "2"], &["02:30"]);
    shows(&cluster, &["schedules", "pause", "nightly", "--reason", "holidays"], &["schedule nightly paused"]);
    shows(&cluster, &["schedules", "describe", "nightly"], &["holidays", "Europe/Berlin"]);
    shows(&cluster, &["schedules", "trigger", "nightly"], &["schedule nightly fires, run "]);
    let backfill = ["schedules", "backfill", "nightly", "--from", "2024-11-01T00:00:00Z", "--until", "2024-11-04T00:00:00Z"];
    shows(&cluster, &[&backfill[..], &["--dry-run"]].concat(), &["would be fired for 3 times"]);
    shows(&cluster, &backfill, &["is fired for 3 times"]);
    eventually("all have started", || async {
        let firings = type_in(&cluster, OK, &["schedules", "firings", "nightly", "--status", "started", "-o", "json"]);
        let firings: serde_json::Value = serde_json::from_str(&firings).unwrap();
        (firings["firings"].as_array()?.len() == 4).then_some(())
    })
    .await;
    apply(&client, "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: hold}\nspec: {steps: [{id: hold, wait: {for: 1h}}]}\n").await;
    shows(&cluster, &["schedules", "create", "slow", "--cron", "0 2 1 1 *", "-w", "hold"], &["applied"]);
    let years = ["schedules", "backfill", "slow", "--from", "2021-01-01", "--until", "2024-01-01", "--overlap", "buffer-one"];
    shows(&cluster, &years, &["is fired for 4 times"]);
    eventually("the first has started", || async {
        type_in(&cluster, OK, &["runs", "list", "--filter", "label.quorus.backfill"]).contains("slow-20210101").then_some(())
    })
    .await;
    shows(&cluster, &["schedules", "backfill", "slow", "--cancel"], &["cancelled, 3 times skipped"]);
    shows(&cluster, &["schedules", "backfill", "slow", "--cancel"], &["no backfill with times left"]);
    eventually("a firing by hand says that it was skipped", || async {
        type_in(&cluster, OK, &["schedules", "trigger", "slow"]).contains("warning: the run was not started: overlap").then_some(())
    })
    .await;
    shows(&cluster, &["schedules", "delete", "slow"], &[]);
    shows(&cluster, &["schedules", "resume", "nightly"], &["schedule nightly continues, next"]);
    shows(&cluster, &["schedules", "list"], &["nightly"]);
    shows(&cluster, &["schedules", "delete", "nightly"], &["schedule nightly deleted"]);

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("trigger.yaml");
    let trigger = "api_version: quorus/v1\nkind: Trigger\nmetadata: {name: pushes}\nspec: {auth: {unsigned: true}, filter: \"event.body.branch == 'main'\", start: {workflow: quick, run_id: \"push-${event.body.id}\"}}\n";
    std::fs::write(&path, trigger).unwrap();
    let path = path.to_str().unwrap();
    let test = ["triggers", "test", "-f", path, "--event", "{\"branch\": \"main\", \"id\": 7}"];
    shows(&cluster, &test, &["push-7"]);
    shows(&cluster, &["triggers", "apply", "-f", path], &["trigger pushes applied, takes POST /hooks/default/pushes"]);
    shows(&cluster, &["triggers", "test", "pushes", "--event", "{\"branch\": \"dev\", \"id\": 8}"], &["ignored by the filter"]);
    shows(&cluster, &["triggers", "pause", "pushes", "--reason", "storm"], &["trigger pushes paused"]);
    shows(&cluster, &["triggers", "describe", "pushes"], &["storm"]);
    shows(&cluster, &["triggers", "resume", "pushes"], &["takes events again"]);
    shows(&cluster, &["triggers", "delete", "pushes"], &["trigger pushes deleted"]);
    shows(&cluster, &["runs", "list", "--prefix", "push-"], &["no such runs"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_of_every_kind_is_applied_compared_and_pruned() {
    let cluster = Cluster::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), format!("api_version: quorus/v1\n{text}\n")).unwrap();
    write("workflow.yaml", "kind: Workflow\nmetadata: {name: quick}\nspec: {steps: [{id: done, set: 1}]}");
    write("limit.yaml", "kind: Limit\nmetadata: {name: api}\nspec: {concurrency: 5, rate: {count: 3}, breaker: {failures: 2}}");
    write("secret.yaml", "kind: Secret\nmetadata: {name: token}\nspec: {hosts: [api.example.org]}");
    write("schedule.yaml", "kind: Schedule\nmetadata: {name: nightly}\nspec: {cron: '0 2 * * *', run: {workflow: quick}}");
    write("trigger.yaml", "kind: Trigger\nmetadata: {name: hook}\nspec: {auth: {unsigned: true}, start: {workflow: quick}}");
    says(&cluster, ERROR, &["diff", "-f", path], &["+kind: Schedule", "+kind: Secret"]);
    let apply = ["apply", "-f", path, "--set", "shop"];
    let all = ["workflow quick applied", "limit api applied", "secret token applied", "schedule nightly applied", "trigger hook applied"];
    shows(&cluster, &apply, &all);
    eventually("all of it is known", || async {
        let command = quorus(&cluster).args(["diff", "-f", path]).stdout(Stdio::piped()).output().unwrap();
        (command.status.code() == Some(OK)).then_some(())
    })
    .await;
    shows(&cluster, &apply, &["workflow quick unchanged", "schedule nightly unchanged", "secret token unchanged"]);
    shows(&cluster, &["secrets", "list"], &["token", "api.example.org"]);

    // The set with the same name in another namespace contains none of these definitions.
    let other = tempfile::tempdir().unwrap();
    std::fs::copy(folder.path().join("workflow.yaml"), other.path().join("workflow.yaml")).unwrap();
    let prune_other = ["apply", "-f", other.path().to_str().unwrap(), "--set", "shop", "-n", "toys", "--prune", "--yes"];
    assert!(!type_in(&cluster, OK, &prune_other).contains("deleted"));

    for gone in ["workflow.yaml", "schedule.yaml", "trigger.yaml", "limit.yaml"] {
        std::fs::remove_file(folder.path().join(gone)).unwrap();
    }
    let prune = [&apply[..], &["--prune", "--yes"]].concat();
    let deleted = ["schedule nightly deleted", "trigger hook deleted", "workflow quick deleted", "limit api deleted"];
    shows(&cluster, &prune, &deleted);
    assert!(type_in(&cluster, OK, &["secrets", "list"]).contains("token"), "it is still in the folder");
    std::fs::rename(folder.path().join("secret.yaml"), other.path().join("secret.yaml")).unwrap();
    write("limit.yaml", "kind: Limit\nmetadata: {name: other}\nspec: {concurrency: 1}");
    shows(&cluster, &prune, &["limit other applied", "secret token deleted"]);
}

const ONCE: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: once}
spec:
  steps:
    - {id: only, task: {type: work}, retry: {max_attempts: 1}}
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn why_names_who_is_missing_and_what_failed() {
    let cluster = Cluster::start(1).await;
    apply(&cluster.client(), ONCE).await;
    type_in(&cluster, OK, &["start", "once", "--id", "r"]);
    until_step(&cluster, "r", "only", StepStatus::Queued).await;
    let missing = "a worker for queue \"default\": none is connected that serves it";
    shows(&cluster, &["runs", "why", "r"], &[missing]);
    let mut command = quorus(&cluster);
    command.args(["runs", "watch", "r", "--timeout", "1m"]).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut watch = Running(command.spawn().unwrap());
    let lines = BufReader::new(watch.0.stderr.take().unwrap()).lines();
    let is_told = tokio::task::block_in_place(|| lines.map_while(Result::ok).any(|line| line.contains(missing)));
    assert!(is_told, "somebody who watches the run learns that no worker is there");
    drop(watch);

    let record = Record::default();
    let lost = work(&cluster, "lost", 1, &record, |_| std::future::pending());
    until_step(&cluster, "r", "only", StepStatus::Leased).await;
    shows(&cluster, &["runs", "why", "r"], &["attempt 1 on worker lost "]);
    drop(lost);
    eventually("the worker is missed", || async {
        type_in(&cluster, OK, &["runs", "why", "r"])
            .contains("on worker lost, which has disconnected: the attempt is abandoned in ")
            .then_some(())
    })
    .await;

    let _worker = work(&cluster, "clumsy", 1, &record, |_| async { Err(TaskError::failed("Dropped", "on the floor")) });
    type_in(&cluster, OK, &["start", "once", "--id", "failed"]);
    until_status(&cluster, "failed", RunStatus::Failed).await;
    let texts = ["failed with Dropped", "step only failed, attempt 1 on worker clumsy: Dropped: on the floor"];
    shows(&cluster, &["runs", "why", "failed"], &texts);
}
