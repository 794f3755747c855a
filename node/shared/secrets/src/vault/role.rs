//! Gets the token of an AppRole, and keeps it valid.
//!
//! Logins are rare, for two reasons. A secret id may be limited in uses and in time. And after five failed logins,
//! Vault locks the role for all processes that use it.
//!
//! Invariants: a token that is known to be valid is never replaced. A failed login leaves the old token in place.

use std::{sync::Arc, time::Duration};

use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::json;
use tokio::{
    sync::{Mutex, OwnedMutexGuard, watch},
    time::{Instant, timeout},
};
use tracing::warn;

use super::{server::Server, settings::Credential};

/// Pause before a refused secret id is sent again. By default, Vault forgets failed logins after 15 minutes.
const REFUSED_PAUSE: Duration = Duration::from_secs(3600);
/// Pause after a login that did not help, and that Vault does not count as failed.
const USELESS_PAUSE: Duration = Duration::from_secs(60);
/// The longest life of a token. It also stands for one that does not end.
const LIFE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// A token that ends sooner than this is not renewed any more.
const LEFT_MIN: Duration = Duration::from_millis(500);

/// An AppRole, and what is known about its logins.
pub(super) struct Role {
    server: Server,
    mount: String,
    id: String,
    secret: Option<Credential>,
    /// Whoever logs in holds the lock, and the others wait for the same token.
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    token: Option<Token>,
    refusal: Option<Refusal>,
    /// Until this time, a refused read causes no login.
    useless_until: Option<Instant>,
}

impl State {
    /// The token, unless its time is over.
    fn current(&self) -> Option<String> {
        self.token.as_ref().filter(|token| Instant::now() < *token.ends.borrow()).map(|token| token.text.clone())
    }
}

struct Token {
    text: String,
    /// When the token ends. The task that renews it has the sender, and stops when this is dropped.
    ends: watch::Receiver<Instant>,
}

/// A refused login. It is the answer to further logins with the same secret id.
struct Refusal {
    secret: Option<String>,
    until: Instant,
    why: String,
}

/// The answer to a login or a renewal.
#[derive(Deserialize)]
struct Answer {
    auth: Auth,
}

#[derive(Deserialize)]
struct Auth {
    client_token: String,
    /// In seconds. After a login, 0 means that the token does not end.
    #[serde(default)]
    lease_duration: u64,
    #[serde(default)]
    renewable: bool,
}

impl Auth {
    fn life(&self) -> Duration {
        Duration::from_secs(self.lease_duration).min(LIFE_MAX)
    }
}

impl Role {
    pub(super) fn new(server: Server, mount: String, id: String, secret: Option<Credential>) -> Self {
        Self { server, mount, id, secret, state: Arc::default() }
    }

    /// The token for the next request.
    pub(super) async fn token(self: &Arc<Self>) -> Result<String, String> {
        let state = Arc::clone(&self.state).lock_owned().await;
        if let Some(token) = state.current() {
            return Ok(token);
        }
        self.log_in(state).await
    }

    /// Another token in place of one with which a read was refused. `None` if the cause is a policy.
    pub(super) async fn replace(self: &Arc<Self>, refused: &str) -> Result<Option<String>, String> {
        let status = self.server.get("auth/token/lookup-self", refused).await?.status();
        match status {
            StatusCode::OK => return Ok(None),
            // The token has ended, or it lacks the policy `default`, which allows this request.
            StatusCode::FORBIDDEN => {}
            status => return Err(self.server.refusal(status)),
        }
        let state = Arc::clone(&self.state).lock_owned().await;
        if let Some(newer) = state.current().filter(|token| token.as_str() != refused) {
            return Ok(Some(newer));
        }
        if state.useless_until.is_some_and(|until| Instant::now() < until) {
            return Ok(None);
        }
        self.log_in(state).await.map(Some)
    }

    /// Records that a read was also refused with the token that [`Role::replace`] returned.
    pub(super) async fn note_useless_login(&self) {
        self.state.lock().await.useless_until = Some(Instant::now() + USELESS_PAUSE);
    }

