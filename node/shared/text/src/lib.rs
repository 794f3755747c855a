//! Texts about runs and definitions for people: statuses, times, amounts, values and events.
//!
//! The command line and the web console both use these texts, so that they show the same words. Each adds colours
//! itself.
//!
//! Nodes and clients also write and count runs alike: [`export`] has histories as JSON lines, [`EventCounter`] adds them up, and
//! [`results`] defines the success rate.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod colours;
mod columns;
mod command;
mod counts;
mod dry_run;
mod event;
pub mod export;
mod groups;
mod health;
mod moves;
mod places;
mod policy;
mod reason;
mod resource;
pub mod results;
mod rollback;
pub mod tree;

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use prost_types::Timestamp;
use quorus_engine::KindName;
use quorus_proto::{
    REFERENCE_ENCODING,
    v1::{ApprovalState, Failure, Payload, Principal, Run, RunBudget, RunStatus, ShardState, StepState, StepStatus},
};

pub use colours::{after_colour, without_colours};
pub use columns::aligned;
pub use command::{command_line, namespace_option, shell_word, with_secret_names, with_secrets_masked};
pub use counts::EventCounter;
pub use dry_run::{Would, would};
pub use event::{call, event, violation};
pub use groups::{ShardGroup, groups_summary, shard_groups, shard_names, shard_numbers};
pub use health::{WorkStop, is_unreplicated, lacking_replicas, lacks_replica, unreplicated, work_stop};
pub use moves::{move_progress, move_reason, moved_shards};
pub use places::{loss_effect, place_name, place_names, region_lag, region_warning, survival};
pub use policy::{override_scope, policy_mode, policy_point};
pub use quorus_rules::{cut, plural};
pub use reason::Reason;
pub use resource::{
    breaker, budget_use, concurrency, firing_reason, limit_target, overlap, owner, rate, schedule_timing, shared_budget, slo_demand,
    slo_left, slo_state, trigger_auth, trigger_format, trigger_source, trigger_start,
};
pub use rollback::RollbackLine;

/// Name of a run's status without the prefix, in lower case. `RUN_STATUS_NEEDS_ATTENTION` becomes
/// `needs_attention`.
pub fn run_status(status: RunStatus) -> String {
    lower(status.as_str_name(), "RUN_STATUS_")
}

/// Name of a step's status without the prefix, in lower case. `STEP_STATUS_BACKING_OFF` becomes
/// `backing_off`.
pub fn step_status(status: StepStatus) -> String {
    lower(status.as_str_name(), "STEP_STATUS_")
}

/// The name of an enum value without its prefix, in lower case.
pub fn lower(name: &str, prefix: &str) -> String {
    name.strip_prefix(prefix).unwrap_or(name).to_lowercase()
}

/// Describes the problem of shards in this state. The text follows their number, as in `2 without a majority`.
pub fn shard_problem(state: ShardState) -> &'static str {
    match state {
        ShardState::NoMajority => "without a majority",
        ShardState::NoLeader => "without a leader",
        ShardState::Differs => "with replicas that differ",
        ShardState::Led | ShardState::Unspecified => "not healthy",
    }
}

/// What an operator can do while the active format of stored data is too old to be served. `obstacles` tells of each node
/// that prevents the next format whether it answers.
pub fn format_remedy(obstacles: impl Iterator<Item = bool>) -> &'static str {
    match obstacles.max() {
        Some(true) => "Stop all nodes and start them with this version, or start the former version here again",
        Some(false) => "Start this version on all nodes. If one is lost for good, run `quorus cluster finalize --without NODE`",
        None => "Run `quorus cluster finalize`, or start this version on all nodes",
    }
}

/// Rounds an amount, so that a sum is shown as 0.3 instead of 0.30000000000000004.
pub fn amount(amount: f64) -> String {
    quorus_engine::rounded(amount).to_string()
}

/// Usage by unit as text, for example `12.5 usd, 3000 tokens`.
pub fn usage(usage: &BTreeMap<String, f64>) -> String {
    usage.iter().map(|(unit, used)| format!("{} {unit}", amount(*used))).collect::<Vec<_>>().join(", ")
}

/// The used part of a budget as text, for example `12.5 of 20 usd`.
pub fn budget(budget: &RunBudget) -> String {
    format!("{} of {} {}", amount(budget.used), amount(budget.limit), budget.unit)
}

