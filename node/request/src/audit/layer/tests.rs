use std::{convert::Infallible, fs, path::Path, time::Duration};

use http_body::Body as _;
use prost::Message as _;
use quorus_node_base::clock::SystemClock;
use quorus_proto::v1;
use tower::{ServiceExt as _, service_fn};

use super::*;
use crate::audit::read::Query;

fn open(data: &Path) -> AuditLog {
    AuditLog::open(data, Duration::from_secs(3600), Arc::new(SystemClock), &quorus_tasks::Tasks::default()).unwrap()
}

fn delete(caller: Option<Caller>) -> Request<Body> {
    let message = v1::DeleteWorkflowRequest {
        namespace: "shop".to_owned(),
        name: "order".to_owned(),
        principal: Some(v1::Principal { subject: "root".to_owned(), ..Default::default() }),
    };
    request("WorkflowService/DeleteWorkflow", &message.encode_to_vec(), caller)
}

fn request(method: &str, message: &[u8], caller: Option<Caller>) -> Request<Body> {
    let mut body = vec![0];
    body.extend_from_slice(&u32::try_from(message.len()).unwrap().to_be_bytes());
    body.extend_from_slice(message);
    let mut request = Request::new(Body::new(axum::body::Body::from(body)));
    *request.uri_mut() = format!("http://n1:7401/quorus.v1.{method}").parse().unwrap();
    request.extensions_mut().insert(ConnectedPeer { address: Some(([10, 0, 0, 9], 5).into()), ..ConnectedPeer::default() });
    if let Some(caller) = caller {
        request.extensions_mut().insert(Arc::new(caller));
    }
    request
}

/// Sends a request through both layers to a service that reads it and answers with this status.
async fn ask(log: &AuditLog, request: Request<Body>, status: Status) -> Code {
    let service = service_fn(move |request: Request<Body>| {
        let status = status.clone();
        async move {
            let mut body = request.into_body();
            while futures::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.is_some() {}
            Ok::<_, Infallible>(status.into_http::<Body>())
        }
    });
    let answer = WriteCalls(log.clone()).layer(AttributeCalls.layer(service)).oneshot(request).await.unwrap();
    Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code())
}

/// All lines of the audit log.
async fn lines(log: &AuditLog) -> Vec<Line> {
    log.append_synced(Line::default()).await;
    let (mut lines, _) = log.read(&Query { forwarded: true, ..Query::default() }, 100).unwrap();
    lines.pop();
    lines
}

#[tokio::test]
async fn a_call_is_written_with_who_what_and_how_it_ended() {
    let data = tempfile::tempdir().unwrap();
    let log = open(data.path());
    ask(&log, delete(None), Status::ok("")).await;
    let ada = Caller { subject: "ada".to_owned(), credential: "k1".to_owned(), ..Caller::default() };
    ask(&log, delete(Some(ada.clone())), errors::workflow_not_found("shop", "order", 0)).await;
    ask(&log, request("RunService/ListRuns", &[], Some(ada.clone())), Status::ok("")).await;
    ask(&log, request("RunService/ListRuns", &[], Some(ada)), Status::permission_denied("no")).await;
    let lines = lines(&log).await;
    let shown: Vec<_> = lines.iter().map(|line| (line.subject.as_str(), line.claimed, line.verdict, line.error.as_str())).collect();
    assert_eq!(
        shown,
        [
            ("root", true, Verdict::Ok, ""),
            ("ada", false, Verdict::Failed, "WORKFLOW_NOT_FOUND"),
            ("ada", false, Verdict::Denied, "PermissionDenied")
        ]
    );
    assert_eq!((lines[0].object["namespace"].as_str(), lines[0].object["name"].as_str()), ("shop", "order"));
    assert!(lines.iter().all(|line| line.address == "10.0.0.9:5"), "{lines:?}");
    assert_eq!(lines[2].method, "RunService/ListRuns");
}

#[tokio::test]
async fn a_call_whose_sender_goes_away_is_written() {
    let data = tempfile::tempdir().unwrap();
    let log = open(data.path());
    let never = service_fn(|_: Request<Body>| std::future::pending::<Result<Response<Body>, Infallible>>());
    let call = WriteCalls(log.clone()).layer(never).oneshot(delete(None));
    assert!(call.now_or_never().is_none());
    let lines = lines(&log).await;
    assert_eq!((lines.len(), lines[0].verdict, lines[0].method.as_str()), (1, Verdict::Unknown, "WorkflowService/DeleteWorkflow"));
}

#[tokio::test]
async fn without_a_log_runs_go_on_and_the_cluster_and_data_are_closed() {
    let data = tempfile::tempdir().unwrap();
    // A file with the name of the audit log's folder makes every write fail.
    fs::write(data.path().join("audit"), "").unwrap();
    let log = open(data.path());
    assert!(!log.append_synced(Line::default()).await);
    for (method, expected) in [
        ("RunService/StartRun", Code::Ok),
        ("WorkflowService/ApplyWorkflow", Code::Ok),
        ("RunService/ListRuns", Code::Ok),
        ("RunService/GetRun", Code::Unavailable),
        ("LogService/GetRunLogs", Code::Unavailable),
        ("ClusterService/ChangeNode", Code::Unavailable),
        ("SecretService/ApplySecret", Code::Unavailable),
    ] {
        assert_eq!(ask(&log, request(method, &[], None), Status::ok("")).await, expected, "{method}");
    }
}
