//! I2: there are no phantoms: everything that happened was requested.
//!
//! - For every run id `r` that is not a child's: there are at most as many runs with that id as
//!   distinct requests in the starts of `r` that were not refused. Each run has a start with the
//!   same workflow and the same input digest.
//! - For every child run `c`: the history of its parent has a request for the uid of `c`, or a client has redriven
//!   an item of the parent.
//! - For every `begin` that a worker wrote: the run exists, and its history grants exactly that
//!   (step, attempt, token).
//! - For every `begin`: the input digest is that of the input which the history recorded when the
//!   step's generation began.
//! - Each signal was sent by a client, or by an `emit` step. Such a step sends one signal in a generation, and
//!   starts at most one run.
//! - Each cancel, terminate, pause, resume, approval and repair was asked for by a client, or by the run's parent.
//!
//! Sources: operations, ledger, histories. I25 judges what schedules and triggers do, and I24 the cancel of a run that
//! is replaced under its key. Limits: runs and their changes are only judged if the evidence has any starts. Whether an
//! input follows from earlier outputs is not computed; it is only compared with the recorded input.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus};
use quorus_sdk::content_digest;

use super::i01_no_lost_submission::missing_export;
use crate::{
    findings::{Findings, Invariant},
    joined::{Execution, Joined, RunView, Start},
    record::Call,
    requests::Emitted,
    testimony,
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I2", title: "everything that happened was requested", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let emitted = joined.emitted();
    runs(joined, &emitted, findings);
    executions(joined, findings);
    for run_id in joined.uids.keys() {
        signals(joined, run_id, emitted.get(*run_id).map_or(&[], Vec::as_slice), findings);
    }
    if joined.starts().next().is_some() {
        // What a parent has asked for is only known if its shard was exported.
        for run in joined.runs.values().filter(|run| run.record.parent_uid.is_empty() || joined.parent_of(run).is_some()) {
            changes(joined, run, findings);
        }
    }
}

fn runs(joined: &Joined<'_>, emitted: &BTreeMap<String, Vec<Emitted<'_>>>, findings: &mut Findings) {
    let started_by_steps = |run_id: &str| emitted.get(run_id).into_iter().flatten().filter_map(|signal| signal.starts.as_ref());
    let mut starts: BTreeMap<&str, Vec<Start<'_>>> = BTreeMap::new();
    for start in joined.starts().filter(|start| joined.may_count(start.operation)) {
        starts.entry(start.run_id).or_default().push(start);
    }
    let children: BTreeSet<&str> =
        joined.runs.values().flat_map(|run| run.of_type(EventType::ChildRequested)).map(|event| event.child_run_uid.as_str()).collect();
    for run in joined.runs.values() {
        let counterexample =
            |summary: &str| Counterexample::new(run.name(), summary).with(run.started().map(|event| joined.clock.event(event)));
        if let Some(parent) = joined.parent_of(run).filter(|_| run.record.is_redrive()) {
            let siblings = joined.runs.values().filter(|other| other.record.is_redrive() && other.record.parent_uid == parent.uid());
            findings
                .expect(siblings.count() <= redrives(joined, parent), || counterexample("more items were redriven than clients asked for"));
        } else if !run.record.parent_uid.is_empty() {
            // The parent can only be checked if its shard was exported.
            if joined.parent_of(run).is_some() {
                findings.expect(children.contains(run.uid()), || counterexample("its parent never asked for this child"));
            }
        } else if started_by_steps(&run.record.run_id).any(|workflow| *workflow == run.record.workflow) {
            findings.look();
        } else if joined.starts().next().is_some() && !joined.evidence.automation.starts(&run.record.workflow) {
            let input = run.started().map(|event| content_digest(event.payload.as_ref())).unwrap_or_default();
            let asked = |start: &Start<'_>| {
                start.workflow == run.record.workflow && (start.input_sha256.is_empty() || input.is_empty() || start.input_sha256 == input)
            };
            let known = starts.get(run.record.run_id.as_str()).map_or(&[][..], Vec::as_slice);
            findings.expect(known.iter().any(asked), || {
                counterexample("no start request has this run id and this input")
                    .with(known.iter().take(4).flat_map(|start| testimony::operation(start.operation)))
            });
        }
    }
    for (run_id, uids) in &joined.uids {
        let asked = starts.get(run_id).map_or(&[][..], Vec::as_slice);
        // Without a request id every operation counts as a request of its own, since each creates a
        // run.
        let requests: BTreeSet<(&str, u64)> =
            asked.iter().map(|start| (start.request_id, if start.request_id.is_empty() { start.operation.id } else { 0 })).collect();
        let requests = requests.len() + started_by_steps(run_id).count();
        if requests == 0 {
            continue;
        }
        findings.expect(uids.len() <= requests, || {
            Counterexample::new(*run_id, format!("there are {} runs with this id, and {requests} requests", uids.len()))
                .with(asked.iter().flat_map(|start| testimony::operation(start.operation)))
                .with(uids.iter().filter_map(|uid| joined.runs.get(uid)?.started()).map(|event| joined.clock.event(event)))
        });
    }
}

