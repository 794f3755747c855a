//! The answer to a POST request with events.
//!
//! Senders repeat a request after a 5xx status. Many, such as Alertmanager, drop it after a 4xx
//! status. So a refusal that may be temporary, such as overload, has the status 503. If only some
//! events of a request can never succeed, the answer is a success and lists them.

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use quorus_node_request::wire::{errors, errors::reason};
use serde_json::{Value, json};
use tonic::{Code, Status};

/// Value of the header `Retry-After`, in seconds.
const COME_BACK_AFTER: &str = "2";
/// How many failed events an answer lists. It counts all of them.
const LISTED_MAX: usize = 50;

/// Why an event or a whole request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HookError {
    pub(crate) status: StatusCode,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl HookError {
    pub(crate) fn new(status: StatusCode, reason: &str, message: impl Into<String>) -> Self {
        Self { status, reason: reason.to_owned(), message: message.into() }
    }

    /// The event, or the whole request, is not what the trigger expects.
    pub(crate) fn invalid(message: String) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, reason::INVALID_EVENT, message)
    }

    /// This node handles too many requests at the moment.
    pub(crate) fn busy() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, reason::OVERLOADED, "this node has as many posts as it takes")
    }

    /// True if the same request may succeed later.
    fn passes(&self) -> bool {
        self.status.is_server_error()
    }
}

impl From<Status> for HookError {
    /// The refusal for an error of the API, which could not start or signal a run.
    fn from(status: Status) -> Self {
        let reason = errors::reason_of(&status).unwrap_or_else(|| reason::INTERNAL.to_owned());
        let http = match status.code() {
            Code::AlreadyExists => StatusCode::CONFLICT,
            Code::InvalidArgument | Code::NotFound | Code::FailedPrecondition | Code::OutOfRange => StatusCode::UNPROCESSABLE_ENTITY,
            Code::PermissionDenied | Code::Unauthenticated => StatusCode::FORBIDDEN,
            Code::Internal | Code::DataLoss | Code::Unimplemented => StatusCode::INTERNAL_SERVER_ERROR,
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::Unavailable
            | Code::ResourceExhausted => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(http, &reason, status.message())
    }
}

/// The result of a posted event.
#[derive(Clone, Debug)]
pub(crate) enum EventEffect {
    /// The event has no effect, because the trigger's filter ignores it.
    Ignored,
    /// A run was started. `existing` is true if an earlier request with the same event has started
    /// it.
    Run { run_id: String, existing: bool },
    /// The event sent a signal to a run.
    Signalled { run_id: String, signal: String },
}

/// The result of one event.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// Position of the event in the request, from 0.
    pub(crate) index: usize,
    pub(crate) event_id: Option<String>,
    pub(crate) result: Result<EventEffect, HookError>,
}

/// An answer, and the value of the metric's label `outcome` for it.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) outcome: &'static str,
    pub(crate) body: Value,
}

impl From<HookError> for Answer {
    fn from(error: HookError) -> Self {
        let outcome = if error.status == StatusCode::UNAUTHORIZED { "unauthorized" } else { "refused" };
        Self { status: error.status, outcome, body: json!({"error": {"reason": error.reason, "message": error.message}}) }
    }
}

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        let mut response = (self.status, [(header::CONTENT_TYPE, "application/json")], format!("{}\n", self.body)).into_response();
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static(COME_BACK_AFTER));
        }
        response
    }
}

