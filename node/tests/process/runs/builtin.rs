//! Tests of steps that nodes execute themselves, and of secrets, with a real server on loopback.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use axum::{
    Router,
    body::Bytes,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::any,
};
use parking_lot::Mutex;
use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Secrets, TaskContext, TaskError, Worker};
use serde_json::{Value, json};

use crate::{examples::scenarios::Running, harness::*};

const ALLOWED: (&str, &str) = ("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8");
/// The token with which the stub lets a client read secrets, as Vault does.
const VAULT_TOKEN: &str = "t0ken-of-vault";
/// The only secret that the stub has: the field `token` of `shop/registry`.
const IN_VAULT: &str = "pl4nted-in-vault";

#[derive(Clone, Default)]
struct Stub {
    requests: Arc<Mutex<Vec<(HeaderMap, String)>>>,
    open: Arc<AtomicBool>,
}

impl Stub {
    /// Starts the stub server, and returns its port.
    /// - `/echo` answers with the headers and the body of the request.
    /// - `/gate` answers `{"open": 0}`, or `{"open": 1}` after the gate was opened.
    /// - `/busy/N` answers requests with the same `Idempotency-Key` with the status N, then 409,
    ///   then 201.
    /// - `/v1/secret/data/PATH` answers like the KV engine of Vault, version 2.
    async fn start(&self) -> u16 {
        let echo = |State(stub): State<Self>, headers: HeaderMap, body: Bytes| async move {
            let body = String::from_utf8_lossy(&body).into_owned();
            let said: Vec<_> = headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
            stub.requests.lock().push((headers, body.clone()));
            ([("content-type", "application/json")], json!({"headers": said, "body": body}).to_string())
        };
        let gate = |State(stub): State<Self>| async move {
            let open = u8::from(stub.open.load(Ordering::SeqCst));
            stub.requests.lock().push((HeaderMap::new(), String::new()));
            ([("content-type", "application/json")], json!({"open": open}).to_string())
        };
        let busy = |State(stub): State<Self>, Path(first): Path<u16>, headers: HeaderMap| async move {
            let mut requests = stub.requests.lock();
            let earlier = requests.iter().filter(|(seen, _)| seen.get("idempotency-key") == headers.get("idempotency-key")).count();
            requests.push((headers, String::new()));
            StatusCode::from_u16([first, 409, 201][earlier.min(2)]).unwrap()
        };
        let vault = |Path(path): Path<String>, headers: HeaderMap| async move {
            if path != "shop/registry" || headers.get("x-vault-token").is_none_or(|token| token != VAULT_TOKEN) {
                return (StatusCode::FORBIDDEN, json!({"errors": ["permission denied"]}).to_string());
            }
            (StatusCode::OK, json!({"data": {"data": {"token": IN_VAULT}, "metadata": {"version": 1}}}).to_string())
        };
        let router = Router::new().route("/echo", any(echo)).route("/gate", any(gate)).route("/busy/{first}", any(busy));
        let router = router.route("/v1/secret/data/{*path}", any(vault)).with_state(self.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move { axum::serve(listener, router).await });
        port
    }
}

