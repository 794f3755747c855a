//! Splits a request into its events: plain JSON, CloudEvents 1.0, or notifications of Alertmanager.

use std::{option, sync::Arc, vec};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use percent_encoding::percent_decode_str;
use quorus_node_base::net::charset::{self, media_type};
use quorus_node_request::definitions::resource::short_hash;
use quorus_proto::v1::{AlertUnit, EventFormat};
use serde_json::{Map, Value};

use super::post::Post;

/// Maximum number of events in one request.
const EVENTS_MAX: usize = 10_000;
/// Attributes that every CloudEvent must have.
const REQUIRED_ATTRIBUTES: &[&str] = &["specversion", "id", "source", "type"];

/// One event of a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// Identifies the event, so that a repetition is recognised. `None` if the sender gives no id.
    pub id: Option<String>,
    /// The value of the variable `event` in expressions.
    pub document: Arc<Value>,
    /// The input of the started run, unless the trigger defines another one.
    pub input: Value,
}

/// Iterates over the events of a request. An invalid event gives an error, and the events after it
/// follow.
#[derive(Debug)]
pub enum Events {
    /// The whole request is one event.
    One(option::IntoIter<Event>),
    /// A batch of CloudEvents, each of which is an event.
    Batch {
        /// The events of the request that are not read yet.
        events: vec::IntoIter<Value>,
        /// The value of `headers` in each of the events.
        headers: Value,
    },
    /// The alerts of a notification from Alertmanager.
    Alerts {
        /// The alerts of the request that are not read yet.
        alerts: vec::IntoIter<Value>,
        /// The document of the latest alert, which contains the whole notification. All alerts
        /// share it: with a copy for each, memory would grow with the square of the notification's
        /// size.
        document: Arc<Value>,
    },
}

impl Iterator for Events {
    type Item = Result<Event, String>;

    /// If the previous event is still in use, the notification is copied. Otherwise its document is
    /// changed in place.
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::One(event) => event.next().map(Ok),
            Self::Batch { events, headers } => events.next().map(|event| structured(event, headers)),
            Self::Alerts { alerts, document } => {
                let alert = alerts.next()?;
                let id = alert_id(&alert);
                let members = Arc::make_mut(document);
                members["id"] = id.as_str().into();
                members["alert"] = alert.clone();
                Some(Ok(Event { id: Some(id), document: document.clone(), input: alert }))
            }
        }
    }
}

/// Splits a request into its events.
///
/// # Errors
/// Why the request as a whole is invalid.
pub fn events(format: EventFormat, per: AlertUnit, post: &Post) -> Result<Events, String> {
    match format {
        EventFormat::Unspecified | EventFormat::Json => {
            let id = post.header("webhook-id").or_else(|| post.header("svix-id")).map(str::to_owned);
            Ok(Events::one(whole(id, post.json()?, post)))
        }
        EventFormat::CloudEvents => cloud_events(post),
        EventFormat::Alertmanager => alerts(post, per),
    }
}

impl Event {
    /// An event that no request has brought.
    pub fn found(id: Option<String>, body: Value) -> Self {
        let document = object([("id", id.clone().into()), ("body", body.clone()), ("headers", Map::new().into())]);
        Self { id, document: Arc::new(document), input: body }
    }

    /// The event for the end of a run. A run that is repaired may end again, and fires once for each status.
    pub fn of_end(body: Value) -> Self {
        let text = |member: &str| body[member].as_str().unwrap_or_default();
        let id = format!("{} {}", text("run_uid"), text("status"));
        Self::found(Some(id), body)
    }

    /// Makes the end of a repaired run another event than its earlier ends. In generation 0, the id stays.
    pub(super) fn in_generation(self, generation: u32) -> Self {
        if generation == 0 { self } else { Self::found(self.id.map(|id| format!("{id} {generation}")), self.input) }
    }
}

impl Events {
    fn one(event: Event) -> Self {
        Self::One(Some(event).into_iter())
    }
}

/// Makes one event of the whole request.
fn whole(id: Option<String>, body: Value, post: &Post) -> Event {
    let document = object([("id", id.clone().into()), ("body", body.clone()), ("headers", post.visible_headers())]);
    Event { id, document: Arc::new(document), input: body }
}

fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    Value::Object(members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn bounded(events: Vec<Value>) -> Result<vec::IntoIter<Value>, String> {
    if events.len() > EVENTS_MAX { Err(format!("there are more than {EVENTS_MAX} events in one post")) } else { Ok(events.into_iter()) }
}

fn cloud_events(post: &Post) -> Result<Events, String> {
    match media_type(post.content_type()).as_str() {
        "application/cloudevents+json" => structured(post.json()?, &post.visible_headers()).map(Events::one),
        "application/cloudevents-batch+json" => match post.json()? {
            Value::Array(events) => Ok(Events::Batch { events: bounded(events)?, headers: post.visible_headers() }),
            _ => Err("a batch of CloudEvents is a JSON array".to_owned()),
        },
        _ if post.header("ce-specversion").is_some() => binary(post).map(Events::one),
        _ => Err("it is no CloudEvent: neither the content type `application/cloudevents+json` nor the header `ce-specversion` is there"
            .to_owned()),
    }
}

fn structured(event: Value, headers: &Value) -> Result<Event, String> {
    let Value::Object(mut attributes) = event else { return Err("a CloudEvent is a JSON object".to_owned()) };
    let mut data = attributes.remove("data").unwrap_or_default();
    if let Some(Value::String(text)) = attributes.remove("data_base64") {
        let bytes = BASE64.decode(&text).map_err(|_| "`data_base64` is not base64".to_owned())?;
        let kind = attributes.get("datacontenttype").and_then(Value::as_str).unwrap_or("application/json");
        data = read_data(kind, &bytes)?;
    }
    cloud_event(attributes, data, headers.clone())
}

fn binary(post: &Post) -> Result<Event, String> {
    let mut attributes = Map::new();
    for (header, value) in post.headers() {
        if let Some(name) = header.strip_prefix("ce-") {
            let value = attribute(value).ok_or_else(|| format!("the header `{header}` is not UTF-8 after percent-decoding"))?;
            attributes.insert(name.to_owned(), value.into());
        }
    }
    let kind = media_type(post.content_type());
    if !kind.is_empty() {
        attributes.insert("datacontenttype".to_owned(), kind.into());
    }
    let data = if post.body.is_empty() { Value::Null } else { read_data(post.content_type(), &post.body)? };
    cloud_event(attributes, data, post.visible_headers())
}

/// Reads an attribute from its header. All versions of the specification have percent-encoding, and
/// the first one also quotes and backslashes.
fn attribute(header: &str) -> Option<String> {
    let mut plain = String::with_capacity(header.len());
    let mut quoted = false;
    let mut characters = header.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => quoted = !quoted,
            '\\' if quoted => plain.extend(characters.next()),
            other => plain.push(other),
        }
    }
    percent_decode_str(&plain).decode_utf8().ok().map(std::borrow::Cow::into_owned)
}

fn cloud_event(mut attributes: Map<String, Value>, data: Value, headers: Value) -> Result<Event, String> {
    for name in REQUIRED_ATTRIBUTES {
        if attributes.get(*name).and_then(Value::as_str).is_none_or(str::is_empty) {
            return Err(format!("the CloudEvent has no attribute `{name}`"));
        }
    }
    let text = |name: &str| attributes.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    if text("specversion") != "1.0" {
        return Err(format!("CloudEvents {} is not known, only 1.0", text("specversion")));
    }
    // Source and id together are unique, as the specification demands.
    let id = Some(format!("{} {}", text("source"), text("id")));
    attributes.insert("data".to_owned(), data.clone());
    attributes.insert("body".to_owned(), data.clone());
    attributes.insert("headers".to_owned(), headers);
    Ok(Event { id, document: Arc::new(Value::Object(attributes)), input: data })
}

/// Reads the data of an event: JSON as a value, text as a string, anything else as a string in
/// base64.
fn read_data(content_type: &str, bytes: &[u8]) -> Result<Value, String> {
    let kind = media_type(content_type);
    if kind.is_empty() || kind == "application/json" || kind == "text/json" || kind.ends_with("+json") {
        return charset::json(content_type, bytes).map_err(|problem| format!("the data {problem}"));
    }
    let text = charset::text(content_type, bytes).map_err(|why| format!("the data {why}: name its charset in the content type"))?;
    Ok(text.unwrap_or_else(|| BASE64.encode(bytes)).into())
}

