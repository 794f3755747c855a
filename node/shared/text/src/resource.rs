//! Texts about schedules, triggers, limits and objectives.

use quorus_language::format_duration;
use quorus_proto::v1::{
    BreakerState, Budget, EventFormat, EventRun, Firing, LimitSpec, LimitStatus, OverlapPolicy, Principal, Rate, ScheduleSpec, SloSpec,
    SloStatus, TriggerSpec, limit_spec::Target, schedule_spec::When,
};

use super::{amount, lower};

/// The owner of a schedule or trigger, as `ISSUER:SUBJECT`. Empty if it has no owner.
pub fn owner(applied_by: Option<&Principal>) -> String {
    applied_by.filter(|who| who.verified).map(|who| format!("{}:{}", who.issuer, who.subject)).unwrap_or_default()
}

/// When a schedule fires, for example `0 2 * * * Europe/Berlin` or `every 15m`.
pub fn schedule_timing(spec: &ScheduleSpec) -> String {
    match &spec.when {
        Some(When::Cron(pattern)) if spec.time_zone.is_empty() => pattern.clone(),
        Some(When::Cron(pattern)) => format!("{pattern} {}", spec.time_zone),
        Some(When::Every(period)) => {
            let offset = spec.offset.as_ref().map(|offset| format!(" + {}", format_duration(offset))).unwrap_or_default();
            format!("every {}{offset}", format_duration(period))
        }
        Some(When::At(time)) => format!("at {time}"),
        None => String::new(),
    }
}

/// The overlap policy of a schedule: what a firing does while an earlier run is active. For example `buffer_one`.
pub fn overlap(policy: OverlapPolicy) -> String {
    match policy {
        OverlapPolicy::Unspecified => "skip".to_owned(),
        policy => lower(policy.as_str_name(), "OVERLAP_POLICY_"),
    }
}

/// The reason why a firing started no run. If one record stands for several firings, their number precedes it.
pub fn firing_reason(firing: &Firing) -> String {
    let count = if firing.count > 1 { format!("{} times: ", firing.count) } else { String::new() };
    let why = match (firing.reason.as_str(), firing.message.as_str()) {
        ("", "") => String::new(),
        (reason, "") => reason.to_owned(),
        (reason, message) => format!("{reason}: {message}"),
    };
    let muted = if firing.muted_by.is_empty() { String::new() } else { format!("(muted by {}) ", firing.muted_by) };
    format!("{muted}{count}{why}")
}

/// The format of the events that a trigger accepts.
pub fn trigger_format(spec: &TriggerSpec) -> String {
    match spec.format() {
        _ if spec.after.is_some() => "after".to_owned(),
        _ if spec.poll.is_some() => "poll".to_owned(),
        EventFormat::Unspecified => "json".to_owned(),
        format => lower(format.as_str_name(), "EVENT_FORMAT_"),
    }
}

/// Where the events of a trigger come from. `None` if they are posted.
pub fn trigger_source(spec: &TriggerSpec) -> Option<String> {
    let follows = spec.after.as_ref().map(|after| format!("follows the runs of {}", after.workflows.join(", ")));
    follows.or_else(|| {
        let poll = spec.poll.as_ref()?;
        Some(format!(
            "polls with {} every {}",
            poll.workflow,
            poll.every.as_ref().map_or_else(|| "1m".to_owned(), quorus_language::format_duration)
        ))
    })
}

/// How a trigger authenticates the senders of events.
pub fn trigger_auth(spec: &TriggerSpec) -> &'static str {
    match &spec.auth {
        None => "",
        Some(auth) if auth.unsigned => "none",
        Some(auth) if auth.bearer.is_some() => "bearer",
        _ => "signature",
    }
}

/// The part of a trigger's definition that describes the run it starts, either directly or together with a signal.
pub fn trigger_start(spec: &TriggerSpec) -> EventRun {
    let of_signal = || spec.signal.as_ref().and_then(|signal| signal.start.clone());
    spec.start.clone().or_else(of_signal).unwrap_or_default()
}

/// The concurrency of a limit, or its bounds if it adapts. Empty if the limit has none.
pub fn concurrency(spec: &LimitSpec) -> String {
    match (spec.min_concurrency, spec.concurrency) {
        (_, 0) => String::new(),
        (0, most) => most.to_string(),
        (least, most) => format!("{least} to {most}"),
    }
}

/// The task type, host or condition that a limit applies to, or `named` if it only applies to steps that name it.
pub fn limit_target(spec: &LimitSpec) -> String {
    match &spec.target {
        Some(Target::TaskType(task_type)) => format!("task {task_type}"),
        Some(Target::Host(host)) => format!("host {host}"),
        Some(Target::Match(condition)) => format!("match {condition}"),
        None => "named".to_owned(),
    }
}

/// How many attempts may begin per time, for example `10/1s`.
pub fn rate(rate: &Rate) -> String {
    format!("{}/{}", rate.count, rate.per.as_ref().map_or_else(|| "1s".to_owned(), format_duration))
}

