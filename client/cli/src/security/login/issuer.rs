//! Requests to an OIDC issuer: logins with the device flow (RFC 8628) and PKCE (RFC 7636), the renewal of tokens,
//! and their revocation (RFC 7009).
//!
//! The crate `oauth2` 5.0 would save no code. It has no discovery, no ID tokens and no PKCE in the device flow. Its
//! errors lack the HTTP status, which tells a busy issuer from one that refuses.

use std::{error::Error as _, time::Duration};

use bytes::Bytes;
use chrono::{DateTime, Utc};
use data_encoding::BASE64URL_NOPAD;
use quorus_sdk::{exit_code, v1::LoginIssuer};
use reqwest::{
    Client, RequestBuilder, StatusCode,
    header::{CONTENT_TYPE, RETRY_AFTER},
    redirect::Policy,
};
use serde::{Deserialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep};

use super::stored::{ClientId, Login, Renewal};
use crate::{
    base::Failure,
    output::{term, text::span},
};

const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// Pause between two requests for the token, in seconds, unless the issuer sets another one (RFC 8628).
const ASK_EVERY: u64 = 5;
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The longest pause that an issuer can ask for.
const PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// The configuration that an issuer publishes (OpenID Connect Discovery).
#[derive(Deserialize)]
struct Description {
    issuer: String,
    device_authorization_endpoint: Option<String>,
    token_endpoint: String,
    revocation_endpoint: Option<String>,
    #[serde(default)]
    scopes_supported: Vec<String>,
}

#[derive(Deserialize)]
struct Device {
    device_code: String,
    user_code: String,
    #[serde(alias = "verification_url")]
    verification_uri: String,
    verification_uri_complete: Option<String>,
    expires_in: u64,
    interval: Option<u64>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: Option<String>,
    refresh_token: Option<String>,
}

/// Why a request to an issuer failed.
pub(super) enum Problem {
    /// The issuer is busy, or sent no answer that can be read. The next try may succeed.
    Silent(String),
    /// The issuer is busy, and has said when the next try may come.
    Later { why: String, after: Duration },
    /// The issuer refused the request, with a code for programs and a text for people (RFC 6749, section 5.2).
    Refused { code: String, why: String },
}

impl Problem {
    /// The text for people.
    fn why(self) -> String {
        let (Self::Silent(why) | Self::Later { why, .. } | Self::Refused { why, .. }) = self;
        why
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        match problem {
            Problem::Silent(why) | Problem::Later { why, .. } => Self::new(exit_code::UNAVAILABLE, why),
            Problem::Refused { why, .. } => Self::new(exit_code::DENIED, format!("the issuer refuses the login: {why}")),
        }
    }
}

/// Lets a person log in at an issuer.
pub(super) async fn log_in(issuer: &LoginIssuer) -> Result<Login, Failure> {
    let http = http()?;
    let description = describe(&http, issuer).await?;
    let Some(begin) = &description.device_authorization_endpoint else {
        let failure = Failure::error(format!("{} does not support the device flow (RFC 8628)", issuer.url));
        return Err(failure.hint("enable the device flow there, or set QUORUS_KEY to a token that you got in another way"));
    };
    let client = ClientId { id: issuer.client_id.clone(), secret: issuer.client_secret.clone() };
    let scope = quorus_language::login_scopes(&issuer.scopes, &description.scopes_supported);
    // Keycloak can require PKCE in the device flow. Issuers that don't know these fields must ignore them (RFC 6749).
    let verifier = BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>());
    let challenge = BASE64URL_NOPAD.encode(&Sha256::digest(verifier.as_bytes()));
    let fields = [("scope", scope.as_str()), ("code_challenge", challenge.as_str()), ("code_challenge_method", "S256")];
    let device: Device = post(&http, begin, &client, &fields).await.map_err(|problem| {
        let is_refused = matches!(problem, Problem::Refused { .. });
        let hint = format!(
            "the issuer has to allow the client `{}` the device flow and these scopes: {scope}. The access rules `{}` can name others",
            client.id, issuer.name
        );
        Failure::from(problem).hint(if is_refused { hint } else { String::new() })
    })?;
    let page = device.verification_uri_complete.as_ref().unwrap_or(&device.verification_uri);
    // The login can't continue without this line, so `--quiet` does not hide it.
    term::note(&format!("open {page} and check that it shows the code {}\n", device.user_code));
    let tokens = wait(&http, &description.token_endpoint, &client, &device, &verifier).await?;
    let Some(token) = tokens.id_token else { return Err(Failure::error("the issuer sent no `id_token`")) };
    let token_endpoint = description.token_endpoint.clone();
    let renewal = tokens.refresh_token.map(|refresh_token| Renewal { refresh_token, token_endpoint, client, scope, not_before: None });
    Ok(Login { token, renewal })
}

