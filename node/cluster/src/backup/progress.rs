//! The progress of the backups of the groups that this node leads.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorus_engine::Timestamp;
use quorus_node_state::archive::Mark;
use quorus_raft::GroupId;

/// The progress of the backup of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupProgress {
    /// The oldest time to which the group can be restored. `None` if there is none.
    pub first: Option<Mark>,
    /// The highest backup mark to which the group can be restored, if there is a first one.
    pub last: Mark,
    /// The known gaps among the latest times: for each, the marks before and after it that can be restored.
    pub gaps: Vec<(Mark, Mark)>,
    /// The backup mark of the copy that `first` is restored from. No mark is lost between these two.
    pub base: Mark,
    /// For each number of shards that the group had lately, the highest backup mark that it has archived with them.
    pub reach: BTreeMap<u32, Mark>,
    /// The number of shards in the oldest copy, if `reach` does not go back to it. Otherwise 0.
    pub unlisted_shards: u32,
    /// When all records of the group were last known to be in the archive.
    pub complete_at: Option<Timestamp>,
    /// True while a copy of the state is written.
    pub copying: bool,
    /// Why the last try failed; `None` if it did not.
    pub error: Option<String>,
}

/// The backups of the groups that this node leads. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    groups: Arc<Mutex<BTreeMap<GroupId, GroupProgress>>>,
}

impl Progress {
    /// All groups that this node archives.
    pub fn groups(&self) -> BTreeMap<GroupId, GroupProgress> {
        self.groups.lock().clone()
    }

    pub(super) fn change(&self, group: GroupId, change: impl FnOnce(&mut GroupProgress)) {
        change(self.groups.lock().entry(group).or_default());
    }

    /// Called when this node no longer archives a group.
    pub(super) fn ended(&self, group: GroupId) {
        self.groups.lock().remove(&group);
    }
}