/// Date and time in UTC, for example `2026-11-24 20:00:01Z`.
pub fn time(time: Option<&Timestamp>) -> String {
    let Some(time) = time else { return String::new() };
    let text = time.to_string();
    let (date, rest) = text.split_once('T').unwrap_or((&text, ""));
    format!("{date} {}Z", rest.split(['.', 'Z']).next().unwrap_or_default())
}

/// Time of day in UTC with milliseconds, for example `20:00:01.250`.
pub fn clock(time: Option<&Timestamp>) -> String {
    let Some(time) = time else { return "            ".to_owned() };
    let text = Timestamp { seconds: time.seconds, nanos: 0 }.to_string();
    let rest = text.split_once('T').map_or("", |(_, rest)| rest).trim_end_matches('Z');
    format!("{rest}.{:03}", time.nanos / 1_000_000)
}

/// Time from one instant to another. `None` if one of them is missing, or if they are in the wrong
/// order.
pub fn between(from: Option<&Timestamp>, to: Option<&Timestamp>) -> Option<Duration> {
    let at = |time: &Timestamp| SystemTime::try_from(*time).ok();
    at(to?)?.duration_since(at(from?)?).ok()
}

/// A duration with at most two units, for example `350ms`, `4.2s`, `3m12s`, `5h04m` or `2d03h`.
pub fn span(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0 => format!("{}ms", duration.as_millis()),
        1..=59 => format!("{:.1}s", duration.as_secs_f64()),
        60..=3599 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..=86_399 => format!("{}h{:02}m", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{}d{:02}h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

/// The path of a step with the name of its item, if that has one: `hosts[76].scan (host-077)`.
pub fn named(step: &str, item_name: &str) -> String {
    if item_name.is_empty() { step.to_owned() } else { format!("{step} ({item_name})") }
}

/// True for a step in the run of a redrive that only holds a result of the first run. In the plan, its kind is `fail`.
pub fn is_copied(run: &Run, step: &StepState) -> bool {
    step.kind == KindName::Fail && step.parent.is_empty() && run.parent.as_ref().is_some_and(|parent| parent.step.ends_with(']'))
}

/// The kind of a step of a run, for people.
pub fn step_kind<'s>(run: &Run, step: &'s StepState) -> &'s str {
    if is_copied(run, step) { "copied" } else { &step.kind }
}

/// The name of a person or program, with a mark if the cluster has not checked it.
pub fn person(principal: Option<&Principal>) -> String {
    principal.map(|who| format!("{}{}", who.subject, if who.verified { "" } else { " (unverified)" })).unwrap_or_default()
}

/// How many approvals a step has and needs, for example `0 of 2 approvals by managers`.
pub fn approvals(approval: &ApprovalState) -> String {
    let given = approval.decisions.iter().filter(|decision| decision.approved).count();
    format!("{given} of {} by {}", plural(approval.required as usize, "approval"), approval.approvers.join(", "))
}

/// A text as one line without colours, cut to `max` characters.
pub fn brief(text: &str, max: usize) -> String {
    cut(&without_colours(text).split_whitespace().collect::<Vec<_>>().join(" "), max)
}

