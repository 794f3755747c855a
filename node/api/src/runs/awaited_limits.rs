//! Says for which limits a task waits, and whether the budget of one of them is used up.

use quorus_node_request::wire::to_proto;
use quorus_node_service::ServiceContext;
use quorus_node_state::limits::LimitRef;
use quorus_text::{amount, time};

/// What a task waits for that has no permit of these limits yet.
pub(super) fn reason(context: &ServiceContext, limits: &[LimitRef]) -> String {
    let named = || limits.iter().filter(|limit| !limit.limit.is_empty());
    let is_exempt = limits.contains(&LimitRef::compensation_marker());
    let spent = named().filter(|_| !is_exempt).find_map(|limit| spent_budget(context, limit));
    spent.unwrap_or_else(|| format!("the limits {}, see `quorus limits list`", named().map(name).collect::<Vec<_>>().join(", ")))
}

fn name(limit: &LimitRef) -> String {
    if limit.key.is_empty() { limit.limit.clone() } else { format!("{} of {}", limit.limit, to_proto::key(&limit.key)) }
}

/// `None` if the limit has no budget that is known to be used up.
fn spent_budget(context: &ServiceContext, limit: &LimitRef) -> Option<String> {
    let rules = context.dispatcher.rules();
    let spec = rules.get(&limit.limit)?;
    let (budget, meter) = (spec.budget.as_ref()?, spec.meter(limit, context.clock.now())?);
    let used = context.system.used(&meter).ok().filter(|used| *used >= budget.limit)?;
    Some(format!(
        "the budget of the limit {}: {} of {} {} are used. It begins anew at {}",
        name(limit),
        amount(used),
        amount(budget.limit),
        budget.unit,
        time(Some(&to_proto::time(meter.until))),
    ))
}
