//! A POST to a trigger: lines with headers, an empty line, and the body. It is read in each format of events.
//!
//! Nobody is accepted without the secret. Expressions never see the sender's credential. An event with an id leads to the same
//! request each time, and the input of that request is JSON.

use std::sync::LazyLock;

use bytes::Bytes;
use quorus_node_automation::triggers::{
    auth::{check_signature, check_token},
    event::{Event, events},
    map::{Owner, map},
    post::Post,
};
use quorus_node_base::net::{charset, compression};
use quorus_node_request::definitions::trigger::{self, Definition};
use quorus_proto::v1::{AlertUnit, EventFormat};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Value, json};

use crate::{NOW, Target, seeds};

pub(super) const TARGET: Target = Target { name: "hooks", check, seeds, words };

/// The fuzzer learns what is compared. The secret is only compared as a hash, so it stays unknown.
const SECRET: &[u8] = b"9f2c47d1b8e05a36";
const UNPACKED_BYTES_MAX: usize = 64 * 1024;
const FORMATS: [(EventFormat, AlertUnit); 4] = [
    (EventFormat::Json, AlertUnit::Unspecified),
    (EventFormat::CloudEvents, AlertUnit::Unspecified),
    (EventFormat::Alertmanager, AlertUnit::Unspecified),
    (EventFormat::Alertmanager, AlertUnit::Group),
];

static TRIGGER: LazyLock<Definition> = LazyLock::new(|| {
    let text = "{api_version: quorus/v1, kind: Trigger, metadata: {name: a}, spec: {auth: {unsigned: true}, start: {workflow: a}}}";
    let definition = trigger::compile(&quorus_language::read_resource(text, "", trigger::KIND).unwrap()).unwrap();
    // With this format, the times of alerts are read, too.
    Definition { format: EventFormat::Alertmanager, ..definition }
});

fn seeds() -> Vec<Vec<u8>> {
    let cloud_event = json!({"specversion": "1.0", "id": "1", "source": "/a", "type": "b", "data_base64": "e30="});
    let alert = json!({"status": "firing", "labels": {"a": "b"}, "startsAt": "2026-11-24T20:00:00.5Z", "fingerprint": ""});
    let seconds = NOW.0 / 1000;
    let mut posts = vec![
        format!("content-type: application/cloudevents+json\n\n{cloud_event}"),
        format!("content-type: application/cloudevents-batch+json\n\n[{cloud_event}]"),
        "ce-specversion: 1.0\nce-id: \"%31\"\nce-source: a\nce-type: b\ncontent-type: text/xml\n\n<?xml encoding='latin1'?>".to_owned(),
        format!("authorization: Bearer a\n\n{}", json!({"groupKey": "a", "status": "firing", "alerts": [alert]})),
        format!("webhook-id: a\nwebhook-timestamp: {seconds}\nwebhook-signature: v1,AAAA v1a,AA\n\n[18446744073709551616]"),
        format!("stripe-signature: t={seconds},v1=00\ncontent-encoding: deflate\n\n\x33\x04\x00"),
        "x-hub-signature-256: sha256=00\n\npayload=%7B%22a%22:+1%7D".to_owned(),
    ];
    let bodies = ["node/automation/src/triggers", "node/base/src/net/charset.rs"].map(seeds::quoted_in_tests).concat();
    posts.extend(bodies.iter().filter(|body| body.starts_with(['{', '[', '<'])).map(|body| format!("svix-id: a\n\n{body}")));
    seeds::bytes(posts)
}

fn words() -> Vec<String> {
    seeds::words(
        "content-type:␣ content-encoding:␣ x-gitlab-token:␣ svix-signature:␣ svix-timestamp:␣ cookie:␣ gzip ;charset= utf-16 utf-7 \
         shift_jis iso-2022-jp text/html +json \u{feff} \"data\": \"datacontenttype\": \\ud800 \\u0000 %ff 1e999 -9223372036854775809",
    )
}

fn check(input: &[u8]) -> bool {
    let Some(end) = input.windows(2).position(|two| two == b"\n\n") else { return false };
    let headers: HeaderMap = input[..end].split(|byte| *byte == b'\n').filter_map(header).collect();
    let Ok(body) = compression::unpack(&headers, Bytes::copy_from_slice(&input[end + 2..]), UNPACKED_BYTES_MAX) else { return false };
    assert!(body.len() <= UNPACKED_BYTES_MAX);
    let post = Post::new(headers.iter().map(|(name, value)| (name.to_string(), charset::header(value))), body);
    assert!(check_token(SECRET, &post).is_err() && check_signature(&[SECRET.to_vec()], EventFormat::Json, &post, NOW).is_err());
    let all = FORMATS.into_iter().filter_map(|(format, per)| events(format, per, &post).ok()).flatten();
    all.filter_map(Result::ok).filter(check_event).count() > 0
}

fn header(line: &[u8]) -> Option<(HeaderName, HeaderValue)> {
    let colon = line.iter().position(|byte| *byte == b':')?;
    Some((HeaderName::from_bytes(&line[..colon]).ok()?, HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).ok()?))
}

/// True if the event starts a run.
fn check_event(event: &Event) -> bool {
    assert!(event.document["headers"].get("authorization").is_none());
    let mapped = || map(&Owner { namespace: "default", name: "a", principal: None }, &TRIGGER, event);
    let Ok(first) = mapped() else { return false };
    if first.event_id.is_some() {
        assert_eq!(mapped().as_ref(), Ok(&first));
    }
    assert_eq!(serde_json::from_slice::<Value>(&first.start.unwrap().input.unwrap().data).unwrap(), event.input);
    true
}
