//! Checks the permissions of schedules and triggers. They start runs in the name of their owner, who is the person or
//! program that applied them last. In a secure cluster, the owner needs the permission each time.

use quorus_language::Problem;
use quorus_node_access::Permission;
use quorus_node_request::{
    audit::{Line, Verdict},
    wire::errors::reason,
};
use quorus_node_state::system::owner_of;
use quorus_proto::log::Principal;
use tonic::Status;

use crate::ServiceContext;

/// The method in the audit log if the start of a run is refused.
const START: &str = "RunService/StartRun";

/// A schedule or trigger with its owner.
#[derive(Clone, Copy, Debug)]
pub struct Owned<'a> {
    /// The kind of the owner: `schedule` or `trigger`.
    pub kind: &'static str,
    pub namespace: &'a str,
    pub name: &'a str,
    /// The principal who applied the definition last.
    pub applied_by: Option<&'a Principal>,
    /// True if the definition can end runs that something else has started. That needs another permission.
    pub ends_runs: bool,
}

impl Owned<'_> {
    /// Decides whether the schedule or trigger may start and signal runs now.
    ///
    /// # Errors
    /// PERMISSION_DENIED if the owner lacks a permission.
    pub fn decide(&self, context: &ServiceContext) -> Result<(), Status> {
        let needed: &[Permission] = if self.ends_runs { &[Permission::Start, Permission::Repair] } else { &[Permission::Start] };
        context.access.decide_for_owner(self.applied_by, self.namespace, needed)
    }

    /// Like [`Self::decide`], for a definition that is about to be applied.
    ///
    /// # Errors
    /// PERMISSION_DENIED, or NO_LEADER if the node can't find out whether its access rules are the latest.
    pub async fn decide_when_applied(&self, context: &ServiceContext) -> Result<(), Status> {
        if self.decide(context).is_ok() {
            return Ok(());
        }
        // The role may just have been granted through another node, so this node first gets the latest access rules.
        context.port.read_barrier().await?;
        self.decide(context)
    }

    /// The warning for people: that the definition starts nothing because its owner lacks a permission, or that it
    /// has no owner. Always `None` in an open cluster.
    pub fn warning(&self, context: &ServiceContext) -> Option<Problem> {
        let problem = match self.decide(context) {
            Err(refusal) => Problem::error("metadata", "owner-denied", format!("it starts nothing: {}", refusal.message()))
                .with_hint("or let somebody who may start runs apply it again"),
            Ok(()) if context.access.is_secure() && owner_of(self.applied_by).is_none() => {
                let message = "it has no owner, because it was applied before the cluster was secure. So it starts runs without a check of permissions";
                Problem::error("metadata", "no-owner", message).with_hint("apply it again to own it")
            }
            Ok(()) => return None,
        };
        Some(Problem { warning: true, ..problem })
    }

    /// Writes a refusal into the audit log, and also into the log of this node if `is_first` is true. The caller sets
    /// it only for the first of several refusals in a row.
    pub fn report_refusal(&self, context: &ServiceContext, refusal: &str, is_first: bool) {
        let Principal { subject, issuer, .. } = self.applied_by.cloned().unwrap_or_default();
        let object = [("namespace", self.namespace), (self.kind, self.name)].map(|(name, text)| (name.to_owned(), text.to_owned()));
        context.audit.append(Line {
            subject,
            issuer,
            method: START.to_owned(),
            object: object.into(),
            verdict: Verdict::Denied,
            error: reason::PERMISSION_DENIED.to_owned(),
            ..Line::default()
        });
        if is_first {
            tracing::warn!(namespace = self.namespace, kind = self.kind, definition = self.name, "its owner may not start runs: {refusal}");
        }
    }
}
