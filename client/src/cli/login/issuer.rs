//! Requests to an OIDC issuer: logins with the device flow (RFC 8628), and the renewal of tokens.

use std::{error::Error as _, time::Duration};

use quorus_client::{exit_code, v1::LoginIssuer};
use reqwest::{Client, RequestBuilder, header::CONTENT_TYPE, redirect::Policy};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep};

use super::stored::{ClientId, Login, Renewal};
use crate::cli::{failure::Failure, term};

const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// Pause between two requests for the token, in seconds, unless the issuer sets another one (RFC 8628).
const ASK_EVERY: u64 = 5;
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The configuration that an issuer publishes (OpenID Connect Discovery).
#[derive(Deserialize)]
struct Description {
    issuer: String,
    device_authorization_endpoint: Option<String>,
    token_endpoint: String,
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
    /// The issuer sent no answer, or one that can't be read. The next try may succeed.
    Silent(String),
    /// The issuer refused the request, with a code for programs and a text for people (RFC 6749, section 5.2).
    Refused { code: String, why: String },
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        match problem {
            Problem::Silent(why) => Self::new(exit_code::UNAVAILABLE, why),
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
    let scope = quorus_spec::login_scopes(&issuer.scopes, &description.scopes_supported);
    let device: Device = post(&http, begin, &client, &[("scope", scope.as_str())]).await.map_err(|problem| {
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
    let tokens = wait(&http, &description.token_endpoint, &client, &device).await?;
    let Some(token) = tokens.id_token else { return Err(Failure::error("the issuer sent no `id_token`")) };
    let renewal =
        tokens.refresh_token.map(|refresh_token| Renewal { refresh_token, token_endpoint: description.token_endpoint.clone(), client });
    Ok(Login { token, renewal })
}

/// Gets the next token of a login.
pub(super) async fn renew(renewal: &Renewal) -> Result<Login, Problem> {
    let http = http().map_err(|failure| Problem::Silent(failure.text()))?;
    let fields = [("grant_type", "refresh_token"), ("refresh_token", renewal.refresh_token.as_str())];
    let tokens: Tokens = post(&http, &renewal.token_endpoint, &renewal.client, &fields).await?;
    let missing = || Problem::Refused { code: String::new(), why: "it sent no `id_token`".to_owned() };
    let token = tokens.id_token.ok_or_else(missing)?;
    // Some issuers replace the refresh token with each renewal. Others send none, and the old one stays valid.
    let refresh_token = tokens.refresh_token.unwrap_or_else(|| renewal.refresh_token.clone());
    Ok(Login { token, renewal: Some(Renewal { refresh_token, ..renewal.clone() }) })
}

async fn describe(http: &Client, issuer: &LoginIssuer) -> Result<Description, Failure> {
    let address = format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/'));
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
async fn wait(http: &Client, address: &str, client: &ClientId, device: &Device) -> Result<Tokens, Failure> {
    let until = Instant::now() + Duration::from_secs(device.expires_in);
    let mut pause = Duration::from_secs(device.interval.unwrap_or(ASK_EVERY));
    let mut silence = None;
    while Instant::now() < until {
        sleep(pause).await;
        match post(http, address, client, &[("grant_type", DEVICE_GRANT), ("device_code", device.device_code.as_str())]).await {
            Ok(tokens) => return Ok(tokens),
            Err(Problem::Refused { code, .. }) if code == "authorization_pending" => silence = None,
            Err(Problem::Refused { code, .. }) if code == "slow_down" => pause += Duration::from_secs(ASK_EVERY),
            Err(refused @ Problem::Refused { .. }) => return Err(refused.into()),
            Err(silent @ Problem::Silent(_)) => {
                pause += Duration::from_secs(ASK_EVERY);
                silence = Some(silent);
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

/// Posts a form to the issuer. It consists of `fields` and the client's id.
async fn post<T: DeserializeOwned>(http: &Client, address: &str, client: &ClientId, fields: &[(&str, &str)]) -> Result<T, Problem> {
    let secret = Some(("client_secret", client.secret.as_str())).filter(|(_, secret)| !secret.is_empty());
    let fields: Vec<_> = fields.iter().copied().chain([("client_id", client.id.as_str())]).chain(secret).collect();
    read(http.post(address).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form(&fields)), address).await
}

async fn read<T: DeserializeOwned>(request: RequestBuilder, address: &str) -> Result<T, Problem> {
    #[derive(Deserialize)]
    struct Refused {
        error: String,
        error_description: Option<String>,
    }
    let silent = |error: reqwest::Error| Problem::Silent(format!("{address}: {}", cause(&error)));
    let answer = request.send().await.map_err(silent)?;
    let status = answer.status();
    let body = answer.bytes().await.map_err(silent)?;
    // With a status such as 503, the next try may succeed, whatever the body says.
    if !status.is_server_error()
        && let Ok(Refused { error: code, error_description }) = serde_json::from_slice(&body)
    {
        return Err(Problem::Refused { why: error_description.unwrap_or_else(|| code.clone()), code });
    }
    if !status.is_success() {
        return Err(Problem::Silent(format!("{address} answers {status}")));
    }
    serde_json::from_slice(&body).map_err(|error| Problem::Silent(format!("{address} sent something unexpected: {error}")))
}

/// The innermost cause of an error, such as `Connection refused`. The error itself only says that the request failed.
fn cause(error: &reqwest::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = cause.to_string();
        next = cause.source();
    }
    text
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
}
