//! The page of queues: waiting tasks, the workers, and the limits.
//!
//! `workers.rs` has the workers, `limits.rs` the limits with their breakers and budgets. The parameters `queue`,
//! `worker` and `limit` each choose one to show in detail.

mod limits;
mod workers;

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use quorus_proto::v1::{self, QueueStatus, SelectorDemand, Switched};
use quorus_text as text;
use tonic::Status;

use crate::{
    answer::{Page, Refusal},
    calls::Calls,
    offer,
    offer::{Offer, Offers, chosen, gauge},
    params::Params,
    parts::{self, Tone, badge, block, facts, heading, pairs, plain, table, when},
    visitor::{Form, Visitor},
};

/// The API's response for each subject.
#[derive(Default)]
struct Answers {
    queues: v1::ListQueuesResponse,
    workers: v1::ListWorkersResponse,
    limits: v1::ListLimitsResponse,
    /// The limit that is shown in detail, with more of its keys than a list has.
    limit: Option<v1::LimitStatus>,
}

/// Shows all queues, workers and limits of the cluster.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let (mut queues, mut workers, mut limits) = (visitor.api.queues(), visitor.api.workers(), visitor.api.limits());
    // Of a chosen queue, only its own workers are listed.
    let of_queue = v1::ListWorkersRequest { queue: params.get("queue").to_owned() };
    let (queues, workers, all) = tokio::join!(
        queues.list_queues(v1::ListQueuesRequest::default()),
        workers.list_workers(of_queue),
        limits.list_limits(v1::ListLimitsRequest::default()),
    );
    let limit = match params.get("limit") {
        "" => None,
        name => limits.list_limits(v1::ListLimitsRequest { name: name.to_owned(), usage: false }).await?.into_inner().limits.pop(),
    };
    let answers = Answers { queues: queues?.into_inner(), workers: workers?.into_inner(), limits: all?.into_inner(), limit };
    // All changes of the page need the same permission.
    let why_not = offer::why_not(&visitor, &params, "PauseQueue").await;
    Ok(visitor.show(&params, Page::new("Queues", body(&params, &answers, why_not.as_deref()))))
}

fn body(params: &Params, answers: &Answers, why_not: Option<&str>) -> Html {
    let Answers { queues, workers, limits, limit } = answers;
    let queue = queues.queues.iter().find(|queue| !queue.queue.is_empty() && queue.queue == params.get("queue"));
    let worker = workers.workers.iter().find(|worker| !worker.name.is_empty() && worker.name == params.get("worker"));
    html! {
        (heading("Queues", &Html::default()))
        @if let Some(queue) = queue.filter(|_| worker.is_none()) { (detail(params, queue, why_not)) }
        @if let Some(worker) = worker { (workers::detail(params, worker, why_not)) }
        @if let Some(limit) = limit { (limits::detail(params, limit, why_not)) }
        @if queue.is_none() && worker.is_none() && limit.is_none() { section id="totals" data-live { (totals(answers)) } }
        (block("queues", "Tasks by queue", &list(params, queues)))
        (block("workers", &queue.map_or_else(|| "Workers".to_owned(), |queue| format!("Workers of {}", queue.queue)), &workers::list(params, workers)))
        (block("limits", "Limits, breakers and budgets", &limits::list(params, limits)))
    }
}

/// The figures of all queues, workers and limits that the page lists.
fn totals(Answers { queues, workers, limits, .. }: &Answers) -> Html {
    let problems = |count: usize| html! { span class=[(count > 0).then_some("bad")] { (count) } };
    let unserved = queues.queues.iter().filter(|queue| queue.waiting > 0 && queue.workers == 0).count();
    let open = limits.limits.iter().filter(|limit| text::breaker(limit) == v1::BreakerState::Open).count();
    facts(&[
        (html! { (queues.queues.iter().map(|queue| queue.waiting).sum::<u64>()) }, "waiting tasks"),
        (html! { (workers.workers.iter().map(|worker| u64::from(worker.in_use)).sum::<u64>()) }, "tasks being executed"),
        (problems(unserved), "queues without a worker"),
        (problems(open), "open breakers"),
    ])
}

fn list(params: &Params, answer: &v1::ListQueuesResponse) -> Html {
    let row = |queue: &QueueStatus| {
        vec![
            html! { a href=(params.elsewhere().with("queue", &queue.queue).link("queues")) { (queue.queue) } },
            html! { (queue.waiting) },
            when(queue.oldest_since.as_ref()),
            html! { (queue.workers) },
            in_use(queue.in_use.into(), queue.capacity.into()),
            state(queue),
        ]
    };
    html! {
        @if answer.queues.is_empty() {
            p class="empty" { "No task waits, and no worker is connected." }
        } @else {
            (table("Queues", &["Queue", "Waiting tasks", "Oldest", "Workers", "In use", "State"], &answer.queues.iter().map(row).collect::<Vec<_>>()))
        }
        (missing(&answer.missing_nodes, answer.left_out))
    }
}

/// How many places for tasks are in use.
fn in_use(used: u64, capacity: u64) -> Html {
    if capacity == 0 {
        return Html::default();
    }
    gauge(if used < capacity { Tone::Busy } else { Tone::Unsure }, used, capacity, &format!("{used} of {capacity}"))
}

