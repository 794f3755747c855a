//! Verifies tokens of OIDC issuers.
//!
//! Everything that a token says of itself is checked against what an administrator has said of its issuer: the issuer
//! has to be known, the audience has to be this cluster, and the algorithm has to be one with public keys.

use std::sync::Arc;

use jsonwebtoken::{DecodingKey, Validation, dangerous, decode, decode_header, errors::ErrorKind, jwk::JwkSet};
use quorus_engine::Timestamp;
use serde_json::Value;

use crate::{
    issuer_keys::IssuerKeys,
    rules::{Issuer, Rules},
    signatures,
};

/// Difference of clocks that is tolerated, in seconds.
const LEEWAY_SECONDS: u64 = 30;
/// The claim that names the subject, if the administrator names none.
const SUBJECT: &str = "sub";

/// A token that was verified.
#[derive(Debug)]
pub(super) struct Verified {
    /// Who issued the token.
    pub(super) issuer: Arc<Issuer>,
    /// The person or program that the token identifies.
    pub(super) subject: String,
    /// All claims of the token.
    pub(super) claims: Arc<Value>,
    /// When the token expires.
    pub(super) expires: Timestamp,
}

/// Verifies a token. The error says what is wrong with it, without the content, and what to do.
pub(super) async fn verify(token: &str, rules: &Rules, keys: &Arc<IssuerKeys>) -> Result<Verified, String> {
    signatures::install();
    // An unknown algorithm, such as `none`, can't be read.
    let header = decode_header(token).map_err(
        |_| "the credential is neither a key, which begins with `quorus_`, nor a token whose algorithm is accepted: run `quorus login`",
    )?;
    if !signatures::ALGORITHMS.contains(&header.alg) {
        return Err(format!("tokens with the algorithm {:?} are not accepted: the issuer has to sign with RS256 or ES256", header.alg));
    }
    // The OIDC issuer is only looked up here. `check` verifies that the token is from it.
    let claims: Value = dangerous::insecure_decode_claims(token).map_err(|_| "the token is malformed")?;
    let issuer = rules.issuer(&claims).ok_or(
        "this cluster does not know the issuer of the token: its `iss` has to equal the `url` in access rules to the last character",
    )?;
    let keys = keys.of(&issuer.spec.url, header.kid.as_deref()).await;
    check(token, issuer, &keys)
}

fn check(token: &str, issuer: &Arc<Issuer>, keys: &JwkSet) -> Result<Verified, String> {
    let header = decode_header(token).map_err(|_| "the token is malformed")?;
    let named = match &header.kid {
        Some(id) => keys.find(id),
        // A token that names no key can only be verified if the issuer has a single key.
        None => Some(&keys.keys).filter(|keys| keys.len() == 1).and_then(|keys| keys.first()),
    };
    let key = named.ok_or("this node does not have the issuer's key for the token: its log says if it can't fetch the issuer's keys")?;
    let key = DecodingKey::from_jwk(key).map_err(|_| "the issuer's key of the token can't be used")?;
    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[&issuer.spec.url]);
    validation.set_audience(&[&issuer.spec.audience]);
    validation.set_required_spec_claims(&["exp", "iss", "aud"]);
    validation.validate_nbf = true;
    validation.leeway = LEEWAY_SECONDS;
    let claims = decode::<Value>(token, &key, &validation).map_err(|error| reason(error.kind(), issuer))?.claims;
    let claim = Some(issuer.spec.subject_claim.as_str()).filter(|claim| !claim.is_empty()).unwrap_or(SUBJECT);
    let subject = claims[claim].as_str().filter(|subject| !subject.is_empty());
    let missing = || {
        let name = &issuer.name;
        format!(
            "the token has no claim `{claim}`: the issuer has to put it into ID tokens, or the access rules `{name}` name another `subject_claim`"
        )
    };
    let subject = subject.ok_or_else(missing)?.to_owned();
    // An email address that the issuer has not verified may belong to another person.
    if claim == "email" && claims["email_verified"] == Value::Bool(false) {
        return Err("the issuer has not verified the email address in the token".to_owned());
    }
    let expires = claims["exp"].as_i64().ok_or("the `exp` of the token is no whole number")?;
    let expires = Timestamp(expires.saturating_mul(1000));
    Ok(Verified { issuer: issuer.clone(), subject, claims: Arc::new(claims), expires })
}

