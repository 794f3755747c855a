//! `quorus cluster bundle`: writes what a bug report needs of all nodes into one archive.

use std::{
    fs::File,
    io,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use flate2::{Compression, write::GzEncoder};
use quorus_sdk::{Error, exit_code};
use serde_json::json;

use crate::{
    base::{Failure, Globals, client},
    output::{render, term, text::plural},
};

/// A node that can't be asked gets a file that says why. The command fails only if none can.
pub(super) async fn run(out: &Path, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let status = match client.cluster_status().await {
        // The role that this refusal names would not be enough.
        Err(error) if error.reason() == "PERMISSION_DENIED" => return Err(client.diagnostics(1).await.err().unwrap_or(error).into()),
        status => status?,
    };
    let mut files = vec![("status.txt".to_owned(), super::tables(&status))];
    let mut missing: Vec<(u64, Error)> = Vec::new();
    for node in status.nodes.iter().map(|node| node.node_id) {
        match client.diagnostics(node).await {
            Ok(found) => {
                let seen = format!("{:#}\n", render::value(&found.status.unwrap_or_default()));
                let texts = [
                    ("status.json", seen),
                    ("settings.txt", found.settings),
                    ("readyz.txt", found.readiness),
                    ("metrics.txt", found.metrics),
                    ("log.jsonl", found.log),
                ];
                files.extend(texts.map(|(name, text)| (format!("node-{node}/{name}"), text)));
            }
            Err(error) => {
                files.push((format!("node-{node}/missing.txt"), format!("{error}\n")));
                missing.push((node, error));
            }
        }
    }
    if missing.len() == status.nodes.len()
        && let Some((_, error)) = missing.pop()
    {
        return Err(error.into());
    }
    write(out, &files).map_err(|error| {
        Failure::new(exit_code::ERROR, format!("can't write {}: {error}", out.display())).hint("name a new file with --out")
    })?;
    for (node, error) in &missing {
        term::remark(globals, &format!("warning: node {node} is missing: {error}. If it runs, call this command with it as the endpoint"));
    }
    let (nodes, missing): (_, Vec<_>) = (status.nodes.len() - missing.len(), missing.iter().map(|(node, _)| *node).collect());
    term::print_as(
        globals,
        || json!({"file": out, "nodes": nodes, "missing_nodes": missing}),
        || {
            format!(
                "{} has {}. It names hosts, workflows, queues and workers, but has no values of runs\n",
                out.display(),
                plural(nodes, "node")
            )
        },
    )
}

fn write(out: &Path, files: &[(String, String)]) -> io::Result<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(out)?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        archive.append_data(&mut header, format!("quorus-bundle/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()?.sync_all()
}
