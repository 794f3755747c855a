//! Creates the spans of a run from its events.
//!
//! A span is sent when it has ended, but a run can last for weeks. So the common parent of a run's spans is not the
//! span of the whole run, but a short one that ends with the start of the run. Thus each span is shown under its
//! parent as soon as it is sent.
//!
//! Invariant: a span depends only on the history of its run. If it is created again, it is identical.

use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, KeyValue, any_value::Value},
    trace::v1::{Span, Status, span::SpanKind, status::StatusCode},
};
use quorus_engine::{Event, EventKind, Outcome, RunHead, RunInfo, RunStatus, StepId, StepState, StepStatus, Timestamp, failure_type};

use super::context::{RunTrace, Subject};

/// A longer message of a failure is cut.
const MESSAGE_CHARS_MAX: usize = 500;
const NANOS_PER_MILLI: u64 = 1_000_000;

/// The error that a span reports.
#[derive(Clone, Copy)]
struct Problem<'a> {
    kind: &'a str,
    message: &'a str,
}

/// Returns the span that ends with an event; `None` if none does. `head` and `state` are the states of the
/// run and of the event's step before the event.
pub(super) fn of_event(trace: &RunTrace, info: &RunInfo, head: &RunHead, state: Option<&StepState>, event: &Event) -> Option<Span> {
    match &event.kind {
        EventKind::RunStarted(_) => {
            let mut span = span(trace, info, Subject::Start, event.time, event.time, None);
            span.name = format!("{} started", info.workflow);
            span.attributes.push(text("quorus.workflow", &info.workflow));
            span.attributes.push(number("quorus.version", info.version));
            Some(span)
        }
        EventKind::RunEnded { status, failure, reason, .. } => {
            let failure = failure.as_ref().or(head.failure.as_ref());
            let problem = match status {
                RunStatus::Failed => failure.map(|failure| Problem { kind: &failure.kind, message: &failure.message }),
                RunStatus::Terminated => Some(Problem { kind: status.name(), message: reason }),
                _ => None,
            };
            let mut span = span(trace, info, Subject::Run(head.generation), head.started_at, event.time, problem);
            span.name.clone_from(&info.workflow);
            span.attributes.push(text("quorus.workflow", &info.workflow));
            span.attributes.push(text("quorus.status", status.name()));
            Some(span)
        }
        EventKind::AttemptEnded { step, attempt, outcome, .. } => {
            let state = state?;
            let began = state.lease.as_ref()?.leased_at;
            let mut span = span(trace, info, Subject::Attempt(step, *attempt), began, event.time, problem_of(outcome));
            describe_step(&mut span, step);
            span.attributes.push(number("quorus.attempt", u64::from(*attempt)));
            span.attributes.push(text("quorus.outcome", outcome.kind().name()));
            span.attributes.push(text("quorus.queue", &state.queue));
            span.attributes.extend(state.worker.as_ref().map(|worker| text("quorus.worker", &worker.name)));
            Some(span)
        }
        // The spans of the child run need this one as their parent, so it ends at once. The child of a function has the span
        // of the suspended attempt as its parent.
        EventKind::ChildRequested { step, attempt, run_id, workflow, .. } if state.is_none_or(|state| state.journal.is_none()) => {
            let mut span = span(trace, info, Subject::Attempt(step, *attempt), event.time, event.time, None);
            describe_step(&mut span, step);
            span.attributes.push(number("quorus.attempt", u64::from(*attempt)));
            span.attributes.push(text("quorus.child.workflow", workflow));
            span.attributes.push(text("quorus.child.run_id", run_id));
            Some(span)
        }
        // A denied step has no attempt, so this is its only span.
        EventKind::PolicyViolated { step, violation } => {
            let is_denied = violation.verdict == quorus_engine::PolicyVerdict::Denied;
            let problem = is_denied.then(|| Problem { kind: failure_type::POLICY_DENIED, message: &violation.message });
            let of = Subject::Violation(u32::try_from(head.seq).unwrap_or(u32::MAX));
            let mut span = span(trace, info, of, event.time, event.time, problem);
            span.name = format!("policy {}", violation.policy);
            span.attributes.push(text("quorus.policy", &violation.policy));
            span.attributes.push(text("quorus.verdict", violation.verdict.name()));
            span.attributes.extend(step.as_ref().map(|step| text("quorus.step", step.as_str())));
            Some(span)
        }
        // A step that ends without an attempt has only waited: for a time, a signal, people or a worker.
        EventKind::StepEnded { step, status, failure, .. } => {
            let state = state.filter(|state| matches!(state.status, StepStatus::Waiting | StepStatus::Awaiting | StepStatus::Queued))?;
            let problem = failure.as_ref().map(|failure| Problem { kind: &failure.kind, message: &failure.message });
            let mut span = span(trace, info, Subject::Wait(step, state.generation), state.ready_at?, event.time, problem);
            describe_step(&mut span, step);
            span.attributes.push(text("quorus.outcome", status.name()));
            Some(span)
        }
        _ => None,
    }
}

fn span(trace: &RunTrace, info: &RunInfo, of: Subject<'_>, began: Timestamp, ended: Timestamp, problem: Option<Problem<'_>>) -> Span {
    let parent = if matches!(of, Subject::Start) { trace.caller } else { Some(trace.span(Subject::Start)) };
    let mut attributes = vec![text("quorus.namespace", &info.namespace), text("quorus.run_id", &info.run_id)];
    attributes.extend(problem.map(|problem| text("error.type", problem.kind)));
    let status =
        problem.map(|problem| Status { message: quorus_text::cut(problem.message, MESSAGE_CHARS_MAX), code: StatusCode::Error.into() });
    Span {
        trace_id: trace.id.to_be_bytes().to_vec(),
        span_id: trace.span(of).to_be_bytes().to_vec(),
        trace_state: info.tracestate.clone(),
        parent_span_id: parent.map(|parent| parent.to_be_bytes().to_vec()).unwrap_or_default(),
        flags: u32::from(trace.flags),
        kind: SpanKind::Internal.into(),
        start_time_unix_nano: nanos(began),
        // The two times may come from different leaders, whose clocks differ. A span must not end before it begins.
        end_time_unix_nano: nanos(ended.max(began)),
        attributes,
        status,
        ..Span::default()
    }
}

/// Names the span after the step in the definition, without the position of a loop item. So all items have the same
/// name, by which they can be grouped.
fn describe_step(span: &mut Span, step: &StepId) {
    step.planned().clone_into(&mut span.name);
    span.attributes.push(text("quorus.step", step.as_str()));
}

fn problem_of(outcome: &Outcome) -> Option<Problem<'_>> {
    match outcome {
        Outcome::Failed(failure) | Outcome::TimedOut(failure) | Outcome::Blocked(failure) => {
            Some(Problem { kind: &failure.kind, message: &failure.message })
        }
        Outcome::Abandoned(reason) => Some(Problem { kind: failure_type::ABANDONED, message: reason }),
        Outcome::Succeeded(_) | Outcome::Released(_) | Outcome::Suspended(_) | Outcome::Continued(_) | Outcome::Cancelled { .. } => None,
    }
}

fn nanos(time: Timestamp) -> u64 {
    u64::try_from(time.0).unwrap_or(0).saturating_mul(NANOS_PER_MILLI)
}

pub(super) fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

fn number(key: &str, value: u64) -> KeyValue {
    attribute(key, Value::IntValue(i64::try_from(value).unwrap_or(i64::MAX)))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}
