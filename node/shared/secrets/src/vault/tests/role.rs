//! Tests of when an AppRole logs in.

use super::*;

/// A login whose token lasts for two hours.
fn login(token: &str, renewable: bool) -> (u16, Value) {
    (200, json!({"auth": {"client_token": token, "lease_duration": 7200, "renewable": renewable}}))
}

fn refused(status: u16) -> (u16, Value) {
    (status, json!({"errors": ["s3cret"]}))
}

fn value() -> (u16, Value) {
    found(&json!({"value": "s3cret"}))
}

async fn start(answers: impl IntoIterator<Item = (u16, Value)>) -> (Stub, Vault) {
    let (stub, address) = Stub::start(answers).await;
    (stub, vault(&address, as_role(Credential::Text("secret-id".to_owned())), Duration::ZERO))
}

/// The requests so far, each as the last part of its path and its token.
fn asked(stub: &Stub) -> Vec<String> {
    let short = |(_, path, token, _): Seen| format!("{} {token}", path.rsplit('/').next().unwrap()).trim().to_owned();
    stub.requests().into_iter().map(short).collect()
}

async fn fails(vault: &Vault, why: &str) {
    let error = vault.read(&entry("denied")).await.unwrap_err();
    assert!(error.contains(why) && !error.contains("s3cret"), "{error}");
}

#[tokio::test]
async fn a_role_logs_in_again_when_its_token_was_revoked_or_has_ended() {
    let answers = [login("one", false), refused(403), refused(403), login("two", false), value(), login("three", false), value()];
    let (stub, vault) = start(answers).await;
    assert_eq!(vault.read(&entry("a")).await.unwrap(), "s3cret");
    pass_minutes(121).await;
    assert_eq!(vault.read(&entry("a")).await.unwrap(), "s3cret");
    assert_eq!(asked(&stub), ["login", "a one", "lookup-self one", "login", "a two", "login", "a three"]);
    assert_eq!(stub.requests()[0].1, "/v1/auth/approle/login");
}

#[tokio::test]
async fn a_token_is_renewed_while_nothing_is_read() {
    let (stub, vault) = start([login("one", true), value(), login("one", true), value()]).await;
    vault.read(&entry("a")).await.unwrap();
    renewal_after_minutes(&vault, 100).await;
    pass_minutes(30).await;
    vault.read(&entry("a")).await.unwrap();
    assert_eq!(asked(&stub), ["login", "a one", "renew-self one", "a one"]);
}

#[tokio::test]
async fn a_refused_secret_id_is_not_sent_again_for_an_hour() {
    let (stub, vault) = start([refused(503), refused(400), refused(400)]).await;
    fails(&vault, "is sealed").await;
    for (minutes, logins) in [(0, 2), (0, 2), (50, 2), (11, 3)] {
        pass_minutes(minutes).await;
        fails(&vault, "Failed logins lock the role").await;
        assert_eq!(stub.requests().len(), logins);
    }
}

#[tokio::test]
async fn a_locked_role_is_named_and_tried_again() {
    let (_, vault) = start([refused(403), login("one", false), value()]).await;
    fails(&vault, "may be locked").await;
    fails(&vault, "may be locked").await;
    pass_minutes(2).await;
    vault.read(&entry("a")).await.unwrap();
}

#[tokio::test]
async fn a_denied_path_causes_no_login() {
    let (stub, vault) = start([login("one", false), refused(403), (200, json!({}))]).await;
    fails(&vault, "secret/denied in Vault is refused: no policy").await;
    assert_eq!(asked(&stub), ["login", "denied one", "lookup-self one"]);
}

#[tokio::test]
async fn a_token_that_cannot_be_looked_up_is_kept_if_the_login_fails() {
    let (stub, vault) = start([login("one", false), refused(403), refused(403), refused(400), value()]).await;
    fails(&vault, "secret/denied in Vault is refused").await;
    vault.read(&entry("a")).await.unwrap();
    assert_eq!(asked(&stub), ["login", "denied one", "lookup-self one", "login", "a one"]);
}

#[tokio::test]
async fn a_login_that_did_not_help_is_not_repeated_for_each_read() {
    let answers = [login("one", false), refused(403), refused(403), login("two", false), refused(403), refused(403), refused(403)];
    let (stub, vault) = start(answers).await;
    fails(&vault, "is refused: no policy").await;
    fails(&vault, "is refused: no policy").await;
    assert_eq!(asked(&stub)[3..], ["login", "denied two", "denied two", "lookup-self two"]);
}

#[tokio::test]
async fn the_parts_of_a_process_share_one_login() {
    let (stub, vault) = start([login("one", false), value(), value()]).await;
    for path in ["keys", "a"] {
        Vault::shared(vault.settings.clone()).unwrap().read(&entry(path)).await.unwrap();
    }
    assert_eq!(asked(&stub), ["login", "keys one", "a one"]);
}
