//! Deletes the beginning of a log by request, even if another replica then needs a snapshot.

use std::{ops::ControlFlow, time::Duration};

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::{
    Error, Group, Index,
    disk::{Batch, Durability, Order, Table},
    runtime::blocking,
    store::{StoreError, keys},
};

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long a leader waits for replicas that lack some of the entries.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(5);

impl Group {
    /// Deletes the entries up to an applied one from the disk. Also waits until no part of a snapshot is staged, which could be older.
    /// The caller has to limit the time.
    ///
    /// # Errors
    /// If the disk fails, or the group stopped.
    pub fn purge_log(&self, last: Index) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let (group, host, began) = (self.id(), self.inner.host(), Instant::now());
            let stopped = |reason: String| Error::Stopped { group, reason };
            while began.elapsed() < CATCHES_UP_WITHIN && self.status().replicas.iter().any(|replica| replica.matched < Some(last)) {
                sleep(LOOK_EVERY).await;
            }
            blocking(|| host.disk().flush_state()).map_err(|source| Error::Disk { group, source })?;
            while !self.is_deleted(last).map_err(|error| error.of(group, self.replica()))? {
                let raft = self.inner.raft().ok_or_else(|| stopped("its replica does not run".to_owned()))?;
                raft.trigger().snapshot().await.map_err(|error| stopped(error.to_string()))?;
                sleep(LOOK_EVERY).await;
                raft.trigger().purge_log(last).await.map_err(|error| stopped(error.to_string()))?;
            }
            host.writer().write(Batch::new(), Durability::Synced).await.map_err(|error| stopped(error.to_string()))
        })
    }

    fn is_deleted(&self, last: Index) -> Result<bool, StoreError> {
        let (staging, mut is_staged) = (keys::staging(self.id()), false);
        self.inner.host().disk().scan(Table::State, &keys::state(staging), &keys::state_end(staging), Order::Forward, &mut |_, _| {
            is_staged = true;
            ControlFlow::Break(())
        })?;
        // While the core is locked, the replica is neither deleted nor opened again.
        let core = self.inner.raft.read();
        let Some(log) = self.inner.log.read().clone().filter(|_| core.is_some()) else { return Ok(false) };
        Ok(log.delete_purged()? > last && !is_staged)
    }
}
