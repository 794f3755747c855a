//! Tests of access rules.

use std::{
    process::Stdio,
    sync::atomic::{AtomicU32, Ordering},
    time::Instant,
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{Ed25519KeyPair, KeyPair as _},
};
use axum::{Router, routing};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use bytes::Bytes;
use quorus_node_access::{Permission, ROLES};
use quorus_proto::{
    peer::{ProposeRequest, ShareTrustRequest, node_service_client::NodeServiceClient, system_service_client::SystemServiceClient},
    v1::{
        self, RunStatus, StepStatus, access_service_client::AccessServiceClient, run_service_client::RunServiceClient,
        task_outcome::Result as Ending,
    },
};
use quorus_sdk::{Client, Error, Options, Output, TaskContext, Worker, exit_code};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tonic::{
    Code, Request,
    transport::{Channel, Endpoint},
};

use crate::{
    harness::{runs::*, *},
    runs::approvals::approve,
    workers::foreign_worker::Foreign,
};

const WORKFLOW: &str = r"
api_version: quorus/v1
kind: Workflow
metadata: {name: wait, namespace: shop}
spec:
  steps:
    - {id: go, signal: {name: go}}
";

pub const SIGN: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: sign}
spec: {steps: [{id: sign_off, approval: {approvers: [managers], required: 1}}]}
";

/// A workflow whose only step takes longer than any test.
const BUILD: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: build}
spec: {steps: [{id: compile, task: {type: exec, queue: build}, with: {command: [sleep, "600"]}}]}
"#;

/// An issuer of tokens on this machine.
pub struct Issuer {
    pub url: String,
    signer: Ed25519KeyPair,
    server: JoinHandle<()>,
}

impl Issuer {
    pub async fn start() -> Self {
        let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let signer = Ed25519KeyPair::from_pkcs8(document.as_ref()).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let description = json!({"issuer": url, "jwks_uri": format!("{url}/keys")}).to_string();
        let x = BASE64.encode(signer.public_key().as_ref());
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k1", "alg": "EdDSA", "x": x}]}).to_string();
        let router = Router::new()
            .route("/.well-known/openid-configuration", routing::get(move || async move { description }))
            .route("/keys", routing::get(move || async move { keys }));
        let server = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { url, signer, server }
    }

    pub fn token(&self, subject: &str, audience: &str) -> String {
        let encode = |part: Value| BASE64.encode(part.to_string());
        let head = encode(json!({"alg": "EdDSA", "kid": "k1", "typ": "JWT"}));
        let claims = encode(json!({"iss": self.url, "aud": audience, "sub": subject, "exp": 4_000_000_000_i64}));
        let text = format!("{head}.{claims}");
        let signature = BASE64.encode(self.signer.sign(text.as_bytes()));
        format!("{text}.{signature}")
    }
}

/// A client of all nodes with a credential, for the namespace `shop`.
pub fn with(cluster: &Cluster, credential: &str) -> Client {
    let options = Options {
        endpoints: cluster.secure_endpoints(),
        connector: Some(cluster.tls().connector().unwrap()),
        credential: Some(credential.to_owned()),
        namespace: "shop".into(),
        ..Options::default()
    };
    Client::new(options).unwrap()
}

/// A connection to node 1 that shows no certificate.
pub fn channel(cluster: &Cluster) -> Channel {
    let endpoint = Endpoint::from_shared(cluster.secure_endpoints().remove(0)).unwrap();
    cluster.tls().connector().unwrap().channel(&endpoint)
}

/// A client of all nodes with a key for a role in the namespace `shop`, once every node knows the key.
pub async fn with_role(cluster: &Cluster, admin: &Client, id: &str, role: &str) -> Client {
    let secret = key(admin, id, |key| {
        key.roles = vec![role.to_owned()];
        key.namespaces = vec!["shop".to_owned()];
    })
    .await;
    cluster.knows(&secret).await;
    with(cluster, &secret)
}

