//! A credential as a caller sends it, or the keys of an issuer. An input with a line break is also the header and the claims
//! of a token. The target signs these, because the fuzzer can't, and would never get past the signature.
//!
//! A token is accepted only with the right signature, algorithm, issuer and audience, and before it expires. A join token is
//! written so that it reads back as the same.

use std::sync::LazyLock;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use data_encoding::BASE64URL_NOPAD;
use futures::FutureExt as _;
use quorus_node_access::{IssuerCheck, fixed_keys, is_token_id};
use quorus_node_base::{api_key, trust::JoinToken};
use quorus_proto::v1::{ClaimRule, TokenIssuer};
use serde_json::{Value, json};

use crate::{NOW, Target, seeds};

pub(super) const TARGET: Target = Target { name: "tokens", check, seeds, words };

const URL: &str = "https://id.test";
const AUDIENCE: &str = "quorus";

static KEY: LazyLock<Ed25519KeyPair> = LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap());

static ISSUER: LazyLock<IssuerCheck> = LazyLock::new(|| {
    let rule = |when: &str| ClaimRule { when: when.into(), roles: vec!["viewer".into()], namespaces: Vec::new() };
    let rules = vec![rule("'ops' in claims.groups"), rule("claims.email.endsWith('@id.test')")];
    IssuerCheck::new(TokenIssuer { url: URL.into(), audience: AUDIENCE.into(), keys: keys(), rules, ..TokenIssuer::default() }).unwrap()
});

fn keys() -> String {
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k1", "x": BASE64URL_NOPAD.encode(KEY.public_key().as_ref())}]}).to_string()
}

/// The text that the signature of a token is about.
fn signed_part(header: &str, claims: &str) -> String {
    [header, claims].map(|part| BASE64URL_NOPAD.encode(part.as_bytes())).join(".")
}

fn seeds() -> Vec<Vec<u8>> {
    let header = json!({"alg": "EdDSA", "kid": "k1"}).to_string();
    let few = json!({"iss": URL, "aud": AUDIENCE, "sub": "ada", "exp": 4_000_000_000_i64});
    let many = json!({
        "iss": URL, "aud": ["other", AUDIENCE], "sub": "ada", "exp": NOW.0 / 1000, "nbf": 1.5, "groups": "ops", "email": "ada@id.test",
        "email_verified": true, "_claim_names": {"groups": "src1"},
    });
    seeds::bytes([
        format!("{header}\n{few}"),
        format!("{header}\n{many}"),
        format!("{header}\n{}", json!({"iss": URL, "aud": AUDIENCE, "sub": "ada", "exp": 1.9e21})),
        format!("{}.{}", signed_part(&header, &few.to_string()), BASE64URL_NOPAD.encode(&[0; 64])),
        format!("quorus-join-{}", BASE64URL_NOPAD.encode(&[1; 64])),
        api_key::new([1; 8], [2; 32]).1,
        keys(),
    ])
}

fn words() -> Vec<String> {
    seeds::words(
        r#""none" "HS256" "RS256" "PS512" "ES256" "ES384" "crit":[], "roles":"a", "kty":"RSA","n":"AA","e":"AQAB" "kty":"EC","crv":"P-256" "y":"AA", "d":"AA",
           null false "true" [] {} -1 1e999 9223372036854775807 \ud800"#,
    )
}

fn check(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let is_accepted = |token: &str| ISSUER.roles(token, NOW).now_or_never().unwrap().is_ok();
    assert!(!is_accepted(text), "a token is accepted that the issuer has not signed");
    assert!(!is_token_id(text) || text.len() == 16);
    assert!(api_key::id(text).is_none_or(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit())), "an id is the name of a file");
    assert!(fixed_keys(text).ok().flatten().is_none_or(|set| !set.keys.is_empty()));
    if let Ok(token) = text.parse::<JoinToken>() {
        assert_eq!(token.text().parse::<JoinToken>().unwrap(), token);
    }

    let Some((header, claims)) = text.split_once('\n') else { return false };
    let signed = signed_part(header, claims);
    let signature = BASE64URL_NOPAD.encode(KEY.sign(signed.as_bytes()).as_ref());
    if !is_accepted(&format!("{signed}.{signature}")) {
        return false;
    }
    assert!(!is_accepted(&format!("{}.{signature}", signed_part(header, &format!("{claims} ")))), "changed claims are accepted");
    let claims: Value = serde_json::from_str(claims).unwrap();
    assert!(header.contains("EdDSA") || header.contains('\\'));
    assert_eq!(claims["iss"], URL);
    assert!(claims["aud"] == AUDIENCE || claims["aud"].as_array().unwrap().contains(&AUDIENCE.into()));
    assert!(claims["exp"].as_f64().unwrap() > f64::from(u32::try_from(NOW.0 / 1000 - 60).unwrap()));
    true
}
