//! A test of the console's login with Vault as the OIDC issuer. `scripts/vault.sh` installs it. Vault has no device
//! flow, so `quorus login` can't use it.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use quorus_proto::v1;
use reqwest::{Method, StatusCode, Url};
use serde_json::{Value, json};

use super::forms::{Browser, leads_to};
use crate::{examples::scenarios::Running, harness::*};

const ROOT: &str = "root";
const PROVIDER: &str = "identity/oidc/provider/default";

/// Vault in development mode on loopback.
struct Vault {
    /// The address of its API.
    url: String,
    http: reqwest::Client,
    _process: Running,
}

impl Vault {
    async fn start(folder: &Path) -> Self {
        let address = format!("127.0.0.1:{}", reserved_port());
        // Otherwise Vault also listens on the next port.
        let config = folder.join("vault.hcl");
        std::fs::write(&config, "disable_clustering = true").unwrap();
        let mut command = Command::new("vault");
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", folder);
        command.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id", ROOT, "-dev-listen-address", &address]);
        command.arg("-config").arg(config).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let http = quorus_node_base::net::http_client::builder().no_proxy().build().unwrap();
        let vault = Self { url: format!("http://{address}/v1"), http, _process: Running(command.spawn().expect("Vault is installed")) };
        eventually("Vault serves", || async { vault.call(Method::GET, PROVIDER, ROOT, json!({})).await.ok() }).await;
        vault
    }

    async fn call(&self, method: Method, path: &str, token: &str, body: Value) -> Result<Value, String> {
        let request = self.http.request(method, format!("{}/{path}", self.url)).header("x-vault-token", token).json(&body);
        let answer = request.send().await.map_err(|error| error.to_string())?;
        let (status, text) = (answer.status(), answer.text().await.unwrap());
        if status.is_success() { Ok(serde_json::from_str(&text).unwrap_or_default()) } else { Err(format!("{path}: {text}")) }
    }

    async fn write(&self, path: &str, body: Value) -> Value {
        self.call(Method::POST, path, ROOT, body).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs vault"]
async fn people_log_in_at_vault_and_the_node_checks_their_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let vault = Vault::start(folder.path()).await;
    let (mut cluster, _) = Cluster::start_secure(1).await;
    cluster.set("QUORUS_CONSOLE", "read");
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    let origin = format!("https://{}", cluster.http_address(1));

    vault.write("sys/auth/userpass", json!({"type": "userpass"})).await;
    vault.write("auth/userpass/users/ada", json!({"password": "hers"})).await;
    let ada = vault.write("auth/userpass/login/ada", json!({"password": "hers"})).await["auth"].clone();
    vault.write("identity/group", json!({"name": "staff", "member_entity_ids": [ada["entity_id"]]})).await;
    vault.write("identity/oidc/scope/groups", json!({"template": r#"{"groups": {{identity.entity.groups.names}}}"#})).await;
    vault.write(PROVIDER, json!({"scopes_supported": ["groups"]})).await;
    vault.write("identity/oidc/key/quorus", json!({"algorithm": "ES512", "allowed_client_ids": ["*"]})).await;
    let redirect = format!("{origin}/ui/login");
    let client = json!({"key": "quorus", "client_type": "public", "assignments": ["allow_all"], "redirect_uris": [redirect]});
    vault.write("identity/oidc/client/quorus", client).await;
    let client = vault.call(Method::GET, "identity/oidc/client/quorus", ROOT, json!({})).await.unwrap();
    let client_id = client["data"]["client_id"].as_str().unwrap();

    // Returns the browser after a login, and the node's answer to its last step.
    let log_in = async |audience: &str| {
        let rule = v1::ClaimRule { when: "'staff' in claims.groups".into(), roles: vec!["viewer".into()], namespaces: Vec::new() };
        let issuer = Some(v1::TokenIssuer {
            url: format!("{}/{PROVIDER}", vault.url),
            audience: audience.to_owned(),
            client_id: client_id.to_owned(),
            rules: vec![rule],
            ..Default::default()
        });
        let metadata = Some(v1::Metadata { name: "vault".into(), ..Default::default() });
        let access = Some(v1::Access { metadata, spec: Some(v1::AccessSpec { issuer, grants: Vec::new() }), ..Default::default() });
        let applied = cluster.local_admin().apply_access(v1::ApplyAccessRequest { access, principal: None }).await.unwrap();
        assert!(applied.warnings.is_empty(), "{applied:?}");

        let mut browser = Browser::new(origin.clone());
        let page = Url::parse(leads_to(&browser.get("login?issuer=vault&next=runs").await)).unwrap();
        // The script of Vault's page sends this request for a person who has logged in there.
        let authorize = format!("{PROVIDER}/authorize?{}", page.query().unwrap());
        let given = vault.call(Method::GET, &authorize, ada["client_token"].as_str().unwrap(), json!({})).await.unwrap();
        let back = format!("login?code={}&state={}", given["code"].as_str().unwrap(), given["state"].as_str().unwrap());
        let answer = browser.get(&back).await;
        (browser, answer)
    };

    let (_, refused) = log_in("another-program").await;
    assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
    assert!(refused.text().await.unwrap().contains("the token is for another program"));

    let (mut browser, accepted) = log_in(client_id).await;
    assert_eq!(leads_to(&accepted), "runs");
    let page = browser.get("runs").await;
    assert_eq!(page.status(), StatusCode::OK, "her group gives her a role");
    assert!(page.text().await.unwrap().contains(&format!("vault:{}", ada["entity_id"].as_str().unwrap())));
}
