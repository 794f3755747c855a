//! Keeps the credentials that logins return, and limits how often a node logs in. Servers count logins, and lock clients out.
//!
//! Invariants:
//! - Steps share credentials only if they agree in their namespace, in `allow_private`, and in all settings of the login.
//! - A failed login has done nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use reqwest::{Method, Url, header::HeaderMap};
use tokio::time::Instant;

use super::NoAnswer;
use crate::executors::{
    attempt::{Attempt, Fault},
    form,
    http::{default_header, wait_asked_for},
    outgoing::{Answer, Call},
    services::Services,
};

/// How many logins of one kind have credentials in a node's memory.
const LOGINS_MAX: usize = 1_000;
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);
const ANSWER_MAX: usize = 64 * 1024;
/// The pause after a failed login. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// If new credentials were refused like the old ones, no refusal causes a login for this long.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// How a step gets and uses credentials.
pub(super) struct Login<S, F, A> {
    pub(super) settings: S,
    /// Logs in. Returns the credentials, and for how long they are valid.
    pub(super) fetch: F,
    /// Adds credentials to a request, and has them masked.
    pub(super) add: A,
    /// True if the server has refused the credentials, and done nothing.
    pub(super) is_refusal: fn(&Answer) -> bool,
}

/// A slot is locked during a login, so that many steps cause only one.
type Slots<S, C> = BTreeMap<(String, bool, S), Arc<tokio::sync::Mutex<Slot<C>>>>;

/// The credentials `C` of a node, by the settings `S` of their logins.
pub(in crate::executors) struct Logins<S, C>(Mutex<Slots<S, C>>);

impl<S, C> Default for Logins<S, C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

struct Slot<C> {
    state: State<C>,
    /// Until then, refused credentials are not replaced.
    kept_until: Instant,
}

enum State<C> {
    None,
    Valid { credentials: Arc<C>, until: Instant },
    Failed { fault: Fault, until: Instant, pause: Duration },
}

impl<S: Ord, C> Logins<S, C> {
    /// Sends a request with credentials. If they are refused, it is sent once more with new ones.
    pub(super) async fn send<Fetched: Future<Output = Result<(C, Duration), Fault>>>(
        &self,
        services: &Services,
        attempt: &Attempt,
        login: Login<S, impl Fn() -> Fetched, impl Fn(&C, &mut Call) -> Result<(), Fault>>,
        call: &Call,
    ) -> Result<Answer, NoAnswer> {
        let slot = self.slot((attempt.task().namespace.clone(), call.private, login.settings));
        let mut refused = None;
        loop {
            let credentials = slot.lock().await.credentials(attempt, refused.as_ref(), &login.fetch).await;
            let credentials = credentials.map_err(NoAnswer::NoCredentials)?;
            let mut call = call.clone();
            (login.add)(&credentials, &mut call).map_err(NoAnswer::NoCredentials)?;
            let answer = services.outgoing.send(call).await.map_err(NoAnswer::Call)?;
            if !(login.is_refusal)(&answer) {
                return Ok(answer);
            }
            let mut slot = slot.lock().await;
            if refused.is_some() {
                slot.kept_until = Instant::now() + KEPT_FOR;
            }
            if slot.kept_until > Instant::now() {
                return Ok(answer);
            }
            refused = Some(credentials);
        }
    }

    fn slot(&self, key: (String, bool, S)) -> Arc<tokio::sync::Mutex<Slot<C>>> {
        let mut slots = self.0.lock();
        if slots.len() >= LOGINS_MAX && !slots.contains_key(&key) {
            slots.clear();
        }
        slots.entry(key).or_insert_with(|| Arc::new(Slot { state: State::None, kept_until: Instant::now() }.into())).clone()
    }
}

impl<C> Slot<C> {
    async fn credentials<Fetched: Future<Output = Result<(C, Duration), Fault>>>(
        &mut self,
        attempt: &Attempt,
        refused: Option<&Arc<C>>,
        fetch: impl Fn() -> Fetched,
    ) -> Result<Arc<C>, Fault> {
        let now = Instant::now();
        let pause = match &self.state {
            State::Valid { credentials, until } if *until > now && !refused.is_some_and(|old| Arc::ptr_eq(old, credentials)) => {
                return Ok(credentials.clone());
            }
            State::Failed { fault, until, .. } if *until > now => {
                // The wait is rounded down to milliseconds, and the next attempt must not come before the end of the pause.
                return Err(fault.clone().retry_after(Some(*until - now + Duration::from_millis(1))));
            }
            State::Failed { pause, .. } => (*pause * 2).min(PAUSE_MAX),
            State::None | State::Valid { .. } => PAUSE_MIN,
        };
        match fetch().await {
            Ok((credentials, lifetime)) => {
                let credentials = Arc::new(credentials);
                self.state = State::Valid { credentials: credentials.clone(), until: now + lifetime.min(LIFETIME_MAX).mul_f64(0.9) };
                Ok(credentials)
            }
            Err(fault) => {
                let wait = fault.wait().max(pause);
                let fault = attempt.masked_for_others(fault).retry_after(Some(wait));
                self.state = State::Failed { fault: fault.clone(), until: Instant::now() + wait, pause };
                Err(fault)
            }
        }
    }
}

/// The request of a login, without its form. It has the limits of the step's request `like`.
pub(super) fn post(url: &Url, like: &Call) -> Call {
    let mut headers = HeaderMap::new();
    default_header(&mut headers, "content-type", form::MEDIA_TYPE);
    Call { method: Method::POST, url: url.clone(), headers, body: None, body_max: ANSWER_MAX, follows_redirects: false, ..*like }
}

/// Sends the request of a login.
pub(super) async fn ask(services: &Services, call: Call) -> Result<Answer, Fault> {
    services.outgoing.send(call).await.map_err(|error| error.fault().nothing_done().about("the login failed"))
}

/// The failure for an answer without credentials. `said` follows its status.
pub(super) fn failed(host: &str, answer: &Answer, said: &str) -> Fault {
    let message = format!("the login failed: {host} answered {}{said}", answer.status);
    Fault::new("QuorusHttpLogin", message).nothing_done().retry_after(wait_asked_for(answer))
}
