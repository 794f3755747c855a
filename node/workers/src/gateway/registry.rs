//! The gateway's registry of workers: their streams, the leases that each holds, and the credits
//! that each leader has for them.
//!
//! A worker's capacity is the number of its slots. The gateway grants it to leaders as credits: one
//! credit lets a leader fill one slot. Most tasks take one slot; [`turns`] is about the others.
//!
//! Invariants for each session:
//! - `unspent credits of all leaders + slots of tasks being executed <= capacity`, so that two leaders can't
//!   use the same capacity. Only tasks that are delivered again may exceed it.
//! - `held` has a lease from the time its task is sent to the worker until its outcome is
//!   acknowledged.
//! - The credit of a finished task goes to the leader that the outcome is reported to, so that the
//!   steps of a chain stay with one worker. But if tasks wait at a leader without any credit, it
//!   gets a credit of another leader. Leaders take turns.
//!
//! The registry sends messages through channels. It does not wait, and has no lock.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use quorus_node_leader::dispatch::{LeaseName, Selectors};
use quorus_node_request::wire::errors::reason;
use quorus_proto::{
    peer::{self, LinkRequest, link_request::Message},
    v1::{self, WorkResponse, work_response},
};
use tokio::{sync::mpsc::UnboundedSender, time::Instant};
use tonic::Status;

mod better_node;
mod claims;
mod credits;
mod renew;
mod session;
mod task;
mod turns;

pub use session::SessionView;
use session::{Held, Session};

/// Sends messages to a worker. The channel has no bound of its own: the worker's capacity and its
/// requests limit how many messages are in it.
pub type WorkerSender = UnboundedSender<Result<WorkResponse, Status>>;
/// Sends messages to a leader.
pub type LeaderSender = UnboundedSender<LinkRequest>;

/// Log lines that can be written, now that a leader has confirmed who holds their leases.
pub(crate) type WaitingLines = Vec<(Bytes, Vec<v1::LogLine>)>;

/// Number of tasks that wait at a leader: by queue, then by the labels that the worker must have, the slots that
/// each task takes, and their type.
type Demands = BTreeMap<String, BTreeMap<(Selectors, u32, String), u32>>;

/// Why an outcome is refused if the worker's key is for other namespaces.
const NOT_ITS_NAMESPACE: &str = "the key of the worker is not for the namespace of this step";

/// An outcome is reported again if no leader has acknowledged it within this time.
const REPORT_AGAIN: Duration = Duration::from_secs(2);

/// The registry of workers.
#[derive(Default)]
pub struct WorkerRegistry {
    sessions: BTreeMap<u64, Session>,
    sessions_opened: u64,
    links: BTreeMap<u64, LeaderSender>,
    leaders: BTreeMap<u32, (u64, u64)>,
    demand: BTreeMap<u64, Demands>,
    /// True if `demand` has tasks that take several slots.
    has_large_demand: bool,
    drained: BTreeSet<String>,
    /// The region of this node. It counts for workers that name none.
    region: String,
    /// The outcome that the leader of each shard has acknowledged last.
    acknowledged: BTreeMap<u32, Acknowledged>,
}

struct Acknowledged {
    reported: Instant,
    at: Instant,
}

impl WorkerRegistry {
    /// An empty registry on a node in this region.
    pub fn in_region(region: &str) -> Self {
        Self { region: region.to_owned(), ..Self::default() }
    }

    // --- Messages from workers.

