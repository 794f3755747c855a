//! Distributes a worker's capacity among the leaders: first to leaders at which tasks wait that the
//! worker can take, then evenly to the nodes that lead a shard.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorus_proto::peer::{self, LinkRequest, link_request::Message};

use super::WorkerRegistry;

impl WorkerRegistry {
    /// Grants a worker's free capacity as credits: first to leaders at which tasks wait, then
    /// evenly.
    pub(super) fn distribute(&mut self, id: u64) {
        if self.takes_turns(id) {
            self.grant_in_turns(id);
        }
        let mut free = self.sessions.get(&id).map_or(0, |session| u32::try_from(session.free()).unwrap_or(0));
        if free == 0 || self.links.is_empty() {
            return;
        }
        let leading = self.leading_nodes();
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let mut grants: BTreeMap<u64, u32> = BTreeMap::new();
        let wanted: BTreeMap<u64, u32> = self.links.keys().map(|node| (*node, session.wanted_by(self.demand.get(node)))).collect();
        let wants = |node: &u64| wanted.get(node).copied().unwrap_or(0);
        let idle = |node: &u64| session.idle.get(node).copied().unwrap_or(0);
        let after_last = |node: &u64| (*node <= session.last_granted, *node);
        let mut needy: Vec<u64> = self.links.keys().copied().filter(|node| wants(node) > idle(node)).collect();
        needy.sort_by_key(after_last);
        while free > 0 && !needy.is_empty() {
            needy.retain(|node| {
                let granted = grants.entry(*node).or_default();
                if free == 0 || wants(node) <= idle(node) + *granted {
                    return false;
                }
                *granted += 1;
                free -= 1;
                session.last_granted = *node;
                true
            });
        }
        while free > 0 {
            let has = |node: &u64| session.idle.get(node).copied().unwrap_or(0) + grants.get(node).copied().unwrap_or(0);
            let Some(node) = leading.iter().copied().min_by_key(|node| (has(node), *node)) else { break };
            *grants.entry(node).or_default() += 1;
            session.last_granted = node;
            free -= 1;
        }
        for (node, credits) in grants.into_iter().filter(|(_, credits)| *credits > 0) {
            *session.idle.entry(node).or_default() += credits;
            if let Some(link) = self.links.get(&node) {
                link.send(LinkRequest { message: Some(Message::Grant(peer::GrantCredits { session: id, credits })) }).ok();
            }
        }
    }

    /// The linked nodes that lead a shard. All linked nodes while none is known to, because one of them soon will.
    pub(super) fn leading_nodes(&self) -> BTreeSet<u64> {
        let leading: BTreeSet<u64> = self.leaders.values().map(|(_, node)| *node).filter(|node| self.links.contains_key(node)).collect();
        if leading.is_empty() { self.links.keys().copied().collect() } else { leading }
    }

    /// Evens out the credits of all workers, see [`Self::even_out`].
    pub(super) fn even_out_all(&mut self) {
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.even_out(id);
        }
    }

    pub(super) fn distribute_all(&mut self) {
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.distribute(id);
        }
    }

    /// Asks leaders to return credits if tasks wait elsewhere. Leaders without waiting tasks return
    /// unspent credits. If a leader with waiting tasks has no credit at all, the leader with the
    /// most credits returns one, as soon as one of its tasks ends.
    pub(super) fn recall(&mut self, id: u64) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let wanted: BTreeMap<u64, u32> = self.links.keys().map(|node| (*node, session.wanted_by(self.demand.get(node)))).collect();
        let wants = |node: &u64| wanted.get(node).copied().unwrap_or(0);
        let idle = |node: &u64| session.idle.get(node).copied().unwrap_or(0);
        let mut missing: u32 = self.links.keys().map(|node| wants(node).saturating_sub(idle(node))).sum();
        // Credits that were spent before the recall arrived come back only when their tasks end, so they don't count.
        missing = missing.saturating_sub(session.recalled.iter().map(|(node, credits)| idle(node).min(*credits)).sum());
        let mut recalls: BTreeMap<u64, u32> = BTreeMap::new();
        let may_give = |node: &u64| wants(node) == 0 && !session.recalled.contains_key(node);
        let mut givers: Vec<u64> = self.links.keys().copied().filter(may_give).collect();
        // The leader with the most unspent credits gives first. Otherwise two leaders with one credit each could take it
        // from each other for every run, although a third one has many.
        givers.sort_by_key(|node| Reverse(idle(node)));
        for node in givers {
            let credits = idle(&node).min(missing);
            if credits > 0 {
                missing -= credits;
                recalls.insert(node, credits);
            }
        }
        let starving = self.links.keys().any(|node| wants(node) > 0 && session.credits_of(*node) == 0);
        // A leader that owes recalled credits has spent them on tasks, which may take hours. If no tasks wait there, the
        // other leaders don't wait for these credits, but take turns.
        let is_owing = |node: &u64| wants(node) == 0 && idle(node) == 0 && session.recalled.contains_key(node);
        if starving && missing > 0 && recalls.is_empty() && session.recalled.keys().all(is_owing) {
            let richest = self.links.keys().copied().filter(|node| !is_owing(node)).max_by_key(|node| session.credits_of(*node));
            recalls.extend(richest.filter(|node| session.credits_of(*node) > 0).map(|node| (node, 1)));
        }
        for (node, credits) in recalls {
            session.recalled.insert(node, credits);
            if let Some(link) = self.links.get(&node) {
                link.send(LinkRequest {
                    message: Some(Message::Recall(peer::RecallCredits { session: id, credits, unspent_only: false })),
                })
                .ok();
            }
        }
    }

    /// Asks leaders to return the unspent credits that they have above an even share. Called when a leader has come
    /// that has none. Without credits, it would queue the first step of each run, and lease it with a second record.
    fn even_out(&mut self, id: u64) {
        let leading = self.leading_nodes();
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let leaders = u32::try_from(leading.len()).unwrap_or(u32::MAX).max(1);
        let share = session.idle.values().sum::<u32>().div_ceil(leaders);
        for (node, link) in &self.links {
            let surplus = session.idle.get(node).copied().unwrap_or(0).saturating_sub(if leading.contains(node) { share } else { 0 });
            if surplus == 0 || session.recalled.contains_key(node) {
                continue;
            }
            session.recalled.insert(*node, surplus);
            link.send(LinkRequest {
                message: Some(Message::Recall(peer::RecallCredits { session: id, credits: surplus, unspent_only: false })),
            })
            .ok();
        }
    }

    /// Asks leaders to return credits if more are granted than the worker has capacity for.
    pub(super) fn shrink(&mut self, id: u64) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let mut surplus = u32::try_from(-session.free()).unwrap_or(0);
        for (node, link) in &self.links {
            let idle = session.idle.get(node).copied().unwrap_or(0);
            let credits = idle.min(surplus);
            if credits == 0 || session.recalled.contains_key(node) {
                continue;
            }
            surplus -= credits;
            session.recalled.insert(*node, credits);
            link.send(LinkRequest { message: Some(Message::Recall(peer::RecallCredits { session: id, credits, unspent_only: false })) })
                .ok();
        }
    }
}