    /// Logs in. The result is kept even if the caller is cancelled, because the secret id may be used up.
    async fn log_in(self: &Arc<Self>, mut state: OwnedMutexGuard<State>) -> Result<String, String> {
        let role = Arc::clone(self);
        let login = tokio::spawn(async move { role.send_login(&mut state).await });
        login.await.map_err(|_| "the login at Vault was interrupted".to_owned())?
    }

    async fn send_login(&self, state: &mut State) -> Result<String, String> {
        let secret = match &self.secret {
            Some(secret) => Some(secret.read().await?),
            None => None,
        };
        if let Some(refusal) = state.refusal.as_ref().filter(|refusal| refusal.secret == secret && Instant::now() < refusal.until) {
            return Err(refusal.why.clone());
        }
        let mut login = json!({ "role_id": self.id });
        if let Some(secret) = &secret {
            login["secret_id"] = secret.as_str().into();
        }
        let asked = Instant::now();
        let response = self.server.post(&format!("auth/{}/login", self.mount), None, &login).await?;
        if response.status() != StatusCode::OK {
            let (why, pause) = self.refusal(response.status());
            state.refusal = Some(Refusal { secret, until: Instant::now() + pause, why: why.clone() });
            return Err(why);
        }
        let auth = response.json::<Answer>().await.map_err(|error| self.server.unreadable(&error))?.auth;
        let life = if auth.lease_duration == 0 { LIFE_MAX } else { auth.life() };
        let (sender, ends) = watch::channel(asked + life);
        if auth.renewable {
            tokio::spawn(keep_renewed(self.server.clone(), auth.client_token.clone(), sender));
        }
        state.token = Some(Token { text: auth.client_token.clone(), ends });
        Ok(auth.client_token)
    }

    /// Describes a failed login, and says how long it must not be repeated.
    fn refusal(&self, status: StatusCode) -> (String, Duration) {
        let address = &self.server.address;
        match status {
            StatusCode::BAD_REQUEST => {
                let why = format!(
                    "Vault at {address} refuses the role: check QUORUS_VAULT_ROLE_ID and QUORUS_VAULT_SECRET_ID; a secret id may have \
                     ended or be used up. Failed logins lock the role, so the next one waits for an hour, for a new secret id in \
                     QUORUS_VAULT_SECRET_ID_FILE, or for a restart"
                );
                (why, REFUSED_PAUSE)
            }
            StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => {
                let why = format!(
                    "Vault at {address} allows no login of the role. It may be locked after failed logins, by default for 15 minutes: \
                     see `vault read sys/locked-users`. Otherwise check QUORUS_VAULT_ROLE_MOUNT and QUORUS_VAULT_NAMESPACE"
                );
                (why, USELESS_PAUSE)
            }
            status => (self.server.refusal(status), Duration::ZERO),
        }
    }

    #[cfg(test)]
    pub(super) async fn token_ends(&self) -> Option<watch::Receiver<Instant>> {
        self.state.lock().await.token.as_ref().map(|token| token.ends.clone())
    }
}

/// Renews a token each time when half of its remaining life has passed, also while no secret is read. So a failed
/// renewal is repeated several times before the token ends.
async fn keep_renewed(server: Server, token: String, ends: watch::Sender<Instant>) {
    loop {
        let left = ends.borrow().saturating_duration_since(Instant::now());
        if left < LEFT_MIN || timeout(left / 2, ends.closed()).await.is_ok() {
            return;
        }
        let asked = Instant::now();
        match renew(&server, &token).await {
            Ok(Some(life)) => {
                ends.send_replace(asked + life);
            }
            Ok(None) => {
                warn!("Vault does not renew the token: it has ended, or lacks the policy `default`. The next one needs a valid secret id");
                return;
            }
            Err(why) => warn!(%why, "the token of Vault was not renewed; trying again before it ends"),
        }
    }
}

/// Returns the new life of the token. `None` if the server refuses to renew it.
async fn renew(server: &Server, token: &str) -> Result<Option<Duration>, String> {
    let response = server.post("auth/token/renew-self", Some(token), &json!({})).await?;
    match response.status() {
        StatusCode::OK => Ok(Some(response.json::<Answer>().await.map_err(|error| server.unreadable(&error))?.auth.life())),
        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN => Ok(None),
        status => Err(server.refusal(status)),
    }
}
