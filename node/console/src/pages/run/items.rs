//! The tab with the items of a `for_each`, or with the iterations of a `repeat`.

use maud::{Markup, html};
use quorus_proto::v1::{self, StepState};
use quorus_spec::text;

use super::{Subject, of_run};
use crate::{
    answer::Refusal,
    params::Params,
    parts::{block, duration, plain, step_badge, table, when},
    visitor::Visitor,
};

/// The number of items on a page.
const ITEMS: u32 = 100;

/// Shows the items of the step that the parameter `items` names, from the position `from` on.
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>) -> Result<Markup, Refusal> {
    let step = params.get("items");
    let request = v1::ListItemsRequest {
        namespace: subject.namespace.to_owned(),
        run_id: subject.run_id.to_owned(),
        run_uid: subject.run_uid.clone(),
        step: step.to_owned(),
        page_size: ITEMS,
        page_token: params.get("from").to_owned(),
    };
    let answer = visitor.api.runs().list_items(request).await?.into_inner();
    Ok(block("items", &format!("Items of {step}"), &list(params, &answer)))
}

fn list(params: &Params, answer: &v1::ListItemsResponse) -> Markup {
    let row = |item: &StepState| {
        vec![
            html! { a href=(of_run(params).with("step", &item.step).link("run")) { (text::named(&item.step, &item.item_name)) } },
            step_badge(item.status()),
            when(item.ready_at.as_ref()),
            duration(item.ready_at.as_ref(), item.ended_at.as_ref()),
            plain(&text::cut(&text::failure(item.failure.as_ref()), 120)),
        ]
    };
    let next = answer.next_page_token.as_str();
    html! {
        @if answer.items.is_empty() { p { "None has begun." } }
        (table("Items", &["Item", "Status", "Begun", "Took", "Failure"], &answer.items.iter().map(row).collect::<Vec<_>>()))
        p class="pages" {
            @if !params.get("from").is_empty() { a href=(params.with("from", "").link("run")) { "First items" } " " }
            @if !next.is_empty() { a href=(params.with("from", next).link("run")) rel="next" { "Items after" } }
        }
    }
}
