//! Predicts whether a visitor may approve a step.
//!
//! The API checks each decision. The console applies the same rules in advance, so that visitors only get buttons
//! that work, and otherwise see the reason.

use std::collections::BTreeSet;

use quorus_engine::Principal;
use quorus_node_request::{caller::ALL_NAMESPACES, wire::from_proto};
use quorus_proto::v1;
use quorus_text::shell_word;
use tonic::Status;

use crate::{
    offer::{in_namespace, why_not},
    params::Params,
    visitor::Visitor,
};

/// The facts about a visitor that decide about approvals.
#[derive(Debug, Default)]
pub(super) struct Approver {
    /// `None` in an open cluster. There, people enter their names and roles themselves.
    known: Option<Known>,
    /// Why the visitor can't approve any step in this namespace. `None` if nothing is against it.
    refusal: Option<String>,
    /// The option of suggested commands that names the namespace, such as ` -n shop`.
    in_namespace: String,
}

/// A visitor whose identity was verified.
#[derive(Debug, Default)]
struct Known {
    /// The approver's name in grants: `ISSUER:SUBJECT`.
    who: String,
    roles: BTreeSet<String>,
    /// The other access rules with the approver's issuer. The same subject is the same person there.
    other_issuers: Vec<String>,
}

impl Approver {
    /// Fetches the identity and the roles of the visitor.
    pub(super) async fn of(visitor: &Visitor, params: &Params) -> Result<Self, Status> {
        let v1::WhoAmIResponse { who, roles, enforced, .. } = visitor.api.access().who_am_i(v1::WhoAmIRequest {}).await?.into_inner();
        let mut refusal = why_not(visitor, params, "ApproveStep").await;
        if !enforced && refusal.is_none() {
            let status = visitor.api.cluster().get_cluster_status(v1::GetClusterStatusRequest {}).await?.into_inner();
            refusal = status.unverified_approvals.filter(|approvals| !approvals.allowed).map(|_| {
                "This cluster does not verify identities, so it refuses approvals. \
                 `quorus cluster set unverified-approvals allow --reason TEXT` allows them."
                    .to_owned()
            });
        }
        let here = [ALL_NAMESPACES, params.namespace()];
        let roles = here.into_iter().filter_map(|namespace| roles.get(namespace)).flat_map(|list| list.roles.iter().cloned()).collect();
        let other_issuers = visitor.api.rules.other_names(who.split(':').next().unwrap_or_default());
        Ok(Self { known: enforced.then_some(Known { who, roles, other_issuers }), refusal, in_namespace: in_namespace(params) })
    }

    /// True if the form has to ask for the visitor's name and role.
    pub(super) fn is_asked(&self) -> bool {
        self.known.is_none()
    }

    /// Why the visitor can't decide this approval. `starter` started the run. `None` if the visitor can.
    pub(super) fn why_not(&self, approval: &v1::ApprovalState, starter: Option<&v1::Principal>) -> Option<String> {
        if self.refusal.is_some() {
            return self.refusal.clone();
        }
        let Known { who, roles, other_issuers } = self.known.as_ref()?;
        let (issuer, subject) = who.split_once(':').unwrap_or(("", who.as_str()));
        let visitor = Principal { subject: subject.to_owned(), issuer: issuer.to_owned(), verified: true, ..Principal::default() };
        let is_visitor = |other: &v1::Principal| {
            visitor.may_be(&from_proto::principal_of_node(other.clone()))
                || (other.subject == subject && other_issuers.contains(&other.issuer))
        };
        if !approval.approvers.iter().any(|role| roles.contains(role)) {
            let role = approval.approvers.first().map(String::as_str).unwrap_or_default();
            return Some(format!(
                "It needs one of the roles {}, and you have none. A cluster-admin can give one: `quorus auth grant {} {role}{}`.",
                approval.approvers.join(", "),
                shell_word(who),
                self.in_namespace
            ));
        }
        if approval.decisions.iter().filter_map(|decision| decision.principal.as_ref()).any(is_visitor) {
            return Some("You have already decided. The step waits for others.".to_owned());
        }
        (approval.exclude_starter && starter.is_some_and(is_visitor))
            .then(|| "The person who started the run can't approve this step.".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn person(subject: &str) -> v1::Principal {
        v1::Principal { subject: subject.into(), issuer: "corp".into(), verified: true, ..v1::Principal::default() }
    }

    #[test]
    fn only_permitted_approvers_can_decide() {
        let known = Known { who: "corp:ada".into(), roles: ["managers".to_owned()].into(), other_issuers: vec!["web".into()] };
        let ada = Approver { known: Some(known), in_namespace: " -n shop".into(), ..Approver::default() };
        let of = |role: &str| v1::ApprovalState { approvers: vec![role.into()], exclude_starter: true, ..Default::default() };
        assert_eq!(ada.why_not(&of("managers"), Some(&person("bob"))), None);
        let refused = ada.why_not(&of("owners"), None).unwrap();
        assert!(refused.contains("`quorus auth grant corp:ada owners -n shop`"), "{refused}");
        assert!(ada.why_not(&of("managers"), Some(&person("ada"))).is_some_and(|why| why.contains("started the run")));
        let from = |issuer: &str| ada.why_not(&of("managers"), Some(&v1::Principal { issuer: issuer.into(), ..person("ada") }));
        assert!(from("web").is_some() && from("partner").is_none());
        let decision = v1::Decision { principal: Some(person("ada")), approved: true, ..v1::Decision::default() };
        let decided = v1::ApprovalState { decisions: vec![decision], ..of("managers") };
        assert!(ada.why_not(&decided, None).is_some_and(|why| why.contains("already decided")));
    }

    #[test]
    fn an_open_cluster_asks_for_a_name_unless_it_refuses_approvals() {
        let anybody = Approver::default();
        assert!(anybody.is_asked() && anybody.why_not(&v1::ApprovalState::default(), None).is_none());
        let refused = Approver { refusal: Some("This console is read-only.".into()), ..Approver::default() };
        assert_eq!(refused.why_not(&v1::ApprovalState::default(), None).as_deref(), Some("This console is read-only."));
    }
}
