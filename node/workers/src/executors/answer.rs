//! Converts the answer to an HTTP call to values: for the output of an `http` step, and for the
//! expression of a gate.
//!
//! Invariant: no byte is replaced. A body that can't be read is an error with the reason.

use std::borrow::Cow;

use data_encoding::BASE64;
use quorus_node_base::net::charset::{self, Charset};
use quorus_secrets::Resolved;
use reqwest::header::{CONTENT_TYPE, SET_COOKIE};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::outgoing::Answer;

/// Headers with which a server hands out or repeats credentials. An output is stored, and everybody
/// who may read the run sees it.
const CREDENTIALS: &[&str] =
    &["authentication-info", "authorization", "cookie", "proxy-authentication-info", "proxy-authorization", "set-cookie", "set-cookie2"];
/// The ends of the names of other such headers, as in `x-auth-token`.
const CREDENTIAL_ENDS: &[&str] = &[
    "access-token",
    "api-key",
    "apikey",
    "auth-token",
    "-authorization",
    "id-token",
    "-password",
    "private-token",
    "refresh-token",
    "-secret",
    "security-token",
    "session-token",
    "subject-token",
    "vault-token",
];

/// How the body of an answer is read.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum Reading {
    /// As the answer says.
    #[default]
    Announced,
    /// As text in this charset.
    Charset(Charset),
    /// As bytes.
    Base64,
    /// As JSON, whatever the answer says.
    Json,
}

impl TryFrom<String> for Reading {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        if name == "base64" {
            return Ok(Self::Base64);
        }
        if name == "json" {
            return Ok(Self::Json);
        }
        let unknown = || format!("`answer_encoding` is {name:?}, which is not `json`, `base64` or a charset such as `windows-1252`");
        Charset::named(&name).map(Self::Charset).ok_or_else(unknown)
    }
}

/// The body of an answer.
pub(super) struct Body {
    pub(super) value: Value,
    /// True if the value is a text with the bytes in base64.
    is_base64: bool,
}

impl Answer {
    pub(super) fn content_type(&self) -> String {
        self.headers.get(CONTENT_TYPE).map(charset::header).unwrap_or_default()
    }

    /// All headers by their names in lower case. The lines of a repeated header are joined.
    pub(super) fn header_values(&self) -> Map<String, Value> {
        let joined = |name| {
            // A cookie can have a comma in its date.
            let separator = if name == SET_COOKIE { "\n" } else { ", " };
            self.headers.get_all(name).iter().map(charset::header).collect::<Vec<_>>().join(separator)
        };
        self.headers.keys().map(|name| (name.to_string(), joined(name).into())).collect()
    }

    /// The answer without the secrets that a wrong charset would hide from the masking of the step's result.
    pub(super) fn masked(mut self, secrets: &Resolved) -> Self {
        if let Ok(body) = &mut self.body
            && let Cow::Owned(masked) = secrets.mask_before_decoding(body)
        {
            *body = masked.into();
        }
        self
    }

    /// The unpacked bytes of the body. The error continues a sentence that begins with "the body".
    pub(super) fn bytes(&self) -> Result<&[u8], String> {
        self.body.as_deref().map_err(ToString::to_string)
    }

    /// The body as JSON if it can be parsed, otherwise as text, otherwise in base64. Null if it is empty. The error
    /// continues a sentence that begins with "the body".
    pub(super) fn read_body(&self, reading: Reading) -> Result<Body, String> {
        let (bytes, content_type) = (self.bytes()?, self.content_type());
        let plain = |value| Ok(Body { value, is_base64: false });
        if bytes.is_empty() {
            return plain(Value::Null);
        }
        let media = charset::media_type(&content_type);
        let may_be_json = media.is_empty() || media.ends_with("json");
        let text = match reading {
            Reading::Announced => match may_be_json.then(|| charset::json(&content_type, bytes)) {
                Some(Ok(value)) => return plain(value),
                // Zero bytes are valid UTF-8, but a sign of binary data.
                _ => charset::text(&content_type, bytes)?.filter(|text| media.starts_with("text/") || !text.contains('\0')),
            },
            Reading::Charset(charset) => {
                let text = charset.decode(bytes)?;
                if may_be_json && let Ok(value) = charset::parse_json(&text) {
                    return plain(value);
                }
                Some(text)
            }
            Reading::Base64 => None,
            Reading::Json => return plain(charset::json(&content_type, bytes)?),
        };
        Ok(Body { is_base64: text.is_none(), value: text.unwrap_or_else(|| BASE64.encode(bytes)).into() })
    }

