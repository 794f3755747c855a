//! Records what happens in a simulated run: the evidence for the verdict, and a log for people and
//! for comparing two runs.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc, time::Duration};

use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use quorus_check::record::{Ending, Fault, Operation};
use quorus_sdk::{LedgerEntry, v1};
use sha2::{Digest as _, Sha256};

use super::world::chance;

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
    /// The faults that were injected or skipped.
    pub(super) faults: Vec<Fault>,
    /// Violations that were found while the simulation ran.
    pub(super) found: Vec<String>,
    /// Nodes that ended since the last [`Story::take_ended`], each with the reason.
    ended: BTreeMap<u64, String>,
    /// Number of hosts that have finished their load.
    pub(super) clients_done: u64,
    /// What features have counted for `seen:`.
    pub(super) counts: BTreeMap<String, u64>,
    /// The starts that the permanent clients have sent.
    pub(super) starts: Vec<v1::StartRunRequest>,
    /// The first idempotency key of each task of their workflows, by the uid of the run and the step.
    pub(super) keys: BTreeMap<String, BTreeMap<String, String>>,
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

    /// Records that a host has finished its load.
    pub(super) fn client_done(&self) {
        self.0.lock().clients_done += 1;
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
