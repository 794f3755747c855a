//! What people see of tasks that run a command: the command, and the last lines of one that failed.
//!
//! Both are replicated, so they are there when the node with the log is not. Both are data of the run: they
//! go through [`to_proto::payload`], which hides them from callers who may not see data.

use std::{cmp::Reverse, collections::BTreeMap};

use quorus_engine::{EventKind, Payload, Plan, RunUid, StepId, StepState, StepStatus, with_values_in_place};
use quorus_node_leader::actors::PlanCache;
use quorus_node_request::wire::{errors, to_proto};
use quorus_node_state::store::{LoadedRun, ShardStore};
use quorus_proto::v1;
use quorus_text::{self as text, between, cut, with_secrets_masked};
use serde_json::Value;
use tonic::Status;

/// Longest command that is shown, in characters.
const COMMAND_CHARS_MAX: usize = 2_000;
/// Number of pages of the history that are searched for commands.
const PAGES_MAX: usize = 200;
/// Number of events in such a page.
const PAGE_EVENTS: usize = 1_000;
/// Size of such a page, in bytes.
const PAGE_BYTES: usize = 4 * 1024 * 1024;
/// Number of steps whose last lines are shown.
const STEPS_MAX: usize = 3;
/// Number of lines that are shown of each stream.
const LINES_MAX: usize = 10;
/// Longest line that is shown, in characters.
const LINE_CHARS_MAX: usize = 300;

/// Adds the commands that these steps have executed. They are read from the history, because the state of an ended step has
/// no input.
pub(super) async fn add(plans: &PlanCache, store: &ShardStore, uid: RunUid, steps: &mut [v1::StepState]) -> Result<(), Status> {
    let Some(run) = store.run_summary(uid).map_err(|error| errors::internal(&error))? else { return Ok(()) };
    let digest = run.head.migrated.as_ref().map_or(run.info.digest, |migrated| migrated.digest);
    let plan = plans.get(store, &digest).map_err(|error| errors::internal(&error))?;
    let mut wanted = BTreeMap::new();
    for step in steps.iter_mut().filter(|step| step.attempt > 0) {
        let id = StepId::from(step.step.as_str());
        if plan.planned(&id).is_some_and(|planned| planned.kind.is_command()) {
            wanted.insert(id, step);
        }
    }
    let mut from = 1;
    for _ in 0..PAGES_MAX {
        if wanted.is_empty() {
            break;
        }
        let events = store.history_within(uid, from, PAGE_EVENTS, PAGE_BYTES).map_err(|error| errors::internal(&error))?;
        let Some((last, _)) = events.last() else { return Ok(()) };
        from = last + 1;
        for (_, event) in &events {
            // Inputs from before the step became ready are those of earlier generations.
            if let EventKind::StepQueued { step, input: Some(input), .. } | EventKind::StepLeased { step, input: Some(input), .. } =
                &event.kind
                && wanted.get(step).is_some_and(|step| between(step.ready_at.as_ref(), Some(&to_proto::time(event.time))).is_some())
                && let Some(step) = wanted.remove(step)
            {
                step.command = visible(input).map(command_line).unwrap_or_default();
            }
        }
        tokio::task::yield_now().await;
    }
    for step in wanted.into_values() {
        "(not found in the beginning of a long history; see `quorus runs history -o json`)".clone_into(&mut step.command);
    }
    Ok(())
}

/// The last lines of the commands that made the run fail or that wait for a retry, the latest failure first.
pub(super) fn last_lines(plan: &Plan, run: &LoadedRun) -> Vec<v1::LastLines> {
    let has_failed = run.head.failure.is_some() || run.head.attention.is_some();
    let is_shown =
        |state: &StepState| state.status == StepStatus::BackingOff || (has_failed && state.status == StepStatus::Failed && !state.handled);
    let mut failed: Vec<_> =
        run.steps.iter().filter(|(id, state)| is_shown(state) && plan.planned(id).is_some_and(|step| step.kind.is_command())).collect();
    failed.sort_by_key(|(_, state)| Reverse(state.ended_at));
    let lines = failed.into_iter().filter_map(|(id, state)| {
        let [stdout, stderr] = ends_of_streams(&visible(state.failure.as_ref()?.details.as_ref()?)?);
        (!stdout.is_empty() || !stderr.is_empty()).then(|| v1::LastLines {
            step: id.to_string(),
            attempt: state.attempt,
            stdout,
            stderr,
            ..Default::default()
        })
    });
    lines.take(STEPS_MAX).collect()
}

/// The value of a payload, as the caller may see it.
pub(super) fn visible(payload: &Payload) -> Option<Value> {
    serde_json::from_slice(&to_proto::payload(payload).data).ok()
}

fn command_line(input: Value) -> String {
    cut(&text::command_line(&with_values_in_place(input), with_secrets_masked).unwrap_or_default(), COMMAND_CHARS_MAX)
}

/// The last lines of stdout and of stderr in the details of a failure.
fn ends_of_streams(details: &Value) -> [Vec<String>; 2] {
    let end = |stream: &str| {
        let text = details[stream].as_str().unwrap_or_default().trim_end();
        let mut lines: Vec<_> = text.lines().rev().take(LINES_MAX).map(|line| cut(line, LINE_CHARS_MAX)).collect();
        lines.reverse();
        lines
    };
    // Workers before version 0.3.0 keep only the beginning of a long stdout, and don't tell its size.
    let lacks_end = details["stdout_truncated"] == true && details["stdout_bytes"].is_null();
    [if lacks_end { Vec::new() } else { end("stdout") }, end("stderr")]
}

#[cfg(test)]
mod tests {
    use quorus_engine::SECRET_MARKER;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_command_is_shown_with_its_values_and_without_its_secrets() {
        let secret = format!("{SECRET_MARKER}token}}}}");
        let env = json!({"QUORUS_VALUE_1": "1.4", "QUORUS_VALUE_2": secret});
        let script = json!({"command": "deploy ${QUORUS_VALUE_1} --token \"${QUORUS_VALUE_2}\"\n", "env": env});
        assert_eq!(command_line(script), "deploy 1.4 --token \"***\"");
        assert_eq!(command_line(json!({"command": ["curl", "-m", 5, format!("Bearer {secret}")]})), "curl -m 5 'Bearer ***'");
        assert!(command_line(json!({"command": "x".repeat(5000)})).ends_with("x…"));
        assert_eq!(command_line(json!("[redacted]")), "");
    }

    #[test]
    fn the_last_lines_are_those_of_both_streams() {
        let stdout: String = (1..=100).map(|number| format!("{number}\n")).collect();
        let [out, err] = ends_of_streams(&json!({"stdout": stdout, "stderr": "no space\n\n"}));
        assert_eq!((out.join(" "), err.join(" ")), ("91 92 93 94 95 96 97 98 99 100".to_owned(), "no space".to_owned()));
        for details in [json!({"stdout": stdout, "stdout_truncated": true}), json!("[redacted]")] {
            assert!(ends_of_streams(&details).iter().all(Vec::is_empty), "{details}");
        }
    }
}