/// Gets the next token of a login.
pub(super) async fn renew(renewal: &Renewal) -> Result<Login, Problem> {
    let http = http().map_err(|failure| Problem::Silent(failure.text()))?;
    let mut renewal = Renewal { not_before: None, ..renewal.clone() };
    let mut answer = refresh(&http, &renewal).await;
    if !renewal.scope.is_empty() && matches!(&answer, Err(Problem::Refused { code, .. }) if code == "invalid_scope") {
        // The issuer has granted only some of the scopes. A request without any stands for those.
        renewal.scope.clear();
        answer = refresh(&http, &renewal).await;
    }
    let tokens = answer?;
    let missing = || Problem::Refused { code: String::new(), why: "it sent no `id_token`".to_owned() };
    let token = tokens.id_token.ok_or_else(missing)?;
    // Some issuers replace the refresh token with each renewal. Others send none, and the old one stays valid.
    if let Some(next) = tokens.refresh_token {
        renewal.refresh_token = next;
    }
    Ok(Login { token, renewal: Some(renewal) })
}

async fn refresh(http: &Client, renewal: &Renewal) -> Result<Tokens, Problem> {
    let mut fields = vec![("grant_type", "refresh_token"), ("refresh_token", renewal.refresh_token.as_str())];
    // Some issuers send an ID token only if the request has the scope `openid`.
    if !renewal.scope.is_empty() {
        fields.push(("scope", renewal.scope.as_str()));
    }
    post(http, &renewal.token_endpoint, &renewal.client, &fields).await
}

/// Revokes a refresh token at the issuer with this URL. The error says why it stays valid.
pub(super) async fn revoke(url: &str, renewal: &Renewal) -> Result<(), String> {
    let http = http().map_err(|failure| failure.text())?;
    let address = description_address(url);
    let description: Description = read(http.get(&address), &address).await.map_err(Problem::why)?;
    let address = description.revocation_endpoint.ok_or_else(|| format!("{url} does not support revocation (RFC 7009)"))?;
    let fields = [("token", renewal.refresh_token.as_str()), ("token_type_hint", "refresh_token")];
    send(form_request(&http, &address, &renewal.client, &fields), &address).await.map_err(Problem::why)?;
    Ok(())
}

fn description_address(url: &str) -> String {
    format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'))
}

async fn describe(http: &Client, issuer: &LoginIssuer) -> Result<Description, Failure> {
    let address = description_address(&issuer.url);
    let within = |problem: Problem| Failure::from(problem).within(&format!("the issuer {}", issuer.name));
    let description: Description = read(http.get(&address), &address).await.map_err(within)?;
    if description.issuer == issuer.url {
        return Ok(description);
    }
    // The cluster compares this text with the `iss` of tokens.
    let message = format!("{address} describes another issuer than the cluster expects: {}", description.issuer);
    Err(Failure::error(message).hint(format!("an administrator corrects `spec.issuer.url` in the access rules `{}`", issuer.name)))
}

/// Asks the issuer for the tokens until the user has logged in.
async fn wait(http: &Client, address: &str, client: &ClientId, device: &Device, verifier: &str) -> Result<Tokens, Failure> {
    let fields = [("grant_type", DEVICE_GRANT), ("device_code", device.device_code.as_str()), ("code_verifier", verifier)];
    let until = Instant::now() + Duration::from_secs(device.expires_in);
    let mut pause = Duration::from_secs(device.interval.unwrap_or(ASK_EVERY));
    let mut silence = None;
    while Instant::now() < until {
        sleep(pause).await;
        match post(http, address, client, &fields).await {
            Ok(tokens) => return Ok(tokens),
            Err(Problem::Refused { code, .. }) if code == "authorization_pending" => silence = None,
            Err(Problem::Refused { code, .. }) if code == "slow_down" => pause += Duration::from_secs(ASK_EVERY),
            Err(refused @ Problem::Refused { .. }) => return Err(refused.into()),
            Err(silent @ Problem::Silent(_)) => {
                pause += Duration::from_secs(ASK_EVERY);
                silence = Some(silent);
            }
            Err(Problem::Later { why, after }) => {
                sleep(after.saturating_sub(pause).min(until.saturating_duration_since(Instant::now()))).await;
                silence = Some(Problem::Silent(why));
            }
        }
    }
    Err(silence.map_or_else(|| Failure::new(exit_code::TIMED_OUT, "nobody has logged in in time"), Failure::from))
}

