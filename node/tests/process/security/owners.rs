//! Tests of schedules and triggers in a secure cluster: they have the permissions of the principal who applied them
//! last.

use quorus_proto::v1::{self, FiringStatus};
use quorus_sdk::Client;
use tonic::Code;

use crate::{
    harness::*,
    security::{
        access::{Issuer, refusal, with, with_role},
        http_port::ask,
    },
};

const QUICK: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: quick, namespace: shop}
spec: {steps: [{id: done, set: {done: true}}]}
";

const BEAT: &str = "api_version: quorus/v1
kind: Schedule
metadata: {name: beat, namespace: shop}
spec: {every: 1s, overlap: allow, run: {workflow: quick}}
";

const POSTS: &str = "api_version: quorus/v1
kind: Trigger
metadata: {name: posts, namespace: shop}
spec: {auth: {unsigned: true}, start: {workflow: quick}}
";

fn beat() -> v1::ApplyScheduleRequest {
    let schedule = quorus_language::read_resource(BEAT, "beat.yaml", "Schedule").unwrap();
    v1::ApplyScheduleRequest { schedule: Some(schedule), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_those_who_may_start_runs_learn_which_triggers_exist() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let (admin, owner) = (cluster.local_admin(), cluster.secure_client());
    apply(&owner, QUICK).await;
    let secret = cluster.data(1).join("token-of-signed");
    std::fs::write(&secret, "s3cret").unwrap();
    let signed = POSTS.replace("posts", "signed").replace("unsigned: true", &format!("bearer: {{file: {}}}", secret.display()));
    for text in [POSTS, &signed] {
        let trigger = quorus_language::read_resource(text, "trigger.yaml", "Trigger").unwrap();
        owner.apply_trigger(v1::ApplyTriggerRequest { trigger: Some(trigger), ..Default::default() }).await.unwrap();
    }
    let of = |namespace: &'static str| {
        move |key: &mut v1::AccessKey| (key.roles, key.namespaces) = (vec!["starter".into()], vec![namespace.into()])
    };
    let starter = key(&admin, "00000000000000e4", of("shop")).await;
    let other = key(&admin, "00000000000000e5", of("bank")).await;
    let ask = async |method: &str, name: &str, key| ask(&cluster, &format!("{method} /hooks/shop/{name}"), key, "{}").await;
    for stranger in [None, Some("wrong"), Some(other.as_str())] {
        let unknown = ask("POST", "unknown", stranger).await;
        assert_eq!(unknown.0, 401, "{unknown:?}");
        for known in ["posts", "signed"] {
            assert_eq!(ask("POST", known, stranger).await, unknown, "{known}");
            assert_eq!(ask("OPTIONS", known, stranger).await, ask("OPTIONS", "unknown", stranger).await, "{known}");
        }
    }
    let unknown = ask("POST", "unknown", Some(&starter)).await;
    assert!(unknown.0 == 404 && unknown.1.contains("TRIGGER_NOT_FOUND"), "{unknown:?}");
    assert_eq!(ask("POST", "signed", Some("s3cret")).await.0, 202);
}