fn workflow(name: &str, steps: &str) -> String {
    format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  steps:\n{steps}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_calls_urls_and_sends_signals_by_itself() {
    let stub = Stub::default();
    let port = stub.start().await;
    let cluster = Cluster::start_with(3, &[THREE_GROUPS, ALLOWED]).await;
    let client = cluster.client();
    let waiter = workflow("waiter", "    - {id: go, signal: {name: go}}\n");
    apply(&client, &waiter).await;
    let steps = format!(
        "    - {{id: call, http: {{method: POST, url: \"http://127.0.0.1:{port}/echo\", body: {{n: 1}}, allow_private: true}}}}\n    \
         - {{id: tell, needs: [call], emit: {{type: org.example.called, data: \"${{steps.call.output.status}}\", signal: {{run_id: w, name: go}}, \
         sinks: [{{http: \"http://127.0.0.1:{port}/echo\", allow_private: true}}]}}}}\n"
    );
    let revision = apply(&client, &workflow("caller", &steps)).await;
    start(&client, "waiter", "w", revision).await;
    start(&client, "caller", "c", revision).await;
    let ended = end(&client, "c").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    let waited = end(&client, "w").await;
    assert_eq!(waited.status(), RunStatus::Succeeded, "{waited:#?}");
    let requests = stub.requests.lock().clone();
    assert_eq!(requests.len(), 2);
    assert_eq!(requests[0].1, r#"{"n":1}"#);
    let event: Value = serde_json::from_str(&requests[1].1).unwrap();
    assert_eq!((&event["type"], &event["data"], &event["specversion"]), (&json!("org.example.called"), &json!(200), &json!("1.0")));
    assert_ne!(event["id"], json!(requests[0].0["idempotency-key"].to_str().unwrap()), "each step has an id of its own");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_run_that_needs_attention_is_told_to_the_operators_address_also_by_the_next_leader() {
    let stub = Stub::default();
    let address = format!("http://127.0.0.1:{}/echo", stub.start().await);
    let mut cluster = Cluster::start_with(3, &[("QUORUS_ATTENTION_URL", &address)]).await;
    let client = cluster.client();
    let held =
        workflow("held", "    - {id: broken, fail: {type: Broken, message: it broke}}\n").replace("spec:\n", "spec:\n  on_failure: hold\n");
    let revision = apply(&client, &held).await;
    let run = start(&client, "held", "r", revision).await;
    let told = |times: usize| {
        let stub = stub.clone();
        async move {
            let events = eventually("it is told", || async {
                let requests = stub.requests.lock().clone();
                (requests.len() >= times).then_some(requests)
            });
            serde_json::from_str::<Value>(&events.await[times - 1].1).unwrap()
        }
    };
    let first = told(1).await;
    assert_eq!((&first["type"], &first["source"]), (&json!("quorus.run.needs_attention"), &json!("/quorus/default/held/r")));
    let data = &first["data"];
    assert_eq!((&data["run_uid"], &data["cause"], &data["failure"]["type"]), (&json!(run.run_uid), &json!("hold"), &json!("Broken")));
    let leader = cluster.leader_of(run.shard).await;
    cluster.kill(leader);
    assert_eq!(told(2).await, first, "nobody but the old leader knew that it was told, and receivers know it by its id");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operators_address_is_called_through_the_proxy_of_the_environment() {
    let proxy = Stub::default();
    let proxy_url = format!("http://127.0.0.1:{}", proxy.start().await);
    // This listener accepts no connection, so the event can arrive only through the proxy.
    let sink = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}/echo", sink.local_addr().unwrap());
    let cluster = Cluster::start_with(1, &[("QUORUS_ATTENTION_URL", &address), ("HTTP_PROXY", &proxy_url), ("NO_PROXY", "")]).await;
    let client = cluster.client();
    let held =
        workflow("held", "    - {id: broken, fail: {type: Broken, message: it broke}}\n").replace("spec:\n", "spec:\n  on_failure: hold\n");
    let revision = apply(&client, &held).await;
    start(&client, "held", "r", revision).await;
    eventually("the proxy gets the event", || async { proxy.requests.lock().first().cloned() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_allowed_is_not_called() {
    let stub = Stub::default();
    let port = stub.start().await;
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let step = format!("    - {{id: call, http: {{url: \"http://127.0.0.1:{port}/echo\", allow_private: true}}}}\n");
    let revision = apply(&client, &workflow("caller", &step)).await;
    start(&client, "caller", "c", revision).await;
    let ended = end(&client, "c").await;
    assert_eq!((ended.status(), ended.steps[0].attempt), (RunStatus::Failed, 1));
    assert_eq!(ended.failure.unwrap().r#type, "QuorusAddressRefused");
    assert!(stub.requests.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_is_a_refusal_unless_an_attempt_before_is_in_doubt() {
    let stub = Stub::default();
    let port = stub.start().await;
    let cluster = Cluster::start_with(1, &[ALLOWED]).await;
    let client = cluster.client();
    for (first, status, attempts) in [(503, RunStatus::Succeeded, 3), (429, RunStatus::Failed, 2)] {
        let step = format!(
            "    - {{id: call, http: {{method: POST, url: \"http://127.0.0.1:{port}/busy/{first}\", allow_private: true}}, \
             retry: {{max_attempts: 5, initial_interval: 1ms}}}}\n"
        );
        let name = format!("busy-{first}");
        let revision = apply(&client, &workflow(&name, &step)).await;
        start(&client, &name, &name, revision).await;
        let ended = end(&client, &name).await;
        assert_eq!((ended.status(), ended.steps[0].attempt, ended.steps[0].in_doubt), (status, attempts, false), "{ended:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn why_tells_what_a_gate_measures_what_a_call_got_and_that_there_is_a_newer_version() {
    let port = Stub::default().start().await;
    let cluster = Cluster::start_with(1, &[ALLOWED]).await;
    let client = cluster.client();
    let call = format!("url: 'http://127.0.0.1:{port}/gate', allow_private: true");
    let steps = format!(
        "    - {{id: least, set: 1}}\n    \
         - {{id: calm, needs: [least], gate: {{http: {{{call}, value: response.body.open}}, condition: 'value >= steps.least.output'}}}}\n"
    );
    let revision = apply(&client, &workflow("gated", &steps)).await;
    start(&client, "gated", "gated", revision).await;
    let steps = format!("    - {{id: call, http: {{{call}, expect: [201]}}}}\n");
    let revision = apply(&client, &workflow("calls", &steps)).await;
    start(&client, "calls", "calls", revision).await;
    end(&client, "calls").await;
    apply(&client, &workflow("calls", &steps.replace("[201]", "[200]"))).await;

    let why = async |run: &str| client.explain_run(v1::ExplainRunRequest { run_id: run.into(), ..Default::default() }).await.unwrap();
    let reasons = why("calls").await.run_reasons.join("\n");
    assert!(reasons.contains(r#"step call got the answer: {"open":0}"#) && reasons.contains("a new run uses version 2"), "{reasons}");
    eventually("the measurement is shown", || async {
        why("gated").await.waiting.iter().any(|step| step.reason.ends_with("last measured: value = 0")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_gate_outlives_the_nodes_that_watch_it() {
    let stub = Stub::default();
    let port = stub.start().await;
    let mut cluster = Cluster::start_with(3, &[ALLOWED, ("QUORUS_LEASE", "3s")]).await;
    let client = cluster.client();
    let step = format!(
        "    - {{id: open, gate: {{http: {{url: \"http://127.0.0.1:{port}/gate\", value: response.body.open, allow_private: true}}, condition: \"value > 0\", interval: 1s}}}}\n"
    );
    let revision = apply(&client, &workflow("gated", &step)).await;
    start(&client, "gated", "g", revision).await;
    for node in 1..=3 {
        let seen = stub.requests.lock().len();
        eventually("somebody looks", || async { (stub.requests.lock().len() > seen).then_some(()) }).await;
        cluster.kill(node);
        cluster.restart(node);
        cluster.ready().await;
    }
    stub.open.store(true, Ordering::SeqCst);
    let ended = end(&client, "g").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_is_used_and_is_nowhere() {
    const TOKEN: &str = "pl4nted-t0ken-of-the-node";
    const PASSWORD: &str = "pl4nted-p4ssword-of-the-worker";
    let stub = Stub::default();
    let port = stub.start().await;
    let cluster = Cluster::start_with(3, &[THREE_GROUPS, ALLOWED, ("QUORUS_SECRET_API_TOKEN", TOKEN), ("QUORUS_LOG_LEVEL", "debug")]).await;
    let client = cluster.client();
    let steps = format!(
        "    - {{id: call, http: {{method: POST, url: \"http://127.0.0.1:{port}/echo\", headers: {{authorization: \"Bearer ${{secrets.api_token}}\"}}, \
         allow_private: true}}}}\n    \
         - {{id: create, needs: [call], task: {{type: create}}}}\n    \
         - {{id: use, needs: [create], task: {{type: use}}, with: {{password: \"${{secrets[steps.create.output.secret]}}\"}}}}\n    \
         - {{id: fail, needs: [use], task: {{type: fail}}, with: {{password: \"${{secrets.db_password}}\"}}, retry: {{max_attempts: 1}}}}\n"
    );
    let revision = apply(&client, &workflow("secretive", &steps)).await;
    let used = Arc::new(Mutex::new(Vec::new()));
    let uses = used.clone();
    let worker = Worker::builder(cluster.endpoints())
        .secrets(Secrets::from_environment().with_value("db_password", PASSWORD))
        // The task `create` returns the name of a secret that this worker knows, as a task that
        // creates a credential would.
        .register("create", |_: TaskContext| async move { Ok(json!({"secret": "db_password"})) })
        .register("use", move |context: TaskContext| {
            let uses = uses.clone();
            async move {
                let input: Value = context.input()?;
                uses.lock().push(input["password"].clone());
                context.log(format!("logged in with {}", input["password"]));
                context.checkpoint(input.clone()).await.map_err(|_| TaskError::Released)?;
                Ok(input)
            }
        })
        .register("fail", |context: TaskContext| async move {
            let input: Value = context.input()?;
            Err::<Value, _>(TaskError::failed("Denied", format!("{} was denied", input["password"])).details(input))
        })
        .build()
        .unwrap();
    let worker = tokio::spawn(worker.run(std::future::pending()));
    start(&client, "secretive", "s", revision).await;
    let ended = end(&client, "s").await;
    worker.abort();
    assert_eq!(ended.failure.as_ref().map(|failure| failure.r#type.as_str()), Some("Denied"), "{ended:#?}");
    assert_eq!(*used.lock(), [json!(PASSWORD)]);
    assert_eq!(stub.requests.lock()[0].0["authorization"], format!("Bearer {TOKEN}"));

    let logs = || client.get_run_logs(v1::GetRunLogsRequest { run_uid: ended.run_uid.clone(), step: "use".into(), ..Default::default() });
    let lines = eventually("its lines are kept", || async { Some(logs().await.unwrap().lines).filter(|lines| !lines.is_empty()) }).await;
    assert_eq!(lines[0].text, "logged in with \"***\"");
    let mut said = format!("{ended:?}{lines:?}");
    let history = client.run_history(v1::GetRunHistoryRequest { run_id: "s".into(), page_size: 1000, ..Default::default() }).await.unwrap();
    said.push_str(&format!("{history:?}"));
    for node in 1..=3 {
        said.push_str(&cluster.metrics(node).await);
    }
    assert!(said.contains("***"), "what was said about them is masked");
    let mut all = cluster.disks();
    all.push(("history, run and metrics".into(), said.into_bytes()));
    assert!(all.iter().any(|(path, _)| path.ends_with("node-1.log")) && all.len() > 10);
    for (path, bytes) in all {
        let text = String::from_utf8_lossy(&bytes);
        for secret in [TOKEN, PASSWORD] {
            assert!(!text.contains(secret), "{secret} is in {}", path.display());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_is_only_for_those_whom_its_definition_names() {
    let stub = Stub::default();
    let port = stub.start().await;
    let cluster = Cluster::start_with(3, &[ALLOWED, ("QUORUS_SECRET_SHARED", "pl4nted")]).await;
    let client = cluster.client();
    let steps = format!(
        "    - {{id: call, http: {{url: \"http://127.0.0.1:{port}/echo\", headers: {{authorization: \"${{secrets.api_token}}\"}}, allow_private: true}}}}\n"
    );
    let revision = apply(&client, &workflow("caller", &steps)).await;
    let said = |spec: v1::SecretSpec| {
        let metadata = Some(v1::Metadata { name: "api_token".into(), ..Default::default() });
        let secret = Some(v1::Secret { metadata, spec: Some(spec), ..Default::default() });
        client.apply_secret(v1::ApplySecretRequest { secret, ..Default::default() })
    };
    let hosts = |host: &str| v1::SecretSpec {
        source: Some(v1::secret_spec::Source::Env("QUORUS_SECRET_SHARED".into())),
        hosts: vec![host.into()],
        ..Default::default()
    };
    let known = || async {
        for node in 1..=3 {
            let of_node = cluster.client_of(node);
            eventually("it is known", || async { of_node.list_secrets(v1::ListSecretsRequest::default()).await.ok()?.secrets.pop() }).await;
        }
    };
    assert!(said(hosts("elsewhere.example")).await.unwrap().changed);
    known().await;
    start(&client, "caller", "refused", revision).await;
    let ended = end(&client, "refused").await;
    let failure = ended.steps[0].failure.clone().unwrap();
    assert_eq!((failure.r#type.as_str(), ended.steps[0].attempt, ended.steps[0].in_doubt), ("QuorusSecretUnavailable", 1, false));
    assert!(failure.message.contains("not for steps that call `127.0.0.1`"), "{failure:?}");
    assert!(stub.requests.lock().is_empty());

    // After the host is allowed, the secret is found in the environment variable that its
    // definition names.
    assert!(said(hosts("127.0.0.1")).await.unwrap().changed);
    let tries = AtomicUsize::new(0);
    let calls = || async {
        let id = format!("try-{}", tries.fetch_add(1, Ordering::SeqCst));
        start(&client, "caller", &id, revision).await;
        (end(&client, &id).await.status() == RunStatus::Succeeded).then_some(())
    };
    eventually("the new word is known everywhere", calls).await;
    assert_eq!(stub.requests.lock()[0].0["authorization"], "pl4nted");

    let other = v1::SecretSpec { source: Some(v1::secret_spec::Source::Env("PATH".into())), ..Default::default() };
    assert_eq!(said(other).await.unwrap_err().reason(), "INVALID_ARGUMENT", "no other variable is read");
    client.delete_secret(v1::DeleteSecretRequest { name: "api_token".into(), ..Default::default() }).await.unwrap();
    let again = client.delete_secret(v1::DeleteSecretRequest { name: "api_token".into(), ..Default::default() }).await;
    assert_eq!(again.unwrap_err().reason(), "SECRET_NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secure_cluster_refuses_secrets_without_a_rule() {
    let stub = Stub::default();
    let port = stub.start().await;
    let (mut cluster, _) = Cluster::start_secure(1).await;
    for (name, value) in [ALLOWED, ("QUORUS_SECRET_API_TOKEN", "pl4nted")] {
        cluster.set(name, value);
    }
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    let client = cluster.secure_client();
    let steps = format!(
        "    - {{id: call, http: {{url: \"http://127.0.0.1:{port}/echo\", headers: {{authorization: \"${{secrets.api_token}}\"}}, allow_private: true}}}}\n"
    );
    let revision = apply(&client, &workflow("caller", &steps)).await;
    let rule = |namespaces| {
        let metadata = Some(v1::Metadata { name: "api_token".into(), ..Default::default() });
        let spec = Some(v1::SecretSpec { namespaces, ..Default::default() });
        client.apply_secret(v1::ApplySecretRequest {
            secret: Some(v1::Secret { metadata, spec, ..Default::default() }),
            ..Default::default()
        })
    };
    start(&client, "caller", "refused", revision).await;
    let failure = end(&client, "refused").await.steps[0].failure.clone().unwrap();
    assert_eq!(failure.r#type, "QuorusSecretUnavailable");
    assert!(failure.message.contains("`api_token` has no rule that names namespaces"), "{failure:?}");
    assert!(stub.requests.lock().is_empty());
    assert_eq!(rule(Vec::new()).await.unwrap_err().reason(), "INVALID_ARGUMENT", "a rule for all namespaces");

    rule(vec!["default".to_owned()]).await.unwrap();
    start(&client, "caller", "allowed", revision).await;
    assert_eq!(end(&client, "allowed").await.status(), RunStatus::Succeeded);
    assert_eq!(stub.requests.lock()[0].0["authorization"], "pl4nted");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_and_commands_get_secrets_from_vault() {
    let stub = Stub::default();
    let address = format!("http://127.0.0.1:{}", stub.start().await);
    let vault = [("QUORUS_VAULT_ADDR", address.as_str()), ("QUORUS_VAULT_TOKEN", VAULT_TOKEN)];
    let cluster = Cluster::start_with(1, &[ALLOWED, vault[0], vault[1]]).await;
    let client = cluster.client();
    let metadata = Some(v1::Metadata { name: "registry_token".into(), ..Default::default() });
    let source = Some(v1::secret_spec::Source::Vault("shop/registry#token".into()));
    let spec = Some(v1::SecretSpec { source, ..Default::default() });
    let secret = Some(v1::Secret { metadata, spec, ..Default::default() });
    client.apply_secret(v1::ApplySecretRequest { secret, ..Default::default() }).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let steps = format!(
        "    - {{id: call, http: {{url: \"{address}/echo\", headers: {{authorization: \"${{secrets.registry_token}}\"}}, allow_private: true}}}}\n    \
         - {{id: write, needs: [call], task: {{type: exec}}, with: {{command: \"printf %s ${{secrets.registry_token}} >{}\"}}}}\n",
        file.display()
    );
    let revision = apply(&client, &workflow("registry", &steps)).await;
    let _worker = Running(quorus(&cluster).envs(vault).args(["worker", "exec"]).spawn().unwrap());
    start(&client, "registry", "r", revision).await;
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    assert_eq!(stub.requests.lock()[0].0["authorization"], IN_VAULT, "the node has called the step's URL with it");
    assert_eq!(std::fs::read_to_string(file).unwrap(), IN_VAULT, "the command has got it");
}