fn http() -> Result<Client, Failure> {
    // This fails if the process has already chosen a cryptography provider. That one is as good.
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let built = Client::builder().timeout(ANSWER_WITHIN).redirect(Policy::none()).build();
    built.map_err(|error| Failure::error(format!("can't call issuers: {error}")))
}

/// Posts a form to the issuer, and reads the answer.
async fn post<T: DeserializeOwned>(http: &Client, address: &str, client: &ClientId, fields: &[(&str, &str)]) -> Result<T, Problem> {
    read(form_request(http, address, client, fields), address).await
}

/// A request with a form. It consists of `fields` and the client's id.
fn form_request(http: &Client, address: &str, client: &ClientId, fields: &[(&str, &str)]) -> RequestBuilder {
    let secret = Some(("client_secret", client.secret.as_str())).filter(|(_, secret)| !secret.is_empty());
    let fields: Vec<_> = fields.iter().copied().chain([("client_id", client.id.as_str())]).chain(secret).collect();
    http.post(address).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form(&fields))
}

async fn read<T: DeserializeOwned>(request: RequestBuilder, address: &str) -> Result<T, Problem> {
    let body = send(request, address).await?;
    serde_json::from_slice(&body).map_err(|error| Problem::Silent(format!("{address} sent something unexpected: {error}")))
}

/// Sends a request, and returns the body of a successful answer.
async fn send(request: RequestBuilder, address: &str) -> Result<Bytes, Problem> {
    #[derive(Deserialize)]
    struct Refused {
        error: String,
        error_description: Option<String>,
    }
    let silent = |error: reqwest::Error| Problem::Silent(format!("{address}: {}", cause(&error)));
    let answer = request.send().await.map_err(silent)?;
    let status = answer.status();
    let after = answer.headers().get(RETRY_AFTER).and_then(|value| retry_after(value.to_str().ok()?));
    let body = answer.bytes().await.map_err(silent)?;
    // With these statuses, the next try may succeed, whatever the body says.
    let may_pass = status.is_server_error() || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
    if let Some(after) = after.filter(|_| may_pass) {
        return Err(Problem::Later { why: format!("{address} answers {status}, and asks for a pause of {}", span(after)), after });
    }
    if !may_pass && let Ok(Refused { error: code, error_description }) = serde_json::from_slice(&body) {
        let why = error_description.unwrap_or_else(|| code.clone());
        let is_busy = matches!(code.as_str(), "temporarily_unavailable" | "server_error");
        return Err(if is_busy { Problem::Silent(format!("{address}: {why}")) } else { Problem::Refused { code, why } });
    }
    if !status.is_success() {
        return Err(Problem::Silent(format!("{address} answers {status}")));
    }
    Ok(body)
}

/// Reads the header `Retry-After`, which has seconds or a date.
fn retry_after(text: &str) -> Option<Duration> {
    let until_date = || Some((DateTime::parse_from_rfc2822(text).ok()?.to_utc() - Utc::now()).to_std().unwrap_or_default());
    Some(text.parse().ok().map(Duration::from_secs).or_else(until_date)?.min(PAUSE_MAX))
}

/// The innermost cause of an error, such as `Connection refused`. The error itself only says that the request failed.
fn cause(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.last().map_or_else(|| error.to_string(), |cause| cause.to_string())
}

/// Encodes fields as `application/x-www-form-urlencoded`.
fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_is_encoded() {
        assert_eq!(form(&[("scope", "openid email"), ("a", "b&c")]), "scope=openid+email&a=b%26c");
    }

    #[test]
    fn a_pause_is_seconds_or_a_date_and_has_a_limit() {
        assert_eq!(retry_after("30"), Some(Duration::from_secs(30)));
        assert_eq!(retry_after("Fri, 01 Jan 2100 00:00:00 GMT"), Some(PAUSE_MAX));
        assert_eq!(retry_after("soon"), None);
    }
}