/// Makes one answer for all events of a request. It is a refusal if one of them may succeed later,
/// or if all of them failed. If the sender then repeats the request, the events that have succeeded
/// start nothing again.
pub(crate) fn answer(outcomes: &[Outcome]) -> Answer {
    let (mut runs, mut failures) = (Vec::new(), Vec::new());
    let (mut new, mut ignored, mut failed) = (0, 0, 0);
    let mut refusal: Option<&HookError> = None;
    for Outcome { index, event_id, result } in outcomes {
        match result {
            Ok(EventEffect::Ignored) => ignored += 1,
            Ok(EventEffect::Run { run_id, existing }) => {
                new += usize::from(!existing);
                runs.push(json!({"run_id": run_id, "event_id": event_id, "duplicate": existing}));
            }
            Ok(EventEffect::Signalled { run_id, signal }) => {
                new += 1;
                runs.push(json!({"run_id": run_id, "event_id": event_id, "signal": signal}));
            }
            Err(error) => {
                failed += 1;
                if failures.len() < LISTED_MAX {
                    failures.push(json!({"index": index, "event_id": event_id, "reason": error.reason, "message": error.message}));
                }
                if refusal.is_none_or(|known| error.passes() && !known.passes()) {
                    refusal = Some(error);
                }
            }
        }
    }
    let mut answer = match refusal.filter(|error| error.passes() || failed == outcomes.len()) {
        Some(error) => Answer::from(error.clone()),
        None => {
            let (status, outcome) = match (new, runs.len()) {
                (0, 0) => (StatusCode::OK, "ignored"),
                (0, _) => (StatusCode::OK, "duplicate"),
                _ => (StatusCode::ACCEPTED, "accepted"),
            };
            let mut body = json!({"status": outcome});
            if let Some(run_id) = runs.first().map(|run| run["run_id"].clone()) {
                body["run_id"] = run_id;
            }
            Answer { status, outcome, body }
        }
    };
    answer.body["runs"] = runs.into();
    answer.body["ignored"] = ignored.into();
    answer.body["failed"] = failed.into();
    answer.body["failures"] = failures.into();
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(existing: bool) -> Result<EventEffect, HookError> {
        Ok(EventEffect::Run { run_id: "r".to_owned(), existing })
    }

    fn invalid() -> Result<EventEffect, HookError> {
        Err(HookError::invalid("`event.alert.labels.team` does not exist".to_owned()))
    }

    fn later() -> Result<EventEffect, HookError> {
        Err(HookError::from(errors::overloaded("requests")))
    }

    fn answered(results: impl IntoIterator<Item = Result<EventEffect, HookError>>) -> (u16, &'static str, Value) {
        let outcome = |(index, result)| Outcome { index, event_id: Some(format!("e{index}")), result };
        let answer = answer(&results.into_iter().enumerate().map(outcome).collect::<Vec<_>>());
        (answer.status.as_u16(), answer.outcome, answer.body)
    }

    #[test]
    fn an_event_that_fails_for_good_does_not_stop_the_others() {
        let (status, outcome, body) = answered([run(false), invalid(), run(true)]);
        assert_eq!((status, outcome, &body["run_id"], &body["failed"]), (202, "accepted", &json!("r"), &json!(1)));
        let failure =
            json!({"index": 1, "event_id": "e1", "reason": "INVALID_EVENT", "message": "`event.alert.labels.team` does not exist"});
        assert_eq!(body["failures"], json!([failure]));
        assert_eq!(answered([invalid(), run(true)]).0, 200);
        assert_eq!(answered([invalid(), Ok(EventEffect::Ignored)]).0, 200);
        let (status, outcome, body) = answered([invalid(), invalid()]);
        assert_eq!((status, outcome, &body["error"]["reason"]), (422, "refused", &json!("INVALID_EVENT")));
    }

    #[test]
    fn what_may_go_better_later_is_asked_for_again() {
        let (status, outcome, body) = answered([run(false), invalid(), later()]);
        assert_eq!((status, outcome, &body["error"]["reason"], &body["failed"]), (503, "refused", &json!("OVERLOADED"), &json!(2)));
        let response = Answer::from(HookError::busy()).into_response();
        assert_eq!((response.status().as_u16(), response.headers().contains_key(header::RETRY_AFTER)), (503, true));
    }

    #[test]
    fn a_post_without_failures_says_what_it_did() {
        assert_eq!(answered([]).1, "ignored");
        assert_eq!(answered([Ok(EventEffect::Ignored), run(true)]).1, "duplicate");
        let (status, _, body) =
            answered([Ok(EventEffect::Signalled { run_id: "r".to_owned(), signal: "go".to_owned() }), Ok(EventEffect::Ignored)]);
        let runs = json!([{"run_id": "r", "event_id": "e0", "signal": "go"}]);
        let expected = json!({"status": "accepted", "run_id": "r", "runs": runs, "ignored": 1, "failed": 0, "failures": []});
        assert_eq!((status, body), (202, expected));
    }

    #[test]
    fn of_many_failures_some_are_listed_and_all_are_counted() {
        let (.., body) = answered((0..60).map(|_| invalid()));
        assert_eq!((&body["failed"], body["failures"].as_array().unwrap().len()), (&json!(60), LISTED_MAX));
    }
}