/// A failure as text: `Type: message`.
pub fn failure(failure: Option<&Failure>) -> String {
    match failure {
        Some(failure) if failure.message.is_empty() => failure.r#type.clone(),
        Some(failure) => format!("{}: {}", failure.r#type, failure.message),
        None => String::new(),
    }
}

/// Like [`failure`]. If the message names one of these steps as the cause, the name of its item is added.
pub fn named_failure(cause: Option<&Failure>, steps: &[StepState]) -> String {
    let name = |id: &quorus_engine::StepId| {
        named(id.as_str(), steps.iter().find(|step| step.step == id.as_str()).map_or("", |step| &step.item_name))
    };
    failure(cause.map(|cause| Failure { message: quorus_engine::with_failed_step(&cause.message, name), ..cause.clone() }).as_ref())
}

/// The steps whose effects remain. Those in an item that the run lists have its name.
pub fn not_undone(run: &Run) -> String {
    let names: BTreeMap<&str, &str> = run.steps.iter().map(|step| (step.step.as_str(), step.item_name.as_str())).collect();
    let name = |step: &String| {
        let item = step.rsplit_once('.').and_then(|(item, _)| names.get(item));
        named(step, item.copied().unwrap_or_default())
    };
    run.undone.iter().map(name).collect::<Vec<_>>().join(", ")
}

/// Says that the repair of a run does not use the latest version of its workflow. `None` if it does.
pub fn newer_version(run: &Run, latest: u64) -> Option<Reason> {
    let keeps = format!("the run keeps version {} of its workflow, also in a retry", run.workflow_version);
    let migrate = format!("quorus runs migrate {}{}", shell_word(&run.run_id), namespace_option(&run.namespace));
    (latest > run.workflow_version).then(|| match run.ended_at {
        Some(_) => Reason::other(format!("{keeps}; a new run uses version {latest}")),
        None => Reason::other(keeps).advising(';', migrate, &format!("moves it to version {latest}")),
    })
}

/// Why the cluster is held, and what ends that. The reason of a superseded cluster says itself what to do.
pub fn hold(reason: &str, is_superseded: bool) -> String {
    if is_superseded { reason.to_owned() } else { format!("{reason}. `quorus restore release` ends that") }
}

/// The attempts of a step, without those that only continued a durable function after a wait.
pub fn tries(step: &quorus_proto::v1::StepState) -> u32 {
    step.attempt.saturating_sub(step.journal.as_ref().map_or(0, |journal| journal.waits))
}

/// A payload as one line, cut to `max` characters.
pub fn payload(payload: &Payload, max: usize) -> String {
    if payload.encoding == REFERENCE_ENCODING {
        return "(large, see `quorus runs output`)".to_owned();
    }
    if !matches!(payload.encoding.as_str(), "" | "json") {
        return format!("({} bytes of {})", payload.data.len(), payload.encoding);
    }
    brief(&String::from_utf8_lossy(&payload.data), max)
}

/// How many steps of a run have ended. In a run that has ended, the others will never begin.
pub fn steps_ended(run: &Run) -> String {
    match run.steps_total.saturating_sub(run.steps_ended) {
        left if left > 0 && run.ended_at.is_some() => format!("{} ended, {left} not executed", run.steps_ended),
        _ => format!("{} of {} ended", run.steps_ended, run.steps_total),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_have_two_units_at_most() {
        let spans = [0, 350, 4200, 192_000, 18_240_000, 183_600_000].map(|ms| span(Duration::from_millis(ms)));
        assert_eq!(spans, ["0ms", "350ms", "4.2s", "3m12s", "5h04m", "2d03h"]);
    }

    #[test]
    fn statuses_lose_their_prefix() {
        assert_eq!(run_status(RunStatus::Running), "running");
        assert_eq!(step_status(StepStatus::BackingOff), "backing_off");
    }

    #[test]
    fn a_run_that_has_ended_has_no_steps_that_are_still_to_end() {
        let run = Run { steps_ended: 2, steps_total: 7, ..Run::default() };
        assert_eq!(steps_ended(&run), "2 of 7 ended");
        assert_eq!(steps_ended(&Run { ended_at: Some(Timestamp::default()), ..run }), "2 ended, 5 not executed");
    }

    #[test]
    fn times_are_utc() {
        let at = Timestamp { seconds: 1_764_014_401, nanos: 250_000_000 };
        assert_eq!(time(Some(&at)), "2025-11-24 20:00:01Z");
        assert_eq!(clock(Some(&at)), "20:00:01.250");
    }

    #[test]
    fn long_payloads_are_cut() {
        let json = Payload { data: "{\n  \"a\": 1,\n  \"b\": 2}".into(), encoding: String::new() };
        assert_eq!(payload(&json, 100), "{ \"a\": 1, \"b\": 2}");
        assert_eq!(payload(&json, 8), "{ \"a\": …");
        assert_eq!(payload(&Payload { data: "xyz".into(), encoding: "aes".to_owned() }, 9), "(3 bytes of aes)");
    }

    #[test]
    fn only_a_run_that_has_not_ended_can_move_to_a_newer_version() {
        let run = Run { run_id: "r".into(), namespace: "shop".into(), workflow_version: 1, ..Run::default() };
        assert_eq!(newer_version(&run, 1), None);
        assert!(newer_version(&run, 2).unwrap().sentence.ends_with("`quorus runs migrate r -n shop` moves it to version 2"));
        assert!(
            newer_version(&Run { ended_at: Some(Timestamp::default()), ..run }, 2).unwrap().sentence.ends_with("a new run uses version 2")
        );
    }
}
