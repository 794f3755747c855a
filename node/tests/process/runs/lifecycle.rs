//! Tests of compensations, repairs and signals on a real cluster: the death of a node must not
//! change their results, and a refused command changes nothing.

use std::sync::Arc;

use quorus_proto::v1::{self, CompensationState, RunStatus, StepStatus};
use quorus_sdk::{Error, Output, TaskContext, TaskError};
use tokio::sync::Notify;
use tonic::Code;

use crate::{
    harness::{runs::*, *},
    runs::approvals::{RELEASE, approve, person},
};

const SAGA: &str = r"
api_version: quorus/v1
kind: Workflow
metadata: {name: saga}
spec:
  steps:
    - {id: a, task: {type: work}, compensate: {task: {type: work}}}
    - {id: b, needs: [a], task: {type: work}, compensate: {task: {type: work}}}
    - {id: c, needs: [b], task: {type: work}, compensate: {task: {type: work}}}
    - {id: d, needs: [c], task: {type: work}, retry: {max_attempts: 1}, compensate: {task: {type: work}}}
    - {id: e, needs: [d], task: {type: work}, compensate: {task: {type: work}}}
  finally:
    - {id: tell, task: {type: work}}
";

const HELD: &str = r"
api_version: quorus/v1
kind: Workflow
metadata: {name: held}
spec:
  on_failure: hold
  steps:
    - {id: first, task: {type: work}, compensate: {task: {type: work}}}
    - {id: second, needs: [first], task: {type: work}, retry: {max_attempts: 1}}
    - {id: third, needs: [second], task: {type: work}}
";

