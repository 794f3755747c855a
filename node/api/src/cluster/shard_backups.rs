//! Finds out how far each shard is backed up. The leader of each group knows that only for the files of its group. After a
//! split, the earlier times of a shard are in the files of another group.
//!
//! So nodes answer each other with *parts*, one for each shard that a group has or had, and the node that was asked first joins
//! them. A part differs from the status of a shard:
//! - If the group has given the shard away, it has no `node_id`. It has no `restorable_until` if that was long ago.
//! - Its first gap is from the mark of its oldest copy to `restorable_since`. No mark lies in it.

use std::{collections::BTreeMap, time::Duration};

use quorus_engine::Timestamp;
use quorus_node_cluster::backup::GroupProgress;
use quorus_node_request::wire::{RequestContext, to_proto};
use quorus_node_service::ServiceContext;
use quorus_node_state::archive::{Mark, layout::time_of};
use quorus_proto::v1::{self, ShardBackup, TimeRange, backup_service_client::BackupServiceClient};
use quorus_raft::{GroupId, NodeId, ShardId};

use crate::fan_out;

/// The backups of group 0 and of the shards by number, and the nodes that did not answer. For another node, the parts of this one.
pub(super) async fn all_shards(context: &ServiceContext, request_context: &RequestContext) -> (Vec<ShardBackup>, Vec<NodeId>) {
    let (now, mut parts) = (context.clock.now(), Vec::new());
    for (group, progress) in context.backups.groups() {
        let Some(replica) = context.host.group(group) else { continue };
        parts.extend(parts_of(group, replica.shards().end, context.node_id, &progress, now));
    }
    if request_context.forwarded {
        return (parts, Vec::new());
    }
    let (answers, missing_nodes) = fan_out::ask_others(context, request_context, |channel| {
        let request = request_context.forward(v1::GetBackupStatusRequest {});
        async move { BackupServiceClient::new(channel).get_backup_status(request).await }
    })
    .await;
    parts.extend(answers.into_iter().flat_map(|answer| answer.shards));
    (join(parts), missing_nodes)
}

/// The time at which a mark of the backup was set.
pub(super) fn time(mark: Mark) -> Option<prost_types::Timestamp> {
    Some(to_proto::time(time_of(mark)))
}

/// Makes times comparable.
pub(super) fn order(time: &prost_types::Timestamp) -> (i64, i32) {
    (time.seconds, time.nanos)
}

/// The parts of a group whose shards end before `end` now, and which `node_id` leads.
fn parts_of(group: GroupId, end: ShardId, node_id: NodeId, progress: &GroupProgress, now: Timestamp) -> Vec<ShardBackup> {
    let lag = progress.complete_at.map(|complete| Duration::from_millis(u64::try_from(now.0.saturating_sub(complete.0)).unwrap_or(0)));
    let (lag, error) = (lag.and_then(|lag| lag.try_into().ok()), progress.error.clone().unwrap_or_default());
    let led = ShardBackup { node_id, lag, copying: progress.copying, error, ..ShardBackup::default() };
    let most = progress.reach.keys().last().map_or(0, |count| *count).max(progress.unlisted_shards);
    let part = |shard: ShardId| {
        let mut part = if shard < end { ShardBackup { shard, ..led.clone() } } else { ShardBackup { shard, ..ShardBackup::default() } };
        let reach = progress.reach.range(shard - group + 1..).map(|(_, mark)| progress.last.min(*mark)).max();
        let last = reach.map(|mark| progress.gaps.iter().find(|gap| gap.0 < mark && mark < gap.1).map_or(mark, |gap| gap.0));
        if let Some(first) = progress.first.filter(|first| last.map_or(shard >= end, |last| *first <= last)) {
            let gaps = progress.gaps.iter().copied().filter(|(_, after)| last.is_some_and(|last| *after <= last));
            let gap = |(before, after)| TimeRange { first: time(before), last: time(after) };
            part.gaps = std::iter::once((progress.base, first)).chain(gaps).map(gap).collect();
            (part.restorable_since, part.restorable_until) = (time(first), last.and_then(time));
        }
        part
    };
    // A cluster has far fewer shards. The limit is for names that no node has written.
    (group..end.max(group.saturating_add(most).min(u32::from(u16::MAX)))).map(part).collect()
}

