//! Tests against a server that answers as the documentation of KV version 2 says.

mod real;
mod role;

use std::{collections::VecDeque, path::PathBuf};

use axum::{Router, extract::Request, response::IntoResponse};
use serde_json::json;

use super::*;
use crate::SecretLocation;

/// What a request was: method, path, token and namespace.
type Seen = (String, String, String, String);

/// A server on loopback that gives the next answer of its list to each request.
#[derive(Clone, Default)]
struct Stub {
    answers: Arc<Mutex<VecDeque<(u16, Value)>>>,
    requests: Arc<Mutex<Vec<Seen>>>,
}

impl Stub {
    async fn start(answers: impl IntoIterator<Item = (u16, Value)>) -> (Self, String) {
        let stub = Self { answers: Arc::new(Mutex::new(answers.into_iter().collect())), ..Self::default() };
        let served = stub.clone();
        let answer = move |request: Request| {
            let served = served.clone();
            async move { served.answer(&request) }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(answer)).await });
        (stub, address)
    }

    fn answer(&self, request: &Request) -> axum::response::Response {
        let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
        let seen = (request.method().to_string(), request.uri().path().to_owned(), header("x-vault-token"), header("x-vault-namespace"));
        self.requests.lock().push(seen);
        let (status, body) = self.answers.lock().pop_front().unwrap_or((500, json!({"errors": ["the test has no answer left"]})));
        // Tests advance the clock, which could close an idle connection just when it is used again.
        (StatusCode::from_u16(status).unwrap(), [("connection", "close")], body.to_string()).into_response()
    }

    fn requests(&self) -> Vec<Seen> {
        self.requests.lock().clone()
    }
}

fn found(data: &Value) -> (u16, Value) {
    let metadata = json!({"created_time": "2026-01-01T00:00:00Z", "deletion_time": "", "destroyed": false, "version": 2});
    (200, json!({"request_id": "r", "lease_duration": 0, "data": {"data": data, "metadata": metadata}}))
}

fn vault(address: &str, access: Access, keep: Duration) -> Vault {
    let settings =
        Settings { address: address.to_owned(), mount: "secret".to_owned(), namespace: "team".to_owned(), authorities: None, access };
    Vault::new(settings, keep).unwrap()
}

fn with_token(address: &str, keep: Duration) -> Vault {
    vault(address, Access::Token(Credential::Text("t0ken".to_owned())), keep)
}

fn as_role(secret: Credential) -> Access {
    Access::Role { mount: "approle".to_owned(), id: "role".to_owned(), secret: Some(secret) }
}

/// Advances the clock of the client. No request may be under way, because it would reach its time limit.
async fn pass_minutes(minutes: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60 * minutes)).await;
    tokio::time::resume();
}

/// Advances the clock, and waits until the token of the role was renewed.
async fn renewal_after_minutes(vault: &Vault, minutes: u64) {
    let Tokens::Role(role) = &vault.tokens else { panic!("the client has no role") };
    let mut ends = role.token_ends().await.unwrap();
    ends.mark_unchanged();
    pass_minutes(minutes).await;
    tokio::time::timeout(Duration::from_secs(60), ends.changed()).await.expect("the token is renewed").unwrap();
}

fn entry(text: &str) -> VaultEntry {
    match SecretLocation::vault(text).unwrap().0 {
        crate::place::Inner::Vault(entry) => entry,
        _ => unreachable!("vault() makes no other locations"),
    }
}

#[tokio::test]
async fn the_fields_of_a_secret_are_read_with_one_request() {
    let (stub, address) = Stub::start([found(&json!({"token": "s3cret", "port": 5432, "empty": "", "list": ["s3cret"]}))]).await;
    let vault = with_token(&address, KEEP);
    assert_eq!(vault.read(&entry("shop/db#token")).await.unwrap(), "s3cret");
    assert_eq!(vault.read(&entry("shop/db#port")).await.unwrap(), "5432");
    for (field, why) in [("empty", "is empty"), ("list", "is no text"), ("other", "does not exist")] {
        let error = vault.read(&entry(&format!("shop/db#{field}"))).await.unwrap_err();
        assert!(error.contains(why) && !error.contains("s3cret"), "{error}");
    }
    let expected = ("GET", "/v1/secret/data/shop/db", "t0ken", "team");
    let seen = stub.requests();
    assert_eq!(seen.iter().map(|(a, b, c, d)| (a.as_str(), b.as_str(), c.as_str(), d.as_str())).collect::<Vec<_>>(), [expected]);
}

#[tokio::test]
async fn a_changed_value_is_taken_once_the_old_one_is_not_kept_any_more() {
    let (_, address) = Stub::start([found(&json!({"value": "one"})), found(&json!({"value": "two"}))]).await;
    let vault = with_token(&address, Duration::ZERO);
    assert_eq!(vault.read(&entry("a")).await.unwrap(), "one");
    assert_eq!(vault.read(&entry("a")).await.unwrap(), "two");
}

#[tokio::test]
async fn an_error_names_cause_and_remedy_and_nothing_of_the_answer() {
    let deleted = json!({"data": {"data": null, "metadata": {"deletion_time": "2026-01-02T00:00:00Z", "destroyed": false, "version": 2}}});
    let cases = [
        (404, deleted, "is deleted: undelete it"),
        (404, json!({"errors": []}), "does not exist: write it"),
        (403, json!({"errors": ["s3cret"]}), "renew it, or add a policy"),
        (503, json!({"errors": ["Vault is sealed"]}), "is sealed, or in maintenance: unseal it"),
        (429, json!({"errors": ["s3cret"]}), "raise its quota"),
        (500, json!({"errors": ["s3cret"]}), "the status 500: see its log"),
        (200, json!({"data": "s3cret"}), "is not one of KV version 2"),
    ];
    let (_, address) = Stub::start(cases.iter().map(|(status, body, _)| (*status, body.clone()))).await;
    let vault = with_token(&address, Duration::ZERO);
    for (status, _, why) in cases {
        let error = vault.read(&entry("a")).await.unwrap_err();
        assert!(error.contains(why) && !error.contains("s3cret"), "{status}: {error}");
    }
}

#[tokio::test]
async fn a_server_that_is_down_is_an_error() {
    // The port is bound, but nobody listens.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let vault = with_token(&format!("http://{}", socket.local_addr().unwrap()), KEEP);
    let error = vault.read(&entry("a")).await.unwrap_err();
    assert!(error.contains("can't be reached") && error.contains("QUORUS_VAULT_ADDR"), "{error}");
}

#[tokio::test]
async fn the_token_file_of_an_agent_is_read_for_each_request() {
    let folder = tempfile::tempdir().unwrap();
    let file: PathBuf = folder.path().join("token");
    let (stub, address) = Stub::start([found(&json!({"value": "1"})), found(&json!({"value": "1"}))]).await;
    let vault = vault(&address, Access::Token(Credential::File(file.clone())), Duration::ZERO);
    let error = vault.read(&entry("a")).await.unwrap_err();
    assert!(error.contains("can't be used to log in"), "{error}");
    for token in ["one\n", "two\n"] {
        std::fs::write(&file, token).unwrap();
        vault.read(&entry("a")).await.unwrap();
    }
    assert_eq!(stub.requests().iter().map(|seen| seen.2.clone()).collect::<Vec<_>>(), ["one", "two"]);
}
