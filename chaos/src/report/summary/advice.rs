//! Says what to do after a game day, the most urgent first.

use quorus_check::{Impact, record::OwnRuns};
use quorus_text::{namespace_option, shell_word};

use super::{super::material::Material, some};

/// One or two sentences for each thing to do. `impact` is None if nothing was judged.
pub(super) fn of(material: &Material, impact: Option<&Impact>) -> Vec<String> {
    let (verdict, own) = (material.verdict(), material.evidence.setup.own_runs.as_ref());
    let mut next = Vec::new();
    if material.broken_promises().next().is_some() {
        next.push("Read the counterexamples in the report, and report them with the results folder: this is a mistake of Quorus, or of the workers' program.".to_owned());
    }
    if verdict == "deviated" {
        next.push("Find out why the probe failed, and check that the system has recovered. `journal.json` has its output.".to_owned());
    }
    if let Some((own, impact)) = own.zip(impact) {
        next.extend(for_own_runs(material, own, impact));
    }
    if material.judged.is_some() && material.evidence.faults.is_empty() {
        next.push("If an action of the experiment causes a fault, mark it with `fault: WHAT IT BREAKS`.".to_owned());
    }
    let again = if material.about.again.is_empty() { ".".to_owned() } else { format!(": `{}`", material.about.again) };
    match verdict {
        "valid" if own.is_some() => {
            next.push("Try another fault. `quorus drill` tests whether your steps survive a repetition, and are undone.".to_owned())
        }
        "valid" => next.push("Nothing needs repair. This tested Quorus with generated workflows; `quorus drill` tests yours.".to_owned()),
        "none" => next.push(
            "For a verdict, name a cluster with `--target`, and leave out `--dry`. With `--no-workload`, select your runs with `--runs-of`."
                .to_owned(),
        ),
        "unknown" => next.push(format!("Remove the causes above, and hold the game day again{again}")),
        _ if next.is_empty() => next.push(format!("Find the cause in the timeline of the report, and hold the game day again{again}")),
        _ => {}
    }
    next
}

fn for_own_runs(material: &Material, own: &OwnRuns, impact: &Impact) -> Vec<String> {
    let describe = |id: &str| format!("`quorus runs describe {}{}`", shell_word(id), namespace_option(&own.namespace));
    let mut next = Vec::new();
    if impact.runs == 0 {
        next.push(format!("Start runs before the game day or in its method. It selects {}.", own.in_words()));
    } else if impact.hit == 0 && !material.evidence.faults.is_empty() {
        next.push("Cause the fault while runs are in progress.".to_owned());
    }
    if let Some((id, _)) = impact.failed.first() {
        next.push(format!("Find out why runs failed: {}. If failures are expected, set `max.runs.failed` in `expects`.", describe(id)));
    }
    if let Some((id, status)) = impact.stopped.first() {
        next.push(format!("Find out why runs were {status}, and what remains of their steps: {}.", describe(id)));
    }
    if let Some((id, _)) = impact.failed_items.first() {
        next.push(format!("Find out why items failed: {}.", describe(id)));
    }
    if let Some(steps) = some(impact.repeated_steps.keys().filter(|step| !own.may_repeat(step)).map(|step| format!("`{step}`"))) {
        next.push(format!(
            "Check whether {steps} had its effect twice; `quorus drill` tests that. If so, use the step's idempotency key, or `on_crash: \
             fail`. If not, add it to `safe_to_repeat`."
        ));
    }
    if let Some(id) = impact.open.first() {
        next.push(format!("Look at the open runs: {}. If they need more time, raise `end_within_seconds`.", describe(id)));
    }
    if let Some(steps) = some(impact.compensated_steps.keys().map(|step| format!("`{step}`"))) {
        next.push(format!("Check that {steps} was really undone. Histories only show that the compensation ended well."));
    }
    next
}