/// The code, the reason and the message of a refusal.
pub fn refusal<T: std::fmt::Debug>(answer: Result<T, Error>) -> (Code, String, String) {
    let error = answer.unwrap_err();
    let api = error.api().unwrap();
    (api.code, api.reason.clone(), api.message.clone())
}

fn get(namespace: &str, run_id: &str) -> v1::GetRunRequest {
    v1::GetRunRequest { namespace: namespace.into(), run_id: run_id.into(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_role_allows_what_the_manual_says_and_nothing_else() {
    let (cluster, _) = Cluster::start_secure(3).await;
    let stranger = cluster.secure_client_with(cluster.secure_endpoints(), None);
    let (code, reason, _) = refusal(stranger.list_runs(v1::ListRunsRequest::default()).await);
    assert_eq!((code, reason.as_str()), (Code::Unauthenticated, "NOT_LOGGED_IN"));
    let denied = quorus(&cluster).args(["runs", "list"]).status().unwrap();
    assert_eq!(denied.code(), Some(i32::from(exit_code::DENIED)));
    let help = |arguments: &[&str]| quorus(&cluster).args(arguments).arg("--help").stdout(Stdio::piped()).output().unwrap().stdout;
    let (roles, permissions) = (help(&["auth", "keys", "create"]), help(&["auth", "can"]));
    for (role, _) in ROLES.iter().filter(|(role, _)| *role != "worker") {
        assert!(String::from_utf8_lossy(&roles).contains(role), "help does not name the role {role}");
    }
    for permission in Permission::ALL {
        assert!(String::from_utf8_lossy(&permissions).contains(permission.name()), "help does not name the permission {permission}");
    }

    let admin = cluster.local_admin();
    let author = with_role(&cluster, &admin, "00000000000000a1", "author").await;
    let viewer = with_role(&cluster, &admin, "00000000000000a2", "viewer").await;
    let revision = apply(&author, WORKFLOW).await;
    // Whichever node leads the shard decides again, and records who really asked.
    for number in 0..6 {
        let input = Some(v1::Payload { data: "{\"card\":4711}".into(), encoding: String::new() });
        let principal = Some(v1::Principal { subject: "somebody else".into(), ..Default::default() });
        let request = v1::StartRunRequest {
            workflow: "wait".into(),
            run_id: format!("r{number}"),
            request_id: format!("q{number}"),
            min_revision: revision,
            input,
            principal,
            ..Default::default()
        };
        let run = author.start_run(request).await.unwrap().run.unwrap();
        let starter = run.started_by.unwrap();
        assert_eq!((starter.subject.as_str(), starter.issuer.as_str(), starter.verified), ("program", "key", true));
        let seen = viewer.get_run(get("shop", &run.run_id)).await.unwrap();
        assert_eq!(seen.input.unwrap().data.as_ref(), b"\"[redacted]\"");
        assert_eq!(author.get_run(get("shop", &run.run_id)).await.unwrap().input.unwrap().data.as_ref(), b"{\"card\":4711}");
    }
    // The names of items are data, too.
    let each = WORKFLOW
        .replace("name: wait", "name: each")
        .replace("signal: {name: go}", "for_each: {in: [db-1], steps: [{id: a, wait: {for: 1h}}]}");
    start(&author, "each", "items", apply(&author, &each).await).await;
    for (client, name) in [(&author, "db-1"), (&viewer, "")] {
        let item = || async { client.get_run(get("shop", "items")).await.ok()?.steps.into_iter().find(|step| step.step == "go[0]") };
        assert_eq!(eventually("the item has begun", item).await.item_name, name);
    }
    let cancel = v1::CancelRunRequest { namespace: "shop".into(), run_id: "r0".into(), ..Default::default() };
    let (code, reason, message) = refusal(viewer.cancel_run(cancel).await);
    assert_eq!((code, reason.as_str()), (Code::PermissionDenied, "PERMISSION_DENIED"));
    assert!(message.contains("quorus auth grant key:program operator -n shop"), "{message}");

    let there = refusal(admin.get_run(get("shop", "r0")).await);
    assert_eq!(there, refusal(admin.get_run(get("shop", "unknown")).await), "nobody learns whether a run exists");
    // The same holds for a run of another namespace.
    let owner = cluster.secure_client();
    let revision = apply(&owner, &WORKFLOW.replace("shop", "bank")).await;
    let of_bank = v1::StartRunRequest {
        namespace: "bank".into(),
        workflow: "wait".into(),
        run_id: "r0".into(),
        min_revision: revision,
        ..Default::default()
    };
    owner.start_run(of_bank).await.unwrap();
    let there = refusal(viewer.get_run(get("bank", "r0")).await);
    assert_eq!(there.0, Code::PermissionDenied);
    assert_eq!(there, refusal(viewer.get_run(get("bank", "unknown")).await));
    assert_eq!(refusal(viewer.list_keys().await).0, Code::PermissionDenied);

    // All nodes refuse a revoked key, and not only the one that was asked to revoke it.
    let id = "00000000000000a3";
    let secret = key(&admin, id, |key| key.roles = vec!["viewer".to_owned()]).await;
    cluster.knows(&secret).await;
    admin.revoke_credential(v1::RevokeCredentialRequest { credential: id.into(), ..Default::default() }).await.unwrap();
    let revoked = Instant::now();
    for endpoint in cluster.secure_endpoints() {
        let client = cluster.secure_client_with(vec![endpoint], Some(secret.clone()));
        eventually("the node refuses the key", || async { client.who_am_i().await.ok().filter(|answer| answer.who.is_empty()) }).await;
    }
    eprintln!("all nodes refused a key {} ms after it was revoked", revoked.elapsed().as_millis());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_key_ends_its_streams() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = cluster.local_admin();
    let id = "00000000000000b1";
    let secret = key(&admin, id, |key| key.queues = vec!["build".into()]).await;
    let worker = |queue: &str, name: &str| {
        let mut command = quorus(&cluster);
        command.env("QUORUS_KEY", &secret).args(["worker", "exec", "--queue", queue, "--name", name]);
        command
    };
    for (queue, name) in [("deploy", "program-1"), ("build", "other")] {
        assert!(!worker(queue, name).status().unwrap().success(), "{queue} {name}: the key is not for this");
    }
    let mut running = worker("build", "program-1").spawn().unwrap();
    let viewer = key(&admin, "00000000000000b2", |key| key.roles = vec!["cluster-viewer".into()]).await;
    let viewer = with(&cluster, &viewer);
    let connected = || async {
        let workers = viewer.list_workers(v1::ListWorkersRequest::default()).await.ok()?.workers;
        workers.iter().any(|worker| worker.name == "program-1").then_some(())
    };
    eventually("the worker is connected", connected).await;
    assert_eq!(refusal(with(&cluster, &secret).list_runs(v1::ListRunsRequest::default()).await).0, Code::PermissionDenied);
    let client = cluster.secure_client();
    let revision = apply(&client, BUILD).await;
    start(&client, "build", "r", revision).await;
    until_step(&client, "r", "compile", StepStatus::Leased).await;

    admin.revoke_credential(v1::RevokeCredentialRequest { credential: id.into(), ..Default::default() }).await.unwrap();
    let ended = eventually("the worker exits", || std::future::ready(running.try_wait().unwrap())).await;
    assert!(!ended.success());
    eventually("its stream is closed", || async {
        let workers = viewer.list_workers(v1::ListWorkersRequest::default()).await.ok()?.workers;
        workers.iter().all(|worker| worker.name != "program-1").then_some(())
    })
    .await;

    // A worker of the same name, with a new key of its owner, gets the step.
    let secret = key(&admin, "00000000000000b3", |key| key.queues = vec!["build".into()]).await;
    let next = Worker::builder(cluster.secure_endpoints())
        .connector(cluster.tls().connector().unwrap())
        .credential(&secret)
        .name("program-1")
        .queue("build")
        .register("exec", |_: TaskContext| async { Ok(Output::from(json!(1))) })
        .build()
        .unwrap();
    tokio::spawn(next.run(std::future::pending()));
    let ended = end(&client, "r").await;
    assert_eq!((ended.status(), ended.steps[0].attempt), (RunStatus::Succeeded, 2), "{ended:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_counts_is_who_somebody_is_and_not_what_he_claims() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let (admin, client) = (cluster.local_admin(), cluster.secure_client());

    // A worker with another key sends a checkpoint and an outcome for a task that the first one executes.
    let revision = apply(&client, &chain("chain", 1)).await;
    let mut secrets = Vec::new();
    for (id, owner) in [("00000000000000c1", "first"), ("00000000000000c2", "second")] {
        let describe = |key: &mut v1::AccessKey| (key.owner, key.queues) = (owner.into(), vec!["default".into()]);
        secrets.push(key(&admin, id, describe).await);
    }
    let mut first = Foreign::register(channel(&cluster), Foreign::named("first"), Some(&secrets[0])).await;
    start(&client, "chain", "c", revision).await;
    let task = first.task().await;
    let mut second = Foreign::register(channel(&cluster), Foreign::named("second"), Some(&secrets[1])).await;
    let one = || v1::Payload { data: "1".into(), encoding: String::new() };
    let done = || Ending::Succeeded(one());
    let beat = second.beats(&task, one()).await;
    assert_eq!((beat.renewed.len(), beat.lost.as_slice()), (0, std::slice::from_ref(&task.lease)), "neither renewed nor kept");
    let forged = second.ends(&task, done()).await;
    assert_eq!((forged.accepted, forged.reason.as_str()), (false, "STALE_LEASE"), "{forged:?}");
    assert!(first.ends(&task, done()).await.accepted);
    assert_eq!(end(&client, "c").await.steps[0].attempt, 1);

    // People have the roles that the cluster gives them, whatever they claim.
    let issuer = Issuer::start().await;
    let grant = |who: &str, roles: &[&str]| v1::AccessGrant {
        who: vec![who.into()],
        roles: roles.iter().map(|role| (*role).to_owned()).collect(),
        namespaces: Vec::new(),
    };
    let spec = v1::AccessSpec {
        grants: vec![grant("corp:ada", &["approver", "managers"]), grant("corp:eve", &["approver"])],
        issuer: Some(v1::TokenIssuer { url: issuer.url.clone(), audience: "quorus".into(), ..Default::default() }),
    };
    let metadata = Some(v1::Metadata { name: "corp".into(), ..Default::default() });
    let access = Some(v1::Access { metadata, spec: Some(spec), ..Default::default() });
    admin.apply_access(v1::ApplyAccessRequest { access, principal: None }).await.unwrap();
    let revision = apply(&client, SIGN).await;
    start(&client, "sign", "r", revision).await;
    let before = until_step(&client, "r", "sign_off", StepStatus::Awaiting).await.sequence;
    let person = |subject, audience| cluster.secure_client_with(cluster.secure_endpoints(), Some(issuer.token(subject, audience)));
    let by_eve = person("eve", "quorus").approve_step(approve("eve", "managers")).await;
    refused(&client, "r", by_eve, Code::PermissionDenied, "NOT_AN_APPROVER", before).await;
    let by_program = client.approve_step(approve("ada", "managers")).await;
    refused(&client, "r", by_program, Code::PermissionDenied, "PERMISSION_DENIED", before).await;
    let for_others = person("ada", "other").approve_step(approve("ada", "managers")).await;
    refused(&client, "r", for_others, Code::Unauthenticated, "NOT_LOGGED_IN", before).await;

    // The node has the issuer's keys by now, and does not need its server any more.
    issuer.server.abort();
    let approved = person("ada", "quorus").approve_step(approve("somebody else", "managers")).await.unwrap();
    let given = step(&approved, "sign_off").approval.as_ref().unwrap().decisions[0].principal.clone().unwrap();
    assert_eq!((given.subject.as_str(), given.issuer.as_str(), given.verified), ("ada", "corp", true));
    assert_eq!(end(&client, "r").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_only_nodes_may_say_counts_for_nothing_from_others() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let channel = channel(&cluster);
    let mut request = Request::new(v1::WhoAmIRequest {});
    let claimed = quorus_proto::peer::Caller { kind: "person".into(), subject: "ada".into(), issuer: "corp".into(), ..Default::default() };
    let claimed = tonic::metadata::MetadataValue::from_bytes(&prost::Message::encode_to_vec(&claimed));
    request.metadata_mut().insert_bin("quorus-caller-bin", claimed);
    let answer = AccessServiceClient::new(channel.clone()).who_am_i(request).await.unwrap().into_inner();
    assert_eq!((answer.kind.as_str(), answer.who.as_str(), answer.enforced), ("stranger", "", true));

    let proposed = SystemServiceClient::new(channel.clone()).propose(ProposeRequest { record: Bytes::from_static(b"x") }).await;
    assert_eq!(proposed.unwrap_err().code(), Code::Unauthenticated);
    let shared = NodeServiceClient::new(channel).share_trust(ShareTrustRequest { incarnation: "x".into(), ..Default::default() }).await;
    assert_eq!(shared.unwrap_err().code(), Code::PermissionDenied, "without a join token");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_key_can_not_use_up_the_watches_of_others() {
    let (mut cluster, _) = Cluster::start_secure(1).await;
    cluster.set("QUORUS_LIMITS_WATCHES", "4");
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    let (admin, client) = (cluster.local_admin(), cluster.secure_client());
    let revision = apply(&client, &chain("chain", 1)).await;
    // There is no worker, so the run does not end.
    start(&client, "chain", "r", revision).await;
    let secret =
        async |id, owner: &str| key(&admin, id, |key| (key.owner, key.roles) = (owner.to_owned(), vec!["viewer".to_owned()])).await;
    let (greedy, other) = (secret("00000000000000d1", "greedy").await, secret("00000000000000d2", "other").await);
    let watch = async |key: &str| {
        let mut request = Request::new(v1::WatchRunRequest { run_id: "r".into(), ..Default::default() });
        request.metadata_mut().insert("authorization", format!("Bearer {key}").parse().unwrap());
        RunServiceClient::new(channel(&cluster)).watch_run(request).await.map(tonic::Response::into_inner)
    };
    let _open = [watch(&greedy).await.unwrap(), watch(&greedy).await.unwrap()];
    let refused = watch(&greedy).await.unwrap_err();
    assert!(refused.code() == Code::ResourceExhausted && refused.message().contains("key:greedy"), "{refused:?}");
    assert!(watch(&other).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_that_starts_too_many_runs_keeps_no_other_one_out() {
    let (mut cluster, _) = Cluster::start_secure(1).await;
    cluster.set("QUORUS_LIMITS_STARTS", "1");
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    for namespace in ["shop", "bank"] {
        apply(&cluster.secure_client(), &WORKFLOW.replace("shop", namespace)).await;
    }
    let secret = key(&cluster.local_admin(), "00000000000000d3", |key| key.roles = vec!["starter".to_owned()]).await;
    let (channel, number) = (channel(&cluster), AtomicU32::new(0));
    let start = |namespace: &str| {
        let run_id = format!("r{}", number.fetch_add(1, Ordering::Relaxed));
        let (namespace, workflow) = (namespace.to_owned(), "wait".to_owned());
        let mut request = Request::new(v1::StartRunRequest { namespace, workflow, run_id, ..Default::default() });
        request.metadata_mut().insert("authorization", format!("Bearer {secret}").parse().unwrap());
        let mut runs = RunServiceClient::new(channel.clone());
        async move { runs.start_run(request).await }
    };
    let refused = eventually("two starts are in the same second", || async { start("shop").await.err() }).await;
    assert!(refused.code() == Code::ResourceExhausted && refused.message().contains("namespace \"shop\""), "{refused:?}");
    assert!(start("bank").await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_has_no_more_open_runs_than_its_quota() {
    let (mut cluster, _) = Cluster::start_secure(1).await;
    cluster.set("QUORUS_LIMITS_OPEN_RUNS", "2");
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    let client = cluster.secure_client();
    for namespace in ["shop", "bank"] {
        apply(&client, &WORKFLOW.replace("shop", namespace)).await;
    }
    let start = |namespace: &str, run_id: &str| {
        client.start_run(v1::StartRunRequest {
            namespace: namespace.into(),
            workflow: "wait".into(),
            run_id: run_id.into(),
            request_id: format!("request-{run_id}"),
            ..Default::default()
        })
    };
    for (namespace, run_id) in [("shop", "r1"), ("shop", "r2"), ("bank", "r1")] {
        // At first, the node may lead only a few shards, and then allows only a part of the quota.
        eventually("there is room", || async { start(namespace, run_id).await.ok() }).await;
    }
    let (code, reason, message) = refusal(start("shop", "r3").await);
    assert_eq!((code, reason.as_str()), (Code::ResourceExhausted, "QUOTA_EXCEEDED"));
    assert!(message.starts_with("namespace \"shop\" has 2 open runs") && message.contains("`limits.open_runs`"), "{message}");
    assert!(start("shop", "r1").await.is_ok(), "a repeated request finds its run");
    let listed = client.list_limits(v1::ListLimitsRequest::default()).await.unwrap();
    let uses: Vec<_> = listed.namespaces.iter().map(|used| (used.namespace.as_str(), used.open_runs)).collect();
    assert_eq!((uses, listed.open_runs_quota), (vec![("shop", 2), ("bank", 1)], 2));

    client.cancel_run(v1::CancelRunRequest { namespace: "shop".into(), run_id: "r2".into(), ..Default::default() }).await.unwrap();
    eventually("the ended run has made room", || async { start("shop", "r3").await.ok() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_lines_without_a_namespace_are_for_those_who_may_read_their_run() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let (admin, owner) = (cluster.local_admin(), cluster.secure_client());
    let min_revision = apply(&owner, WORKFLOW).await;
    let (namespace, workflow) = ("shop".to_owned(), "wait".to_owned());
    let request = v1::StartRunRequest { namespace, workflow, run_id: "r".into(), min_revision, ..Default::default() };
    let run_uid = owner.start_run(request).await.unwrap().run.unwrap().run_uid;
    // The first version wrote its files like this.
    let folder = cluster.data(1).join("logs").join(&run_uid);
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("older"), "{\"step\":\"go\",\"attempt\":1}\n{\"t\":7,\"s\":\"stdout\",\"l\":\"card 4711\"}\n").unwrap();
    for (id, namespace, count) in [("00000000000000e1", "shop", 1), ("00000000000000e2", "bank", 0)] {
        let describe = |key: &mut v1::AccessKey| (key.roles, key.namespaces) = (vec!["operator".into()], vec![namespace.into()]);
        let reader = with(&cluster, &key(&admin, id, describe).await);
        let request = v1::GetRunLogsRequest { run_uid: run_uid.clone(), namespace: namespace.into(), ..Default::default() };
        let lines = reader.get_run_logs(request).await.unwrap().lines;
        assert_eq!(lines.len(), count, "{namespace}: {lines:?}");
    }
}
