//! The credentials of requests: addresses with secrets, and the `auth` of `http` steps.
//!
//! The executor makes them, because expressions can't compute with secrets. Tokens stay in its memory, so they are in
//! no history and no backup. The node's own cloud role is never used: each author of a workflow would get its rights.
//!
//! Invariant: what is derived from a secret, such as a token, is masked like the secret.

mod assertion;
mod aws;
mod aws_answer;
mod aws_role;
mod logins;
mod oauth;
#[cfg(test)]
mod tests;

use data_encoding::BASE64;
use quorus_engine::{SECRET_MARKER, host_of, secret_with_host};
use quorus_node_base::net::http_url;
use reqwest::{Url, header::AUTHORIZATION};
use serde::Deserialize;
use serde_json::Value;

pub(super) use self::{aws_answer::AwsError, aws_role::Roles, oauth::Tokens};
use super::{
    attempt::{Attempt, Fault},
    outgoing::{self, Answer, Call, CallError},
    services::Services,
};

/// Parts of a secret address that have this many characters are masked, too. Shorter ones would also match ordinary words.
const PART_MIN: usize = 12;
/// How much of a server's reason a message repeats.
const SAID_CHARS_MAX: usize = 500;

/// The `auth` of a request.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Auth {
    Basic {
        user: Text,
        #[serde(default)]
        password: Text,
    },
    Oauth2(oauth::Client),
    Aws(aws::Key),
}

impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Auth")
    }
}

/// A text that an expression may have returned as a number, or as null for none.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct Text(String);

impl Text {
    /// `None` if the text is empty.
    fn given(&self) -> Option<&str> {
        Some(self.0.as_str()).filter(|text| !text.is_empty())
    }
}

impl TryFrom<Value> for Text {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        match value {
            Value::String(text) => Ok(Self(text)),
            Value::Null => Ok(Self::default()),
            Value::Number(_) | Value::Bool(_) => Ok(Self(value.to_string())),
            Value::Array(_) | Value::Object(_) => Err("the fields of `auth` are texts"),
        }
    }
}

/// Why a request has no answer.
pub(super) enum NoAnswer {
    /// The request was not sent, or was refused.
    NoCredentials(Fault),
    Call(CallError),
}

/// Sends a request with its credentials.
pub(super) async fn send(services: &Services, attempt: &Attempt, auth: Option<&Auth>, mut call: Call) -> Result<Answer, NoAnswer> {
    call.confidential |= auth.is_some();
    match auth {
        None => {}
        Some(Auth::Basic { user, .. }) if user.0.contains(':') => {
            return Err(NoAnswer::NoCredentials(Fault::invalid("`auth.basic.user` has a `:`, which Basic authentication can't express")));
        }
        Some(Auth::Basic { user, password }) => basic(attempt, &mut call, &user.0, &password.0).map_err(NoAnswer::NoCredentials)?,
        Some(Auth::Aws(key)) => match &key.assume_role {
            None => key.sign(attempt, &mut call, std::time::SystemTime::now()).map_err(NoAnswer::NoCredentials)?,
            Some(role) => return aws_role::send(services, attempt, key, role, call).await,
        },
        Some(Auth::Oauth2(client)) => return oauth::send(services, attempt, client, call).await,
    }
    services.outgoing.send(call).await.map_err(NoAnswer::Call)
}

fn basic(attempt: &Attempt, call: &mut Call, user: &str, password: &str) -> Result<(), Fault> {
    authorize(attempt, call, "Basic", &BASE64.encode(format!("{user}:{password}").as_bytes()))
}

fn authorize(attempt: &Attempt, call: &mut Call, scheme: &str, credentials: &str) -> Result<(), Fault> {
    attempt.mask_too(credentials);
    let (name, value) = outgoing::header(AUTHORIZATION.as_str(), &format!("{scheme} {credentials}"), true)?;
    call.headers.insert(name, value);
    Ok(())
}

/// The user and the password of an address are sent as Basic authentication, which a server may repeat.
fn mask_user(attempt: &Attempt, url: &Url) {
    let [user, password] =
        [url.username(), url.password().unwrap_or_default()].map(|part| percent_encoding::percent_decode_str(part).decode_utf8_lossy());
    if !user.is_empty() || !password.is_empty() {
        attempt.mask_too(&BASE64.encode(format!("{user}:{password}").as_bytes()));
    }
    // Without a password, the user is a token.
    let secret = if password.is_empty() { user } else { password };
    if secret.len() >= PART_MIN {
        attempt.mask_too(&secret);
    }
}

/// An address of a request.
pub(super) struct Address {
    pub(super) url: Url,
    /// True if it has a secret. Then messages show only its host, and no redirect is followed.
    pub(super) is_secret: bool,
}

/// Parses an address. `pointer` leads to it in the request. If a secret has its host, the leader could not check that host against the
/// rules of the step's secrets, so that is done here.
pub(super) fn address(attempt: &Attempt, text: &str, pointer: &str) -> Result<Address, Fault> {
    let Some(marked) = attempt.marked(pointer).filter(|marked| marked.contains(SECRET_MARKER)) else {
        return Ok(Address { url: outgoing::url(text)?, is_secret: false });
    };
    http_url::parse(text).iter().for_each(|url| mask_user(attempt, url));
    let Some(secret) = secret_with_host(&marked) else { return Ok(Address { url: outgoing::url(text)?, is_secret: true }) };
    let refused = |message: String| Fault::new("QuorusSecretUnavailable", message).non_retryable().nothing_done();
    let url = http_url::parse(text).map_err(|_| refused(format!("with secret `{secret}`, the address is no http or https URL")))?;
    let host = host_of(&url);
    let places = &attempt.task().secret_places;
    if !places.iter().any(|place| place.name == secret && !place.hosts.is_empty()) {
        return Err(refused(format!("secret `{secret}` has the host of an address, so its rule needs `hosts`")));
    }
    if let Some(place) =
        places.iter().find(|place| !place.hosts.is_empty() && place.hosts.iter().all(|named| http_url::named_host(named) != host))
    {
        return Err(refused(format!("secret `{}` is not for steps that call `{host}`", place.name)));
    }
    // A server may repeat only the path, or the key in it.
    if let Ok(own) = http_url::parse(&attempt.secrets.put_into_text(&format!("{SECRET_MARKER}{secret}}}}}"))) {
        let parts = own.path().split('/').chain([own.path(), own.query().unwrap_or_default()]).map(str::to_owned);
        let parts = parts.chain(own.query_pairs().map(|(_, value)| value.into_owned()));
        parts.filter(|part| part.len() >= PART_MIN).for_each(|part| attempt.mask_too(&part));
    }
    Ok(Address { url, is_secret: true })
}
