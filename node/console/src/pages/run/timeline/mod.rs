//! The timeline of a run: a line for each step, with a bar for each attempt and each wait.
//!
//! - `tries.rs`: turns events into bars. If a run was repaired, each try has its own timeline.
//! - `tree.rs`: the order of the lines, the items that get one, and the critical path.
//! - `axis.rs`: the time axis. `draw.rs`: the HTML and SVG.
//!
//! The parameter `try` chooses a try. `zoom` is a period in milliseconds since its begin, such as `500-2000`.

mod axis;
mod draw;
#[cfg(test)]
mod tests;
mod tree;
mod tries;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use maud::{Markup, html};
use quorus_engine::StepId;
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::v1::{self, HistoryEvent, PlannedStep, StepState};
use tonic::Status;

use self::tree::Plan;
use super::{Subject, rollback, workflow};
use crate::{answer::Refusal, pages::workflow::plan, params::Params, visitor::Visitor};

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
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>, run: &v1::Run) -> Result<Markup, Refusal> {
    let (steps, events) = tokio::join!(steps(visitor, subject, run), history(visitor, subject, run));
    let mut notes = Vec::new();
    let steps = steps.unwrap_or_else(|status| {
        notes.push(format!("The critical path is not known: {}.", status.message()));
        Vec::new()
    });
    let plan: Plan<'_> = steps.iter().map(|step| (step.step.as_str(), step)).collect();
    let mut tries = match events? {
        Some(events) => {
            tries::of_history(&events, |step| plan.get(StepId::from(step).planned()).is_some_and(|step| step.kind == "approval"))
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
        last.roll_back(rollback::of(run, &steps, &last.unlisted()));
    }
    Ok(html! { div id="timeline" data-live { (draw::timeline(params, &tries, &plan, &notes, SystemClock.now().0)) } })
}

async fn steps(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Vec<PlannedStep>, Status> {
    Ok(plan(visitor, workflow(visitor, subject, run).await?).await?.steps)
}

/// Reads all events. `None` if there are too many, or if they are too large.
async fn history(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Option<Vec<HistoryEvent>>, Status> {
    if run.sequence > EVENTS_MAX {
        return Ok(None);
    }
    let mut request = v1::GetRunHistoryRequest {
        namespace: subject.namespace.to_owned(),
        run_id: subject.run_id.to_owned(),
        run_uid: subject.run_uid.clone(),
        page_size: PAGE,
        ..v1::GetRunHistoryRequest::default()
    };
    let mut events = Vec::new();
    for _ in 0..REQUESTS {
        let page = visitor.api.runs().get_run_history(request.clone()).await?.into_inner();
        events.extend(page.events.into_iter().map(|event| HistoryEvent { payload: None, ..event }));
        if page.next_page_token.is_empty() {
            return Ok(Some(events));
        }
        request.page_token = page.next_page_token;
    }
    Ok(None)
}

/// The loops that are in no other loop, each with the number of its items that have begun.
fn loops(run: &v1::Run) -> impl Iterator<Item = (&str, u32)> {
    let loops = run.steps.iter().filter(|step| matches!(step.kind.as_str(), "for_each" | "repeat") && !step.step.contains('['));
    loops.filter_map(|step| Some((step.step.as_str(), step.scope.as_ref()?.started)))
}

/// Reads the states of the items of [`loops`].
async fn items(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Vec<StepState>, Status> {
    let request = |step: &str, from: u32| v1::ListItemsRequest {
        namespace: subject.namespace.to_owned(),
        run_id: subject.run_id.to_owned(),
        run_uid: subject.run_uid.clone(),
        step: step.to_owned(),
        page_size: PAGE,
        page_token: from.to_string(),
    };
    let pages = loops(run).flat_map(|(step, begun)| (0..begun).step_by(PAGE as usize).map(move |from| request(step, from)));
    let requests: Vec<_> = pages.take(ITEMS_MAX / PAGE as usize).collect();
    let read = |request| async { Ok(visitor.api.runs().list_items(request).await?.into_inner().items) };
    stream::iter(requests).map(read).buffered(AT_A_TIME).try_concat().await
}
