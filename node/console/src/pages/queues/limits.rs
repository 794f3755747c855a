//! Limits: the permits in use, the state of breakers, and the use of budgets.

use maud::{Html, html};
use quorus_proto::v1::{self, BreakerState, LimitStatus, LimitUse};
use quorus_text as text;

use super::{in_use, missing};
use crate::{
    offer::{Offer, Offers, Question, chosen, gauge},
    params::Params,
    parts::{Tone, badge, pairs, plain, table, when},
};

/// The largest number of keys of a limit that a page lists.
const KEYS: usize = 500;

fn name(status: &LimitStatus) -> &str {
    status.limit.as_ref().and_then(|limit| limit.metadata.as_ref()).map(|metadata| metadata.name.as_str()).unwrap_or_default()
}

fn spec(status: &LimitStatus) -> v1::LimitSpec {
    status.limit.as_ref().and_then(|limit| limit.spec.clone()).unwrap_or_default()
}

pub(super) fn list(params: &Params, answer: &v1::ListLimitsResponse) -> Html {
    let row = |status: &LimitStatus| {
        let spec = spec(status);
        let sum = |of: fn(&LimitUse) -> u32| status.uses.iter().map(|used| u64::from(of(used))).sum::<u64>();
        vec![
            html! { a href=(params.elsewhere().with("limit", name(status)).link("queues")) { (name(status)) } },
            plain(&text::limit_target(&spec)),
            plain(&spec.rate.as_ref().map(text::rate).unwrap_or_default()),
            match (sum(|used| used.in_use), spec.concurrency) {
                (used, 0) => html! { (used) },
                (used, places) if spec.key.is_empty() => {
                    in_use(used, status.uses.first().map(|used| used.concurrency).filter(|now| *now > 0).unwrap_or(places).into())
                }
                (used, _) => html! { (used) " of " (text::concurrency(&spec)) " each" },
            },
            html! { (sum(|used| used.waiting)) },
            breaker(text::breaker(status)),
            budget(&spec, status.uses.iter().map(|used| used.used).fold(0.0, f64::max)),
        ]
    };
    html! {
        @if answer.limits.is_empty() {
            p class="empty" { "There are no limits. " code { "quorus limits apply" } " makes some." }
        } @else {
            (table("Limits", &["Limit", "Applies to", "Rate", "In use", "Waiting tasks", "Breaker", "Budget"], &answer.limits.iter().map(row).collect::<Vec<_>>()))
        }
        (missing(&[], answer.left_out))
    }
}

/// How much of a limit's budget is used. Empty if it has none.
fn budget(spec: &v1::LimitSpec, used: f64) -> Html {
    let Some(budget) = &spec.budget else { return Html::default() };
    let words = format!("{} of {} {}", text::amount((used * 100.0).ceil() / 100.0), text::amount(budget.limit), budget.unit);
    gauge(if used < budget.limit { Tone::Busy } else { Tone::Bad }, (used / budget.limit * 1000.0) as u64, 1000, &words)
}

fn breaker(state: BreakerState) -> Html {
    match state {
        BreakerState::Unspecified => Html::default(),
        BreakerState::Closed => badge(Tone::Good, "closed"),
        BreakerState::HalfOpen => badge(Tone::Unsure, "half open"),
        BreakerState::Open => badge(Tone::Bad, "open"),
    }
}

pub(super) fn detail(params: &Params, status: &LimitStatus, why_not: Option<&str>) -> Html {
    let spec = spec(status);
    let by = status.changed_by.as_ref().map(|by| by.subject.as_str()).unwrap_or_default();
    let about = vec![
        ("Applies to", plain(&text::limit_target(&spec))),
        ("Key", plain(&spec.key)),
        ("Rate", plain(&spec.rate.as_ref().map(text::rate).unwrap_or_default())),
        ("At a time", plain(&text::concurrency(&spec))),
        ("Budget", plain(&spec.budget.as_ref().map(text::shared_budget).unwrap_or_default())),
        ("Changed", html! { "by " (by) " " (when(status.changed_at.as_ref())) }),
    ];
    let key = |used: &LimitUse| {
        vec![
            plain(&used.key),
            html! {
                (used.in_use)
                @if used.concurrency > 0 { " of " (used.concurrency) }
                @if used.lowered_at.is_some() { ", lowered " (when(used.lowered_at.as_ref())) ": " (used.lowered_because) }
            },
            html! { (used.waiting) },
            html! { @if spec.rate.is_some() { (used.tokens) } },
            html! {
                (breaker(used.breaker()))
                @if used.outcomes > 0 { " " (used.failures) " of " (used.outcomes) " failed" }
                @if used.opens_until.is_some() { ", next try " (when(used.opens_until.as_ref())) }
            },
            html! { @if spec.budget.is_some() { (budget(&spec, used.used)) ", renewed " (when(used.used_until.as_ref())) } },
        ]
    };
    let rows: Vec<_> = status.uses.iter().take(KEYS).map(key).collect();
    let left_out = status.uses_left_out.saturating_add(u32::try_from(status.uses.len() - rows.len()).unwrap_or(u32::MAX));
    let command = format!("quorus breakers reset {}", text::shell_word(name(status)));
    let reset = Offer::new("reset", "let attempts begin again at once, and forget the failures so far", command);
    let mut reset = reset.labelled("Close breakers").titled(format!("Close the breakers of {}", name(status))).without_reason();
    if !spec.key.is_empty() {
        reset = reset.ask(Question::text("key", "Only for the key", "--key"));
    }
    let offers = Offers {
        address: params.link("queues"),
        offers: spec.breaker.is_some().then_some(reset).into_iter().collect(),
        ..Offers::default()
    };
    let details = html! {
        (pairs("The limit", about))
        @if !rows.is_empty() { (table("Use by key", &["Key", "In use", "Waiting tasks", "Can begin at once", "Breaker", "Used"], &rows)) }
        (missing(&[], left_out))
    };
    chosen("limit", &format!("Limit {}", name(status)), &breaker(text::breaker(status)), &offers.show(why_not), &details)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_breaker_can_be_closed_by_hand() {
        let uses =
            vec![LimitUse { key: "shop".into(), breaker: BreakerState::Open.into(), failures: 5, outcomes: 6, ..LimitUse::default() }];
        let spec = v1::LimitSpec { breaker: Some(v1::Breaker::default()), concurrency: 10, ..v1::LimitSpec::default() };
        let metadata = Some(v1::Metadata { name: "payments".into(), ..v1::Metadata::default() });
        let limit = Some(v1::Limit { metadata, spec: Some(spec), ..v1::Limit::default() });
        let status = LimitStatus { limit, uses, ..LimitStatus::default() };
        let text = detail(&Params::parse("limit=payments"), &status, None).into_string();
        assert!(text.contains("5 of 6 failed") && text.contains(r#"value="reset""#), "{text}");
        let answer = v1::ListLimitsResponse { limits: vec![status], left_out: 2, ..Default::default() };
        let text = list(&Params::default(), &answer).into_string();
        for part in ["queues?limit=payments", "0 of 10", "</svg>open", "2 more"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
