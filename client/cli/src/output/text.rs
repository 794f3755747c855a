//! Colours of statuses, and texts that depend on the clock. All other texts about runs are in
//! [`quorus_text`].

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::SystemTime,
};

use anstyle::{AnsiColor, Style};
use chrono::{DateTime, Local};
use prost_types::Timestamp;
use quorus_sdk::v1::{RunStatus, StepStatus};

pub(crate) use quorus_text::{
    ShardGroup, amount, between, brief, budget, budget_use, failure, firing_reason, groups_summary, limit_target, lower, move_progress,
    move_reason, moved_shards, named, namespace_option, overlap, owner, payload, plural, rate, run_status, schedule_timing, shard_groups,
    shard_names, shard_numbers, shard_problem, shared_budget, shell_word, slo_demand, slo_left, slo_state, span, step_status,
    time as utc_time, trigger_auth, trigger_format, trigger_start, usage,
};

/// Colour of a run's status: green for success, red for failure, yellow while failing or
/// cancelling, cyan while running.
pub(crate) fn run_style(status: RunStatus) -> Style {
    match status {
        RunStatus::Succeeded => AnsiColor::Green.on_default(),
        RunStatus::Failed | RunStatus::Terminated | RunStatus::NeedsAttention => AnsiColor::Red.on_default(),
        RunStatus::Failing | RunStatus::Cancelling | RunStatus::Cancelled | RunStatus::Compensating => AnsiColor::Yellow.on_default(),
        RunStatus::Running | RunStatus::Queued | RunStatus::Unspecified => AnsiColor::Cyan.on_default(),
    }
}

pub(crate) fn step_style(status: StepStatus) -> Style {
    match status {
        StepStatus::Succeeded => AnsiColor::Green.on_default(),
        StepStatus::Failed => AnsiColor::Red.on_default(),
        StepStatus::BackingOff | StepStatus::Cancelled => AnsiColor::Yellow.on_default(),
        StepStatus::Leased | StepStatus::Running => AnsiColor::Cyan.on_default(),
        StepStatus::Awaiting | StepStatus::Waiting | StepStatus::Queued => AnsiColor::Blue.on_default(),
        StepStatus::Pending | StepStatus::Skipped | StepStatus::Unspecified => Style::new().dimmed(),
    }
}

pub(crate) fn painted(style: Style, text: &str) -> String {
    format!("{style}{text}{style:#}")
}

/// Cuts a text to `max` characters. Its colours are removed, because a cut in one of their codes would show it as text.
pub(crate) fn cut(text: &str, max: usize) -> String {
    quorus_text::cut(&quorus_text::without_colours(text), max)
}

/// True if the person has chosen local times.
static IS_LOCAL: AtomicBool = AtomicBool::new(false);

pub(crate) fn show_local_times(is_local: bool) {
    IS_LOCAL.store(is_local, Ordering::Relaxed);
}

/// Date and time in the chosen zone: `2026-11-24 20:00:01Z` or `2026-11-24 12:00:01-08:00`.
pub(crate) fn time(time: Option<&Timestamp>) -> String {
    local(time).map_or_else(|| utc_time(time), |local| local.format("%Y-%m-%d %H:%M:%S%:z").to_string())
}

/// Time of day in the chosen zone: `20:00:01.250Z` or `12:00:01.250-08:00`. Without a time, as many spaces.
pub(crate) fn clock(time: Option<&Timestamp>) -> String {
    if time.is_none() {
        return " ".repeat(clock(Some(&Timestamp::default())).len());
    }
    local(time).map_or_else(|| format!("{}Z", quorus_text::clock(time)), |local| local.format("%H:%M:%S%.3f%:z").to_string())
}

/// `None` unless the person has chosen local times.
fn local(time: Option<&Timestamp>) -> Option<DateTime<Local>> {
    let time = time.filter(|_| IS_LOCAL.load(Ordering::Relaxed))?;
    Some(DateTime::from_timestamp(time.seconds, time.nanos.try_into().ok()?)?.with_timezone(&Local))
}

pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}

/// Time since an instant. `-` if the instant is unknown.
pub(crate) fn age(time: Option<&Timestamp>) -> String {
    between(time, Some(&now())).map_or_else(|| "-".to_owned(), span)
}
