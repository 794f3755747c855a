//! Heartbeats: which leases and checkpoints are in each, and what the answers mean.

use super::{HEARTBEAT_BYTES_MAX, Leases, SentHeartbeat, Stored, send};
use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use quorus_proto::v1::{CheckpointRefused, Heartbeat, HeartbeatAck, TaskProgress, work_request::Message};

use crate::{Action, Moment, StopReason};

impl Leases {
    /// Called when the leader has decided about the leases of a heartbeat, or about some of them.
    pub fn heartbeat_ack(&mut self, now: Moment, ack: HeartbeatAck) -> Vec<Action> {
        let mut actions = Vec::new();
        for lease in ack.lost {
            actions.extend(self.stop(&lease, Duration::ZERO, StopReason::Lost));
        }
        if !self.beats.contains_key(&ack.id) {
            return actions;
        }
        // An answer to this heartbeat proves that the node is not silent, even if it never answers
        // older ones. The leases of the older heartbeats are in newer ones, too, so these can be
        // forgotten. Heartbeats with a checkpoint are kept: the checkpoint is acknowledged after
        // its commit, and that may take longer than the answer to a newer heartbeat.
        self.beats.retain(|id, beat| *id >= ack.id || !beat.awaited || !beat.checkpoints.is_empty());
        self.beats.range_mut(..ack.id).for_each(|(_, beat)| beat.awaited = false);
        let Some(beat) = self.beats.get_mut(&ack.id) else { return actions };
        beat.awaited = false;
        for lease in ack.renewed {
            beat.undecided.remove(&lease);
            self.urgent.remove(&lease);
            let Some(held) = self.held.get_mut(&lease) else { continue };
            held.deadline = held.deadline.max(beat.sent_at + self.lease);
            if let Some(&number) = beat.checkpoints.get(&lease) {
                if held.checkpoint.as_ref().is_some_and(|(pending, _)| *pending <= number) {
                    held.checkpoint = None;
                }
                actions.push(Action::Committed { lease: lease.clone(), number });
            }
            if (held.checkpoint.is_some() && !held.checkpoint_sent) || !held.logs.is_empty() {
                self.urgent.insert(lease);
            }
        }
        beat.undecided.retain(|lease| self.held.contains_key(lease));
        let undecided: Vec<_> = beat.undecided.iter().cloned().collect();
        if undecided.is_empty() {
            self.beats.remove(&ack.id);
        }
        for lease in undecided {
            if let Some(held) = self.held.get_mut(&lease) {
                held.checkpoint_sent = false;
            }
            self.heartbeat_by(lease, now + self.ask_again_after());
        }
        if self.urgent.is_empty() {
            self.soon_at = None;
        }
        actions
    }

    /// Called when a node can't store a checkpoint. The checkpoint is not sent again. A later
    /// acknowledgement of its heartbeat does not concern it.
    pub fn checkpoint_refused(&mut self, refused: CheckpointRefused) -> Vec<Action> {
        let CheckpointRefused { lease, heartbeat_id, message: why, .. } = refused;
        let Some(number) = self.beats.get_mut(&heartbeat_id).and_then(|beat| beat.checkpoints.remove(&lease)) else { return Vec::new() };
        if let Some(held) = self.held.get_mut(&lease) {
            held.checkpoint.take_if(|(pending, _)| *pending == number);
        }
        vec![Action::Refused { lease, number, why }]
    }

    pub(super) fn heartbeat_by(&mut self, lease: Bytes, at: Moment) {
        self.urgent.insert(lease);
        self.soon_at = Some(self.soon_at.map_or(at, |soon| soon.min(at)));
    }

    pub(super) fn heartbeat_if_due(&mut self, now: Moment) -> Vec<Action> {
        let due = |at: Option<Moment>| at.is_some_and(|at| at <= now);
        if self.connected && (due(self.regular_at) || due(self.soon_at)) { self.heartbeat(now).into_iter().collect() } else { Vec::new() }
    }

