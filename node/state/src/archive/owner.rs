//! The cluster that an archive belongs to.
//!
//! Some storages ignore the condition of a write, and replace a file without an error. So a cluster first writes a claim
//! with its own name, and then lists all claims. Of two clusters that do this at once, at least one sees the other's.
//!
//! Invariant: `cluster.json` is written only by a cluster that has seen no other claim while its own existed, and has
//! found no `cluster.json` after that. Claims that are an hour older than its own don't count: a crash has left them.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use quorus_proto::log;

use super::{
    Archive, ArchiveError, ClusterFile, CopyName, Damaged, GroupFiles,
    files::{encode_json, read_rows},
    layout::{CLAIMS, CLUSTER, SYSTEM_GROUP, folder},
};
use crate::codec::decode_named;

/// The key of the cluster's row in a copy of group 0.
const CLUSTER_KEY: &[u8] = b"C";
/// How often a cluster looks whether other clusters have withdrawn their claims.
const LOOKS: usize = 20;
/// Pause between two such looks.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// A claim of this age was left by a crash. Claims last for seconds, and the clocks of two clusters may differ.
const CLAIM_LEFT_AFTER_MS: i64 = 60 * 60 * 1_000;
/// Up to this number of copies of group 0, all are checked for their cluster. The default settings keep 31.
const COPIES_CHECKED: usize = 32;
/// How many of these copies are read at a time.
const READ_AT_ONCE: usize = 4;

impl Archive {
    /// Assigns a new archive to a cluster. Returns the cluster that the archive belongs to, which is another one if
    /// the archive is not new.
    ///
    /// # Errors
    /// [`ArchiveError::Claimed`] and [`ArchiveError::Mixed`], and files that can't be read or written.
    pub async fn begin(&self, cluster: ClusterFile) -> Result<ClusterFile, ArchiveError> {
        let owner = match self.cluster().await? {
            Some(found) => found,
            None => {
                let claim = format!("{}{}", claims_of(&cluster), cluster.began);
                self.create(&claim, encode_json(&cluster)).await?;
                let owner = self.begin_with_claim(cluster.clone(), &claim).await;
                self.delete(&claim).await?;
                owner?
            }
        };
        if owner.cluster_id == cluster.cluster_id {
            // No claim matters any more, and a crash may have left some.
            for claim in self.list(CLAIMS, None).await? {
                self.delete(&claim).await?;
            }
        }
        Ok(owner)
    }

    async fn begin_with_claim(&self, cluster: ClusterFile, claim: &str) -> Result<ClusterFile, ArchiveError> {
        let alone = self.wait_until_alone(&cluster, claim).await;
        if let Some(found) = self.cluster().await? {
            return Ok(found);
        }
        alone?;
        // Somebody may have deleted `cluster.json`, and left the rest of another backup.
        self.check_unmixed(&cluster).await?;
        self.create(CLUSTER, encode_json(&cluster)).await?;
        self.cluster().await?.ok_or_else(|| self.missing(CLUSTER))
    }

    /// Waits until no other cluster has a claim. The cluster with the lowest claim waits, and the others give up at once.
    async fn wait_until_alone(&self, cluster: &ClusterFile, claim: &str) -> Result<(), ArchiveError> {
        let mut looks = 0;
        loop {
            let claims = self.list(CLAIMS, None).await?;
            if !claims.iter().any(|name| name == claim) {
                // A storage whose lists are out of date may hide other claims, too.
                return Err(ArchiveError::NotListed { name: claim.to_owned(), url: self.url().to_owned() });
            }
            let Some(other) = claims.into_iter().find(|name| is_rival(name, cluster)) else { return Ok(()) };
            looks += 1;
            if other.as_str() < claim || looks == LOOKS {
                return Err(ArchiveError::Claimed { name: other, url: self.url().to_owned() });
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Checks that no other cluster has written here, as version 0.2.0 allowed on some storages. Each copy of group 0
    /// has the id of its cluster.
    ///
    /// # Errors
    /// [`ArchiveError::Mixed`] and [`ArchiveError::Store`].
    pub async fn check_unmixed(&self, owner: &ClusterFile) -> Result<(), ArchiveError> {
        let names = self.list(&format!("{}/copy", folder(SYSTEM_GROUP)), None).await?;
        let copies = Vec::from_iter(GroupFiles::of(SYSTEM_GROUP, names.iter().map(String::as_str)).copies);
        let checked: Vec<Result<CopyName, ArchiveError>> = to_check(&copies).into_iter().map(Ok).collect();
        stream::iter(checked).try_for_each_concurrent(READ_AT_ONCE, |copy| self.check_owner_of(copy, owner)).await
    }

    /// Checks that a copy of group 0 is not that of another cluster.
    ///
    /// # Errors
    /// [`ArchiveError::Mixed`] and [`ArchiveError::Store`].
    pub async fn check_owner_of(&self, copy: CopyName, owner: &ClusterFile) -> Result<(), ArchiveError> {
        match self.cluster_of(copy).await {
            Ok(Some(other)) if other != owner.cluster_id => {
                Err(ArchiveError::Mixed { url: self.url().to_owned(), owner: owner.cluster_id.clone(), other })
            }
            // A copy that is damaged, or has just expired, must not prevent the use of the others.
            Ok(_) | Err(ArchiveError::Damaged { .. } | ArchiveError::Missing { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The id of the cluster that has written a copy of group 0. Its row is in the first part.
    async fn cluster_of(&self, copy: CopyName) -> Result<Option<String>, ArchiveError> {
        let done = self.copy(SYSTEM_GROUP, copy).await?;
        if done.parts.is_empty() {
            return Ok(None);
        }
        let part = self.part(SYSTEM_GROUP, copy, &done, 0).await?;
        let mut found = None;
        let read = read_rows(part, |key: Bytes, value: Bytes| {
            if key == CLUSTER_KEY {
                found = decode_named::<log::Cluster>("cluster", value).ok().map(|cluster| cluster.cluster_id);
            }
            Ok::<(), Damaged>(())
        });
        read.map_err(|reason| self.damaged(&copy.part(SYSTEM_GROUP, 0), reason))?;
        Ok(found)
    }
}

/// The beginning of the names of a cluster's claims. Several of its nodes may write one at a time.
fn claims_of(cluster: &ClusterFile) -> String {
    format!("{CLAIMS}/{}-", cluster.cluster_id)
}

/// True if the claim with this name is that of another cluster, which may be about to write `cluster.json`.
fn is_rival(claim: &str, cluster: &ClusterFile) -> bool {
    let began = claim.rsplit_once('-').and_then(|(_, began)| began.parse::<i64>().ok());
    !claim.starts_with(&claims_of(cluster)) && began.is_none_or(|began| cluster.began.saturating_sub(began) < CLAIM_LEFT_AFTER_MS)
}

/// The copies whose cluster is checked: all, or an even choice of many. `copies` are sorted by their index.
fn to_check(copies: &[CopyName]) -> BTreeSet<CopyName> {
    let spread = copies.iter().step_by(copies.len().div_ceil(COPIES_CHECKED).max(1));
    // In one cluster, the mark rises with the index. So two copies in another order belong to two clusters.
    let out_of_order = copies.windows(2).find(|pair| pair[0].mark > pair[1].mark).unwrap_or_default();
    spread.chain(copies.last()).chain(out_of_order).copied().collect()
}
