//! Makes the request to start or signal a run from an event. The result depends only on the event
//! and the trigger, unless the event has no id: then a random one is used.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorus_engine::{FormulaTemplate, stoppable};
use quorus_language::scale::{self, OR_RAISE};
use quorus_node_base::aside;
use quorus_node_leader::actors::alert_time;
use quorus_node_request::{
    definitions::{
        resource::short_hash,
        trigger::{Definition, Start},
    },
    labels,
};
use quorus_proto::v1::{EventFormat, Payload, Principal, SignalRunRequest, StartRunRequest};
use quorus_text::cut;
use serde_json::Value;
use tokio::time::Instant;

use super::event::Event;

/// Maximum number of characters of an event id in messages. Request ids contain a hash of the whole id.
const EVENT_ID_CHARS_MAX: usize = 500;
/// The time for all expressions of one event. The limit of cost holds only for each of them.
const MAPPED_WITHIN: Duration = Duration::from_secs(30);

/// The requests for one event.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Mapped {
    /// Id of the event, so that a repetition is recognised. Cut to [`EVENT_ID_CHARS_MAX`].
    pub event_id: Option<String>,
    /// The run to start. With a signal, it is only started if no run with its id is active.
    pub start: Option<StartRunRequest>,
    /// The signal to send for the event.
    pub signal: Option<SignalRunRequest>,
}

impl Mapped {
    /// False if the trigger's filter ignores the event.
    pub fn passes(&self) -> bool {
        self.start.is_some() || self.signal.is_some()
    }
}

/// The trigger that an event was sent to.
#[derive(Clone, Copy, Debug)]
pub struct Owner<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
    /// Who applied the trigger. Its runs are started in this name.
    pub principal: Option<&'a Principal>,
}

/// Makes the requests for an event.
///
/// # Errors
/// Names the expression that has no value, and the reason.
pub fn map(owner: &Owner<'_>, definition: &Definition, event: &Event) -> Result<Mapped, String> {
    let documents = [event.document.clone()];
    let told = |what: &str, error: String| format!("{what}: {error}");
    let whole_id = match &definition.event_id {
        Some(template) => Some(text("event_id", template, &documents)?),
        None => event.id.clone(),
    };
    let whole_id = whole_id.filter(|id| !id.is_empty());
    let event_id = whole_id.as_ref().map(|id| cut(id, EVENT_ID_CHARS_MAX));
    if let Some(filter) = &definition.filter
        && !filter.holds(&documents).map_err(|error| told("filter", error.to_string()))?
    {
        return Ok(Mapped { event_id, start: None, signal: None });
    }
    // Without an id, a repetition of the event can't be recognised.
    let known_by = whole_id.unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    let hash = short_hash(&[owner.namespace, owner.name, &known_by]);
    let known_as = format!("trigger:{}:{hash}", owner.name);
    let signal = match &definition.signal {
        None => None,
        Some(signal) => Some(SignalRunRequest {
            namespace: owner.namespace.to_owned(),
            run_id: text("signal.run_id", &signal.run_id, &documents)?,
            name: text("signal.name", &signal.name, &documents)?,
            signal_id: known_as.clone(),
            payload: Some(payload("signal.payload", signal.payload.as_ref(), &documents, event)?),
            principal: owner.principal.cloned(),
        }),
    };
    let start = match &definition.start {
        None => None,
        Some(start) => {
            let run_id = match (&signal, &start.run_id) {
                (Some(signal), _) => signal.run_id.clone(),
                (None, Some(template)) => text("start.run_id", template, &documents)?,
                (None, None) => format!("{}-{hash}", owner.name),
            };
            Some(StartRunRequest { run_id, request_id: known_as, ..start_of(owner, definition, start, &documents, event)? })
        }
    };
    Ok(Mapped { event_id, start, signal })
}

/// Like [`map`], without holding up other tasks.
pub(super) async fn map_aside(owner: &Owner<'_>, definition: &Definition, event: &Event) -> Result<Mapped, String> {
    aside::EVENTS.run(async { map_within(scale::time(MAPPED_WITHIN), owner, definition, event) }).await
}