fn executions(joined: &Joined<'_>, findings: &mut Findings) {
    if joined.shards.is_empty() && !joined.executed.is_empty() {
        return findings.unknown("no replica was exported");
    }
    // Workers don't know the shard of a run. So any run that is not found may be in a shard that is missing.
    let missing = joined.starts().find_map(|start| missing_export(joined, start.operation.answer()?));
    for ((uid, step), executions) in &joined.executed {
        let run = joined.runs.get(uid);
        if let (None, Some(reason)) = (run, &missing) {
            findings.unknown(reason);
            continue;
        }
        let inputs = run.map(|run| inputs(run, step)).unwrap_or_default();
        for execution in executions {
            let granted = run.and_then(|run| run.steps.get(step)).and_then(|view| {
                view.attempts.iter().find(|attempt| attempt.leased.attempt == execution.attempt && attempt.leased.token == execution.token)
            });
            let name = || run.map_or_else(|| (*uid).to_owned(), RunView::name);
            let summary = || match run {
                None => "a worker executed a step of a run that does not exist",
                Some(_) => "a worker executed an attempt that was never granted",
            };
            findings.expect(granted.is_some(), || Counterexample::new(name(), summary()).step(*step).with(execution.testimony()));
            if let Some(granted) = granted {
                let of_round = run.and_then(|run| input_of_round(run, step, granted.leased));
                same_input(execution, of_round.as_ref().or(inputs.get(&granted.generation)).map(String::as_str), &name, step, findings);
            }
        }
    }
}

fn same_input(execution: &Execution<'_>, recorded: Option<&str>, name: &impl Fn() -> String, step: &str, findings: &mut Findings) {
    let given = execution.begin.map_or("", |begin| begin.input_sha256.as_str());
    let Some(recorded) = recorded.filter(|recorded| !recorded.is_empty() && !given.is_empty()) else { return };
    findings.expect(recorded == given, || {
        Counterexample::new(name(), "a worker got another input than was recorded").step(step).with(execution.testimony())
    });
}

