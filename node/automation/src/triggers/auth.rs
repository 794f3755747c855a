//! Checks who sends an event: by a signature, or by a token.
//!
//! A signature of Standard Webhooks covers id, time and body, so that none of them can be changed.
//! The time must be within five minutes of this node's clock, so that a recorded request can't be
//! repeated later. GitHub signs only the body.
//!
//! The headers tell which kind of signature it is. Each kind signs a text of another form, so a
//! signature of one kind is never valid as another kind. While keys are being changed, a sender may
//! send several signatures, and a trigger may have several secrets.

use std::path::Path;

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD as BASE64, STANDARD_NO_PAD},
};
use data_encoding::HEXLOWER_PERMISSIVE;
use hmac::{Hmac, KeyInit, Mac};
use quorus_engine::Timestamp;
use quorus_proto::v1::{EventFormat, TriggerAuth};
use sha2::Sha256;

use super::{
    post::Post,
    secret::{self, SecretError},
};

/// Largest difference between the signature's time and this node's clock, in milliseconds.
const TOLERANCE_MS: i64 = 5 * 60 * 1000;
/// How many signatures of a request are checked. Further ones are ignored.
const SIGNATURES_MAX: usize = 16;
/// Prefix of secrets of Standard Webhooks. The rest of such a secret is base64.
pub(crate) const SECRET_PREFIX: &[u8] = b"whsec_";
/// Names of the headers with signature, id and time, for Standard Webhooks and for Svix.
const STANDARD_HEADERS: &[[&str; 3]] =
    &[["webhook-signature", "webhook-id", "webhook-timestamp"], ["svix-signature", "svix-id", "svix-timestamp"]];
/// Headers with a signature of the body alone. Bitbucket sends SHA-256 in the shorter one, in which
/// other senders send SHA-1.
const BODY_HEADERS: &[&str] = &["x-hub-signature-256", "x-hub-signature"];
const STRIPE_HEADER: &str = "stripe-signature";
const GITLAB_HEADER: &str = "x-gitlab-token";

/// Why the sender of an event is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    /// The signature or the token is missing or wrong.
    #[error("{0}")]
    Unauthorized(String),
    /// This node has no access to the secret, so it can't check the sender.
    #[error(transparent)]
    Secret(#[from] SecretError),
}

/// Checks that the sender knows the trigger's secret. If there is a `folder`, files with secrets
/// must be in it.
pub(crate) async fn check(
    auth: &TriggerAuth,
    format: EventFormat,
    folder: Option<&Path>,
    post: &Post,
    now: Timestamp,
) -> Result<(), AuthError> {
    if auth.unsigned {
        return Ok(());
    }
    if let Some(source) = &auth.bearer {
        return check_token(&secret::read(source, folder).await?, post);
    }
    let mut keys = Vec::new();
    for source in &auth.signature {
        keys.extend(keys_of(secret::read(source, folder).await?));
    }
    check_signature(&keys, format, post, now)
}

/// Removes the headers that this node has checked, so that expressions can't read them. Other
/// proofs stay, because a workflow may want to check them itself.
pub fn forget_proofs(auth: &TriggerAuth, post: &mut Post) {
    if auth.bearer.is_some() {
        post.forget(&[GITLAB_HEADER]);
    } else if !auth.unsigned {
        let standard = STANDARD_HEADERS.iter().map(|[signature, ..]| *signature);
        post.forget(&standard.chain(BODY_HEADERS.iter().copied()).chain([STRIPE_HEADER]).collect::<Vec<_>>());
    }
}

/// Checks that a request has the secret as its token.
pub fn check_token(secret: &[u8], post: &Post) -> Result<(), AuthError> {
    let token = token(post)?;
    // HMACs are compared instead of the tokens, in constant time. So the duration reveals nothing about the secret.
    let mut expected = mac(b"bearer")?;
    expected.update(secret);
    let mut actual = mac(b"bearer")?;
    actual.update(token.as_bytes());
    expected.verify_slice(&actual.finalize().into_bytes()).map_err(|_| unauthorized("the token is not the right one"))
}

