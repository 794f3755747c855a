//! Tests of `quorus auth`, with the commands of the manual's page about access rules.

use std::process::Stdio;

use quorus_sdk::exit_code;

use crate::harness::*;

/// Runs a command with a key. Returns its exit code, its output, and what it says beside that.
fn quorus_as(cluster: &Cluster, key: &str, arguments: &[&str]) -> (u8, String, String) {
    let mut command = quorus(cluster);
    command.env("QUORUS_KEY", key).env("NO_COLOR", "1").args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
    let ended = tokio::task::block_in_place(|| command.output()).unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (ended.status.code().unwrap().try_into().unwrap(), text(ended.stdout), text(ended.stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_gives_and_takes_permissions() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = key(&cluster.local_admin(), "00000000000000a8", |key| key.roles = vec!["cluster-admin".to_owned()]).await;
    let does = |arguments: &[&str]| {
        let (code, output, told) = quorus_as(&cluster, &admin, arguments);
        assert_eq!(code, exit_code::OK, "{arguments:?}: {output}{told}");
        output
    };
    let created = does(&["auth", "keys", "create", "deployer", "--role", "starter", "-n", "shop", "--for", "720h"]);
    let deployer = created.trim();
    assert!(deployer.starts_with("quorus_") && !deployer.contains(char::is_whitespace), "only the key is printed to stdout");
    let listed = does(&["auth", "keys", "list"]);
    assert!(listed.contains("deployer") && listed.contains("starter") && !listed.contains(deployer), "{listed}");

    let may = |verb: &str| {
        let (code, output, told) = quorus_as(&cluster, deployer, &["auth", "can", verb, "-n", "shop"]);
        assert!([exit_code::OK, exit_code::DENIED].contains(&code), "{output}{told}");
        // An administrator who asks for the program gets the same answer.
        let (same, ..) = quorus_as(&cluster, &admin, &["auth", "can", verb, "-n", "shop", "--as", "key:deployer"]);
        assert_eq!(same, code, "{verb}: {output}{told}");
        (code == exit_code::OK, output)
    };
    assert!(may("start").0);
    let (is_allowed, why) = may("CancelRun");
    assert!(!is_allowed && why.contains("`quorus auth grant key:deployer operator -n shop`"), "{why}");
    does(&["auth", "grant", "key:deployer", "operator", "-n", "shop"]);
    assert!(may("CancelRun").0);
    assert!(does(&["auth", "list"]).contains("key:deployer"));
    does(&["auth", "ungrant", "key:deployer", "operator", "-n", "shop"]);
    assert!(!may("CancelRun").0);

    // The same with a definition.
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("authors.yaml");
    let definition = "api_version: quorus/v1
kind: Access
metadata: {name: authors}
spec: {grants: [{who: ['key:deployer'], roles: [author], namespaces: [shop]}]}
";
    std::fs::write(&file, definition).unwrap();
    does(&["apply", "-f", file.to_str().unwrap()]);
    assert!(may("define").0);

    does(&["auth", "keys", "revoke", deployer, "--reason", "left in a log"]);
    let (code, _, told) = quorus_as(&cluster, deployer, &["runs", "list", "-n", "shop"]);
    assert_eq!(code, exit_code::DENIED, "{told}");
    assert!(!does(&["auth", "keys", "list"]).contains("deployer"));
    does(&["auth", "keys", "revoke", deployer]);
    let (code, _, told) = quorus_as(&cluster, &admin, &["auth", "keys", "revoke", "0123456789abcdef"]);
    assert!(code == exit_code::NOT_FOUND && told.contains("no key or token has the id 0123456789abcdef"), "{told}");
    does(&["auth", "keys", "revoke", "0123456789abcdef", "--certificate"]);

    // The cluster's changes and the node's lines still say what the key allowed.
    for source in [&["--changes"][..], &[]] {
        let entries = does(&[&["audit", "list", "--object", "deployer"][..], source].concat());
        for method in ["CreateKey", "RevokeCredential"] {
            let entry = entries.lines().find(|line| line.contains(method)).unwrap_or_else(|| panic!("{entries}"));
            assert!(entry.contains("expires_at=") && entry.contains("namespaces=shop owner=deployer roles=starter"), "{entry}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_without_a_majority_takes_keys_only_for_the_status() {
    let (mut cluster, _) = Cluster::start_secure(3).await;
    let (client, key) = (cluster.secure_client(), cluster.key.clone().unwrap());
    start(&client, "chain", "r", apply(&client, &chain("chain", 1)).await).await;
    cluster.kill(2);
    cluster.kill(3);

    // The other nodes may have revoked the key meanwhile.
    eventually("node 1 shows no runs any more", || {
        let (code, _, said) = quorus_as(&cluster, &key, &["runs", "list", "--timeout", "5s"]);
        std::future::ready((code == exit_code::UNAVAILABLE && said.contains("whether your credential is still valid")).then_some(()))
    })
    .await;
    let (_, status, said) = quorus_as(&cluster, &key, &["cluster", "status"]);
    assert!(status.contains("without a majority"), "{status}{said}");
}
