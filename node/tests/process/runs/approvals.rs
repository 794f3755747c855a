//! Tests of approvals: decisions of people survive the death of a node, count once, and can't be
//! bypassed.

use std::process::Stdio;

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::Output;
use tonic::Code;

use crate::{
    examples::scenarios::{self, Running},
    harness::{runs::*, *},
};

/// A workflow that waits for the approval of two managers, and for a signal.
pub const RELEASE: &str = r"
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

pub fn person(subject: &str, role: &str) -> Option<v1::Principal> {
    Some(v1::Principal { subject: subject.into(), roles: vec![role.into()], ..Default::default() })
}

pub fn approve(subject: &str, role: &str) -> v1::ApproveStepRequest {
    v1::ApproveStepRequest { run_id: "r".into(), step: "sign_off".into(), principal: person(subject, role), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn approvals_and_signals_survive_the_death_of_the_leader_that_waits_for_them() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    let revision = apply(&client, RELEASE).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    let run = start(&client, "release", "r", revision).await;
    let waiting = until_step(&client, "r", "sign_off", StepStatus::Awaiting).await;

    // A signal that arrives before a step waits for it is kept. A repeated signal with the same id
    // counts once.
    let signal = || v1::SignalRunRequest { run_id: "r".into(), name: "other".into(), signal_id: "s".into(), ..Default::default() };
    client.signal_run(signal()).await.unwrap();
    assert_eq!(client.signal_run(signal()).await.unwrap().unread_signals, 1);

    let given = approve("ada", "managers");
    let once = v1::ApproveStepRequest { request_id: "ada-1".into(), ..given.clone() };
    let first = client.approve_step(once.clone()).await.unwrap();
    assert_eq!(step(&first, "sign_off").approval.as_ref().map(|approval| approval.decisions.len()), Some(1));
    assert!(first.sequence > waiting.sequence);

    let leader = cluster.leader_of(run.shard).await;
    cluster.kill(leader);
    let repeated = client.approve_step(once).await.unwrap();
    assert_eq!(repeated.sequence, first.sequence, "the same request again, to another leader, changes nothing");
    let before = repeated.sequence;
    refused(&client, "r", client.approve_step(given).await, Code::FailedPrecondition, "ALREADY_DECIDED", before).await;
    refused(&client, "r", client.approve_step(approve("eve", "interns")).await, Code::PermissionDenied, "NOT_AN_APPROVER", before).await;

    let pending = client.list_approvals(v1::ListApprovalsRequest::default()).await.unwrap().approvals;
    assert_eq!(pending.len(), 1, "{pending:#?}");
    assert_eq!(pending[0].step.as_ref().map(|step| step.step.as_str()), Some("sign_off"));
    let others = client.list_approvals(v1::ListApprovalsRequest { role: "others".into(), ..Default::default() }).await.unwrap();
    assert_eq!(others.approvals, Vec::new());
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    let reasons: Vec<_> = why.waiting.iter().map(|waiting| (waiting.step.as_str(), waiting.reason.as_str())).collect();
    assert!(reasons.contains(&("sign_off", "1 more of 2 approvals by managers")), "{reasons:?}");
    assert!(reasons.contains(&("go", "a signal \"go\"")), "{reasons:?}");
    assert!(reasons.contains(&("deploy", "the end of sign_off, go")), "{reasons:?}");

    client.approve_step(approve("bob", "managers")).await.unwrap();
    cluster.restart(leader);
    cluster.ready().await;
    let payload = Some(v1::Payload { data: "{\"now\": true}".into(), encoding: String::new() });
    client.signal_run(v1::SignalRunRequest { run_id: "r".into(), name: "go".into(), payload, ..Default::default() }).await.unwrap();
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    assert_eq!(names(&record), ["build", "deploy"]);
    let unread: Vec<_> = ended.unread.iter().map(|unread| (unread.name.as_str(), unread.count, unread.since.is_some())).collect();
    assert_eq!((ended.unread_signals, unread), (1, vec![("other", 1, true)]), "what nobody took is told");
}

/// The ids of the runs on all pages of a list, sorted. `page` returns those of one page, and the next token.
async fn on_all_pages(page: impl AsyncFn(String) -> (Vec<String>, String)) -> Vec<String> {
    let (mut all, mut token) = page(String::new()).await;
    while !token.is_empty() {
        let (more, next) = page(token).await;
        all.extend(more);
        token = next;
    }
    all.sort();
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_have_each_run_once_if_half_of_64_shards_is_on_another_node() {
    let settings = [("QUORUS_UNVERIFIED_APPROVALS", "allow"), ("QUORUS_SHARDS", "64"), ("QUORUS_REPLICATION_FACTOR", "1")];
    let cluster = Cluster::start_with(2, &settings).await;
    let client = cluster.client();
    let asks = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: asks}\nspec:\n  on_failure: hold\n  steps:\n    - {id: sign_off, approval: {approvers: [managers]}}\n";
    let revision = apply(&client, asks).await;
    let ids: Vec<String> = (10..30).map(|number| format!("r{number}")).collect();
    for id in &ids {
        start(&client, "asks", id, revision).await;
    }
    let (page_size, nodes) = (3, [1, 2].map(|node| cluster.client_of(node)));
    for node in &nodes {
        let approvals = on_all_pages(async |page_token| {
            let page = node.list_approvals(v1::ListApprovalsRequest { page_size, page_token, ..Default::default() }).await.unwrap();
            (page.approvals.into_iter().map(|approval| approval.run_id).collect(), page.next_page_token)
        });
        let runs = on_all_pages(async |page_token| {
            let request = v1::ListRunsRequest { page_size, page_token, max_staleness: Some(Default::default()), ..Default::default() };
            let page = node.list_runs(request).await.unwrap();
            assert!(page.as_of.is_some());
            (page.runs.into_iter().map(|run| run.run_id).collect(), page.next_page_token)
        });
        assert_eq!((&approvals.await, &runs.await), (&ids, &ids));
    }
    for id in &ids {
        let reject = v1::ApproveStepRequest { run_id: id.clone(), reject: true, reason: "no".into(), ..approve("ada", "managers") };
        client.approve_step(reject).await.unwrap();
        until_status(&client, id, RunStatus::NeedsAttention).await;
    }
    for node in &nodes {
        let letters = on_all_pages(async |page_token| {
            let page = node.list_dead_letters(v1::ListDeadLettersRequest { page_size, page_token, ..Default::default() }).await.unwrap();
            (page.dead_letters.into_iter().map(|letter| letter.run_id).collect(), page.next_page_token)
        });
        assert_eq!(letters.await, ids);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_approval_is_not_evaded_by_a_restart_behind_it() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    let revision = apply(&client, &RELEASE.replace("spec:\n", "spec:\n  on_failure: hold\n")).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&client, "release", "r", revision).await;
    until_step(&client, "r", "sign_off", StepStatus::Awaiting).await;
    let reject = v1::ApproveStepRequest { reject: true, ..approve("ada", "managers") };
    let before = get(&client, "r").await.sequence;
    refused(&client, "r", client.approve_step(reject.clone()).await, Code::InvalidArgument, "INVALID_ARGUMENT", before).await;
    client.approve_step(v1::ApproveStepRequest { reason: "too risky".into(), ..reject }).await.unwrap();
    let held = until_status(&client, "r", RunStatus::NeedsAttention).await;
    assert_eq!(step(&held, "sign_off").failure.as_ref().map(|failure| failure.r#type.as_str()), Some("QuorusRejected"));

    let restart = v1::RestartRunRequest { run_id: "r".into(), step: "deploy".into(), ..Default::default() };
    refused(&client, "r", client.restart_run(restart.clone()).await, Code::FailedPrecondition, "NOT_RESTARTABLE", held.sequence).await;
    let skip = v1::SkipStepRequest {
        run_id: "r".into(),
        step: "sign_off".into(),
        reason: "no time".into(),
        principal: person("eve", "interns"),
        ..Default::default()
    };
    refused(&client, "r", client.skip_step(skip).await, Code::PermissionDenied, "NOT_AN_APPROVER", held.sequence).await;
    // A restart from an earlier step needs new approvals.
    client.restart_run(v1::RestartRunRequest { step: "build".into(), ..restart }).await.unwrap();
    let again = until_step(&client, "r", "sign_off", StepStatus::Awaiting).await;
    assert_eq!(step(&again, "sign_off").approval.as_ref().map(|approval| approval.decisions.len()), Some(0), "{again:#?}");
    assert_eq!(names(&record), ["build", "build"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_in_a_child_is_not_evaded_by_ending_the_child_and_skipping_its_step() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    apply(&client, RELEASE).await;
    let parent = "api_version: quorus/v1
kind: Workflow
metadata: {name: train}
spec: {on_failure: hold, steps: [{id: child, workflow: {name: release}}, {id: announce, needs: [child], set: done}]}
";
    let revision = apply(&client, parent).await;
    // The child never reaches its approval, because no worker executes its first step.
    let held = |parent: &'static str| {
        let client = &client;
        async move {
            start(client, "train", parent, revision).await;
            let children = || client.list_runs(v1::ListRunsRequest { filter: format!("parent={parent}"), ..Default::default() });
            let child = eventually("the child is there", || async { children().await.ok()?.runs.pop() }).await;
            let cancel = v1::CancelRunRequest { run_id: child.run_id, reason: "no time".into(), ..Default::default() };
            client.cancel_run(cancel).await.unwrap();
            until_status(client, parent, RunStatus::NeedsAttention).await.sequence
        }
    };
    let skip = |parent: &str, who, role| v1::SkipStepRequest {
        run_id: parent.into(),
        step: "child".into(),
        reason: "no time".into(),
        principal: person(who, role),
        ..Default::default()
    };
    let before = held("p").await;
    let by_eve = client.skip_step(skip("p", "eve", "interns")).await;
    refused(&client, "p", by_eve, Code::PermissionDenied, "NOT_AN_APPROVER", before).await;
    client.skip_step(skip("p", "ada", "managers")).await.unwrap();
    assert_eq!(end(&client, "p").await.status(), RunStatus::Succeeded);

    // If the child's definition is deleted, its approvers are unknown, and not even a manager may
    // skip the step.
    let before = held("q").await;
    client.delete_workflow(v1::DeleteWorkflowRequest { name: "release".into(), ..Default::default() }).await.unwrap();
    let by_ada = client.skip_step(skip("q", "ada", "managers")).await;
    refused(&client, "q", by_ada, Code::FailedPrecondition, "APPROVERS_LOST", before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn approvals_of_people_for_whom_nobody_vouches_are_refused_by_default() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, RELEASE).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&client, "release", "r", revision).await;
    until_step(&client, "r", "go", StepStatus::Awaiting).await;
    let before = until_step(&client, "r", "sign_off", StepStatus::Awaiting).await.sequence;
    // A client can't mark its own principal as verified.
    let mut given = approve("ada", "managers");
    given.principal.as_mut().unwrap().verified = true;
    refused(&client, "r", client.approve_step(given).await, Code::PermissionDenied, "UNVERIFIED_PRINCIPAL", before).await;
}

/// Runs a `quorus` command. Returns its exit code, and its standard output followed by its standard
/// error.
fn says(cluster: &Cluster, args: &[&str]) -> (Option<i32>, String) {
    let output = quorus(cluster).args(args).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sqlite"]
async fn the_release_example_is_approved_into_production_on_a_cluster_that_was_made_without_settings() {
    const REMEDY: &str = "quorus cluster set unverified-approvals allow --reason";
    let cluster = Cluster::start_with(3, &[("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8")]).await;
    let client = cluster.client();
    let folder = scenarios::examples().join("release");
    let (_stub, api) = scenarios::stub(&cluster, &folder.join("stub.yaml"));
    let _worker = Running(scenarios::worker(&cluster, "deploy").spawn().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let database = dir.path().join("shop.db");
    scenarios::sql(&database, ".read release/database.sql");
    let workflow = dir.path().join("workflow.yaml");
    std::fs::write(&workflow, scenarios::shorter(&std::fs::read_to_string(folder.join("workflow.yaml")).unwrap())).unwrap();
    let workflow = workflow.to_str().unwrap();

    let (code, told) = says(&cluster, &["apply", "-f", workflow]);
    assert_eq!(code, Some(0), "{told}");
    assert!(told.contains("warning: step sign_off") && told.contains(REMEDY), "{told}");
    let input = serde_json::json!({"version": "1.4.0", "environment": "production", "database": database, "api": api, "services": ["accounts", "orders"]});
    let (code, told) = says(&cluster, &["start", "release", "--id", "r", "--as", "ada", "--input", &input.to_string()]);
    assert_eq!(code, Some(0), "{told}");
    until_step(&client, "r", "sign_off", StepStatus::Awaiting).await;
    let (_, told) = says(&cluster, &["runs", "why", "r"]);
    assert!(told.contains(REMEDY), "{told}");
    let approve = ["runs", "approve", "r", "--as", "bob", "--role", "release_managers"];
    let (code, told) = says(&cluster, &approve);
    assert_eq!(code, Some(4), "{told}");
    assert!(told.contains(REMEDY), "{told}");

    let set = ["cluster", "set", "unverified-approvals", "allow", "--reason", "people are known here", "--as", "eve"];
    let (code, told) = says(&cluster, &set);
    assert_eq!(code, Some(0), "{told}");
    let (_, told) = says(&cluster, &["cluster", "status"]);
    assert!(told.contains("by eve") && told.contains("people are known here"), "{told}");
    let approved = || async { (says(&cluster, &approve).0 == Some(0)).then_some(()) };
    eventually("every node knows that the approval counts", approved).await;
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    assert_eq!(step(&ended, "sign_off").approval.as_ref().map(|approval| approval.decisions.len()), Some(1));
    let output: serde_json::Value = serde_json::from_slice(&ended.output.as_ref().unwrap().data).unwrap();
    assert_eq!(output, serde_json::json!({"version": "1.4.0", "deployed": 2}));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_approvers_approve_the_values_of_the_first() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    let schema = "{required: [ticket], properties: {ticket: {type: string}, percent: {type: integer, default: 10}, fast: {type: boolean}}}";
    let steps = format!("[{{id: sign_off, approval: {{approvers: [managers], required: 2, input_schema: {schema}}}}}]");
    let spec = format!("{{steps: {steps}, output: '${{steps.sign_off.output.values}}'}}");
    let revision = apply(&client, &format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: asks}}, spec: {spec}}}")).await;
    start(&client, "asks", "r", revision).await;
    let before = until_step(&client, "r", "sign_off", StepStatus::Awaiting).await.sequence;
    let with = |who, values: &'static str| {
        let values = Some(v1::Payload { data: values.into(), encoding: String::new() });
        client.approve_step(v1::ApproveStepRequest { values, ..approve(who, "managers") })
    };
    for wrong in ["", r#"{"ticket": 7}"#, r#"{"ticket": "7", "precent": 50}"#, "[]"] {
        refused(&client, "r", with("ada", wrong).await, Code::InvalidArgument, "INVALID_ARGUMENT", before).await;
    }
    let arguments = ["runs", "approve", "r", "--as", "ada", "--role", "managers", "-i", "ticket=007", "-i", "fast=true"];
    scenarios::stdout(quorus(&cluster).args(arguments));
    let once = get(&client, "r").await;
    let expected = r#"{"ticket":"007","fast":true,"percent":10}"#;
    assert_eq!(step(&once, "sign_off").approval.as_ref().unwrap().values, expected);
    refused(&client, "r", with("bob", r#"{"ticket": "8"}"#).await, Code::InvalidArgument, "INVALID_ARGUMENT", once.sequence).await;
    with("bob", "").await.unwrap();
    assert_eq!(scenarios::output_of(&end(&client, "r").await).to_string(), expected);
}
