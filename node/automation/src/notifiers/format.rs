//! Formats messages for each kind of receiver, and reads the receivers' responses. Without I/O.
//!
//! - PagerDuty: events of the Events API v2. `dedup_key` is the key of the message, so PagerDuty puts repeated
//!   messages into one alert, and resolves that alert when the problem is over.
//! - Slack: `chat.postMessage`, or an incoming webhook. Both take the same text.
//! - HTTP: a CloudEvent in structured mode. Its `id` is the same if it is posted again.

use std::collections::BTreeMap;

use quorus_node_workers::executors::{CloudEvent, STRUCTURED};
use quorus_proto::v1::{HttpReceiver, NotifierEvent, PagerDutyReceiver, SlackReceiver, notifier_receiver::Receiver};
use quorus_text::cut;
use serde_json::{Value, json};

use super::message::{Message, name_of};

const PAGERDUTY: &str = "https://events.pagerduty.com/v2/enqueue";
const SLACK: &str = "https://slack.com/api/chat.postMessage";
/// The longest summary that PagerDuty accepts, in characters.
const SUMMARY_MAX: usize = 1024;
const JSON: &str = "application/json; charset=utf-8";

/// A POST request. It may contain secrets.
pub struct Post {
    pub url: String,
    pub headers: BTreeMap<String, String>,
    pub body: Value,
}

/// The texts of a receiver that may contain references to secrets.
pub(crate) fn texts(receiver: &mut Receiver) -> Vec<&mut String> {
    match receiver {
        Receiver::Pagerduty(PagerDutyReceiver { key, url }) => vec![key, url],
        Receiver::Slack(SlackReceiver { url, channel, token }) => vec![url, channel, token],
        Receiver::Http(HttpReceiver { url, headers }) => std::iter::once(url).chain(headers.values_mut()).collect(),
    }
}

/// The address of a receiver. Empty if it has the default one.
pub(crate) fn url(receiver: &mut Receiver) -> &mut String {
    match receiver {
        Receiver::Pagerduty(PagerDutyReceiver { url, .. })
        | Receiver::Slack(SlackReceiver { url, .. })
        | Receiver::Http(HttpReceiver { url, .. }) => url,
    }
}

/// Describes a receiver for people, without anything that may be secret.
pub fn shown(receiver: Option<&Receiver>) -> String {
    match receiver {
        Some(Receiver::Pagerduty(_)) => "pagerduty".to_owned(),
        Some(Receiver::Slack(SlackReceiver { channel, .. })) if channel.is_empty() => "slack webhook".to_owned(),
        Some(Receiver::Slack(SlackReceiver { channel, .. })) => format!("slack {channel}"),
        Some(Receiver::Http(HttpReceiver { url, .. })) => format!("http {url}"),
        None => "a receiver of a newer version".to_owned(),
    }
}

/// Builds the request that sends a message. In `receiver`, the secrets must already be replaced by their values.
pub fn post(receiver: &Receiver, message: &Message) -> Post {
    let or = |url: &str, default: &str| if url.is_empty() { default.to_owned() } else { url.to_owned() };
    let of_json = || BTreeMap::from([("content-type".to_owned(), JSON.to_owned())]);
    match receiver {
        Receiver::Pagerduty(PagerDutyReceiver { key, url }) => {
            Post { url: or(url, PAGERDUTY), headers: of_json(), body: pagerduty(key, message) }
        }
        Receiver::Slack(SlackReceiver { url, channel, .. }) if channel.is_empty() => {
            Post { url: url.clone(), headers: of_json(), body: json!({"text": slack_text(message)}) }
        }
        Receiver::Slack(SlackReceiver { url, channel, token }) => {
            let mut headers = of_json();
            headers.insert("authorization".to_owned(), format!("Bearer {token}"));
            Post { url: or(url, SLACK), headers, body: json!({"channel": channel, "text": slack_text(message)}) }
        }
        Receiver::Http(HttpReceiver { url, headers }) => {
            let mut headers = headers.clone();
            headers.insert("content-type".to_owned(), STRUCTURED.to_owned());
            Post { url: url.clone(), headers, body: event(message).structured() }
        }
    }
}

