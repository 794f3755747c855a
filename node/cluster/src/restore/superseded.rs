//! Holds this cluster when another one was restored from its backup. Otherwise both would execute the same
//! runs.

use std::time::Duration;

use quorus_engine::{Principal, Timestamp};
use quorus_node_base::tasks::Restartable;
use quorus_node_request::definitions::timing::rfc3339;
use quorus_node_state::{
    archive::{Storages, SupersededFile},
    system::{HoldChange, SystemCommand, SystemPort, SystemStore},
};
use quorus_raft::Group;
use tokio_util::sync::CancellationToken;

use crate::backup::successor;

/// How often the leader of group 0 looks into the archive.
const LOOK_EVERY: Duration = Duration::from_secs(15);

/// Holds this cluster once its archive says that another one was restored from it. Looks at the archive
/// while this node leads group 0, until `stop` is cancelled.
pub fn follow(port: SystemPort, system: SystemStore, storages: Storages, group: Group, stop: CancellationToken) {
    port.tasks().restartable(
        Restartable::SupersededCheck,
        &stop,
        (port.clone(), system, storages, group),
        |(port, system, storages, group)| {
            Box::pin(async move {
                loop {
                    tokio::time::sleep(LOOK_EVERY).await;
                    let leads = group.leadership().borrow().here;
                    if leads && let Err(error) = look(port, system, storages).await {
                        tracing::warn!("can't find out whether another cluster was restored from the backup: {error:#}");
                    }
                }
            })
        },
    );
}

async fn look(port: &SystemPort, system: &SystemStore, storages: &Storages) -> anyhow::Result<()> {
    if system.held().is_some() {
        return Ok(());
    }
    let Some(SupersededFile { by, time_ms }) = successor(system, storages).await? else { return Ok(()) };
    let time = rfc3339(Timestamp(time_ms));
    let how = "stop the other one, begin a backup elsewhere (`quorus backup start`), and then use `quorus restore release`";
    let reason = format!("cluster {by} was restored from its backup at {time}, and replaces it. To continue this cluster instead: {how}");
    port.propose(&SystemCommand::ChangeHold(HoldChange::Hold { principal: Principal::default(), reason })).await?;
    Ok(())
}