/// The token of a request. Senders that can't set a header may put it into the URL, as CloudEvents
/// allows.
fn token(post: &Post) -> Result<String, AuthError> {
    if let Some(given) = post.header("authorization") {
        let token = given.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token.trim());
        return token.map(str::to_owned).ok_or_else(|| unauthorized("the header `authorization` is not `Bearer <token>`"));
    }
    let other = post.header(GITLAB_HEADER).map(str::to_owned).or_else(|| post.parameter("access_token"));
    other.ok_or_else(|| unauthorized("the header `authorization` is missing"))
}

/// The signed part of a request.
struct Signed<'p> {
    /// The signature's time in seconds, as the sender has written it. `None` if the sender signs no
    /// time.
    at: Option<&'p str>,
    /// The signed text, in parts.
    text: Vec<&'p [u8]>,
    /// The signatures in the request. One of them must be valid.
    codes: Vec<Vec<u8>>,
}

fn signed(post: &Post) -> Result<Signed<'_>, AuthError> {
    let header = |name: &str| post.header(name).ok_or_else(|| unauthorized(&format!("the header `{name}` is missing")));
    for [signature, id, time] in STANDARD_HEADERS {
        if let Some(codes) = post.header(signature) {
            let (id, at) = (header(id)?, header(time)?);
            let codes = codes.split_ascii_whitespace().take(SIGNATURES_MAX);
            return Ok(Signed {
                at: Some(at),
                text: vec![id.as_bytes(), b".", at.as_bytes(), b".", &post.body],
                codes: codes.filter_map(|code| BASE64.decode(code.strip_prefix("v1,")?).ok()).collect(),
            });
        }
    }
    if let Some(code) = BODY_HEADERS.iter().find_map(|name| post.header(name)?.strip_prefix("sha256=")) {
        return Ok(Signed { at: None, text: vec![&post.body], codes: from_hex(code).into_iter().collect() });
    }
    if let Some(fields) = post.header(STRIPE_HEADER) {
        let fields = || fields.split(',').filter_map(|field| field.trim().split_once('=')).take(SIGNATURES_MAX);
        let at = fields().find(|(name, _)| *name == "t").map(|(_, at)| at);
        let at = at.ok_or_else(|| unauthorized(&format!("the header `{STRIPE_HEADER}` has no time `t=`")))?;
        let codes = fields().filter(|(name, _)| *name == "v1").filter_map(|(_, code)| from_hex(code)).collect();
        return Ok(Signed { at: Some(at), text: vec![at.as_bytes(), b".", &post.body], codes });
    }
    let message = format!("the post is not signed: `webhook-signature`, `x-hub-signature-256` and `{STRIPE_HEADER}` are missing");
    Err(unauthorized(&message))
}

/// Checks that a request was signed with one of the keys.
pub fn check_signature(keys: &[Vec<u8>], format: EventFormat, post: &Post, now: Timestamp) -> Result<(), AuthError> {
    let signed = signed(post)?;
    if let Some(at) = signed.at {
        let seconds: i64 = at.parse().map_err(|_| unauthorized("the time of the signature is not a number of seconds"))?;
        if now.0.saturating_sub(seconds.saturating_mul(1000)).abs() > TOLERANCE_MS {
            return Err(unauthorized("the time of the signature is more than five minutes away from this node's clock"));
        }
    } else if format == EventFormat::CloudEvents {
        // The attributes are not signed, so a recorded request could be repeated with other ones.
        return Err(unauthorized("a signature of the body alone is not enough for CloudEvents, whose attributes may be headers"));
    }
    for key in keys {
        let mut mac = mac(key)?;
        signed.text.iter().for_each(|part| mac.update(part));
        if signed.codes.iter().any(|code| mac.clone().verify_slice(code).is_ok()) {
            return Ok(());
        }
    }
    Err(unauthorized("no signature of the post fits"))
}

