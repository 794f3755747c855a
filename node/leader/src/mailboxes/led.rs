//! The shards that this node leads, with the mailboxes of their runs.
//!
//! The first request to a run makes its mailbox, and the shard's supervisor starts a run actor for
//! it. An idle mailbox is closed, and its run actor stops. The next request makes a new mailbox,
//! with another run actor.
//!
//! Invariant: a request is either in one mailbox or with one run actor. When the leadership ends,
//! all remaining requests are dropped, and dropping a request answers it.

use quorus_node_state::store::{ShardStore, StoreError};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::{Mutex, RwLock};
use quorus_node_request::routing::RunKey;
use quorus_node_state::{replica::RecordAnswer, system::SystemStore};
use quorus_proto::log;
use quorus_raft::{Group, ProposeError};
use ractor::ActorRef;
use tokio::{sync::watch, time::Instant};

use super::{Decided, Refusal, Request, WakePermits, mailbox::Mailbox};

/// The number of definitions of which a leadership remembers that its shard has them.
const DEFINITIONS_MAX: usize = 64;

/// A message to the supervisor of a shard.
pub enum ShardMessage {
    /// Open the epoch and start the other actors. Sent once, at the start.
    Open,
    /// This run has a new mailbox with a request: start a run actor for it.
    Activate(RunKey),
    /// Stop idle run actors.
    Sweep,
}

/// This node's leadership of a shard in one term. Cheap to clone.
#[derive(Clone)]
pub struct LedShard {
    /// Number of the shard that this node leads.
    pub shard: u32,
    /// The Raft term of this leadership.
    pub term: u64,
    /// The Raft group of the shard.
    pub group: Group,
    /// Bounds the runs of the group that are woken at a time.
    pub(crate) permits: WakePermits,
    system: SystemStore,
    inner: Arc<LedInner>,
}

struct LedInner {
    supervisor: ActorRef<ShardMessage>,
    ended: AtomicBool,
    mailboxes: Mutex<BTreeMap<RunKey, Arc<Mailbox>>>,
    /// Digests of definitions that the shard was seen to have. If an erasure has deleted one, the replicas refuse the start.
    definitions: Mutex<BTreeSet<[u8; 32]>>,
}

impl LedShard {
    /// Creates a leadership. The caller has already applied the record that opens its epoch.
    pub fn new(shard: u32, term: u64, group: Group, permits: WakePermits, system: SystemStore, supervisor: ActorRef<ShardMessage>) -> Self {
        let inner = LedInner { supervisor, ended: AtomicBool::new(false), mailboxes: Mutex::default(), definitions: Mutex::default() };
        Self { shard, term, group, permits, system, inner: Arc::new(inner) }
    }

    /// True if the shard, whose state is `store`, has a definition. Each start asks this.
    pub(crate) fn has_definition(&self, store: &ShardStore, digest: &[u8; 32]) -> Result<bool, StoreError> {
        if self.inner.definitions.lock().contains(digest) {
            return Ok(true);
        }
        let is_stored = store.has_definition(digest)?;
        if is_stored {
            let mut known = self.inner.definitions.lock();
            if known.len() >= DEFINITIONS_MAX {
                known.clear();
            }
            known.insert(*digest);
        }
        Ok(is_stored)
    }

    /// Lets the next starts look for their definitions on disk.
    pub(crate) fn forget_definitions(&self) {
        self.inner.definitions.lock().clear();
    }

    /// Appends a record in this leadership's term, and waits until this node has applied it.
    pub async fn propose(&self, record: log::Record) -> Result<Option<RecordAnswer>, ProposeError> {
        let record = self.system.encode_record(log::Record { term: self.term, shard_offset: self.shard - self.group.id(), ..record });
        let proposed = self.group.propose(self.term, record).await?;
        Ok(RecordAnswer::decode(&proposed.answer))
    }

    /// Makes all later leaders of the group wait for this revision of group 0. Returns false if that may have failed.
    pub async fn require_revision(&self, needed_revision: u64) -> bool {
        self.propose(log::Record { needed_revision, ..log::Record::default() }).await.is_ok()
    }

    /// Asks a quorum whether this leadership still stands. Only if it returns true may a caller
    /// rely on the state of the run actors and of the dispatcher.
    pub async fn confirmed(&self) -> bool {
        if self.group.read_barrier().await.is_err() || self.inner.ended.load(Ordering::Acquire) {
            return false;
        }
        let now = *self.group.leadership().borrow();
        now.here && now.term == self.term && self.group.may_lead(self.shard)
    }

    /// Like [`Self::confirmed`], for a request.
    ///
    /// # Errors
    /// Says that the shard has no leader, if this leadership has ended.
    pub async fn confirm(&self) -> Result<(), tonic::Status> {
        if self.confirmed().await { Ok(()) } else { Err(quorus_node_request::wire::errors::no_leader(self.shard)) }
    }

    /// Returns true if this node still leads the shard, and a quorum has answered a message that it sent within this time.
    pub(crate) fn is_acked_within(&self, age: std::time::Duration) -> bool {
        self.group.quorum_acked_within(age) && self.group.may_lead(self.shard)
    }

