//! Converts the refusal of a request to a run to the error that the client gets.

use std::time::Duration;

use quorus_engine::Rejection;
use quorus_node_leader::mailboxes::Refusal;
use quorus_node_request::{
    caller,
    caller::CallerKind,
    wire::errors::{self, internal, no_leader, outcome_unknown, reason, retry_later, run_not_found, status},
};
use quorus_text::shell_word;
use tonic::{Code, Status};

/// The hint in errors that explains how an operator can allow unverified approvals.
pub(crate) const APPROVAL_REMEDY: &str = "an operator can allow it with `quorus cluster set unverified-approvals allow --reason TEXT`";

/// The gRPC code and the reason of a rejection by the engine.
fn code_of(rejection: &Rejection) -> (Code, &'static str) {
    match rejection {
        Rejection::UnknownRun => (Code::NotFound, reason::RUN_NOT_FOUND),
        Rejection::UnknownStep(_) => (Code::NotFound, reason::UNKNOWN_STEP),
        Rejection::RunExists => (Code::AlreadyExists, reason::RUN_EXISTS),
        Rejection::RunEnded(_) => (Code::FailedPrecondition, reason::RUN_ENDED),
        Rejection::Paused | Rejection::HeldBack(_) => (Code::FailedPrecondition, reason::RUN_PAUSED),
        Rejection::UnknownSignal(_) => (Code::InvalidArgument, reason::UNKNOWN_SIGNAL),
        Rejection::InvalidValues { .. } => (Code::InvalidArgument, reason::INVALID_ARGUMENT),
        Rejection::TooManySignals => (Code::ResourceExhausted, reason::TOO_MANY_SIGNALS),
        Rejection::RunTooLarge | Rejection::JournalRefused(_) => (Code::ResourceExhausted, reason::PAYLOAD_TOO_LARGE),
        Rejection::NotAwaitingApproval(_) | Rejection::CantSkip { .. } => (Code::FailedPrecondition, reason::STEP_NOT_WAITING),
        Rejection::NotAnApprover { .. } | Rejection::StarterExcluded(_) => (Code::PermissionDenied, reason::NOT_AN_APPROVER),
        Rejection::ApproversLost { .. } => (Code::FailedPrecondition, reason::APPROVERS_LOST),
        Rejection::Unverified(_) => (Code::PermissionDenied, reason::UNVERIFIED_PRINCIPAL),
        Rejection::AlreadyApproved { .. } => (Code::FailedPrecondition, reason::ALREADY_DECIDED),
        Rejection::RunActive(_) => (Code::FailedPrecondition, reason::RUN_ACTIVE),
        Rejection::NothingToRetry(_) | Rejection::JournalNotKept(_) => (Code::FailedPrecondition, reason::NOT_RETRYABLE),
        Rejection::NothingToCompensate(_) => (Code::FailedPrecondition, reason::NOT_COMPENSABLE),
        Rejection::BudgetSpent(_) => (Code::FailedPrecondition, reason::BUDGET_EXCEEDED),
        Rejection::NoBudget => (Code::FailedPrecondition, reason::NO_BUDGET),
        Rejection::DryRun => (Code::FailedPrecondition, reason::DRY_RUN),
        Rejection::NoKey(_) => (Code::FailedPrecondition, reason::NO_CONCURRENCY_KEY),
        Rejection::CantRestartFrom { .. } => (Code::FailedPrecondition, reason::NOT_RESTARTABLE),
        Rejection::PastNoReturn(_) => (Code::FailedPrecondition, reason::POINT_OF_NO_RETURN),
        Rejection::CantMigrate(_) => (Code::FailedPrecondition, reason::NOT_MIGRATABLE),
        Rejection::PolicyDenied(_) => (Code::FailedPrecondition, reason::POLICY_DENIED),
        // Commands with these rejections are sent only by nodes, not by clients.
        Rejection::StaleLease { .. }
        | Rejection::StaleTimer
        | Rejection::TimerNotDue(_)
        | Rejection::NotQueued(_)
        | Rejection::UnknownChild(_)
        | Rejection::UnexpectedAnswer => (Code::FailedPrecondition, reason::INVALID_ARGUMENT),
    }
}

