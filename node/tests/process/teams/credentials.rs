//! Tests the credentials of `http` steps, with servers on loopback.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use axum::{
    Router,
    http::{HeaderMap, StatusCode, Uri},
    routing::any,
};
use serde_json::json;

use super::{User, doc, has, workflow};
use crate::{backup::s3::Storage, harness::*};

const ALLOWED: (&str, &str) = ("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8");

/// How many requests the hook has had, how many tokens were given, and the number of the oldest that is valid.
#[derive(Default)]
struct Counts {
    hooks: AtomicUsize,
    tokens: AtomicUsize,
    valid_from: AtomicUsize,
}

async fn serve(counts: &Arc<Counts>) -> String {
    let given = |headers: &HeaderMap| headers.get("authorization").map_or("", |value| value.to_str().unwrap()).to_owned();
    let (of_hook, of_token, of_api) = (counts.clone(), counts.clone(), counts.clone());
    let hook = async move |uri: Uri| {
        of_hook.hooks.fetch_add(1, SeqCst);
        (StatusCode::NOT_FOUND, format!("nothing at {uri}"))
    };
    // "robot:pl4nted-password"
    let basic = "Basic cm9ib3Q6cGw0bnRlZC1wYXNzd29yZA==";
    let token = async move |headers: HeaderMap, body: String| {
        if given(&headers) != basic || body != "grant_type=client_credentials&scope=a%20b" {
            return (StatusCode::UNAUTHORIZED, json!({"error": "invalid_client"}).to_string());
        }
        let token = format!("pl4nted-token-{}", of_token.tokens.fetch_add(1, SeqCst));
        (StatusCode::OK, json!({"access_token": token, "token_type": "bearer", "expires_in": 3600}).to_string())
    };
    let api = async move |headers: HeaderMap| {
        let given = given(&headers);
        let is_valid =
            given.strip_prefix("Bearer pl4nted-token-").is_some_and(|n| n.parse::<usize>().unwrap() >= of_api.valid_from.load(SeqCst));
        (if is_valid || given == basic { StatusCode::OK } else { StatusCode::UNAUTHORIZED }, format!("you sent {given}"))
    };
    let role = "<r><AccessKeyId>pl4nted-id</AccessKeyId><SecretAccessKey>pl4nted-key</SecretAccessKey>\
                <SessionToken>pl4nted-session</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration></r>";
    let router = Router::new().route("/hook/{key}", any(hook)).route("/token", any(token)).route("/api", any(api));
    let router = router.route("/sts", any(role)).route("/headers", any(async |headers: HeaderMap| format!("{headers:?}")));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

fn call(fields: &str) -> String {
    doc(
        "Workflow",
        "w",
        &format!(
            "steps: [{{id: a, retry: {{max_attempts: 1}}, http: {{allow_private: true, {fields}}}}}], output: '${{steps.a.output.body}}'"
        ),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_reach_their_hosts_and_no_history_or_log() {
    let counts = Arc::new(Counts::default());
    let server = serve(&counts).await;
    let hook = format!("{server}/hook/pl4nted-key-of-hook");
    let with_user = format!("{server}/api").replace("://", "://robot:pl4nted%2Dpassword@");
    let settings = [
        ALLOWED,
        ("QUORUS_SECRET_HOOK", &hook),
        ("QUORUS_SECRET_LOGIN", &with_user),
        ("QUORUS_SECRET_PASSWORD", "pl4nted-password"),
        ("QUORUS_LOG", "debug"),
    ];
    let cluster = Cluster::start_with(1, &settings).await;
    let user = User::admin(&cluster);

    user.apply(&call("url: '${secrets.hook}'"));
    has(&user.fails("start w --id no-rule --wait"), &["hosts"]);
    user.apply(&doc("Secret", "hook", "hosts: [hooks.example.org]"));
    has(&user.fails("start w --id unlisted --wait"), &["127.0.0.1"]);
    assert_eq!(counts.hooks.load(SeqCst), 0);
    user.apply(&doc("Secret", "hook", "hosts: [127.0.0.1]"));
    has(&user.fails("start w --id listed --wait"), &["404"]);
    assert_eq!(counts.hooks.load(SeqCst), 1);

    user.apply(&call(&format!("url: '{server}/api', auth: {{basic: {{user: robot, password: '${{secrets.password}}'}}}}")));
    has(&user.ok("start w --id basic --wait"), &["you sent", "***"]);

    user.apply(&[doc("Secret", "login", "hosts: [127.0.0.1]"), call("url: '${secrets.login}'")].concat());
    has(&user.ok("start w --id in-address --wait"), &["you sent Basic ***"]);

    let oauth = |id: &str| {
        let client = format!("token_url: '{server}/token', client_id: {id}, client_secret: '${{secrets.password}}', scopes: [a, b]");
        call(&format!("url: '{server}/api', auth: {{oauth2: {{{client}}}}}"))
    };
    user.apply(&oauth("robot"));
    has(&user.ok("start w --id login --wait"), &["you sent Bearer ***"]);
    user.ok("start w --id known --wait");
    assert_eq!(counts.tokens.load(SeqCst), 1);
    counts.valid_from.store(1, SeqCst);
    user.ok("start w --id revoked --wait");
    assert_eq!(counts.tokens.load(SeqCst), 2);
    user.apply(&oauth("stranger"));
    has(&user.fails("start w --id refused --wait"), &["QuorusHttpLogin", "invalid_client"]);

    let role = |sts: &str| {
        let key = "service: sqs, region: eu-west-1, key_id: robot, secret_key: '${secrets.password}'";
        call(&format!("url: '{server}/headers', auth: {{aws: {{{key}, assume_role: {{arn: a, sts_url: '{sts}/sts'}}}}}}"))
    };
    user.apply(&[doc("Secret", "password", "hosts: [127.0.0.1]"), role(&server)].concat());
    has(&user.ok("start w --id role --wait"), &["Credential=***/", "x-amz-security-token"]);
    user.apply(&role(&server.replace("127.0.0.1", "localhost")));
    has(&user.fails("start w --id other-sts --wait"), &["not for steps that call `localhost`"]);

    let runs = ["role", "no-rule", "unlisted", "listed", "basic", "in-address", "login", "known", "revoked", "refused"];
    let mut texts: Vec<_> = runs.iter().map(|run| user.ok(&format!("runs history {run} -o json"))).collect();
    texts.push(cluster.log(1));
    texts.extend(cluster.disks().iter().map(|(_, bytes)| String::from_utf8_lossy(bytes).into_owned()));
    for planted in ["pl4nted", "cm9ib3Q6"] {
        assert_eq!(texts.iter().position(|text| text.contains(planted)), None, "{planted}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs s3"]
async fn an_s3_storage_accepts_signed_requests() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::start(dir.path()).await;
    let [(_, id), (_, key), (_, endpoint), _] = storage.environment();
    let cluster = Cluster::start_with(1, &[ALLOWED, ("QUORUS_SECRET_KEY", key), ("QUORUS_SECRET_WRONG", "wrong")]).await;
    let user = User::admin(&cluster);
    let signed = |secret: &str, fields: &str| {
        format!(
            "http: {{allow_private: true, auth: {{aws: {{service: s3, region: us-east-1, key_id: {id}, secret_key: '${{secrets.{secret}}}'}}}}, {fields}}}"
        )
    };
    let object = format!("url: \"{endpoint}/backups/${{'day 1/a+b (ü):c.txt'}}\"");
    let put = signed("key", &format!("method: PUT, {object}, body: grüße"));
    let list = signed("key", &format!("url: '{endpoint}/backups', query: {{list-type: 2, prefix: 'day 1/a+'}}"));
    let steps = [
        format!("{{id: put, retry: {{max_attempts: 10, backoff_coefficient: 1}}, {put}}}"),
        format!("{{id: get, needs: [put], {}}}", signed("key", &format!("{object}, answer_encoding: utf-8"))),
        format!("{{id: list, needs: [put], {list}}}"),
        format!("{{id: forged, needs: [put], {}}}", signed("wrong", &format!("{object}, expect: [403]"))),
        "{id: all, needs: [get, list, forged], if: \"steps.get.output.body != 'grüße' || !steps.list.output.body.contains('a+b (ü):c.txt')\", fail: {type: Wrong}}".to_owned(),
    ];
    user.apply(&workflow("w", &steps.join(", ")));
    user.ok("start w --wait");
}
