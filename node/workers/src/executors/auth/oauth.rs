//! The client credentials grant of OAuth 2 (RFC 6749, section 4.4).

use std::{collections::BTreeMap, time::Duration};

use quorus_engine::url_encoded;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    NoAnswer, SAID_CHARS_MAX, Text, address, assertion, authorize, basic,
    logins::{self, Login, Logins},
};
use crate::executors::{
    answer::Reading,
    attempt::{Attempt, Fault},
    form,
    http::default_header,
    outgoing::{self, Answer, Call},
    services::Services,
};

/// How long a token is used if its answer does not say when it ends.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(5 * 60);

/// All that a request for a token has.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::executors) struct Client {
    token_url: String,
    pub(super) client_id: Text,
    #[serde(default)]
    client_secret: Text,
    #[serde(default)]
    scopes: Vec<Text>,
    #[serde(default)]
    parameters: BTreeMap<String, Text>,
    #[serde(default)]
    credentials_in_body: bool,
    pub(super) private_key: Option<Text>,
    #[serde(default)]
    pub(super) certificate: Text,
    #[serde(default)]
    pub(super) key_id: Text,
    #[serde(default)]
    pub(super) assertion_audience: Text,
}

/// The tokens of a node.
pub(in crate::executors) type Tokens = Logins<Client, String>;

/// Sends a request with a token.
pub(super) async fn send(services: &Services, attempt: &Attempt, client: &Client, call: Call) -> Result<Answer, NoAnswer> {
    let token_url = address(attempt, &client.token_url, "/auth/oauth2/token_url").map_err(NoAnswer::NoCredentials)?.url;
    let login = Login {
        settings: client.clone(),
        fetch: || log_in(services, attempt, client, logins::post(&token_url, &call)),
        add: |token: &String, call: &mut Call| authorize(attempt, call, "Bearer", token),
        // After a 303, the request was carried out.
        is_refusal: |answer| answer.status == 401 && !answer.of_result,
    };
    services.tokens.send(services, attempt, login, &call).await
}

/// Fetches a token. Also returns for how long it is valid.
async fn log_in(services: &Services, attempt: &Attempt, client: &Client, mut call: Call) -> Result<(String, Duration), Fault> {
    let mut fields: serde_json::Map<String, Value> = client.parameters.iter().map(|(name, value)| (name.clone(), json!(value.0))).collect();
    fields.entry("grant_type").or_insert_with(|| json!("client_credentials"));
    let scopes: Vec<&str> = client.scopes.iter().map(|scope| scope.0.as_str()).filter(|scope| !scope.is_empty()).collect();
    fields.extend((!scopes.is_empty()).then(|| ("scope".to_owned(), json!(scopes.join(" ")))));
    if client.private_key.is_some() {
        let signed = assertion::sign(client, &call.url, chrono::Utc::now().timestamp())?;
        attempt.mask_too(&signed);
        let proof = [("client_id", client.client_id.0.as_str()), ("client_assertion_type", assertion::TYPE), ("client_assertion", &signed)];
        fields.extend(proof.map(|(name, value)| (name.to_owned(), json!(value))));
    } else if client.credentials_in_body {
        fields.extend([("client_id".to_owned(), json!(client.client_id.0)), ("client_secret".to_owned(), json!(client.client_secret.0))]);
    } else {
        // RFC 6749, section 2.3.1, demands this encoding.
        basic(attempt, &mut call, &url_encoded(&client.client_id.0), &url_encoded(&client.client_secret.0))?;
    }
    call.body = Some(form::encode("parameters", &fields.into())?.into());
    default_header(&mut call.headers, "accept", "application/json");

    let host = outgoing::host(&call.url);
    let answer = logins::ask(services, call).await?;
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
        let fault = logins::failed(&host, &answer, &said);
        let may_want_body = matches!(answer.status, 400 | 401) && !client.credentials_in_body && client.private_key.is_none();
        let remedy = "check id and secret; some servers need `credentials_in_body: true`";
        return Err(if may_want_body { fault.remedy(remedy) } else { fault });
    };
    // Some servers send the seconds as a text.
    let seconds = body["expires_in"].as_f64().or_else(|| body["expires_in"].as_str()?.parse().ok());
    let lifetime = seconds.map_or(LIFETIME_DEFAULT, |seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default());
    Ok((text.to_owned(), lifetime))
}
