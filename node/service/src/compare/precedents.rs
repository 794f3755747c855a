//! Finds the runs that failed like a given one, and judges the repairs that were tried on them. Pure.

#[cfg(test)]
mod tests;

use std::{cmp::Reverse, collections::BTreeMap};

use quorus_engine::{FailureKey, Millis, Repair, StepId, Timestamp, failed_step, failure_type};
use quorus_node_request::wire::from_proto;
use quorus_proto::v1::{self, RunStatus};
use quorus_text::{namespace_option, shell_word};

/// The number of remedies in an answer.
const REMEDIES_MAX: usize = 5;
const HOUR: Millis = Millis(60 * 60 * 1000);

/// The precedents of `run`, whose failure has the key `key`, among `others`. `can_migrate` says whether the workflow has a
/// newer version than the run.
pub(super) fn find(run: &v1::Run, key: &FailureKey, others: &[v1::Run], can_migrate: bool, now: Timestamp) -> v1::Precedents {
    let failed_alike = |other: &v1::Run| has_failure(other, key) || other.repairs.iter().any(|repair| addresses(repair, key));
    let similar: Vec<&v1::Run> = others.iter().filter(|other| other.run_uid != run.run_uid && failed_alike(other)).collect();
    let started = |run: &v1::Run| run.started_at.as_ref().map(from_proto::time);
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let mut remedies = remedies(similar.iter().copied().chain([run]), key);
    for remedy in remedies.iter_mut().filter(|remedy| remedy.helped > 0 && (can_migrate || !remedy.after_migration)) {
        remedy.command = command(run, remedy).unwrap_or_default();
    }
    v1::Precedents {
        step: key.step.clone(),
        failure_type: key.kind.clone(),
        other_runs: count(similar.len()),
        started_in_last_hour: count(similar.iter().filter(|other| started(other) >= Some(now.minus(HOUR))).count()),
        newest_run_id: similar.iter().max_by_key(|other| started(other)).map(|other| other.run_id.clone()).unwrap_or_default(),
        more: false,
        remedies,
    }
}

fn has_failure(run: &v1::Run, key: &FailureKey) -> bool {
    run.failure.as_ref().is_some_and(|failure| FailureKey::new(&failure.r#type, &failure.message) == *key)
}

fn addresses(repair: &v1::RunRepair, key: &FailureKey) -> bool {
    repair.failure_type == key.kind && repair.failed_step == key.step
}

/// Counts the repairs of the failure in these runs by their kind, the most helpful first.
fn remedies<'a>(runs: impl Iterator<Item = &'a v1::Run>, key: &FailureKey) -> Vec<v1::Remedy> {
    let time = |repair: &v1::RunRepair| repair.time.as_ref().map(from_proto::time);
    let mut by_kind: BTreeMap<(String, String, bool), v1::Remedy> = BTreeMap::new();
    for run in runs {
        for (position, repair) in run.repairs.iter().enumerate() {
            // A compensation gives the run up, and a migration only prepares the next repair.
            let continues = matches!(Repair::from_name(&repair.repair), Some(Repair::Retry | Repair::RestartFrom | Repair::Skip));
            let Some(helped) = has_helped(run, position, key).filter(|_| continues && addresses(repair, key)) else { continue };
            let after_migration =
                run.repairs[..position].last().is_some_and(|before| before.repair == Repair::Migrate && addresses(before, key));
            let step = StepId::from(repair.step.as_str()).planned().to_owned();
            // A policy judges the same step in the same way. If a repetition passed, an override or a changed policy has helped.
            if key.kind == failure_type::POLICY_DENIED && repair.repair == Repair::Retry && !after_migration {
                continue;
            }
            let remedy = by_kind.entry((repair.repair.clone(), step.clone(), after_migration)).or_insert_with(|| v1::Remedy {
                repair: repair.repair.clone(),
                step,
                after_migration,
                ..v1::Remedy::default()
            });
            if (helped, time(repair)) >= (remedy.helped > 0, remedy.last.as_ref().and_then(time)) {
                remedy.last = Some(repair.clone());
                remedy.last_run_id.clone_from(&run.run_id);
            }
            remedy.tried += 1;
            remedy.helped += u32::from(helped);
        }
    }
    let mut remedies: Vec<v1::Remedy> = by_kind.into_values().collect();
    remedies.sort_by_key(|remedy| (Reverse(remedy.helped), remedy.tried));
    remedies.truncate(REMEDIES_MAX);
    remedies
}

/// Whether the repair at this position helped against the failure. `None` while that is open.
fn has_helped(run: &v1::Run, position: usize, key: &FailureKey) -> Option<bool> {
    let came_again = run.repairs[position + 1..].iter().any(|later| addresses(later, key));
    if came_again || run.failure.is_some() {
        return Some(false);
    }
    run.ended_at.map(|_| run.status() == RunStatus::Succeeded)
}

/// The command that repairs the run like the remedy. `None` if it does not apply to the run as it is.
fn command(run: &v1::Run, remedy: &v1::Remedy) -> Option<String> {
    let place = format!("{}{}", shell_word(&run.run_id), namespace_option(&run.namespace));
    let step = || {
        // In a loop, this run may have failed in another item than the earlier one.
        let failed = run.failure.as_ref().and_then(|failure| failed_step(&failure.message)).map(|(failed, _)| failed);
        let named = StepId::from(remedy.last.as_ref()?.step.as_str());
        if named.is_plain() { Some(named) } else { failed.filter(|failed| failed.planned() == remedy.step) }
    };
    let repair = match (Repair::from_name(&remedy.repair), run.status()) {
        (Some(Repair::Retry), RunStatus::Failed | RunStatus::NeedsAttention) => format!("retry {place}"),
        (Some(Repair::RestartFrom), RunStatus::Failed | RunStatus::NeedsAttention) => {
            format!("restart {place} --from {}", shell_word(step()?.as_str()))
        }
        (Some(Repair::Skip), RunStatus::NeedsAttention) => format!("skip {place} {}", shell_word(step()?.as_str())),
        _ => return None,
    };
    let migrate = if remedy.after_migration { format!("quorus runs migrate {place} && ") } else { String::new() };
    Some(format!("{migrate}quorus runs {repair}"))
}
