//! The nodes that a client or a worker can ask, in the order in which it prefers them.
//!
//! Without a region, these are the configured endpoints in their order. With a region, the nodes of
//! the cluster are learned from the cluster itself, again and again. First come those of the region
//! that serve, then the configured endpoints, then the others. So a node that joined is found, and one
//! that was removed is forgotten.
//!
//! Invariant: the configured endpoints are always among the nodes, so a client can still use them if no other
//! node answers.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorus_proto::v1::{ListNodesRequest, ListedNode, NodeState, cluster_service_client::ClusterServiceClient};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::Request;

use crate::{
    Connect, Error,
    credential::Credential,
    endpoint::Node,
    health::{Health, health},
    one_cluster::OneCluster,
    tls,
};

/// Label of a node with the name of its region.
const REGION: &str = "region";
/// How often the nodes are learned again.
const LEARN_EVERY: Duration = Duration::from_secs(30);
/// The same, if a node has failed since then.
const LEARN_AFTER_FAILURE: Duration = Duration::from_secs(3);
/// How long a first request waits for the nodes of its region to be known.
const FIRST_WITHIN: Duration = Duration::from_secs(2);
/// Time limit for one node to answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// Delay between asking two nodes for the list. Longer than an answer takes within one continent.
const HEAD_START: Duration = Duration::from_millis(100);

/// The nodes that a client or a worker can ask.
#[derive(Debug)]
pub(crate) struct Nodes {
    configured: Vec<Arc<Node>>,
    one_cluster: OneCluster,
    region: Option<String>,
    view: watch::Sender<Arc<View>>,
    /// Random, so that the clients of a region spread over its nodes.
    spread: u32,
    /// A node that served an earlier client of the region. It is asked first.
    remembered: Mutex<Option<Arc<Node>>>,
    /// When the client last began to learn the nodes.
    learned: Mutex<Option<Instant>>,
    /// True if a node has failed since then.
    has_failed: AtomicBool,
}

/// The nodes at one moment, in the order of preference.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) nodes: Vec<Arc<Node>>,
    /// How many of them, from the first on, are in the region and serve.
    near: usize,
}

impl View {
    /// Nodes of the region, followed by others. A node counts once.
    fn new(near: Vec<Arc<Node>>, others: impl IntoIterator<Item = Arc<Node>>) -> Self {
        let (count, mut nodes) = (near.len(), near);
        for node in others {
            if !nodes.iter().any(|known| Arc::ptr_eq(known, &node)) {
                nodes.push(node);
            }
        }
        Self { nodes, near: count }
    }

    /// True if nodes of the region are known that serve.
    pub(crate) fn has_near(&self) -> bool {
        self.near > 0
    }

    /// Index of a node.
    pub(crate) fn index_of(&self, node: &Arc<Node>) -> Option<usize> {
        self.nodes.iter().position(|known| Arc::ptr_eq(known, node))
    }

    /// The node at an address that a node has named.
    pub(crate) fn at(&self, address: &str) -> Option<&Arc<Node>> {
        fn host(address: &str) -> &str {
            address.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/')
        }
        self.nodes.iter().find(|node| host(&node.address) == host(address))
    }

    /// True if this node is as near as any.
    pub(crate) fn is_nearest(&self, node: &Arc<Node>) -> bool {
        self.index_of(node).is_some_and(|index| index < self.near || self.near == 0)
    }

    /// Index of the node to begin with: `last`, which answered last, unless nearer ones are known.
    pub(crate) fn begin_with(&self, last: &Arc<Node>) -> usize {
        self.index_of(last).filter(|_| self.is_nearest(last)).unwrap_or(0)
    }

    fn is_same(&self, other: &Self) -> bool {
        let same = |(one, other): (&Arc<Node>, &Arc<Node>)| Arc::ptr_eq(one, other);
        self.near == other.near && self.nodes.len() == other.nodes.len() && self.nodes.iter().zip(&other.nodes).all(same)
    }
}

