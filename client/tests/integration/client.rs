//! Tests of the client with nodes that die, hang, refuse calls or lose answers.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use quorus_client::{Client, Error, Options, v1};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::fake::{FakeNode, Script, dead_endpoint};

fn client(endpoints: &[&str]) -> Client {
    let endpoints = endpoints.iter().map(|endpoint| (*endpoint).to_owned()).collect();
    Client::new(Options { endpoints, timeout: Duration::from_secs(20), ..Options::default() }).unwrap()
}

fn run(status: v1::RunStatus) -> v1::Run {
    v1::Run { run_id: "r1".to_owned(), run_uid: "u1".to_owned(), status: status as i32, ..Default::default() }
}

fn started(_: v1::StartRunRequest) -> Result<v1::StartRunResponse, Status> {
    Ok(v1::StartRunResponse { run: Some(run(v1::RunStatus::Running)), existing: false, warnings: Vec::new() })
}

fn found(run: v1::Run) -> v1::GetRunResponse {
    v1::GetRunResponse { run: Some(run), ..Default::default() }
}

/// A list of the requests that a node received.
type Seen<T> = Arc<Mutex<Vec<T>>>;

#[tokio::test]
async fn a_call_goes_on_to_a_node_that_answers() {
    let node = FakeNode::start(Script::default().on_get(|_, _| Ok(found(run(v1::RunStatus::Running)))));
    let client = client(&[&dead_endpoint(), &dead_endpoint(), &node.endpoint]);
    let run = client.get_run(v1::GetRunRequest { run_id: "r1".to_owned(), ..Default::default() }).await.unwrap();
    assert_eq!(run.run_uid, "u1");
}

#[tokio::test]
async fn a_start_is_repeated_with_the_same_request_id() {
    let seen: Seen<String> = Seen::default();
    let (first, second) = (seen.clone(), seen.clone());
    let without_leader = FakeNode::start(Script::default().on_start(move |request, _| {
        first.lock().unwrap().push(request.request_id);
        let mut details = ErrorDetails::with_error_info("OUTCOME_UNKNOWN", "quorus.dev", HashMap::new());
        details.set_retry_info(Some(Duration::from_millis(1)));
        Err(Status::with_error_details(Code::Unavailable, "the leader changed", details))
    }));
    let good = FakeNode::start(Script::default().on_start(move |request, _| {
        second.lock().unwrap().push(request.request_id.clone());
        started(request)
    }));
    let client = client(&[&without_leader.endpoint, &good.endpoint]);
    client.start_run(v1::StartRunRequest { workflow: "w".to_owned(), ..Default::default() }).await.unwrap();
    let seen = seen.lock().unwrap().clone();
    assert_eq!(seen.len(), 2);
    assert!(!seen[0].is_empty());
    assert_eq!(seen[0], seen[1]);
}

