//! Holds the whole cluster, and releases it. While it is held, no shard has a leader that decides, so nothing
//! begins, fires or is delivered; see `supervisor`. A cluster that was restored from a backup begins
//! held, and a cluster is held once another one was restored from its backup. A recovery may hold it, too.

use quorus_engine::{Principal, Timestamp};
use quorus_proto::log::{self, change_hold::Change};

use crate::{
    codec::{CodecError, principal_from_proto, principal_to_proto},
    system::{ClusterInfo, Switch, SystemStore, TimerShift, TimerShifts, replica::AppliedAt},
};

/// The reason of a hold that a recovery has asked for. It is stored, and tells this hold from others.
pub const HELD_FOR_RECOVERY: &str = "it was recovered without its lost nodes, and lacks their last changes";

/// Holds or releases the cluster. Since format 3.
#[derive(Clone, Debug, PartialEq)]
pub enum HoldChange {
    /// Holds the cluster: no run and no step starts until the release.
    Hold {
        /// The principal who sent the command.
        principal: Principal,
        /// Why, and what can be done.
        reason: String,
    },
    /// The cluster is released.
    Release {
        /// True if timers that were due during the hold wait for the time that they had left when it began.
        shift: bool,
    },
}

impl SystemStore {
    /// How many times the cluster was restored from a backup.
    pub fn era(&self) -> u32 {
        self.cluster().map_or(0, |cluster| cluster.era)
    }

    /// See [`ClusterInfo::restores`].
    pub fn restores(&self) -> u32 {
        self.cluster().map_or(0, |cluster| cluster.restores)
    }

    /// Since when the cluster is held, and why; `None` if it is not.
    pub fn held(&self) -> Option<Switch> {
        let mut held = self.cluster()?.held.clone()?;
        // For a restored cluster, group 0 stores the time to which it was restored, because timers are shifted by the
        // time since then. The cluster is held since the restore.
        let restore = self.restore_report().ok().flatten().filter(|report| report.mark_time_ms == held.since.0);
        if let Some(report) = restore {
            held.since = Timestamp(report.restored_at_ms);
        }
        Some(held)
    }

    /// True if the cluster is held because another one was restored from its backup. The other holds are those of its own restore
    /// or recovery.
    pub fn is_superseded(&self) -> bool {
        let restored_to = self.restore_report().ok().flatten().map(|report| report.mark_time_ms);
        self.cluster().is_some_and(|cluster| {
            cluster.held.as_ref().is_some_and(|held| Some(held.since.0) != restored_to && held.reason != HELD_FOR_RECOVERY)
        })
    }

    /// By how much timers are delayed, because the cluster was held when they were due.
    pub fn timer_shifts(&self) -> TimerShifts {
        self.cluster().map(|cluster| cluster.timer_shifts.clone()).unwrap_or_default()
    }
}

impl ClusterInfo {
    /// The value of [`Self::restores`] after one more.
    pub fn next_restores(&self) -> u32 {
        self.restores + u32::from(self.format >= crate::formats::Format::V6)
    }

    /// Applies a change. Returns false if the cluster was held or released already.
    pub(in crate::system) fn change_hold(&mut self, at: AppliedAt, change: HoldChange) -> bool {
        match change {
            HoldChange::Hold { .. } if self.held.is_some() => false,
            HoldChange::Hold { principal, reason } => {
                self.held = Some(Switch { since: at.time, by: principal, reason });
                // The other cluster may execute steps before this one is released.
                self.restores = self.next_restores();
                true
            }
            HoldChange::Release { shift } => {
                let Some(held) = self.held.take() else { return false };
                let by_ms = at.time.0.saturating_sub(held.since.0).max(0);
                // The shifts of earlier releases stay in force.
                if shift {
                    self.timer_shifts.0.push(TimerShift { released: at.time, by_ms });
                }
                true
            }
        }
    }
}

/// Converts a change to its protobuf message.
pub(in crate::system) fn change_to_proto(change: &HoldChange) -> log::ChangeHold {
    let change = match change {
        HoldChange::Hold { principal, reason } => {
            Change::Hold(log::Hold { principal: Some(principal_to_proto(principal)), reason: reason.clone() })
        }
        HoldChange::Release { shift } => Change::Release(log::Release { shift: *shift }),
    };
    log::ChangeHold { change: Some(change) }
}

/// Converts a protobuf message to a change.
pub(in crate::system) fn change_from_proto(proto: log::ChangeHold) -> Result<HoldChange, CodecError> {
    Ok(match proto.change.ok_or(CodecError::UnknownKind { what: "change of the cluster's hold" })? {
        Change::Hold(log::Hold { principal, reason }) => {
            HoldChange::Hold { principal: principal.map(principal_from_proto).unwrap_or_default(), reason }
        }
        Change::Release(log::Release { shift }) => HoldChange::Release { shift },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::Format;

    fn change(cluster: &mut ClusterInfo, time: i64, change: HoldChange) -> bool {
        assert_eq!(change_from_proto(change_to_proto(&change)).unwrap(), change, "it is stored as it is");
        cluster.change_hold(AppliedAt { index: 1, time: Timestamp(time), format: Format::V3 }, change)
    }

    fn hold(reason: &str) -> HoldChange {
        HoldChange::Hold { principal: Principal::default(), reason: reason.to_owned() }
    }

    #[test]
    fn a_cluster_is_held_until_it_is_released() {
        let mut cluster = ClusterInfo::default();
        assert!(!change(&mut cluster, 1, HoldChange::Release { shift: true }));
        assert!(change(&mut cluster, 5, hold("first")) && !change(&mut cluster, 6, hold("second")));
        assert_eq!(cluster.held.as_ref().map(|held| (held.since.0, held.reason.as_str())), Some((5, "first")));
        assert!(change(&mut cluster, 9, HoldChange::Release { shift: false }));
        assert_eq!((cluster.held, cluster.timer_shifts), (None, TimerShifts::default()));
    }

    #[test]
    fn timers_wait_for_as_long_as_they_had_to_when_the_hold_began() {
        let mut cluster = ClusterInfo::default();
        for (held, released) in [(100, 150), (170, 200)] {
            change(&mut cluster, held, hold("h"));
            change(&mut cluster, released, HoldChange::Release { shift: true });
        }
        let shift = |released: i64, by_ms| TimerShift { released: Timestamp(released), by_ms };
        assert_eq!(cluster.timer_shifts.0, [shift(150, 50), shift(200, 30)]);
    }
}
