//! The client credentials grant of OAuth 2 (RFC 6749, section 4.4).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_engine::url_encoded;
use reqwest::{Method, header::HeaderMap};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{NoAnswer, Text, address, authorize, basic};
use crate::executors::{
    answer::Reading,
    attempt::{Attempt, Fault},
    form,
    http::{default_header, wait_asked_for},
    outgoing::{self, Answer, Call},
    services::Services,
};

/// How many clients have a token in a node's memory.
const CLIENTS_MAX: usize = 1_000;
/// How long a token is used if its answer does not say when it ends.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(5 * 60);
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);
const ANSWER_MAX: usize = 64 * 1024;
/// How much of a server's reason a message repeats.
const SAID_CHARS_MAX: usize = 500;

/// All that a request for a token has. Only steps that agree in all of it share a token.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::executors) struct Client {
    token_url: String,
    client_id: Text,
    client_secret: Text,
    #[serde(default)]
    scopes: Vec<Text>,
    #[serde(default)]
    parameters: BTreeMap<String, Text>,
    #[serde(default)]
    credentials_in_body: bool,
}

/// The tokens of a node, by namespace, by whether private addresses are allowed, and by client.
#[derive(Default)]
pub(in crate::executors) struct Tokens(Mutex<BTreeMap<(String, bool, Client), Arc<Slot>>>);

/// It is locked during a login, so that many steps cause only one.
type Slot = tokio::sync::Mutex<Option<Token>>;

struct Token {
    text: String,
    used_until: Instant,
}

impl Tokens {
    fn slot(&self, key: (String, bool, Client)) -> Arc<Slot> {
        let mut slots = self.0.lock();
        if slots.len() >= CLIENTS_MAX && !slots.contains_key(&key) {
            slots.clear();
        }
        slots.entry(key).or_default().clone()
    }
}

/// Sends a request with a token. After a 401, it is sent once more with a new one.
pub(super) async fn send(services: &Services, attempt: &Attempt, client: &Client, call: Call) -> Result<Answer, NoAnswer> {
    let token_url = address(attempt, &client.token_url, "/auth/oauth2/token_url").map_err(NoAnswer::NoCredentials)?.url;
    let slot = services.tokens.slot((attempt.task().namespace.clone(), call.private, client.clone()));
    let mut refused: Option<String> = None;
    loop {
        let mut known = slot.lock().await;
        let token = match known.take().filter(|token| token.used_until > Instant::now() && Some(&token.text) != refused.as_ref()) {
            Some(token) => token,
            None => {
                log_in(services, attempt, client, Call { url: token_url.clone(), ..call.clone() }).await.map_err(NoAnswer::NoCredentials)?
            }
        };
        let text = known.insert(token).text.clone();
        drop(known);
        let mut call = call.clone();
        authorize(attempt, &mut call, "Bearer", &text).map_err(NoAnswer::NoCredentials)?;
        let answer = services.outgoing.send(call).await.map_err(NoAnswer::Call)?;
        // After a 303, the request was carried out.
        if answer.status != 401 || answer.of_result || refused.is_some() {
            return Ok(answer);
        }
        refused = Some(text);
    }
}

/// Fetches a token. `like` has the address and the limits of the request. A failure is retried, and nothing was done.
async fn log_in(services: &Services, attempt: &Attempt, client: &Client, like: Call) -> Result<Token, Fault> {
    let mut fields: serde_json::Map<String, Value> = client.parameters.iter().map(|(name, value)| (name.clone(), json!(value.0))).collect();
    fields.entry("grant_type").or_insert_with(|| json!("client_credentials"));
    let scopes: Vec<&str> = client.scopes.iter().map(|scope| scope.0.as_str()).filter(|scope| !scope.is_empty()).collect();
    fields.extend((!scopes.is_empty()).then(|| ("scope".to_owned(), json!(scopes.join(" ")))));
    let mut call = Call { method: Method::POST, headers: HeaderMap::new(), body_max: ANSWER_MAX, follows_redirects: false, ..like };
    if client.credentials_in_body {
        fields.extend([("client_id".to_owned(), json!(client.client_id.0)), ("client_secret".to_owned(), json!(client.client_secret.0))]);
    } else {
        // RFC 6749, section 2.3.1, demands this encoding.
        basic(attempt, &mut call, &url_encoded(&client.client_id.0), &url_encoded(&client.client_secret.0))?;
    }
    call.body = Some(form::encode("parameters", &fields.into())?.into());
    default_header(&mut call.headers, "content-type", form::MEDIA_TYPE);
    default_header(&mut call.headers, "accept", "application/json");

    let (host, asked_at) = (outgoing::host(&call.url), Instant::now());
    let answer = services.outgoing.send(call).await.map_err(|error| error.fault().nothing_done().about("the login failed"))?;
    // Some servers don't say that their answer is JSON.
    let body = match answer.read_body(Reading::default()).map(|body| body.value).unwrap_or_default() {
        Value::String(text) => serde_json::from_str(&text).unwrap_or_default(),
        body => body,
    };
    let Some(text) = body["access_token"].as_str().filter(|text| !text.is_empty() && (200..300).contains(&answer.status)) else {
        // The rest of the answer may have a token.
        let said: Vec<&str> = ["error", "error_description"].iter().filter_map(|member| body[member].as_str()).collect();
        let said = if said.is_empty() {
            " without a token".to_owned()
        } else {
            format!(": {}", said.join(": ").chars().take(SAID_CHARS_MAX).collect::<String>())
        };
        let fault = Fault::new("QuorusHttpLogin", format!("the login failed: {host} answered {}{said}", answer.status));
        let may_want_body = matches!(answer.status, 400 | 401) && !client.credentials_in_body;
        let fault = if may_want_body { fault.remedy("check id and secret; some servers need `credentials_in_body: true`") } else { fault };
        return Err(fault.nothing_done().retry_after(wait_asked_for(&answer)));
    };
    // Some servers send the seconds as a text.
    let seconds = body["expires_in"].as_f64().or_else(|| body["expires_in"].as_str()?.parse().ok());
    let lifetime = seconds.map_or(LIFETIME_DEFAULT, |seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default().min(LIFETIME_MAX));
    Ok(Token { text: text.to_owned(), used_until: asked_at + lifetime.mul_f64(0.9) })
}