/// The keys that a secret may stand for. Libraries for Standard Webhooks decode it as base64, with
/// or without its prefix. Other senders use its bytes as they are.
fn keys_of(secret: Vec<u8>) -> Vec<Vec<u8>> {
    let text = secret.strip_prefix(SECRET_PREFIX).unwrap_or(&secret);
    let end = text.iter().rposition(|byte| *byte != b'=').map_or(0, |last| last + 1);
    let decoded = STANDARD_NO_PAD.decode(&text[..end]).ok().filter(|key| !key.is_empty());
    [Some(secret), decoded].into_iter().flatten().collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
}

fn mac(key: &[u8]) -> Result<Hmac<Sha256>, AuthError> {
    // HMAC accepts keys of any length, so this does not fail.
    Hmac::<Sha256>::new_from_slice(key).map_err(|_| unauthorized("the secret is no key"))
}

fn unauthorized(message: &str) -> AuthError {
    AuthError::Unauthorized(message.to_owned())
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::SecretSource;

    use super::*;

    /// The example in the specification of Standard Webhooks.
    const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    const SIGNED_AT: i64 = 1_614_265_330;

    fn post(signature: &str) -> Post {
        let headers =
            [("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek"), ("webhook-timestamp", "1614265330"), ("webhook-signature", signature)];
        Post::new(headers.map(|(name, value)| (name.to_owned(), value.to_owned())), r#"{"test": 2432232314}"#)
    }

    fn verdict(secret: &str, post: &Post, now_s: i64) -> Result<(), String> {
        let keys = keys_of(secret.as_bytes().to_vec());
        check_signature(&keys, EventFormat::Json, post, Timestamp(now_s * 1000)).map_err(|error| error.to_string())
    }

    fn with(headers: &[(&str, &str)], body: &'static str) -> Post {
        Post::new(headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())), body)
    }

    const RIGHT: &str = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";

    #[test]
    fn the_example_of_the_specification_is_right() {
        assert_eq!(verdict(SECRET, &post(RIGHT), SIGNED_AT), Ok(()));
        let several = format!("v1a,abc v1,AAAA {RIGHT}");
        assert_eq!(verdict(SECRET, &post(&several), SIGNED_AT + 299), Ok(()));
    }

    #[test]
    fn a_secret_is_the_same_with_and_without_its_prefix() {
        assert_eq!(verdict(SECRET.strip_prefix("whsec_").unwrap(), &post(RIGHT), SIGNED_AT), Ok(()));
        assert_eq!(keys_of(b"a secret".to_vec()), [b"a secret"]);
        assert_eq!(keys_of(b"whsec_YWI=".to_vec()), [b"whsec_YWI=".to_vec(), b"ab".to_vec()]);
        assert_eq!(keys_of(b"====".to_vec()), [b"===="], "there is no empty key");
    }

    #[test]
    fn signatures_of_other_senders_are_known() {
        // The example in GitHub's documentation.
        let code = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        let github = |name, code: &str, body| verdict("It's a Secret to Everybody", &with(&[(name, &format!("sha256={code}"))], body), 0);
        assert_eq!(github("X-Hub-Signature-256", code, "Hello, World!"), Ok(()));
        assert_eq!(github("X-Hub-Signature", code, "Hello, World!"), Ok(()));
        assert!(github("X-Hub-Signature-256", code, "Hello, World?").unwrap_err().contains("no signature"));
        for wrong in ["", "7", "757107ea", "xx"] {
            assert!(github("X-Hub-Signature-256", wrong, "Hello, World!").is_err(), "{wrong}");
        }
        let post = with(&[("x-hub-signature-256", &format!("sha256={code}"))], "Hello, World!");
        let keys = [b"It's a Secret to Everybody".to_vec()];
        assert!(check_signature(&keys, EventFormat::CloudEvents, &post, Timestamp(0)).is_err(), "headers are not signed");

        let stripe = |code: &str, now| {
            let post = with(&[("Stripe-Signature", &format!("t=1614265330,v1=00,v1={code},v0=11"))], STRIPE_BODY);
            verdict("whsec_c3RyaXBl", &post, now)
        };
        assert_eq!(stripe(STRIPE_CODE, SIGNED_AT + 200), Ok(()));
        assert!(stripe(STRIPE_CODE, SIGNED_AT + 301).unwrap_err().contains("five minutes"));
        assert!(stripe("00", SIGNED_AT).unwrap_err().contains("no signature"));
        let svix = [("svix-id", "msg_p5jXN8AQM9LWM0D4loKWxJek"), ("svix-timestamp", "1614265330"), ("svix-signature", RIGHT)];
        assert_eq!(verdict(SECRET, &with(&svix, r#"{"test": 2432232314}"#), SIGNED_AT), Ok(()));
    }

    const STRIPE_BODY: &str = r#"{"id": "evt_1", "type": "charge.succeeded"}"#;
    const STRIPE_CODE: &str = "0240556bd09b69647b46e094cf430bc2aacabbba56b7d11576f379fe106041e0";

    #[test]
    fn whatever_is_changed_is_noticed() {
        let wrong = |post: &Post, now| verdict(SECRET, post, now).unwrap_err();
        assert!(wrong(&post("v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OF="), SIGNED_AT).contains("no signature"));
        let mut changed = post(RIGHT);
        changed.body = "{}".into();
        assert!(wrong(&changed, SIGNED_AT).contains("no signature"));
        assert!(wrong(&post(RIGHT), SIGNED_AT + 301).contains("five minutes"));
        assert!(wrong(&post(RIGHT), SIGNED_AT - 301).contains("five minutes"));
        assert!(wrong(&Post::new([], "{}"), SIGNED_AT).contains("not signed"));
        assert!(wrong(&with(&[("webhook-signature", RIGHT)], "{}"), SIGNED_AT).contains("`webhook-id` is missing"));
        assert!(verdict("whsec_AAAA", &post(RIGHT), SIGNED_AT).is_err());
    }

    #[test]
    fn a_token_is_compared_whole() {
        let given = |name, value| check_token(b"s3cret", &with(&[(name, value)], ""));
        assert!(given("authorization", "Bearer s3cret").is_ok());
        assert!(given("authorization", "bearer s3cret ").is_ok());
        assert!(given("X-Gitlab-Token", "s3cret").is_ok());
        for wrong in ["Bearer s3cre", "Bearer s3cret2", "Basic s3cret", "s3cret"] {
            assert!(given("authorization", wrong).is_err(), "{wrong}");
        }
        assert!(given("X-Gitlab-Token", "s3cre").is_err());
        assert!(check_token(b"s3cret", &with(&[], "").with_query("access_token=s3cret")).is_ok());
        assert!(check_token(b"s3cret", &with(&[], "")).is_err());
    }

    #[test]
    fn expressions_read_no_proof_that_was_checked() {
        let left = |auth: TriggerAuth| {
            let mut post = with(&[("X-Gitlab-Token", "s3cret"), ("X-Hub-Signature-256", "sha256=00")], "");
            forget_proofs(&auth, &mut post);
            post.headers().map(|(name, _)| name.to_owned()).collect::<Vec<_>>()
        };
        let none = TriggerAuth::default;
        assert_eq!(left(TriggerAuth { unsigned: true, ..none() }), ["x-gitlab-token", "x-hub-signature-256"]);
        assert_eq!(left(TriggerAuth { bearer: Some(SecretSource::default()), ..none() }), ["x-hub-signature-256"]);
        assert_eq!(left(TriggerAuth { signature: vec![SecretSource::default()], ..none() }), ["x-gitlab-token"]);
    }
}
