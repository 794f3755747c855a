//! The fault controller: it injects faults, keeps track of those in force, and heals each one when
//! its time is over, on request, when the client that it is tied to disconnects, or at the end.
//!
//! Invariants: a fault is recorded before any client learns of it. A lasting fault has a time
//! limit. No fault acts on more nodes than the blast radius allows. If an injection fails half-way,
//! its effects are removed, and it is recorded as indeterminate.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    io::Write as _,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{random::Rng, view::View};
use quorus_check::record::{End, EndCause, Fault, FaultPhase};
use quorus_sdk::monotonic_us;
use tokio::{
    sync::{Mutex, MutexGuard, Notify},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    catalogue::{FOR_MAX_MS, Kind, Scope, Settled},
    flips::Flipped,
    name::FaultName,
    order::{InjectedFault, Order, Report},
    regions::by_region,
    select::{Known, LEADER_OF_MOVING, Selector, minority},
};
use crate::stage::{TargetCluster, card::ENDS};

/// After a fault under which nodes may stop themselves, they may still do so for this time.
pub(super) const AFTERMATH: Duration = Duration::from_secs(10);

/// How long a fault waits for a replica that moves, if it needs one.
const MOVES_WITHIN: Duration = Duration::from_secs(20);
/// Pause between two searches for such a replica.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The kinds of faults under which a node is down.
pub(super) const DOWN: &[FaultName] = &[FaultName::Kill, FaultName::KillAll, FaultName::Stop, FaultName::PowerLoss];

/// Injects and heals the faults of one cluster. All clones of the [`Arc`] share it.
#[derive(Debug)]
pub struct FaultController {
    state: Mutex<State>,
    /// Notified whenever a fault has ended.
    pub(super) ended: Notify,
}

/// The state of the controller, which is only changed under its lock.
#[derive(Debug)]
pub(super) struct State {
    pub(super) cluster: TargetCluster,
    active: BTreeMap<u64, Active>,
    last: u64,
    record: File,
    ended_by_themselves: Vec<String>,
    /// Why background faults could not be carried out to their end, by fault id.
    failures: BTreeMap<u64, String>,
    /// Until when each node may stop itself because of a fault that is over.
    excused: BTreeMap<u64, Instant>,
}

#[derive(Debug)]
struct Active {
    made: InjectedFault,
    kind: FaultName,
    nodes: Vec<u64>,
    destructive: bool,
    may_stop: bool,
    undo: Undo,
    expiry: Option<AbortOnDropHandle<()>>,
}

/// How a fault is healed.
#[derive(Debug)]
pub(super) enum Undo {
    /// The fault was a single event, so there is nothing to heal.
    Nothing,
    /// Starts these nodes.
    Start(Vec<u64>),
    /// Resumes these nodes, given with their process ids, unless they were restarted in the
    /// meantime.
    Resume(Vec<(u64, u32)>),
    /// Starts these workers.
    StartWorkers(Vec<u64>),
    /// Starts the processes of a region.
    StartRegion {
        /// The nodes of the region.
        nodes: Vec<u64>,
        /// The workers of the region.
        workers: Vec<u64>,
    },
    /// Resumes these workers, given with their process ids, unless they were restarted in the
    /// meantime.
    ResumeWorkers(Vec<(u64, u32)>),
    /// Removes the fault's rules from all links.
    Lift,
    /// Connects the cables of these nodes.
    Plug(Vec<u64>),
    /// Restores a damaged file.
    Unflip(Box<Flipped>),
    /// Removes the fault's offsets from all clocks.
    SetClocks,
    /// Removes the fault from the disks, and starts the nodes.
    MendDisks {
        /// The nodes whose disks are affected.
        nodes: Vec<u64>,
        /// The seed of a loss of power before the disks work again; None for no such loss.
        power: Option<u64>,
        /// True if the nodes may stop themselves for some time after the fault.
        may_stop: bool,
    },
    /// Stops a background task, and then starts those of the nodes that are down.
    Stop(AbortOnDropHandle<()>, Vec<u64>),
}

/// Why a process ended that no fault has ended directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Death {
    /// A fault in force allows the node to stop itself.
    Allowed,
    /// A fault that is over allowed this node to stop itself.
    Aftermath(u64),
    /// There is no explanation, so it is an error.
    ByItself,
}