/// Waits until the latest firing has this status, and returns it.
async fn fires(client: &Client, status: FiringStatus) -> v1::Firing {
    eventually(&format!("the latest firing is {status:?}"), || async {
        let request = v1::ListFiringsRequest { namespace: "shop".into(), name: "beat".into(), ..Default::default() };
        let firings = client.list_firings(request).await.ok()?.firings;
        firings.into_iter().next().filter(|firing| firing.status() == status)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn schedules_and_triggers_have_the_permissions_of_their_owner() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let (admin, client) = (cluster.local_admin(), cluster.secure_client());
    let of = |owner: &'static str, role: &'static str| {
        move |key: &mut v1::AccessKey| {
            (key.owner, key.roles, key.namespaces) = (owner.into(), vec![role.into()], vec!["shop".into()]);
        }
    };
    let owner = "00000000000000e1";
    let author = with(&cluster, &key(&admin, owner, of("cron", "author")).await);
    apply(&author, QUICK).await;
    assert!(author.apply_schedule(beat()).await.unwrap().changed);
    let trigger = quorus_language::read_resource(POSTS, "posts.yaml", "Trigger").unwrap();
    author.apply_trigger(v1::ApplyTriggerRequest { trigger: Some(trigger), ..Default::default() }).await.unwrap();
    fires(&client, FiringStatus::Started).await;
    let sender = key(&admin, "00000000000000e2", of("sender", "starter")).await;
    let post = async |key| ask(&cluster, "POST /hooks/shop/posts", key, "{}").await;
    assert_eq!(post(None).await.0, 401, "an event without a signature needs a key");
    assert_eq!(post(Some(&sender)).await.0, 202);

    admin.revoke_credential(v1::RevokeCredentialRequest { credential: owner.into(), ..Default::default() }).await.unwrap();
    let refused = fires(&client, FiringStatus::Failed).await;
    assert_eq!(refused.reason, "PERMISSION_DENIED");
    assert!(refused.message.contains("quorus auth grant key:cron starter -n shop"), "{refused:?}");
    let (status, answer) = post(Some(&sender)).await;
    assert!(status == 503 && answer.contains("PERMISSION_DENIED"), "{status} {answer}");
    let get = v1::GetScheduleRequest { namespace: "shop".into(), name: "beat".into(), ..Default::default() };
    let shown = client.get_schedule(get).await.unwrap();
    assert!(shown.warnings.iter().any(|warning| warning.message.contains("key:cron may not start")), "{:?}", shown.warnings);
    let denied = || v1::ListAuditEntriesRequest { object: "beat".into(), verdict: "denied".into(), ..Default::default() };
    let entry = eventually("the refusal is in the audit log", || async {
        client.list_audit_entries(denied()).await.ok()?.entries.into_iter().next()
    })
    .await;
    assert_eq!((entry.subject.as_str(), entry.error.as_str()), ("cron", "PERMISSION_DENIED"));

    // Applying the same definition again changes its owner.
    let other = with_role(&cluster, &admin, "00000000000000e3", "author").await;
    assert!(other.apply_schedule(beat()).await.unwrap().changed);
    fires(&client, FiringStatus::Started).await;
    assert!(!other.apply_schedule(beat()).await.unwrap().changed);
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_from_the_claims_of_a_login_do_not_count_for_schedules() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = cluster.local_admin();
    let issuer = Issuer::start().await;
    let author = || vec!["author".to_owned()];
    let rules = vec![v1::ClaimRule { when: "claims.sub == 'eve'".into(), roles: author(), namespaces: Vec::new() }];
    let issued = v1::TokenIssuer { url: issuer.url.clone(), audience: "quorus".into(), rules, ..Default::default() };
    let define = async |name: &str, spec| {
        let metadata = Some(v1::Metadata { name: name.into(), ..Default::default() });
        let access = Some(v1::Access { metadata, spec: Some(spec), ..Default::default() });
        admin.apply_access(v1::ApplyAccessRequest { access, principal: None }).await.unwrap();
    };
    define("corp", v1::AccessSpec { grants: Vec::new(), issuer: Some(issued) }).await;
    let eve = cluster.secure_client_with(cluster.secure_endpoints(), Some(issuer.token("eve", "quorus")));
    apply(&eve, QUICK).await;
    let (code, _, message) = refusal(eve.apply_schedule(beat()).await);
    assert_eq!(code, Code::PermissionDenied);
    assert!(message.contains("quorus auth grant corp:eve starter -n shop") && message.contains("Only granted roles count"), "{message}");

    let grant = v1::AccessGrant { who: vec!["corp:eve".into()], roles: author(), namespaces: vec!["shop".into()] };
    define("eve", v1::AccessSpec { grants: vec![grant], issuer: None }).await;
    assert!(eve.apply_schedule(beat()).await.unwrap().changed);
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_of_a_verified_owner_are_verified_and_viewers_see_no_concurrency_keys() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let (admin, owner) = (cluster.local_admin(), cluster.secure_client());
    let policy = "api_version: quorus/v1\nkind: Policy\nmetadata: {name: known}\nspec: {at: start, mode: enforce, require: caller.verified, message: who}";
    let policy = quorus_language::read_resource(policy, "policy.yaml", "Policy").unwrap();
    owner.apply_policy(v1::ApplyPolicyRequest { policy: Some(policy), ..Default::default() }).await.unwrap();
    apply(&owner, QUICK).await;
    owner.apply_schedule(beat()).await.unwrap();
    fires(&owner, FiringStatus::Started).await;
    let trigger = quorus_language::read_resource(POSTS, "posts.yaml", "Trigger").unwrap();
    owner.apply_trigger(v1::ApplyTriggerRequest { trigger: Some(trigger), ..Default::default() }).await.unwrap();
    assert_eq!(ask(&cluster, "POST /hooks/shop/posts", cluster.key.as_deref(), "{}").await.0, 202);

    let keyed = QUICK.replace("quick", "keyed").replace("set: {done: true}}]", r#"wait: {for: 1h}}], concurrency: {key: "${input}"}"#);
    let min_revision = apply(&owner, &keyed).await;
    for (run_id, key) in [("a", "hunter1"), ("b", "hunter2"), ("c", "hunter2")] {
        let input = Some(v1::Payload { data: format!("{key:?}").into(), encoding: String::new() });
        let (namespace, workflow) = ("shop".into(), "keyed".into());
        let request = v1::StartRunRequest { namespace, workflow, run_id: run_id.into(), input, min_revision, ..Default::default() };
        owner.start_run(request).await.unwrap();
    }
    let list = |page_size, page_token| v1::ListConcurrencyRequest { namespace: "shop".into(), page_size, page_token, ..Default::default() };
    let waiter = eventually("a run waits for its key", || async {
        let keys = owner.list_concurrency(list(0, String::new())).await.ok()?.keys;
        keys.get(1).filter(|key| key.key == "hunter2")?.waiters.first().map(|run| run.run_id.clone())
    })
    .await;
    let viewer = with_role(&cluster, &admin, "00000000000000e6", "viewer").await;
    let first = viewer.list_concurrency(list(1, String::new())).await.unwrap();
    let second = viewer.list_concurrency(list(1, first.next_page_token.clone())).await.unwrap();
    assert_eq!((first.keys[0].waiting, second.keys[0].waiting), (0, 1));
    let (namespace, run_id) = ("shop".to_owned(), waiter);
    let history = v1::GetRunHistoryRequest { namespace: namespace.clone(), run_id: run_id.clone(), ..Default::default() };
    let history = viewer.run_history(history).await.unwrap();
    let why = viewer.explain_run(v1::ExplainRunRequest { namespace, run_id, ..Default::default() }).await.unwrap();
    let shown = format!("{first:?} {second:?} {history:?} {why:?}");
    assert!(!shown.contains("hunter"), "{shown}");
}
