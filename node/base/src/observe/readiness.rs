//! The readiness of a node: named checks. The node gets requests only while all of them pass.
//!
//! The node creates a [`Check`] for each part that has to start, and updates it when the part
//! starts or stops. A new check does not pass. So if the code forgets to update a check, the node
//! gets no requests; otherwise it would get them too early.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, OnceLock},
};

use parking_lot::RwLock;
use quorus_tasks::{Tasks, failing_sentence};

/// The checks of a node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Readiness {
    checks: Arc<RwLock<BTreeMap<&'static str, State>>>,
    replicas: Arc<OnceLock<Box<dyn Replicas>>>,
    pub(super) tasks: Tasks,
}

/// The check of the node's replicas. It is made only for callers who ask for it.
pub trait Replicas: Debug + Send + Sync {
    /// What the replicas wait for; `None` if the check passes.
    fn wait_for(&self) -> Option<String>;
}

/// One of the checks that decide whether a node is ready.
#[derive(Clone, Debug)]
pub struct Check {
    name: &'static str,
    readiness: Readiness,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Passed,
    Warns(String),
    Waits(String),
}

/// The result of all checks that decide whether a node is ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// True if there are checks, and all of them pass.
    pub ready: bool,
    /// Each check by name: `None` if it passes, or else why it does not.
    pub checks: Vec<(&'static str, Option<String>)>,
    /// Warnings of checks that pass, by the name of the check.
    pub warnings: Vec<(&'static str, String)>,
}

impl Readiness {
    /// The readiness of the node with these background tasks.
    pub fn of(tasks: Tasks) -> Self {
        Self { tasks, ..Self::default() }
    }

    /// Adds a check that does not pass yet. If there is a check with this name, it is reset.
    pub fn check(&self, name: &'static str) -> Check {
        let check = Check { name, readiness: self.clone() };
        check.wait_for("not started");
        check
    }

    /// The current result of all checks.
    pub fn verdict(&self) -> Verdict {
        let mut checks = self.checks.read().clone();
        let ready = !checks.is_empty() && checks.values().all(|state| !matches!(state, State::Waits(_)));
        // Only a warning: the same bug may hit all nodes, and then none would get requests.
        let failing: Vec<_> = self.tasks.failing().iter().map(|name| failing_sentence(name)).collect();
        if !failing.is_empty() {
            checks.insert("background", State::Warns(failing.join("; ")));
        }
        Verdict {
            ready,
            checks: checks
                .iter()
                .map(|(name, state)| match state {
                    State::Passed | State::Warns(_) => (*name, None),
                    State::Waits(reason) => (*name, Some(reason.clone())),
                })
                .collect(),
            warnings: checks
                .iter()
                .filter_map(|(name, state)| match state {
                    State::Warns(warning) => Some((*name, warning.clone())),
                    State::Passed | State::Waits(_) => None,
                })
                .collect(),
        }
    }

    /// Sets the check of the replicas. Until then, it does not pass.
    pub fn set_replicas(&self, replicas: impl Replicas + 'static) {
        self.replicas.set(Box::new(replicas)).ok();
    }

    /// The current result of all checks, and of that of the replicas.
    pub fn verdict_with_replicas(&self) -> Verdict {
        let waits = self.replicas.get().map_or_else(|| Some("not started".to_owned()), |replicas| replicas.wait_for());
        let mut verdict = self.verdict();
        verdict.ready &= waits.is_none();
        verdict.checks.push(("replicas", waits));
        verdict
    }

    /// True if there are checks, and all of them pass.
    pub fn is_ready(&self) -> bool {
        self.verdict().ready
    }

    fn set(&self, name: &'static str, state: State) {
        let mut checks = self.checks.write();
        if checks.get(name) != Some(&state) {
            match &state {
                State::Passed => tracing::debug!(check = name, "passes"),
                State::Warns(warning) => tracing::debug!(check = name, warning, "passes with a warning"),
                State::Waits(reason) => tracing::debug!(check = name, reason, "does not pass"),
            }
            checks.insert(name, state);
        }
    }
}

impl Check {
    /// Reports that the checked part of the node works.
    pub fn pass(&self) {
        self.readiness.set(self.name, State::Passed);
    }

    /// Reports that the part works, with a warning for people.
    pub fn warn(&self, warning: impl Into<String>) {
        self.readiness.set(self.name, State::Warns(warning.into()));
    }

    /// Reports that the part does not work, or not yet, and why.
    pub fn wait_for(&self, reason: impl Into<String>) {
        self.readiness.set(self.name, State::Waits(reason.into()));
    }
}

impl std::fmt::Display for Verdict {
    /// Formats one line per check, as `/readyz?verbose` shows it.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (name, waits) in &self.checks {
            let warning = self.warnings.iter().find(|(warns, _)| warns == name);
            match (waits, warning) {
                (None, None) => writeln!(f, "[+] {name} ok")?,
                (None, Some((_, warning))) => writeln!(f, "[!] {name} {warning}")?,
                (Some(reason), _) => writeln!(f, "[-] {name} {reason}")?,
            }
        }
        writeln!(f, "{}", if self.ready { "ready" } else { "not ready" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_checks_is_not_ready() {
        assert!(!Readiness::default().is_ready());
    }

    #[test]
    fn all_checks_must_pass_and_a_taken_one_does_not() {
        let readiness = Readiness::default();
        let (storage, raft) = (readiness.check("storage"), readiness.check("raft"));
        storage.pass();
        assert!(!readiness.is_ready());
        raft.wait_for("no leader of shard 3");
        assert_eq!(readiness.verdict().to_string(), "[-] raft no leader of shard 3\n[+] storage ok\nnot ready\n");
        raft.pass();
        assert!(readiness.is_ready());
        storage.wait_for("draining");
        assert!(!readiness.is_ready());
    }

    #[test]
    fn a_warning_is_told_and_keeps_the_node_ready() {
        let readiness = Readiness::default();
        readiness.check("shards").warn("can't lead shard 3");
        assert_eq!(readiness.verdict().to_string(), "[!] shards can't lead shard 3\nready\n");
    }
}
