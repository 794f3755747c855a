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
        self.begin(issuer).await.unwrap_or_default()
    }

    fn look(&self, issuer: &str) -> Known {
        self.known.lock().entry(issuer.to_owned()).or_default().clone()
    }

    /// True if the OIDC issuer may be asked now. Then the caller has to ask it.
    fn may_ask(&self, issuer: &str) -> bool {
        let mut all = self.known.lock();
        let known = all.entry(issuer.to_owned()).or_default();
        let may = known.asked.is_none_or(|asked| asked.elapsed() >= ASK_EVERY);
        if may {
            known.asked = Some(Instant::now());
        }
        may
    }

    /// Fetches the keys of an OIDC issuer, also if the request that needs them is given up.
    fn begin(self: &Arc<Self>, issuer: &str) -> JoinHandle<Arc<JwkSet>> {
        let (keys, issuer) = (self.clone(), issuer.to_owned());
        tokio::spawn(async move { keys.fetch(&issuer).await })
    }

    async fn fetch(&self, issuer: &str) -> Arc<JwkSet> {
        match ask(issuer).await {
            Ok(keys) => {
                let keys = Arc::new(keys);
                let mut all = self.known.lock();
                let known = all.entry(issuer.to_owned()).or_default();
                (known.keys, known.fetched) = (keys.clone(), Some(Instant::now()));
                keys
            }
            Err(error) => {
                tracing::warn!(issuer, %error, "the keys of an issuer of tokens can't be fetched; known ones stay in use");
                self.known.lock().get(issuer).map(|known| known.keys.clone()).unwrap_or_default()
            }
        }
    }

    /// Makes keys known, as if the OIDC issuer had sent them.
    #[cfg(test)]
    pub(super) fn learn(&self, issuer: &str, keys: JwkSet) {
        let now = Some(Instant::now());
        self.known.lock().insert(issuer.to_owned(), Known { keys: keys.into(), fetched: now, asked: now, ..Known::default() });
    }
}

async fn ask(issuer: &str) -> Result<JwkSet, IssuerProblem> {
    IssuerApi::find(issuer).await?.keys().await
}
