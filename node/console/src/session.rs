//! The cookies of a login.
//!
//! The cookies contain the credential itself, and no node stores anything. So a login is valid on every node that the
//! browser reaches under the same host name. Each request checks the credential again, so a revocation takes effect
//! at once.
//!
//! The cookies have no `Path`. So the browser sends them to all pages of the console, under whatever path a proxy
//! serves it. All cookies are `Secure`, because a secure cluster only accepts encrypted connections. Scripts can't
//! read the credential (`HttpOnly`), and forms of other sites are sent without it (`SameSite`).

use axum::http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{AUTHORIZATION, COOKIE, SET_COOKIE},
};
use jsonwebtoken::dangerous;
use quorus_node_access::Tokens;
use serde_json::Value;

use crate::params::Params;

/// The names of the cookies with the credential. Browsers limit a cookie to 4 KiB, and the tokens of people in many
/// groups are longer, so the credential is split.
const CREDENTIAL: [&str; 4] = ["quorus-1", "quorus-2", "quorus-3", "quorus-4"];
/// The largest part of the credential in one cookie, in bytes.
const PART_BYTES: usize = 3500;
/// The name of the cookie with the OIDC issuer and the refresh token.
const RENEWAL: &str = "quorus-renewal";
/// The name of the cookie with the time at which the token expires, in seconds since 1970. It exists only if the
/// token can be renewed. The script `login.js` reads it.
const UNTIL: &str = "quorus-until";
/// The name of the cookie that a login at an OIDC issuer needs when the issuer redirects the browser back.
const ATTEMPT: &str = "quorus-login";
/// Time limit for a login at the OIDC issuer, in seconds.
const ATTEMPT_SECONDS: u32 = 900;

/// Cookies, as headers of a response.
pub(super) type Cookies = Vec<(HeaderName, String)>;

/// The credential of a request. If a proxy in front of the console sends one, it takes precedence over the cookies.
pub(super) fn credential(headers: &HeaderMap) -> Option<HeaderValue> {
    sent(headers).or_else(|| HeaderValue::from_str(&format!("Bearer {}", stored(headers)?)).ok())
}

/// True if the credential comes from a login at the console, and not from a proxy.
pub(super) fn is_open(headers: &HeaderMap) -> bool {
    sent(headers).is_none() && stored(headers).is_some()
}

/// The credential in the header `Authorization`. Other schemes than `Bearer`, such as `Basic`, are meant for a proxy.
fn sent(headers: &HeaderMap) -> Option<HeaderValue> {
    let is_bearer = |value: &&HeaderValue| {
        value.to_str().ok().and_then(|text| text.split_once(' ')).is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
    };
    headers.get(AUTHORIZATION).filter(is_bearer).cloned()
}

/// The credential in the cookies.
fn stored(headers: &HeaderMap) -> Option<String> {
    let parts: String = CREDENTIAL.into_iter().map_while(|name| cookie(headers, name)).collect();
    Some(parts).filter(|credential| !credential.is_empty())
}

/// The value of a cookie. `None` if it is empty or not there.
pub(super) fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let all = headers.get_all(COOKIE).into_iter().filter_map(|value| value.to_str().ok()).flat_map(|text| text.split(';'));
    let mut pairs = all.filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(known, _)| *known == name).map(|(_, value)| value).filter(|value| !value.is_empty())
}

/// Cookies that store a credential. `None` if it is too long.
pub(super) fn begin(credential: &str) -> Option<Cookies> {
    let mut parts = credential.as_bytes().chunks(PART_BYTES).map(String::from_utf8_lossy);
    let cookies = CREDENTIAL.into_iter().map(|name| set(name, &parts.next().unwrap_or_default())).collect();
    parts.next().is_none().then_some(cookies)
}

/// Cookies that store the tokens of an OIDC issuer. `old` is the previous refresh token: it stays valid if the issuer
/// has sent no new one.
pub(super) fn begin_at(issuer: &str, tokens: &Tokens, old: Option<&str>) -> Option<Cookies> {
    let mut cookies = begin(&tokens.id_token)?;
    cookies.push(set(ATTEMPT, ""));
    let renewal = tokens.refresh_token.as_deref().or(old).zip(ends(&tokens.id_token));
    let renewal = renewal.map(|(token, ends)| (Params::default().with("issuer", issuer).with("token", token).text(), ends));
    match renewal.filter(|(renewal, _)| renewal.len() <= PART_BYTES) {
        Some((renewal, ends)) => cookies.extend([set(RENEWAL, &renewal), (SET_COOKIE, format!("{UNTIL}={ends}; Secure; SameSite=Lax"))]),
        None => cookies.extend(end_renewal()),
    }
    Some(cookies)
}

