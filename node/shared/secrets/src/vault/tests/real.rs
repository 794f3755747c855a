//! A test against a real Vault, which `scripts/vault.sh` installs.

use std::{
    path::Path,
    process::{Child, Command, Stdio},
};

use super::*;

const ROOT: &str = "root";

/// Vault in development mode on loopback, with the secret `shop/db`.
struct Real {
    process: Child,
    /// Keeps other tests from getting the port.
    _port: Option<tokio::net::TcpSocket>,
    admin: Vault,
}

impl Real {
    async fn start(folder: &Path) -> Self {
        let port = tokio::net::TcpSocket::new_v4().unwrap();
        port.set_reuseaddr(true).unwrap();
        port.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = port.local_addr().unwrap();
        // Only Linux lets a server listen beside the socket.
        let port = cfg!(target_os = "linux").then_some(port);
        // Otherwise Vault also listens on the next port.
        let config = folder.join("vault.hcl");
        std::fs::write(&config, "disable_clustering = true").unwrap();
        let mut command = Command::new("vault");
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", folder);
        command.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id", ROOT]);
        command.arg("-dev-listen-address").arg(address.to_string()).arg("-config").arg(config);
        let admin = client(&format!("http://{address}"), Access::Token(Credential::Text(ROOT.to_owned())));
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("Vault is installed");
        let mut real = Self { process, _port: port, admin };
        let secret = json!({"data": {"value": "s3cret"}});
        let until = Instant::now() + Duration::from_secs(60);
        while !real.admin.server.post("secret/data/shop/db", Some(ROOT), &secret).await.is_ok_and(|answer| answer.status().is_success()) {
            assert!(real.process.try_wait().unwrap().is_none() && Instant::now() < until, "Vault does not start");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        real
    }

    async fn write(&self, path: &str, body: Value) {
        let answer = self.admin.server.post(path, Some(ROOT), &body).await.unwrap();
        assert!(answer.status().is_success(), "{path}: {}", answer.text().await.unwrap());
    }

    /// Creates a secret id of the role, and writes it to a file.
    async fn issue(&self, secret_id: &str, file: &Path) {
        self.write("auth/approle/role/quorus/custom-secret-id", json!({"secret_id": secret_id})).await;
        std::fs::write(file, secret_id).unwrap();
    }
}

impl Drop for Real {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

fn client(address: &str, access: Access) -> Vault {
    let settings =
        Settings { address: address.to_owned(), mount: "secret".to_owned(), namespace: String::new(), authorities: None, access };
    Vault::new(settings, Duration::ZERO).unwrap()
}

/// Reads more often than the number of failed logins that locks a role.
async fn always_fails(vault: &Vault, path: &str, why: &str) {
    for _ in 0..6 {
        let error = vault.read(&entry(path)).await.unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs vault"]
async fn a_real_vault_needs_one_login_and_does_not_lock_the_role() {
    let folder = tempfile::tempdir().unwrap();
    let real = Real::start(folder.path()).await;
    real.write("sys/auth/approle", json!({"type": "approle"})).await;
    real.write("sys/policies/acl/shop", json!({"policy": r#"path "secret/data/shop/*" { capabilities = ["read"] }"#})).await;
    real.write("auth/approle/role/quorus", json!({"token_policies": "shop", "token_period": "2h", "secret_id_num_uses": 1})).await;
    real.write("auth/approle/role/quorus/role-id", json!({"role_id": "role"})).await;
    let file = folder.path().join("secret-id");
    real.issue("first", &file).await;
    let worker = || client(&real.admin.settings.address, as_role(Credential::File(file.clone())));
    let (vault, db) = (worker(), entry("shop/db"));

    assert_eq!(vault.read(&db).await.unwrap(), "s3cret");
    always_fails(&vault, "bank/db", "is refused: no policy").await;
    always_fails(&vault, "shop/other", "does not exist").await;
    renewal_after_minutes(&vault, 100).await;
    pass_minutes(30).await;
    assert_eq!(vault.read(&db).await.unwrap(), "s3cret");

    real.write("sys/leases/revoke-prefix/auth/approle/login", json!({})).await;
    always_fails(&vault, "shop/db", "refuses the role").await;
    real.issue("second", &file).await;
    assert_eq!(vault.read(&db).await.unwrap(), "s3cret");

    // Five other processes have the secret id that is used up. The token of the first one stays valid.
    for _ in 0..5 {
        always_fails(&worker(), "shop/db", "refuses the role").await;
    }
    real.issue("third", &file).await;
    always_fails(&worker(), "shop/db", "may be locked").await;
    real.write("secret/delete/shop/db", json!({"versions": [1]})).await;
    always_fails(&vault, "shop/db", "is deleted").await;
}
