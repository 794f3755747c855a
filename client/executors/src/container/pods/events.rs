//! Why a pod waits on its machine. Kubernetes names some causes only in events, such as a volume that can't be mounted.
//!
//! The server reads all events of a namespace to find those of one pod. So they are asked for late, and ever less often.

use std::time::Duration;

use serde_json::Value;
use tracing::warn;

/// Most pods start within this time. It also lets the warning pass that the pod's Secret is not there yet.
const FIRST_AFTER: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The worker does not look at the pod meanwhile.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// After an event with one of these reasons, earlier warnings are out of date.
const PROGRESS: [&str; 4] = ["Scheduled", "Pulling", "Pulled", "Started"];
const WARNINGS_MAX: usize = 3;
const MESSAGE_CHARS_MAX: usize = 1000;

/// What the events have said during one wait of a pod.
#[derive(Debug, Default)]
pub(in super::super) struct Events {
    /// How long the pod had waited when they were last asked for.
    asked_at: Duration,
    reason: String,
}

impl Events {
    /// The cause of a wait that ends at `limit`. Empty if it is not known. `list` is only awaited if it is time to ask.
    pub(in super::super) async fn reason(
        &mut self,
        waited: Duration,
        limit: Duration,
        list: impl Future<Output = Result<Value, String>>,
    ) -> &str {
        if waited >= limit.min(self.asked_at + self.asked_at.clamp(FIRST_AFTER, PAUSE_MAX)) {
            self.asked_at = waited;
            match tokio::time::timeout(ANSWER_WITHIN, list).await.unwrap_or_else(|_| Err("Kubernetes has not answered".to_owned())) {
                Ok(list) => self.reason = reason_in(&list),
                Err(error) => warn!(error, "the events of a pod that waits can't be read"),
            }
        }
        &self.reason
    }
}

/// The latest warnings since the pod has last made progress, or else its last event.
fn reason_in(list: &Value) -> String {
    let mut events: Vec<_> = list["items"].as_array().into_iter().flatten().collect();
    events.sort_by_key(|event| order(event));
    let recent = events.iter().rev().take_while(|event| !PROGRESS.iter().any(|reason| event["reason"] == *reason));
    let mut warnings: Vec<_> = recent.filter(|event| event["type"] == "Warning").take(WARNINGS_MAX).collect();
    // Repeated warnings take turns as the latest. In a fixed order, the step's log has them once.
    warnings.sort_by_key(|event| event["metadata"]["name"].as_str());
    let said = |event: &Value| {
        let message = event["message"].as_str().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
        format!("{}: {}", event["reason"].as_str().unwrap_or_default(), quorus_rules::cut(&message, MESSAGE_CHARS_MAX))
    };
    match events.last() {
        Some(last) if warnings.is_empty() => format!("its last event is {}", said(last)),
        _ => warnings.into_iter().map(|event| said(event)).collect::<Vec<_>>().join("; "),
    }
}

/// The server's counter of changes. The times of events have only whole seconds, and come from the clocks of several machines.
fn order(event: &Value) -> Option<u128> {
    event["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each event has its version, its reason and its message. The server lists them by name, so in the order of their creation.
    fn list(events: &[(u32, &str, &str)]) -> Value {
        let event = |(place, (version, reason, message)): (usize, &(u32, &str, &str))| {
            let kind = if reason.starts_with("Failed") { "Warning" } else { "Normal" };
            let metadata = json!({"name": format!("pod.{place}"), "resourceVersion": version.to_string()});
            json!({"metadata": metadata, "type": kind, "reason": reason, "message": message})
        };
        json!({"items": events.iter().enumerate().map(event).collect::<Vec<_>>()})
    }

    #[test]
    fn only_the_warnings_since_the_last_progress_are_the_reason() {
        for (events, expected) in [
            (&[][..], ""),
            (&[(1, "FailedScheduling", "no room"), (2, "Scheduled", "a"), (3, "FailedMount", "no\nsecret")], "FailedMount: no secret"),
            (&[(9, "FailedMount", "no secret"), (10, "Pulling", "debian")], "its last event is Pulling: debian"),
            (&[(9, "FailedMount", "a"), (7, "FailedMount", "b"), (8, "SandboxChanged", "c")], "FailedMount: a; FailedMount: b"),
            (&[(1, "Failed", "a"), (2, "Failed", "b"), (3, "Failed", "c"), (4, "Failed", "d")], "Failed: b; Failed: c; Failed: d"),
        ] {
            assert_eq!(reason_in(&list(events)), expected);
        }
    }

    #[tokio::test]
    async fn events_are_asked_for_ever_less_often_and_once_more_at_the_limit() {
        let (mut events, mut asked) = (Events::default(), Vec::new());
        for second in 0..=210 {
            let answer = async {
                asked.push(second);
                Ok(Value::Null)
            };
            events.reason(Duration::from_secs(second), Duration::from_secs(210), answer).await;
        }
        assert_eq!(asked, [10, 20, 40, 80, 140, 200, 210]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_reason_stays_while_the_events_are_out_of_reach() {
        let (mut events, limit) = (Events::default(), Duration::ZERO);
        assert_eq!(events.reason(limit, limit, async { Err("forbidden".to_owned()) }).await, "");
        assert_eq!(events.reason(limit, limit, async { Ok(list(&[(1, "Failed", "a")])) }).await, "Failed: a");
        assert_eq!(events.reason(limit, limit, std::future::pending()).await, "Failed: a");
    }
}
