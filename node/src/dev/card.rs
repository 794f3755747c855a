//! Writes `dev.json` into the cluster's folder. The file lists the nodes, for tools that act on
//! them, such as game days.
//!
//! It is written when the cluster begins, and when a node starts or ends. It is written under
//! another name and then renamed, so that a reader never sees a part of it. It is deleted when the
//! cluster stops.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::Context as _;
use serde::Serialize;

use super::layout::Layout;

/// The name of the file that describes the local cluster.
const NAME: &str = "dev.json";

#[derive(Serialize)]
struct Card<'a> {
    /// The process id of `quorusd dev`.
    pid: u32,
    /// True if dead nodes are restarted.
    restart: bool,
    /// True if the nodes accept only encrypted connections.
    secure: bool,
    nodes: Vec<Node<'a>>,
}

#[derive(Serialize)]
struct Node<'a> {
    id: u16,
    /// Process id of the node; `None` while it is not running.
    pid: Option<u32>,
    grpc: String,
    http: String,
    data: &'a Path,
    log: &'a Path,
}

/// Describes the cluster. `alive` has the process ids of the running nodes.
pub(super) fn of(layout: &Layout, alive: &BTreeMap<u16, u32>, restart: bool) -> anyhow::Result<serde_json::Value> {
    let nodes = layout.nodes.iter().map(|node| Node {
        id: node.id,
        pid: alive.get(&node.id).copied(),
        grpc: node.grpc.to_string(),
        http: node.http.to_string(),
        data: &node.data,
        log: &node.log,
    });
    Ok(serde_json::to_value(Card { pid: std::process::id(), restart, secure: layout.secure, nodes: nodes.collect() })?)
}

/// Writes the file.
pub(super) fn write(layout: &Layout, alive: &BTreeMap<u16, u32>, restart: bool) -> anyhow::Result<()> {
    let text = serde_json::to_vec_pretty(&of(layout, alive, restart)?)?;
    let path = layout.root.join(NAME);
    quorus_secrets::replace_file(&path, &text, 0o666).with_context(|| format!("writing {}", path.display()))
}

/// Deletes the file that describes the local cluster.
pub(super) fn remove(layout: &Layout) {
    // Ignore errors: the file may never have been written, or be deleted already.
    let _ = fs::remove_file(layout.root.join(NAME));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::Options;

    #[test]
    fn a_reader_learns_who_lives_and_who_does_not() {
        let folder = tempfile::tempdir().unwrap();
        let options = Options {
            nodes: 2,
            data: Some(folder.path().to_owned()),
            port: 17_401,
            http_port: 18_401,
            secure: false,
            restart: true,
            quiet: true,
            worker_queues: Vec::new(),
            attached: false,
            flags: Vec::new(),
        };
        let layout = Layout::new(&options).unwrap();
        write(&layout, &BTreeMap::from([(2, 4711)]), true).unwrap();
        let card: serde_json::Value = serde_json::from_slice(&fs::read(layout.root.join(NAME)).unwrap()).unwrap();
        assert_eq!(card["restart"], true);
        assert_eq!((&card["nodes"][0]["pid"], &card["nodes"][1]["pid"]), (&serde_json::Value::Null, &4711.into()));
        assert_eq!(card["nodes"][1]["grpc"], "127.0.0.1:17402");
        remove(&layout);
        assert!(!layout.root.join(NAME).exists());
    }
}
