//! The service for the backup of the cluster. The leader of each group makes the backup, so the status comes
//! from all nodes.

use std::time::Duration;

use quorus_engine::{Millis, Timestamp};
use quorus_node_cluster::backup::data_folder_at;
use quorus_node_request::wire::{RequestContext, errors, errors::reason, from_proto, to_proto};
use quorus_node_state::{
    archive::{
        ArchiveError, ClusterFile,
        layout::{CopyName, by_group, shown},
    },
    codec,
    system::{Backup, SystemCommand},
};
use quorus_proto::{
    log,
    v1::{self, backup_service_server::BackupService},
};
use tonic::{Code, Request, Response, Status};

use super::{
    last_mark::add_last_mark,
    shard_backups::{all_shards, order, time},
};
use crate::{Api, Reply};

/// Time between two backup copies, if the request names none.
const COPY_EVERY: Duration = Duration::from_secs(24 * 60 * 60);
/// The shortest time between two copies. Each of them reads and writes the whole state.
const COPY_EVERY_MIN: Duration = Duration::from_secs(60);
/// How long the archive is kept, if the request does not say it.
const KEEP: Duration = Duration::from_secs(30 * 24 * 60 * 60);

#[quorus_macros::service]
impl BackupService for Api {
    async fn start_backup(&self, request: Request<v1::StartBackupRequest>) -> Reply<v1::StartBackupResponse> {
        let request_context = RequestContext::of(&request);
        let v1::StartBackupRequest { to, copy_every, keep, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let copy_every = duration(copy_every, COPY_EVERY, "copy_every")?;
        let keep = duration(keep, KEEP, "keep")?;
        errors::must(copy_every >= COPY_EVERY_MIN, "copy_every", "is less than a minute")?;
        errors::must(keep >= copy_every, "keep", "is less than the time between two copies")?;
        self.context.port.read_barrier().await?;
        let cluster = self.context.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        let unusable = |error: ArchiveError| unusable(self.context.node_id, &error);
        let archive = self.context.storages.open(&to).map_err(unusable)?;
        if let Some(folder) = data_folder_at(&to) {
            let reason = format!("{} is the data folder of a node: choose a folder outside of it", folder.display());
            return Err(unusable(ArchiveError::Url { url: to, reason }));
        }
        archive.try_out(self.context.clock.unique()).await.map_err(unusable)?;
        let own = ClusterFile {
            cluster_id: cluster.cluster_id.clone(),
            format: cluster.format.number(),
            shards: cluster.shard_count,
            began: self.context.clock.now().0,
        };
        let of_another = |error: ArchiveError| match error {
            ArchiveError::Claimed { .. } | ArchiveError::Mixed { .. } => {
                errors::status(Code::FailedPrecondition, reason::BACKUP_OF_ANOTHER, error.to_string())
            }
            error => unusable(error),
        };
        let found = archive.begin(own).await.map_err(of_another)?;
        if found.cluster_id != cluster.cluster_id {
            let message = format!(
                "{to} has the backup of cluster {}, and this one is {}: choose an empty folder or prefix",
                found.cluster_id, cluster.cluster_id
            );
            return Err(errors::status(Code::FailedPrecondition, reason::BACKUP_OF_ANOTHER, message));
        }
        archive.check_unmixed(&found).await.map_err(of_another)?;
        if let Some(found) = archive.superseded().await.map_err(unusable)? {
            let message =
                format!("cluster {} was restored from {to}, so this backup has ended: choose an empty folder or prefix", found.by);
            return Err(errors::status(Code::FailedPrecondition, reason::BACKUP_OF_ANOTHER, message));
        }
        let settings =
            log::BackupSettings { to: archive.url().to_owned(), copy_every_ms: Millis::of(copy_every).0, keep_ms: Millis::of(keep).0 };
        let changed = self.set_backup(&request_context, Some(settings), principal).await?;
        Ok(Response::new(v1::StartBackupResponse { changed }))
    }

    async fn stop_backup(&self, request: Request<v1::StopBackupRequest>) -> Reply<v1::StopBackupResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.change()?;
        add_last_mark(&self.context).await;
        let changed = self.set_backup(&request_context, None, request.into_inner().principal).await?;
        Ok(Response::new(v1::StopBackupResponse { changed }))
    }

