//! Decides whether a schedule or trigger may still act for its owner.
//!
//! Only roles from grants and keys count. Roles from the claims of a token are only known during requests with that
//! token.
//!
//! Stored claims would outlast the person's membership of a group. And asking the issuer at each firing would make runs
//! depend on it.

use quorus_node_request::wire::{errors, errors::reason};
use quorus_node_state::system::owner_of;
use quorus_proto::log::Principal;
use tonic::{Code, Status};

use crate::{Access, Permission, Where, decide};

/// This text is added to the error. Without it, an owner whose token gives the missing role would not understand the
/// refusal.
const EXPLANATION: &str = "Schedules and triggers act with the roles of the person or program that applied them last. Only granted roles count, not those from the claims of a login";

impl Access {
    /// Decides whether a schedule or trigger has these permissions in a namespace. `applied_by` is the person who
    /// applied it last. Without an owner, it has all permissions.
    ///
    /// # Errors
    /// PERMISSION_DENIED if the owner lacks one of the needed permissions.
    pub fn decide_for_owner(&self, applied_by: Option<&Principal>, namespace: &str, needed: &[Permission]) -> Result<(), Status> {
        let Some(owner) = owner_of(applied_by).filter(|_| self.is_secure()) else { return Ok(()) };
        let owner = self.known_as(&format!("{}:{}", owner.issuer, owner.subject));
        let place = |permission: Permission| if permission.is_of_cluster() { Where::All } else { Where::Namespace(namespace) };
        let decided = needed.iter().try_for_each(|permission| decide(&owner, *permission, place(*permission)));
        decided.map_err(|refusal| {
            let message = format!("{}. {EXPLANATION}", refusal.message());
            errors::status(Code::PermissionDenied, reason::PERMISSION_DENIED, message)
        })
    }
}
