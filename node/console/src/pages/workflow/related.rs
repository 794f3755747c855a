//! The schedules and triggers that start a workflow, and the objectives for which its runs count.

use maud::{Html, html};
use quorus_proto::v1;
use quorus_text as text;
use tonic::{Response, Status};

use crate::{
    params::Params,
    parts::{Tone, badge, missing, when},
    visitor::Visitor,
};

/// The number of schedules and of triggers of the namespace that are searched.
const SEARCHED_MAX: u32 = 1_000;

/// The entries of one kind, and whether the namespace has more than were searched.
type Found = (Vec<Html>, bool);

pub(super) async fn view(visitor: &Visitor, params: &Params) -> Html {
    let (namespace, page_size) = (|| params.namespace().to_owned(), SEARCHED_MAX);
    let (mut of_schedules, mut of_triggers, mut of_slos) = (visitor.api.schedules(), visitor.api.triggers(), visitor.api.slos());
    let answers = tokio::join!(
        of_schedules.list_schedules(v1::ListSchedulesRequest { namespace: namespace(), page_size, ..Default::default() }),
        of_triggers.list_triggers(v1::ListTriggersRequest { namespace: namespace(), page_size, ..Default::default() }),
        of_slos.list_slos(v1::ListSlosRequest { namespace: namespace(), name: String::new() }),
    );
    html! {
        (list("Schedules", answers.0, |answer| schedules(params, answer)))
        (list("Triggers", answers.1, |answer| triggers(params, answer)))
        (list("Objectives", answers.2, |answer| objectives(params, answer)))
    }
}

fn list<T>(title: &str, answer: Result<Response<T>, Status>, find: impl Fn(&T) -> Found) -> Html {
    html! {
        h2 { (title) }
        @match answer.map(|answer| find(answer.get_ref())) {
            Ok((entries, more)) => {
                @if entries.is_empty() { p class="quiet" { "None" } } @else { ul { @for entry in entries { li { (entry) } } } }
                @if more { p class="unsure" { "The namespace has too many to search them all." } }
            }
            Err(status) => (missing(&status)),
        }
    }
}

fn entry(link: &str, name: &str, state: &Html, about: &Html) -> Html {
    html! { a href=(link) { (name) } span { (state) } span class="quiet" { (about) } }
}

fn schedules(params: &Params, answer: &v1::ListSchedulesResponse) -> Found {
    let one = |state: &v1::ScheduleState| {
        let schedule = state.schedule.as_ref()?;
        let (name, spec) = (&schedule.metadata.as_ref()?.name, schedule.spec.as_ref()?);
        spec.run.as_ref().filter(|run| run.workflow == params.get("name"))?;
        let next = html! {
            @if state.pause.is_some() { (badge(Tone::Paused, "paused")) }
            @else if let Some(next) = state.next.first() { "next " (when(next.due_at.as_ref())) }
        };
        Some(entry(&params.elsewhere().with("schedule", name).link("schedules"), name, &next, &html! { (text::schedule_timing(spec)) }))
    };
    (answer.schedules.iter().filter_map(one).collect(), !answer.next_page_token.is_empty())
}

fn triggers(params: &Params, answer: &v1::ListTriggersResponse) -> Found {
    let one = |state: &v1::TriggerState| {
        let trigger = state.trigger.as_ref()?;
        trigger.spec.as_ref().filter(|spec| text::trigger_start(spec).workflow == params.get("name"))?;
        let (name, paused) = (&trigger.metadata.as_ref()?.name, html! { @if state.pause.is_some() { (badge(Tone::Paused, "paused")) } });
        let events = html! { @match trigger.spec.as_ref().and_then(text::trigger_source) { Some(source) => (source), None => code { "POST " (state.path) }, } };
        Some(entry(&params.elsewhere().with("trigger", name).link("schedules"), name, &paused, &events))
    };
    (answer.triggers.iter().filter_map(one).collect(), !answer.next_page_token.is_empty())
}

fn objectives(params: &Params, answer: &v1::ListSlosResponse) -> Found {
    let one = |status: &v1::SloStatus| {
        let slo = status.slo.as_ref()?;
        let spec = slo.spec.as_ref().filter(|spec| spec.workflows.iter().any(|name| name == params.get("name")))?;
        let name = &slo.metadata.as_ref()?.name;
        let state =
            if status.spent { badge(Tone::Bad, "budget spent") } else { badge(Tone::Good, &format!("{} left", text::slo_left(status))) };
        let about = html! { (text::slo_demand(spec)) ": " (status.good) " good, " (status.bad) " bad" };
        Some(entry(&params.elsewhere().with("slo", name).link("objectives"), name, &state, &about))
    };
    (answer.slos.iter().filter_map(one).collect(), answer.left_out > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::Fragment as _;

    fn named(name: &str) -> Option<v1::Metadata> {
        Some(v1::Metadata { name: name.into(), ..v1::Metadata::default() })
    }

    #[test]
    fn only_what_names_the_workflow_is_listed() {
        let schedule = |workflow: &str| {
            let spec =
                v1::ScheduleSpec { run: Some(v1::RunTemplate { workflow: workflow.into(), ..Default::default() }), ..Default::default() };
            let schedule = v1::Schedule { metadata: named(&format!("nightly-{workflow}")), spec: Some(spec), ..Default::default() };
            v1::ScheduleState { schedule: Some(schedule), ..Default::default() }
        };
        let trigger = |workflow: &str| {
            let spec =
                v1::TriggerSpec { start: Some(v1::EventRun { workflow: workflow.into(), ..Default::default() }), ..Default::default() };
            let trigger = v1::Trigger { metadata: named(&format!("on-{workflow}")), spec: Some(spec), ..Default::default() };
            v1::TriggerState { trigger: Some(trigger), ..Default::default() }
        };
        let slo = |workflow: &str| {
            let spec = v1::SloSpec { workflows: vec!["other".into(), workflow.into()], ..Default::default() };
            let slo = v1::Slo { metadata: named(&format!("{workflow}-works")), spec: Some(spec), ..Default::default() };
            v1::SloStatus { slo: Some(slo), spent: true, ..Default::default() }
        };
        let (params, both) = (Params::parse("name=etl"), ["etl", "etl-2"]);
        let found = [
            schedules(&params, &v1::ListSchedulesResponse { schedules: both.map(schedule).into(), next_page_token: "z".into() }),
            triggers(&params, &v1::ListTriggersResponse { triggers: both.map(trigger).into(), ..Default::default() }),
            objectives(&params, &v1::ListSlosResponse { slos: both.map(slo).into(), left_out: 0 }),
        ];
        assert_eq!(found.each_ref().map(|(entries, more)| (entries.len(), *more)), [(1, true), (1, false), (1, false)]);
        for ((entries, _), link) in
            found.iter().zip(["schedules?schedule=nightly-etl\"", "schedules?trigger=on-etl\"", "objectives?slo=etl-works"])
        {
            assert!(entries[0].source().contains(link), "{link} is not in {}", entries[0].source());
        }
    }
}
