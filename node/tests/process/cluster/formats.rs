//! Tests of upgrades: nodes write a new data format only after every node can read it, and a
//! program leaves data alone that it can't read.

use std::{fs, pin::Pin};

use quorus_node_state::formats::Format;
use quorus_proto::v1::{self, RunStatus};
use quorus_raft::disk::{Batch, Disk, Durability, RocksDisk, RocksOptions, Table};
use quorus_sdk::{Client, Error, Options, Output};
use tonic::Code;

use crate::harness::*;

/// The number of the newest format.
fn newest() -> u32 {
    Format::NEWEST.number()
}

const FINALIZE: v1::FinalizeFormatRequest = v1::FinalizeFormatRequest { dry_run: false };

/// While this file exists, the node reports no formats, like the first release.
fn quiet(dir: &tempfile::TempDir, node: u64) -> std::path::PathBuf {
    dir.path().join(format!("quiet-{node}"))
}

/// Applies a definition of each kind that has expressions. Each calls `trim`. `base` is the address of the receiver and the issuer.
async fn apply_with_new_function(client: &Client, base: &str) -> [Option<Error>; 5] {
    let text = |kind: &str, spec: &str| {
        format!("api_version: quorus/v1\nkind: {kind}\nmetadata: {{name: trims}}\nspec: {spec}\n").replace("BASE", base)
    };
    macro_rules! read {
        ($kind:literal, $spec:literal) => {
            Some(quorus_language::read_resource(&text($kind, $spec), "test.yaml", $kind).unwrap())
        };
    }
    let source = v1::Source { text: text("Workflow", r#"{steps: [{id: a, set: "${input.trim()}"}]}"#), name: "test.yaml".into() };
    let definition = Some(v1::apply_workflow_request::Definition::Source(source));
    let trigger = read!("Trigger", r#"{auth: {unsigned: true}, start: {workflow: trims, run_id: "${event.id.trim()}"}}"#);
    let schedule = read!("Schedule", r#"{every: 30d, run: {workflow: trims, input: "${schedule.name.trim()}"}}"#);
    let notifier = read!("Notifier", r#"{on: [failed], match: "run.id.trim() == 'none'", to: [{http: {url: "BASE"}}]}"#);
    // With `keys`, the node does not wait for the issuer.
    let access = read!(
        "Access",
        r#"{issuer: {url: "BASE", audience: quorus, rules: [{when: "claims.team.trim() == 'a'", roles: [viewer]}],
          keys: '{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]}'}}"#
    );
    [
        client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await.err(),
        client.apply_trigger(v1::ApplyTriggerRequest { trigger, ..Default::default() }).await.err(),
        client.apply_schedule(v1::ApplyScheduleRequest { schedule, ..Default::default() }).await.err(),
        client.apply_notifier(v1::ApplyNotifierRequest { notifier, principal: None }).await.err(),
        client.apply_access(v1::ApplyAccessRequest { access, principal: None }).await.err(),
    ]
}

/// Applies a workflow with a reason, and a limit that counts attempts. Each node is asked, so that some have to forward.
async fn apply_with_reason(cluster: &Cluster) -> Vec<Option<Error>> {
    let mut errors = Vec::new();
    for node in 1..=3 {
        let options = Options { endpoints: vec![cluster.endpoint_of(node)], ..Options::default() };
        let client = Client::new(options).unwrap().with_reason(&format!("commit {node}"));
        let source = v1::Source { text: chain("explained", node as usize), name: "test.yaml".into() };
        let definition = Some(v1::apply_workflow_request::Definition::Source(source));
        errors.push(client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await.err());
    }
    let text = "api_version: quorus/v1\nkind: Limit\nmetadata: {name: fixes}\nspec: {budget: {unit: quorus.attempts, limit: 3, per: hour}}";
    let limit = Some(quorus_language::read_resource(text, "test.yaml", "Limit").unwrap());
    errors.push(cluster.client().apply_limit(v1::ApplyLimitRequest { limit, ..Default::default() }).await.err());
    errors
}

/// The reasons of the versions that [`apply_with_reason`] has made.
async fn reasons(client: &Client) -> Vec<String> {
    let request = v1::ListWorkflowVersionsRequest { name: "explained".into(), ..Default::default() };
    let listed = || async { client.list_workflow_versions(request.clone()).await.ok().filter(|page| page.versions.len() == 3) };
    eventually("all versions are listed", listed).await.versions.into_iter().map(|version| version.reason).collect()
}

/// Makes a future outside of the caller's frame. In a debug build, each future that a function makes takes room on its stack.
fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::pin(make())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_format_waits_for_the_last_node_that_does_not_read_it() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(quiet(&dir, 3), "").unwrap();
    let setting = dir.path().join("quiet-{id}");
    let mut cluster = Cluster::start_with(3, &[("QUORUS_KEEP_FORMATS_QUIET", setting.to_str().unwrap())]).await;
    let client = cluster.client();
    let format = || async { client.cluster_status().await.unwrap().format.unwrap() };
    let waits_for = |status: &v1::FormatStatus| status.obstacles.iter().map(|obstacle| obstacle.node_id).collect::<Vec<_>>();
    let status = eventually("only node 3 is in the way", || async { Some(format().await).filter(|status| waits_for(status) == [3]) }).await;
    assert_eq!((status.active, status.next, status.activates_in), (1, newest(), None), "one founder did not say that it reads more");

    let error = client.finalize_format(FINALIZE).await.unwrap_err();
    assert_eq!((error.api().unwrap().code, error.reason()), (Code::FailedPrecondition, "NODES_NOT_UPGRADED"));
    assert!(error.to_string().contains("node 3"), "{error}");
    assert!(!error.to_string().contains("node 2"), "{error}");
    let allow = || v1::SetUnverifiedApprovalsRequest { allow: true, reason: "a test".into(), principal: None };
    let error = client.set_unverified_approvals(allow()).await.unwrap_err();
    assert_eq!(error.reason(), "FORMAT_NOT_ACTIVE");
    assert!(error.to_string().contains("`quorus cluster finalize`"), "{error}");
    let error = boxed(|| client.start_dry_run(v1::StartRunRequest { workflow: "w".into(), ..Default::default() })).await.unwrap_err();
    assert!(error.reason() == "FORMAT_NOT_ACTIVE" && error.to_string().contains("dry runs"), "{error}");
    let policy = Some(crate::security::policies::policy("never", "{at: step, require: 'false'}"));
    let error = boxed(|| client.apply_policy(v1::ApplyPolicyRequest { policy, principal: None })).await.unwrap_err();
    assert!(error.reason() == "FORMAT_NOT_ACTIVE" && error.to_string().contains("policies"), "{error}");
    let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let base = format!("https://{}", unused.local_addr().unwrap());
    for error in boxed(|| apply_with_new_function(&client, &base)).await.map(Option::unwrap) {
        assert!(error.reason() == "FORMAT_NOT_ACTIVE" && error.to_string().contains("the function `trim`"), "{error}");
    }
    for error in boxed(|| apply_with_reason(&cluster)).await {
        assert_eq!(error.unwrap().reason(), "FORMAT_NOT_ACTIVE");
    }
    let issuer = Some(v1::TokenIssuer { url: base.clone(), audience: "quorus".into(), trust_email: true, ..Default::default() });
    let metadata = Some(v1::Metadata { name: "corp".into(), ..Default::default() });
    let access = Some(v1::Access { metadata, spec: Some(v1::AccessSpec { issuer, grants: Vec::new() }), ..Default::default() });
    let error = boxed(|| client.apply_access(v1::ApplyAccessRequest { access, principal: None })).await.unwrap_err();
    assert!(error.reason() == "FORMAT_NOT_ACTIVE" && error.to_string().contains("the field `trust_email`"), "{error}");
    let spec = v1::LimitSpec { target: Some(v1::limit_spec::Target::Match("true".into())), concurrency: 1, ..Default::default() };
    let metadata = Some(v1::Metadata { name: "teams".into(), ..Default::default() });
    let limit = Some(v1::Limit { metadata, spec: Some(spec), ..Default::default() });
    let error = boxed(|| client.apply_limit(v1::ApplyLimitRequest { limit, principal: None })).await.unwrap_err();
    assert!(error.reason() == "FORMAT_NOT_ACTIVE" && error.to_string().contains("the field `match`"), "{error}");

    // Node 3 restarts with the new program but does not answer. Finalizing the format must not
    // count that as consent.
    assert!(cluster.stop(3));
    let told = eventually("node 3 is missed", || async {
        let error = client.finalize_format(FINALIZE).await.unwrap_err();
        error.to_string().contains("node 3").then(|| error.to_string()).filter(|told| told.contains("does not answer"))
    });
    told.await;
    fs::remove_file(quiet(&dir, 3)).unwrap();
    cluster.restart(3);
    cluster.ready().await;
    let possible = client.finalize_format(v1::FinalizeFormatRequest { dry_run: true }).await.unwrap();
    assert_eq!((possible.format, possible.changed, format().await.active), (newest(), true, 1), "it was only asked");

    let revision = apply(&client, &chain("before", 2)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&client, "before", "one", revision).await;
    assert_eq!(client.finalize_format(FINALIZE).await.unwrap(), v1::FinalizeFormatResponse { format: newest(), changed: true });
    assert_eq!(client.finalize_format(FINALIZE).await.unwrap(), v1::FinalizeFormatResponse { format: newest(), changed: false });
    start(&client, "before", "two", revision).await;
    for run in ["one", "two"] {
        assert_eq!(end(&client, run).await.status(), RunStatus::Succeeded);
    }
    assert!(client.set_unverified_approvals(allow()).await.unwrap().changed);
    let errors = boxed(|| apply_with_new_function(&client, &base)).await;
    assert!(errors.iter().all(Option::is_none), "{errors:?}");
    let errors = boxed(|| apply_with_reason(&cluster)).await;
    assert!(errors.iter().all(Option::is_none), "{errors:?}");
    assert_eq!(boxed(|| reasons(&client)).await, ["commit 3", "commit 2", "commit 1"]);
    // Every node reads the data from before and after the change of format, also from its log.
    for node in 1..=3 {
        cluster.kill(node);
        cluster.restart(node);
        cluster.ready().await;
        let status = cluster.client_of(node).cluster_status().await.unwrap();
        assert_eq!((status.format.unwrap().active, status.unverified_approvals.unwrap().allowed), (newest(), true));
    }
    assert_eq!(end(&client, "two").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_format_is_activated_by_itself_and_a_program_that_does_not_read_one_says_so() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(quiet(&dir, 1), "").unwrap();
    let setting = dir.path().join("quiet-{id}");
    let settings = [("QUORUS_KEEP_FORMATS_QUIET", setting.to_str().unwrap()), ("QUORUS_FINALIZE_AFTER", "0s")];
    let mut cluster = Cluster::start_with(1, &settings).await;
    let client = cluster.client();
    let active = || async { client.cluster_status().await.unwrap().format.unwrap().active };
    assert_eq!(active().await, 1);
    fs::remove_file(quiet(&dir, 1)).unwrap();
    eventually("the format is activated", || async { (active().await == newest()).then_some(()) }).await;

    // Write what a later release would leave behind: the cluster description of group 0 in the next
    // format.
    let newer = u8::try_from(newest() + 1).unwrap();
    assert!(cluster.stop(1));
    {
        let disk = RocksDisk::open(cluster.data(1).join("db"), &RocksOptions::default()).unwrap();
        let key = [0, 0, 0, 0, b'C'];
        let row = disk.get(Table::State, &key).unwrap().unwrap();
        assert_eq!(row[..2], [0, newer - 1]);
        let mut batch = Batch::new();
        batch.put(Table::State, key.to_vec(), [&[0, newer], &row[2..]].concat());
        disk.write(batch, Durability::Synced).unwrap();
    }
    cluster.restart(1);
    assert_eq!(cluster.ended(1), Some(2));
    let log = cluster.log(1);
    let last = log.lines().last().unwrap();
    assert!(
        last.contains(&format!("format {newer}")) && last.contains(&format!("reads only format {}", newest())) && last.contains("newer"),
        "{last}"
    );
}
