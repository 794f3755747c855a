//! I26: built-in steps and notifiers do to other systems what the histories say.
//!
//! Steps:
//! - Each request belongs to an attempt that its node was granted. Except for gates, an attempt calls each address once.
//! - All requests of a step's generation have one idempotency key and one body. No other step has that key.
//! - If an attempt failed and says that nothing was done, the service has carried out none of its requests.
//! - In a failed run, a step with `compensate` is compensated if the service has carried out its request.
//! - A successful `http` attempt has the answer to its own request as its output.
//! - After a successful `emit`, each sink has accepted the event, and its signal was received exactly once.
//! - A gate passes only after healthy answers for the time `hold_for`.
//!
//! Notices:
//! - Each receiver accepts a message for each begin and each end of an event. The load ends an event only when its begin has arrived.
//! - There is no other message, and a repeated one has the same id. But two leaders may each find the same risk.
//!
//! Sources: histories, the ledger of the service. I3, I4, I5, I7 and I23 judge the attempts themselves.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus};
use serde_json::Value;

use crate::{
    findings::{Findings, Invariant},
    joined::{Attempt, Joined, RunView},
    path,
    record::ServiceRequest,
    testimony::signed,
    verdict::{Counterexample, Testimony},
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I26", title: "services get the right requests and notices", check };

/// A step with this id has no worker, so its run is at risk.
const UNSERVED: &str = "unserved";
const AT_RISK: &str = "quorus.run.at_risk";

/// The uid of a run, a step, and its generation.
type Generation<'e> = (&'e str, &'e str, u32);

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let sent = by_generation(joined, findings);
    same_keys(&sent, findings);
    for run in joined.runs.values() {
        for (step, view) in &run.steps {
            for attempt in view.attempts.iter().filter(|attempt| attempt.is_builtin() && joined.evidence.setup.simulated) {
                let requests = sent.get(&(run.uid(), *step, attempt.generation)).map_or(&[][..], Vec::as_slice);
                let wrong = wrong_outcome(joined, attempt, requests);
                findings.expect(wrong.is_none(), || {
                    Counterexample::new(run.name(), wrong.unwrap_or_default())
                        .step(*step)
                        .with(requests.iter().copied().map(testimony))
                        .with(attempt.ended.map(|ended| joined.clock.event(ended)))
                });
            }
        }
    }
    compensated(joined, &sent, findings);
    notices(joined, findings);
}

fn compensated(joined: &Joined<'_>, sent: &BTreeMap<Generation<'_>, Vec<&ServiceRequest>>, findings: &mut Findings) {
    for ((uid, step, _), requests) in sent.iter().filter(|(_, requests)| requests.iter().any(|request| request.done)) {
        let Some(run) = joined.runs.get(uid).filter(|run| run.record.status == RunStatus::Failed.as_str_name()) else { continue };
        if !path::is_undoing(step) && run.planned(step).is_some_and(|planned| planned.compensated) {
            let is_undone = run.steps.keys().any(|other| path::undoes(other) == Some(*step));
            findings.expect(is_undone, || about("the run failed, and a request that was carried out is not compensated", requests));
        }
    }
}

fn testimony(request: &ServiceRequest) -> Testimony {
    let ServiceRequest { number, node, attempt, path, key, body, done, .. } = request;
    let accepted = request.accepted_us.is_some();
    let said = format!("request {number} to {path}: node {node}, attempt {attempt}, key {key}, done {done}, accepted {accepted}, {body}");
    Testimony { at_us: signed(request.at_us), who: "service".to_owned(), said }
}

fn about(summary: &str, requests: &[&ServiceRequest]) -> Counterexample {
    let (uid, step) = requests.last().map_or(("", ""), |request| (request.run_uid.as_str(), request.step.as_str()));
    Counterexample::new(uid, summary).step(step).with(requests.iter().copied().map(testimony))
}

fn by_generation<'e>(joined: &Joined<'e>, findings: &mut Findings) -> BTreeMap<Generation<'e>, Vec<&'e ServiceRequest>> {
    let mut sent: BTreeMap<Generation<'e>, Vec<&ServiceRequest>> = BTreeMap::new();
    for request in joined.evidence.services.requests.iter().filter(|request| !request.run_uid.is_empty()) {
        let (uid, step, worker) = (request.run_uid.as_str(), request.step.as_str(), format!("node-{}/builtin", request.node));
        let mut attempts = joined.runs.get(uid).and_then(|run| run.steps.get(step)).into_iter().flat_map(|view| &view.attempts);
        let granted = attempts.find(|attempt| attempt.leased.attempt == request.attempt && attempt.leased.worker == worker);
        findings.expect(granted.is_some(), || about("a node sent a request for an attempt that it was not granted", &[request]));
        if let Some(attempt) = granted {
            sent.entry((uid, step, attempt.generation)).or_default().push(request);
        }
    }
    sent
}

