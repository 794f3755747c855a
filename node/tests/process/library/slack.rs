//! Tests `quorus/slack` with a stand-in for Slack.

use std::sync::Arc;

use axum::{
    Router,
    http::{HeaderMap, StatusCode},
    routing::post,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{ODD, Site};
use crate::examples::git_sync::serve;

#[tokio::test(flavor = "multi_thread")]
async fn a_message_to_slack_mentions_nobody_unless_it_is_markup() {
    let messages = Arc::new(Mutex::new(Vec::<Value>::new()));
    let taken = messages.clone();
    let take = move |headers: HeaderMap, body: String| async move {
        assert_eq!(headers["content-type"], "application/json");
        taken.lock().push(serde_json::from_str(&body).unwrap());
        "ok"
    };
    let gone = post(|| async { (StatusCode::GONE, "channel_is_archived") });
    let slack = serve(Router::new().route("/services/hidden-part", post(take)).route("/gone", gone)).await;
    let site = Site::start(&[("QUORUS_SECRET_WEBHOOK", &format!("{slack}/services/hidden-part"))]).await;
    let secret = json!({"api_version": "quorus/v1", "kind": "Secret", "metadata": {"name": "webhook"},
        "spec": {"env": "QUORUS_SECRET_WEBHOOK", "hosts": ["127.0.0.1"]}});
    std::fs::write(site.path("secret.yaml"), secret.to_string()).unwrap();
    site.cli(&["apply", "-f", site.path("secret.yaml").to_str().unwrap()]);

    let text = format!("<!channel> &amp; {ODD}");
    site.output("slack", &json!({"webhook": "${secrets.webhook}", "text": text})).await;
    site.output("slack", &json!({"webhook": "${secrets.webhook}", "text": text, "markup": true})).await;
    let escaped = format!("&lt;!channel&gt; &amp;amp; {ODD}");
    assert_eq!(*messages.lock(), [json!({"text": escaped, "mrkdwn": false}), json!({"text": text, "mrkdwn": true})]);
    assert!(!site.cli(&["runs", "describe", "case-0", "-o", "json"]).contains("hidden-part"));
    site.fails("slack", &json!({"webhook": format!("{slack}/gone"), "text": "late"}), "410").await;
}
