//! Compresses the older files of this node's audit log.

use std::{io, sync::Arc, time::Duration};

use quorus_node_base::tasks::Restartable;
use quorus_node_service::ServiceContext;
use tokio_util::sync::CancellationToken;

/// Pause between two searches for files to compress.
const EVERY: Duration = Duration::from_secs(10);

/// Compresses files until `stop` is cancelled. The newest files stay plain until they have `plain_bytes`.
pub(crate) fn start(context: Arc<ServiceContext>, plain_bytes: u64, stop: CancellationToken) {
    if !context.audit.is_kept() {
        return;
    }
    context.host.tasks().restartable(Restartable::AuditCompression, &stop, (context.clone(), plain_bytes), |(context, plain_bytes)| {
        Box::pin(async move {
            loop {
                tokio::time::sleep(EVERY).await;
                if let Err(error) = compress_all(context, *plain_bytes).await {
                    tracing::warn!(%error, "a file of the audit log can't be compressed; it stays as it is");
                }
            }
        })
    });
}

async fn compress_all(context: &ServiceContext, plain_bytes: u64) -> io::Result<()> {
    loop {
        let log = context.audit.clone();
        if !tokio::task::spawn_blocking(move || log.compress_one(plain_bytes)).await?? {
            return Ok(());
        }
    }
}
