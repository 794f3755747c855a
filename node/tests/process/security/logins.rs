//! Tests of logins with a real OIDC server, `issuer.mjs`. It needs Node.js and the package that `scripts/oidc.sh`
//! installs.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::{Client, exit_code};
use reqwest::{Url, header};
use serde_json::{Value, json};

use crate::{
    examples::scenarios::Running,
    harness::{runs::*, *},
    security::access::SIGN,
};

/// A limit for the number of pages in a login. A real login has fewer.
const PAGES_MAX: usize = 20;

/// Starts the server, with a clock that is `behind` seconds late.
pub async fn serve(port: u16, keys: &Path, behind: u32) -> Running {
    let folder = PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".cache/quorus/oidc");
    assert!(folder.join("node_modules/oidc-provider").is_dir(), "no OIDC server: scripts/oidc.sh installs one");
    let mut command = Command::new("node");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/security/issuer.mjs"));
    command.arg(folder).arg(port.to_string()).arg(keys).arg(behind.to_string());
    let server = Running(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("Node.js is installed"));
    eventually("the issuer answers", || async { http_get(port, "/jwks").await?.starts_with("HTTP/1.1 200").then_some(()) }).await;
    server
}

/// Applies access rules with the server as issuer. `client_id` is that of `quorus login`.
pub async fn accept(admin: &Client, port: u16, client_id: &str) {
    let text = format!(
        r#"
api_version: quorus/v1
kind: Access
metadata: {{name: corp}}
spec:
  issuer:
    url: http://127.0.0.1:{port}
    audience: quorus-cli
    client_id: {client_id}
    subject_claim: email
    rules:
      - {{when: '"staff" in claims.groups', roles: [viewer], namespaces: [default]}}
      - {{when: '"release" in claims.groups', roles: [approver, managers], namespaces: [default]}}
"#
    );
    let access = Some(quorus_language::read_resource(&text, "corp.yaml", "Access").unwrap());
    admin.apply_access(v1::ApplyAccessRequest { access, principal: None }).await.unwrap();
}

/// A user with a folder for settings and logins.
struct Person<'c> {
    cluster: &'c Cluster,
    name: &'static str,
    home: PathBuf,
}

impl Person<'_> {
    /// A command of this user.
    fn quorus(&self, arguments: &[&str]) -> Command {
        let mut command = quorus(self.cluster);
        command.env("QUORUS_CONTEXTS", self.home.join("config.yaml")).args(arguments);
        command
    }

    /// Logs in. Returns the exit code of `quorus login`, and what it says at its end.
    async fn log_in(&self) -> (Option<i32>, String) {
        let mut child = self.quorus(&["login"]).stderr(Stdio::piped()).spawn().unwrap();
        let mut told = BufReader::new(child.stderr.take().unwrap());
        let mut text = String::new();
        told.read_line(&mut text).unwrap();
        let page = text.strip_prefix("open ").and_then(|text| text.split(' ').next()).unwrap_or_else(|| panic!("{text}"));
        browse(page, self.name).await;
        text.clear();
        told.read_to_string(&mut text).unwrap();
        (child.wait().unwrap().code(), text)
    }

    /// Logs in at the issuer. The cluster must refuse the token.
    async fn gets_no_login(&self, why: &str) {
        let (code, told) = self.log_in().await;
        assert_eq!(code, Some(i32::from(exit_code::DENIED)), "{told}");
        assert!(told.contains(why), "{told}");
    }
}

