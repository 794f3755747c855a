//! Reads secrets from Vault or OpenBao, by the HTTP API of the KV engine, version 2.
//!
//! Invariant: errors name settings, paths and statuses. They never contain text of an answer, since
//! that may be a value.

mod settings;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, error::Error as _, path::Path, sync::Arc, time::Duration};

use parking_lot::Mutex;
use reqwest::{Certificate, Client, RequestBuilder, Response, StatusCode, header::HeaderValue, redirect::Policy};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

pub(crate) use self::settings::Settings;
use self::settings::{Access, Credential};
use crate::{place::VaultEntry, read_file};

/// How long a value is used before the server is asked again.
const KEEP: Duration = Duration::from_secs(10);
/// How long an error is used. It is enough for all attempts that wait for the same answer.
const KEEP_ERROR: Duration = Duration::from_secs(1);
/// Time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How many redirects are followed. A standby server may name the active one.
const REDIRECTS_MAX: usize = 2;
/// How long the token of a role is used if the server says that it does not end.
const ENDLESS: Duration = Duration::from_secs(3600);

/// The fields of a secret.
type Fields = Map<String, Value>;

/// What is known about a path. Whoever asks the server holds the lock, and the others wait for the
/// same answer.
type Slot = Arc<tokio::sync::Mutex<Option<Known>>>;

/// A client of Vault.
pub(crate) struct Vault {
    settings: Settings,
    client: Client,
    session: tokio::sync::Mutex<Option<Session>>,
    slots: Mutex<BTreeMap<String, Slot>>,
    keep: Duration,
}

/// The last answer for a path.
struct Known {
    until: Instant,
    result: Result<Arc<Fields>, String>,
}

impl Known {
    fn is_fresh(&self) -> bool {
        Instant::now() < self.until
    }
}

/// A token that the server gave for a role.
struct Session {
    token: String,
    until: Instant,
}

/// The answer to a read.
#[derive(Deserialize)]
struct ReadAnswer {
    data: Option<Version>,
}

/// A version of a secret. A deleted one has no `data`.
#[derive(Deserialize)]
struct Version {
    data: Option<Fields>,
}

/// The answer to a login.
#[derive(Deserialize)]
struct LoginAnswer {
    auth: Auth,
}

#[derive(Deserialize)]
struct Auth {
    client_token: String,
    /// In seconds; 0 if the token does not end.
    #[serde(default)]
    lease_duration: u64,
}

impl Vault {
    /// Creates a client with the settings of the environment. `None` if there are none.
    ///
    /// # Errors
    /// Fails if a setting is wrong, or if the file of authorities can't be used.
    pub(crate) fn from_environment() -> Result<Option<Self>, String> {
        let get = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        Settings::read(get)?.map(|settings| Self::new(settings, KEEP)).transpose()
    }

    fn new(settings: Settings, keep: Duration) -> Result<Self, String> {
        // The call fails if the process has already chosen its cryptography. Then that choice stays.
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let mut builder = Client::builder().no_proxy().timeout(TIMEOUT).redirect(redirects());
        if let Some(file) = &settings.authorities {
            let unusable = |why: String| format!("QUORUS_VAULT_CA: {} can't be used: {why}", file.display());
            let pem = read_file(file, None).map_err(|error| unusable(error.to_string()))?;
            let certificates =
                Certificate::from_pem_bundle(&pem).map_err(|_| unusable("it has no certificates in PEM format".to_owned()))?;
            if certificates.is_empty() {
                return Err(unusable("it has no certificates in PEM format".to_owned()));
            }
            builder = builder.tls_certs_only(certificates);
        } else if settings.address.starts_with("http:") {
            // Without TLS, a machine needs no authorities.
            builder = builder.tls_certs_only([]);
        }
        let client = builder.build().map_err(|error| format!("the client of Vault can't be created: {}", root_cause(&error)))?;
        Ok(Self { settings, client, session: tokio::sync::Mutex::default(), slots: Mutex::default(), keep })
    }

