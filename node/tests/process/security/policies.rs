//! Tests of policies on real nodes: what they deny, what they never deny, and what people are told.

use std::process::Stdio;

use quorus_proto::v1::{self, EventType, RunStatus, StepStatus};
use quorus_sdk::{Client, Error, Output};
use serde_json::json;

use crate::{
    automation::schedules::{firings, post},
    harness::{runs::*, *},
};

const RUNBOOK: &str = "https://runbooks.example.org/rules";

fn document(kind: &str, name: &str, spec: &str) -> String {
    format!("api_version: quorus/v1\nkind: {kind}\nmetadata: {{name: {name}, runbook: '{RUNBOOK}'}}\nspec: {spec}\n")
}

pub fn policy(name: &str, spec: &str) -> v1::Policy {
    quorus_language::read_resource(&document("Policy", name, spec), "policy.yaml", "Policy").unwrap()
}

async fn apply_policy(client: &Client, name: &str, spec: &str) -> v1::ApplyPolicyResponse {
    client.apply_policy(v1::ApplyPolicyRequest { policy: Some(policy(name, spec)), principal: None }).await.unwrap()
}

/// The step, the policy and the verdict of each violation in the history of a run.
async fn violations(client: &Client, run_id: &str) -> Vec<String> {
    let request = v1::GetRunHistoryRequest { run_id: run_id.into(), page_size: 1000, ..Default::default() };
    let events = client.run_history(request).await.unwrap().events;
    let violated = events.into_iter().filter(|event| event.r#type() == EventType::PolicyViolated);
    violated.map(|event| event.violation.map(|found| format!("{}:{}:{}", event.step, found.policy, found.verdict)).unwrap()).collect()
}

async fn counted(cluster: &Cluster, policy: &str, verdict: &str) -> u64 {
    let (metrics, series) =
        (cluster.metrics(1).await, format!("quorus_policy_decisions_total{{policy=\"{policy}\",verdict=\"{verdict}\"}} "));
    metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap_or_else(|| panic!("no {series} in {metrics}"))
}

#[track_caller]
fn assert_names(message: &str, policy: &str) {
    for part in [&format!("denied by policy {policy}"), RUNBOOK, "cluster-operator", &format!("quorus policies override {policy}")] {
        assert!(message.contains(part), "{part} is not in {message}");
    }
}

#[track_caller]
fn assert_denied<T: std::fmt::Debug>(answer: Result<T, Error>, policy: &str) {
    let error = answer.unwrap_err();
    assert_eq!(error.reason(), "POLICY_DENIED", "{error}");
    assert_names(&error.to_string(), policy);
}

fn start_of(workflow: &str, run_id: &str) -> v1::StartRunRequest {
    v1::StartRunRequest { workflow: workflow.into(), run_id: run_id.into(), ..Default::default() }
}

fn working(cluster: &Cluster, record: &Record) -> Working {
    work(cluster, "w", 8, record, |_| async { Ok(Output::from(json!(1))) })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_denies_every_kind_of_start_and_ends_no_other_run() {
    let cluster = Cluster::start_with(1, &[("QUORUS_SHARDS", "2")]).await;
    let client = cluster.client();
    apply(&client, &document("Workflow", "waits", "{steps: [{id: go, signal: {name: go}}]}")).await;
    apply(&client, &document("Workflow", "parent", "{steps: [{id: child, workflow: {name: waits}}]}")).await;
    let items = "{steps: [{id: all, for_each: {in: [1], max_failures: 1, steps: [{id: bad, fail: {message: broken}}]}}]}";
    let revision = apply(&client, &document("Workflow", "items", items)).await;
    let old = start(&client, "waits", "old", revision).await;
    start(&client, "items", "items", revision).await;
    end(&client, "items").await;
    apply_policy(&client, "closed", "{at: start, match: \"workflow.name != 'parent'\", require: 'false', mode: enforce}").await;

    assert_denied(client.start_run(start_of("waits", "new")).await, "closed");
    let with_conflict = |conflict: v1::ConflictPolicy| v1::StartRunRequest { on_conflict: conflict.into(), ..start_of("waits", "old") };
    for conflict in [v1::ConflictPolicy::TerminateExisting, v1::ConflictPolicy::CancelExisting] {
        assert_denied(client.start_run(with_conflict(conflict)).await, "closed");
    }
    let signal = v1::SignalWithStartRunRequest { start: Some(start_of("waits", "new")), name: "go".into(), ..Default::default() };
    assert_denied(client.signal_with_start_run(signal).await, "closed");
    let redrive = v1::RedriveDeadLetterRequest { run_id: "items".into(), step: "all[0]".into(), ..Default::default() };
    assert_denied(client.redrive_dead_letter(redrive).await, "closed");

    let schedule = document("Schedule", "nightly", "{every: 30d, run: {workflow: waits}}");
    let schedule = Some(quorus_language::read_resource(&schedule, "schedule.yaml", "Schedule").unwrap());
    client.apply_schedule(v1::ApplyScheduleRequest { schedule, ..Default::default() }).await.unwrap();
    client.trigger_schedule(v1::TriggerScheduleRequest { name: "nightly".into(), ..Default::default() }).await.unwrap();
    let failed = || async { firings(&client, "nightly").await?.into_iter().find(|firing| firing.reason == "POLICY_DENIED") };
    assert_names(&eventually("the firing has failed", failed).await.message, "closed");

    let trigger = document("Trigger", "pushes", "{auth: {unsigned: true}, start: {workflow: waits}}");
    let trigger = Some(quorus_language::read_resource(&trigger, "trigger.yaml", "Trigger").unwrap());
    client.apply_trigger(v1::ApplyTriggerRequest { trigger, ..Default::default() }).await.unwrap();
    let answer = post(&cluster.http_address(1), "/hooks/default/pushes", &[], "{}").await;
    assert_eq!((answer.status, &answer.body["error"]["reason"]), (422, &json!("POLICY_DENIED")), "{}", answer.body);
    assert_names(answer.body["error"]["message"].as_str().unwrap(), "closed");

    start(&client, "parent", "parent", revision).await;
    let failure = end(&client, "parent").await.failure.unwrap();
    assert_eq!(failure.r#type, "QuorusPolicyDenied");
    assert_names(&failure.message, "closed");
    assert_eq!(counted(&cluster, "closed", "denied").await, 8);

    // Neither a repeated request nor one that accepts the existing run is denied, and that run was not touched.
    assert_eq!(start(&client, "waits", "old", revision).await.run_uid, old.run_uid);
    assert!(client.start_run(with_conflict(v1::ConflictPolicy::UseExisting)).await.unwrap().existing);
    assert_eq!(until_step(&client, "old", "go", StepStatus::Awaiting).await.status(), RunStatus::Running);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_is_not_enforced_records_and_warns_and_an_exception_ends() {
    let mut cluster = Cluster::start_with(1, &[("QUORUS_SHARDS", "1")]).await;
    let client = cluster.client();
    let record = Record::default();
    let _worker = working(&cluster, &record);
    apply(&client, &chain("chain", 2)).await;
    apply_policy(&client, "quiet", "{at: step, require: \"step.id == 's0'\"}").await;
    apply_policy(&client, "loud", "{at: start, require: 'false', message: it is Friday, mode: warn}").await;
    let excepted =
        |until: &str| format!("{{at: step, require: 'false', mode: enforce, except: [{{when: 'true', until: {until}, reason: SEC-12}}]}}");
    assert_eq!(apply_policy(&client, "pinned", &excepted("2999-01-01")).await.warnings, []);
    // The policies and their counters are there after a restart.
    cluster.kill(1);
    cluster.restart(1);
    cluster.ready().await;

    let warnings = client.start_run(start_of("chain", "r")).await.unwrap().warnings;
    assert_eq!(warnings.iter().map(|warning| (&*warning.policy, &*warning.message)).collect::<Vec<_>>(), [("loud", "it is Friday")]);
    assert_eq!(end(&client, "r").await.status(), RunStatus::Succeeded);
    assert_eq!(violations(&client, "r").await, [":loud:violated", "s0:pinned:excepted", "s1:pinned:excepted", "s1:quiet:violated"]);
    for (policy, verdict, count) in [("loud", "violated", 1), ("quiet", "allowed", 1), ("quiet", "violated", 1), ("pinned", "excepted", 2)]
    {
        assert_eq!(counted(&cluster, policy, verdict).await, count, "{policy} {verdict}");
    }
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap().run_reasons;
    assert!(why.iter().any(|line| line == "step s0 (and 1 more) violates policy pinned, which has an exception: SEC-12"), "{why:?}");

    assert_eq!(apply_policy(&client, "pinned", &excepted("2020-01-01")).await.warnings[0].code, "exception-ended");
    client.start_run(start_of("chain", "late")).await.unwrap();
    assert_eq!(end(&client, "late").await.failure.unwrap().r#type, "QuorusPolicyDenied");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_a_policy_denies_has_no_attempt_until_it_is_overridden() {
    let cluster = Cluster::start_with(1, &[("QUORUS_SHARDS", "2")]).await;
    let client = cluster.client();
    let record = Record::default();
    let _worker = working(&cluster, &record);
    let deploy = "{on_failure: hold, steps: [{id: push, task: {type: work}, with: {image: \"${run.id + ':latest'}\"}}]}";
    let revision = apply(&client, &document("Workflow", "deploy", deploy)).await;
    let applied = apply_policy(&client, "pinned", "{at: step, require: \"step.with.image.contains('@sha256:')\", mode: enforce}").await;
    for run_id in ["fix", "other"] {
        start(&client, "deploy", run_id, revision).await;
        let held = until_status(&client, run_id, RunStatus::NeedsAttention).await;
        assert_names(&step(&held, "push").failure.as_ref().unwrap().message, "pinned");
    }
    assert_eq!(record.attempts(), []);

    let request = v1::OverridePolicyRequest {
        name: "pinned".into(),
        run_id: "fix".into(),
        lasts: Some(prost_types::Duration { seconds: 3600, nanos: 0 }),
        reason: "the outage".into(),
        principal: Some(v1::Principal { subject: "ada".into(), ..Default::default() }),
        ..Default::default()
    };
    assert!(client.override_policy(request.clone()).await.unwrap().changed);
    for run_id in ["fix", "other"] {
        client.retry_run(v1::RetryRunRequest { run_id: run_id.into(), reason: "again".into(), ..Default::default() }).await.unwrap();
    }
    assert_eq!(end(&client, "fix").await.status(), RunStatus::Succeeded);
    assert_eq!(violations(&client, "fix").await, ["push:pinned:denied", "push:pinned:overridden"]);
    assert_eq!(violations(&client, "other").await, ["push:pinned:denied", "push:pinned:denied"]);
    assert_eq!(record.counts().into_iter().collect::<Vec<_>>(), [(("fix".to_owned(), "push".to_owned()), 1)]);
    for changes in [false, true] {
        let entry = eventually("the audit log has the override", || async {
            let entries = client.list_audit_entries(v1::ListAuditEntriesRequest { changes, ..Default::default() }).await.ok()?.entries;
            entries.into_iter().find(|entry| entry.method.ends_with("OverridePolicy"))
        })
        .await;
        assert_eq!((&*entry.subject, &*entry.reason, &*entry.object["name"]), ("ada", "the outage", "pinned"), "{entry:?}");
    }

    let listed = async || client.list_policies(v1::ListPoliciesRequest::default()).await.unwrap().policies.remove(0);
    let status = listed().await;
    assert_eq!((status.revision, &*status.overrides[0].namespace, &*status.overrides[0].run_id), (applied.revision, "default", "fix"));
    let ends = v1::OverridePolicyRequest { lasts: None, ..request.clone() };
    assert!(client.override_policy(ends.clone()).await.unwrap().changed && !client.override_policy(ends).await.unwrap().changed);
    assert_eq!(listed().await.overrides, []);
    // An override does not outlive its policy.
    client.override_policy(request.clone()).await.unwrap();
    client.delete_policy(v1::DeletePolicyRequest { name: "pinned".into(), principal: None }).await.unwrap();
    assert_eq!(client.override_policy(request).await.unwrap_err().reason(), "POLICY_NOT_FOUND");
    apply_policy(&client, "pinned", "{at: step, require: 'false'}").await;
    assert_eq!(listed().await.overrides, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_that_deny_everything_stop_no_compensation_and_no_change_of_policies() {
    let cluster = Cluster::start_with(1, &[("QUORUS_SHARDS", "1")]).await;
    let client = cluster.client();
    let record = Record::default();
    let _worker = working(&cluster, &record);
    let saga = "{steps: [{id: book, task: {type: work}, compensate: {task: {type: work}}}, {id: go, needs: [book], signal: {name: go}}, \
                {id: pay, needs: [go], task: {type: work}}]}";
    let saga = document("Workflow", "saga", saga);
    let revision = apply(&client, &saga).await;
    for run_id in ["denied", "cancelled"] {
        start(&client, "saga", run_id, revision).await;
        until_step(&client, run_id, "go", StepStatus::Awaiting).await;
    }
    let folder = tempfile::tempdir().unwrap();
    let apply_set = |documents: &[String]| {
        let file = folder.path().join("all.yaml");
        std::fs::write(&file, documents.join("---\n")).unwrap();
        let mut command = quorus(&cluster);
        let output = command.args(["apply", "--set", "all", "--prune", "--yes", "-f"]).arg(file).stderr(Stdio::piped()).output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let never = |at: &str| document("Policy", at, &format!("{{at: {at}, require: 'false', mode: enforce}}"));
    assert_eq!(apply_set(&["apply", "start", "step"].map(never)), (true, String::new()));

    client.signal_run(v1::SignalRunRequest { run_id: "denied".into(), name: "go".into(), ..Default::default() }).await.unwrap();
    client.cancel_run(v1::CancelRunRequest { run_id: "cancelled".into(), ..Default::default() }).await.unwrap();
    assert_eq!(end(&client, "denied").await.status(), RunStatus::Failed);
    assert_eq!(end(&client, "cancelled").await.status(), RunStatus::Cancelled);
    assert_eq!(violations(&client, "denied").await, ["pay:step:denied", "book:compensate:step:violated"]);
    assert_eq!(names(&record), ["book", "book", "book:compensate", "book:compensate"]);

    let apply_text = async |text: String| {
        let definition = Some(v1::apply_workflow_request::Definition::Source(v1::Source { text, name: "test.yaml".into() }));
        client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await
    };
    assert_denied(apply_text(chain("new", 1)).await, "apply");
    let unchanged = apply_text(saga).await.unwrap();
    assert!(!unchanged.changed && unchanged.warnings.iter().any(|warning| warning.code == "policy"), "{unchanged:?}");
    let (succeeded, said) = apply_set(&[never("apply"), never("start"), never("step"), chain("new", 1)]);
    assert!(!succeeded, "{said}");
    assert_names(&said, "apply");
    let (succeeded, said) = apply_set(&[document("Policy", "step", "{at: step, require: \"step.tpye == 'a'\"}")]);
    assert!(!succeeded && said.contains("all.yaml:4:") && said.contains("did you mean `type`?"), "{said}");
    let wrong = v1::ApplyPolicyRequest { policy: Some(policy("step", "{at: step, require: run.id}")), principal: None };
    assert_eq!(client.apply_policy(wrong).await.unwrap_err().reason(), "INVALID_ARGUMENT");

    // One command deletes the policies, and applies what they have denied.
    let (succeeded, said) = apply_set(&[chain("new", 1)]);
    assert!(succeeded, "{said}");
    client.start_run(start_of("new", "free")).await.unwrap();
    assert_eq!(end(&client, "free").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_policy_gives_each_step_one_verdict_while_leaders_are_killed() {
    const RUNS: usize = 12;
    let mut cluster = Cluster::start_with(3, &[("QUORUS_GROUPS", "2"), ("QUORUS_SHARDS", "2")]).await;
    let client = cluster.client();
    let record = Record::default();
    let _worker = working(&cluster, &record);
    let spec = "{steps: [{id: all, for_each: {in: [0, 1, 2, 3, 4, 5], stagger: 150ms, max_failures: 6, on_item_failure: drop, \
                steps: [{id: push, task: {type: work}, with: {item: \"${item}\"}}]}}]}";
    let revision = apply(&client, &document("Workflow", "deploy", spec)).await;
    let applied = apply_policy(&client, "first", "{at: step, require: step.with.item == 0, mode: enforce}").await;
    assert_eq!(applied.warnings, []);
    for run in 0..RUNS {
        start(&client, "deploy", &format!("r{run}"), revision).await;
        if run == RUNS / 2 {
            let leader = cluster.leader_of(1).await;
            cluster.kill(leader);
            cluster.restart(leader);
        }
    }
    let leader = cluster.leader_of(2).await;
    cluster.ready().await;
    cluster.kill(leader);
    let expected: Vec<_> = (1..6).map(|item| format!("all[{item}].push:first:denied")).collect();
    for run in 0..RUNS {
        assert_eq!(end(&client, &format!("r{run}")).await.status(), RunStatus::Succeeded);
        assert_eq!(violations(&client, &format!("r{run}")).await, expected, "run {run}");
    }
    assert_eq!(names(&record), ["all[0].push"; RUNS]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overrides_of_a_policy_in_other_namespaces_are_not_listed() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = cluster.secure_client();
    apply_policy(&admin, "pinned", "{at: step, require: 'false'}").await;
    for namespace in ["", "bank", "shop"] {
        let lasts = Some(prost_types::Duration { seconds: 3600, nanos: 0 });
        let (name, namespace, reason) = ("pinned".into(), namespace.into(), "the outage".into());
        admin.override_policy(v1::OverridePolicyRequest { name, namespace, lasts, reason, ..Default::default() }).await.unwrap();
    }
    let describe = |key: &mut v1::AccessKey| (key.roles, key.namespaces) = (vec!["viewer".to_owned()], vec!["shop".to_owned()]);
    let viewer = cluster.secure_client_with(cluster.secure_endpoints(), Some(key(&admin, "0000000000000001", describe).await));
    for (client, expected) in [(admin, &["", "bank", "shop"][..]), (viewer, &["", "shop"][..])] {
        let overrides = client.list_policies(v1::ListPoliciesRequest::default()).await.unwrap().policies.remove(0).overrides;
        assert_eq!(overrides.iter().map(|made| made.namespace.as_str()).collect::<Vec<_>>(), expected);
    }
}