/// The name of the OIDC issuer and the refresh token, from the cookies.
pub(super) fn renewal(headers: &HeaderMap) -> Option<(String, String)> {
    let renewal = Params::parse(cookie(headers, RENEWAL)?);
    Some((renewal.get("issuer").to_owned(), renewal.get("token").to_owned()))
}

/// Cookies that delete the refresh token. The login then ends with the current token.
pub(super) fn end_renewal() -> Cookies {
    vec![set(RENEWAL, ""), set(UNTIL, "")]
}

/// Cookies that log the visitor out.
pub(super) fn end() -> Cookies {
    CREDENTIAL.into_iter().map(|name| set(name, "")).chain(end_renewal()).collect()
}

/// The cookie that stores `attempt` while the browser is at the OIDC issuer.
pub(super) fn leave(attempt: &Params) -> Cookies {
    let (name, value) = set(ATTEMPT, &attempt.text());
    vec![(name, format!("{value}; Max-Age={ATTEMPT_SECONDS}"))]
}

/// Reads the values that [`leave`] has stored. Empty if there are none.
pub(super) fn left(headers: &HeaderMap) -> Params {
    Params::parse(cookie(headers, ATTEMPT).unwrap_or_default())
}

/// Sets a cookie that only the console can read. An empty value removes it.
fn set(name: &str, value: &str) -> (HeaderName, String) {
    // With `Lax` instead of `Strict`, visitors who follow a link from another site are logged in.
    let life = if value.is_empty() { "; Max-Age=0" } else { "" };
    (SET_COOKIE, format!("{name}={value}; HttpOnly; Secure; SameSite=Lax{life}"))
}

/// The time at which a token expires, in seconds since 1970.
fn ends(token: &str) -> Option<i64> {
    let claims: Value = dangerous::insecure_decode_claims(token).ok()?;
    claims["exp"].as_i64()
}

#[cfg(test)]
mod tests {
    use data_encoding::BASE64URL_NOPAD;

    use super::*;

    /// The request of a browser that has these cookies.
    fn request(cookies: &Cookies) -> HeaderMap {
        let pairs = cookies.iter().filter(|(_, cookie)| !cookie.contains("Max-Age=0")).filter_map(|(_, cookie)| cookie.split(';').next());
        let text = pairs.collect::<Vec<_>>().join("; ");
        [(COOKIE, HeaderValue::from_str(&text).unwrap())].into_iter().collect()
    }

    #[test]
    fn a_credential_of_any_usual_length_survives_the_browser() {
        for length in [1, 3500, 3501, 13_999] {
            let credential: String = ('a'..='z').cycle().take(length).collect();
            let headers = request(&begin(&credential).unwrap());
            assert_eq!(super::credential(&headers).unwrap().to_str().unwrap(), format!("Bearer {credential}"));
            assert!(is_open(&headers));
        }
        assert!(begin(&"x".repeat(14_001)).is_none());
        assert!(credential(&request(&end())).is_none());
    }

    #[test]
    fn the_credential_of_a_proxy_takes_precedence() {
        let mut headers = request(&begin("own").unwrap());
        headers.insert(AUTHORIZATION, HeaderValue::from_static("Basic cHJveHk="));
        assert_eq!((credential(&headers).unwrap().as_bytes(), is_open(&headers)), (b"Bearer own".as_slice(), true));
        headers.insert(AUTHORIZATION, HeaderValue::from_static("bearer other"));
        assert_eq!((credential(&headers).unwrap().as_bytes(), is_open(&headers)), (b"bearer other".as_slice(), false));
    }

    #[test]
    fn a_login_can_be_renewed_if_the_issuer_allows_it() {
        let payload = BASE64URL_NOPAD.encode(br#"{"exp": 1800000000}"#);
        let tokens = |refresh_token: Option<&str>| Tokens {
            id_token: format!("e30.{payload}.c2ln"),
            refresh_token: refresh_token.map(str::to_owned),
        };
        let known = |token: Option<&str>, old| renewal(&request(&begin_at("corp", &tokens(token), old).unwrap())).map(|(_, token)| token);
        assert_eq!(known(Some("a&b"), Some("old")).as_deref(), Some("a&b"));
        assert_eq!((known(None, Some("old")).as_deref(), known(None, None)), (Some("old"), None));
        let cookies = begin_at("corp", &tokens(Some("next")), None).unwrap();
        let told = cookies.iter().find(|(_, cookie)| cookie.starts_with("quorus-until=1800000000;")).unwrap();
        assert!(!told.1.contains("HttpOnly"), "the script has to read it");
        assert!(cookies.iter().all(|(_, cookie)| !cookie.contains("Path") && cookie.contains("; Secure")), "{cookies:?}");
    }
}
