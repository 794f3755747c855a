//! The budgets of limits, and how much of them is used.

use maud::{Html, html};
use quorus_proto::v1::{self, LimitStatus, LimitUse};
use quorus_text as text;
use quorus_views::report::amount;
use tonic::Status;

use crate::{
    params::Params,
    parts::{Tone, badge, missing, when},
};

/// The largest number of keys that are shown of one budget.
const BUDGET_KEYS: usize = 12;
/// From this share on, a budget is shown as nearly used up.
const NEARLY: f64 = 0.8;

pub(super) fn budgets(params: &Params, answer: &Result<v1::ListLimitsResponse, Status>) -> Html {
    html! {
        section id="budgets" {
            h2 { "Budgets" }
            @match answer {
                Err(status) => (missing(status)),
                Ok(answer) => {
                    @let cards: Vec<_> = answer.limits.iter().filter_map(|status| card(params, status)).collect();
                    @if cards.is_empty() { p class="empty" { "No limit has a budget. A " code { "Limit" } " can give one to each team." } }
                    div class="columns" { @for card in cards { (card) } }
                    @if answer.left_out > 0 { p class="unsure" { (text::plural(answer.left_out as usize, "more limit")) " did not fit into the answer." } }
                }
            }
        }
    }
}

/// `None` if the limit has no budget.
fn card(params: &Params, status: &LimitStatus) -> Option<Html> {
    let limit = status.limit.as_ref()?;
    let (name, spec) = (&limit.metadata.as_ref()?.name, limit.spec.as_ref()?);
    let budget = spec.budget.as_ref()?;
    let mut uses: Vec<&LimitUse> = status.uses.iter().collect();
    uses.sort_by(|one, other| other.used.total_cmp(&one.used));
    let more = uses.len().saturating_sub(BUDGET_KEYS) + status.uses_left_out as usize;
    let address = params.elsewhere().with("limit", name).link("queues");
    Some(html! {
        div class="card budget" {
            div class="titled" {
                h3 { a href=(address) { (name) } }
                span class="quiet" {
                    (text::shared_budget(budget)) @if !spec.key.is_empty() { " each" }
                    @if let Some(until) = uses.iter().find_map(|used| used.used_until) { ", begins anew " (when(Some(&until))) }
                }
            }
            @if uses.is_empty() { p class="quiet" { "Nothing is used yet." } }
            ul {
                @for used in uses.iter().take(BUDGET_KEYS) {
                    @let share = used.used / budget.limit;
                    @let tone = if share >= 1.0 { Tone::Bad } else if share >= NEARLY { Tone::Unsure } else { Tone::Good };
                    li {
                        span { @if used.key.is_empty() { "all" } @else { (used.key) } }
                        (super::meter(share, tone.class()))
                        span class="number" { (amount(used.used)) " " (budget.unit) }
                        span class="number" {
                            @if tone == Tone::Bad { (badge(tone, "used up")) } @else { span class="quiet" { ((share * 100.0).floor()) "%" } }
                            @if used.waiting > 0 { ", " (used.waiting) " waiting" }
                        }
                    }
                }
            }
            @if more > 0 { p class="quiet" { a href=(address) { (text::plural(more, "more key")) } } }
        }
    })
}