/// The digest of the input with which a function has continued before this lease.
fn input_of_round(run: &RunView<'_>, step: &str, leased: &quorus_proto::v1::HistoryEvent) -> Option<String> {
    let earlier = run.steps.get(step)?.events.iter().rev().map(|(_, event)| event).filter(|event| event.sequence < leased.sequence);
    let mut of_generation = earlier.take_while(|event| event.r#type() != EventType::StepReopened);
    of_generation.find(|event| event.outcome == "continued").map(|event| content_digest(event.payload.as_ref()))
}

/// The digest of a step's recorded input, by generation.
fn inputs(run: &RunView<'_>, step: &str) -> BTreeMap<u32, String> {
    let events = run.steps.get(step).map(|view| view.events.as_slice()).unwrap_or_default();
    let mut inputs = BTreeMap::new();
    for (generation, event) in events.iter().filter(|(_, event)| matches!(event.r#type(), EventType::StepQueued | EventType::StepLeased)) {
        if let Some(payload) = &event.payload {
            inputs.entry(*generation).or_insert_with(|| content_digest(Some(payload)));
        }
    }
    inputs
}

fn redrives(joined: &Joined<'_>, run: &RunView<'_>) -> usize {
    joined.calls_on(run).filter(|call| matches!(call, Call::Redrive { .. })).count()
}

fn signals(joined: &Joined<'_>, run_id: &str, emitted: &[Emitted<'_>], findings: &mut Findings) {
    let mut received: BTreeMap<&str, usize> = BTreeMap::new();
    for event in joined.signals_of_runs(run_id) {
        let count = received.entry(&event.signal).or_default();
        *count += 1;
        let sent = emitted.iter().filter(|signal| signal.name == event.signal).count();
        findings.expect(*count <= sent, || {
            let summary = if sent == 0 { "nobody sent this signal" } else { "the run has this signal more often than steps have sent it" };
            Counterexample::new(run_id, summary).with([joined.clock.event(event)])
        });
    }
}

/// Checks that somebody has asked for each change of a run.
fn changes(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let calls = |kind: &str| joined.calls_on(run).filter(|call| call.kind() == kind).count();
    let parent_cancels = || joined.asked_by_parent(run, EventType::ChildCancelRequested) > 0;
    let is_automatic = joined.evidence.automation.starts(&run.record.workflow);
    let key = run.plan.as_ref().and_then(|plan| plan.shape.concurrency.as_ref());
    for pair in run.record.events.windows(2) {
        let (before, event) = (&pair[0], &pair[1]);
        // A request with an id has at most one event.
        let has_own_call = |kind: &str| run.of_type(event.r#type()).filter(|other| other.sequence <= event.sequence).count() <= calls(kind);
        let id_is_wanted = || event.reason.ends_with("a new run with the same id") && calls("start") > 1;
        let (was_asked, what) = match event.r#type() {
            EventType::RunCancelRequested | EventType::RunEnded if is_automatic => continue,
            EventType::RunCancelRequested if key.is_some_and(|key| key.on_conflict == "replace") => continue,
            EventType::RunCancelRequested => {
                (calls("cancel") > 0 || before.repair == "compensate" || parent_cancels() || id_is_wanted(), "cancel")
            }
            EventType::RunEnded if event.run_status() == RunStatus::Terminated => {
                // A child whose cancel arrives before its start is recorded as terminated.
                (calls("terminate") > 0 || event.sequence == 2 && parent_cancels() || id_is_wanted(), "terminate")
            }
            EventType::RunPaused => (has_own_call("pause"), "pause"),
            EventType::RunResumed => (has_own_call("resume"), "resume"),
            EventType::ApprovalRecorded => (has_own_call("approve"), "approval"),
            EventType::RunMigrated => (has_own_call("migrate"), "migration"),
            EventType::Repaired => (repair_was_asked(joined, run, event), "repair"),
            _ => continue,
        };
        findings.expect(was_asked, || {
            Counterexample::new(run.name(), format!("nobody asked for this {what}")).with([joined.clock.event(event)])
        });
    }
}

fn repair_was_asked(joined: &Joined<'_>, run: &RunView<'_>, event: &HistoryEvent) -> bool {
    let by_client =
        |event: &HistoryEvent| joined.calls_on(run).any(|call| matches!(call, Call::Repair { reason, .. } if *reason == event.reason));
    match event.repair.as_str() {
        _ if by_client(event) => true,
        "compensate" => {
            let so_far = run.of_type(EventType::Repaired).filter(|other| other.sequence <= event.sequence && !by_client(other));
            so_far.count() <= joined.asked_by_parent(run, EventType::ChildCompensationRequested)
        }
        // A redrive has no request id, and each repetition retries a run that has failed.
        "retry" => run.record.is_redrive() && joined.parent_of(run).is_some_and(|parent| redrives(joined, parent) > 0),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{EventType, Payload, RunStatus, StepStatus};

    use crate::{
        record::{Call, Evidence},
        testing::{Scene, assert_only, event, result},
    };

    fn legal() -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.signal(&run, "go", "s-1");
        scene.task(&run, "a");
        scene.cancel(&run);
        scene.end(&run, RunStatus::Cancelled);
        scene.evidence()
    }

    #[test]
    fn what_was_asked_for_is_no_phantom() {
        assert_only(&legal(), &[]);
    }

    #[test]
    fn a_run_a_signal_and_a_cancel_of_nobody_are_phantoms() {
        let mut evidence = legal();
        evidence.operations.retain(|operation| !matches!(operation.call, Call::Signal { .. }));
        assert_only(&evidence, &["I2"]);
        let mut evidence = legal();
        evidence.operations.retain(|operation| !matches!(operation.call, Call::Cancel { .. }));
        assert_only(&evidence, &["I2"]);
        let mut scene = Scene::new();
        let (known, unknown) = (scene.start("known", "w"), scene.start("unknown", "w"));
        scene.succeed(&known);
        scene.succeed(&unknown);
        let mut evidence = scene.evidence();
        evidence.operations.remove(1);
        assert_only(&evidence, &["I2"]);
    }

    #[test]
    fn an_execution_without_a_run_or_a_grant_or_with_another_input_is_a_phantom() {
        let mut evidence = legal();
        let mut ghost = evidence.ledger.clone();
        for line in &mut ghost {
            line.run_uid = "nobody".to_owned();
        }
        evidence.ledger.extend(ghost);
        assert_only(&evidence, &["I2"]);
        let mut evidence = legal();
        evidence.ledger[0].input_sha256 = "0".repeat(64);
        assert_only(&evidence, &["I2"]);
    }

    #[test]
    fn a_run_of_a_shard_that_was_not_exported_is_no_phantom() {
        let mut evidence = legal();
        for replica in &mut evidence.replicas {
            (replica.shard, replica.runs) = (2, Vec::new());
        }
        let found = result(&evidence, "I2");
        assert_eq!((found.violated, found.reason.as_str()), (0, "no replica of shard 1 was exported"));
    }

    #[test]
    fn a_child_that_its_parent_never_asked_for_is_a_phantom() {
        let mut scene = Scene::new();
        let parent = scene.start("p", "w");
        let child = scene.child(&parent, "c");
        scene.succeed(&child);
        scene.child_ended(&parent, "c", &child);
        scene.succeed(&parent);
        let mut evidence = scene.evidence();
        assert_only(&evidence, &[]);
        for run in evidence.replicas.iter_mut().flat_map(|replica| &mut replica.runs) {
            for event in &mut run.events {
                if !event.child_run_uid.is_empty() {
                    event.child_run_uid = "another".to_owned();
                }
            }
        }
        assert_only(&evidence, &["I2"]);
    }

    #[test]
    fn an_emit_step_accounts_for_one_signal_and_one_run() {
        let violations = |target: &str, received: &[&str]| {
            let mut scene = Scene::new();
            let (sender, receiver) = (scene.start("s", "w"), scene.start("r", "w"));
            scene.push(&sender, event(EventType::StepLeased).step("tell").attempt(1));
            let input = serde_json::json!({"signal": {"run_id": target, "name": "go", "start": true, "workflow": "w"}});
            scene.last_event(&sender).payload = Some(Payload { data: input.to_string().into(), ..Payload::default() });
            scene.last_event(&sender).worker = "node-1/builtin".to_owned();
            scene.push(&sender, event(EventType::StepEnded).step("tell").step_status(StepStatus::Succeeded));
            for name in received {
                scene.push(&receiver, event(EventType::SignalReceived).signal(name));
            }
            let mut evidence = scene.evidence();
            evidence.operations.truncate(1);
            ["I2", "I11"].map(|id| result(&evidence, id).violated)
        };
        assert_eq!(violations("r", &["go"]), [0, 0]);
        assert_eq!(violations("r", &["go", "go"]), [1, 0]);
        assert_eq!(violations("r", &["go", "stop"]), [1, 0]);
        assert_eq!(violations("r", &[]), [0, 1]);
        assert_eq!(violations("another", &["go"]), [2, 1]);
    }

    #[test]
    fn a_child_is_cancelled_only_by_its_own_step() {
        for (step, violations) in [("c", 0), ("another", 1)] {
            let mut scene = Scene::new();
            let parent = scene.start("p", "w");
            let child = scene.child(&parent, "c");
            scene.push(&parent, event(EventType::ChildCancelRequested).step(step));
            scene.push(&child, event(EventType::RunCancelRequested));
            assert_eq!(result(&scene.evidence(), "I2").violated, violations);
        }
    }

    #[test]
    fn each_change_needs_a_request_also_in_a_run_with_a_key() {
        use EventType::{ApprovalRecorded, Repaired, RunCancelRequested, RunMigrated, RunPaused, RunResumed};
        for kind in [ApprovalRecorded, Repaired, RunCancelRequested, RunMigrated, RunPaused, RunResumed] {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.push(&run, event(EventType::SlotRequested).key("k"));
            scene.pause(&run, true);
            scene.pause(&run, false);
            scene.push(&run, event(kind));
            assert_eq!(result(&scene.evidence(), "I2").violated, 1, "{kind:?}");
        }
    }
}
