//! Signs the JWT with which an OAuth client proves that it has its private key (RFC 7523, section 2.2).

use aws_lc_rs::{
    digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest},
    rand::{self, SystemRandom},
    signature::{RSA_PKCS1_SHA256, RsaKeyPair},
};
use data_encoding::BASE64URL_NOPAD;
use reqwest::Url;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use serde_json::json;

use super::{Text, oauth::Client};
use crate::executors::attempt::Fault;

/// The `client_assertion_type`.
pub(super) const TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// Auth0 accepts no longer one.
const LIFETIME_SECONDS: i64 = 300;

/// `now` is in seconds since 1970.
pub(super) fn sign(client: &Client, token_url: &Url, now: i64) -> Result<String, Fault> {
    let pem = client.private_key.as_ref().and_then(Text::given).unwrap_or_default();
    let key = match PrivateKeyDer::from_pem_slice(pem.as_bytes()) {
        Ok(PrivateKeyDer::Pkcs1(key)) => RsaKeyPair::from_der(key.secret_pkcs1_der()).ok(),
        Ok(PrivateKeyDer::Pkcs8(key)) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok(),
        _ => None,
    };
    let key = key.ok_or_else(|| Fault::invalid("`private_key` must be an RSA key of at least 2048 bits, in PEM and without a password"))?;

    let mut header = json!({"alg": "RS256", "typ": "JWT"});
    if let Some(id) = client.key_id.given() {
        header["kid"] = id.into();
    }
    if let Some(pem) = client.certificate.given() {
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes());
        let certificate = certificate.map_err(|_| Fault::invalid("`certificate` must be in PEM, with the line BEGIN CERTIFICATE"))?;
        for (name, algorithm) in [("x5t", &SHA1_FOR_LEGACY_USE_ONLY), ("x5t#S256", &SHA256)] {
            header[name] = BASE64URL_NOPAD.encode(digest(algorithm, &certificate).as_ref()).into();
        }
    }
    let unable = |_| Fault::new("QuorusHttpUnable", "the node can't sign the assertion for the login").nothing_done();
    let mut id = [0; 16];
    rand::fill(&mut id).map_err(unable)?;
    let claims = json!({
        "iss": client.client_id.0, "sub": client.client_id.0, "aud": client.assertion_audience.given().unwrap_or(token_url.as_str()),
        "jti": BASE64URL_NOPAD.encode(&id), "iat": now, "nbf": now, "exp": now + LIFETIME_SECONDS,
    });
    let text = [header, claims].map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".");
    let mut signature = vec![0; key.public_modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature).map_err(unable)?;
    Ok(format!("{text}.{}", BASE64URL_NOPAD.encode(&signature)))
}
