//! A small model of how scopes fail, undo their work and end. It is written from the documentation
//! of the language and shares no code with the engine.
//!
//! The model has no events, no log and no timers. It has a tree of steps, a set of live entries,
//! and the consequences of each outcome.
//!
//! - [`scope`]: steps that start, stop and are undone together;
//! - [`step`]: one step of a scope; [`task`] models its attempts, and [`waiting`] signals,
//!   approvals and child runs;
//! - [`container`]: a step with scopes in it;
//! - [`retry`]: which steps run again when an ended run is retried;
//! - [`join`]: the meaning of dependencies; [`shared`]: state that all scopes share.

mod container;
mod join;
mod retry;
mod scope;
mod shared;
mod step;
mod task;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use self::scope::{Phase, Scope};
use self::shared::Shared;
use super::node::{Activity, Live, Node, NodeKind, Report, Verdict};

/// The model of one run.
#[derive(Debug)]
pub(super) struct Model<'n> {
    nodes: &'n [Node],
    /// True if the run is held for attention after a failure.
    holds: bool,
    root: Scope,
    /// Set once the run is cancelled: whether it undoes its work.
    cancelled: Option<bool>,
    shared: Shared,
}

impl<'n> Model<'n> {
    pub(super) fn new(nodes: &'n [Node], holds: bool) -> Self {
        let mut model = Self { nodes, holds, root: Scope::new(None, String::new(), nodes), cancelled: None, shared: Shared::default() };
        model.settle();
        model
    }

    pub(super) fn live(&self) -> &BTreeMap<String, Live> {
        &self.shared.live
    }

    /// The steps whose timeout is running.
    pub(super) fn timed(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        self.root.timed(self.nodes, &self.shared, &mut found);
        found
    }

    pub(super) fn verdict(&self) -> Option<Verdict> {
        self.shared.verdict
    }

    /// Passes an outcome to a live entry, or lets the timeout of a step expire.
    pub(super) fn tell(&mut self, instance: &str, told: Report) {
        let (of, undoing) = instance.strip_suffix(":compensate").map_or((instance, false), |of| (of, true));
        let Some((step, node)) = self.root.find(self.nodes, of) else { panic!("there is no {of}") };
        let live = self.shared.live.get(instance).copied();
        match live {
            None if self.shared.held.contains(instance) => step.held_too_long(node, instance, &mut self.shared),
            None if node.is_container() => step.time_out_scopes(node, &mut self.shared),
            None => panic!("{instance} is not live"),
            Some(_) if undoing => step.undo_ended(node, instance, told, &mut self.shared),
            Some(live) => match live.doing {
                Activity::Attempt => step.attempt_ended(node, instance, live, told, &mut self.shared),
                Activity::Child => step.child_told(node, instance, live, told, &mut self.shared),
                Activity::Sleep | Activity::Signal | Activity::Approval => step.answered(node, instance, told, &mut self.shared),
            },
        }
        self.settle();
    }

    /// Delivers a signal to the first step in plan order that waits for it.
    pub(super) fn signal(&mut self, name: &'static str, number: u8) {
        let waiting: Vec<String> =
            self.shared.live.iter().filter(|(_, live)| live.doing == Activity::Signal).map(|(id, _)| id.clone()).collect();
        let mut takers: Vec<(usize, String)> = Vec::new();
        for id in waiting {
            let Some((_, node)) = self.root.find(self.nodes, &id) else { continue };
            if let NodeKind::Signal { name: of, only, .. } = &node.kind
                && *of == name
                && only.is_none_or(|only| only == number)
            {
                let place = node.id[1..].parse().expect("steps are numbered in plan order");
                takers.push((place, id));
            }
        }
        match takers.into_iter().min() {
            Some((_, id)) => self.tell(&id, Report::Succeeded),
            None => self.shared.unread.entry(name).or_default().push(number),
        }
    }

    /// True if the test may cancel the run now. While a run is rewinding, the model supports this
    /// only without containers, because it does not know what is left of a container that is partly
    /// undone.
    pub(super) fn may_be_cancelled(&self) -> bool {
        self.root.phase != Phase::Rewinding || !self.nodes.iter().any(Node::is_container)
    }

