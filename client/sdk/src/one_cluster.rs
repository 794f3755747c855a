//! Checks that the endpoints of a client or a worker belong to one cluster.
//!
//! A node that is started on an empty folder makes a cluster of its own. Work that is sent there is accepted, and is lost
//! for the real cluster. A client can't tell which of the two is meant, so it refuses to go on.
//!
//! All endpoints are asked once, before the first call. An answer that comes too late for that call counts for the next
//! ones. While endpoints differ, each call asks them again, so a client recovers when the wrong node was stopped.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::mpsc::unbounded_channel,
    time::{Instant, timeout, timeout_at},
};

use crate::{ApiError, Error, endpoint::Node, health::cluster_of};

/// How long a call waits for the first answer of any endpoint.
const FIRST_WITHIN: Duration = Duration::from_secs(2);
/// How long it then waits for the other endpoints. This is what a silent endpoint costs.
const OTHERS_WITHIN: Duration = Duration::from_millis(200);
/// An endpoint that takes longer counts as gone.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// What the endpoints have said about their clusters.
#[derive(Debug, Default)]
pub(crate) struct OneCluster(Arc<Mutex<Said>>);

#[derive(Debug, Default)]
struct Said {
    /// The id of the cluster, by address. Nodes that name none are left out.
    clusters: BTreeMap<String, String>,
    /// True once a call has waited for the endpoints, and one of them has answered.
    is_checked: bool,
}

impl Said {
    fn agree(&self) -> bool {
        self.clusters.values().min() == self.clusters.values().max()
    }

    fn is_settled(&self) -> bool {
        self.is_checked && self.agree()
    }

    fn error(&self) -> Error {
        let mut by_cluster = BTreeMap::<&str, Vec<&str>>::new();
        for (address, cluster) in &self.clusters {
            by_cluster.entry(cluster).or_default().push(address);
        }
        let parts: Vec<_> =
            by_cluster.iter().map(|(cluster, addresses)| format!("{} to cluster {cluster}", addresses.join(", "))).collect();
        Box::new(ApiError::two_clusters(&parts.join("; "))).into()
    }
}

impl OneCluster {
    /// Fails if the endpoints belong to different clusters. Sends nothing once they have agreed.
    pub(crate) async fn check(&self, endpoints: &[Arc<Node>]) -> Result<(), Error> {
        if endpoints.len() < 2 || self.0.lock().is_settled() {
            return Ok(());
        }
        let asks = endpoints.iter().map(|node| (node.address.clone(), cluster_of(Arc::clone(node)))).collect();
        // Boxed, so that it does not enlarge the future of each call.
        Box::pin(self.compare(asks)).await
    }

    /// `asks` has a future for each address, with the result of [`cluster_of`].
    async fn compare<F>(&self, asks: Vec<(String, F)>) -> Result<(), Error>
    where
        F: Future<Output = Option<String>> + Send + 'static,
    {
        let (answered, mut answers) = unbounded_channel();
        for (address, ask) in asks {
            let (said, answered) = (Arc::clone(&self.0), answered.clone());
            tokio::spawn(async move {
                let answer = timeout(ANSWERS_WITHIN, ask).await.ok().flatten();
                let has_answered = answer.is_some();
                match answer.filter(|cluster| !cluster.is_empty()) {
                    Some(cluster) => said.lock().clusters.insert(address, cluster),
                    None => said.lock().clusters.remove(&address),
                };
                if has_answered {
                    // This fails if the call has stopped waiting.
                    answered.send(()).ok();
                }
            });
        }
        drop(answered);
        let (mut until, mut has_answer) = (Instant::now() + FIRST_WITHIN, false);
        while let Ok(Some(())) = timeout_at(until, answers.recv()).await {
            (until, has_answer) = (until.min(Instant::now() + OTHERS_WITHIN), true);
        }
        let mut said = self.0.lock();
        said.is_checked |= has_answer;
        if said.agree() { Ok(()) } else { Err(said.error()) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const NEVER: u64 = 3_600_000;

    /// Compares endpoints that name a cluster after some milliseconds, or can't be reached. Also returns how long that took.
    async fn compare(check: &OneCluster, endpoints: &[(Option<&'static str>, u64)]) -> (Result<(), Error>, Duration) {
        let ask = |(cluster, after): (Option<&'static str>, u64)| async move {
            sleep(Duration::from_millis(after)).await;
            cluster.map(str::to_owned)
        };
        let asks = (1..).zip(endpoints).map(|(number, endpoint): (u32, _)| (format!("n{number}"), ask(*endpoint))).collect();
        let began = Instant::now();
        (check.compare(asks).await, began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn two_clusters_are_refused_until_the_wrong_node_is_gone() {
        let check = OneCluster::default();
        let error = compare(&check, &[(Some("new"), 1), (Some("real"), 20), (Some("real"), 30)]).await.0.unwrap_err();
        assert!(error.to_string().contains("n1 to cluster new; n2, n3 to cluster real"), "{error}");
        assert!(error.is_unsent() && !check.0.lock().is_settled());
        compare(&check, &[(None, 1), (Some("real"), 20), (Some(""), 30)]).await.0.unwrap();
        assert!(check.0.lock().is_settled());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_endpoint_costs_little_and_a_dead_one_nothing() {
        let first = Duration::from_millis(10);
        for (other, costs) in [((Some("real"), NEVER), OTHERS_WITHIN), ((None, 1), Duration::ZERO)] {
            let (result, took) = compare(&OneCluster::default(), &[other, (Some("real"), 10)]).await;
            assert_eq!((result.is_ok(), took), (true, first + costs));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_counts_for_the_next_calls() {
        let (check, endpoints) = (OneCluster::default(), [(Some("new"), 1), (Some("real"), 900)]);
        compare(&check, &endpoints).await.0.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(!check.0.lock().is_settled());
        compare(&check, &endpoints).await.0.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn endpoints_are_asked_again_if_none_has_answered() {
        let check = OneCluster::default();
        compare(&check, &[(None, 1), (None, 1)]).await.0.unwrap();
        assert!(!check.0.lock().is_settled());
    }
}
