//! Sends the heartbeats of all groups of a process with one timer.
//!
//! Without this module, each leader would send its heartbeats at a different moment. The cost of an idle cluster would
//! then grow with the number of its groups. Here, all leaders of a process send their heartbeats at
//! the same moment, so that heartbeats to the same node travel in one frame. The same timer drives [`crate::leadership::relief`] and
//! [`crate::network::contact`].
//!
//! A leader without answers from a quorum stops its heartbeats for a while, so that the other replicas can elect one that
//! reaches a quorum. It does so only after [`Options::quorum_patience`]: followers without CPU time answer late, and an
//! election would give them even more to do.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::FutureExt;
use openraft::{ServerState, metrics::SerdeInstant, type_config::async_runtime::watch::WatchReceiver};
use tokio::{
    task::unconstrained,
    time::{Instant, MissedTickBehavior},
};

use crate::{GroupId, Options, Term, group::GroupInner, host::HostInner, leadership::relief::Relief, network::contact};

/// The terms in which replicas of this process lead, and since when.
type Led = BTreeMap<GroupId, (Term, Instant)>;

/// Sends heartbeats until the host is dropped.
pub(crate) async fn run(host: Weak<HostInner>, options: Arc<Options>) {
    let mut pulse = tokio::time::interval(options.heartbeat);
    pulse.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut led = Led::new();
    let mut relief = Relief::default();
    let mut has_hung = false;
    loop {
        pulse.tick().await;
        let Some(host) = host.upgrade() else { return };
        let hangs = host.caller_hangs();
        if std::mem::replace(&mut has_hung, hangs) || hangs {
            for (raft, group) in host.groups().iter().filter_map(|group| Some((group.raft()?, group))) {
                raft.runtime_config().elect(!hangs && group.may_vote().is_ok() && group.differs_at().is_none());
            }
        }
        if hangs {
            // This node could do nothing as a leader. Without its heartbeats and candidacies, others take over.
            continue;
        }
        for group in host.groups() {
            beat(&group, &options, &mut led);
        }
        relief.look(&host);
        contact::ping(&host);
    }
}

fn beat(group: &GroupInner, options: &Options, led: &mut Led) {
    let Some(raft) = group.raft() else { return };
    let leads = raft.server_metrics().borrow_watched().state == ServerState::Leader;
    if !leads {
        led.remove(&group.id());
        return;
    }
    if group.host().purges_early() {
        group.replicated.follow(&raft);
    }
    let (term, acked) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_term, metrics.last_quorum_acked.map(SerdeInstant::into_inner))
    };
    let began = led.entry(group.id()).or_insert_with(|| (term, Instant::now()));
    if began.0 != term {
        *began = (term, Instant::now());
    }
    let unanswered = acked.map_or_else(|| began.1.elapsed(), |acked| openraft::Instant::elapsed(&acked));
    if sends(unanswered, options) {
        // Never waits for a Raft core with a full queue: a wait would delay the heartbeats of the other groups.
        let _sent = unconstrained(raft.trigger().heartbeat()).now_or_never();
    }
}

/// Returns true if a leader sends heartbeats although no quorum has answered for this time. After its patience, it is
/// silent for one election, then it asks again for one, and so on.
fn sends(unanswered: Duration, options: &Options) -> bool {
    let Some(without_quorum) = unanswered.checked_sub(options.quorum_patience()) else { return true };
    // The longest time between the last heartbeat and the votes of the followers.
    let election = 3 * options.election_max;
    (without_quorum.as_nanos() / election.as_nanos().max(1)) % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_silent_only_after_its_patience_and_asks_again_later() {
        let options = Options::default();
        let sends_after = |ms| sends(Duration::from_millis(ms), &options);
        assert_eq!(
            [0, 450, 1_349, 1_350, 2_699, 2_700, 4_049, 4_050].map(sends_after),
            [true, true, true, false, false, true, true, false]
        );
    }
}