/// Joins the parts of each shard. Shards without a leader are left out.
fn join(parts: Vec<ShardBackup>) -> Vec<ShardBackup> {
    let (led, mut earlier): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| part.node_id != 0);
    let mut shards: BTreeMap<ShardId, ShardBackup> = led.into_iter().map(|part| (part.shard, part)).collect();
    earlier.retain(|part| part.restorable_since.is_some());
    earlier.sort_by_key(|part| part.restorable_since.as_ref().map(order));
    for part in earlier.into_iter().rev() {
        if let Some(shard) = shards.get_mut(&part.shard) {
            prepend(part, shard);
        }
    }
    for shard in shards.values_mut() {
        let since = shard.restorable_since;
        shard.gaps.retain(|gap| gap.last != since);
    }
    shards.into_values().collect()
}

/// Adds to a part the times that an earlier group has of its shard.
fn prepend(earlier: ShardBackup, later: &mut ShardBackup) {
    let at = |time: Option<prost_types::Timestamp>| time.as_ref().map(order);
    let ShardBackup { restorable_since: since, restorable_until: until, mut gaps, .. } = earlier;
    if later.restorable_since.is_none() {
        if until.is_some() {
            (later.restorable_since, later.restorable_until, later.gaps) = (since, until, gaps);
        }
        return;
    }
    if at(since) >= at(later.restorable_since) {
        return;
    }
    let mut later_gaps = std::mem::take(&mut later.gaps).into_iter();
    // The marks after the last one of the earlier group are lost, until the later group has a copy.
    let lost = later_gaps.next().filter(|from_copy| until.is_some() && at(until) < at(from_copy.first));
    gaps.extend(lost.map(|from_copy| TimeRange { first: until, last: from_copy.last }).into_iter().chain(later_gaps));
    (later.restorable_since, later.gaps) = (since, gaps);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group with this base, which can be restored from the next mark on. Marks are multiples of 10 seconds.
    fn progress(base: Mark, reach: &[(u32, Mark)]) -> GroupProgress {
        let reach: BTreeMap<u32, Mark> = reach.iter().map(|(count, mark)| (*count, mark * 1_000)).collect();
        let last = reach.values().copied().max();
        GroupProgress { first: last.map(|_| (base + 10) * 1_000), last: last.unwrap_or(0), base: base * 1_000, reach, ..Default::default() }
    }

    /// Group 1 has given shard 2 to a new group. Returns the oldest time of that shard, the ends of its gaps, and the newest time.
    fn times(old: &GroupProgress, new: &GroupProgress) -> Vec<i64> {
        let shards = join([parts_of(1, 2, 7, old, Timestamp(0)), parts_of(2, 3, 8, new, Timestamp(0))].concat());
        assert_eq!(shards.iter().map(|shard| (shard.shard, shard.node_id)).collect::<Vec<_>>(), [(1, 7), (2, 8)]);
        assert_eq!((shards[0].restorable_until, shards[0].gaps.len()), (time(old.last), 0));
        let gaps = shards[1].gaps.iter().flat_map(|gap| [gap.first, gap.last]);
        [shards[1].restorable_since]
            .into_iter()
            .chain(gaps)
            .chain([shards[1].restorable_until])
            .flatten()
            .map(|time| time.seconds)
            .collect()
    }

    #[test]
    fn the_times_of_a_shard_go_on_through_a_split() {
        let old = progress(10, &[(2, 40), (1, 90)]);
        assert_eq!(times(&old, &progress(40, &[(1, 80)])), [20, 80]);
        assert_eq!(times(&old, &progress(50, &[(1, 80)])), [20, 40, 60, 80], "mark 50 came before the first copy");
        assert_eq!(times(&old, &progress(0, &[])), [20, 40], "the new group has no copy yet");
        assert_eq!(times(&progress(10, &[(2, 10), (1, 90)]), &progress(10, &[(1, 80)])), [20, 80], "no mark came before the split");
    }

    #[test]
    fn times_before_a_split_count_although_their_records_are_not_listed() {
        let old = GroupProgress { unlisted_shards: 2, ..progress(10, &[(1, 90)]) };
        assert_eq!(times(&old, &progress(40, &[(1, 80)])), [20, 80]);
        assert!(times(&old, &progress(0, &[])).is_empty(), "no newest time is known");
    }

    #[test]
    fn a_shard_without_a_leader_is_left_out() {
        assert_eq!(join(parts_of(1, 2, 7, &progress(10, &[(2, 40), (1, 90)]), Timestamp(0))).len(), 1);
    }
}
