//! Colours of statuses, and texts that depend on the clock. All other texts about runs are in
//! [`quorus_spec::text`].

use std::time::SystemTime;

use anstyle::{AnsiColor, Style};
use prost_types::Timestamp;
use quorus_client::v1::{RunStatus, StepStatus};

pub(crate) use quorus_spec::text::{
    ShardGroup, amount, between, brief, budget, budget_use, clock, failure, firing_reason, groups_summary, limit_target, lower,
    move_progress, move_reason, moved_shards, named, namespace_option, overlap, owner, payload, plural, rate, run_status, schedule_timing,
    shard_groups, shard_names, shard_numbers, shard_problem, shared_budget, shell_word, slo_demand, slo_left, slo_state, span, step_status,
    time, trigger_auth, trigger_format, trigger_start, usage,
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
    quorus_spec::text::cut(&quorus_spec::text::without_colours(text), max)
}

pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}

/// Time since an instant. `-` if the instant is unknown.
pub(crate) fn age(time: Option<&Timestamp>) -> String {
    between(time, Some(&now())).map_or_else(|| "-".to_owned(), span)
}