    /// Answers requests for which no record was proposed: there was nothing to do, the same request
    /// was carried out earlier, or it was rejected.
    ///
    /// Such an answer is a read of this leader's state, and a leader that was deposed without
    /// noticing reads stale state. So answers to callers outside this leadership are sent only
    /// after a quorum has confirmed the leadership; one confirmation serves all of them. Without a
    /// confirmation they get [`Refusal::NotLeader`].
    pub fn answer(&self, decided: Vec<Decided>) {
        let (external, internal): (Vec<_>, Vec<_>) = decided.into_iter().partition(|decided| decided.request.reply.is_external());
        internal.into_iter().for_each(Decided::send);
        if external.is_empty() {
            return;
        }
        let led = self.clone();
        // Wait for the quorum in a task of its own, so that the run actor can continue with the
        // next requests.
        quorus_tasks::short("confirmed-answers", async move {
            let confirmed = led.confirmed().await;
            for Decided { request, answer } in external {
                let answer = if confirmed { answer } else { Err(Refusal::NotLeader { shard: led.shard }) };
                Decided { request, answer }.send();
            }
        });
    }

    /// Returns false if no quorum has acknowledged this leader for 8 times `election_max`. Another
    /// node may lead by then, and nothing that this leader decides would commit. So callers put no
    /// further requests into the mailboxes.
    pub(crate) fn has_quorum(&self, election_max: std::time::Duration) -> bool {
        self.is_acked_within(election_max * 8)
    }

    /// Puts a request into the mailbox of a run. Starts a run actor if the run has none.
    pub fn deliver(&self, key: &RunKey, request: Request) {
        let is_new = {
            let mut mailboxes = self.inner.mailboxes.lock();
            // The lock is held, so `end` has either set this flag, or will find the request.
            if self.inner.ended.load(Ordering::Acquire) {
                drop(mailboxes);
                request.reply.send(Err(Refusal::NotLeader { shard: self.shard }));
                return;
            }
            match mailboxes.get(key) {
                Some(mailbox) => {
                    mailbox.put(request);
                    false
                }
                None => {
                    mailboxes.insert(key.clone(), Arc::new(Mailbox::with(request)));
                    true
                }
            }
        };
        if is_new && self.inner.supervisor.cast(ShardMessage::Activate(key.clone())).is_err() {
            self.end();
        }
    }

    /// Ends the leadership and drops the requests that are still undecided, which answers them.
    pub fn end(&self) {
        self.inner.ended.store(true, Ordering::Release);
        let mailboxes = std::mem::take(&mut *self.inner.mailboxes.lock());
        mailboxes.values().for_each(|mailbox| mailbox.clear());
    }

    /// Returns the mailbox of a run; `None` if the run has no request and no run actor, or if the
    /// leadership has ended.
    pub(crate) fn mailbox(&self, key: &RunKey) -> Option<Arc<Mailbox>> {
        self.inner.mailboxes.lock().get(key).cloned()
    }

    /// Closes the mailbox of a run unless a request waits in it. Only the run actor may call this. If the result is true, it
    /// must stop.
    pub(crate) fn close_if_empty(&self, key: &RunKey) -> bool {
        let mut mailboxes = self.inner.mailboxes.lock();
        mailboxes.get(key).is_some_and(|mailbox| mailbox.is_empty()) && mailboxes.remove(key).is_some()
    }

    /// Closes at most `most` mailboxes that got no request since `before` and whose run actors have
    /// nothing to do. These run actors stop.
    pub(crate) fn close_idle(&self, before: Instant, most: usize) {
        let mut closed = 0;
        self.inner.mailboxes.lock().retain(|_, mailbox| {
            let closes = closed < most && mailbox.close_if_idle(before);
            closed += usize::from(closes);
            !closes
        });
    }
}

/// All shards that this node leads. Cheap to clone.
#[derive(Clone, Default, quorus_macros::SendSync)]
pub struct LedShards {
    shards: Arc<RwLock<BTreeMap<u32, LedShard>>>,
    opened: watch::Sender<()>,
}

impl LedShards {
    /// Returns the leadership of a shard; `None` if this node does not lead the shard.
    pub fn get(&self, shard: u32) -> Option<LedShard> {
        self.shards.read().get(&shard).cloned()
    }

    /// Returns true if this node leads the shard in exactly this term.
    pub fn is_led(&self, shard: u32, term: u64) -> bool {
        self.shards.read().get(&shard).is_some_and(|led| led.term == term)
    }

    /// Returns the shard and the term of each leadership.
    pub fn terms(&self) -> Vec<(u32, u64)> {
        self.shards.read().values().map(|led| (led.shard, led.term)).collect()
    }

    /// Puts a request into the mailbox of a run; refuses it if this node does not lead the shard.
    pub fn deliver(&self, shard: u32, key: &RunKey, request: Request) {
        match self.get(shard) {
            Some(led) => led.deliver(key, request),
            None => request.reply.send(Err(Refusal::NotLeader { shard })),
        }
    }

    pub fn begin(&self, led: LedShard) {
        self.shards.write().insert(led.shard, led);
        self.opened.send_replace(());
    }

    /// Watches for new leaderships that accept requests.
    pub fn opened(&self) -> watch::Receiver<()> {
        self.opened.subscribe()
    }

    /// Removes the leadership of this term, unless a newer leadership has replaced it. The caller
    /// has to call [`LedShard::end`] on the result.
    pub fn take(&self, shard: u32, term: u64) -> Option<LedShard> {
        let mut shards = self.shards.write();
        if shards.get(&shard).is_some_and(|led| led.term == term) { shards.remove(&shard) } else { None }
    }
}
