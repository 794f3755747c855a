//! Answers `/readyz?replicas`: whether the replicas of this node vote and have caught up.
//!
//! Once that was so, it stays so until the process ends. Later moves of replicas take no copy away, and must not take the
//! node out of its load balancer.

use std::{
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorus_node_base::observe::readiness::Replicas;
use quorus_node_cluster::members;
use quorus_node_service::ServiceContext;
use tokio::time::Instant;

/// Pause between two log lines that say what the node waits for.
const MENTION_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct OwnReplicas {
    /// Weak, because parts of the context have readiness checks.
    context: Weak<ServiceContext>,
    were_settled: AtomicBool,
    mentioned: Mutex<Option<Instant>>,
}

impl OwnReplicas {
    pub(super) fn of(context: &Arc<ServiceContext>) -> Self {
        Self { context: Arc::downgrade(context), were_settled: AtomicBool::new(false), mentioned: Mutex::default() }
    }

    /// In a secure cluster, the sender of a probe does not get the reason.
    fn mention(&self, reason: &str) {
        let mut mentioned = self.mentioned.lock().unwrap_or_else(PoisonError::into_inner);
        if mentioned.is_none_or(|at| at.elapsed() >= MENTION_EVERY) {
            tracing::info!("is not ready for /readyz?replicas: {reason}");
            *mentioned = Some(Instant::now());
        }
    }
}

impl Replicas for OwnReplicas {
    fn wait_for(&self) -> Option<String> {
        if self.were_settled.load(Ordering::Relaxed) {
            return None;
        }
        let Some((context, cluster)) = self.context.upgrade().and_then(|context| Some((context.clone(), context.system.cluster()?))) else {
            return Some("the node stops".to_owned());
        };
        let replica = |group| context.host.group(group).map(|group| (group.status(), group.leader_committed()));
        let reason = members::unsettled(&cluster, context.node_id, replica);
        match &reason {
            Some(reason) => self.mention(reason),
            None => self.were_settled.store(true, Ordering::Relaxed),
        }
        reason
    }
}
