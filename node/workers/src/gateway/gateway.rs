//! The gateway of a node: the registry of workers behind a lock, and one link to each node that may
//! lead shards.

use std::collections::BTreeMap;
use std::{collections::BTreeSet, io, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use quorus_node_base::{backlog::without_yield, observe::names, tasks::Vital};
use quorus_node_cluster::other_nodes;
use quorus_node_leader::dispatch::{Dispatcher, LeaseName, serve_link};
use quorus_node_state::system::{Marks, SystemStore};
use quorus_proto::{
    peer::{LinkHello, LinkRequest, LinkResponse, dispatch_service_client::DispatchServiceClient, link_request, link_response::Message},
    v1,
};
use quorus_raft::Peers;
use quorus_rules::Backoff;
use quorus_tasks::Tasks;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::{SessionView, StepLogs, WorkerRegistry, WorkerSender, drill::Drill, registry::WaitingLines, slot_gauges::SlotGauges};

/// Pause before a link is opened again. It doubles after each failure, up to the maximum.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(500);
/// How often the gateway looks for outcomes that no leader has acknowledged, and for waiting tasks
/// whose leader has no credits. It also updates the metrics of slots then.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A node that has lost its last shard has this long to return credits. After that, it counts as hanging.
const RETURNS_WITHIN: Duration = Duration::from_millis(200);
/// Pause between two signs of life to a worker that has asked for them. A task is one, too.
pub const ALIVE_EVERY: Duration = Duration::from_millis(400);

/// Why the built-in worker of a node takes no tasks. Broken links are no reason: a leader that can't reach it sends it none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The disk hangs, and that of another node does not. Attempts that have begun go on.
    DiskHangs,
    /// An operator has drained the node. Attempts are given back.
    Drained,
    /// The node is about to stop. Attempts are given back.
    Stopping,
}

/// The gateway. Cheap to clone.
#[derive(Clone)]
pub struct Gateway {
    node_id: u64,
    region: Arc<str>,
    registry: Arc<Mutex<WorkerRegistry>>,
    logs: StepLogs,
    marks: Marks,
    system: SystemStore,
    /// Each token ends the open link to a node.
    links: Arc<Mutex<BTreeMap<u64, CancellationToken>>>,
    obstacles: watch::Sender<BTreeSet<Obstacle>>,
    drill: Option<Drill>,
}

impl Gateway {
    /// A gateway without links. `region` is that of its node, or empty.
    pub fn new(node_id: u64, region: &str, system: &SystemStore, logs: StepLogs) -> Self {
        Self {
            node_id,
            region: region.into(),
            registry: Arc::new(Mutex::new(WorkerRegistry::in_region(region))),
            logs,
            marks: system.marks().clone(),
            system: system.clone(),
            links: Arc::default(),
            obstacles: watch::Sender::default(),
            drill: None,
        }
    }

    /// Lets all messages from and to workers pass through the drill that listens at `socket`.
    ///
    /// # Errors
    /// If no drill listens there.
    pub fn with_drill(self, socket: &Path) -> io::Result<Self> {
        let direct = self.clone();
        Ok(Self { drill: Some(Drill::connect(socket, move |session, message| direct.received(session, message))?), ..self })
    }

    /// Starts the links: in memory to this node's own dispatcher, by gRPC to the other nodes.
    /// Until the cluster is registered, `founders` are its nodes.
    pub fn start(&self, founders: &BTreeSet<u64>, dispatcher: Dispatcher, peers: &Arc<Peers>, tasks: &Tasks, stop: &CancellationToken) {
        self.link_to_self(dispatcher, tasks, stop);
        let (linking, peers, starter) = (self.clone(), peers.clone(), tasks.clone());
        other_nodes::follow(self.node_id, founders.clone(), &self.system, tasks, stop, move |node, stop| {
            let (gateway, peers) = (linking.clone(), peers.clone());
            starter.vital_graceful(Vital::Link, &stop.clone(), async move {
                stop.run_until_cancelled(gateway.link_to(node, peers)).await;
                gateway.registry.lock().link_down(node);
                gateway.links.lock().remove(&node);
            });
        });
        let reporter = self.clone();
        tasks.vital(Vital::GatewayTick, stop, async move {
            let mut gauges = SlotGauges::default();
            loop {
                tokio::time::sleep(LOOK_EVERY).await;
                let mut registry = reporter.registry.lock();
                registry.report_again();
                registry.meet_demand();
                gauges.update(registry.slots());
                registry.show_alive(ALIVE_EVERY - LOOK_EVERY / 2);
            }
        });
    }

