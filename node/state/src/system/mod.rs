//! Group 0: workflows and other definitions, the nodes of the cluster, and where the replicas of its
//! shards are.
//!
//! Unlike the shards, group 0 replicates commands, and decides about a command when it applies it.
//! The rules are few (a definition with the same content makes no new version, the first cluster
//! wins, the incarnation of a data folder never changes), and they stay the same for ever. Every
//! node has a replica of group 0, and answers from it. Up to five of these replicas vote.
//!
//! Invariants: version numbers of a workflow only rise, even after a deletion; a revision is the
//! log index of a change, so a node whose [`SystemView::revision`] is at least as high has applied
//! the change; the cluster id, the number of shards and the incarnation of a node never change; no
//! number of a node is used again.
//!
//! | family | key | value |
//! |---|---|---|
//! | `cluster` | `[0]'C'` | `log.Cluster` |
//! | `workflow` | `[0]'L'[namespace 0][name]` | `log.StoredWorkflow`, kept after a deletion |
//! | `workflow` | `[0]'W'[namespace 0][name 0][version u64]` | `log.StoredWorkflowVersion`, until deleted |
//! | flow control | see [`flow`] | |
//! | `revision` | `[0]'V'` | index of the last applied command, u64 |
//! | `tries` | `[0]'5'` | `log.StoredTries`, once a call was repeated |
//! | `schedule` | `[0]'K'[namespace 0][name]` | `log.StoredSchedule` |
//! | `firing` | `[0]'Y'[namespace 0][name 0][number u64]` | `log.Firing`, the latest of each schedule |
//! | `trigger` | `[0]'J'[namespace 0][name]` | `log.StoredTrigger` |
//! | `template` | `[0]'1'[namespace 0][name]` | `log.StoredResource` |
//! | `secret` | `[0]'s'[name]` | `log.StoredSecret` |
//! | `access` | `[0]'g'[name]` | `log.StoredAccess` |
//! | `objective` | `[0]'i'[namespace 0][name]` | `log.StoredObjective` |
//! | `resource` | `[0]'x'[kind]/[name]` | `log.StoredResource` |
//! | `set` | `[0]'m'[namespace 0][name]` | `log.StoredSet` |
//! | `last change` | `[0]'F'[namespace]` | index of the last change of a definition, u64 |
//! | `restored` | `[0]'r'` | `log.RestoreReport`, if the cluster was restored |
//! | `backup` | `[0]'u'` | `log.StoredBackup`, while the cluster is backed up |
//! | `mark` | `[0]'M'` | the last committed mark, u64 |
//! | `audit` | `[0]'v'[0]` | `log.StoredChanges` |
//! | `audit` | `[0]'v'[1][number u64]` | `log.StoredChange`, for 400 days |
//! | `audit` | `[0]'v'[2][hour u64][node u64]` | `log.AuditHash`, the first of the hour, for 400 days |
//! | `audit` | `[0]'v'[3][node u64]` | `log.AuditHash`, the last |

mod access;
mod audit;
mod backup;
mod cluster;
mod command;
mod commit;
mod draft;
mod flow;
mod objectives;
mod owner;
mod policy;
mod port;
mod replica;
mod resource;
mod schedule;
mod secret;
mod store;
mod template;
mod trigger;
mod trust;
mod workflow;

#[cfg(test)]
mod tests;

pub use access::{AccessBook, Entered, key_details, key_entry, revoked_entry, rules_entry, subject_claim};
pub use audit::{HashPlace, origin_of_task};
pub use backup::{
    Backup,
    hold::{HELD_FOR_RECOVERY, HoldChange},
    marks::Marks,
    restored::write_restored,
    timer_shifts::{ShiftedRange, TimerShift, TimerShifts},
    withdrawals::{Withdrawal, withdrawals},
};
pub use cluster::{
    ClusterInfo, NodeInfo, NodeState, PlacementInfo, ReplicaInfo, first_placements, get as stored_cluster,
    groups::{groups_needed, numbered},
    key_scope::KeyScope,
    members::MembersChange,
    places::Place,
    recovery::Recovery,
    replicas_wanted,
    spread::{Crowding, crowding},
};
pub use command::{AddressVerdict, Source, SystemAnswer, SystemCommand, WorkflowApplied};
pub use commit::Commit;
pub use draft::{DefinitionKey, Draft, StoredDefinition};
pub use flow::{
    FlowAnswer, FlowCommand, FlowState, SlotAnswer, SlotConflict, SlotKey, SlotNews, SlotRun, SlotStanding, SlotStatus, SlotUse,
    StoredLimit, Switch, start_behind_others,
};
pub use objectives::{Override, SloBook, StoredMaintenance, StoredSlo, maintenance_entry, override_entry, slo_entry};
pub use owner::owner_of;
pub use policy::{PolicyBook, StoredPolicy, policy_entry, policy_override_entry};
pub use port::{SystemPort, propose_here};
pub use replica::SystemReplica;
pub use resource::{Kept, ResourceBook, at_risk_entry, calendar_entry, calendar_override_entry, notice_entry, notifier_entry, spent_entry};
pub use schedule::{FIRINGS_KEPT, ScheduleKey, SchedulePage};
pub use secret::{SecretBook, SecretRules};
pub use store::{SystemStore, SystemView};
pub use template::StoredTemplate;
pub use trigger::{Follower, TriggerBook, TriggerPage};
pub use trust::{Certified, RootInfo, TokenInfo, TrustChange, TrustInfo};
pub use workflow::{VersionPage, WorkflowPage, WorkflowVersion};

pub use crate::store::SYSTEM_GROUP;
use crate::store::{overlay, revision};