fn alerts(post: &Post, per: AlertUnit) -> Result<Events, String> {
    let body = post.json()?;
    let Some(alerts) = body.get("alerts").and_then(Value::as_array) else {
        return Err("it is no notification of Alertmanager: `alerts` is missing".to_owned());
    };
    if per == AlertUnit::Group {
        // The id depends only on the alerts and their state. So if Alertmanager repeats a
        // notification on schedule, no run is started.
        let mut parts: Vec<String> = alerts.iter().map(alert_id).collect();
        parts.sort();
        let text = |name: &str| body.get(name).and_then(Value::as_str).unwrap_or_default();
        parts.extend([text("groupKey").to_owned(), text("status").to_owned()]);
        let id = format!("group {}", short_hash(&parts.iter().map(String::as_str).collect::<Vec<_>>()));
        return Ok(Events::one(whole(Some(id), body, post)));
    }
    let alerts = bounded(alerts.clone())?;
    let document = object([("id", Value::Null), ("alert", Value::Null), ("body", body), ("headers", post.visible_headers())]);
    Ok(Events::Alerts { alerts, document: Arc::new(document) })
}

/// The id of an alert in one state. So the end of an alert is another event than its beginning.
fn alert_id(alert: &Value) -> String {
    let text = |name: &str| alert.get(name).and_then(Value::as_str).unwrap_or_default();
    let labels = alert.get("labels").map(|labels| {
        let mut labels = labels.clone();
        labels.sort_all_objects();
        labels.to_string()
    });
    let fingerprint = if text("fingerprint").is_empty() { labels.unwrap_or_default() } else { text("fingerprint").to_owned() };
    format!("{fingerprint} {} {}", text("startsAt"), text("status"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::json;

    use super::*;

    fn post(headers: &[(&str, &str)], body: impl Into<Bytes>) -> Post {
        Post::new(headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())), body)
    }

    fn one(format: EventFormat, post: &Post) -> Event {
        all(format, AlertUnit::Alert, post).remove(0)
    }

    fn all(format: EventFormat, per: AlertUnit, post: &Post) -> Vec<Event> {
        events(format, per, post).unwrap().collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn plain_json_is_its_body_and_what_proves_a_sender_is_hidden() {
        let event =
            one(EventFormat::Json, &post(&[("X-Kind", "push"), ("Authorization", "Bearer x"), ("Webhook-Id", "m1")], r#"{"a": 1}"#));
        assert_eq!(event.id.as_deref(), Some("m1"));
        assert_eq!(*event.document, json!({"id": "m1", "body": {"a": 1}, "headers": {"webhook-id": "m1", "x-kind": "push"}}));
        assert_eq!(event.input, json!({"a": 1}));
        assert!(events(EventFormat::Json, AlertUnit::Alert, &post(&[], "{")).unwrap_err().contains("not JSON"));
    }

    #[test]
    fn a_cloud_event_is_the_same_in_both_modes() {
        let kind = ("content-type", "application/cloudevents+json; charset=utf-8");
        let body = r#"{"specversion": "1.0", "id": "7", "source": "/s", "type": "t", "subject": "ü", "data": {"n": 1}}"#;
        let structured = one(EventFormat::CloudEvents, &post(&[kind], body));
        let headers = [("ce-specversion", "1.0"), ("ce-id", "7"), ("ce-source", "/s"), ("ce-type", "t"), ("ce-subject", "%C3%BC")];
        let binary =
            one(EventFormat::CloudEvents, &post(&[headers.as_slice(), &[("content-type", "application/json")]].concat(), r#"{"n": 1}"#));
        for event in [&structured, &binary] {
            assert_eq!(event.id.as_deref(), Some("/s 7"));
            assert_eq!((&event.document["subject"], &event.document["data"]["n"]), (&json!("ü"), &json!(1)));
            assert_eq!(event.input, json!({"n": 1}));
        }
    }

    #[test]
    fn what_is_no_cloud_event_is_named() {
        let wrong = |headers: &[(&str, &str)], body: &'static str| {
            events(EventFormat::CloudEvents, AlertUnit::Alert, &post(headers, body)).unwrap_err()
        };
        assert!(wrong(&[], "{}").contains("no CloudEvent"));
        let kind = [("content-type", "application/cloudevents+json")];
        assert!(wrong(&kind, r#"{"specversion": "1.0", "source": "/s", "type": "t"}"#).contains("no attribute `id`"));
        assert!(wrong(&kind, r#"{"specversion": "0.3", "id": "1", "source": "/s", "type": "t"}"#).contains("0.3"));
    }

    #[test]
    fn a_batch_has_many_events() {
        let one = |id: &str| json!({"specversion": "1.0", "id": id, "source": "/s", "type": "t", "data_base64": "eyJuIjogMX0="});
        let body = json!([one("1"), one("2")]).to_string();
        let kind = [("content-type", "application/cloudevents-batch+json")];
        let events = all(EventFormat::CloudEvents, AlertUnit::Alert, &post(&kind, body));
        assert_eq!(events.iter().map(|event| event.id.clone().unwrap()).collect::<Vec<_>>(), ["/s 1", "/s 2"]);
        assert_eq!(events[0].input, json!({"n": 1}));
        let body = json!([one("1"), {"id": "2"}, one("3")]).to_string();
        let events: Vec<_> = events_of(&post(&kind, body)).collect();
        assert!(events[1].as_ref().unwrap_err().contains("no attribute `specversion`"));
        assert_eq!(events[2].as_ref().unwrap().id.as_deref(), Some("/s 3"), "an invalid event does not end the iteration");
    }

    fn events_of(post: &Post) -> Events {
        events(EventFormat::CloudEvents, AlertUnit::Alert, post).unwrap()
    }

    #[test]
    fn attributes_may_be_quoted_and_percent_encoded() {
        for (header, value) in [
            ("plain", "plain"),
            ("a%20b %C3%BC%e2%82%ac", "a b ü€"),
            (r#""Euro \"€\" 100%25""#, r#"Euro "€" 100%"#),
            (r#"a" b\\ "c"#, r"a b\ c"),
            (r"C:\new", r"C:\new"),
            ("50%+1%", "50%+1%"),
        ] {
            assert_eq!(attribute(header).as_deref(), Some(value), "{header}");
        }
        let headers = [("ce-specversion", "1.0"), ("ce-id", "7"), ("ce-source", "/s"), ("ce-type", "t"), ("ce-subject", "%C0%A0")];
        let error = events(EventFormat::CloudEvents, AlertUnit::Alert, &post(&headers, "")).unwrap_err();
        assert!(error.contains("`ce-subject` is not UTF-8"), "{error}");
    }

    #[test]
    fn data_is_read_in_its_charset() {
        let headers = [("ce-specversion", "1.0"), ("ce-id", "7"), ("ce-source", "/s"), ("ce-type", "t")];
        let data = |kind: &str, body: &'static [u8]| {
            one(EventFormat::CloudEvents, &post(&[headers.as_slice(), &[("content-type", kind)]].concat(), body)).input
        };
        assert_eq!(data("application/json; charset=iso-8859-1", b"\"\xfc\""), json!("ü"));
        assert_eq!(data("text/plain; charset=iso-8859-1", b"\xfc"), json!("ü"));
        assert_eq!(data("application/octet-stream", b"\xfc"), json!("/A=="));
    }

    fn notification(status: &str) -> Value {
        let alert = |name: &str| json!({"status": status, "labels": {"alertname": name}, "startsAt": "2026-11-24T20:00:00Z", "fingerprint": format!("f-{name}")});
        json!({"version": "4", "groupKey": "{}", "status": status, "alerts": [alert("Down"), alert("Slow")]})
    }

    #[test]
    fn alerts_are_events_of_their_own_or_one() {
        let body = notification("firing").to_string();
        let alerts = all(EventFormat::Alertmanager, AlertUnit::Alert, &post(&[], body.clone()));
        assert_eq!(alerts.len(), 2);
        assert_eq!(alerts[0].id.as_deref(), Some("f-Down 2026-11-24T20:00:00Z firing"));
        assert_eq!(alerts[1].document["alert"]["labels"]["alertname"], "Slow");
        assert_eq!(alerts[1].document["body"]["status"], "firing");
        let id = |body: String| all(EventFormat::Alertmanager, AlertUnit::Group, &post(&[], body)).remove(0).id.unwrap();
        assert_eq!(id(body.clone()), id(body.clone()));
        assert_ne!(id(body), id(notification("resolved").to_string()));
        assert!(events(EventFormat::Alertmanager, AlertUnit::Alert, &post(&[], "{}")).unwrap_err().contains("`alerts` is missing"));
    }

    #[test]
    fn the_alerts_of_a_notification_share_its_document() {
        let mut body = notification("firing");
        let alert = |number: usize| json!({"status": "firing", "startsAt": "t", "fingerprint": number.to_string()});
        body["alerts"] = (0..EVENTS_MAX).map(alert).collect();
        let read = |body: &Value| events(EventFormat::Alertmanager, AlertUnit::Alert, &post(&[], body.to_string()));
        let mut at = None;
        for (number, event) in read(&body).unwrap().enumerate() {
            let event = event.unwrap();
            assert_eq!(event.document["alert"]["fingerprint"], number.to_string());
            assert_eq!(*at.get_or_insert(Arc::as_ptr(&event.document)), Arc::as_ptr(&event.document), "all alerts share one document");
        }
        assert!(at.is_some());
        body["alerts"].as_array_mut().unwrap().push(alert(0));
        assert!(read(&body).unwrap_err().contains("more than 10000"));
    }
}