/// Checks the body of a response with a successful status.
///
/// # Errors
/// If the body says that the receiver refuses the message.
pub(crate) fn accepted(receiver: &Receiver, body: &[u8]) -> Result<(), String> {
    match receiver {
        // Slack's API also responds with status 200 if it refuses a message. Webhooks respond with the text `ok`.
        Receiver::Slack(SlackReceiver { channel, .. }) if !channel.is_empty() => {
            let answer: Value = serde_json::from_slice(body).unwrap_or_default();
            if answer["ok"] == true { Ok(()) } else { Err(format!("Slack says {}", answer["error"].as_str().unwrap_or("nothing"))) }
        }
        _ => Ok(()),
    }
}

fn pagerduty(key: &str, message: &Message) -> Value {
    let action = if message.over { "resolve" } else { "trigger" };
    let mut event = json!({"routing_key": key, "event_action": action, "dedup_key": message.alert_key()});
    if message.over {
        return event;
    }
    let severity = match message.event {
        NotifierEvent::Unspecified => "info",
        NotifierEvent::Late | NotifierEvent::ApprovalWaits | NotifierEvent::AtRisk => "warning",
        NotifierEvent::Failed | NotifierEvent::Missing | NotifierEvent::NeedsAttention | NotifierEvent::SloBurns => "error",
    };
    let summary = if message.reason.is_empty() { message.title.clone() } else { format!("{}: {}", message.title, message.reason) };
    let fact = |name: &str| message.facts.get(name).cloned().unwrap_or_default();
    event["payload"] = json!({
        "summary": cut(&summary, SUMMARY_MAX),
        "source": "quorus",
        "severity": severity,
        "timestamp": message.time.to_string(),
        "component": fact("workflow"),
        "group": fact("namespace"),
        "class": name_of(message.event),
        "custom_details": message.facts,
    });
    event["client"] = "Quorus".into();
    let links = [("Details", message.link.clone()), ("Runbook", fact("runbook"))];
    let links: Vec<Value> =
        links.iter().filter(|(_, href)| href.starts_with("http")).map(|(text, href)| json!({"href": href, "text": text})).collect();
    event["links"] = links.into();
    event
}

/// The message in the markup language of Slack.
fn slack_text(message: &Message) -> String {
    // Slack requires that exactly these three characters are escaped.
    let plain = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let mut lines = vec![format!("*{}*", plain(&message.headline()))];
    if !message.over {
        lines.extend((!message.reason.is_empty()).then(|| plain(&message.reason)));
        let told = message.facts.iter().filter(|(name, _)| !matches!(name.as_str(), "namespace" | "run" | "run_uid" | "command"));
        lines.extend(told.map(|(name, value)| format!("{name}: {}", plain(value))));
    }
    lines.extend(message.facts.get("command").map(|command| format!("`{}`", plain(command))));
    lines.extend((!message.link.is_empty()).then(|| plain(&message.link)));
    lines.join("\n")
}