fn reason(error: &ErrorKind, issuer: &Issuer) -> String {
    let reason = match error {
        ErrorKind::ExpiredSignature => "the token has expired: get another one with `quorus login`",
        ErrorKind::ImmatureSignature => "the token is not valid yet: compare the clocks of the issuer and of this node",
        ErrorKind::InvalidAudience => {
            let Issuer { name, spec, .. } = issuer;
            return format!("the token is for another program: the access rules `{name}` want `{}` in its `aud`", spec.audience);
        }
        ErrorKind::InvalidIssuer => "the token is from another issuer",
        ErrorKind::MissingRequiredClaim(_) => "the token lacks `exp`, `iss` or `aud`",
        ErrorKind::InvalidSignature => "the signature of the token is wrong",
        _ => "the token is not valid",
    };
    reason.to_owned()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        rand::SystemRandom,
        signature::{Ed25519KeyPair, KeyPair as _},
    };
    use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
    use quorus_node_state::system::{AccessBook, Entered};
    use quorus_proto::v1::{Access, AccessSpec, TokenIssuer};
    use serde_json::json;

    use super::*;

    const URL: &str = "https://id.test";
    const FAR: i64 = 4_000_000_000;

    struct Signer(Ed25519KeyPair);

    impl Signer {
        fn new() -> Self {
            let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
            Self(Ed25519KeyPair::from_pkcs8(document.as_ref()).unwrap())
        }

        fn keys(&self) -> JwkSet {
            let x = URL_SAFE_NO_PAD.encode(self.0.public_key().as_ref());
            serde_json::from_value(json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k1", "alg": "EdDSA", "x": x}]})).unwrap()
        }

        fn sign(&self, claims: &Value) -> String {
            let head = json!({"alg": "EdDSA", "kid": "k1", "typ": "JWT"});
            let text = format!("{}.{}", URL_SAFE_NO_PAD.encode(head.to_string()), URL_SAFE_NO_PAD.encode(claims.to_string()));
            format!("{text}.{}", URL_SAFE_NO_PAD.encode(self.0.sign(text.as_bytes())))
        }
    }

    fn rules() -> Rules {
        let issuer = TokenIssuer { url: URL.into(), audience: "quorus".into(), ..TokenIssuer::default() };
        let entry = Access { spec: Some(AccessSpec { grants: Vec::new(), issuer: Some(issuer) }), ..Access::default() };
        Rules::new(AccessBook { rules: [("corp".into(), Entered { entry, ..Entered::default() })].into(), ..AccessBook::default() }.into())
    }

    async fn verdict(signer: &Signer, token: &str) -> Result<String, String> {
        let keys = Arc::new(IssuerKeys::default());
        keys.learn(URL, signer.keys());
        verify(token, &rules(), &keys).await.map(|verified| format!("{}:{}", verified.issuer.name, verified.subject))
    }

    #[tokio::test]
    async fn a_valid_token_names_somebody() {
        let signer = Signer::new();
        let claims = json!({"iss": URL, "aud": "quorus", "sub": "ada", "exp": FAR});
        assert_eq!(verdict(&signer, &signer.sign(&claims)).await.as_deref(), Ok("corp:ada"));
        let several = json!({"iss": URL, "aud": ["other", "quorus"], "sub": "ada", "exp": FAR});
        assert!(verdict(&signer, &signer.sign(&several)).await.is_ok());
    }

    #[tokio::test]
    async fn a_token_that_does_not_fit_is_refused() {
        let signer = Signer::new();
        let right = json!({"iss": URL, "aud": "quorus", "sub": "ada", "exp": FAR});
        for (claim, value, why) in [
            ("exp", json!(1000), "has expired"),
            ("exp", Value::Null, "lacks"),
            ("nbf", json!(FAR), "not valid yet"),
            ("aud", json!("other"), "another program"),
            ("aud", Value::Null, "lacks"),
            ("iss", json!("https://evil.test"), "does not know the issuer"),
            ("sub", json!(""), "no claim `sub`"),
        ] {
            let mut claims = right.clone();
            claims[claim] = value;
            let refused = verdict(&signer, &signer.sign(&claims)).await.unwrap_err();
            assert!(refused.contains(why), "{claim}: {refused}");
        }
        let forged = Signer::new().sign(&right);
        assert!(verdict(&signer, &forged).await.unwrap_err().contains("signature"));
    }

    #[tokio::test]
    async fn tokens_without_a_signature_or_with_a_shared_secret_are_refused() {
        let signer = Signer::new();
        let claims = URL_SAFE_NO_PAD.encode(json!({"iss": URL, "aud": "quorus", "sub": "ada", "exp": FAR}).to_string());
        for algorithm in ["none", "HS256", "HS512"] {
            let head = URL_SAFE_NO_PAD.encode(json!({"alg": algorithm, "kid": "k1"}).to_string());
            for signature in ["", "AAAA"] {
                let refused = verdict(&signer, &format!("{head}.{claims}.{signature}")).await.unwrap_err();
                assert!(refused.contains("accepted"), "{algorithm}: {refused}");
            }
        }
        assert!(verdict(&signer, "no token").await.is_err());
    }
}
