//! Starts the built-in worker with what it needs of this node.

use std::{sync::Arc, time::Duration};

use data_encoding::BASE64URL_NOPAD;
use quorus_node_base::{config::Config, net::addresses::AllowedAddresses};
use quorus_node_workers::{executors, executors::Services};
use tokio_util::sync::CancellationToken;

use super::emitted_signals::EmittedSignals;
use crate::ServiceContext;

/// Starts the built-in worker, which executes `http`, `gate` and `emit` steps on every node.
pub fn start_builtin_worker(config: &Config, lease: Duration, context: &Arc<ServiceContext>, stop: &CancellationToken) {
    if let Some(why) = context.secrets.mistake() {
        tracing::warn!(why, "secrets in Vault can't be used");
    }
    let signals = Arc::new(EmittedSignals::new(context.clone()));
    let allowed_addresses = match &config.drill {
        Some(drill) => AllowedAddresses::of_drill(&drill.hosts),
        None => AllowedAddresses::new(config.http_allow_private.clone()),
    };
    let services = Services::new(allowed_addresses, context.secrets.clone(), signals, context.outside.clone());
    let clock = context.clock.clone();
    let arguments = executors::Arguments {
        gateway: context.gateway.clone(),
        services: Arc::new(services),
        node_id: config.node.id,
        labels: config.labels.clone(),
        // The incarnation must stay secret. So it is not the boot id, which every probe of a node returns. It is
        // short, because it is stored several times with each step.
        incarnation: Box::new(move || BASE64URL_NOPAD.encode(&clock.unique().to_be_bytes()[..12])),
        concurrency: config.builtin_concurrency,
        lease,
        stop: stop.clone(),
    };
    executors::start(arguments, context.host.tasks());
}
