//! Adds a last mark to the backup, before a node stops or the backup ends.
//!
//! A node can't know whether the others will stop, too. So each one commits a mark, and stays until all groups have
//! archived it: their leaders may need this node for a majority.

use std::{collections::BTreeSet, time::Duration};

use futures::future::BoxFuture;
use quorus_node_cluster::backup::mark_after;
use quorus_node_request::{definitions::timing::rfc3339, wire::RequestContext};
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    archive::{Mark, layout::time_of},
    system::{Backup, SystemCommand},
};
use quorus_proto::v1;
use tokio::time::{Instant, sleep, timeout};

use super::shard_backups::{all_shards, order, time};

/// The longest time for which a last mark delays a stop.
const LAST_MARK_WITHIN: Duration = Duration::from_secs(4);
/// How long the commit may take. The last nodes of a cluster wait for this time in vain.
const COMMITS_WITHIN: Duration = Duration::from_secs(2);
/// How long to wait for a group of which no time can be restored yet. Its first copy may take minutes.
const BEGINS_WITHIN: Duration = Duration::from_secs(1);
/// Pause between two questions to the other nodes.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// Makes all changes until now restorable, if the cluster has a backup. The log says whether that has succeeded in time.
pub fn add_last_mark(context: &ServiceContext) -> BoxFuture<'_, ()> {
    Box::pin(add_and_tell(context))
}

async fn add_and_tell(context: &ServiceContext) {
    let Some(backup) = context.system.backup() else { return };
    // The shards of a held cluster don't change, and pass no marks.
    if context.system.held().is_some() {
        return;
    }
    let added = timeout(LAST_MARK_WITHIN, add(context, &backup)).await;
    match added.unwrap_or(Err("not all shards have confirmed it in time")) {
        Ok(mark) => tracing::info!(until = rfc3339(time_of(mark)), "the backup has all changes until now"),
        Err(reason) => {
            tracing::warn!("this node adds no last mark to the backup: {reason}. `quorusd backup verify` shows the newest time in it");
        }
    }
}

async fn add(context: &ServiceContext, backup: &Backup) -> Result<Mark, &'static str> {
    let mark = mark_after(backup, context.system.marks().highest(), context.clock.now(), &context.clock_bound);
    let mark = mark.ok_or("no majority confirms its clock")?;
    let command = SystemCommand::CommitMark(mark);
    let committed = timeout(COMMITS_WITHIN, context.port.propose(&command)).await;
    let (Ok(Ok(_)), Ok(shards)) = (committed, context.shards()) else { return Err("no majority of the nodes answers") };

    // A node that has confirmed its shards may have stopped at the next question.
    let (mut lacking, began): (BTreeSet<u32>, _) = ((0..=shards).collect(), Instant::now());
    loop {
        let (answers, _) = all_shards(context, &RequestContext::within(LAST_MARK_WITHIN)).await;
        lacking.retain(|number| !answers.iter().any(|shard| shard.shard == *number && has_mark(shard, mark)));
        if lacking.is_empty() {
            return Ok(mark);
        }
        if began.elapsed() >= BEGINS_WITHIN && answers.iter().any(|shard| shard.restorable_until.is_none()) {
            return Err("no time of the backup can be restored yet");
        }
        sleep(ASK_AGAIN).await;
    }
}

fn has_mark(shard: &v1::ShardBackup, mark: Mark) -> bool {
    let at = |time: Option<prost_types::Timestamp>| time.as_ref().map(order);
    let mark = at(time(mark));
    at(shard.restorable_until) >= mark && !shard.gaps.iter().any(|gap| at(gap.first) < mark && mark < at(gap.last))
}
