//! Supervises a group: opens its stores, starts its Raft core, publishes who leads, and restarts
//! the core when it stops.
//!
//! A core stops after a panic or an internal error. This affects only its own group. What the core
//! had not written is lost, as after a crash, and the stores are opened again from disk. A disk
//! error affects all groups: then no core is restarted, and the process exits.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::{ConfigError, ServerState, SnapshotPolicy, type_config::async_runtime::watch::WatchReceiver};
use tokio::{
    sync::watch,
    task::yield_now,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    Error, Leadership, Options, ReplicaId,
    disk::{Batch, Durability},
    group::{GroupInner, split},
    network::ClientFactory,
    store::{DeferralTimer, LogStore, StateStore, StoreError, trim},
    tasks::{Restartable, Vital},
    types::{Raft, ReplicaLocation},
};

/// Pause before a stopped Raft core is restarted. It doubles each time the core fails again soon, up to `RESTART_MAX`.
const RESTART_MIN: Duration = Duration::from_millis(100);
const RESTART_MAX: Duration = Duration::from_secs(10);

/// A new group's first member stands for election up to this many times, with the pause
/// `FIRST_ELECTION_PAUSE` in between, without waiting for an election timeout.
const FIRST_ELECTIONS_MAX: u32 = 12;
const FIRST_ELECTION_PAUSE: Duration = Duration::from_millis(25);

/// The configuration of openraft that follows from our options.
pub(crate) fn raft_config(options: &Options) -> Result<openraft::Config, ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = openraft::Config {
        cluster_name: options.cluster_id.clone(),
        // The module `pulse` sends the heartbeats. openraft waits this long for their answers, so it should be as long as
        // the election timeout allows: a busy node answers late.
        heartbeat_interval: millis((options.election_min.saturating_sub(options.heartbeat / 2)) * 4 / 5),
        enable_tick: false,
        // A follower that has just acknowledged an append needs no heartbeat.
        heartbeat_min_interval: Some(millis(options.heartbeat) / 2),
        election_timeout_min: millis(options.election_min),
        election_timeout_max: millis(options.election_max),
        install_snapshot_timeout: millis(options.snapshot_timeout),
        max_payload_entries: options.append_entries_max,
        max_append_entries: Some(options.append_entries_max),
        // Only a follower whose next entries are purged gets a snapshot. Replication through the
        // log is the safer path.
        replication_lag_threshold: u64::MAX / 4,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        // openraft purges nothing by itself, because it counts only entries. The module `trim` does
        // it.
        max_in_snapshot_log_to_keep: u64::MAX,
        // A restarted leader must not continue in its old term: the log could hold entries of that
        // term that the node's new run actors have not seen.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // The module `pulse` stops the heartbeats of a leader that lost its quorum. openraft would do so as soon as the
        // lease has ended.
        quorum_loss_probe_interval: None,
        // A core whose queue for the state machine is full answers no heartbeats. Only commands that wait take memory.
        state_machine_channel_size: Some(65_536),
        // Reserve no memory for statistics. openraft collects them only with a feature that is off here.
        log_stage_capacity: Some(1),
        ..openraft::Config::default()
    };
    config.validate()
}