/// A checked request with its selected targets.
#[derive(Debug)]
pub(super) struct ResolvedFault {
    pub(super) fault: u64,
    pub(super) kind: &'static Kind,
    pub(super) settled: Settled,
    /// The target nodes, or workers if the kind acts on workers.
    pub(super) chosen: Vec<u64>,
    /// The single target link, if one was named.
    pub(super) link: Option<(u64, u64)>,
    /// Only for faults of workers: the nodes from which they are cut off.
    pub(super) from: Vec<u64>,
    /// Only for faults of regions: the workers that stand in the target region.
    pub(super) workers: Vec<u64>,
    pub(super) seed: u64,
}

impl FaultController {
    /// Creates the controller of a cluster. If its folder has a record of faults, that is
    /// continued.
    pub fn new(cluster: TargetCluster) -> anyhow::Result<Arc<Self>> {
        let path = cluster.nemesis();
        let known = std::fs::read_to_string(&path).unwrap_or_default();
        let last = known.lines().filter_map(|line| serde_json::from_str::<Fault>(line).ok()).map(|fault| fault.id).max().unwrap_or(0);
        let record = OpenOptions::new().create(true).append(true).open(&path).with_context(|| format!("opening {}", path.display()))?;
        let state = State {
            cluster,
            active: BTreeMap::new(),
            last,
            record,
            ended_by_themselves: Vec::new(),
            failures: BTreeMap::new(),
            excused: BTreeMap::new(),
        };
        Ok(Arc::new(Self { state: Mutex::new(state), ended: Notify::new() }))
    }

