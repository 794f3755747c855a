//! Finds a node that works. A node that hangs still accepts connections and requests, but never
//! answers. Only a comparison with the other nodes shows that.
//!
//! A request can't be sent to two nodes at the same time, because it might take effect twice. So
//! the client first sends health checks, which change nothing, to one node shortly after the other.
//! The request then goes to the first node that reports that it serves. If a node does not answer a
//! request for long, the client repeats the health checks. It leaves the node if another one serves
//! and this one answers nothing.

use std::{future::Future, sync::atomic::Ordering, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::Client;
use crate::endpoint::Node;
use crate::{
    Error,
    health::{Health, shared_health},
    nodes::View,
};

/// Delay between the health checks of two nodes, when a client begins. Longer than an answer takes
/// within one continent, and too short for a person to notice.
const HEAD_START: Duration = Duration::from_millis(100);
/// Time limit for the first health checks. After it the client continues without their result,
/// because no node serves or all are slow.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// If a request has no answer after this time, the health checks are repeated. The node of the request is asked
/// first, and the other nodes this much later.
const SILENCE_MAX: Duration = Duration::from_millis(500);

impl Client {
    /// Chooses the first node of a client: one of its region, or else one that serves. Returns false if
    /// there was nothing to choose, because a node has answered already, or there is only one, or no
    /// health check succeeds in time. Fails if the endpoints belong to different clusters.
    pub(super) async fn choose_first_node(&self) -> Result<bool, Error> {
        let nodes = &self.inner.nodes;
        nodes.check_cluster().await?;
        nodes.learn_first().await;
        nodes.learn_if_due();
        let view = nodes.view();
        if view.nodes.len() < 2 || self.inner.answered.load(Ordering::Relaxed) || view.has_near() {
            return Ok(false);
        }
        let first = first_serving_of(&view, self.first_in(&view), HEAD_START);
        let Ok(Some(node)) = timeout(FIRST_CHECK_TIMEOUT, first).await else { return Ok(false) };
        self.note_answer_of(&view, node);
        Ok(true)
    }

    /// Waits for a node's answer to a request. If the node does not answer while another node
    /// serves, returns the index of the other node as an error. If the request `waits`, a late answer is usual. Then
    /// the nodes are checked only if this one answers no other request either.
    pub(super) async fn unless_silent<T>(
        &self,
        view: &View,
        node: usize,
        waits: bool,
        answer: impl Future<Output = T>,
    ) -> Result<T, usize> {
        if view.nodes.len() < 2 {
            return Ok(answer.await);
        }
        let first_serving = || async move {
            let silent_at = || view.nodes[node].answered_at().map(|at| at + SILENCE_MAX).filter(|at| waits && *at > Instant::now());
            while let Some(at) = silent_at() {
                sleep_until(at).await;
            }
            // Boxed, because few calls come this far, and callers have these futures on their stacks.
            Box::pin(unless_busy(&view.nodes[node], first_serving_of(view, node, SILENCE_MAX))).await
        };
        unless_other(node, answer, first_serving).await
    }
}

/// The result of a comparison, unless `node` has answered another request meanwhile. Then it is only busy, and any other
/// node would forward the request to it.
async fn unless_busy(node: &Node, comparison: impl Future<Output = Option<usize>>) -> Option<usize> {
    let began = Instant::now();
    comparison.await.filter(|_| node.answered_at().is_none_or(|at| at <= began))
}

/// Checks the health of the nodes, beginning with `first`. See [`first_serving`].
async fn first_serving_of(view: &View, first: usize, head_start: Duration) -> Option<usize> {
    let nodes = &view.nodes;
    let order = (0..nodes.len()).map(|step| (first + step) % nodes.len());
    first_serving(order, head_start, |index: usize| shared_health(nodes[index].clone())).await
}

/// Returns the first node that serves. If none does, returns one that answers health checks. The second node is asked
/// `head_start` after the first one, and each further one [`HEAD_START`] after the previous one. If a node reports
/// that it does not serve, the next one is asked at once.
async fn first_serving<F>(order: impl Iterator<Item = usize>, head_start: Duration, ask: impl Fn(usize) -> F) -> Option<usize>
where
    F: Future<Output = Health> + Send + 'static,
{
    let mut order = order.peekable();
    let mut pause = head_start;
    let mut asked = JoinSet::new();
    let mut answers = None;
    loop {
        if let Some(node) = order.next() {
            let health = ask(node);
            asked.spawn(async move { (node, health.await) });
        }
        tokio::select! {
            biased;
            said = asked.join_next() => match said {
                Some(Ok((node, Health::Serves))) => return Some(node),
                Some(Ok((node, Health::Answers))) => answers = answers.or(Some(node)),
                Some(Ok((_, Health::Gone)) | Err(_)) => {}
                None => return answers,
            },
            () = sleep(pause), if order.peek().is_some() => {}
        }
        pause = HEAD_START;
    }
}

/// Waits for the answer of `node`. Meanwhile checks again and again whether another node serves
/// while this one does not answer.
async fn unless_other<T, F>(node: usize, answer: impl Future<Output = T>, first_serving: impl Fn() -> F) -> Result<T, usize>
where
    F: Future<Output = Option<usize>>,
{
    let other = async {
        loop {
            sleep(SILENCE_MAX).await;
            if let Some(other) = first_serving().await.filter(|first| *first != node) {
                return other;
            }
        }
    };
    tokio::select! {
        biased;
        answer = answer => Ok(answer),
        other = other => Err(other),
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::BoxFuture};

    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    /// A health check that has a result after some time, or never.
    fn says(health: Option<Health>, after: Duration) -> BoxFuture<'static, Health> {
        async move {
            sleep(after).await;
            match health {
                Some(health) => health,
                None => std::future::pending().await,
            }
        }
        .boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_hangs_costs_a_head_start_and_no_more() {
        let begin = Instant::now();
        let ask = |node: usize| says((node > 0).then_some(Health::Serves), MS(5));
        assert_eq!(first_serving(0..3, HEAD_START, ask).await, Some(1));
        assert_eq!(begin.elapsed(), HEAD_START + MS(5));
    }

    /// For example if a whole region is cut off.
    #[tokio::test(start_paused = true)]
    async fn several_nodes_that_hang_cost_little_more_than_one() {
        let begin = Instant::now();
        let ask = |node: usize| says((node == 3).then_some(Health::Serves), MS(5));
        assert_eq!(first_serving(0..4, SILENCE_MAX, ask).await, Some(3));
        assert_eq!(begin.elapsed(), SILENCE_MAX + 2 * HEAD_START + MS(5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_gone_costs_nothing_and_one_that_is_late_can_still_win() {
        let begin = Instant::now();
        let ask = |node: usize| says(Some(if node == 0 { Health::Gone } else { Health::Serves }), MS(1));
        assert_eq!(first_serving(0..3, HEAD_START, ask).await, Some(1));
        assert_eq!(begin.elapsed(), MS(2));
        let ask = |node: usize| says(Some(Health::Serves), if node == 0 { MS(150) } else { MS(80) });
        assert_eq!(first_serving(0..3, HEAD_START, ask).await, Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn one_without_a_majority_is_taken_if_no_other_serves() {
        let ask = |node: usize| says(Some([Health::Answers, Health::Gone, Health::Serves][node]), MS(1));
        assert_eq!(first_serving(0..3, HEAD_START, ask).await, Some(2));
        assert_eq!(first_serving(0..2, HEAD_START, ask).await, Some(0));
        assert_eq!(first_serving(1..2, HEAD_START, ask).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_node_is_left_only_for_one_that_serves_sooner() {
        let begin = Instant::now();
        let left = unless_other(0, std::future::pending::<()>(), || async { Some(1) }).await;
        assert_eq!((left, begin.elapsed()), (Err(1), SILENCE_MAX));
        // The node serves, but the request itself takes long. The client must not leave it.
        let slow = sleep(60 * SILENCE_MAX);
        assert_eq!(unless_other(0, slow, || async { Some(0) }).await, Ok(()));
        assert_eq!(unless_other(0, sleep(60 * SILENCE_MAX), || async { None }).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_answers_other_requests_is_not_left() {
        let node = Node::parse("127.0.0.1:7401").unwrap();
        let comparison = |is_answering: bool| {
            let node = &node;
            async move {
                sleep(SILENCE_MAX).await;
                if is_answering {
                    node.note_answer();
                }
                Some(1)
            }
        };
        assert_eq!(unless_busy(&node, comparison(true)).await, None);
        assert_eq!(unless_busy(&node, comparison(false)).await, Some(1));
    }
}
