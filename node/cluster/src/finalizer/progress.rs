//! How close the cluster is to the next format of stored data, and which nodes prevent it.

use std::{fmt, time::Duration};

use quorus_node_state::{
    formats::{Format, Support},
    system::ClusterInfo,
};

/// How close the cluster is to the next format of stored data, and which nodes prevent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The active format of stored data.
    pub active: Format,
    /// The next format, if this program can read it.
    pub next: Option<Format>,
    /// Registered nodes that can't read the next format, or don't answer.
    pub obstacles: Vec<Obstacle>,
    /// How long all nodes have been able to read their newest format; the lowest value counts.
    pub settled_for: Duration,
    /// True if all nodes answer, and read the newest format.
    pub all_are_new: bool,
}

/// A node that prevents the activation of the next format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The id of the node that prevents the activation.
    pub node: u64,
    /// The address that the node is registered with.
    pub address: String,
    /// The version of the node's program; `None` if the node does not answer.
    pub version: Option<String>,
}

impl Progress {
    /// Computes the progress from what is known of each registered node: the version of its
    /// program, and the formats that it can read. `known` returns `None` for a node that does not
    /// answer.
    pub fn of(cluster: &ClusterInfo, known: impl Fn(u64) -> Option<(String, Support)>) -> Self {
        let next = cluster.format.next();
        let mut obstacles = Vec::new();
        let mut settled_for = Duration::MAX;
        let mut all_are_new = true;
        for (node, info) in &cluster.nodes {
            let known = known(*node);
            settled_for = settled_for.min(known.as_ref().map_or(Duration::ZERO, |(_, support)| support.newest_for));
            all_are_new &= known.as_ref().is_some_and(|(_, support)| support.reads(Format::NEWEST));
            let reads = known.as_ref().is_some_and(|(_, support)| next.is_none_or(|next| support.reads(next)));
            if next.is_some() && !reads {
                obstacles.push(Obstacle { node: *node, address: info.address.clone(), version: known.map(|(version, _)| version) });
            }
        }
        Self { active: cluster.format, next, obstacles, settled_for, all_are_new }
    }

    /// The progress if these nodes are not waited for. That counts only for nodes that don't answer, and only in a format
    /// that is not served. In others, a lost node can be removed.
    #[must_use]
    pub fn without(mut self, nodes: &[u64]) -> Self {
        if !self.active.is_served() {
            self.obstacles.retain(|obstacle| obstacle.version.is_some() || !nodes.contains(&obstacle.node));
        }
        self
    }

    /// The time until the next format is activated automatically. `None` while a node prevents it. The way back stays
    /// open for the time `after`, unless no node would serve meanwhile.
    pub fn activates_in(&self, after: Duration) -> Option<Duration> {
        let is_urgent = !self.active.is_served() && self.all_are_new;
        self.possible().map(|_| if is_urgent { Duration::ZERO } else { after.saturating_sub(self.settled_for) })
    }

    /// What an operator can do about the obstacles, as a sentence without its full stop.
    pub fn remedy(&self) -> &'static str {
        if self.active.is_served() {
            "Start the new quorusd there, then ask again"
        } else {
            quorus_text::format_remedy(self.obstacles.iter().map(|obstacle| obstacle.version.is_some()))
        }
    }

    /// The next format, if it can be activated now.
    pub fn possible(&self) -> Option<Format> {
        self.next.filter(|_| self.obstacles.is_empty())
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, address, version } = self;
        match version {
            Some(version) => write!(f, "node {node} ({address}) runs an older quorusd ({version})"),
            None => write!(f, "node {node} ({address}) does not answer"),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::NodeInfo;

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);
    const NEW: &[u32] = &[1, 2, 3, 4, 5, 6, 7];

    fn cluster(format: Format) -> ClusterInfo {
        let node = |node: u64| (node, NodeInfo { address: format!("host{node}:1"), incarnation: String::new(), ..NodeInfo::default() });
        ClusterInfo { nodes: [1, 2, 3].map(node).into(), format, ..ClusterInfo::default() }
    }

    fn reads(formats: &[u32], newest_for: Duration) -> Option<(String, Support)> {
        Some(("0.1.0".to_owned(), Support { formats: formats.to_vec(), newest_for }))
    }

    #[test]
    fn every_registered_node_must_read_the_next_format() {
        let ready = Progress::of(&cluster(Format::OLDEST_SERVED), |node| reads(NEW, DAY * u32::try_from(node).unwrap()));
        assert_eq!((ready.possible(), ready.settled_for), (Some(Format::NEWEST), DAY), "the youngest counts");
        assert_eq!(ready.activates_in(3 * DAY), Some(2 * DAY));

        let blocked = Progress::of(&cluster(Format::OLDEST_SERVED), |node| match node {
            1 => reads(NEW, DAY),
            2 => reads(&[], Duration::ZERO),
            _ => None,
        });
        assert_eq!(blocked.possible(), None);
        let told: Vec<_> = blocked.obstacles.iter().map(ToString::to_string).collect();
        assert_eq!(told, ["node 2 (host2:1) runs an older quorusd (0.1.0)", "node 3 (host3:1) does not answer"]);
    }

    #[test]
    fn a_format_that_is_not_served_is_left_at_once_if_all_nodes_are_new() {
        let all_new = Progress::of(&cluster(Format::default()), |_| reads(NEW, Duration::ZERO));
        assert_eq!((all_new.possible(), all_new.activates_in(DAY)), (Some(Format::OLDEST_SERVED), Some(Duration::ZERO)));

        let first_new = Progress::of(&cluster(Format::default()), |node| reads(if node == 1 { NEW } else { &NEW[..6] }, Duration::ZERO));
        assert_eq!((first_new.possible(), first_new.activates_in(DAY)), (Some(Format::OLDEST_SERVED), Some(DAY)));
    }

    #[test]
    fn only_a_silent_node_can_be_left_out_and_only_to_reach_a_served_format() {
        let possible = |format, third: Option<(String, Support)>, without| {
            let known = |node| if node == 3 { third.clone() } else { reads(NEW, DAY) };
            Progress::of(&cluster(format), known).without(&[without]).possible()
        };
        assert_eq!(possible(Format::default(), None, 3), Some(Format::OLDEST_SERVED));
        assert_eq!(possible(Format::default(), None, 2), None);
        assert_eq!(possible(Format::default(), reads(&NEW[..5], DAY), 3), None);
        assert_eq!(possible(Format::OLDEST_SERVED, None, 3), None);
    }

    #[test]
    fn nothing_comes_after_the_newest_format() {
        let last = Progress::of(&cluster(Format::NEWEST), |_| None);
        assert_eq!((last.next, last.possible(), last.obstacles), (None, None, Vec::new()));
    }
}