fn state(queue: &QueueStatus) -> Html {
    match &queue.paused {
        Some(_) => badge(Tone::Paused, "paused"),
        None if queue.waiting > 0 && queue.workers == 0 => badge(Tone::Bad, "no worker serves it"),
        None if queue.without_worker > 0 => badge(Tone::Bad, "some tasks have no worker"),
        None if queue.waiting > 0 && queue.limited == queue.waiting => badge(Tone::Waiting, "waits for limits"),
        None => badge(Tone::Good, "open"),
    }
}

fn detail(params: &Params, queue: &QueueStatus, why_not: Option<&str>) -> Html {
    let by_priority = queue.waiting_by_priority.iter().zip(1..).filter(|(waiting, _)| **waiting > 0);
    let by_priority: Vec<_> = by_priority.map(|(waiting, priority)| format!("{waiting} of priority {priority}")).collect();
    let about = vec![
        ("Paused", queue.paused.as_ref().map(switched).unwrap_or_default()),
        ("Waiting tasks", html! { (queue.waiting) }),
        ("By priority", plain(&by_priority.join(", "))),
        ("Wait for limits", html! { @if queue.limited > 0 { (queue.limited) " of them" } }),
        ("Without a worker", html! { @if queue.without_worker > 0 { (queue.without_worker) " of them" } }),
        ("Oldest", when(queue.oldest_since.as_ref())),
        ("Workers", html! { (queue.workers) }),
        ("In use", in_use(queue.in_use.into(), queue.capacity.into())),
    ];
    let demand = |demand: &SelectorDemand| {
        let labels: Vec<_> = demand.selectors.iter().map(|(name, value)| format!("{name}={value}")).collect();
        vec![plain(&labels.join(", ")), html! { (demand.waiting) }, html! { (demand.workers) }]
    };
    let command = |change: &str| format!("quorus queues {change} {}", text::shell_word(&queue.queue));
    let offer = match &queue.paused {
        Some(_) => Offer::new("resume", "hand out tasks again", command("resume")).without_reason().primary(),
        None => Offer::new("pause", "hand out no more tasks, in any namespace; running attempts continue", command("pause")),
    };
    let title = format!("{} queue {}", offer.change, queue.queue);
    let offers = Offers { address: params.link("queues"), offers: vec![offer.titled(title)], ..Offers::default() };
    let details = html! {
        (pairs("The queue", about))
        @if !queue.demands.is_empty() {
            (table("Labels that tasks demand", &["Workers with", "Waiting tasks", "Workers"], &queue.demands.iter().map(demand).collect::<Vec<_>>()))
        }
    };
    chosen("queue", &format!("Queue {}", queue.queue), &state(queue), &offers.show(why_not), &details)
}

/// Who paused a queue or drained a worker, when and why.
fn switched(switched: &Switched) -> Html {
    parts::switched(switched.since.as_ref(), switched.by.as_ref(), &switched.reason)
}

/// Notes about what is missing in a list that several nodes answered.
fn missing(nodes: &[u64], left_out: u32) -> Html {
    html! {
        @for node in nodes { p class="unsure" { "Node " (node) " does not answer, so this page may be incomplete." } }
        (parts::left_out(left_out))
    }
}

/// Carries out the change of a form, and redirects to the queue, worker or limit.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let address = params.link("queues");
    carry_out(&form.visitor.api, &params, &form.fields).await.map_err(|status| offer::refused(&status, &address, &form.fields))?;
    Ok(Redirect::to(&address).into_response())
}

async fn carry_out(api: &Calls, params: &Params, fields: &Params) -> Result<(), Status> {
    let (reason, principal) = (fields.get("reason").to_owned(), offer::principal());
    let (queue, name) = (params.get("queue").to_owned(), params.get("worker").to_owned());
    match fields.get("change") {
        "pause" => drop(api.queues().pause_queue(v1::PauseQueueRequest { queue, reason, principal }).await?),
        "resume" => drop(api.queues().resume_queue(v1::ResumeQueueRequest { queue, principal }).await?),
        "drain" => drop(api.workers().drain_worker(v1::DrainWorkerRequest { name, reason, principal }).await?),
        "undrain" => drop(api.workers().undrain_worker(v1::UndrainWorkerRequest { name, principal }).await?),
        "reset" => {
            let request = v1::ResetBreakerRequest { name: params.get("limit").to_owned(), key: fields.get("key").to_owned(), principal };
            api.limits().reset_breaker(request).await?;
        }
        _ => return Err(offer::unknown()),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(name: &str) -> QueueStatus {
        QueueStatus { queue: name.into(), waiting: 7, waiting_by_priority: vec![0, 7, 0, 0, 0], ..QueueStatus::default() }
    }

    #[test]
    fn a_queue_says_why_its_tasks_wait() {
        let paused = Switched { reason: "broken <disk>".into(), ..Switched::default() };
        let queues = vec![queue("gpu"), QueueStatus { paused: Some(paused), workers: 2, ..queue("images") }];
        let answers = Answers { queues: v1::ListQueuesResponse { queues, missing_nodes: vec![3], left_out: 0 }, ..Answers::default() };
        let text = body(&Params::default(), &answers, None).into_string();
        for part in ["queues?queue=gpu", "no worker serves it", "paused", "Node 3 does not answer"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("<form"), "{text}");
        let text = body(&Params::parse("queue=images"), &answers, None).into_string();
        for part in ["broken &lt;disk&gt;", "7 of priority 2", r#"value="resume""#, "Workers of images"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let text = offer::words(&body(&Params::parse("queue=gpu"), &answers, Some("no role")));
        assert!(text.contains("no role") && text.contains("quorus queues pause gpu"), "{text}");
    }
}