    /// Adds a session for a worker's new stream. Returns the session's number.
    pub fn open(&mut self, register: v1::RegisterWorker, worker: WorkerSender) -> u64 {
        self.sessions_opened += 1;
        let id = self.sessions_opened;
        let leases = register.held.clone();
        let mut session = Session {
            capacity: register.capacity,
            drained: self.drained.contains(&register.name),
            since: Instant::now(),
            alive_at: Instant::now(),
            region: register.labels.get(quorus_proto::REGION_LABEL).unwrap_or(&self.region).clone(),
            register,
            held: BTreeMap::new(),
            claims: claims::Claims::default(),
            executing: BTreeMap::new(),
            idle: BTreeMap::new(),
            recalled: BTreeMap::new(),
            last_granted: 0,
            turn: 0,
            passed_on: better_node::PassedOn::default(),
            worker,
        };
        for lease in leases {
            session.claims.add(lease.clone());
            let slots = LeaseName::decode(&lease).map_or(1, |name| name.slots);
            session.hold(lease, Held::Executing { by: None, slots });
        }
        for link in self.links.values() {
            link.send(session.opened(id, 0)).ok();
        }
        self.sessions.insert(id, session);
        self.distribute(id);
        id
    }

    /// Removes the session of a worker whose stream has ended.
    pub fn close(&mut self, id: u64) {
        if self.sessions.remove(&id).is_some() {
            self.tell_all(&Message::SessionClosed(peer::SessionClosed { session: id }));
        }
    }