    async fn get_backup_status(&self, request: Request<v1::GetBackupStatusRequest>) -> Reply<v1::GetBackupStatusResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.read()?;
        let Some(backup) = self.context.system.backup() else { return Ok(Response::new(v1::GetBackupStatusResponse::default())) };
        let (shards, missing_nodes) = all_shards(&self.context, &request_context).await;
        let count = self.context.shards()? as usize + 1;
        Ok(Response::new(status(backup, shards, missing_nodes, count, self.context.clock.now())))
    }

    async fn list_backups(&self, request: Request<v1::ListBackupsRequest>) -> Reply<v1::ListBackupsResponse> {
        let _permit = self.context.admission.read()?;
        let mut url = request.into_inner().url;
        if url.is_empty() {
            url = self.context.system.backup().map(|backup| backup.to).unwrap_or_default();
        }
        if url.is_empty() {
            return Err(errors::invalid_field("url", "is required, because this cluster has no backup: `quorus backup list URL`"));
        }
        let unusable = |error: ArchiveError| unusable(self.context.node_id, &error);
        let archive = self.context.storages.open(&url).map_err(unusable)?;
        let Some(cluster) = archive.cluster().await.map_err(unusable)? else {
            return Err(errors::status(Code::FailedPrecondition, reason::BACKUP_UNUSABLE, format!("{url} has no backup")));
        };
        archive.check_unmixed(&cluster).await.map_err(unusable)?;
        let groups = by_group(cluster.shards, &archive.list("", None).await.map_err(unusable)?);
        let ranges = shown(&groups);
        Ok(Response::new(v1::ListBackupsResponse {
            url: archive.url().to_owned(),
            cluster_id: cluster.cluster_id,
            began: Some(to_proto::time(Timestamp(cluster.began))),
            restorable: ranges.iter().map(|range| v1::TimeRange { first: time(range.first), last: time(range.last) }).collect(),
            copies: copies_of_shards(
                groups.iter().flat_map(|(group, files)| files.copies.iter().map(|copy| (*group, *copy))),
                cluster.shards,
            ),
        }))
    }
}

impl Api {
    async fn set_backup(
        &self,
        request_context: &RequestContext,
        settings: Option<log::BackupSettings>,
        principal: Option<v1::Principal>,
    ) -> Result<bool, Status> {
        let principal = Some(codec::principal_to_proto(&from_proto::principal(principal)));
        let command = SystemCommand::SetBackup(log::SetBackup { settings, principal });
        super::node_change::cluster_changed(&self.context.port.propose_for(request_context, &command).await?)
    }
}

/// Reads a duration of a request.
fn duration(given: Option<prost_types::Duration>, default: Duration, field: &str) -> Result<Duration, Status> {
    let Some(given) = given else { return Ok(default) };
    Duration::try_from(given).map_err(|_| errors::invalid_field(field, "is negative"))
}

/// An entry for each shard of each copy. The shards of a copy stay together, although around a split two groups have copies of a
/// shard with the same mark.
fn copies_of_shards(copies: impl Iterator<Item = (u32, CopyName)>, shards: u32) -> Vec<v1::BackupCopy> {
    let mut copies: Vec<_> = copies.collect();
    copies.sort_unstable_by_key(|(group, copy)| (copy.mark, *group, copy.index));
    let of_copy = |(group, copy): (u32, CopyName)| {
        let own = copy.shards(group).take_while(move |shard| *shard <= shards);
        own.map(move |shard| v1::BackupCopy { shard, time: time(copy.mark), index: copy.index })
    };
    copies.into_iter().flat_map(of_copy).collect()
}