fn same_keys(sent: &BTreeMap<Generation<'_>, Vec<&ServiceRequest>>, findings: &mut Findings) {
    let mut owners = BTreeMap::new();
    for requests in sent.values() {
        let Some(first) = requests.first().copied().filter(|first| first.metric.is_none()) else { continue };
        let other = owners.insert(&first.key, first);
        findings.expect(other.is_none(), || about("two steps have the same idempotency key", &[other.unwrap_or(first), first]));
        let mut calls = BTreeSet::new();
        for request in requests.iter().copied() {
            let is_same = !request.key.is_empty() && request.key == first.key && request.body == first.body;
            findings.expect(is_same, || about("the requests of a step don't have one idempotency key and one body", &[first, request]));
            findings.expect(calls.insert((request.attempt, &request.path)), || about("an attempt sent its request twice", requests));
        }
    }
}

/// What contradicts the recorded end of an attempt. `requests` are those of all attempts of its generation.
fn wrong_outcome(joined: &Joined<'_>, attempt: &Attempt<'_>, requests: &[&ServiceRequest]) -> Option<&'static str> {
    let ended = attempt.ended?;
    let mut own = requests.iter().filter(|request| request.attempt == ended.attempt);
    if ended.outcome != "succeeded" {
        let is_denied = ended.failure.as_ref().is_some_and(|failure| failure.nothing_done) && own.any(|request| request.done);
        return is_denied.then_some("the failure says that nothing was done, but the service carried out the request");
    }
    let output: Value = ended.payload.as_ref().and_then(|payload| serde_json::from_slice(&payload.data).ok()).unwrap_or_default();
    if output.get("values").is_some() {
        return (!has_held(ended.attempt, requests)).then_some("the gate passed before its condition had held");
    }
    if output.get("sinks").is_none() {
        let is_answer = own.any(|request| request.accepted_us.is_some() && output["body"]["number"] == request.number);
        return (!is_answer).then_some("the output is not the answer to the attempt's request");
    }
    let accepted = requests.iter().filter(|request| request.accepted_us.is_some() && request.body["id"] == output["id"]);
    if output["sinks"] != accepted.map(|request| &request.path).collect::<BTreeSet<_>>().len() {
        return Some("the step succeeded, but a sink has not accepted its event");
    }
    let signals = joined.runs.values().flat_map(|run| run.of_type(EventType::SignalReceived));
    let received = signals.filter(|signal| output["id"] == signal.signal_id).count();
    (received != usize::from(output["signalled"] == true)).then_some("the signal of the event was not received exactly once")
}

/// Only the bad answers of the last attempt count as a break, because an earlier one may be lost before it stores the break.
fn has_held(attempt: u32, requests: &[&ServiceRequest]) -> bool {
    let answers = requests.iter().rev().filter_map(|request| Some((*request, request.metric?, request.accepted_us?)));
    let since_break = answers.take_while(|(request, metric, _)| metric.healthy || request.attempt != attempt);
    let healthy: Vec<_> = since_break.filter(|(_, metric, _)| metric.healthy).collect();
    healthy.first().zip(healthy.last()).is_some_and(|((_, metric, until_us), (first, ..))| first.at_us + metric.hold_ms * 1000 <= *until_us)
}

/// The messages that are due for a run: the type, whether it says that the event is over, and the cause.
fn due<'e>(run: &RunView<'e>) -> Vec<(&'static str, bool, &'e HistoryEvent)> {
    let mut due = Vec::new();
    for (place, event) in run.record.events.iter().enumerate() {
        let is_approval = || run.planned(&event.step).is_some_and(|step| step.kind == "approval");
        let (kind, over_at) = match event.r#type() {
            EventType::RunEnded if event.run_status() == RunStatus::Failed => ("quorus.run.failed", EventType::RunReopened),
            EventType::RunStarted if run.planned(UNSERVED).is_some() => (AT_RISK, EventType::RunEnded),
            EventType::RunLate => ("quorus.run.late", EventType::RunEnded),
            EventType::AttentionRequested => ("quorus.run.needs_attention", EventType::RunReopened),
            EventType::StepAwaiting if is_approval() => ("quorus.run.approval_waits", EventType::StepEnded),
            _ => continue,
        };
        let ends_it = |later: &&HistoryEvent| later.r#type() == EventType::RunEnded || later.r#type() == over_at;
        due.push((kind, false, event));
        due.extend(run.record.events[place + 1..].iter().find(ends_it).map(|over| (kind, true, over)));
    }
    due
}