    /// Changes how many slots a worker offers.
    pub fn set_capacity(&mut self, id: u64, capacity: u32) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.capacity = capacity;
        // Leaders must not keep credits for a task that has become too large for the worker.
        if capacity > 0 && std::mem::replace(&mut session.register.capacity, capacity) != capacity {
            for link in self.links.values() {
                link.send(session.opened(id, 0)).ok();
            }
        }
        self.distribute(id);
        self.shrink(id);
    }

    /// Sets the names of the workers that operators have drained: these get no new tasks.
    pub fn set_drained(&mut self, names: BTreeSet<String>) {
        self.drained = names;
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            let drained = self.drained.contains(&session.register.name);
            if drained != session.drained {
                session.drained = drained;
                self.distribute(id);
                self.shrink(id);
            }
        }
    }

    /// Takes log lines of an attempt. Returns those that can be written now. If no leader has confirmed
    /// yet that the worker of this session holds the lease, the lines wait for a leader's answer.
    pub fn log_lines(&mut self, id: u64, lease: &Bytes, lines: Vec<v1::LogLine>) -> Vec<v1::LogLine> {
        let session = self.sessions.get_mut(&id).filter(|session| !lines.is_empty() && session.held.contains_key(lease));
        session.map(|session| session.claims.pass(lease, lines)).unwrap_or_default()
    }

    /// Forwards an outcome to the leader of its shard. If no leader is known, the outcome is kept
    /// until one is.
    pub fn outcome(&mut self, id: u64, outcome: v1::TaskOutcome) {
        let shard = LeaseName::decode_shard(&outcome.lease);
        let leader = shard.and_then(|shard| self.leader_of_shard(shard));
        let takes_turns = self.takes_turns(id);
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let refusal = match shard {
            None => Some((reason::INVALID_ARGUMENT, "this is not the name of a lease")),
            Some(_) if session.is_foreign(&outcome.lease) => Some((reason::STALE_LEASE, NOT_ITS_NAMESPACE)),
            Some(_) => None,
        };
        if let Some((reason, message)) = refusal {
            let ack = v1::OutcomeAck { lease: outcome.lease, accepted: false, reason: reason.to_owned(), message: message.to_owned() };
            send(&session.worker, work_response::Message::OutcomeAck(ack));
            return;
        }
        let known = session.hold(outcome.lease.clone(), Held::Reported { outcome: outcome.clone(), at: Instant::now() });
        if known.is_none() {
            session.claims.add(outcome.lease.clone());
        }
        let slots = match known {
            None => 1,
            Some(Held::Executing { slots, .. }) => slots,
            Some(Held::Reported { .. }) => 0,
        };
        if let Some(Held::Executing { by: Some(by), .. }) = known
            && (takes_turns || leader != Some(by))
        {
            // This leader was asked to return the credit of this task. But now the outcome frees
            // the credit at another leader, so don't wait for the return.
            session.recalled.remove(&by);
        }
        // The finished task frees its slots, unless the worker's other tasks still fill its capacity.
        let credits = if takes_turns { 0 } else { slots.min(u32::try_from(session.free()).unwrap_or(0)) };
        let Some(leader) = leader else { return self.distribute(id) };
        if credits > 0 {
            *session.idle.entry(leader).or_default() += credits;
        }
        if takes_turns {
            self.distribute(id);
        } else if credits > 1 {
            self.tell(leader, Message::Grant(peer::GrantCredits { session: id, credits }));
        }
        self.tell(leader, Message::Outcome(peer::ReportOutcome { session: id, outcome: Some(outcome), credit: credits == 1 }));
    }

    /// Reports outcomes again that no leader has acknowledged in time, unless their leader is still answering earlier ones.
    /// Such a leader is busy, and each repetition would make it slower.
    pub fn report_again(&mut self) {
        let now = Instant::now();
        let waits_its_turn = |lease: &Bytes, reported: Instant| {
            let last = LeaseName::decode_shard(lease).and_then(|shard| self.acknowledged.get(&shard));
            last.is_some_and(|last| last.reported <= reported && now < last.at + REPORT_AGAIN)
        };
        let mut late = Vec::new();
        for (id, session) in &mut self.sessions {
            for (lease, held) in &mut session.held {
                if let Held::Reported { outcome, at } = held
                    && now >= *at + REPORT_AGAIN
                    && !waits_its_turn(lease, *at)
                {
                    *at = now;
                    late.push((*id, lease.clone(), outcome.clone()));
                }
            }
        }
        for (session, lease, outcome) in late {
            if let Some(leader) = self.leader_of(&lease) {
                self.tell(leader, Message::Outcome(peer::ReportOutcome { session, outcome: Some(outcome), credit: false }));
            }
        }
    }

    // --- Messages from leaders.

    /// Adds a link to a node, and reports all worker sessions there.
    pub fn link_up(&mut self, node: u64, link: LeaderSender) {
        self.link_down(node);
        for (id, session) in &self.sessions {
            link.send(session.opened(*id, 0)).ok();
        }
        self.links.insert(node, link);
        self.distribute_all();
        self.even_out_all();
    }

    /// Removes the link to a node. The worker credits that the node had are free again.
    pub fn link_down(&mut self, node: u64) {
        if self.links.remove(&node).is_none() {
            return;
        }
        self.demand.remove(&node);
        self.note_large_demand();
        self.leaders.retain(|_, (_, leader)| *leader != node);
        for session in self.sessions.values_mut() {
            session.idle.remove(&node);
            session.recalled.remove(&node);
            for held in session.held.values_mut() {
                if let Held::Executing { by, .. } = held {
                    by.take_if(|by| *by == node);
                }
            }
            let orphaned = session.executing.remove(&Some(node)).unwrap_or(0);
            *session.executing.entry(None).or_default() += orphaned;
        }
        self.distribute_all();
    }

    /// Records that a node leads a shard. Reports all worker sessions there, and the shard's outcomes that no leader
    /// has acknowledged. Returns the node that led the shard before, if it leads none any more.
    pub fn leading(&mut self, node: u64, leading: peer::Leading) -> Option<u64> {
        if self.leaders.get(&leading.shard).is_some_and(|(term, _)| *term > leading.term) {
            return None;
        }
        let before = self.leading_nodes();
        let former = self.leaders.insert(leading.shard, (leading.term, node)).map(|(_, former)| former);
        let after = self.leading_nodes();
        if after != before {
            self.even_out_all();
        }
        let link = self.links.get(&node).cloned()?;
        for (id, session) in &mut self.sessions {
            link.send(session.opened(*id, leading.shard)).ok();
            for (lease, held) in &mut session.held {
                if let Held::Reported { outcome, at } = held
                    && LeaseName::decode_shard(lease) == Some(leading.shard)
                {
                    *at = Instant::now();
                    let report = peer::ReportOutcome { session: *id, outcome: Some(outcome.clone()), credit: false };
                    link.send(LinkRequest { message: Some(Message::Outcome(report)) }).ok();
                }
            }
        }
        former.filter(|former| !after.contains(former))
    }

    /// True if a node leads no shard, and still has unspent credits.
    pub fn is_owed_by(&self, node: u64) -> bool {
        !self.leading_nodes().contains(&node) && self.sessions.values().any(|session| session.idle.get(&node).is_some_and(|idle| *idle > 0))
    }

    /// Forwards a task from a leader to its worker.
    pub fn push(&mut self, node: u64, push: peer::PushTask) {
        self.end_turn(push.session, node);
        let Some(session) = self.sessions.get_mut(&push.session) else { return };
        let slots = push.task.as_ref().map_or(1, |task| task.slots.max(1));
        if !push.again
            && let Some(idle) = session.idle.get_mut(&node)
        {
            *idle = idle.saturating_sub(slots);
        }
        let Some(task) = push.task else { return };
        if matches!(session.held.get(&task.lease), Some(Held::Reported { .. })) {
            return;
        }
        session.claims.remove(&task.lease);
        session.hold(task.lease.clone(), Held::Executing { by: Some(node), slots });
        session.alive_at = Instant::now();
        for message in task::messages(task, session.register.max_message_bytes) {
            send(&session.worker, message);
        }
        self.shrink(push.session);
    }

    /// Forwards a leader's answer to a heartbeat. Returns the log lines that have waited for it.
    pub fn renewed(&mut self, renewed: peer::RenewedLeases) -> WaitingLines {
        let Some(session) = self.sessions.get_mut(&renewed.session) else { return Vec::new() };
        let confirmed = renewed.renewed.iter().map(|lease| (lease.clone(), session.claims.remove(lease)));
        let lines = confirmed.filter(|(_, lines)| !lines.is_empty()).collect();
        for lease in &renewed.lost {
            if let Some(Held::Executing { by: Some(by), .. }) = session.let_go(lease) {
                session.recalled.remove(&by);
            }
        }
        let any_lost = !renewed.lost.is_empty();
        let ack = v1::HeartbeatAck { id: renewed.heartbeat_id, renewed: renewed.renewed, lost: renewed.lost };
        send(&session.worker, work_response::Message::HeartbeatAck(ack));
        if any_lost {
            self.distribute(renewed.session);
        }
        lines
    }

    /// Forwards a leader's answer to an outcome. Returns the log lines that have waited for it.
    pub fn reported(&mut self, reported: peer::ReportedOutcome) -> WaitingLines {
        let Some(ack) = reported.ack else { return Vec::new() };
        let Some(session) = self.sessions.get_mut(&reported.session) else { return Vec::new() };
        let mut lines = vec![(ack.lease.clone(), session.claims.remove(&ack.lease))];
        lines.retain(|(_, lines)| ack.accepted && !lines.is_empty());
        if let Some(Held::Reported { at: reported, .. }) = session.let_go(&ack.lease)
            && let Some(shard) = LeaseName::decode_shard(&ack.lease)
        {
            self.acknowledged.insert(shard, Acknowledged { reported, at: Instant::now() });
        }
        send(&session.worker, work_response::Message::OutcomeAck(ack));
        lines
    }

    /// Forwards a leader's request to stop an attempt.
    pub fn cancel(&mut self, cancel: peer::CancelPushed) {
        let Some(session) = self.sessions.get(&cancel.session) else { return };
        if let Some(cancel) = cancel.cancel {
            send(&session.worker, work_response::Message::Cancel(cancel));
        }
    }

    /// Forwards a leader's answer to a poll, if the worker can take it. Otherwise the function gets the entries with its next attempt.
    pub fn answered(&self, answered: peer::AnsweredPoll) {
        if let Some((session, answer)) = self.sessions.get(&answered.session).zip(answered.answer)
            && task::fits(&answer, session.register.max_message_bytes)
        {
            send(&session.worker, work_response::Message::Journal(answer));
        }
    }

    /// Forwards a leader's refusal of a checkpoint.
    pub fn refused(&self, refused: peer::RefusedCheckpoint) {
        if let Some((session, refusal)) = self.sessions.get(&refused.session).zip(refused.refusal) {
            send(&session.worker, work_response::Message::CheckpointRefused(refusal));
        }
    }

    /// Takes back worker credits that a leader returns.
    pub fn returned(&mut self, node: u64, returned: peer::ReturnCredits) {
        let Some(session) = self.sessions.get_mut(&returned.session) else { return };
        // The leader may have returned only unspent credits. It returns the remaining ones when the
        // tasks that use them have ended.
        if let Some(recalled) = session.recalled.get_mut(&node) {
            *recalled = recalled.saturating_sub(returned.credits);
            if *recalled == 0 {
                session.recalled.remove(&node);
            }
        }
        if let Some(idle) = session.idle.get_mut(&node) {
            *idle = idle.saturating_sub(returned.credits);
        }
        self.distribute(returned.session);
        // The capacity may have fallen while this recall was under way.
        self.shrink(returned.session);
    }

    /// Records how many tasks wait at a leader.
    pub fn demanded(&mut self, node: u64, demand: peer::Demand) {
        let demands = self.demand.entry(node).or_default();
        let slots = demand.slots.max(1);
        let key = (Selectors::from(demand.selectors), slots, demand.task_type);
        if demand.waiting > 0 {
            demands.entry(demand.queue).or_default().insert(key, demand.waiting);
        } else if let Some(of_queue) = demands.get_mut(&demand.queue) {
            of_queue.remove(&key);
            if of_queue.is_empty() {
                demands.remove(&demand.queue);
            }
        }
        if slots > 1 {
            self.note_large_demand();
        }
        self.meet_demand();
    }

    /// While tasks wait, distributes credits again and asks leaders for unused ones. This is
    /// repeated because messages of gateway and leaders may cross on their way.
    pub fn meet_demand(&mut self) {
        if self.demand.values().all(BTreeMap::is_empty) {
            return;
        }
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.distribute(id);
            if self.takes_turns(id) { self.recall_for_turn(id) } else { self.recall(id) }
        }
    }

    // --- For the node and its operators.

    /// Asks every worker to connect to another node.
    pub fn drain(&self) {
        for session in self.sessions.values() {
            send(&session.worker, work_response::Message::Drain(v1::Drain {}));
        }
    }

    /// Sends a sign of life to the workers that have asked for it, and have got neither one nor a task for this time.
    pub fn show_alive(&mut self, after: Duration) {
        let now = Instant::now();
        for session in self.sessions.values_mut().filter(|session| session.register.watches_node && now >= session.alive_at + after) {
            session.alive_at = now;
            send(&session.worker, work_response::Message::Alive(v1::NodeAlive {}));
        }
    }

    /// The sessions of connected workers, for operators.
    pub fn view(&self) -> Vec<SessionView> {
        self.sessions.values().map(Session::view).collect()
    }

    /// For each queue of each worker: the slots that the worker's tasks take, and those that it offers.
    pub(super) fn slots(&self) -> impl Iterator<Item = (&str, u32, u32)> {
        self.sessions
            .values()
            .flat_map(|session| session.register.queues.iter().map(|queue| (queue.as_str(), session.executing(), session.offered())))
    }

    fn leader_of(&self, lease: &Bytes) -> Option<u64> {
        self.leader_of_shard(LeaseName::decode_shard(lease)?)
    }

    fn leader_of_shard(&self, shard: u32) -> Option<u64> {
        self.leaders.get(&shard).map(|(_, node)| *node)
    }

    fn tell(&self, node: u64, message: Message) {
        if let Some(link) = self.links.get(&node) {
            link.send(LinkRequest { message: Some(message) }).ok();
        }
    }

    fn tell_all(&self, message: &Message) {
        for link in self.links.values() {
            link.send(LinkRequest { message: Some(message.clone()) }).ok();
        }
    }
}

fn send(worker: &WorkerSender, message: work_response::Message) {
    // An error means that the stream has closed. Its reader notices that, and closes the worker's session.
    worker.send(Ok(WorkResponse { message: Some(message) })).ok();
}

#[cfg(test)]
mod tests;
