//! Tests of issuers with several definitions, and of what the people of an issuer can't claim.

use quorus_proto::v1::{self, RunStatus, StepStatus};

use crate::{
    harness::{runs::*, *},
    runs::approvals::approve,
    security::access::Issuer,
};

const TWO_PEOPLE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: sign, labels: {team: shop, quorus.schedule: nightly}}
spec: {steps: [{id: sign_off, approval: {approvers: [managers], required: 2, exclude_starter: true}}]}
";

#[tokio::test(flavor = "multi_thread")]
async fn a_person_is_one_person_and_no_schedule() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let (admin, owner) = (cluster.local_admin(), cluster.secure_client());
    let issuer = Issuer::start().await;
    let define = async |name: &str, url: &str, claim: &str| {
        let rules = "[{when: \"has(claims.sub)\", roles: [starter, approver, managers]}]";
        let spec = format!("{{issuer: {{url: '{url}', audience: {name}, subject_claim: {claim}, rules: {rules}}}}}");
        let text = format!("api_version: quorus/v1\nkind: Access\nmetadata: {{name: {name}}}\nspec: {spec}\n");
        let access = Some(quorus_language::read_resource(&text, "access.yaml", "Access").unwrap());
        admin.apply_access(v1::ApplyAccessRequest { access, principal: None }).await.unwrap().warnings.join("\n")
    };
    for name in ["cli", "web"] {
        assert_eq!(define(name, &issuer.url, "sub").await, "");
    }
    let warning = define("mistyped", &format!("{}/realm", issuer.url), "sub").await;
    assert!(warning.contains("can't fetch the keys of the issuer mistyped") && warning.contains("404"), "{warning}");
    let person =
        |subject: &str, audience: &str| cluster.secure_client_with(cluster.secure_endpoints(), Some(issuer.token(subject, audience)));

    let min_revision = apply(&owner, TWO_PEOPLE).await;
    let request = v1::StartRunRequest { workflow: "sign".into(), run_id: "r".into(), min_revision, ..Default::default() };
    let forged = v1::StartRunRequest { labels: [("quorus.trigger".to_owned(), "alerts".to_owned())].into(), ..request.clone() };
    let with_signal = v1::SignalWithStartRunRequest { start: Some(forged.clone()), name: "go".into(), ..Default::default() };
    let eve = person("eve", "cli");
    for refused in [eve.start_run(forged).await.unwrap_err(), eve.signal_with_start_run(with_signal).await.unwrap_err()] {
        assert!(refused.to_string().contains("is set only by Quorus"), "{refused}");
    }
    let started = eve.start_run(request).await.unwrap().run.unwrap();
    assert_eq!(started.labels.keys().collect::<Vec<_>>(), ["team"]);

    until_step(&owner, "r", "sign_off", StepStatus::Awaiting).await;
    let approves = async |subject: &str, audience: &str| person(subject, audience).approve_step(approve(subject, "managers")).await;
    assert_eq!(approves("eve", "web").await.unwrap_err().reason(), "NOT_AN_APPROVER", "she has started the run");
    assert!(define("other-claim", &issuer.url, "aud").await.contains("differ in `subject_claim`"));
    assert!(approves("eve", "other-claim").await.unwrap_err().to_string().contains("same person as cli:eve"));
    approves("ada", "web").await.unwrap();
    assert_eq!(approves("ada", "cli").await.unwrap_err().reason(), "ALREADY_DECIDED");
    let refused = approves("ada", "other-claim").await.unwrap_err();
    assert!(refused.reason() == "NOT_AN_APPROVER" && refused.to_string().contains("same person as web:ada"), "{refused}");
    approves("bob", "cli").await.unwrap();
    assert_eq!(end(&owner, "r").await.status(), RunStatus::Succeeded);

    // People in many groups have long tokens.
    assert_eq!(person(&"x".repeat(45_000), "cli").who_am_i().await.unwrap().kind, "person");
    let refused = person(&"x".repeat(50_000), "cli").access_matrix().await.unwrap_err();
    assert!(refused.to_string().contains("fewer groups"), "{refused}");

    let credential = eve.who_am_i().await.unwrap().credential;
    assert!(!admin.revoke_credential(v1::RevokeCredentialRequest { credential, ..Default::default() }).await.unwrap().unknown);
    assert!(eve.access_matrix().await.unwrap_err().to_string().contains("revoked"));
}
