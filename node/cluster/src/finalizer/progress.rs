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
        for (node, info) in &cluster.nodes {
            let known = known(*node);
            settled_for = settled_for.min(known.as_ref().map_or(Duration::ZERO, |(_, support)| support.newest_for));
            let reads = known.as_ref().is_some_and(|(_, support)| next.is_none_or(|next| support.reads(next)));
            if next.is_some() && !reads {
                obstacles.push(Obstacle { node: *node, address: info.address.clone(), version: known.map(|(version, _)| version) });
            }
        }
        Self { active: cluster.format, next, obstacles, settled_for }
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

    fn cluster(format: Format) -> ClusterInfo {
        let node = |node: u64| (node, NodeInfo { address: format!("host{node}:1"), incarnation: String::new(), ..NodeInfo::default() });
        ClusterInfo { nodes: [1, 2, 3].map(node).into(), format, ..ClusterInfo::default() }
    }

    fn reads(formats: &[u32], newest_for: Duration) -> Option<(String, Support)> {
        Some(("0.1.0".to_owned(), Support { formats: formats.to_vec(), newest_for }))
    }

    #[test]
    fn every_registered_node_must_read_the_next_format() {
        let ready = Progress::of(&cluster(Format::V1), |node| reads(&[1, 2, 3, 4, 5, 6], DAY * u32::try_from(node).unwrap()));
        assert_eq!((ready.possible(), ready.settled_for), (Some(Format::NEWEST), DAY), "the youngest counts");

        let blocked = Progress::of(&cluster(Format::V1), |node| match node {
            1 => reads(&[1, 2, 3, 4, 5, 6], DAY),
            2 => reads(&[], Duration::ZERO),
            _ => None,
        });
        assert_eq!(blocked.possible(), None);
        let told: Vec<_> = blocked.obstacles.iter().map(ToString::to_string).collect();
        assert_eq!(told, ["node 2 (host2:1) runs an older quorusd (0.1.0)", "node 3 (host3:1) does not answer"]);
    }

    #[test]
    fn nothing_comes_after_the_newest_format() {
        let last = Progress::of(&cluster(Format::NEWEST), |_| None);
        assert_eq!((last.next, last.possible(), last.obstacles), (None, None, Vec::new()));
    }
}
