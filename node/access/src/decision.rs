//! Decides whether a caller may do something, and says what is missing.
//!
//! The answer depends only on the caller, the permission and the namespace, never on what exists there. So a refusal
//! does not reveal whether a run exists.

use quorus_node_request::{
    caller::{ALL_NAMESPACES, Caller, CallerKind},
    wire::{errors, errors::reason},
};
use quorus_text::shell_word;
use tonic::{Code, Status};

use crate::{permission, permission::Permission, rules::LOCAL_ISSUER};

/// The error message for callers without a credential.
pub(super) const STRANGER: &str = "this cluster requires a credential";

/// The namespaces for which a permission is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Where<'a> {
    /// The permission is needed in this namespace.
    Namespace(&'a str),
    /// The permission in one namespace is enough, no matter which.
    Any,
    /// The permission is needed in all namespaces.
    All,
}

/// Checks that a caller has a permission.
///
/// # Errors
/// UNAUTHENTICATED for callers without a credential; otherwise PERMISSION_DENIED, with the missing permission and who
/// can give it.
pub fn decide(caller: &Caller, permission: Permission, place: Where<'_>) -> Result<(), Status> {
    match caller.kind {
        CallerKind::Stranger => return Err(unauthenticated(STRANGER)),
        CallerKind::Node => return Ok(()),
        CallerKind::Person | CallerKind::Service | CallerKind::Worker => {}
    }
    // A step is approved by people. The engine checks the roles that the step names.
    if permission == Permission::Approve && caller.kind != CallerKind::Person {
        let message = format!(
            "{} is a program, and only people may approve steps: log in with `quorus login`, and don't set QUORUS_KEY",
            caller.who()
        );
        return Err(errors::status(Code::PermissionDenied, reason::PERMISSION_DENIED, message));
    }
    let allows = |role: &String| permission::has(role, permission);
    let allowed = match place {
        Where::Namespace(namespace) => caller.roles_in(namespace).any(|role| permission::has(role, permission)),
        Where::Any => caller.roles.values().flatten().any(allows),
        Where::All => caller.roles.get(ALL_NAMESPACES).into_iter().flatten().any(allows),
    };
    if allowed { Ok(()) } else { Err(denied(caller, permission, place)) }
}

fn denied(caller: &Caller, permission: Permission, place: Where<'_>) -> Status {
    let who = caller.who();
    let (scope, option) = match place {
        Where::Namespace(namespace) => (format!(" in namespace {namespace:?}"), format!(" -n {}", shell_word(namespace))),
        Where::Any => (String::new(), " -n NAMESPACE".to_owned()),
        Where::All if permission.is_of_cluster() => (String::new(), String::new()),
        Where::All => (" in all namespaces".to_owned(), " --all-namespaces".to_owned()),
    };
    // The first role is the weakest one that is enough.
    let role = permission.roles().next().unwrap_or_default();
    let remedy = if permission == Permission::Work {
        // The queues that a worker may serve are a property of its key, so a grant would not help.
        format!("A cluster-admin can make a key for workers: `quorus auth keys create {} --queue QUEUE`", shell_word(&caller.subject))
    } else if caller.issuer == LOCAL_ISSUER {
        // The key of a local administrator can't get further roles.
        format!("This key only administers the cluster. Make another one with it: `quorus auth keys create NAME --role {role}{option}`")
    } else {
        format!("A cluster-admin can give it: `quorus auth grant {} {role}{option}`", shell_word(&who))
    };
    let message = format!("{who} may not {}{scope}: the permission `{permission}` is missing. {remedy}", permission.deed());
    errors::status(Code::PermissionDenied, reason::PERMISSION_DENIED, message)
}

/// Builds the error for a caller of an internal method that is not a node.
pub(super) fn no_node() -> Status {
    errors::no_node()
}

/// Builds the error for a credential that is not accepted. The message says what to do.
pub(super) fn not_accepted(message: String) -> Status {
    errors::status(Code::Unauthenticated, reason::NOT_LOGGED_IN, message)
}

/// Builds the error for a caller without a credential, or with one that is not accepted here.
pub(super) fn unauthenticated(why: &str) -> Status {
    let remedy = "Run `quorus login`, or set QUORUS_KEY to a key that a cluster-admin has made with `quorus auth keys create`";
    let proxy = if why == STRANGER { ". If you have sent one, a proxy has removed the header `authorization`" } else { "" };
    errors::with_cause(&not_accepted(format!("{why}. {remedy}{proxy}")), why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(kind: CallerKind, namespace: &str, role: &str) -> Caller {
        let roles = [(namespace.to_owned(), [role.to_owned()].into())].into();
        Caller { kind, subject: "ada".into(), issuer: "google".into(), roles, ..Caller::default() }
    }

    #[test]
    fn a_role_allows_what_it_has_and_only_where_it_is_bound() {
        let viewer = caller(CallerKind::Person, "shop", "viewer");
        let may = |caller: &Caller, permission, place| decide(caller, permission, place).is_ok();
        assert!(may(&viewer, Permission::Read, Where::Namespace("shop")));
        assert!(may(&viewer, Permission::Read, Where::Any));
        for place in [Where::Namespace("bank"), Where::All] {
            assert!(!may(&viewer, Permission::Read, place), "{place:?}");
        }
        assert!(!may(&viewer, Permission::Data, Where::Namespace("shop")));
        let admin = caller(CallerKind::Service, ALL_NAMESPACES, "cluster-admin");
        assert!(may(&admin, Permission::ClusterAdmin, Where::All));
        assert!(!may(&admin, Permission::Read, Where::Namespace("shop")), "the cluster's administrator gives himself a role first");
        assert!(!may(&caller(CallerKind::Person, "shop", "cluster-admin"), Permission::ClusterAdmin, Where::All));
        assert!(may(&caller(CallerKind::Node, "", ""), Permission::ClusterAdmin, Where::All));
    }

    #[test]
    fn programs_approve_nothing() {
        let place = Where::Namespace("shop");
        assert!(decide(&caller(CallerKind::Person, "shop", "approver"), Permission::Approve, place).is_ok());
        let refused = decide(&caller(CallerKind::Service, "shop", "approver"), Permission::Approve, place).unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
    }

    #[test]
    fn a_refusal_says_what_is_missing_and_who_can_give_it() {
        let viewer = caller(CallerKind::Person, "shop", "viewer");
        let refused = decide(&viewer, Permission::Start, Where::Namespace("bank")).unwrap_err();
        assert_eq!(
            refused.message(),
            "google:ada may not start or signal runs in namespace \"bank\": the permission `start` is missing. \
             A cluster-admin can give it: `quorus auth grant google:ada starter -n bank`"
        );
        let root = Caller { kind: CallerKind::Service, subject: "root".into(), issuer: LOCAL_ISSUER.into(), ..Caller::default() };
        let refused = decide(&root, Permission::Read, Where::Namespace("bank")).unwrap_err();
        assert!(refused.message().ends_with("`quorus auth keys create NAME --role viewer -n bank`"), "{}", refused.message());
        let program = Caller { subject: "ci".into(), issuer: "key".into(), ..root };
        let refused = decide(&program, Permission::Work, Where::All).unwrap_err();
        assert!(refused.message().ends_with("`quorus auth keys create ci --queue QUEUE`"), "{}", refused.message());
        let stranger = decide(&Caller::default(), Permission::Start, Where::Namespace("bank")).unwrap_err();
        assert_eq!((stranger.code(), errors::reason_of(&stranger).as_deref()), (Code::Unauthenticated, Some("NOT_LOGGED_IN")));
    }
}
