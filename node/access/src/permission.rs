//! Permissions, and the roles that have them.

use std::fmt;

/// The permissions that methods need. Each role has some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Allows reading runs and definitions, without the data of runs.
    Read,
    /// Allows reading inputs, outputs and logs.
    Data,
    /// Allows starting and signalling runs.
    Start,
    /// Allows stopping, repairing and changing runs, and pausing schedules, triggers and workflows.
    Repair,
    /// Allows approving steps. The person also needs one of the roles that the step names.
    Approve,
    /// Allows changing definitions.
    Define,
    /// Allows removing runs.
    Purge,
    /// Allows reading the state of the cluster, its workers and queues.
    ClusterRead,
    /// Allows changing limits, and pausing or draining parts of the cluster.
    ClusterOperate,
    /// Allows changing access rules, secrets and backups, and exporting whole replicas.
    ClusterAdmin,
    /// Allows executing tasks.
    Work,
}

use Permission::{Approve, ClusterAdmin, ClusterOperate, ClusterRead, Data, Define, Purge, Read, Repair, Start, Work};

/// The roles of people and programs, each with its permissions. Other roles only count for approvals.
pub const ROLES: &[(&str, &[Permission])] = &[
    ("viewer", &[Read]),
    ("starter", &[Read, Start]),
    ("approver", &[Read, Approve]),
    ("operator", &[Read, Data, Start, Repair]),
    ("author", &[Read, Data, Start, Define]),
    ("owner", &[Read, Data, Start, Repair, Define, Purge]),
    ("cluster-viewer", &[ClusterRead]),
    ("cluster-operator", &[ClusterRead, ClusterOperate]),
    ("cluster-admin", &[ClusterRead, ClusterOperate, ClusterAdmin]),
    ("worker", &[Work]),
];

impl Permission {
    /// All permissions.
    pub const ALL: [Self; 11] = [Read, Data, Start, Repair, Approve, Define, Purge, ClusterRead, ClusterOperate, ClusterAdmin, Work];

    /// The name of the permission.
    pub fn name(self) -> &'static str {
        match self {
            Read => "read",
            Data => "data",
            Start => "start",
            Repair => "repair",
            Approve => "approve",
            Define => "define",
            Purge => "purge",
            ClusterRead => "cluster.read",
            ClusterOperate => "cluster.operate",
            ClusterAdmin => "cluster.admin",
            Work => "work",
        }
    }

    /// True if the permission is about the whole cluster. Then only roles for all namespaces count.
    pub fn is_of_cluster(self) -> bool {
        matches!(self, ClusterRead | ClusterOperate | ClusterAdmin | Work)
    }

    /// The roles that have the permission, the weakest first.
    pub fn roles(self) -> impl Iterator<Item = &'static str> {
        ROLES.iter().filter(move |(_, permissions)| permissions.contains(&self)).map(|(role, _)| *role)
    }

    /// The action that needs the permission, in words for a refusal.
    pub(super) fn deed(self) -> &'static str {
        match self {
            Read => "see runs and definitions",
            Data => "see inputs, outputs and logs",
            Start => "start or signal runs",
            Repair => "stop, repair or pause runs",
            Approve => "approve steps",
            Define => "apply or delete definitions",
            Purge => "remove runs",
            ClusterRead => "see the cluster",
            ClusterOperate => "operate the cluster",
            ClusterAdmin => "administer the cluster",
            Work => "execute tasks",
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// True if a role has a permission.
pub(super) fn has(role: &str, permission: Permission) -> bool {
    ROLES.iter().any(|(known, permissions)| *known == role && permissions.contains(&permission))
}
