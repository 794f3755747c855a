//! Forwards heartbeats to the leaders of the leases.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorus_node_leader::dispatch::NAMESPACES;
use quorus_node_request::wire::MESSAGE_BYTES_MAX;
use quorus_proto::{
    peer::{RenewLeases, RenewedLeases, link_request::Message},
    v1,
};

use super::WorkerRegistry;

/// Upper bound for the bytes around a field in a message: its tag and length.
const FRAME_BYTES: usize = 16;

/// The messages to each leader about one heartbeat. What is too long for one message is sent in
/// several, and the worker adds up the answers.
struct Parts {
    session: u64,
    heartbeat_id: u64,
    by_leader: BTreeMap<u64, Vec<Part>>,
}

struct Part {
    renew: RenewLeases,
    bytes: usize,
}

impl Parts {
    /// The last message to this leader if it has room for `bytes` more, else a new one.
    fn with_room(&mut self, leader: u64, bytes: usize) -> &mut RenewLeases {
        let parts = self.by_leader.entry(leader).or_default();
        let bytes_so_far = parts.last().map_or(usize::MAX, |part| part.bytes);
        if bytes_so_far.saturating_add(bytes) > MESSAGE_BYTES_MAX {
            let renew = RenewLeases { session: self.session, heartbeat_id: self.heartbeat_id, ..RenewLeases::default() };
            parts.push(Part { renew, bytes: 0 });
        }
        let last = parts.len() - 1;
        parts[last].bytes += bytes;
        &mut parts[last].renew
    }
}

impl WorkerRegistry {
    /// Tells a worker that it has lost the leases of namespaces which its key is not for. It may have got them with another
    /// key, which was replaced while the worker ran.
    fn give_up_foreign(&mut self, id: u64, heartbeat: &mut v1::Heartbeat) {
        let Some(session) = self.sessions.get(&id).filter(|session| session.register.labels.contains_key(NAMESPACES)) else { return };
        let is_foreign = |lease: &Bytes| session.is_foreign(lease);
        heartbeat.progress.retain(|progress| !is_foreign(&progress.lease));
        let (lost, kept): (Vec<_>, Vec<_>) = std::mem::take(&mut heartbeat.leases).into_iter().partition(is_foreign);
        heartbeat.leases = kept;
        if !lost.is_empty() {
            // No log lines wait for leases that are lost.
            drop(self.renewed(RenewedLeases { session: id, heartbeat_id: heartbeat.id, renewed: Vec::new(), lost }));
        }
    }

    /// Forwards a heartbeat, so that the leaders renew the worker's leases. The gateway never
    /// renews a lease by itself.
    pub fn heartbeat(&mut self, id: u64, mut heartbeat: v1::Heartbeat) {
        self.give_up_foreign(id, &mut heartbeat);
        let mut progress: BTreeMap<Bytes, v1::TaskProgress> = BTreeMap::new();
        for news in heartbeat.progress {
            match progress.get_mut(&news.lease) {
                // A leader takes one report of progress per lease and message. So merge several
                // into one, with the newest value of each field.
                Some(known) => {
                    known.checkpoint = news.checkpoint.or(known.checkpoint.take());
                    known.journal = news.journal.or(known.journal.take());
                    known.usage.extend(news.usage);
                }
                None => drop(progress.insert(news.lease.clone(), news)),
            }
        }
        let mut parts = Parts { session: id, heartbeat_id: heartbeat.id, by_leader: BTreeMap::new() };
        for lease in heartbeat.leases.into_iter().filter(|lease| !progress.contains_key(lease)) {
            let Some(leader) = self.leader_of(&lease) else { continue };
            parts.with_room(leader, lease.len() + FRAME_BYTES).leases.push(lease);
        }
        // A lease with progress is also renewed if the worker's list does not have it. Both go into
        // the same message, because a leader stores a checkpoint only together with its lease.
        for (lease, progress) in progress {
            let Some(leader) = self.leader_of(&lease) else { continue };
            let renew = parts.with_room(leader, progress.encoded_len() + lease.len() + 2 * FRAME_BYTES);
            renew.leases.push(lease);
            renew.progress.push(progress);
        }
        for ends in heartbeat.stream_ends {
            let Some(leader) = self.leader_of(&ends.lease) else { continue };
            parts.with_room(leader, ends.encoded_len() + FRAME_BYTES).stream_ends.push(ends);
        }
        for (leader, parts) in parts.by_leader {
            for part in parts {
                self.tell(leader, Message::Renew(part.renew));
            }
        }
    }
}