fn map_within(within: Duration, owner: &Owner<'_>, definition: &Definition, event: &Event) -> Result<Mapped, String> {
    let began = Instant::now();
    stoppable(move || began.elapsed() >= within, || map(owner, definition, event)).unwrap_or_else(|| {
        Err(format!("the expressions take more than {} s for this event; compute the values in the workflow, {OR_RAISE}", within.as_secs()))
    })
}

/// The request to start a run, without run id and request id.
fn start_of(
    owner: &Owner<'_>,
    definition: &Definition,
    start: &Start,
    documents: &[Arc<Value>],
    event: &Event,
) -> Result<StartRunRequest, String> {
    let mut labels = match &start.labels {
        Some(template) => labels(template.render(documents).map_err(|error| format!("start.labels: {error}"))?),
        None => BTreeMap::new(),
    };
    labels.insert(labels::TRIGGER.to_owned(), owner.name.to_owned());
    labels.extend(alert_started(definition, &event.document).map(|started| (labels::ALERT.to_owned(), started)));
    Ok(StartRunRequest {
        namespace: owner.namespace.to_owned(),
        workflow: start.run.workflow.clone(),
        workflow_version: start.run.workflow_version,
        input: Some(payload("start.input", start.input.as_ref(), documents, event)?),
        labels,
        on_conflict: start.run.on_conflict,
        on_reuse: start.run.on_reuse,
        principal: owner.principal.cloned(),
        ..StartRunRequest::default()
    })
}

/// The time at which the first firing alert of a notification began, in the format of Alertmanager. It is used to
/// measure how long the remedy of an alert takes.
fn alert_started(definition: &Definition, document: &Value) -> Option<String> {
    if definition.format != EventFormat::Alertmanager {
        return None;
    }
    let of_group = || document["body"]["alerts"].as_array().into_iter().flatten();
    let alerts: Vec<&Value> = if document["alert"].is_object() { vec![&document["alert"]] } else { of_group().collect() };
    let firing = alerts.into_iter().filter(|alert| alert["status"] == "firing").filter_map(|alert| alert["startsAt"].as_str());
    firing.filter_map(|text| Some((alert_time(text)?, text))).min().map(|(_, text)| text.to_owned())
}

/// The value of the template. Without a template, the event's own input.
fn payload(what: &str, template: Option<&FormulaTemplate>, documents: &[Arc<Value>], event: &Event) -> Result<Payload, String> {
    let value = match template {
        Some(template) => template.render(documents).map_err(|error| format!("{what}: {error}"))?,
        None => event.input.clone(),
    };
    Ok(Payload { data: value.to_string().into(), encoding: String::new() })
}

