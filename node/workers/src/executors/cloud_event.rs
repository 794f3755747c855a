//! Puts CloudEvents 1.0 into HTTP requests, in structured and in binary mode.

use reqwest::header::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{attempt::Fault, outgoing};

/// Content type of an event in structured mode.
pub const STRUCTURED: &str = "application/cloudevents+json; charset=UTF-8";

/// How an event is put into a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Mode {
    /// The whole event is one JSON document in the body.
    #[default]
    Structured,
    /// The event's attributes are headers, and the body is its data.
    Binary,
}

/// An event with the attributes of CloudEvents 1.0.
#[derive(Clone, Debug, PartialEq)]
pub struct CloudEvent {
    pub id: String,
    pub source: String,
    pub kind: String,
    pub subject: Option<String>,
    pub time: Option<String>,
    pub traceparent: Option<String>,
    pub data: Option<Value>,
}

impl CloudEvent {
    fn attributes(&self) -> Vec<(&'static str, &str)> {
        let optional = [("subject", &self.subject), ("time", &self.time), ("traceparent", &self.traceparent)];
        let optional = optional.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
        [("specversion", "1.0"), ("id", &self.id), ("source", &self.source), ("type", &self.kind)].into_iter().chain(optional).collect()
    }

    /// The event as one JSON document.
    pub fn structured(&self) -> Value {
        let mut event: Map<String, Value> = self.attributes().into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
        if let Some(data) = &self.data {
            event.insert("datacontenttype".to_owned(), "application/json".into());
            event.insert("data".to_owned(), data.clone());
        }
        Value::Object(event)
    }

    /// Adds the event's headers to `headers`. Returns the body.
    ///
    /// # Errors
    /// If an attribute can't be a header.
    pub(super) fn put_into(&self, mode: Mode, headers: &mut HeaderMap, confidential: bool) -> Result<Vec<u8>, Fault> {
        let mut set = |name: &str, value: &str| -> Result<(), Fault> {
            let (name, value) = outgoing::header(name, value, confidential)?;
            headers.insert(name, value);
            Ok(())
        };
        match mode {
            Mode::Structured => {
                set("content-type", STRUCTURED)?;
                Ok(self.structured().to_string().into_bytes())
            }
            Mode::Binary => {
                for (name, value) in self.attributes() {
                    set(&format!("ce-{name}"), &percent_encoded(value))?;
                }
                let Some(data) = &self.data else { return Ok(Vec::new()) };
                set("content-type", "application/json")?;
                Ok(data.to_string().into_bytes())
            }
        }
    }
}

/// Encodes an attribute for a header, as the HTTP binding of CloudEvents demands: space, double
/// quote, percent, and everything that is not printable ASCII.
fn percent_encoded(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b' ' | b'"' | b'%' | 0..=0x20 | 0x7f.. => format!("%{byte:02X}"),
        _ => char::from(byte).to_string(),
    };
    text.bytes().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event() -> CloudEvent {
        CloudEvent {
            id: "key-1".into(),
            source: "/quorus/default/release".into(),
            kind: "org.example.released".into(),
            subject: Some("Euro € 100%".into()),
            time: None,
            traceparent: None,
            data: Some(json!({"v": 1})),
        }
    }

    #[test]
    fn structured_mode_is_one_document() {
        let mut headers = HeaderMap::new();
        let body = event().put_into(Mode::Structured, &mut headers, false).unwrap();
        assert_eq!(headers["content-type"], "application/cloudevents+json; charset=UTF-8");
        let document: Value = serde_json::from_slice(&body).unwrap();
        let expected = json!({"specversion": "1.0", "id": "key-1", "source": "/quorus/default/release", "type": "org.example.released",
            "subject": "Euro € 100%", "datacontenttype": "application/json", "data": {"v": 1}});
        assert_eq!(document, expected);
    }

    #[test]
    fn binary_mode_has_attributes_as_headers() {
        let mut headers = HeaderMap::new();
        let body = event().put_into(Mode::Binary, &mut headers, false).unwrap();
        assert_eq!(body, br#"{"v":1}"#);
        let expected =
            [("ce-specversion", "1.0"), ("ce-id", "key-1"), ("ce-type", "org.example.released"), ("content-type", "application/json")];
        for (name, value) in expected {
            assert_eq!(headers[name], value);
        }
        // This example for characters outside of ASCII is from the HTTP binding of the
        // specification.
        assert_eq!(headers["ce-subject"], "Euro%20%E2%82%AC%20100%25");
    }
}
