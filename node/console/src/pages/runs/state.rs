//! The state of a run in lists: its status, except that "waits for approval" is a state of its own.

use std::collections::BTreeSet;

use quorus_proto::v1::{self, RunStatus};
use quorus_text as text;

use crate::parts::{Tone, run_tone};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Status(RunStatus),
    /// The run has the status `running`, and one of its steps waits for an approval.
    Approval,
}

impl State {
    pub(crate) const RUNNING: Self = Self::Status(RunStatus::Running);
    /// All states, in the order in which pages show them.
    pub(crate) const ALL: [Self; 11] = [
        Self::Status(RunStatus::NeedsAttention),
        Self::Status(RunStatus::Failed),
        Self::Status(RunStatus::Terminated),
        Self::Status(RunStatus::Failing),
        Self::Status(RunStatus::Compensating),
        Self::Status(RunStatus::Cancelling),
        Self::Approval,
        Self::RUNNING,
        Self::Status(RunStatus::Queued),
        Self::Status(RunStatus::Cancelled),
        Self::Status(RunStatus::Succeeded),
    ];

    pub(crate) fn of(run: &v1::Run, approvals: &v1::ListApprovalsResponse) -> Self {
        let is_asked = || approvals.approvals.iter().any(|pending| pending.run_uid == run.run_uid);
        if run.status() == RunStatus::Running && is_asked() { Self::Approval } else { Self::Status(run.status()) }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// The value of the parameter `state`.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Status(status) => text::run_status(status),
            Self::Approval => "approval".to_owned(),
        }
    }

    pub(crate) fn words(self) -> String {
        match self {
            Self::Status(status) => quorus_views::states::run_status(status),
            Self::Approval => "waits for approval".to_owned(),
        }
    }

    pub(crate) fn tone(self) -> Tone {
        match self {
            Self::Status(status) => run_tone(status),
            Self::Approval => Tone::Approval,
        }
    }

    /// The conditions of a filter that finds the runs in this state. Filters know no approvals, so these name the runs.
    /// Ids are shorter, but only uids are unique in all namespaces.
    pub(crate) fn conditions(self, namespace: &str, approvals: &v1::ListApprovalsResponse) -> String {
        let is_all = namespace == crate::params::ALL_NAMESPACES;
        let ids: BTreeSet<_> = approvals.approvals.iter().map(|pending| if is_all { &*pending.run_uid } else { &pending.run_id }).collect();
        let (field, ids) = (if is_all { "uid" } else { "id" }, Vec::from_iter(ids).join(","));
        match self {
            Self::Approval if ids.is_empty() => "status=running id=\"\"".to_owned(),
            Self::Approval => format!("status=running {field}={ids}"),
            Self::RUNNING if !ids.is_empty() => format!("status=running {field}!={ids}"),
            Self::Status(_) => format!("status={}", self.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_waits_for_an_approval_is_not_among_the_running_ones() {
        let pending = |id: &str| v1::PendingApproval { run_id: id.into(), run_uid: format!("uid-{id}"), ..Default::default() };
        let approvals = v1::ListApprovalsResponse { approvals: vec![pending("b"), pending("a"), pending("b")], ..Default::default() };
        let state = |uid: &str, status: RunStatus| {
            State::of(&v1::Run { run_uid: uid.into(), status: status.into(), ..Default::default() }, &approvals)
        };
        assert_eq!((state("uid-a", RunStatus::Running), state("uid-c", RunStatus::Running)), (State::Approval, State::RUNNING));
        assert_eq!(state("uid-a", RunStatus::NeedsAttention), State::Status(RunStatus::NeedsAttention));
        let both = |approvals| [State::Approval, State::RUNNING].map(|state| state.conditions("shop", approvals));
        assert_eq!(State::RUNNING.conditions("*", &approvals), "status=running uid!=uid-a,uid-b");
        assert_eq!(both(&approvals), ["status=running id=a,b", "status=running id!=a,b"]);
        assert_eq!(both(&v1::ListApprovalsResponse::default()), ["status=running id=\"\"", "status=running"]);
    }

    #[test]
    fn every_status_is_a_state() {
        for status in (1..).map_while(|number| RunStatus::try_from(number).ok()) {
            assert_eq!(State::named(&text::run_status(status)), Some(State::Status(status)));
        }
    }
}
