//! Asks a node whether it serves, and to which cluster it belongs.

use std::{error::Error as _, sync::Arc, time::Duration};

use quorus_proto::CLUSTER_METADATA;
use tokio::time::Instant;
use tonic::{Code, Request, metadata::MetadataMap};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use crate::{ApiError, endpoint::Node};

/// Result of a node's health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// The node can answer requests.
    Serves,
    /// The node answers health checks only: it has no majority, or is about to stop.
    Answers,
    /// The node can't be reached.
    Gone,
}

/// Checks the health of a node.
pub(crate) async fn health(node: Arc<Node>) -> Health {
    // With the id of the cluster, a node of another cluster refuses the health check.
    let mut request = Request::new(HealthCheckRequest::default());
    node.name_cluster(request.metadata_mut());
    let health = match HealthClient::new(node.channel()).check(request).await {
        Ok(answer) if answer.get_ref().status() == ServingStatus::Serving => Health::Serves,
        Ok(_) => Health::Answers,
        Err(status) => match ApiError::from(status) {
            error if error.from_transport => Health::Gone,
            // A server without a health service may still have the other services.
            error if error.code == Code::Unimplemented => Health::Serves,
            _ => Health::Answers,
        },
    };
    if health == Health::Serves {
        node.note_answer();
    }
    health
}

/// The id of a node's cluster. It is empty if the node names none, for example because it has not joined yet. `None` if the
/// node can't be reached.
pub(crate) async fn cluster_of(node: Arc<Node>) -> Option<String> {
    let named = |answer: &MetadataMap| answer.get(CLUSTER_METADATA).and_then(|id| id.to_str().ok()).unwrap_or_default().to_owned();
    // This request names no cluster, so that a node of any cluster answers it.
    match HealthClient::new(node.channel()).check(HealthCheckRequest::default()).await {
        Ok(answer) => Some(named(answer.metadata())),
        Err(status) => status.source().is_none().then(|| named(status.metadata())),
    }
}

/// Like [`health`], but callers share their checks. Each of thousands of waiting calls would send its own otherwise.
pub(crate) async fn shared_health(node: Arc<Node>) -> Health {
    /// A check that was answered this long ago still counts.
    const SHARED_FOR: Duration = Duration::from_millis(200);
    let mut last = node.last_health.lock().await;
    match *last {
        Some((at, health)) if health != Health::Gone && at.elapsed() < SHARED_FOR => health,
        _ => {
            let health = health(Arc::clone(&node)).await;
            *last = Some((Instant::now(), health));
            health
        }
    }
}
