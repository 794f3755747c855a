//! Posts events of the cluster itself: to an address in the node's settings, and to the receivers of notifiers.
//!
//! Like the events of `emit` steps, they follow no redirects. Private addresses are allowed here:
//! refusing them protects the node's network from the authors of workflows, not from the operator.
//! The operator may name any address and any proxy, except the metadata service of a cloud.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorus_node_base::net::retry_after;
use reqwest::{
    Method, Url,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue},
};

use super::{
    CloudEvent, Outside,
    cloud_event::STRUCTURED,
    emit::ANSWER_MAX,
    outgoing::{Call, Outgoing},
};

/// How long the address may take to answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);

/// HTTP client for addresses that operators and administrators have configured. Cheap to clone.
#[derive(Clone)]
pub struct OperatorClient(Outgoing);

/// Why an event was not accepted. The text never contains the whole URL, which may contain a
/// secret.
#[derive(Debug, thiserror::Error)]
pub enum NotTaken {
    /// The address sent no answer.
    #[error("{0}")]
    Unanswered(String),
    /// The status of the answer is not 2xx.
    #[error("it answered {status}{hint}")]
    Refused { status: u16, hint: &'static str, body: Bytes, retry_after: Option<Duration> },
}

impl NotTaken {
    /// The pause that the receiver asks for before it gets anything else.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Unanswered(_) => None,
            Self::Refused { retry_after, .. } => *retry_after,
        }
    }
}

impl OperatorClient {
    /// Creates a client. Only a simulation has an `outside`.
    pub fn new(outside: Option<Arc<dyn Outside>>) -> Self {
        Self(Outgoing::of_operator().answered_by(outside))
    }

    /// Posts a body. Returns the body of the response.
    ///
    /// # Errors
    /// If the body was not accepted.
    pub async fn post(&self, url: Url, headers: HeaderMap, body: Bytes) -> Result<Bytes, NotTaken> {
        let call = Call {
            method: Method::POST,
            url,
            headers,
            body: Some(body),
            timeout: Some(ANSWERED_WITHIN),
            body_max: ANSWER_MAX,
            private: true,
            confidential: false,
            follows_redirects: false,
            is_event: true,
        };
        let answer = self.0.send(call).await.map_err(|error| NotTaken::Unanswered(error.to_string()))?;
        let hint =
            if answer.leads_elsewhere() { ", a redirect, which events don't follow: configure the address that it leads to" } else { "" };
        let retry_after = retry_after::read(&answer.headers, retry_after::OF_RECEIVER_MAX);
        let body = answer.body.unwrap_or_else(|why| format!("(the body of the answer {why})").into());
        match answer.status {
            200..=299 => Ok(body),
            status => Err(NotTaken::Refused { status, hint, body, retry_after }),
        }
    }

    /// Posts an event.
    ///
    /// # Errors
    /// If the event was not accepted.
    pub async fn post_event(&self, url: &Url, event: &CloudEvent) -> Result<(), NotTaken> {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(STRUCTURED))]);
        self.post(url.clone(), headers, event.structured().to_string().into()).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::executors::testing::{Stub, deaf};

    fn event() -> CloudEvent {
        CloudEvent {
            id: "1".into(),
            source: "/quorus/default/release/r1".into(),
            kind: "quorus.run.needs_attention".into(),
            subject: None,
            time: None,
            traceparent: None,
            data: Some(json!({"run_id": "r1"})),
        }
    }

    async fn post(url: &str) -> Result<(), NotTaken> {
        OperatorClient::new(None).post_event(&url.parse().unwrap(), &event()).await
    }

    #[tokio::test]
    async fn a_private_address_that_the_operator_configured_needs_no_further_setting() {
        let stub = Stub::start().await;
        post(&format!("http://me:pass@127.0.0.1:{}/ok", stub.port)).await.unwrap();
        post(&format!("http://localhost:{}/ok", stub.port)).await.unwrap();
        let requests = stub.requests();
        assert_eq!((requests.len(), requests[0].method.as_str()), (2, "POST"));
        assert_eq!(requests[0].header("content-type"), "application/cloudevents+json; charset=UTF-8");
        assert_eq!(requests[0].header("authorization"), "Basic bWU6cGFzcw==");
        assert_eq!(requests[0].json()["data"], json!({"run_id": "r1"}));
    }

    #[tokio::test]
    async fn a_redirect_is_no_success_and_is_not_followed() {
        let (stub, other) = (Stub::start().await, Stub::start().await);
        for status in [301, 302, 303, 307, 308] {
            let refused = post(&format!("{}/redirect?status={status}&to={}/ok", stub.base(), other.base())).await.unwrap_err();
            assert!(matches!(refused, NotTaken::Refused { status: told, .. } if told == status), "{refused:?}");
            assert!(refused.to_string().contains("configure the address that it leads to"), "{refused}");
        }
        assert_eq!((stub.requests().len(), other.requests().len()), (5, 0));
        let refused = post(&format!("{}/status/503", stub.base())).await.unwrap_err();
        assert_eq!(refused.to_string(), "it answered 503");
    }

    #[tokio::test]
    async fn an_address_that_does_not_answer_is_told_without_its_secrets() {
        let (_held, free) = deaf();
        let unanswered = post(&format!("http://{free}/hooks/s3cr3t?token=s3cr3t")).await.unwrap_err();
        assert!(matches!(unanswered, NotTaken::Unanswered(_)), "{unanswered:?}");
        assert!(unanswered.to_string().contains("no connection") && !unanswered.to_string().contains("s3cr3t"), "{unanswered}");
    }

    #[tokio::test]
    async fn a_refusal_has_the_pause_that_the_receiver_asks_for() {
        let stub = Stub::start().await;
        stub.script(&[(429, "retry-after: 30", "")]);
        assert_eq!(post(&stub.base()).await.unwrap_err().retry_after(), Some(Duration::from_secs(30)));
    }
}