fn event(message: &Message) -> CloudEvent {
    let fact = |name: &str| message.facts.get(name).map(String::as_str);
    let kind = match message.event {
        NotifierEvent::Unspecified => "quorus.test".to_owned(),
        NotifierEvent::Missing => "quorus.schedule.missing".to_owned(),
        NotifierEvent::SloBurns => "quorus.slo.burns".to_owned(),
        event => format!("quorus.run.{}", name_of(event)),
    };
    let parts = ["namespace", "workflow", "run"].map(fact).into_iter().flatten();
    CloudEvent {
        id: format!("{}/{}/{}", message.key, if message.over { "over" } else { "begun" }, message.time.0),
        source: parts.fold("/quorus".to_owned(), |source, part| format!("{source}/{part}")),
        kind,
        subject: None,
        time: Some(message.time.to_string()),
        traceparent: None,
        data: Some(json!({
            "key": message.alert_key(),
            "over": message.over,
            "title": message.title,
            "reason": message.reason,
            "link": message.link,
            "facts": message.facts,
        })),
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::Timestamp;

    use super::*;

    fn message(over: bool) -> Message {
        let facts = [
            ("namespace", "shop"),
            ("workflow", "pay"),
            ("run", "r1"),
            ("runbook", "https://wiki.example/r"),
            ("command", "quorus runs why r1 -n shop"),
        ];
        Message {
            event: NotifierEvent::Failed,
            key: "quorus/run/7/failed".to_owned(),
            group: None,
            over,
            time: Timestamp(0),
            title: "Run shop/r1 failed".to_owned(),
            reason: "Refused: a < b".to_owned(),
            facts: facts.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            link: "https://console.example/r1".to_owned(),
        }
    }

    #[test]
    fn pagerduty_gets_one_alert_that_ends_when_it_is_over() {
        let receiver = Receiver::Pagerduty(PagerDutyReceiver { key: "R0".to_owned(), url: String::new() });
        let Post { url, body, .. } = post(&receiver, &message(false));
        assert_eq!(url, "https://events.pagerduty.com/v2/enqueue");
        assert_eq!(
            (&body["routing_key"], &body["event_action"], &body["dedup_key"]),
            (&json!("R0"), &json!("trigger"), &json!("quorus/run/7/failed"))
        );
        let payload = &body["payload"];
        assert_eq!((&payload["summary"], &payload["severity"]), (&json!("Run shop/r1 failed: Refused: a < b"), &json!("error")));
        assert_eq!((&payload["source"], &payload["timestamp"]), (&json!("quorus"), &json!("1970-01-01T00:00:00Z")));
        assert_eq!(payload["custom_details"]["command"], "quorus runs why r1 -n shop");
        assert_eq!(body["links"][1], json!({"href": "https://wiki.example/r", "text": "Runbook"}));
        let over = post(&receiver, &message(true)).body;
        assert_eq!(over, json!({"routing_key": "R0", "event_action": "resolve", "dedup_key": "quorus/run/7/failed"}));
    }

    #[test]
    fn slack_gets_text_by_api_or_by_webhook() {
        let channel = SlackReceiver { url: String::new(), channel: "#pay".to_owned(), token: "xoxb".to_owned() };
        let receiver = Receiver::Slack(channel);
        let Post { url, headers, body } = post(&receiver, &message(false));
        assert_eq!((url.as_str(), headers["authorization"].as_str()), ("https://slack.com/api/chat.postMessage", "Bearer xoxb"));
        let text = body["text"].as_str().unwrap();
        assert!(text.starts_with("*Run shop/r1 failed*\nRefused: a &lt; b\n") && text.contains("`quorus runs why r1 -n shop`"), "{text}");
        assert_eq!(accepted(&receiver, br#"{"ok": true, "ts": "1"}"#), Ok(()));
        assert_eq!(accepted(&receiver, br#"{"ok": false, "error": "not_in_channel"}"#), Err("Slack says not_in_channel".to_owned()));
        let webhook = Receiver::Slack(SlackReceiver { url: "https://hooks.example/T0".to_owned(), ..SlackReceiver::default() });
        let Post { url, headers, body } = post(&webhook, &message(true));
        assert_eq!((url.as_str(), headers.len()), ("https://hooks.example/T0", 1));
        assert!(body["text"].as_str().unwrap().starts_with("*Over: Run shop/r1 failed*"), "{body}");
        assert_eq!(accepted(&webhook, b"ok"), Ok(()));
    }

    #[test]
    fn other_receivers_get_cloud_events() {
        let headers = [("x-token".to_owned(), "t".to_owned())].into();
        let receiver = Receiver::Http(HttpReceiver { url: "https://hooks.example/quorus".to_owned(), headers });
        let Post { headers, body, .. } = post(&receiver, &message(false));
        assert_eq!((headers["content-type"].as_str(), headers["x-token"].as_str()), (STRUCTURED, "t"));
        assert_eq!(
            (&body["specversion"], &body["type"], &body["source"]),
            (&json!("1.0"), &json!("quorus.run.failed"), &json!("/quorus/shop/pay/r1"))
        );
        assert_eq!((&body["data"]["key"], &body["data"]["facts"]["run"]), (&json!("quorus/run/7/failed"), &json!("r1")));
        assert_eq!(post(&receiver, &message(false)).body["id"], body["id"], "a repetition is recognised");
        assert_ne!(post(&receiver, &message(true)).body["id"], body["id"]);
    }
}
