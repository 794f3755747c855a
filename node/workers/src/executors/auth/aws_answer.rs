//! Reads the errors of AWS, which its services put into a header, JSON or XML.

use std::fmt;

use quick_xml::{Reader, escape::unescape, events::Event};
use serde_json::Value;

use super::SAID_CHARS_MAX;
use crate::executors::outgoing::Answer;

/// The codes of client errors that the SDKs of AWS retry.
const MAY_PASS: &[&str] = &[
    "BandwidthLimitExceeded",
    "EC2ThrottledException",
    "LimitExceededException",
    "PriorRequestNotComplete",
    "ProvisionedThroughputExceededException",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestThrottledException",
    "RequestTimeout",
    "RequestTimeoutException",
    "SlowDown",
    "ThrottledException",
    "Throttling",
    "ThrottlingException",
    "TooManyRequestsException",
    "TransactionInProgressException",
];
const CODE_CHARS_MAX: usize = 100;

/// The error in an answer.
pub(in crate::executors) struct AwsError {
    /// Such as `ThrottlingException`.
    pub(in crate::executors) code: String,
    message: String,
}

impl AwsError {
    /// With a status of success, only a document `<Error>` is an error.
    pub(in crate::executors) fn of(answer: &Answer) -> Option<Self> {
        let bytes = answer.bytes().unwrap_or_default();
        let xml = std::str::from_utf8(bytes).unwrap_or_default();
        if answer.status < 300 && !has_root(xml, "Error") {
            return None;
        }
        let json: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let member = |names: &[&str]| names.iter().find_map(|name| json[name].as_str()).map(str::to_owned);
        let header = answer.headers.get("x-amzn-errortype").and_then(|value| value.to_str().ok()).map(str::to_owned);
        let code = header.or_else(|| member(&["__type", "code", "Code"])).or_else(|| element(xml, "Code"))?;
        // A code can have a namespace before it, and an address after it.
        let code = code.split(':').next()?.rsplit('#').next().filter(|code| !code.is_empty() && code.len() <= CODE_CHARS_MAX)?.to_owned();
        let message = member(&["message", "Message"]).or_else(|| element(xml, "Message")).unwrap_or_default();
        Some(Self { code, message })
    }

    /// True if the same request may succeed later.
    pub(in crate::executors) fn may_pass(&self) -> bool {
        MAY_PASS.contains(&self.code.as_str())
    }
}

impl fmt::Display for AwsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // After a wrong signature, further lines repeat the request with its session token. A part of that could not be masked.
        let line = self.message.lines().next().unwrap_or_default();
        match line.char_indices().nth(SAID_CHARS_MAX) {
            _ if line.is_empty() => f.write_str(&self.code),
            None => write!(f, "{}: {line}", self.code),
            Some((end, _)) => write!(f, "{}: {} ...", self.code, line[..end].rsplit_once(' ').unwrap_or_default().0),
        }
    }
}

fn has_root(xml: &str, name: &str) -> bool {
    let mut reader = Reader::from_str(xml);
    loop {
        match reader.read_event() {
            Ok(Event::Start(root)) => return root.local_name().as_ref() == name,
            Ok(Event::Decl(_) | Event::Text(_) | Event::Comment(_)) => {}
            _ => return false,
        }
    }
}

/// The text of the first element with this name.
pub(super) fn element(xml: &str, name: &str) -> Option<String> {
    let mut reader = Reader::from_str(xml);
    loop {
        match reader.read_event().ok()? {
            Event::Start(start) if start.local_name().as_ref() == name => {
                let text = reader.read_text(start.name()).ok()?.into_inner();
                return Some(unescape(text.trim()).ok()?.into_owned());
            }
            Event::Eof => return None,
            _ => {}
        }
    }
}
