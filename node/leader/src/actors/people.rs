//! Counts people by the URL of their issuer and by their subject.
//!
//! The engine tells people apart by the name of the access rules that accepted them. Several access rules can have the
//! same issuer. So a person keeps the name under which the run knows them already. If the rules take the subject from
//! different claims, two subjects may be one person. Then a command is refused if that would matter.

use quorus_engine::{ApprovalsBehind, Command, Context, Millis, NoCredits, Principal, Rejection, Run, Timestamp};
use quorus_node_state::system::SystemStore;

use super::run_actor::decide_safely;
use crate::mailboxes::Refusal;

/// The same command, from the person as the run knows them. `None` if the command needs no change.
pub(super) fn as_known(command: &Command, run: &Run, system: &SystemStore) -> Option<Command> {
    let principal = sender(command)?;
    let other_names = system.access().other_names(&principal.issuer);
    if other_names.is_empty() {
        return None;
    }
    let is_same =
        |other: &Principal| other.may_be(principal) || (other.subject == principal.subject && other_names.contains(&other.issuer));
    let known = known_people(command, run).find(is_same).filter(|known| known.verified && principal.verified)?;
    Some(sent_by(command, &known))
}

/// Refuses a command if its sender may be a person who has decided already, or who is excluded as the starter.
pub(super) fn check_distinct(
    command: &Command,
    run: &Run,
    behind: &ApprovalsBehind,
    system: &SystemStore,
    now: Timestamp,
) -> Result<(), Refusal> {
    let Some(principal) = sender(command).filter(|principal| principal.verified) else { return Ok(()) };
    let book = system.access();
    for known in known_people(command, run) {
        if !known.verified || !book.name_people_differently(&principal.issuer, &known.issuer) {
            continue;
        }
        // The engine says whether that person could send the command. Its decision is not used.
        let mut context = Context {
            now,
            seed: 0,
            lease: Millis(0),
            cancel_grace: Millis(0),
            run_bytes_max: usize::MAX,
            allow_unverified: false,
            parks: false,
            used_by_all: 0.0,
            behind,
            era: 0,
            restores: 0,
            last_lines: &|_, _| None,
            refuses_child: &|_, _| None,
            is_cost: &|_| false,
            policies: &quorus_engine::NoPolicies,
            credits: &mut NoCredits,
        };
        let tried = decide_safely(run, &sent_by(command, &known), &mut context);
        if matches!(tried, Err(Refusal::Rejected(Rejection::AlreadyApproved { .. } | Rejection::StarterExcluded(_)))) {
            return Err(Refusal::MayBeSamePerson { subject: known.subject.clone(), issuer: known.issuer.clone() });
        }
    }
    Ok(())
}

/// Who sends a command that can pass an approval. `None` for other commands.
fn sender(command: &Command) -> Option<&Principal> {
    match command {
        Command::Approve { principal, .. } | Command::Skip { principal, .. } | Command::Migrate { principal, .. } => Some(principal),
        _ => None,
    }
}

/// Those who have decided the step of the command, the latest first, and then the starters of the run.
fn known_people<'r>(command: &Command, run: &'r Run) -> impl Iterator<Item = Principal> + use<'r> {
    let approvals = match command {
        Command::Approve { step, .. } => run.step(step).map(|state| &state.approvals[..]).unwrap_or_default(),
        _ => &[],
    };
    let starter = run.info().starter();
    approvals.iter().rev().map(|given| &given.principal).chain([starter]).cloned().chain(starter.poster())
}

/// The same command with the same roles, under the name of `person`.
fn sent_by(command: &Command, person: &Principal) -> Command {
    let mut command = command.clone();
    if let Command::Approve { principal, .. } | Command::Skip { principal, .. } | Command::Migrate { principal, .. } = &mut command {
        principal.issuer.clone_from(&person.issuer);
        principal.subject.clone_from(&person.subject);
    }
    command
}