    /// Reads a field of a secret.
    ///
    /// # Errors
    /// Returns the cause and what to do.
    pub(crate) async fn read(&self, entry: &VaultEntry) -> Result<String, String> {
        let fields = self.fields(&entry.path).await?;
        let place = || format!("the field `{}` of {}", entry.field, self.place(&entry.path));
        match fields.get(&entry.field) {
            Some(Value::String(text)) if text.is_empty() => Err(format!("{} is empty", place())),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(value @ (Value::Number(_) | Value::Bool(_))) => Ok(value.to_string()),
            Some(Value::Null | Value::Array(_) | Value::Object(_)) => Err(format!("{} is no text", place())),
            None => Err(format!("{} does not exist: name an existing one in the rule of the secret, as `path#field`", place())),
        }
    }

    async fn fields(&self, path: &str) -> Result<Arc<Fields>, String> {
        let slot = self.slot(path);
        let mut known = slot.lock().await;
        if let Some(known) = known.as_ref().filter(|known| known.is_fresh()) {
            return known.result.clone();
        }
        let result = self.ask(path).await.map(Arc::new);
        let keep = if result.is_ok() { self.keep } else { self.keep.min(KEEP_ERROR) };
        *known = Some(Known { until: Instant::now() + keep, result: result.clone() });
        result
    }

    /// The slot of a path. Values that nobody may use any more are forgotten.
    fn slot(&self, path: &str) -> Slot {
        let mut slots = self.slots.lock();
        slots.retain(|_, slot| {
            let is_fresh = slot.try_lock().is_ok_and(|known| known.as_ref().is_some_and(Known::is_fresh));
            is_fresh || Arc::strong_count(slot) > 1
        });
        slots.entry(path.to_owned()).or_default().clone()
    }

    /// Asks the server for the latest version of a secret.
    async fn ask(&self, path: &str) -> Result<Fields, String> {
        let token = self.token(None).await?;
        let mut response = self.get(path, &token).await?;
        // The token of a role may have been revoked before its end.
        if response.status() == StatusCode::FORBIDDEN && matches!(self.settings.access, Access::Role { .. }) {
            let token = self.token(Some(&token)).await?;
            response = self.get(path, &token).await?;
        }
        let place = self.place(path);
        match response.status() {
            StatusCode::OK => {
                let answer = response.json::<ReadAnswer>().await.map_err(|error| self.unreadable(&error))?;
                answer.data.and_then(|version| version.data).ok_or_else(|| deleted(&place))
            }
            StatusCode::NOT_FOUND => {
                // A deleted version is described. A path without a secret is not.
                let is_deleted = response.json::<ReadAnswer>().await.is_ok_and(|answer| answer.data.is_some());
                Err(if is_deleted {
                    deleted(&place)
                } else {
                    format!("{place} does not exist: write it, or correct the path in the rule of the secret, or QUORUS_VAULT_MOUNT")
                })
            }
            StatusCode::FORBIDDEN => Err(format!(
                "{place} is refused: the token has ended, or no policy of it allows to read this path; renew it, or add a policy"
            )),
            status => Err(self.refusal(status)),
        }
    }

    async fn get(&self, path: &str, token: &str) -> Result<Response, String> {
        let Settings { address, mount, .. } = &self.settings;
        let mut token = HeaderValue::from_str(token).map_err(|_| "the token of Vault has characters that no token has".to_owned())?;
        token.set_sensitive(true);
        self.send(self.client.get(format!("{address}/v1/{mount}/data/{path}")).header("x-vault-token", token)).await
    }

    async fn send(&self, mut request: RequestBuilder) -> Result<Response, String> {
        if !self.settings.namespace.is_empty() {
            request = request.header("x-vault-namespace", &self.settings.namespace);
        }
        // Agents refuse requests without this header, so that browsers can't be made to send them.
        let sent = request.header("x-vault-request", "true").send().await;
        sent.map_err(|error| {
            let address = &self.settings.address;
            if error.is_timeout() {
                format!("Vault at {address} gave no answer within {} s: check the server and the network", TIMEOUT.as_secs())
            } else {
                format!(
                    "Vault at {address} can't be reached ({}): check the server, QUORUS_VAULT_ADDR and QUORUS_VAULT_CA",
                    root_cause(&error)
                )
            }
        })
    }