#[tokio::test]
async fn the_node_that_answered_is_asked_first_the_next_time() {
    let asked = Arc::new(AtomicU32::new(0));
    let counter = asked.clone();
    let bad = FakeNode::start(Script::default().on_start(move |_, _| {
        counter.fetch_add(1, Ordering::Relaxed);
        Err(Status::unavailable("no leader"))
    }));
    let good = FakeNode::start(Script::default().on_start(|request, _| started(request)));
    let client = client(&[&bad.endpoint, &good.endpoint]);
    for _ in 0..3 {
        client.start_run(v1::StartRunRequest::default()).await.unwrap();
    }
    assert_eq!(asked.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_busy_node_is_asked_again_when_it_says() {
    let asked = Arc::new(AtomicU32::new(0));
    let counter = asked.clone();
    let node = FakeNode::start(Script::default().on_start(move |request, _| {
        if counter.fetch_add(1, Ordering::Relaxed) == 0 {
            let mut details = ErrorDetails::with_error_info("OVERLOADED", "quorus.dev", HashMap::new());
            details.set_retry_info(Some(Duration::from_millis(5)));
            return Err(Status::with_error_details(Code::ResourceExhausted, "too many starts", details));
        }
        started(request)
    }));
    client(&[&node.endpoint]).start_run(v1::StartRunRequest::default()).await.unwrap();
    assert_eq!(asked.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_refusal_is_final_and_keeps_its_details() {
    let node = FakeNode::start(Script::default().on_apply(|_, _| {
        let mut details = ErrorDetails::with_error_info("INVALID_WORKFLOW", "quorus.dev", HashMap::new());
        details.add_bad_request_violation("spec.steps[1].needs[0]", "unknown step `b`");
        Err(Status::with_error_details(Code::InvalidArgument, "1 mistake", details))
    }));
    let error = client(&[&node.endpoint]).apply_workflow(v1::ApplyWorkflowRequest::default()).await.unwrap_err();
    assert_eq!(error.reason(), "INVALID_WORKFLOW");
    assert_eq!(error.exit_code(), 1);
    assert_eq!(error.api().unwrap().violations[0].field, "spec.steps[1].needs[0]");
}

#[tokio::test]
async fn without_any_node_the_deadline_ends_the_call_as_unavailable() {
    let dead = dead_endpoint();
    let options = Options { endpoints: vec![dead.clone()], timeout: Duration::from_millis(300), ..Options::default() };
    let error = Client::new(options).unwrap().cluster_status().await.unwrap_err();
    assert!(matches!(&error, Error::Unavailable { tries, .. } if *tries > 1), "{error:?}");
    assert_eq!(error.exit_code(), 6);
    assert!(error.to_string().contains(&dead), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
}

#[tokio::test]
async fn the_answer_of_the_last_node_says_more_than_refused_connections() {
    let left = FakeNode::start(Script::default().on_get(|_, _| {
        let details = ErrorDetails::with_error_info("NO_LEADER", "quorus.dev", HashMap::new());
        Err(Status::with_error_details(Code::Unavailable, "a majority is down", details))
    }));
    let endpoints = vec![left.endpoint.clone(), dead_endpoint(), dead_endpoint()];
    let client = Client::new(Options { endpoints, timeout: Duration::from_secs(1), ..Options::default() }).unwrap();
    let error = client.get_run(v1::GetRunRequest { run_id: "r1".to_owned(), ..Default::default() }).await.unwrap_err();
    assert_eq!((error.reason(), error.exit_code()), ("NO_LEADER", 6), "{error}");
}

#[tokio::test]
async fn a_hanging_node_ends_the_call_as_timed_out() {
    // This server accepts connections, but never answers.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let options = Options { endpoints: vec![endpoint], timeout: Duration::from_millis(300), ..Options::default() };
    let error = Client::new(options).unwrap().cluster_status().await.unwrap_err();
    assert_eq!(error.exit_code(), 124, "{error}");
}

#[tokio::test]
async fn a_repeated_delete_that_finds_nothing_has_worked() {
    let node = FakeNode::start(Script::default().on_delete(|_, _| Err(Status::not_found("no such workflow"))));
    let lost = FakeNode::start(Script::default().on_delete(|_, _| Err(Status::unavailable("the answer got lost"))));
    let request = v1::DeleteWorkflowRequest { name: "w".to_owned(), ..Default::default() };
    client(&[&lost.endpoint, &node.endpoint]).delete_workflow(request.clone()).await.unwrap();
    let error = client(&[&node.endpoint]).delete_workflow(request).await.unwrap_err();
    assert_eq!(error.exit_code(), 5);
}

#[tokio::test]
async fn the_tries_of_a_call_have_one_id_and_rising_numbers() {
    let seen: Seen<String> = Seen::default();
    let recorder = seen.clone();
    let node = FakeNode::start(Script::default().on_pause_workflow(move |_, metadata| {
        let mut seen = recorder.lock().unwrap();
        seen.push(metadata.get("quorus-try").unwrap().to_str().unwrap().to_owned());
        if seen.len() == 1 { Err(Status::unavailable("the answer got lost")) } else { Ok(Default::default()) }
    }));
    let client = client(&[&node.endpoint]);
    for _ in 0..2 {
        client.pause_workflow(Default::default()).await.unwrap();
    }
    let seen = seen.lock().unwrap().clone();
    let (ids, numbers): (Vec<_>, Vec<_>) = seen.iter().map(|name| name.split_once('.').unwrap()).unzip();
    assert!(numbers == ["0", "1", "0"] && ids[0] == ids[1] && ids[1] != ids[2], "{seen:?}");
}

#[tokio::test]
async fn defaults_and_trace_context_are_filled_in() {
    let seen: Seen<(v1::StartRunRequest, Option<String>)> = Seen::default();
    let recorder = seen.clone();
    let node = FakeNode::start(Script::default().on_start(move |request, metadata| {
        let header = metadata.get("traceparent").map(|value| value.to_str().unwrap().to_owned());
        recorder.lock().unwrap().push((request.clone(), header));
        started(request)
    }));
    let traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let client = Client::new(Options {
        endpoints: vec![node.endpoint.clone()],
        namespace: "team".to_owned(),
        principal: Some(v1::Principal { subject: "ada".to_owned(), ..Default::default() }),
        traceparent: Some(traceparent.to_owned()),
        ..Options::default()
    })
    .unwrap();
    client.start_run(v1::StartRunRequest::default()).await.unwrap();
    let (request, header) = seen.lock().unwrap()[0].clone();
    assert_eq!(request.namespace, "team");
    assert_eq!(request.principal.unwrap().subject, "ada");
    assert_eq!(request.traceparent, traceparent);
    assert_eq!(header.as_deref(), Some(traceparent));
}

fn events(sequences: &[u64], status: v1::RunStatus) -> v1::WatchRunResponse {
    let events = sequences.iter().map(|&sequence| v1::HistoryEvent { sequence, ..Default::default() }).collect();
    v1::WatchRunResponse { events, run: Some(run(status)), ..Default::default() }
}

#[tokio::test]
async fn a_watch_goes_on_elsewhere_and_shows_each_event_once() {
    use v1::RunStatus::{Running, Succeeded};
    let seen: Seen<v1::WatchRunRequest> = Seen::default();
    let (first, second) = (seen.clone(), seen.clone());
    let dying = FakeNode::start(Script::default().on_watch(move |request, _| {
        first.lock().unwrap().push(request);
        Ok(vec![Ok(events(&[1, 2], Running)), Err(Status::unavailable("stopping"))])
    }));
    let good = FakeNode::start(Script::default().on_watch(move |request, _| {
        second.lock().unwrap().push(request);
        // This node sends event 2 again, which the watch has already received.
        Ok(vec![Ok(events(&[2, 3], Running)), Ok(events(&[4], Succeeded))])
    }));
    let client = client(&[&dying.endpoint, &good.endpoint]);
    let mut watch = client.watch_run(v1::WatchRunRequest { run_id: "r1".to_owned(), ..Default::default() });
    let mut sequences = Vec::new();
    while let Some(item) = watch.next().await.unwrap() {
        sequences.extend(item.events.iter().map(|event| event.sequence));
    }
    assert_eq!(sequences, [1, 2, 3, 4]);
    let seen = seen.lock().unwrap();
    assert_eq!((seen[0].from_sequence, seen[0].run_uid.as_str()), (1, ""));
    assert_eq!((seen[1].from_sequence, seen[1].run_uid.as_str()), (3, "u1"));
    assert_eq!(seen[1].namespace, "default");
}

#[tokio::test]
async fn a_watch_outlives_its_credential_if_that_is_renewed() {
    let node = FakeNode::start(Script::default().on_watch(|_, metadata| match metadata.get("authorization").unwrap().to_str().unwrap() {
        "Bearer token-0" => Ok(vec![Ok(events(&[1], v1::RunStatus::Running)), Err(Status::unauthenticated("the token has expired"))]),
        "Bearer token-1" => Ok(vec![Ok(events(&[2], v1::RunStatus::Succeeded))]),
        _ => Err(Status::unauthenticated("the token has expired")),
    }));
    let token = Arc::new(AtomicU32::new(0));
    let source = token.clone();
    let options = Options {
        endpoints: vec![node.endpoint.clone()],
        credential_source: Some(Arc::new(move || format!("token-{}", source.load(Ordering::Relaxed)))),
        ..Options::default()
    };
    let client = Client::new(options).unwrap();
    let watch = || client.watch_run(v1::WatchRunRequest { run_id: "r1".to_owned(), ..Default::default() });
    let mut forgotten = watch();
    assert!(forgotten.next().await.unwrap().is_some());
    assert_eq!(forgotten.next().await.unwrap_err().exit_code(), 4);

    let mut renewed = watch();
    assert_eq!(renewed.next().await.unwrap().unwrap().events[0].sequence, 1);
    token.store(1, Ordering::Relaxed);
    assert_eq!(renewed.next().await.unwrap().unwrap().events[0].sequence, 2);
    assert!(renewed.next().await.unwrap().is_none());
}

#[tokio::test]
async fn a_watch_notices_that_its_run_was_replaced() {
    let node = FakeNode::start(Script::default().on_watch(|request, _| {
        let mut item = events(&[], v1::RunStatus::Running);
        if !request.run_uid.is_empty() {
            item.run.as_mut().unwrap().run_uid = "u2".to_owned();
        }
        Ok(vec![Ok(item)])
    }));
    let client = client(&[&node.endpoint]);
    let error = client.wait_run("default", "r1").await.unwrap_err();
    assert!(matches!(error, Error::RunReplaced { .. }), "{error}");
}

#[tokio::test]
async fn a_watch_of_an_unknown_run_is_refused_at_once() {
    let node = FakeNode::start(Script::default().on_watch(|_, _| {
        let details = ErrorDetails::with_error_info("RUN_NOT_FOUND", "quorus.dev", HashMap::new());
        Err(Status::with_error_details(Code::NotFound, "no such run", details))
    }));
    let error = client(&[&node.endpoint]).wait_run("default", "r1").await.unwrap_err();
    assert_eq!((error.reason(), error.exit_code()), ("RUN_NOT_FOUND", 5));
}

#[tokio::test]
async fn waiting_returns_the_run_as_it_ended() {
    let node = FakeNode::start(Script::default().on_watch(|_, _| Ok(vec![Ok(events(&[1, 2], v1::RunStatus::Failed))])));
    let run = client(&[&node.endpoint]).wait_run("default", "r1").await.unwrap();
    assert_eq!(run.status(), v1::RunStatus::Failed);
}

#[tokio::test]
async fn waiting_takes_the_whole_run_from_the_watch_if_the_node_sends_it_there() {
    let step = |id: &str| v1::StepState { step: id.to_owned(), ..Default::default() };
    let node = |more_steps: &'static str| {
        let watched = v1::Run { steps: vec![step("a")], more_steps: more_steps.to_owned(), ..run(v1::RunStatus::Succeeded) };
        let script = Script::default().on_watch(move |request, _| {
            let item = v1::WatchRunResponse { run: Some(watched.clone()), whole_run: request.whole_run, ..Default::default() };
            Ok(vec![Ok(item)])
        });
        let fetched = v1::Run { steps: vec![step("a"), step("b")], ..run(v1::RunStatus::Succeeded) };
        FakeNode::start(script.on_get(move |_, _| Ok(found(fetched.clone()))))
    };
    for (more_steps, steps) in [("", 1), ("a", 2)] {
        let node = node(more_steps);
        let run = client(&[&node.endpoint]).wait_run("default", "r1").await.unwrap();
        assert_eq!(run.steps.len(), steps, "more steps: {more_steps:?}");
    }
}

#[tokio::test]
async fn what_did_not_fit_into_an_answer_is_fetched() {
    let json = |text: &'static str| Some(v1::Payload { data: text.into(), encoding: "json".to_owned() });
    let reference = |text: &'static str| Some(v1::Payload { data: text.into(), encoding: "quorus-reference".to_owned() });
    let step = |id: &str, output| v1::StepState { step: id.to_owned(), output, ..Default::default() };
    let node = Script::default()
        .on_get(move |request, metadata| {
            assert_eq!(metadata.get("max_message_bytes").unwrap(), "8388608");
            let run = run(v1::RunStatus::Succeeded);
            Ok(found(match request.page_token.as_str() {
                "" => v1::Run {
                    output: reference("out"),
                    steps: vec![step("a", json("1"))],
                    references: 1,
                    more_steps: "a".to_owned(),
                    ..run
                },
                _ => v1::Run { steps: vec![step("b", reference("gone")), step("c", reference("b"))], references: 2, ..run },
            }))
        })
        .on_payload(move |request, _| match request.reference.as_str() {
            "out" => Ok(v1::GetPayloadResponse { payload: json("[1,"), next_reference: "out#3".to_owned() }),
            "out#3" => Ok(v1::GetPayloadResponse { payload: json("2]"), next_reference: String::new() }),
            "b" => Ok(v1::GetPayloadResponse { payload: json("3"), next_reference: String::new() }),
            _ => {
                let details = ErrorDetails::with_error_info("PAYLOAD_NOT_FOUND", "quorus.dev", HashMap::new());
                Err(Status::with_error_details(Code::NotFound, "the step began anew", details))
            }
        });
    let node = FakeNode::start(node);
    let client = client(&[&node.endpoint]);
    let request = v1::GetRunRequest { run_id: "r1".to_owned(), ..Default::default() };
    let whole = client.get_run(request.clone()).await.unwrap();
    assert_eq!((whole.output, whole.references, whole.more_steps.as_str()), (json("[1,2]"), 0, ""));
    let outputs: Vec<_> = whole.steps.into_iter().map(|step| (step.step, step.output)).collect();
    assert_eq!(outputs, [("a".to_owned(), json("1")), ("b".to_owned(), None), ("c".to_owned(), json("3"))]);

    let outline = client.run_outline(request).await.unwrap();
    assert_eq!((outline.steps.len(), outline.references), (3, 3));
}

#[tokio::test]
async fn mistakes_that_a_refusal_has_no_room_for_are_asked_for() {
    let node = Script::default()
        .on_apply(|_, _| {
            let left_out = HashMap::from([("violations".to_owned(), "3".to_owned()), ("listed".to_owned(), "1".to_owned())]);
            let mut details = ErrorDetails::with_error_info("INVALID_WORKFLOW", "quorus.dev", left_out);
            details.add_bad_request_violation("spec.steps[0]", "no kind");
            Err(Status::with_error_details(Code::InvalidArgument, "the workflow has 3 mistakes", details))
        })
        .on_plan(|request, _| {
            assert!(matches!(request.definition, Some(v1::plan_workflow_request::Definition::Source(source)) if source.name == "w"));
            let problem = |(index, warning)| v1::Problem {
                path: format!("spec.steps[{index}]"),
                message: "no kind".to_owned(),
                warning,
                ..Default::default()
            };
            let problems = [(0, false), (1, false), (2, true), (3, false)].map(problem).into();
            Ok(v1::PlanWorkflowResponse { problems, ..Default::default() })
        });
    let node = FakeNode::start(node);
    let source = v1::Source { name: "w".to_owned(), ..Default::default() };
    let definition = Some(v1::apply_workflow_request::Definition::Source(source));
    let refused = client(&[&node.endpoint]).apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await;
    let Err(Error::Api(error)) = refused else { panic!("{refused:?}") };
    let fields: Vec<_> = error.violations.iter().map(|violation| violation.field.as_str()).collect();
    assert_eq!(fields, ["spec.steps[0]", "spec.steps[1]", "spec.steps[3]"]);
}

#[tokio::test]
async fn an_http_port_is_told_as_such_and_left_for_a_node() {
    // This server answers HTTP requests but knows no path, like the HTTP port of a node that gets a
    // gRPC call.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let http = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, axum::Router::new()).await });
    let error = client(&[&http]).get_run(v1::GetRunRequest::default()).await.unwrap_err();
    assert!(error.to_string().contains("after 1 try: this is the HTTP port"), "{error}");
    assert!(error.exit_code() == 6 && error.is_unsent());
    let lost = FakeNode::start(Script::default().on_get(|_, _| Err(Status::unavailable("the outcome is unknown"))));
    let options = Options { endpoints: vec![http.clone(), lost.endpoint.clone()], timeout: Duration::from_secs(2), ..Options::default() };
    let error = Client::new(options).unwrap().get_run(v1::GetRunRequest::default()).await.unwrap_err();
    assert!(!error.is_unsent(), "a node has got it: {error}");
    let node = FakeNode::start(Script::default().on_get(|_, _| Ok(found(run(v1::RunStatus::Running)))));
    let found = client(&[&http, &node.endpoint]).get_run(v1::GetRunRequest::default()).await.unwrap();
    assert_eq!(found.run_uid, "u1");
}
