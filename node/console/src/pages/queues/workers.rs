//! Workers: their queues, and how many tasks they execute.

use maud::{Html, html};
use quorus_proto::v1::{self, WorkerInfo};
use quorus_text as text;

use super::{in_use, missing, switched};
use crate::{
    offer::{Offer, Offers, chosen},
    params::Params,
    parts::{Tone, badge, pairs, plain, table, when},
};

/// The largest number of workers that a page lists.
const WORKERS: usize = 500;

pub(super) fn list(params: &Params, answer: &v1::ListWorkersResponse) -> Html {
    let row = |worker: &WorkerInfo| {
        vec![
            html! { a href=(params.with("limit", "").with("worker", &worker.name).link("queues")) { (worker.name) } },
            plain(&worker.queues.join(", ")),
            held(worker),
            when(worker.since.as_ref()),
            state(worker),
        ]
    };
    let rows: Vec<_> = answer.workers.iter().take(WORKERS).map(row).collect();
    let left_out = answer.left_out.saturating_add(u32::try_from(answer.workers.len() - rows.len()).unwrap_or(u32::MAX));
    html! {
        @if rows.is_empty() { p class="empty" { "No worker is connected." } } @else { (table("Workers", &["Worker", "Queues", "Tasks", "Connected", "State"], &rows)) }
        (missing(&answer.missing_nodes, left_out))
    }
}

/// How many tasks the worker has, and its capacity. Empty if it is not connected.
fn held(worker: &WorkerInfo) -> Html {
    html! { @if is_here(worker) { (in_use(worker.in_use.into(), worker.capacity.into())) } }
}

/// True if the worker is connected. A drained worker is also listed while it is not.
fn is_here(worker: &WorkerInfo) -> bool {
    !worker.incarnation.is_empty()
}

fn state(worker: &WorkerInfo) -> Html {
    match (&worker.drained, is_here(worker)) {
        (Some(_), true) => badge(Tone::Paused, "drained"),
        (Some(_), false) => badge(Tone::Quiet, "drained, away"),
        (None, _) => badge(Tone::Good, "open"),
    }
}

pub(super) fn detail(params: &Params, worker: &WorkerInfo, why_not: Option<&str>) -> Html {
    let labels: Vec<_> = worker.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let about = vec![
        ("Drained", worker.drained.as_ref().map(switched).unwrap_or_default()),
        ("Tasks", held(worker)),
        ("Queues", plain(&worker.queues.join(", "))),
        ("Task types", plain(&worker.task_types.join(", "))),
        ("Labels", plain(&labels.join(", "))),
        ("Connected to", html! { @if is_here(worker) { "node " (worker.node_id) } }),
        ("Since", when(worker.since.as_ref())),
    ];
    let name = text::shell_word(&worker.name);
    let offer = match &worker.drained {
        Some(_) => Offer::new("undrain", "give it tasks again", format!("quorus workers undrain {name}")).without_reason().primary(),
        None => Offer::new("drain", "give it no more tasks; it ends those that it has", format!("quorus workers drain {name}")),
    };
    let title = format!("{} worker {}", offer.change, worker.name);
    let offers = Offers { address: params.link("queues"), offers: vec![offer.titled(title)], ..Offers::default() };
    chosen("worker", &format!("Worker {}", worker.name), &state(worker), &offers.show(why_not), &pairs("The worker", about))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drained_worker_is_listed_while_it_is_not_connected() {
        let here = WorkerInfo { name: "w-1".into(), incarnation: "a".into(), capacity: 4, in_use: 3, ..WorkerInfo::default() };
        let away = WorkerInfo { name: "w-2".into(), drained: Some(v1::Switched::default()), ..WorkerInfo::default() };
        let answer = v1::ListWorkersResponse { workers: vec![here, away.clone()], ..v1::ListWorkersResponse::default() };
        let text = list(&Params::parse("queue=gpu"), &answer).into_string();
        for part in ["queues?queue=gpu&amp;worker=w-1", "3 of 4", "drained, away"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("0 of 0"), "{text}");
        assert!(detail(&Params::default(), &away, None).into_string().contains(r#"value="undrain""#));
    }
}