impl Nodes {
    /// Checks the endpoints. An empty region means none.
    pub(crate) fn new(
        endpoints: &[String],
        region: Option<String>,
        connector: Option<Arc<dyn Connect>>,
        credential: &Credential,
    ) -> Result<Self, Error> {
        let nodes = Node::parse_all(endpoints)?;
        let connector = tls::connector(connector, nodes.iter().any(Node::is_encrypted))?;
        let reached = |node: Node| Arc::new(node.connected_by(connector.clone()).showing(credential.clone()));
        let configured: Vec<_> = nodes.into_iter().map(reached).collect();
        let region = region.filter(|region| !region.is_empty());
        Ok(Self {
            view: watch::Sender::new(Arc::new(View::new(Vec::new(), configured.iter().cloned()))),
            spread: if region.is_some() { rand::random() } else { 0 },
            configured,
            one_cluster: OneCluster::default(),
            region,
            remembered: Mutex::default(),
            learned: Mutex::default(),
            has_failed: AtomicBool::new(false),
        })
    }

    /// The first configured endpoint.
    pub(crate) fn first(&self) -> &Arc<Node> {
        &self.configured[0]
    }

    /// The nodes as they are known now.
    pub(crate) fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// Watches which nodes are known.
    pub(crate) fn views(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// True if there is a region. Then only its nodes are remembered.
    pub(crate) fn has_region(&self) -> bool {
        self.region.is_some()
    }

    /// Begins with the node that answered an earlier client. Returns it if it can be taken at once;
    /// with a region, it is checked first.
    pub(crate) fn remember(&self, address: &str) -> Option<Arc<Node>> {
        if self.has_region() {
            *self.remembered.lock() = self.node_at(&self.view(), address);
            return None;
        }
        self.configured.iter().find(|node| node.address == address).cloned()
    }

    /// Records that a node has failed, so that the nodes are learned again soon.
    pub(crate) fn note_failure(&self, node: &Node) {
        node.note_failure();
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Fails if the configured endpoints belong to different clusters.
    pub(crate) async fn check_cluster(&self) -> Result<(), Error> {
        self.one_cluster.check(&self.configured).await
    }

    /// Before the first request: learns which nodes are in the region. Returns at once if there is no
    /// region, or if they were learned before.
    pub(crate) async fn learn_first(&self) {
        let is_first = self.has_region() && self.learned.lock().is_none();
        if !is_first {
            return;
        }
        self.begin_learning();
        let remembered = self.remembered.lock().take();
        if let Some(node) = remembered
            && serves(Arc::clone(&node)).await
        {
            self.publish(View::new(vec![node], self.configured.iter().cloned()));
            return;
        }
        // If it takes longer, the request goes to a configured endpoint.
        let _late = timeout(FIRST_WITHIN, self.learn()).await;
    }

    /// Learns the nodes again in the background, if it is time.
    pub(crate) fn learn_if_due(self: &Arc<Self>) {
        if self.is_due() {
            self.begin_learning();
            let nodes = Arc::clone(self);
            tokio::spawn(async move { nodes.learn().await });
        }
    }

    /// Learns the nodes whenever it is time, until the future is dropped.
    pub(crate) async fn keep_learning(&self) -> Infallible {
        if !self.has_region() {
            std::future::pending::<()>().await;
        }
        loop {
            sleep(LEARN_AFTER_FAILURE).await;
            if self.is_due() {
                self.begin_learning();
                self.learn().await;
            }
        }
    }

    fn is_due(&self) -> bool {
        let pause = if self.has_failed.load(Ordering::Relaxed) { LEARN_AFTER_FAILURE } else { LEARN_EVERY };
        self.has_region() && self.learned.lock().is_none_or(|learned| learned.elapsed() >= pause)
    }

    fn begin_learning(&self) {
        *self.learned.lock() = Some(Instant::now());
        self.has_failed.store(false, Ordering::Relaxed);
    }

    async fn learn(&self) {
        if let Some(listed) = self.ask().await {
            let view = self.arrange(listed).await;
            self.publish(view);
        }
    }

    fn publish(&self, view: View) {
        self.view.send_if_modified(|known| {
            let differs = !known.is_same(&view);
            if differs {
                *known = Arc::new(view);
            }
            differs
        });
    }

    /// Asks for the list of nodes: one node after the other, until one answers.
    async fn ask(&self) -> Option<Vec<ListedNode>> {
        let mut asked = JoinSet::new();
        for (place, node) in (0_u32..).zip(self.view().nodes.iter().cloned()) {
            asked.spawn(async move {
                sleep(HEAD_START * place).await;
                let mut request = Request::new(ListNodesRequest {});
                node.identify(request.metadata_mut()).ok()?;
                let mut service = ClusterServiceClient::new(node.channel());
                let answer = timeout(ANSWERS_WITHIN, service.list_nodes(request)).await.ok()?.ok()?;
                node.learn_cluster(answer.metadata());
                Some(answer.into_inner().nodes).filter(|nodes| !nodes.is_empty())
            });
        }
        while let Some(answer) = asked.join_next().await {
            if let Ok(Some(nodes)) = answer {
                return Some(nodes);
            }
        }
        None
    }

    /// Sorts the listed nodes, and checks which of the region serve.
    async fn arrange(&self, listed: Vec<ListedNode>) -> View {
        let before = self.view();
        let (mut own, mut others) = (Vec::new(), Vec::new());
        for listed in listed {
            let Some(node) = self.node_at(&before, &listed.address) else { continue };
            let may_serve = listed.answers && !matches!(listed.state(), NodeState::Drained | NodeState::Removing);
            let is_own = listed.labels.get(REGION) == self.region.as_ref();
            if may_serve && is_own { own.push(node) } else { others.push(node) }
        }
        let mut checks = JoinSet::new();
        for (place, node) in own.iter().cloned().enumerate() {
            checks.spawn(async move { (place, serves(node).await) });
        }
        let mut serving = vec![false; own.len()];
        while let Some(checked) = checks.join_next().await {
            if let Ok((place, serves)) = checked {
                serving[place] = serves;
            }
        }
        let mut near = Vec::new();
        for (node, serves) in own.into_iter().zip(serving) {
            if serves { near.push(node) } else { others.push(node) }
        }
        if !near.is_empty() {
            let by = usize::try_from(self.spread).unwrap_or(0) % near.len();
            near.rotate_left(by);
        }
        View::new(near, self.configured.iter().cloned().chain(others))
    }

    /// The node at an address. It keeps its connection if it was known before.
    fn node_at(&self, before: &View, address: &str) -> Option<Arc<Node>> {
        let node = self.first().neighbour(address).ok()?;
        let known = before.nodes.iter().find(|known| known.address == node.address);
        Some(known.cloned().unwrap_or_else(|| Arc::new(node)))
    }
}

/// The region that is set for all clients and workers of this process.
pub(crate) fn region_from_environment() -> Option<String> {
    std::env::var("QUORUS_REGION").ok().filter(|region| !region.is_empty())
}

async fn serves(node: Arc<Node>) -> bool {
    matches!(timeout(ANSWERS_WITHIN, health(node)).await, Ok(Health::Serves))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(region: &str) -> Nodes {
        let endpoints = ["n1:7401", "n2:7401"].map(str::to_owned);
        Nodes::new(&endpoints, Some(region.to_owned()), None, &Credential::None).unwrap()
    }

    fn addresses(view: &View) -> Vec<&str> {
        view.nodes.iter().map(|node| node.address.trim_start_matches("http://")).collect()
    }

    #[tokio::test]
    async fn configured_endpoints_stay_and_others_are_forgotten() {
        let nodes = nodes("eu");
        let listed = |address: &str| ListedNode { address: address.to_owned(), ..ListedNode::default() };
        let view = nodes.arrange(vec![listed("n2:7401"), listed("n3:7401")]).await;
        assert_eq!(addresses(&view), ["n1:7401", "n2:7401", "n3:7401"]);
        nodes.publish(view);
        let before = nodes.view();
        let view = nodes.arrange(vec![listed("n4:7401"), listed("no address")]).await;
        assert_eq!(addresses(&view), ["n1:7401", "n2:7401", "n4:7401"]);
        assert!(Arc::ptr_eq(&view.nodes[1], &before.nodes[1]), "its connection is kept");
    }

    #[test]
    fn a_client_stays_where_it_is_unless_a_nearer_node_is_known() {
        let nodes = nodes("");
        assert!(!nodes.has_region());
        let view = nodes.view();
        let [one, two] = &view.nodes[..] else { panic!("{view:?}") };
        assert_eq!((view.begin_with(one), view.begin_with(two)), (0, 1));
        let near = View::new(vec![two.clone()], [one.clone(), two.clone()]);
        assert_eq!(addresses(&near), ["n2:7401", "n1:7401"]);
        assert_eq!((near.begin_with(one), near.begin_with(two)), (0, 0));
        assert!(near.is_nearest(two) && !near.is_nearest(one));
    }
}