    /// The output of an `http` step. It names the headers that it leaves out.
    pub(super) fn output(&self, body: Option<Body>, keep_credentials: bool) -> Value {
        let (hidden, headers): (Map<_, _>, Map<_, _>) =
            self.header_values().into_iter().partition(|(name, _)| !keep_credentials && is_credential(name));
        let mut output = json!({"status": self.status, "headers": headers});
        if !hidden.is_empty() {
            output["hidden_headers"] = hidden.keys().map(String::as_str).collect();
        }
        if let Some(Body { value, is_base64 }) = body {
            output["body"] = value;
            if is_base64 {
                output["body_encoding"] = "base64".into();
            }
        }
        output
    }
}

fn is_credential(name: &str) -> bool {
    CREDENTIALS.contains(&name) || CREDENTIAL_ENDS.iter().any(|end| name.ends_with(end))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::{Compression, read::ZlibEncoder};

    use super::*;
    use crate::executors::{
        http::TASK_TYPE,
        testing::{Bench, Stub},
    };

    /// A step with these fields, whose call gets this answer.
    fn step(stub: &Stub, mut fields: Value, (status, headers, body): (u16, &str, &[u8])) -> Bench {
        stub.answer_with(status, headers, body);
        fields["url"] = stub.base().into();
        fields["allow_private"] = true.into();
        Bench::new(TASK_TYPE, &fields)
    }

    fn zlib(bytes: &[u8]) -> Vec<u8> {
        let mut packed = Vec::new();
        ZlibEncoder::new(bytes, Compression::fast()).read_to_end(&mut packed).unwrap();
        packed
    }

    #[tokio::test]
    async fn all_lines_of_all_headers_are_kept_and_credentials_on_request() {
        let stub = Stub::start().await;
        let headers = "x-next-token: 2\nlink: <a>; rel=first\nlink: <b>; rel=next\nset-cookie: a=1\nset-cookie: b=2\nx-auth-token: t";
        let output = step(&stub, json!({}), (200, headers, b"")).output().await;
        assert_eq!([&output["headers"]["x-next-token"], &output["headers"]["link"]], ["2", "<a>; rel=first, <b>; rel=next"]);
        assert_eq!(output["hidden_headers"], json!(["set-cookie", "x-auth-token"]));
        assert!(!output.to_string().contains("a=1"), "{output}");
        let output = step(&stub, json!({"keep_credentials": true}), (200, headers, b"")).output().await;
        assert_eq!((&output["headers"]["set-cookie"], output.get("hidden_headers")), (&json!("a=1\nb=2"), None));
    }

    #[tokio::test]
    async fn a_body_has_the_value_that_was_sent() {
        let stub = Stub::start().await;
        let table: [(&str, &[u8], Value); 5] = [
            ("content-type: application/json\ncontent-encoding: deflate", &zlib(b"[1]"), json!([1])),
            ("content-type: application/json", b"\xef\xbb\xbf[1]", json!([1])),
            ("content-type: application/json; charset=ISO-8859-15", b"[\"\xa4\"]", json!(["€"])),
            ("content-type: text/csv; charset=windows-1252", b"5 \x80", json!("5 €")),
            ("content-type: application/json", b"no JSON", json!("no JSON")),
        ];
        for (headers, body, expected) in table {
            let output = step(&stub, json!({}), (200, headers, body)).output().await;
            assert_eq!((&output["body"], output.get("body_encoding")), (&expected, None), "{headers}");
        }
        let output = step(&stub, json!({}), (200, "content-type: image/png", b"\x89PNG")).output().await;
        assert_eq!([&output["body"], &output["body_encoding"]], ["iVBORw==", "base64"]);
        assert_eq!(step(&stub, json!({}), (200, "content-type: application/octet-stream", &[0; 3])).output().await["body"], "AAAA");
    }

    #[tokio::test]
    async fn the_json_of_aws_is_a_value_only_on_request() {
        let stub = Stub::start().await;
        let (aws, as_json) = ("content-type: application/x-amz-json-1.0", || json!({"answer_encoding": "json"}));
        assert_eq!(step(&stub, json!({}), (200, aws, b"{\"a\":1}")).output().await["body"], "{\"a\":1}");
        assert_eq!(step(&stub, as_json(), (200, aws, b"{\"a\":1}")).output().await["body"], json!({"a": 1}));
        assert_eq!(step(&stub, as_json(), (200, aws, b"")).output().await["body"], Value::Null);
        for (status, kind) in [(200, "QuorusHttpBody"), (503, "QuorusHttpStatus")] {
            let failure = step(&stub, as_json(), (status, "content-type: text/html", b"<p>")).failure().await;
            assert_eq!((failure.r#type.as_str(), failure.message.contains("is not JSON")), (kind, true), "{failure:?}");
            assert_eq!(serde_json::from_slice::<Value>(&failure.details.unwrap().data).unwrap()["body"], "<p>");
        }
    }

    #[tokio::test]
    async fn a_secret_is_masked_in_an_answer_that_names_a_wrong_charset() {
        let stub = Stub::start().await;
        for charset in ["utf-8", "iso-8859-1", "koi8-r", "gbk"] {
            let header = format!("content-type: application/json; charset={charset}");
            let mut bench = step(&stub, json!({}), (200, &header, r#"["pässwort-1"]"#.as_bytes()));
            bench.task.secrets = vec!["umlaut".to_owned()];
            assert_eq!(bench.output().await["body"], json!(["***"]), "{charset}");
        }
    }

    #[tokio::test]
    async fn a_body_that_can_not_be_read_fails_the_step_with_a_remedy() {
        let stub = Stub::start().await;
        let latin = (200, "content-type: text/plain", &b"\xfcber"[..]);
        let failure = step(&stub, json!({}), latin).failure().await;
        assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusHttpBody", true, false));
        assert!(failure.message.contains("is not text in UTF-8") && failure.message.contains("`answer_encoding`"), "{failure:?}");
        assert_eq!(step(&stub, json!({"answer_encoding": "latin1"}), latin).output().await["body"], "über");
        assert_eq!(step(&stub, json!({"answer_encoding": "base64"}), latin).output().await["body"], "/GJlcg==");
        assert!(step(&stub, json!({"answer_encoding": "klingon"}), latin).failure().await.nothing_done);

        let failure = step(&stub, json!({}), (503, "content-encoding: br", b"x")).failure().await;
        assert_eq!((failure.r#type.as_str(), failure.non_retryable), ("QuorusHttpStatus", false), "the status decides");
        assert!(failure.message.contains("compressed with \"br\""), "{failure:?}");
        let failure = step(&stub, json!({"max_body_bytes": 1000}), (200, "content-encoding: deflate", &zlib(&[0; 5000]))).failure().await;
        assert_eq!(failure.r#type, "QuorusOutputTooLarge");
        assert!(failure.message.contains("raise `max_body_bytes`"), "{failure:?}");
    }

    #[tokio::test]
    async fn a_failure_says_that_its_details_were_too_large() {
        let stub = Stub::start().await;
        let failure = step(&stub, json!({}), (500, "content-type: text/plain", &vec![1; 400_000])).failure().await;
        assert!(failure.message.starts_with(&stub.base().replace("http://", "GET ")), "with its port: {}", failure.message);
        assert!(failure.details.is_none() && failure.message.contains("without its details"), "{}", failure.message);
    }
}
