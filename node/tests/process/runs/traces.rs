//! Tests of the traces of runs, and of steps' log lines on standard error.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{Router, body::Bytes, routing::post};
use opentelemetry_proto::tonic::{collector::trace::v1::ExportTraceServiceRequest, trace::v1::Span};
use parking_lot::Mutex;
use prost::Message;
use quorus_proto::v1::RunStatus;
use quorus_sdk::Output;
use tokio::sync::Notify;

use crate::{examples::scenarios::Running, harness::*};

const CHILD: &str =
    "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: child}\nspec:\n  steps:\n    - {id: work, task: {type: work}}\n";

const PARENT: &str = r"
api_version: quorus/v1
kind: Workflow
metadata: {name: parent}
spec:
  steps:
    - {id: before, task: {type: work}}
    - {id: during, task: {type: work}, needs: [before]}
    - {id: child, workflow: {name: child}, needs: [during]}
";

const SHOW: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: show}
spec:
  steps:
    - {id: show, task: {type: exec}, with: {command: "echo $TRACEPARENT"}}
  output: "${steps.show.output.stdout}"
"#;

/// A receiver of traces.
struct Receiver {
    address: String,
    spans: Arc<Mutex<Vec<Span>>>,
}

impl Receiver {
    async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let spans = Arc::<Mutex<Vec<Span>>>::default();
        let received = spans.clone();
        let receive = move |body: Bytes| {
            let request = ExportTraceServiceRequest::decode(body).unwrap();
            let scopes = request.resource_spans.into_iter().flat_map(|resource| resource.scope_spans);
            received.lock().extend(scopes.flat_map(|scope| scope.spans));
            std::future::ready(())
        };
        let router = Router::new().route("/v1/traces", post(receive));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { address, spans }
    }

    /// Waits until the trace of a run has spans with these names, and the parent of each span. Returns the spans by
    /// their ids.
    async fn trace_of(&self, run_uid: &str, names: &[&str]) -> BTreeMap<Vec<u8>, Span> {
        let trace_id = u128::from_str_radix(run_uid, 16).unwrap().to_be_bytes();
        let names: BTreeSet<_> = names.iter().copied().collect();
        eventually("the trace of the run is complete", || async {
            let mut spans = BTreeMap::new();
            for span in self.spans.lock().iter().filter(|span| span.trace_id == trace_id) {
                let before = spans.insert(span.span_id.clone(), span.clone());
                assert!(before.is_none_or(|before| before == *span), "a span that is sent again is the same");
            }
            let has_parent = |span: &Span| span.parent_span_id.is_empty() || spans.contains_key(&span.parent_span_id);
            let is_complete =
                spans.values().all(has_parent) && spans.values().map(|span| span.name.as_str()).collect::<BTreeSet<_>>() == names;
            is_complete.then_some(spans)
        })
        .await
    }
}

fn has_attribute(span: &Span, key: &str) -> bool {
    span.attributes.iter().any(|attribute| attribute.key == key)
}

/// The id of the span that a `traceparent` names.
fn parent_in(traceparent: &str) -> Vec<u8> {
    let span = traceparent.split('-').nth(2).unwrap();
    u64::from_str_radix(span, 16).unwrap().to_be_bytes().to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_whose_leader_dies_has_one_complete_trace_with_its_child() {
    let receiver = Receiver::start().await;
    let mut cluster = Cluster::start_with(3, &[THREE_GROUPS, ("QUORUS_OTLP_ENDPOINT", &receiver.address)]).await;
    let client = cluster.client();
    apply(&client, CHILD).await;
    let revision = apply(&client, PARENT).await;
    let (begun, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let traceparents = Arc::<Mutex<Vec<String>>>::default();
    let shared = (begun.clone(), go_on.clone(), traceparents.clone());
    let _worker = work(&cluster, "w", 2, &Record::default(), move |context| {
        let (begun, go_on, traceparents) = shared.clone();
        async move {
            traceparents.lock().push(context.task().traceparent.clone());
            if context.task().step == "during" {
                begun.notify_one();
                go_on.notified().await;
            }
            Ok(Output::from(serde_json::json!(1)))
        }
    });
    let run = start(&client, "parent", "r", revision).await;
    begun.notified().await;
    let leader = cluster.leader_of(run.shard).await;
    cluster.kill(leader);
    go_on.notify_one();
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:?}");

    let names = ["parent started", "before", "during", "child", "child started", "work", "parent"];
    let spans = receiver.trace_of(&run.run_uid, &names).await;
    assert_eq!(spans.values().filter(|span| span.parent_span_id.is_empty()).count(), 1);
    let traceparents = traceparents.lock().clone();
    assert_eq!(traceparents.len(), 3);
    for traceparent in traceparents {
        assert!(traceparent.contains(&run.run_uid), "{traceparent}");
        assert!(has_attribute(&spans[&parent_in(&traceparent)], "quorus.attempt"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_continues_the_span_of_its_attempt() {
    let receiver = Receiver::start().await;
    let cluster = Cluster::start_with(1, &[("OTEL_EXPORTER_OTLP_ENDPOINT", &receiver.address)]).await;
    let client = cluster.client();
    let revision = apply(&client, SHOW).await;
    let _worker = Running(quorus(&cluster).args(["worker", "exec"]).spawn().unwrap());
    let run = start(&client, "show", "r", revision).await;
    let output = end(&client, "r").await.output.unwrap();
    let traceparent: String = serde_json::from_slice(&output.data).unwrap();
    let spans = receiver.trace_of(&run.run_uid, &["show started", "show"]).await;
    assert_eq!(spans[&parent_in(traceparent.trim())].name, "show");
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_log_to_standard_error_and_a_dead_receiver_of_traces_blocks_nothing() {
    // The port is bound but not listening, so connections to it are refused.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let dead = format!("http://{}", socket.local_addr().unwrap());
    let cluster = Cluster::start_with(1, &[("QUORUS_OTLP_ENDPOINT", &dead), ("QUORUS_LOG_STEPS", "true")]).await;
    let client = cluster.client();
    let revision = apply(&client, CHILD).await;
    let _worker = work(&cluster, "w", 1, &Record::default(), |context| async move {
        context.log("it's \"done\"");
        Ok(Output::from(serde_json::json!(1)))
    });
    let run = start(&client, "child", "r", revision).await;
    assert_eq!(end(&client, "r").await.status(), RunStatus::Succeeded);
    let line = eventually("the line is in the log of the node", || async {
        let log = cluster.log(1);
        let mut lines = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        lines.find(|line| line["message"] == "it's \"done\"")
    })
    .await;
    let of_run = ["namespace", "workflow", "run_id", "step", "trace_id"].map(|field| line[field].as_str().unwrap_or_default().to_owned());
    assert_eq!(of_run, ["default", "child", "r", "work", run.run_uid.as_str()]);
    assert_eq!(line["attempt"], 1);
}