/// Opens the stores of a group, and starts its Raft core.
pub(crate) async fn start(group: &Arc<GroupInner>) -> Result<Raft, Error> {
    let id = group.id();
    let (host, replica) = (group.host(), group.replica());
    let stopped = |reason: String| Error::Stopped { group: id, reason };
    let store_error = |error: StoreError| error.of(id, replica);
    // Wait for all queued writes: some of them may come from the group's previous Raft core.
    host.writer().write(Batch::new(), Durability::Buffered).await.map_err(|error| stopped(error.to_string()))?;
    let log = LogStore::open(id, Arc::clone(host.disk()), host.writer().clone(), host.options()).map_err(store_error)?;
    *group.log.write() = Some(log.clone());
    let mut state = StateStore::open(group.state(), log.clone()).await.map_err(store_error)?;
    let deferral = state.allow_deferral();
    let clients = ClientFactory {
        group: id,
        links: Arc::clone(host.links()),
        options: Arc::clone(host.options()),
        candidacy: Arc::clone(&group.candidacy),
        replicated: Arc::clone(&group.replicated),
        sending: Arc::clone(&host.sending),
    };
    let built = Raft::build(replica, Arc::clone(host.raft_config()), clients, log.clone(), state).await;
    let raft = match built.map_err(|error| error.to_string()) {
        Ok(raft) => raft,
        Err(reason) => {
            // openraft reads some of the old entries. If one of them is missing, say so.
            while log.read_older().map_err(store_error)? {
                yield_now().await;
            }
            return Err(stopped(reason));
        }
    };
    let wait = group.votes_from().saturating_duration_since(Instant::now());
    if group.differs_at().is_some() {
        raft.runtime_config().elect(false);
    } else if !wait.is_zero() {
        // A candidate votes for itself. So this replica must not be a candidate either until any
        // lease that its previous process granted has ended.
        raft.runtime_config().elect(false);
        let (raft, inner) = (raft.clone(), Arc::clone(group));
        quorus_tasks::short("election-delay", async move {
            tokio::time::sleep(wait).await;
            raft.runtime_config().elect(inner.differs_at().is_none());
        });
    }
    raft.run();
    let (tasks, core_ended) = (&host.options().tasks, CancellationToken::new());
    tasks.vital_graceful(Vital::DeferredEntries, &core_ended, apply_deferred(deferral, raft.clone(), core_ended.clone()));
    initialize(group, &raft).await?;
    if wait.is_zero() && group.differs_at().is_none() && is_first_of_split(&raft, replica).await {
        quorus_tasks::short("first-election", lead_first(group.leadership.subscribe(), raft.clone()));
    }
    tasks.restartable(
        Restartable::LogTrim,
        &core_ended,
        (Arc::downgrade(group), raft.clone(), core_ended.clone()),
        |(group, raft, core_ended)| Box::pin(trim::run(group.clone(), raft.clone(), core_ended)),
    );
    Ok(raft)
}

/// Applies the deferred entries whenever their timer ends, until the Raft core has ended.
async fn apply_deferred(mut timer: DeferralTimer, raft: Raft, core_ended: CancellationToken) {
    while timer.ended().await {
        // openraft runs this in the task that applies entries.
        let applied = raft.with_state_machine::<_, Result<(), StoreError>>(|state| Box::pin(async move { state.apply_deferred() })).await;
        match applied {
            Ok(Ok(())) => {}
            // openraft does not see this error, so stop the core as if it had failed to apply the
            // entries itself.
            Ok(Err(_)) => {
                let _ended = raft.shutdown().await;
                break;
            }
            Err(_) => break,
        }
    }
    core_ended.cancel();
}