    /// Creates a heartbeat: for all leases at the regular time, otherwise only for the urgent ones.
    pub(super) fn heartbeat(&mut self, now: Moment) -> Option<Action> {
        // A checkpoint that was sent with an earlier heartbeat but not acknowledged in time is sent
        // again.
        let after = self.ask_again_after();
        let earlier = self.beats.values().filter(|beat| beat.sent_at + after <= now);
        for (lease, number) in earlier.flat_map(|beat| &beat.checkpoints) {
            if let Some(held) = self.held.get_mut(lease)
                && held.checkpoint.as_ref().is_some_and(|(pending, _)| pending == number)
            {
                held.checkpoint_sent = false;
            }
        }
        let leases: Vec<Bytes> = if self.regular_at.is_some_and(|at| at <= now) {
            self.regular_at = Some(now + self.interval);
            self.held.keys().cloned().collect()
        } else {
            self.urgent.iter().filter(|lease| self.held.contains_key(*lease)).cloned().collect()
        };
        self.urgent.clear();
        self.soon_at = None;
        if leases.is_empty() {
            return None;
        }
        // Ask again soon about all of these leases. The answer removes those that it decides.
        for lease in &leases {
            self.heartbeat_by(lease.clone(), now + self.ask_again_after());
        }
        let mut beat =
            SentHeartbeat { sent_at: now, awaited: true, undecided: leases.iter().cloned().collect(), checkpoints: BTreeMap::new() };
        let (mut progress, mut left) = (Vec::new(), Vec::new());
        let mut room = HEARTBEAT_BYTES_MAX;
        for lease in &leases {
            let Some(held) = self.held.get_mut(lease) else { continue };
            let checkpoint = held.checkpoint.clone().filter(|_| !held.checkpoint_sent);
            if checkpoint.is_none() && !held.progressed && held.logs.is_empty() && held.usage.is_empty() {
                continue;
            }
            let bytes = checkpoint.as_ref().map_or(0, |(_, stored)| stored.bytes()) + held.logs.bytes();
            if bytes > room {
                left.push(lease.clone());
                continue;
            }
            room -= bytes;
            held.progressed = false;
            held.progress_sent_at = now;
            if let Some((number, _)) = &checkpoint {
                held.checkpoint_sent = true;
                beat.checkpoints.insert(lease.clone(), *number);
            }
            let (checkpoint, journal) = match checkpoint {
                Some((_, Stored::Checkpoint(payload))) => (Some(payload), None),
                Some((_, Stored::Journal(append))) => (None, Some(append)),
                None => (None, None),
            };
            let (logs, usage) = (held.logs.take(), std::mem::take(&mut held.usage));
            progress.push(TaskProgress { lease: lease.clone(), checkpoint, journal, logs, usage });
        }
        for lease in left {
            self.heartbeat_by(lease, now);
        }
        let ends = leases.iter().filter_map(|lease| self.held.get(lease)?.last_lines.message(lease));
        let stream_ends = ends
            .map_while(|ends| {
                room = room.checked_sub(ends.lease.len() + ends.stdout.len() + ends.stderr.len())?;
                Some(ends)
            })
            .collect();
        self.last_beat += 1;
        // Forget answered heartbeats that are older than a lease. Newer heartbeats have asked about
        // their leases again.
        self.beats.retain(|_, beat| beat.awaited || beat.sent_at + self.lease > now);
        self.beats.insert(self.last_beat, beat);
        Some(send(Message::Heartbeat(Heartbeat { id: self.last_beat, leases, progress, stream_ends })))
    }

    /// How long a node may leave a heartbeat unanswered before the worker connects to another one.
    /// Short enough for a second try within one lease.
    pub(super) fn silence_max(&self) -> Duration {
        self.interval / 2
    }

    /// How long to wait for a decision about a lease before asking again. The shard may be electing
    /// a leader at the moment.
    fn ask_again_after(&self) -> Duration {
        self.interval / 5
    }
}