    /// Injects a fault.
    pub async fn make(self: &Arc<Self>, order: &Order) -> anyhow::Result<InjectedFault> {
        let kind = Kind::of(&order.kind)?;
        let prepared = self.prepare(kind, order).await;
        let (mut resolved, known, view, for_ms) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                self.lock().await.skip(kind, &error)?;
                return Err(error);
            }
        };
        let mut state = self.lock().await;
        let result = state.choose(order, &mut resolved, &known);
        if let Err(error) = result {
            state.skip(kind, &error)?;
            return Err(error);
        }
        resolved.fault = state.next();
        let targets = resolved.targets();
        let led_shards = if kind.scope == Scope::Workers { Vec::new() } else { view.led_by(&resolved.chosen) };
        let mut note = resolved.settled.to_string();
        if let Some(for_ms) = for_ms {
            note = format!("for {for_ms} ms {note}").trim_end().to_owned();
        }
        let mut made = InjectedFault { fault: resolved.fault, kind: kind.name.to_string(), targets, for_ms, led_shards, note };
        match state.apply(self, &resolved).await {
            Ok((undo, more)) => {
                made.note = format!("{} {more}", made.note).trim().to_owned();
                state.write(&made, FaultPhase::Installed, &made.note)?;
                let expiry = for_ms.map(|for_ms| self.expire(made.fault, Duration::from_millis(for_ms)));
                if !matches!(undo, Undo::Nothing) {
                    let nodes = if kind.scope == Scope::Workers { Vec::new() } else { resolved.chosen.clone() };
                    let active = Active {
                        made: made.clone(),
                        kind: resolved.effect(),
                        nodes,
                        destructive: kind.destructive,
                        may_stop: kind.may_stop,
                        undo,
                        expiry,
                    };
                    state.active.insert(made.fault, active);
                }
                state.cluster.publish()?;
                Ok(made)
            }
            Err(error) => {
                // Removes what was done before the error.
                state.lift(made.fault).await;
                state.write(&made, FaultPhase::Indeterminate, &format!("{error:#}"))?;
                state.cluster.publish()?;
                Err(error)
            }
        }
    }

    /// Heals a fault.
    pub async fn heal(&self, fault: u64) -> anyhow::Result<InjectedFault> {
        let made = self.lock().await.heal(fault, "asked for").await;
        self.ended.notify_waiters();
        made
    }

    /// Heals all faults. Continues after an error, and returns the first one.
    pub async fn heal_all(&self) -> anyhow::Result<Vec<InjectedFault>> {
        let mut state = self.lock().await;
        let (mut healed, mut failed) = (Vec::new(), None);
        for fault in state.active.keys().copied().collect::<Vec<_>>() {
            match state.heal(fault, "asked for").await {
                Ok(made) => healed.push(made),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        drop(state);
        self.ended.notify_waiters();
        failed.map_or(Ok(healed), Err)
    }

    /// Records that a background fault has ended by itself. If it could not be carried out to its
    /// end, the phase is [`FaultPhase::Indeterminate`].
    pub(super) async fn finish(&self, fault: u64, phase: FaultPhase, what: &str) {
        let mut state = self.lock().await;
        if let Some(active) = state.active.remove(&fault) {
            if let Undo::Stop(task, _) = active.undo {
                // The background task itself calls this function, so it must not be aborted.
                task.detach();
            }
            // There is no client that could be told of an error. If writing fails, the next fault
            // fails in the same way.
            let _ = state.write(&active.made, phase, what);
            if phase == FaultPhase::Indeterminate {
                state.failures.insert(fault, what.to_owned());
            }
            let _ = state.cluster.publish();
        }
        drop(state);
        self.ended.notify_waiters();
    }

    /// Records a fault that another program injected, and returns its id. The record of an end
    /// keeps the id of its begin.
    pub async fn note(&self, mut fault: Fault) -> anyhow::Result<u64> {
        let mut state = self.lock().await;
        if fault.id == 0 {
            fault.id = state.next();
        }
        let id = fault.id;
        state.append(&fault)?;
        Ok(id)
    }

    /// Waits until a fault is over.
    pub async fn wait(&self, fault: u64) {
        loop {
            let ended = self.ended.notified();
            tokio::pin!(ended);
            // Registered before the check below, so that no notification is missed.
            ended.as_mut().enable();
            if !self.lock().await.active.contains_key(&fault) {
                return;
            }
            ended.await;
        }
    }

    /// Why a fault that is over could not be carried out to its end; None if it could.
    pub async fn failure(&self, fault: u64) -> Option<String> {
        self.lock().await.failures.get(&fault).cloned()
    }

    /// The state of the processes, and the faults in force.
    pub async fn report(&self) -> anyhow::Result<Report> {
        let mut state = self.lock().await;
        state.look_after().await?;
        Ok(Report {
            target: state.cluster.kind().to_owned(),
            active: state.active.values().map(|active| active.made.clone()).collect(),
            nodes: state.cluster.nodes()?.into_iter().map(|node| (node.id, node.pid)).collect(),
            ended_by_themselves: state.ended_by_themselves.clone(),
        })
    }

    /// Finds processes that have ended by themselves, and returns a message for each new one.
    pub async fn look_after(&self) -> anyhow::Result<Vec<String>> {
        self.lock().await.look_after().await
    }

    /// True if no fault is in force.
    pub async fn is_quiet(&self) -> bool {
        self.lock().await.active.is_empty()
    }

    /// Stops the cluster, if it is a stage.
    pub async fn down(&self) {
        if let TargetCluster::Stage(stage) = &mut self.lock().await.cluster {
            stage.down().await;
        }
    }

    pub(super) async fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().await
    }

    fn expire(self: &Arc<Self>, fault: u64, after: Duration) -> AbortOnDropHandle<()> {
        let (controller, due) = (Arc::downgrade(self), Instant::now() + after);
        AbortOnDropHandle::new(tokio::spawn(async move {
            sleep_until(due).await;
            if let Some(controller) = controller.upgrade() {
                // A failure is recorded as indeterminate.
                let _ = controller.lock().await.heal(fault, "its time is over").await;
                controller.ended.notify_waiters();
            }
        }))
    }

    /// Collects everything that takes time before the state is locked: the state of the cluster,
    /// and the shard of a run that is named.
    async fn prepare(&self, kind: &'static Kind, order: &Order) -> anyhow::Result<(ResolvedFault, Known, View, Option<u64>)> {
        let settled = kind.settle(&order.parameters)?;
        let for_ms = order.for_ms.unwrap_or(kind.for_ms);
        if kind.lasting && !(1..=FOR_MAX_MS).contains(&for_ms) {
            bail!("a fault lasts 1 ms to {FOR_MAX_MS} ms, not {for_ms}");
        }
        let (nodes, endpoints, offers) = {
            let state = self.lock().await;
            (state.cluster.nodes()?, state.cluster.endpoints()?, state.cluster.offers())
        };
        if !kind.needs.iter().any(|need| offers.contains(need)) {
            let (what, flags) = kind.wants();
            bail!("`{}` needs {what}; make one with: quorus-chaos cluster up{flags}", kind.name);
        }
        let addresses: Vec<(u64, String)> = nodes.iter().map(|node| (node.id, node.grpc.clone())).collect();
        let mut view = View::take(addresses.clone()).await;
        let deadline = Instant::now() + MOVES_WITHIN;
        while order.target.as_deref() == Some(LEADER_OF_MOVING) && view.moving().is_empty() && Instant::now() < deadline {
            sleep(LOOK_AGAIN).await;
            view = View::take(addresses.clone()).await;
        }
        let all = nodes.iter().map(|node| node.id).collect();
        let mut known = Known { all, leaders: view.leaders(), shard_of_run: None, moving: view.moving(), regions: by_region(&nodes) };
        for text in [order.target.as_deref(), Some(settled.text("from"))].into_iter().flatten() {
            if let Some(run) = text.strip_prefix("leader-of-run:") {
                let client = quorus_sdk::Client::with_endpoints(endpoints.clone())?;
                let request = quorus_proto::v1::GetRunRequest { run_id: run.to_owned(), ..Default::default() };
                known.shard_of_run = Some(client.get_run(request).await.with_context(|| format!("looking for run {run}"))?.shard);
            }
        }
        let (chosen, from, workers) = (Vec::new(), Vec::new(), Vec::new());
        let resolved = ResolvedFault { fault: 0, kind, settled, chosen, link: None, from, workers, seed: order.seed };
        Ok((resolved, known, view, kind.lasting.then_some(for_ms)))
    }
}

