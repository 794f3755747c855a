//! Verifies tokens of OIDC issuers.
//!
//! Everything that a token says of itself is checked against what an administrator has said of its issuer: the issuer
//! has to be known, the audience has to be this cluster, and the algorithm has to be one with public keys.
//! Keys come only from the issuer, never from a token's header. The crate `jsonwebtoken` reads them, and verifies
//! signatures. It does not read tokens, because it refuses those with ES512, and has its own clock.
//!
//! [`claims`] reads the claims of a verified token, and [`id`] has the ids by which tokens are revoked.

mod claims;
mod id;

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{
    DecodingKey,
    jwk::{JwkSet, PublicKeyUse},
};
use quorus_engine::Timestamp;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

pub use self::id::is_token_id;
use crate::{
    issuer_keys::IssuerKeys,
    rules::{Issuer, Rules},
    signatures::Algorithm,
};

/// The longest token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 64 * 1024;
/// Difference of clocks that is tolerated, in seconds.
const LEEWAY_SECONDS: i64 = 30;

/// A token that was verified.
#[derive(Debug)]
pub(super) struct Verified {
    /// Who issued the token.
    pub(super) issuer: Arc<Issuer>,
    /// The person or program that the token identifies.
    pub(super) subject: String,
    /// The id by which the token can be revoked.
    pub(super) id: String,
    /// The claims that rules may read.
    pub(super) claims: Arc<Value>,
    /// Why the token may give fewer roles than its owner expects.
    pub(super) notes: Vec<String>,
    /// When the token expires.
    pub(super) expires: Timestamp,
}

/// The parts of a token (RFC 7515), of which none is verified.
struct Token<'t> {
    /// The text that the signature is about: header and claims.
    signed: &'t str,
    header: Header,
    claims: Value,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that a reader must understand.
    crit: Option<Value>,
}

impl<'t> Token<'t> {
    fn read(text: &'t str) -> Option<Self> {
        fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
        }
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        Some(Self { signed, header: part(header)?, claims: part(claims)?, signature: URL_SAFE_NO_PAD.decode(signature).ok()? })
    }

    fn check_signature(&self, algorithm: Algorithm, issuer: &Issuer, keys: &JwkSet) -> Result<(), String> {
        let mut for_signatures = keys.keys.iter().filter(|key| key.common.public_key_use != Some(PublicKeyUse::Encryption));
        let named = match &self.header.kid {
            Some(id) => for_signatures.find(|key| key.common.key_id.as_ref() == Some(id)),
            // A token that names no key can only be verified if the issuer has a single key.
            None => for_signatures.next().filter(|_| for_signatures.next().is_none()),
        };
        let key = named.ok_or_else(|| match issuer.keys {
            Some(_) => {
                format!("the `keys` of the access rules `{}` lack the key of the token: apply the issuer's current keys", issuer.name)
            }
            None => "this node does not have the issuer's key for the token: its log says if it can't fetch the issuer's keys".to_owned(),
        })?;
        let key = DecodingKey::from_jwk(key).map_err(|_| "the issuer's key of the token can't be used")?;
        let is_signed = algorithm.verifies(&key, self.signed.as_bytes(), &self.signature);
        if is_signed { Ok(()) } else { Err("the signature of the token is wrong".to_owned()) }
    }
}

/// Verifies a token. The error says what is wrong with the token, without
/// the content, and what to do.
pub(super) async fn verify(text: &str, rules: &Rules, keys: &Arc<IssuerKeys>, now: Timestamp) -> Result<Verified, String> {
    if text.len() > TOKEN_BYTES_MAX {
        return Err(format!(
            "the token is longer than {TOKEN_BYTES_MAX} bytes: the issuer has to put fewer groups or other claims into it"
        ));
    }
    let token = Token::read(text).ok_or("the credential is neither a key, which begins with `quorus_`, nor a token: run `quorus login`")?;
    let algorithm = Algorithm::named(&token.header.alg)
        .ok_or("the algorithm of the token is not accepted: the issuer has to sign with a public key, such as RS256 or ES256")?;
    if token.header.crit.is_some() {
        return Err("the token needs an extension (`crit`) that this cluster does not know".to_owned());
    }
    let issuer = rules.issuer(&token.claims).ok_or(
        "this cluster does not know the issuer of the token: its `iss` has to equal the `url` in access rules to the last character",
    )?;
    let keys = match &issuer.keys {
        Some(fixed) => fixed.clone(),
        None => keys.of(&issuer.spec.url, token.header.kid.as_deref()).await,
    };
    token.check_signature(algorithm, issuer, &keys)?;
    let expires = check_validity(&token.claims, issuer, now)?;
    let id = id::of(&token);
    if rules.is_revoked(&id) || id::former(&token).iter().any(|former| rules.is_revoked(former)) {
        return Err(format!("this token was revoked: {}", remedy(issuer)));
    }
    let claims::Read { subject, claims, notes } = claims::read(token.claims, issuer)?;
    Ok(Verified { issuer: issuer.clone(), subject, id, claims: Arc::new(claims), notes, expires })
}

/// How the owner of a token gets the next one.
fn remedy(issuer: &Issuer) -> &'static str {
    let has_login = !issuer.spec.programs && !issuer.spec.client_id.is_empty();
    if has_login { "get another one with `quorus login`" } else { "get another one from its issuer" }
}

/// Checks that a token is valid now, and for this cluster. Returns when it expires.
fn check_validity(claims: &Value, issuer: &Issuer, now: Timestamp) -> Result<Timestamp, String> {
    if claims["exp"].is_null() || claims["aud"].is_null() {
        return Err("the token lacks `exp` or `aud`".to_owned());
    }
    let now = now.0 / 1000;
    // Times may have a fraction (RFC 7519).
    let expires = claims["exp"].as_f64().ok_or("the `exp` of the token is no number")? as i64;
    if expires < now - LEEWAY_SECONDS {
        return Err(format!("the token has expired: {}", remedy(issuer)));
    }
    if !claims["nbf"].is_null() && claims["nbf"].as_f64().ok_or("the `nbf` of the token is no number")? > (now + LEEWAY_SECONDS) as f64 {
        return Err("the token is not valid yet: compare the clocks of the issuer and of this node".to_owned());
    }
    if !issuer.is_meant_by(claims) {
        let wanted = issuer.audiences().collect::<Vec<_>>().join("` or `");
        return Err(format!("the token is for another program: the access rules `{}` want `{wanted}` in its `aud`", issuer.name));
    }
    Ok(Timestamp(expires.saturating_mul(1000)))
}

#[cfg(test)]
mod tests;
