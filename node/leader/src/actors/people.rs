//! Counts people by the URL of their issuer and by their subject.
//!
//! The engine tells people apart by the name of the access rules that accepted them. Several access rules can have the
//! same issuer. So a person keeps the name under which the run knows them already.

use quorus_engine::{Command, Principal, Run};
use quorus_node_state::system::SystemStore;

/// The same command, from the person as the run knows them. `None` if the command needs no change.
pub(super) fn as_known(command: &Command, run: &Run, system: &SystemStore) -> Option<Command> {
    let (Command::Approve { principal, .. } | Command::Skip { principal, .. } | Command::Migrate { principal, .. }) = command else {
        return None;
    };
    let other_names = system.access().other_names(&principal.issuer);
    if other_names.is_empty() {
        return None;
    }
    let approvals = match command {
        Command::Approve { step, .. } => run.step(step).map(|state| &state.approvals[..]).unwrap_or_default(),
        _ => &[],
    };
    let mut known = approvals.iter().rev().map(|given| &given.principal).chain([run.info().starter()]);
    let is_same =
        |other: &&Principal| other.may_be(principal) || (other.subject == principal.subject && other_names.contains(&other.issuer));
    let issuer = &known.find(is_same).filter(|known| known.verified && principal.verified)?.issuer;
    let mut command = command.clone();
    if let Command::Approve { principal, .. } | Command::Skip { principal, .. } | Command::Migrate { principal, .. } = &mut command {
        principal.issuer.clone_from(issuer);
    }
    Some(command)
}
