//! Tests of commands whose token expires: the renewal of a login, the logout, and tokens of the environment.

use std::{
    collections::{HashMap, VecDeque},
    path::PathBuf,
    sync::Arc,
};

use axum::{
    Router,
    http::{Method, StatusCode},
};
use data_encoding::BASE64URL_NOPAD;
use parking_lot::Mutex;
use quorus_client::v1;
use serde_json::{Value, json};
use tokio::process::Command;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::fake::{FakeNode, Script};

/// A token that has expired.
fn token(issuer: &str) -> String {
    format!("e30.{}.AA", BASE64URL_NOPAD.encode(json!({"iss": issuer, "exp": 1000}).to_string().as_bytes()))
}

/// A person whose login is due for renewal, with a fake issuer and a fake node.
struct Person {
    home: tempfile::TempDir,
    node: FakeNode,
    /// The forms that the issuer has got.
    forms: Arc<Mutex<Vec<String>>>,
}

impl Person {
    /// The issuer gives the next answer of the list to each form, with its `retry_after` as a header.
    /// The node accepts only the token `renewed`.
    async fn new(answers: Vec<(u16, Value)>) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let description = json!({"issuer": url, "token_endpoint": format!("{url}/token"), "revocation_endpoint": format!("{url}/revoke")});
        let forms = Arc::new(Mutex::new(Vec::new()));
        let (seen, answers) = (Arc::clone(&forms), Arc::new(Mutex::new(VecDeque::from(answers))));
        let answer = move |method: Method, form: String| {
            let (status, body) = if method == Method::GET {
                (200, description.clone())
            } else {
                seen.lock().push(form);
                answers.lock().pop_front().unwrap()
            };
            let pause = body["retry_after"].as_str().map(|seconds| [("retry-after", seconds.to_owned())]);
            std::future::ready((StatusCode::from_u16(status).unwrap(), pause, body.to_string()))
        };
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(answer)).await });

        let node = FakeNode::start(Script::default().on_watch(|_, metadata| {
            let is_valid = metadata.get("authorization").is_some_and(|value| value.as_bytes() == b"Bearer renewed");
            let status = if is_valid { v1::RunStatus::Succeeded } else { v1::RunStatus::Running };
            let run = v1::Run { run_id: "r1".to_owned(), status: status.into(), ..Default::default() };
            let details = ErrorDetails::with_error_info("NOT_LOGGED_IN", "quorus.dev", HashMap::new());
            let expired = Status::with_error_details(Code::Unauthenticated, "the token has expired. Run `quorus login`", details);
            let mut items = vec![Ok(v1::WatchRunResponse { run: Some(run), ..Default::default() })];
            if !is_valid {
                items.push(Err(expired));
            }
            Ok(items)
        }));
        let person = Self { home: tempfile::tempdir().unwrap(), node, forms };
        let renewal =
            json!({"refresh_token": "r", "token_endpoint": format!("{url}/token"), "client": {"id": "cli"}, "scope": "openid email"});
        let logins = HashMap::from([(person.node.endpoint.clone(), json!({"token": token(&url), "renewal": renewal}))]);
        std::fs::write(person.file(), serde_json::to_string(&logins).unwrap()).unwrap();
        person
    }

    fn file(&self) -> PathBuf {
        self.home.path().join("logins.json")
    }

    fn forms(&self) -> Vec<String> {
        self.forms.lock().clone()
    }

    /// Runs a command with only these further variables. Returns its exit code and its stderr.
    async fn quorus(&self, arguments: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorus"));
        command.env_clear().env("QUORUS_CONTEXTS", self.home.path().join("config.yaml")).env("QUORUS_ENDPOINTS", &self.node.endpoint);
        let output = command.envs(variables.iter().copied()).args(arguments).output().await.unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    async fn waits(&self) -> (i32, String) {
        self.quorus(&["runs", "wait", "r1"], &[]).await
    }
}

fn refusal(status: u16, code: &str) -> (u16, Value) {
    (status, json!({"error": code}))
}

fn renewed() -> (u16, Value) {
    (200, json!({"id_token": "renewed"}))
}

const RENEWAL: &str = "grant_type=refresh_token&refresh_token=r&scope=openid+email&client_id=cli";

#[tokio::test]
async fn a_login_survives_a_busy_issuer() {
    let answers = vec![refusal(429, "too_many_requests"), refusal(408, "timeout"), refusal(400, "temporarily_unavailable"), renewed()];
    let person = Person::new(answers).await;
    for _ in 0..3 {
        let (code, told) = person.waits().await;
        assert!(code == 4 && told.starts_with("warning: the login was not renewed: ") && told.contains("tried again"), "{told}");
    }
    assert_eq!(person.waits().await.0, 0);
    assert_eq!(person.forms(), [RENEWAL; 4]);
}

#[tokio::test]
async fn later_commands_keep_the_pause_that_the_issuer_asks_for() {
    let person = Person::new(vec![(429, json!({"retry_after": "600"}))]).await;
    let (_, told) = person.waits().await;
    assert!(told.contains("asks for a pause of 10m"), "{told}");
    assert_eq!(person.waits().await.0, 4);
    assert_eq!(person.forms(), [RENEWAL]);
}

#[tokio::test]
async fn a_login_is_renewed_if_only_some_of_its_scopes_were_granted() {
    let person = Person::new(vec![refusal(400, "invalid_scope"), renewed()]).await;
    assert_eq!(person.waits().await.0, 0);
    assert_eq!(person.forms(), [RENEWAL, "grant_type=refresh_token&refresh_token=r&client_id=cli"]);
}

#[tokio::test]
async fn a_refused_renewal_is_told_and_not_repeated() {
    let person = Person::new(vec![refusal(400, "invalid_grant")]).await;
    let (_, told) = person.waits().await;
    assert!(told.starts_with("warning: the login was not renewed: ") && told.contains("invalid_grant; run `quorus login`"), "{told}");
    assert_eq!(person.waits().await.0, 4);
    assert_eq!(person.forms(), [RENEWAL]);
}

#[tokio::test]
async fn a_logout_says_if_the_refresh_token_stays_valid() {
    let person = Person::new(vec![refusal(503, "down")]).await;
    let (code, told) = person.quorus(&["login", "--out", "--quiet"], &[]).await;
    assert!(code == 0 && told.contains("not revoked") && told.contains("503"), "{told}");
    assert_eq!(person.forms(), ["token=r&token_type_hint=refresh_token&client_id=cli"]);
    assert_eq!(std::fs::read_to_string(person.file()).unwrap(), "{}");
}

#[tokio::test]
async fn a_wait_that_outlasts_its_token_says_that_the_run_goes_on() {
    let person = Person::new(Vec::new()).await;
    let (token, file) = (token("https://ci.test"), person.home.path().join("token"));
    std::fs::write(&file, &token).unwrap();
    for (variable, remedy) in [
        (("QUORUS_KEY", token.as_str()), "name a file with the token in QUORUS_KEY_FILE"),
        (("QUORUS_KEY_FILE", file.to_str().unwrap()), "has expired: replace the file"),
    ] {
        let (code, told) = person.quorus(&["runs", "wait", "r1", "-n", "shop"], &[variable]).await;
        assert!(code == 4 && told.contains(remedy), "{told}");
        assert!(
            told.contains("this ends only the wait, not run r1; once you have access, wait again with `quorus runs wait r1 -n shop`"),
            "{told}"
        );
    }
}
