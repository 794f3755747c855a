//! The clients and settings that all attempts of built-in steps on a node share.

use std::sync::Arc;

use quorus_node_base::net::addresses::AllowedAddresses;
use quorus_secrets::Secrets;

use super::{
    Outside,
    attempt::{Attempt, Ending, Fault},
    emit::{self, Signals},
    gate, http,
    outgoing::Outgoing,
};

/// HTTP client, secrets and signals for attempts.
pub struct Services {
    pub(super) outgoing: Outgoing,
    pub(super) secrets: Secrets,
    pub(super) tokens: super::auth::Tokens,
    pub(super) roles: super::auth::Roles,
    pub(super) signals: Arc<dyn Signals>,
}

impl Services {
    /// Creates the services. Steps may call public addresses and `allowed_addresses`.
    pub fn new(
        allowed_addresses: AllowedAddresses,
        secrets: Secrets,
        signals: Arc<dyn Signals>,
        outside: Option<Arc<dyn Outside>>,
    ) -> Self {
        Self {
            outgoing: Outgoing::new(allowed_addresses).answered_by(outside),
            secrets,
            tokens: Default::default(),
            roles: Default::default(),
            signals,
        }
    }

    /// Executes an attempt with the executor for its task type.
    pub(super) async fn execute(&self, attempt: &Attempt) -> Ending {
        match attempt.task().r#type.as_str() {
            http::TASK_TYPE => http::execute(self, attempt).await,
            gate::TASK_TYPE => gate::execute(self, attempt).await,
            emit::TASK_TYPE => emit::execute(self, attempt).await,
            other => {
                let message = format!("this version of the node does not execute `{other}`");
                Fault::new("QuorusUnknownTaskType", message).nothing_done().ending()
            }
        }
    }
}
