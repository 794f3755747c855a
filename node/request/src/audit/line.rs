//! A line of the audit log: a JSON object with the SHA-256 of the line before it. So the lines are a chain: to change
//! a line unnoticed, all later lines have to be changed, too.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use quorus_engine::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The result of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The request was carried out.
    Ok,
    /// The sender may not do it, or did not prove who it is.
    Denied,
    /// The request failed with another error.
    Failed,
    /// The client cancelled the request before it was answered. The request may have been carried out.
    #[default]
    Unknown,
}

impl Verdict {
    /// The verdict as text, as it is in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// A line of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Line {
    /// The number of the line in the audit log of the node, from 1 on.
    pub number: u64,
    /// SHA-256 of the line before, in hexadecimal digits. Empty in the first line.
    pub before: String,
    /// When the request was answered. It never falls from one line to the next.
    #[serde(with = "rfc3339")]
    pub time: Timestamp,
    /// The id of the node.
    pub node: u64,
    /// Who sent the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// The issuer of the credential that proves the subject.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub issuer: String,
    /// The id of the credential that was shown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub credential: String,
    /// True if the sender only claims to be the subject, without proof.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub claimed: bool,
    /// The address of the sender.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The method, such as `WorkflowService/DeleteWorkflow`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// What the request is about: names and ids.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub object: BTreeMap<String, String>,
    /// The result of the request.
    pub verdict: Verdict,
    /// The reason of the error.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The reason that the sender gave.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// True if another node forwarded the request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forwarded: bool,
}

/// The hash of an audit log line, without its end, as the next line has it.
pub(super) fn hash(line: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(line))
}

/// Times as text such as `2026-12-23T18:00:00.250Z`.
mod rfc3339 {
    use quorus_engine::Timestamp;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    use crate::wire::to_proto;

    pub(super) fn serialize<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&to_proto::time(*time))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        let time: prost_types::Timestamp = String::deserialize(deserializer)?.parse().map_err(D::Error::custom)?;
        Ok(Timestamp(quorus_proto::time::millis(time)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read_as_it_was_written() {
        let line = Line {
            number: 7,
            before: hash(b"{}"),
            time: Timestamp(1_700_000_000_250),
            node: 2,
            subject: "ada".to_owned(),
            claimed: true,
            method: "WorkflowService/DeleteWorkflow".to_owned(),
            object: [("name".to_owned(), "deploy\n\"".to_owned())].into(),
            verdict: Verdict::Ok,
            ..Line::default()
        };
        let text = serde_json::to_string(&line).unwrap();
        let time = r#""time":"2023-11-14T22:13:20.250Z","node":2,"subject":"ada","claimed":true,"method""#;
        assert!(text.contains(time) && !text.contains('\n') && !text.contains("issuer"), "{text}");
        assert_eq!(serde_json::from_str::<Line>(&text).unwrap(), line);
    }
}
