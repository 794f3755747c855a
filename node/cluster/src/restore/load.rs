//! Reads a backup into an empty disk, and describes the new cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use quorus_engine::{Principal, Timestamp};
use quorus_node_base::{causes::with_causes, folder::identity::Identity};
use quorus_node_request::definitions::timing::rfc3339;
use quorus_node_state::{
    archive::{Archive, CopyFile, CopyName, LogName, Mark, files::read_rows, layout::time_of},
    codec::CodecError,
    formats::Format,
    replica::{NoSink, ShardReplica},
    system::{
        ClusterInfo, NodeInfo, PlacementInfo, ReplicaInfo, SYSTEM_GROUP, Switch, SystemReplica, SystemStore, withdrawals, write_restored,
    },
};
use quorus_raft::{
    GroupId, Index, ShardId, StateMachine,
    disk::{Batch, Disk},
    load::Loader,
};

use super::{
    RestoreError, Restoring,
    choose::{self, Files},
    doubt, protection,
    read::{self, Source},
};

/// Reads the state of all groups from an archive into an empty disk.
pub(super) struct Loading<'a> {
    pub(super) archive: &'a Archive,
    pub(super) disk: &'a Arc<dyn Disk>,
    /// The wanted time; `None` for the latest.
    pub(super) at: Option<Timestamp>,
    /// Reports the next stage of the restore to the user.
    pub(super) tell: &'a (dyn Fn(String) + Sync),
}

impl Restoring<'_> {
    /// Writes all groups, and the certificates. Returns what has to be written at once to make them a cluster.
    pub(super) async fn load(&self, mark: Mark, sources: &BTreeMap<GroupId, Source>, identity: &Identity) -> Result<Batch, RestoreError> {
        let Loading { archive, disk, tell, .. } = self.loading;
        let latest = self.loading.latest(sources.get(&SYSTEM_GROUP).map_or(0, |source| source.last)).await?;
        // A wrong key is refused before the shards are read, which takes long.
        let root = self.trust.kept_root(latest.cluster.trust.sent_roots(), self.restore.root_key.as_deref())?;
        let loaders = self.loading.load(sources).await?;
        tell("looks for what is in doubt".to_owned());
        let system = SystemStore::open(disk.clone())?;
        let mut batch = Batch::new();
        // Only a served format counts the restore, which protects the steps that are executed at most once.
        let old = system.activate_restored(self.clock.now(), &mut batch)?;
        let old = old.ok_or_else(|| RestoreError::Group { group: SYSTEM_GROUP, reason: "it knows no cluster".to_owned() })?;
        let mut report = doubt::report(disk, 1..=old.shard_count)?;
        report.source = archive.url().to_owned();
        (report.mark, report.mark_time_ms, report.restored_at_ms) = (mark, time_of(mark).0, self.clock.now().0);

        let reason = format!("it was restored from {} as it was at {}", archive.url(), rfc3339(time_of(mark)));
        let held = Switch { since: time_of(mark), by: Principal::default(), reason };
        let groups = sources.keys().copied().filter(|group| *group != SYSTEM_GROUP);
        let mut cluster = renewed(&old, groups, identity, &self.config.advertise, held);
        // Nodes that joined after the mark may have certificates of the operator. Their numbers count as removed.
        cluster.last_node = cluster.last_node.max(latest.cluster.last_node);
        cluster.trust = self.certificates(old.trust.security, &latest.cluster.trust, root, &mut report.warnings)?;
        let withdrawn = withdrawals(&system.access(), &latest.access);
        protection::report(&latest, &withdrawn, cluster.trust.security, &mut report);

        for (group, loader) in loaders {
            // The replicas of group 0 have the numbers of their nodes.
            let replica = cluster.replica_on(group, identity.node_id).map_or(identity.node_id, |(replica, _)| replica);
            loader.finish(replica, identity.node_id, &mut batch)?;
        }
        write_restored(&cluster, report, &withdrawn, &mut batch);
        Ok(batch)
    }
}

impl<'a> Loading<'a> {
    /// Finds the backup mark for the wanted time, and checks everything that is needed for it.
    pub(super) async fn check(&self) -> Result<(Mark, BTreeMap<GroupId, Source>), RestoreError> {
        let Self { archive, tell, .. } = self;
        tell("looks for the wanted time in the backup".to_owned());
        let cluster = archive.cluster().await?.ok_or_else(|| RestoreError::NoBackup(archive.url().to_owned()))?;
        let format = Format::from_number(cluster.format);
        if format > Format::NEWEST {
            return Err(RestoreError::Format(CodecError::NewerFormat { format }));
        }
        archive.check_unmixed(&cluster).await?;
        let files = Files::of(cluster.shards, &archive.list("", None).await?);
        let mark = choose::mark(archive, &files, self.at).await?;
        let mut sources = BTreeMap::new();
        for (group, plan) in files.plan(mark)? {
            tell(format!("checks the backup of {}", name(&(group..group + plan.shard_count), cluster.shards)));
            if group == SYSTEM_GROUP {
                archive.check_owner_of(plan.copy, &cluster).await?;
            }
            sources.insert(group, read::check(archive, group, plan, mark).await?);
        }
        Ok((mark, sources))
    }

    /// Writes the state of all groups.
    pub(super) async fn load(&self, sources: &BTreeMap<GroupId, Source>) -> Result<Vec<(GroupId, Loader<'a>)>, RestoreError> {
        let mut loaders = Vec::new();
        let all = sources.values().last().map_or(0, |source| source.shards.end - 1);
        // A group with ancestors overwrites the rows of the shards before its own, so these are loaded later.
        let (heirs, others): (Vec<_>, Vec<_>) = sources.iter().partition(|(_, source)| !source.ancestors.is_empty());
        for (group, source) in heirs.into_iter().rev().chain(others) {
            (self.tell)(format!("reads the state of {}", name(&source.shards, all)));
            loaders.push((*group, self.load_group(*group, source).await?));
        }
        Ok(loaders)
    }

