//! Says what the change of a trigger or a schedule will set off. `quorus apply` and `quorus diff` show that beforehand.

use quorus_engine::Timestamp;
use quorus_language::{Problem, applying};
use quorus_node_request::definitions::{schedule::Definition, timing::rfc3339};
use quorus_proto::{
    log::{StoredSchedule, StoredTrigger},
    v1::TriggerSpec,
};

fn note(path: &str, message: impl Into<String>) -> Problem {
    Problem::error(path, applying::SETS_OFF, message).as_warning()
}

/// `old` is the trigger that `new` replaces, and differs from it.
pub(super) fn of_trigger(old: Option<(&StoredTrigger, &TriggerSpec)>, new: &TriggerSpec) -> Vec<Problem> {
    let mut notes = Vec::new();
    let has_cursor = old.is_some_and(|(state, old)| state.poll.is_some() && old.poll.is_some());
    match (old.and_then(|(_, old)| old.poll.as_ref()), &new.poll) {
        (None, Some(poll)) => {
            let from = if poll.first_cursor.is_some() { "at `first_cursor`" } else { "without a cursor" };
            notes.push(note(
                "spec.poll",
                format!("it begins to poll {from}, and each event counts, even if another trigger has handled it"),
            ));
        }
        (Some(old), Some(new))
            if has_cursor && (old.first_cursor != new.first_cursor || old.workflow != new.workflow || old.input != new.input) =>
        {
            let problem = note("spec.poll", "the next poll gets the cursor of the last one, and `first_cursor` has no effect");
            notes.push(problem.with_hint("to begin again, delete the trigger and apply it"));
        }
        _ => {}
    }
    let Some((state, old)) = old else { return notes };
    // An event is recognised by its id, and only by the run that it has led to.
    let run_id = |spec: &TriggerSpec| {
        (spec.start.as_ref().map(|start| start.run_id.clone()), spec.signal.as_ref().map(|signal| signal.run_id.clone()))
    };
    let has_other_default = new.event_id.is_empty() && (old.format.max(1), old.per.max(1)) != (new.format.max(1), new.per.max(1));
    let changed = if old.event_id != new.event_id || has_other_default {
        Some("events get other ids")
    } else {
        (run_id(old) != run_id(new)).then_some("events lead to other run ids")
    };
    if let Some(what) = changed {
        let repeated = if new.poll.is_some() { "fetched" } else { "delivered" };
        notes.push(note("spec", format!("{what}, so one that was handled before runs again if it is {repeated} again")));
    }
    if state.pause.is_some() {
        notes.push(note("spec", "it is paused, and stays so"));
    } else if let Some(failure) = &state.failure {
        notes.push(note(
            "spec",
            format!("the events that have waited since {} are tried with the new definition", rfc3339(Timestamp(failure.since_ms))),
        ));
    }
    notes
}

/// `old` is the definition in `state`, and differs from `new`. A new schedule sets off nothing: it has no past times.
pub(super) fn of_schedule(state: &StoredSchedule, old: &Definition, new: &Definition, now: Timestamp) -> Vec<Problem> {
    if state.pause.is_some() {
        return vec![note("spec", "it is paused, and stays so")];
    }
    let mut notes = Vec::new();
    let (was, is) = (old.timing.after(now), new.timing.after(now));
    if let Some(next) = is.filter(|_| is != was) {
        let instead = was.map(|was| format!(" in place of {}", old.timing.local(was))).unwrap_or_default();
        notes.push(note("spec", format!("it fires next at {}{instead}; no earlier time is caught up", new.timing.local(next))));
    }
    let undecided = Timestamp(state.decided_until_ms.max(now.0.saturating_sub(old.catch_up_window.saturating_add(old.jitter))));
    if let Some(due) = old.timing.after(undecided).filter(|due| *due <= now) {
        notes.push(note("spec", format!("it catches up at once from {}, with the new workflow and input", old.timing.local(due))));
    }
    if !state.backfills.is_empty() {
        notes.push(note("spec", "its open backfills go on with the new definition"));
    }
    notes
}
