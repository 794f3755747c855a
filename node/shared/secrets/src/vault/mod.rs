//! Reads secrets from Vault or OpenBao, by the HTTP API of the KV engine, version 2.
//!
//! - `server.rs`: requests, and the messages for their failures.
//! - `role.rs`: the token of an AppRole.
//! - `settings.rs`: the variables `QUORUS_VAULT_...`.
//!
//! Invariant: errors name settings, paths and statuses. They never contain text of an answer, since
//! that may be a value.

mod role;
mod server;
mod settings;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use reqwest::{Response, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::time::Instant;

pub(crate) use self::settings::Settings;
use self::{
    role::Role,
    server::Server,
    settings::{Access, Credential},
};
use crate::place::VaultEntry;

/// How long a value is used before the server is asked again.
const KEEP: Duration = Duration::from_secs(10);
/// How long an error is used. It is enough for all attempts that wait for the same answer.
const KEEP_ERROR: Duration = Duration::from_secs(1);
/// The possible causes of a read that is answered with 403.
const ENDED_OR_DENIED: &str = "the token has ended, or no policy of it allows to read this path";

/// The client that was created last. All parts of a process use it, because a secret id may allow only one login.
static SHARED: Mutex<Option<Arc<Vault>>> = Mutex::new(None);

/// The fields of a secret.
type Fields = Map<String, Value>;

/// What is known about a path. Whoever asks the server holds the lock, and the others wait for the
/// same answer.
type Slot = Arc<tokio::sync::Mutex<Option<Known>>>;

/// A client of Vault.
pub(crate) struct Vault {
    settings: Settings,
    server: Server,
    tokens: Tokens,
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

/// Where the token for a request comes from.
enum Tokens {
    Given(Credential),
    Role(Arc<Role>),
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

impl Vault {
    /// The client for the settings of the environment. `None` if there are none.
    ///
    /// # Errors
    /// Fails if a setting is wrong, or if the file of authorities can't be used.
    pub(crate) fn from_environment() -> Result<Option<Arc<Self>>, String> {
        let get = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        Settings::read(get)?.map(Self::shared).transpose()
    }

    fn shared(settings: Settings) -> Result<Arc<Self>, String> {
        let mut shared = SHARED.lock();
        if let Some(vault) = shared.as_ref().filter(|vault| vault.settings == settings) {
            return Ok(Arc::clone(vault));
        }
        let vault = Arc::new(Self::new(settings, KEEP)?);
        *shared = Some(Arc::clone(&vault));
        Ok(vault)
    }

    fn new(settings: Settings, keep: Duration) -> Result<Self, String> {
        let server = Server::new(&settings)?;
        let tokens = match settings.access.clone() {
            Access::Token(token) => Tokens::Given(token),
            Access::Role { mount, id, secret } => Tokens::Role(Arc::new(Role::new(server.clone(), mount, id, secret))),
        };
        Ok(Self { settings, server, tokens, slots: Mutex::default(), keep })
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
        let place = self.place(path);
        let data = format!("{}/data/{path}", self.settings.mount);
        let response = match &self.tokens {
            Tokens::Given(token) => self.server.get(&data, &token.read().await?).await?,
            Tokens::Role(role) => self.get_as(role, &data, &place).await?,
        };
        match response.status() {
            StatusCode::OK => {
                let answer = response.json::<ReadAnswer>().await.map_err(|error| self.server.unreadable(&error))?;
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
            StatusCode::FORBIDDEN => Err(format!("{place} is refused: {ENDED_OR_DENIED}; renew it, or add a policy")),
            status => Err(self.server.refusal(status)),
        }
    }

    /// Reads with the token of a role. If that was revoked before its end, reads again with a new one.
    async fn get_as(&self, role: &Arc<Role>, data: &str, place: &str) -> Result<Response, String> {
        let token = role.token().await?;
        let response = self.server.get(data, &token).await?;
        if response.status() != StatusCode::FORBIDDEN {
            return Ok(response);
        }
        let other = role.replace(&token).await;
        if let Some(token) = other.map_err(|why| format!("{place} is refused: {ENDED_OR_DENIED}. There is no other token: {why}"))? {
            let response = self.server.get(data, &token).await?;
            if response.status() != StatusCode::FORBIDDEN {
                return Ok(response);
            }
            role.note_useless_login().await;
        }
        Err(format!("{place} is refused: no policy of the token allows to read this path; add the path to one of its policies"))
    }

    fn place(&self, path: &str) -> String {
        format!("{}/{path} in Vault", self.settings.mount)
    }
}

fn deleted(place: &str) -> String {
    format!("the latest version of {place} is deleted: undelete it, or write a new one")
}
