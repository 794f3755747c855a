//! Starts the tasks that act without a request.

use std::sync::Arc;

use quorus_node_base::{clock_bound::UntrustedClock, config::Config};
use quorus_node_service::ServiceContext;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{audit_hashes, notifiers, schedules};

/// Starts schedules, notifiers and the recording of audit hashes. They run until `stop` is cancelled.
pub fn start(
    context: &Arc<ServiceContext>,
    config: &Config,
    clock_doubt: watch::Receiver<Option<UntrustedClock>>,
    stop: &CancellationToken,
) {
    if let Ok(group) = context.system_group() {
        schedules::start(context.clone(), group, clock_doubt, stop.clone());
    }
    audit_hashes::start(context.clone(), stop.clone());
    notifiers::start(context.clone(), config.attention_url.clone(), stop.clone());
}