    /// Registers the session of a worker whose stream has begun. Returns its number.
    pub fn open(&self, register: v1::RegisterWorker, worker: WorkerSender) -> u64 {
        let mut registry = self.registry.lock();
        let session = match &self.drill {
            None => registry.open(register, worker),
            Some(drill) => {
                let (sender, responses) = mpsc::unbounded_channel();
                let session = registry.open(register, sender);
                drill.open(session, responses, worker);
                session
            }
        };
        metrics::gauge!(names::WORKERS).set(registry.view().len() as f64);
        session
    }

    /// Closes the session of a worker whose stream has ended.
    pub fn close(&self, session: u64) {
        let mut registry = self.registry.lock();
        registry.close(session);
        metrics::gauge!(names::WORKERS).set(registry.view().len() as f64);
    }

    /// Handles a message from a worker.
    pub fn received(&self, session: u64, message: v1::work_request::Message) {
        use v1::work_request::Message;
        if let Some(drill) = &self.drill {
            return drill.received(session, message);
        }
        let mut registry = self.registry.lock();
        match message {
            // The stream's reader handles the first registration, and refuses a second one. It also unpacks batches.
            Message::Register(_) | Message::Batch(_) => {}
            Message::Heartbeat(mut heartbeat) => {
                for progress in &mut heartbeat.progress {
                    // Log lines stay on this node. The leader still gets the progress without them,
                    // because writing a line is a sign of progress.
                    let lines = std::mem::take(&mut progress.logs);
                    self.write(&progress.lease, registry.log_lines(session, &progress.lease, lines));
                }
                registry.heartbeat(session, heartbeat);
            }
            Message::Outcome(outcome) => registry.outcome(session, outcome),
            // A worker can change its capacity, up to the maximum that registrations have. With 0
            // it gets no new tasks.
            Message::Capacity(capacity) => registry.set_capacity(session, capacity.capacity.min(quorus_node_request::wire::CAPACITY_MAX)),
        }
    }

    /// Gives up the link to a node that does not answer, and opens a new one. The credits of that node are free at once.
    fn relink(&self, node: u64) {
        if let Some(link) = self.links.lock().get(&node) {
            link.cancel();
        }
    }

    /// Says whether an obstacle for the built-in worker exists now.
    pub fn set_obstacle(&self, obstacle: Obstacle, exists: bool) {
        self.obstacles.send_if_modified(|all| if exists { all.insert(obstacle) } else { all.remove(&obstacle) });
    }

    pub(crate) fn obstacles(&self) -> watch::Receiver<BTreeSet<Obstacle>> {
        self.obstacles.subscribe()
    }

    /// Asks every external worker to connect to another node, because this one is about to stop, or can't serve them.
    pub fn drain(&self) {
        self.registry.lock().drain();
    }

    /// Sets the names of the workers that operators have drained: these get no new tasks.
    pub fn set_drained(&self, names: BTreeSet<String>) {
        self.registry.lock().set_drained(names);
    }

    /// The region of this node; empty if it has none.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// The log lines that steps wrote on this node.
    pub fn logs(&self) -> &StepLogs {
        &self.logs
    }

    /// The sessions of connected workers, for operators.
    pub fn view(&self) -> Vec<SessionView> {
        self.registry.lock().view()
    }

    /// Writes log lines of an attempt.
    fn write(&self, lease: &Bytes, lines: Vec<v1::LogLine>) {
        if !lines.is_empty()
            && let Some(name) = LeaseName::decode(lease)
        {
            self.logs.append(name, lines);
        }
    }

