//! Finds out whether the archive has the state with which a split has made a group. The parent may have lost records before it
//! archived them. Then the marks before the group's first copy can't be restored.

use std::collections::BTreeMap;

use quorus_node_state::archive::{Archive, ArchiveError, GroupFiles, OriginName, layout};
use quorus_raft::GroupId;

/// Whether the files of a group's parents reach its split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SplitState {
    Archived,
    /// A parent has not archived so far yet.
    Awaited,
    /// The parents have gone on after a gap, or their files have expired.
    Lost,
}

/// Lists the files of the parents. Also returns the number of listed names.
pub(super) async fn split_state(archive: &Archive, group: GroupId, origin: OriginName) -> Result<(SplitState, usize), ArchiveError> {
    let mut groups = BTreeMap::from([(group, GroupFiles { origin: Some(origin), ..GroupFiles::default() })]);
    let (mut next, mut have_gone_on, mut listed) = (Some(origin), true, 0);
    while let Some(origin) = next.filter(|origin| !groups.contains_key(&origin.parent)) {
        let names = archive.list(&layout::folder(origin.parent), None).await?;
        let files = GroupFiles::of(origin.parent, names.iter().map(String::as_str));
        listed += names.len();
        have_gone_on &= files.logs.iter().any(|log| log.first > origin.index);
        next = files.origin.filter(|_| files.copies.first().is_none_or(|copy| copy.index >= origin.index));
        groups.insert(origin.parent, files);
    }
    let missing = if have_gone_on { SplitState::Lost } else { SplitState::Awaited };
    Ok((layout::until_split(&groups, group).map_or(missing, |_| SplitState::Archived), listed))
}

#[cfg(test)]
mod tests {
    use quorus_node_state::archive::{CopyName, LogName};

    use super::*;

    #[tokio::test]
    async fn the_state_at_a_split_needs_the_records_of_all_parents_since_a_copy() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&format!("file://{}", folder.path().display())).unwrap();
        let log = |group, first, last| LogName { first, last, mark: 1, shard_count: 1 }.path(group);
        let copy = |index| CopyName { index, mark: 1, shard_count: 4 }.done(1);
        let (of_child, of_grandchild) =
            (OriginName { parent: 1, index: 30, shard_count: 2 }, OriginName { parent: 3, index: 40, shard_count: 1 });
        for (names, expected) in [
            (vec![copy(10), log(1, 11, 20), of_child.path(3), log(3, 31, 39), log(3, 41, 45)], SplitState::Awaited),
            (vec![copy(50), log(1, 51, 60)], SplitState::Lost),
            (vec![log(1, 21, 29)], SplitState::Archived),
        ] {
            for name in names {
                archive.create(&name, bytes::Bytes::new()).await.unwrap();
            }
            assert_eq!(split_state(&archive, 3, of_child).await.unwrap().0, expected);
            assert_eq!(split_state(&archive, 4, of_grandchild).await.unwrap().0, expected);
        }
    }
}
