//! Makes sure that this node has all keys, before it refuses one. A key may be a moment old, and a worker exits if its key
//! is refused. Also makes sure that it has all revocations but the latest, before it accepts a credential.

use std::time::Duration;

use quorus_node_request::wire::errors;
use quorus_node_state::system::SystemPort;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};
use tonic::{Code, Status};

/// How long a caller waits for the leader of group 0.
const WITHIN: Duration = Duration::from_secs(1);
/// A credential is accepted only if the rules are at most this old. An open stream is judged again after
/// [`STREAMS_EVERY`], and waits twice for [`CONFIRMED_WITHIN`]. Together, that is the ten seconds that the manual promises.
const RULES_AGE_MAX: Duration = Duration::from_secs(5);
pub(super) const STREAMS_EVERY: Duration = Duration::from_secs(1);
/// Longer than an election.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(2);

/// Brings this node's replica of group 0 up to date.
pub(super) struct CatchUp {
    port: SystemPort,
    /// When the last successful read barrier began. Callers share one at a time, because anybody can show a wrong key.
    confirmed: Mutex<Option<Instant>>,
}

impl CatchUp {
    pub(super) fn new(port: SystemPort) -> Self {
        Self { port, confirmed: Mutex::default() }
    }

    /// Waits until the rules of this node are known to be recent.
    pub(super) async fn confirm(&self) -> Result<(), Status> {
        timeout(CONFIRMED_WITHIN, self.port.read_within(RULES_AGE_MAX)).await.ok().and_then(Result::ok).ok_or_else(|| {
            let message = "no majority of the nodes tells this one whether your credential is still valid; ask another node. \
                `quorus cluster status` works without a majority, and so does a key of `quorusd trust admin`";
            errors::with_remedy(&errors::retry_later(Code::Unavailable, errors::reason::NO_LEADER, message, Duration::from_millis(200)))
        })
    }

    /// Waits until this node has all keys that were made before the call.
    pub(super) async fn wait(&self) -> Result<(), Status> {
        let asked = Instant::now();
        let barrier = async {
            let mut confirmed = self.confirmed.lock().await;
            if confirmed.is_none_or(|began| began <= asked) {
                let began = Instant::now();
                self.port.read_barrier().await.ok()?;
                *confirmed = Some(began);
            }
            Some(())
        };
        timeout(WITHIN, barrier).await.ok().flatten().ok_or_else(|| {
            let message = "this node does not know the key, and no majority of the nodes tells it whether the key is new; try again, or \
                           ask another node";
            errors::retry_later(Code::Unavailable, errors::reason::NO_LEADER, message, Duration::from_millis(200))
        })
    }
}