    fn write_all(&self, waiting: WaitingLines) {
        waiting.into_iter().for_each(|(lease, lines)| self.write(&lease, lines));
    }

    fn link_to_self(&self, dispatcher: Dispatcher, tasks: &Tasks, stop: &CancellationToken) {
        let (requests, from_gateway) = mpsc::unbounded_channel();
        let (to_gateway, responses) = mpsc::unbounded_channel();
        let mut responses = without_yield(responses);
        tasks.vital(Vital::OwnDispatcher, stop, serve_link(dispatcher, without_yield(from_gateway), to_gateway));
        self.registry.lock().link_up(self.node_id, requests);
        let gateway = self.clone();
        tasks.vital(Vital::OwnLink, stop, async move {
            while let Some(response) = responses.next().await {
                gateway.handle(gateway.node_id, response);
            }
        });
    }

    async fn link_to(&self, node: u64, peers: Arc<Peers>) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let link = async {
                let (channel, replaced) = peers.channel_for_stream(node)?;
                let given_up = replaced.child_token();
                self.links.lock().insert(node, given_up.clone());
                given_up.run_until_cancelled(self.link_once(node, channel, &mut backoff)).await.unwrap_or(Ok(()))
            };
            if let Err(error) = link.await {
                tracing::debug!(node, %error, "the gateway can't link to the node's dispatcher");
            }
            self.registry.lock().link_down(node);
            tokio::time::sleep(backoff.failed()).await;
        }
    }

    async fn link_once(&self, node: u64, channel: Channel, backoff: &mut Backoff) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let mut client = DispatchServiceClient::new(channel)
            .max_decoding_message_size(quorus_node_request::wire::TASK_BYTES_MAX)
            .max_encoding_message_size(quorus_node_request::wire::LINK_BYTES_MAX);
        let (requests, receiver) = mpsc::unbounded_channel();
        let hello = link_request::Message::Hello(LinkHello { node_id: self.node_id });
        requests.send(LinkRequest { message: Some(hello) })?;
        let tell_mark = |mark| LinkRequest { message: Some(link_request::Message::Mark(mark)) };
        let requests_with_marks = self.marks.clone().announce(without_yield(receiver), tell_mark);
        let mut responses = client.link(requests_with_marks).await?.into_inner();
        backoff.reset();
        self.registry.lock().link_up(node, requests);
        while let Some(response) = responses.message().await? {
            self.handle(node, response);
        }
        Ok(())
    }

    /// A leader is often replaced because it hangs. Its link would look open for seconds, and its credits would be
    /// missing at the next leader.
    async fn relink_if_owing(self, node: u64) {
        tokio::time::sleep(RETURNS_WITHIN).await;
        if self.registry.lock().is_owed_by(node) {
            tracing::debug!(node, "a former leader does not return its credits");
            self.relink(node);
        }
    }

    fn handle(&self, node: u64, response: LinkResponse) {
        let Some(message) = response.message else { return };
        let mut registry = self.registry.lock();
        match message {
            Message::Push(push) => {
                push.task.iter().for_each(|task| self.logs.sends(task));
                let session = push.session;
                registry.push(node, push);
                if node != self.node_id {
                    registry.passed_on(session, self.node_id, || Some(self.system.cluster()?.nodes.get(&node)?.address.clone()));
                }
            }
            Message::Renewed(renewed) => self.write_all(registry.renewed(renewed)),
            Message::Outcome(reported) => self.write_all(registry.reported(reported)),
            Message::Cancel(cancel) => registry.cancel(cancel),
            Message::Refused(refused) => registry.refused(refused),
            Message::Answered(answered) => registry.answered(answered),
            Message::Returned(returned) => registry.returned(node, returned),
            Message::Demand(demand) => registry.demanded(node, demand),
            Message::Leading(leading) => {
                if let Some(deposed) = registry.leading(node, leading).filter(|deposed| *deposed != self.node_id) {
                    quorus_tasks::short("relink", self.clone().relink_if_owing(deposed));
                }
            }
            Message::Mark(mark) => self.marks.learn(mark),
        }
    }
}
