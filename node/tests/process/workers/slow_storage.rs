//! Tests of files with a stand-in for S3 that is slow, or that does not let the worker list its bucket.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    body::to_bytes,
    extract::Request,
    http::{Method, StatusCode},
    response::IntoResponse,
};
use quorus_proto::v1::RunStatus;

use crate::{
    examples::{git_sync::serve, scenarios::Running},
    harness::*,
};

/// Stores a file of two parts, each of which takes `part_takes`. Returns the status of the run, and the number of aborted uploads.
async fn upload(part_takes: Duration, attempt_timeout: &str) -> (RunStatus, Arc<AtomicUsize>, Running, Cluster) {
    let aborted = Arc::new(AtomicUsize::new(0));
    let counted = aborted.clone();
    let answer = move |request: Request| {
        let counted = counted.clone();
        async move {
            let (method, query) = (request.method().clone(), request.uri().query().unwrap_or_default().to_owned());
            to_bytes(request.into_body(), usize::MAX).await.ok();
            match method {
                Method::HEAD => return StatusCode::FORBIDDEN.into_response(),
                Method::PUT if query.contains("partNumber") => tokio::time::sleep(part_takes).await,
                Method::DELETE => drop(counted.fetch_add(1, Ordering::Relaxed)),
                _ => {}
            }
            ([("etag", "1")], "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>").into_response()
        }
    };
    let (cluster, url) = (Cluster::start(1).await, serve(Router::new().fallback(answer)).await);
    let access =
        [("AWS_ENDPOINT_URL", url.as_str()), ("AWS_ALLOW_HTTP", "true"), ("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];
    let worker = Running(quorus(&cluster).args(["worker", "exec", "--files", "s3://data/quorus"]).envs(access).spawn().unwrap());
    let with = "{command: 'head -c 9000000 /dev/zero >out/a', files: {out: [a]}}";
    let step = format!("{{id: a, task: {{type: exec}}, with: {with}, attempt_timeout: {attempt_timeout}, retry: {{max_attempts: 1}}}}");
    let client = cluster.client();
    let revision =
        apply(&client, &format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: w}}\nspec: {{steps: [{step}]}}")).await;
    start(&client, "w", "r", revision).await;
    (end(&client, "r").await.status(), aborted, worker, cluster)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_file_is_stored_over_a_slow_link_and_without_the_right_to_list() {
    // The client of S3 gives a request 30 s by default.
    let (status, aborted, ..) = upload(Duration::from_secs(32), "5m").await;
    assert_eq!((status, aborted.load(Ordering::Relaxed)), (RunStatus::Succeeded, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_attempt_that_times_out_aborts_its_upload() {
    let (status, aborted, _worker, _cluster) = upload(Duration::from_secs(600), "8s").await;
    assert_eq!(status, RunStatus::Failed);
    eventually("the upload is aborted", || async { (aborted.load(Ordering::Relaxed) == 1).then_some(()) }).await;
}