fn notices(joined: &Joined<'_>, findings: &mut Findings) {
    let services = &joined.evidence.services;
    let mut messages: BTreeMap<_, Vec<&ServiceRequest>> = BTreeMap::new();
    for request in services.requests.iter().filter(|request| services.receivers.contains(&request.path)) {
        let (kind, data) = (request.body["type"].as_str(), &request.body["data"]);
        messages.entry((&request.path, data["facts"]["run_uid"].as_str(), kind, data["over"] == true)).or_default().push(request);
    }
    for run in joined.runs.values().filter(|run| services.reported.contains(&run.record.workflow)) {
        for (kind, over, cause) in due(run) {
            for receiver in &services.receivers {
                let posts = messages.remove(&(receiver, Some(run.uid()), Some(kind), over)).unwrap_or_default();
                let wrong = |what: &str| {
                    Counterexample::new(run.name(), format!("the message {kind} (over: {over}) to {receiver} {what}"))
                        .with([joined.clock.event(cause)])
                        .with(posts.iter().copied().map(testimony))
                };
                findings.expect(posts.iter().any(|post| post.accepted_us.is_some()), || wrong("was never accepted"));
                for pair in posts.windows(2).filter(|_| kind != AT_RISK) {
                    findings.expect(pair[0].body["id"] == pair[1].body["id"], || wrong("was repeated with another id"));
                }
            }
        }
    }
    for posts in messages.values() {
        findings.expect(false, || about("a message has no cause in a run that the notifier matches", posts));
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::Payload;
    use serde_json::json;

    use super::*;
    use crate::{
        record::{Evidence, Shape, StepShape, services::Metric},
        testing::{Scene, each_event, event, result},
    };

    /// A run with a repeated call, a gate, an event and a refused call. Its failure is reported twice.
    fn evidence() -> Evidence {
        let mut scene = Scene::new();
        let uid = scene.start("r", "w");
        scene.fail_attempt(&uid, "call", 10);
        for step in ["call", "gate", "emit"] {
            scene.task(&uid, step);
        }
        scene.push(&uid, event(EventType::SignalReceived));
        scene.last_event(&uid).signal_id = "emit".to_owned();
        scene.fail(&uid, "refused", true);
        scene.end(&uid, RunStatus::Failed);
        let mut evidence = scene.evidence();
        let outputs =
            json!({"call": {"body": {"number": 1}}, "gate": {"values": {}}, "emit": {"id": "emit", "sinks": 1, "signalled": true}});
        each_event(&mut evidence, |event| {
            event.worker = "node-1/builtin".to_owned();
            event.payload = Some(Payload { data: outputs[&event.step].to_string().into(), ..Payload::default() });
        });
        let steps = [("call", 1), ("call", 2), ("gate", 1), ("gate", 1), ("emit", 1), ("refused", 1)];
        let requests = steps.into_iter().enumerate().map(|(number, (step, attempt))| ServiceRequest {
            number,
            at_us: number as u64 * 1000,
            node: 1,
            run_uid: uid.clone(),
            step: step.to_owned(),
            attempt,
            key: step.to_owned(),
            body: json!({"id": step}),
            accepted_us: Some(number as u64 * 1000),
            metric: (step == "gate").then_some(Metric { healthy: true, hold_ms: 1 }),
            ..ServiceRequest::default()
        });
        let body = json!({"id": "n", "type": "quorus.run.failed", "data": {"over": false, "facts": {"run_uid": uid}}});
        let notice =
            |accepted_us| ServiceRequest { path: "/pager".to_owned(), body: body.clone(), accepted_us, ..ServiceRequest::default() };
        evidence.services.requests = requests.chain([None, Some(1)].map(notice)).collect();
        (evidence.services.reported, evidence.services.receivers) = (vec!["w".to_owned()], vec!["/pager".to_owned()]);
        evidence.setup.simulated = true;
        evidence
    }

    #[test]
    fn each_wrong_request_is_found() {
        type Mistake = fn(&mut ServiceRequest);
        assert_eq!(result(&evidence(), "I26").violated, 0);
        let mistakes: [(usize, Mistake, &str); 12] = [
            (0, |request| request.node = 2, "not granted"),
            (0, |request| request.attempt = 2, "twice"),
            (1, |request| request.key.push('x'), "one idempotency key"),
            (1, |request| request.number = 9, "not the answer"),
            (2, |request| request.at_us += 1, "gate passed"),
            (3, |request| request.metric.as_mut().unwrap().healthy = false, "gate passed"),
            (4, |request| request.accepted_us = None, "a sink"),
            (5, |request| request.key = "call".to_owned(), "two steps"),
            (5, |request| request.done = true, "nothing was done"),
            (6, |request| request.body["id"] = "other".into(), "another id"),
            (6, |request| request.body["data"]["over"] = true.into(), "no cause"),
            (7, |request| request.accepted_us = None, "never accepted"),
        ];
        for (place, mistake, expected) in mistakes {
            let mut evidence = evidence();
            mistake(&mut evidence.services.requests[place]);
            let found = result(&evidence, "I26").violations;
            assert!(found.len() == 1 && found[0].summary.contains(expected), "{expected}: {found:?}");
        }
    }

    #[test]
    fn an_effect_that_stays_after_a_failure_is_found() {
        let mut evidence = evidence();
        let steps = vec![StepShape { step: "call".to_owned(), compensated: true, ..StepShape::default() }];
        evidence.shapes.insert("w".to_owned(), Shape { workflow: "w".to_owned(), steps, ..Shape::default() });
        evidence.services.requests[0].done = true;
        assert!(result(&evidence, "I26").violations[0].summary.contains("not compensated"));
    }

    #[test]
    fn an_event_that_counts_twice_is_found() {
        let mut evidence = evidence();
        crate::testing::duplicate_event(&mut evidence, EventType::SignalReceived);
        assert!(result(&evidence, "I26").violations[0].summary.contains("exactly once"));
    }
}