#[tokio::test(flavor = "multi_thread")]
async fn a_saga_is_undone_in_reverse_although_its_leader_dies_in_the_middle_of_it() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    let revision = apply(&client, SAGA).await;
    let record = Record::default();
    let (begun, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let signals = (begun.clone(), go_on.clone());
    let _worker = work(&cluster, "w", 4, &record, move |context| {
        let (begun, go_on) = signals.clone();
        async move {
            match context.task().step.as_str() {
                "d" => return Err(TaskError::failed("Broken", "it broke").non_retryable().nothing_done()),
                "b:compensate" => {
                    begun.notify_one();
                    go_on.notified().await;
                }
                _ => {}
            }
            Ok(Output::from(serde_json::json!(1)))
        }
    });
    let run = start(&client, "saga", "r", revision).await;
    begun.notified().await;
    let leader = cluster.leader_of(run.shard).await;
    cluster.kill(leader);
    go_on.notify_one();
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Failed, "{ended:#?}");
    assert_eq!(ended.compensation(), CompensationState::Completed, "{ended:#?}");
    assert_eq!(ended.undone, Vec::<String>::new());
    assert_eq!(ended.failure.as_ref().map(|failure| failure.r#type.as_str()), Some("Broken"));
    // Each completed step is undone once, in reverse order. Neither the step that failed without
    // any effect is undone, nor the step that never began.
    assert_eq!(names(&record), ["a", "b", "c", "d", "c:compensate", "b:compensate", "a:compensate", "tell"]);
    assert_eq!(step(&ended, "a").compensation(), CompensationState::Completed);
    assert_eq!(step(&ended, "e").status(), StepStatus::Cancelled);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_can_not_be_done_to_a_run_is_refused_with_its_reason() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    let revision = apply(&client, RELEASE).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&client, "release", "r", revision).await;
    until_step(&client, "r", "sign_off", StepStatus::Awaiting).await;
    let before = until_step(&client, "r", "go", StepStatus::Awaiting).await.sequence;
    let (run_id, reason) = (|| "r".to_owned(), || "no time".to_owned());

    // A person who may not approve a step may not skip it either.
    let skip = v1::SkipStepRequest {
        run_id: run_id(),
        step: "sign_off".into(),
        reason: reason(),
        principal: person("eve", "interns"),
        ..Default::default()
    };
    refused(&client, "r", client.skip_step(skip.clone()).await, Code::PermissionDenied, "NOT_AN_APPROVER", before).await;
    let no_reason = v1::SkipStepRequest { reason: String::new(), ..skip.clone() };
    refused(&client, "r", client.skip_step(no_reason).await, Code::InvalidArgument, "INVALID_ARGUMENT", before).await;
    let unknown = v1::SkipStepRequest { step: "nothing".into(), ..skip.clone() };
    refused(&client, "r", client.skip_step(unknown).await, Code::NotFound, "UNKNOWN_STEP", before).await;
    let other = v1::ApproveStepRequest { step: "go".into(), ..approve("ada", "managers") };
    refused(&client, "r", client.approve_step(other).await, Code::FailedPrecondition, "STEP_NOT_WAITING", before).await;
    let retry = v1::RetryRunRequest { run_id: run_id(), ..Default::default() };
    refused(&client, "r", client.retry_run(retry.clone()).await, Code::FailedPrecondition, "RUN_ACTIVE", before).await;
    let nobody = v1::PauseRunRequest { run_id: "nobody".into(), ..Default::default() };
    let Err(Error::Api(error)) = client.pause_run(nobody).await else { panic!("there is no such run") };
    assert_eq!((error.code, error.reason.as_str()), (Code::NotFound, "RUN_NOT_FOUND"));

    // A person who may approve the step may skip it. The history marks that as an override.
    client.skip_step(v1::SkipStepRequest { principal: person("ada", "managers"), ..skip }).await.unwrap();
    let history = client.run_history(v1::GetRunHistoryRequest { run_id: run_id(), ..Default::default() }).await.unwrap();
    assert!(history.events.iter().any(|event| event.r#override && event.repair == "skip"), "{history:#?}");
    client.signal_run(v1::SignalRunRequest { run_id: run_id(), name: "go".into(), ..Default::default() }).await.unwrap();
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");

    let before = ended.sequence;
    let signal = v1::SignalRunRequest { run_id: run_id(), name: "go".into(), ..Default::default() };
    refused(&client, "r", client.signal_run(signal).await, Code::FailedPrecondition, "RUN_ENDED", before).await;
    refused(&client, "r", client.retry_run(retry).await, Code::FailedPrecondition, "NOT_RETRYABLE", before).await;
    let restart = v1::RestartRunRequest { run_id: run_id(), step: "nothing".into(), ..Default::default() };
    refused(&client, "r", client.restart_run(restart.clone()).await, Code::NotFound, "UNKNOWN_STEP", before).await;
    let pause = v1::PauseRunRequest { run_id: run_id(), ..Default::default() };
    refused(&client, "r", client.pause_run(pause).await, Code::FailedPrecondition, "RUN_ENDED", before).await;

    // A run can be annotated at any time, even after its end.
    let annotate = v1::AnnotateRunRequest { run_id: run_id(), text: "well done".into(), request_id: "note".into(), ..Default::default() };
    assert_eq!(client.annotate_run(annotate.clone()).await.unwrap().sequence, before + 1);
    assert_eq!(client.annotate_run(annotate).await.unwrap().sequence, before + 1, "the same request");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_container_that_goes_on_times_out_although_its_first_time_is_over() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, "{api_version: quorus/v1, kind: Workflow, metadata: {name: clock}, spec: {steps: [{id: w, wait: {for: 4s}}]}}").await;
    let waits = "api_version: quorus/v1
kind: Workflow
metadata: {name: waits}
spec:
  on_failure: hold
  steps:
    - id: g
      timeout: 2s
      group: {steps: [{id: a, task: {type: work}, retry: {max_attempts: 1}}, {id: b, needs: [a], signal: {name: go}}]}
";
    let revision = apply(&client, waits).await;
    let _worker = work(&cluster, "w", 4, &Record::default(), |context| async move {
        if context.task().attempt == 1 { Err(TaskError::failed("Broken", "the first try")) } else { Ok(Output::from(serde_json::json!(1))) }
    });
    // The timer of the run `clock` wakes only its own shard. The test needs a run on another shard,
    // where nothing else happens.
    let clock = start(&client, "clock", "clock", revision).await;
    let mut number = 0;
    let run = loop {
        let run = start(&client, "waits", &format!("r{number}"), revision).await;
        if run.shard != clock.shard {
            break run;
        }
        number += 1;
    };
    let held = until_status(&client, &run.run_id, RunStatus::NeedsAttention).await;
    end(&client, "clock").await;
    client.retry_run(v1::RetryRunRequest { run_id: run.run_id.clone(), reason: "again".into(), ..Default::default() }).await.unwrap();
    eventually("it is held again", || async {
        let run = get(&client, &run.run_id).await;
        (run.status() == RunStatus::NeedsAttention && run.sequence > held.sequence).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_a_run_needs_attention_nothing_begins_that_goes_forward() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let revision = apply(
        &client,
        "api_version: quorus/v1
kind: Workflow
metadata: {name: stuck}
spec:
  steps:
    - id: all
      for_each:
        in: [1]
        max_failures: 1
        steps:
          - {id: done, task: {type: work}, compensate: {task: {type: work}, retry: {max_attempts: 1}}}
          - {id: fails, needs: [done], task: {type: work}, retry: {max_attempts: 1}}
    - {id: go, signal: {name: go}, timeout: 1h}
    - {id: next, needs: [go], task: {type: work}}
    - {id: queued, task: {type: work, queue: late}}
",
    )
    .await;
    let record = Record::default();
    let repaired = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let answer = {
        let repaired = repaired.clone();
        move |context: TaskContext| {
            let (step, repaired) = (context.task().step.clone(), repaired.load(std::sync::atomic::Ordering::SeqCst));
            async move {
                // A step that begins too early fails, and with it the run.
                let well = match step.as_str() {
                    "all[0].done" => true,
                    "all[0].fails" => false,
                    _ => repaired,
                };
                if well { Ok(Output::from(serde_json::json!(1))) } else { Err(TaskError::failed("Broken", step).non_retryable()) }
            }
        }
    };
    let _worker = work(&cluster, "w", 4, &record, answer.clone());
    start(&client, "stuck", "r", revision).await;
    until_status(&client, "r", RunStatus::NeedsAttention).await;
    let late = quorus_sdk::Worker::builder(cluster.endpoints()).name("late").queue("late").register("work", answer).build().unwrap();
    let _late = tokio::spawn(async move { late.run(std::future::pending::<()>()).await });
    eventually("the late worker is there", || async {
        let workers = client.list_workers(v1::ListWorkersRequest::default()).await.ok()?.workers;
        workers.iter().any(|worker| worker.name == "late" && !worker.incarnation.is_empty()).then_some(())
    })
    .await;
    client.signal_run(v1::SignalRunRequest { run_id: "r".into(), name: "go".into(), ..Default::default() }).await.unwrap();
    let waits = get(&client, "r").await;
    assert_eq!(step(&waits, "go").status(), StepStatus::Succeeded);
    assert_eq!(step(&waits, "next").status(), StepStatus::Pending);
    assert_eq!(step(&waits, "queued").status(), StepStatus::Queued);

    repaired.store(true, std::sync::atomic::Ordering::SeqCst);
    client.retry_run(v1::RetryRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    assert_eq!((step(&ended, "next").attempt, step(&ended, "queued").attempt), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_run_is_paused_retried_and_migrated() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, HELD).await;
    let record = Record::default();
    let broken = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let is_broken = broken.clone();
    let _worker = work(&cluster, "w", 4, &record, move |context| {
        let fails = context.task().step == "second" && is_broken.load(std::sync::atomic::Ordering::SeqCst);
        async move { if fails { Err(TaskError::failed("Broken", "it broke")) } else { Ok(Output::from(serde_json::json!(1))) } }
    });
    start(&client, "held", "r", revision).await;
    let held = until_status(&client, "r", RunStatus::NeedsAttention).await;
    assert_eq!(names(&record), ["first", "second"], "nothing is undone");
    assert_eq!(held.undone, ["first", "second"], "what people have to look after");

    // The new version has another last step, which is allowed because that step has not begun.
    // Steps that have begun must be the same in both versions.
    let other = HELD.replace("- {id: third, needs: [second], task: {type: work}}", "- {id: fourth, needs: [second], task: {type: work}}");
    apply(&client, &other).await;
    let migrate = v1::MigrateRunRequest { run_id: "r".into(), dry_run: true, ..Default::default() };
    let answer = client.migrate_run(migrate.clone()).await.unwrap();
    assert_eq!((answer.workflow_version, answer.added, answer.removed), (2, vec!["fourth".to_owned()], vec!["third".to_owned()]));
    assert_eq!(get(&client, "r").await.sequence, held.sequence, "a dry run changes nothing");
    apply(&client, &other.replace("{id: first,", "{id: first, if: \"true\",")).await;
    let unfit = client.migrate_run(v1::MigrateRunRequest { dry_run: false, ..migrate.clone() }).await;
    refused(&client, "r", unfit, Code::FailedPrecondition, "NOT_MIGRATABLE", held.sequence).await;
    let migrated = client.migrate_run(v1::MigrateRunRequest { dry_run: false, workflow_version: 2, ..migrate }).await.unwrap();
    assert_eq!(migrated.run.map(|run| run.workflow_version), Some(2));

    client.pause_run(v1::PauseRunRequest { run_id: "r".into(), reason: "lunch".into(), ..Default::default() }).await.unwrap();
    broken.store(false, std::sync::atomic::Ordering::SeqCst);
    client.retry_run(v1::RetryRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    let paused = until_step(&client, "r", "second", StepStatus::Queued).await;
    assert!(paused.paused, "{paused:#?}");
    assert_eq!(names(&record), ["first", "second"], "no attempt begins while it is paused");
    client.resume_run(v1::ResumeRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    assert_eq!(names(&record), ["first", "second", "second", "fourth"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_without_an_effect_has_none_when_it_is_repeated_later() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, RELEASE).await;
    client.start_run(v1::StartRunRequest { workflow: "release".into(), run_id: "r".into(), ..Default::default() }).await.unwrap();
    let pause = |id: &str| client.pause_run(v1::PauseRunRequest { run_id: "r".into(), request_id: id.into(), ..Default::default() });
    let resume = |id: &str| client.resume_run(v1::ResumeRunRequest { run_id: "r".into(), request_id: id.into(), ..Default::default() });
    resume("idle").await.unwrap();
    pause("real").await.unwrap();
    assert!(resume("idle").await.unwrap().paused);
    pause("idle").await.unwrap();
    resume("real").await.unwrap();
    assert!(!pause("idle").await.unwrap().paused);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_starts_the_run_that_is_not_there_once() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, RELEASE).await;
    let start = v1::StartRunRequest { workflow: "release".into(), run_id: "r".into(), request_id: "q".into(), ..Default::default() };
    let request = v1::SignalWithStartRunRequest { start: Some(start), name: "go".into(), ..Default::default() };
    let first = client.signal_with_start_run(request.clone()).await.unwrap();
    let second = client.signal_with_start_run(request.clone()).await.unwrap();
    assert_eq!((first.existing, second.existing), (false, true));
    let (first, second) = (first.run.unwrap(), second.run.unwrap());
    assert_eq!((&first.run_uid, first.unread_signals), (&second.run_uid, second.unread_signals), "the same request");
    let other = v1::SignalWithStartRunRequest { signal_id: "another".into(), ..request };
    let repeated = other.clone();
    let third = client.signal_with_start_run(other).await.unwrap();
    assert_eq!((third.existing, third.run.map(|run| run.unread_signals)), (true, Some(2)));
    let cancel = v1::CancelRunRequest { run_id: "r".into(), ..Default::default() };
    client.cancel_run(cancel).await.unwrap();
    end(&client, "r").await;
    let late = client.signal_with_start_run(repeated.clone()).await.unwrap();
    assert_eq!(
        (late.existing, &late.run.unwrap().run_uid),
        (true, &second.run_uid),
        "a run that ended has taken it, and nothing is started"
    );

    let start = v1::StartRunRequest { workflow: "release".into(), run_id: "r".into(), ..Default::default() };
    let next = v1::SignalWithStartRunRequest { start: Some(start), name: "go".into(), ..Default::default() };
    assert!(!client.signal_with_start_run(next).await.unwrap().existing);
    let later = client.signal_with_start_run(repeated).await.unwrap();
    assert_eq!(later.run.unwrap().run_uid, second.run_uid, "the next run with this id does not take it again");
    assert_eq!(client.get_run(v1::GetRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap().unread_signals, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_takes_the_place_of_another_one_when_that_has_undone_itself() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let yaml = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: deploy}\nspec:\n  steps:\n    \
                - {id: a, task: {type: work}, compensate: {task: {type: work}}}\n    - {id: b, needs: [a], signal: {name: go}}\n";
    let revision = apply(&client, yaml).await;
    let record = Record::default();
    let go_on = Arc::new(Notify::new());
    let waits = go_on.clone();
    let _worker = work(&cluster, "w", 4, &record, move |context| {
        let waits = waits.clone();
        async move {
            if context.task().step == "a:compensate" {
                waits.notified().await;
            }
            Ok(Output::from(serde_json::json!(1)))
        }
    });
    let old = start(&client, "deploy", "r", revision).await;
    until_step(&client, "r", "b", StepStatus::Awaiting).await;
    let request = v1::StartRunRequest {
        workflow: "deploy".into(),
        run_id: "r".into(),
        request_id: "new".into(),
        on_conflict: v1::ConflictPolicy::CancelExisting.into(),
        ..Default::default()
    };
    let mut raw = v1::run_service_client::RunServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let ending = Error::from(raw.start_run(request.clone()).await.unwrap_err());
    assert_eq!(ending.reason(), "RUN_ENDING", "{ending}");
    eventually("it is being undone", || async { names(&record).contains(&"a:compensate".to_owned()).then_some(()) }).await;
    assert_eq!(get(&client, "r").await.run_uid, old.run_uid);

    // The client library repeats the request by itself.
    let replaced = tokio::spawn({
        let client = client.clone();
        async move { client.start_run(request).await.unwrap().run.unwrap() }
    });
    go_on.notify_one();
    let new = replaced.await.unwrap();
    assert_ne!(new.run_uid, old.run_uid);
    let ended = client.get_run(v1::GetRunRequest { run_id: "r".into(), run_uid: old.run_uid, ..Default::default() }).await.unwrap();
    assert_eq!((ended.status(), ended.compensation()), (RunStatus::Cancelled, CompensationState::Completed));
    until_step(&client, "r", "b", StepStatus::Awaiting).await;
}