/// The error for an archive that `node` can't use as it is. The machine of the caller may be another one.
fn unusable(node: u64, error: &ArchiveError) -> Status {
    errors::status(Code::FailedPrecondition, reason::BACKUP_UNUSABLE, format!("node {node}: {error}"))
}

/// Puts the status of the cluster together from that of group 0 and the shards, which are `count` in all.
fn status(
    backup: Backup,
    shards: Vec<v1::ShardBackup>,
    missing_nodes: Vec<u64>,
    count: usize,
    now: Timestamp,
) -> v1::GetBackupStatusResponse {
    let all = |times: Vec<prost_types::Timestamp>| Some(times).filter(|times| times.len() == count);
    let since = all(shards.iter().filter_map(|shard| shard.restorable_since).collect());
    let until = all(shards.iter().filter_map(|shard| shard.restorable_until).collect());
    let since = since.and_then(|times| times.into_iter().max_by_key(order));
    let mut until = until.and_then(|times| times.into_iter().min_by_key(order));
    // The newest time of one shard may lie in a gap of another.
    let gaps: Vec<_> = shards.iter().flat_map(|shard| &shard.gaps).filter_map(|gap| gap.first.zip(gap.last)).collect();
    while let Some(at) = until.as_ref().map(order)
        && let Some((before, _)) = gaps.iter().find(|(before, after)| order(before) < at && at < order(after))
    {
        until = Some(*before);
    }
    let restorable = since.zip(until).filter(|(since, until)| order(since) <= order(until));
    let age = |time: prost_types::Timestamp| now.0.saturating_sub(from_proto::time(&time).0);
    let age = restorable.map(|(_, until)| Duration::from_millis(u64::try_from(age(until)).unwrap_or(0)));
    let lag = shards.iter().filter_map(|shard| shard.lag).max_by_key(|lag| (lag.seconds, lag.nanos));
    v1::GetBackupStatusResponse {
        to: backup.to,
        copy_every: backup.copy_every.try_into().ok(),
        keep: backup.keep.try_into().ok(),
        since: Some(to_proto::time(backup.since)),
        by: Some(to_proto::principal(&backup.by)),
        restorable_since: restorable.map(|(since, _)| since),
        restorable_until: restorable.map(|(_, until)| until),
        restorable_age: age.and_then(|age| age.try_into().ok()),
        lag,
        shards,
        missing_nodes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_can_be_restored_to_what_all_shards_have() {
        let shard = |first, last| v1::ShardBackup { restorable_since: time(first), restorable_until: time(last), ..Default::default() };
        let (now, one, two) = (Timestamp(9_000), shard(1_000, 5_000), shard(2_000, 4_000));
        let both = status(Backup::default(), vec![one.clone(), two], Vec::new(), 2, now);
        let seconds = |time: Option<prost_types::Timestamp>| time.map(|time| time.seconds);
        assert_eq!((seconds(both.restorable_since), seconds(both.restorable_until)), (Some(2), Some(4)));
        assert_eq!(both.restorable_age.map(|age| age.seconds), Some(5));
        let with_gap = v1::ShardBackup { gaps: vec![v1::TimeRange { first: time(3_000), last: time(6_000) }], ..shard(2_000, 7_000) };
        assert_eq!(seconds(status(Backup::default(), vec![one.clone(), with_gap], Vec::new(), 2, now).restorable_until), Some(3));
        let incomplete = status(Backup::default(), vec![one], vec![2], 2, now);
        assert_eq!((incomplete.restorable_since, incomplete.restorable_until), (None, None));
    }

    #[test]
    fn the_shards_of_a_copy_stay_together_around_a_split() {
        let copies = [(1, CopyName { index: 7, mark: 1, shard_count: 4 }), (3, CopyName { index: 2, mark: 1, shard_count: 2 })];
        let shards: Vec<_> = copies_of_shards(copies.into_iter(), 4).into_iter().map(|copy| copy.shard).collect();
        assert_eq!(shards, [1, 2, 3, 4, 3, 4]);
    }
}
