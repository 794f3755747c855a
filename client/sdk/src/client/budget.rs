//! Limits how often a client repeats calls that a busy node has refused.
//!
//! Each refused call would be repeated until its deadline, about thirty times. The refusals alone would then keep the
//! cluster busy. So a repeat needs a token. A call without one waits, and fails at its deadline with its last refusal.
//!
//! Invariant: repeats that fail are at most those that succeed, a tenth of all other successes, and a fixed number a second.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A new client has this many tokens, and none has more.
const TOKENS_MAX: f64 = 50.0;
/// Tokens that come with time, so that a client goes on asking while all its calls are refused.
const PER_SECOND: f64 = 10.0;
/// Tokens for a call that succeeds at once, and for a repeat that succeeds.
const PER_SUCCESS: f64 = 0.1;
const PER_SUCCESSFUL_REPEAT: f64 = 2.0;

/// The tokens of a client, and when they were counted.
#[derive(Debug)]
pub(super) struct RepeatBudget {
    counted: Mutex<(f64, Instant)>,
    /// Calls wait here in their order, and only the first one looks for tokens. There may be thousands.
    turn: tokio::sync::Mutex<()>,
}

impl Default for RepeatBudget {
    fn default() -> Self {
        Self { counted: Mutex::new((TOKENS_MAX, Instant::now())), turn: tokio::sync::Mutex::default() }
    }
}

impl RepeatBudget {
    /// Waits for a token, and takes it.
    pub(super) async fn token(&self) {
        let _turn = self.turn.lock().await;
        while !self.take() {
            tokio::time::sleep(Duration::from_secs_f64(1.0 / PER_SECOND)).await;
        }
    }

    fn take(&self) -> bool {
        let (mut counted, now) = (self.counted.lock(), Instant::now());
        let tokens = TOKENS_MAX.min(counted.0 + (now - counted.1).as_secs_f64() * PER_SECOND);
        *counted = (if tokens >= 1.0 { tokens - 1.0 } else { tokens }, now);
        tokens >= 1.0
    }

    /// Records that a call has succeeded, with a token or without.
    pub(super) fn succeeded(&self, had_token: bool) {
        let tokens = &mut self.counted.lock().0;
        *tokens = TOKENS_MAX.min(*tokens + if had_token { PER_SUCCESSFUL_REPEAT } else { PER_SUCCESS });
    }
}
