//! Finds backup copies that have lost a part, and takes them out of the backup.
//!
//! The list of such a copy's parts gets another name. So the copy counts as incomplete for the status, for a restore and
//! for the expiry. Earlier copies stand in for it, and the archiver writes a new one if none is recent enough.

use std::collections::BTreeMap;

use quorus_node_state::archive::{Archive, ArchiveError, CopyName, GroupFiles};
use quorus_raft::GroupId;

/// The name that the list of parts gets.
const SET_ASIDE: &str = "lost-parts.json";
/// How many lists of parts one check reads. Later checks read those of older copies.
const READS_MAX: usize = 32;

/// How many parts the complete copies of a group have, as far as that was read.
#[derive(Default)]
pub(super) struct PartCounts(BTreeMap<CopyName, usize>);

impl PartCounts {
    /// Sets aside the copies that lack a part. `names` are the sorted names of all files of the group's copies. Those
    /// that are renamed are taken out.
    pub(super) async fn check(&mut self, archive: &Archive, group: GroupId, names: &mut Vec<String>) -> Result<(), ArchiveError> {
        let copies = GroupFiles::of(group, names.iter().map(String::as_str)).copies;
        self.0.retain(|copy, _| copies.contains(copy));
        let unread: Vec<CopyName> = copies.into_iter().rev().filter(|copy| !self.0.contains_key(copy)).take(READS_MAX).collect();
        for copy in unread {
            let count = match archive.copy(group, copy).await {
                Ok(done) => done.parts.len(),
                // The copy has just expired, or its list is damaged. Then no part is known.
                Err(ArchiveError::Missing { .. } | ArchiveError::Damaged { .. }) => 0,
                Err(error) => return Err(error),
            };
            self.0.insert(copy, count);
        }
        for (copy, part) in self.not_listed(group, names) {
            // A list that was made while the copy was written may lack a part that exists.
            if archive.find(&part).await?.is_some() {
                continue;
            }
            let done = copy.done(group);
            if let Some(content) = archive.find(&done).await? {
                tracing::warn!(group, %part, "a part of a backup copy is lost, so this copy no longer counts");
                archive.create(&format!("{}/{SET_ASIDE}", copy.folder(group)), content).await?;
                archive.delete(&done).await?;
            }
            names.retain(|name| *name != done);
        }
        Ok(())
    }

    /// The copies with a part that is not among the sorted names, each with the first such part.
    fn not_listed(&self, group: GroupId, names: &[String]) -> Vec<(CopyName, String)> {
        let first = |copy: CopyName, count| (0..count).map(|part| copy.part(group, part)).find(|part| names.binary_search(part).is_err());
        self.0.iter().filter_map(|(copy, count)| Some((*copy, first(*copy, *count)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorus_node_state::archive::{CopyFile, PartFile, files::encode_json};

    use super::*;

    #[tokio::test]
    async fn a_copy_that_has_lost_its_last_part_no_longer_counts() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&format!("file://{}", folder.path().display())).unwrap();
        let (old, new) = (CopyName { index: 10, mark: 100, shard_count: 1 }, CopyName { index: 20, mark: 200, shard_count: 1 });
        for copy in [old, new] {
            let parts = vec![PartFile::of(b""), PartFile::of(b"")];
            let done = CopyFile { term: 1, index: copy.index, mark: copy.mark, time_ms: 1, parts, rows_sha256: String::new() };
            for (name, content) in [(copy.part(1, 0), Bytes::new()), (copy.part(1, 1), Bytes::new()), (copy.done(1), encode_json(&done))] {
                archive.create(&name, content).await.unwrap();
            }
        }
        let complete = |names: &[String]| Vec::from_iter(GroupFiles::of(1, names.iter().map(String::as_str)).copies);
        let mut counts = PartCounts::default();

        let mut names = archive.list("1/copy", None).await.unwrap();
        names.retain(|name| *name != new.part(1, 1));
        counts.check(&archive, 1, &mut names).await.unwrap();
        assert_eq!(complete(&names), [old, new], "the part is only missing in the list");

        archive.delete(&new.part(1, 1)).await.unwrap();
        counts.check(&archive, 1, &mut names).await.unwrap();
        assert_eq!(complete(&names), [old]);
        assert_eq!(complete(&archive.list("", None).await.unwrap()), [old]);
        assert!(folder.path().join(new.folder(1)).join(SET_ASIDE).is_file());
    }
}
