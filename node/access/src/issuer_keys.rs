//! The public keys of OIDC issuers, fetched from the address that the issuer names, and kept.
//!
//! Kept keys are used for as long as the process runs, so valid tokens work while an OIDC issuer is down. A token with
//! an unknown key makes this node ask the issuer again, but not more often than [`ASK_EVERY`], because anybody can make
//! up such tokens.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use jsonwebtoken::jwk::JwkSet;
use parking_lot::Mutex;
use tokio::{task::JoinHandle, time::Instant};

use crate::issuer::{IssuerApi, IssuerProblem};

/// The shortest time between two questions to an OIDC issuer.
const ASK_EVERY: Duration = Duration::from_secs(30);
/// The same while no key of the issuer is known, so that all of its tokens are refused.
const ASK_WITHOUT_KEYS_EVERY: Duration = Duration::from_secs(1);
/// After this time, the keys are fetched again in the background: an OIDC issuer may have withdrawn one.
const FRESH_FOR: Duration = Duration::from_secs(60 * 60);

/// The public keys of all OIDC issuers.
#[derive(Default)]
pub(super) struct IssuerKeys {
    known: Mutex<BTreeMap<String, Known>>,
}

#[derive(Clone, Default)]
struct Known {
    keys: Arc<JwkSet>,
    fetched: Option<Instant>,
    asked: Option<Instant>,
    /// This lock is held by the request that asks the OIDC issuer, while others wait for the answer.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Known {
    fn has(&self, key_id: Option<&str>) -> bool {
        !self.keys.keys.is_empty() && key_id.is_none_or(|id| self.keys.find(id).is_some())
    }
}

impl IssuerKeys {
    /// The keys of an OIDC issuer. `key_id` is the key that a token names; if it is unknown, the issuer is asked.
    pub(super) async fn of(self: &Arc<Self>, issuer: &str, key_id: Option<&str>) -> Arc<JwkSet> {
        let known = self.look(issuer);
        if known.has(key_id) {
            if known.fetched.is_none_or(|fetched| fetched.elapsed() >= FRESH_FOR) && self.may_ask(issuer) {
                drop(self.begin(issuer));
            }
            return known.keys;
        }
        let _turn = known.turn.lock().await;
        let known = self.look(issuer);
        if known.has(key_id) || !self.may_ask(issuer) {
            return known.keys;
        }
        drop(self.begin(issuer).await);
        self.look(issuer).keys
    }

    /// Fetches the keys of an OIDC issuer, whenever it was asked last. The error says why it gave none in time.
    pub(super) async fn try_now(self: &Arc<Self>, issuer: &str, within: Duration) -> Result<(), String> {
        let fetched = tokio::time::timeout(within, self.begin(issuer)).await;
        let fetched = fetched.map_err(|_| format!("{issuer} does not answer within {} s", within.as_secs()))?;
        fetched.map_err(|error| error.to_string())?.map_err(|problem| problem.to_string())?;
        if self.look(issuer).has(None) { Ok(()) } else { Err(format!("{issuer} publishes no keys")) }
    }

    fn look(&self, issuer: &str) -> Known {
        self.known.lock().entry(issuer.to_owned()).or_default().clone()
    }

    /// True if the OIDC issuer may be asked now. Then the caller has to ask it.
    fn may_ask(&self, issuer: &str) -> bool {
        let mut all = self.known.lock();
        let known = all.entry(issuer.to_owned()).or_default();
        let pause = if known.has(None) { ASK_EVERY } else { ASK_WITHOUT_KEYS_EVERY };
        let may = known.asked.is_none_or(|asked| asked.elapsed() >= pause);
        if may {
            known.asked = Some(Instant::now());
        }
        may
    }

    /// Fetches the keys of an OIDC issuer, also if the request that needs them is given up.
    fn begin(self: &Arc<Self>, issuer: &str) -> JoinHandle<Result<(), IssuerProblem>> {
        let (keys, issuer) = (self.clone(), issuer.to_owned());
        quorus_tasks::short("issuer-keys", async move { keys.fetch(&issuer).await })
    }

    async fn fetch(&self, issuer: &str) -> Result<(), IssuerProblem> {
        let answer = ask(issuer).await;
        let mut all = self.known.lock();
        let known = all.entry(issuer.to_owned()).or_default();
        match answer {
            Ok(keys) => {
                (known.keys, known.fetched) = (Arc::new(keys), Some(Instant::now()));
                Ok(())
            }
            Err(error) => {
                tracing::warn!(issuer, %error, "the keys of an issuer of tokens can't be fetched; known ones stay in use");
                // Otherwise, the requests that have waited for a slow issuer would ask it one after the other.
                known.asked = Some(Instant::now());
                Err(error)
            }
        }
    }
}

async fn ask(issuer: &str) -> Result<JwkSet, IssuerProblem> {
    IssuerApi::find(issuer).await?.keys().await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use axum::{Router, http::StatusCode, routing::get};

    use super::*;
    use crate::issuer::tests::serve;

    #[tokio::test]
    async fn an_issuer_that_gave_no_keys_is_named_and_soon_asked_again() {
        static ANSWERS: AtomicBool = AtomicBool::new(false);
        let answer = || async {
            let status = if ANSWERS.load(Ordering::Relaxed) { StatusCode::OK } else { StatusCode::FORBIDDEN };
            (status, r#"{"keys": [{"kty": "RSA", "kid": "k1", "n": "AQAB", "e": "AQAB"}]}"#)
        };
        let url = serve(Router::new().route("/keys", get(answer))).await;
        let keys = Arc::new(IssuerKeys::default());
        let why = keys.try_now(&url, Duration::from_secs(60)).await.unwrap_err();
        assert!(why.contains("/keys answers 403"), "{why}");

        ANSWERS.store(true, Ordering::Relaxed);
        keys.known.lock().get_mut(&url).unwrap().asked = Some(Instant::now() - ASK_WITHOUT_KEYS_EVERY);
        assert!(keys.of(&url, Some("k1")).await.find("k1").is_some());
    }
}