    /// Cancels the run. This has no effect if the run is already about to end.
    pub(super) fn cancel(&mut self, compensate: bool) {
        if self.root.phase == Phase::Rewinding {
            self.cancelled = Some(compensate);
        }
        if self.root.phase == Phase::Running && self.shared.verdict.is_none() {
            self.cancelled = Some(compensate);
            self.root.stop(self.nodes, &mut self.shared);
            self.settle();
        }
        // Until the run starts to undo its work, a cancel can still keep the work or prevent that
        // the run is held.
        let would_be_held = self.holds && self.cancelled.is_none();
        if (!compensate || would_be_held) && matches!(self.root.phase, Phase::Stopping | Phase::Observing) {
            self.cancelled = Some(compensate);
        }
    }

    /// Repeats until nothing changes, because the end of one scope may start something in another.
    fn settle(&mut self) {
        while self.shared.verdict.is_none() || self.shared.waits_for_people() {
            let before = self.fingerprint();
            self.root.stop_failed(self.nodes, &mut self.shared);
            match self.root.first_ready(self.nodes).filter(|_| !self.shared.waits_for_people()) {
                Some(place) => self.root.start(self.nodes, &place, &mut self.shared),
                None => self.review(),
            }
            if self.fingerprint() == before && !self.try_again() {
                return;
            }
        }
    }

    /// Reviews scopes until one changes. Inner scopes come first, and of those the later ones.
    fn review(&mut self) {
        let mut scopes = Vec::new();
        self.root.collect_open(self.nodes, &mut scopes);
        scopes.sort_unstable_by(|one, other| other.cmp(one));
        for id in scopes {
            let (container, item) = match id.strip_suffix(']').and_then(|id| id.rsplit_once('[')) {
                Some((container, item)) => (container, item.parse().ok()),
                None => (id.as_str(), None),
            };
            let Some((step, node)) = self.root.find(self.nodes, container) else { continue };
            let follows = match item {
                Some(item) => step.review_item(node, item, &mut self.shared),
                None => step.review(node, container, &mut self.shared),
            };
            if follows {
                return;
            }
        }
        // While the run needs attention, the run itself is not reviewed.
        if !self.shared.waits_for_people() && !self.root.review(self.nodes, &mut self.shared) {
            self.settle_root();
        }
    }

    /// Starts the next container that has to be retried.
    fn try_again(&mut self) -> bool {
        if self.shared.waits_for_people() {
            return false;
        }
        let mut scopes = Vec::new();
        self.root.collect_open(self.nodes, &mut scopes);
        scopes.sort_unstable();
        for id in scopes.iter().filter(|id| !id.ends_with(']')) {
            let Some((step, node)) = self.root.find(self.nodes, id) else { continue };
            if step.again {
                step.run_scopes(node, id);
                return true;
            }
        }
        false
    }

    fn fingerprint(&self) -> Fingerprint {
        let mut fingerprint = Fingerprint(Vec::with_capacity(4096));
        (&self.root, &self.shared).hash(&mut fingerprint);
        fingerprint
    }

    fn settle_root(&mut self) {
        let ended = if self.cancelled.is_some() { Verdict::Cancelled } else { Verdict::Failed };
        match self.root.phase {
            Phase::Succeeded => self.shared.verdict = Some(Verdict::Succeeded),
            Phase::Failed if self.holds && self.cancelled.is_none() => self.shared.verdict = Some(Verdict::NeedsAttention),
            Phase::Failed if self.cancelled == Some(false) => self.shared.verdict = Some(ended),
            Phase::Failed if self.shared.is_bound() => self.shared.verdict = Some(Verdict::NeedsAttention),
            Phase::Failed => self.root.phase = Phase::Unwinding,
            Phase::Unwinding => {
                if self.shared.live.is_empty() && !self.root.undo_next(self.nodes, &mut self.shared) {
                    self.shared.verdict = Some(ended);
                }
            }
            Phase::Rewinding if !self.shared.live.is_empty() => {}
            Phase::Rewinding if self.cancelled.is_some() => self.root.phase = Phase::Failed,
            Phase::Rewinding => {
                if !self.root.take_back(self.nodes, &mut self.shared) {
                    self.root.run_again(self.nodes, &self.shared);
                }
            }
            Phase::Running | Phase::Stopping | Phase::Observing | Phase::Waiting => {}
        }
    }
}

/// The bytes that a hash would read. To compare them is exact, and quicker than to hash them.
#[derive(PartialEq)]
struct Fingerprint(Vec<u8>);

impl Hasher for Fingerprint {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        unreachable!("fingerprints are compared as they are")
    }
}
