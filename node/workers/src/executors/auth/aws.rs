//! AWS Signature Version 4.

use std::time::SystemTime;

use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{
        PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings, UriPathNormalizationMode, sign,
    },
    sign::v4,
};
use percent_encoding::percent_decode_str;
use quorus_engine::url_encoded;
use serde::Deserialize;

use super::{Text, aws_role::Role};
use crate::executors::{
    attempt::{Attempt, Fault},
    outgoing::{self, Call},
};

/// Headers that are not signed, because proxies may change them. OpenSearch Serverless refuses a signed length.
const UNSIGNED: [&str; 4] = ["content-length", "idempotency-key", "traceparent", "tracestate"];
const BODY_HASH: &str = "x-amz-content-sha256";

/// An access key, and what it signs for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::executors) struct Key {
    pub(super) service: Text,
    pub(super) region: Text,
    #[serde(default)]
    pub(super) key_id: Text,
    #[serde(default)]
    pub(super) secret_key: Text,
    #[serde(default)]
    pub(super) session_token: Text,
    pub(super) assume_role: Option<Role>,
}

impl Key {
    fn is_for_s3(&self) -> bool {
        matches!(self.service.0.as_str(), "s3" | "s3express") || self.service.0.starts_with("s3-")
    }

    /// True if an answer with this status of success can have an error. S3 sends the status of a long change, such as a copy, before
    /// it knows the result. The body of a GET is an object, whatever it looks like.
    pub(in crate::executors) fn may_fail_with(&self, method: &str, status: u16) -> bool {
        self.is_for_s3() && status == 200 && !method.eq_ignore_ascii_case("GET")
    }

    pub(super) fn sign(&self, attempt: &Attempt, call: &mut Call, time: SystemTime) -> Result<(), Fault> {
        let invalid = |error: &dyn std::error::Error| Fault::invalid(format!("the request can't be signed: {error}"));
        let mut settings = SigningSettings::default();
        if self.is_for_s3() {
            settings.percent_encoding_mode = PercentEncodingMode::Single;
            settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
            let path = s3_path(call.url.path())?;
            call.url.set_path(&path);
        }
        let given_hash = call.headers.get(BODY_HASH);
        let skips_body = self.service.0 == "vpc-lattice-svcs" || given_hash.is_some_and(|hash| hash == "UNSIGNED-PAYLOAD");
        if skips_body || given_hash.is_some() || self.is_for_s3() || matches!(self.service.0.as_str(), "aoss" | "glacier") {
            settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        }
        let token = self.session_token.given().map(str::to_owned);
        let identity = Credentials::new(&self.key_id.0, &self.secret_key.0, token, None, "workflow").into();
        let params =
            v4::SigningParams::builder().identity(&identity).region(&self.region.0).name(&self.service.0).time(time).settings(settings);
        let params = params.build().map_err(|error| invalid(&error))?.into();

        let signed = call.headers.iter().filter(|(name, _)| !UNSIGNED.contains(&name.as_str()));
        let headers = signed.filter_map(|(name, value)| Some((name.as_str(), std::str::from_utf8(value.as_bytes()).ok()?)));
        let body = if skips_body { SignableBody::UnsignedPayload } else { SignableBody::Bytes(call.body.as_deref().unwrap_or_default()) };
        let request = SignableRequest::new(call.method.as_str(), call.url.as_str(), headers, body).map_err(|error| invalid(&error))?;
        let (instructions, signature) = sign(request, &params).map_err(|error| invalid(&error))?.into_parts();
        for (name, value) in instructions.headers() {
            let (name, value) = outgoing::header(name, value, true)?;
            call.headers.insert(name, value);
        }
        attempt.mask_too(&signature);
        // A signature is for one address.
        call.follows_redirects = false;
        Ok(())
    }
}

/// S3 signs the key of an object in its own encoding. That has escapes for characters such as `+`, `:` and `(`, but none for `/`.
fn s3_path(path: &str) -> Result<String, Fault> {
    let path = path.replace("%2F", "/").replace("%2f", "/");
    let segment = |segment| percent_decode_str(segment).decode_utf8().map_or_else(|_| segment.to_owned(), |text| url_encoded(&text));
    let segments: Vec<String> = path.split('/').map(segment).collect();
    if segments.iter().any(|segment| matches!(segment.as_str(), "." | "..")) {
        return Err(Fault::invalid("the key of the object has a part `.` or `..`, so its address would lead to another object"));
    }
    Ok(segments.join("/"))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use reqwest::{Method, header::HeaderMap};
    use serde_json::json;

    use super::*;

    /// The requests, the key and the signatures are those of the test suite that AWS publishes for Signature Version 4.
    #[test]
    fn signatures_are_those_of_the_published_test_vectors() {
        let key = json!({"service": "service", "region": "us-east-1", "key_id": "AKIDEXAMPLE", "secret_key": "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"});
        let key: Key = serde_json::from_value(key).unwrap();
        let form = Some("Param1=value1");
        for (method, path, body, signature) in [
            (Method::GET, "/", None, "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"),
            (Method::GET, "/?Param2=value2&Param1=value1", None, "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500"),
            (Method::POST, "/", None, "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"),
            (Method::POST, "/", form, "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a"),
        ] {
            let content_type = body.map(|_| outgoing::header("content-type", "application/x-www-form-urlencoded", false).unwrap());
            let mut call = Call {
                method,
                url: format!("https://example.amazonaws.com{path}").parse().unwrap(),
                headers: HeaderMap::from_iter(content_type),
                body: body.map(Into::into),
                timeout: None,
                body_max: 0,
                private: false,
                confidential: true,
                follows_redirects: true,
                is_event: false,
            };
            let (attempt, _) = Attempt::new(Default::default(), tokio::sync::mpsc::unbounded_channel().0);
            key.sign(&attempt, &mut call, UNIX_EPOCH + Duration::from_secs(1_440_938_160)).unwrap();
            assert_eq!(call.headers["x-amz-date"], "20150830T123600Z");
            assert!(
                call.headers["authorization"].to_str().unwrap().ends_with(signature),
                "{path}: {:?}",
                call.headers["authorization"].to_str()
            );
        }
    }
}
