//! The timeline of a run: a line for each step, with a bar for each attempt and each wait.
//!
//! - `tries.rs`: turns events into bars. If a run was repaired, each try has its own timeline. `calls.rs`: the bars of durable functions.
//! - `tree.rs`: the order of the lines, the items that get one, and the critical path.
//! - `axis.rs`: the time axis. `draw.rs`: the HTML and SVG.
//!
//! The parameter `try` chooses a try. `zoom` is a period in milliseconds since its begin, such as `500-2000`.

mod axis;
mod calls;
mod draw;
#[cfg(test)]
mod tests;
mod tree;
mod tries;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use maud::{Html, html};
use quorus_engine::{KindName, StepId};
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::v1::{self, HistoryEvent, StepState};
use tonic::Status;

use self::tree::Plan;
use super::{Subject, definition::Definition, rollback::Rollbacks};
use crate::{answer::Refusal, graph::is_loop, params::Params, visitor::Visitor};

/// The largest number of events that are read. A run with more is drawn from the states of its steps.
const EVENTS_MAX: u64 = 10_000;
/// The largest number of items whose states are read.
const ITEMS_MAX: usize = 20_000;
/// The number of events or items in a request, which is the maximum of the API.
const PAGE: u32 = 1000;
/// The largest number of requests for the events of a run. A response has fewer events if they contain large values.
const REQUESTS: usize = 20;
/// The number of requests for items at a time.
const AT_A_TIME: usize = 4;

/// Draws the timeline. `run` has its steps.
pub(super) async fn view(
    visitor: &Visitor,
    params: &Params,
    subject: &Subject<'_>,
    run: &v1::Run,
    definition: Result<&Definition, &Status>,
) -> Result<Html, Refusal> {
    let mut notes = Vec::from_iter(definition.err().map(|status| format!("The critical path is not known: {}.", status.message())));
    let steps = definition.map(|definition| definition.steps.as_slice()).unwrap_or_default();
    let plan: Plan<'_> = steps.iter().map(|step| (step.step.as_str(), step)).collect();
    let mut tries = match history(visitor, subject, run).await? {
        Some(events) => {
            tries::of_history(&events, |step| plan.get(StepId::from(step).planned()).is_some_and(|step| step.kind == KindName::Approval))
        }
        None => {
            notes.push("The history is very long, so each item, and all attempts of a step, are one bar.".to_owned());
            let mut states = items(visitor, subject, run).await?;
            let begun: usize = loops(run).map(|(_, begun)| begun as usize).sum();
            if states.len() < begun {
                notes.push(format!("Of {begun} items, {} were read.", states.len()));
            }
            // These come first, so that a loop is before an item that began in the same millisecond.
            states.splice(0..0, run.steps.iter().cloned());
            vec![tries::of_states(run, &states)]
        }
    };
    // The states of the run tell nothing about earlier tries.
    if let Some(last) = tries.last_mut() {
        last.roll_back(&Rollbacks::new(run, steps, &last.unlisted()));
        last.mark_repairs(run);
    }
    Ok(html! { div id="timeline" data-live { (draw::timeline(params, &tries, &plan, &notes, SystemClock.now().0)) } })
}

/// Reads all events. `None` if there are too many, or if they are too large.
async fn history(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Option<Vec<HistoryEvent>>, Status> {
    if run.sequence > EVENTS_MAX {
        return Ok(None);
    }
    let (mut events, mut from) = (Vec::new(), String::new());
    for _ in 0..REQUESTS {
        let page = subject.history(visitor, &from, PAGE).await?;
        events.extend(page.events.into_iter().map(|event| HistoryEvent { payload: None, ..event }));
        if page.next_page_token.is_empty() {
            return Ok(Some(events));
        }
        from = page.next_page_token;
    }
    Ok(None)
}

/// The loops that are in no other loop, each with the number of its items that have begun.
fn loops(run: &v1::Run) -> impl Iterator<Item = (&str, u32)> {
    let loops = run.steps.iter().filter(|step| is_loop(&step.kind) && !step.step.contains('['));
    loops.filter_map(|step| Some((step.step.as_str(), step.scope.as_ref()?.started)))
}

/// Reads the states of the items of [`loops`].
async fn items(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Vec<StepState>, Status> {
    let pages = loops(run).flat_map(|(step, begun)| (0..begun).step_by(PAGE as usize).map(move |from| (step, from)));
    let read =
        async |(step, from): (&str, u32)| Ok::<_, Status>(subject.items(visitor, step, &from.to_string(), PAGE as usize).await?.items);
    let requests: Vec<_> = pages.take(ITEMS_MAX / PAGE as usize).map(|page| read(page).boxed()).collect();
    stream::iter(requests).buffered(AT_A_TIME).try_concat().await
}
