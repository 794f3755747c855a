//! Records what happens in a simulated run: the evidence for the verdict, and a log for people and
//! for comparing two runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    sync::Arc,
    time::Duration,
};

use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use quorus_check::record::{Ending, Fault, FaultPhase, Operation, Probe};
use quorus_sdk::{LedgerEntry, v1};
use sha2::{Digest as _, Sha256};

use super::{plan::Target, world::chance};

/// How often a host looks whether something has happened on another one.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The faults of the plan have lower ids than those of [`Story::incident`].
const INCIDENTS_FROM: u64 = 1_000_000;

/// The record of a run. All clones share it.
#[derive(Clone, Default)]
pub(super) struct Story(Arc<Mutex<StoryContent>>);

/// The content of the record.
#[derive(Default)]
pub(super) struct StoryContent {
    /// The log: one line per event, with its simulated time.
    pub(super) log: String,
    /// The operations of all clients.
    pub(super) operations: Vec<Operation>,
    /// The ledger lines of all workers.
    pub(super) ledger: Vec<LedgerEntry>,
    /// How many calls of the random load were no repeated reads. One that meets a broken node may take half a minute.
    pub(super) driver_news: usize,
    /// The faults that were injected or skipped.
    pub(super) faults: Vec<Fault>,
    /// Violations that were found while the simulation ran.
    pub(super) found: Vec<String>,
    /// Nodes that ended since the last [`Story::take_ended`], each with the reason.
    ended: BTreeMap<u64, String>,
    /// The loads that have not ended.
    pub(super) loads: BTreeSet<String>,
    /// The loads for which the faults still wait.
    pub(super) unprepared: BTreeSet<String>,
    /// When the faults began.
    pub(super) faults_began: Option<Duration>,
    /// True once the faults are healed.
    pub(super) is_healed: bool,
    /// The shards of each Raft group, as the cluster has recorded them lately.
    pub(super) groups: Vec<Vec<u32>>,
    /// Whether the shards have answered.
    pub(super) probes: Vec<Probe>,
    cue: Option<Target>,
    /// What features have counted for `seen:`.
    pub(super) counts: BTreeMap<String, u64>,
    /// The starts that the permanent clients have sent.
    pub(super) starts: Vec<v1::StartRunRequest>,
    /// The first idempotency key of each task of their workflows, by the uid of the run and the step.
    pub(super) keys: BTreeMap<String, BTreeMap<String, String>>,
}

/// Work of clients that a seed waits for.
pub(super) struct Load {
    story: Story,
    name: String,
}

impl Load {
    /// Lets the faults begin.
    pub(super) fn set_prepared(&self) {
        self.story.0.lock().unprepared.remove(&self.name);
    }

    /// Lets the faults begin, and waits until they do.
    pub(super) async fn begin(&self) {
        self.set_prepared();
        self.story.until(|told| told.faults_began.is_some()).await;
    }

    /// Lets the seed end.
    pub(super) fn end(self) {
        self.set_prepared();
        self.story.note(format_args!("{} has nothing more to do", self.name));
        self.story.0.lock().loads.remove(&self.name);
    }
}

/// Simulated time since the beginning.
pub(super) fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_else(chance::elapsed)
}

/// Simulated time since the beginning, in microseconds.
pub(super) fn now_us() -> u64 {
    u64::try_from(now().as_micros()).unwrap_or(u64::MAX)
}

impl Story {
    /// Writes a line into the log.
    pub(super) fn note(&self, what: impl std::fmt::Display) {
        // Writing to a string can't fail.
        let _ = writeln!(self.0.lock().log, "{:>10.4} {what}", now().as_secs_f64());
    }

    /// Records that a client sends a request; returns the operation's id.
    pub(super) fn invoke(&self, client: &str, call: quorus_check::record::Call) -> u64 {
        let mut told = self.0.lock();
        let id = told.operations.len() as u64 + 1;
        let operation = Operation { id, client: client.to_owned(), call, invoked_us: now_us(), ended_us: None, ending: None };
        told.operations.push(operation);
        id
    }

    /// Records how an operation ended. `change` can correct the recorded call.
    pub(super) fn end(&self, id: u64, ending: Ending, change: impl FnOnce(&mut Operation)) {
        let mut told = self.0.lock();
        let Some(operation) = told.operations.get_mut(id as usize - 1) else { return };
        operation.ended_us = Some(now_us());
        operation.ending = Some(ending);
        change(operation);
        let line = format!("{} {:?} -> {:?}", operation.client, operation.call, operation.ending);
        drop(told);
        self.note(line);
    }

