//! What a node does without a request of the API. [`start`] starts it.
//!
//! - [`schedules`]: runs by the clock.
//! - [`triggers`]: runs and signals for events.
//! - [`notifiers`]: messages to people when something needs them.
//! - [`audit_hashes`]: records the hashes of the audit logs in group 0.
//! - [`audit_files`]: compresses the older files of the audit log.

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod audit_files;
mod audit_hashes;
pub mod notifiers;
pub mod schedules;
pub mod triggers;

use std::sync::Arc;

use quorus_node_base::{clock::bound::UntrustedClock, config::Config};
use quorus_node_service::ServiceContext;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Starts schedules, triggers, notifiers and the upkeep of the audit log. They run until `stop` is cancelled.
pub fn start(
    context: &Arc<ServiceContext>,
    config: &Config,
    clock_doubt: watch::Receiver<Option<UntrustedClock>>,
    stop: &CancellationToken,
) {
    if let Ok(group) = context.system_group() {
        schedules::start(context.clone(), group, clock_doubt, stop.clone());
    }
    triggers::start(context, stop);
    audit_hashes::start(context.clone(), stop.clone());
    audit_files::start(context.clone(), config.audit_uncompressed_mib << 20, stop.clone());
    notifiers::start(context.clone(), config.attention_url.clone(), stop.clone());
}
