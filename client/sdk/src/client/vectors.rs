//! Plays the vectors about retries that all libraries share. `client/conformance/README.md` has their form.

use std::{
    io,
    net::TcpListener,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;
use tonic::{Code, Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::{Client, OnRetry, Options, Retrying, call::About};

/// Timers count whole milliseconds, so a pause may be this much longer.
const ROUNDING_MS: u128 = 2;

#[derive(Deserialize)]
struct Vectors {
    vectors: Vec<Vector>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Vector {
    name: String,
    nodes: usize,
    tries: Vec<Try>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Try {
    node: usize,
    code: String,
    reported: Option<String>,
    retry_after_ms: Option<u64>,
    wait_ms: Option<(u128, u128)>,
}

impl Try {
    /// The error with which the node answers, if any.
    fn refusal(&self) -> Option<Status> {
        if self.code == "NO_ANSWER" {
            return Some(Status::from_error(Box::new(io::Error::from(io::ErrorKind::ConnectionReset))));
        }
        let name = self.code.replace('_', "");
        let code = (0..=16).map(Code::from_i32).find(|code| format!("{code:?}").eq_ignore_ascii_case(&name)).unwrap();
        let details =
            self.retry_after_ms.map_or_else(ErrorDetails::new, |ms| ErrorDetails::with_retry_info(Some(Duration::from_millis(ms))));
        (code != Code::Ok).then(|| Status::with_error_details(code, "as in the vector", details))
    }
}

#[tokio::test(start_paused = true)]
async fn calls_are_repeated_as_in_the_vectors() {
    let vectors: Vectors = serde_json::from_str(include_str!("../../../conformance/vectors/retries.json")).unwrap();
    for Vector { name, nodes, tries } in vectors.vectors {
        // They only get the health checks, and never answer them.
        let listeners: Vec<TcpListener> = (0..nodes).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let endpoints: Vec<String> = listeners.iter().map(|listener| format!("http://{}", listener.local_addr().unwrap())).collect();
        let failed = Arc::new(Mutex::new(Vec::<String>::new()));
        let noted = Arc::clone(&failed);
        let on_retry: OnRetry = Arc::new(move |retrying: &Retrying<'_>| noted.lock().push(retrying.endpoint.to_owned()));
        let options = Options { endpoints: endpoints.clone(), region: None, on_retry: Some(on_retry), ..Options::default() };
        let client = Client::new(options).unwrap();
        client.inner.answered.store(true, Ordering::Relaxed);

        let times = Mutex::new(Vec::<Instant>::new());
        let call = client.call_about(About::START, (), |_, _| {
            let number = times.lock().len();
            times.lock().push(Instant::now());
            let refusal = tries.get(number).unwrap_or_else(|| panic!("{name}: one try too many")).refusal();
            std::future::ready(match refusal {
                Some(status) => Err(status),
                None => Ok(Response::new(())),
            })
        });
        let result = call.await.result;

        let times = times.lock().clone();
        let (last, earlier) = tries.split_last().unwrap();
        assert_eq!(times.len(), tries.len(), "{name}");
        assert_eq!(*failed.lock(), earlier.iter().map(|one| endpoints[one.node].clone()).collect::<Vec<_>>(), "{name}");
        for (one, pair) in earlier.iter().zip(times.windows(2)) {
            let (least, most) = one.wait_ms.unwrap();
            let waited = (pair[1] - pair[0]).as_millis();
            assert!((least..=most + ROUNDING_MS).contains(&waited), "{name}: waited for {waited} ms");
        }
        match result {
            Ok(()) => assert_eq!((last.code.as_str(), client.inner.current.lock().address.clone()), ("OK", endpoints[last.node].clone())),
            Err(error) if last.reported.is_some() => assert_eq!(error.reason(), "OUTCOME_UNKNOWN", "{name}"),
            Err(error) => assert_eq!(error.api().map(|error| error.code), last.refusal().map(|status| status.code()), "{name}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn many_refused_calls_are_repeated_only_within_the_budget() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::with_endpoints([format!("http://{}", listener.local_addr().unwrap())]).unwrap();
    client.inner.answered.store(true, Ordering::Relaxed);
    let (tries, delay) = (Mutex::new(0), ErrorDetails::with_retry_info(Some(Duration::from_secs(1))));
    let refuse = |_, _| {
        *tries.lock() += 1;
        std::future::ready(Err::<Response<()>, _>(Status::with_error_details(Code::ResourceExhausted, "busy", delay.clone())))
    };
    let answers = futures::future::join_all((0..1_000).map(|_| client.call_about(About::START, (), refuse))).await;
    assert!(answers.iter().all(|answer| answer.result.as_ref().unwrap_err().api().unwrap().code == Code::ResourceExhausted));
    assert!((1_050..=1_350).contains(&*tries.lock()), "{} tries", tries.lock());
}