/// The value of a template as text for an id.
fn text(what: &str, template: &FormulaTemplate, documents: &[Arc<Value>]) -> Result<String, String> {
    match template.render(documents).map_err(|error| format!("{what}: {error}"))? {
        Value::String(text) => Ok(text),
        Value::Number(number) => Ok(number.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {
            Err(format!("{what}: the value is neither a text nor a number"))
        }
    }
}

fn labels(value: Value) -> BTreeMap<String, String> {
    let Value::Object(members) = value else { return BTreeMap::new() };
    let text = |value: Value| match value {
        Value::String(text) => text,
        other => other.to_string(),
    };
    members.into_iter().map(|(key, value)| (key, text(value))).collect()
}

#[cfg(test)]
mod tests {
    use quorus_node_request::definitions::trigger;
    use quorus_proto::v1::{AlertUnit, Trigger};
    use serde_json::json;

    use super::*;
    use crate::triggers::{event::events, post::Post};

    const ALERTS: &str = "api_version: quorus/v1
kind: Trigger
metadata: {name: alerts}
spec:
  format: alertmanager
  auth: {unsigned: true}
  filter: event.alert.status == 'firing'
  start:
    workflow: incident
    run_id: \"incident-${event.alert.fingerprint}\"
    input: {alert: \"${event.alert.labels.alertname}\", severity: \"${has(event.alert.labels.severity) ? event.alert.labels.severity : 'page'}\"}
    labels: {alert: \"${event.alert.labels.alertname}\"}
";

    fn compiled(yaml: &str) -> Definition {
        let trigger: Trigger = quorus_language::read_resource(yaml, "t.yaml", trigger::KIND).unwrap();
        trigger::compile(&trigger).unwrap()
    }

    fn mapped(definition: &Definition, event: &Event) -> Result<Mapped, String> {
        let principal = Principal { subject: "ada".into(), ..Principal::default() };
        map(&Owner { namespace: "default", name: "alerts", principal: Some(&principal) }, definition, event)
    }

    fn alert(status: &str) -> Event {
        let body = json!({"alerts": [{"status": status, "labels": {"alertname": "Down"}, "startsAt": "t", "fingerprint": "f1"}]});
        events(EventFormat::Alertmanager, AlertUnit::Alert, &Post::new([], body.to_string())).unwrap().next().unwrap().unwrap()
    }

    #[test]
    fn an_alert_becomes_a_run_of_its_own_name() {
        let definition = compiled(ALERTS);
        let start = mapped(&definition, &alert("firing")).unwrap().start.unwrap();
        assert_eq!((start.run_id.as_str(), start.workflow.as_str()), ("incident-f1", "incident"));
        assert_eq!(start.input.unwrap().data.as_ref(), br#"{"alert":"Down","severity":"page"}"#);
        assert_eq!(
            start.labels.into_iter().collect::<Vec<_>>(),
            [("alert".into(), "Down".into()), (labels::TRIGGER.into(), "alerts".to_owned())]
        );
        assert_eq!(start.principal.unwrap().subject, "ada");
        assert_eq!(mapped(&definition, &alert("resolved")).unwrap().start, None);
    }

    #[test]
    fn a_run_knows_when_its_alert_began() {
        let definition = compiled(&ALERTS.replace("  filter: event.alert.status == 'firing'\n", ""));
        let started = |per, alerts: Value| {
            let body = json!({ "alerts": alerts }).to_string();
            let event = events(EventFormat::Alertmanager, per, &Post::new([], body)).unwrap().next().unwrap().unwrap();
            alert_started(&definition, &event.document)
        };
        let alert = |status: &str, at: &str| json!({"status": status, "labels": {}, "startsAt": at});
        let (early, late) = ("2026-01-01T00:00:00Z", "2026-01-01T00:00:00.5Z");
        assert_eq!(started(AlertUnit::Alert, json!([alert("firing", late)])).as_deref(), Some(late));
        assert_eq!(started(AlertUnit::Alert, json!([alert("resolved", late)])), None);
        let group = json!([alert("firing", late), alert("firing", early), alert("resolved", "2025-01-01T00:00:00Z")]);
        assert_eq!(started(AlertUnit::Group, group).as_deref(), Some(early));
    }

    #[test]
    fn the_same_event_is_the_same_request() {
        let definition = compiled(&ALERTS.replace("    run_id: \"incident-${event.alert.fingerprint}\"\n", ""));
        let start = |status| mapped(&definition, &alert(status)).unwrap().start.unwrap();
        assert_eq!(start("firing"), start("firing"));
        assert!(start("firing").run_id.starts_with("alerts-"));
    }

    #[test]
    fn long_ids_that_differ_at_their_end_are_different_events() {
        let definition = compiled(
            &ALERTS
                .replace("    run_id: \"incident-${event.alert.fingerprint}\"\n", "")
                .replace("  filter: event.alert.status == 'firing'\n", ""),
        );
        // An alert without a fingerprint is identified by its labels.
        let start = |status: &str| {
            let labels = json!({"alertname": "Down", "summary": "x".repeat(EVENT_ID_CHARS_MAX)});
            let body = json!({"alerts": [{"status": status, "labels": labels, "startsAt": "t"}]}).to_string();
            let event = events(EventFormat::Alertmanager, AlertUnit::Alert, &Post::new([], body)).unwrap().next().unwrap().unwrap();
            let mapped = mapped(&definition, &event).unwrap();
            let shown = mapped.event_id.unwrap();
            assert_eq!((shown.chars().count(), shown.ends_with('…')), (EVENT_ID_CHARS_MAX, true));
            mapped.start.unwrap().request_id
        };
        assert_eq!(start("firing"), start("firing"));
        assert_ne!(start("firing"), start("resolved"));
    }

    #[test]
    fn an_event_without_an_id_is_always_new() {
        let definition = compiled(
            "api_version: quorus/v1\nkind: Trigger\nmetadata: {name: alerts}\nspec: {auth: {unsigned: true}, start: {workflow: w}}\n",
        );
        let event = events(EventFormat::Json, AlertUnit::Alert, &Post::new([], "{}")).unwrap().next().unwrap().unwrap();
        let id = || mapped(&definition, &event).unwrap().start.unwrap().request_id;
        assert_ne!(id(), id());
    }

    #[test]
    fn an_event_becomes_a_signal_with_an_id_of_its_own() {
        let signal = "  signal: {run_id: \"order-${event.body.order}\", name: paid, payload: {by: \"${event.body.by}\"}START}\n";
        let yaml = |start: &str| {
            let head = "api_version: quorus/v1\nkind: Trigger\nmetadata: {name: alerts}\nspec:\n  auth: {unsigned: true}\n  event_id: \"${event.body.id}\"\n";
            format!("{head}{}", signal.replace("START", start))
        };
        let event = |id: u32| {
            let body = json!({"id": id, "order": 7, "by": "ann"}).to_string();
            events(EventFormat::Json, AlertUnit::Alert, &Post::new([], body)).unwrap().next().unwrap().unwrap()
        };
        let only = mapped(&compiled(&yaml("")), &event(1)).unwrap();
        let sent = only.signal.clone().unwrap();
        assert_eq!(
            (sent.run_id.as_str(), sent.name.as_str(), sent.payload.unwrap().data.as_ref()),
            ("order-7", "paid", &br#"{"by":"ann"}"#[..])
        );
        assert_eq!(only.start, None);
        assert_eq!(mapped(&compiled(&yaml("")), &event(1)).unwrap(), only, "the same event is the same signal");
        assert_ne!(mapped(&compiled(&yaml("")), &event(2)).unwrap().signal.unwrap().signal_id, sent.signal_id);
        let with_start = mapped(&compiled(&yaml(", start: {workflow: order}")), &event(1)).unwrap();
        assert_eq!(with_start.start.map(|start| (start.run_id, start.workflow)), Some(("order-7".to_owned(), "order".to_owned())));
        assert!(with_start.signal.is_some());
    }

    #[test]
    fn what_a_trigger_does_is_said_once() {
        let refused = |rest: &str| {
            let yaml =
                format!("api_version: quorus/v1\nkind: Trigger\nmetadata: {{name: alerts}}\nspec: {{auth: {{unsigned: true}}{rest}}}\n");
            let trigger: Trigger = quorus_language::read_resource(&yaml, "t.yaml", trigger::KIND).unwrap();
            let problems = trigger::compile(&trigger).unwrap_err();
            problems.into_iter().map(|problem| format!("{} {}", problem.path, problem.code)).collect::<Vec<_>>()
        };
        assert_eq!(refused(""), ["spec.start missing-field"]);
        assert_eq!(refused(", start: {workflow: w}, signal: {run_id: r, name: go}"), ["spec.signal more-than-one"]);
        assert_eq!(refused(", signal: {run_id: r}"), ["spec.signal.name missing-field"]);
        assert_eq!(
            refused(", signal: {run_id: r, name: go, start: {workflow: w, run_id: other, on_conflict: reject}}"),
            ["spec.signal.start.run_id unused-field", "spec.signal.start.on_conflict unused-field"]
        );
    }

    #[test]
    fn an_expression_without_a_value_is_named() {
        let definition = compiled(&ALERTS.replace("event.alert.fingerprint", "event.alert.finger"));
        assert!(mapped(&definition, &alert("firing")).unwrap_err().starts_with("start.run_id: `event.alert.finger`"));
    }

    #[test]
    fn the_expressions_of_an_event_end_with_their_time() {
        let filter = quorus_engine::Formula::compile("1 > 2", &["event"]).ok();
        let yaml = "api_version: quorus/v1\nkind: Trigger\nmetadata: {name: t}\nspec: {auth: {unsigned: true}, start: {workflow: w}}";
        let message: Trigger = quorus_language::read_resource(yaml, "t.yaml", "Trigger").unwrap();
        let definition = Definition { filter, ..trigger::compile(&message).unwrap() };
        let (owner, event) = (Owner { namespace: "default", name: "t", principal: None }, Event::found(None, Value::Null));
        assert!(map_within(Duration::ZERO, &owner, &definition, &event).unwrap_err().contains("take more than"));
        assert!(!map_within(MAPPED_WITHIN, &owner, &definition, &event).unwrap().passes());
    }
}