    /// Writes the rows that a backup copy has of these shards, in place of those on the disk.
    pub(super) async fn load_copy(&self, shards: Range<ShardId>, copy: CopyName, done: &CopyFile) -> Result<Loader<'a>, RestoreError> {
        let disk: &'a dyn Disk = &**self.disk;
        let group = shards.start;
        let mut loader = Loader::begin(disk, shards, (done.term, done.index))?;
        for number in 0..done.parts.len() {
            let part = self.archive.part(group, copy, done, number).await?;
            read_rows(part, |key, value| loader.row(&key, value).map_err(RestoreError::from))?;
        }
        loader.write_rows()?;
        Ok(loader)
    }

    async fn load_group(&self, group: GroupId, source: &Source) -> Result<Loader<'a>, RestoreError> {
        let Source { shards, copy, done, ancestors, logs, last, .. } = source;
        let first = ancestors.first().map_or(group, |ancestor| ancestor.group);
        let mut loader = self.load_copy(first..shards.end, *copy, done).await?;
        for (place, ancestor) in ancestors.iter().enumerate() {
            self.apply(&mut loader, ancestor.group, &ancestor.logs, (*last).min(ancestor.split)).await?;
            loader.split(ancestors.get(place + 1).map_or(group, |next| next.group))?;
        }
        self.apply(&mut loader, group, logs, *last).await?;
        Ok(loader)
    }

    /// Applies the records in log files of a group, up to the index `last`.
    async fn apply(&self, loader: &mut Loader<'_>, group: GroupId, logs: &[LogName], last: Index) -> Result<(), RestoreError> {
        let mut machine: Box<dyn StateMachine> = if group == SYSTEM_GROUP {
            Box::new(SystemReplica::new(SystemStore::open(self.disk.clone())?))
        } else {
            Box::new(ShardReplica::new(self.disk.clone(), group, Box::new(NoSink)))
        };
        for file in logs {
            let entries = self.archive.log(group, *file).await?;
            let until_cut = &entries[..entries.partition_point(|entry| entry.index <= last)];
            let applied = loader.apply(&mut *machine, until_cut);
            applied.map_err(|error| RestoreError::Group { group, reason: with_causes(&error) })?;
        }
        Ok(())
    }
}

/// Names the shards of a group for people. `all` is the number of shards of the cluster.
fn name(shards: &Range<ShardId>, all: u32) -> String {
    match (shards.start, shards.end - 1) {
        (SYSTEM_GROUP, _) => "group 0".to_owned(),
        (first, last) if first == last => format!("shard {first} of {all}"),
        (first, last) => format!("shards {first} to {last} of {all}"),
    }
}

/// The restored cluster, in which this node is the only one, and has the only replica of each group. `groups` are those that
/// were restored. During a split, group 0 has recorded others.
fn renewed(old: &ClusterInfo, groups: impl Iterator<Item = GroupId>, identity: &Identity, address: &str, held: Switch) -> ClusterInfo {
    let node = identity.node_id;
    let info = NodeInfo { address: address.to_owned(), incarnation: identity.incarnation.clone(), ..NodeInfo::default() };
    let highest = old.placements.values().filter_map(|placement| placement.replicas.keys().last()).max();
    let mut last_replica = old.last_replica.max(highest.copied().unwrap_or(0));
    let place = |group: GroupId| {
        last_replica += 1;
        let replicas = BTreeMap::from([(last_replica, ReplicaInfo { node, ..ReplicaInfo::default() })]);
        let epoch = old.placements.get(&old.group_of(group)).map_or(1, |placement| placement.epoch) + 1;
        (group, PlacementInfo { epoch, replicas })
    };
    let placements = groups.map(place).collect();
    ClusterInfo {
        cluster_id: identity.cluster_id.clone().unwrap_or_default(),
        nodes: BTreeMap::from([(node, info)]),
        placements,
        new_groups: BTreeSet::new(),
        last_node: old.last_node.max(old.nodes.keys().last().copied().unwrap_or(0)).max(node),
        last_replica,
        era: old.era + 1,
        keys: old.keys_after_loss(held.since),
        restores: old.next_restores(),
        held: Some(held),
        ..old.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::first_cluster;

    #[test]
    fn the_new_cluster_has_one_node_and_gives_no_number_again() {
        let nodes = [1, 2, 3].map(|node| (node, NodeInfo::default()));
        let old = ClusterInfo { era: 1, ..first_cluster("old", nodes.into(), 4, 3) };
        let highest = *old.placements.values().flat_map(|placement| placement.replicas.keys()).max().unwrap();
        let identity = Identity { node_id: 1, incarnation: "i".to_owned(), cluster_id: Some("new".to_owned()) };
        let new = renewed(&old, 1..=4, &identity, "host:1", Switch::default());
        assert_eq!((new.cluster_id.as_str(), new.era, new.nodes.len(), new.last_node), ("new", 2, 1, 3));
        assert!(new.held.is_some() && new.shard_count == 4);
        for placement in new.placements.values() {
            assert!(placement.replicas.keys().all(|replica| *replica > highest) && placement.replicas.len() == 1);
        }
        assert_eq!(new.last_replica, highest + 4);

        let splitting = ClusterInfo { new_groups: [4].into(), ..old };
        let new = renewed(&splitting, 1..=3, &identity, "host:1", Switch::default());
        assert_eq!((new.shards_of(3), new.new_groups.len()), (3..5, 0), "the old group had the shards at the mark");
    }
}