/// Logs in as a user does in a browser: fills in the forms of the issuer until there are no more, or until the issuer
/// redirects to another site. Returns the last address.
pub async fn browse(page: &str, name: &str) -> Url {
    let http = quorus_node_base::net::http_client::builder().redirect(reqwest::redirect::Policy::none()).build().unwrap();
    let mut cookies = BTreeMap::new();
    let (mut url, mut form) = (Url::parse(page).unwrap(), None);
    for _ in 0..PAGES_MAX {
        let request = match form.take() {
            Some(form) => http.post(url.clone()).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(form),
            None => http.get(url.clone()),
        };
        let sent: Vec<_> = cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let answer = request.header(header::COOKIE, sent.join("; ")).send().await.unwrap();
        for cookie in answer.headers().get_all(header::SET_COOKIE) {
            let (name, value) = cookie.to_str().unwrap().split(';').next().unwrap().split_once('=').unwrap();
            cookies.insert(name.to_owned(), value.to_owned());
        }
        if let Some(place) = answer.headers().get(header::LOCATION) {
            let next = url.join(place.to_str().unwrap()).unwrap();
            if next.origin() != url.origin() {
                return next;
            }
            url = next;
            continue;
        }
        let text = answer.text().await.unwrap();
        let Some((_, rest)) = text.split_once("<form ") else {
            assert!(text.contains("Sign-in Success"), "{text}");
            return url;
        };
        url = url.join(attribute(rest, "action").unwrap()).unwrap();
        // Fields without a value are for the name and the password. The server accepts every password.
        let inputs = rest.split("<input ").skip(1).map(|input| input.split('>').next().unwrap());
        let fields = inputs.map(|input| (attribute(input, "name").unwrap(), attribute(input, "value").unwrap_or(name)));
        form = Url::parse_with_params("http://form/", fields).unwrap().query().map(str::to_owned);
    }
    panic!("the issuer goes on asking: {url}");
}

/// The value of an attribute in the text of an HTML element.
fn attribute<'t>(element: &'t str, name: &str) -> Option<&'t str> {
    let (_, rest) = element.split_once(&format!("{name}=\""))?;
    rest.split('"').next()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs oidc"]
async fn a_login_at_a_real_issuer_counts_and_other_tokens_do_not() {
    let folder = tempfile::tempdir().unwrap();
    let port = reserved_port();
    let keys = folder.path().join("keys.json");
    let server = serve(port, &keys, 0).await;
    let (cluster, _) = Cluster::start_secure(1).await;
    let (admin, owner) = (cluster.local_admin(), cluster.secure_client());
    accept(&admin, port, "quorus-cli").await;
    let revision = apply(&owner, SIGN).await;
    start(&owner, "sign", "r", revision).await;
    until_step(&owner, "r", "sign_off", StepStatus::Awaiting).await;

    let person = |name| Person { cluster: &cluster, name, home: folder.path().join(name) };
    let (ada, eve) = (person("ada"), person("eve"));
    let (code, told) = ada.log_in().await;
    assert_eq!((code, told.starts_with("logged in as corp:ada@example.org; ")), (Some(0), true), "{told}");
    // The token is about to expire, so this command renews it. The new token has the group `release`.
    let output = ada.quorus(&["auth", "whoami", "-o", "json"]).stdout(Stdio::piped()).output().unwrap();
    let known: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(known["who"], "corp:ada@example.org");
    assert_eq!(known["roles"]["default"]["roles"], json!(["approver", "managers", "viewer"]), "{known}");

    // After a logout, a copy of the login can't be renewed.
    let bob = person("bob");
    assert_eq!(bob.log_in().await.0, Some(0));
    let file = bob.home.join("logins.json");
    let copy = std::fs::read(&file).unwrap();
    let stderr_of = |arguments: &[&str]| String::from_utf8(bob.quorus(arguments).stderr(Stdio::piped()).output().unwrap().stderr).unwrap();
    assert_eq!(stderr_of(&["login", "--out"]), "logged out\n");
    std::fs::write(&file, copy).unwrap();
    let told = stderr_of(&["auth", "whoami"]);
    assert!(told.starts_with("warning: the login was not renewed: the issuer refuses"), "{told}");

    accept(&admin, port, "other-program").await;
    eve.gets_no_login("the token is for another program").await;
    accept(&admin, port, "quorus-cli").await;
    drop(server);
    let late = serve(port, &keys, 7200).await;
    eve.gets_no_login("the token has expired").await;
    drop(late);
    let forger = serve(port, &folder.path().join("other-keys.json"), 0).await;
    eve.gets_no_login("the signature of the token is wrong").await;
    drop(forger);

    // The node has cached the keys of the issuer, so tokens are accepted while the issuer is down.
    assert!(ada.quorus(&["runs", "approve", "r"]).status().unwrap().success());
    let ended = end(&owner, "r").await;
    let given = step(&ended, "sign_off").approval.as_ref().unwrap().decisions[0].principal.clone().unwrap();
    assert_eq!((given.subject.as_str(), given.issuer.as_str(), given.verified), ("ada@example.org", "corp", true));
    assert_eq!(ended.status(), RunStatus::Succeeded);
}
