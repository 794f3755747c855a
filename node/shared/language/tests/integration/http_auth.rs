//! Tests the logins of `http` steps as they are written, and the JSON of AWS.

use quorus_engine::{called_hosts, foreseen_hosts};
use quorus_language::Library;
use serde_json::json;

/// Whether a call with these fields is valid, and the messages of `validate`.
fn checked(fields: &str) -> (bool, String) {
    let step = format!("{{id: a, http: {{url: 'https://a.test', {fields}}}}}");
    let text = format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: x}}, spec: {{steps: [{step}]}}}}");
    let (is_valid, found) = match Library::default().warning_of_repeats().load(&text, "x.yaml") {
        Ok(loaded) => (true, loaded.warnings),
        Err(found) => (false, found),
    };
    (is_valid, found.iter().map(|found| found.message.as_str()).collect::<Vec<_>>().join("; "))
}

#[test]
fn each_kind_of_login_has_its_fields_and_no_others() {
    let aws = |fields: &str| checked(&format!("auth: {{aws: {{service: s3, region: r, {fields}}}}}"));
    let oauth = |fields: &str| checked(&format!("auth: {{oauth2: {{token_url: 'https://b.test', client_id: c, {fields}}}}}"));
    for (found, is_valid, said) in [
        (aws("key_id: i, secret_key: k"), true, ""),
        (aws("key_id: i, secret_key: k, assume_role: {arn: '${input.role}', external_id: '${secrets.id}'}"), true, ""),
        (aws("assume_role: {arn: a, web_identity_token: '${secrets.token}'}"), true, ""),
        (aws("key_id: i, secret_key: k, assume_role: {}"), false, "`assume_role.arn` is missing"),
        (aws("secret_key: k, assume_role: {arn: a}"), false, "`key_id` is missing"),
        (aws("key_id: i, assume_role: {arn: a, web_identity_token: t}"), false, "`key_id` has no effect with `web_identity_token`"),
        (aws("assume_role: {arn: a, web_identity_token: t, sts_url: sts}"), false, "`sts` is not an http or https URL"),
        (oauth("private_key: '${secrets.key}', key_id: k"), true, ""),
        (oauth("private_key: k, client_secret: s"), false, "`client_secret` has no effect with `private_key`"),
        (oauth("client_secret: s, certificate: c"), false, "`certificate` has no effect without `private_key`"),
    ] {
        assert_eq!(found, (is_valid, said.to_owned()));
    }
}

#[test]
fn rules_see_the_host_at_which_a_role_is_assumed() {
    for (role, host) in [
        (json!({"arn": "a"}), "sts.eu-west-1.amazonaws.com"),
        (json!({"sts_url": ""}), "sts.eu-west-1.amazonaws.com"),
        (json!({"sts_url": null}), "sts.eu-west-1.amazonaws.com"),
        (json!({"sts_url": "https://b.test/"}), "b.test"),
    ] {
        let request = json!({"url": "https://a.test", "auth": {"aws": {"region": "eu-west-1", "assume_role": role}}});
        assert_eq!(Vec::from_iter(called_hosts(&request)), ["a.test", host]);
        assert_eq!(Vec::from_iter(foreseen_hosts(&request, &json!({}))), ["a.test", host]);
    }
}

#[test]
fn validate_warns_that_the_json_of_aws_stays_a_text() {
    let call = "body: {}, headers: {Content-Type: application/x-amz-json-1.0}";
    assert!(checked(call).1.contains("stays a text"));
    assert_eq!(checked(&format!("{call}, answer_encoding: json")), (true, String::new()));
    assert_eq!(checked(&format!("{call}, answer_encoding: utf-8")), (true, String::new()));
}