/// Converts the refusal of a run's actor to the error that the client gets.
pub fn run_error(namespace: &str, run_id: &str, refusal: &Refusal) -> Status {
    match refusal {
        Refusal::NotLeader { shard } => no_leader(*shard),
        Refusal::OutcomeUnknown => outcome_unknown(),
        Refusal::Ending | Refusal::StillExecuted(_) => {
            retry_later(Code::Unavailable, reason::RUN_ENDING, refusal.to_string(), Duration::from_millis(500))
        }
        Refusal::Broken(_) => internal(refusal),
        Refusal::RequestIdReused => status(Code::AlreadyExists, reason::REQUEST_ID_REUSED, refusal.to_string()),
        Refusal::MayBeSamePerson { .. } => status(Code::PermissionDenied, reason::NOT_AN_APPROVER, refusal.to_string()),
        Refusal::Rejected(rejection) => match rejection {
            Rejection::UnknownRun => run_not_found(namespace, run_id),
            Rejection::RunExists => {
                let message =
                    format!("a run {run_id:?} exists already in namespace {namespace:?}; choose another id, or a policy for conflicts");
                status(Code::AlreadyExists, reason::RUN_EXISTS, message)
            }
            Rejection::Unverified(_) => {
                let (code, reason) = code_of(rejection);
                status(code, reason, format!("{rejection}; {APPROVAL_REMEDY}"))
            }
            Rejection::NotAnApprover { roles, .. } => match role_remedy(namespace, roles) {
                remedy if remedy.is_empty() => errors::lacks_role(rejection.to_string()),
                remedy => errors::with_remedy(&errors::lacks_role(format!("{rejection}{remedy}"))),
            },
            other => {
                let (code, reason) = code_of(other);
                status(code, reason, other.to_string())
            }
        },
    }
}

/// Explains how the caller can get one of the roles that a step needs. Empty in an open cluster, where callers state
/// their roles themselves.
fn role_remedy(namespace: &str, roles: &[String]) -> String {
    let caller = caller::serving(|serving| serving.caller.clone()).filter(|caller| caller.kind != CallerKind::Node);
    let (Some(caller), Some(role)) = (caller, roles.first()) else { return String::new() };
    if roles.iter().any(|role| caller.has_role(namespace, role)) {
        return ". You have one, but the request leaves it out: name it with --role".to_owned();
    }
    let who = caller.who();
    format!(
        ", and {who} has none. A cluster-admin can give one: `quorus auth grant {} {role} -n {}`",
        shell_word(&who),
        shell_word(namespace)
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorus_node_request::caller::{Caller, Serving};

    use super::*;

    #[test]
    fn a_refusal_shows_how_to_get_the_role() {
        let refusal = Refusal::Rejected(Rejection::NotAnApprover { step: "ok".into(), roles: vec!["managers".into()] });
        let told = |caller: Caller| {
            let serving = Arc::new(Serving { caller: caller.into(), ..Serving::default() });
            serving.call(|| run_error("shop", "r", &refusal)).message().to_owned()
        };
        let eve = Caller { kind: CallerKind::Person, subject: "eve".into(), issuer: "corp".into(), ..Caller::default() };
        let without = told(eve.clone());
        assert!(without.ends_with("`quorus auth grant corp:eve managers -n shop`"), "{without}");
        let ada = Caller { roles: [("shop".to_owned(), ["managers".to_owned()].into())].into(), ..eve };
        assert!(told(ada).ends_with("name it with --role"));
        assert_eq!(run_error("shop", "r", &refusal).message(), "step ok wants one of the roles managers");
    }
}