/// How much may be used per time, for example `20 usd per day`.
pub fn shared_budget(budget: &Budget) -> String {
    format!("{} {} per {}", amount(budget.limit), budget.unit, lower(budget.per().as_str_name(), "BUDGET_PER_"))
}

/// The worst state among the breakers of a limit, which has one for each key. Unspecified if the limit has none.
pub fn breaker(status: &LimitStatus) -> BreakerState {
    let has_breaker = status.limit.as_ref().and_then(|limit| limit.spec.as_ref()).is_some_and(|spec| spec.breaker.is_some());
    let is_in = |state: &BreakerState| status.uses.iter().any(|used| used.breaker() == *state);
    let closed = if has_breaker { BreakerState::Closed } else { BreakerState::Unspecified };
    [BreakerState::Open, BreakerState::HalfOpen].into_iter().find(is_in).unwrap_or(closed)
}

/// How much of a limit's budget is used, for example `12.5/20 usd`. Each key has its own budget; the text is about
/// the one of which most is used. Empty if the limit has none.
pub fn budget_use(status: &LimitStatus) -> String {
    let budget = status.limit.as_ref().and_then(|limit| limit.spec.as_ref()).and_then(|spec| spec.budget.as_ref());
    let most = status.uses.iter().map(|used| used.used).fold(0.0, f64::max);
    budget.map(|budget| format!("{}/{} {}", amount(most), amount(budget.limit), budget.unit)).unwrap_or_default()
}

/// An objective in a few words, for example `99.5% in 7d`.
pub fn slo_demand(spec: &SloSpec) -> String {
    let within = spec.within.as_ref().map(|within| format!(" within {}", format_duration(within))).unwrap_or_default();
    let window = spec.window.as_ref().map_or_else(|| "30d".to_owned(), format_duration);
    format!("{}%{within} in {window}", amount(spec.objective))
}

/// The remaining share of an objective's error budget, for example `60%`.
pub fn slo_left(status: &SloStatus) -> String {
    format!("{}%", status.budget.saturating_sub(status.bad) * 100 / status.budget.max(1))
}

/// Whether the error budget of an objective is spent, and whether changes wait because of that.
pub fn slo_state(status: &SloStatus) -> &'static str {
    match status {
        SloStatus { overridden: Some(_), spent: true, .. } => "spent, overridden",
        SloStatus { holds_changes: true, .. } => "spent, holds changes",
        SloStatus { spent: true, .. } => "spent",
        _ => "ok",
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Duration;
    use quorus_proto::v1::{BudgetPer, Limit, LimitUse, Override};

    use super::*;

    #[test]
    fn times_are_as_people_write_them() {
        let of = |when, time_zone: &str| ScheduleSpec { when: Some(when), time_zone: time_zone.into(), ..ScheduleSpec::default() };
        assert_eq!(schedule_timing(&of(When::Cron("0 2 * * *".into()), "Europe/Berlin")), "0 2 * * * Europe/Berlin");
        assert_eq!(schedule_timing(&of(When::Every(Duration { seconds: 900, nanos: 0 }), "")), "every 15m");
        let firing = Firing { count: 3, reason: "missed".into(), ..Firing::default() };
        assert_eq!(firing_reason(&firing), "3 times: missed");
    }

    #[test]
    fn budgets_name_their_unit_and_time() {
        let budget = Budget { limit: 20.0, unit: "usd".into(), per: BudgetPer::Day.into(), ..Budget::default() };
        let limit = Limit { spec: Some(LimitSpec { budget: Some(budget.clone()), ..LimitSpec::default() }), ..Limit::default() };
        let uses = [3.0, 12.5].map(|used| LimitUse { used, ..LimitUse::default() }).to_vec();
        assert_eq!(budget_use(&LimitStatus { limit: Some(limit), uses, ..LimitStatus::default() }), "12.5/20 usd");
        assert_eq!((shared_budget(&budget), rate(&Rate { count: 10, ..Rate::default() })), ("20 usd per day".into(), "10/1s".into()));
    }

    #[test]
    fn one_open_breaker_counts_more_than_closed_ones() {
        let of = |breaker: BreakerState| LimitUse { breaker: breaker.into(), ..LimitUse::default() };
        let uses = vec![of(BreakerState::Closed), of(BreakerState::HalfOpen), of(BreakerState::Open)];
        assert_eq!(breaker(&LimitStatus { uses, ..LimitStatus::default() }), BreakerState::Open);
        assert_eq!(breaker(&LimitStatus::default()), BreakerState::Unspecified);
    }

    #[test]
    fn an_override_is_shown_with_the_spent_budget() {
        let status = SloStatus { bad: 2, budget: 5, ..SloStatus::default() };
        assert_eq!((slo_left(&status), slo_state(&status)), ("60%".to_owned(), "ok"));
        let spent = SloStatus { spent: true, holds_changes: true, ..status };
        assert_eq!(slo_state(&spent), "spent, holds changes");
        assert_eq!(slo_state(&SloStatus { overridden: Some(Override::default()), ..spent }), "spent, overridden");
    }
}
