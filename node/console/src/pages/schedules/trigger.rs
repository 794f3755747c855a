//! Triggers: the events that they accept, and the runs and signals that these lead to.

use maud::{Html, html};
use quorus_proto::v1::{self, Metadata, TriggerState};
use quorus_text as text;

use super::{starts_as, state};
use crate::{
    offer::{Offer, Offers, chosen, in_namespace},
    pages::across,
    params::Params,
    parts::{Tone, badge, pages, pairs, plain, switched, table, when},
};

fn metadata(state: &TriggerState) -> Metadata {
    state.trigger.as_ref().and_then(|trigger| trigger.metadata.clone()).unwrap_or_default()
}

fn spec(state: &TriggerState) -> v1::TriggerSpec {
    state.trigger.as_ref().and_then(|trigger| trigger.spec.clone()).unwrap_or_default()
}

pub(super) fn list(params: &Params, answer: &v1::ListTriggersResponse) -> Html {
    let row = |trigger: &TriggerState| {
        let (Metadata { name, namespace, owner, .. }, spec) = (metadata(trigger), spec(trigger));
        let own = across::of_row(params, &namespace);
        vec![
            html! { (across::tag(params, &own)) a href=(own.with("trigger", &name).link("schedules")) { (name) } },
            text::trigger_source(&spec).map_or_else(|| html! { code { "POST " (trigger.path) } }, |source| plain(&source)),
            plain(&text::trigger_format(&spec)),
            starts(&spec),
            plain(&owner),
            html! { (state(trigger.pause.is_some(), &trigger.warnings)) @if trigger.failure.is_some() { " " (badge(Tone::Bad, "fails")) } },
        ]
    };
    html! {
        @if answer.triggers.is_empty() {
            p class="empty" { "There are no triggers in " (across::place(params)) ". " code { "quorus triggers apply" } " makes some." }
        } @else {
            (table("Triggers", &["Trigger", "Takes", "Format", "Starts", "Owner", "State"], &answer.triggers.iter().map(row).collect::<Vec<_>>()))
        }
        (pages(params, ("schedules", "triggers"), &answer.next_page_token, ("First triggers", "More triggers")))
    }
}

/// The workflow that an event starts, or the signal that it sends.
fn starts(spec: &v1::TriggerSpec) -> Html {
    let workflow = text::trigger_start(spec).workflow;
    html! {
        @if let Some(signal) = &spec.signal { "signal " (signal.name) @if !workflow.is_empty() { ", " } }
        (workflow)
    }
}

pub(super) fn detail(params: &Params, trigger: &TriggerState, why_not: Option<&str>) -> Html {
    let (metadata, spec) = (metadata(trigger), spec(trigger));
    let (name, start) = (metadata.name.as_str(), text::trigger_start(&spec));
    let started = params.elsewhere().with("filter", &format!("label.quorus.trigger={name}")).link("runs");
    let refused = params.elsewhere().with("object", name).with("verdict", "denied").link("audit");
    let polls = params.elsewhere().with("filter", &format!("label.quorus.poll={name}")).link("runs");
    let poll = trigger.poll.clone().unwrap_or_default();
    let pause = trigger.pause.as_ref().map(|pause| switched(pause.since.as_ref(), pause.principal.as_ref(), &pause.reason));
    let rows = vec![
        ("Description", plain(&metadata.description)),
        ("Takes", html! { @if !trigger.path.is_empty() { code { "POST " (trigger.path) } " on the HTTP port of every node" } }),
        ("Events", plain(&text::trigger_source(&spec).unwrap_or_default())),
        (
            "Last poll",
            html! { @if let Some(at) = &poll.polled_at { (when(Some(at))) ", " (text::plural(poll.events as usize, "event")) ", " a href=(polls) { "runs of the polls" } } },
        ),
        ("Cursor", html! { @if !poll.cursor.is_empty() { code { (text::cut(&poll.cursor, 200)) } } }),
        (
            "Fails",
            html! { @if let Some(failure) = &trigger.failure { p class="unsure" { "since " (when(failure.since.as_ref())) ": " (failure.message) } } },
        ),
        ("Format", plain(&text::trigger_format(&spec))),
        ("Authentication of senders", plain(text::trigger_auth(&spec))),
        ("Filter", html! { @if !spec.filter.is_empty() { code { (spec.filter) } } }),
        ("Starts", starts(&spec)),
        ("Id of the run", html! { @if !start.run_id.is_empty() { code { (start.run_id) } } }),
        ("Runs", html! { a href=(started) { "started by it" } }),
        ("Paused", pause.unwrap_or_default()),
        ("Owner", plain(&metadata.owner)),
        ("Starts runs as", starts_as(trigger.applied_by.as_ref())),
        ("Applied", when(trigger.applied_at.as_ref())),
        ("Refused", html! { a href=(refused) { "events for which a permission was missing" } }),
        ("Warnings", html! { @for warning in &trigger.warnings { p class="unsure" { (warning.message) "; " (warning.hint) } } }),
    ];
    let command = |change: &str| format!("quorus triggers {change} {name}{}", in_namespace(params));
    let offer = match &trigger.pause {
        Some(_) => Offer::new("resume", "accept events again", command("resume")).without_reason().primary(),
        None => Offer::new("pause", "refuse events; senders can repeat them later", command("pause")),
    };
    let title = format!("{} trigger {name}", offer.change);
    let offers = Offers { address: params.with("schedule", "").link("schedules"), offers: vec![offer.titled(title)], ..Offers::default() };
    let state = state(trigger.pause.is_some(), &[]);
    chosen("trigger", &format!("Trigger {name}"), &state, &offers.show(why_not), &pairs("About the trigger", rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trigger_shows_its_address_and_its_workflow() {
        let start = Some(v1::EventRun { workflow: "incident".into(), ..v1::EventRun::default() });
        let metadata = Some(Metadata { name: "alerts".into(), ..Metadata::default() });
        let spec = Some(v1::TriggerSpec { start, filter: "event.a < 1".into(), ..v1::TriggerSpec::default() });
        let trigger = Some(v1::Trigger { metadata, spec, ..v1::Trigger::default() });
        let state = TriggerState { trigger, path: "/hooks/default/alerts".into(), ..TriggerState::default() };
        let text = detail(&Params::parse("trigger=alerts"), &state, None).into_string();
        for part in
            ["POST /hooks/default/alerts", "incident", "event.a &lt; 1", r#"value="pause""#, "audit?object=alerts&amp;verdict=denied"]
        {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let answer = v1::ListTriggersResponse { triggers: vec![state], ..v1::ListTriggersResponse::default() };
        assert!(list(&Params::default(), &answer).into_string().contains("schedules?trigger=alerts"));
    }
}