impl ResolvedFault {
    fn targets(&self) -> Vec<String> {
        let who = match self.kind.scope {
            Scope::Workers => "worker",
            Scope::Nodes | Scope::Links | Scope::Cluster | Scope::Regions => "node",
        };
        match self.link {
            Some((from, to)) => vec![format!("link-{from}-{to}")],
            None => {
                let chosen = self.chosen.iter().map(|number| format!("{who}-{number}"));
                chosen.chain(self.workers.iter().map(|number| format!("worker-{number}"))).collect()
            }
        }
    }
}

impl State {
    /// Selects the targets of a request, and checks that the fault may act on them.
    fn choose(&mut self, order: &Order, resolved: &mut ResolvedFault, known: &Known) -> anyhow::Result<()> {
        if resolved.kind.name == FaultName::Join {
            // The targets are the nodes that will join.
            let first = self.cluster.stage()?.cluster.next_number();
            resolved.chosen = (first..first + resolved.settled.number("count")).collect();
            return Ok(());
        }
        let text = order.target.as_deref().unwrap_or(resolved.kind.target);
        let mut dice = Rng::new(order.seed);
        if resolved.kind.scope == Scope::Links
            && let Some((from, to)) = text.split_once('>')
        {
            let end = |text: &str| text.trim().parse::<u64>().ok().filter(|id| known.all.contains(id));
            let (from, to) =
                end(from).zip(end(to)).filter(|(from, to)| from != to).with_context(|| format!("there is no link `{text}`"))?;
            (resolved.chosen, resolved.link) = (vec![from], Some((from, to)));
            return self.check_radius(order, resolved, known.all.len());
        }
        if resolved.kind.scope == Scope::Regions {
            resolved.chosen = known.region(text)?.choose(known, &mut dice)?;
            resolved.workers = self.workers_beside(&resolved.chosen)?;
            return self.check_radius(order, resolved, known.all.len());
        }
        let selector: Selector = text.parse()?;
        if resolved.kind.scope == Scope::Workers {
            let workers = Known { all: self.cluster.workers(), ..Known::default() };
            if workers.all.is_empty() {
                bail!("the stage has no workers; give it some with: quorus-chaos cluster up --workers N");
            }
            resolved.chosen = selector.choose(&workers, &mut dice)?;
            if resolved.kind.name == FaultName::WorkerCut {
                resolved.from = resolved.settled.text("from").parse::<Selector>()?.choose(known, &mut dice)?;
            }
            return Ok(());
        }
        resolved.chosen = selector.choose(known, &mut dice)?;
        self.check_radius(order, resolved, known.all.len())
    }

    /// Checks that all destructive faults together affect at most a minority of the nodes.
    fn check_radius(&self, order: &Order, resolved: &ResolvedFault, nodes: usize) -> anyhow::Result<()> {
        if !resolved.kind.destructive || order.allow_majority {
            return Ok(());
        }
        let touched = self.active.values().filter(|active| active.destructive).flat_map(|active| active.nodes.iter().copied());
        let down: BTreeSet<u64> = touched.chain(resolved.chosen.iter().copied()).collect();
        let bound = minority(nodes);
        if down.len() > bound {
            bail!("nodes {down:?} would be out of action, more than {bound} of {nodes}; allow that with --allow-majority");
        }
        Ok(())
    }

    async fn heal(&mut self, fault: u64, why: &str) -> anyhow::Result<InjectedFault> {
        let active = self.active.remove(&fault).with_context(|| format!("fault {fault} is not in force"))?;
        // The task that ends the fault may be the caller, so it must not be aborted here.
        if let Some(expiry) = active.expiry {
            expiry.detach();
        }
        let undone = self.undo(fault, active.undo).await;
        match undone {
            Ok(what) => self.write(&active.made, FaultPhase::Healed, format!("{why} {what}").trim_end())?,
            Err(error) => {
                self.write(&active.made, FaultPhase::Indeterminate, &format!("not undone: {error:#}"))?;
                return Err(error.context(format!("healing fault {fault}")));
            }
        }
        self.cluster.publish()?;
        Ok(active.made)
    }

