//! Tests logins and signed requests with servers on loopback.

use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

use super::aws::Key;
use crate::executors::{
    attempt::Attempt,
    http::TASK_TYPE,
    outgoing::{self, Call},
    testing::{Bench, Seen, Stub, get},
};

const TOKEN: (u16, &str, &str) = (200, "", r#"{"access_token": "a-new-token", "expires_in": 3600}"#);

fn step(api: &Stub, method: &str, auth: &Value) -> Bench {
    Bench::new(TASK_TYPE, &json!({"method": method, "url": format!("{}/a", api.base()), "allow_private": true, "auth": auth}))
}

fn aws(service: &str) -> Value {
    json!({"aws": {"service": service, "region": "eu-west-1", "key_id": "id", "secret_key": "key"}})
}

fn oauth(login: &Stub) -> Value {
    json!({"oauth2": {"token_url": login.base(), "client_id": "robot", "client_secret": "a-password"}})
}

fn form_of(seen: &Seen) -> Value {
    let url = reqwest::Url::parse(&format!("http://form/?{}", String::from_utf8_lossy(&seen.body))).unwrap();
    url.query_pairs().into_owned().collect()
}

async fn let_pass(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

/// botocore has computed the signatures.
#[test]
fn services_with_rules_of_their_own_get_the_signatures_of_botocore() {
    let (attempt, _) = Attempt::new(Default::default(), tokio::sync::mpsc::unbounded_channel().0);
    let sign = |service: &str, path: &str, header: (&str, &str)| {
        let key: Key = serde_json::from_value(aws(service)["aws"].take()).unwrap();
        let mut call = Call { method: reqwest::Method::PUT, body: Some("{}".into()), ..get(&format!("https://example.test{path}")) };
        call.headers.extend([outgoing::header(header.0, header.1, false).unwrap()]);
        key.sign(&attempt, &mut call, UNIX_EPOCH + Duration::from_secs(1_440_938_160)).map(|()| call)
    };
    let (length, unsigned) = (("content-length", "2"), ("x-amz-content-sha256", "UNSIGNED-PAYLOAD"));
    for (service, path, header, signature) in [
        ("s3", "/b/in%2Fa+b.csv", length, "dd183d0b923b341bfb4aec6e5dfcb200529c5e29731b9d8dd766fd971fe3e745"),
        ("aoss", "/i/_search", length, "9741a6c60959274d706d3ff5e15598dc3cb2febc62169c031f014fe85f1ebcd7"),
        ("vpc-lattice-svcs", "/", length, "a700f6f534ab8dbfaaad15a686299ee27d62a1f1814591d2315c68717aaf40b8"),
        ("es", "/a%2Fb", unsigned, "f9ea3e94f4d16ee87d10dc7964e6fc4b80f182732757595abbdac2466c0bdba2"),
    ] {
        let call = sign(service, path, header).unwrap();
        assert!(call.headers["authorization"].to_str().unwrap().ends_with(signature), "{service}");
        assert_eq!(call.headers.get_all("x-amz-content-sha256").iter().count(), 1, "{service}");
    }
    assert!(sign("s3", "/b/in%2F..%2Fother", length).unwrap_err().failure().message.contains("another object"));
}

#[tokio::test]
async fn a_change_without_a_body_says_its_length() {
    let api = Stub::start().await;
    api.script(&[(200, "", "")]);
    for (method, length) in [("PUT", "0"), ("POST", "0"), ("GET", "")] {
        step(&api, method, &aws("s3")).output().await;
        assert_eq!(api.requests().pop().unwrap().header("content-length"), length, "{method}");
    }
}

#[tokio::test]
async fn the_error_code_of_aws_decides_with_the_status() {
    let api = Stub::start().await;
    let copy = "<?xml version=\"1.0\"?>\n  <Error><Code>InternalError</Code><Message>try &amp; again</Message></Error>";
    let query = "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>";
    let json = r#"{"__type": "com.amazonaws.dynamodb.v20120810#ThrottlingException", "message": "Rate exceeded"}"#;
    let header = "x-amzn-errortype: ValidationException:http://internal.example/";
    // The answer. Then the end of the message, whether it is retried, and whether nothing was done.
    for (answer, said, retried, nothing_done) in [
        ((400, "", json), "400: ThrottlingException: Rate exceeded", true, true),
        ((400, "", query), "400: Throttling", true, true),
        ((400, header, r#"{"Message": "no key\nthe request"}"#), "400: ValidationException: no key", false, true),
        ((200, "", copy), "200: InternalError: try & again", true, false),
    ] {
        api.script(&[answer]);
        let failure = step(&api, "PUT", &aws("s3")).failure().await;
        assert!(failure.message.ends_with(said), "{failure:?}");
        assert_eq!((!failure.non_retryable, failure.nothing_done), (retried, nothing_done), "{said}");
        let details: Value = serde_json::from_slice(&failure.details.unwrap().data).unwrap();
        assert_eq!(details["aws_error"], said.split(": ").nth(1).unwrap());
    }
    assert_eq!(step(&api, "GET", &aws("s3")).output().await["body"], copy, "an object may look like an error");
    assert_eq!(step(&api, "POST", &aws("execute-api")).output().await["body"], copy);
    api.script(&[(200, "", "<DeleteResult><Error><Code>AccessDenied</Code></Error></DeleteResult>")]);
    step(&api, "POST", &aws("s3")).output().await;
    api.script(&[(400, "", json)]);
    assert!(step(&api, "PUT", &Value::Null).failure().await.non_retryable, "other servers don't have these codes");
}

fn assumed(number: u32) -> String {
    let end = (chrono::Utc::now() + Duration::from_secs(3600)).to_rfc3339();
    format!(
        "<AssumeRoleResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><AssumeRoleResult><Credentials>\
         <AccessKeyId>PLANTED-ID-{number}</AccessKeyId><SecretAccessKey>PLANTED-KEY</SecretAccessKey>\
         <SessionToken>\n  PLANTED&#43;TOKEN\n</SessionToken><Expiration>{end}</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>"
    )
}

#[tokio::test]
async fn a_role_is_assumed_once_until_it_ends_and_its_credentials_are_masked() {
    let (sts, api) = (Stub::start().await, Stub::start().await);
    sts.script(&[(200, "", &assumed(1)), (200, "", &assumed(2)), (200, "", &assumed(3))]);
    api.script(&[(200, "", "PLANTED-ID-1 PLANTED-KEY PLANTED+TOKEN")]);
    let mut auth = aws("sqs");
    auth["aws"]["assume_role"] = json!({"arn": "arn:aws:iam::1:role/a", "external_id": "x y", "sts_url": sts.base()});
    let bench = step(&api, "POST", &auth);
    let signer = || api.requests().pop().unwrap().header("authorization").split(['=', '/']).nth(1).unwrap().to_owned();
    for _ in 0..2 {
        assert_eq!(bench.output().await["body"], "*** *** ***");
    }
    let [login] = &sts.requests()[..] else { panic!("{:?}", sts.requests()) };
    let asked = json!({"Action": "AssumeRole", "Version": "2011-06-15", "RoleArn": "arn:aws:iam::1:role/a", "RoleSessionName": "quorus", "ExternalId": "x y"});
    assert_eq!(form_of(login), asked);
    assert!(login.header("authorization").contains("Credential=id/") && login.header("authorization").contains("/eu-west-1/sts/"));
    assert!(api.requests()[1].header("authorization").contains("/eu-west-1/sqs/"));
    assert_eq!((signer().as_str(), api.requests()[1].header("x-amz-security-token")), ("PLANTED-ID-1", "PLANTED+TOKEN"));

    api.script(&[(400, "", r#"{"__type": "ExpiredTokenException"}"#), (200, "", "")]);
    bench.output().await;
    assert_eq!(signer(), "PLANTED-ID-2");
    let_pass(3300).await;
    bench.output().await;
    assert_eq!(signer(), "PLANTED-ID-3");
}

#[tokio::test]
async fn a_web_identity_needs_no_key_and_a_refused_role_sends_no_request() {
    let (sts, api) = (Stub::start().await, Stub::start().await);
    let role = json!({"arn": "a", "session_name": "deploy", "web_identity_token": "a.b.c\n", "sts_url": sts.base()});
    let auth = json!({"aws": {"service": "sqs", "region": "eu-west-1", "assume_role": role}});
    sts.script(&[(403, "", "<ErrorResponse><Error><Code>AccessDenied</Code><Message>not trusted</Message></Error></ErrorResponse>")]);
    let failure = step(&api, "POST", &auth).failure().await;
    assert_eq!((failure.r#type.as_str(), failure.nothing_done, api.requests().len()), ("QuorusHttpLogin", true, 0));
    assert!(failure.message.ends_with("answered 403: AccessDenied: not trusted"), "{failure:?}");

    sts.script(&[(200, "", &assumed(1))]);
    api.script(&[(200, "", "")]);
    step(&api, "POST", &auth).output().await;
    let (login, form) = sts.requests().pop().map(|seen| (seen.clone(), form_of(&seen))).unwrap();
    assert_eq!([&form["Action"], &form["WebIdentityToken"], &form["RoleSessionName"]], ["AssumeRoleWithWebIdentity", "a.b.c", "deploy"]);
    assert_eq!(login.header("authorization"), "");
}

#[test]
fn only_the_name_of_a_region_leads_to_an_address_of_sts() {
    let (attempt, _) = Attempt::new(Default::default(), tokio::sync::mpsc::unbounded_channel().0);
    let url = |region: Value| {
        let key: Key = serde_json::from_value(json!({"service": "s3", "region": region, "assume_role": {"arn": "a"}})).unwrap();
        super::aws_role::url_of(&attempt, &key, key.assume_role.as_ref().unwrap()).ok().map(String::from)
    };
    assert_eq!(url(json!("eu-west-1")).unwrap(), "https://sts.eu-west-1.amazonaws.com/");
    assert_eq!(url(json!("cn-north-1")).unwrap(), "https://sts.cn-north-1.amazonaws.com.cn/");
    assert_eq!([json!("a-b.example/"), json!(""), json!(-1), json!(true)].map(url), [None, None, None, None]);
}

#[tokio::test]
async fn an_api_that_refuses_every_token_causes_no_login_for_each_step() {
    let (login, api) = (Stub::start().await, Stub::start().await);
    login.script(&[TOKEN]);
    api.script(&[(401, "", "")]);
    let bench = step(&api, "GET", &oauth(&login));
    for _ in 0..10 {
        assert!(bench.failure().await.non_retryable);
    }
    assert_eq!((login.requests().len(), api.requests().len()), (2, 11));
    let_pass(61).await;
    api.script(&[(401, "", ""), (200, "", "")]);
    bench.output().await;
    assert_eq!(login.requests().len(), 3);
}

#[tokio::test]
async fn all_steps_wait_after_a_failed_login() {
    let (login, api) = (Stub::start().await, Stub::start().await);
    // The server repeats the encoded password, which later steps have not computed.
    let refusal = r#"{"error": "invalid_client", "error_description": "cm9ib3Q6YS1wYXNzd29yZA=="}"#;
    login.script(&[(401, "", refusal), (401, "", refusal), (429, "retry-after: 600", refusal), TOKEN]);
    api.script(&[(200, "", "")]);
    let bench = step(&api, "GET", &oauth(&login));
    for wait_ms in [1_000, 2_000] {
        assert_eq!(bench.failure().await.retry_after_ms, wait_ms);
        let_pass(2).await;
    }
    for _ in 0..10 {
        let failure = bench.failure().await;
        assert!(failure.message.contains("429: invalid_client: ***") && failure.nothing_done && !failure.non_retryable, "{failure:?}");
        assert!(failure.retry_after_ms > 300_000, "{failure:?}");
    }
    assert_eq!(login.requests().len(), 3);
    let_pass(600).await;
    bench.output().await;
}

#[tokio::test]
async fn a_client_with_a_private_key_sends_a_signed_assertion() {
    let (login, api) = (Stub::start().await, Stub::start().await);
    login.script(&[TOKEN]);
    api.script(&[(200, "", "")]);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let url = format!("{}/token", login.base());
    let client = |key: &str| json!({"oauth2": {"token_url": url, "client_id": "robot", "private_key": key, "certificate": certificate.pem(), "key_id": "k1"}});
    step(&api, "GET", &client(&key.serialize_pem())).output().await;

    let form = form_of(&login.requests()[0]);
    assert_eq!(form["client_assertion_type"], "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
    let (text, signature) = form["client_assertion"].as_str().unwrap().rsplit_once('.').unwrap();
    let decode = |part: &str| BASE64URL_NOPAD.decode(part.as_bytes()).unwrap();
    UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public_key_raw()).verify(text.as_bytes(), &decode(signature)).unwrap();
    let parts: Vec<Value> = text.split('.').map(|part| serde_json::from_slice(&decode(part)).unwrap()).collect();
    let thumbprint = BASE64URL_NOPAD.encode(&<sha2::Sha256 as sha2::Digest>::digest(certificate.der()));
    assert_eq!([&parts[0]["alg"], &parts[0]["kid"], &parts[0]["x5t#S256"]], ["RS256", "k1", &thumbprint]);
    assert_eq!([&parts[1]["iss"], &parts[1]["sub"], &parts[1]["aud"]], ["robot", "robot", &url]);

    let failure = step(&api, "GET", &client("no key")).failure().await;
    assert!(failure.non_retryable && failure.message.contains("RSA key"), "{failure:?}");
}