    /// A token for the next request. `refused` is a token that the server no longer takes.
    async fn token(&self, refused: Option<&str>) -> Result<String, String> {
        let (mount, id, secret) = match &self.settings.access {
            Access::Token(token) => return read_credential(token).await,
            Access::Role { mount, id, secret } => (mount, id, secret),
        };
        let mut session = self.session.lock().await;
        if let Some(known) = session.as_ref().filter(|known| Instant::now() < known.until && Some(known.token.as_str()) != refused) {
            return Ok(known.token.clone());
        }
        let mut login = json!({ "role_id": id });
        if let Some(secret) = secret {
            login["secret_id"] = read_credential(secret).await?.into();
        }
        let response = self.send(self.client.post(format!("{}/v1/auth/{mount}/login", self.settings.address)).json(&login)).await?;
        let auth = match response.status() {
            StatusCode::OK => response.json::<LoginAnswer>().await.map_err(|error| self.unreadable(&error))?.auth,
            StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => {
                let address = &self.settings.address;
                return Err(format!(
                    "Vault at {address} refuses the role: check QUORUS_VAULT_ROLE_ID and QUORUS_VAULT_SECRET_ID; a secret id may have ended"
                ));
            }
            status => return Err(self.refusal(status)),
        };
        // Take a new token before the old one ends.
        let life = if auth.lease_duration == 0 { ENDLESS } else { Duration::from_secs(auth.lease_duration).min(ENDLESS) * 2 / 3 };
        *session = Some(Session { token: auth.client_token.clone(), until: Instant::now() + life });
        Ok(auth.client_token)
    }

    /// Describes an answer that is no result.
    fn refusal(&self, status: StatusCode) -> String {
        let address = &self.settings.address;
        match status {
            StatusCode::SERVICE_UNAVAILABLE => format!("Vault at {address} is sealed, or in maintenance: unseal it"),
            StatusCode::TOO_MANY_REQUESTS => format!("Vault at {address} gets too many requests: raise its quota"),
            other => format!("Vault at {address} answered with the status {}: see its log", other.as_u16()),
        }
    }

    fn unreadable(&self, error: &reqwest::Error) -> String {
        let what = if error.is_timeout() { "ended too late" } else { "is not one of KV version 2" };
        format!("the answer of Vault at {} {what}: check QUORUS_VAULT_ADDR and QUORUS_VAULT_MOUNT", self.settings.address)
    }

    fn place(&self, path: &str) -> String {
        format!("{}/{path} in Vault", self.settings.mount)
    }
}

fn deleted(place: &str) -> String {
    format!("the latest version of {place} is deleted: undelete it, or write a new one")
}

/// Follows redirects to the active server, but never from TLS to plain text.
fn redirects() -> Policy {
    Policy::custom(|attempt| {
        let loses_tls = attempt.url().scheme() != "https" && attempt.previous().iter().any(|url| url.scheme() == "https");
        if loses_tls || attempt.previous().len() > REDIRECTS_MAX { attempt.stop() } else { attempt.follow() }
    })
}

async fn read_credential(credential: &Credential) -> Result<String, String> {
    let file = match credential {
        Credential::Text(text) => return Ok(text.clone()),
        Credential::File(file) => file.clone(),
    };
    let read = tokio::task::spawn_blocking(move || read_text(&file)).await;
    read.map_err(|_| "a credential for Vault can't be read".to_owned())?
}

fn read_text(file: &Path) -> Result<String, String> {
    let unusable = |why: &str| format!("{} can't be used to log in to Vault: {why}", file.display());
    let bytes = read_file(file, None).map_err(|error| unusable(&error.to_string()))?;
    let text = String::from_utf8(bytes).map_err(|_| unusable("it is not text"))?;
    let text = text.trim();
    if text.is_empty() { Err(unusable("it is empty")) } else { Ok(text.to_owned()) }
}

/// The innermost cause of an error, such as `Connection refused`.
fn root_cause(error: &reqwest::Error) -> String {
    let mut cause = error.source();
    while let Some(next) = cause.and_then(|cause| cause.source()) {
        cause = Some(next);
    }
    cause.map_or_else(|| "no cause is known".to_owned(), ToString::to_string)
}