/// Writes the first membership of a new group. Does nothing if the group has one.
async fn initialize(group: &GroupInner, raft: &Raft) -> Result<(), Error> {
    let config = group.config();
    if !config.initialize || !config.members.contains_key(&config.replica) {
        return Ok(());
    }
    let stopped = |reason: String| Error::Stopped { group: config.group, reason };
    if raft.is_initialized().await.map_err(|error| stopped(error.to_string()))? {
        return Ok(());
    }
    let members: BTreeMap<ReplicaId, ReplicaLocation> =
        config.members.iter().map(|(replica, node)| (*replica, ReplicaLocation { node: *node })).collect();
    match raft.initialize(members).await {
        Ok(()) => {
            // A single voter becomes leader without an election, so it needs no help.
            if config.members.len() > 1 && config.members.keys().next() == Some(&config.replica) {
                quorus_tasks::short("first-election", lead_first(group.leadership.subscribe(), raft.clone()));
            }
            Ok(())
        }
        // Another member created the group since the check above, and has already sent its first
        // entry.
        Err(openraft::errors::RaftError::APIError(openraft::errors::InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(stopped(error.to_string())),
    }
}

/// True if a split has made this replica, no election has reached it, and it has the lowest id of the voters.
async fn is_first_of_split(raft: &Raft, replica: ReplicaId) -> bool {
    let is_first = raft.with_raft_state(move |state| {
        split::is_first_vote(state.vote_ref()) && state.membership_state.effective().voter_ids().min() == Some(replica)
    });
    is_first.await.unwrap_or(false)
}

/// Lets the first member of a new group stand for election at once. This is safe because there is
/// no earlier leader, and because no other member does the same. Members that have not opened the
/// group yet can't answer, so it tries several times. After that the usual election timeouts apply.
async fn lead_first(mut leadership: watch::Receiver<Leadership>, raft: Raft) {
    for _ in 0..FIRST_ELECTIONS_MAX {
        // This fails if the Raft core has stopped. The supervisor then starts a new one.
        if raft.trigger().elect(true).await.is_err() {
            return;
        }
        if timeout(FIRST_ELECTION_PAUSE, leadership.wait_for(|now| now.leader.is_some())).await.is_ok() {
            return;
        }
    }
}

/// Supervises the Raft core until the group is stopped or a write fails. `raft` is `None` if the core could not be started.
pub(crate) async fn run(group: Arc<GroupInner>, mut raft: Option<Raft>) {
    let mut pause = RESTART_MIN;
    loop {
        let core = match raft.take() {
            Some(core) => core,
            None => match start_again(&group, &mut pause).await {
                Some(core) => core,
                None => return,
            },
        };
        let started = Instant::now();
        watch_leadership(&group, &core).await;
        group.leadership.send_modify(|leadership| (leadership.here, leadership.leader) = (false, None));
        group.set_raft(None);
        // The Raft core's own error is in its metrics, and was logged when it happened.
        let _ended = core.shutdown().await;
        if group.stop.is_cancelled() || group.host().writer().alarm().raised() {
            return;
        }
        group.note_failure();
        metrics::counter!("quorus_raft_core_restarts_total", "group" => group.id().to_string()).increment(1);
        if started.elapsed() > RESTART_MAX {
            pause = RESTART_MIN;
        }
    }
}

/// Starts a stopped Raft core again, as often as that takes. Returns `None` if the group is stopped or a write fails.
async fn start_again(group: &Arc<GroupInner>, pause: &mut Duration) -> Option<Raft> {
    loop {
        tracing::error!(group = group.id(), replica = group.replica(), ?pause, "the core of the group stopped; opening it again");
        tokio::select! {
            biased;
            () = group.stop.cancelled() => return None,
            () = tokio::time::sleep(*pause) => {}
        }
        *pause = RESTART_MAX.min(*pause * 2);
        match start(group).await {
            Ok(raft) => {
                group.set_raft(Some(raft.clone()));
                return Some(raft);
            }
            Err(error) => tracing::error!(%error, "cannot open the group"),
        }
        if group.host().writer().alarm().raised() {
            return None;
        }
    }
}

/// Publishes who leads, until the Raft core stops or the group is stopped.
async fn watch_leadership(group: &GroupInner, raft: &Raft) {
    let mut server = raft.server_metrics();
    let mut all = raft.metrics();
    let label = group.id().to_string();
    let term_gauge = metrics::gauge!("quorus_raft_term", "group" => label.clone());
    let leader_gauge = metrics::gauge!("quorus_raft_leader", "group" => label.clone());
    let changes = metrics::counter!("quorus_raft_leader_changes_total", "group" => label);
    loop {
        // A new leader refuses proposals until a quorum has answered it once. Until then it is not
        // published as the leader.
        let confirmed = {
            let all = all.borrow_and_update();
            (all.state == ServerState::Leader && all.last_quorum_acked.is_some()).then_some(all.current_term)
        };
        let (leadership, elected) = {
            let server = server.borrow_and_update();
            let node_of = |replica: ReplicaId| server.membership_config.membership().get_node(&replica).map(|location| location.node);
            let vote = server.vote;
            let elected = server.state == ServerState::Leader && vote.committed && vote.leader_id.voted_for == group.replica();
            let here = elected && confirmed == Some(vote.leader_id.term);
            let leader = if elected { Some(group.host().options().node_id) } else { server.current_leader.and_then(node_of) };
            (Leadership { term: vote.leader_id.term, leader, here }, elected)
        };
        let mut before = leadership;
        // Each forwarded request waits for a change.
        if group.leadership.send_if_modified(|known| {
            before = std::mem::replace(known, leadership);
            before != leadership
        }) {
            #[expect(clippy::cast_precision_loss, reason = "a gauge")]
            term_gauge.set(leadership.term as f64);
            leader_gauge.set(if leadership.here { 1.0 } else { 0.0 });
            if before.leader != leadership.leader && leadership.leader.is_some() {
                changes.increment(1);
            }
            tracing::info!(group = group.id(), term = leadership.term, leader = leadership.leader, here = leadership.here, "leadership");
        }
        tokio::select! {
            biased;
            () = group.stop.cancelled() => return,
            changed = server.changed() => if changed.is_err() { return },
            changed = all.changed(), if elected && !leadership.here => if changed.is_err() { return },
        }
    }
}