    /// The faults in force of these kinds that act on one of these nodes.
    pub(super) fn active_of(&self, kinds: &[FaultName], nodes: &[u64]) -> Vec<u64> {
        let touches = |active: &Active| kinds.contains(&active.kind) && active.nodes.iter().any(|node| nodes.contains(node));
        self.active.iter().filter(|(_, active)| touches(active)).map(|(fault, _)| *fault).collect()
    }

    /// Heals another fault before its time is over.
    pub(super) async fn heal_early(&mut self, fault: u64) -> anyhow::Result<()> {
        Box::pin(self.heal(fault, "before its time")).await.map(|_| ())
    }

    /// Finds processes that have ended by themselves, and returns a message for each new one. If a
    /// fault allows a node to stop itself, the node stays down while the fault is in force; if the
    /// fault is over, the node is started.
    pub(super) async fn look_after(&mut self) -> anyhow::Result<Vec<String>> {
        let dead = self.cluster.bury();
        let mut told = Vec::new();
        for (who, how) in &dead {
            self.record_end(who, how)?;
            match self.why_dead(who) {
                Death::Allowed => told.push(format!("{who} stopped itself, as a fault in force allows: {how}")),
                Death::Aftermath(node) => {
                    told.push(format!("{who} stopped itself after a fault that allowed it, and starts again: {how}"));
                    self.cluster.start(node).await?;
                }
                Death::ByItself => {
                    let line = format!("{who} ended by itself: {how}");
                    self.ended_by_themselves.push(line.clone());
                    told.push(line);
                }
            }
        }
        if !dead.is_empty() {
            self.cluster.publish()?;
        }
        Ok(told)
    }

    fn record_end(&self, who: &str, how: &str) -> anyhow::Result<()> {
        let removes = |active: &Active| active.kind == FaultName::Remove && active.made.targets.iter().any(|target| target == who);
        let cause = if self.active.values().any(removes) { EndCause::Removed } else { EndCause::Disk };
        // A fault may let a node exit, but never crash.
        let is_allowed = self.why_dead(who) != Death::ByItself && !how.starts_with("signal");
        let end = End { who: who.to_owned(), at_us: monotonic_us(), how: how.to_owned(), cause: is_allowed.then_some(cause) };
        let line = serde_json::to_string(&end)? + "\n";
        let file = OpenOptions::new().create(true).append(true).open(self.cluster.folder().join(ENDS));
        file.and_then(|mut file| file.write_all(line.as_bytes())).with_context(|| format!("writing {ENDS}"))
    }

    fn why_dead(&self, who: &str) -> Death {
        let Some(node) = who.strip_prefix("node-").and_then(|number| number.parse().ok()) else { return Death::ByItself };
        if self.active.values().any(|active| active.may_stop && active.nodes.contains(&node)) {
            return Death::Allowed;
        }
        let excused = self.excused.get(&node).is_some_and(|until| Instant::now() < *until);
        if excused { Death::Aftermath(node) } else { Death::ByItself }
    }

    /// Allows a node to stop itself for this time.
    pub(super) fn excuse(&mut self, node: u64, time: Duration) {
        self.excused.insert(node, Instant::now() + time);
    }

    /// True if another fault in force keeps the node down.
    pub(super) fn is_kept_down(&self, node: u64) -> bool {
        !self.active_of(DOWN, &[node]).is_empty()
    }

    fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn skip(&mut self, kind: &Kind, error: &anyhow::Error) -> anyhow::Result<()> {
        let made = InjectedFault { fault: self.next(), kind: kind.name.to_string(), ..InjectedFault::default() };
        self.write(&made, FaultPhase::Skipped, &format!("{error:#}"))
    }

    fn write(&mut self, made: &InjectedFault, phase: FaultPhase, note: &str) -> anyhow::Result<()> {
        self.append(&Fault {
            id: made.fault,
            kind: made.kind.clone(),
            targets: made.targets.clone(),
            phase,
            at_us: monotonic_us(),
            led_shards: made.led_shards.clone(),
            note: note.to_owned(),
        })
    }

    fn append(&mut self, fault: &Fault) -> anyhow::Result<()> {
        let line = serde_json::to_string(fault)? + "\n";
        self.record.write_all(line.as_bytes()).context("writing the faults' record")
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