    /// Records a ledger line of a worker.
    pub(super) fn write_down(&self, mut entry: LedgerEntry) {
        entry.mono_us = now_us();
        self.note(format_args!(
            "{} {:?} {} {} attempt {} token {} {}",
            entry.worker, entry.event, entry.run_id, entry.step, entry.attempt, entry.token, entry.outcome
        ));
        self.0.lock().ledger.push(entry);
    }

    /// Records that a fault began, ended or was skipped.
    pub(super) fn fault(&self, fault: Fault) {
        self.note(format_args!(
            "fault {} {} {:?} {:?} led {:?} {}",
            fault.id, fault.kind, fault.phase, fault.targets, fault.led_shards, fault.note
        ));
        self.0.lock().faults.push(fault);
    }

    /// Records that a fault which has begun is over now.
    pub(super) fn heal(&self, id: u64) {
        let begun = self.look(|told| told.faults.iter().find(|fault| fault.id == id).cloned());
        if let Some(begun) = begun {
            self.fault(Fault { phase: FaultPhase::Healed, at_us: now_us(), led_shards: Vec::new(), note: String::new(), ..begun });
        }
    }

    /// Records a violation that was found while the simulation runs.
    pub(super) fn find(&self, what: String) {
        self.note(&what);
        self.0.lock().found.push(what);
    }

    /// Records that a node ended, and why.
    pub(super) fn node_ended(&self, node: u64, why: String) {
        self.note(format_args!("node-{node} ended: {why}"));
        self.0.lock().ended.insert(node, why);
    }

    /// Takes the nodes that ended since the last call.
    pub(super) fn take_ended(&self) -> BTreeMap<u64, String> {
        std::mem::take(&mut self.0.lock().ended)
    }

    /// Announces a load. The faults wait for its [`Load::begin`], and the end of the seed for its [`Load::end`].
    pub(super) fn load(&self, name: &str) -> Load {
        let mut told = self.0.lock();
        told.loads.insert(name.to_owned());
        told.unprepared.insert(name.to_owned());
        Load { story: self.clone(), name: name.to_owned() }
    }

    /// Waits until something is true of the record.
    pub(super) async fn until(&self, holds: impl Fn(&StoryContent) -> bool) {
        while !self.look(&holds) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until the first fault has begun.
    pub(super) async fn until_fault(&self) {
        self.until(|told| !told.faults.is_empty()).await;
    }

    /// Records a fault of a moment that has no line of its own in the plan.
    pub(super) fn incident(&self, kind: &str, host: &str) {
        let id = INCIDENTS_FROM + self.look(|told| told.faults.len() as u64);
        for phase in [FaultPhase::Installed, FaultPhase::Healed] {
            let (kind, targets) = (kind.to_owned(), vec![host.to_owned()]);
            self.fault(Fault { id, kind, targets, phase, at_us: now_us(), led_shards: Vec::new(), note: String::new() });
        }
    }

    /// Says that now is a good moment for a crash of this node.
    pub(super) fn cue(&self, target: Target) {
        self.0.lock().cue = Some(target);
    }

    /// Takes the latest cue since the last call.
    pub(super) fn take_cue(&self) -> Option<Target> {
        self.0.lock().cue.take()
    }

    /// Changes the record.
    pub(super) fn change(&self, change: impl FnOnce(&mut StoryContent)) {
        change(&mut self.0.lock());
    }

    /// Adds to a count of `seen:`.
    pub(super) fn count(&self, name: &str, more: usize) {
        *self.0.lock().counts.entry(name.to_owned()).or_default() += more as u64;
    }

    /// Keeps a start, so that it can be repeated after a restore.
    pub(super) fn keep_start(&self, start: v1::StartRunRequest) {
        self.0.lock().starts.push(start);
    }

    /// Records the idempotency key that a worker got.
    pub(super) fn keep_key(&self, task: &v1::Task) {
        self.0
            .lock()
            .keys
            .entry(task.run_uid.clone())
            .or_default()
            .entry(task.step.clone())
            .or_insert_with(|| task.idempotency_key.clone());
    }

    /// Gives read access to the record.
    pub(super) fn look<T>(&self, look: impl FnOnce(&StoryContent) -> T) -> T {
        look(&self.0.lock())
    }

    /// The first digits of the log's SHA-256, to compare two runs.
    pub(super) fn digest(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(&self.0.lock().log)[..8])
    }
}
