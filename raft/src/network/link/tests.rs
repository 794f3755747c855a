//! Tests of a lane whose address leads to another server.

use std::{
    future::ready,
    sync::atomic::{AtomicUsize, Ordering},
};

use hyper_util::rt::TokioIo;
use tonic::{
    service::Routes,
    transport::{Channel, Endpoint, Server, Uri},
};

use super::*;
use crate::Net;

/// Connects to a server that has no services, and counts the connections.
struct Elsewhere(Arc<AtomicUsize>);

impl Net for Elsewhere {
    fn address(&self, _node: NodeId) -> Option<String> {
        Some("node-2:1".to_owned())
    }

    fn channel(&self, endpoint: Endpoint) -> Channel {
        let connections = Arc::clone(&self.0);
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            connections.fetch_add(1, Ordering::Relaxed);
            let (here, there) = tokio::io::duplex(1 << 16);
            let incoming = futures::StreamExt::chain(futures::stream::iter([Ok::<_, std::io::Error>(there)]), futures::stream::pending());
            tokio::spawn(Server::builder().add_routes(Routes::default()).serve_with_incoming(incoming));
            ready(Ok::<_, std::io::Error>(TokioIo::new(here)))
        }))
    }
}

#[tokio::test(start_paused = true)]
async fn a_lane_that_was_refused_uses_a_new_connection() {
    let connections = Arc::<AtomicUsize>::default();
    let peers = Arc::new(Peers::new(Arc::new(Elsewhere(Arc::clone(&connections)))));
    let link = Links::new(1, "test".to_owned(), OPEN_TIMEOUT, peers).get(2, Lane::Control);
    for tries in 1..=3 {
        let answer = link.call(Target { group: 1, replica: 2 }, Call::Vote(Default::default()), Instant::now() + OPEN_TIMEOUT).await;
        assert!(matches!(answer, Err(CallError::Unreachable(_))), "{answer:?}");
        assert_eq!(connections.load(Ordering::Relaxed), tries);
        tokio::time::sleep(BACKOFF_MAX).await;
    }
}
